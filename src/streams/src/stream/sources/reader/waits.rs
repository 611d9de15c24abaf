//! How long a reader waits for its origin, and between two attempts.

use super::SourceReader;
use crate::api::{ApiError, MILLISECOND, SECOND};
use crate::interface::Nanos;
use crate::services::Account;

/// Time without an answer, message or heartbeat after which the consumer counts as gone.
pub(super) const SILENCE_MAX: Nanos = 3 * SECOND;

/// Longest wait for a message or heartbeat of an external origin, as in nats-server. On a slow
/// connection, these wait behind the deliveries of other consumers.
pub(super) const EXTERNAL_SILENCE_MAX: Nanos = 10 * SECOND;

/// Longest wait for the answer of an external origin, as in nats-server.
pub(super) const EXTERNAL_ANSWER_TIMEOUT: Nanos = 30 * SECOND;

/// Delay before the first new attempt. It doubles up to [`SILENCE_MAX`].
pub(super) const RETRY_DELAY_MIN: Nanos = 100 * MILLISECOND;

/// Number of short waits after an outage, which double from [`SILENCE_MAX`] on. A cluster that has
/// just started drops requests until it has a leader.
const SHORT_WAITS: u8 = 3;

impl SourceReader {
    pub(super) fn retry(&mut self, error: Option<ApiError>, account: &Account) {
        self.stop(account);
        self.retry_delay = (2 * self.retry_delay).clamp(RETRY_DELAY_MIN, SILENCE_MAX);
        self.due = account.runtime().now() + self.retry_delay;
        self.is_hurried = false;
        // A full copy starts again at short intervals, which leave no time for a restore.
        self.is_compared &= self.retry_delay < SILENCE_MAX;
        self.inquiry = None;
        self.error = error;
    }

    /// Shortens the wait for an external origin, because a new connection may lead to it.
    pub(in crate::stream::sources) fn hurry(&mut self) {
        match &self.attempt {
            _ if !self.is_external() => {}
            None => {
                self.due = 0;
                self.retry_delay = RETRY_DELAY_MIN;
                self.expect_election();
            }
            // Connections to other servers must not end every attempt on a slow one.
            Some(_) if self.is_hurried => {}
            Some(attempt) => {
                // An old interest stream drops its messages until it has a consumer again.
                let is_urgent = self.has_old_origin() && self.reads_work_queue == Some(false);
                let missed_heartbeat = SECOND * 5 / 4 + 2 * self.round_trip;
                let wait = if is_urgent {
                    missed_heartbeat
                } else {
                    SILENCE_MAX
                };
                self.due = attempt.active_at + wait.min(SILENCE_MAX);
                self.is_hurried = true;
                // The timeout of this attempt takes one.
                self.short_waits = SHORT_WAITS + 1;
            }
        }
    }

    /// Starts a wait for the origin. An external one has the time `external`.
    pub(super) fn wait_from(&mut self, now: Nanos, external: Nanos) {
        self.due = now
            + if self.source.external.is_some() {
                external
            } else {
                SILENCE_MAX
            };
    }

    /// Notes that the origin may be starting.
    pub(super) fn expect_election(&mut self) {
        self.short_waits = SHORT_WAITS;
    }

    /// Notes that the attempt has timed out.
    pub(super) fn note_timeout(&mut self) {
        self.error = Some(ApiError::ORIGIN_SILENT);
        self.short_waits = self.short_waits.saturating_sub(1);
    }

    /// Starts the wait for an answer. An external origin has at most the time `timeout`.
    pub(super) fn await_answer(&mut self, now: Nanos, timeout: Nanos) {
        let wait = match self.short_waits {
            0 => timeout,
            left => {
                timeout.min((SILENCE_MAX << SHORT_WAITS.saturating_sub(left)) + 2 * self.round_trip)
            }
        };
        self.wait_from(now, wait);
    }
}
