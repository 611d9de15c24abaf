//! The *ledger* of a replica: its journal in memory, with all committed entries applied.
//!
//! Checkpoints and snapshots are made from it, on leaders and followers alike. They can therefore
//! contain neither an uncommitted change nor the damage of one disk.

use std::ops::Range;

use super::journal::{Batch, Journal};
use super::numbers::Runs;
use super::replica::{Checkpoint, Effects, Lineage, Membership};

/// The committed state of a replica, without its records.
#[derive(Clone, Default)]
pub(crate) struct Ledger {
    /// The state, whose expected messages are only those of the last [`settle`](Self::settle).
    journal: Journal,
    /// The mark at the last [`settle`](Self::settle).
    settled_mark: u64,
    /// The removals since the last [`settle`](Self::settle).
    removed: Vec<Range<u64>>,
    /// The entries since the last checkpoint.
    changes: Batch,
}

impl Ledger {
    pub(crate) fn new(journal: Journal) -> Self {
        Self {
            settled_mark: journal.mark,
            journal,
            ..Self::default()
        }
    }

    /// Returns the state. Its expected messages and the runs of its schedules may be outdated.
    pub(crate) fn journal(&self) -> &Journal {
        &self.journal
    }

    /// Returns the place of the last applied entry.
    pub(crate) fn place(&self) -> &Checkpoint {
        &self.journal.notes.checkpoint
    }

    pub(crate) fn lineage(&self) -> &Lineage {
        &self.journal.notes.lineage
    }

    /// Moves behind an entry, which may have changed the members.
    pub(crate) fn pass(&mut self, index: u64, term: u64, members: Option<Membership>) {
        let place = &mut self.journal.notes.checkpoint;
        place.index = index;
        place.term = term;
        if let Some(members) = members {
            place.members = members;
        }
    }

    /// Applies an entry, and returns the messages that it removes. After `None`, the entry was
    /// malformed, and the ledger is useless.
    pub(crate) fn apply(&mut self, effects: &Effects) -> Option<Runs> {
        let known = self.removed.len();
        self.journal.apply_effects(effects, &mut self.removed)?;
        self.changes.effects(effects);
        if !effects.erased.is_empty() {
            self.journal.notes.checkpoint.erasing = self.place().erasing.union(&effects.erased);
        }
        Some(Runs::from_unordered(self.removed[known..].to_vec()))
    }

    /// Returns the whole state. The time for this grows with the gaps between all messages.
    pub(crate) fn settle(&mut self) -> &Journal {
        let mut removed = std::mem::take(&mut self.removed);
        removed.extend(self.journal.expected.gaps(1..self.settled_mark + 1).iter());
        self.journal.expect_all_but(&Runs::from_unordered(removed));
        self.settled_mark = self.journal.mark;
        &self.journal
    }

    /// Returns the batch for a checkpoint: the whole state, or the changes since the last one. The
    /// caller must complete the erasures before the next call.
    pub(crate) fn take_batch(&mut self, is_snapshot: bool) -> Batch {
        let mut batch = std::mem::take(&mut self.changes);
        match is_snapshot {
            true => batch = self.settle().snapshot(usize::MAX),
            false => batch.checkpoint(self.place()),
        }
        self.journal.notes.checkpoint.erasing = Runs::default();
        batch
    }

    /// Returns a checksum that is equal on all replicas at this index.
    pub(crate) fn digest(&self) -> u32 {
        let mut copy = self.clone();
        copy.journal.notes.checkpoint.replica = 0;
        copy.journal.notes.checkpoint.erasing = Runs::default();
        crc32fast::hash(&copy.take_batch(true).parts().concat())
    }
}
