//! Lets other threads run while a thread computes password hashes.

use std::thread;
use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};

/// How long a hashing thread runs before yielding. This bounds how long a shard waits for the CPU.
///
/// The kernel would take several milliseconds to preempt the thread, even at low priority.
const BURST: Duration = Duration::from_micros(250);

/// Limits a hashing thread to `1 / SHARE` of a busy CPU. At one quarter, a cost-11 hash takes about
/// half a second.
const SHARE: u32 = 4;

/// Threshold for detecting CPU contention. If elapsed time exceeds a thread's CPU time by this
/// much, another thread is assumed to have run.
const OTHERS_MIN: Duration = Duration::from_micros(30);

/// Limits the CPU usage of a password hashing thread.
///
/// On an idle CPU, the thread runs at full speed. Under contention, a normal-priority thread sleeps
/// enough to use only a quarter of the CPU. This works without permission to change thread
/// priorities.
#[derive(Debug)]
pub(super) struct Pace {
    /// Whether the thread runs at the lowest priority, in which case the kernel limits its CPU
    /// usage.
    has_low_priority: bool,
    /// When the thread last resumed hashing.
    since: Instant,
    /// The thread's total CPU time when it last resumed hashing.
    cpu_time: Duration,
}

impl Pace {
    /// Starts tracking the current thread's CPU usage.
    pub(super) fn new(has_low_priority: bool) -> Self {
        Pace {
            has_low_priority,
            since: Instant::now(),
            cpu_time: own_cpu_time(),
        }
    }

    /// Periodically yields the CPU, and sleeps if the current thread has exceeded its share. Must
    /// be called frequently.
    pub(super) fn keep(&mut self) {
        if self.since.elapsed() < BURST {
            return;
        }
        thread::yield_now();
        if !self.has_low_priority {
            let used = own_cpu_time().saturating_sub(self.cpu_time);
            if let Some(pause) = pause(self.since.elapsed(), used) {
                thread::sleep(pause);
            }
        }
        *self = Pace::new(self.has_low_priority);
    }
}

/// Returns how long a thread should sleep, given its CPU time (`used`) and the elapsed time
/// (`passed`). Returns `None` if the CPU is uncontended.
fn pause(passed: Duration, used: Duration) -> Option<Duration> {
    let is_alone = passed < used + OTHERS_MIN;
    (!is_alone).then(|| (used * SHARE).saturating_sub(passed))
}

/// Returns the CPU time that the current thread has used.
fn own_cpu_time() -> Duration {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    Duration::try_from(time).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thread_leaves_a_busy_cpu_to_others() {
        let millis = Duration::from_millis;
        assert_eq!(pause(millis(1), millis(1)), None, "no other thread has run");
        assert_eq!(pause(millis(2), millis(1)), Some(millis(2)));
        assert_eq!(pause(millis(9), millis(1)), Some(millis(0)));
    }

    #[test]
    fn cpu_time_grows_with_work_only() {
        let begin = own_cpu_time();
        let mut pace = Pace::new(false);
        while own_cpu_time() < begin + Duration::from_millis(5) {
            pace.keep();
        }
        let worked = own_cpu_time();
        thread::sleep(Duration::from_millis(50));
        assert!(own_cpu_time() - worked < Duration::from_millis(50));
    }
}
