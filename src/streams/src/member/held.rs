//! One stream on this member, from its creation to the deletion of its files.
//!
//! Each step compares the entry with what the member has, so it can be repeated after a crash. Only
//! a [fresh](CatalogueReplica::is_fresh) catalogue creates or deletes files, or lets a stream
//! without a group serve.

use std::cell::Cell;
use std::io;
use std::rc::{Rc, Weak};

use gnatsd_core::link::denials::Denials;

use super::catalogue_replica::CatalogueReplica;
use super::stop;
use crate::api::{ApiError, Retention, SECOND, Storage, StreamConfig};
use crate::catalogue::{Cluster, Depositor, Entry, Holding, LogEnd, Progress, Stage};
use crate::consensus::{Assignment, Dismissal, Group};
use crate::files::{Builder, Directory};
use crate::format::LogPosition;
use crate::interface::{Disk, Mutant, Nanos};
use crate::links::Barrier;
use crate::replica::Conversion;
use crate::restore::{Order, Restore};
use crate::runtime::{Job, TaskId};
use crate::services::{Account, Caller, Listed, StreamName};
use crate::stream::{Command, Stream};
use crate::tasks::{Driver, Groups, LOADING_MAX, Local};

/// Time before a failed step is repeated.
const RETRY_DELAY: Nanos = 2 * SECOND;

enum State {
    Idle,
    /// A job creates the files, and returns their directory, or deletes them.
    Working(Job<io::Result<Option<Directory>>>),
    Failed(String),
    Running(TaskId),
    /// The task has been told to end.
    Ending(TaskId),
    Gone,
    /// The replica is in the stop record, so this process must not run it again.
    Stopped,
}

/// One stream of this member.
pub(super) struct Held {
    cluster: Rc<Cluster>,
    account: Rc<Account>,
    /// The last entry that has concerned this member.
    entry: Rc<Entry>,
    files: Option<Directory>,
    state: State,
    /// Holds back the start of a stream without a group, so that it gets no request to an earlier
    /// one with its name. Also holds back the end of a stream that [is parting](Self::is_parting).
    barrier: Option<Barrier>,
    /// See [`Barrier::late_fence`].
    late_fence: Option<u64>,
    /// Whether the next start of the stream is its first one.
    is_unused: bool,
    retry_at: Nanos,
    /// The revision that waits in the mailbox.
    revising: Weak<(u64, Rc<StreamConfig>)>,
    /// See [`Conversion::is_done`].
    is_converted: Rc<Cell<bool>>,
    restore: Option<Rc<Order>>,
}

impl Held {
    pub(super) fn new(
        cluster: Rc<Cluster>,
        entry: Rc<Entry>,
        account: Rc<Account>,
        files: Option<Directory>,
    ) -> Self {
        let is_new = entry.stage == Stage::Planned && !entry.has_group;
        Self {
            barrier: is_new
                .then(|| Barrier::entry(cluster.services().links()))
                .flatten(),
            cluster,
            account,
            entry,
            files,
            state: State::Idle,
            late_fence: None,
            is_unused: false,
            retry_at: 0,
            revising: Weak::new(),
            is_converted: Rc::default(),
            restore: None,
        }
    }

    pub(super) fn account(&self) -> &Account {
        &self.account
    }

    pub(super) fn entry(&self) -> &Entry {
        &self.entry
    }

    pub(super) fn into_files(self) -> Option<Directory> {
        self.files
    }

    fn listed<T>(&self, read: impl FnOnce(&Listed) -> T) -> Option<T> {
        self.account
            .streams()
            .get(&self.entry.config.name)
            .filter(|it| matches!(self.state, State::Running(task) if task == it.task))
            .map(read)
    }

    /// Returns the task if this member answers for the stream.
    pub(super) fn serving_task(&self, groups: &Groups) -> Option<TaskId> {
        self.listed(|it| it.task).filter(|_| {
            groups.get(self.entry.id).map_or(
                self.entry.stage == Stage::Live && !self.entry.is_importing,
                |it| it.reign() != 0,
            )
        })
    }

    /// Returns whether a replica still has the role that the others were `told`, and awaits
    /// nothing.
    pub(super) fn is_steady(&self, told: &Holding, groups: &Groups) -> bool {
        !self.entry.is_moving
            && groups
                .get(self.entry.id)
                .is_some_and(|group| match &told.progress {
                    Progress::Serving(revision) => {
                        *revision == self.entry.revision && group.reign() != 0
                    }
                    Progress::Following(leader) => group.heard_leader() == Some(leader),
                    _ => false,
                })
    }

