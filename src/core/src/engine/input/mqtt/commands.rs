//! Runs the commands of a [session](crate::mqtt) as operations of its device, and ends the
//! connection when the session asks for that.

use std::mem;

use super::{BUFFER_BYTES_KEPT, FromDevice, close_reason};
use crate::client::CloseReason;
use crate::client::device::Activity;
use crate::engine::connections::{Farewell, INTERNAL_LIMITS};
use crate::engine::deliver::Blocked;
use crate::engine::input::{Handled, operations};
use crate::engine::output::flush_large;
use crate::engine::parts::Parts;
use crate::engine::schedule::prices::SESSION_WORK;
use crate::engine::{Edge, Level};
use crate::interest::ConnKey;
use crate::mqtt::{End, is_direct};
use crate::proto::{self, Op, Parsed};
use crate::quote::Printable;

impl FromDevice<'_> {
    /// Runs the commands of a device until the share ends. Returns whether its input may follow.
    ///
    /// # Errors
    /// Returns what the next command must wait for.
    pub(in crate::engine::input) fn run_commands(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
    ) -> Result<bool, Blocked> {
        let result = self.run_last_commands(edge, key);
        let parts = &mut *self.parts;
        if result == Ok(true) {
            conclude(parts, key);
        }
        let may_go_on = result? && parts.connections[key].is_active();
        parts.connections.follow_session(&mut parts.cx, key);
        Ok(may_go_on)
    }

    /// Works like [`run_commands`](Self::run_commands), but leaves the end to the caller.
    ///
    /// # Errors
    /// Returns what the next command must wait for.
    pub(in crate::engine::input) fn run_last_commands(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
    ) -> Result<bool, Blocked> {
        let mut op = mem::take(self.op);
        let result = self.run_each_command(edge, key, &mut op);
        if op.capacity() <= BUFFER_BYTES_KEPT {
            *self.op = op;
        }
        result
    }

    fn run_each_command(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        op: &mut Vec<u8>,
    ) -> Result<bool, Blocked> {
        let mut has_run = false;
        loop {
            let connection = &mut self.parts.connections[key];
            let (is_active, device) = (connection.is_active(), connection.device());
            let is_free = device.activity == Activity::Idle;
            let Some(session) = device.session().filter(|_| is_free && is_active) else {
                return Ok(is_active);
            };
            session.peek_command(op);
            if op.is_empty() {
                return Ok(true);
            } else if has_run && self.parts.cx.quota.is_spent(edge) {
                return Ok(false);
            }
            has_run = true;
            self.parts.cx.quota.charge(SESSION_WORK + op.len());
            if self.run_command(edge, key, op)? {
                let Parts {
                    cx, connections, ..
                } = &mut *self.parts;
                connections.change_session(cx, key, |it, _| it.pop_command(op.len()));
            }
            flush_large(self.parts, edge);
        }
    }

    /// Returns whether the command is finished.
    fn run_command(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        command: &[u8],
    ) -> Result<bool, Blocked> {
        if matches!(command[0], b'S' | b'U') {
            return change_subscription(self.parts, edge, key, command).map(|()| true);
        }
        // Monitoring counts the packets of a device, and not what they cause.
        let (connection, stats) = (&mut self.parts.connections[key], &self.parts.cx.stats);
        let own = (connection.traffic.in_msgs, connection.traffic.in_bytes);
        let all = (
            stats.in_msgs,
            stats.in_bytes,
            stats.msgs_without_subscribers,
        );
        connection.device().activity = Activity::Command;
        let handled = self.publish_op(edge, key, command);
        let (connection, stats) = (&mut self.parts.connections[key], &mut self.parts.cx.stats);
        connection.device().activity = Activity::Idle;
        (connection.traffic.in_msgs, connection.traffic.in_bytes) = own;
        (
            stats.in_msgs,
            stats.in_bytes,
            stats.msgs_without_subscribers,
        ) = all;
        match handled {
            Handled::Blocked(blocked) => Err(blocked),
            handled => Ok(matches!(handled, Handled::Plain(1..) | Handled::Done(1..))),
        }
    }
}

/// Runs a SUB or an UNSUB.
fn change_subscription(
    parts: &mut Parts,
    edge: &mut impl Edge,
    key: ConnKey,
    command: &[u8],
) -> Result<(), Blocked> {
    let Ok(Parsed::Op(op @ (Op::Subscribe { sid, .. } | Op::Unsubscribe { sid, .. }), _)) =
        proto::parse(command, &INTERNAL_LIMITS)
    else {
        debug_assert!(false, "a session writes only valid commands");
        return Ok(());
    };
    let before = parts.connections[key].subs.len();
    operations::handle(parts, edge, key, &op)?;
    if !is_direct(sid) {
        let after = parts.connections[key].subs.len();
        let own = &mut parts.connections[key].device().own_subscriptions;
        *own = (*own + after).saturating_sub(before);
    }
    Ok(())
}

/// Logs what a session without commands has to say, and closes its connection if it has ended.
fn conclude(parts: &mut Parts, key: ConnKey) {
    let (cx, connections) = (&mut parts.cx, &mut parts.connections);
    let (account, peer) = (connections[key].account(), connections[key].peer);
    let Some(session) = connections[key].device().session() else {
        return;
    };
    if let Some(End::Failed(text)) = session.take_warning().as_deref() {
        let text = format_args!("MQTT: a request is refused: {}", Printable(text.as_bytes()));
        cx.log.add(Level::Error, &peer, text);
    }
    if session.take_found_streams() {
        cx.accounts_with_mqtt_streams.insert(account);
    }
    let Some(end) = session.end().cloned() else {
        return;
    };
    let (text, reason) = match &end {
        End::Disconnected => {
            return connections.end(cx, key, CloseReason::ClientClosed, Farewell::Linger);
        }
        End::Replaced => {
            let text = format_args!("Replaced by a connection with the same client id");
            cx.log.add(Level::Info, &peer, text);
            return connections.end(cx, key, CloseReason::DuplicateClientId, Farewell::Linger);
        }
        End::Slow => {
            let limit = format_args!("MaxPending of {}", { cx.config.limits.pending_bytes_max });
            return connections.close_slow_consumer(
                cx,
                key,
                limit,
                CloseReason::SlowConsumerPending,
            );
        }
        End::Silent => {
            cx.stats.stale_connections += 1;
            let text = format_args!("Stale Client Connection - Closing");
            cx.log.add(Level::Debug, &peer, text);
            return connections.end(cx, key, CloseReason::StaleConnection, Farewell::Linger);
        }
        End::Refused(fault) => (fault.text, close_reason(*fault)),
        End::Failed(text) => {
            // The next session looks for the streams again, because one may have been deleted.
            cx.accounts_with_mqtt_streams.remove(&account);
            cx.stats.mqtt_store_failures += 1;
            (&text[..], CloseReason::StoreFailure)
        }
    };
    let text = format_args!("MQTT: {}", Printable(text.as_bytes()));
    connections.fail(cx, key, text, reason);
}
