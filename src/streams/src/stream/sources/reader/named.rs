//! Reading through a *named* consumer, which a user has created with the policy `flow_control`.
//!
//! Each request resets it to its floor (ADR-60). The reader never creates or deletes it, and makes
//! no inquiry, because the origin may permit nothing else.

use serde_json::{Value, json};

use super::SourceReader;
use super::backoff::EXTERNAL_ANSWER_TIMEOUT;
use super::phase::{Flow, Mode, Phase};
use super::request::Request;
use super::reset::{Reset, Stage, Successor};
use crate::api::{ApiError, SECOND, subjects};
use crate::commit::Gate;
use crate::contents::SourcePosition;
use crate::interface::Nanos;
use crate::services::Account;
use crate::stream::sources::start_of;

/// Longest wait for the answer to a reset. A nats-server gives none if the consumer is missing.
const RESET_TIMEOUT: Nanos = 10 * SECOND;

impl Phase {
    #[inline]
    fn reset(&self) -> Option<&Reset> {
        match &self.flow()?.mode {
            Mode::Named(reset) => Some(reset),
            _ => None,
        }
    }

    /// Returns the request and the state of a reset that is in a `stage` which passes the test.
    fn reset_in(&mut self, test: impl Fn(Stage) -> bool) -> Option<(&Request, &mut Reset)> {
        match self.reading()? {
            (
                request,
                Flow {
                    mode: Mode::Named(reset),
                    ..
                },
            ) if test(reset.stage) => Some((request, reset)),
            _ => None,
        }
    }
}

impl SourceReader {
    /// Enters `Reading`, and asks the origin to deliver the unconfirmed messages again.
    pub(super) fn reset(&mut self, position: &SourcePosition, account: &Account, gate: &mut Gate) {
        let mut timeout = RESET_TIMEOUT;
        if self.phase.request().is_some() {
            if self.report.error.is_some() {
                // On a slow connection, the answer waits behind deliveries.
                timeout = EXTERNAL_ANSWER_TIMEOUT;
            }
            self.note_timeout();
        }
        let source = self.spec.source();
        let [name, deliver_subject] = source.named_consumer().unwrap_or_default();
        let mut reset = Box::new(Reset {
            subject: subjects::consumer_reset(self.spec.api(), &source.name, name),
            body: json!(self.describe(position, "", account).1),
            stage: Stage::Asked,
            successor: None,
        });
        let request = self.begin_request(deliver_subject.to_owned(), account);
        reset.send(0, Stage::Asked, &request, gate);
        let mode = Mode::Named(reset);
        self.phase = Phase::Reading(
            request,
            Flow {
                mode,
                ..Flow::default()
            },
        );
        self.await_answer(account.runtime().now(), timeout);
    }

    /// Returns whether an answer needs no further handling: any reader is stalled, or a refused
    /// rewind is tried again at the floor.
    pub(in crate::stream::sources) fn takes_reset_answer(
        &mut self,
        answer: &Value,
        gate: &mut Gate,
    ) -> bool {
        // A new answer could otherwise end the wait, and hide the error.
        if let Phase::Stalled { .. } = self.phase {
            return true;
        }
        let is_invalid = answer["error"]["err_code"] == ApiError::invalid_reset("").err_code;
        let refused = self
            .phase
            .reset_in(|it| it == Stage::Rewinding && is_invalid);
        refused
            .map(|(request, it)| it.send(0, Stage::NotRewound, request, gate))
            .is_some()
    }

    /// Checks the `info` of the consumer. Another policy would confirm uncopied messages, or none.
    pub(in crate::stream::sources) fn check_named(&self, info: &Value) -> Result<(), ApiError> {
        match self.spec.is_mirror() {
            _ if info["config"]["ack_policy"] == "flow_control" => Ok(()),
            true => Err(ApiError::MIRROR_CONSUMER_POLICY),
            false => Err(ApiError::SOURCE_CONSUMER_POLICY),
        }
    }

    /// Moves the consumer back to a sequence. Returns `false` if this request has tried that.
    pub(in crate::stream::sources) fn rewind(&mut self, sequence: u64, gate: &mut Gate) -> bool {
        let asked = self.phase.reset_in(|it| it == Stage::Asked);
        asked
            .map(|(request, it)| it.send(sequence, Stage::Rewinding, request, gate))
            .is_some()
    }

    pub(in crate::stream::sources) fn is_rewind_refused(&self) -> bool {
        self.phase
            .reset()
            .is_some_and(|it| it.stage == Stage::NotRewound)
    }

    /// Subscribes to the deliveries of the consumer, which has this `info` after its reset.
    pub(super) fn note_reset(&mut self, info: &Value, account: &Account) {
        let Some((request, flow)) = self.phase.reading() else {
            return;
        };
        flow.stream_sequence = flow.stream_sequence.max(start_of(info));
        match &mut flow.mode {
            Mode::Named(reset) if reset.stage >= Stage::Subscribed => reset.stage = Stage::Reading,
            Mode::Named(reset) => {
                reset.stage = Stage::Subscribed;
                request.listen(account);
            }
            _ => {}
        }
    }

    /// Notes that the deliveries of this request may come from a successor of the copied stream.
    pub(in crate::stream::sources) fn note_successor(&mut self, successor: Successor) {
        if let Some((_, reset)) = self.phase.reset_in(|_| true) {
            reset.successor = Some(successor);
        }
    }

    /// Notes that the successor has a copied message with this sequence.
    pub(in crate::stream::sources) fn note_kept(&mut self, sequence: u64) {
        if let Some(successor) = self.successor() {
            self.note_successor(Successor {
                look_back: None,
                kept: sequence,
                ..successor
            });
        }
    }

    /// Returns the argument of [`note_successor`](Self::note_successor), if it was called.
    #[inline]
    pub(in crate::stream::sources) fn successor(&self) -> Option<Successor> {
        self.phase.reset()?.successor
    }

    /// Returns whether `Reading` goes on although its first deliveries are missing.
    pub(super) fn outlasts_gap(&mut self, gate: &mut Gate) -> bool {
        let is_first = self
            .phase
            .flow()
            .is_some_and(|it| it.consumer_sequence == 0);
        let Some((request, reset)) = self.phase.reset_in(|_| is_first) else {
            return false;
        };
        match reset.stage {
            Stage::Subscribed => {
                reset.send(0, Stage::Repeated(request.active_at), request, gate);
                true
            }
            Stage::Repeated(time) => request.active_at < time + RESET_TIMEOUT,
            _ => false,
        }
    }
}
