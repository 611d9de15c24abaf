//! The tasks of all streams: which one runs next, and how much input waits for each.

use std::collections::{BTreeSet, VecDeque};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use crate::interface::{LinkId, Nanos};
use crate::runtime::{IdMap, NEVER, Runtime, TaskId};
use crate::stream::{Command, Mailbox, Stream};

/// Backlog of a stream from which the link for its messages is paused.
const BACKLOG_BYTES: usize = 8 << 20;

/// Backlog of all streams from which the links of all that have one are paused.
const ALL_BACKLOGS_BYTES: usize = 64 << 20;

/// Backlog that a stream may have even if all together are beyond their limit.
const SMALL_BACKLOG_BYTES: usize = 64 << 10;

/// Work that owns a stream, and gives it back.
pub(super) type Turn = Pin<Box<dyn Future<Output = Option<Box<Stream>>>>>;

struct Task {
    mailbox: Rc<Mailbox>,
    /// The stream between its turns.
    stream: Option<Box<Stream>>,
    turn: Option<Turn>,
    is_ready: bool,
    timer: Nanos,
    /// The backlog at the last poll.
    backlog: usize,
    /// The link that brings the stream's messages, if it can be paused.
    link: Option<LinkId>,
    /// The value of [`Tasks::checks`] when the consumers were last told of a check.
    checks: u64,
}

/// All tasks.
#[derive(Default)]
pub(super) struct Tasks {
    tasks: IdMap<TaskId, Task>,
    ready: VecDeque<TaskId>,
    timers: BTreeSet<(Nanos, TaskId)>,
    backlog: usize,
    /// Tasks whose backlog is not small.
    loaded: BTreeSet<TaskId>,
    /// Tasks whose consumers depend on subscriptions.
    watching: BTreeSet<TaskId>,
    /// Number of checks of the interest so far.
    checks: u64,
}

impl Tasks {
    /// Adds a task with its first work.
    pub(super) fn spawn(&mut self, id: TaskId, start: impl FnOnce(Rc<Mailbox>) -> Turn) {
        let mailbox = Rc::<Mailbox>::default();
        let turn = Some(start(mailbox.clone()));
        self.tasks.insert(
            id,
            Task {
                mailbox,
                stream: None,
                turn,
                is_ready: false,
                timer: NEVER,
                backlog: 0,
                link: None,
                checks: self.checks,
            },
        );
        self.wake(id);
    }

    pub(super) fn count(&self) -> usize {
        self.tasks.len()
    }

    /// Returns a stream unless it is in the middle of a turn.
    pub(super) fn stream(&self, id: TaskId) -> Option<&Stream> {
        self.tasks.get(&id)?.stream.as_deref()
    }

    /// Returns whether no input waits for any stream.
    pub(super) fn have_taken_input(&self) -> bool {
        self.tasks.values().all(|task| task.mailbox.is_empty())
    }

    /// Returns whether all streams have handled their input and sent their answers.
    pub(super) fn are_quiet(&self) -> bool {
        self.tasks.values().all(|task| {
            task.mailbox.is_empty()
                && task
                    .stream
                    .as_ref()
                    .is_some_and(|stream| !stream.has_waiting_answers())
        })
    }

    #[inline]
    fn woken(&mut self, id: TaskId) -> Option<&mut Task> {
        let task = self.tasks.get_mut(&id)?;
        if !std::mem::replace(&mut task.is_ready, true) {
            self.ready.push_back(id);
        }
        Some(task)
    }

    pub(super) fn wake(&mut self, id: TaskId) {
        self.woken(id);
    }

    /// Wakes a task for new input, which arrives on `pausable` if that is a link for files. Returns
    /// its mailbox, and whether that has room. With `is_overflow`, a stream that lags has none.
    #[inline]
    pub(super) fn admit(
        &mut self,
        id: TaskId,
        pausable: Option<LinkId>,
        is_overflow: bool,
    ) -> Option<(&Mailbox, bool)> {
        let limit = match pausable {
            _ if is_overflow => self.backlog_max(),
            Some(_) => usize::MAX,
            None if self.backlog > 3 * ALL_BACKLOGS_BYTES => SMALL_BACKLOG_BYTES,
            None => ALL_BACKLOGS_BYTES,
        };
        let task = self.woken(id)?;
        task.link = pausable.or(task.link);
        Some((&task.mailbox, task.mailbox.backlog() <= limit))
    }

