//! Reads a leaf connection at the pace of a slow server or stream that gets its messages.
//!
//! This *sender* carries many publishers, so it waits only while the receiver has all of
//! `max_pending`. A route never waits: its PINGs and the whole cluster would wait, too.
//! `slow_leaves.rs` holds its publishers instead.

use std::time::Duration;

use super::receipts::{confirm_hold, position};
use crate::engine::connections::{Lag, Receiver};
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

fn must_wait(parts: &mut Parts, sender: ConnKey, receiver: Receiver) -> bool {
    let lags = match receiver {
        Receiver::Stream => true,
        Receiver::Server(conn) => {
            parts.connections.find_open(conn).is_some() && server_lags(parts, sender, conn.key())
        }
    };
    let sender = &parts.connections[sender];
    let is_in_doubt = sender.is_stuck && parts.cx.now.since(sender.last_progress) > DOUBT_AFTER;
    parts.cx.config.limits.slow_fast_publishers && lags && !is_in_doubt
}

fn server_lags(parts: &Parts, sender: ConnKey, receiver: ConnKey) -> bool {
    let origin = Origin {
        shard: parts.cx.shard,
        conn: parts.connections[sender].id(),
    };
    let has_slow_subject = parts.connections.holds(receiver, origin);
    let receiver = &parts.connections[receiver];
    let is_full = receiver.outbox.pending_bytes() >= parts.cx.config.limits.pending_bytes_max;
    (is_full || has_slow_subject) && receiver.is_reading(parts.cx.now)
}

/// Handles a notice for the leaf connection `key`. It waits for no client.
pub(super) fn notify_sender(parts: &mut Parts, key: ConnKey, lag: Lag) {
    if lag == Lag::Stream {
        hold_sender(parts, key, Receiver::Stream);
    } else if lag == Lag::Ended && held_for(parts, key) == Some(Receiver::Stream) {
        release(parts, key, false);
    }
}

fn held_for(parts: &Parts, key: ConnKey) -> Option<Receiver> {
    parts.connections.wires().get(key)?.held_for
}

/// Holds the leaf connection `key` if it must wait for `receiver`, which has got its last message.
pub(super) fn hold_sender(parts: &mut Parts, key: ConnKey, receiver: Receiver) {
    if !must_wait(parts, key, receiver) {
        return;
    }
    let Parts {
        cx, connections, ..
    } = parts;
    let traffic = &connections[key].traffic;
    let read = position(traffic.in_msgs, traffic.in_bytes);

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
    let Some(receiver) = held_for(parts, key) else {
        return;
    };
    confirm_hold(parts, key);
    let waits = parts.connections[key].is_held() && must_wait(parts, key, receiver);
    let (wire, now) = (parts.connections.wires().get(key), parts.cx.now);
    match waits && wire.is_some_and(|it| now < it.due_input.0) {
        true => parts.connections.schedule_timer(key, now + CHECK_INTERVAL),
        false => release(parts, key, waits),
    }
}

/// Reads a held sender again. `is_due` says that its receiver still lags.
fn release(parts: &mut Parts, key: ConnKey, is_due: bool) {
    let Parts {
        cx, connections, ..
    } = parts;
    let Some(wire) = connections.wires_mut().get_mut(key) else {
        return;
    };
    // Receipts keep a gnatsd connected at any pace, so each of its waits has the full time.
    if !is_due && wire.has_via {
        wire.due_input.1 = 0;
    }
    wire.held_for = None;
    connections.resume(cx, connections[key].id());
}
