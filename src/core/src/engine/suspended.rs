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
}

impl Engine {
    /// Returns which kinds of operations continue in a later turn.
    pub fn suspended(&self) -> Suspended {
        let has_waiting = |lane| self.contended_lanes(lane).iter().next().is_some();
        Suspended {
            waits: Lane::ALL.into_iter().any(has_waiting),
            deliveries: !self.long_fanouts.is_empty(),
            batches: self.crossing.parked.iter().any(Option::is_some),
        }
    }
}