    /// Returns whether this member has served a deleted stream, and can still get a request that
    /// the catalogue's leader has left to it.
    pub(super) fn is_parting(&self) -> bool {
        self.barrier.is_some() && self.entry.stage > Stage::Live
    }

    fn is_filled(&self) -> bool {
        self.restore
            .as_ref()
            .is_some_and(|it| it.filled.borrow().is_some())
    }

    pub(super) fn observe(&self, groups: &Groups) -> Holding {
        let entry = &self.entry;
        let group = groups
            .get(entry.id)
            .filter(|_| matches!(self.state, State::Running(_)));
        let moved = |it: &Group| {
            if it.has_let_go(&entry.leaving) {
                entry.revision
            } else {
                0
            }
        };
        let mut holding = Holding {
            id: entry.id,
            moved: group
                .as_deref()
                .filter(|it| entry.is_moving && it.last() > 0)
                .map(moved),
            lag: group.as_deref().and_then(Group::lag).map(str::to_owned),
            staged: group.as_deref().and_then(Group::staged_bytes),
            ..Holding::default()
        };
        let revision = self.listed(|listed| {
            let summary = listed.summary.borrow();
            holding.bytes = summary.state.bytes;
            holding.last = summary.state.last_seq;
            holding.consumers = summary.state.consumer_count;
            holding.failure.clone_from(&summary.failure);
            holding.is_offline = summary.is_offline;
            holding.config = (summary.revision > entry.revision).then(|| listed.config.clone());
            summary.revision
        });
        let is_prepared = match entry.restore {
            Some(_) => self.is_filled(),
            None => self.files.is_some() || entry.config.storage == Storage::Memory,
        };
        holding.progress = match (&self.state, group) {
            _ if self.serving_task(groups).is_some() => Progress::Serving(revision.unwrap_or(0)),
            _ if self.barrier.is_some() => Progress::Waiting,
            (State::Gone, _) => Progress::Gone(entry.revision),
            (State::Failed(reason), _) => {
                holding.failure = Some(reason.clone());
                Progress::Waiting
            }
            (_, Some(group)) if group.is_leader() => Progress::Prepared(group.proven_voters()),
            (_, Some(group)) if group.is_stranded() => group
                .position()
                .map_or(Progress::Waiting, Progress::Stranded),
            (_, Some(group)) => group
                .heard_leader()
                .cloned()
                .map_or(Progress::Waiting, Progress::Following),
            _ if is_prepared && !entry.has_group => Progress::Prepared(Vec::new()),
            _ => Progress::Waiting,
        };
        holding
    }

    /// Starts, changes or ends the stream as its entry demands.
    ///
    /// Returns `false` once the stream no longer concerns this member.
    pub(super) fn advance(
        &mut self,
        catalogue_replica: &CatalogueReplica,
        is_hurried: bool,
        loading: &Rc<Cell<usize>>,
        depositor: &mut Depositor,
        local: &mut Local,
    ) -> bool {
        let was_live = self.entry.stage == Stage::Live;
        let was_serving = self.serving_task(local.groups).is_some();
        let new = self
            .cluster
            .catalogue()
            .get(self.entry.id)
            .filter(|it| it.concerns(self.cluster.own()));
        let is_listed = new.map(|it| self.entry = it).is_some();
        let is_deleted = self.entry.stage > Stage::Live;
        let is_holder = !is_deleted && self.entry.holders.contains(self.cluster.own());
        let may_run = is_holder
            && (is_listed || !catalogue_replica.is_fresh())
            && catalogue_replica.may_hold(&self.entry)
            && self.entry.doubt.is_none();
        if was_serving && is_deleted {
            self.barrier = Barrier::exit(local.services.links());
        }
        self.poll(depositor, local);
        match self.state {
            State::Idle | State::Gone if may_run => {
                self.start(catalogue_replica, loading, depositor, local)
            }
            State::Running(task) if !may_run => self.dismiss(
                task,
                if is_deleted {
                    Dismissal::Deleted
                } else {
                    Dismissal::Unassigned
                },
                local,
            ),
            State::Running(task)
                if !was_live && self.entry.stage == Stage::Live && !self.entry.has_group =>
            {
                local.tasks.send(task, Command::Attach)
            }
            State::Idle | State::Gone if !is_listed => return false,
            State::Idle if !is_holder && catalogue_replica.is_fresh() => {
                self.delete_files(catalogue_replica)
            }
            _ => {}
        }
        if let State::Running(task) = self.state {
            if let Some(mailbox) = local.tasks.mailbox(task).filter(|_| !self.entry.has_group) {
                mailbox.set_late_fence(self.late_fence);
            }
            local
                .groups
                .change(self.entry.id, |group| self.steer(group, is_hurried));
            if is_hurried {
                self.revise(task, local);
            }
        }
        self.finish_restore(depositor);
        true
    }

