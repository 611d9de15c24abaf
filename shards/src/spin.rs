//! Decides whether a shard waits for work without sleeping (spins) before it sleeps.
//!
//! A sleep costs the shard and the thread that wakes it up CPU time, and delays the work: the round
//! trip of a control message takes 20 to 44 µs instead of 1 µs. Spinning avoids this, but wastes
//! CPU time if the work arrives late. A shard therefore pays for its spins from a credit, which
//! grows with each sleep that a spin has avoided. Whatever the traffic is, spinning then costs at
//! most [`SLEEP_COST`] for each avoided sleep, and [`CREDIT_PER_SLEEP`] for each other one.

use std::sync::Arc;
use std::time::Duration;

use crate::wake::Wake;

/// Maximum time a shard busy-waits for work before sleeping.
pub(crate) const SPIN_MAX: Duration = Duration::from_micros(50);

/// Approximate CPU time that an avoided sleep saves on a virtual machine. A shard keeps spinning
/// while its mean wait is shorter.
const SLEEP_COST: Duration = Duration::from_micros(30);

/// Credit for a sleep. A shard without credit tries to spin again after 200 sleeps.
const CREDIT_PER_SLEEP: Duration = Duration::from_nanos(250);

/// Highest credit. It limits the CPU time that is wasted after the traffic has slowed down.
const CREDIT_MAX: Duration = Duration::from_millis(1);

/// A shard's credit for spinning, and its view of the CPUs that the other shards use.
#[derive(Debug)]
pub(crate) struct Spinning {
    credit: Duration,
    /// Sleep states of all shards, including this one.
    wakes: Arc<[Arc<Wake>]>,
    /// Number of shards that must be asleep to leave one CPU to other threads.
    sleepers_min: usize,
}

impl Spinning {
    /// Creates the state of a shard without credit. The shards of `wakes` share `cpu_count` CPUs.
    pub(crate) fn new(wakes: Arc<[Arc<Wake>]>, cpu_count: usize) -> Self {
        Self {
            credit: Duration::ZERO,
            sleepers_min: (wakes.len() + 1).saturating_sub(cpu_count),
            wakes,
        }
    }

    /// Returns whether the shard should busy-wait before sleeping. `rest` is the time until its
    /// next deadline.
    ///
    /// A shard does not spin if the deadline is within [`SPIN_MAX`], because it knows when to wake
    /// up.
    pub(crate) fn should_spin(&self, rest: Duration) -> bool {
        self.credit >= SPIN_MAX && rest > SPIN_MAX && self.has_spare_cpu()
    }

    /// Returns whether a CPU is left for the thread that sends work to the shard.
    fn has_spare_cpu(&self) -> bool {
        let sleepers = self.wakes.iter().filter(|wake| wake.is_asleep());
        sleepers.take(self.sleepers_min).count() == self.sleepers_min
    }

    /// Records a spin that has lasted for `spent`.
    pub(crate) fn record_spin(&mut self, spent: Duration, found_work: bool) {
        if found_work {
            self.credit += SLEEP_COST;
        }
        self.credit = self.credit.saturating_sub(spent).min(CREDIT_MAX);
    }

    /// Records that the shard has slept.
    pub(crate) fn record_sleep(&mut self) {
        self.credit = (self.credit + CREDIT_PER_SLEEP).min(CREDIT_MAX);
    }
}

#[cfg(all(test, not(loom)))]
mod tests {
    use super::*;

    const FAR: Duration = Duration::from_secs(1);

    fn spinning(shard_count: usize, cpu_count: usize) -> Spinning {
        let wakes = (0..shard_count).map(|_| Arc::new(Wake::new().unwrap()));
        Spinning::new(wakes.collect(), cpu_count)
    }

    /// Lets work arrive `count` times, after the waits in `waits_us` in turn. Returns the number of
    /// sleeps and the time spent spinning.
    fn wait(spinning: &mut Spinning, waits_us: &[u64], count: usize) -> (u32, Duration) {
        let (mut sleeps, mut spent) = (0, Duration::ZERO);
        for &micros in waits_us.iter().cycle().take(count) {
            let wait = Duration::from_micros(micros);
            if spinning.should_spin(FAR) {
                spinning.record_spin(wait.min(SPIN_MAX), wait <= SPIN_MAX);
                spent += wait.min(SPIN_MAX);
                if wait <= SPIN_MAX {
                    continue;
                }
            }
            spinning.record_sleep();
            sleeps += 1;
        }
        (sleeps, spent)
    }

    #[test]
    fn short_waits_need_no_sleep_after_the_first_try() {
        let mut spinning = spinning(1, 2);
        assert_eq!(wait(&mut spinning, &[20], 200), (200, Duration::ZERO));
        assert_eq!(wait(&mut spinning, &[20], 1000).0, 0);
    }

    #[test]
    fn a_rare_long_wait_does_not_end_the_spinning() {
        let mut spinning = spinning(1, 2);
        wait(&mut spinning, &[20], 1000);
        let mut waits = [20; 10];
        waits[0] = 5000;
        assert_eq!(wait(&mut spinning, &waits, 1000).0, 100);
    }

    #[test]
    fn spinning_costs_no_more_than_the_sleeps_that_it_avoids() {
        let patterns: [&[u64]; 5] = [&[40], &[50], &[70], &[10, 70], &[1, 45, 45, 9000]];
        for waits in patterns {
            let mut spinning = spinning(1, 2);
            wait(&mut spinning, &[1], 1000);
            let (sleeps, spent) = wait(&mut spinning, waits, 10_000);
            let saved = SLEEP_COST * (10_000 - sleeps);
            assert!(sleeps > 9000, "{waits:?}: {sleeps}");
            assert!(
                spent <= saved + CREDIT_PER_SLEEP * sleeps + CREDIT_MAX,
                "{waits:?}: {spent:?}"
            );
        }
    }

    #[test]
    fn no_spin_before_a_close_deadline() {
        let mut spinning = spinning(1, 2);
        wait(&mut spinning, &[1], 1000);
        assert!(spinning.should_spin(FAR));
        assert!(!spinning.should_spin(SPIN_MAX));
    }

    #[test]
    fn a_shard_spins_only_while_a_cpu_is_left_for_other_threads() {
        // Shards, CPUs, sleeping shards, and whether an awake shard may spin.
        for (shard_count, cpu_count, sleepers, expected) in [
            (1, 1, 0, false),
            (4, 1, 3, false),
            (2, 2, 0, false),
            (2, 2, 1, true),
            (3, 2, 1, false),
            (3, 2, 2, true),
            (3, 4, 0, true),
        ] {
            let mut spinning = spinning(shard_count, cpu_count);
            spinning.credit = CREDIT_MAX;
            for wake in &spinning.wakes[..sleepers] {
                wake.announce_sleep();
            }
            assert_eq!(
                spinning.should_spin(FAR),
                expected,
                "{shard_count} shards, {cpu_count} CPUs, {sleepers} asleep"
            );
        }
    }
}
