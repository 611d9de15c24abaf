//! The largest message that crosses a leaf connection, where `max_payload` does not tell it.

use std::time::Duration;

use super::Leaves;
use crate::engine::parts::Parts;
use crate::interest::ConnKey;
use crate::proto::route::RoutedMessage;

/// Most servers whose limits are remembered.
const LEARNED_MAX: usize = 4096;
/// Time for which new connections get a learned limit. A reload of the other server may raise it.
const LEARNED_TIME: Duration = Duration::from_secs(600);

/// Returns the limit between two of our servers for this `max_payload`. An answer of JetStream has
/// a whole message in base64, which makes it a third larger.
pub(super) fn with_room(payload_bytes_max: usize) -> usize {
    payload_bytes_max.saturating_add(payload_bytes_max / 2)
}

/// Returns whether a message exceeds `max_payload` only by headers, or as an answer of JetStream.
#[cold]
pub(crate) fn fits_with_room(message: &RoutedMessage<'_>, payload_bytes_max: usize) -> bool {
    let payload = &message.body[message.headers_len.unwrap_or(0)..];
    let is_answer = || memchr::memmem::find(payload, b"\"io.nats.jetstream.api.").is_some();
    message.body.len() <= with_room(payload_bytes_max)
        && (payload.len() <= payload_bytes_max || is_answer())
}

impl Leaves {
    /// Handles the error with which a nats-server closes its connection after too large a message.
    /// The error does not name the limit, which must be below the largest message sent so far.
    pub(super) fn learn_payload_limit(&mut self, parts: &mut Parts, key: ConnKey) {
        let Some(largest) = parts
            .connections
            .wires()
            .get(key)
            .map(|it| it.largest_body.get())
        else {
            return;
        };
        parts.connections.count_oversized(&mut parts.cx, key, b"");
        if let Some(limit) = largest.checked_sub(1) {
            if self.payload_limits.len() >= LEARNED_MAX {
                self.payload_limits.pop_first();
            }
            let id = (
                parts.connections[key].account(),
                self.session(key).server_id.clone(),
            );
            self.payload_limits
                .insert(id, (limit, parts.cx.now + LEARNED_TIME));
        }
    }

    /// Returns the learned limit of a server in bytes, or `usize::MAX`.
    pub(super) fn payload_limit(&self, parts: &Parts, key: ConnKey) -> usize {
        let id = (
            parts.connections[key].account(),
            self.sessions[&key].server_id.clone(),
        );
        self.payload_limits
            .get(&id)
            .filter(|it| it.1 > parts.cx.now)
            .map_or(usize::MAX, |it| it.0)
    }
}
