//! Records in which situations the options of the server changed, or its shards began to stop.

use gnatsd_core::engine::held::Suspended;

use crate::shared::Step;

/// Display name for each kind of step, indexed by [`kind`].
const STEPS: [&str; 11] = [
    "Loop", "Receive", "Send", "Room", "Ask", "Publish", "Wake", "News", "Take", "Config",
    "Recheck",
];

/// Returns the index of a step in [`STEPS`].
fn kind(step: Step) -> usize {
    match step {
        Step::Loop => 0,
        Step::Receive(_) => 1,
        Step::Send(_) => 2,
        Step::Room(..) => 3,
        Step::Ask(..) => 4,
        Step::Publish => 5,
        Step::Wake(_) => 6,
        Step::News => 7,
        Step::Take(..) => 8,
        Step::Config => 9,
        Step::Recheck => 10,
    }
}

/// Records what the shards were doing when a reload took effect or a shutdown began.
#[derive(Clone, Copy, Debug, Default)]
pub struct Coverage {
    /// For each kind of step, a bit set of the shards that were interrupted just before it.
    shards: [u8; STEPS.len()],
    /// Number of times a reload or shutdown found connections blocked on a full cross-shard queue.
    pub waits: u64,
    /// Number of times a reload or shutdown found a message only partly delivered.
    pub deliveries: u64,
    /// Number of times a reload or shutdown found a cross-shard batch only partly delivered.
    pub batches: u64,
}

impl Coverage {
    /// Records that `shard` was suspended before `step`.
    pub(crate) fn record_step(&mut self, shard: usize, step: Step) {
        self.shards[kind(step)] |= 1 << shard;
    }

    /// Records which operations a shard had in progress.
    pub(crate) fn record_suspended(&mut self, suspended: Suspended) {
        self.waits += u64::from(suspended.waits);
        self.deliveries += u64::from(suspended.deliveries);
        self.batches += u64::from(suspended.batches);
    }

    /// Merges in the coverage from another simulation.
    pub(crate) fn add(&mut self, other: &Coverage) {
        for (shards, others) in self.shards.iter_mut().zip(other.shards) {
            *shards |= others;
        }
        self.waits += other.waits;
        self.deliveries += other.deliveries;
        self.batches += other.batches;
    }

    /// Returns the kinds of steps that lack coverage. A kind is covered once each of the first
    /// `shards` shards has been suspended before such a step.
    pub fn missing_steps(&self, shards: u32) -> Vec<&'static str> {
        let all = (1 << shards) - 1;
        let steps = STEPS.into_iter().zip(self.shards);
        let missing = steps.filter(|(_, found)| found & all != all);
        missing.map(|(name, _)| name).collect()
    }
}
