//! A *sweep* removes the copied jobs of a work queue that gets no acknowledgements.
//!
//! A nats-server removes a job when it delivers it to a consumer without acknowledgements, unless
//! another consumer needs it. The consumer of the reader needs each job after the committed
//! position at which it has started, so a second one removes exactly the jobs before that.
//!
//! A third one, the *guard*, starts at the same position. It protects the later jobs if a cluster
//! has changed its leader, because the consumer of the reader stays on the old one. Neither may
//! start at a time, which crashes nats-server 2.9 if a stream in memory has gaps.

use serde_json::{Value, json};

use super::{ACK_WAIT, Attempt, EXTERNAL_ANSWER_TIMEOUT, SourceReader};
use crate::api::{AckPolicy, ApiError, SECOND, subjects};
use crate::commit::{Committer, Gate};
use crate::contents::SourcePosition;
use crate::interface::Nanos;
use crate::links::Purpose;
use crate::links::protocol::{Message, nats_field};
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

/// The sweep that belongs to the attempt of a reader.
pub(super) struct Sweep {
    attempt: Attempt,
    /// The subscription that keeps the guard alive. Nobody handles its messages.
    guard: Option<Attempt>,
    stage: Stage,
    /// The sequences of the jobs.
    first: u64,
    last: u64,
}

impl Sweep {
    pub(super) fn end(mut self, account: &Account) {
        self.unsubscribe(account);
    }

    fn unsubscribe(&mut self, account: &Account) {
        std::mem::take(&mut self.attempt).end(account);
        if let Some(guard) = self.guard.take() {
            guard.end(account);
        }
    }

    fn enter(&mut self, stage: Stage, account: &Account) {
        self.stage = stage;
        self.attempt.active_at = account.runtime().now();
    }
}

impl SourceReader {
    /// Plans a sweep up to the `position` after which a new consumer starts, if jobs are left.
    pub(super) fn plan_sweep(&mut self, position: &SourcePosition, account: &Account) {
        let first = position
            .unswept()
            .map(|it| it.max(position.binding_start(self.source.opt_start_seq)));
        self.sweep = first.filter(|it| *it <= position.sequence).map(|first| {
            Box::new(Sweep {
                attempt: Attempt::begin(account),
                guard: None,
                stage: Stage::Planned,
                first,
                last: position.sequence,
            })
        });
    }

    pub(in crate::stream::sources) fn has_sweep(&self, id: u64) -> bool {
        self.sweep.as_ref().is_some_and(|it| it.attempt.id == id)
    }

    /// Starts or repeats the sweep at a sign of the reader's consumer.
    ///
    /// Returns `false` without one.
    pub(super) fn watch_sweep(&mut self, account: &Account, gate: &mut Gate) -> bool {
        let Some(mut sweep) = self.sweep.take() else {
            return false;
        };
        match (
            sweep.stage,
            account.runtime().now() - sweep.attempt.active_at,
        ) {
            (Stage::Planned, _) => sweep.enter(Stage::Waiting, account),
            (Stage::Waiting, EXPIRY_TIME..) => self.request_guard(&mut sweep, account, gate),
            (_, EXTERNAL_ANSWER_TIMEOUT..) => {
                self.error = Some(ApiError::ACKS_LOST);
                sweep.unsubscribe(account);
                sweep.attempt = Attempt::begin(account);
                sweep.stage = Stage::Waiting;
            }
            _ => {}
        }
        self.sweep = Some(sweep);
        true
    }

    /// Handles an answer, a delivery or a heartbeat for the sweep.
    pub(in crate::stream::sources) fn go_on_with_sweep(
        &mut self,
        message: Message,
        position: &mut SourcePosition,
        account: &Account,
        committer: &mut Committer,
    ) {
        let Some(mut sweep) = self.sweep.take() else {
            return;
        };
        let gate = committer.gate();
        let answer: Value = serde_json::from_slice(message.payload).unwrap_or_default();
        let is_done = match (sweep.stage, subjects::delivery_numbers(message.reply)) {
            (Stage::Guarding, _) if answer["config"].is_object() => {
                self.run_sweep(&mut sweep, account, gate);
                false
            }
            (Stage::Running, Some([_, sequence, .., pending])) => {
                sweep.enter(Stage::Running, account);
                sequence >= sweep.last || pending == 0
            }
            (Stage::Running, _) if message.headers.starts_with(b"NATS/1.0 100") => {
                let flow = nats_field(message.headers, "Consumer-Stalled").unwrap_or(message.reply);
                sweep.attempt.answer_flow(flow, gate);
                flow.is_empty()
            }
            _ => false,
        };
        if is_done {
            self.error.take_if(|it| *it == ApiError::ACKS_LOST);
            position.set_unswept(Some(sweep.last + 1).filter(|it| *it <= position.sequence));
            committer.demand_journal();
            sweep.end(account);
        } else {
            self.sweep = Some(sweep);
        }
    }

    fn request_guard(&self, sweep: &mut Sweep, account: &Account, gate: &mut Gate) {
        let name = account.runtime().random_name(12);
        let (subject, mut config) = self.plain_request(&name, &name);
        config.start_at(sweep.last + 1);
        config.ack_policy = AckPolicy::Explicit;
        config.ack_wait = ACK_WAIT;
        config.max_ack_pending = 1;
        config.headers_only = true;
        let body = json!({ "stream_name": self.source.name, "config": config });
        sweep.attempt.ask(&subject, None, &body.to_string(), gate);
        sweep.guard = Some(Attempt {
            deliver_subject: config.deliver_subject,
            ..Attempt::begin(account)
        });
        sweep.enter(Stage::Guarding, account);
    }

    fn run_sweep(&self, sweep: &mut Sweep, account: &Account, gate: &mut Gate) {
        if let Some(guard) = &sweep.guard {
            guard.subscribe(Purpose::Source, &guard.deliver_subject, account);
        }
        let name = account.runtime().random_name(12);
        let (subject, mut config) = self.plain_request(&name, &name);
        config.start_at(sweep.first);
        config.headers_only = true;
        // In an outage, it must end before the consumers that protect the later jobs.
        config.inactive_threshold = SECOND;
        let body = json!({ "stream_name": self.source.name, "config": config });
        sweep
            .attempt
            .subscribe(Purpose::Source, &config.deliver_subject, account);
        sweep.attempt.ask(&subject, None, &body.to_string(), gate);
        sweep.enter(Stage::Running, account);
    }
}
