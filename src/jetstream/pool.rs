//! The disk threads, which start on demand. Only the stream thread gives them jobs, so each job
//! wakes exactly one of them, and that is the one that has worked last.

use std::collections::VecDeque;
use std::sync::Arc;
use std::thread::{self, Thread};

use crossbeam_channel::{Receiver, Sender, TryRecvError, bounded};
use gnatsd_streams::interface::{Disk, DiskJob, DiskResult, Input};

use super::gauges::JobTimes;

/// Most disk threads.
const THREADS_MAX: usize = 16;

/// Number of a thread, and the result of its job.
type Finished = (usize, DiskResult);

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
}

impl DiskPool {
    pub(super) fn new(disk: Arc<dyn Disk>) -> Self {
        DiskPool {
            disk,
            times: Arc::new(JobTimes::new(THREADS_MAX)),
            threads: Vec::new(),
            idle: Vec::new(),
            waiting: VecDeque::new(),
            finished: bounded(THREADS_MAX),
        }
    }

    pub(super) fn times(&self) -> &Arc<JobTimes> {
        &self.times
    }

    /// Starts or queues all `jobs`. The end of each unparks the calling thread.
    ///
    /// # Panics
    /// If not even one thread can be started.
    pub(super) fn run(&mut self, jobs: &mut Vec<DiskJob>) {
        self.waiting.extend(jobs.drain(..));
        while !self.waiting.is_empty()
            && let Some(number) = self.idle.pop().or_else(|| self.spawn())
            && let Some(job) = self.waiting.pop_front()
        {
            let (to, thread) = &self.threads[number];
            self.times.start(number);
            assert!(to.try_send(job).is_ok(), "an idle disk thread takes a job");
            thread.unpark();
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
        let number = Some(self.threads.len()).filter(|&count| count < THREADS_MAX)?;
        let (to, jobs) = bounded::<DiskJob>(1);
        let disk = Arc::clone(&self.disk);
        let times = Arc::clone(&self.times);
        let finished = self.finished.0.clone();
        let owner = thread::current();
        let work = move || loop {
            match jobs.try_recv() {
                Ok(job) => {
                    // A panic of the job is a part of its result.
                    let result = job.run(&*disk);
                    times.end(number);
                    let _ = finished.send((number, result));
                    owner.unpark();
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
