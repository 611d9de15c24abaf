//! A *sweep* removes the copied jobs of a work queue that gets no acknowledgements.
//!
//! A nats-server removes a job when it delivers it to a consumer without acknowledgements, unless
//! another consumer needs it. The consumer of the reader needs each job after the committed
//! position at which it has started, so a second one removes exactly the jobs before that.
//!
//! A third one, the *guard*, starts at the same position. It protects the later jobs if a cluster
//! has changed its leader, because the consumer of the reader stays on the old one. Neither may
//! start at a time, which crashes nats-server 2.9 if a stream in memory has gaps.

use gnatsd_core::proto::headers;
use serde_json::{Value, json};

use super::backoff::EXTERNAL_ANSWER_TIMEOUT;
use super::request::{ACK_WAIT, Request, answer_flow_control, flow_subject};
use super::spec::SourceSpec;
use crate::api::{AckPolicy, ApiError, SECOND, subjects};
use crate::commit::Gate;
use crate::contents::SourcePosition;
use crate::interface::Nanos;
use crate::links::Purpose;
use crate::links::protocol::Message;
use crate::services::Account;

/// Time within which a nats-server deletes a consumer that nobody reads. The previous consumer of
/// the reader needs the copied jobs until then, because permissions may deny its deletion.
const EXPIRY_TIME: Nanos = 7 * SECOND;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The consumer of the reader has shown no sign yet.
    Planned,
    Waiting,
    /// The guard is requested.
    Guarding,
    Running,
}

/// The sweep that belongs to one consumer of a reader.
pub(super) struct Sweep {
    request: Request,
    /// The subscription that keeps the guard alive. Nobody handles its messages.
    guard: Option<Request>,
    stage: Stage,
    /// The sequences of the jobs.
    first: u64,
    last: u64,
}

impl Sweep {
    /// Plans a sweep up to the `position` after which a new consumer starts, if jobs are left.
    pub(super) fn plan(
        position: &SourcePosition,
        spec: &SourceSpec,
        account: &Account,
    ) -> Option<Self> {
        let first = position
            .unswept()?
            .max(position.binding_start(spec.source().opt_start_seq));
        (first <= position.sequence).then(|| Self {
            request: Request::begin(String::new(), account),
            guard: None,
            stage: Stage::Planned,
            first,
            last: position.sequence,
        })
    }

    pub(super) fn id(&self) -> u64 {
        self.request.id()
    }

    pub(super) fn last(&self) -> u64 {
        self.last
    }

    pub(super) fn end(&self, account: &Account) {
        self.request.end(account);
        self.guard.iter().for_each(|it| it.end(account));
    }

    fn enter(&mut self, stage: Stage, account: &Account) {
        self.stage = stage;
        self.request.active_at = account.runtime().now();
    }

    /// Takes the next step at a sign of the reader's consumer. After an error, it begins anew.
    pub(super) fn watch(
        &mut self,
        spec: &SourceSpec,
        account: &Account,
        gate: &mut Gate,
    ) -> Result<(), ApiError> {
        match (self.stage, account.runtime().now() - self.request.active_at) {
            (Stage::Planned, _) => self.enter(Stage::Waiting, account),
            (Stage::Waiting, EXPIRY_TIME..) => self.request_guard(spec, account, gate),
            (_, EXTERNAL_ANSWER_TIMEOUT..) => {
                self.end(account);
                self.guard = None;
                self.request = Request::begin(String::new(), account);
                self.stage = Stage::Waiting;
                return Err(ApiError::ACKS_LOST);
            }
            _ => {}
        }
        Ok(())
    }

    /// Handles an answer, a delivery or a heartbeat. Returns whether all jobs are removed.
    pub(super) fn ends_with(
        &mut self,
        message: Message,
        spec: &SourceSpec,
        account: &Account,
        gate: &mut Gate,
    ) -> bool {
        let answer: Value = serde_json::from_slice(message.payload).unwrap_or_default();
        match (self.stage, subjects::delivery_numbers(message.reply)) {
            (Stage::Guarding, _) if answer["config"].is_object() => {
                self.run(spec, account, gate);
                false
            }
            (Stage::Running, Some([_, sequence, .., pending])) => {
                self.enter(Stage::Running, account);
                sequence >= self.last || pending == 0
            }
            (Stage::Running, _) if headers::status(message.headers) == Some(100) => {
                answer_flow_control(flow_subject(message), 0, 0, gate);
                flow_subject(message).is_empty()
            }
            _ => false,
        }
    }

    fn request_guard(&mut self, spec: &SourceSpec, account: &Account, gate: &mut Gate) {
        let name = account.runtime().random_name(12);
        let (subject, mut config) = spec.plain_request(&name, &name);
        config.start_at(self.last + 1);
        config.ack_policy = AckPolicy::Explicit;
        config.ack_wait = ACK_WAIT;
        config.max_ack_pending = 1;
        config.headers_only = true;
        let body = json!({ "stream_name": spec.source().name, "config": config });
        self.request.send(&subject, None, &body.to_string(), gate);
        self.guard = Some(Request::begin(config.deliver_subject, account));
        self.enter(Stage::Guarding, account);
    }

    fn run(&mut self, spec: &SourceSpec, account: &Account, gate: &mut Gate) {
        self.guard.iter().for_each(|it| it.listen(account));
        let name = account.runtime().random_name(12);
        let (subject, mut config) = spec.plain_request(&name, &name);
        config.start_at(self.first);
        config.headers_only = true;
        // In an outage, it must end before the consumers that protect the later jobs.
        config.inactive_threshold = SECOND;
        let body = json!({ "stream_name": spec.source().name, "config": config });
        self.request
            .subscribe(Purpose::Source, &config.deliver_subject, account);
        self.request.send(&subject, None, &body.to_string(), gate);
        self.enter(Stage::Running, account);
    }
}
