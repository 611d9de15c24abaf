//! Time, disk jobs and work budget of the tasks.
//!
//! A *task* is the work of one stream. It is a future that [`Streams`](crate::Streams) polls, so
//! that it can wait for the disk in the middle of an operation while other streams go on.

mod long_jobs;
mod panics;
mod schedule;
mod share;
mod sort;
mod watch;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::marker::PhantomData;
use std::panic::resume_unwind;
use std::rc::Rc;
use std::task::Poll;

pub(crate) use self::long_jobs::Interruption;
use self::long_jobs::LongJobs;
pub(crate) use self::panics::{Guarded, Panic, catch_panic};
pub(crate) use self::schedule::{Schedule, Scheduled};
pub(crate) use self::share::Share;
use self::watch::DiskWatch;
pub(crate) use self::watch::{DiskSample, is_disk_failure};
use crate::interface::{
    Disk, DiskJob, DiskResult, JobOutput, JobValue, Mutant, Nanos, Rule, Setup,
};

/// Time of an event that is not planned.
pub(crate) const NEVER: Nanos = Nanos::MAX;

/// Work of a task after which the others get their turn. A unit is about 10 ns.
const WORK_PER_POLL: usize = 200_000;

/// Identifier of a task. It is never used again.
pub(crate) type TaskId = u64;

/// Hash table for keys that the server has chosen. Its order is the same in each run.
pub(crate) type IdMap<K, V> = hashbrown::HashMap<K, V, FixedHasher>;

/// Builder of hashers without a secret key.
#[derive(Clone)]
pub(crate) struct FixedHasher(ahash::RandomState);

impl Default for FixedHasher {
    fn default() -> Self {
        Self(ahash::RandomState::with_seeds(1, 2, 3, 4))
    }
}

impl std::hash::BuildHasher for FixedHasher {
    type Hasher = ahash::AHasher;

    fn build_hasher(&self) -> Self::Hasher {
        self.0.build_hasher()
    }
}

/// Place for the result of a disk job.
type Outcome = Rc<Cell<Option<JobValue>>>;

/// The disk jobs that have not ended.
#[derive(Default)]
struct Jobs {
    /// Jobs that the caller of the streams has not got yet.
    new: Vec<DiskJob>,
    long: LongJobs,
    /// All jobs by their ids, with the tasks that have started them.
    running: BTreeMap<u64, (TaskId, Outcome)>,
    /// Only a member watches its jobs. Long ones are left out, because they mostly compute.
    watch: Option<Box<DiskWatch>>,
}

/// Services that all tasks share.
pub(crate) struct Runtime {
    setup: Setup,
    now: Cell<Nanos>,
    /// Duration by which `now` is ahead of the time of day.
    clock_lead: Cell<Nanos>,
    /// Number of steps of the system's clock.
    clock_steps: Cell<u64>,
    task: Cell<TaskId>,
    work: Cell<usize>,
    counter: Cell<u64>,
    jobs: Guarded<Jobs>,
    /// The tasks that still serve a stream whose reign has ended.
    deposed: RefCell<BTreeSet<TaskId>>,
    reached: [Cell<u64>; Rule::ALL.len()],
}

/// Disk job that has been started. Its end wakes the task that has started it.
pub(crate) struct Job<T> {
    id: u64,
    outcome: Outcome,
    result: PhantomData<T>,
}

impl<T: 'static> Job<T> {
    pub(crate) fn id(&self) -> u64 {
        self.id
    }

    /// Returns the result if the job has ended.
    ///
    /// # Panics
    /// If the job has panicked. The panic thereby belongs to the task that has started the job.
    pub(crate) fn take(&self) -> Option<T> {
        let value = self
            .outcome
            .take()?
            .unwrap_or_else(|panic| resume_unwind(panic));
        Some(
            *value
                .downcast()
                .expect("a job returns the type that it was started with"),
        )
    }

    /// Waits for the result.
    pub(crate) async fn wait(&self) -> T {
        until(|| self.take()).await
    }
}

/// Waits until `check` returns a value. It is called whenever the task is woken.
#[inline]
pub(crate) fn until<T>(mut check: impl FnMut() -> Option<T>) -> impl Future<Output = T> {
    poll_fn(move |_| check().map_or(Poll::Pending, Poll::Ready))
}

