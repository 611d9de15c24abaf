//! What the contents contribute to a commit.

use super::Contents;
use crate::commit::Unwritten;
use crate::files::{Commit, CommitError, StreamDefinition};
use crate::format::Batch;

/// Changes that the journal lacks, apart from those that the store and the consumers keep.
#[derive(Default)]
pub(super) struct Unjournaled {
    /// Definitions of the stream and its consumers, and lists of lost messages.
    pub(super) batch: Batch,
    /// The [mark](crate::commit) of the last batch.
    pub(super) mark: u64,
    /// Whether a message has been removed for a reason that recovery cannot repeat.
    pub(super) has_unrepeatable_removals: bool,
}

impl Contents {
    pub(crate) fn definition(&self) -> StreamDefinition {
        StreamDefinition {
            account: self.name.account().to_owned(),
            created: self.created,
            config: (*self.config).clone(),
        }
    }

    /// Describes the changes that no commit has taken yet.
    #[inline]
    pub(crate) fn unwritten(&self) -> Unwritten {
        let config = &self.config;
        let has_limits =
            config.max_msgs > 0 || config.max_bytes > 0 || config.max_msgs_per_subject > 0;
        Unwritten {
            record_bytes: self.store.unwritten_bytes(),
            has_definition: self.unjournaled.batch.has_definition(),
            has_consumer_changes: self.consumers.has_unwritten_changes(),
            has_progress: self.store.has_new_removals()
                || self.store.last() != self.unjournaled.mark,
            // Recovery applies the limits to the messages after the mark. If it still counted a
            // removed message, a limit would take another one.
            has_urgent_removals: has_limits && self.unjournaled.has_unrepeatable_removals,
            wants_space: self.store.wants_space(),
        }
    }

    /// Starts a commit with the new records, which stay readable. A stream in memory has none.
    ///
    /// `is_synced` tells whether the stream syncs each commit.
    pub(crate) fn take_records(&mut self, is_synced: bool) -> Option<Commit> {
        let directory = self.store.directory()?.clone();
        let writes = self.store.begin_writes(is_synced);
        Some(Commit::new(directory, writes, self.runtime.mutant()))
    }

    /// Adds the freeing of space to a commit. Returns whether that needs a synced batch.
    ///
    /// Without `has_room`, nothing is planned that writes a further file.
    pub(crate) fn plan_space(&mut self, commit: &mut Commit, has_room: bool) -> bool {
        self.store.plan(commit, has_room)
    }

    /// Returns the batch with all changes since the last call.
    pub(crate) fn take_changes(&mut self) -> Batch {
        let mut batch = std::mem::take(&mut self.unjournaled.batch);
        self.store.take_progress(&mut batch);
        self.consumers.take_changes(&mut batch);
        self.positions.write(&mut batch);
        self.unjournaled.mark = self.store.last();
        self.unjournaled.has_unrepeatable_removals = false;
        batch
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
        self.store.write_progress(&mut batch);
        self.consumers.write_all(&mut batch);
        self.positions.write(&mut batch);
        batch
    }

    /// Notes that the files have a commit, and starts the background work that it has planned.
    pub(crate) fn confirm_commit(&mut self, commit: Commit) {
        // The store can reuse the buffers only after the commit has let go of them.
        drop(commit);
        self.store.end_writes();
        self.store.start_work();
    }

    /// Takes back the plans of a commit that has failed.
    pub(crate) fn cancel_commit(&mut self, commit: Commit) {
        self.store.cancel_plan(commit);
    }

    /// Uses the result of the background work if it has ended. Returns `None` while it runs.
    #[inline]
    pub(crate) fn poll_work(&mut self) -> Option<Result<(), CommitError>> {
        self.store.poll_work()
    }

    /// Frees the memory of removed messages, if the stream is in memory.
    pub(crate) async fn compact_memory(&mut self) {
        if self.store.directory().is_none() && self.store.wants_space() {
            Box::pin(self.store.compact_memory()).await;
        }
    }
}
