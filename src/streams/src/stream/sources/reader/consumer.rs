//! The request for the reader's own consumer, and the answers to it.
//!
//! The consumer has `sourcing` and keeps its name, so the origin replaces the previous one. An
//! external work queue or interest stream makes it durable, and repeats all unconfirmed messages
//! (ADR-60). The reader confirms its committed copies on the subjects for flow control, which need
//! no further import. An [old origin](super::old_origin) gets a plain consumer with a new name.

use serde_json::{Value, json};

use super::backoff::EXTERNAL_ANSWER_TIMEOUT;
use super::facts::Confirmation;
use super::phase::{Flow, Mode, Phase, Subscription};
use super::request::ACK_WAIT;
use super::{Inquiry, SourceReader};
use crate::api::{self, AckPolicy, ApiError, ConsumerConfig, DeliverPolicy, SECOND, subjects};
use crate::commit::Gate;
use crate::contents::{Origin, SourcePosition};
use crate::interface::{Mutant, Nanos};
use crate::links::protocol::{Headers, Message};
use crate::runtime::Runtime;
use crate::services::Account;

/// End of the name of a consumer that fetches skipped messages after all. A nats-server never moves
/// the start of a durable consumer, so the source needs another one.
const DECIDED_SUFFIX: &str = "_2";

/// The stream that keeps the copies.
pub(in crate::stream::sources) struct Owner {
    pub(in crate::stream::sources) name: String,
    /// Text that tells it from other streams on any server, unless both are in memory.
    pub(in crate::stream::sources) identity: String,
    /// Text that tells it from all streams but those that it replaces.
    pub(in crate::stream::sources) site: Option<String>,
    pub(in crate::stream::sources) is_in_memory: bool,
}

/// What a reader knows of its own consumer between two requests.
#[derive(Default)]
pub(super) struct OwnConsumer {
    /// Its name, or an empty string before the first request.
    name: String,
    /// The position that it has been told. It is `None` until the origin has accepted the position,
    /// because a confirmation could release other messages before that.
    pub(super) confirmed: Option<u64>,
    /// Time before which no delivery is confirmed.
    pub(super) confirms_from: Nanos,
    /// When the reader may stall again. It is `None` if the consumer takes other confirmations.
    pub(super) stalls_from: Option<Nanos>,
    /// Whether a stream on another server has its usual name.
    has_rival: bool,
    /// Whether [`Inquiry::Rewind`] has been sent since the last outage.
    is_rewound: bool,
}

impl OwnConsumer {
    pub(super) fn name(&self) -> &str {
        &self.name
    }

    pub(super) fn take_name(&mut self) -> String {
        std::mem::take(&mut self.name)
    }

    pub(super) fn allow_rewind(&mut self) {
        self.is_rewound = false;
    }
}

impl SourceReader {
    /// Enters `Reading` with the request for a consumer that begins after `position`.
    pub(super) fn request_consumer(
        &mut self,
        position: &SourcePosition,
        owner: &Owner,
        account: &Account,
        gate: &mut Gate,
    ) {
        let runtime = account.runtime();
        if self.spec.may_be_remote() && runtime.mutant() == Some(Mutant::UnconfirmedCopies) {
            self.origin.set_confirmation(Confirmation::Acknowledgements);
        }
        let domain = &account.services().options().domain;
        let inherited = position
            .inherited_consumer()
            .and_then(|it| it.name(&owner.name, account.name(), domain, self.spec.key()));
        let name =
            inherited.unwrap_or_else(|| self.next_name(owner, position.is_decided(), runtime));
        let previous = std::mem::replace(&mut self.consumer.name, name);
        self.consumer.confirmed = None;
        if self.origin.confirmation() == Confirmation::FlowControl && position.awaits_history() {
            self.origin.set_confirmation(Confirmation::Unknown);
        }
        let (subject, mut config) = self.describe(position, &runtime.random_name(12), account);
        self.name_owner(&mut config, owner, account);
        let acks = self.plan_acks(position, &mut config);
        let mut body = json!({ "stream_name": self.spec.source().name, "config": config });
        if position.inherited_consumer().is_some() {
            // Streams on other servers can have the same names, so this must create no consumer.
            body["action"] = json!("update");
        }
        let request = self.begin_request(config.deliver_subject, account);
        // The request confirms the position, so it waits until that is committed.
        let identity = position.origin().identity();
        request.send(&subject, identity.as_deref(), &body.to_string(), gate);
        let mode = acks.map_or(Mode::Sourcing, Mode::Acks);
        self.phase = Phase::Reading(
            request,
            Flow {
                mode,
                ..Flow::default()
            },
        );
        let is_known = self.origin.confirmation() != Confirmation::Unknown;
        if is_known && self.consumer.confirms_from <= runtime.now() {
            self.listen(true, account);
        }
        self.clean_up_after(&previous, position, account, gate);
        self.await_answer(runtime.now(), EXTERNAL_ANSWER_TIMEOUT);
    }

