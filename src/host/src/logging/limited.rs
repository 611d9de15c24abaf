//! Limits the number of errors that strangers can cause in the log.

use std::fmt::Display;
use std::time::{Duration, Instant};

/// Number of errors of one kind that are logged in each [`PERIOD`].
const ERRORS_MAX: u32 = 30;
/// Length of a period. The warning about the limit calls it a minute.
const PERIOD: Duration = Duration::from_secs(60);

/// Log for one kind of error. Beyond `ERRORS_MAX` in a minute, they become debug lines.
#[derive(Clone, Copy, Debug, Default)]
pub struct LimitedLog {
    /// End of the current period.
    until: Option<Instant>,
    /// Number of errors in the current period.
    count: u32,
}

impl LimitedLog {
    /// Logs an error. `attempts` names what fails, in the plural.
    pub fn error(&mut self, line: impl Display, attempts: &str, now: Instant) {
        let number = self.count(now);
        match number {
            ..=ERRORS_MAX => log::error!("{line}"),
            _ => log::debug!("{line}"),
        }
        if number == ERRORS_MAX {
            log::warn!(
                "Many {attempts} fail, so further errors of this minute are only in the debug log"
            );
        }
    }

    /// Counts an error, and returns its number in the current period.
    fn count(&mut self, now: Instant) -> u32 {
        if self.until.is_none_or(|until| now >= until) {
            (self.until, self.count) = (Some(now + PERIOD), 0);
        }
        self.count = self.count.saturating_add(1);
        self.count
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_period_counts_from_one() {
        let (mut log, start) = (LimitedLog::default(), Instant::now());
        let numbers = [0, 1, 59, 60, 119, 500].map(|s| log.count(start + Duration::from_secs(s)));
        assert_eq!(numbers, [1, 2, 3, 1, 2, 1]);
    }
}
