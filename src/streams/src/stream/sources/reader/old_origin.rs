//! Acknowledging copies to a nats-server before 2.14.
//!
//! Mirrors and sources in nats-server send no acknowledgements, so a setup may block them. The
//! reader finds that out with a *probe*, an acknowledgement that asks for an answer. It then asks
//! for a new consumer, because the end of the old one releases the messages of an interest stream.
//! A work queue also needs a [sweep](super::sweep).
//!
//! Such an origin does not tell that it is restored or created anew, and a sweep must not remove
//! other jobs with the old sequences. Each other new consumer therefore starts with a *check
//! message*: the last copied one, whose time is known. Its acknowledgement is also the next probe.

use serde_json::Value;

use super::acks::{Acks, Probe};
use super::backoff::EXTERNAL_SILENCE_MAX;
use super::phase::{Flow, Mode, Phase};
use super::request::Request;
use super::sweep::Sweep;
use super::{Inquiry, SourceReader};
use crate::api::{self, ApiError, ConsumerConfig};
use crate::commit::{Committer, Gate};
use crate::contents::SourcePosition;
use crate::interface::Nanos;
use crate::links::protocol::Message;
use crate::services::Account;
use crate::stream::sources::delivery::Delivery;

/// Least time between two probes, and the longest wait for an answer.
const PROBE_INTERVAL: Nanos = EXTERNAL_SILENCE_MAX;

/// Most acknowledgements that a reader holds back.
const HELD_MAX: usize = 16_384;

/// What a reader keeps from one consumer on such an origin to the next.
#[derive(Default)]
pub(super) struct OldOrigin {
    /// Name of the last consumer whose creation the origin has answered.
    answered: String,
    /// Whether the next consumer replaces a working one, so that a sweep can follow.
    is_sweep_due: bool,
    has_warned: bool,
}

impl OldOrigin {
    pub(super) fn note_created(&mut self, consumer: &str) {
        consumer.clone_into(&mut self.answered);
    }

    pub(super) fn cancel_sweep(&mut self) {
        self.is_sweep_due = false;
    }
}

impl Phase {
    #[inline]
    fn acks(&self) -> Option<&Acks> {
        match &self.flow()?.mode {
            Mode::Acks(acks) => Some(acks),
            _ => None,
        }
    }

    fn acks_mut(&mut self) -> Option<(&Request, &mut Acks)> {
        match self.reading()? {
            (
                request,
                Flow {
                    mode: Mode::Acks(acks),
                    ..
                },
            ) => Some((request, acks)),
            _ => None,
        }
    }
}

impl SourceReader {
    /// Returns the state for the next consumer if the origin is an old one. Moves the start in its
    /// `config` back if that must begin with a check message.
    pub(super) fn plan_acks(
        &mut self,
        position: &SourcePosition,
        config: &mut ConsumerConfig,
    ) -> Option<Box<Acks>> {
        let old = self
            .origin
            .is_old()
            .then(|| self.old_origin.get_or_insert_default())?;
        let awaits_check_message =
            !old.is_sweep_due && position.unswept().is_some() && self.spec.has_begun(position);
        if awaits_check_message {
            config.start_at(position.sequence);
        }
        Some(Box::new(Acks {
            awaits_check_message,
            ..Acks::default()
        }))
    }

    /// Deletes the `previous` consumer with acknowledgements, and plans a sweep if that is due.
    pub(super) fn clean_up_after(
        &mut self,
        previous: &str,
        position: &SourcePosition,
        account: &Account,
        gate: &mut Gate,
    ) {
        let Some((old, (_, acks))) = self.old_origin.as_mut().zip(self.phase.acks_mut()) else {
            return;
        };
        if std::mem::take(&mut old.is_sweep_due) {
            acks.sweep = Sweep::plan(position, &self.spec, account);
        }
        self.spec.delete(previous, account, gate);
        // The requests during an outage have deleted nothing.
        if old.answered != previous {
            self.spec.delete(&old.answered, account, gate);
        }
    }

    /// Returns whether the consumer starts with a check message that has not arrived yet.
    #[inline]
    pub(in crate::stream::sources) fn awaits_check_message(&self) -> bool {
        self.phase.acks().is_some_and(|it| it.awaits_check_message)
    }

    /// Handles the first delivery that is the check message or comes in its place.
    #[cold]
    pub(in crate::stream::sources) fn end_check(
        &mut self,
        delivery: &Delivery,
        position: &mut SourcePosition,
        committer: &mut Committer,
    ) {
        if let Some((_, acks)) = self.phase.acks_mut() {
            acks.awaits_check_message = false;
        }
        let has_last_sequence = delivery.sequence == position.sequence;
        if has_last_sequence && delivery.time <= position.copied_until() {
            return self.acknowledge(delivery.message.reply, position, committer);
        } else if has_last_sequence && position.exact_time() > 0 {
            self.report.error = Some(ApiError::ORIGIN_DIFFERS);
        }
        // The old sequences may now be other jobs, which no sweep must remove.
        position.set_unswept(None);
        committer.demand_journal();
    }