    fn delete_files(&mut self, catalogue_replica: &CatalogueReplica) {
        // An old entry may lack a later move back to this member, and these may be the last files.
        debug_assert!(
            catalogue_replica.is_fresh(),
            "only a fresh catalogue deletes files"
        );
        debug_assert!(
            self.entry.stage > Stage::Live || self.entry.dropped.contains(self.cluster.own()),
            "only a committed deletion or move deletes files"
        );
        let all = [
            self.files.clone(),
            self.entry.plain_directory(),
            self.entry.has_group.then(|| self.entry.replica_directory()),
        ];
        let mut all = Vec::from_iter(all.into_iter().flatten());
        all.dedup_by(|a, b| a.path() == b.path());
        self.work(move |disk| all.iter().try_for_each(|it| it.delete(disk)).map(|()| None));
    }

    fn fail(&mut self, reason: String) {
        self.state = State::Failed(reason);
        self.retry_at = self.cluster.now() + RETRY_DELAY;
    }

    /// Notes the end of the barrier, of a job or of the task.
    fn poll(&mut self, depositor: &mut Depositor, local: &mut Local) {
        let links = local.services.links();
        if let Some(barrier) = self
            .barrier
            .take_if(|it| it.has_passed(links, local.services.api_link()))
        {
            self.late_fence = barrier.late_fence(links);
        }
        match &self.state {
            State::Working(job) => match job.take() {
                None => {}
                Some(Ok(files)) => {
                    self.state = if files.is_some() {
                        State::Idle
                    } else {
                        State::Gone
                    };
                    self.files = files;
                }
                Some(Err(error)) => {
                    log::error!(
                        "{} cannot create or delete its files: {error}",
                        StreamName::new(self.account.name(), &self.entry.config.name)
                    );
                    self.fail(error.kind().to_string());
                }
            },
            State::Failed(_) if self.retry_at <= self.cluster.now() => self.state = State::Idle,
            State::Running(task) | State::Ending(task) if !local.tasks.contains(*task) => {
                local.groups.remove(self.entry.id);
                depositor.close(self.entry.id);
                self.state = State::Idle;
                if self.is_converted.take() {
                    self.files = Some(self.entry.replica_directory());
                }
            }
            _ => {}
        }
    }

    fn work(
        &mut self,
        work: impl FnOnce(&dyn Disk) -> io::Result<Option<Directory>> + Send + 'static,
    ) {
        self.state = State::Working(self.account.runtime().spawn(work));
    }

