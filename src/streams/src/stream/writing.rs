//! The exchange between the contents and the committer, before and after the job of a commit.

use crate::api::{ApiError, SourceInfo, StreamState};
use crate::commit::{Committer, JournalPart};
use crate::contents::Contents;
use crate::files::{self, Commit, CommitError, RESERVE_BYTES};
use crate::interface::{Disk, Mutant};
use crate::runtime::Job;
use crate::services::Account;

/// A running commit.
pub(super) type CommitJob = Job<Outcome>;

/// A commit that is ready for a disk thread.
pub(super) struct Work {
    commit: Commit,
    /// Size of the reserve, if the commit frees space on a full disk and may restore it.
    reserve_bytes: Option<usize>,
}

/// A commit that has run.
pub(super) struct Outcome {
    commit: Commit,
    result: Result<(), CommitError>,
    /// Whether the disk is full, if the commit has found that out.
    is_disk_full: Option<bool>,
}

/// Shows the current `state` and `origins` to others. Returns the next commit if that is due.
pub(super) fn prepare(
    contents: &mut Contents,
    committer: &mut Committer,
    account: &Account,
    state: StreamState,
    origins: Vec<SourceInfo>,
) -> Option<Work> {
    let unwritten = contents.unwritten();
    committer.show(&state, origins, &unwritten);
    if !committer.is_writing() {
        contents.drop_definitions();
        return None;
    } else if !committer.schedule(&unwritten) {
        return None;
    }
    let interval = committer.sync_interval(contents.config().persist_mode);
    // The records come first, because only a segment without unwritten bytes can be freed.
    let mut commit = contents.take_records(interval.is_none())?;
    let frees_space = contents.plan_space(&mut commit, committer.has_room_for_work())
        && commit.mutant != Some(Mutant::RewriteBeforeJournal);
    let plan = committer.plan(&unwritten, interval, frees_space);
    let batch = plan.journal.map(|part| {
        // The changes are taken in any case. A snapshot has them, too.
        let changes = contents.take_changes();
        match part {
            JournalPart::Changes => changes,
            JournalPart::Snapshot => contents.snapshot(),
        }
    });
    committer.begin(&mut commit, plan, batch, &unwritten, state);
    let may_restore = frees_space && account.services().is_disk_full();
    Some(Work {
        commit,
        reserve_bytes: may_restore.then(|| account.runtime().scaled(RESERVE_BYTES)),
    })
}

impl Work {
    /// Writes the commit. This blocks.
    pub(super) fn run(mut self, disk: &dyn Disk) -> Outcome {
        let (result, was_full) = self.commit.run(disk);
        let is_disk_full = match self.reserve_bytes {
            Some(bytes) => Some(!files::restore_reserve(disk, bytes)),
            None => was_full.then_some(true),
        };
        Outcome {
            commit: self.commit,
            result,
            is_disk_full,
        }
    }
}

impl Outcome {
    /// Tells the committer and the contents of the result. An error is that of [`Committer::end`].
    pub(super) fn apply(
        self,
        contents: &mut Contents,
        committer: &mut Committer,
        account: &Account,
    ) -> Result<(), ApiError> {
        if let Some(is_full) = self.is_disk_full {
            let stream = &contents.config().name;
            account.services().set_disk_full(is_full, stream);
        }
        let ended = committer.end(&self.commit, &self.result);
        match self.result {
            Ok(()) => contents.confirm_commit(self.commit),
            Err(_) => contents.cancel_commit(self.commit),
        }
        ended
    }
}
