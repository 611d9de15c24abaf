//! Schedule of operations at a fixed rate.
//!
//! The due times do not depend on when earlier operations were completed.

use std::time::{Duration, Instant};

/// Schedule of operations at a fixed rate.
#[derive(Clone, Copy, Debug)]
pub(super) struct Schedule {
    begin: Instant,
    /// Interval between operations, in nanoseconds.
    interval_ns: f64,
    /// Total number of operations.
    count: u64,
}

impl Schedule {
    /// Creates a schedule of `count` operations. The first one is due at `begin`.
    pub(super) fn new(begin: Instant, per_second: f64, count: u64) -> Self {
        Self {
            begin,
            interval_ns: 1e9 / per_second,
            count,
        }
    }

    /// Returns the total number of operations.
    pub(super) fn count(&self) -> u64 {
        self.count
    }

    /// Returns the scheduled time of the operation with the given zero-based index.
    pub(super) fn due_time(&self, index: u64) -> Instant {
        self.begin + Duration::from_secs_f64(index as f64 * self.interval_ns / 1e9)
    }

    /// Returns the number of operations scheduled at or before `now`.
    pub(super) fn due(&self, now: Instant) -> u64 {
        let Some(elapsed) = now.checked_duration_since(self.begin) else {
            return 0;
        };
        // Because of rounding, this can differ by one operation from `due_time`, which is
        // authoritative.
        let mut due = (elapsed.as_nanos() as f64 / self.interval_ns) as u64;
        while due < self.count && self.due_time(due) <= now {
            due += 1;
        }
        due.min(self.count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn due_count_matches_due_times() {
        let begin = Instant::now();
        for per_second in [1.0, 3.0, 997.0, 10_000.0, 1e6] {
            let schedule = Schedule::new(begin, per_second, 5000);
            for index in [0, 1, 2, 17, 999, 4998] {
                let at = schedule.due_time(index);
                assert_eq!(schedule.due(at), index + 1, "{per_second} {index}");
                assert!(schedule.due(at + Duration::from_nanos(900)) <= index + 2);
            }
        }
    }

    #[test]
    fn schedule_has_a_beginning_and_an_end() {
        let begin = Instant::now() + Duration::from_secs(1);
        let schedule = Schedule::new(begin, 100.0, 7);
        assert_eq!(schedule.due(begin - Duration::from_nanos(1)), 0);
        assert_eq!(schedule.due(begin), 1);
        assert_eq!(schedule.due(begin + Duration::from_secs(1000)), 7);
        assert_eq!(schedule.due_time(3) - begin, Duration::from_millis(30));
    }
}
