//! Holds the publishers of another server that lags, and finds out whether it still reads.

use std::mem;
use std::time::Duration;

use super::flush;
use crate::engine::connections::Lag;
use crate::engine::parts::Parts;
use crate::engine::refs::Origin;
use crate::engine::schedule::prices::FLUSH_WORK;
use crate::engine::{Edge, Level};
use crate::interest::ConnKey;
use crate::meter::RECEIVER_WORK;
use crate::proto::encode;

/// Time between two writes to the full socket of a server that holds publishers. The kernel reports
/// room only when a third of its buffer is free, which can take minutes on a slow line.
const PROBE_INTERVAL: Duration = Duration::from_millis(250);

/// Bytes that a publisher may send to a server that lags, before it is held. A service or a
/// consumer that sends little there keeps serving its other clients.
const FREE_BYTES: usize = 64 * 1024;
/// Time for which publishers wait before the log tells it, and between two such lines.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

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

/// Tells a publisher on any shard that its subscriber `key` lags. It has just sent `len` bytes.
pub(crate) fn slow_down(parts: &mut Parts, publisher: Origin, key: ConnKey, len: usize) {
    let now = parts.cx.now;
    let has_room =
        parts.connections[key].outbox.pending_bytes() < parts.cx.config.limits.pending_bytes_max;
    parts.connections[key].add_waiting_publisher(publisher);
    let mut is_new = true;
    let lag = parts.connections[key].lag(now);
    if lag != Lag::Client {
        parts.connections.schedule_timer(key, now + PROBE_INTERVAL);
        if let Some(wire) = parts.connections.wires_mut().get_mut(key) {
            let sent = wire.lagging_bytes.entry(publisher).or_default();
            is_new = *sent < FREE_BYTES;
            *sent = if has_room {
                FREE_BYTES.min(*sent + len)
            } else {
                FREE_BYTES
            };
            if *sent < FREE_BYTES {
                return;
            }
            wire.holds_publishers |= lag == Lag::Server;
        }
    }
    // A repeated notice of a stuck server would end the waits for other subscribers.
    if is_new || lag != Lag::Stuck {
        notify(parts, publisher, lag);
    }
}

fn notify(parts: &mut Parts, publisher: Origin, lag: Lag) {
    match publisher.shard == parts.cx.shard {
        true => parts
            .connections
            .handle_lag_notice(&mut parts.cx, publisher.conn, lag),
        false => parts.peers.notify_publisher(publisher, lag),
    }
}

/// Handles the timer of a connection that may hold publishers. They go on once it is stuck.
pub(crate) fn check_holds(parts: &mut Parts, edge: &mut impl Edge, key: ConnKey) {
    let (connection, now) = (&mut parts.connections[key], parts.cx.now);
    let lags =
        connection.is_server() && connection.is_open() && connection.has_waiting_publishers();
    warn_if_due(parts, key, lags);
    if !lags {
        return;
    }
    parts.connections[key].is_blocked = false;
    parts.cx.quota.charge(FLUSH_WORK);
    let sent_before = edge.buffered_bytes_sent(key);
    flush(parts, edge, key);
    if edge.buffered_bytes_sent(key) > sent_before {
        parts.connections[key].last_progress = now;
    }
    parts.connections.schedule_timer(key, now + PROBE_INTERVAL);
    if !parts.connections[key].is_reading(now)
        && let Some(wire) = parts.connections.wires_mut().get_mut(key)
        && mem::take(&mut wire.holds_publishers)
    {
        let held = wire.lagging_bytes.iter().filter(|it| *it.1 == FREE_BYTES);
        for publisher in Vec::from_iter(held.map(|it| *it.0)) {
            parts.cx.quota.charge(RECEIVER_WORK);
            notify(parts, publisher, Lag::Stuck);
        }
    }
}

fn warn_if_due(parts: &mut Parts, key: ConnKey, lags: bool) {
    let Some(wire) = parts.connections.wires_mut().get_mut(key) else {
        return;
    };
    let now = parts.cx.now;
    if !lags || !wire.holds_publishers {
        wire.hold_warning = None;
    } else if *wire.hold_warning.get_or_insert(now + WARNING_INTERVAL) <= now {
        wire.hold_warning = None;
        let text = format_args!("Publishers wait for this slow connection");
        parts
            .cx
            .log
            .add(Level::Warn, &parts.connections[key].peer, text);
    }
}
