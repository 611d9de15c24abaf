//! Closes a connection whose socket stays full for `write_deadline`.
//!
//! The kernel only reports a socket as writable once a third of its buffer is free, so the engine
//! tests for progress by writing. But some room can appear although the client does not read,
//! because the buffers on both sides grow after the first short write. The engine fills that room
//! halfway to the deadline, without extending it. Room at the deadline must then come from the
//! client.

use super::flush;
use crate::client::CloseReason;
use crate::duration::GoDuration;
use crate::engine::Edge;
use crate::engine::connections::Connection;
use crate::engine::parts::Parts;
use crate::engine::schedule::prices::FLUSH_WORK;
use crate::interest::ConnKey;

/// Number of bytes that a full socket must accept at the deadline. If less is pending, it must
/// accept everything. gnatsd 1.2.0 is stricter: it closes the connection unless the whole write is
/// finished.
const LAST_WRITE_BYTES_MIN: usize = 32 * 1024;

fn is_full(connection: &Connection) -> bool {
    connection.is_open() && connection.is_blocked && connection.outbox.pending_bytes() > 0
}

/// Handles the timer of a connection whose socket may be full.
pub(crate) fn check_write_deadline(parts: &mut Parts, edge: &mut impl Edge, key: ConnKey) {
    let connection = &mut parts.connections[key];
    let (now, write_deadline) = (parts.cx.now, connection.write_deadline(&parts.cx));
    if !is_full(connection) || connection.is_internal() {
        return;
    }
    let full_since = connection.last_progress;
    let (half, deadline) = (full_since + write_deadline / 2, full_since + write_deadline);
    let is_filled = connection.last_write_attempt >= half;
    if now < half || now < deadline && is_filled {
        return parts
            .connections
            .schedule_timer(key, if is_filled { deadline } else { half });
    }
    connection.last_write_attempt = now;
    let has_progress = write_to_full_socket(parts, edge, key);
    let Parts {
        cx, connections, ..
    } = parts;
    if !is_full(&connections[key]) {
        return;
    }
    if now < deadline {
        connections[key].last_progress = full_since;
        connections.schedule_timer(key, deadline);
    } else if !has_progress {
        // After a stop of the process both times have passed at once, and the write has progress.
        let limit = format_args!("WriteDeadline of {}", GoDuration(write_deadline));
        connections.close_slow_consumer(cx, key, limit, CloseReason::SlowConsumerDeadline);
    }
}

/// Writes to a socket that has not been reported writable. Returns whether it has accepted enough.
fn write_to_full_socket(parts: &mut Parts, edge: &mut impl Edge, key: ConnKey) -> bool {
    parts.connections[key].is_blocked = false;
    let before = parts.connections[key].outbox.pending_bytes();
    parts.cx.quota.charge(FLUSH_WORK);
    let sent_before = edge.buffered_bytes_sent(key);
    flush(parts, edge, key);
    let connection = &parts.connections[key];
    let accepted = before.saturating_sub(connection.outbox.pending_bytes());
    let sent = edge.buffered_bytes_sent(key).saturating_sub(sent_before);
    let accepted = accepted.max(usize::try_from(sent).unwrap_or(usize::MAX));
    // The end of a route loses the messages of many clients, so any progress keeps it open.
    accepted >= before.min(LAST_WRITE_BYTES_MIN)
        || accepted > 0 && !connection.peer.kind.has_clients()
}
