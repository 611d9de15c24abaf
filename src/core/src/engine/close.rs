//! Closes connections.
//!
//! A connection that ends no longer counts as open and receives no more messages. Its subscriptions
//! are removed over several turns. Its pending data is still written, and its socket stays open for
//! a while so that the data arrives.

use std::ops::RangeInclusive;
use std::time::Duration;

use super::amounts::{CLOSE_WORK, END_WORK};
use super::connection::ConnectionState;
use super::log::Level;
use super::snapshot::ConnSnapshot;
use super::{Edge, Engine, NewConnection, STOP_MAX};
use crate::client::CloseReason;
use crate::client::outbox::MESSAGE_BUFFER_BYTES_MAX;
use crate::interest::ConnKey;
use crate::proto::{ProtocolError, encode};
use crate::time::Time;

/// How long to keep draining input after a connection has ended. Closing a socket with unread input
/// could make the peer lose the last data sent to it.
pub(super) const LINGER_MAX: Duration = Duration::from_secs(1);

impl Engine {
    /// Records a connection that failed before it was opened, for example in its TLS handshake.
    pub fn record_failed_connection(
        &mut self,
        accepted: &NewConnection,
        reason: CloseReason,
        start: Time,
        now: Time,
    ) {
        self.stats.connections_total += 1;
        let entry = ConnSnapshot::new(accepted.cid, accepted.ip, accepted.port, start);
        self.closed.push(ConnSnapshot {
            stop: Some((now, reason)),
            ..entry
        });
    }

    /// Returns the ids of all open client connections, in no particular order.
    ///
    /// # Cost
    /// Visits all connections in one turn. Only an operator can cause this call.
    pub fn client_ids(&self) -> Vec<u64> {
        let keys = self.connections.keys_from(0);
        let clients = keys.filter_map(|key| self.connections.find(key));
        let open = clients.filter(|c| c.is_open() && !c.peer.is_route());
        open.map(|c| c.peer.cid).collect()
    }

    /// Closes the given client connections because the server is over its connection limit.
    ///
    /// # Cost
    /// Visits all connections in one turn. Only an operator can cause this call.
    pub fn close_surplus(&mut self, edge: &mut impl Edge, ids: RangeInclusive<u64>, now: Time) {
        self.now = now;
        let keys: Vec<ConnKey> = self.connections.keys_from(0).collect();
        for key in keys {
            let connection = self.connections.find(key).filter(|c| c.is_open());
            if connection.is_some_and(|c| !c.peer.is_route() && ids.contains(&c.peer.cid)) {
                self.refuse_surplus(edge, key);
            }
        }
    }

    /// Closes the given client connections, after delivering any messages already acknowledged to
    /// their publishers.
    ///
    /// # Cost
    /// Visits all connections in one turn. Only an operator can cause this call.
    pub fn close_clients(&mut self, edge: &mut impl Edge, ids: &[u64], now: Time) {
        self.now = now;
        self.receive_visible(edge);
        let keys: Vec<ConnKey> = self.connections.keys_from(0).collect();
        for key in keys {
            let connection = self.connections.find(key).filter(|c| c.is_open());
            if connection.is_some_and(|c| ids.contains(&c.peer.cid)) {
                let time = self.config.limits.write_deadline.max(STOP_MAX);
                self.end_gracefully(edge, key, CloseReason::ServerShutdown, true, time);
            }
        }
    }

    /// Sends an error to a client whose TLS certificate is no longer trusted, and disconnects it.
    pub fn close_untrusted(&mut self, edge: &mut impl Edge, key: ConnKey, now: Time) {
        self.now = now;
        if self.connections.find(key).is_some_and(|c| c.is_open()) {
            let text = ProtocolError::AuthorizationViolation.wire_text();
            self.end_with_error(edge, key, text, CloseReason::AuthenticationFailure);
        }
    }

    /// Disconnects a client with an error because the connection limit is exceeded.
    pub(super) fn refuse_surplus(&mut self, edge: &mut impl Edge, key: ConnKey) {
        let text = ProtocolError::MaxConnections.wire_text();
        if let Some(connection) = self.connections.find(key) {
            self.log
                .add(Level::Error, &connection.peer, format_args!("{text}"));
        }
        self.end_with_error(edge, key, text, CloseReason::MaxConnectionsExceeded);
    }

