//! Reports the memory that a shard holds and the work that it has suspended, for the simulator.

use crate::engine::connections::Connection;
use crate::engine::parts::Parts;
use crate::engine::schedule::Job;
use crate::engine::{Engine, Limits};
use crate::interest::{ConnKey, InterestMemory};

/// Memory that a shard holds between two turns, in bytes. The interest table is reported by
/// [`Engine::interest_memory`]. Spare buffers of outboxes and of input are not included.
#[derive(Clone, Copy, Debug, Default)]
pub struct Held {
    /// Chunks in the outboxes of all connections.
    pub output: usize,
    /// Unhandled input of all connections, and the operations of long deliveries.
    pub input: usize,
    /// Reply permits of all connections, with their subjects.
    pub permits: usize,
    /// Records that wait for room in a lane.
    pub delayed: usize,
    /// Buffers of batches that are collected for other shards or were received from them.
    pub batches: usize,
    /// List of closed connections.
    pub closed: usize,
    /// State of the open connections, without their buffers.
    pub connections: usize,
}

/// Memory that a shard holds for one connection, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct ConnHeld {
    /// Key of the connection on its shard.
    pub key: ConnKey,
    /// Data that waits to be written.
    pub pending: usize,
    /// Chunks that contain the pending data.
    pub output: usize,
    /// Data that was received and has not been handled.
    pub unhandled: usize,
    /// Buffer that contains the unhandled data.
    pub input: usize,
    /// Memory that the connection is charged for its subscriptions.
    pub subscriptions: usize,
    /// Tables of the reply permits, without the subjects that connections share.
    pub permits: usize,
}

/// Largest amounts of output just before slow consumers were closed, in bytes. This memory is free
/// again at the end of the turn, so [`Held`] does not show it.
#[derive(Clone, Copy, Debug, Default)]
pub struct OutputPeak {
    /// Pending data of a single connection.
    pub pending: usize,
    /// Chunks in the outboxes of all connections.
    pub output: usize,
}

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
    /// Returns the limits that currently apply on this shard.
    pub fn current_limits(&self) -> &Limits {
        &self.parts.cx.config.limits
    }

    /// Returns which kinds of operations continue in a later turn.
    pub fn suspended(&self) -> Suspended {
        let Parts {
            cx,
            interest,
            peers,
            ..
        } = &self.parts;
        Suspended {
            waits: peers.tickets() > 0,
            deliveries: self.deliveries.has_held(),
            batches: peers.others().iter().any(|from| peers.is_parked(from)),
            searches: cx.jobs.iter().any(|job| matches!(job, Job::Search(..))),
            removals: cx.jobs.iter().any(|job| matches!(job, Job::Remove(_))),
            changes: interest.pending_changes() > 0,
            records: peers.has_delayed(),
        }
    }

    /// Returns the memory of the shard by owner.
    pub fn held(&self) -> Held {
        let Parts {
            cx,
            connections,
            peers,
            ..
        } = &self.parts;
        Held {
            output: connections.output().lent_bytes(),
            input: connections.input().held_bytes(),
            permits: connections.permit_bytes(),
            delayed: peers.delayed_bytes(),
            batches: peers.batch_bytes(),
            closed: self.closed.bytes(),
            connections: cx.stats.connections as usize * size_of::<Connection>(),
        }
    }

    /// Calls `visit` with the memory of each connection, including those that are being closed.
    pub fn visit_held(&self, mut visit: impl FnMut(ConnHeld)) {
        for connection in self.parts.connections.iter_from(0) {
            visit(ConnHeld {
                key: connection.id().key(),
                pending: connection.outbox.pending_bytes(),
                output: connection.outbox.memory_bytes(),
                unhandled: connection.input.len(),
                input: connection.input.capacity(),
                subscriptions: connection.subs.memory_bytes(),
                permits: connection.permit_bytes(),
            });
        }
    }

    /// Returns the memory of the interest table. Visits all subscriptions.
    pub fn interest_memory(&self) -> InterestMemory {
        self.parts.interest.memory()
    }

    /// Returns the memory of the match results and queue group lists of held deliveries, in bytes.
    /// The cache may count a result, too.
    pub fn delivery_bytes(&self) -> usize {
        self.deliveries.receiver_bytes()
    }

    /// Returns the peak of the output since the last call.
    pub fn take_output_peak(&mut self) -> OutputPeak {
        let (pending, output) = self.parts.connections.take_output_peak();
        OutputPeak { pending, output }
    }
}
