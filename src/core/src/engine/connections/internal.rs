//! The *internal client*, through which the server takes part in the system account.
//!
//! The internal client receives messages like any connection. Unlike others, it is logged in from
//! the start, has no PINGs, limits or traces, and monitoring does not count it. If it reads too
//! slowly, it loses the messages beyond `max_pending` and stays open.

use std::net::Ipv4Addr;

use super::{Connection, Connections};
use crate::engine::NewConnection;
use crate::engine::context::Context;
use crate::engine::refs::ConnRef;
use crate::engine::snapshot::{ShardStats, Traffic};
use crate::interest::{AccountId, ConnKey};
use crate::proto::ParseLimits;

/// Limits for the operations of the internal client, which it never reaches.
pub(crate) const INTERNAL_LIMITS: ParseLimits = ParseLimits {
    control_line_bytes_max: i32::MAX as usize,
    payload_bytes_max: -1,
    headers: true,
};

/// The internal clients of a shard. There is another one only after the first has been closed.
#[derive(Debug, Default)]
pub(super) struct InternalClients {
    newest: Option<ConnRef>,
    /// Number of internal clients so far.
    count: u64,
    /// What the ones that have ended had added to the counters of the shard.
    ended: Uncounted,
}

/// Part of the counters of a shard that belongs to internal clients.
#[derive(Clone, Copy, Debug, Default)]
struct Uncounted {
    traffic: Traffic,
    inserts: u64,
}

impl Uncounted {
    fn with(mut self, connection: &Connection) -> Self {
        self.traffic += connection.traffic;
        self.inserts += connection.subs.len() as u64;
        self
    }
}

impl InternalClients {
    /// Keeps the counters of an internal client that ends.
    pub(super) fn end(&mut self, connection: &Connection) {
        self.ended = self.ended.with(connection);
    }
}

impl Connection {
    /// Returns whether this is the internal client.
    #[inline]
    pub(crate) fn is_internal(&self) -> bool {
        self.peer.is_internal
    }

    /// Returns whether this is the connection of an application, which monitoring lists.
    #[inline]
    pub(crate) fn is_client(&self) -> bool {
        self.peer.kind.has_clients() && !self.peer.is_internal
    }
}

impl Connections {
    /// Adds an internal client in `account`.
    pub(crate) fn insert_internal(&mut self, cx: &Context, key: ConnKey, account: AccountId) {
        // These ids are never those of clients, and tell the subscriptions of two apart.
        let cid = u64::MAX - self.internal.count;
        let accepted = NewConnection::new(cid, Ipv4Addr::LOCALHOST.into(), 0);
        let mut connection = Connection::new(cx, key, &accepted);
        (connection.peer.is_internal, connection.account) = (true, account);
        (connection.is_traced, connection.is_watched) = (false, false);
        connection.is_translated = false;
        let client = &mut connection.client;
        (client.is_connected, client.headers) = (true, true);
        (client.verbose, client.echo) = (false, false);
        // Pedantic mode disables the fast path, which does not check the kind of the publisher.
        client.pedantic = true;
        self.internal.count += 1;
        self.internal.newest = Some(connection.id);
        self.store(connection);
    }

    /// Returns how many subscriptions the internal clients have added, and how many they still
    /// have.
    pub(crate) fn internal_subscriptions(&self) -> (u64, u64) {
        let newest = self.internal.newest.and_then(|conn| self.find(conn));
        let held = newest.map_or(0, |connection| connection.subs.len() as u64);
        (self.uncounted().inserts, held)
    }

    /// Subtracts the traffic of the internal clients from the message and byte counters in `stats`.
    pub(crate) fn hide_internal_traffic(&self, stats: &mut ShardStats) {
        let uncounted = self.uncounted().traffic;
        stats.in_msgs = stats.in_msgs.saturating_sub(uncounted.in_msgs);
        stats.in_bytes = stats.in_bytes.saturating_sub(uncounted.in_bytes);
        stats.out_msgs = stats.out_msgs.saturating_sub(uncounted.out_msgs);
        stats.out_bytes = stats.out_bytes.saturating_sub(uncounted.out_bytes);
    }

    fn uncounted(&self) -> Uncounted {
        let newest = self.internal.newest.and_then(|conn| self.find(conn));
        match newest.filter(|connection| connection.is_open()) {
            Some(connection) => self.internal.ended.with(connection),
            None => self.internal.ended,
        }
    }
}
