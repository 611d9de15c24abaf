//! Acknowledging copies to a nats-server before 2.14.
//!
//! Mirrors and sources in nats-server send no acknowledgements, so a setup may block them. The
//! reader finds that out with a *probe*, an acknowledgement that asks for an answer. It then asks
//! for a new consumer, because the end of the old one releases the messages of an interest stream.
//! A work queue also needs a [sweep](super::sweep).

use super::{EXTERNAL_SILENCE_MAX, Inquiry, SourceReader};
use crate::api::{self, ApiError};
use crate::commit::{Committer, Gate};
use crate::contents::SourcePosition;
use crate::interface::Nanos;
use crate::links::protocol::Message;
use crate::services::Account;

/// Least time between two probes, and the longest wait for an answer.
const PROBE_INTERVAL: Nanos = EXTERNAL_SILENCE_MAX;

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
    /// Acknowledges a delivery after its commit. A probe waits until no delivery is on its way.
    pub(super) fn acknowledge(&mut self, subject: &[u8], gate: &mut Gate) {
        let Some(attempt) = self
            .attempt
            .as_mut()
            .filter(|_| api::is_valid_literal(subject))
        else {
            return;
        };
        self.first_unproven.get_or_insert(attempt.stream_sequence);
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
        committer: &mut Committer,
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
                self.first_unproven = None;
            }
            // Deliveries can overtake the answer to the creation of their consumer.
            _ if self.answered != self.consumer => return false,
            (Probe::Overdue, _) => {
                if is_work_queue && position.unswept().is_none() {
                    log::warn!(
                        "The work queue {:?} answers no acknowledgement of its copy, so it keeps \
                         each job for about 20 s. Let $JS.ACK.> reach it as a service",
                        self.source.name
                    );
                    position.set_unswept(self.first_unproven);
                    committer.demand_journal();
                }
                self.stop(account);
                // The origin is the same, and an inquiry could outlast the old consumer.
                self.inquiry = Some(Inquiry::State);
            }
            _ => {}
        }
        true
    }
}
