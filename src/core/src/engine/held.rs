//! Reports the memory that a shard holds, by owner, for the simulator.

use super::connection::Connection;
use super::{Engine, Limits};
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

impl Engine {
    /// Returns the limits that currently apply on this shard.
    pub fn current_limits(&self) -> &Limits {
        &self.config.limits
    }

    /// Returns the memory of the shard by owner.
    pub fn held(&self) -> Held {
        let parked = self.crossing.parked.iter().flatten();
        let parked: usize = parked.map(|batch| batch.content.memory_bytes()).sum();
        Held {
            output: self.pool.lent_bytes(),
            input: self.input.held_bytes(),
            permits: self.memory.permits.bytes(),
            delayed: self.crossing.delayed.bytes(),
            batches: self.crossing.batch_bytes() + parked + self.inbound.memory_bytes(),
            closed: self.closed.bytes(),
            connections: self.stats.connections as usize * size_of::<Connection>(),
        }
    }

    /// Calls `visit` with the memory of each connection, including those that are being closed.
    pub fn visit_held(&self, mut visit: impl FnMut(ConnHeld)) {
        for key in self.connections.keys_from(0) {
            if let Some(connection) = self.connections.find(key) {
                visit(ConnHeld {
                    key,
                    pending: connection.outbox.pending_bytes(),
                    output: connection.outbox.memory_bytes(),
                    unhandled: connection.input.len(),
                    input: connection.input.capacity(),
                    subscriptions: connection.subs.memory_bytes(),
                    permits: connection.rights.as_ref().map_or(0, |r| r.permit_bytes()),
                });
            }
        }
    }

    /// Returns the memory of the interest table. Visits all subscriptions.
    pub fn interest_memory(&self) -> InterestMemory {
        self.interest.memory()
    }

    /// Returns the memory of the match results and queue group lists of long deliveries, in bytes.
    /// A result that several deliveries share counts once. The cache may count it, too.
    pub fn delivery_bytes(&self) -> usize {
        let mut lists = 0;
        let mut results = std::collections::BTreeMap::new();
        for steps in self.long_fanouts.deliveries() {
            lists += (steps.groups.capacity() + steps.unserved.capacity()) * size_of::<u64>();
            let set = steps.receivers.set();
            results.insert(std::ptr::from_ref(set), set.bytes());
        }
        lists + results.values().sum::<usize>()
    }

    /// Returns the peak of the output since the last call.
    pub fn take_output_peak(&mut self) -> OutputPeak {
        std::mem::take(&mut self.memory.peak)
    }

    /// Records the output of the shard before a connection is closed as a slow consumer.
    pub(super) fn record_output_peak(&mut self, key: ConnKey) {
        if let Some(connection) = self.connections.find(key) {
            let peak = &mut self.memory.peak;
            peak.pending = peak.pending.max(connection.outbox.pending_bytes());
            peak.output = peak.output.max(self.pool.lent_bytes());
        }
    }
}
