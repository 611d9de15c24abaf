//! The disk job of a commit, between the contents and the committer. Only the turn calls this file.

use std::any::Any;
use std::rc::Rc;
use std::sync::Arc;

use crate::api::{ApiError, SourceInfo, StreamState};
use crate::commit::{Committer, JournalPart, Unwritten};
use crate::contents::Contents;
use crate::files::{self, Commit, Outcome, RESERVE_BYTES};
use crate::format::Logged;
use crate::interface::{Disk, JobOutput, Mutant, Nanos};
use crate::replicator::Replicator;
use crate::runtime::{Job, Share, until};
use crate::services::Account;
use crate::store::Fault;

/// The one commit that a stream has in flight: a disk job, or in a group a round.
pub(super) struct Writer {
    account: Rc<Account>,
    job: Option<Job<Outcome>>,
    /// 1 while a commit runs that the shared log could have taken.
    is_appending: Share,
    replicator: Option<Box<Replicator>>,
}

impl Writer {
    pub(super) fn new(account: Rc<Account>) -> Self {
        let is_appending = account.services().shared_log().own_write_share();
        Self {
            account,
            job: None,
            is_appending,
            replicator: None,
        }
    }

    /// Lets rounds take the place of all further commits.
    pub(super) fn replicate(&mut self, replicator: Replicator) {
        self.replicator = Some(replicator.into());
    }

    #[inline]
    pub(super) fn replicator(&self) -> Option<&Replicator> {
        self.replicator.as_deref()
    }

    /// Returns the replicator. Panics if the stream is in no group.
    pub(super) fn replicator_mut(&mut self) -> &mut Replicator {
        self.replicator.as_mut().expect("the stream is a replica")
    }

    /// Returns when the next commit starts.
    #[inline]
    pub(super) fn next_commit(&self, contents: &Contents, committer: &Committer) -> Nanos {
        match &self.replicator {
            None => committer.next_commit(&contents.unwritten()),
            Some(replicator) => replicator.next_round(contents, committer),
        }
    }

    fn is_in_flight(&self) -> bool {
        self.job.is_some() || self.replicator().is_some_and(Replicator::is_busy)
    }

    pub(super) fn check_invariants(&self, contents: &Contents, committer: &Committer) {
        contents.check_invariants();
        if let Some(replicator) = self
            .replicator()
            .filter(|_| !self.is_ahead(contents, committer))
        {
            replicator.check_invariants(contents);
        }
        committer.check_invariants(contents.store().last(), &contents.unwritten());
    }

    /// Returns whether the contents of a replica have any change that is not committed.
    pub(super) fn is_ahead(&self, contents: &Contents, committer: &Committer) -> bool {
        self.replicator().is_some_and(|it| {
            it.leads() && (it.is_in_flight() || committer.has_changes(&contents.unwritten()))
        })
    }

    /// Shows the current `state` and `origins` to others, and starts a commit if one is due.
    pub(super) fn start_commit(
        &mut self,
        contents: &mut Contents,
        committer: &mut Committer,
        state: StreamState,
        origins: Vec<SourceInfo>,
    ) {
        let unwritten = contents.unwritten();
        // The ranges of removed messages and the runs of schedules grow with the messages.
        committer.follow_state(contents.count_state() + 8 * state.messages);
        committer.show(&state, origins, &unwritten);
        if let Some(replicator) = &mut self.replicator {
            replicator.start_round(contents, committer, state);
        } else if let Some(work) = prepare(contents, committer, &self.account, state, unwritten) {
            self.job = Some(self.start_job(work, committer));
        }
    }

    #[inline]
    fn start_job(&self, work: Work, committer: &Committer) -> Job<Outcome> {
        let runtime = self.account.runtime();
        let is_small = work.commit.is_small_append();
        if let Some(lease) = committer.lease().filter(|_| is_small && work.is_shared) {
            let write = Logged {
                owner: work.commit.directory.id(),
                lease,
                part: Arc::new(work.commit.part()),
            };
            let mut shared = self.account.services().shared_log();
            if shared.has_room_for(write.owner, write.bytes(), runtime) {
                return shared.push_commit(write, work.commit, runtime);
            }
        }
        self.is_appending.set(is_small.into());
        runtime.spawn(move |disk| work.run(disk))
    }

    /// Lets a new commit take its output along. Only the end of a turn may call this: clients can
    /// then learn of the commit's end, so the stream must note it before it does anything else. A
    /// round has no job here, because one disk does not decide it.
    pub(super) fn offer_output(&self, committer: &Committer) {
        if let Some(job) = &self.job {
            self.account.runtime().attach_output(job, || {
                Some(JobOutput {
                    commands: committer.copy_output()?,
                    claim: claim_output,
                })
            });
        } else if self.account.runtime().has_mutant(Mutant::DiskSendsOutput)
            && !self.account.runtime().has_running_jobs()
            && let Some(commands) = committer.copy_output()
        {
            let runtime = self.account.runtime();
            runtime.attach_output(&runtime.spawn(|_| ()), || {
                Some(JobOutput {
                    commands,
                    claim: |_| true,
                })
            });
        }
    }

    /// Waits until the shared log has no record of a stream that has released its writes. For a
    /// replica, its group does that.
    pub(super) async fn clean_shared_log(
        &self,
        contents: &Contents,
        committer: &Committer,
    ) -> Result<(), ApiError> {
        let Some(directory) = contents.directory().filter(|_| self.replicator.is_none()) else {
            return Ok(());
        };
        committer.health().check_changeable()?;
        let shared = || self.account.services().shared_log();
        while !shared().clean(directory.id(), contents.runtime()) {
            let attempt = shared().next_attempt(contents.runtime());
            if !attempt.wait().await {
                return Err(ApiError::write_failed());
            }
        }
        Ok(())
    }

