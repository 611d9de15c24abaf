//! Reports operations that continue in a later turn, for the simulator.

use super::{Engine, Lane};

/// Kinds of operations that a shard has begun and will continue in a later turn.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Suspended {
    /// Whether any connection is waiting on a full inter-shard queue.
    pub waits: bool,
    /// Whether any message has been delivered to only some of its local subscribers.
    pub deliveries: bool,
    /// Whether any batch from another shard is only partly delivered.
    pub batches: bool,
    /// The receivers of a client's message have not all been found yet.
    pub searches: bool,
    /// Subscriptions have ended and are still in the interest table.
    pub removals: bool,
    /// Interest changes have not been sent to the other shards yet.
    pub changes: bool,
    /// Forwarded messages or reports wait for room in a lane.
    pub records: bool,
}

impl Engine {
    /// Returns which kinds of operations continue in a later turn.
    pub fn suspended(&self) -> Suspended {
        let has_waiting = |lane| self.contended_lanes(lane).iter().next().is_some();
        Suspended {
            waits: Lane::ALL.into_iter().any(has_waiting),
            deliveries: !self.long_fanouts.is_empty(),
            batches: self.crossing.parked.iter().any(Option::is_some),
            searches: self.has_searches(),
            removals: !self.removals.is_empty(),
            changes: self.interest.pending_changes() > 0,
            records: !self.crossing.delayed.is_empty(),
        }
    }
}
