//! The *traffic sample* records which publishers send to which subscribers. The placement of
//! connections on the shards is based on it.
//!
//! A delivery is *picked* whenever the shard has done a certain amount of work. The number of picks
//! of two connections is therefore proportional to their cost, for floods as well as for single
//! requests.

use std::mem;

use super::Flow;
use crate::rng::Rng;

/// Mean work between the first picks of a sample. This is about 10 small reads.
const INTERVAL_WORK_MIN: usize = 64 * 1024;
/// Most flows in a sample. Beyond that, it drops half of them and doubles its interval.
const FLOWS_MAX: usize = 512;
/// Number of picks from which a sample is worth looking at.
const PICKS_MIN: usize = 8;

/// Flows that a shard has picked since they were last taken.
#[derive(Debug)]
pub(crate) struct FlowSample {
    flows: Vec<Flow>,
    picks: usize,
    interval_work: usize,
    rng: Rng,
}

impl FlowSample {
    pub(crate) fn new(seed: u64) -> Self {
        FlowSample {
            flows: Vec::new(),
            picks: 0,
            interval_work: INTERVAL_WORK_MIN,
            rng: Rng::new(seed),
        }
    }

    #[inline]
    pub(crate) fn has_enough(&self) -> bool {
        self.picks >= PICKS_MIN
    }

    pub(crate) fn rng(&mut self) -> &mut Rng {
        &mut self.rng
    }

    /// Returns the work that one pick stands for.
    pub(crate) fn interval_work(&self) -> usize {
        self.interval_work
    }

    /// Returns the work until the next pick. It varies, so that the picks cannot follow a pattern
    /// of the traffic.
    pub(crate) fn next_gap(&mut self) -> usize {
        self.interval_work / 2 + self.rng.below(self.interval_work)
    }

    /// Adds the flows of one pick.
    ///
    /// # Cost
    /// Amortized constant time for each flow.
    pub(crate) fn add(&mut self, flows: impl Iterator<Item = Flow>) {
        self.picks += 1;
        self.flows.extend(flows);
        if self.flows.len() >= FLOWS_MAX {
            self.interval_work = self.interval_work.saturating_mul(2).min(usize::MAX / 8);
            self.flows.retain_mut(|flow| {
                flow.work = flow.work.saturating_mul(2);
                self.rng.below(2) == 0
            });
        }
    }

    /// Returns the flows, and begins a new sample.
    pub(crate) fn take(&mut self) -> Vec<Flow> {
        (self.picks, self.interval_work) = (0, INTERVAL_WORK_MIN);
        mem::take(&mut self.flows)
    }
}
