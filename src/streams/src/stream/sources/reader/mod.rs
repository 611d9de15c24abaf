//! The client that fetches the messages of one origin.
//!
//! Its consumer has `sourcing` and keeps its name, so the origin replaces the previous one. An
//! external work queue or interest stream makes it durable, and repeats all unconfirmed messages
//! (ADR-60). The reader confirms its committed copies on the subjects for flow control, which need
//! no further import.

mod acks;
mod dating;
mod deliveries;
mod inquiry;
mod named;
mod request;
mod rewrite;
mod samples;
mod stall;
mod sweep;
mod waits;

use serde_json::{Value, json};

use self::acks::Probe;
pub(super) use self::inquiry::Inquiry;
pub(super) use self::named::Successor;
use self::sweep::Sweep;
use self::waits::{EXTERNAL_ANSWER_TIMEOUT, EXTERNAL_SILENCE_MAX, RETRY_DELAY_MIN, SILENCE_MAX};
use crate::api::source_keys::source_key;
use crate::api::{
    self, ApiError, DeliverPolicy, MILLISECOND, SECOND, Source, SourceInfo, SubjectTransform,
    subjects,
};
use crate::commit::Gate;
use crate::contents::SourcePosition;
use crate::interface::{Mutant, Nanos};
use crate::links::protocol::{Headers, Message};
use crate::links::{Address, Purpose};
use crate::services::Account;

/// Time for which an origin waits for an acknowledgement, as the sources of nats-server set it.
const ACK_WAIT: Nanos = 22 * 3600 * SECOND;

/// End of the name of a consumer that fetches skipped messages after all. A nats-server never moves
/// the start of a durable consumer, so the source needs another one.
const DECIDED_SUFFIX: &str = "_2";

/// The way in which an origin learns that a copy is committed.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Confirmation {
    /// The origin has not answered yet. The reader subscribes only after the answer, because a work
    /// queue that ignores `sourcing` would remove each message at its delivery.
    #[default]
    Unknown,
    /// The origin knows `sourcing`.
    FlowControl,
    /// The origin is a nats-server before 2.14. Each attempt has a consumer of its own.
    Acknowledgements,
}

/// Whether an attempt gets the deliveries of its consumer.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Subscription {
    #[default]
    Missing,
    /// The consumer exists, and the reader subscribes when the consumers of its search have ended.
    Postponed,
    Active,
}

/// The stream that keeps the copies.
pub(super) struct Owner {
    pub(super) name: String,
    /// Text that tells it from other copies on any server, unless both are in memory.
    pub(super) identity: String,
    /// Text that tells it from all copies but those that it replaces.
    pub(super) place: Option<String>,
    pub(super) is_in_memory: bool,
}

/// One request for a consumer, and what that consumer has delivered.
#[derive(Default)]
struct Attempt {
    /// Id of the subscriptions.
    id: u64,
    /// Subject of the answers.
    reply: String,
    deliver_subject: String,
    subscription: Subscription,
    /// Number of deliveries.
    consumer_sequence: u64,
    /// Sequence in the origin of the last delivery.
    stream_sequence: u64,
    /// Time of the request, or of the last sign of the consumer.
    active_at: Nanos,
    probe: Probe,
    awaits_witness: bool,
    /// The [sample](samples) of the attempt, once the origin has created it.
    sample: Option<samples::Sample>,
    /// Number of all deliveries, while the attempt is [stalled](stall).
    stalled: Option<u64>,
    /// Subjects of the acknowledgements that wait until the consumers of a search have ended.
    held: Vec<Vec<u8>>,
    reset: Option<Box<named::Reset>>,
}

