//! Cron patterns with six fields, in a time zone.
//!
//! The cron crates give other times than nats-server if both kinds of day are restricted, as in
//! `0 0 0 */2 * MON`. A search must also end soon for a day that never comes.

use std::ops::RangeInclusive;

use jiff::Timestamp;
use jiff::civil::Date;
use jiff::tz::{Offset, TimeZone};

use super::time::SECOND;
use crate::interface::Nanos;

/// Number of years after the current one in which a search looks, as in nats-server.
const YEARS_MAX: i16 = 5;

/// Most changes of the offset that a search passes. A pattern can select only skipped times.
const CHANGES_MAX: i16 = 4 * YEARS_MAX;

const MONTHS: &str = "jan feb mar apr may jun jul aug sep oct nov dec";
const WEEKDAYS: &str = "sun mon tue wed thu fri sat";

/// The values that one field of a pattern selects.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Field {
    /// One bit for each value.
    values: u64,
    /// Whether the field has `*` or `?` without a step above 1.
    is_wildcard: bool,
}

impl Field {
    /// Parses a list like `1,5-9,*/20`. `names` stand for the values from the lowest one on.
    fn parse(text: &str, bounds: RangeInclusive<usize>, names: &str) -> Option<Self> {
        let value = |word: &str| {
            let mut names = names.split_whitespace();
            let named = names.position(|name| name.eq_ignore_ascii_case(word));
            let named = named.map(|place| bounds.start() + place);
            named.or(word.parse().ok()).filter(|it| bounds.contains(it))
        };
        let mut field = Self::default();
        for item in text.split(',').filter(|item| !item.is_empty()) {
            let (span, step) = item.split_once('/').unwrap_or((item, "1"));
            let step = step.parse().ok().filter(|step| *step > 0)?;
            let is_wildcard = matches!(span, "*" | "?");
            let range = match span.split_once('-') {
                Some((first, last)) => value(first)?..=value(last)?,
                None if is_wildcard => bounds.clone(),
                None if item.contains('/') => value(span)?..=*bounds.end(),
                None => value(span)?..=value(span)?,
            };
            if range.is_empty() {
                return None;
            }
            field.values |= range.step_by(step).map(|it| 1 << it).sum::<u64>();
            field.is_wildcard |= is_wildcard && step == 1;
        }
        (field.values != 0).then_some(field)
    }

    fn has(self, value: i8) -> bool {
        self.values & (1 << value) != 0
    }

    /// Returns the selected values from `first` on, in rising order.
    fn values_from(self, first: i8) -> impl Iterator<Item = i8> {
        (first..60).filter(move |value| self.has(*value))
    }
}

/// A pattern of seconds, minutes, hours, days of the month, months and weekdays.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cron {
    seconds: Field,
    minutes: Field,
    hours: Field,
    days: Field,
    months: Field,
    weekdays: Field,
    zone: TimeZone,
}

impl Cron {
    /// Parses six fields, or an alias such as `@daily`.
    pub(super) fn parse(text: &str, zone: TimeZone) -> Option<Self> {
        let text = match text {
            "@hourly" => "0 0 * * * *",
            "@daily" | "@midnight" => "0 0 0 * * *",
            "@weekly" => "0 0 0 * * sun",
            "@monthly" => "0 0 0 1 * *",
            "@yearly" | "@annually" => "0 0 0 1 jan *",
            other => other,
        };
        let mut words = text.split_whitespace();
        let mut field = |bounds, names| Field::parse(words.next()?, bounds, names);
        let cron = Self {
            seconds: field(0..=59, "")?,
            minutes: field(0..=59, "")?,
            hours: field(0..=23, "")?,
            days: field(1..=31, "")?,
            months: field(1..=12, MONTHS)?,
            weekdays: field(0..=6, WEEKDAYS)?,
            zone,
        };
        words.next().is_none().then_some(cron)
    }

    fn has_date(&self, date: Date) -> bool {
        let has_day = self.days.has(date.day());
        let has_weekday = self.weekdays.has(date.weekday().to_sunday_zero_offset());
        let needs_both = self.days.is_wildcard || self.weekdays.is_wildcard;
        self.months.has(date.month())
            && match needs_both {
                true => has_day && has_weekday,
                false => has_day || has_weekday,
            }
    }

    /// Returns the first hour, minute and second of a day that is not before `from`.
    fn first_time(&self, from: [i8; 3]) -> Option<[i8; 3]> {
        for hour in self.hours.values_from(from[0]) {
            let first_minute = if hour == from[0] { from[1] } else { 0 };
            for minute in self.minutes.values_from(first_minute) {
                let mut times = self.seconds.values_from(0).map(|it| [hour, minute, it]);
                if let Some(time) = times.find(|time| *time >= from) {
                    return Some(time);
                }
            }
        }
        None
    }

    /// Returns the first selected time after `time`, unless that is years away.
    ///
    /// As in nats-server, a time that summer time skips has no run, and a repeated one has two.
    pub(super) fn after(&self, time: Nanos) -> Option<Nanos> {
        let mut start = Timestamp::from_second(time / SECOND + 1).ok()?;
        for _ in 0..=CHANGES_MAX {
            let found = self.first_from(start, self.zone.to_offset(start))?;
            match self.zone.following(start).next().map(|it| it.timestamp()) {
                Some(change) if change <= found => start = change,
                _ => return found.as_second().checked_mul(SECOND),
            }
        }
        None
    }

    /// Returns the first selected time from `start` on, if the zone were to keep this offset.
    fn first_from(&self, start: Timestamp, offset: Offset) -> Option<Timestamp> {
        let start = offset.to_datetime(start);
        let mut date = start.date();
        let mut from = [start.hour(), start.minute(), start.second()];
        while date.year() <= start.year() + YEARS_MAX {
            if self.has_date(date)
                && let Some([hour, minute, second]) = self.first_time(from)
            {
                return offset.to_timestamp(date.at(hour, minute, second, 0)).ok();
            }
            if !self.months.has(date.month()) {
                date = date.last_of_month();
            }
            date = date.tomorrow().ok()?;
            from = [0; 3];
        }
        None
    }
}
