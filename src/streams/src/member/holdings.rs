//! The streams that the catalogue assigns to this member.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use bytes::Bytes;

use super::advisories;
use super::catalogue_replica::CatalogueReplica;
use super::held::Held;
use crate::api::SECOND;
use crate::catalogue::{Cluster, Depositor, Entry, Holding, LogEnd, Message, Progress};
use crate::files::Directory;
use crate::interface::Nanos;
use crate::runtime::TaskId;
use crate::services::Account;
use crate::stream::Command;
use crate::tasks::{Groups, Local};

/// Time after a change of its entry for which a stream is looked at in each step, and not only at
/// ticks.
const BUSY_TIME: Nanos = SECOND;

/// Ticks between two looks at a stream that is steady.
const LOOK_TICKS: u64 = 10;

/// Ticks between two looks at a stream whose group sleeps. Waking causes a look, too.
const SLEEPER_LOOK_TICKS: u64 = 100;

/// All streams of this member, by their ids.
pub(super) struct Holdings {
    cluster: Rc<Cluster>,
    /// Each stream with what the other members are told of it.
    held: BTreeMap<u64, (Held, Holding)>,
    /// The directories that belong to none of them.
    strays: BTreeMap<u64, Directory>,
    /// The streams that a client may wait for, each with the end of its [`BUSY_TIME`].
    busy: BTreeMap<u64, Nanos>,
    /// The streams that were not [steady](Held::is_steady) at the last look.
    unsteady: BTreeSet<u64>,
    loading: Rc<Cell<usize>>,
    depositor: Depositor,
    ticks: u64,
    /// The steady streams that are due at each of the next ticks.
    looks: [Vec<u64>; LOOK_TICKS as usize],
    /// The encoded result of the last [`report`](Self::report), unless a holding has changed since.
    report: Option<Bytes>,
}

impl Holdings {
    pub(super) fn new(cluster: Rc<Cluster>, directories: impl Iterator<Item = Directory>) -> Self {
        Self {
            cluster,
            held: BTreeMap::new(),
            strays: directories.map(|it| (it.id(), it)).collect(),
            busy: BTreeMap::new(),
            unsteady: BTreeSet::new(),
            loading: Rc::default(),
            depositor: Depositor::default(),
            ticks: 0,
            looks: Default::default(),
            report: None,
        }
    }

    pub(super) fn is_busy(&self) -> bool {
        !self.busy.is_empty()
    }

    pub(super) fn strays(&self) -> &BTreeMap<u64, Directory> {
        &self.strays
    }

    /// Notes a new or changed entry that names this member.
    pub(super) fn add(&mut self, entry: &Rc<Entry>, account: Rc<Account>) {
        self.held.entry(entry.id).or_insert_with(|| {
            (
                Held::new(
                    self.cluster.clone(),
                    entry.clone(),
                    account,
                    self.strays.remove(&entry.id),
                ),
                Holding {
                    id: entry.id,
                    ..Holding::default()
                },
            )
        });
        self.report = None;
        self.touch(entry.id);
    }

    /// Lets the next [`run`](Self::run) look at a stream.
    pub(super) fn touch(&mut self, id: u64) {
        self.busy.insert(id, self.cluster.now() + BUSY_TIME);
    }

    /// Returns the task of a stream if this member answers for it.
    pub(super) fn serving_task(&self, id: u64, groups: &Groups) -> Option<TaskId> {
        self.held.get(&id)?.0.serving_task(groups)
    }

    /// See [`Depositor::confirm`].
    pub(super) fn confirm_deposit(&mut self, id: u64, number: u64) {
        self.depositor.confirm(id, number);
    }

    /// Closes replicas for the stop record, adds their `ends`, and returns whether none is left.
    pub(super) fn stop(
        &mut self,
        groups: &mut Groups,
        ends: &mut Vec<LogEnd>,
        is_last: bool,
    ) -> bool {
        let held = self.held.values_mut();
        ends.extend(held.filter_map(|it| it.0.stop(groups, is_last)));
        !self.held.values().any(|it| it.0.owes_log_end())
    }