/// The client that fetches the messages of one origin.
#[derive(Default)]
pub(super) struct SourceReader {
    source: Source,
    is_mirror: bool,
    is_clustered: bool,
    /// See [`source_key`].
    key: String,
    transforms: Vec<SubjectTransform>,
    confirmation: Confirmation,
    /// The position that the current consumer has been told. It is `u64::MAX` until the origin has
    /// accepted the position, because a confirmation could release other messages before that.
    confirmed: u64,
    /// Name of the consumer, or an empty string before the first attempt.
    consumer: String,
    /// Name of the last consumer with acknowledgements whose creation the origin has answered.
    answered: String,
    attempt: Option<Attempt>,
    sweep: Option<Box<Sweep>>,
    /// Whether the next attempt replaces a working consumer, so that a sweep can follow.
    is_sweep_due: bool,
    has_warned_of_acks: bool,
    /// When a new consumer is created.
    due: Nanos,
    retry_delay: Nanos,
    /// Whether a wait has been cut short since the last delivery, heartbeat, error or quick answer.
    is_hurried: bool,
    /// Number of timeouts after which the reader waits the whole time for an answer again.
    short_waits: u8,
    /// Whether a copy on another server has the usual name of the consumer.
    has_rival: bool,
    /// Whether the origin is an older gnatsd that has the consumer of nats-server.
    has_found_consumer: bool,
    /// The question of the last attempt, if that was an inquiry.
    inquiry: Option<Inquiry>,
    /// How often the current sample has been repeated.
    sample_repeats: u8,
    /// Time before which no delivery is confirmed.
    confirms_from: Nanos,
    /// Whether [`Inquiry::Rewind`] has been sent since the last outage.
    has_rewound: bool,
    /// Whether the next consumer needs no [search](super::search).
    is_compared: bool,
    /// The identity that the samples of a search demand.
    identity: Option<String>,
    /// Whether a [trial](super::trial) has failed since the last copy.
    has_failed_trial: bool,
    /// Whether a delivery has passed without proof since the last change of the origin.
    has_guessed: bool,
    /// When an attempt may [stall] again, if the consumer needs that.
    stalls_from: Option<Nanos>,
    /// Whether the origin has refused the lifetime of a consumer as too long.
    has_refused_lifetime: bool,
    /// Whether a work queue has refused even the lifetime of a sample, so its default is shorter.
    has_refused_least_lifetime: bool,
    /// Whether the last inquiry about the retention has found a work queue.
    reads_work_queue: Option<bool>,
    /// Whether the last state of the origin has shown replicas and consumers.
    has_remote_workers: bool,
    /// Whether the last state of the origin has shown a stream in files.
    reads_files: bool,
    /// The first sequence in the last state of the origin, or 0.
    origin_start: u64,
    /// The last sequence in the last state of the origin, or 0.
    origin_end: u64,
    /// Whether the origin sets the [lifetime](Self::lifetime) of consumers, once it has shown that.
    has_lifetime_limit: Option<bool>,
    /// Most time by which the clock of the origin is ahead.
    clock_lead: Nanos,
    /// Time that the origin has taken for its last answer.
    round_trip: Nanos,
    /// Time of the last message, heartbeat or answer of the origin.
    heard_at: Option<Nanos>,
    /// Number of messages that the origin still has to deliver.
    lag: u64,
    error: Option<ApiError>,
}

/// Returns the address of the deliveries of an attempt, or of the answer to its request.
fn address(purpose: Purpose, id: u64, account: &Account) -> Address {
    let task = account.runtime().task();
    Address { purpose, task, id }
}

impl Attempt {
    /// Returns an attempt that waits for an answer.
    fn begin(account: &Account) -> Self {
        let runtime = account.runtime();
        let attempt = Self {
            id: runtime.next_id(),
            reply: subjects::server_reply(&runtime.random_name(12)),
            active_at: runtime.now(),
            ..Self::default()
        };
        attempt.subscribe(Purpose::SourceAnswer, &attempt.reply, account);
        attempt
    }

    fn end(self, account: &Account) {
        let links = account.services().links();
        for purpose in [Purpose::Source, Purpose::SourceAnswer] {
            links.unsubscribe(account.control(), address(purpose, self.id, account));
        }
    }

    fn subscribe(&self, purpose: Purpose, subject: &str, account: &Account) {
        let address = address(purpose, self.id, account);
        let links = account.services().links();
        links.subscribe(account.control(), subject, "", address);
    }

