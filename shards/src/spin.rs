//! Decides whether a shard waits for work without sleeping (spins) before it sleeps.
//!
//! A sleep costs 8 to 10 µs of the sender's time to end it, and the same again before the sleeping
//! shard runs. If work keeps arriving within [`SPIN_MAX`], spinning is cheaper for both sides: the
//! round trip of a control message takes 1 µs instead of 20 to 44 µs. If work arrives later,
//! spinning wastes CPU time. The estimate therefore starts high, a single long wait raises it above
//! the limit, and only a series of short waits lowers it again.

use std::time::Duration;

/// Maximum time a shard busy-waits for work before sleeping.
pub(crate) const SPIN_MAX: Duration = Duration::from_micros(50);

/// Approximate time it takes a sleeping shard to wake up.
const WAKE_UP_TIME: Duration = Duration::from_micros(50);

/// Cap on each wait time recorded in [`WaitEstimate`].
///
/// After a wait this long, it takes nine short waits before the shard resumes spinning.
const SAMPLE_MAX: Duration = Duration::from_micros(600);

/// Smoothing factor for the moving average in [`WaitEstimate`]. Each new sample has a weight of
/// `1 / SMOOTHING`.
const SMOOTHING: u32 = 4;

/// Estimates how soon new work arrives at a shard, based on recent waits.
#[derive(Debug)]
pub(crate) struct WaitEstimate {
    wait: Duration,
    is_allowed: bool,
}

impl WaitEstimate {
    /// Creates an estimator that initially assumes long waits for work.
    ///
    /// `is_allowed` enables spinning. It must be `false` if there is no spare CPU, because a
    /// spinning shard could starve the thread that sends it work.
    pub(crate) fn new(is_allowed: bool) -> Self {
        Self {
            wait: SAMPLE_MAX,
            is_allowed,
        }
    }

    /// Returns whether the shard should busy-wait before sleeping. `rest` is the time until its
    /// next deadline.
    ///
    /// A shard does not spin if the deadline is within [`SPIN_MAX`], because it knows when to wake
    /// up.
    pub(crate) fn should_spin(&self, rest: Duration) -> bool {
        self.is_allowed && self.wait < SPIN_MAX && rest > SPIN_MAX
    }

    /// Records that work arrived while the shard was busy-waiting. `after` is how long it waited.
    pub(crate) fn record_spin(&mut self, after: Duration) {
        self.add_sample(after);
    }

    /// Records that work arrived while the shard was asleep. `after` is the total wait, including
    /// any time spent spinning.
    pub(crate) fn record_sleep(&mut self, after: Duration) {
        self.add_sample(after.saturating_sub(WAKE_UP_TIME));
    }

    /// Records that a deadline passed before new work arrived at the shard.
    ///
    /// Waits up to [`SPIN_MAX`] are ignored, because they do not show when work would have come.
    pub(crate) fn record_timeout(&mut self, within: Duration) {
        if within > SPIN_MAX {
            self.add_sample(within);
        }
    }

    fn add_sample(&mut self, wait: Duration) {
        self.wait = (self.wait * (SMOOTHING - 1) + wait.min(SAMPLE_MAX)) / SMOOTHING;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FAR: Duration = Duration::from_secs(1);

    fn after_short_waits(count: usize) -> WaitEstimate {
        let mut estimate = WaitEstimate::new(true);
        for _ in 0..count {
            estimate.record_sleep(WAKE_UP_TIME + Duration::from_micros(2));
        }
        estimate
    }

    #[test]
    fn it_takes_a_row_of_short_sleeps() {
        assert!(!after_short_waits(0).should_spin(FAR));
        assert!(!after_short_waits(8).should_spin(FAR));
        assert!(after_short_waits(9).should_spin(FAR));
    }

    #[test]
    fn one_long_sleep_ends_it() {
        let mut estimate = after_short_waits(100);
        estimate.record_sleep(FAR);
        assert!(!estimate.should_spin(FAR));

        let mut estimate = after_short_waits(100);
        estimate.record_timeout(FAR);
        assert!(!estimate.should_spin(FAR));
    }

    #[test]
    fn waits_that_are_a_little_too_long_end_it() {
        let mut estimate = after_short_waits(100);
        for _ in 0..10 {
            estimate.record_sleep(WAKE_UP_TIME + SPIN_MAX + Duration::from_micros(10));
        }
        assert!(!estimate.should_spin(FAR));
    }

    #[test]
    fn what_comes_awake_keeps_it_up() {
        let mut estimate = after_short_waits(9);
        for _ in 0..100 {
            estimate.record_spin(Duration::from_micros(30));
        }
        assert!(estimate.should_spin(FAR));
    }

    #[test]
    fn a_deadline_due_soon_is_neither_waited_for_nor_learnt_from() {
        let mut estimate = after_short_waits(100);
        assert!(!estimate.should_spin(SPIN_MAX));
        for _ in 0..100 {
            estimate.record_timeout(Duration::from_micros(20));
        }
        assert!(estimate.should_spin(FAR));

        let mut estimate = WaitEstimate::new(true);
        for _ in 0..100 {
            estimate.record_timeout(Duration::from_micros(20));
        }
        assert!(!estimate.should_spin(FAR));
    }

    #[test]
    fn never_where_it_is_not_allowed() {
        let mut estimate = WaitEstimate::new(false);
        for _ in 0..100 {
            estimate.record_spin(Duration::ZERO);
        }
        assert!(!estimate.should_spin(FAR));
    }
}
