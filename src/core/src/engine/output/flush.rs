//! Writes the outboxes to the sockets. This is the last step on the path of a PUB.
//!
//! A connection is normally written once, at the end of the turn. With much pending data it is
//! written earlier. Batches for other shards are always sent first (rule K2).
//!
//! At the end of the turn, the edge gets the data of several connections at once, because a system
//! call for each of them would take longer.
//!
//! A busy turn that delivers to many connections has little data for each of them. Their writes are
//! *postponed* while each turn adds more, so that short turns do not cause small writes.

use std::io::IoSlice;
use std::mem;

use super::slow_leaves::end_notices;
use crate::client::CloseReason;
use crate::client::outbox::SLICES_MAX;
use crate::engine::connections::{Connection, Farewell, Lag};
use crate::engine::context::Context;
use crate::engine::parts::{Parts, send_batches};
use crate::engine::refs::Origin;
use crate::engine::schedule::policy::{self, FLUSH_BYTES_MAX, POSTPONED_TIME_MAX};
use crate::engine::schedule::prices::FLUSH_WORK;
use crate::engine::{Edge, Mutant, Sent, Transmit};
use crate::interest::ConnKey;
use crate::meter::RECEIVER_WORK;

/// Most work for the writes that the edge gets at once. A turn cannot end in the middle of them.
const BATCH_WORK_MAX: usize = 256 * 1024;
/// Most connections that the edge gets at once.
const BATCH_MAX: usize = BATCH_WORK_MAX / FLUSH_WORK;

/// Writes the queued connections in order, until the write budget of the turn is used up.
///
/// Without a budget, a turn could take too long. A fan-out to a thousand connections needs a
/// thousand system calls, and a subscriber that has caught up may accept a large backlog at once.
#[inline]
pub(crate) fn flush_dirty(parts: &mut Parts, edge: &mut impl Edge) {
    let output = parts.connections.output();
    if output.has_dirty() || output.has_urgent() || !parts.cx.log.lines.is_empty() {
        flush_each_dirty(parts, edge);
    }
}

#[inline(never)]
fn flush_each_dirty(parts: &mut Parts, edge: &mut impl Edge) {
    parts.connections.close_overfull(&mut parts.cx);
    flush_log(&mut parts.cx, edge);
    flush_urgent(parts, edge);
    // Connections that are added during the loop are left for the next call.
    let mut count = parts.connections.output_mut().begin_flush();
    if count > 1 {
        let postponed_min = policy::postponed_bytes_min(count, parts.cx.ready.idle_len());
        let postponed_min = postponed_min.filter(|_| parts.cx.quota.is_busy());
        while count > 1 && parts.cx.quota.writes_left() > 0 {
            flush_some_dirty(parts, edge, &mut count, postponed_min);
        }
    }
    if count == 1
        && parts.cx.quota.writes_left() > 0
        && let Some(key) = parts.connections.pop_dirty()
    {
        flush(parts, edge, key);
    }
}

/// Writes up to [`BATCH_MAX`] connections, and lowers `count` for each that leaves the queue.
/// Writes of at least `postponed_min` bytes may be postponed.
#[inline(never)]
fn flush_some_dirty(
    parts: &mut Parts,
    edge: &mut impl Edge,
    count: &mut usize,
    postponed_min: Option<usize>,
) {
    let (mut keys, mut len, mut work) = ([ConnKey(0); BATCH_MAX], 0, 0);
    let work_max = parts.cx.quota.writes_left().min(BATCH_WORK_MAX);
    while *count > 0 && len < BATCH_MAX && work < work_max {
        *count -= 1;
        let Some(key) = parts.connections.pop_dirty() else {
            continue;
        };
        let (connection, output) = parts.connections.with_output(key);
        if postponed_min.is_some_and(|min| will_grow(&parts.cx, connection, min)) {
            output.postpone(connection);
        } else {
            work += connection.outbox.pending_bytes() + FLUSH_WORK;
            keys[len] = key;
            len += 1;
        }
    }
    if len > 1 {
        write_batch(parts, edge, &keys[..len]);
    }
    for &key in &keys[..len] {
        if !is_flushed(&parts.connections[key]) {
            flush(parts, edge, key);
        }
    }
}

