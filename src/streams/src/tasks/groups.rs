//! The groups of a member. They tick, vote and write their logs here, outside of the tasks, so that
//! no busy stream loses its leadership.

use std::cell::{Ref, RefCell, RefMut};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::rc::Rc;

use super::logs::LogWriter;
use super::table::Tasks;
use crate::api::SECOND;
use crate::consensus::{Group, Memory, News, Order, SharedGroup, TICK};
use crate::files::Directory;
use crate::interface::{Frame, Member, Nanos, RouteCommand, Rule};
use crate::runtime::{Job, NEVER, Runtime, TaskId};
use crate::services::Services;

/// Time between two looks at the free space while no log is written.
const SPACE_PERIOD: Nanos = SECOND;

/// Delay of a tick that counts as an outage. The process was paused, or its clock was set forward,
/// so it has not seen which streams were down meanwhile.
const GAP_MIN: Nanos = 3 * SECOND;

/// What the other members are told of a group at once, if it changes.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Headline {
    term: u64,
    reign: u64,
    committed: u64,
    hears_leader: bool,
    is_asleep: bool,
}

/// A group with its log.
struct Slot {
    id: u64,
    group: SharedGroup,
    log: LogWriter,
    /// Number of the last tick that the group has got.
    last_tick: u64,

    headline: Headline,
}

impl Slot {
    /// Returns the group after it has got all ticks up to a number.
    fn at(&mut self, tick: u64) -> RefMut<'_, Group> {
        let mut group = self.group.borrow_mut();
        let last_tick = std::mem::replace(&mut self.last_tick, tick);
        // A group misses nothing in its sleep, even if its stream has just ended that.
        if !self.headline.is_asleep {
            (last_tick..tick).for_each(|_| group.tick());
        }
        group
    }
}

/// All groups of a member, by the tasks of their replicas.
pub(crate) struct Groups {
    slots: BTreeMap<TaskId, Slot>,
    tasks: BTreeMap<u64, TaskId>,
    /// The groups that may have output.
    touched: BTreeSet<TaskId>,
    /// The groups that hold frames back, with the times at which these are due.
    timers: BTreeSet<(Nanos, TaskId)>,
    /// The ids for [`take_changed`](Self::take_changed).
    changed: BTreeSet<u64>,
    /// For each group that is awake, the tick at which it needs all that it has missed.
    due_ticks: BTreeMap<TaskId, u64>,
    /// The ids of the groups that sleep.
    sleeping: BTreeSet<u64>,
    memory: Memory,

    /// Number of the last tick.
    tick: u64,
    tick_at: Nanos,
    space_job: Option<Job<io::Result<u64>>>,
    space_check_at: Nanos,
    /// Bytes that the disk has lacked for its headroom at the last look.
    missing_bytes: u64,
    /// Whether the server is about to stop.
    is_draining: bool,
}

impl Groups {
    pub(crate) fn new() -> Self {
        Self {
            slots: BTreeMap::new(),
            tasks: BTreeMap::new(),
            touched: BTreeSet::new(),
            timers: BTreeSet::new(),
            changed: BTreeSet::new(),
            due_ticks: BTreeMap::new(),
            sleeping: BTreeSet::new(),
            memory: Memory::default(),
            tick: 0,
            tick_at: 0,
            space_job: None,
            space_check_at: 0,
            missing_bytes: 0,
            is_draining: false,
        }
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    pub(crate) fn add(
        &mut self,
        id: u64,
        task: TaskId,
        directory: Directory,
        services: &Rc<Services>,
    ) -> SharedGroup {
        let group = Rc::new(RefCell::new(Group::new(
            services.clone(),
            id,
            self.memory.clone(),
        )));
        if self.is_draining {
            group.borrow_mut().drain();
        }
        self.tasks.insert(id, task);
        self.due_ticks.insert(task, 0);
        self.slots.insert(
            task,
            Slot {
                group: group.clone(),
                id,
                log: LogWriter::new(id, directory, services),
                last_tick: self.tick,

                headline: Headline::default(),
            },
        );
        group
    }

    /// Forgets the group with this id, whose replica has ended.
    pub(crate) fn remove(&mut self, id: u64) {
        if let Some(task) = self.tasks.remove(&id)
            && let Some(slot) = self.slots.remove(&task)
        {
            slot.group.borrow_mut().wake();
            self.due_ticks.remove(&task);
            self.sleeping.remove(&id);
        }
    }

    pub(crate) fn get(&self, id: u64) -> Option<Ref<'_, Group>> {
        Some(self.find(id)?.1.borrow())
    }

