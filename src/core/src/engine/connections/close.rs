//! Ends connections.
//!
//! A connection that ends no longer counts as open and receives no more messages. Everything else
//! is done by the turn, after its current step: see [`Connections::pop_ended`].

use std::fmt;
use std::time::Duration;

use super::devices::code_for;
use super::waits::Waits;
use super::{Connection, ConnectionState, Connections};
use crate::client::CloseReason;
use crate::client::outbox::MESSAGE_BUFFER_BYTES_MAX;
use crate::engine::context::Context;
use crate::engine::refs::ConnRef;
use crate::engine::schedule::prices::{END_WORK, READ_WORK};
use crate::engine::schedule::{Class, Job, Step, policy};
use crate::engine::{Edge, Level, Received};
use crate::interest::{ConnKey, Interest};
use crate::proto::{ParseError, ProtocolError, connect};
use crate::time::Time;

/// How long input is discarded after the write side was closed. It is repeated while the peer has
/// not received everything.
const LINGER_TIME: Duration = Duration::from_secs(1);
/// Most bytes of input that are discarded before the connection is reset.
const DISCARDED_BYTES_MAX: u32 = 4 * 1024 * 1024;
/// Number of subscriptions of one connection that are removed before other jobs get their turn.
const REMOVALS_PER_STEP: usize = 64;

/// What happens to the socket of a connection that ends.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Farewell {
    /// The socket is closed without writing the pending data.
    AtOnce,
    /// The socket is closed when the pending data is written. The client has finished sending.
    /// Frames can follow the close frame of WebSocket, so such a connection lingers.
    Flush,
    /// Like `Flush`, but the client may still be sending, so its input is discarded for a while.
    Linger,
    /// Like `Linger`, with this time for the pending data instead of `write_deadline`.
    LingerFor(Duration),
}

/// End of a connection or of its socket, which the turn must finish.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ended {
    /// The connection cannot be released before its socket is closed, which is its last entry.
    pub(crate) key: ConnKey,
    /// Why the connection has ended, and its pending data at that time in bytes. `None` if it had
    /// ended before, and only its socket is closed.
    pub(crate) cause: Option<(CloseReason, usize)>,
}

impl Connections {
    /// Ends a connection. If it has ended before, only [`Farewell::AtOnce`] has an effect.
    pub(crate) fn end(
        &mut self,
        cx: &mut Context,
        key: ConnKey,
        reason: CloseReason,
        how: Farewell,
    ) {
        if self[key].is_open() {
            if self[key].is_device()
                && let Some(code) = code_for(reason)
            {
                self.say_farewell(cx, key, code);
            }
            self.mark_ended(cx, key, reason, how);
            cx.quota.charge(END_WORK);
            let cause = Some((reason, self[key].outbox.pending_bytes()));
            self.ended.push_back(Ended { key, cause });
        }
        if let Farewell::AtOnce = how {
            self.drop_socket(cx, key);
        }
    }

    fn mark_ended(&mut self, cx: &mut Context, key: ConnKey, reason: CloseReason, how: Farewell) {
        let until = match how {
            Farewell::LingerFor(time) => cx.now + time,
            _ => cx.now + self[key].write_deadline(cx),
        };
        let lingers =
            matches!(how, Farewell::Linger | Farewell::LingerFor(_)) || self[key].is_web_client();
        let connection = self.table.at(key);
        self.login_bytes -= connection.login_bytes();
        connection.state = ConnectionState::Flushing {
            until,
            lingers,
            reason,
        };
        (connection.waits, connection.has_backlog) = (Waits::default(), false);
        if connection.input.capacity() > MESSAGE_BUFFER_BYTES_MAX {
            let buffer = self.input.take(&mut connection.input);
            self.output.pool().retire(buffer);
        }
        self.input.discard(&mut connection.input);
        if let Some(rights) = &mut connection.rights {
            rights.drop_permits();
        }
        connection.leave_account();
        match connection.is_internal() {
            true => self.internal.end(connection),
            false => cx.stats.connections -= 1,
        }
        cx.stats.websocket_connections -= u64::from(connection.is_web_client());
        cx.stats.mqtt_connections -= u64::from(connection.is_device());
        if !matches!(how, Farewell::AtOnce) {
            self.schedule_timer(key, until);
        }
    }

    /// Discards the pending data of a connection that has ended. Its socket is closed later in
    /// the turn.
    pub(crate) fn drop_socket(&mut self, cx: &mut Context, key: ConnKey) {
        let connection = self.table.at(key);
        if !matches!(
            connection.state,
            ConnectionState::Dropped | ConnectionState::Gone
        ) {
            connection.state = ConnectionState::Dropped;
            connection.outbox.clear(self.output.pool());
            cx.quota.charge(END_WORK);
            self.ended.push_back(Ended { key, cause: None });
        }
    }

