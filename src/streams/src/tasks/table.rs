//! The tasks of all streams: which one runs next, and how much input waits for each.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use super::worker::{Driver, Turn, Worker};
use crate::api::ConsumerInfo;
use crate::consumer::{Board, stored_info};
use crate::interface::{LinkId, Nanos};
use crate::runtime::{IdMap, Runtime, Schedule, Scheduled, TaskId};
use crate::services::{Account, Listed};
use crate::stream::{Command, Mailbox, Stream};

/// [Backlog](Mailbox::backlog) of a stream, in bytes, from which it is *behind*. The link for its
/// messages is then paused, or on a member its publishers are held.
const BACKLOG_BYTES: usize = 8 << 20;

/// Sum of all backlogs, in bytes, from which even a stream with a small backlog is behind.
const ALL_BACKLOGS_BYTES: usize = 64 << 20;

/// Backlog that a stream may have even if all together are beyond their limit.
const SMALL_BACKLOG_BYTES: usize = 64 << 10;

struct Task {
    mailbox: Rc<Mailbox>,
    /// The stream between its turns.
    worker: Option<Worker>,
    is_replica: bool,
    turn: Option<Turn>,
    /// The consumers of the stream at the start of its last turn.
    board: Option<Board>,
    place: Scheduled,
    /// The backlog at the last poll.
    backlog: usize,
    /// The link that brings the stream's messages, if it can be paused.
    link: Option<LinkId>,
    /// The value of [`Tasks::checks`] when the consumers were last told of a check.
    checks: u64,
}

/// The tasks of all streams.
#[derive(Default)]
pub(crate) struct Tasks {
    tasks: IdMap<TaskId, Task>,
    schedule: Schedule<TaskId>,
    backlog: usize,
    /// Tasks whose backlog exceeds [`SMALL_BACKLOG_BYTES`].
    loaded: BTreeSet<TaskId>,
    /// Whether a link of a member [lags](crate::interface::LinkEvent::Lags). The backlogs then show
    /// only a part of the input.
    has_lagging_link: bool,
    /// Tasks whose consumers depend on subscriptions.
    watching: BTreeSet<TaskId>,
    /// Replicas whose groups may have output from their last poll.
    polled_replicas: Vec<TaskId>,
    /// Number of checks of the interest so far.
    checks: u64,
}

impl Tasks {
    /// Adds a task with its first work.
    pub(crate) fn spawn(&mut self, id: TaskId, start: impl FnOnce(Rc<Mailbox>) -> Turn) {
        let mailbox = Rc::new(Mailbox::new(id));
        let turn = Some(start(mailbox.clone()));
        self.tasks.insert(
            id,
            Task {
                mailbox,
                worker: None,
                is_replica: false,
                board: None,
                turn,
                place: Scheduled::default(),
                backlog: 0,
                link: None,
                checks: self.checks,
            },
        );
        self.wake(id);
    }

    pub(crate) fn mark_replica(&mut self, id: TaskId) {
        self.tasks.entry(id).and_modify(|it| it.is_replica = true);
    }

    /// Returns the replicas that were polled since the last call.
    pub(crate) fn take_polled_replicas(&mut self) -> impl Iterator<Item = TaskId> {
        self.polled_replicas.drain(..)
    }

    /// Lets a driver have the next turn of a stream. In the middle of a turn, the driver is
    /// dropped.
    pub(crate) fn offer(&mut self, id: TaskId, driver: Driver) {
        if let Some(worker) = self.woken(id).and_then(|it| it.worker.as_mut()) {
            worker.offer(driver);
        }
    }

    pub(crate) fn mailbox(&self, id: TaskId) -> Option<&Mailbox> {
        Some(&self.tasks.get(&id)?.mailbox)
    }

    pub(crate) fn contains(&self, id: TaskId) -> bool {
        self.tasks.contains_key(&id)
    }

    pub(crate) fn ids(&self) -> Vec<TaskId> {
        self.tasks.keys().copied().collect()
    }

    pub(crate) fn count(&self) -> usize {
        self.tasks.len()
    }

    /// Returns a stream unless it is in the middle of a turn.
    pub(crate) fn stream(&self, id: TaskId) -> Option<&Stream> {
        self.tasks.get(&id)?.worker.as_ref().map(Worker::stream)
    }

    /// Returns the consumers of a stream, also in the middle of a turn.
    pub(crate) fn board(&self, id: TaskId) -> Option<&Board> {
        self.tasks.get(&id)?.board.as_ref()
    }