    /// Acknowledges the last delivery after its commit.
    pub(super) fn acknowledge(
        &mut self,
        subject: &[u8],
        position: &mut SourcePosition,
        committer: &mut Committer,
    ) {
        let sequence = self.phase.flow().map(|it| it.stream_sequence);
        let Some((request, acks)) = self
            .phase
            .acks_mut()
            .filter(|_| api::is_valid_literal(subject))
        else {
            return;
        };
        if position.unswept().is_none() {
            position.set_unswept(sequence);
            committer.demand_journal();
        }
        if request.active_at < self.consumer.confirms_from && acks.held.len() < HELD_MAX {
            return acks.held.push(subject.to_vec());
        }
        acks.send(subject, request, self.report.lag, committer.gate());
    }

    /// Returns whether the consumer with this `info` is read before it may be acknowledged. In
    /// a cluster, it does not keep a worker from removing the jobs meanwhile. Elsewhere it waits,
    /// because the jobs stay in the origin if `Reading` ends with held acknowledgements.
    pub(super) fn can_hold_acks(&self, info: &Value) -> bool {
        self.origin.is_old()
            && self.origin.state().has_remote_workers
            && info["num_pending"].as_u64() < Some(HELD_MAX as u64 / 2)
    }

    /// Does what is due at a sign of the consumer: the held acknowledgements, the next step of a
    /// sweep, or the question that shows whether an unanswered probe is lost.
    pub(super) fn watch_acks(&mut self, account: &Account, gate: &mut Gate) {
        let runtime = account.runtime();
        let Some((request, acks)) = self.phase.acks_mut() else {
            return;
        };
        if request.active_at >= self.consumer.confirms_from {
            for subject in std::mem::take(&mut acks.held) {
                acks.send(&subject, request, self.report.lag, gate);
            }
        }
        match (&mut acks.sweep, acks.probe) {
            // The answer to a probe would end the consumer with its sweep.
            (Some(sweep), _) => {
                if let Err(error) = sweep.watch(&self.spec, account, gate) {
                    self.report.error = Some(error);
                }
            }
            (None, Probe::Open(time)) if time + PROBE_INTERVAL <= runtime.now() => {
                acks.probe = Probe::Overdue;
                let (subject, body) = self.question(Inquiry::Contact, &runtime.random_name(12));
                self.phase
                    .request()
                    .iter()
                    .for_each(|it| it.send(&subject, None, &body, gate));
            }
            _ => {}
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
        let Some((old, (_, acks))) = self.old_origin.as_mut().zip(self.phase.acks_mut()) else {
            return false;
        };
        match (acks.probe, answer.payload.is_empty()) {
            (Probe::Unsent, _) => return false,
            // A status says that nobody has got the probe.
            (_, true) if !answer.headers.is_empty() => {}
            (_, true) => {
                acks.probe = Probe::Closed(account.runtime().now() + PROBE_INTERVAL);
                self.report.error.take_if(|it| *it == ApiError::ACKS_LOST);
                position.set_unswept(None);
            }
            // Deliveries can overtake the answer to the creation of their consumer.
            _ if old.answered != self.consumer.name() => return false,
            (Probe::Overdue, _) => {
                old.is_sweep_due = is_work_queue;
                if !is_work_queue {
                    position.set_unswept(None);
                } else if !std::mem::replace(&mut old.has_warned, true) {
                    log::warn!(
                        "The work queue {:?} answers no acknowledgement of its copy, so it keeps \
                         each job for about 20 s. Let $JS.ACK.> reach it as a service",
                        self.spec.source().name
                    );
                }
                self.renew(account);
            }
            _ => {}
        }
        true
    }

    /// Returns whether an answer or delivery with this id belongs to the sweep.
    pub(in crate::stream::sources) fn has_sweep(&self, id: u64) -> bool {
        self.phase
            .acks()
            .and_then(|it| it.sweep.as_ref())
            .is_some_and(|it| it.id() == id)
    }

    /// Handles an answer, a delivery or a heartbeat for the sweep.
    pub(in crate::stream::sources) fn go_on_with_sweep(
        &mut self,
        message: Message,
        position: &mut SourcePosition,
        account: &Account,
        committer: &mut Committer,
    ) {
        let Some((_, acks)) = self.phase.acks_mut() else {
            return;
        };
        if let Some(sweep) = acks
            .sweep
            .take_if(|it| it.ends_with(message, &self.spec, account, committer.gate()))
        {
            self.report.error.take_if(|it| *it == ApiError::ACKS_LOST);
            position.set_unswept(Some(sweep.last() + 1).filter(|it| *it <= position.sequence));
            committer.demand_journal();
            sweep.end(account);
        }
    }
}
