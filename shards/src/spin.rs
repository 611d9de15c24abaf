//! Decides whether a shard waits for work without sleeping (spins) before it sleeps.
//!
//! A sleep delays the work that ends it: on a virtual machine, the round trip of a control message
//! takes 20 to 44 µs instead of 1 µs. Spinning avoids this, but costs CPU time. It gains little if
//! the clients are slow, or if they need the CPU themselves.
//!
//! A shard therefore measures what spinning gains. A *cycle* is the time from the end of one wait
//! to the end of the next. A spin earns credit if its cycle is shorter than the mean cycle with a
//! sleep, and its own time is paid from this credit. The shard thus keeps spinning only while each
//! microsecond of it makes a request at least one microsecond shorter.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::wake::Wake;

/// Maximum time a shard busy-waits for work before sleeping.
pub(crate) const SPIN_MAX: Duration = Duration::from_micros(50);

/// Most credit that one spin earns. This is about the CPU time of a sleep on a virtual machine. A
/// shard whose mean wait is longer does not keep spinning.
const GAIN_MAX: Duration = Duration::from_micros(30);

/// Credit for a sleep. A shard without credit tries to spin again after 600 to 800 sleeps.
const CREDIT_PER_SLEEP: Duration = Duration::from_nanos(250);

/// Credit that a shard needs to begin spinning. It pays for several spins, because the first ones
/// still meet cold caches and sleeping clients.
const CREDIT_TO_BEGIN: Duration = Duration::from_micros(200);

/// Highest credit. It limits the CPU time that is wasted after the traffic has slowed down.
const CREDIT_MAX: Duration = Duration::from_millis(1);

/// Longest cycle that counts for the mean. A longer one is a pause in the traffic or a long turn.
const CYCLE_MAX: Duration = Duration::from_micros(200);

/// Number of sleeps with which a spinning shard measures the mean cycle again.
const SLEEPS_TO_MEASURE: u32 = 32;

/// Number of spins before the first measurement. Each further one follows after as many spins as
/// there have been, up to [`SPINS_TO_MEASURE_MAX`].
const SPINS_TO_MEASURE_MIN: u64 = 256;

/// Most spins between two measurements. The measurements then delay 0.2 % of the work.
const SPINS_TO_MEASURE_MAX: u64 = 16_384;

