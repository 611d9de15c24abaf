//! What a copy and its origin tell each other about the histories of that origin.

use std::fmt::{self, Display};

use serde::{Deserialize, Serialize};

use super::ApiError;
use crate::format::NUMBER_MAX;
use crate::interface::Nanos;

/// Most epochs that are read from one text.
const EPOCHS_MAX: usize = 32;

/// A sequence for each of some *epochs*, with the oldest first.
///
/// An epoch of a stream begins with its creation, a restore or a rescue, and is named by that time.
/// Within an epoch, a sequence has only one message.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Epochs(pub(crate) Vec<(Nanos, u64)>);

impl Epochs {
    /// The start that stands for the epoch of a backup which has not named it.
    pub(crate) const UNNAMED: Nanos = 1;

    /// Reads the text of [`Display`]. Returns `None` if it is invalid.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let number = |text: &str| text.parse::<u64>().ok().filter(|it| *it <= NUMBER_MAX);
        let epoch = |word: &str| {
            let (start, sequence) = word.split_once(':')?;
            Some((number(start)?.cast_signed(), number(sequence)?))
        };
        let all = text.split(' ').take(EPOCHS_MAX + 1).map(epoch);
        let all = all.collect::<Option<Vec<_>>>()?;
        (all.len() <= EPOCHS_MAX).then_some(Self(all))
    }

    /// Returns the sequence of the epoch with this start.
    pub(crate) fn get(&self, start: Nanos) -> Option<u64> {
        self.0.iter().find(|it| it.0 == start).map(|it| it.1)
    }

    /// Returns the start of the first named epoch.
    pub(crate) fn root(&self) -> Option<Nanos> {
        self.0.iter().map(|it| it.0).find(|it| *it != Self::UNNAMED)
    }

    /// Returns the start of the last epoch.
    pub(crate) fn present(&self) -> Option<Nanos> {
        self.0.last().map(|it| it.0)
    }
}

impl Display for Epochs {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, &(start, sequence)) in self.0.iter().enumerate() {
            let blank = if index == 0 { "" } else { " " };
            write!(formatter, "{blank}{start}:{}", sequence.min(NUMBER_MAX))?;
        }
        Ok(())
    }
}

/// Copied messages with the times from `start` to `end`, and with sequences up to `last`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Span {
    pub(crate) start: Nanos,
    pub(crate) end: Nanos,
    pub(crate) last: u64,
}

impl Span {
    pub(crate) fn has(self, sequence: u64, time: Nanos) -> bool {
        sequence <= self.last && (self.start..=self.end).contains(&time)
    }

    /// Extends the span to the messages of another one.
    pub(crate) fn cover(&mut self, other: Self) {
        self.start = self.start.min(other.start);
        self.end = self.end.max(other.end);
        self.last = self.last.max(other.last);
    }
}

/// What tells an origin whether it has lost copied messages within its present epoch.
#[derive(Serialize, Deserialize)]
pub(crate) struct CopiedEnd {
    /// The position of the copy.
    pub(crate) sequence: u64,
    /// All copied messages, the newest first.
    pub(crate) spans: Vec<Span>,
}

impl CopiedEnd {
    /// Most spans that an origin looks at.
    pub(crate) const SPANS_MAX: usize = 64;

    /// Joins the oldest spans so that they take at most about a quarter of `max_payload`.
    pub(crate) fn fit_into(mut self, max_payload: usize) -> Self {
        let last = max_payload / 400;
        while self.spans.len() > last + 1 {
            let other = self.spans.remove(last + 1);
            self.spans[last].cover(other);
        }
        self
    }
}

impl ApiError {
    /// Returns the arguments of [`origin_changed`](Self::origin_changed).
    pub(crate) fn changed_origin(&self) -> Option<(u64, Epochs)> {
        let frame = Self::origin_changed("\n", "\n").description;
        let mut words = frame.split('\n');
        let rest = self.description.strip_prefix(words.next()?)?;
        let (position, history) = rest.split_once(words.next()?)?;
        let position = position.parse().ok().filter(|it| *it <= NUMBER_MAX)?;
        Some((position, Epochs::parse(history)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::ConsumerConfig;

    /// Released servers read these keys and values, and would ignore changed ones in silence.
    #[test]
    fn copy_and_origin_send_the_released_metadata() {
        let mut config = ConsumerConfig::default();
        config.set_origin_seen(1, false);
        config.set_origin_seen(2, true);
        config.set_copied_time(3);
        config.set_copied_epochs(&Epochs(vec![(4, 5), (6, 7)]));
        config.set_copied_end(&CopiedEnd {
            sequence: 11,
            spans: vec![Span {
                start: 8,
                end: 9,
                last: 10,
            }],
        });
        config.set_start_stale();
        config.set_origin_history(&Epochs(vec![(13, 0), (14, 15)]), 16);
        config.set_copy_place("place".to_owned(), true);
        config.set_copy_entry(17, "COPY");
        let released = serde_json::json!({
            "_nats.src.seen": "1",
            "_nats.mirror.seen": "2",
            "_nats.origin.copied": "3",
            "_nats.copy.epochs": "4:5 6:7",
            "_nats.copy.end": r#"{"sequence":11,"spans":[{"end":9,"last":10,"start":8}]}"#,
            "_nats.copy.stale": "true",
            "_nats.origin.epochs": "13:0 14:15",
            "_nats.origin.created": "14",
            "_nats.origin.base": "16",
            "_nats.copy.place": "place-memory",
            "_nats.copy.entry": "17 COPY",
        });
        for (key, value) in released.as_object().unwrap() {
            let sent = config.metadata.get(key).map(String::as_str);
            assert_eq!(sent, value.as_str(), "{key}");
        }
    }

    /// A copy tells these refusals apart by their codes and texts.
    #[test]
    fn origin_sends_the_released_refusals() {
        for (error, released) in [
            (
                ApiError::ORIGIN_CREATED_ANEW,
                "the origin was created anew, and uses the sequences of the copies again",
            ),
            (
                ApiError::origin_rolled_back(1),
                "the origin has lost copied messages, and uses their sequences again after 1",
            ),
            (
                ApiError::origin_changed(1, "2:3"),
                "the origin has changed, so the copy must go on after 1 in the epochs 2:3",
            ),
        ] {
            assert_eq!(error.description, released);
            assert_eq!([error.code, error.err_code], [500, 10029], "{released}");
        }
    }

    #[test]
    fn error_carries_a_position_and_a_history() {
        let sent = Epochs(vec![(5, 2), (9, u64::MAX)]);
        let received = Epochs(vec![(5, 2), (9, NUMBER_MAX)]);
        let error = ApiError::origin_changed(7, sent);
        assert_eq!(error.changed_origin(), Some((7, received)));
        assert_eq!(ApiError::origin_rolled_back(7).changed_origin(), None);
    }

    #[test]
    fn invalid_list_is_refused_as_a_whole() {
        let long = ["1:1"; EPOCHS_MAX + 1].join(" ");
        for text in ["", "1", "1:2 ", "-1:2", "1:9223372036854775807", &long] {
            assert_eq!(Epochs::parse(text), None, "{text}");
        }
    }

    #[test]
    fn spans_for_a_small_payload_still_cover_all_copies() {
        let span = |start, end, last| Span { start, end, last };
        let spans = vec![span(8, 9, 3), span(4, 5, 2), span(0, 1, 7)];
        let end = CopiedEnd { sequence: 3, spans }.fit_into(512);
        assert_eq!(end.spans, [span(8, 9, 3), span(0, 5, 7)]);
    }
}
