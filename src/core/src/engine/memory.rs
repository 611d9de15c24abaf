//! Limit of the memory that all clients of the server use together (`max_client_memory`).
//!
//! The other limits apply to each client. Many clients together could therefore still use all
//! memory of the machine, and the system would end the server. Each shard counts the memory that it
//! holds for its clients, and reports it to the others. If the sum exceeds the limit, the clients
//! with the most memory are closed.
//!
//! Only shards that use more than an equal share of the limit close clients. There is always such a
//! shard if the sum exceeds the limit. A shard may use more than its share as long as the others
//! need less.

use std::time::Duration;

use super::connection::{Connection, ConnectionState};
use super::log::Level;
use super::{Edge, Engine};
use crate::client::CloseReason;
use crate::interest::ConnKey;
use crate::meter::RECEIVER_WORK;
use crate::permissions::PermitMemory;
use crate::time::Time;

/// Minimum change in a shard's client memory usage that is reported to the other shards, in bytes.
const REPORT_STEP_BYTES: usize = 1024 * 1024;
/// Interval at which a shard that exceeds its share of client memory rechecks the server-wide
/// total, even when idle.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// State for enforcing the server-wide client memory limit.
#[derive(Debug, Default)]
pub(super) struct MemoryCheck {
    /// Memory usage last reported to the other shards, in bytes.
    reported: usize,
    /// When to recheck server-wide client memory usage. `None` if this shard is within its share of
    /// the limit.
    pub(super) next: Option<Time>,
    /// Memory used by reply permissions across all connections.
    pub(super) permits: PermitMemory,
    /// Peak of the output within a turn, for the simulator.
    #[cfg(feature = "mutants")]
    pub(super) peak: super::held::OutputPeak,
}

impl Connection {
    /// Returns the memory that is freed when the connection is closed, in bytes.
    fn memory_bytes(&self) -> usize {
        let permits = self
            .rights
            .as_ref()
            .map_or(0, |r| r.permit_bytes() + r.reply_subject_bytes());
        let buffers = self.outbox.pending_bytes() + self.input.capacity();
        buffers + self.subs.memory_bytes() + permits
    }
}

impl Engine {
    /// Returns the memory that this shard holds for its connections, in bytes: data to write,
    /// unhandled input, subscriptions, and reply permits. Subscriptions of closed connections do
    /// not count, because they are already being removed.
    #[inline]
    pub(super) fn client_memory(&self) -> usize {
        let buffers = self.pool.lent_bytes() + self.input.held_bytes();
        buffers + self.interest.charged_bytes() + self.memory.permits.bytes()
    }

    /// Disconnects clients if the server-wide client memory limit is exceeded. Call this once per
    /// turn.
    #[inline]
    pub(super) fn limit_memory(&mut self, edge: &mut impl Edge) {
        let used = self.client_memory();
        let shards = self.peer_hints.len();
        let is_above_share = used.saturating_mul(shards) > self.config.limits.client_memory_max;
        if is_above_share | (used.abs_diff(self.memory.reported) >= REPORT_STEP_BYTES) {
            self.check_memory(edge, used, is_above_share);
        } else {
            self.memory.next = None;
        }
    }

    #[cold]
    fn check_memory(&mut self, edge: &mut impl Edge, used: usize, is_above_share: bool) {
        let total = edge.report_client_memory(used);
        self.memory.reported = used;
        let max = self.config.limits.client_memory_max;
        self.memory.next = is_above_share.then(|| self.now + CHECK_INTERVAL);
        if is_above_share && total > max {
            let share = max / self.peer_hints.len();
            self.close_largest(edge, (total - max).min(used - share));
        }
    }

    /// Closes the connections that use the most memory, until `excess` bytes are freed or the work
    /// limit is reached.
    fn close_largest(&mut self, edge: &mut impl Edge, excess: usize) {
        let keys = self.connections.keys_from(0);
        let connections = keys.filter_map(|key| Some((self.connections.find(key)?, key)));
        let sizes = connections.map(|(connection, key)| (connection.memory_bytes(), key));
        let mut sizes: Vec<(usize, ConnKey)> = sizes.filter(|&(bytes, _)| bytes > 0).collect();
        self.budget
            .charge(self.connections.len_max() * RECEIVER_WORK);
        sizes.sort_unstable_by(|a, b| b.cmp(a));
        let work_max = self.budget.spent() + self.budget.total();
        let target = self.client_memory().saturating_sub(excess);
        for (bytes, key) in sizes {
            if self.client_memory() <= target || self.budget.spent() >= work_max {
                return;
            }
            self.close_for_memory(edge, key, bytes);
        }
    }

    fn close_for_memory(&mut self, edge: &mut impl Edge, key: ConnKey, bytes: usize) {
        let Some(connection) = self.connections.find(key) else {
            return;
        };
        if connection.state == ConnectionState::Open {
            self.stats.closed_for_memory += 1;
            let max = self.config.limits.client_memory_max;
            let text = format_args!(
                "Clients use more memory than max_client_memory ({max} bytes). This one uses the \
                 most: {bytes} bytes"
            );
            self.log.add(Level::Error, &connection.peer, text);
        }
        self.end_at_once(edge, key, CloseReason::MemoryExceeded);
    }

    /// Verifies the counters that make up [`Self::client_memory`].
    ///
    /// # Panics
    /// If a counter does not match actual usage.
    pub(super) fn check_memory_counts(&self) {
        let keys = self.connections.keys_from(0);
        let connections = keys.filter_map(|key| self.connections.find(key));
        let (mut chunks, mut subscriptions) = (0, 0);
        for connection in connections {
            chunks += connection.outbox.memory_bytes();
            subscriptions += connection.subs.memory_bytes();
        }
        assert_eq!(
            (chunks, subscriptions),
            (self.pool.lent_bytes(), self.interest.charged_bytes()),
            "memory of pending data and of subscriptions"
        );
    }
}
