//! Limits the memory of all clients together (`max_client_memory`), and frees spare memory.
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

use super::{Connection, Connections, Farewell};
use crate::client::CloseReason;
use crate::engine::context::Context;
use crate::engine::schedule::Share;
use crate::engine::{Edge, Level};
use crate::interest::{ConnKey, Interest};
use crate::meter::RECEIVER_WORK;
use crate::time::Time;

/// Smallest change of a shard's memory that is reported to the other shards, in bytes.
const REPORT_STEP_BYTES: usize = 1024 * 1024;
/// Time between two checks for unused buffers, and of the sum while a shard exceeds its share.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Number of removed subscriptions that count as much freed memory. Each uses about 200 bytes, so
/// at most 13 MiB stay unreported. After a million removals, the allocator is called 15 times for
/// at most 6 ms each.
const REMOVED_SUBSCRIPTIONS_MIN: usize = 65_536;
/// Number of freed bytes of outboxes that count as much.
const FREED_BYTES_MIN: usize = 8 * 1024 * 1024;
/// Replaces [`FREED_BYTES_MIN`] once the shard has freed all of its spare buffers.
const IDLE_FREED_BYTES_MIN: usize = 128 * 1024;
/// Number of closed connections that count as much. Each uses 1 to 2 KiB, including its socket.
const CLOSED_CONNECTIONS_MIN: u64 = 128;

/// Watches the memory of the connections of a shard.
#[derive(Debug)]
pub(crate) struct Memory {
    shards: usize,
    /// Memory that was last reported to the other shards, in bytes.
    reported: usize,
    /// When to check the sum of all shards again.
    check_at: Time,
    /// When to check for unused spare buffers.
    trim_at: Time,
    /// Highest number of open connections since the last large drop.
    connections_peak: u64,
}

impl Connection {
    /// Returns the memory of the reply permits in bytes, without the subjects that connections
    /// share.
    pub(crate) fn permit_bytes(&self) -> usize {
        self.rights
            .as_ref()
            .map_or(0, |rights| rights.permit_bytes())
    }

    /// Returns the memory that the login has left behind, in bytes. That of a closed connection
    /// does not count, because it is being removed.
    pub(super) fn login_bytes(&self) -> usize {
        let user = self.user().filter(|_| self.is_open());
        user.map_or(0, |it| it.login_bytes())
    }

    /// Returns the memory that is freed when the connection is closed, in bytes.
    fn memory_bytes(&self) -> usize {
        let subjects = self.rights.as_ref().map_or(0, |r| r.reply_subject_bytes());
        let buffers = self.outbox.pending_bytes() + self.input.capacity();
        buffers + self.subs.memory_bytes() + self.permit_bytes() + subjects + self.login_bytes()
    }
}

impl Connections {
    /// Returns the memory of data to write, unhandled input, subscriptions, reply permits and
    /// logins, in bytes. Subscriptions of closed connections do not count, because they are being
    /// removed.
    #[inline]
    pub(crate) fn memory_bytes(&self, interest: &Interest) -> usize {
        let buffers = self.output.lent_bytes() + self.input.held_bytes();
        buffers + interest.charged_bytes() + self.permit_bytes() + self.login_bytes
    }

    /// Returns the memory of all reply permits with their subjects, in bytes.
    #[inline]
    pub(crate) fn permit_bytes(&self) -> usize {
        self.permits.bytes()
    }

    /// Closes the connections that use the most memory, until `excess` bytes are freed or the share
    /// of the turn is used up.
    ///
    /// Connections whose layers hold memory before their login come first. A few bytes make a layer
    /// allocate much, and that must not cost a known client its connection.
    fn close_largest(
        &mut self,
        cx: &mut Context,
        interest: &mut Interest,
        edge: &impl Edge,
        excess: usize,
    ) {
        // Links have limits of their own, and no client is closed for their backlog.
        let links = self.iter_from(0).filter(|c| c.is_link());
        let of_links = links.map(|c| c.outbox.memory_bytes() + c.input.capacity());
        let excess = excess.saturating_sub(of_links.sum());
        let sizes = self.iter_from(0).filter(|c| !c.is_link()).map(|c| {
            let (key, layers) = (c.id.key(), edge.layer_bytes(c.id.key()));
            (layers > 0 && !c.has_login(), c.memory_bytes() + layers, key)
        });
        let mut sizes: Vec<(bool, usize, ConnKey)> = sizes.filter(|it| it.1 > 0).collect();
        cx.quota.charge(self.table.slots.len() * RECEIVER_WORK);
        sizes.sort_unstable_by(|a, b| b.cmp(a));
        cx.quota.begin(Share::Memory);
        // The memory of layers is freed only later in the turn, with the sockets.
        let (before, mut freed_layers) = (self.memory_bytes(interest), 0);
        for (_, bytes, key) in sizes {
            let left = self.memory_bytes(interest);
            if left + excess <= before + freed_layers || cx.quota.left() == 0 {
                return;
            }
            freed_layers += edge.layer_bytes(key);
            if self[key].is_open() && !self[key].is_internal() {
                cx.stats.closed_for_memory += 1;
                let max = cx.config.limits.client_memory_max;
                let text = format_args!(
                    "Clients use more memory than max_client_memory ({max} bytes). This one uses \
                     the most: {bytes} bytes"
                );
                cx.log.add(Level::Error, &self[key].peer, text);
            }
            self.end(cx, key, CloseReason::MemoryExceeded, Farewell::AtOnce);
            interest.waive_charge(&mut self[key].subs);
        }
    }

