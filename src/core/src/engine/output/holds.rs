//! Holds the publishers of another server that lags, and finds out whether it still reads.

use std::mem;
use std::time::Duration;

use super::flush;
use crate::engine::Edge;
use crate::engine::connections::Lag;
use crate::engine::parts::Parts;
use crate::engine::refs::Origin;
use crate::engine::schedule::prices::FLUSH_WORK;
use crate::interest::ConnKey;
use crate::meter::RECEIVER_WORK;

/// Time between two writes to the full socket of a server that holds publishers. The kernel reports
/// room only when a third of its buffer is free, which can take minutes on a slow line.
const PROBE_INTERVAL: Duration = Duration::from_millis(250);

/// Tells a publisher on any shard that its subscriber `key` lags.
pub(crate) fn slow_down(parts: &mut Parts, publisher: Origin, key: ConnKey) {
    let now = parts.cx.now;
    let is_new = parts.connections[key].add_waiting_publisher(publisher);
    let lag = parts.connections[key].lag(now);
    if lag != Lag::Client {
        parts.connections.schedule_timer(key, now + PROBE_INTERVAL);
        if let Some(wire) = parts.connections.wires_mut().get_mut(key) {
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
    if !connection.is_server() || !connection.is_open() || !connection.has_waiting_publishers() {
        return;
    }
    connection.is_blocked = false;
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
        for publisher in parts.connections[key].waiting_publishers().clone() {
            parts.cx.quota.charge(RECEIVER_WORK);
            notify(parts, publisher, Lag::Stuck);
        }
    }
}
