//! Acknowledging copies to a nats-server before 2.14.
//!
//! Mirrors and sources in nats-server send no acknowledgements, so a setup may block them. The
//! reader finds that out with a *probe*, an acknowledgement that asks for an answer. It then asks
//! for a new consumer, because the end of the old one releases the messages of an interest stream.
//! A work queue also needs a [sweep](super::sweep).
//!
//! Such an origin does not tell that it is restored or created anew, and a sweep must not remove
//! other jobs with the old sequences. Each other new consumer therefore starts with a *witness*,
//! the last copied message, whose time is known. Its acknowledgement is also the next probe.

use serde_json::Value;

use super::{EXTERNAL_SILENCE_MAX, Inquiry, SourceReader};
use crate::api::{self, ApiError};
use crate::commit::{Committer, Gate};
use crate::contents::SourcePosition;
use crate::interface::Nanos;
use crate::links::protocol::Message;
use crate::services::Account;

/// Least time between two probes, and the longest wait for an answer.
const PROBE_INTERVAL: Nanos = EXTERNAL_SILENCE_MAX;

/// Most acknowledgements that an attempt holds back.
const HELD_MAX: usize = 16_384;

/// The last probe of an attempt.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Probe {
    #[default]
    Unsent,
    /// The probe was sent at this time, and has no answer yet.
    Open(Nanos),
    /// An [`Inquiry::Retention`] follows it. If that is answered first, the connection is not slow.
    Overdue,
    /// The next one may be sent at this time.
    Closed(Nanos),
}

impl SourceReader {
    /// Returns whether the next consumer must start with a witness.
    pub(super) fn needs_witness(&self, position: &SourcePosition) -> bool {
        self.has_old_origin()
            && !self.is_sweep_due
            && position.unswept().is_some()
            && self.has_begun(position)
    }

    /// Returns whether the consumer starts with a witness that has not arrived yet.
    #[inline]
    pub(in crate::stream::sources) fn awaits_witness(&self) -> bool {
        self.attempt.as_ref().is_some_and(|it| it.awaits_witness)
    }

    /// Handles the first delivery in place of the witness. Returns `false` if it must be copied.
    #[cold]
    pub(in crate::stream::sources) fn takes_witness(
        &mut self,
        delivery: Message,
        (sequence, time): (u64, Nanos),
        position: &mut SourcePosition,
        committer: &mut Committer,
    ) -> bool {
        self.attempt
            .iter_mut()
            .for_each(|it| it.awaits_witness = false);
        let is_repeat = sequence == position.sequence;
        if is_repeat && time <= position.copied_until() {
            self.acknowledge(delivery.reply, position, committer);
        } else {
            if is_repeat && position.exact_time() > 0 {
                self.error = Some(ApiError::ORIGIN_DIFFERS);
            }
            position.set_unswept(None);
            committer.demand_journal();
        }
        is_repeat
    }

    /// Acknowledges a delivery after its commit.
    pub(super) fn acknowledge(
        &mut self,
        subject: &[u8],
        position: &mut SourcePosition,
        committer: &mut Committer,
    ) {
        let Some(attempt) = self
            .attempt
            .as_mut()
            .filter(|_| api::is_valid_literal(subject))
        else {
            return;
        };
        if position.unswept().is_none() {
            position.set_unswept(Some(attempt.stream_sequence));
            committer.demand_journal();
        }
        if attempt.active_at < self.confirms_from && attempt.held.len() < HELD_MAX {
            return attempt.held.push(subject.to_vec());
        }
        self.send_ack(subject, committer.gate());
    }

    /// Returns whether the consumer with this `info` is read before it may be acknowledged. In
    /// a cluster, it does not keep a worker from removing the jobs meanwhile. Elsewhere it waits,
    /// because the jobs stay in the origin if an attempt ends with held acknowledgements.
    pub(super) fn can_hold_acks(&self, info: &Value) -> bool {
        self.has_old_origin()
            && self.has_remote_workers
            && info["num_pending"].as_u64() < Some(HELD_MAX as u64 / 2)
    }

    /// Sends the held acknowledgements once they are due.
    pub(super) fn release_acks(&mut self, gate: &mut Gate) {
        let attempt = self
            .attempt
            .as_mut()
            .filter(|it| it.active_at >= self.confirms_from);
        for subject in attempt
            .map(|it| std::mem::take(&mut it.held))
            .unwrap_or_default()
        {
            self.send_ack(&subject, gate);
        }
    }

    /// Sends an acknowledgement. A probe waits until no delivery is on its way.
    fn send_ack(&mut self, subject: &[u8], gate: &mut Gate) {
        let Some(attempt) = &mut self.attempt else {
            return;
        };
        let now = attempt.active_at;
        let is_due = match attempt.probe {
            Probe::Unsent => true,
            Probe::Closed(time) => time <= now,
            Probe::Open(_) | Probe::Overdue => false,
        };
        let mut message = Message {
            subject,
            ..Message::default()
        };
        if is_due && self.lag == 0 {
            attempt.probe = Probe::Open(now);
            message.reply = attempt.reply.as_bytes();
        }
        message.publish(gate.events());
    }

    /// Asks for the retention of the origin if it still sends, but has not answered the probe.
    pub(super) fn watch_probe(&mut self, account: &Account, gate: &mut Gate) {
        let runtime = account.runtime();
        let is_overdue =
            |probe| matches!(probe, Probe::Open(time) if time + PROBE_INTERVAL <= runtime.now());
        if let Some(mut attempt) = self.attempt.take_if(|it| is_overdue(it.probe)) {
            let (subject, body) = self.question(Inquiry::Retention, &runtime.random_name(12));
            attempt.ask(&subject, None, &body, gate);
            attempt.probe = Probe::Overdue;
            self.attempt = Some(attempt);
        }
    }

    /// Handles an answer if it belongs to a probe, and returns whether it does.
    pub(in crate::stream::sources) fn takes_probe_answer(
        &mut self,
        answer: Message,
        is_work_queue: bool,
        position: &mut SourcePosition,
        account: &Account,
    ) -> bool {
        let Some(attempt) = &mut self.attempt else {
            return false;
        };
        let now = account.runtime().now();
        match (attempt.probe, answer.payload.is_empty()) {
            (Probe::Unsent, _) => return false,
            // A status says that nobody has got the probe.
            (_, true) if !answer.headers.is_empty() => {}
            (_, true) => {
                attempt.probe = Probe::Closed(now + PROBE_INTERVAL);
                self.error.take_if(|it| *it == ApiError::ACKS_LOST);
                position.set_unswept(None);
            }
            // Deliveries can overtake the answer to the creation of their consumer.
            _ if self.answered != self.consumer => return false,
            (Probe::Overdue, _) => {
                self.is_sweep_due = is_work_queue;
                if !is_work_queue {
                    position.set_unswept(None);
                } else if !std::mem::replace(&mut self.has_warned_of_acks, true) {
                    log::warn!(
                        "The work queue {:?} answers no acknowledgement of its copy, so it keeps \
                         each job for about 20 s. Let $JS.ACK.> reach it as a service",
                        self.source.name
                    );
                }
                self.renew(account);
            }
            _ => {}
        }
        true
    }
}
