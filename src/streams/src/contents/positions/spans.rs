//! Which messages a copy has of an origin that has lost its end, or that a nats-server has restored
//! or created anew.
//!
//! Such an origin does not tell what it has kept. Its messages keep their times, and only one
//! stream has the name at a time. A message is therefore copied if its time lies in a *span* that
//! the copy has read without a break.
//!
//! Nothing tells where the backup ends in a restored stream, so each pause between its older
//! messages can hide those of a newer backup. The longest pauses are remembered.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::api::Span;
use crate::interface::Nanos;

/// Most spans for the older messages of one stream.
const SPANS_MAX: usize = 8;

/// Most spans for all predecessors. They cover at least four streams after the first one.
const EARLIER_MAX: usize = 4 * (SPANS_MAX + 1) + 1;

/// The spans of one mirror or source. It has none until its origin is replaced.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Spans {
    /// The time from which all messages were published to the present stream, or 0 for the first.
    since: Nanos,
    /// The spans of the predecessors, and then those of the present stream before `since`.
    closed: Vec<Span>,
    /// How many of them belong to the predecessors.
    earlier: usize,
}

fn keys(key: &str) -> impl Iterator<Item = String> {
    (0..).map(move |index| format!("{key} span {index}"))
}

impl Spans {
    /// Returns all spans of a copy whose last message has this sequence and time, the newest first.
    /// The oldest one starts at 0.
    pub(super) fn all(&self, last: u64, end: Nanos) -> Vec<Span> {
        let start = self.since;
        let mut all = self.closed.clone();
        all.extend((start <= end).then_some(Span { start, end, last }));
        all.sort_by_key(|it| Reverse(it.start));
        all
    }

    /// Notes that the origin is replaced after the message with this sequence and time.
    pub(super) fn close(&mut self, last: u64, end: Nanos, now: Nanos) {
        self.closed = self.all(last, end);
        while self.closed.len() > EARLIER_MAX {
            self.join(self.closed.len() - 1);
        }
        self.earlier = self.closed.len();
        let ends = self.closed.iter().map(|it| it.end.saturating_add(1));
        self.since = ends.fold(now, Nanos::max);
    }

    /// Lets all messages be copied again. An empty span replaces those in the journal.
    pub(super) fn forget(&mut self) {
        if !std::mem::take(self).closed.is_empty() {
            self.close(0, 0, 0);
        }
    }

    /// Returns whether a message may come from a backup, so that its copy must be noted.
    #[inline]
    pub(super) fn is_old(&self, time: Nanos) -> bool {
        time < self.since
    }

    /// Returns whether a message was copied from a predecessor of the present stream.
    #[inline]
    pub(super) fn has_earlier(&self, sequence: u64, time: Nanos) -> bool {
        let mut earlier = self.closed.iter().take(self.earlier);
        self.is_old(time) && earlier.any(|it| it.has(sequence, time))
    }

    #[cold]
    pub(super) fn note_old(&mut self, last: u64, time: Nanos) {
        self.closed.push(Span {
            start: time,
            end: time,
            last,
        });
        let all = &self.closed;
        let pauses = self.earlier + 1..all.len();
        if pauses.len() >= SPANS_MAX
            && let Some(index) = pauses.min_by_key(|it| all[*it].start.abs_diff(all[it - 1].end))
        {
            self.join(index);
        }
    }

    /// Joins a span with the one before it.
    fn join(&mut self, index: usize) {
        let other = self.closed.remove(index);
        let span = &mut self.closed[index - 1];
        span.start = span.start.min(other.start);
        span.end = span.end.max(other.end);
        span.last = span.last.max(other.last);
    }

    /// Returns the stored keys and numbers for the source `key`.
    pub(super) fn stored(&self, key: &str) -> impl Iterator<Item = (String, u64)> {
        let number = |time: Nanos| time.max(0).cast_unsigned();
        let [count, earlier] = [self.closed.len(), self.earlier].map(|it| it as u64);
        let head = (count > 0).then_some([number(self.since), count, earlier]);
        let rows = self.closed.iter();
        let rows = rows.map(move |it| [number(it.start), number(it.end), it.last]);
        let numbers = head.into_iter().chain(rows).flatten();
        numbers.zip(keys(key)).map(|(number, key)| (key, number))
    }

    /// Removes the entries of the source `key` from `stored`, and decodes them.
    pub(super) fn take(key: &str, stored: &mut BTreeMap<String, u64>) -> Self {
        let numbers = Vec::from_iter(keys(key).map_while(|it| stored.remove(&it)));
        let ([[since, count @ (1..), earlier], rows @ ..], _) = numbers.as_chunks() else {
            return Self::default();
        };
        let rows = rows
            .iter()
            .take((*count as usize).min(EARLIER_MAX + SPANS_MAX));
        Self {
            since: since.cast_signed(),
            earlier: (*earlier as usize).min(EARLIER_MAX),
            closed: Vec::from_iter(rows.map(|&[start, end, last]| Span {
                start: start.cast_signed(),
                end: end.cast_signed(),
                last,
            })),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spans_stay_few_and_cover_all_copies_but_not_the_pause_of_a_restore() {
        let mut spans = Spans::default();
        let mut journal = BTreeMap::new();
        let mut copied = vec![10];
        for base in (0..9000).step_by(1000) {
            spans.close(1, *copied.last().unwrap(), base + 1000);
            for time in (100..200).chain(500..600).map(|it| base + it) {
                assert!(spans.is_old(time));
                spans.note_old(1, time);
                copied.push(time);
                journal.extend(spans.stored("O"));
            }
            let all = spans.all(1, base + 599);
            let has = |time: &Nanos| all.iter().any(|it| it.has(1, *time));
            assert!(all.len() <= EARLIER_MAX + SPANS_MAX && copied.iter().all(has));
            assert!(
                ![base + 50, base + 300, base + 700, (base - 3700).max(50)]
                    .iter()
                    .any(has)
            );
            assert_eq!(Spans::take("O", &mut journal.clone()), spans);
        }
    }
}