    /// Logs `text` as an error, and closes the connection after its pending data.
    #[cold]
    pub(crate) fn fail(
        &mut self,
        cx: &mut Context,
        key: ConnKey,
        text: impl fmt::Display,
        reason: CloseReason,
    ) {
        cx.log
            .add(Level::Error, &self[key].peer, format_args!("{text}"));
        self.end(cx, key, reason, Farewell::Linger);
    }

    /// Sends `-ERR '<text>'` and closes the connection.
    #[cold]
    pub(crate) fn end_with_error(
        &mut self,
        cx: &mut Context,
        key: ConnKey,
        text: &str,
        reason: CloseReason,
    ) {
        self.send_error(cx, key, text);
        self.end(cx, key, reason, Farewell::Linger);
    }

    /// Like [`end_with_error`](Self::end_with_error), and also logs the error.
    #[cold]
    pub(crate) fn refuse(
        &mut self,
        cx: &mut Context,
        key: ConnKey,
        text: &str,
        reason: CloseReason,
    ) {
        cx.log
            .add(Level::Error, &self[key].peer, format_args!("{text}"));
        self.end_with_error(cx, key, text, reason);
    }

    /// Closes a client because the limit of connections is exceeded.
    pub(crate) fn refuse_surplus(&mut self, cx: &mut Context, key: ConnKey) {
        let text = ProtocolError::MaxConnections.wire_text();
        self.refuse(cx, key, text, CloseReason::MaxConnectionsExceeded);
    }

    /// Closes a connection whose CONNECT or INFO is invalid.
    pub(crate) fn refuse_json(
        &mut self,
        cx: &mut Context,
        key: ConnKey,
        error: &serde_json::Error,
    ) {
        let text = connect::RedactedError(error);
        self.fail(cx, key, text, CloseReason::ProtocolViolation);
    }

    /// Closes a connection whose input cannot be parsed.
    #[cold]
    pub(crate) fn refuse_input(&mut self, cx: &mut Context, key: ConnKey, error: &ParseError) {
        cx.log
            .add(Level::Error, &self[key].peer, format_args!("{error}"));
        if let Some(text) = error.wire_text() {
            self.send_error(cx, key, text);
        }
        self.end(cx, key, error.close_reason(), Farewell::Linger);
    }

    /// Closes the connections that exceed `max_pending`.
    #[inline]
    pub(crate) fn close_overfull(&mut self, cx: &mut Context) {
        if self.output.has_overfull() {
            self.close_each_overfull(cx);
        }
    }

    /// # Cost
    /// Each closed connection is charged by [`end`](Self::end).
    #[cold]
    fn close_each_overfull(&mut self, cx: &mut Context) {
        while let Some(conn) = self.output.pop_overfull() {
            if self.find_open(conn).is_some_and(|c| !c.is_internal()) {
                #[cfg(debug_assertions)]
                self.record_output_peak(conn.key());
                let max = cx.config.limits.pending_bytes_max;
                let limit = format_args!("MaxPending of {max}");
                self.close_slow_consumer(cx, conn.key(), limit, CloseReason::SlowConsumerPending);
            }
        }
    }

    /// Logs, counts and closes a connection that has exceeded `limit`.
    pub(crate) fn close_slow_consumer(
        &mut self,
        cx: &mut Context,
        key: ConnKey,
        limit: fmt::Arguments<'_>,
        reason: CloseReason,
    ) {
        cx.stats.slow_consumers += 1;
        cx.stats.slow_leaves += u64::from(self[key].peer.is_leaf());
        cx.stats.slow_gateways += u64::from(self[key].peer.is_gateway());
        let who = self[key].identity(true);
        let text = format_args!("Slow Consumer Detected: {limit} Exceeded{who}");
        cx.log.add(Level::Info, &self[key].peer, text);
        self.end(cx, key, reason, Farewell::AtOnce);
    }

    #[inline]
    pub(crate) fn has_ended(&self) -> bool {
        !self.ended.is_empty()
    }

    /// Removes and returns the oldest entry in the queue of connections that need cleaning up.
    ///
    /// If it has a cause, the caller records the end, calls
    /// [`start_removal`](Self::start_removal) and writes the pending data. Otherwise it calls
    /// [`close_socket`](Self::close_socket).
    pub(crate) fn pop_ended(&mut self) -> Option<Ended> {
        self.ended.pop_front()
    }

