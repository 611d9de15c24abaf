//! Times and durations in the notations of Go.

use std::fmt::{self, Display};

use gnatsd_core::duration::parse_go_duration;
use jiff::Timestamp;
use serde::de::{self, Unexpected, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::interface::Nanos;

/// One millisecond.
pub const MILLISECOND: Nanos = 1_000_000;
/// One second.
pub const SECOND: Nanos = 1_000_000_000;

/// A time in the notation of RFC 3339. 0 is the unset time, which Go writes as the year 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Time(pub Nanos);

impl Time {
    /// Parses a time. One before 1970 becomes 0, and one after 2262 becomes `i64::MAX`.
    pub fn parse(text: &str) -> Option<Time> {
        // The range of `Timestamp` ends a day before the year 9999 does.
        let time: Timestamp = match text.strip_prefix("9999-") {
            Some(rest) => format!("9998-{rest}").parse().ok()?,
            None => text.parse().ok()?,
        };
        Some(Time(
            time.as_nanosecond().max(0).try_into().unwrap_or(Nanos::MAX),
        ))
    }
}

impl Display for Time {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match Timestamp::from_nanosecond(self.0.into()) {
            Ok(time) if self.0 != 0 => time.fmt(formatter),
            _ => formatter.write_str("0001-01-01T00:00:00Z"),
        }
    }
}

impl Serialize for Time {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'a> Deserialize<'a> for Time {
    fn deserialize<D: Deserializer<'a>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_str(TimeVisitor)
    }
}

struct TimeVisitor;

impl Visitor<'_> for TimeVisitor {
    type Value = Time;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a time like 2030-01-02T15:04:05Z")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Time, E> {
        let time = Time::parse(text).or(text.is_empty().then_some(Time(0)));
        time.ok_or_else(|| E::invalid_value(Unexpected::Str(text), &self))
    }
}

/// Parses a duration like `1m30s`. A negative one is an error.
pub fn parse_duration(text: &[u8]) -> Option<Nanos> {
    let duration = parse_go_duration(str::from_utf8(text).ok()?).ok()?;
    duration.as_nanos().try_into().ok()
}

/// Displays a duration as Go does, for example `1m30s` or `1.5ms`. A negative one counts as 0.
#[derive(Clone, Copy, Debug)]
pub struct GoDuration(pub Nanos);

impl Display for GoDuration {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (unit, name) = match self.0 {
            ..=0 => return formatter.write_str("0s"),
            1..1000 => (1, "ns"),
            1000..MILLISECOND => (1000, "µs"),
            MILLISECOND..SECOND => (MILLISECOND, "ms"),
            SECOND.. => (SECOND, "s"),
        };
        let minutes = self.0 / (60 * SECOND);
        let rest = self.0 % (60 * SECOND);
        if minutes >= 60 {
            write!(formatter, "{}h", minutes / 60)?;
        }
        if minutes > 0 {
            write!(formatter, "{}m", minutes % 60)?;
        }
        // The rest has at most 11 digits, which a float keeps.
        write!(formatter, "{}{name}", rest as f64 / unit as f64)
    }
}
