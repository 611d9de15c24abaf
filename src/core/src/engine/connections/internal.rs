//! *Internal clients*, through which the server itself publishes and subscribes. They are the
//! engine's side of [links](crate::link). In the engine, *link* alone means one of the streams.
//!
//! An internal client receives messages like any connection. Unlike others, it is logged in from
//! the start, has no PINGs, limits or traces, and monitoring does not count it. If it reads too
//! slowly, it loses the messages beyond its limit and stays open. The publishers of a link are
//! slowed down long before that, even if it does not read at all, and get the status 429 beyond it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;

use super::slow_subjects::SlowSubjects;
use super::{Connection, Connections, Farewell, Role};
use crate::accounts::Account;
use crate::client::CloseReason;
use crate::engine::context::Context;
use crate::engine::snapshot::{ShardStats, Traffic};
use crate::engine::{Limits, NewConnection};
use crate::interest::{ConnKey, Interest};
use crate::proto::ParseLimits;

/// Limits for the operations of an internal client, which it never reaches.
pub(crate) const INTERNAL_LIMITS: ParseLimits = ParseLimits {
    control_line_bytes_max: i32::MAX as usize,
    payload_bytes_max: -1,
    headers: true,
    schedules: true,
    checks_totals: false,
};

/// The internal clients of a shard.
#[derive(Debug, Default)]
pub(super) struct InternalClients {
    open: BTreeSet<ConnKey>,
    /// Number of internal clients so far.
    count: u64,
    /// What the ones that have ended had added to the counters of the shard.
    ended: Traffic,
    /// The slow subjects of the links that have any.
    pub(super) slow_subjects: BTreeMap<ConnKey, SlowSubjects>,
}

impl InternalClients {
    /// Keeps the counters of an internal client that ends.
    pub(super) fn end(&mut self, connection: &Connection) {
        self.open.remove(&connection.id.key());
        self.slow_subjects.remove(&connection.id.key());
        self.ended += connection.traffic;
    }
}

/// Returns the most pending bytes of another server that reads. Messages are on their way when its
/// publishers are held, and those from other servers never wait.
fn server_bytes_max(limits: &Limits) -> usize {
    limits
        .pending_bytes_max
        .saturating_add(limits.link_bytes_max / 4)
}

impl Connection {
    /// Returns whether this is an internal client.
    #[inline]
    pub(crate) fn is_internal(&self) -> bool {
        !matches!(self.peer.role, Role::Accepted | Role::Dialled)
    }

    /// Returns whether this is an internal client of the streams.
    #[inline]
    pub(crate) fn is_link(&self) -> bool {
        matches!(self.peer.role, Role::Link(_))
    }

    /// Returns whether the pending data exceeds its limit, which `max_pending` does not lower for a
    /// link.
    #[inline]
    pub(crate) fn is_full(&self, cx: &Context) -> bool {
        let limits = &cx.config.limits;
        let bytes_max = if self.is_link() {
            limits.link_bytes_max
        } else if self.is_server() && self.is_reading(cx.now) {
            server_bytes_max(limits)
        } else {
            0
        };
        self.outbox.pending_bytes() > bytes_max.max(limits.pending_bytes_max)
    }

    /// Works like [`is_full`](Self::is_full) for other lines than messages. A leaf or gateway
    /// connection that is full of messages must still take interest and PINGs.
    #[cold]
    pub(super) fn takes_no_lines(&self, cx: &Context) -> bool {
        let limits = &cx.config.limits;
        match self.peer.is_remote() {
            true => {
                self.outbox.pending_bytes()
                    > server_bytes_max(limits).saturating_add(limits.pending_bytes_max)
            }
            false => self.is_full(cx),
        }
    }

    /// Returns whether this is the connection of an application, which monitoring lists.
    #[inline]
    pub(crate) fn is_client(&self) -> bool {
        self.peer.kind.has_clients() && !self.is_internal()
    }

    /// Applies the imports of `account` to an internal client. Those of the system account never
    /// apply, because an imported stream could bring a forged `Nats-Request-Info`.
    fn use_imports(&mut self, cx: &Context, account: &Arc<Account>) {
        let is_system = cx
            .config
            .accounts
            .system()
            .is_some_and(|it| it.id() == account.id());
        self.home = (!is_system).then(|| Arc::clone(account));
        self.is_translated = !is_system && account.translates();
    }
}

impl Connections {
    /// Adds an internal client in `account`.
    pub(crate) fn insert_internal(
        &mut self,
        cx: &Context,
        key: ConnKey,
        account: &Arc<Account>,
        role: Role,
    ) {
        // These ids are never those of clients, and tell the subscriptions of two apart.
        let cid = u64::MAX - self.internal.count;
        let accepted = NewConnection::new(cid, Ipv4Addr::LOCALHOST.into(), 0);
        let mut connection = Connection::new(cx, key, &accepted);
        (connection.peer.role, connection.account) = (role, account.id());
        (connection.is_traced, connection.is_watched) = (false, false);
        connection.use_imports(cx, account);
        let (is_link, client) = (connection.is_link(), &mut connection.client);
        (client.is_connected, client.headers, client.verbose) = (true, true, false);
        (client.echo, client.no_responders) = (is_link, is_link);
        // Pedantic mode disables the fast path, which does not check the kind of the publisher.
        client.pedantic = !is_link;

        self.internal.count += 1;
        self.internal.open.insert(key);
        self.store(cx, connection);
    }

    /// Applies the current imports to an internal client, or closes it if its account is gone.
    pub(super) fn update_internal(
        &mut self,
        cx: &mut Context,
        interest: &mut Interest,
        key: ConnKey,
    ) {
        let connection = self.table.at(key);
        let Some(account) = cx.config.accounts.get(connection.account) else {
            return self.end(
                cx,
                key,
                CloseReason::AuthenticationFailure,
                Farewell::AtOnce,
            );
        };
        let old = connection.home.take();
        connection.use_imports(cx, account);
        if old.is_some_and(|old| old.streams() != connection.streams()) {
            self.review(cx, interest, key);
        }
    }

    /// Returns the links that wait for a write in the next turn.
    pub(crate) fn queued_links(&self) -> impl Iterator<Item = ConnKey> {
        let queued = self.output.queued().filter_map(|conn| self.find(conn));
        queued.filter(|c| c.is_link()).map(|c| c.id.key())
    }

    /// Subtracts the traffic of the internal clients from the message and byte counters in `stats`.
    ///
    /// # Cost
    /// Visits all internal clients. Only monitoring causes this call.
    pub(crate) fn hide_internal_traffic(&self, stats: &mut ShardStats) {
        let mut uncounted = self.internal.ended;
        for &key in &self.internal.open {
            uncounted += self[key].traffic;
        }
        stats.in_msgs = stats.in_msgs.saturating_sub(uncounted.in_msgs);
        stats.in_bytes = stats.in_bytes.saturating_sub(uncounted.in_bytes);
        stats.out_msgs = stats.out_msgs.saturating_sub(uncounted.out_msgs);
        stats.out_bytes = stats.out_bytes.saturating_sub(uncounted.out_bytes);
    }
}
