//! The name and the configuration of the consumer that a reader asks for.

use data_encoding::HEXLOWER;
use serde_json::Value;
use sha2::{Digest, Sha256};

use super::{
    ACK_WAIT, Confirmation, DECIDED_SUFFIX, EXTERNAL_SILENCE_MAX, Inquiry, Owner, SourceReader,
};
use crate::api::{AckPolicy, ApiError, ConsumerConfig, DeliverPolicy, SECOND, subjects};
use crate::contents::{Origin, SourcePosition};
use crate::interface::{Mutant, Nanos};
use crate::runtime::Runtime;
use crate::services::Account;

/// Round trips in which a search bisects a billion messages, with two for each sample.
const SEARCH_ROUND_TRIPS: Nanos = 64;

/// Returns whether a consumer has the lifetime that nats-server gives it without any limit.
fn has_usual_lifetime(info: &Value) -> Option<bool> {
    Some(info["config"]["inactive_threshold"].as_i64()? / SECOND == 5)
}

pub(super) fn refuses_lifetime(answer: &Value) -> bool {
    answer["error"]["err_code"] == ApiError::inactive_threshold_exceeded("").err_code
}

impl SourceReader {
    /// Adds to a request what tells the origin which stream the consumer belongs to.
    pub(super) fn name_owner(&self, config: &mut ConsumerConfig, owner: &Owner, account: &Account) {
        if let Some(place) = owner
            .place
            .as_ref()
            .filter(|_| config.feeds_external_copy())
        {
            config.set_copy_place(self.digest(place), owner.is_in_memory);
        }
        if self.is_clustered
            && self.source.external.is_none()
            && let Some(own) = account.definitions().get(&owner.name)
        {
            config.set_copy_entry(own.number, &owner.name);
        }
    }

    /// Returns how long a consumer must last unread, or 0 for the default of the origin.
    ///
    /// An interest stream before 2.14 keeps messages only for a consumer that exists. This is as
    /// long as for a copy in nats-server, with the inquiries before the next consumer.
    pub(super) fn lifetime(&self) -> Nanos {
        match self.has_lifetime_limit {
            Some(false) => EXTERNAL_SILENCE_MAX + 8 * self.round_trip,
            _ => 0,
        }
    }

    /// Returns how long the consumer of an inquiry may hold the messages of the origin, whose
    /// default can be hours.
    pub(super) fn short_lifetime(&self, inquiry: Inquiry) -> Option<Nanos> {
        let least = SECOND + 2 * self.round_trip;
        match inquiry {
            Inquiry::Sample(_) | Inquiry::Span { .. } if self.reads_work_queue == Some(true) => {
                (!self.has_refused_least_lifetime).then_some(least)
            }
            _ if self.has_refused_lifetime => None,
            // This sample holds the backlog of an interest stream until the search is over.
            Inquiry::Sample(search) if search.opening().is_some() => {
                Some(5 * SECOND + SEARCH_ROUND_TRIPS * self.round_trip)
            }
            _ if self.round_trip > SECOND => None,
            Inquiry::Sample(_) if self.identity.is_some() => Some(least),
            // Without a durable consumer, an interest stream needs this one until the next exists.
            Inquiry::Sample(_) | Inquiry::Span { .. } => Some(5 * SECOND),
            _ => None,
        }
    }

    /// Learns from an answer whether the origin has a limit, which is then also its default.
    pub(super) fn note_lifetime(&mut self, answer: &Value) {
        if refuses_lifetime(answer) {
            self.has_lifetime_limit = Some(true);
            self.has_refused_lifetime = true;
        } else if self.has_lifetime_limit.is_none()
            && self
                .inquiry
                .and_then(|it| self.short_lifetime(it))
                .is_none()
        {
            self.has_lifetime_limit = has_usual_lifetime(answer).map(|it| !it);
        }
    }

    /// Returns whether the consumer with this `info` needs a longer lifetime.
    pub(super) fn ends_too_soon(&self, info: &Value) -> bool {
        self.reads_work_queue == Some(false)
            && self.lifetime() > 0
            && has_usual_lifetime(info) == Some(true)
    }

    /// Returns a hash of this source and its `owner`.
    fn digest(&self, owner: &str) -> String {
        HEXLOWER.encode(&Sha256::digest(format!("{owner} {}", self.key))[..8])
    }

    /// Returns the name for the next request. That of a durable consumer outlasts a restart.
    pub(super) fn next_name(&self, owner: &Owner, is_decided: bool, runtime: &Runtime) -> String {
        let is_reused = self.confirmation != Confirmation::Acknowledgements;
        if is_reused && self.is_external() {
            // A mirror that becomes a source must keep its consumer.
            let place = owner.place.as_ref().filter(|_| self.has_rival);
            let suffix = if is_decided { DECIDED_SUFFIX } else { "" };
            format!(
                "JS_SRC_{}{suffix}",
                self.digest(place.unwrap_or(&owner.identity))
            )
        } else if is_reused && !self.consumer.is_empty() {
            self.consumer.clone()
        } else {
            runtime.random_name(12)
        }
    }

    /// Returns the subject and the configuration for a consumer with the filters of the source.
    pub(super) fn plain_request(&self, name: &str, token: &str) -> (String, ConsumerConfig) {
        let source = &self.source;
        let external = source.external.clone().unwrap_or_default();
        let mut config = ConsumerConfig {
            deliver_subject: subjects::copies(&external.deliver, self.is_mirror, token),
            name: name.to_owned(),
            max_deliver: 1,
            flow_control: true,
            idle_heartbeat: SECOND,
            direct: true,
            mem_storage: !self.is_external(),
            ..ConsumerConfig::default()
        };
        let mut subject = subjects::consumer_create(&external.api, &source.name);
        match source.filters()[..] {
            // An export can restrict the filter, because it is a part of the subject.
            [filter] => {
                subject = format!("{subject}.{name}.{filter}");
                config.filter_subject = filter.into();
            }
            ref filters => {
                config.filter_subjects = filters.iter().map(|filter| (*filter).into()).collect()
            }
        }
        (subject, config)
    }

    /// Returns the subject and the configuration for a consumer that begins after `position`.
    pub(super) fn request(
        &self,
        position: &SourcePosition,
        token: &str,
        account: &Account,
    ) -> (String, ConsumerConfig) {
        let runtime = account.runtime();
        let source = &self.source;
        let (subject, mut config) = self.plain_request(&self.consumer, token);
        config.sourcing = self.confirmation != Confirmation::Acknowledgements;
        if !config.sourcing && runtime.mutant() != Some(Mutant::UnconfirmedCopies) {
            // Without a limit, the deliveries also go on if no acknowledgement reaches the origin.
            config.max_ack_pending = -1;
            config.ack_policy = AckPolicy::Explicit;
            config.ack_wait = ACK_WAIT;
        }
        // On a slow connection, a subscription after the answer could come too late.
        let is_slow = self.source.external.is_some() && self.round_trip > 2 * SECOND;
        if (config.sourcing && is_slow)
            || (!config.sourcing && self.reads_work_queue == Some(false))
        {
            config.inactive_threshold = self.lifetime();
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
            Origin::SeenAt(_) if position.sequence == 0 && !self.is_mirror => {}
            Origin::SeenAt(time) | Origin::CreatedAt(time) => {
                config.set_origin_seen(time, self.is_mirror)
            }
            Origin::Unknown | Origin::Named(_) => {}
        }
        if position.relies_on_go_consumer() {
            config.set_start_stale();
        }
        if let Some(end) = position.waived_doubt_end()
            && position.go_consumer().is_none()
        {
            config.set_doubt_end(end);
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
}
