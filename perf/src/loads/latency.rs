//! Histogram of latencies.

use std::time::Duration;

use hdrhistogram::Histogram;

use crate::Result;
use crate::report::Latency;

/// Precision of the latency histogram, in significant digits.
const DIGITS: u8 = 3;

/// Auto-resizing histogram of latencies, in nanoseconds.
pub(super) struct LatencyHistogram(Histogram<u64>);

impl LatencyHistogram {
    /// Creates an empty histogram.
    pub(super) fn new() -> Result<Self> {
        Ok(Self(Histogram::new(DIGITS)?))
    }

    /// Adds a latency to the histogram.
    pub(super) fn add(&mut self, time: Duration) -> Result<()> {
        self.0.record(u64::try_from(time.as_nanos())?)?;
        Ok(())
    }

    /// Returns the latency percentiles, or `None` if the histogram is empty.
    pub(super) fn latency(&self) -> Option<Latency> {
        Latency::of(&self.0)
    }

    /// Returns the number of recorded latencies.
    pub(super) fn count(&self) -> u64 {
        self.0.len()
    }
}
