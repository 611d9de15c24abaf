//! Decides whether a client still waits for the result of its login.
//!
//! A client does not announce its timeout, and TCP does not show whether a client that has closed
//! its write half still reads. Both are therefore concluded from the time that the login has
//! waited.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::{Duration, Instant};

use super::PeerState;

/// Time after which most clients give up a connection attempt. Source: the defaults of nats.go,
/// nats.java and nats.py.
const USUAL_TIMEOUT: Duration = Duration::from_secs(2);

/// Allowed difference between the client's clock for its timeout and the time that its login has
/// waited here.
const TIMEOUT_TOLERANCE: Duration = Duration::from_millis(100);

/// Waiting time from which the end of a client's input means that it has given up. A client that
/// only publishes and leaves ends its input earlier.
const GIVE_UP_MIN: Duration = Duration::from_secs(1);

/// Client whose login waits for a password hash.
pub(super) struct Client {
    /// When the login began to wait.
    since: Instant,
    peer_state: Box<dyn Fn() -> PeerState + Send>,
    /// Whether the client was seen to be half-closed before [`GIVE_UP_MIN`].
    has_closed_early: bool,
}

impl Client {
    pub(super) fn new(
        since: Instant,
        peer_state: impl Fn() -> PeerState + Send + 'static,
    ) -> Box<Self> {
        Box::new(Client {
            since,
            peer_state: Box::new(peer_state),
            has_closed_early: false,
        })
    }

    /// Polls the state of the connection. A client that has given up counts as disconnected.
    pub(super) fn poll(&mut self, now: Instant) -> PeerState {
        let state = catch_unwind(AssertUnwindSafe(&self.peer_state));
        let state = state.unwrap_or(PeerState::Connected);
        if state != PeerState::HalfClosed {
            return state;
        }
        self.has_closed_early |= now < self.since + GIVE_UP_MIN;
        match self.has_closed_early {
            true => PeerState::HalfClosed,
            false => PeerState::Disconnected,
        }
    }

    /// Returns whether the [usual timeout](USUAL_TIMEOUT) ends during a hash of `cpu_time` that
    /// starts now. Such a hash should wait until the client has either left or stayed.
    ///
    /// A login that has hardly waited is never delayed, however long its hash takes.
    pub(super) fn may_give_up_within(&self, cpu_time: Duration, now: Instant) -> bool {
        let waited = now.saturating_duration_since(self.since);
        let first = USUAL_TIMEOUT.saturating_sub(cpu_time + TIMEOUT_TOLERANCE);
        (first.max(GIVE_UP_MIN)..USUAL_TIMEOUT + TIMEOUT_TOLERANCE).contains(&waited)
    }
}
