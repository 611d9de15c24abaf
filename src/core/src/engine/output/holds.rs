//! Holds the publishers of another server that lags, and finds out whether it still reads.

use std::mem;
use std::time::Duration;

use super::senders::{check_sender, hold_sender, notify_sender};
use super::slow_leaves::check_notices;
use super::{flush, resume_publishers};
use crate::engine::connections::{FREE_BYTES, Lag, Receiver};
use crate::engine::parts::Parts;
use crate::engine::refs::{ConnRef, Origin};
use crate::engine::schedule::prices::FLUSH_WORK;
use crate::engine::{Edge, Level};
use crate::interest::ConnKey;
use crate::meter::RECEIVER_WORK;

/// Time between two writes to the full socket of a server that holds publishers. The kernel reports
/// room only when a third of its buffer is free, which can take minutes on a slow line.
const PROBE_INTERVAL: Duration = Duration::from_millis(250);

/// Time for which publishers wait before the log tells it, and between two such lines.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// Tells a publisher on any shard that its subscriber `key` lags. It has just sent `len` bytes.
pub(crate) fn slow_down(parts: &mut Parts, publisher: Origin, key: ConnKey, len: usize) {
    let now = parts.cx.now;
    let is_leaf = publisher.shard == parts.cx.shard
        && parts
            .connections
            .find_open(publisher.conn)
            .is_some_and(|it| it.peer.is_leaf());
    let pending = parts.connections[key].outbox.pending_bytes();
    let has_room = pending < parts.cx.config.limits.pending_bytes_max;
    parts.connections[key].add_waiting_publisher(publisher);
    let mut is_new = true;
    let mut lag = parts.connections[key].lag(now);
    if lag != Lag::Client {
        parts.connections.schedule_timer(key, now + PROBE_INTERVAL);
        if let Some(wire) = parts.connections.wires_mut().get_mut(key) {
            let sent = wire.lagging_bytes.entry(publisher).or_default();
            let of_subject = wire.slow_subjects.lag(publisher, pending);
            is_new = *sent < FREE_BYTES;
            *sent = if (has_room || is_leaf) && of_subject.is_none() {
                FREE_BYTES.min(*sent + len)
            } else {
                FREE_BYTES
            };
            if *sent < FREE_BYTES {
                return;
            }
            wire.holds_publishers |= lag == Lag::Server;
            lag = of_subject.filter(|_| lag == Lag::Server).unwrap_or(lag);
        }
    }
    if is_leaf {
        let receiver = Receiver::Server(parts.connections[key].id());
        return hold_sender(parts, publisher.conn.key(), receiver);
    }
    // A repeated notice of a stuck server would end the waits for other subscribers.
    if is_new || lag != Lag::Stuck {
        notify(parts, publisher, lag);
    }
}

pub(super) fn notify(parts: &mut Parts, publisher: Origin, lag: Lag) {
    match publisher.shard == parts.cx.shard {
        true => handle_lag_notice(parts, publisher.conn, lag),
        false => parts.peers.notify_publisher(publisher, lag),
    }
}

/// Handles a notice about a subscriber of `conn`, which is on this shard.
pub(crate) fn handle_lag_notice(parts: &mut Parts, conn: ConnRef, lag: Lag) {
    match parts
        .connections
        .find_open(conn)
        .is_some_and(|it| it.peer.is_leaf())
    {
        true => notify_sender(parts, conn.key(), lag),
        false => parts
            .connections
            .handle_lag_notice(&mut parts.cx, conn, lag),
    }
}

/// Handles the timer of a connection that may be held, or hold publishers. They go on once it is
/// stuck.
pub(crate) fn check_holds(parts: &mut Parts, edge: &mut impl Edge, key: ConnKey) {
    check_sender(parts, key);
    check_notices(parts, key);
    check_link(parts, key);
    let (connection, now) = (&mut parts.connections[key], parts.cx.now);
    let lags =
        connection.is_server() && connection.is_open() && connection.has_waiting_publishers();
    warn_if_due(parts, key, lags);
    if !lags {
        return;
    }
    probe(parts, edge, key);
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

/// Handles the timer of a connection that may be a link with slow subjects.
fn check_link(parts: &mut Parts, key: ConnKey) {
    if parts.connections.slow_subjects_of_link(key).is_some() {
        let now = parts.cx.now;
        parts
            .connections
            .change_slow_subjects_of_link(key, now, |_| {});
        resume_publishers(parts, key);
    }
}

/// Writes to a full socket, and notes any progress. The peer can acknowledge many packets before
/// the socket accepts more.
fn probe(parts: &mut Parts, edge: &mut impl Edge, key: ConnKey) {
    parts.connections[key].is_blocked = false;
    parts.cx.quota.charge(FLUSH_WORK);
    let sent_before = edge.buffered_bytes_sent(key);
    flush(parts, edge, key);
    let left = edge.unacknowledged_bytes(key);
    let wire = parts.connections.wires_mut().get_mut(key);
    if wire.is_some_and(|it| left < mem::replace(&mut it.unacknowledged_bytes, left))
        || edge.buffered_bytes_sent(key) > sent_before
    {
        parts.connections[key].last_progress = parts.cx.now;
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
