//! The committer of a stream in memory that stores only definitions.
//!
//! No recovery can follow a failed commit, because the messages have no files. The changes
//! therefore stay in effect, and the stream tries to replace its journal until that succeeds.

use super::health::RETRY_DELAY;
use super::{Committer, Flight, JournalPart, Plan, Tail, Unwritten};
use crate::api::{ApiError, StreamState};
use crate::files::{Commit, CommitError};
use crate::format::{Batch, Version};

impl Committer {
    /// Makes the definitions so far a promise.
    pub(crate) fn demand_definitions(&mut self) {
        self.journal.is_demanded = true;
        self.journal.due = Some(0);
    }

    /// Returns whether the journal lacks definitions that a commit has failed to write.
    pub(crate) fn has_failed_definitions(&self) -> bool {
        self.has_failed_definitions
    }

    /// Returns what the next commit writes, if one is due.
    pub(crate) fn plan_definitions(&self, unwritten: &Unwritten) -> Option<JournalPart> {
        let is_due = unwritten.has_definition || self.next_commit(unwritten) <= self.runtime.now();
        if !is_due || self.flight.is_some() || self.health.is_offline() {
            return None;
        }
        Some(match self.journal.tail.length() == 0 || self.is_long() {
            true => JournalPart::Snapshot,
            false => JournalPart::Changes,
        })
    }

    /// Works like [`begin`](Self::begin).
    pub(crate) fn begin_definitions(
        &mut self,
        commit: &mut Commit,
        part: JournalPart,
        batch: Batch,
        state: StreamState,
    ) {
        let promised = self.journal.is_demanded.then_some(state);
        if promised.is_some() {
            // Clients may see each message at once.
            self.gate.begin_commit(u64::MAX - 1);
        }
        let plan = Plan {
            journal: Some(part),
            sync_delay: None,
        };
        self.journal.version = Version::Three;
        commit.journal = Some(self.append_batch(batch, plan, commit));
        self.flight = Some(Flight {
            promised,
            record_bytes: 0,
        });
    }

    /// Notes the result of a commit, before its output is sent.
    pub(super) fn end_definitions(&mut self, result: &Result<(), CommitError>) {
        let had_failed = std::mem::replace(&mut self.has_failed_definitions, result.is_err());
        let Err(CommitError::Write(error) | CommitError::Sync(error)) = result else {
            if had_failed {
                log::info!("{} has stored its consumers", self.name);
            }
            return;
        };
        if !had_failed {
            log::error!("{} cannot store its consumers: {error}", self.name);
        }
        self.gate.fail_definitions(&ApiError::store_failed(error));
        self.rewrite_definitions();
    }

    /// Replaces the journal soon, because its content is unknown.
    pub(crate) fn rewrite_definitions(&mut self) {
        self.journal.tail = Tail::default();
        let due = self.runtime.now() + RETRY_DELAY;
        self.journal.due.get_or_insert(due);
    }
}
