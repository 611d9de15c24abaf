//! An attempt is *stalled* after the stream has refused a copy. It then only waits for a request of
//! flow control, because a consumer with that policy takes no other confirmation.

use super::{EXTERNAL_SILENCE_MAX, SILENCE_MAX, SourceReader};
use crate::api::subjects;
use crate::commit::Gate;
use crate::links::protocol::{Message, nats_field};
use crate::services::Account;

impl SourceReader {
    pub(super) fn is_stalled(&self) -> bool {
        self.attempt.as_ref().is_some_and(|it| it.stalled.is_some())
    }

    /// Stalls the attempt if it has deliveries to confirm, and returns whether it does.
    pub(super) fn stall(&mut self, account: &Account) -> bool {
        let now = account.runtime().now();
        // The wait slows a full copy down.
        let is_due = self.is_named() || self.stalls_from.is_some_and(|it| it <= now);
        let attempt = self.attempt.as_mut();
        let Some(attempt) = attempt.filter(|it| is_due && it.consumer_sequence > 1) else {
            return false;
        };
        attempt.stalled = Some(attempt.consumer_sequence);
        attempt.consumer_sequence -= 1;
        attempt.stream_sequence -= 1;
        self.stalls_from = Some(now + EXTERNAL_SILENCE_MAX);
        self.due = now + SILENCE_MAX;
        true
    }

    /// Handles a message of the consumer if the attempt is stalled, and returns whether it is.
    #[inline]
    pub(super) fn takes_while_stalled(
        &mut self,
        message: Message,
        account: &Account,
        gate: &mut Gate,
    ) -> bool {
        let Some((Some(count), attempt)) = self.attempt.as_mut().map(|it| (it.stalled, it)) else {
            return false;
        };
        let is_over = if let Some([_, _, number, ..]) = subjects::delivery_numbers(message.reply) {
            attempt.stalled = Some(count + 1);
            // After a gap, the request could come from a restored origin.
            number != count + 1
        } else {
            let subject = nats_field(message.headers, "Consumer-Stalled").unwrap_or(message.reply);
            attempt.answer_flow(subject, gate);
            !subject.is_empty()
        };
        if is_over {
            let error = self.error.take();
            self.retry(error, account);
        }
        true
    }
}
