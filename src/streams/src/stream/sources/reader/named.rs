//! Reading through a *named* consumer, which a user has created with the policy `flow_control`.
//!
//! Each attempt resets it to its floor (ADR-60). The reader never creates or deletes it, and makes
//! no inquiry, because the origin may permit nothing else.

use serde_json::{Value, json};

use super::{Attempt, SourceReader};
use crate::api::{ApiError, SECOND, subjects};
use crate::commit::Gate;
use crate::contents::{Origin, SourcePosition};
use crate::interface::Nanos;
use crate::links::Purpose;
use crate::services::Account;

/// Longest wait for the answer to a reset. A nats-server gives none if the consumer is missing.
const RESET_TIMEOUT: Nanos = 10 * SECOND;

/// The steps of an attempt, in their order.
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

/// The state of an attempt with a named consumer.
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
}

impl Attempt {
    fn stage(&self) -> Option<Stage> {
        self.reset.as_ref().map(|it| it.stage)
    }

    fn enter(&mut self, stage: Stage) {
        self.reset.iter_mut().for_each(|it| it.stage = stage);
    }

    /// Sends the reset. Without a `sequence`, it goes to the floor.
    fn send_reset(&mut self, sequence: u64, stage: Stage, gate: &mut Gate) {
        self.enter(stage);
        if let Some(reset) = &self.reset {
            let body = json!({"seq": sequence, "copy": reset.body});
            // A nats-server ignores `copy`, and tells its identity only in exchange for one.
            self.ask(&reset.subject, Some("unknown"), &body.to_string(), gate);
        }
    }
}

impl SourceReader {
    pub(in crate::stream::sources) fn is_named(&self) -> bool {
        self.source.named_consumer().is_some()
    }

    /// Ends the last attempt, and asks the origin to deliver the unconfirmed messages again.
    pub(super) fn reset(&mut self, position: &SourcePosition, account: &Account, gate: &mut Gate) {
        let mut timeout = RESET_TIMEOUT;
        if self.attempt.is_some() {
            if self.error.is_some() {
                // On a slow connection, the answer waits behind deliveries.
                timeout = super::EXTERNAL_ANSWER_TIMEOUT;
            }
            self.note_timeout();
        }
        let [name, _] = self.source.named_consumer().unwrap_or_default();
        let api = self.source.external.as_ref().map_or("", |it| &it.api);
        let reset = Reset {
            subject: subjects::consumer_reset(api, &self.source.name, name),
            body: json!(self.request(position, "", account).1),
            stage: Stage::Asked,
            successor: None,
        };
        let attempt = self.begin_attempt(account);
        attempt.reset = Some(Box::new(reset));
        attempt.send_reset(0, Stage::Asked, gate);
        self.await_answer(account.runtime().now(), timeout);
    }

    /// Handles an answer that tells nothing new of the origin, and returns whether it is one.
    pub(in crate::stream::sources) fn takes_reset_answer(
        &mut self,
        answer: &Value,
        gate: &mut Gate,
    ) -> bool {
        let Some(attempt) = &mut self.attempt else {
            return false;
        };
        let is_invalid = answer["error"]["err_code"] == ApiError::invalid_reset("").err_code;
        match attempt.stage() {
            // A new answer could otherwise end the wait, and hide the error.
            _ if attempt.stalled.is_some() => {}
            Some(Stage::Rewinding) if is_invalid => attempt.send_reset(0, Stage::NotRewound, gate),
            _ => return false,
        }
        true
    }

    /// Checks the `info` of the consumer. Another policy would confirm uncopied messages, or none.
    pub(in crate::stream::sources) fn check_named(&self, info: &Value) -> Result<(), ApiError> {
        match self.is_mirror {
            _ if info["config"]["ack_policy"] == "flow_control" => Ok(()),
            true => Err(ApiError::MIRROR_CONSUMER_POLICY),
            false => Err(ApiError::SOURCE_CONSUMER_POLICY),
        }
    }

    /// Moves the consumer back to a sequence. Returns `false` if this attempt has tried that.
    pub(in crate::stream::sources) fn rewind(&mut self, sequence: u64, gate: &mut Gate) -> bool {
        let attempt = self
            .attempt
            .as_mut()
            .filter(|it| it.stage() == Some(Stage::Asked));
        attempt
            .map(|it| it.send_reset(sequence, Stage::Rewinding, gate))
            .is_some()
    }

    pub(in crate::stream::sources) fn is_rewind_refused(&self) -> bool {
        self.attempt.as_ref().and_then(Attempt::stage) == Some(Stage::NotRewound)
    }

    /// Subscribes to the deliveries, which follow the sequence `passed`.
    pub(super) fn note_reset(&mut self, passed: u64, account: &Account) {
        if let (Some(attempt), Some([_, subject])) =
            (&mut self.attempt, self.source.named_consumer())
        {
            attempt.stream_sequence = attempt.stream_sequence.max(passed);
            if attempt.stage() >= Some(Stage::Subscribed) {
                return attempt.enter(Stage::Reading);
            }
            attempt.enter(Stage::Subscribed);
            attempt.subscribe(Purpose::Source, subject, account);
        }
    }

    /// Notes that the deliveries of this attempt come from a successor of the copied stream.
    pub(in crate::stream::sources) fn note_successor(&mut self, successor: Successor) {
        if let Some(reset) = self.attempt.as_mut().and_then(|it| it.reset.as_mut()) {
            reset.successor = Some(successor);
        }
    }

    /// Returns the argument of [`note_successor`](Self::note_successor), if it was called.
    #[inline]
    pub(in crate::stream::sources) fn successor(&self) -> Option<Successor> {
        self.attempt.as_ref()?.reset.as_ref()?.successor
    }

    /// Returns whether the attempt goes on although it has missed deliveries.
    pub(super) fn outlasts_gap(&mut self, gate: &mut Gate) -> bool {
        let Some(attempt) = self.attempt.as_mut().filter(|it| it.consumer_sequence == 0) else {
            return false;
        };
        match attempt.stage() {
            Some(Stage::Subscribed) => {
                attempt.send_reset(0, Stage::Repeated(attempt.active_at), gate);
                true
            }
            Some(Stage::Repeated(time)) => attempt.active_at < time + RESET_TIMEOUT,
            _ => false,
        }
    }
}
