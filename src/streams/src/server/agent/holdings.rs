//! The streams that the catalogue assigns to this member.
//!
//! Each step compares an entry with what the member has, so it can be repeated after a crash. Only
//! a [fresh](Seat::is_fresh) catalogue creates files, or lets a stream without a group serve.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::io;
use std::rc::{Rc, Weak};

use super::answers;
use super::seat::Seat;
use crate::api::{SECOND, StreamConfig};
use crate::cluster::{Cluster, Entry, Holding, Progress, Stage};
use crate::files::{Builder, Directory};
use crate::format::Version;
use crate::interface::{Disk, Mutant, Nanos};
use crate::runtime::{Job, TaskId};
use crate::server::groups::Groups;
use crate::server::local::{LOADING_MAX, Local};
use crate::server::worker::Driver;
use crate::services::{Account, Listed, StreamName};
use crate::stream::Command;

/// Time after a change of its entry for which a stream is looked at in each step, and not only at
/// ticks. Also the time before a failed job is repeated.
const BUSY_TIME: Nanos = SECOND;

enum State {
    Idle,
    /// A job creates or deletes the files.
    Working(Job<io::Result<()>>, Box<Self>),
    /// That job has failed at this time.
    Failed(String, Nanos),
    Running(TaskId),
    /// The task has been told to end.
    Ending(TaskId),
    Gone,
}

/// One stream of this member.
struct Held {
    id: u64,
    account: Rc<Account>,
    name: String,
    directory: Option<Directory>,
    has_files: bool,
    state: State,
    /// The revision that waits in the mailbox.
    revising: Weak<(u64, Rc<StreamConfig>)>,
    /// What the other members are told.
    told: Holding,
}

impl Held {
    fn listed<T>(&self, read: impl FnOnce(&Listed) -> T) -> Option<T> {
        self.account
            .streams()
            .get(&self.name)
            .filter(|it| matches!(self.state, State::Running(task) if task == it.task))
            .map(read)
    }

    fn serving_task(&self, groups: &Groups) -> Option<TaskId> {
        self.listed(|it| it.task)
            .filter(|_| groups.get(self.id).is_none_or(|it| it.reign() != 0))
    }

    fn observe(&self, groups: &Groups) -> Holding {
        let mut holding = Holding {
            id: self.id,
            ..Holding::default()
        };
        let revision = self.listed(|listed| {
            let summary = listed.summary.borrow();
            holding.bytes = summary.state.bytes;
            holding.consumers = summary.state.consumer_count;
            holding.failure.clone_from(&summary.failure);
            summary.revision
        });
        holding.progress = match (&self.state, groups.get(self.id)) {
            _ if self.serving_task(groups).is_some() => Progress::Serving(revision.unwrap_or(0)),
            (State::Gone, _) => Progress::Gone,
            (State::Failed(reason, _), _) => {
                holding.failure = Some(reason.clone());
                Progress::Waiting
            }
            (State::Idle, _)
                if self
                    .directory
                    .as_ref()
                    .is_none_or(|it| self.has_files && !it.is_replica()) =>
            {
                Progress::Prepared(Vec::new())
            }
            (State::Running(_), Some(group)) if group.is_leader() => {
                Progress::Prepared(group.voters())
            }
            (State::Running(_), Some(group)) => group
                .heard_leader()
                .cloned()
                .map_or(Progress::Waiting, Progress::Following),
            _ => Progress::Waiting,
        };
        holding
    }

    /// Notes the end of a job or of the task.
    fn poll(&mut self, local: &mut Local) {
        let now = self.account.runtime().now();
        self.state = match std::mem::replace(&mut self.state, State::Idle) {
            State::Working(job, next) => match job.take() {
                None => State::Working(job, next),
                Some(Ok(())) => {
                    self.has_files = !matches!(*next, State::Gone);
                    *next
                }
                Some(Err(error)) => {
                    log::error!(
                        "{} cannot create or delete its files: {error}",
                        StreamName::new(self.account.name(), &self.name)
                    );
                    State::Failed(error.kind().to_string(), now)
                }
            },
            State::Failed(_, time) if time + BUSY_TIME <= now => State::Idle,
            State::Running(task) | State::Ending(task) if !local.tasks.contains(task) => {
                local.groups.remove(self.id);
                State::Idle
            }
            state => state,
        };
    }