/// Returns whether the next turn is likely to add to a connection's small amount of pending data.
fn will_grow(cx: &Context, connection: &Connection, bytes_min: usize) -> bool {
    let sizes = bytes_min..policy::early_flush_bytes(&cx.config.limits) / 2;
    sizes.contains(&connection.outbox.pending_bytes())
        && connection.is_open()
        && connection.last_activity == cx.now
        && cx.now < connection.last_progress + POSTPONED_TIME_MAX
}

/// Writes once to each connection in `keys`. The caller must then call [`flush`] for the rest and
/// for errors.
///
/// # Cost
/// Each write is charged by [`record_write`].
fn write_batch(parts: &mut Parts, edge: &mut impl Edge, keys: &[ConnKey]) {
    send_before_write(parts, edge);
    // There is room for connections with several slices, if most have only one.
    let mut slices = [IoSlice::new(&[]); BATCH_MAX + SLICES_MAX];
    let mut free = &mut slices[..];
    let mut transmits = [Transmit {
        key: ConnKey(0),
        slices: &[],
        sent: Sent::Blocked,
    }; BATCH_MAX];
    let mut len = 0;
    for &key in keys {
        let connection = &parts.connections[key];
        let Some(next) = free.first_chunk_mut() else {
            break;
        };
        if connection.has_open_socket()
            && !connection.is_blocked
            && let count @ 1.. = connection.outbox.poll_transmit(next)
        {
            let (used, rest) = mem::take(&mut free).split_at_mut(count);
            free = rest;
            (transmits[len].key, transmits[len].slices) = (key, used);
            len += 1;
        }
    }
    let transmits = &mut transmits[..len];
    edge.send_each(transmits);
    // Copy the results, because the slices borrow the connections.
    let mut results = [(ConnKey(0), 0, 0); BATCH_MAX];
    for (result, transmit) in results.iter_mut().zip(&*transmits) {
        let offered = transmit.slices.iter().map(|s| s.len()).sum();
        match transmit.sent {
            Sent::Bytes(n) => *result = (transmit.key, offered, n),
            Sent::Blocked => *result = (transmit.key, offered, 0),
            // The next write returns the error again.
            Sent::Failed => {}
        }
    }
    for &(key, offered, accepted) in &results[..len] {
        if offered > 0 {
            record_write(parts, edge, key, offered, accepted);
        }
    }
}

/// Writes the connections that wait for a PONG.
///
/// # Cost
/// Each write was charged when its PING was handled.
#[inline]
pub(crate) fn flush_urgent(parts: &mut Parts, edge: &mut impl Edge) {
    while let Some(conn) = parts.connections.output_mut().pop_urgent() {
        flush_log(&mut parts.cx, edge);
        if parts.connections.find(conn).is_some() {
            flush(parts, edge, conn.key());
        }
    }
}

/// Passes the log lines on, so that they appear before clients see the responses that they explain.
#[inline]
pub(crate) fn flush_log(cx: &mut Context, edge: &mut impl Edge) {
    if !cx.log.lines.is_empty() && !cx.log.is_busy {
        edge.log(&mut cx.log.lines);
    }
}

/// Writes the connections with much pending data. Returns `false` if there are none.
#[inline(always)]
pub(crate) fn flush_large(parts: &mut Parts, edge: &mut impl Edge) -> bool {
    let has_large = parts.connections.output().has_large();
    if has_large {
        flush_each_large(parts, edge);
    }
    has_large
}

#[inline(never)]
fn flush_each_large(parts: &mut Parts, edge: &mut impl Edge) {
    flush_log(&mut parts.cx, edge);
    while let Some(conn) = parts.connections.output_mut().pop_large() {
        // Without a write budget, write only to connections that could otherwise be closed as slow
        // consumers before their socket was tried.
        let is_wanted = |c| parts.cx.quota.writes_left() > 0 || is_near_limit(&parts.cx, c);
        if parts.connections.find(conn).is_some_and(is_wanted) {
            flush(parts, edge, conn.key());
        }
    }
}