    /// Sends a request after the next commit. It can name the `identity` of the origin.
    fn ask(&self, subject: &str, identity: Option<&str>, body: &str, gate: &mut Gate) {
        Message {
            subject: subject.as_bytes(),
            reply: self.reply.as_bytes(),
            headers: Headers::copy(&mut Vec::new(), b"", &[])
                .text("Stream-Identity", identity.unwrap_or_default())
                .end(),
            payload: body.as_bytes(),
        }
        .publish(gate.events());
    }

    /// Answers a request for flow control. The answer waits for the commit, so it confirms all
    /// deliveries so far, and further ones follow the pace of the disk.
    fn answer_flow(&self, subject: &[u8], gate: &mut Gate) {
        if subjects::is_flow_control(subject) && api::is_valid_literal(subject) {
            // Only a delivery shows that the sequences are still those of the same history.
            let last = if self.consumer_sequence > 0 {
                self.stream_sequence
            } else {
                0
            };
            Message {
                subject,
                headers: Headers::copy(&mut Vec::new(), b"", &[])
                    .number("Last-Consumer", self.consumer_sequence)
                    .number("Last-Stream", last)
                    .end(),
                ..Message::default()
            }
            .publish(gate.events());
        }
    }
}

impl SourceReader {
    pub(super) fn configure(&mut self, source: &Source, is_mirror: bool, is_clustered: bool) {
        let rules = source.subject_transforms.iter();
        self.transforms = rules.filter_map(|rule| rule.compile().ok()).collect();
        self.key = source_key(source);
        self.source = source.clone();
        self.is_mirror = is_mirror;
        self.is_clustered = is_clustered;
        // The origin can be in another account of this cluster, and may not have a leader yet.
        if is_clustered && self.heard_at.is_none() {
            self.expect_election();
        }
        if !self.is_external() && self.attempt.is_none() {
            self.confirmation = Confirmation::FlowControl;
        }
    }

    pub(super) fn source(&self) -> &Source {
        &self.source
    }

    pub(super) fn key(&self) -> &str {
        &self.key
    }

    /// Returns whether the stream has had the message of a delivery before a rollback or an import.
    #[inline]
    pub(super) fn passes(
        &self,
        position: &mut SourcePosition,
        message: Message,
        sequence: u64,
        time: Nanos,
    ) -> bool {
        // A durable consumer keeps its position when the start changes.
        let is_before_start = || match (self.source.opt_start_seq, self.source.opt_start_time) {
            (0, Some(start)) => time < start.0,
            (start, _) => sequence < start,
        };
        position.passes_repeat(sequence, time, message.headers)
            || position.passes_decided(sequence, is_before_start)
            || position.passes_earlier(sequence, time)
    }

    /// Returns whether a position has reached the configured start.
    pub(super) fn has_begun(&self, position: &SourcePosition) -> bool {
        position.sequence >= position.binding_start(self.source.opt_start_seq).max(1)
    }

    pub(super) fn has_failed_trial(&self) -> bool {
        self.has_failed_trial
    }

    pub(super) fn note_failed_trial(&mut self) {
        self.has_failed_trial = true;
    }

    /// Notes that a delivery passes without proof, and returns whether it is the first.
    pub(super) fn note_guess(&mut self) -> bool {
        !std::mem::replace(&mut self.has_guessed, true)
    }

    pub(super) fn is_mirror(&self) -> bool {
        self.is_mirror
    }

    /// Returns whether the origin is a nats-server that gives no copy a durable consumer.
    pub(super) fn has_old_origin(&self) -> bool {
        self.confirmation == Confirmation::Acknowledgements
    }

    /// Returns whether the origin can be on another server, which may fail by itself.
    fn is_external(&self) -> bool {
        self.source.external.is_some() || self.is_clustered
    }

    /// Returns when [`start`](Self::start) must be called.
    pub(super) fn due(&self) -> Nanos {
        self.due
    }

    pub(super) fn has_attempt(&self, id: u64) -> bool {
        self.attempt.as_ref().is_some_and(|it| it.id == id)
    }

