//! What a consumer knows about lost messages, which return if their file does.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::format::{Batch, ConsumerNote, Death, Runs, Unacknowledged};

/// The lost messages that a consumer is not done with.
#[derive(Default)]
pub(super) struct Missing {
    /// The *suspended* messages, which were unacknowledged at their loss. They hold up nothing, but
    /// the journal still has them as unacknowledged.
    suspended: BTreeMap<u64, Unacknowledged>,
    /// The suspended messages that are dead.
    deaths: BTreeMap<u64, Death>,
    /// See [`Progress::unseen`](crate::format::Progress::unseen). A returned message stays here
    /// until its delivery.
    unseen: Option<Runs>,
    /// The ranges of `unseen` that are back. They may include messages that do not match.
    returned: Runs,
    /// The undelivered span of `returned`. `unseen` loses the rest only before its use.
    pending: Range<u64>,
    /// Whether `deaths` or `unseen` differ from the journal.
    is_changed: bool,
}

impl Missing {
    pub(super) fn new(unseen: Option<Runs>) -> Self {
        Self {
            unseen,
            ..Self::default()
        }
    }

    pub(super) fn suspended(&self) -> &BTreeMap<u64, Unacknowledged> {
        &self.suspended
    }

    pub(super) fn suspend(&mut self, sequence: u64, message: Unacknowledged, death: Option<Death>) {
        self.suspended.insert(sequence, message);
        if let Some(death) = death {
            self.deaths.insert(sequence, death);
            self.is_changed = true;
        }
    }

    /// Forgets a suspended message unless it is dead. Returns whether it has done so.
    pub(super) fn acknowledge(&mut self, sequence: u64) -> bool {
        !self.deaths.contains_key(&sequence) && self.suspended.remove(&sequence).is_some()
    }

    /// Removes and returns the first suspended message.
    pub(super) fn resume(&mut self) -> Option<(u64, Unacknowledged, Option<Death>)> {
        let (sequence, message) = self.suspended.pop_first()?;
        Some((sequence, message, self.deaths.remove(&sequence)))
    }

    pub(super) fn unseen(&self) -> Option<Runs> {
        let unseen = self.unseen.as_ref()?;
        Some(
            unseen.without(
                &self
                    .returned
                    .intersection(&Runs::from(0..self.pending.start)),
            ),
        )
    }

    /// Notes that the unseen messages are back, except for the `lost` ones. The consumer needs some
    /// of those in `pending`.
    pub(super) fn note_returned(&mut self, lost: &Runs, pending: Range<u64>) {
        let returned = self
            .unseen()
            .unwrap_or_default()
            .without(lost)
            .intersection(&pending.clone().into());
        self.change_unseen(|it| it.intersection(lost).union(&returned));
        self.returned = returned;
        self.pending = pending;
    }

    /// Notes `lost` messages, of which those above `position` are not delivered.
    pub(super) fn note_lost(&mut self, lost: &Runs, position: u64) {
        self.change_unseen(|it| it.union(&lost.without(&Runs::from(0..position + 1))));
        self.returned = self.returned.without(lost);
    }

    /// Notes that no returned message below `end` waits for its first delivery.
    pub(super) fn pass_returned(&mut self, end: u64) {
        self.is_changed |= end > self.pending.start;
        self.pending.start = self.pending.start.max(end);
    }

    /// Returns a lower bound for the returned messages that wait for their first delivery.
    #[inline]
    pub(super) fn next_returned(&self) -> Option<u64> {
        self.pending.clone().next()
    }

    /// Replaces the unseen messages by what `change` makes of them.
    pub(super) fn change_unseen(&mut self, change: impl FnOnce(&Runs) -> Runs) {
        let new = Some(change(&self.unseen().unwrap_or_default()));
        self.is_changed |= new != self.unseen;
        self.unseen = new;
    }

    #[inline]
    pub(super) fn has_unwritten_changes(&self) -> bool {
        self.is_changed
    }

    /// Works like [`write_all`](Self::write_all) if anything has changed since the last call.
    pub(super) fn take_changes(&mut self, name: &str, batch: &mut Batch) {
        if std::mem::take(&mut self.is_changed) {
            self.write_all(name, batch);
        }
    }

    /// Adds the dead and the unseen messages to a batch that has the position of the consumer.
    pub(super) fn write_all(&self, name: &str, batch: &mut Batch) {
        batch.deaths(name, &self.deaths);
        batch.consumer_notes(name, self.unseen().map(ConsumerNote::Unseen));
    }
}
