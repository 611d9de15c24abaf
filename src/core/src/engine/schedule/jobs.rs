//! The queue of all work that takes several turns.
//!
//! Jobs are served in rotation, and each step is charged, so that no job can spin. A job never
//! waits for a lane: it has got its room before it began.

use std::collections::VecDeque;

use super::Mode;
use crate::engine::refs::{ConnRef, Source};
use crate::interest::SearchId;

/// Work that continues in later turns.
#[derive(Debug)]
pub(crate) enum Job {
    /// Copies the held delivery with this number to its remaining receivers.
    Deliver(Source, u64),
    /// Finds the receivers of the next message of a source.
    Search(Source, SearchId),
    /// Resumes the publishers that wait until other deliveries or searches have ended.
    Admit,
    /// Removes the subscriptions of a connection that has ended.
    Remove(ConnRef),
    /// Checks this many subscriptions of a connection against its new permissions.
    Review(ConnRef, usize),
    /// Applies new options to the connections that were open before.
    Update,
    /// Lets a connection sit out this many turns, because it has exceeded its share.
    Repay(ConnRef, usize),
}

impl Job {
    /// Returns the source whose message this job is working on.
    pub(crate) fn source(&self) -> Option<Source> {
        match *self {
            Job::Deliver(source, _) | Job::Search(source, _) => Some(source),
            _ => None,
        }
    }

    /// Returns whether the job makes steps in `mode`.
    pub(crate) fn runs_in(&self, mode: Mode) -> bool {
        match mode {
            Mode::Serving | Mode::Stopping => true,
            Mode::Halted => matches!(self, Job::Deliver(..) | Job::Search(..) | Job::Admit),
            Mode::CatchingUp => matches!(self.source(), Some(Source::Lane(_))),
        }
    }
}

/// Result of a step of a job.
#[derive(Debug)]
pub(crate) enum Step {
    Done,
    /// The rest follows after the other jobs.
    Again(Job),
    /// The rest must not run before the next turn.
    NextTurn(Job),
}

/// Jobs of a shard.
#[derive(Debug, Default)]
pub(crate) struct Jobs {
    queue: VecDeque<Job>,
    /// Jobs that return to `queue` when the others have had their share of the turn.
    resting: Vec<Job>,
}

impl Jobs {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    pub(crate) fn push(&mut self, job: Job) {
        self.queue.push_back(job);
    }

    /// Queues what a step has left of its job.
    pub(crate) fn put_back(&mut self, step: Step) {
        match step {
            Step::Done => {}
            Step::Again(job) => self.queue.push_back(job),
            Step::NextTurn(job) => self.resting.push(job),
        }
    }

    /// Ends the jobs' share of a turn.
    pub(crate) fn end_turn(&mut self) {
        self.queue.extend(self.resting.drain(..));
        if self.queue.is_empty() {
            // A mass disconnect leaves a long queue.
            self.queue.shrink_to(64);
        }
    }

    /// Removes and returns the first job that `is_wanted` accepts.
    ///
    /// # Cost
    /// Linear in the number of jobs before it. Only reloads and halts skip any.
    pub(crate) fn take(&mut self, is_wanted: impl Fn(&Job) -> bool) -> Option<Job> {
        let at = self.queue.iter().position(is_wanted)?;
        self.queue.remove(at)
    }

    /// Returns whether `is_wanted` accepts any job.
    ///
    /// # Cost
    /// Like [`take`](Self::take).
    pub(crate) fn has(&self, is_wanted: impl Fn(&Job) -> bool) -> bool {
        self.queue.iter().any(is_wanted)
    }

    /// Returns all jobs, for tests and the simulator.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Job> {
        self.queue.iter()
    }
}