/// A shard's credit for spinning, and its view of the CPUs that the other shards use.
#[derive(Debug)]
pub(crate) struct Spinning {
    credit: Duration,
    /// Moving average of the cycles that ended with a sleep and had no spin.
    sleeping_cycle: Duration,
    /// Start of the current cycle. `None` if it must not be measured.
    cycle_start: Option<Instant>,
    /// Number of spins since the credit was last used up.
    spins: u64,
    /// Number of sleeps that remain of the current measurement.
    sleeps_due: u32,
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
            sleeping_cycle: Duration::ZERO,
            cycle_start: None,
            spins: 0,
            sleeps_due: 0,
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
        let has_credit = self.spins > 0 || self.credit >= CREDIT_TO_BEGIN;
        has_credit && self.sleeps_due == 0 && rest > SPIN_MAX && self.has_spare_cpu()
    }

    /// Returns whether a CPU is left for the thread that sends work to the shard.
    fn has_spare_cpu(&self) -> bool {
        let sleepers = self.wakes.iter().filter(|wake| wake.is_asleep());
        sleepers.take(self.sleepers_min).count() == self.sleepers_min
    }

    /// Records a spin that has lasted for `spent`, until `end`.
    pub(crate) fn record_spin(&mut self, spent: Duration, found_work: bool, end: Instant) {
        // The sleep after a spin without success is longer than most, so it is not measured.
        let start = self.cycle_start.take();
        if found_work {
            let gain = start.map(|start| self.sleeping_cycle.saturating_sub(end - start));
            self.credit += gain.unwrap_or_default().min(GAIN_MAX);
            self.cycle_start = Some(end);
        }
        self.credit = self.credit.saturating_sub(spent).min(CREDIT_MAX);
        self.spins = match self.credit >= SPIN_MAX {
            true => self.spins + 1,
            false => 0,
        };
        let is_due =
            self.spins.is_power_of_two() || self.spins.is_multiple_of(SPINS_TO_MEASURE_MAX);
        if is_due && self.spins >= SPINS_TO_MEASURE_MIN {
            self.sleeps_due = SLEEPS_TO_MEASURE;
        }
    }

    /// Records that the shard has slept until `end`.
    pub(crate) fn record_sleep(&mut self, end: Instant) {
        let cycle = self.cycle_start.replace(end).map(|start| end - start);
        if let Some(cycle) = cycle.filter(|cycle| *cycle <= CYCLE_MAX) {
            self.sleeping_cycle = (self.sleeping_cycle * 7 + cycle) / 8;
        }
        self.sleeps_due = self.sleeps_due.saturating_sub(1);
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

    /// Time of the turn before each wait.
    const TURN: Duration = Duration::from_micros(10);

    /// Lets work arrive `count` times, after the waits in `waits_us` in turn. A sleep makes a cycle
    /// longer by `delay_us`. Returns the number of sleeps and the time spent spinning.
    fn wait(
        spinning: &mut Spinning,
        waits_us: &[u64],
        delay_us: u64,
        count: usize,
    ) -> (u32, Duration) {
        let (mut sleeps, mut spent) = (0, Duration::ZERO);
        let mut now = spinning.cycle_start.unwrap_or_else(Instant::now);
        for &micros in waits_us.iter().cycle().take(count) {
            let (begin, wait) = (now + TURN, Duration::from_micros(micros));
            now = begin + wait;
            if spinning.should_spin(FAR) {
                let spin = wait.min(SPIN_MAX);
                spinning.record_spin(spin, wait <= SPIN_MAX, begin + spin);
                spent += spin;
                if wait <= SPIN_MAX {
                    continue;
                }
            }
            now += Duration::from_micros(delay_us);
            spinning.record_sleep(now);
            sleeps += 1;
        }
        (sleeps, spent)
    }

    /// Returns the state of a shard that has been spinning with success for a long time.
    fn warm() -> Spinning {
        let mut spinning = spinning(1, 2);
        wait(&mut spinning, &[1], 40, 20_000);
        spinning
    }

    #[test]
    fn a_shard_spins_if_that_gains_more_time_than_it_takes() {
        for (wait_us, delay_us) in [(20, 40), (20, 25), (2, 5)] {
            let mut spinning = spinning(1, 2);
            let first = wait(&mut spinning, &[wait_us], delay_us, 800);
            assert_eq!(first, (800, Duration::ZERO));
            let (sleeps, _) = wait(&mut spinning, &[wait_us], delay_us, 100_000);
            assert!(sleeps < 500, "{wait_us} µs, {delay_us} µs: {sleeps}");
        }
    }

    #[test]
    fn a_shard_sleeps_if_spinning_hardly_shortens_the_request() {
        let patterns: [(&[u64], u64); 4] = [(&[20], 0), (&[20], 10), (&[10, 35], 12), (&[5], 2)];
        for (waits, delay_us) in patterns {
            let (_, spent) = wait(&mut spinning(1, 2), waits, delay_us, 100_000);
            let mean = spent / 100_000;
            assert!(mean < Duration::from_micros(1), "{waits:?}: {mean:?}");
        }
    }

    #[test]
    fn a_spinning_shard_notices_that_sleeps_have_become_cheap() {
        let mut spinning = warm();
        wait(&mut spinning, &[20], 5, SPINS_TO_MEASURE_MAX as usize);
        assert!(wait(&mut spinning, &[20], 5, 10_000).0 > 9500);
    }

    #[test]
    fn slow_traffic_does_not_justify_spinning_for_the_traffic_after_it() {
        let mut spinning = spinning(1, 2);
        wait(&mut spinning, &[150], 5, 799);
        assert!(wait(&mut spinning, &[20], 5, 10_000).0 > 9500);
    }

    #[test]
    fn a_rare_long_wait_does_not_end_the_spinning() {
        let mut spinning = spinning(1, 2);
        wait(&mut spinning, &[20], 40, 20_000);
        let mut waits = [20; 10];
        waits[0] = 5000;
        assert_eq!(wait(&mut spinning, &waits, 40, 1000).0, 100);
    }

    #[test]
    fn spinning_costs_no_more_than_the_sleeps_that_it_avoids() {
        let patterns: [&[u64]; 5] = [&[40], &[50], &[70], &[10, 70], &[1, 45, 45, 9000]];
        for waits in patterns {
            let (sleeps, spent) = wait(&mut warm(), waits, 100, 10_000);
            let saved = GAIN_MAX * (10_000 - sleeps);
            assert!(sleeps > 9000, "{waits:?}: {sleeps}");
            assert!(
                spent <= saved + CREDIT_PER_SLEEP * sleeps + CREDIT_MAX,
                "{waits:?}: {spent:?}"
            );
        }
    }

    #[test]
    fn no_spin_before_a_close_deadline() {
        let spinning = warm();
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