    /// Records the output of the shard before a connection is closed as a slow consumer.
    #[cfg(debug_assertions)]
    pub(super) fn record_output_peak(&mut self, key: ConnKey) {
        let (pending, output) = self.output_peak;
        let own = self[key].outbox.pending_bytes();
        self.output_peak = (pending.max(own), output.max(self.output.lent_bytes()));
    }

    /// Returns the most pending data of one connection, and the most memory of all outboxes, that
    /// were recorded since the last call. Only a debug build records them.
    pub(crate) fn take_output_peak(&mut self) -> (usize, usize) {
        cfg_select! {
            debug_assertions => std::mem::take(&mut self.output_peak),
            _ => (0, 0),
        }
    }
}

impl Memory {
    pub(crate) fn new(shards: u16) -> Self {
        Memory {
            shards: shards.into(),
            reported: 0,
            check_at: Time::NEVER,
            trim_at: Time::NEVER,
            connections_peak: 0,
        }
    }

    /// Returns when the next check is due, or [`Time::NEVER`].
    #[inline]
    pub(crate) fn next_check(&self) -> Time {
        self.check_at.min(self.trim_at)
    }

    /// Closes clients if the limit of the server is exceeded. Call this once in each turn.
    #[inline]
    pub(crate) fn limit(
        &mut self,
        cx: &mut Context,
        connections: &mut Connections,
        interest: &mut Interest,
        edge: &mut impl Edge,
    ) {
        let (used, max) = (
            connections.memory_bytes(interest) + edge.layer_bytes_total(),
            cx.config.limits.client_memory_max,
        );
        let is_above_share = used.saturating_mul(self.shards) > max;
        self.check_at = Time::NEVER;
        if is_above_share | (used.abs_diff(self.reported) >= REPORT_STEP_BYTES) {
            let total = edge.report_client_memory(used);
            self.reported = used;
            if is_above_share {
                self.check_at = cx.now + CHECK_INTERVAL;
            }
            if is_above_share && total > max {
                let excess = (total - max).min(used - max / self.shards);
                connections.close_largest(cx, interest, edge, excess);
            }
        }
    }

    /// Frees spare buffers that were not used for a while, and a part of the very large ones.
    /// Returns whether the next turn has more to free.
    #[inline]
    pub(crate) fn trim(&mut self, now: Time, connections: &mut Connections) -> bool {
        let (pool, input) = (connections.output.pool(), &mut connections.input);
        if self.trim_at <= now {
            input.trim();
            let has_more = pool.trim() || input.has_spare();
            self.trim_at = if has_more {
                now + CHECK_INTERVAL
            } else {
                Time::NEVER
            };
        } else if self.trim_at == Time::NEVER && (pool.has_spares() || input.has_spare()) {
            self.trim_at = now + CHECK_INTERVAL;
        }
        pool.free_retired()
    }

    /// Returns whether much memory has been freed in small blocks since this last returned `true`.
    /// `open` is the number of open connections.
    #[inline]
    pub(crate) fn has_freed_much(
        &mut self,
        connections: &mut Connections,
        interest: &mut Interest,
        open: u64,
    ) -> bool {
        let lost = self.connections_peak.saturating_sub(open);
        let has_lost = lost >= CLOSED_CONNECTIONS_MIN.max(self.connections_peak / 4);
        if has_lost || open > self.connections_peak {
            self.connections_peak = open;
        }
        let bytes_min = match self.trim_at {
            Time::NEVER => IDLE_FREED_BYTES_MIN,
            _ => FREED_BYTES_MIN,
        };
        let has_freed = connections.output.pool().has_freed(bytes_min);
        interest.has_shrunk(REMOVED_SUBSCRIPTIONS_MIN) | has_freed | has_lost
    }
}
