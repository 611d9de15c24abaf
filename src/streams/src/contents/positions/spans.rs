//! Which messages a copy has of an origin that may use its sequences again.
//!
//! An origin on an older volume does not know what it has lost, and a nats-server does not tell
//! what it has restored. The messages keep their times, and only one stream has the name at a time.
//! A message is therefore copied if its time lies in a *span* that the copy has read without a
//! break.
//!
//! While the copy is away, the origin can lose messages that come back with another volume or
//! backup. Each pause from such a time can hide them, so the longest pauses are remembered.

use std::cmp::Reverse;

use crate::api::{MILLISECOND, SECOND, Span};
use crate::interface::Nanos;

/// Most spans for the older messages of one stream.
const SPANS_MAX: usize = 8;

/// Most spans for all predecessors. They cover at least four streams after the first one.
const EARLIER_MAX: usize = 4 * (SPANS_MAX + 1) + 1;

/// Shortest pause within which an origin can have been replaced.
const PAUSE_MIN: Nanos = 10 * MILLISECOND;

/// Age at which a pause counts half, so that old ones make room.
const HALF_AGE: Nanos = 3600 * SECOND;

/// The spans of one mirror or source.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Spans {
    /// The start of the open span, which ends with the latest delivery.
    since: Nanos,
    /// The spans of the predecessors, and then those of the present stream before `since`.
    closed: Vec<Span>,
    /// How many of them belong to the predecessors.
    earlier: usize,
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

    /// Returns whether there is only the open span.
    pub(super) fn is_unbroken(&self) -> bool {
        self.closed.is_empty()
    }

    /// Lets the open span begin no later than at this time.
    pub(super) fn reopen(&mut self, time: Nanos) {
        self.since = self.since.min(time);
    }

    /// Returns whether the time between two messages can hide others.
    #[inline]
    pub(super) fn is_pause(from: Nanos, to: Nanos) -> bool {
        to.saturating_sub(from) >= PAUSE_MIN
    }

    /// Notes that the message with this sequence and time is followed by one at the time `next`.
    pub(super) fn note_pause(&mut self, last: u64, end: Nanos, next: Nanos) {
        let start = std::mem::replace(&mut self.since, next);
        if start <= end {
            self.closed.push(Span { start, end, last });
            // As a span of its own, the next message lets its pause compete with the others.
            self.note_old(last, next);
            self.since = self.closed.pop().map_or(0, |it| it.start);
        }
    }

    /// Returns whether a message may come from a backup, so that its copy must be noted.
    #[inline]
    pub(super) fn is_old(&self, time: Nanos) -> bool {
        time < self.since
    }

    /// Returns the time of the last message from a predecessor of the present stream.
    pub(super) fn earlier_end(&self) -> Option<Nanos> {
        self.closed.iter().take(self.earlier).map(|it| it.end).max()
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
        while self.closed.len() > self.earlier + SPANS_MAX {
            let weight = |index: &usize| {
                let [before, after] = [self.closed[index - 1].end, self.closed[*index].start];
                let age = time.abs_diff(after) / HALF_AGE.cast_unsigned();
                after.abs_diff(before) / (age + 1)
            };
            let pauses = self.earlier + 1..self.closed.len();
            self.join(pauses.min_by_key(weight).unwrap_or(self.earlier + 1));
        }
    }

    /// Joins a span with the one before it.
    fn join(&mut self, index: usize) {
        let other = self.closed.remove(index);
        self.closed[index - 1].cover(other);
    }

    pub(super) fn stored(&self) -> Vec<u64> {
        let number = |time: Nanos| time.max(0).cast_unsigned();
        let [count, earlier] = [self.closed.len(), self.earlier].map(|it| it as u64);
        let head = [number(self.since), count, earlier];
        let rows = self.closed.iter();
        let rows = rows.map(move |it| [number(it.start), number(it.end), it.last]);
        head.into_iter().chain(rows.flatten()).collect()
    }

    /// Decodes stored numbers. Those of an earlier, longer list can follow them.
    pub(super) fn load(numbers: &[u64]) -> Option<Self> {
        let ([[since, count, earlier], rows @ ..], _) = numbers.as_chunks() else {
            return None;
        };
        let rows = rows
            .iter()
            .take((*count as usize).min(EARLIER_MAX + SPANS_MAX));
        Some(Self {
            since: since.cast_signed(),
            earlier: (*earlier as usize).min(EARLIER_MAX),
            closed: Vec::from_iter(rows.map(|&[start, end, last]| Span {
                start: start.cast_signed(),
                end: end.cast_signed(),
                last,
            })),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spans_stay_few_and_cover_all_copies_but_not_the_pause_of_a_restore() {
        let mut spans = Spans::default();
        let mut journal = Vec::new();
        let mut copied = vec![10];
        for base in (0..9000).step_by(1000) {
            spans.close(1, *copied.last().unwrap(), base + 1000);
            for time in (100..200).chain(500..600).map(|it| base + it) {
                assert!(spans.is_old(time));
                spans.note_old(1, time);
                copied.push(time);
                let numbers = spans.stored();
                journal.splice(..numbers.len().min(journal.len()), numbers);
            }
            let all = spans.all(1, base + 599);
            let has = |time: &Nanos| all.iter().any(|it| it.has(1, *time));
            assert!(all.len() <= EARLIER_MAX + SPANS_MAX && copied.iter().all(has));
            assert!(
                ![base + 50, base + 300, base + 700, (base - 3700).max(50)]
                    .iter()
                    .any(has)
            );
            assert_eq!(Spans::load(&journal).unwrap(), spans);
        }
    }

    #[test]
    fn recent_pause_displaces_a_longer_one_from_weeks_ago() {
        let mut spans = Spans::default();
        for time in (0..10).map(|it| it * 1000 * SECOND) {
            spans.note_pause(1, time, time + 900 * SECOND);
        }
        let now = 500 * HALF_AGE;
        spans.note_pause(1, now, now + 60 * SECOND);
        let all = spans.all(2, now + 60 * SECOND);
        assert_eq!(all.len(), SPANS_MAX);
        assert!(!all.iter().any(|it| it.has(1, now + SECOND)));
    }
}