    /// Creates the files or starts the task, if that is due.
    fn start(
        &mut self,
        catalogue_replica: &CatalogueReplica,
        loading: &Rc<Cell<usize>>,
        depositor: &mut Depositor,
        local: &mut Local,
    ) {
        let entry = self.entry.clone();
        let is_first = entry.holders[0] == *self.cluster.own();
        let is_planned = entry.stage == Stage::Planned;
        let replica = self.files.clone().filter(Directory::is_replica);
        let may_start = if entry.is_starting() {
            catalogue_replica.is_fresh() && is_first
        } else {
            // The catalogue may take a stop record for the last word of this replica.
            catalogue_replica.is_fresh()
                || (entry.has_group && replica.is_some() && !catalogue_replica.stop().has_mark())
        };
        self.state = State::Idle;
        // An earlier stream with this name may not have ended yet.
        if !may_start
            || self.account.streams().contains_key(&entry.config.name)
            || loading.get() >= LOADING_MAX
        {
            return;
        } else if is_planned && entry.restore.is_some() && !(self.is_filled() && replica.is_some())
        {
            return self.start_restore(catalogue_replica, depositor, local);
        }
        let account = self.account.clone();
        let definition = entry.definition();
        let last = entry.config.first_seq.saturating_sub(1);
        let task = match self.files.clone().or(entry.plain_directory()) {
            _ if replica.is_some() || (entry.has_group && !entry.is_converting) => {
                // In any later stage, an emptied disk would start the stream a second time.
                let is_founder = is_planned
                    || (is_first && account.runtime().has_mutant(Mutant::SecondFirstVoter));
                let directory = self
                    .files
                    .insert(replica.unwrap_or(entry.replica_directory()))
                    .clone();
                local.spawn_replica(account, definition, directory, is_founder, |it, _| {
                    Driver::Replica(it.into())
                })
            }
            Some(directory) if is_planned && self.files.is_none() => {
                return self.work(move |disk| {
                    let builder = Builder::new(disk, directory.clone(), definition)?;
                    builder.finish(last, 0).map(|()| Some(directory))
                });
            }
            _ if is_planned => {
                self.is_unused = true;
                return;
            }
            // The catalogue now has all that the import of a stream in memory has written.
            Some(directory) if entry.plain_directory().is_none() => {
                return self.work(move |disk| directory.delete(disk).map(|()| None));
            }
            // Without its files, the stream is offline until they return.
            Some(directory) => local.load(directory, Some(definition), loading.clone()),
            None => self.start_in_memory(depositor, local),
        };
        if !entry.is_importing {
            local.tasks.send(task, Command::Attach);
        }
        self.state = State::Running(task);
    }

    fn start_in_memory(&mut self, depositor: &mut Depositor, local: &mut Local) -> TaskId {
        let mut definition = self.entry.definition();
        let last = definition.config.first_seq.saturating_sub(1);
        // A new epoch tells the copies that the sequences get other messages. A stream with origins
        // probably gets the same ones again, but a queue would delete those that a copy skips.
        let config = &definition.config;
        let keeps_epoch = config.mirror.is_some()
            || (!config.sources.is_empty() && config.retention == Retention::Limits);
        if !std::mem::take(&mut self.is_unused) && !keeps_epoch {
            definition.roll_back(0, self.account.runtime().time_of_day());
        }
        let task = local.spawn(self.account.clone(), definition, None, |stream, _| {
            stream.contents().skip_to(last, 0);
            self.open_deposit(stream, depositor);
            None
        });
        local.tasks.send(task, Command::RestartConsumers);
        task
    }

    fn open_deposit(&self, stream: &mut Stream, depositor: &mut Depositor) {
        if self.entry.has_deposit() {
            let deposit = depositor.open(&self.cluster, self.entry.id, stream.task());
            stream.contents().set_deposit(deposit);
        }
    }

    fn start_restore(
        &mut self,
        catalogue_replica: &CatalogueReplica,
        depositor: &mut Depositor,
        local: &mut Local,
    ) {
        let Some(call) = self
            .entry
            .restore
            .clone()
            .filter(|it| it.run == catalogue_replica.run() && self.restore.is_none())
        else {
            return self.fail("its restore has failed".to_owned());
        };
        if !self.account.is_enabled() {
            return;
        }
        let order = self
            .restore
            .insert(Rc::new(Order {
                id: self.entry.id,
                filled: Default::default(),
            }))
            .clone();
        let caller = Caller {
            kind: "stream_restore",
            subject: call.subject.into(),
            reply: call.reply.into(),
            client: call.client.into(),
            denials: Denials::parse(call.denials.as_bytes()).map(Rc::new),
            ..Caller::default()
        };
        self.state = State::Running(local.spawn(
            self.account.clone(),
            self.entry.definition(),
            None,
            |stream, _| {
                self.open_deposit(stream, depositor);
                Restore::start(stream, caller, call.bytes, Some(order))
                    .map(|it| Driver::Restore(it.into()))
            },
        ));
    }

