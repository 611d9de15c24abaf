//! Adjusts the work budget of a shard's turns to the time that they take.
//!
//! The engine counts work and has no clock. A unit of work can take between 0.1 and 5 ns, depending
//! on the machine, the CPU cache and page faults. The shard therefore measures its busy turns, and
//! changes the budget so that they take about 1 ms.
//!
//! A measurement only helps the following turns. After a quiet period, the budget therefore starts
//! with a value that is safe for most kinds of work. A turn that still takes too long is
//! ended early, see [`Pace::late_time`].
//!
//! If there are more shards than CPUs, a client also waits for the turns of other shards. Turns are
//! then shorter while clients with light traffic are active.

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

/// Target for the length of busy turns.
#[derive(Clone, Copy, Debug)]
struct Target {
    turn_time: Duration,
    /// Time after which the engine is told to end a turn early.
    late_time: Duration,
    /// Lower bound on the work budget, and half of its initial value. Turns also run long when the
    /// thread is waiting for a CPU, in which case a smaller budget would only hurt throughput.
    work_min: usize,
    /// How long the shard works before it offers its CPU to other threads.
    yield_interval: Duration,
}

const USUAL: Target = Target {
    turn_time: Duration::from_millis(1),
    late_time: Duration::from_micros(1400),
    work_min: 256 * 1024,
    yield_interval: Duration::from_micros(400),
};

/// Target for shards that share CPUs while clients wait for responses. A PING is answered in half
/// the time, and a fan-out over all shards loses up to a third of its rate.
const SHORT: Target = Target {
    turn_time: Duration::from_micros(250),
    late_time: Duration::from_micros(400),
    work_min: 128 * 1024,
    yield_interval: Duration::from_micros(100),
};

/// Adaptive work budget, tuned from the duration of recent event loop turns.
#[derive(Debug, Default)]
pub(super) struct Pace {
    work: usize,
    /// When `work` expires and falls back to its initial value.
    until: Time,
    /// Whether the server has more shards than CPUs.
    shares_cpu: bool,
    /// Whether clients with light traffic were active at the start of the current turn.
    has_quiet_clients: bool,
}

impl Pace {
    pub(super) fn new(shares_cpu: bool) -> Self {
        Pace {
            shares_cpu,
            ..Pace::default()
        }
    }

    #[inline]
    fn target(&self) -> Target {
        if self.shares_cpu && self.has_quiet_clients {
            SHORT
        } else {
            USUAL
        }
    }

    /// Returns the work budget for a turn that starts at `now`.
    #[inline]
    pub(super) fn begin_turn(&mut self, now: Time, has_quiet_clients: bool) -> usize {
        self.has_quiet_clients = has_quiet_clients;
        if now < self.until {
            self.work
        } else {
            2 * self.target().work_min
        }
    }

    /// Returns how long the current turn may spend in the engine before it is ended early.
    #[inline]
    pub(super) fn late_time(&self) -> Duration {
        self.target().late_time
    }

    /// Returns how long the shard should work before it offers its CPU to other threads.
    ///
    /// Returns `None` if no client with light traffic is active, because yielding costs a flood 6 %
    /// of its rate if the publisher shares the CPU.
    #[inline]
    pub(super) fn yield_interval(&self) -> Option<Duration> {
        self.has_quiet_clients.then(|| self.target().yield_interval)
    }

    /// Records the duration of a busy turn that started at `start`.
    ///
    /// The budget shrinks by at most a half, so that one interrupted turn has little effect. A turn
    /// that was short because it used only a part of its budget does not justify a larger one.
    pub(super) fn record(&mut self, start: Time, budget: UsedBudget, took: Duration) {
        let target = self.target();
        let share = (FULL_TURN_MAX * budget.used as f64 / budget.total as f64).min(1.0);
        let factor = (share * target.turn_time.div_duration_f64(took)).clamp(0.5, GROWTH_MAX);
        self.work = ((budget.total as f64 * factor) as usize).max(target.work_min);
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
            assert!(
                took.abs_diff(USUAL.turn_time) < USUAL.turn_time / 100,
                "{took:?}"
            );
        }
    }

    #[test]
    fn shared_cpus_get_short_turns_only_beside_quiet_clients() {
        let (mut pace, mut now) = (Pace::new(true), Time::ZERO);
        let took = run(&mut pace, &mut now, 10, 1.0);
        assert!(
            took.abs_diff(SHORT.turn_time) < SHORT.turn_time / 100,
            "{took:?}"
        );
        assert_eq!(pace.yield_interval(), Some(SHORT.yield_interval));
        assert_eq!(pace.late_time(), SHORT.late_time);
        let work = pace.begin_turn(now, false);
        assert_eq!(pace.late_time(), USUAL.late_time);
        pace.record(now, all_of(work), took);
        assert!(pace.begin_turn(now, false) > work / 20 * 21);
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
        let took = run(&mut pace, &mut now, 1, 2.0).div_duration_f64(USUAL.turn_time);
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
        assert_eq!(pace.begin_turn(now, true), USUAL.work_min);
    }

    #[test]
    fn budget_starts_again_after_a_quiet_period() {
        let (mut pace, mut now) = (Pace::default(), Time::ZERO);
        run(&mut pace, &mut now, 3, 0.0);
        assert!(pace.begin_turn(now, true) > 2 * USUAL.work_min);
        assert_eq!(pace.begin_turn(now + QUIET_TIME, true), 2 * USUAL.work_min);
    }
}
