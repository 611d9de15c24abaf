//! The messages that a consumer has not delivered yet.

use std::collections::BTreeSet;
use std::ops::Range;

use crate::api::{ConsumerConfig, DeliverPolicy};
use crate::format::{Entry, Position, Runs, SEQUENCE_MAX};
use crate::interface::Nanos;
use crate::store::{Backlog, Fault, Gaps, Lookup, Store};
use crate::subjects::Filter;

/// Finds the next new message of a consumer, and keeps the exact number of those that remain.
#[derive(Default)]
pub(super) struct Cursor {
    filter: Filter,
    /// Messages that come before all others: the last ones for `last_per_subject`, and lost ones
    /// that have returned.
    initial: BTreeSet<u64>,
    /// Sequence from which on all matching messages are still to be delivered.
    next: u64,
    remaining: u64,
    gaps: Gaps,
}

/// Returns the position of a new consumer. `has_history` tells whether a subject can have more
/// than one message.
pub(super) async fn start(
    config: &ConsumerConfig,
    store: &mut Store,
    has_history: bool,
) -> Result<Position, Fault> {
    let end = store.last() + 1;
    let wanted = match config.deliver_policy {
        DeliverPolicy::All | DeliverPolicy::LastPerSubject => 0,
        DeliverPolicy::New => end,
        DeliverPolicy::Last if config.filters().is_empty() => store.last(),
        DeliverPolicy::Last => store
            .last_matching(&Filter::new(config.filters()))
            .await?
            .map_or(0, |last| last.sequence),
        DeliverPolicy::ByStartSequence => config.opt_start_seq.min(SEQUENCE_MAX),
        DeliverPolicy::ByStartTime => {
            let start = store
                .sequence_at(config.opt_start_time.unwrap_or_default().0)
                .await?;
            // As in nats-server, the position skips what precedes the first match of the filter.
            let first = store.next(0, &Filter::new(config.filters())).await?;
            first
                .filter(|first| first.sequence < store.last())
                .map_or(start, |first| first.sequence.max(start))
        }
    };
    let before = wanted.max(store.first().await?.map_or(end, |first| first.sequence)) - 1;
    let skips_history = has_history && config.deliver_policy == DeliverPolicy::LastPerSubject;
    Ok(Position {
        consumer_sequence: 0,
        stream_sequence: before,
        floor: before,
        only_last_until: if skips_history { store.last() } else { 0 },
    })
}

impl Cursor {
    /// Creates the cursor behind a position, and counts the messages that remain for it, unless
    /// they are `counted` already.
    pub(super) async fn new(
        filter: Filter,
        position: Position,
        counted: Option<Backlog>,
        store: &mut Store,
    ) -> Result<Self, Fault> {
        let mut initial = BTreeSet::new();
        if position.only_last_until > position.stream_sequence {
            let last = store
                .last_per_subject(&filter, position.only_last_until)
                .await?;
            initial = last
                .into_iter()
                .filter(|sequence| *sequence > position.stream_sequence)
                .collect();
        }
        let next = position.backlog_start();
        let (count, gaps) = match counted.filter(|it| it.from == next) {
            Some(backlog) => (backlog.count, backlog.gaps),
            None => store.count_with_gaps(next, &filter).await?,
        };
        let remaining = initial.len() as u64 + count;
        Ok(Self {
            filter,
            initial,
            next,
            remaining,
            gaps,
        })
    }

    /// Adds the `returned` messages behind the position that the consumer would have delivered.
    /// Returns their span.
    pub(super) async fn add_returned(
        &mut self,
        returned: &Runs,
        position: Position,
        start_time: Nanos,
        store: &mut Store,
    ) -> Result<Range<u64>, Fault> {
        let mut span: Option<Range<u64>> = None;
        for mut run in returned.iter() {
            run.end = run.end.min(position.stream_sequence + 1);
            while !run.is_empty()
                && let Some(entry) = store
                    .next_within(run.start..=run.end - 1, &self.filter)
                    .await?
            {
                run.start = entry.sequence + 1;
                let is_history = entry.sequence <= position.only_last_until
                    && store.last_of(entry.subject).await?.sequence != entry.sequence;
                if entry.time >= start_time && !is_history {
                    self.remaining += u64::from(self.initial.insert(entry.sequence));
                    span.get_or_insert(entry.sequence..0).end = run.start;
                }
            }
        }
        Ok(span.unwrap_or_default())
    }

    /// Returns the messages that come before all others.
    pub(super) fn initial(&self) -> &BTreeSet<u64> {
        &self.initial
    }

    pub(super) fn filter(&self) -> &Filter {
        &self.filter
    }

    pub(super) fn remaining(&self) -> u64 {
        self.remaining
    }

    /// Returns the sequence from which on all matching messages are still to be delivered.
    pub(super) fn next(&self) -> u64 {
        self.next
    }

    /// Returns whether a matching message is still to be delivered.
    pub(super) fn contains(&self, sequence: u64) -> bool {
        sequence >= self.next || self.initial.contains(&sequence)
    }

    /// Counts a new matching message.
    #[inline]
    pub(super) fn note_added(&mut self, sequence: u64) {
        if sequence >= self.next {
            if self.remaining == 0 {
                self.next = sequence;
            }
            self.remaining += 1;
        }
    }

    /// Notes that a matching message has left the stream. Returns whether it was still to come.
    #[inline]
    pub(super) fn note_removed(&mut self, sequence: u64) -> bool {
        let was_ahead = sequence >= self.next || self.initial.remove(&sequence);
        self.remaining -= u64::from(was_ahead);
        was_ahead
    }

    /// Notes that all messages have left the stream.
    pub(super) fn clear(&mut self) {
        self.initial.clear();
        self.remaining = 0;
    }

    /// Returns the next message. This does not wait for the disk.
    pub(super) async fn peek(&mut self, store: &mut Store) -> Result<Lookup, Fault> {
        if self.remaining == 0 {
            return Ok(Lookup::Absent);
        } else if let Some(sequence) = self.initial.first() {
            return Ok(store.try_entry(*sequence));
        }
        let lookup = store
            .try_next(self.next, &self.filter, &mut self.gaps)
            .await?;
        if let Lookup::Found(Entry { sequence, .. }) | Lookup::Evicted(sequence) = lookup {
            // No search needs to look at the messages before it again.
            self.next = sequence;
        }
        Ok(lookup)
    }

    /// Moves behind the message that [`peek`](Self::peek) has returned.
    #[inline]
    pub(super) fn advance(&mut self) {
        self.next += u64::from(self.initial.pop_first().is_none());
        self.remaining -= 1;
    }
}
