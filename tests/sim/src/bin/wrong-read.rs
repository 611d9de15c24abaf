//! Shows a bug of rustc 1.95 on x86-64: this safe program crashes when it is optimized.
//!
//! `wake_time` reads the time before it has checked the variant, at an offset that it computes from
//! the tag of `asked`. In `Step`, those bytes hold another value. See rust-lang/rust#159035.
//!
//! Run `rustc -C opt-level=2 wrong-read.rs && ./wrong-read`. A correct build prints `None`.

#![forbid(unsafe_code)]

use std::hint::black_box;

#[derive(Clone, Copy)]
#[expect(dead_code, reason = "only the layout of the variants matters")]
enum Pause {
    Step([u64; 3]),
    Sleep { asked: Option<u64>, heartbeat: u64 },
}

#[inline(never)]
fn wake_time(pause: &Pause) -> Option<u64> {
    let copy = *pause;
    match copy {
        Pause::Sleep { asked, heartbeat } => Some(asked.unwrap_or(heartbeat)),
        Pause::Step(_) => None,
    }
}

fn main() {
    // The call through a pointer keeps the compiler from passing the fields in registers.
    let wake_time = black_box(wake_time as fn(&Pause) -> Option<u64>);
    println!("{:?}", wake_time(&Pause::Step([0x0555_5555; 3])));
}
