//! Measured durations with their percentiles, and a latency probe.
//!
//! A probe that waits for each reply sends few requests while the server is blocked. A long wait
//! therefore also counts for the requests that the probe would have sent in that time.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use super::client::RawClient;

/// Nominal interval between latency probes. A longer wait adds one sample per interval.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(10);

/// Maximum pause between latency probes.
///
/// Pauses are random, so that probes hit every phase of the server's event loop.
const PAUSE_MAX: Duration = Duration::from_micros(2048);

/// Timeout for a latency probe. It exceeds any latency that a test accepts.
const PROBE_TIMEOUT: Duration = Duration::from_secs(30);

/// Collection of measured durations.
#[derive(Clone, Debug, Default)]
pub struct Times {
    samples: Vec<Duration>,
}

impl Times {
    /// Records a latency sample.
    ///
    /// To correct for coordinated omission, a sample above 10 ms also adds samples for the requests
    /// that would have been sent every 10 ms in the meantime.
    pub fn add(&mut self, took: Duration) {
        let mut rest = took;
        self.samples.push(rest);
        while rest > SAMPLE_INTERVAL {
            rest -= SAMPLE_INTERVAL;
            self.samples.push(rest);
        }
    }

    /// Records the latency of a request that was planned for a fixed time, measured from that time.
    ///
    /// Such samples need no correction, because a long wait does not omit later requests.
    pub fn add_planned(&mut self, took: Duration) {
        self.samples.push(took);
    }

    /// Merges the samples from `other` into this collection.
    pub fn join(&mut self, other: Times) {
        self.samples.extend(other.samples);
    }

    /// Returns a quantile of the measured durations. For example, `0.99` is the 99th percentile,
    /// and `1.0` is the longest duration.
    ///
    /// # Panics
    /// Panics if nothing was measured.
    #[track_caller]
    pub fn quantile(&self, part: f64) -> Duration {
        assert!(!self.samples.is_empty(), "nothing was measured");
        let mut samples = self.samples.clone();
        let at = (samples.len() as f64 * part) as usize;
        let at = at.min(samples.len() - 1);
        *samples.select_nth_unstable(at).1
    }

    /// Returns the longest measured duration.
    #[track_caller]
    pub fn worst(&self) -> Duration {
        self.quantile(1.0)
    }
}

impl fmt::Display for Times {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.samples.is_empty() {
            return write!(f, "nothing measured");
        }
        write!(
            f,
            "p50 {:.1?}, p99 {:.1?}, p99.9 {:.1?}, worst {:.1?} of {}",
            self.quantile(0.5),
            self.quantile(0.99),
            self.quantile(0.999),
            self.worst(),
            self.samples.len()
        )
    }
}

/// Calls `ask` repeatedly until `stop` is set, and measures the duration of each call. The pauses
/// between calls are random.
pub fn measure_until(stop: &AtomicBool, mut ask: impl FnMut()) -> Times {
    let mut times = Times::default();
    let mut dice = 1_u32;
    while !stop.load(Ordering::Relaxed) {
        dice = dice.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        thread::sleep(PAUSE_MAX.mul_f64(f64::from(dice >> 16) / 65_536.0));
        let begin = Instant::now();
        ask();
        times.add(begin.elapsed());
    }
    times
}

/// Sends PINGs until `stop` is set and measures the time until each PONG.
pub fn probe_until(stop: &AtomicBool, client: &mut RawClient) -> Times {
    client.set_timeout(PROBE_TIMEOUT);
    measure_until(stop, || client.ping())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn millis(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    #[test]
    fn quantiles_are_samples() {
        let mut times = Times::default();
        for count in (1..=9).rev() {
            times.add(millis(count));
        }
        assert_eq!(times.quantile(0.0), millis(1));
        assert_eq!(times.quantile(0.5), millis(5));
        assert_eq!(times.quantile(0.99), millis(9));
        assert_eq!(times.worst(), millis(9));
    }

    #[test]
    fn a_long_wait_counts_for_what_was_not_asked() {
        let mut times = Times::default();
        times.add(millis(25));
        let mut other = Times::default();
        other.add(millis(1));
        times.join(other);
        let mut samples = times.samples;
        samples.sort_unstable();
        assert_eq!(samples, [millis(1), millis(5), millis(15), millis(25)]);
    }
}