    /// Runs a job in the directory, if the stream has one, and then goes on to the `next` state.
    fn work(
        &mut self,
        next: State,
        work: impl FnOnce(&dyn Disk, Directory) -> io::Result<()> + Send + 'static,
    ) {
        self.state = match self.directory.clone() {
            Some(directory) => State::Working(
                self.account
                    .runtime()
                    .spawn(move |disk| work(disk, directory)),
                next.into(),
            ),
            None => next,
        };
    }

    /// Creates the files or starts the task, if that is due.
    fn start(
        &mut self,
        entry: &Entry,
        is_first: bool,
        is_fresh: bool,
        loading: &Rc<Cell<usize>>,
        local: &mut Local,
    ) {
        let is_planned = entry.stage == Stage::Planned;
        let may_start = if is_planned {
            is_fresh && is_first
        } else {
            is_fresh || (entry.has_group && self.has_files)
        };
        // An earlier stream with this name may not have ended yet.
        if !may_start
            || self.account.streams().contains_key(&self.name)
            || loading.get() >= LOADING_MAX
        {
            return;
        }
        let account = self.account.clone();
        let definition = entry.definition();
        let last = entry.config.first_seq.saturating_sub(1);
        let task = match self.directory.clone() {
            Some(directory) if entry.has_group => {
                self.has_files = true;
                let is_founder = is_planned
                    || (is_first && account.runtime().has_mutant(Mutant::SecondFirstVoter));
                local.spawn_replica(account, definition, directory, is_founder, |it, _| {
                    Driver::Replica(it.into())
                })
            }
            _ if is_planned && self.has_files => return,
            _ if is_planned => {
                return self.work(State::Idle, move |disk, directory| {
                    let mut builder = Builder::new(disk, directory, definition)?;
                    builder.require(Version::Three);
                    builder.finish(last, 0)
                });
            }
            // Without its files, the stream is offline until they return.
            Some(directory) => local.load(directory, Some(definition), loading.clone()),
            None => local.spawn(account, definition, None, |stream, _| {
                stream.contents().skip_to(last, 0);
                None
            }),
        };
        local.tasks.send(task, Command::Attach);
        self.state = State::Running(task);
    }

    /// Passes the members and the configuration of an entry to the running stream.
    fn steer(&mut self, entry: &Entry, seat: &Seat, is_hurried: bool, local: &mut Local) {
        local.groups.change(self.id, |group| {
            // A first voter is joined only once the catalogue allows no second one.
            group.assign(if entry.stage == Stage::Planned {
                entry.holders[..1].to_vec()
            } else {
                entry.holders.clone()
            });
            group.condition().is_held = entry.stage < Stage::Live;
            group.condition().is_draining = seat.is_leaving();
            if is_hurried && entry.stage < Stage::Live {
                group.hurry();
            }
        });
        let is_behind = |it: &Listed| {
            let summary = it.summary.borrow();
            summary.revision < entry.revision && summary.failure.is_none()
        };
        if is_hurried
            && self.revising.strong_count() == 0
            && self.account.is_enabled()
            && self.listed(is_behind) == Some(true)
            && let Some(task) = self.serving_task(local.groups)
        {
            let revision = Rc::new((entry.revision, entry.config.clone()));
            self.revising = Rc::downgrade(&revision);
            local.tasks.send(task, Command::Revise(revision));
        }
    }

    fn dismiss(&mut self, task: TaskId, local: &mut Local) {
        self.state = State::Ending(task);
        if local.groups.get(self.id).is_none() {
            return local.tasks.send(task, Command::Dismiss);
        }
        local.groups.change(self.id, |group| {
            group.condition().is_dismissed = true;
            group.close();
        });
    }
}

/// All streams of this member, by their ids.
pub(super) struct Holdings {
    cluster: Rc<Cluster>,
    held: BTreeMap<u64, Held>,
    /// The directories that belong to none of them.
    strays: BTreeMap<u64, Directory>,
    /// The streams that a client may wait for, each with the end of its [`BUSY_TIME`].
    busy: BTreeMap<u64, Nanos>,
    loading: Rc<Cell<usize>>,
}

