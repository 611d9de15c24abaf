//! Measures parts of the core and whole turns of the engine.
//!
//! The program prints times. Under callgrind it yields the numbers of instructions, allocations and
//! copies, which are the same in every run.
//!
//! ```text
//! scripts/instructions          counts all cases and compares with perf/instructions.json
//! scripts/instructions --time   nanoseconds
//! ```

mod accounts;
mod enqueue;
mod matching;
mod parse;
#[allow(dead_code, reason = "only the tests of the engine use all of it")]
#[path = "../../../../../src/core/src/engine/tests/sockets.rs"]
mod sockets;
mod subjects;
mod test_server;
mod turns;

use gnatsd_counts::Case;
// `sockets` imports these modules from the root of its crate.
use gnatsd_core::{auth, client, engine, gateway, interest, leaf, route};

fn main() {
    let cases: Vec<Case> = parse::CASES
        .into_iter()
        .chain(matching::CASES)
        .chain(enqueue::CASES)
        .chain(turns::CASES)
        .chain(subjects::CASES)
        .chain(accounts::CASES)
        .collect();
    gnatsd_counts::run(&cases);
}