/// Writes the pending data of a connection until nothing is left, the socket is full,
/// [`FLUSH_BYTES_MAX`] is reached or the turn is late.
///
/// # Cost
/// Each write is charged by [`record_write`].
pub(crate) fn flush(parts: &mut Parts, edge: &mut impl Edge, key: ConnKey) {
    send_before_write(parts, edge);
    let mut written = 0;
    loop {
        let ((connection, output), cx) = (parts.connections.with_output(key), &mut parts.cx);
        if is_flushed(connection) || !connection.has_open_socket() {
            return;
        }
        if connection.is_blocked || connection.outbox.pending_bytes() == 0 {
            break;
        }
        // A connection must be able to write as much as this turn has delivered to it.
        if written > 0
            && (written >= FLUSH_BYTES_MAX.max(cx.quota.spent())
                || cx.quota.is_late() && !is_near_limit(cx, connection))
        {
            output.mark_dirty(connection);
            break;
        }
        let mut slices = [IoSlice::new(&[]); SLICES_MAX];
        let count = connection.outbox.poll_transmit(&mut slices);
        let offered = slices[..count].iter().map(|s| s.len()).sum();
        let accepted = match edge.send(key, &slices[..count]) {
            Sent::Bytes(n) => n,
            Sent::Blocked => 0,
            Sent::Failed => {
                return parts
                    .connections
                    .end(cx, key, CloseReason::WriteError, Farewell::AtOnce);
            }
        };
        record_write(parts, edge, key, offered, accepted);
        written += accepted;
    }
    resume_publishers(parts, key);
    if parts.connections[key].outbox.pending_bytes() == 0 {
        parts.connections.finish_flushing(&mut parts.cx, edge, key);
    }
}

/// Sends the open batches, because a client may react to a write through another shard (rule K2).
#[inline]
fn send_before_write(parts: &mut Parts, edge: &mut impl Edge) {
    if parts.peers.has_unsent(&parts.interest) && !parts.cx.is_mutant(Mutant::WriteFirst) {
        send_batches(parts, edge);
    }
}

/// Updates a connection after its socket has taken `accepted` of `offered` bytes.
#[inline(always)]
fn record_write(
    parts: &mut Parts,
    edge: &mut impl Edge,
    key: ConnKey,
    offered: usize,
    accepted: usize,
) {
    let ((connection, output), cx) = (parts.connections.with_output(key), &mut parts.cx);
    connection
        .outbox
        .handle_transmitted(output.pool(), accepted);
    cx.quota.charge_write(edge, accepted + FLUSH_WORK);
    if accepted > 0 || !connection.is_stuck {
        connection.last_progress = cx.now;
    }
    connection.is_stuck = accepted < offered;
    if connection.is_stuck {
        connection.is_blocked = true;
        edge.arm_write(key);
        let half = cx.now + connection.write_deadline(cx) / 2;
        parts.connections.schedule_timer(key, half);
    }
}

/// Resumes the publishers on all shards that wait for a subscriber, if it has caught up or has
/// ended.
///
/// # Cost
/// Each publisher is charged.
pub(crate) fn resume_publishers(parts: &mut Parts, key: ConnKey) {
    for publisher in parts.connections.take_resumed(&parts.cx, key) {
        resume_publisher(parts, key, publisher);
    }
}

#[cold]
fn resume_publisher(parts: &mut Parts, key: ConnKey, publisher: Origin) {
    end_notices(parts, key);
    let Parts {
        cx,
        connections,
        peers,
        ..
    } = parts;
    cx.quota.charge(RECEIVER_WORK);
    if connections[key].is_open() && connections.holds(key, publisher) {
        return connections[key].add_waiting_publisher(publisher);
    }
    if let Some(wire) = connections.wires_mut().get_mut(key) {
        wire.lagging_bytes.remove(&publisher);
    }
    match publisher.shard == cx.shard {
        true => connections.resume(cx, publisher.conn),
        false => peers.notify_publisher(publisher, Lag::Ended),
    }
}

/// Returns whether a connection has so much pending data that a further delivery may close it.
fn is_near_limit(cx: &Context, connection: &Connection) -> bool {
    connection.outbox.pending_bytes() >= cx.config.limits.pending_bytes_max / 2
}

/// Returns whether [`flush`] has nothing to do for a connection.
#[inline]
fn is_flushed(connection: &Connection) -> bool {
    connection.outbox.pending_bytes() == 0
        && connection.is_open()
        && !connection.has_waiting_publishers()
}
