//! Thread that distributes password hashes to the other threads of the pool.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender};
use std::time::{Duration, Instant};

use gnatsd_core::auth::Login;
use rustix::thread::CpuSet;

use super::pace::Pace;
use super::waiting::{Done, Job, WaitingJobs, call_done, late_login};
use super::worker::{self, Task};

/// How long the workers may go without progress before the dispatcher computes a hash itself.
/// Extended by the estimated CPU time of the most expensive running job.
const STARVED_AFTER: Duration = Duration::from_millis(100);

/// Event sent to the hash pool's dispatcher thread.
pub(super) enum Event {
    /// A new password check was submitted.
    Submitted(Job),
    /// The worker with the given index finished its task. The result is `None` if the task was
    /// cancelled.
    Finished(usize, Option<Login>),
    /// The pool was dropped.
    Closed,
}

/// Dispatcher that assigns queued password checks to worker threads.
pub(super) struct Dispatcher {
    events: Receiver<Event>,
    waiting: WaitingJobs,
    workers: Vec<Worker>,
    /// [`Job::login_id`] of a job that this thread computes without a worker.
    own_login_id: Option<u64>,
    /// When a worker last finished a task, or a job last arrived while the pool was idle.
    last_progress: Instant,
    is_closed: bool,
}

/// Thread that computes password hashes at the lowest priority.
struct Worker {
    tasks: Sender<Arc<Task>>,
    current: Option<Current>,
}

/// Password check currently assigned to a worker.
struct Current {
    task: Arc<Task>,
    /// Approximate CPU time of the password hash.
    cpu_time: Duration,
    /// [`Job::login_id`] of the job, by which its followers are found.
    login_id: Option<u64>,
    /// Callback for the login result. `None` if another thread has already reported the result.
    done: Option<Done>,
}

impl Dispatcher {
    /// Creates a dispatcher and spawns its workers. `to_self` must be the sending half of the
    /// `events` channel.
    pub(super) fn new(
        events: Receiver<Event>,
        to_self: &Sender<Event>,
        workers: usize,
        cpus: Option<CpuSet>,
    ) -> Self {
        let start = |number| worker::start(number, cpus, to_self.clone());
        // If the system refuses a thread, the others do its work.
        let senders = (0..workers).map_while(start);
        let worker = |tasks| Worker {
            tasks,
            current: None,
        };
        Dispatcher {
            events,
            waiting: WaitingJobs::default(),
            workers: senders.map(worker).collect(),
            own_login_id: None,
            last_progress: Instant::now(),
            is_closed: false,
        }
    }

    /// Distributes jobs until the pool is dropped.
    pub(super) fn run(mut self) {
        while !self.is_closed {
            let now = Instant::now();
            let event = match self.starved_at() {
                Some(starved_at) if starved_at <= now => {
                    self.help(now);
                    self.assign(Instant::now());
                    continue;
                }
                Some(starved_at) => self.events.recv_timeout(starved_at - now).ok(),
                None => self.events.recv().ok(),
            };
            event.into_iter().for_each(|event| self.handle(event));
        }
    }

    fn handle(&mut self, event: Event) {
        let now = Instant::now();
        match event {
            Event::Submitted(job) => {
                if !self.has_unanswered() {
                    self.last_progress = now;
                }
                self.add(job, now);
            }
            Event::Finished(number, login) => {
                self.last_progress = now;
                let worker = self.workers.get_mut(number);
                if let Some(mut current) = worker.and_then(|worker| worker.current.take()) {
                    let login_id = current.finish(login);
                    self.release(login_id);
                }
            }
            Event::Closed => {
                self.is_closed = true;
                self.waiting.drain().for_each(Job::refuse_late);
                let current = self.workers.iter_mut().filter_map(|w| w.current.take());
                current.for_each(Current::refuse_late);
            }
        }
        self.assign(now);
    }

    /// Adds a job to the queue, or lets it follow an equal job that is running.
    fn add(&mut self, mut job: Job, now: Instant) {
        let running = self.workers.iter().filter_map(|w| w.current.as_ref());
        let mut ids = running
            .map(|current| current.login_id)
            .chain([self.own_login_id]);
        if ids.any(|id| job.has_id(id)) {
            match self.waiting.follow(job, now) {
                Ok(()) => return,
                Err(returned) => job = returned,
            }
        }
        let mut rejected = Vec::new();
        let refused = self.waiting.push(job, now, &mut rejected).err();
        rejected
            .into_iter()
            .chain(refused)
            .for_each(Job::refuse_late);
    }