    /// Lets the shared log drop the records of a stream that has ended.
    pub(super) fn leave_shared_log(&self, contents: &Contents) {
        if let Some(directory) = contents.directory() {
            let mut shared = self.account.services().shared_log();
            shared.forget(directory.id(), contents.runtime().now());
        }
    }

    /// Ignores the result of the running commit.
    pub(super) fn abandon(&mut self) {
        self.job = None;
        self.is_appending.set(0);
    }

    /// Uses the results of the disk jobs that have ended. Returns whether no job runs any more.
    #[inline]
    pub(super) fn poll_disk(
        &mut self,
        contents: &mut Contents,
        committer: &mut Committer,
    ) -> Result<bool, Fault> {
        if let Some(replicator) = &mut self.replicator {
            return replicator.poll(contents, committer);
        }
        if let Some(outcome) = self.job.as_ref().and_then(Job::take) {
            self.job = None;
            self.is_appending.set(0);
            apply(outcome, contents, committer, &self.account).map_err(Fault::commit)?;
        }
        let Some(result) = contents.poll_work() else {
            return Ok(false);
        };
        if let Err(failure) = result {
            committer
                .note_failed_work(&failure)
                .map_err(Fault::commit)?;
        }
        Ok(self.job.is_none())
    }

    /// Waits until no commit is in flight, and the next one can start at once.
    pub(super) async fn await_commit(
        &mut self,
        contents: &mut Contents,
        committer: &mut Committer,
    ) -> Result<(), Fault> {
        until(|| match self.poll_disk(contents, committer) {
            Ok(_) if self.is_in_flight() => None,
            result => Some(result.map(drop)),
        })
        .await?;
        committer.stop_gathering();
        Ok(())
    }

    /// Waits until neither a commit nor background work runs.
    pub(super) async fn await_disk(
        &mut self,
        contents: &mut Contents,
        committer: &mut Committer,
    ) -> Result<(), Fault> {
        contents.store().interrupt_work();
        until(|| match self.poll_disk(contents, committer) {
            Ok(false) => None,
            result => Some(result.map(drop)),
        })
        .await
    }
}

/// Deletes the directory of a stream, if it has one. No other job may run in it.
pub(super) async fn delete_files(account: &Account, contents: &Contents) -> std::io::Result<()> {
    let Some(directory) = contents.directory() else {
        return Ok(());
    };
    let id = directory.id();
    let job = contents.runtime().spawn(move |disk| directory.delete(disk));
    job.wait().await?;
    account.services().shared_log().release(id);
    Ok(())
}

/// A commit that is ready for a disk thread.
struct Work {
    commit: Commit,
    /// Size of the reserve, if the commit frees space on a full disk and may restore it.
    reserve_bytes: Option<usize>,
    /// Whether the shared log wants the commit, if that has only a few records.
    is_shared: bool,
}

/// Returns the next commit if that is due. `state` is the state of the stream after it.
fn prepare(
    contents: &mut Contents,
    committer: &mut Committer,
    account: &Account,
    state: StreamState,
    unwritten: Unwritten,
) -> Option<Work> {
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
    let services = account.services();
    let is_shared = interval.is_none()
        && !frees_space
        && commit.is_small_append()
        && services.shared_log().wants_commits(account.runtime())
        && !services.lacks_space();
    if is_shared
        && committer.lease().is_none()
        && committer.plan(&unwritten, None, false).journal.is_none()
    {
        committer.take_lease();
    }
    let plan = committer.plan(&unwritten, interval, frees_space);
    let batch = plan.journal.map(|part| match part {
        JournalPart::Changes => contents.take_changes(),
        JournalPart::Consumers => contents.take_consumer_changes(),
        JournalPart::Snapshot => {
            // The snapshot has these changes, too.
            contents.take_changes();
            contents.snapshot()
        }
    });
    committer.begin(&mut commit, plan, batch, &unwritten, state);
    let may_restore = frees_space && account.services().is_disk_full();
    Some(Work {
        commit,
        is_shared,
        reserve_bytes: may_restore.then(|| account.runtime().scaled(RESERVE_BYTES)),
    })
}

impl Work {
    /// Writes the commit. This blocks.
    fn run(self, disk: &dyn Disk) -> Outcome {
        let mut outcome = self.commit.run(disk);
        if let Some(bytes) = self.reserve_bytes {
            outcome.is_disk_full = Some(!files::restore_reserve(disk, bytes));
        }
        outcome
    }
}

/// Works as [`JobOutput::claim`].
fn claim_output(value: &mut dyn Any) -> bool {
    let outcome: &mut Outcome = value.downcast_mut().expect("the value of a commit");
    outcome.is_output_sent = outcome.result.is_ok();
    outcome.is_output_sent
}

/// Tells the committer and the contents of a result. An error is that of [`Committer::end`].
fn apply(
    outcome: Outcome,
    contents: &mut Contents,
    committer: &mut Committer,
    account: &Account,
) -> Result<(), ApiError> {
    if let Some(is_full) = outcome.is_disk_full {
        let stream = &contents.config().name;
        account.services().set_disk_full(is_full, stream);
    }
    if outcome.is_output_sent {
        committer.gate().note_copy_sent();
    }
    let ended = committer.end(&outcome);
    match outcome.result {
        Ok(()) => contents.confirm_commit(outcome.commit),
        Err(_) => contents.cancel_commit(outcome.commit),
    }
    ended
}
