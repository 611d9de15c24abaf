//! Reads a leaf connection at the pace of a slow server to which its messages are relayed.
//!
//! This *sender* carries many publishers, so it waits only while the receiver has all of
//! `max_pending`. A route never waits: its PINGs and the whole cluster would wait, too.
//! `slow_leaves.rs` holds its publishers instead.

use std::time::Duration;

use super::receipts::{confirm_hold, position};
use crate::engine::parts::Parts;
use crate::engine::refs::Origin;
use crate::interest::ConnKey;

/// Time between two looks at the receiver of a held sender.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// Input that is read despite a full receiver once it is due, in bytes.
const DUE_BYTES: u64 = 512 * 1024;
/// Time in which a nats-server may send [`DUE_BYTES`]. Its default write deadline is 10 s, and
/// Linux opens the window of a full buffer of 32 MiB only after 2 MiB have been read.
const GO_PERIOD: Duration = Duration::from_millis(1500);
/// Longest wait of a gnatsd. It also ends a circle of waits, which imports can form.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// Time without progress of a sender's own backlog after which its receipts must be read. Otherwise
/// two servers that hold each other would both count as stuck.
const DOUBT_AFTER: Duration = Duration::from_secs(1);

fn must_wait(parts: &Parts, sender: ConnKey, receiver: ConnKey) -> bool {
    let (limits, now) = (&parts.cx.config.limits, parts.cx.now);
    let origin = Origin {
        shard: parts.cx.shard,
        conn: parts.connections[sender].id(),
    };
    let has_slow_subject = parts.connections.holds(receiver, origin);
    let (sender, receiver) = (&parts.connections[sender], &parts.connections[receiver]);
    let is_in_doubt = sender.is_stuck && now.since(sender.last_progress) > DOUBT_AFTER;
    limits.slow_fast_publishers
        && (receiver.outbox.pending_bytes() >= limits.pending_bytes_max || has_slow_subject)
        && receiver.is_reading(now)
        && !is_in_doubt
}

/// Holds the leaf connection `key` if it must wait for `receiver`, which has got its last message.
pub(super) fn hold_sender(parts: &mut Parts, key: ConnKey, receiver: ConnKey) {
    if !must_wait(parts, key, receiver) {
        return;
    }
    let Parts {
        cx, connections, ..
    } = parts;
    let traffic = &connections[key].traffic;
    let read = position(traffic.in_msgs, traffic.in_bytes);
    let receiver = connections[receiver].id();
    let Some(wire) = connections.wires_mut().get_mut(key) else {
        return;
    };
    if read >= wire.due_input.1 {
        let time = if wire.has_via { WAIT_MAX } else { GO_PERIOD };
        wire.due_input = (cx.now + time, read + DUE_BYTES);
    }
    if cx.now < wire.due_input.0 {
        wire.held_for = Some(receiver);
        connections[key].hold(cx);
        connections.schedule_timer(key, cx.now + CHECK_INTERVAL);
    }
}

/// Handles the timer of a connection that may be a held sender.
pub(super) fn check_sender(parts: &mut Parts, key: ConnKey) {
    let Some(receiver) = parts
        .connections
        .wires()
        .get(key)
        .and_then(|it| it.held_for)
    else {
        return;
    };
    confirm_hold(parts, key);
    let waits = parts.connections[key].is_held()
        && parts.connections.find_open(receiver).is_some()
        && must_wait(parts, key, receiver.key());
    let Parts {
        cx, connections, ..
    } = parts;
    let Some(wire) = connections.wires_mut().get_mut(key) else {
        return;
    };
    if waits && cx.now < wire.due_input.0 {
        return connections.schedule_timer(key, cx.now + CHECK_INTERVAL);
    }
    // Receipts keep a gnatsd connected at any pace, so each of its waits has the full time.
    if !waits && wire.has_via {
        wire.due_input.1 = 0;
    }
    wire.held_for = None;
    connections.resume(cx, connections[key].id());
}
