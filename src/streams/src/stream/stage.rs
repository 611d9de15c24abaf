//! Where a stream is in its life, and the timers of its turn.

use crate::api::SECOND;
use crate::interface::Nanos;
use crate::runtime::NEVER;

/// Time without input after which a stream frees its buffers.
const REST_AFTER: Nanos = 2 * SECOND;

/// Time for which expiry and deliveries wait after a failed read.
const PAUSE: Nanos = SECOND;

/// Part of its life that a stream is in.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// The server is starting, or the account does not have JetStream. Nothing expires.
    Detached,
    Serving,
    /// Messages are still stored, but no longer delivered.
    Draining,
    /// The stream is deleted, or the server has stopped.
    Ended,
}

/// The times that belong to the turn itself.
#[derive(Default)]
pub(crate) struct Timers {
    resume_at: Nanos,
    rest_at: Nanos,
}

impl Timers {
    /// Returns the time until which expiry and deliveries wait.
    pub(super) fn resume_at(&self) -> Nanos {
        self.resume_at
    }

    /// Lets expiry and deliveries wait, because a read has failed.
    pub(super) fn pause(&mut self, now: Nanos) {
        self.resume_at = now + PAUSE;
    }

    /// Returns the time at which the stream frees its buffers.
    pub(crate) fn rest_at(&self) -> Nanos {
        self.rest_at
    }

    /// Postpones the freeing of the buffers.
    pub(crate) fn note_input(&mut self, now: Nanos) {
        self.rest_at = now + REST_AFTER;
    }

    /// Makes sure that the buffers are freed, without postponing that.
    pub(super) fn plan_rest(&mut self, now: Nanos) {
        self.rest_at = self.rest_at.min(now + REST_AFTER);
    }

    /// Returns `true` once, when it is time to free the buffers.
    pub(crate) fn take_rest(&mut self, now: Nanos) -> bool {
        let is_due = self.rest_at <= now;
        if is_due {
            self.rest_at = NEVER;
        }
        is_due
    }
}
