//! The disk threads, which start on demand. Only the stream thread gives them jobs, so each job
//! wakes exactly one of them, and that is the one that has worked last.
//!
//! While the stream thread has nothing else to do, one disk thread can be its *deputy*: it sends
//! the output of its commit to the shard, and wakes nobody else. That saves a publisher who waits
//! one of four changes of thread. [`DiskResult::take_output`] has the rules.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::thread::{self, Thread};

use crossbeam_channel::{Receiver, Sender, TryRecvError, bounded};
use gnatsd_streams::interface::{DISK_THREADS_MAX, Disk, DiskJob, DiskResult, Input, LinkCommand};

use super::gauges::JobTimes;

/// Number that no thread has.
const NOBODY: usize = usize::MAX;

/// Number of a thread, and the result of its job.
type Finished = (usize, DiskResult);

/// What a deputy needs.
struct Mandate {
    /// Number of the thread that may send its output. That thread or the pool resets it.
    holder: AtomicUsize,
    send: Box<dyn Fn(Vec<LinkCommand>) + Send + Sync>,
}

impl Mandate {
    /// Ends the mandate of a thread. Returns `false` if it has none.
    fn take(&self, number: usize) -> bool {
        self.holder
            .compare_exchange(number, NOBODY, SeqCst, SeqCst)
            .is_ok()
    }
}

/// The disk threads, and the jobs that wait for one.
pub(super) struct DiskPool {
    disk: Arc<dyn Disk>,
    times: Arc<JobTimes>,
    threads: Vec<(Sender<DiskJob>, Thread)>,
    /// Numbers of the threads without a job.
    idle: Vec<usize>,
    /// Jobs for which no thread is free. The streams limit their number.
    waiting: VecDeque<DiskJob>,
    finished: (Sender<Finished>, Receiver<Finished>),
    mandate: Arc<Mandate>,
    /// Thread that has got the mandate after the last step.
    deputy: Option<usize>,
}

impl DiskPool {
    /// Creates a pool whose deputies pass their output to `send`, which must not block.
    pub(super) fn new(
        disk: Arc<dyn Disk>,
        send: impl Fn(Vec<LinkCommand>) + Send + Sync + 'static,
    ) -> Self {
        DiskPool {
            disk,
            times: Arc::new(JobTimes::new(DISK_THREADS_MAX)),
            threads: Vec::new(),
            idle: Vec::new(),
            waiting: VecDeque::new(),
            finished: bounded(DISK_THREADS_MAX),
            mandate: Arc::new(Mandate {
                holder: AtomicUsize::new(NOBODY),
                send: Box::new(send),
            }),
            deputy: None,
        }
    }

    pub(super) fn times(&self) -> &Arc<JobTimes> {
        &self.times
    }

    /// Starts or queues all `jobs` of a step, whose commands must have been sent. The end of each
    /// unparks the calling thread, unless a deputy sends its output.
    ///
    /// # Panics
    /// If not even one thread can be started.
    pub(super) fn run(&mut self, jobs: &mut Vec<DiskJob>) {
        let wants_deputy =
            self.waiting.is_empty() && matches!(&jobs[..], [job] if job.has_output());
        self.waiting.extend(jobs.drain(..));
        while !self.waiting.is_empty()
            && let Some(number) = self.idle.pop().or_else(|| self.spawn())
            && let Some(job) = self.waiting.pop_front()
        {
            if wants_deputy {
                self.mandate.holder.store(number, SeqCst);
                self.deputy = Some(number);
            }
            let (to, thread) = &self.threads[number];
            self.times.start(number);
            assert!(to.try_send(job).is_ok(), "an idle disk thread takes a job");
            thread.unpark();
        }
    }

    pub(super) fn has_deputy(&self) -> bool {
        self.deputy.is_some()
    }

    pub(super) fn has_results(&self) -> bool {
        !self.finished.1.is_empty()
    }

    /// Ends the mandate of the deputy, which is required before each step. If it has been used,
    /// this appends results up to that of the deputy to `input`. It never waits for the disk.
    pub(super) fn recall_deputy(&mut self, input: &mut Vec<Input>) {
        let Some(deputy) = self.deputy.take().filter(|&it| !self.mandate.take(it)) else {
            return;
        };
        for (number, result) in &self.finished.1 {
            input.push(Input::Disk(result));
            self.idle.push(number);
            if number == deputy {
                break;
            }
        }
    }

    /// Appends the results of the finished jobs to `input`.
    pub(super) fn take_results(&mut self, input: &mut Vec<Input>) {
        for (number, result) in self.finished.1.try_iter() {
            input.push(Input::Disk(result));
            self.idle.push(number);
        }
    }

    /// Starts a further thread if that is possible, and returns its number.
    fn spawn(&mut self) -> Option<usize> {
        let number = Some(self.threads.len()).filter(|&count| count < DISK_THREADS_MAX)?;
        let (to, jobs) = bounded::<DiskJob>(1);
        let disk = Arc::clone(&self.disk);
        let times = Arc::clone(&self.times);
        let finished = self.finished.0.clone();
        let mandate = Arc::clone(&self.mandate);
        let owner = thread::current();
        let work = move || loop {
            match jobs.try_recv() {
                Ok(job) => {
                    // A panic of the job is a part of its result.
                    let mut result = job.run(&*disk);
                    times.end(number);
                    let output = mandate.take(number).then(|| result.take_output());
                    let is_sent = output.flatten().map(&mandate.send).is_some();
                    let _ = finished.send((number, result));
                    if !is_sent {
                        owner.unpark();
                    }
                }
                Err(TryRecvError::Empty) => thread::park(),
                Err(TryRecvError::Disconnected) => return,
            }
        };
        let started = thread::Builder::new()
            .name(format!("disk-{number}"))
            .spawn(work);
        assert!(
            started.is_ok() || number > 0,
            "cannot start a disk thread: {started:?}"
        );
        self.threads.push((to, started.ok()?.thread().clone()));
        Some(number)
    }
}
