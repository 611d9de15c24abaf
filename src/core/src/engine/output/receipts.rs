//! Lets a server know that another one still reads, if its socket does not show that.

use std::mem;
use std::time::Duration;

use crate::engine::connections::{Connections, Side};
use crate::engine::context::Context;
use crate::engine::parts::Parts;
use crate::interest::ConnKey;
use crate::proto::encode;

/// Least output between two marks, in bytes.
const MARK_BYTES: u64 = 8 * 1024;
/// Shortest time between two receipts. Several fit into the time after which a server is stuck.
const RECEIPT_INTERVAL: Duration = Duration::from_millis(500);
/// Least input for a receipt, in bytes. Receipts and PINGs alone cause next to none.
const RECEIPT_BYTES_MIN: usize = 1024;

/// Counts `len` received bytes of another gnatsd, and sends `+OK` as a *receipt* if one is due.
/// Behind a proxy, the sender's socket can stay full for many seconds although the line moves.
#[inline(never)]
pub(crate) fn confirm_input(parts: &mut Parts, key: ConnKey, len: usize) {
    let wire = parts.connections.wires_mut().get_mut(key);
    let Some(wire) = wire.filter(|it| it.has_via || it.has_imports) else {
        return;
    };
    let (start, bytes) = wire.unconfirmed.get_or_insert((parts.cx.now, 0));
    *bytes += len;
    if *bytes >= RECEIPT_BYTES_MIN && *start + RECEIPT_INTERVAL <= parts.cx.now {
        wire.unconfirmed = Some((parts.cx.now, 0));
        parts.connections.send(&mut parts.cx, key, encode::OK);
    }
}

/// Notes that another server still reads, because it has sent a [receipt](confirm_input).
pub(crate) fn note_receipt(parts: &mut Parts, key: ConnKey) {
    parts.connections[key].last_progress = parts.cx.now;
}

/// Sends a receipt to a held leaf connection if one is due. A nats-server gets a PONG, because its
/// PINGs wait behind its messages.
pub(super) fn confirm_hold(parts: &mut Parts, key: ConnKey) {
    let now = parts.cx.now;
    if let Some(wire) = parts.connections.wires_mut().get_mut(key)
        && wire.unconfirmed.get_or_insert((now, 0)).0 + RECEIPT_INTERVAL <= now
    {
        wire.unconfirmed = Some((now, 0));
        let line = if wire.has_via {
            encode::OK
        } else {
            encode::PONG
        };
        parts.connections.send(&mut parts.cx, key, line);
    }
}

/// Returns the least number of bytes that `messages` with `body_bytes` take on a leaf connection.
pub(super) fn position(messages: u64, body_bytes: u64) -> u64 {
    body_bytes + messages * b"LMSG a 0\r\n\r\n".len() as u64
}

/// Adds a PING as a *mark* to the backlog of a nats-server outside of the cluster, if one is due.
/// Marks begin long before the server lags, because it then reads the oldest part of its backlog.
#[inline]
pub(crate) fn mark_backlog(cx: &mut Context, connections: &mut Connections, key: ConnKey) {
    let wire = connections.wires().get(key);
    if wire.is_some_and(|it| !it.has_via && it.side != Side::Route) {
        mark_if_due(cx, connections, key);
    }
}

/// Marks the output of this turn. Small writes can form a backlog in the buffers of the network.
///
/// # Cost
/// Linear in the number of queued connections, whose writes are charged.
pub(crate) fn mark_writes(parts: &mut Parts) {
    let mut at = 0;
    while let Some(conn) = parts.connections.output().dirty_at(at) {
        mark_backlog(&mut parts.cx, &mut parts.connections, conn.key());
        at += 1;
    }
}

#[cold]
fn mark_if_due(cx: &mut Context, connections: &mut Connections, key: ConnKey) {
    let connection = &connections[key];
    let sent = position(connection.traffic.out_msgs, connection.traffic.out_bytes);
    if let Some(wire) = connections.wires_mut().get_mut(key)
        && wire.marks.last + MARK_BYTES <= sent
    {
        wire.marks.last = sent;
        send_mark(cx, connections, key);
    }
}

/// Sends a PING that does not measure the round-trip time, and returns its number.
pub(crate) fn send_mark(cx: &mut Context, connections: &mut Connections, key: ConnKey) -> u64 {
    let is_measuring = connections[key].ping.is_measuring();
    if let Some(wire) = connections.wires_mut().get_mut(key) {
        match is_measuring {
            true => wire.marks.behind += 1,
            false => wire.marks.ahead += 1,
        }
    }
    connections.send_ping(cx, key)
}

/// Counts a PONG, and returns whether it answers a [mark](mark_backlog).
pub(crate) fn take_mark(parts: &mut Parts, key: ConnKey) -> bool {
    let Some(wire) = parts.connections.wires_mut().get_mut(key) else {
        return false;
    };
    wire.pongs = wire.pings.min(wire.pongs + 1);
    let left = wire.marks.ahead.checked_sub(1);
    wire.marks.ahead = left.unwrap_or_else(|| mem::take(&mut wire.marks.behind));
    left.is_some()
}