    pub(super) fn send(&mut self, id: TaskId, command: Command) {
        if let Some(task) = self.woken(id) {
            task.mailbox.push(command);
        }
    }

    pub(super) fn send_to_all(&mut self, command: impl Fn() -> Command) {
        for id in Vec::from_iter(self.tasks.keys().copied()) {
            self.send(id, command());
        }
    }

    pub(super) fn is_watching(&self) -> bool {
        !self.watching.is_empty()
    }

    /// Lets the consumers ask for their subscribers. Returns the number of questions.
    pub(super) fn check_interest(&mut self) -> usize {
        let ids = std::mem::take(&mut self.watching);
        self.checks += 1;
        ids.iter().for_each(|id| self.tell_of_check(*id));
        ids.iter()
            .filter_map(|id| self.stream(*id))
            .map(Stream::receiver_count)
            .sum()
    }

    fn tell_of_check(&mut self, id: TaskId) {
        if let Some(task) = self.tasks.get_mut(&id) {
            task.checks = self.checks;
            self.send(id, Command::CheckInterest);
        }
    }

    fn backlog_max(&self) -> usize {
        if self.backlog > ALL_BACKLOGS_BYTES {
            SMALL_BACKLOG_BYTES
        } else {
            BACKLOG_BYTES
        }
    }

    /// Returns the links of the streams that are behind.
    pub(super) fn links_to_pause(&self) -> BTreeSet<LinkId> {
        let tasks = self.loaded.iter().filter_map(|id| self.tasks.get(id));
        tasks
            .filter(|task| task.backlog > self.backlog_max())
            .filter_map(|task| task.link)
            .collect()
    }

    pub(super) fn next_timer(&self) -> Nanos {
        if self.ready.is_empty() {
            self.timers.first().map_or(NEVER, |(time, _)| *time)
        } else {
            0
        }
    }

    /// Polls each task that has work once. Returns the streams that have ended, with their input.
    pub(super) fn run(&mut self, runtime: &Runtime) -> Vec<(Box<Stream>, Rc<Mailbox>)> {
        while self
            .timers
            .first()
            .is_some_and(|(time, _)| *time <= runtime.now())
            && let Some((_, id)) = self.timers.pop_first()
        {
            if let Some(task) = self.woken(id) {
                task.timer = NEVER;
            }
        }
        let ended = (0..self.ready.len())
            .filter_map(|_| self.ready.pop_front().and_then(|id| self.poll(id, runtime)))
            .collect();
        runtime.enter(0);
        ended
    }

    fn poll(&mut self, id: TaskId, runtime: &Runtime) -> Option<(Box<Stream>, Rc<Mailbox>)> {
        let task = self.tasks.get_mut(&id)?;
        task.is_ready = false;
        runtime.enter(id);
        // A turn that has waited may have missed a reason to wake, so another one follows it.
        let was_waiting = task.turn.is_some();
        if let Some(mut stream) = task.stream.take() {
            task.turn = Some(Box::pin(async move {
                stream.turn().await;
                Some(stream)
            }));
        }
        let polled = task
            .turn
            .as_mut()?
            .as_mut()
            .poll(&mut Context::from_waker(Waker::noop()));
        let is_over = matches!(&polled, Poll::Ready(stream) if stream.as_ref().is_none_or(|stream| stream.has_ended()));
        self.backlog -= std::mem::replace(
            &mut task.backlog,
            if is_over { 0 } else { task.mailbox.backlog() },
        );
        self.backlog += task.backlog;
        set(&mut self.loaded, id, task.backlog > SMALL_BACKLOG_BYTES);
        let goes_on = match polled {
            Poll::Pending => runtime.is_budget_spent(),
            Poll::Ready(Some(stream)) if !is_over => {
                set(&mut self.watching, id, stream.receiver_count() > 0);
                let timer = stream.next_timer();
                if timer < task.timer {
                    self.timers
                        .remove(&(std::mem::replace(&mut task.timer, timer), id));
                    self.timers.insert((timer, id));
                }
                (task.stream, task.turn) = (Some(stream), None);
                // A stream that was not watching yet has missed the checks during its turn.
                if task.checks != self.checks && self.watching.contains(&id) {
                    self.tell_of_check(id);
                }
                was_waiting
            }
            Poll::Ready(stream) => {
                self.timers.remove(&(task.timer, id));
                return stream.zip(self.tasks.remove(&id).map(|task| task.mailbox));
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
