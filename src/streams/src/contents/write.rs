//! What the contents contribute to a commit.

use super::Contents;
use crate::api::Retention;
use crate::commit::Unwritten;
use crate::files::{Commit, CommitError, RESERVE_BYTES, SegmentName, StreamDefinition};
use crate::format::{Batch, Runs};
use crate::interface::Mutant;
use crate::services::Account;

/// Changes that the journal lacks, apart from those that the store and the consumers keep.
#[derive(Default)]
pub(super) struct Unjournaled {
    /// Definitions of the stream and its consumers.
    pub(super) batch: Batch,
    /// Whether the list of lost messages that clients see has changed.
    pub(super) has_new_lost_list: bool,
    /// The [mark](crate::commit) of the last batch.
    pub(super) mark: u64,
    /// Whether a message has been removed for a reason that recovery cannot repeat.
    pub(super) has_unrepeatable_removals: bool,
    /// Whether a new message has removed an older one.
    pub(super) has_displacements: bool,
    /// Whether a client has purged or deleted messages.
    pub(super) has_requested_removals: bool,
    /// The messages that the other replicas must erase.
    pub(super) erased: Runs,
}

/// Erasures that have failed after the journal had their removals. They outlast a recovery.
#[derive(Default)]
pub(super) struct FailedErasures {
    /// The records, by segment and offset.
    records: Vec<(SegmentName, u32)>,
    /// Whether the running commit repeats them.
    are_in_flight: bool,
}

impl Contents {
    pub(crate) fn definition(&self) -> StreamDefinition {
        StreamDefinition {
            account: self.name.account().to_owned(),
            created: self.created,
            is_restored: self.is_restored,
            rollbacks: self.rollbacks.clone(),
            revision: self.revision,
            config: (*self.config).clone(),
        }
    }

    /// Describes the changes that no commit has taken yet.
    #[inline]
    pub(crate) fn unwritten(&self) -> Unwritten {
        let config = &self.config;
        let has_limits =
            config.max_msgs > 0 || config.max_bytes > 0 || config.max_msgs_per_subject > 0;
        let has_unrepeatable_removals = self.unjournaled.has_unrepeatable_removals;
        // Consumers remove messages all the time, so their streams would have to sync each commit.
        let has_rare_removals = has_unrepeatable_removals && config.retention == Retention::Limits;
        let can_erase = !self.failed_erasures.records.is_empty() && !self.services.is_disk_full();
        Unwritten {
            // A power failure keeps any part of what is not synced. It could keep a displacement
            // without the new message, or a new message without the removal that made room for it.
            // Both would cost a message that was synced.
            needs_synced_batch: self.unjournaled.has_displacements
                || (has_rare_removals && self.has_displacing_limits()),
            may_defer_progress: self.unjournaled.has_displacements
                && !has_unrepeatable_removals
                && !self.store.has_losses()
                && !self.consumers.changes_need_removals(),
            record_bytes: self.store.unwritten_bytes(),
            has_definition: self.unjournaled.batch.has_definition(),
            has_consumer_changes: self.consumers.has_unwritten_changes(),
            has_progress: self.store.has_new_removals()
                || self.store.last() != self.unjournaled.mark,
            // Recovery applies the limits to the messages after the mark. If it still counted a
            // removed message, a limit would take another one.
            has_urgent_removals: has_limits && has_unrepeatable_removals,
            wants_space: self.store.wants_space() || can_erase,
        }
    }

    /// Starts a commit with the new records, which stay readable. A stream in memory has none.
    ///
    /// `is_synced` tells whether the stream syncs each commit.
    #[inline(always)]
    pub(crate) fn take_records(&mut self, is_synced: bool) -> Option<Commit> {
        let directory = self.store.directory()?.clone();
        let writes = self.store.begin_writes(is_synced);
        Some(Commit {
            writes,
            is_way_out: self.unjournaled.has_requested_removals
                || self.unjournaled.batch.has_definition(),
            mutant: self.runtime.mutant(),
            ..Commit::new(directory, self.runtime.scaled(RESERVE_BYTES))
        })
    }

