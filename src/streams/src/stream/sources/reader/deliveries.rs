//! `Reading` and `Stalled`: the numbers of the deliveries, heartbeats and flow control.
//!
//! A delivery that this file holds back is not lost. The position stays before it, so the next
//! consumer delivers it again. [The verdict](crate::stream::sources::verdict) lists the skips.

use super::SourceReader;
use super::backoff::{EXTERNAL_SILENCE_MAX, SILENCE_MAX};
use super::phase::Phase;
use super::request::flow_subject;
use crate::api::{ApiError, subjects};
use crate::commit::{Committer, Gate};
use crate::contents::SourcePosition;
use crate::format::SEQUENCE_MAX;
use crate::links::protocol::{Message, nats_field, number};
use crate::services::Account;
use crate::stream::sources::delivery::Delivery;

impl SourceReader {
    /// Handles a message of the consumer, and returns it if it is the next delivery in order.
    /// `copied` is the sequence of the last copy.
    pub(in crate::stream::sources) fn receive<'a>(
        &mut self,
        message: Message<'a>,
        copied: u64,
        account: &Account,
        gate: &mut Gate,
    ) -> Option<Delivery<'a>> {
        if let Phase::Stalled { .. } = self.phase {
            self.receive_while_stalled(message, account, gate);
            return None;
        }
        self.note_heard(account.runtime().now());
        self.backoff.note_sign();
        self.report
            .error
            .take_if(|error| *error == ApiError::ORIGIN_SILENT);
        if self.origin.is_old() {
            self.watch_acks(account, gate);
        }
        // A durable consumer repeats the messages whose confirmation it lacks.
        let may_repeat = self.spec.may_be_remote() || self.spec.is_named();
        let (_, flow) = self.phase.reading()?;
        if let Some([_, sequence, consumer_sequence, time, pending]) =
            subjects::delivery_numbers(message.reply)
        {
            self.report.lag = pending;
            let passed = if may_repeat {
                flow.stream_sequence
            } else {
                copied
            };
            if consumer_sequence == flow.consumer_sequence + 1
                && (passed + 1..SEQUENCE_MAX).contains(&sequence)
            {
                flow.consumer_sequence = consumer_sequence;
                flow.stream_sequence = sequence;
                let time = time.cast_signed();
                return Some(Delivery {
                    message,
                    sequence,
                    time,
                });
            }
        } else if nats_field(message.headers, "Last-Consumer")
            .is_none_or(|last| number(last) == Some(flow.consumer_sequence))
        {
            flow.answer(flow_subject(message), gate);
            // A busy origin may have refused the last confirmation.
            if flow.consumer_sequence > 0 {
                self.consumer.confirmed = Some(0);
            }
            return None;
        }
        if !self.outlasts_gap(gate) {
            self.note_gap(account);
        }
        None
    }

    /// Begins anew because a delivery is missing.
    pub(super) fn note_gap(&mut self, account: &Account) {
        // A restored durable consumer goes on with old numbers.
        self.comparison.demand_search();
        self.consumer.confirmed = None;
        let is_lasting = self.backoff.is_failure_lasting();
        self.retry(is_lasting.then_some(ApiError::DELIVERIES_LOST), account);
    }

    /// Notes that the stream has the message of a delivery, which an old origin must be told.
    #[inline]
    pub(in crate::stream::sources) fn note_copied(
        &mut self,
        delivery: &Delivery,
        position: &mut SourcePosition,
        committer: &mut Committer,
    ) {
        self.backoff.note_progress();
        self.comparison.note_progress();
        if self.origin.is_old() {
            self.acknowledge(delivery.message.reply, position, committer);
        }
    }

    /// Leaves `Reading` because the stream has refused the copy of the last delivery.
    pub(in crate::stream::sources) fn note_not_copied(
        &mut self,
        error: ApiError,
        account: &Account,
    ) {
        let now = account.runtime().now();
        self.report.lag += 1;
        // A consumer with the policy `flow_control` takes no other confirmation of the earlier
        // deliveries. The wait for it slows a full stream down, so an own consumer rarely gets it.
        let may_stall =
            self.spec.is_named() || self.consumer.stalls_from.is_some_and(|it| it <= now);
        match std::mem::take(&mut self.phase) {
            Phase::Reading(request, mut flow) if may_stall && flow.consumer_sequence > 1 => {
                let deliveries = flow.consumer_sequence;
                flow.consumer_sequence -= 1;
                flow.stream_sequence -= 1;
                self.phase = Phase::Stalled {
                    request,
                    flow,
                    deliveries,
                };
                self.consumer.stalls_from = Some(now + EXTERNAL_SILENCE_MAX);
                self.backoff.wait_until(now + SILENCE_MAX);
                self.report.error = Some(error);
            }
            phase => {
                self.phase = phase;
                self.retry(Some(error), account);
            }
        }
    }

    #[cold]
    fn receive_while_stalled(&mut self, message: Message, account: &Account, gate: &mut Gate) {
        let Phase::Stalled {
            flow, deliveries, ..
        } = &mut self.phase
        else {
            return;
        };
        let is_over = if let Some([_, _, number, ..]) = subjects::delivery_numbers(message.reply) {
            *deliveries += 1;
            // After a gap, the request could come from a restored origin.
            number != *deliveries
        } else {
            flow.answer(flow_subject(message), gate);
            !flow_subject(message).is_empty()
        };
        if is_over {
            let error = self.report.error.take();
            self.retry(error, account);
        }
    }
}
