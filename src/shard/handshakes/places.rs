//! Limits how many TLS handshakes and large HTTP requests a shard handles at once.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use gnatsd_shards::Token;

use super::exchange::Exchange;
use super::{Handshake, Sockets, find};

/// Number of concurrency slots for TLS handshakes on each shard. See [`Places`].
const PLACES_MAX: usize = 1024;
/// How long a handshake may hold its concurrency slot before it must yield to a waiting one.
///
/// A shard can start about [`PLACES_MAX`] handshakes in this time, so the handshake rate is limited
/// by the CPU rather than by slow clients.
const PLACE_TIMEOUT: Duration = Duration::from_millis(200);

/// Concurrency limiter for TLS handshakes. Each handshake needs a slot (a "place") to start.
///
/// A handshake may continue after losing its slot. Under heavy load, new handshakes wait so that
/// those in progress can finish.
#[derive(Debug, Default)]
pub(super) struct Places {
    /// Start time, token and connection id of each handshake that was given a slot, oldest first.
    /// May contain stale entries.
    started: VecDeque<(Instant, Token, u64)>,
    /// Token and connection id of each handshake waiting for a slot. May contain stale entries.
    /// Empty while a slot is free.
    waiting: VecDeque<(Token, u64)>,
    /// Number of handshake slots in use.
    count: usize,
}

/// What to do with the handshake that has held its concurrency slot the longest.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum PlaceAction {
    /// Check again at the given time. `None` means that no handshake is waiting for a slot.
    Wait(Option<Instant>),
    /// Let the handshake continue, but give its slot to a waiting one.
    Release,
    /// Abort the handshake, because it is holding memory for an incomplete TLS message or a large
    /// HTTP request.
    Abort(Token),
}

impl Places {
    /// Acquires a concurrency slot for `handshake`, unless it already has one.
    ///
    /// Returns `false` if no slot is free. The handshake then waits until
    /// [`reassign`](Self::reassign) gives it one.
    pub(super) fn take(
        &mut self,
        handshake: &mut Handshake,
        token: Token,
        cid: u64,
        now: Instant,
    ) -> bool {
        if !handshake.has_place {
            if self.count >= PLACES_MAX {
                self.waiting.push_back((token, cid));
                return false;
            }
            self.count += 1;
            handshake.has_place = true;
        }
        self.started.push_back((now, token, cid));
        true
    }

    /// Releases a concurrency slot to the next waiting handshake. Returns that handshake's token,
    /// or `None` if none is waiting.
    pub(super) fn reassign(&mut self, sockets: &mut Sockets) -> Option<Token> {
        self.count = self.count.saturating_sub(1);
        while let Some((token, cid)) = self.waiting.pop_front() {
            if let Some(handshake) = find(sockets, token, cid) {
                handshake.has_place = true;
                self.count += 1;
                return Some(token);
            }
        }
        None
    }

    /// Decides what to do with the handshake that has held its slot the longest. Call this
    /// repeatedly until it returns [`PlaceAction::Wait`].
    pub(super) fn check_oldest(&mut self, sockets: &mut Sockets, now: Instant) -> PlaceAction {
        while let Some(&(at, token, cid)) = self.started.front() {
            let Some(handshake) = find(sockets, token, cid).filter(|h| h.has_place) else {
                self.started.pop_front();
                continue;
            };
            if self.waiting.is_empty() {
                return PlaceAction::Wait(None);
            }
            if at + PLACE_TIMEOUT > now {
                return PlaceAction::Wait(Some(at + PLACE_TIMEOUT));
            }
            self.started.pop_front();
            // A ready handshake may continue, because its new data has not been processed yet.
            let holds = handshake
                .session
                .as_ref()
                .is_some_and(|s| s.buffered_bytes() > 0);
            let holds_request = handshake.exchange.as_ref().is_some_and(Exchange::is_large);
            if holds && !handshake.is_ready || holds_request {
                return PlaceAction::Abort(token);
            }
            handshake.has_place = false;
            return PlaceAction::Release;
        }
        PlaceAction::Wait(None)
    }
}
