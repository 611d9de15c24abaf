//! The times at which a scheduled message is stored.

use jiff::tz::{self, TimeZone, TimeZoneDatabase};

use super::ApiError;
use super::cron::Cron;
use super::time::{SECOND, Time, parse_duration};
use crate::interface::Nanos;

/// Value of the header `Nats-Schedule`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Schedule {
    /// One run at this time.
    At(Nanos),
    /// Runs at this distance, which is at least a second.
    Every(Nanos),
    /// Runs at the times that a pattern selects.
    Cron(Box<Cron>),
}

/// Looks a zone up in the data of the `system`, and then in the built-in data. An update of the
/// system can remove a name that a stored schedule has.
fn find_zone(system: &TimeZoneDatabase, name: &[u8]) -> Option<TimeZone> {
    let name = str::from_utf8(name).ok()?;
    let zone = system
        .get(name)
        .or_else(|_| TimeZoneDatabase::bundled().get(name));
    zone.ok().filter(|it| !it.is_unknown())
}

impl Schedule {
    /// Parses `@at <time>`, `@every <duration>` or a cron pattern. Only the last can have a `zone`,
    /// which is a name such as `Europe/Rome`.
    pub fn parse(value: &[u8], zone: &[u8]) -> Result<Self, ApiError> {
        let zone = match zone {
            b"" => None,
            name => Some(find_zone(tz::db(), name).ok_or(ApiError::SCHEDULE_TIME_ZONE_INVALID)?),
        };
        Self::parse_in(value, zone).ok_or(ApiError::SCHEDULE_PATTERN_INVALID)
    }

    fn parse_in(value: &[u8], zone: Option<TimeZone>) -> Option<Self> {
        let text = str::from_utf8(value).ok()?;
        match text.split_once(' ').filter(|_| zone.is_none()) {
            Some(("@at", time)) => Some(Self::At(Time::parse(time)?.0)),
            Some(("@every", period)) => parse_duration(period.as_bytes())
                .filter(|period| *period >= SECOND)
                .map(Self::Every),
            _ => Cron::parse(text, zone.unwrap_or(TimeZone::UTC)).map(|it| Self::Cron(it.into())),
        }
    }

    /// Returns whether the schedule stays after a run.
    pub fn repeats(&self) -> bool {
        !matches!(self, Self::At(_))
    }

    /// Returns the time of the next run, if the schedule was stored or has run at `time`.
    pub fn after(&self, time: Nanos) -> Option<Nanos> {
        match self {
            Self::At(time) => Some(*time),
            // As in nats-server, a period starts at the nearest whole second.
            Self::Every(period) => {
                (time.checked_add(SECOND / 2)? / SECOND * SECOND).checked_add(*period)
            }
            Self::Cron(cron) => cron.after(time),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn next(pattern: &str) -> Option<String> {
        let friday = Time::parse("2027-01-15T08:30:10.7Z")?;
        let time = Schedule::parse(pattern.as_bytes(), b"")
            .ok()?
            .after(friday.0)?;
        Some(Time(time).to_string())
    }

    #[test]
    fn zone_that_the_system_lacks_comes_from_the_built_in_data() {
        let find = |name| find_zone(&TimeZoneDatabase::none(), name);
        assert!(find(b"US/Eastern").is_some() && find(b"US/Nowhere").is_none());
    }

    #[test]
    fn patterns_give_their_next_times() {
        for (pattern, expected) in [
            ("@at 1970-01-01T01:00:01+01:00", "1970-01-01T00:00:01Z"),
            ("@every 1m30s", "2027-01-15T08:31:41Z"),
            ("* * * * * *", "2027-01-15T08:30:11Z"),
            ("10 30 8 ? * *", "2027-01-16T08:30:10Z"),
            ("5/20 * * * * *", "2027-01-15T08:30:25Z"),
            ("0 10-20/5,45 9-17 * * Mon-FRI", "2027-01-15T09:10:00Z"),
            ("@weekly", "2027-01-17T00:00:00Z"),
            ("@yearly", "2028-01-01T00:00:00Z"),
            ("0 0 0 29 feb *", "2028-02-29T00:00:00Z"),
            // Of two restricted kinds of day, either one is enough.
            ("0 0 0 20 * mon", "2027-01-18T00:00:00Z"),
            ("0 0 0 */2 * mon", "2027-01-17T00:00:00Z"),
            ("0 0 0 */1 * mon", "2027-01-18T00:00:00Z"),
        ] {
            assert_eq!(next(pattern).as_deref(), Some(expected), "{pattern}");
        }
    }

    #[test]
    fn patterns_follow_the_summer_time_of_their_zone() {
        let nightly = Schedule::parse(b"0 30 2 * * *", b"Europe/Rome").unwrap();
        for (from, expected) in [
            ("2027-01-15T08:00:00Z", "2027-01-16T01:30:00Z"),
            ("2027-03-27T01:30:00Z", "2027-03-29T00:30:00Z"),
            ("2027-10-30T00:30:00Z", "2027-10-31T00:30:00Z"),
            ("2027-10-31T00:30:00Z", "2027-10-31T01:30:00Z"),
        ] {
            let next = nightly.after(Time::parse(from).unwrap().0).unwrap();
            assert_eq!(Time(next).to_string(), expected);
        }
        let code = |pattern, zone| Schedule::parse(pattern, zone).unwrap_err().err_code;
        assert_eq!(code(&b"@daily"[..], &b"../../etc/passwd"[..]), 10223);
        assert_eq!(code(b"@every 1m", b"Europe/Rome"), 10189);
    }

    #[test]
    fn wrong_patterns_have_no_time() {
        let wrong = "|@every 999ms|@every -1h|@at noon|@often|* * * * *|* * * * * * *|60 * * * * *\
            |* * * 0 * *|* * * * * 7|*/0 * * * * *|9-3 * * * * *|, * * * * *|0 0 0 30 2 *";
        for pattern in wrong.split('|') {
            assert_eq!(next(pattern), None, "{pattern}");
        }
    }
}