    /// Answers the followers of a finished job, or queues them if its password was wrong.
    fn release(&mut self, login_id: Option<u64>) {
        let mut rejected = Vec::new();
        for (done, login) in self
            .waiting
            .release(login_id, Instant::now(), &mut rejected)
        {
            call_done(done, login);
        }
        rejected.into_iter().for_each(Job::refuse_late);
    }

    /// Assigns waiting jobs to free workers, and refuses jobs whose deadline has passed.
    fn assign(&mut self, now: Instant) {
        // Late jobs take no time, so they are refused first.
        while let Some(job) = self.waiting.take_expired(now) {
            job.refuse_late();
        }
        while let Some(worker) = self.workers.iter_mut().find(|w| w.current.is_none()) {
            match self.waiting.next(now) {
                None => return,
                Some((job, true)) => job.refuse_late(),
                Some((job, false)) => worker.start(job),
            }
        }
    }

    /// Returns whether any queued or worker-assigned job has yet to report its result.
    fn has_unanswered(&self) -> bool {
        let mut running = self.workers.iter().filter_map(|w| w.current.as_ref());
        !self.waiting.is_empty() || running.any(|current| current.done.is_some())
    }

    /// Returns when the workers will be considered starved unless they make progress, or `None` if
    /// no login is pending.
    fn starved_at(&self) -> Option<Instant> {
        let running = self.workers.iter().filter_map(|w| w.current.as_ref());
        let longest = running.map(|current| current.cpu_time).max();
        let patience = STARVED_AFTER + longest.unwrap_or_default();
        self.has_unanswered().then(|| self.last_progress + patience)
    }

    /// Computes one password hash on the dispatcher thread. Races a worker on its unfinished job if
    /// there is one, and otherwise takes the next queued job.
    fn help(&mut self, now: Instant) {
        let mut running = self.workers.iter().filter_map(|w| w.current.as_ref());
        if let Some(current) = running.find(|current| current.done.is_some()) {
            let task = Arc::clone(&current.task);
            let login = self.compute(&task);
            // The worker may have been faster.
            let mut running = self.workers.iter_mut().filter_map(|w| w.current.as_mut());
            if let Some(current) = running.find(|current| Arc::ptr_eq(&current.task, &task)) {
                let login_id = current.finish(login);
                self.release(login_id);
            }
            return;
        }
        // A free worker is not starved. The queue holds its jobs back, and is asked again later.
        let has_free_worker = self.workers.iter().any(|w| w.current.is_none());
        match (!has_free_worker).then(|| self.waiting.next(now)).flatten() {
            Some((job, false)) => {
                let mut current = Current::new(job);
                self.own_login_id = current.login_id;
                let login = self.compute(&current.task);
                self.own_login_id = None;
                let login_id = current.finish(login);
                self.release(login_id);
            }
            Some((job, true)) => job.refuse_late(),
            None => self.last_progress = now,
        }
    }

    /// Runs a task on the dispatcher thread while continuing to handle events.
    fn compute(&mut self, task: &Task) -> Option<Login> {
        let mut pace = Pace::new(false);
        task.run(|| {
            pace.keep();
            while let Ok(event) = self.events.try_recv() {
                self.handle(event);
            }
            if self.is_closed {
                task.cancel();
            }
        })
    }
}

impl Worker {
    fn start(&mut self, job: Job) {
        let current = Current::new(job);
        // The worker does not end before this sender is dropped.
        let _ = self.tasks.send(Arc::clone(&current.task));
        self.current = Some(current);
    }
}

impl Current {
    /// Turns a queued job into a running task. Drops the job's `client`, which may hold a file
    /// descriptor.
    fn new(job: Job) -> Self {
        Current {
            task: Task::new(job.work),
            cpu_time: job.cpu_time,
            login_id: job.login_id,
            done: Some(job.done),
        }
    }

    /// Stops the task on all threads and reports the login result, unless already reported. If
    /// `login` is `None`, the login is refused. Returns the ID of the followers that must now be
    /// released.
    fn finish(&mut self, login: Option<Login>) -> Option<u64> {
        self.task.cancel();
        if let Some(done) = self.done.take() {
            call_done(done, login.unwrap_or_else(late_login));
        }
        self.login_id.take()
    }

    fn refuse_late(mut self) {
        self.finish(None);
    }
}
