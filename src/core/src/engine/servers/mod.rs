//! What all connections to other servers have in common.
//!
//! | file | content |
//! | --- | --- |
//! | `interest.rs` | stores the interest of another server |
//! | `unknown.rs` | remembers that in accounts which this server lacks |
//! | `names.rs` | the names of accounts in the lines of other servers |
//! | `replies.rs` | the interest of this server in the replies to imported requests |
//! | `wrappings.rs` | lets replies leave before the interest in them has arrived |
//! | `messages.rs` | hands the messages of other servers to the delivery pipeline |
//! | `pongs.rs` | answers their PINGs |

mod interest;
mod messages;
mod names;
mod pongs;
mod replies;
mod unknown;
mod wrappings;

use std::time::Duration;

use super::connections::Farewell;
use super::parts::Parts;
use super::{Level, Limits};
use crate::client::CloseReason;
use crate::interest::ConnKey;
use crate::proto::route::{RouteLimits, RouteOp};
use crate::quote::Printable;
use crate::time::Time;
pub(crate) use interest::{
    Wanted, add_interest, count_system, remove_account, remove_interest, set_weight,
};
pub(crate) use messages::{Sender, deliver_message, has_line_break, has_wrapping, ignore_message};
pub(crate) use names::Names;
pub(crate) use pongs::{answer_ping, send_owed_pongs};
pub(crate) use replies::{Replies, all_ids};
pub(crate) use unknown::{Learner, UnknownAccounts, recall_interest};
pub(crate) use wrappings::{forget_old_wrappings, remember_wrapping, takes_wrapping};

/// Maximum number of pending bytes to queue on a new route when announcing existing subscriptions.
/// The remaining subscriptions follow as the data is sent.
pub(crate) const ANNOUNCED_AHEAD_BYTES: usize = 64 * 1024;
/// Pending bytes up to which a new connection gets older interest without waiting for its socket.
const OLDER_BYTES_MAX: usize = 16 << 20;
/// How long a peer may leave a PING unanswered and send nothing, until monitoring calls it silent.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(5);
/// Maximum length in bytes of a text of another server that is kept for logs and pages.
const TEXT_BYTES_MAX: usize = 256;
/// Largest message of an authenticated peer server if the options need no larger one. It is
/// generous, because the peer has its own `max_payload`.
const MESSAGE_BYTES_MIN: usize = 64 * 1024 * 1024 + ADDED_HEADER_BYTES_MAX;
/// Room for the headers that a nats-server adds to the message of a client, in bytes.
const ADDED_HEADER_BYTES_MAX: usize = 64 * 1024;
/// Parser limits for a peer server that has not authenticated yet.
pub(crate) const LIMITS_BEFORE_LOGIN: RouteLimits = RouteLimits {
    line_bytes_max: 4 * 1024,
    message_bytes_max: 0,
};

/// Returns the parser limits for an authenticated peer server. It may send everything that a server
/// with the options `limits` accepts from its clients.
pub(crate) fn route_limits(limits: &Limits) -> RouteLimits {
    // Without a limit, a payload can have the largest size that `max_payload` can be set to.
    let payload_bytes_max = usize::try_from(limits.payload_bytes_max).unwrap_or(i32::MAX as usize);
    RouteLimits {
        line_bytes_max: limits.route_line_bytes_max(),
        message_bytes_max: (payload_bytes_max + ADDED_HEADER_BYTES_MAX).max(MESSAGE_BYTES_MIN),
    }
}

/// Closes the connection to another server after its pending data.
pub(crate) fn end(parts: &mut Parts, key: ConnKey, reason: CloseReason) {
    parts
        .connections
        .end(&mut parts.cx, key, reason, Farewell::Flush);
}

/// Logs a line about the connection to another server.
pub(crate) fn log(parts: &mut Parts, level: Level, key: ConnKey, text: std::fmt::Arguments<'_>) {
    parts.cx.log.add(level, &parts.connections[key].peer, text);
}

/// Returns whether the server on `key` leaves a PING unanswered, and sends nothing.
pub(crate) fn is_silent(parts: &Parts, key: ConnKey, now: Time) -> bool {
    let connection = &parts.connections[key];
    !connection.shows_life(now) && connection.ping.is_overdue(now, SILENCE_MAX)
}

/// Returns whether a connection takes older interest now. Messages must not crowd that out, so it
/// is also enough that the socket has just accepted data.
pub(crate) fn has_room_for_interest(parts: &Parts, key: ConnKey) -> bool {
    let connection = &parts.connections[key];
    connection.is_open() && (!connection.is_blocked || has_little_pending(parts, key))
}

/// Returns whether a connection takes older interest without waiting for its socket.
pub(crate) fn has_little_pending(parts: &Parts, key: ConnKey) -> bool {
    let bytes_max = OLDER_BYTES_MAX.min(parts.cx.config.limits.pending_bytes_max / 4);
    parts.connections[key].outbox.pending_bytes() < bytes_max
}

/// Returns the printable start of a text of another server.
pub(crate) fn shown(text: &[u8]) -> Printable<'_> {
    Printable(&text[..text.len().min(TEXT_BYTES_MAX)])
}

/// Returns the words of nats-server 2.x for the end of a route.
pub(crate) fn route_reason(reason: CloseReason) -> &'static str {
    match reason {
        CloseReason::ClientClosed => "Client Closed",
        other => other.text(),
    }
}

/// Logs an operation in the format of gnatsd 1.4.1, for example `->> [RS+ $G foo]`. INFO is never
/// logged, and PING and CONNECT are logged elsewhere.
#[cold]
pub(crate) fn trace(parts: &mut Parts, key: ConnKey, op: &RouteOp<'_>, bytes: &[u8]) {
    let (log, peer) = (&mut parts.cx.log, &parts.connections[key].peer);
    if !matches!(op, RouteOp::Connect(_) | RouteOp::Info(_) | RouteOp::Ping) {
        let line = bytes.split(|&byte| byte == b'\n').next();
        let line = Printable(line.unwrap_or_default().trim_ascii_end());
        log.add(Level::Trace, peer, format_args!("->> [{line}]"));
    }
    if let RouteOp::Message(it) = op
        && let Some(body) = (parts.cx.config).traced_part(it.subject, it.body, it.headers_len)
    {
        log.add(
            Level::Trace,
            peer,
            format_args!("->> MSG_PAYLOAD: [{}]", Printable(body)),
        );
    }
}