    pub(super) fn info(&self, now: Nanos) -> SourceInfo {
        SourceInfo {
            name: self.source.name.clone(),
            lag: self.lag,
            active: self.heard_at.map_or(-1, |time| (now - time).max(1)),
            external: self.source.external.clone(),
            error: self.error.clone(),
            filter_subject: self.source.filter_subject.clone(),
            subject_transforms: self.source.subject_transforms.clone(),
        }
    }

    /// Ends the attempt. The next one is due at once.
    pub(super) fn stop(&mut self, account: &Account) {
        // The consumer of the attempt must outlast that of the sweep.
        if let Some(sweep) = self.sweep.take() {
            sweep.end(account);
        }
        if let Some(attempt) = self.attempt.take() {
            attempt.end(account);
        }
        self.due = 0;
    }

    /// Replaces the attempt by one that waits for an answer.
    fn begin_attempt(&mut self, account: &Account) -> &mut Attempt {
        self.stop(account);
        self.attempt.insert(Attempt::begin(account))
    }

    /// Ends the attempt, and gives up the consumer.
    pub(super) fn leave(&mut self, account: &Account, gate: &mut Gate) {
        self.stop(account);
        let consumer = std::mem::take(&mut self.consumer);
        self.delete(&consumer, account, gate);
    }

    /// Asks the origin once to delete a consumer that would hold its messages. On this server, only
    /// one of nats-server does that.
    fn delete(&self, consumer: &str, account: &Account, gate: &mut Gate) {
        if (self.is_external() && !consumer.is_empty()) || consumer.starts_with("JS_") {
            let external = self.source.external.clone().unwrap_or_default();
            let subject = subjects::consumer_delete(&external.api, &self.source.name, consumer);
            let reply = subjects::server_reply(&account.runtime().random_name(12));
            Message {
                subject: subject.as_bytes(),
                reply: reply.as_bytes(),
                ..Message::default()
            }
            .publish(gate.events());
        }
    }

    /// Ends the attempt because the origin has changed. It must get no old confirmation.
    pub(super) fn forget_consumer(&mut self, account: &Account) {
        self.stop(account);
        self.consumer.clear();
        self.inquiry = None;
        self.has_guessed = false;
        // No delivery may overtake the answer that names the origin.
        self.note_outage();
    }

    /// Tells the origin a new position as soon as the copies up to it are committed. A nats-server
    /// ignores this, and waits for the answer to its flow control.
    pub(super) fn confirm(&mut self, position: &SourcePosition, gate: &mut Gate) {
        let sequence = position.sequence;
        if sequence <= self.confirmed
            || self.consumer.is_empty()
            || self.confirmation != Confirmation::FlowControl
        {
            return;
        }
        self.confirmed = sequence;
        let epoch = position.origin().epoch().map(i64::cast_unsigned);
        let subject = subjects::flow_control(&self.source.name, &self.consumer, subjects::COPIED);
        Message {
            subject: subject.as_bytes(),
            headers: Headers::copy(&mut Vec::new(), b"", &[])
                .number("Last-Stream", sequence)
                .number("Stream-Epoch", epoch)
                .end(),
            ..Message::default()
        }
        .publish(gate.events());
    }

    /// Ends the last attempt, and asks the origin for a new consumer, or first makes an inquiry.
    pub(super) fn start(
        &mut self,
        position: &SourcePosition,
        owner: &Owner,
        account: &Account,
        gate: &mut Gate,
    ) {
        if self.is_stalled() {
            self.stop(account);
        }
        if self.is_named() {
            self.reset(position, account, gate);
        } else if self
            .attempt
            .as_ref()
            .is_some_and(|it| it.subscription == Subscription::Postponed)
        {
            self.listen(true, account);
        } else if let Some(inquiry) = self.next_inquiry(position) {
            self.inquire(inquiry, account, gate);
        } else {
            self.request_consumer(position, owner, account, gate);
        }
    }

    /// Subscribes to the deliveries of the attempt, unless it `must_wait` for the end of a search.
    fn listen(&mut self, must_wait: bool, account: &Account) {
        let now = account.runtime().now();
        let attempt = self.attempt.as_mut();
        let Some(attempt) = attempt.filter(|it| it.subscription != Subscription::Active) else {
            return;
        };
        if must_wait && now < self.confirms_from {
            attempt.subscription = Subscription::Postponed;
            self.due = self.confirms_from;
        } else {
            attempt.subscription = Subscription::Active;
            attempt.subscribe(Purpose::Source, &attempt.deliver_subject, account);
            attempt.active_at = now;
            self.wait_from(now, EXTERNAL_SILENCE_MAX);
        }
    }

