//! Reading through a *named* consumer, which a user has created with the policy `flow_control`.
//!
//! Each request resets it to its floor (ADR-60). The reader never creates or deletes it, and makes
//! no inquiry, because the origin may permit nothing else.

use serde_json::{Value, json};

use super::SourceReader;
use super::backoff::EXTERNAL_ANSWER_TIMEOUT;
use super::phase::{Flow, Mode, Phase, Request};
use crate::api::{ApiError, SECOND, subjects};
use crate::commit::Gate;
use crate::contents::{Origin, SourcePosition};
use crate::interface::Nanos;

use crate::services::Account;
use crate::stream::sources::start_of;
use crate::stream::sources::verdict::Delivery;

/// Longest wait for the answer to a reset. A nats-server gives none if the consumer is missing.
const RESET_TIMEOUT: Nanos = 10 * SECOND;

/// The steps of a reset, in their order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Asked,
    /// The floor is beyond the position, so a further reset has named a sequence.
    Rewinding,
    /// The origin has refused that sequence.
    NotRewound,
    Subscribed,
    /// Another subscriber has drawn the first deliveries, so the reset was repeated at this time.
    Repeated(Nanos),
    /// The origin has answered that.
    Reading,
}

/// What `Reading` needs for a named consumer.
pub(super) struct Reset {
    subject: String,
    body: Value,
    stage: Stage,
    successor: Option<Successor>,
}

/// A stream that may have replaced the origin, until a delivery shows which messages it has kept.
#[derive(Clone, Copy)]
pub(in crate::stream::sources) struct Successor {
    pub(in crate::stream::sources) origin: Origin,
    /// Whether it has told another identity. Otherwise it is usually the same stream.
    pub(in crate::stream::sources) is_certain: bool,
    /// The last sequence that it is known to share with the copy.
    pub(in crate::stream::sources) kept: u64,
    /// How far below its floor the consumer has started, while the copy may lack messages before
    /// that, as on an older volume.
    pub(in crate::stream::sources) reach: Option<u64>,
    /// Whether the consumer was beyond the last copy before it was moved back.
    pub(in crate::stream::sources) is_floor_ahead: bool,
}

impl Successor {
    /// Returns whether a delivery can tell a copy with the last sequence `copied` anything.
    pub(in crate::stream::sources) fn must_compare(self, sequence: u64, copied: u64) -> bool {
        self.is_certain || (self.reach.is_some() && self.is_floor_ahead) || sequence <= copied
    }

    /// Returns whether a delivery is a message that was copied up to `position`. A nats-server does
    /// not tell a restored stream from a new one, but the times do, within a `margin`.
    pub(in crate::stream::sources) fn has_kept(
        self,
        delivery: &Delivery,
        position: &SourcePosition,
        margin: Nanos,
    ) -> bool {
        let Delivery { sequence, time, .. } = *delivery;
        match self.is_certain {
            true => position.spans().iter().any(|it| it.has(sequence, time)),
            false => sequence <= position.sequence && !position.lacks(sequence, time, margin),
        }
    }
}

impl Reset {
    /// Sends the reset. Without a `sequence`, it goes to the floor.
    fn send(&mut self, sequence: u64, stage: Stage, request: &Request, gate: &mut Gate) {
        self.stage = stage;
        let body = json!({"seq": sequence, "copy": self.body});
        // A nats-server ignores `copy`, and tells its identity only in exchange for one.
        request.send(&self.subject, Some("unknown"), &body.to_string(), gate);
    }
}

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

    /// Handles an answer that tells nothing new of the origin, and returns whether it is one.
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
                reach: None,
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