    /// Adds the freeing of space to a commit. Returns whether that needs a synced batch.
    ///
    /// Without `has_room`, nothing is planned that writes a further file.
    pub(crate) fn plan_space(&mut self, commit: &mut Commit, has_room: bool) -> bool {
        // A rewrite also needs room, so it cannot move the records before they are erased.
        self.failed_erasures.are_in_flight = has_room && !self.failed_erasures.records.is_empty();
        if self.failed_erasures.are_in_flight {
            self.store.repeat_erasures(&self.failed_erasures.records);
        }
        self.store.plan(commit, has_room)
    }

    /// Returns the batch with all changes since the last call.
    pub(crate) fn take_changes(&mut self) -> Batch {
        let mut batch = std::mem::take(&mut self.unjournaled.batch);
        self.prepare_batch(&mut batch);
        if std::mem::take(&mut self.unjournaled.has_new_lost_list) {
            batch.lost(&self.lost);
        }
        let removed = self.store.take_progress(&mut batch);
        self.ids.write_removed(&removed, &mut batch);
        self.lifetimes.schedules.take_changes(&mut batch);
        self.consumers.take_changes(&mut batch);
        self.receipts.take_changes(&mut batch);
        self.positions.take_changes(&mut batch);
        self.unjournaled.mark = self.store.last();
        self.unjournaled.has_unrepeatable_removals = false;
        self.unjournaled.has_displacements = false;
        self.unjournaled.has_requested_removals = false;
        batch
    }

    /// Returns a batch with only the changes of consumers.
    pub(crate) fn take_consumer_changes(&mut self) -> Batch {
        let mut batch = Batch::default();
        self.prepare_batch(&mut batch);
        self.consumers.take_changes(&mut batch);
        batch
    }

    fn prepare_batch(&self, batch: &mut Batch) {
        batch.set_clock_lead(self.runtime.clock_lead());
        if self.consumers.count() > 0 || self.store.is_replica() {
            batch.written_at(self.runtime.time_of_day());
        }
        batch.is_dense = self.runtime.mutant() == Some(Mutant::CopiesTogether);
    }

    /// Drops the definitions that wait for a batch, because none will be written.
    pub(crate) fn drop_definitions(&mut self) {
        self.unjournaled.batch = Batch::default();
    }

    /// Returns the batch that has the whole state, and can replace the journal.
    pub(crate) fn snapshot(&self) -> Batch {
        let mut batch = Batch::default();
        batch.define_stream(&self.definition().encode());
        batch.lost(&self.lost);
        self.prepare_batch(&mut batch);
        let removed = self.store.write_progress(&mut batch);
        self.ids.write_removed(&removed, &mut batch);
        self.lifetimes.schedules.write_all(&mut batch);
        self.consumers.write_all(&mut batch);
        self.receipts.write_all(&mut batch);
        self.positions.write_all(&mut batch);
        batch
    }

    /// Notes that the files have a commit, and starts the background work that it has planned.
    #[inline(always)]
    pub(crate) fn confirm_commit(&mut self, commit: Commit) {
        // The store can reuse the buffers only after the commit has let go of them.
        drop(commit);
        if self.failed_erasures.are_in_flight {
            self.failed_erasures = FailedErasures::default();
        }
        self.store.end_writes();
        self.store.start_work();
    }

    /// Takes back the plans of a commit that has failed.
    pub(crate) fn cancel_commit(&mut self, commit: Commit) {
        // Without the batch, the messages come back and must stay intact.
        if commit.journal.is_none() {
            if self.failed_erasures.are_in_flight {
                self.failed_erasures.records.clear();
            }
            self.failed_erasures.records.extend(&commit.erasures);
        }
        self.store.cancel_plan(commit);
    }

    /// Uses the result of the background work if it has ended. Returns `None` while it runs.
    #[inline]
    pub(crate) fn poll_work(&mut self) -> Option<Result<(), CommitError>> {
        self.store.poll_work()
    }

    /// Frees the space of removed messages: at once in memory, and with the next commit in files.
    pub(crate) async fn free_space(&mut self, account: &Account) {
        self.limit_slack(account);
        if self.store.directory().is_none() && self.store.wants_space() {
            Box::pin(self.store.compact_memory()).await;
        }
    }
}
