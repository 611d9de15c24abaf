//! Lets other threads run between the turns of a busy shard.
//!
//! Short turns do not help a thread that waits for the CPU of the shard, because the scheduler only
//! interrupts the shard at its next tick, after up to 4 ms. That thread is often another shard, or
//! a local client that this shard has just woken. A busy shard therefore yields between two turns.
//! If no thread is waiting, this costs one short system call.
//!
//! A program that never sleeps keeps the CPU for a whole time slice after each yield. The shard
//! stops yielding while it loses too much time in this way.

use std::thread;
use std::time::{Duration, Instant};

/// Duration from which a yield counts as lost time. Other shards return the CPU sooner.
const LONG_YIELD: Duration = Duration::from_micros(2500);
/// Fraction (`1 / n`) of its time that a shard may lose in long yields.
const LOST_TIME_DIVISOR: u32 = 8;
/// Time that a shard may lose in a series of long yields before that fraction applies.
const LOST_TIME_BURST: Duration = Duration::from_millis(25);

/// Decides when a busy shard yields its CPU.
#[derive(Debug)]
pub(crate) struct Yielding {
    /// When the shard last woke up or returned from a yield.
    running_since: Instant,
    /// Earliest time of the next yield. Each long yield postpones it.
    allowed_from: Instant,
}

impl Yielding {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            running_since: now,
            allowed_from: now,
        }
    }

    /// Records that the shard has slept until `now`.
    #[inline]
    pub(crate) fn record_sleep(&mut self, now: Instant) {
        self.running_since = now;
    }

    /// Yields the CPU if the shard has been busy for `interval`.
    #[inline]
    pub(crate) fn yield_if_due(&mut self, now: Instant, interval: Duration) {
        if self.is_due(now, interval) {
            thread::yield_now();
            self.record_yield(now, Instant::now());
        }
    }

    fn is_due(&self, now: Instant, interval: Duration) -> bool {
        now >= self.allowed_from && now - self.running_since >= interval
    }

    fn record_yield(&mut self, start: Instant, end: Instant) {
        self.running_since = end;
        let took = end - start;
        if took >= LONG_YIELD {
            // The process may have been stopped for a long time.
            let lost = took.min(LOST_TIME_BURST);
            let earliest = start.checked_sub(LOST_TIME_BURST * LOST_TIME_DIVISOR);
            let from = self.allowed_from.max(earliest.unwrap_or(start));
            self.allowed_from = from + lost * LOST_TIME_DIVISOR;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RUN_TIME: Duration = Duration::from_micros(200);
    const TURNS: u32 = 100_000;

    /// Simulates busy turns after which each yield takes `took`. Returns the number of yields.
    fn count_yields(yielding: &mut Yielding, now: &mut Instant, took: Duration) -> u32 {
        let mut yields = 0;
        for _ in 0..TURNS {
            *now += RUN_TIME;
            if yielding.is_due(*now, RUN_TIME) {
                yielding.record_yield(*now, *now + took);
                *now += took;
                yields += 1;
            }
        }
        yields
    }

    #[test]
    fn shard_that_has_just_slept_does_not_yield() {
        let start = Instant::now();
        let mut yielding = Yielding::new(start);
        assert!(yielding.is_due(start + RUN_TIME, RUN_TIME));
        yielding.record_sleep(start + RUN_TIME / 2);
        assert!(!yielding.is_due(start + RUN_TIME, RUN_TIME));
    }

    #[test]
    fn only_long_yields_are_limited() {
        let mut now = Instant::now();
        let mut yielding = Yielding::new(now);
        assert_eq!(count_yields(&mut yielding, &mut now, LONG_YIELD / 2), TURNS);

        let start = now;
        let lost = LONG_YIELD * count_yields(&mut yielding, &mut now, LONG_YIELD);
        let share = (now - start) / LOST_TIME_DIVISOR;
        assert!(lost.abs_diff(share) <= 2 * LOST_TIME_BURST, "{lost:?}");

        let yields = count_yields(&mut yielding, &mut now, Duration::ZERO);
        assert!(yields > TURNS / 100 * 99, "{yields} after the busy program");
    }
}