    /// Frees the texts of a connection that has ended, and queues the removal of its subscriptions.
    pub(crate) fn start_removal(
        &mut self,
        cx: &mut Context,
        interest: &mut Interest,
        key: ConnKey,
    ) {
        let connection = &mut self[key];
        connection.client.texts = None;
        interest.waive_charge(&mut connection.subs);
        if !connection.subs.is_empty() {
            cx.jobs.push(Job::Remove(connection.id));
        }
    }

    /// Makes a step of [`Job::Remove`].
    pub(crate) fn remove_subscriptions(
        &mut self,
        cx: &mut Context,
        interest: &mut Interest,
        edge: &mut impl Edge,
        conn: ConnRef,
    ) -> Step {
        let Some(connection) = self.table.find_mut(conn) else {
            return Step::Done;
        };
        for _ in 0..REMOVALS_PER_STEP {
            let is_done = interest.remove_some(&mut connection.subs, 1);
            cx.charge_interest(interest);
            if is_done {
                self.release_if_done(edge, conn.key());
                return Step::Done;
            }
            if cx.quota.is_spent(edge) {
                break;
            }
        }
        Step::Again(Job::Remove(conn))
    }

    /// Goes on with a connection that has ended and has no more pending data in its outbox.
    pub(crate) fn finish_flushing(&mut self, cx: &mut Context, edge: &mut impl Edge, key: ConnKey) {
        let connection = &mut self[key];
        let ConnectionState::Flushing {
            until,
            lingers,
            reason,
        } = connection.state
        else {
            return;
        };
        edge.end_output(key, reason);
        if edge.has_unsent(key) {
            connection.is_blocked = true;
            edge.arm_write(key);
        } else if lingers {
            connection.state = ConnectionState::Lingering {
                until,
                discarded_bytes: 0,
            };
            edge.shutdown_write(key);
            connection.mark_ready(cx, Class::Busy);
            // An earlier timer would end the lingering too soon.
            connection.timer_at = Time::NEVER;
            self.schedule_timer(key, cx.now + LINGER_TIME);
        } else {
            self.drop_socket(cx, key);
        }
    }

    /// Handles the timer of a lingering connection. Input for a closed socket causes a reset, which
    /// would drop the data that the peer has not received.
    pub(crate) fn check_lingering(&mut self, cx: &mut Context, edge: &impl Edge, key: ConnKey) {
        match self[key].state {
            // The end of the stream counts as one byte.
            ConnectionState::Lingering { until, .. }
                if until > cx.now && edge.unacknowledged_bytes(key) > 1 =>
            {
                self.schedule_timer(key, until.min(cx.now + LINGER_TIME))
            }
            _ => self.drop_socket(cx, key),
        }
    }

    /// Reads once from a lingering connection and discards the data. Returns whether there may be
    /// more.
    pub(crate) fn discard_input(
        &mut self,
        cx: &mut Context,
        edge: &mut impl Edge,
        key: ConnKey,
    ) -> bool {
        let ConnectionState::Lingering {
            discarded_bytes, ..
        } = &mut self.table.at(key).state
        else {
            return false;
        };
        let received = edge.receive(key, self.input.shared(policy::READ_BYTES));
        cx.quota.charge(READ_WORK + edge.take_read_overhead());
        match received {
            // A read returns far less than 4 GiB.
            Received::Bytes(n) if *discarded_bytes + n as u32 <= DISCARDED_BYTES_MAX => {
                cx.quota.charge(n);
                *discarded_bytes += n as u32;
                return true;
            }
            Received::Blocked => edge.arm_read(key),
            Received::Bytes(_) | Received::Eof | Received::Invalid | Received::Failed => {
                self.drop_socket(cx, key)
            }
        }
        false
    }

    /// Closes the socket after [`drop_socket`](Self::drop_socket).
    pub(crate) fn close_socket(&mut self, edge: &mut impl Edge, key: ConnKey) {
        self[key].state = ConnectionState::Gone;
        edge.cut(key);
        self.release_if_done(edge, key);
    }

    /// Releases a connection whose socket is closed and whose subscriptions have all been removed.
    fn release_if_done(&mut self, edge: &mut impl Edge, key: ConnKey) {
        if self[key].state == ConnectionState::Gone && self[key].subs.is_empty() {
            self.remove(key);
            edge.release(key);
        }
    }
}

impl Connection {
    /// Returns whether pending data can still be written.
    #[inline]
    pub(crate) fn has_open_socket(&self) -> bool {
        matches!(
            self.state,
            ConnectionState::Open | ConnectionState::Flushing { .. }
        )
    }
}