    /// Returns whether no input waits for any stream.
    pub(crate) fn have_taken_input(&self) -> bool {
        self.tasks.values().all(|task| task.mailbox.is_empty())
    }

    /// Returns whether all streams have handled their input and sent their answers.
    pub(crate) fn are_quiet(&self) -> bool {
        self.tasks.values().all(|task| {
            task.mailbox.is_empty()
                && task
                    .worker
                    .as_ref()
                    .is_some_and(|it| !it.stream().has_waiting_answers())
        })
    }

    #[inline]
    fn woken(&mut self, id: TaskId) -> Option<&mut Task> {
        let task = self.tasks.get_mut(&id)?;
        self.schedule.wake(id, &mut task.place);
        Some(task)
    }

    pub(crate) fn wake(&mut self, id: TaskId) {
        self.woken(id);
    }

    /// Wakes a task for new input. Returns its mailbox, and whether that surely has room. If not,
    /// the caller compares the backlog with its limit.
    ///
    /// `pausable` is the link of the input if that link can be paused. `is_overflow` tells that a
    /// paused link had to be read, which leaves no room in a stream that lags.
    #[inline]
    pub(crate) fn admit(
        &mut self,
        id: TaskId,
        pausable: Option<LinkId>,
        is_overflow: bool,
    ) -> Option<(&Mailbox, bool)> {
        let limit = match pausable {
            Some(_) if !is_overflow => usize::MAX,
            _ => self.backlog_max(),
        };
        let task = self.woken(id)?;
        task.link = pausable.or(task.link);
        Some((&task.mailbox, task.mailbox.backlog() <= limit))
    }

    pub(crate) fn send(&mut self, id: TaskId, command: Command) {
        if let Some(task) = self.woken(id) {
            task.mailbox.push(command);
        }
    }

    pub(crate) fn send_to_all(&mut self, command: impl Fn() -> Command) {
        for id in self.ids() {
            self.send(id, command());
        }
    }

    pub(crate) fn is_watching(&self) -> bool {
        !self.watching.is_empty()
    }

    /// Lets the consumers ask for their subscribers. Returns the number of questions.
    pub(crate) fn check_interest(&mut self) -> usize {
        let ids = std::mem::take(&mut self.watching);
        self.checks += 1;
        ids.iter().for_each(|id| self.tell_of_check(*id));
        ids.iter()
            .filter_map(|id| self.stream(*id))
            .map(|it| it.consumer_table().receiver_count())
            .sum()
    }

    fn tell_of_check(&mut self, id: TaskId) {
        if let Some(task) = self.tasks.get_mut(&id) {
            task.checks = self.checks;
            self.send(id, Command::CheckInterest);
        }
    }

    fn backlog_max(&self) -> usize {
        if self.backlog > ALL_BACKLOGS_BYTES || self.has_lagging_link {
            SMALL_BACKLOG_BYTES
        } else {
            BACKLOG_BYTES
        }
    }

    pub(crate) fn set_lagging_link(&mut self, has_lagging_link: bool) {
        self.has_lagging_link = has_lagging_link;
    }

    /// Returns an equal part of [`ALL_BACKLOGS_BYTES`] for each stream with a backlog.
    fn share(&self) -> usize {
        (ALL_BACKLOGS_BYTES / self.loaded.len().max(1)).max(SMALL_BACKLOG_BYTES)
    }

    /// Returns the backlog above which a stream of a member is behind. Each keeps its share,
    /// because the backlogs of the others may never shrink.
    pub(crate) fn behind_above(&self) -> usize {
        match self.backlog > ALL_BACKLOGS_BYTES {
            true => self.share().min(BACKLOG_BYTES),
            false => BACKLOG_BYTES,
        }
    }

    /// Returns the backlog above which a stream refuses the input of links that are not paused.
    /// That is `usual`, unless all streams together have too much.
    pub(crate) fn full_above(&self, usual: usize, is_member: bool) -> usize {
        match self.backlog > 3 * ALL_BACKLOGS_BYTES {
            true if is_member => self.share(),
            true => SMALL_BACKLOG_BYTES,
            false => usual,
        }
    }

    /// Returns whether [`links_to_pause`](Self::links_to_pause) can find any.
    pub(crate) fn has_backlog(&self) -> bool {
        !self.loaded.is_empty()
    }

    /// Returns the links of the streams that are behind.
    pub(crate) fn links_to_pause(&self) -> BTreeSet<LinkId> {
        let tasks = self.loaded.iter().filter_map(|id| self.tasks.get(id));
        tasks
            .filter(|task| task.backlog > self.backlog_max())
            .filter_map(|task| task.link)
            .collect()
    }

