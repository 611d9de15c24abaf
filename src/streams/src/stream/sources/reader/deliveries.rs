//! Following the numbers of the deliveries, heartbeats and requests for flow control.

use super::SourceReader;
use crate::api::{ApiError, SECOND, subjects};
use crate::commit::{Committer, Gate};
use crate::contents::SourcePosition;
use crate::format::SEQUENCE_MAX;
use crate::interface::Nanos;
use crate::links::protocol::{self, Message};
use crate::services::Account;

impl SourceReader {
    /// Handles a message of the consumer. Returns the sequence and time of one that must be copied.
    /// [`note_copied`](Self::note_copied) or [`note_not_copied`](Self::note_not_copied) follows.
    ///
    /// `copied` is the sequence of the last copy.
    pub(in crate::stream::sources) fn receive(
        &mut self,
        message: Message,
        copied: u64,
        account: &Account,
        gate: &mut Gate,
    ) -> Option<(u64, Nanos)> {
        if self.takes_while_stalled(message, account, gate) {
            return None;
        }
        self.note_heard(account.runtime().now());
        self.is_hurried = false;
        self.short_waits = 0;
        self.error
            .take_if(|error| *error == ApiError::ORIGIN_SILENT);
        if self.has_old_origin() {
            self.release_acks(gate);
            // The answer to a probe would end the attempt with its sweep.
            if !self.watch_sweep(account, gate) {
                self.watch_probe(account, gate);
            }
        }
        // A durable consumer repeats the messages whose confirmation it lacks.
        let may_repeat = self.is_external() || self.is_named();
        let attempt = self.attempt.as_mut()?;
        if let Some([_, sequence, consumer_sequence, time, pending]) =
            subjects::delivery_numbers(message.reply)
        {
            self.lag = pending;
            let passed = if may_repeat {
                attempt.stream_sequence
            } else {
                copied
            };
            if consumer_sequence == attempt.consumer_sequence + 1
                && (passed + 1..SEQUENCE_MAX).contains(&sequence)
            {
                attempt.consumer_sequence = consumer_sequence;
                attempt.stream_sequence = sequence;
                let is_wanted = sequence > copied || (sequence == copied && attempt.awaits_witness);
                return is_wanted.then_some((sequence, time.cast_signed()));
            }
        } else if protocol::nats_field(message.headers, "Last-Consumer")
            .is_none_or(|last| protocol::number(last) == Some(attempt.consumer_sequence))
        {
            let stalled = protocol::nats_field(message.headers, "Consumer-Stalled");
            attempt.answer_flow(stalled.unwrap_or(message.reply), gate);
            // A busy origin may have refused the last confirmation.
            if attempt.consumer_sequence > 0 {
                self.confirmed = 0;
            }
            return None;
        }
        if !self.outlasts_gap(gate) {
            self.note_gap(account);
        }
        None
    }

    /// Ends the attempt because a delivery is missing.
    pub(super) fn note_gap(&mut self, account: &Account) {
        // A restored durable consumer goes on with old numbers.
        self.is_compared = false;
        self.confirmed = u64::MAX;
        let is_lasting = self.retry_delay >= SECOND;
        self.retry(is_lasting.then_some(ApiError::DELIVERIES_LOST), account);
    }

    /// Notes that the stream has accepted the copy of a delivery.
    pub(in crate::stream::sources) fn note_copied(
        &mut self,
        delivery: Message,
        position: &mut SourcePosition,
        committer: &mut Committer,
    ) {
        self.retry_delay = 0;
        self.has_failed_trial = false;
        if self.has_old_origin() {
            self.acknowledge(delivery.reply, position, committer);
        }
    }

    /// Ends the attempt because the stream has refused a copy.
    pub(in crate::stream::sources) fn note_not_copied(
        &mut self,
        error: ApiError,
        account: &Account,
    ) {
        self.lag += 1;
        if self.stall(account) {
            self.error = Some(error);
        } else {
            self.retry(Some(error), account);
        }
    }
}