    fn request_consumer(
        &mut self,
        position: &SourcePosition,
        owner: &Owner,
        account: &Account,
        gate: &mut Gate,
    ) {
        let runtime = account.runtime();
        if self.is_external() && runtime.mutant() == Some(Mutant::UnconfirmedCopies) {
            self.confirmation = Confirmation::Acknowledgements;
        }
        let domain = &account.services().options().domain;
        let inherited = position
            .go_consumer()
            .and_then(|it| it.name(&owner.name, account.name(), domain, &self.key));
        let name =
            inherited.unwrap_or_else(|| self.next_name(owner, position.is_decided(), runtime));
        let previous = std::mem::replace(&mut self.consumer, name);
        self.confirmed = u64::MAX;
        if self.confirmation == Confirmation::FlowControl && position.awaits_history() {
            self.confirmation = Confirmation::Unknown;
        }
        let token = runtime.random_name(12);
        let (subject, mut config) = self.request(position, &token, account);
        self.name_owner(&mut config, owner, account);
        let has_found_consumer = std::mem::take(&mut self.has_found_consumer);
        if has_found_consumer && config.is_start_stale() {
            // That server goes on from the floor only if the request has no start.
            config.start_at(0);
            config.deliver_policy = DeliverPolicy::All;
        }
        let awaits_witness = self.needs_witness(position);
        if awaits_witness {
            config.start_at(position.sequence);
        }
        let mut body = json!({ "stream_name": self.source.name, "config": config });
        if position.go_consumer().is_some() && !has_found_consumer {
            // Copies on other servers can have the same names, so this must create no consumer.
            body["action"] = json!("update");
        }
        let attempt = self.begin_attempt(account);
        attempt.deliver_subject = config.deliver_subject;
        attempt.awaits_witness = awaits_witness;
        // The request confirms the position, so it waits until that is committed.
        attempt.ask(
            &subject,
            position.origin().identity().as_deref(),
            &body.to_string(),
            gate,
        );
        if self.confirmation != Confirmation::Unknown && self.confirms_from <= runtime.now() {
            self.listen(true, account);
        }
        if self.confirmation == Confirmation::Acknowledgements {
            self.follow_consumer(&previous, position, account, gate);
        }
        self.await_answer(runtime.now(), EXTERNAL_ANSWER_TIMEOUT);
    }

    /// Cleans up after the `previous` consumer with acknowledgements.
    fn follow_consumer(
        &mut self,
        previous: &str,
        position: &SourcePosition,
        account: &Account,
        gate: &mut Gate,
    ) {
        if std::mem::take(&mut self.is_sweep_due) {
            self.plan_sweep(position, account);
        }
        self.delete(previous, account, gate);
        // The attempts during an outage have deleted nothing.
        if self.answered != previous {
            self.delete(&self.answered, account, gate);
        }
    }

    /// Forgets what an external origin can do, because it may return with another version.
    fn note_outage(&mut self) {
        if self.is_external() {
            self.confirmation = Confirmation::Unknown;
            self.is_sweep_due = false;
            self.has_rewound = false;
            self.is_compared = false;
        }
    }

    /// Reports an origin that ends before the last copy, and cannot tell whether it is the same.
    pub(super) fn note_behind(&mut self) {
        // Deliveries can overtake the answer, and have then moved the position.
        if self
            .attempt
            .as_ref()
            .is_none_or(|it| it.consumer_sequence == 0)
        {
            self.error = Some(ApiError::ORIGIN_BEHIND);
        }
    }

    fn note_heard(&mut self, now: Nanos) {
        self.heard_at = Some(now);
        self.wait_from(now, EXTERNAL_SILENCE_MAX);
        if let Some(attempt) = &mut self.attempt {
            attempt.active_at = now;
        }
    }