    pub(crate) fn next_timer(&self) -> Nanos {
        self.schedule.next_timer()
    }

    /// Returns the streams that are between two turns.
    pub(crate) fn streams(&self) -> impl Iterator<Item = &Stream> {
        self.tasks
            .values()
            .filter_map(|task| task.worker.as_ref().map(Worker::stream))
    }

    /// Polls each task that has work once. Returns the streams that have ended, with their input.
    pub(crate) fn run(&mut self, runtime: &Runtime) -> Vec<(Worker, Rc<Mailbox>)> {
        while let Some(id) = self.schedule.pop_due(runtime.now()) {
            if let Some(task) = self.tasks.get_mut(&id) {
                self.schedule.fire(id, &mut task.place);
            }
        }
        let mut ended = Vec::new();
        let count = self.schedule.ready().len();
        for _ in 0..count {
            if let Some(id) = self.schedule.pop_ready()
                && let Some(task) = self.poll(id, runtime)
            {
                ended.push(task);
            }
        }
        runtime.enter(0);
        ended
    }

    fn poll(&mut self, id: TaskId, runtime: &Runtime) -> Option<(Worker, Rc<Mailbox>)> {
        let task = self.tasks.get_mut(&id)?;
        task.place.leave_queue();
        runtime.enter(id);
        if task.is_replica {
            self.polled_replicas.push(id);
        }
        // A turn that has waited may have missed a reason to wake, so another one follows it.
        let was_waiting = task.turn.is_some();
        if let Some(worker) = task.worker.take() {
            task.board = Some(worker.stream().consumer_table().board().clone());
            task.turn = Some(worker.turn());
        }
        let polled = task
            .turn
            .as_mut()?
            .as_mut()
            .poll(&mut Context::from_waker(Waker::noop()));
        let is_over = matches!(&polled, Poll::Ready(it) if it.as_ref().is_none_or(|it| it.stream().has_ended()));
        self.backlog -= std::mem::replace(
            &mut task.backlog,
            if is_over { 0 } else { task.mailbox.backlog() },
        );
        self.backlog += task.backlog;
        set(&mut self.loaded, id, task.backlog > SMALL_BACKLOG_BYTES);
        let goes_on = match polled {
            Poll::Pending => runtime.is_budget_spent(),
            Poll::Ready(Some(worker)) if !is_over => {
                set(
                    &mut self.watching,
                    id,
                    worker.stream().consumer_table().receiver_count() > 0,
                );
                self.schedule
                    .wake_at(id, &mut task.place, worker.next_timer());
                task.worker = Some(worker);
                task.turn = None;
                // A stream that was not watching yet has missed the checks during its turn.
                if task.checks != self.checks && self.watching.contains(&id) {
                    self.tell_of_check(id);
                }
                was_waiting
            }
            Poll::Ready(worker) => {
                self.schedule.remove(id, &task.place);
                return worker.zip(self.tasks.remove(&id).map(|task| task.mailbox));
            }
        };
        if goes_on {
            self.wake(id);
        }
        None
    }
}

fn set(tasks: &mut BTreeSet<TaskId>, id: TaskId, is_member: bool) {
    if is_member {
        tasks.insert(id)
    } else {
        tasks.remove(&id)
    };
}

/// Returns the state of up to `most` consumers from the name `first` on, unless their stream is
/// loading, or is a follower in the middle of a turn.
pub(crate) fn consumer_infos(
    tasks: &Tasks,
    account: &Account,
    listed: &Listed,
    first: &str,
    most: usize,
) -> Option<Vec<ConsumerInfo>> {
    let name = &listed.config.name;
    let now = account.runtime().time_of_day();
    let cluster = account.cluster_info(name);
    let is_replica = listed.summary.borrow().group.is_some();
    let mut infos: Vec<_> = match tasks.stream(listed.task) {
        Some(idle) if is_replica && !idle.replicator().leads() => {
            let stored = idle
                .replicator()
                .ledger()
                .journal()
                .consumers
                .range(first.to_owned()..);
            stored
                .take(most)
                .filter_map(|it| stored_info(it.1, name, now))
                .collect()
        }
        Some(idle) => idle
            .consumer_table()
            .visible_from(first)
            .take(most)
            .map(|it| it.info(name, now))
            .collect(),
        None if is_replica && listed.summary.borrow().revision == 0 => return None,
        None => tasks.board(listed.task)?.infos(name, first, most, now),
    };
    infos
        .iter_mut()
        .for_each(|it| it.cluster.clone_from(&cluster));
    Some(infos)
}