    /// Sends `-ERR '<text>'` to a client and closes the connection.
    pub(super) fn end_with_error(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        text: &str,
        reason: CloseReason,
    ) {
        self.enqueue(key, &encode::error_line(text));
        self.end_lingering(edge, key, reason);
    }

    /// Closes a connection whose client may still be sending. Pending data is written, and further
    /// input is discarded.
    pub(super) fn end_lingering(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        reason: CloseReason,
    ) {
        let time = self.config.limits.write_deadline;
        self.end_gracefully(edge, key, reason, true, time);
    }

    /// Flushes and closes a connection whose client has finished sending.
    pub(super) fn end(&mut self, edge: &mut impl Edge, key: ConnKey, reason: CloseReason) {
        let time = self.config.limits.write_deadline;
        self.end_gracefully(edge, key, reason, false, time);
    }

    /// Closes a connection, allowing up to `time` to flush its pending data.
    fn end_gracefully(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        reason: CloseReason,
        lingers: bool,
        time: Duration,
    ) {
        let state = ConnectionState::Flushing {
            until: self.now + time,
            lingers,
        };
        if !self.mark_ended(edge, key, reason, state) {
            return;
        }
        self.schedule_timer(key, self.now + time);
        self.flush_log(edge);
        self.flush(edge, key);
    }

    /// Closes a connection immediately, without writing its pending data.
    pub(super) fn end_at_once(&mut self, edge: &mut impl Edge, key: ConnKey, reason: CloseReason) {
        let Some(connection) = self.connections.find_mut(key) else {
            return;
        };
        if connection.is_open() {
            self.mark_ended(edge, key, reason, ConnectionState::Open);
        }
        self.close_socket(edge, key);
    }

    /// Marks a connection as ended, so that it no longer counts as open or receives messages.
    /// Returns `false` if it had already ended.
    fn mark_ended(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        reason: CloseReason,
        state: ConnectionState,
    ) -> bool {
        if !self
            .connections
            .find(key)
            .is_some_and(super::connection::Connection::is_open)
        {
            return false;
        }
        self.record_closed(key, reason);
        self.log_closed(key);
        self.budget.charge(END_WORK);
        let Some(connection) = self.connections.find_mut(key) else {
            return false;
        };
        connection.state = state;
        connection.ended = Some(reason);
        connection.pause = None;
        connection.has_backlog = false;
        if connection.input.capacity() > MESSAGE_BUFFER_BYTES_MAX {
            self.pool.retire(self.input.take(&mut connection.input));
        }
        self.input.discard(&mut connection.input);
        self.interest.waive_charge(&mut connection.subs);
        connection.client.texts = None;
        if let Some(rights) = &mut connection.rights {
            rights.drop_permits();
        }
        self.stats.connections -= 1;
        let waiting_publishers = std::mem::take(&mut connection.waiting_publishers);
        self.resume_publishers(edge, waiting_publishers);
        let Some(connection) = self.connections.find(key) else {
            return false;
        };
        if !connection.subs.is_empty() {
            self.removals.push_closed(key, connection.peer.cid);
        }
        edge.ended(key, reason);
        if self.is_cluster_shard() {
            self.forget_route(key, reason);
        }
        true
    }

    /// Closes the socket of a connection. The connection is removed when it has no subscriptions
    /// left.
    pub(super) fn close_socket(&mut self, edge: &mut impl Edge, key: ConnKey) {
        let Some(connection) = self.connections.find_mut(key) else {
            return;
        };
        if connection.state == ConnectionState::Gone {
            return;
        }
        connection.state = ConnectionState::Gone;
        connection.outbox.clear(&mut self.pool);
        edge.cut(key);
        self.budget.charge(CLOSE_WORK);
        self.release_if_done(edge, key);
    }

    /// Removes a connection whose socket is closed and whose subscriptions have all been removed.
    pub(super) fn release_if_done(&mut self, edge: &mut impl Edge, key: ConnKey) {
        let is_done = self
            .connections
            .find(key)
            .is_some_and(|c| c.state == ConnectionState::Gone && c.subs.is_empty());
        if is_done {
            self.connections.remove(key);
            edge.release(key);
        }
    }
}
