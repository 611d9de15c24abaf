//! How long a reader waits for its origin, and between two requests.

use crate::api::{MILLISECOND, SECOND};
use crate::interface::Nanos;

/// Time without an answer, message or heartbeat after which the consumer counts as gone.
pub(super) const SILENCE_MAX: Nanos = 3 * SECOND;

/// Longest wait for a message or heartbeat of an external origin, as in nats-server. On a slow
/// connection, these wait behind the deliveries of other consumers.
pub(super) const EXTERNAL_SILENCE_MAX: Nanos = 10 * SECOND;

/// Longest wait for the answer of an external origin, as in nats-server.
pub(super) const EXTERNAL_ANSWER_TIMEOUT: Nanos = 30 * SECOND;

/// Delay after the first failure. It doubles up to [`SILENCE_MAX`].
const RETRY_DELAY_MIN: Nanos = 100 * MILLISECOND;

/// Number of short waits after an outage, which double from [`SILENCE_MAX`] on. A cluster that has
/// just started drops requests until it has a leader.
const SHORT_WAITS: u8 = 3;

/// The only timer of a reader.
#[derive(Default)]
pub(super) struct Backoff {
    /// The end of the delay in `Waiting` or of a postponed subscription, and otherwise a timeout.
    due: Nanos,
    retry_delay: Nanos,
    /// Whether a wait has been cut short since the last delivery, heartbeat, error or quick answer.
    is_hurried: bool,
    /// Number of timeouts after which the reader waits the whole time for an answer again.
    short_waits: u8,
}

impl Backoff {
    #[inline]
    pub(super) fn due(&self) -> Nanos {
        self.due
    }

    #[inline]
    pub(super) fn wait_until(&mut self, time: Nanos) {
        self.due = time;
    }

    /// Starts the delay after a failure. Returns `false` once that has reached its longest time.
    pub(super) fn retry_soon(&mut self, now: Nanos) -> bool {
        self.retry_delay = (2 * self.retry_delay).clamp(RETRY_DELAY_MIN, SILENCE_MAX);
        self.due = now + self.retry_delay;
        self.is_hurried = false;
        self.retry_delay < SILENCE_MAX
    }

    /// Returns whether so few requests have failed that [`retry_at_once`](Self::retry_at_once) may
    /// follow.
    pub(super) fn is_early(&self) -> bool {
        self.retry_delay < RETRY_DELAY_MIN
    }

    /// Starts a delay of some milliseconds.
    pub(super) fn retry_at_once(&mut self, now: Nanos) {
        self.retry_delay = 2 * self.retry_delay + MILLISECOND;
        self.due = now + self.retry_delay;
    }

    /// Returns whether so many requests in a row have failed that this is worth an error.
    pub(super) fn is_failure_lasting(&self) -> bool {
        self.retry_delay >= SECOND
    }

    /// Lets the next request follow at once, to an origin that may be starting.
    pub(super) fn end_delay(&mut self) {
        self.due = 0;
        self.retry_delay = RETRY_DELAY_MIN;
        self.expect_election();
    }

    /// Lets a request that was last active at a time end after [`SILENCE_MAX`], or a shorter
    /// `wait`.
    pub(super) fn shorten_wait(&mut self, active_at: Nanos, wait: Option<Nanos>) {
        // Connections to other servers must not end every request on a slow one.
        if !std::mem::replace(&mut self.is_hurried, true) {
            self.due = active_at + wait.map_or(SILENCE_MAX, |it| it.min(SILENCE_MAX));
            // The timeout of this request takes one.
            self.short_waits = SHORT_WAITS + 1;
        }
    }

    /// Notes that the origin may be starting.
    pub(super) fn expect_election(&mut self) {
        self.short_waits = SHORT_WAITS;
    }

    pub(super) fn note_timeout(&mut self) {
        self.short_waits = self.short_waits.saturating_sub(1);
    }

    /// Notes an answer of an origin that `may_elect` another leader soon.
    pub(super) fn note_answer(&mut self, round_trip: Nanos, may_elect: bool) {
        // A shortened wait is enough for an origin that answers so soon.
        self.is_hurried &= round_trip > SECOND;
        if !may_elect {
            self.short_waits = 0;
        }
    }

    /// Notes a delivery or heartbeat.
    #[inline]
    pub(super) fn note_sign(&mut self) {
        self.is_hurried = false;
        self.short_waits = 0;
    }

    /// Notes that the position has moved.
    #[inline]
    pub(super) fn note_progress(&mut self) {
        self.retry_delay = 0;
    }

    /// Returns how long the next answer may take, which is at most `timeout`.
    pub(super) fn answer_time(&self, timeout: Nanos, round_trip: Nanos) -> Nanos {
        match self.short_waits {
            0 => timeout,
            left => timeout.min((SILENCE_MAX << SHORT_WAITS.saturating_sub(left)) + 2 * round_trip),
        }
    }
}