    /// Answers the client of a restore once a majority has the stream, or the stream is given up.
    fn finish_restore(&self, depositor: &Depositor) {
        let is_served = || {
            self.cluster
                .roster()
                .server(&self.entry)
                .is_some_and(|it| it.1.progress != Progress::Serving(0))
                && !depositor.has_pending(self.entry.id)
        };
        if let Some(restore) = self.restore.as_ref().and_then(|it| {
            it.filled
                .borrow_mut()
                .take_if(|_| self.entry.stage > Stage::Live || is_served())
        }) {
            restore.finish(
                self.listed(|it| {
                    it.summary
                        .borrow()
                        .clone()
                        .into_info(&it.config, &self.account)
                })
                .ok_or(ApiError::TEMPORARILY_UNAVAILABLE),
            );
        }
    }

    fn steer(&self, group: &mut Group, is_hurried: bool) {
        let entry = &self.entry;
        let lacks_majority = entry.is_importing && 2 * group.voters().len() <= entry.wanted().len();
        group.assign(Assignment {
            // A first voter is joined only once the catalogue allows no second one.
            members: if entry.is_starting() {
                entry.holders[..1].to_vec()
            } else {
                entry.wanted()
            },
            revision: Some(entry.revision),
            era: entry.era,
            is_rescuer: entry.rescuer.as_ref() == Some(self.cluster.own()),
            barred: entry.barred.as_ref().map(|it| it.1),
            is_held: entry.stage < Stage::Live || lacks_majority,
            announces_commits: false,
        });
        if is_hurried && (entry.stage < Stage::Live || entry.is_converting || lacks_majority) {
            group.hurry();
        }
    }

    /// Converts the running stream to a replica, or updates it, if its entry demands that.
    fn revise(&mut self, task: TaskId, local: &mut Local) {
        let entry = &self.entry;
        let revision = self.listed(|it| {
            let summary = it.summary.borrow();
            summary.failure.is_none().then_some(summary.revision)
        });
        let Some(revision) = revision.flatten().filter(|_| self.account.is_enabled()) else {
            return;
        };
        let is_due = revision < entry.revision
            || (revision > entry.revision
                && self
                    .account
                    .runtime()
                    .has_mutant(Mutant::OlderRevisionApplied));
        let is_serving = self.serving_task(local.groups).is_some();
        if entry.has_group && local.groups.get(entry.id).is_none() {
            if (is_serving || self.is_filled() || entry.is_importing)
                && self.retry_at <= self.cluster.now()
                && local.tasks.stream(task).is_some()
            {
                self.retry_at = self.cluster.now() + RETRY_DELAY;
                local.tasks.offer(
                    task,
                    Driver::Conversion(
                        Conversion {
                            directory: entry.replica_directory(),
                            is_done: self.is_converted.clone(),
                            was_serving: is_serving,
                        }
                        .into(),
                    ),
                );
            }
        } else if is_serving && is_due && self.revising.strong_count() == 0 {
            let revision = Rc::new((entry.revision, entry.config.clone()));
            self.revising = Rc::downgrade(&revision);
            local.tasks.send(task, Command::Revise(revision));
        }
    }

    /// Returns whether the stop record should have this replica, which still runs.
    pub(super) fn owes_log_end(&self) -> bool {
        matches!(self.state, State::Running(_))
            && self.entry.stage == Stage::Live
            && stop::needs_log_end(&self.cluster, &self.entry)
    }

    /// Closes a replica for good if the stop record should have it, and returns its last entry. A
    /// replica in a handover stays open, except in the last turn.
    pub(super) fn stop(&mut self, groups: &mut Groups, is_last: bool) -> Option<LogEnd> {
        let stream = self.entry.id;
        // A leader whose successor has stopped, too, serves nobody, and counts like a follower.
        let group = groups
            .get(stream)
            .filter(|it| self.owes_log_end() && it.reign() == 0)?;
        if !is_last && (group.is_stepping_down() || group.is_relaying()) {
            return None;
        }
        let LogPosition { term, index } = group.log_end()?;
        let replica = group.replica();
        drop(group);
        groups.change(stream, |it| it.dismiss(Dismissal::Unassigned));
        self.state = State::Stopped;
        Some(LogEnd {
            stream,
            replica,
            term,
            index,
        })
    }

    fn dismiss(&mut self, task: TaskId, dismissal: Dismissal, local: &mut Local) {
        self.state = State::Ending(task);
        match local.groups.find(self.entry.id) {
            Some(_) => local
                .groups
                .change(self.entry.id, |it| it.dismiss(dismissal)),
            None => local.tasks.send(task, Command::Dismiss(dismissal)),
        }
    }
}
