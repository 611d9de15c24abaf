//! Deliberate panic, for testing what the process does when a shard fails.
//!
//! Debug builds read this environment variable:
//!
//! ```text
//!   GNATSD_PLANTED_PANIC=<shard>:<n>   this shard panics at its n-th connection, n from 1
//! ```
//!
//! An invalid value is ignored.

/// Environment variable that makes a shard panic, for testing.
#[cfg(debug_assertions)]
const VARIABLE: &str = "GNATSD_PLANTED_PANIC";

/// Test hook that makes a shard panic on request. Does nothing in release builds.
#[derive(Debug, Default)]
pub(super) struct PlantedPanic {
    /// Countdown of new connections. The shard panics when it reaches zero.
    #[cfg(debug_assertions)]
    left: Option<u64>,
}

impl PlantedPanic {
    /// Reads from the environment whether this shard should panic.
    pub(super) fn from_env(shard: u16) -> Self {
        #[cfg(debug_assertions)]
        if let Ok(text) = std::env::var(VARIABLE) {
            return PlantedPanic {
                left: connections_left(&text, shard),
            };
        }
        let _ = shard;
        PlantedPanic::default()
    }

    /// Counts a new connection towards the deliberate panic, if one is configured.
    ///
    /// # Panics
    /// Panics when the countdown reaches zero.
    #[inline]
    pub(super) fn count_connection(&mut self) {
        #[cfg(debug_assertions)]
        if let Some(left) = &mut self.left {
            *left = left.saturating_sub(1);
            assert!(*left > 0, "planted by {VARIABLE}");
        }
    }
}

#[cfg(debug_assertions)]
fn connections_left(text: &str, shard: u16) -> Option<u64> {
    let (wanted, left) = text.split_once(':')?;
    let left = left.parse().ok().filter(|&n| n > 0);
    left.filter(|_| wanted.parse() == Ok(shard))
}

#[cfg(all(test, debug_assertions))]
mod tests {
    use super::*;

    #[test]
    fn reads_shard_and_connection() {
        for (text, left) in [
            ("1:3", Some(3)),
            ("0:3", None),
            ("1:0", None),
            ("1:-1", None),
            ("1", None),
            ("1:3:4", None),
            ("", None),
        ] {
            assert_eq!(connections_left(text, 1), left, "{text}");
        }
    }

    #[test]
    #[should_panic(expected = "planted by GNATSD_PLANTED_PANIC")]
    fn panics_at_the_given_connection() {
        let mut planted = PlantedPanic { left: Some(2) };
        planted.count_connection();
        assert_eq!(planted.left, Some(1));
        planted.count_connection();
    }
}
