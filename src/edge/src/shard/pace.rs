//! Adjusts the work budget of a shard's turns to the time that they take.
//!
//! The engine counts work and has no clock. A unit of work can take between 0.1 and 5 ns, depending
//! on the machine, the CPU cache and page faults. The shard therefore measures its busy turns, and
//! changes the budget so that they take about 1 ms.
//!
//! A measurement only helps the following turns. After a quiet period, the budget therefore starts
//! with a value that is safe for most kinds of work. A turn that still takes too long is
//! ended early, see [`LATE_TIME`].

use std::time::Duration;

use gnatsd_core::engine::UsedBudget;
use gnatsd_core::time::Time;

/// Time without a busy turn after which the work budget resets to its initial value.
const QUIET_TIME: Duration = Duration::from_millis(20);

/// Largest factor by which the work budget grows in one turn. It is small, so that a few cheap
/// turns do not undo the effect of an expensive one.
const GROWTH_MAX: f64 = 1.0625;
/// Largest multiple of the intended duration that the whole budget may take at the measured speed.
const FULL_TURN_MAX: f64 = 1.5;

/// Intended duration of a busy turn.
const TURN_TIME: Duration = Duration::from_millis(1);
/// Time in the engine after which a turn is ended early.
pub(super) const LATE_TIME: Duration = Duration::from_micros(1400);
/// Lower bound on the work budget, and half of its initial value. Turns also run long when the
/// thread is waiting for a CPU, in which case a smaller budget would only hurt throughput.
const WORK_MIN: usize = 256 * 1024;
/// How long the shard works before it offers its CPU to other threads.
const YIELD_INTERVAL: Duration = Duration::from_micros(400);

/// Adaptive work budget, tuned from the duration of recent event loop turns.
#[derive(Debug, Default)]
pub(super) struct Pace {
    work: usize,
    /// When `work` expires and falls back to its initial value.
    until: Time,
    /// Whether clients with light traffic were active at the start of the current turn.
    has_quiet_clients: bool,
}

impl Pace {
    /// Returns the work budget for a turn that starts at `now`.
    #[inline]
    pub(super) fn begin_turn(&mut self, now: Time, has_quiet_clients: bool) -> usize {
        self.has_quiet_clients = has_quiet_clients;
        if now < self.until {
            self.work
        } else {
            2 * WORK_MIN
        }
    }

    /// Returns how long the shard should work before it offers its CPU to other threads.
    ///
    /// Returns `None` if no client with light traffic is active, because yielding costs a flood 6 %
    /// of its rate if the publisher shares the CPU.
    #[inline]
    pub(super) fn yield_interval(&self) -> Option<Duration> {
        self.has_quiet_clients.then_some(YIELD_INTERVAL)
    }

    /// Records the duration of a busy turn that started at `start`.
    ///
    /// The budget shrinks by at most a half, so that one interrupted turn has little effect. A turn
    /// that was short because it used only a part of its budget does not justify a larger one.
    pub(super) fn record(&mut self, start: Time, budget: UsedBudget, took: Duration) {
        let share = (FULL_TURN_MAX * budget.used as f64 / budget.total as f64).min(1.0);
        let factor = (share * TURN_TIME.div_duration_f64(took)).clamp(0.5, GROWTH_MAX);
        self.work = ((budget.total as f64 * factor) as usize).max(WORK_MIN);
        self.until = start + took + QUIET_TIME;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all_of(total: usize) -> UsedBudget {
        UsedBudget { total, used: total }
    }

    /// Simulates busy turns at `nanos` nanoseconds per unit of work. Returns the duration of the
    /// last turn.
    fn run(pace: &mut Pace, now: &mut Time, turns: usize, nanos: f64) -> Duration {
        let mut took = Duration::ZERO;
        for _ in 0..turns {
            let work = pace.begin_turn(*now, true);
            took = Duration::from_nanos((work as f64 * nanos) as u64);
            pace.record(*now, all_of(work), took);
            *now = *now + took;
        }
        took
    }

    #[test]
    fn turns_reach_the_intended_duration() {
        let (mut pace, mut now) = (Pace::default(), Time::ZERO);
        for nanos in [0.5, 3.0, 1.0] {
            let took = run(&mut pace, &mut now, 30, nanos);
            assert!(took.abs_diff(TURN_TIME) < TURN_TIME / 100, "{took:?}");
        }
    }

    #[test]
    fn cpu_is_only_offered_beside_quiet_clients() {
        let mut pace = Pace::default();
        pace.begin_turn(Time::ZERO, true);
        assert_eq!(pace.yield_interval(), Some(YIELD_INTERVAL));
        pace.begin_turn(Time::ZERO, false);
        assert_eq!(pace.yield_interval(), None);
    }

    #[test]
    fn partly_used_budget_does_not_grow_beyond_a_safe_size() {
        let (mut pace, mut now) = (Pace::default(), Time::ZERO);
        for _ in 0..100 {
            let total = pace.begin_turn(now, true);
            let used = total / 4;
            pace.record(
                now,
                UsedBudget { total, used },
                Duration::from_nanos(2 * used as u64),
            );
        }
        let took = run(&mut pace, &mut now, 1, 2.0).div_duration_f64(TURN_TIME);
        assert!((took - FULL_TURN_MAX).abs() < 0.01, "{took}");
    }

    #[test]
    fn interruptions_have_a_limited_effect() {
        let (mut pace, mut now) = (Pace::default(), Time::ZERO);
        run(&mut pace, &mut now, 10, 0.5);
        let before = pace.begin_turn(now, true);
        run(&mut pace, &mut now, 1, 1000.0);
        assert_eq!(pace.begin_turn(now, true), before / 2);
        run(&mut pace, &mut now, 10, 1000.0);
        assert_eq!(pace.begin_turn(now, true), WORK_MIN);
    }

    #[test]
    fn budget_starts_again_after_a_quiet_period() {
        let (mut pace, mut now) = (Pace::default(), Time::ZERO);
        run(&mut pace, &mut now, 3, 0.0);
        assert!(pace.begin_turn(now, true) > 2 * WORK_MIN);
        assert_eq!(pace.begin_turn(now + QUIET_TIME, true), 2 * WORK_MIN);
    }
}
