//! The queue of disk jobs that compute for a long time, and for which no client waits.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::interface::DiskJob;

/// Most long jobs that run at once. The other disk threads and CPUs stay free for commits.
const RUNNING_MAX: usize = 2;

/// Signal that asks a long job to end early.
#[derive(Clone, Default)]
pub(crate) struct Interruption(Arc<AtomicBool>);

impl Interruption {
    pub(crate) fn request(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_requested(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// The long jobs that have not ended. A stream has at most one.
#[derive(Default)]
pub(super) struct LongJobs {
    waiting: Vec<(DiskJob, Interruption)>,
    running: Vec<u64>,
}

impl LongJobs {
    pub(super) fn push(&mut self, job: DiskJob, interruption: Interruption) {
        self.waiting.push((job, interruption));
    }

    /// Moves the jobs that may start to `jobs`. An interrupted one need not wait, because it ends
    /// at once.
    #[inline]
    pub(super) fn admit(&mut self, is_running: impl Fn(u64) -> bool, jobs: &mut Vec<DiskJob>) {
        if self.waiting.is_empty() {
            return;
        }
        self.running.retain(|id| is_running(*id));
        let admitted = self.waiting.extract_if(.., |(job, interruption)| {
            let starts = self.running.len() < RUNNING_MAX || interruption.is_requested();
            self.running.extend(starts.then_some(job.id));
            starts
        });
        jobs.extend(admitted.map(|(job, _)| job));
    }

    /// Interrupts the waiting jobs whose ids match.
    pub(super) fn interrupt(&self, matches: impl Fn(u64) -> bool) {
        let jobs = self.waiting.iter().filter(|(job, _)| matches(job.id));
        jobs.for_each(|(_, interruption)| interruption.request());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_jobs_run_and_an_interrupted_one_passes_the_others() {
        let mut queue = LongJobs::default();
        for id in 1..=5 {
            let job = DiskJob {
                id,
                work: Box::new(|_| Box::new(())),
                output: None,
            };
            queue.push(job, Interruption::default());
        }
        let mut jobs = Vec::new();
        queue.admit(|_| true, &mut jobs);
        queue.interrupt(|id| id == 5);
        queue.admit(|_| true, &mut jobs);
        queue.admit(|id| id == 2, &mut jobs);
        assert_eq!(Vec::from_iter(jobs.iter().map(|it| it.id)), [1, 2, 5, 3]);
    }
}
