//! The *checkpoints* of a replica, which are its only commits to the segments and the journal.
//!
//! Between two of them, the log has all changes, and new records stay in memory. A round therefore
//! needs one disk job on each member.

use std::rc::Rc;

use crate::api::SECOND;
use crate::commit::{JOURNAL_BYTES_MIN, Tail};
use crate::consensus::SharedGroup;
use crate::contents::Contents;
use crate::files::{Commit, Outcome};
use crate::format::{Checkpoint, Ledger, PAGE_BYTES};
use crate::interface::{Mutant, Nanos, Rule};
use crate::runtime::{Job, NEVER};
use crate::services::Services;
use crate::store::Fault;

/// Time within which an entry reaches a checkpoint.
const DELAY: Nanos = 60 * SECOND;

/// The schedule of the checkpoints, and the one that runs.
pub(super) struct Checkpoints {
    services: Rc<Services>,
    group: SharedGroup,
    /// The end of the journal. After a recovery it is empty, so that a snapshot follows.
    tail: Tail,
    snapshot_length: u64,
    /// Time of the next checkpoint, or [`NEVER`] if the last one has all applied entries.
    due: Nanos,
    phase: Phase,
}

enum Phase {
    Idle,
    /// A checkpoint runs, which returns its place in the log.
    Running(Job<(Outcome, Checkpoint)>),
    /// A planned checkpoint was dropped with its records, so none may follow before a recovery.
    GivenUp,
}

impl Checkpoints {
    pub(super) fn new(services: Rc<Services>, group: SharedGroup) -> Self {
        Self {
            services,
            group,
            tail: Tail::default(),
            snapshot_length: 0,
            due: NEVER,
            phase: Phase::Idle,
        }
    }

    /// Starts again behind a recovery. No checkpoint may run.
    pub(super) fn restart(&mut self) {
        self.tail = Tail::default();
        self.due = NEVER;
        if self.is_given_up() {
            self.phase = Phase::Idle;
        }
    }

    pub(super) fn is_running(&self) -> bool {
        matches!(self.phase, Phase::Running(_))
    }

    /// Drops a planned checkpoint. The log keeps its entries.
    pub(super) fn give_up(&mut self, _planned: Commit) {
        self.phase = Phase::GivenUp;
    }

    pub(super) fn is_given_up(&self) -> bool {
        matches!(self.phase, Phase::GivenUp)
    }

    /// Returns whether entries have been applied since the last checkpoint.
    pub(super) fn has_changes(&self) -> bool {
        self.due != NEVER
    }

    /// Notes a change for the next checkpoint.
    pub(super) fn note_change(&mut self, is_urgent: bool) {
        self.due = self.due.min(if is_urgent {
            0
        } else {
            self.services.runtime().now() + DELAY
        });
    }

    /// Returns when the next checkpoint is due.
    pub(super) fn due(&self, contents: &Contents) -> Nanos {
        let is_long = self.group.borrow().view().is_long;
        if !matches!(self.phase, Phase::Idle) {
            NEVER
        } else if contents.store().wants_space() || (is_long && self.has_changes()) {
            0
        } else {
            self.due
        }
    }

    /// Collects the unwritten records and the jobs that free space for a checkpoint, if any.
    pub(super) fn plan(&self, contents: &mut Contents) -> Option<Commit> {
        let mut commit = contents.take_records(false)?;
        commit.has_readers = self.group.borrow().view().is_leader;
        let has_room = !self.services.is_disk_full() && !self.group.borrow().view().is_full;
        (contents.plan_space(&mut commit, has_room) || self.has_changes()).then_some(commit)
    }

    /// Runs a planned checkpoint. The `ledger` must have the state that the contents had for its
    /// plan.
    pub(super) fn start(&mut self, mut commit: Commit, ledger: &mut Ledger) {
        let runtime = self.services.runtime();
        let length_max =
            2 * self.snapshot_length + runtime.scaled(JOURNAL_BYTES_MIN).max(2 * PAGE_BYTES) as u64;
        let is_snapshot = !(1..=length_max).contains(&self.tail.length());
        if is_snapshot {
            self.tail = Tail::default();
        }
        commit.journal = Some(self.tail.append(
            &ledger.take_batch(is_snapshot),
            commit.directory.salt(),
            runtime,
        ));
        if is_snapshot {
            self.snapshot_length = self.tail.length();
        }
        let place = ledger.place().clone();
        let mut group = self.group.borrow_mut();
        if runtime.has_mutant(Mutant::LogBeforeJournal) {
            group.note_checkpoint(&place);
        }
        // Recovery treats a checkpoint as committed, and the log drops its entries.
        assert!(
            (place.index <= group.committed() && !group.view().is_log_behind)
                || place.replica != group.replica()
                || runtime.mutant().is_some(),
            "a checkpoint has only committed entries of the own log"
        );
        self.due = NEVER;
        self.phase = Phase::Running(runtime.spawn(move |disk| (commit.run(disk), place)));
    }

    /// Uses the results of the disk jobs that have ended. Returns whether no job runs any more.
    /// After an error, the contents must be loaded again.
    pub(super) fn poll(&mut self, contents: &mut Contents) -> Result<bool, Fault> {
        let runtime = self.services.runtime();
        if let Phase::Running(job) = &self.phase
            && let Some((outcome, place)) = job.take()
        {
            self.phase = Phase::Idle;
            let mut group = self.group.borrow_mut();

            if outcome.is_disk_full == Some(true) {
                self.services.set_disk_full(true, &contents.config().name);
            }
            runtime.reach(if outcome.result.is_ok() {
                Rule::Checkpoint
            } else {
                Rule::FailedCheckpoint
            });
            outcome.result.map_err(|error| Fault::Disk(error.into()))?;
            if let Some(length) = outcome.commit.compacted_length {
                self.tail = Tail::new(1, length);
            }
            group.note_checkpoint(&place);
            contents.confirm_commit(outcome.commit);
        }
        let work = contents
            .poll_work()
            .transpose()
            .map_err(|error| Fault::Disk(error.into()))?;
        Ok(work.is_some() && !self.is_running())
    }
}