    /// Returns the groups that do not sleep.
    pub(crate) fn awake(&self) -> impl Iterator<Item = Ref<'_, Group>> {
        self.due_ticks
            .keys()
            .map(|task| self.slots[task].group.borrow())
    }

    pub(crate) fn count(&self) -> usize {
        self.slots.len()
    }

    pub(crate) fn find(&self, id: u64) -> Option<(TaskId, &SharedGroup)> {
        self.tasks
            .get(&id)
            .map(|task| (*task, &self.slots[task].group))
    }

    /// Changes the group with this id, if the member has it.
    pub(crate) fn change(&mut self, id: u64, change: impl FnOnce(&mut Group)) {
        if let Some(task) = self.tasks.get(&id)
            && let Some(slot) = self.slots.get_mut(task)
        {
            change(&mut slot.at(self.tick));
            self.touched.insert(*task);
        }
    }

    pub(crate) fn change_all(&mut self, change: impl Fn(&mut Group)) {
        self.slots
            .values_mut()
            .for_each(|it| change(&mut it.at(self.tick)));
        self.touched.extend(self.slots.keys());
    }

    /// Gives each replica a turn.
    pub(super) fn wake_replicas(&self, tasks: &mut Tasks) {
        self.slots.keys().for_each(|task| tasks.wake(*task));
    }

    /// Ends the write of a group that has waited for the shared log.
    pub(super) fn end_shared_write(&mut self, id: u64, is_synced: bool) {
        let slot = self.tasks.get(&id).and_then(|it| self.slots.get_mut(it));
        if let Some(file) = slot.and_then(|it| it.log.end_shared_write()) {
            self.change(id, |it| it.end_write(is_synced.then_some(file)));
        }
    }

    /// Returns whether a group sleeps. Then it has a leader, and all its wanted members are current
    /// voters.
    pub(crate) fn is_asleep(&self, id: u64) -> bool {
        self.sleeping.contains(&id)
    }

    /// Handles a frame if it is a beat, and returns whether it is one.
    pub(crate) fn receive_beat(&mut self, frame: &Frame, runtime: &Runtime) -> bool {
        let member = &frame.member;
        let order = self.memory.beats.borrow_mut().receive(frame, runtime);
        match order {
            None => return false,
            Some(Order::WakeAll) => self.wake_all_with(member),
            Some(Order::Follow(all)) => all.into_iter().for_each(|it| self.follow(member, it)),
        }
        self.memory
            .beats
            .borrow_mut()
            .note_followed(member, runtime.now());
        true
    }

    /// Lets a replica follow the news of another one.
    fn follow(&mut self, member: &Member, news: News) {
        let Some(last) = news.asleep_at else {
            return self.change(news.group, Group::wake);
        };
        self.change(news.group, |it| it.follow_into_sleep(member, last));
        if !self.get(news.group).is_some_and(|it| it.is_asleep()) {
            // The leader must go on with its heartbeats, or this replica would campaign.
            let refusal = News {
                asleep_at: None,
                ..news
            };
            self.memory.beats.borrow_mut().tell(member, refusal);
        }
    }

    fn wake_all_with(&mut self, member: &Member) {
        for (task, slot) in &mut self.slots {
            if slot.group.borrow().sleeps_with(member) {
                slot.at(self.tick).wake();
                self.touched.insert(*task);
            }
        }
    }

    /// Returns the ids of the groups with another leader or a commit since the last call.
    pub(crate) fn take_changed(&mut self) -> BTreeSet<u64> {
        std::mem::take(&mut self.changed)
    }

    /// Lets all leaders hand over, and all replicas bring their own logs up to date, because the
    /// server stops.
    pub(crate) fn drain(&mut self, services: &Services) {
        self.is_draining = true;
        self.change_all(Group::drain);
        let with_lease = services.shared_log().overdue(NEVER);
        with_lease
            .into_iter()
            .for_each(|id| self.change(id, Group::end_lease));
    }

    /// Returns whether the disk lacks its headroom, so that replicas take no messages.
    pub(crate) fn lack_room(&self) -> bool {
        self.missing_bytes > 0
    }

    /// Returns whether another replica may handle a copy of the input for a task.
    pub(crate) fn may_have_other_leader(&self, task: TaskId) -> bool {
        self.slots
            .get(&task)
            .is_some_and(|it| it.group.borrow().may_have_other_leader())
    }

    /// Returns whether a task is that of a replica that drops its input.
    pub(crate) fn drops_input(&self, task: TaskId) -> bool {
        let group = self.slots.get(&task).map(|it| it.group.borrow());
        group.is_some_and(|it| it.reign() == 0 && !it.is_relaying())
    }

    /// Notes that the group of a task may have output, if that task has one.
    #[inline]
    pub(crate) fn touch(&mut self, task: TaskId) {
        if self.slots.contains_key(&task) {
            self.touched.insert(task);
        }
    }

    /// Ticks if that is due, carries out the output of the groups, and wakes the replicas that have
    /// news. Returns the time of the next call.
    #[inline(never)]
    pub(crate) fn run(
        &mut self,
        services: &Services,
        tasks: &mut Tasks,
        frames: &mut Vec<RouteCommand>,
    ) -> Nanos {
        let runtime = services.runtime();
        let is_tick = self.tick_at <= runtime.now();
        if is_tick {
            self.tick(services);
        }
        let due = self
            .timers
            .extract_if(..=(runtime.now(), TaskId::MAX), |_| true);
        self.touched
            .extend(due.map(|it| it.1).chain(tasks.take_polled_replicas()));
        while let Some(task) = self.touched.pop_first() {
            runtime.enter(task);
            self.run_slot(task, services, tasks, frames);
        }
        runtime.enter(0);
        if is_tick {
            // A leader that has just fallen asleep has left out its heartbeat for this beat.
            frames.extend(
                self.memory
                    .beats
                    .borrow_mut()
                    .take_due()
                    .map(RouteCommand::Send),
            );
        }

        self.tick_at
            .min(self.timers.first().map_or(NEVER, |it| it.0))
    }

    fn tick(&mut self, services: &Services) {
        if self.tick > 0 && services.runtime().now() - self.tick_at > GAP_MIN {
            services.post().note_outage(services.runtime().now());
        }
        // Missed ticks are not made up for, because the frames of that time have not been read yet.
        self.tick_at = services.runtime().now() + TICK;
        self.tick += 1;
        self.check_space(services);
        let silent = self.memory.beats.borrow_mut().tick(services.runtime());
        silent.iter().for_each(|it| self.wake_all_with(it));
        if self.check_health(services) {
            self.touched.extend(self.slots.keys());
        }
        let due = self.due_ticks.iter().filter(|it| *it.1 <= self.tick);
        self.touched.extend(due.map(|it| it.0));
        let overdue = services.shared_log().overdue(services.runtime().now());
        for id in overdue {
            self.change(id, Group::end_lease);
        }
    }

    /// Passes the end of a write to a group, and carries out its output.
    fn run_slot(
        &mut self,
        task: TaskId,
        services: &Services,
        tasks: &mut Tasks,
        frames: &mut Vec<RouteCommand>,
    ) {
        let runtime = services.runtime();
        let Some(slot) = self.slots.get_mut(&task) else {
            return;
        };
        drop(slot.at(self.tick));
        let mut group = slot.group.borrow_mut();
        if let Some(file) = slot.log.poll(services) {
            group.end_write(file);
        }
        if let Some((file, part)) = group.take_output(|it| frames.push(RouteCommand::Send(it))) {
            slot.log.write(file, part, group.may_share_log(), services);

            self.space_check_at = 0;
        }
        self.timers
            .extend(Some((group.next_output(), task)).filter(|it| it.0 != NEVER));
        match group.is_asleep() {
            true => self.due_ticks.remove(&task),
            false => self.due_ticks.insert(task, self.tick + group.calm_ticks()),
        };
        let headline = Headline {
            term: group.term(),
            reign: group.reign(),
            committed: group.committed(),
            hears_leader: group.heard_leader().is_some(),
            is_asleep: group.is_asleep(),
        };
        if std::mem::replace(&mut slot.headline, headline) != headline {
            self.changed.insert(slot.id);
            match headline.is_asleep {
                true => self.sleeping.insert(slot.id),
                false => self.sleeping.remove(&slot.id),
            };
        }
        runtime.set_deposed(task, group.is_owner_deposed());
        if group.take_news() {
            tasks.wake(task);
        }
    }

    /// Computes the health of the member, and returns whether that concerns each group.
    fn check_health(&self, services: &Services) -> bool {
        let runtime = services.runtime();
        let mut health = services.health_mut();
        let before = (health.own().ailment(), health.missing_bytes() > 0);
        // A write can find the disk full before the next look does.
        let missing_bytes = self.missing_bytes.max(services.is_disk_full().into());
        health.tick(runtime.sample_disk(), missing_bytes);
        if before.0.is_none() && health.own().is_ill() {
            runtime.reach(Rule::FallIll);
        }
        before != (health.own().ailment(), missing_bytes > 0)
    }

    /// Compares the free space with the headroom, and with what the next checkpoints will need.
    fn check_space(&mut self, services: &Services) {
        let runtime = services.runtime();
        if let Some(free) = self.space_job.as_ref().and_then(Job::take) {
            self.space_job = None;
            let headroom = services.headroom_bytes();
            let unsaved = self.memory.unsaved_bytes();
            self.missing_bytes = free.map_or(0, |free| (headroom + unsaved).saturating_sub(free));
        }
        if self.space_job.is_none() && self.space_check_at <= runtime.now() {
            self.space_check_at = runtime.now() + SPACE_PERIOD;
            self.space_job = Some(runtime.spawn(|disk| disk.free_bytes()));
        }
    }
}
