//! Monotonic time of the engine.
//!
//! The engine never reads a clock. Its caller passes in the time: the server passes the time since
//! the process started, and the simulator passes a simulated time.

use std::ops::{Add, Sub};
use std::time::Duration;

/// Monotonic timestamp, in nanoseconds since a caller-defined epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Time(pub u64);

impl Time {
    /// The clock's epoch, from which all timestamps are measured.
    pub const ZERO: Time = Time(0);
    /// A time that is never reached, for a deadline that is not set.
    pub const NEVER: Time = Time(u64::MAX);

    /// Returns the time since `earlier`, or zero if `earlier` is in the future.
    pub fn since(self, earlier: Time) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for Time {
    type Output = Time;

    fn add(self, by: Duration) -> Time {
        let nanos = u64::try_from(by.as_nanos()).unwrap_or(u64::MAX);
        Time(self.0.saturating_add(nanos))
    }
}

impl Sub<Time> for Time {
    type Output = Duration;

    fn sub(self, earlier: Time) -> Duration {
        self.since(earlier)
    }
}
