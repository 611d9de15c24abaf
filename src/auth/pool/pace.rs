//! Lets other threads run while a thread computes password hashes.

use std::thread;
use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};

/// Time after which a hashing thread yields the CPU. This bounds how long a shard waits for the
/// CPU.
///
/// The system itself interrupts a thread only after several milliseconds, even one with low
/// priority.
const BURST: Duration = Duration::from_micros(250);

/// Divisor that limits a hashing thread's share of a busy CPU. With 4 (a quarter of the time), a
/// hash of cost 11 takes about half a second.
const SHARE: u32 = 4;

/// Minimum gap between elapsed time and CPU time that shows that another thread has run.
const OTHERS_MIN: Duration = Duration::from_micros(30);

/// Limiter for the CPU share of a thread that computes password hashes.
///
/// On an idle CPU, the thread runs at full speed. If another thread has run in the meantime, a
/// thread with normal priority sleeps until it has used only a quarter of the time. This needs no
/// permission to change the priority of the thread.
#[derive(Debug)]
pub(super) struct Pace {
    /// Whether the thread has the lowest priority, so that the system limits its share.
    has_low_priority: bool,
    /// Time at which the current burst began.
    since: Instant,
    /// CPU time of the thread at the beginning of the burst.
    cpu_time: Duration,
}

impl Pace {
    /// Starts to measure the current thread.
    pub(super) fn new(has_low_priority: bool) -> Self {
        Pace {
            has_low_priority,
            since: Instant::now(),
            cpu_time: own_cpu_time(),
        }
    }

    /// Lets other threads run, and sleeps if this one has used more than its share. The thread must
    /// call this often.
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

/// Returns how long a thread must sleep after using `used` of CPU time in the elapsed time
/// `passed`.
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
