//! What monitoring reads of the consumers, also while their stream waits for the disk.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

use super::Consumer;
use crate::api::{ConsumerInfo, SECOND, SequenceInfo, Time};
use crate::files::ConsumerDefinition;
use crate::format::{Position, StoredConsumer};
use crate::interface::Nanos;

/// Start of the names that mirrors and sources give their durable consumers, also in nats-server.
const FEED_PREFIX: &str = "JS_";

/// Time without a subscriber after which a copy is absent, and not between two attempts.
const ABSENT_AFTER: Nanos = 3 * SECOND;

/// The figures of a consumer at one moment. Taking them allocates nothing.
pub(super) struct Figures {
    definition: Rc<ConsumerDefinition>,
    position: Position,
    consumer_floor: u64,
    delivered_at: Nanos,
    acknowledged_at: Nanos,
    active_at: Nanos,
    open: u64,
    redelivered: u64,
    pending: u64,
    dead_letters: u64,
    receivers: u64,
    is_in_use: bool,
}

impl Figures {
    #[inline]
    pub(super) fn of(consumer: &Consumer) -> Self {
        Self {
            definition: consumer.definition.clone(),
            position: consumer.acks.position(),
            consumer_floor: consumer.acks.consumer_floor(),
            delivered_at: consumer.delivered_at,
            acknowledged_at: consumer.acknowledged_at,
            active_at: consumer.active_at,
            open: consumer.acks.open_count(),
            redelivered: consumer.acks.redelivered_count(),
            pending: consumer.cursor.remaining(),
            dead_letters: consumer.sender.stored(),
            receivers: consumer.receiver_count() as u64,
            is_in_use: consumer.is_in_use(),
        }
    }

    /// Returns the state for clients, without the priority groups.
    pub(super) fn info(&self, stream: &str, now: Nanos) -> ConsumerInfo {
        let config = &self.definition.config;
        let pause_remaining = (config.pause_end() - now).max(0);
        ConsumerInfo {
            stream_name: stream.to_owned(),
            name: config.name.clone(),
            created: Time(self.definition.created),
            config: config.for_response(),
            delivered: SequenceInfo {
                consumer_seq: self.position.consumer_sequence,
                stream_seq: self.position.stream_sequence,
                last_active: Time(self.delivered_at.min(now)),
            },
            ack_floor: SequenceInfo {
                consumer_seq: self.consumer_floor,
                stream_seq: self.position.floor,
                last_active: Time(self.acknowledged_at.min(now)),
            },
            num_ack_pending: self.open,
            num_redelivered: self.redelivered,
            num_waiting: if config.is_push() { 0 } else { self.receivers },
            num_pending: self.pending,
            dead_letters: self.dead_letters,
            ts: Time(now),
            push_bound: config.is_push() && self.is_in_use,
            paused: pause_remaining > 0,
            pause_remaining,
            ..ConsumerInfo::default()
        }
    }
}

/// Returns the state of a consumer that a follower has in its ledger.
pub(crate) fn stored_info(
    stored: &StoredConsumer,
    stream: &str,
    now: Nanos,
) -> Option<ConsumerInfo> {
    let open = || stored.unacknowledged.values();
    // The gap in the position of a watcher is meant only for a successor.
    let position = Position {
        consumer_sequence: stored.position.deliveries(),
        ..stored.position
    };
    let figures = Figures {
        definition: Rc::new(serde_json::from_slice(&stored.definition).ok()?),
        position,
        consumer_floor: open().next().map_or(position.consumer_sequence, |it| {
            it.consumer_sequence.saturating_sub(1)
        }),
        delivered_at: 0,
        acknowledged_at: 0,
        active_at: 0,
        open: open().count() as u64,
        redelivered: open().filter(|it| it.deliveries > 1).count() as u64,
        pending: 0,
        dead_letters: 0,
        receivers: 0,
        is_in_use: false,
    };
    Some(figures.info(stream, now))
}

/// The place of one consumer on a [`Board`].
#[derive(Clone)]
pub(super) struct Row(Rc<RefCell<Figures>>);

impl Row {
    #[inline]
    pub(super) fn update(&self, consumer: &Consumer) {
        self.0.replace(Figures::of(consumer));
    }

    /// Updates the only figure that changes while a consumer is not served.
    #[inline]
    pub(super) fn update_pending(&self, consumer: &Consumer) {
        self.0.borrow_mut().pending = consumer.cursor.remaining();
    }
}

/// The last series of refused requests from mirrors and sources.
#[derive(Default)]
struct Refusals {
    /// The time span in which the stream keeps its messages for them.
    span: Range<Nanos>,
    /// Time of the last refusal. A copy that follows a changed origin is refused only briefly.
    last: Nanos,
}

/// The last figures of the consumers of a stream.
#[derive(Clone, Default)]
pub(crate) struct Board {
    /// The visible consumers, by their names.
    rows: Rc<RefCell<BTreeMap<String, Row>>>,
    refused: Rc<RefCell<Refusals>>,
}

impl Board {
    pub(super) fn add(&self, consumer: &Consumer) -> Row {
        let row = Row(Rc::new(Figures::of(consumer).into()));
        if !consumer.config().direct {
            self.rows
                .borrow_mut()
                .insert(consumer.config().name.clone(), row.clone());
        }
        row
    }

    pub(super) fn remove(&self, name: &str) {
        self.rows.borrow_mut().remove(name);
    }

    /// Notes that messages are kept until `end` for a copy whose request has just been refused.
    pub(super) fn note_refusal(&self, now: Nanos, end: Nanos) {
        let Refusals { span, last } = &mut *self.refused.borrow_mut();
        *span = if span.contains(&now) { span.start } else { now }..end;
        *last = now;
    }

    /// Describes a mirror or source that does not read, and for which the stream keeps messages.
    pub(crate) fn absent_copy(&self, now: Nanos) -> Option<String> {
        let Refusals { span, last } = &*self.refused.borrow();
        let is_refused = span.start + ABSENT_AFTER <= *last && now < span.end;
        let is_absent = |it: &Figures| {
            it.definition.config.feeds_external_copy()
                && !it.is_in_use
                && it.pending + it.open > 0
                && it.active_at + ABSENT_AFTER <= now
        };
        let rows = self.rows.borrow();
        let mut feeds = rows
            .range(FEED_PREFIX.to_owned()..)
            .take_while(|it| it.0.starts_with(FEED_PREFIX));
        feeds
            .find(|(_, row)| is_absent(&row.0.borrow()))
            .map(|it| format!("its consumer is {}", it.0))
            .or_else(|| is_refused.then(|| "it refuses the position of a mirror or source".into()))
    }

    /// Returns the state of up to `most` consumers whose names are not before `first`.
    pub(crate) fn infos(
        &self,
        stream: &str,
        first: &str,
        most: usize,
        now: Nanos,
    ) -> Vec<ConsumerInfo> {
        let rows = self.rows.borrow();
        let rows = rows.range(first.to_owned()..).take(most);
        rows.map(|(_, row)| row.0.borrow().info(stream, now))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copy_is_absent_only_if_its_refusals_go_on() {
        let board = Board::default();
        board.note_refusal(0, 10 * SECOND);
        assert!(board.absent_copy(5 * SECOND).is_none());
        board.note_refusal(5 * SECOND, 15 * SECOND);
        assert!(board.absent_copy(5 * SECOND).is_some());
        assert!(board.absent_copy(15 * SECOND).is_none());
    }
}