    /// See [`Held::is_parting`].
    pub(super) fn is_parting(&self, id: u64) -> bool {
        self.held.get(&id).is_some_and(|it| it.0.is_parting())
    }

    pub(super) fn observe(&self, id: u64, groups: &Groups) -> Option<Holding> {
        Some(self.held.get(&id)?.0.observe(groups))
    }

    /// Returns whether a stream without a group has read its files, or has failed to.
    pub(super) fn is_loaded(&self, id: u64) -> bool {
        self.held.get(&id).is_some_and(|it| {
            matches!(it.1.progress, Progress::Serving(1..))
                || it.1.failure.is_some()
                || !it.0.account().is_enabled()
        })
    }

    /// Returns the message with all holdings.
    pub(super) fn report(&mut self) -> Bytes {
        let all = || self.held.values().map(|it| it.1.clone()).collect();
        (self
            .report
            .get_or_insert_with(|| Message::Holdings(all()).encode()))
        .clone()
    }

    /// Returns the accounts of these streams that the server does not have.
    pub(super) fn missing_accounts(&self) -> BTreeSet<String> {
        self.held
            .values()
            .filter(|it| !it.0.account().is_enabled())
            .map(|it| it.0.account().name().to_owned())
            .collect()
    }

    /// Lets the busy streams take their next steps, and at a tick also the others. Returns those
    /// with news.
    pub(super) fn run(
        &mut self,
        catalogue_replica: &CatalogueReplica,
        is_tick: bool,
        is_hurried: bool,
        local: &mut Local,
    ) -> Vec<Holding> {
        for task in self.depositor.run(&self.cluster, is_tick) {
            local.tasks.send(task, Command::Deposited);
        }
        let mut ids = BTreeSet::from_iter(self.busy.keys().copied());
        if is_tick {
            self.ticks += 1;
            if self.ticks.is_multiple_of(LOOK_TICKS) {
                self.plan_looks(local.groups);
            }
            ids.extend(self.looks[(self.ticks % LOOK_TICKS) as usize].drain(..));
            ids.append(&mut self.unsteady);
            ids.append(&mut local.groups.take_changed());
        }
        self.busy
            .retain(|id, until| self.cluster.now() < *until && self.held.contains_key(id));
        ids.into_iter()
            .filter_map(|id| self.advance(id, catalogue_replica, is_tick || is_hurried, local))
            .collect()
    }

    /// Spreads the streams over the next ticks.
    fn plan_looks(&mut self, groups: &Groups) {
        let turn = self.ticks % SLEEPER_LOOK_TICKS / LOOK_TICKS;
        for &id in self.held.keys() {
            if id % SLEEPER_LOOK_TICKS / LOOK_TICKS == turn || !groups.is_asleep(id) {
                self.looks[(id % LOOK_TICKS) as usize].push(id);
            }
        }
    }

    fn advance(
        &mut self,
        id: u64,
        catalogue_replica: &CatalogueReplica,
        is_hurried: bool,
        local: &mut Local,
    ) -> Option<Holding> {
        let (held, told) = self.held.get_mut(&id)?;
        if !held.advance(
            catalogue_replica,
            is_hurried,
            &self.loading,
            &mut self.depositor,
            local,
        ) {
            self.report = None;
            self.strays
                .extend(self.held.remove(&id)?.0.into_files().map(|it| (id, it)));
            return None;
        }
        let new = held.observe(local.groups);
        let old = std::mem::replace(told, new.clone());
        self.report.take_if(|_| old != new);
        self.unsteady
            .extend((!held.is_steady(told, local.groups)).then_some(id));
        let entry = held.entry();
        let serves = |it: &Holding| matches!(it.progress, Progress::Serving(1..));
        if entry.config.replicas() > 1 && serves(&new) && !serves(&old) {
            advisories::advise_of_stream(held.account(), &entry.config.name, local.tasks);
        }
        if !entry.is_moving
            && (new.progress == Progress::Serving(entry.revision)
                || matches!(new.progress, Progress::Following(_) | Progress::Gone(_)))
        {
            self.busy.remove(&id);
        }
        (old.progress != new.progress || old.failure != new.failure || old.moved != new.moved)
            .then_some(new)
    }
}
