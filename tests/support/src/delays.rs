//! Keeps tests of timeouts reliable on a busy machine.
//!
//! For example, a client must log in before a short timeout. On a busy machine, its thread may get
//! no CPU for longer than that.

use std::panic::{self, AssertUnwindSafe};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use super::load::StopOnDrop;

/// Maximum number of attempts for a timing-sensitive test.
const ATTEMPTS: usize = 8;

/// Sleep interval of the thread that measures scheduling delays.
const SLEEP: Duration = Duration::from_millis(5);

/// Checks that a timeout of the server has not ended early. The test has caused it after `begin`.
///
/// The server counts from the start of the turn in which it sees the cause. That turn may have
/// started before `begin`, so the check allows a fifth less.
#[track_caller]
pub fn assert_has_lasted(begin: Instant, timeout: Duration) {
    let took = begin.elapsed();
    assert!(
        took >= timeout.mul_f64(0.8),
        "a timeout of {timeout:?} has ended after {took:?}"
    );
}

/// Runs `attempt`, retrying if it panics while the machine is overloaded. The machine counts as
/// overloaded if this process sees a scheduling delay above `delay_max`.
///
/// # Panics
/// Panics if an attempt fails without such a delay, or if all attempts fail.
#[track_caller]
pub fn repeat_if_delayed<T>(delay_max: Duration, mut attempt: impl FnMut() -> T) -> T {
    for _ in 1..ATTEMPTS {
        let guarded = || panic::catch_unwind(AssertUnwindSafe(&mut attempt));
        match measure_delay(guarded) {
            (Ok(result), _) => return result,
            (Err(_), delay) if delay > delay_max => {
                println!("repeated, because threads have waited for {delay:.0?}");
            }
            (Err(failure), _) => panic::resume_unwind(failure),
        }
    }
    attempt()
}

/// Runs `body` and returns its result along with the longest scheduling delay observed while it
/// ran.
fn measure_delay<T>(body: impl FnOnce() -> T) -> (T, Duration) {
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        let _stop = StopOnDrop(&is_over);
        let measuring = scope.spawn(|| {
            let mut longest = Duration::ZERO;
            while !is_over.load(Ordering::Relaxed) {
                let begin = Instant::now();
                thread::sleep(SLEEP);
                longest = longest.max(begin.elapsed().saturating_sub(SLEEP));
            }
            longest
        });
        let result = body();
        is_over.store(true, Ordering::Relaxed);
        (result, measuring.join().expect("the measuring thread"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_with_a_delay_are_repeated() {
        let mut attempts = 0;
        // Any sleep takes a little longer than asked.
        let result = repeat_if_delayed(Duration::ZERO, || {
            attempts += 1;
            thread::sleep(SLEEP * 4);
            assert!(attempts == 3, "too early");
            attempts
        });
        assert_eq!(result, 3);
    }

    #[test]
    #[should_panic(expected = "a fault")]
    fn failures_without_a_delay_are_reported() {
        let mut attempts = 0;
        repeat_if_delayed(Duration::MAX, || {
            attempts += 1;
            assert!(attempts == 2, "a fault");
        });
    }
}