impl Runtime {
    pub(crate) fn new(setup: Setup) -> Self {
        Self {
            setup,
            now: Cell::new(0),
            clock_lead: Cell::new(0),
            clock_steps: Cell::new(0),
            task: Cell::new(0),
            work: Cell::new(0),
            counter: Cell::new(0),
            jobs: Guarded::default(),
            deposed: RefCell::default(),
            reached: std::array::from_fn(|_| Cell::new(0)),
        }
    }

    /// Returns the time of the current step.
    pub(crate) fn now(&self) -> Nanos {
        self.now.get()
    }

    /// Returns the time that clients see and files keep. Unlike [`now`](Self::now), it follows a
    /// clock that is set back.
    pub(crate) fn time_of_day(&self) -> Nanos {
        self.now() - self.clock_lead()
    }

    /// Returns the duration by which [`now`](Self::now) is ahead of the time of day.
    pub(crate) fn clock_lead(&self) -> Nanos {
        self.clock_lead.get()
    }

    /// Returns how often the system's clock has been set since the start.
    pub(crate) fn clock_steps(&self) -> u64 {
        self.clock_steps.get()
    }

    pub(crate) fn note_clock_step(&self, lead: Nanos) {
        self.clock_lead.set(lead);
        self.clock_steps.set(self.clock_steps() + 1);
    }

    pub(crate) fn set_now(&self, now: Nanos) {
        self.now.set(now);
    }

    /// Returns the task that is being polled.
    pub(crate) fn task(&self) -> TaskId {
        self.task.get()
    }

    /// Gives a task a new budget before it is polled.
    pub(crate) fn enter(&self, task: TaskId) {
        self.task.set(task);
        self.work.set(0);
    }

    /// Returns whether the current task has used up its budget.
    pub(crate) fn is_budget_spent(&self) -> bool {
        self.work.get() >= WORK_PER_POLL
    }

    /// Charges work in units of about 10 ns. The next [`pace`](Self::pace) acts on it.
    #[inline]
    pub(crate) fn charge(&self, work: usize) {
        self.work.set(self.work.get() + work);
    }

    /// Charges work in units of about 10 ns, and lets other tasks run if the budget is spent.
    #[inline]
    pub(crate) fn pace(&self, work: usize) -> impl Future<Output = ()> {
        self.charge(work);
        until(|| (!self.is_budget_spent()).then_some(()))
    }

    /// Returns a number above 0 that no earlier call has returned.
    pub(crate) fn next_id(&self) -> u64 {
        self.counter.set(self.counter.get() + 1);
        self.counter.get()
    }

    pub(crate) fn random(&self) -> u64 {
        self.digest(self.next_id())
    }

    /// Returns a hash of `value` with the secret key of this process.
    pub(crate) fn digest(&self, value: impl std::hash::Hash) -> u64 {
        let [a, b, c, d] = self.setup.seed;
        ahash::RandomState::with_seeds(a, b, c, d).hash_one(value)
    }

    /// Returns a random name of letters and digits.
    pub(crate) fn random_name(&self, length: usize) -> String {
        const LETTERS: &[u8; 62] =
            b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
        (0..length)
            .map(|_| char::from(LETTERS[(self.random() % 62) as usize]))
            .collect()
    }

    pub(crate) fn server_name(&self) -> &str {
        &self.setup.server_name
    }

    /// Returns a size, which simulations make smaller.
    pub(crate) fn scaled(&self, size: usize) -> usize {
        (size / self.setup.size_divisor.max(1)).max(1)
    }

    /// Returns the rule that a simulation leaves out.
    pub(crate) fn mutant(&self) -> Option<Mutant> {
        self.setup.mutant.filter(|_| cfg!(debug_assertions))
    }

    /// Returns whether a simulation has planted this fault.
    pub(crate) fn has_mutant(&self, mutant: Mutant) -> bool {
        self.mutant() == Some(mutant)
    }

    /// Counts an event in a group.
    pub(crate) fn reach(&self, rule: Rule) {
        log::debug!("A replica on {} has the event {rule:?}", self.server_name());
        self.reached[rule as usize].update(|count| count + 1);
    }

    pub(crate) fn reached(&self, rule: Rule) -> u64 {
        self.reached[rule as usize].get()
    }

    /// Works like [`Disk::read_if_cached`].
    pub(crate) fn read_if_cached(&self, path: &str, offset: u64, buffer: &mut [u8]) -> usize {
        self.setup.disk.read_if_cached(path, offset, buffer)
    }

    /// Works like [`Disk::page_end`].
    pub(crate) fn page_end(&self, offset: u64) -> u64 {
        self.setup.disk.page_end(offset)
    }