impl Holdings {
    pub(super) fn new(cluster: Rc<Cluster>, directories: impl Iterator<Item = Directory>) -> Self {
        Self {
            cluster,
            held: BTreeMap::new(),
            strays: directories.map(|it| (it.id(), it)).collect(),
            busy: BTreeMap::new(),
            loading: Rc::default(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.held.is_empty() && self.strays.is_empty()
    }

    pub(super) fn is_busy(&self) -> bool {
        !self.busy.is_empty()
    }

    pub(super) fn strays(&self) -> impl Iterator<Item = &Directory> {
        self.strays.values()
    }

    /// Notes a new or changed entry that names this member.
    pub(super) fn add(&mut self, entry: &Entry, account: Rc<Account>) {
        self.held.entry(entry.id).or_insert_with(|| {
            let found = self.strays.remove(&entry.id);
            Held {
                id: entry.id,
                account,
                name: entry.config.name.clone(),
                has_files: found.is_some(),
                directory: found.or(entry.directory()),
                state: State::Idle,
                revising: Weak::new(),
                told: Holding::default(),
            }
        });
        self.touch(entry.id);
    }

    /// Lets the next [`run`](Self::run) look at a stream.
    pub(super) fn touch(&mut self, id: u64) {
        self.busy.insert(id, self.cluster.now() + BUSY_TIME);
    }

    /// Returns the task of a stream if this member answers for it.
    pub(super) fn serving_task(&self, id: u64, groups: &Groups) -> Option<TaskId> {
        self.held.get(&id)?.serving_task(groups)
    }

    pub(super) fn observe(&self, id: u64, groups: &Groups) -> Option<Holding> {
        Some(self.held.get(&id)?.observe(groups))
    }

    /// Returns whether a stream without a group has read its files, or has failed to.
    pub(super) fn is_loaded(&self, id: u64) -> bool {
        self.held.get(&id).is_some_and(|it| {
            matches!(it.told.progress, Progress::Serving(1..))
                || it.told.failure.is_some()
                || !it.account.is_enabled()
        })
    }

    pub(super) fn all(&self) -> Vec<Holding> {
        self.held.values().map(|it| it.told.clone()).collect()
    }

    /// Returns the accounts of these streams that the server does not have.
    pub(super) fn missing_accounts(&self) -> std::collections::BTreeSet<String> {
        self.held
            .values()
            .filter(|it| !it.account.is_enabled())
            .map(|it| it.account.name().to_owned())
            .collect()
    }

    /// Lets the busy streams take their next steps, and at a tick all. Returns those with news.
    pub(super) fn run(
        &mut self,
        seat: &Seat,
        (is_tick, is_hurried): (bool, bool),
        local: &mut Local,
    ) -> Vec<Holding> {
        let ids: Vec<u64> = if is_tick {
            self.held.keys().copied().collect()
        } else {
            self.busy.keys().copied().collect()
        };
        self.busy
            .retain(|id, until| self.cluster.now() < *until && self.held.contains_key(id));
        ids.into_iter()
            .filter_map(|id| self.advance(id, seat, is_tick || is_hurried, local))
            .collect()
    }

    fn advance(
        &mut self,
        id: u64,
        seat: &Seat,
        is_hurried: bool,
        local: &mut Local,
    ) -> Option<Holding> {
        let held = self.held.get_mut(&id)?;
        let own = self.cluster.own();
        let entry = self
            .cluster
            .catalogue()
            .get(id)
            .filter(|it| it.holders.contains(own));
        let alive = entry.as_ref().filter(|it| it.stage <= Stage::Live);
        held.poll(local);
        match (&held.state, alive) {
            (State::Idle, Some(entry)) => held.start(
                entry,
                entry.holders[0] == *own,
                seat.is_fresh(),
                &self.loading,
                local,
            ),
            (State::Running(task), None) => held.dismiss(*task, local),
            (State::Idle, None) if entry.is_some() => {
                held.work(State::Gone, |disk, it| it.delete(disk))
            }
            (State::Idle | State::Gone, None) if entry.is_none() => {
                let held = self.held.remove(&id)?;
                self.strays
                    .extend(held.directory.filter(|_| held.has_files).map(|it| (id, it)));
                return None;
            }
            _ => {}
        }
        if let (State::Running(_), Some(entry)) = (&held.state, alive) {
            held.steer(entry, seat, is_hurried, local);
        }
        let new = held.observe(local.groups);
        let old = std::mem::replace(&mut held.told, new.clone());
        match (&new.progress, alive) {
            (Progress::Serving(revision), Some(entry)) if *revision >= entry.revision => {
                if entry.has_group && !matches!(old.progress, Progress::Serving(1..)) {
                    answers::advise_of_stream(&held.account, &held.name, local.tasks);
                }
                self.busy.remove(&id);
            }
            (Progress::Following(_) | Progress::Gone, _) => drop(self.busy.remove(&id)),
            _ => {}
        }
        (old.progress != new.progress || old.failure != new.failure).then_some(new)
    }
}