    /// Returns the name for the next request. That of a durable consumer outlasts a restart.
    fn next_name(&self, owner: &Owner, is_decided: bool, runtime: &Runtime) -> String {
        let is_reused = !self.origin.is_old();
        if is_reused && self.spec.may_be_remote() {
            // A mirror that becomes a source must keep its consumer.
            let site = owner.site.as_ref().filter(|_| self.consumer.has_rival);
            let suffix = if is_decided { DECIDED_SUFFIX } else { "" };
            format!(
                "JS_SRC_{}{suffix}",
                self.spec.digest(site.unwrap_or(&owner.identity))
            )
        } else if is_reused && !self.consumer.name.is_empty() {
            self.consumer.name.clone()
        } else {
            runtime.random_name(12)
        }
    }

    /// Adds to a request what tells the origin which stream the consumer belongs to.
    fn name_owner(&self, config: &mut ConsumerConfig, owner: &Owner, account: &Account) {
        if let Some(site) = owner.site.as_ref().filter(|_| config.feeds_external_copy()) {
            config.set_copy_place(self.spec.digest(site), owner.is_in_memory);
        }
        if self.spec.is_clustered()
            && !self.spec.is_external()
            && let Some(own) = account.definitions().get(&owner.name)
        {
            config.set_copy_entry(own.number, &owner.name);
            let options = account.services().options();
            if let Some(cluster) = options.cluster.as_ref().filter(|it| it.has_gateways) {
                config.set_copy_cluster(&cluster.name);
            }
        }
    }

    /// Returns the subject and the configuration for a consumer that begins after `position`.
    pub(super) fn describe(
        &self,
        position: &SourcePosition,
        token: &str,
        account: &Account,
    ) -> (String, ConsumerConfig) {
        let source = self.spec.source();
        let is_mirror = self.spec.is_mirror();
        let (subject, mut config) = self.spec.plain_request(&self.consumer.name, token);
        config.sourcing = !self.origin.is_old();
        if !config.sourcing && account.runtime().mutant() != Some(Mutant::UnconfirmedCopies) {
            // Without a limit, the deliveries also go on if no acknowledgement reaches the origin.
            config.max_ack_pending = -1;
            config.ack_policy = AckPolicy::Explicit;
            config.ack_wait = ACK_WAIT;
        }
        // On a slow connection, a subscription after the answer could come too late.
        let is_slow = self.spec.is_distant() && self.origin.round_trip() > 2 * SECOND;
        if (config.sourcing && is_slow)
            || (!config.sourcing && self.origin.is_work_queue() == Some(false))
        {
            config.inactive_threshold = self.origin.lifetime();
        }
        if position.sequence > 0 || source.opt_start_seq > 0 {
            config.start_at(
                position
                    .binding_start(source.opt_start_seq)
                    .max(position.sequence + 1),
            );
        } else if source.opt_start_time.is_some() {
            config.deliver_policy = DeliverPolicy::ByStartTime;
            config.opt_start_time = source.opt_start_time;
        }
        match position.origin() {
            // A source that has gone back to its beginning accepts an origin of any age.
            Origin::SeenAt(_) if position.sequence == 0 && !is_mirror => {}
            Origin::SeenAt(time) | Origin::CreatedAt(time) => {
                config.set_origin_seen(time, is_mirror)
            }
            Origin::Unknown | Origin::Identity(_) => {}
        }
        if position.relies_on_go_consumer() {
            config.set_start_stale();
        }
        config.set_copied_time(position.exact_time());
        if let Some(time) = position.origin().epoch() {
            config.set_origin_created(time);
            config.set_copied_epochs(&position.copied_epochs());
            if let Some(end) = position.copied_end() {
                config.set_copied_end(&end.fit_into(account.services().options().max_payload));
            }
        }
        (subject, config)
    }

    /// Subscribes to the deliveries, unless the reader `must_wait` for the end of a search.
    pub(super) fn listen(&mut self, must_wait: bool, account: &Account) {
        let now = account.runtime().now();
        let reading = self.phase.reading();
        let Some((request, flow)) = reading.filter(|it| it.1.subscription != Subscription::Active)
        else {
            return;
        };
        if must_wait && now < self.consumer.confirms_from {
            flow.subscription = Subscription::Postponed;
            self.backoff.wait_until(self.consumer.confirms_from);
        } else {
            flow.subscription = Subscription::Active;
            request.listen(account);
            request.active_at = now;
            self.await_sign(now);
        }
    }

