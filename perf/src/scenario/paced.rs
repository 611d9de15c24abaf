//! Loads with a fixed message rate, and their names.
//!
//! For example, `paced20000x500` sends 20 000 messages per second over 500 pairs of connections.

use std::fmt;

use super::{CONNECTIONS_MAX, RATE_MAX};
use crate::Result;

/// Workload that publishes at a fixed rate, whether or not the server keeps up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Paced {
    pub(crate) pattern: Pattern,
    /// Total messages published per second across all publishers.
    pub(crate) per_second: usize,
    /// Number of subscribers.
    pub(crate) subscribers: usize,
}

/// How a fixed-rate workload spreads its messages over time and across connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pattern {
    /// Publishers take turns sending at regular intervals. Each has its own subject and subscriber.
    Pairs,
    /// Publishers send in bursts, 50 publishers at a time. Each has its own subject and subscriber.
    Bursts,
    /// Like `Pairs`, but each publisher takes over the subject of the next one every second.
    Partners,
    /// One publisher sends to all subscribers at regular intervals.
    FanOut,
}

const NAMES: [(&str, Pattern); 4] = [
    ("partners", Pattern::Partners),
    ("paced", Pattern::Pairs),
    ("bursts", Pattern::Bursts),
    ("pacedfanout", Pattern::FanOut),
];

impl Paced {
    /// Parses a workload name that has been split into a prefix and a numeric suffix, such as
    /// `paced` and `20000x500`. Returns `None` if `word` does not name a fixed-rate workload.
    ///
    /// # Errors
    /// Returns an error if the numbers are missing or out of range.
    pub(super) fn parse(word: &str, numbers: &str) -> Result<Option<Self>> {
        let Some((_, pattern)) = NAMES.iter().find(|(name, _)| *name == word) else {
            return Ok(None);
        };
        let valid = |text: &str, max: usize| {
            let number = text.parse().ok();
            number.filter(|number| (1..=max).contains(number))
        };
        let numbers = numbers
            .split_once('x')
            .and_then(|(rate, count)| valid(rate, RATE_MAX).zip(valid(count, CONNECTIONS_MAX)));
        let Some((per_second, subscribers)) = numbers else {
            return Err(format!(
                "{word} needs messages per second (at most {RATE_MAX}) and subscribers (at most \
                 {CONNECTIONS_MAX}), such as {word}20000x500"
            )
            .into());
        };
        Ok(Some(Self {
            pattern: *pattern,
            per_second,
            subscribers,
        }))
    }
}

impl fmt::Display for Paced {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let named =
            |(name, pattern): &(&'static str, Pattern)| (*pattern == self.pattern).then_some(*name);
        let name = NAMES.iter().find_map(named).unwrap_or_default();
        write!(f, "{name}{}x{}", self.per_second, self.subscribers)
    }
}

#[cfg(test)]
mod tests {
    use crate::scenario::Scenario;

    #[test]
    fn names_round_trip() {
        for name in [
            "paced20000x500:128",
            "bursts100000x500:16",
            "pacedfanout1000x100:128",
        ] {
            assert_eq!(name.parse::<Scenario>().unwrap().to_string(), name);
        }
    }

    #[test]
    fn missing_and_wrong_numbers_are_rejected() {
        for name in [
            "paced",
            "paced100",
            "paced100x",
            "paced0x1",
            "paced1x0",
            "paced1x2x3",
            "bursts9999999x1",
            "pacedfanout1x999999",
        ] {
            let error = name.parse::<Scenario>().unwrap_err().to_string();
            assert!(error.contains("messages per second"), "{name}: {error}");
        }
    }
}
