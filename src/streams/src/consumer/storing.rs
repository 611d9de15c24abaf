//! What the journal gets of a consumer, and when.
//!
//! A *watcher* is an ordered consumer in a group. Its client checks the numbers of its deliveries,
//! and creates a new consumer at a gap. The journal therefore needs no position for each delivery.
//! The first delivery writes an [interrupted](crate::format::Position::interrupt) position, so
//! that the client sees a gap under any successor. A planned handover writes the exact position.

use super::Consumer;
use crate::api::{Retention, SECOND, StreamConfig};
use crate::format::{Batch, Position};
use crate::interface::Nanos;

/// Number of deliveries after which the position of a watcher is written again. A successor repeats
/// the later ones until the client has seen the gap.
const DELIVERIES_MAX: u64 = 256;

/// Shortest time between two such writes.
const PERIOD_MIN: Nanos = 10 * SECOND;

/// How the journal follows a consumer.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Storing {
    Never,
    EachChange,
    /// The journal has the exact position of a watcher, or none so far.
    UntilDelivery,
    /// The journal has an interrupted position of a watcher, from the delivery at this time.
    Interrupted(Nanos),
}

impl Consumer {
    pub(crate) fn is_stored(&self) -> bool {
        self.storing != Storing::Never
    }

    /// Lets the journal get the consumer from now on, as its configuration demands.
    pub(crate) fn begin_storing(&mut self, stream: &StreamConfig, is_replica: bool) {
        let config = self.config();
        // Under another policy, the position decides which messages stay.
        let is_watcher = is_replica
            && stream.retention == Retention::Limits
            && config.is_ordered()
            && !config.feeds_copy();
        if !is_watcher {
            self.store_each_change();
        } else if matches!(self.storing, Storing::Never | Storing::EachChange) {
            self.storing = Storing::UntilDelivery;
        }
    }

    /// Lets the next batch, and each later one, have the exact state.
    pub(super) fn store_each_change(&mut self) {
        if let Storing::Interrupted(_) = std::mem::replace(&mut self.storing, Storing::EachChange) {
            self.end_search();
            self.acks.forget_written();
        }
    }

    /// Spares a successor the search for the last message of each subject, if a watcher has them.
    fn end_search(&mut self) {
        if self.cursor.initial().is_empty() {
            self.acks.pass_history();
        }
    }

    #[inline]
    pub(super) fn has_unwritten_changes(&self) -> bool {
        match self.storing {
            Storing::EachChange => self.acks.has_unwritten_changes(),
            Storing::Never => false,
            Storing::UntilDelivery | Storing::Interrupted(_) => self.is_watcher_due(),
        }
    }

    #[inline(never)]
    fn is_watcher_due(&self) -> bool {
        let Some(written) = self.acks.written() else {
            return true;
        };
        let deliveries = self.acks.position().consumer_sequence - written.consumer_sequence;
        let Storing::Interrupted(written_at) = self.storing else {
            return deliveries > 0;
        };
        (written.only_last_until > 0 && self.cursor.initial().is_empty())
            || (deliveries >= DELIVERIES_MAX && self.delivered_at - written_at >= PERIOD_MIN)
    }

    /// Returns the position that the journal has if it has no unwritten changes.
    fn stored_position(&self) -> Position {
        let mut position = match self.storing {
            Storing::Never | Storing::EachChange => None,
            Storing::UntilDelivery | Storing::Interrupted(_) => self.acks.written(),
        }
        .unwrap_or(self.acks.position());
        if let Storing::Interrupted(_) = self.storing {
            position.interrupt();
        }
        position
    }

    /// Adds the changes since the last call to a batch of the journal.
    pub(super) fn take_changes(&mut self, batch: &mut Batch) {
        self.is_overtaken = false;
        if self.storing != Storing::EachChange {
            self.end_search();
            self.storing = match self.acks.position().consumer_sequence {
                0 => Storing::UntilDelivery,
                _ => Storing::Interrupted(self.delivered_at),
            };
        }
        let mut position = self.acks.position();
        if let Storing::Interrupted(_) = self.storing {
            position.interrupt();
        }
        self.acks
            .take_changes(&self.definition.config.name, position, batch);
    }

    /// Adds the definition and the whole state to a snapshot.
    pub(crate) fn write_all(&self, batch: &mut Batch) {
        let name = &self.config().name;
        batch.define_consumer(name, &self.definition.encode());
        self.acks.write_all(name, self.stored_position(), batch);
    }
}