    /// Notes that the origin has answered the request of the attempt.
    pub(super) fn note_answered(&mut self, answer: &Value, account: &Account) {
        let now = account.runtime().now();
        self.note_lifetime(answer);
        // The status that nobody answers can come from this server.
        if answer.is_object() {
            self.round_trip = self.attempt.as_ref().map_or(0, |it| now - it.active_at);
            // A shortened wait is enough for an origin that answers so soon.
            self.is_hurried &= self.round_trip > SECOND;
            // The streams of a cluster start together, so the origin may still change its leader.
            if !self.is_clustered {
                self.short_waits = 0;
            }
        }
        if let Some(time) = super::time_of(answer) {
            let asked_at = account.runtime().time_of_day() - self.round_trip;
            self.clock_lead = time.saturating_sub(asked_at);
        }
    }

    /// Handles the `info` of the consumer that the origin has created.
    pub(super) fn note_created(&mut self, info: &Value, account: &Account, gate: &mut Gate) {
        self.note_heard(account.runtime().now());
        self.error
            .take_if(|error| *error != ApiError::ORIGIN_SILENT);
        if self.is_named() {
            return self.note_reset(super::start_of(info), account);
        }
        self.confirmed = 0;
        let has_flow_acks = info["config"]["ack_policy"] == "flow_control";
        self.stalls_from = has_flow_acks.then(|| self.stalls_from.unwrap_or(0));
        // The origin may have added a suffix.
        if let Some(name) = info["name"].as_str().filter(|it| api::is_valid_name(it)) {
            self.consumer = name.to_owned();
        }
        if let Some(replaced) = self.consumer.strip_suffix(DECIDED_SUFFIX) {
            self.delete(replaced, account, gate);
        }
        if self.has_old_origin() {
            self.answered.clone_from(&self.consumer);
            if self.ends_too_soon(info) {
                return self.renew(account);
            }
        } else if self.is_external() && info["config"]["sourcing"] != true {
            return self.fall_back(account);
        } else {
            self.confirmation = Confirmation::FlowControl;
        }
        self.listen(!self.can_hold_acks(info), account);
    }

    /// Handles the error in the answer of the origin, or with `None` that nobody answers.
    pub(super) fn note_refused(&mut self, error: Option<ApiError>, account: &Account) {
        self.inquiry = None;
        if error.is_none() {
            self.note_outage();
        }
        if error
            .as_ref()
            .is_none_or(|it| it.err_code == ApiError::TEMPORARILY_UNAVAILABLE.err_code)
        {
            self.expect_election();
        }
        match error {
            Some(error)
                if self.confirmation == Confirmation::Unknown
                    && !self.is_named()
                    && error.err_code == ApiError::invalid_json("").err_code =>
            {
                self.fall_back(account);
            }
            Some(error)
                if error == ApiError::CONSUMER_NAME_IN_USE
                    && !self.has_rival
                    && self.is_external() =>
            {
                self.has_rival = true;
                self.consumer.clear();
                self.stop(account);
            }
            // At a start, the request can precede the subscription of the API. Until the consumer
            // exists, the origin keeps no message for it.
            None if self.retry_delay < RETRY_DELAY_MIN => {
                self.stop(account);
                self.retry_delay = 2 * self.retry_delay + MILLISECOND;
                self.due = account.runtime().now() + self.retry_delay;
            }
            _ => {
                let unanswered =
                    ApiError::source_setup_failed("the API of the origin does not answer");
                self.is_compared = false;
                self.retry(error.or(Some(unanswered)), account);
            }
        }
    }

    /// Replaces a working consumer. The origin is the same, and an inquiry could outlast that one.
    fn renew(&mut self, account: &Account) {
        self.stop(account);
        self.inquiry = Some(Inquiry::State);
        self.is_compared = true;
    }

    /// Starts again without `sourcing`, which the origin refuses or ignores.
    fn fall_back(&mut self, account: &Account) {
        self.confirmation = Confirmation::Acknowledgements;
        self.inquiry = self.is_compared.then_some(Inquiry::State);
        self.stop(account);
    }
}
