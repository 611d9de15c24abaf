//! Monotonic time of the engines, and its conversion to wall-clock time.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use gnatsd_core::time::Time;
use jiff::{SignedDuration, Timestamp, Zoned, tz::TimeZone};

/// Smallest jump in the system clock that is treated as a clock adjustment. Smaller differences are
/// jitter from reading two clocks, and must not shift the timestamps of past events.
const STEP_MIN: SignedDuration = SignedDuration::from_millis(100);

/// Converts between [`Instant`], engine [`Time`] and wall-clock time.
///
/// Wall-clock time is only used for display. Deadlines never depend on it.
#[derive(Clone, Debug)]
pub struct Clock {
    origin: Instant,
    /// Wall-clock time at `origin`, corrected whenever the system clock is adjusted. Shared by all
    /// clones.
    wall: Arc<Mutex<Timestamp>>,
    zone: TimeZone,
}

impl Clock {
    /// Creates a clock that starts at zero now and uses the system's time zone.
    pub fn start() -> Self {
        Clock {
            origin: Instant::now(),
            wall: Arc::new(Mutex::new(Timestamp::now())),
            zone: TimeZone::system(),
        }
    }

    /// Converts an instant to engine time.
    pub fn time_at(&self, instant: Instant) -> Time {
        let nanos = instant.saturating_duration_since(self.origin).as_nanos();
        Time(u64::try_from(nanos).unwrap_or(u64::MAX))
    }

    /// Returns the current engine time.
    pub fn now(&self) -> Time {
        self.time_at(Instant::now())
    }

    /// Converts engine time to an instant.
    pub fn instant_at(&self, time: Time) -> Instant {
        self.origin + Duration::from_nanos(time.0)
    }

    /// Converts engine time to wall-clock time. System clock adjustments apply retroactively to
    /// earlier times.
    pub fn wall_at(&self, time: Time) -> Zoned {
        self.wall_by(Timestamp::now(), self.now(), time)
            .to_zoned(self.zone.clone())
    }

    /// Converts engine time to wall-clock time. `wall` is the current time of the system clock, and
    /// `now` is the current engine time.
    fn wall_by(&self, wall: Timestamp, now: Time, time: Time) -> Timestamp {
        let mut origin = self.wall.lock().unwrap_or_else(PoisonError::into_inner);
        if wall.duration_since(after(*origin, now)).abs() >= STEP_MIN {
            let passed = i64::try_from(now.0).unwrap_or(i64::MAX);
            let passed = SignedDuration::from_nanos(passed);
            *origin = wall.checked_sub(passed).unwrap_or(Timestamp::MIN);
        }
        after(*origin, time)
    }
}

/// Returns `origin + time`, saturating on overflow.
fn after(origin: Timestamp, time: Time) -> Timestamp {
    let passed = SignedDuration::from_nanos(i64::try_from(time.0).unwrap_or(i64::MAX));
    origin.checked_add(passed).unwrap_or(Timestamp::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_follow_the_system_clock_after_it_was_set() {
        let clock = Clock::start();
        let origin = *clock.wall.lock().unwrap();
        let seconds = |count: u64| Time(count * 1_000_000_000);
        let wall = |count| origin + SignedDuration::from_secs(count);
        let jitter = SignedDuration::from_micros(300);
        let (now, start) = (seconds(20), seconds(5));
        assert_eq!(clock.wall_by(wall(20) + jitter, now, start), wall(5));
        // The clock is set an hour forward, and later back to a time before the start.
        assert_eq!(clock.wall_by(wall(3620), now, now), wall(3620));
        assert_eq!(clock.wall_by(wall(3620) - jitter, now, start), wall(3605));
        let copy = clock.clone();
        assert_eq!(copy.wall_by(wall(-80), now, start), wall(-95));
        assert_eq!(clock.wall_by(wall(-80), now, start), wall(-95));
    }
}