    /// Handles the `info` of the consumer that the origin has created or reset.
    pub(in crate::stream::sources) fn note_created(
        &mut self,
        info: &Value,
        account: &Account,
        gate: &mut Gate,
    ) {
        self.note_heard(account.runtime().now());
        self.report
            .error
            .take_if(|error| *error != ApiError::ORIGIN_SILENT);
        if self.spec.is_named() {
            return self.note_reset(info, account);
        }
        let consumer = &mut self.consumer;
        consumer.confirmed = Some(0);
        let has_flow_acks = info["config"]["ack_policy"] == "flow_control";
        consumer.stalls_from = has_flow_acks.then(|| consumer.stalls_from.unwrap_or(0));
        // The origin may have added a suffix.
        if let Some(name) = info["name"].as_str().filter(|it| api::is_valid_name(it)) {
            consumer.name = name.to_owned();
        }
        if let Some(replaced) = consumer.name.strip_suffix(DECIDED_SUFFIX) {
            self.spec.delete(replaced, account, gate);
        }
        if self.origin.is_old() {
            self.old_origin
                .get_or_insert_default()
                .note_created(&consumer.name);
            if self.origin.ends_too_soon(info) {
                return self.renew(account);
            }
        } else if self.spec.may_be_remote() && info["config"]["sourcing"] != true {
            return self.fall_back(account);
        } else {
            self.origin.set_confirmation(Confirmation::FlowControl);
        }
        self.listen(!self.can_hold_acks(info), account);
    }

    /// Reports an origin that ends before the last copy, and cannot tell whether it is the same.
    pub(in crate::stream::sources) fn note_behind(&mut self) {
        // Deliveries can overtake the answer, and have then moved the position.
        if self.phase.flow().is_none_or(|it| it.consumer_sequence == 0) {
            self.report.error = Some(ApiError::ORIGIN_BEHIND);
        }
    }

    /// Handles the error in the answer of the origin, or with `None` that nobody answers.
    pub(in crate::stream::sources) fn note_refused(
        &mut self,
        error: Option<ApiError>,
        account: &Account,
    ) {
        let has_code = |it: ApiError| {
            error
                .as_ref()
                .is_some_and(|error| error.err_code == it.err_code)
        };
        if error.is_none() {
            self.note_outage();
        }
        if error.is_none() || has_code(ApiError::TEMPORARILY_UNAVAILABLE) {
            self.backoff.expect_election();
        }
        let may_be_old =
            self.origin.confirmation() == Confirmation::Unknown && !self.spec.is_named();
        let may_have_rival = self.spec.may_be_remote() && !self.consumer.has_rival;
        if may_be_old && has_code(ApiError::invalid_json("")) {
            self.fall_back(account);
        } else if may_have_rival && error == Some(ApiError::CONSUMER_NAME_IN_USE) {
            self.consumer.has_rival = true;
            self.consumer.name.clear();
            self.wait_after(None, account);
        } else if error.is_none() && self.backoff.is_early() {
            // At a start, the request can precede the subscription of the API. Until the consumer
            // exists, the origin keeps no message for it.
            self.wait_after(None, account);
            self.backoff.retry_at_once(account.runtime().now());
        } else {
            let unanswered = ApiError::source_setup_failed("the API of the origin does not answer");
            self.comparison.demand_search();
            self.retry(error.or(Some(unanswered)), account);
        }
    }

    /// Replaces a working consumer. The origin is the same, and an inquiry could outlast that one.
    pub(super) fn renew(&mut self, account: &Account) {
        // This acts as if `State` were just answered, so that no inquiry precedes the next
        // consumer.
        self.wait_after(Some(Inquiry::State), account);
        self.comparison.skip_search();
    }

    /// Starts again without `sourcing`, which the origin refuses or ignores.
    fn fall_back(&mut self, account: &Account) {
        self.origin.set_confirmation(Confirmation::Acknowledgements);
        let has_asked = !self.comparison.needs_search();
        self.wait_after(has_asked.then_some(Inquiry::State), account);
    }

    /// Moves the durable consumer back to a sequence. Returns `false` if that has been tried.
    pub(in crate::stream::sources) fn rewind_own(
        &mut self,
        sequence: u64,
        account: &Account,
        gate: &mut Gate,
    ) -> bool {
        let is_first = !std::mem::replace(&mut self.consumer.is_rewound, true);
        if is_first {
            self.inquire(Inquiry::Rewind(sequence), account, gate);
        }
        is_first
    }

    /// Tells the origin a new position as soon as the copies up to it are committed. A nats-server
    /// ignores this, and waits for the answer to its flow control.
    pub(in crate::stream::sources) fn confirm(
        &mut self,
        position: &SourcePosition,
        gate: &mut Gate,
    ) {
        let sequence = position.sequence;
        let consumer = &mut self.consumer;
        if consumer.confirmed.is_none_or(|it| sequence <= it)
            || consumer.name.is_empty()
            || self.origin.confirmation() != Confirmation::FlowControl
        {
            return;
        }
        consumer.confirmed = Some(sequence);
        let epoch = position.origin().epoch().map(i64::cast_unsigned);
        let subject =
            subjects::flow_control(&self.spec.source().name, &consumer.name, subjects::COPIED);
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
}