    /// Starts blocking work on a disk thread.
    pub(crate) fn spawn<T: Send + 'static>(
        &self,
        work: impl FnOnce(&dyn Disk) -> T + Send + 'static,
    ) -> Job<T> {
        let job = self.delegate();
        self.jobs.change(|jobs| {
            jobs.new.push(DiskJob {
                id: job.id,
                work: Box::new(|disk| Box::new(work(disk))),
                output: None,
            });
        });
        job
    }

    /// Returns a job of the current task that runs until somebody [finishes](Self::finish_job) it.
    #[inline]
    pub(crate) fn delegate<T>(&self) -> Job<T> {
        let id = self.next_id();
        let outcome = Outcome::default();
        self.jobs
            .change(|jobs| jobs.running.insert(id, (self.task(), outcome.clone())));
        Job {
            id,
            outcome,
            result: PhantomData,
        }
    }

    /// Works like [`spawn`](Self::spawn) for work that computes for long, and waits for its turn.
    pub(crate) fn spawn_long<T: Send + 'static>(
        &self,
        interruption: Interruption,
        work: impl FnOnce(&dyn Disk) -> T + Send + 'static,
    ) -> Job<T> {
        let job = self.spawn(work);
        self.jobs.change(|jobs| {
            let new = jobs.new.pop().expect("the job has just been added");
            jobs.long.push(new, interruption);
        });
        job
    }

    /// Gives `job` its output, if it is the last one that this step has started.
    pub(crate) fn attach_output<T>(
        &self,
        job: &Job<T>,
        output: impl FnOnce() -> Option<JobOutput>,
    ) {
        self.jobs.change(|jobs| {
            if let Some(new) = jobs.new.last_mut().filter(|new| new.id == job.id) {
                new.output = output();
            }
        });
    }

    /// Moves the jobs that have been started to `jobs`.
    pub(crate) fn take_jobs(&self, jobs: &mut Vec<DiskJob>) {
        self.jobs.change(|own| {
            match &mut own.watch {
                None => jobs.append(&mut own.new),
                Some(watch) => jobs.extend(own.new.drain(..).map(|it| watch.add(it))),
            }
            own.long.admit(|id| own.running.contains_key(&id), jobs);
        });
    }

    /// Returns what the disk has done since the last call. The first call starts to watch it.
    pub(crate) fn sample_disk(&self) -> DiskSample {
        self.jobs
            .change(|jobs| jobs.watch.get_or_insert_default().tick())
    }

    /// Sets whether the reign of a task has ended before the task has noticed that.
    pub(crate) fn set_deposed(&self, task: TaskId, is_deposed: bool) {
        let mut all = self.deposed.borrow_mut();
        if is_deposed {
            all.insert(task)
        } else {
            all.remove(&task)
        };
    }

    /// Waits for a job that only reads. Returns `None` if the task is deposed first, so that a
    /// hanging disk does not keep it subscribed beside its successor.
    pub(crate) async fn await_read<T: 'static>(&self, job: Job<T>) -> Option<T> {
        until(|| match job.take() {
            None if !self.deposed.borrow().contains(&self.task()) => None,
            result => Some(result),
        })
        .await
    }

    /// Drops the jobs that the current task has started during this step.
    pub(crate) fn cancel_new_jobs(&self) {
        self.jobs.change(
            |Jobs {
                 new, long, running, ..
             }| {
                long.interrupt(|id| running[&id].0 == self.task());
                for job in new
                    .extract_if(.., |job| running[&job.id].0 == self.task())
                    .collect::<Vec<_>>()
                {
                    running.remove(&job.id);
                }
            },
        );
    }

    /// Returns whether any job of the current task runs, even one whose result nobody awaits.
    pub(crate) fn has_running_jobs(&self) -> bool {
        self.jobs
            .get()
            .running
            .values()
            .any(|(task, _)| *task == self.task())
    }

    /// Returns whether no panic has interrupted a change of the list of jobs.
    pub(crate) fn is_intact(&self) -> bool {
        self.jobs.is_intact()
    }

    /// Stores the result of a job, and returns the task to wake.
    pub(crate) fn finish_job(&self, result: DiskResult) -> Option<TaskId> {
        let (task, outcome) = self.jobs.change(|jobs| {
            if let Some(watch) = &mut jobs.watch {
                watch.remove(result.id);
            }
            jobs.running.remove(&result.id)
        })?;
        outcome.set(Some(result.value));
        Some(task)
    }
}
