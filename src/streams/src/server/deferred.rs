//! Requests of the API that wait for a later step, because their account has used up this one.
//!
//! Parsing a request, checking the configuration of a stream and listing streams belong to no task,
//! so they cannot give way in the middle.

use std::collections::{BTreeMap, VecDeque};

use crate::services::Unparsed;

/// Work for one account in one step, in units of about 10 ns. Its last request may exceed this.
const WORK_PER_STEP: usize = 200_000;

/// Bytes of the waiting requests of one account.
const WAITING_BYTES_MAX: usize = 64 << 20;

#[derive(Default)]
struct Queue {
    /// Work in this step.
    work: usize,
    waiting: VecDeque<Unparsed>,
    bytes: usize,
}

fn weight((caller, level): &Unparsed) -> usize {
    caller.weight() + level.len()
}

/// The accounts that have caused work in this step, or whose requests wait.
#[derive(Default)]
pub(super) struct Deferred(BTreeMap<String, Queue>);

impl Deferred {
    pub(super) fn charge(&mut self, account: &str, work: usize) {
        if work > 0 {
            let queue = self.0.entry(account.to_owned()).or_default();
            queue.work = queue.work.saturating_add(work);
        }
    }

    /// Returns whether a new request of an account must wait.
    pub(super) fn must_wait(&self, account: &str) -> bool {
        let queue = self.0.get(account);
        queue.is_some_and(|queue| queue.work >= WORK_PER_STEP || !queue.waiting.is_empty())
    }

    /// Queues a request for a later step. Returns the request if too many wait already.
    pub(super) fn push(&mut self, account: &str, request: Unparsed) -> Option<Unparsed> {
        let queue = self.0.entry(account.to_owned()).or_default();
        if queue.bytes > WAITING_BYTES_MAX {
            return Some(request);
        }
        queue.bytes += weight(&request);
        queue.waiting.push_back(request);
        None
    }

    /// Gives each account a new budget, and returns those whose requests wait.
    pub(super) fn begin_step(&mut self) -> Vec<String> {
        self.0.retain(|_, queue| {
            queue.work = 0;
            !queue.waiting.is_empty()
        });
        self.0.keys().cloned().collect()
    }

    /// Returns the next request of an account whose budget is not spent.
    pub(super) fn pop(&mut self, account: &str) -> Option<Unparsed> {
        let queue = self.0.get_mut(account);
        let queue = queue.filter(|queue| queue.work < WORK_PER_STEP)?;
        let request = queue.waiting.pop_front()?;
        queue.bytes -= weight(&request);
        Some(request)
    }

    pub(super) fn has_requests(&self) -> bool {
        self.0.values().any(|queue| !queue.waiting.is_empty())
    }
}
