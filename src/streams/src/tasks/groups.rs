//! The groups of a member. They tick, vote and write their logs here, outside of the tasks, so that
//! no busy stream loses its leadership.

use std::cell::{Ref, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::rc::Rc;

use gnatsd_core::quote::Printable;

use super::table::Tasks;
use crate::api::SECOND;
use crate::files::{self, Directory};
use crate::group::{Group, LogFile, Memory, SharedGroup, TICK};
use crate::interface::{Nanos, RouteCommand, Rule};
use crate::runtime::{Job, Panic, Runtime, TaskId};
use crate::services::Services;

/// Most bytes of the disk that messages leave free for votes, purges and checkpoints.
const HEADROOM_BYTES_MAX: usize = 256 << 20;

/// Divisor of `max_storage` that gives the headroom of a small disk.
const HEADROOM_DIVISOR: u64 = 20;

/// Time between two looks at the free space while no log is written.
const SPACE_PERIOD: Nanos = SECOND;

/// A group with the write of its log.
struct Slot {
    group: SharedGroup,
    directory: Directory,
    job: Option<Job<io::Result<LogFile>>>,
    /// Whether the last write has failed.
    has_failed: bool,
}

impl Slot {
    /// Passes the end of a write to the group, and carries out its output.
    fn run(&mut self, runtime: &Runtime, frames: &mut Vec<RouteCommand>) {
        let mut group = self.group.borrow_mut();
        let ended = Panic::catch(|| self.job.as_ref()?.take());
        if let Some(result) =
            ended.unwrap_or_else(|panic| Some(Err(io::Error::other(panic.to_string()))))
        {
            self.job = None;
            if let (false, Err(error)) = (
                std::mem::replace(&mut self.has_failed, result.is_err()),
                &result,
            ) {
                runtime.reach(Rule::FailedLogWrite);
                log::error!(
                    "JetStream cannot write the log in {}: {error}",
                    Printable(self.directory.path().as_bytes())
                );
            }
            group.end_write(result.ok());
        }
        if let Some((mut file, part)) = group.take_output(|it| frames.push(RouteCommand::Send(it)))
        {
            let directory = self.directory.clone();
            self.job = Some(runtime.spawn(move |disk| {
                files::log::write(disk, &directory, &file.write(&part)).map(|()| file)
            }));
        }
    }
}

/// All groups of a member, by the tasks of their replicas.
#[derive(Default)]
pub(crate) struct Groups {
    slots: BTreeMap<TaskId, Slot>,
    tasks: BTreeMap<u64, TaskId>,
    /// The groups that may have output.
    touched: BTreeSet<TaskId>,
    memory: Memory,
    tick_at: Nanos,
    space_job: Option<Job<io::Result<u64>>>,
    space_check_at: Nanos,
    /// See [`Condition::missing_bytes`](crate::group::Condition::missing_bytes).
    missing_bytes: u64,
}

impl Groups {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    pub(crate) fn add(
        &mut self,
        id: u64,
        task: TaskId,
        directory: Directory,
        runtime: &Rc<Runtime>,
    ) -> SharedGroup {
        let group = Rc::new(RefCell::new(Group::new(
            runtime.clone(),
            id,
            self.memory.clone(),
        )));
        self.tasks.insert(id, task);
        self.slots.insert(
            task,
            Slot {
                group: group.clone(),
                directory,
                job: None,
                has_failed: false,
            },
        );
        group
    }

    /// Forgets the group with this id, whose replica has ended.
    pub(crate) fn remove(&mut self, id: u64) {
        if let Some(task) = self.tasks.remove(&id) {
            self.slots.remove(&task);
        }
    }

    pub(crate) fn get(&self, id: u64) -> Option<Ref<'_, Group>> {
        Some(self.find(id)?.1.borrow())
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Ref<'_, Group>> {
        self.slots.values().map(|it| it.group.borrow())
    }

    pub(crate) fn find(&self, id: u64) -> Option<(TaskId, &SharedGroup)> {
        self.tasks
            .get(&id)
            .map(|task| (*task, &self.slots[task].group))
    }

    /// Changes the group with this id, if the member has it.
    pub(crate) fn change(&mut self, id: u64, change: impl FnOnce(&mut Group)) {
        if let Some((task, group)) = self.find(id) {
            change(&mut group.borrow_mut());
            self.touched.insert(task);
        }
    }

    pub(crate) fn change_all(&mut self, change: impl Fn(&mut Group)) {
        self.slots
            .values()
            .for_each(|it| change(&mut it.group.borrow_mut()));
        self.touched.extend(self.slots.keys());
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

    /// Notes that the group of a task may have output, if that task has one.
    #[inline]
    pub(crate) fn touch(&mut self, task: TaskId) {
        if self.slots.contains_key(&task) {
            self.touched.insert(task);
        }
    }

    /// Ticks if that is due, carries out the output of the groups, and wakes the replicas that have
    /// news. Returns the time of the next tick.
    #[inline(never)]
    pub(crate) fn run(
        &mut self,
        services: &Services,
        tasks: &mut Tasks,
        frames: &mut Vec<RouteCommand>,
    ) -> Nanos {
        let runtime = services.runtime();
        if self.tick_at <= runtime.now() {
            // Missed ticks are not made up for, because the frames of that time have not been read
            // yet.
            self.tick_at = runtime.now() + TICK;
            self.check_space(services);
            let missing_bytes = self.missing_bytes.max(services.is_disk_full().into());
            self.change_all(|group| {
                group.condition().missing_bytes = missing_bytes;
                group.tick();
            });
        }
        self.touched.extend(tasks.take_polled_replicas());
        while let Some(task) = self.touched.pop_first() {
            let Some(slot) = self.slots.get_mut(&task) else {
                continue;
            };
            runtime.enter(task);
            slot.run(runtime, frames);
            if slot.job.is_some() {
                self.space_check_at = 0;
            }
            let mut group = slot.group.borrow_mut();
            if group.take_news() {
                tasks.wake(task);
            }
            if tasks.set_stalled(task, group.is_stalled()) {
                runtime.reach(Rule::Stalled);
            }
        }
        runtime.enter(0);
        self.tick_at
    }

    /// Compares the free space with the headroom, and with what the next checkpoints will need.
    fn check_space(&mut self, services: &Services) {
        let runtime = services.runtime();
        if let Some(free) = self.space_job.as_ref().and_then(Job::take) {
            self.space_job = None;
            let headroom = (runtime.scaled(HEADROOM_BYTES_MAX) as u64)
                .min(services.options().max_storage / HEADROOM_DIVISOR);
            let unsaved = self.memory.unsaved_bytes();
            self.missing_bytes = free.map_or(0, |free| (headroom + unsaved).saturating_sub(free));
        }
        if self.space_job.is_none() && self.space_check_at <= runtime.now() {
            self.space_check_at = runtime.now() + SPACE_PERIOD;
            self.space_job = Some(runtime.spawn(|disk| disk.free_bytes()));
        }
    }
}
