//! Adjusts the work budget of a shard's turns to the time that they take.
//!
//! The engine counts work and has no clock. A unit of work can take between 0.1 and 5 ns, depending
//! on the machine, the CPU cache and page faults. The shard therefore measures its busy turns, and
//! changes the budget so that they take about [`TURN_TIME`].
//!
//! A measurement only helps the following turns. After a quiet period, the budget therefore starts
//! with a value that is safe for the slowest kind of work.

use std::time::Duration;

use gnatsd_core::time::Time;

/// Target duration of an event loop turn under load.
const TURN_TIME: Duration = Duration::from_millis(1);
/// Work budget for the first busy turn after an idle period.
const WORK_INITIAL: usize = 512 * 1024;
/// Lower bound on the work budget. Turns also run long when the thread is waiting for a CPU, in
/// which case shrinking the budget would only hurt throughput.
const WORK_MIN: usize = 256 * 1024;
/// Time without a busy turn after which the work budget resets to its initial value.
const QUIET_TIME: Duration = Duration::from_millis(20);

/// Adaptive work budget, tuned from the duration of recent event loop turns.
#[derive(Debug, Default)]
pub(super) struct Pace {
    work: usize,
    /// When `work` expires and falls back to [`WORK_INITIAL`].
    until: Time,
}

impl Pace {
    /// Returns the work budget for a turn that starts at `now`.
    #[inline]
    pub(super) fn work(&self, now: Time) -> usize {
        if now < self.until {
            self.work
        } else {
            WORK_INITIAL
        }
    }

    /// Records the duration of a busy turn that started at `start` with the budget `work`.
    ///
    /// The budget grows by at most a quarter and shrinks by at most a half, so that one unusual
    /// turn has little effect.
    pub(super) fn record(&mut self, start: Time, work: usize, took: Duration) {
        let factor = TURN_TIME.div_duration_f64(took).clamp(0.5, 1.25);
        self.work = ((work as f64 * factor) as usize).max(WORK_MIN);
        self.until = start + took + QUIET_TIME;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates busy turns at `nanos` nanoseconds per unit of work. Returns the duration of the
    /// last turn.
    fn run(pace: &mut Pace, now: &mut Time, turns: usize, nanos: f64) -> Duration {
        let mut took = Duration::ZERO;
        for _ in 0..turns {
            let work = pace.work(*now);
            took = Duration::from_nanos((work as f64 * nanos) as u64);
            pace.record(*now, work, took);
            *now = *now + took;
        }
        took
    }

    #[test]
    fn turns_reach_the_intended_duration() {
        let (mut pace, mut now) = (Pace::default(), Time::ZERO);
        for nanos in [0.5, 3.0, 1.0] {
            let took = run(&mut pace, &mut now, 10, nanos);
            assert!(took.abs_diff(TURN_TIME) < TURN_TIME / 100, "{took:?}");
        }
    }

    #[test]
    fn interruptions_have_a_limited_effect() {
        let (mut pace, mut now) = (Pace::default(), Time::ZERO);
        run(&mut pace, &mut now, 10, 0.5);
        let before = pace.work(now);
        run(&mut pace, &mut now, 1, 1000.0);
        assert_eq!(pace.work(now), before / 2);
        run(&mut pace, &mut now, 10, 1000.0);
        assert_eq!(pace.work(now), WORK_MIN);
    }

    #[test]
    fn budget_starts_again_after_a_quiet_period() {
        let (mut pace, mut now) = (Pace::default(), Time::ZERO);
        run(&mut pace, &mut now, 3, 0.0);
        assert!(pace.work(now) > WORK_INITIAL);
        assert_eq!(pace.work(now + QUIET_TIME), WORK_INITIAL);
    }
}
