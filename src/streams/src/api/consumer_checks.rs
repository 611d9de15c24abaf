//! Defaults and checks for the configuration of a consumer.

use gnatsd_core::subject::has_wildcard;

use gnatsd_core::link::dead_letter::DEAD_LETTER_KEY;

use super::consumer::{AckPolicy, ConsumerConfig, DeliverPolicy, PriorityPolicy};
use super::error::{ApiError, refuse};
use super::level;
use super::names::{
    Comparisons, DESCRIPTION_BYTES_MAX, NAME_BYTES_MAX, are_nested, covers, find_overlap,
    is_reserved_destination, is_valid_group, is_valid_literal, is_valid_name, is_valid_pattern,
    is_visible,
};
use super::stream::{Retention, StreamConfig};
use super::time::{GoDuration, MILLISECOND, SECOND};
use crate::interface::{AccountLimits, ServerLimits};

/// Default of `inactive_threshold` for a consumer that is not durable.
const EPHEMERAL_THRESHOLD: i64 = 5 * SECOND;

/// Converts a limit of the options to one of a configuration, where 0 means none.
fn signed(limit: Option<u64>) -> i64 {
    limit.map_or(0, |limit| limit.try_into().unwrap_or(i64::MAX))
}

fn exceeds(value: i64, limit: i64) -> bool {
    limit > 0 && value > limit
}

fn fill(value: &mut i64, is_needed: bool, default: i64) {
    if *value == 0 && is_needed {
        *value = default;
    }
}

impl ConsumerConfig {
    /// Checks `num_replicas`, although a consumer always has the replicas of its stream.
    pub(crate) fn check_replicas(&self, stream: &StreamConfig) -> Result<(), ApiError> {
        refuse! {
            self.num_replicas > stream.num_replicas.max(1) => ApiError::CONSUMER_REPLICAS_EXCEED,
            stream.retention != Retention::Limits
                && !self.feeds_copy()
                && (1..stream.num_replicas).contains(&self.num_replicas) =>
                ApiError::CONSUMER_REPLICAS_DIFFER,
        }
        Ok(())
    }

    /// Applies the defaults and checks the result. The rules of work queues and the number of
    /// consumers are left to the caller.
    pub fn check(
        &mut self,
        is_pedantic: bool,
        server: &ServerLimits,
        account: &AccountLimits,
        stream: &StreamConfig,
    ) -> Result<(), ApiError> {
        let of_stream = &stream.consumer_limits;
        let pending_limits = [
            signed(server.max_ack_pending),
            signed(account.max_ack_pending),
            of_stream.max_ack_pending,
        ];
        let pending_limits = pending_limits.into_iter().filter(|&limit| limit > 0);
        let batch_limit = signed(server.max_request_batch);
        self.raise_negatives(is_pedantic)?;
        self.apply_defaults(is_pedantic, batch_limit, stream)?;
        let has_acks = self.ack_policy != AckPolicy::None;
        let pending = pending_limits.clone().fold(1000, i64::min);
        fill(&mut self.max_ack_pending, has_acks, pending);
        self.check_basics()?;
        if self.is_named_feed() {
            self.check_flow_acks(is_pedantic)?;
        }
        self.check_delivery(batch_limit, stream)?;
        for limit in pending_limits {
            refuse!(self.max_ack_pending > limit => ApiError::max_ack_pending_exceeded(limit));
        }
        refuse! {
            !self.sourcing && exceeds(self.inactive_threshold, of_stream.inactive_threshold) =>
                ApiError::inactive_threshold_exceeded(GoDuration(of_stream.inactive_threshold)),
            self.direct && !self.is_push() => ApiError::DIRECT_PULL,
            self.direct && self.is_durable() => ApiError::DIRECT_DURABLE,
        }
        self.check_filters()?;
        self.check_start()?;
        self.check_extras()?;
        let is_ephemeral = !self.is_durable();
        fill(
            &mut self.inactive_threshold,
            is_ephemeral,
            EPHEMERAL_THRESHOLD,
        );
        if self.sourcing {
            self.set_sourcing_lifetime(stream.retention);
        }
        self.adapt_to(stream.retention);
        Ok(())
    }

    /// Decides how long the consumer of a mirror or source outlasts its subscriber. The stream's
    /// threshold could end between two attempts, or hold messages for hours.
    pub(crate) fn set_sourcing_lifetime(&mut self, retention: Retention) {
        if !self.feeds_external_copy() {
            self.inactive_threshold = EPHEMERAL_THRESHOLD;
        } else if retention == Retention::Limits || self.name.is_empty() {
            // The subscription follows the answer, which can be late on a slow connection.
            self.inactive_threshold = 2 * EPHEMERAL_THRESHOLD;
        } else {
            // The stream must keep the messages during an outage of any length (ADR-60).
            self.inactive_threshold = 0;
            self.direct = false;
            self.durable_name.clone_from(&self.name);
        }
    }

    /// Checks the subject for dead letters. It is no part of [`check`](Self::check), because a
    /// restore must keep a consumer whose stream has taken over that subject.
    pub fn check_dead_letters(&self, stream: &StreamConfig) -> Result<(), ApiError> {
        let Some(to) = self
            .metadata
            .get(DEAD_LETTER_KEY)
            .filter(|it| !it.is_empty())
        else {
            return Ok(());
        };
        let needs = |what| ApiError::consumer_create(format!("{DEAD_LETTER_KEY} needs {what}"));
        refuse! {
            !is_valid_literal(to) => needs("a valid subject without wildcards"),
            to.starts_with('$') => needs("a subject that does not begin with $"),
            stream.subjects.iter().any(|own| covers(own, to)) =>
                needs("a subject of another stream"),
            self.ack_policy != AckPolicy::Explicit => needs("the ack policy explicit"),
            self.direct => needs("a consumer that is not direct"),
        }
        Ok(())
    }

    /// Returns whether some subject matches the filters of both consumers.
    pub fn shares_messages_with(&self, other: &Self) -> Result<bool, ApiError> {
        let count = self.filters().len();
        if count == 0 || other.filters().is_empty() {
            return Ok(true);
        }
        let all = Vec::from_iter(self.filters().iter().chain(other.filters()));
        Ok(find_overlap(&all, &mut Comparisons::default(), |a, b| {
            (a < count) != (b < count)
        })?
        .is_some())
    }

    fn raise_negatives(&mut self, is_pedantic: bool) -> Result<(), ApiError> {
        for (field, value, least) in [
            ("max_deliver", &mut self.max_deliver, -1),
            ("max_waiting", &mut self.max_waiting, 0),
            ("max_ack_pending", &mut self.max_ack_pending, -1),
            ("max_batch", &mut self.max_batch, 0),
            ("max_expires", &mut self.max_expires, 0),
            ("max_bytes", &mut self.max_bytes, 0),
            ("idle_heartbeat", &mut self.idle_heartbeat, 0),
            ("inactive_threshold", &mut self.inactive_threshold, 0),
            ("priority_timeout", &mut self.priority_timeout, 0),
        ] {
            let rule = if least == 0 {
                "not be negative"
            } else {
                "be set to -1"
            };
            refuse! {
                is_pedantic && *value < least => ApiError::pedantic(format!("{field} must {rule}")),
            }
            *value = least.max(*value);
        }
        Ok(())
    }

    fn apply_defaults(
        &mut self,
        is_pedantic: bool,
        batch_limit: i64,
        stream: &StreamConfig,
    ) -> Result<(), ApiError> {
        let is_pull = !self.is_push();
        let has_acks = self.ack_policy != AckPolicy::None;
        let is_pinned = self.priority_policy == PriorityPolicy::PinnedClient;
        let pending = stream.consumer_limits.max_ack_pending.max(-1);
        let threshold = stream.consumer_limits.inactive_threshold.max(0);
        self.set_pause(self.pause_until);
        fill(&mut self.max_deliver, true, -1);
        fill(&mut self.max_waiting, is_pull, 512);
        let has_timeout = has_acks && !self.is_named_feed();
        fill(&mut self.ack_wait, has_timeout, 30 * SECOND);
        fill(&mut self.priority_timeout, is_pinned, 120 * SECOND);
        let first_wait = *self.backoff.first().unwrap_or(&self.ack_wait);
        if is_pedantic {
            let unset =
                |field, why| ApiError::pedantic(format!("{field} must be set if it's {why}"));
            refuse! {
                self.ack_wait != first_wait =>
                    ApiError::pedantic("first backoff value has to equal batch AckWait"),
                self.max_ack_pending == 0 && pending > 0 =>
                    unset("max_ack_pending", "configured in stream limits"),
                self.inactive_threshold == 0 && threshold > 0 =>
                    unset("inactive_threshold", "configured in stream limits"),
                is_pull && self.max_batch == 0 && batch_limit > 0 =>
                    unset("max_request_batch", "JetStream limits are set"),
            }
        }
        self.ack_wait = first_wait;
        // A push consumer without acknowledgements must not have this limit, so it inherits none.
        fill(&mut self.max_ack_pending, is_pull || has_acks, pending);
        fill(&mut self.inactive_threshold, true, threshold);
        fill(&mut self.max_batch, is_pull, batch_limit);
        if self.deliver_policy != DeliverPolicy::ByStartTime {
            self.opt_start_time.take_if(|time| time.0 == 0);
        }
        Ok(())
    }

    fn check_basics(&self) -> Result<(), ApiError> {
        for (field, name) in [("name", &self.name), ("durable name", &self.durable_name)] {
            refuse! {
                !name.is_empty() && !is_valid_name(name) => ApiError::invalid_config(
                    format!(r"consumer {field} can not contain '.', '*', '>', '\', '/'")),
            }
        }
        refuse! {
            self.num_replicas < 0 => ApiError::NEGATIVE_REPLICAS,
            self.backoff.iter().any(|&wait| wait < 0) => ApiError::NEGATIVE_BACKOFF,
            self.ack_wait < 0 => ApiError::NEGATIVE_ACK_WAIT,
            self.sourcing && !self.direct => ApiError::consumer_create("sourcing is not supported"),
            usize::try_from(self.max_deliver).is_ok_and(|max| self.backoff.len() > max) =>
                ApiError::LONG_BACKOFF,
            self.description.len() > DESCRIPTION_BYTES_MAX =>
                ApiError::consumer_description_too_long(DESCRIPTION_BYTES_MAX),
        }
        Ok(())
    }

    /// Applies the defaults of the policy `flow_control`, and checks the result.
    fn check_flow_acks(&mut self, is_pedantic: bool) -> Result<(), ApiError> {
        if !is_pedantic {
            self.flow_control = true;
            self.idle_heartbeat = SECOND;
        }
        refuse! {
            !self.is_push() => ApiError::FLOW_ACKS_NEED_PUSH,
            !self.flow_control => ApiError::FLOW_ACKS_NEED_FLOW,
            self.idle_heartbeat != SECOND =>
                ApiError::invalid_config("flow control ack policy heartbeat needs to be 1s"),
            self.max_ack_pending <= 0 => ApiError::FLOW_ACKS_NEED_LIMIT,
            self.ack_wait != 0 || !self.backoff.is_empty() => ApiError::FLOW_ACKS_WITH_WAIT,
            self.max_deliver > 0 => ApiError::FLOW_ACKS_WITH_MAX_DELIVER,
        }
        Ok(())
    }

    fn check_delivery(&self, batch_limit: i64, stream: &StreamConfig) -> Result<(), ApiError> {
        let to = &self.deliver_subject;
        let lacks_acks = self.ack_policy == AckPolicy::None;
        if self.is_push() {
            refuse! {
                has_wildcard(to.as_bytes()) => ApiError::DELIVER_WILDCARDS,
                !is_valid_pattern(to) || is_reserved_destination(to) => ApiError::DELIVER_INVALID,
                stream.subjects.iter().any(|own| covers(own, to)) => ApiError::DELIVER_CYCLE,
                self.max_waiting != 0 => ApiError::PUSH_MAX_WAITING,
                self.max_ack_pending > 0 && lacks_acks => ApiError::MAX_PENDING_WITHOUT_ACK,
                (1..100 * MILLISECOND).contains(&self.idle_heartbeat) => ApiError::SMALL_HEARTBEAT,
                !is_visible(self.deliver_group.as_bytes()) =>
                    ApiError::consumer_create("deliver_group has a blank or control character"),
            }
        } else {
            refuse! {
                lacks_acks && stream.retention == Retention::WorkQueue =>
                    ApiError::PULL_WITHOUT_ACK,
                self.rate_limit_bps > 0 => ApiError::PULL_RATE_LIMIT,
                self.idle_heartbeat > 0 => ApiError::PULL_HEARTBEAT,
                self.flow_control => ApiError::PULL_FLOW_CONTROL,
                (1..MILLISECOND).contains(&self.max_expires) => ApiError::SMALL_MAX_EXPIRES,
                exceeds(self.max_batch, batch_limit) => ApiError::max_batch_exceeded(batch_limit),
            }
        }
        Ok(())
    }

    fn check_filters(&self) -> Result<(), ApiError> {
        let filters = self.filters();
        let is_nested = |a: usize, b: usize| are_nested(&filters[a], &filters[b]);
        refuse! {
            !self.filter_subject.is_empty() && !self.filter_subjects.is_empty() =>
                ApiError::BOTH_FILTER_FIELDS,
            filters.iter().any(String::is_empty) => ApiError::EMPTY_FILTER,
            !filters.iter().all(is_valid_pattern) => ApiError::invalid_config("invalid subject"),
            find_overlap(filters, &mut Comparisons::default(), is_nested)?.is_some() =>
                ApiError::FILTERS_OVERLAP,
        }
        Ok(())
    }

    fn check_start(&self) -> Result<(), ApiError> {
        use DeliverPolicy::{All, ByStartSequence, ByStartTime, Last, LastPerSubject, New};
        let has_sequence = self.opt_start_seq > 0;
        let has_time = self.opt_start_time.is_some();
        let fault = match self.deliver_policy {
            ByStartSequence if !has_sequence => "start sequence is not set",
            ByStartTime if !has_time => "start time is not set",
            ByStartTime if has_sequence => "start start sequence is also set",
            policy if policy != ByStartSequence && has_sequence => "start sequence is also set",
            policy if policy != ByStartTime && has_time => "start time is also set",
            LastPerSubject if self.filters().is_empty() => "filter subject is not set",
            _ => return Ok(()),
        };
        let policy = match self.deliver_policy {
            All => "all",
            Last => "last",
            New => "new",
            ByStartSequence => "by start sequence",
            ByStartTime => "by start time",
            LastPerSubject => "last per subject",
        };
        Err(ApiError::invalid_policy(format!(
            "consumer delivery policy is deliver {policy}, but optional {fault}"
        )))
    }

    fn check_extras(&self) -> Result<(), ApiError> {
        let has_policy = self.priority_policy != PriorityPolicy::None;
        let groups = &self.priority_groups;
        refuse! {
            !self.sample_freq.is_empty() && self.sample_percent().is_none() =>
                ApiError::invalid_sampling("sample_freq is not a percentage"),
            self.flow_control && self.idle_heartbeat == 0 =>
                ApiError::FLOW_CONTROL_WITHOUT_HEARTBEAT,
            self.is_durable() && !self.name.is_empty() && self.name != self.durable_name =>
                ApiError::DURABLE_AND_NAME_DIFFER,
            level::is_too_large(&self.metadata) => ApiError::consumer_metadata_too_large("128KB"),
            has_policy && self.is_push() => ApiError::PUSH_WITH_GROUP,
            has_policy && groups.is_empty() => ApiError::POLICY_WITHOUT_GROUP,
            !has_policy && !groups.is_empty() => ApiError::GROUP_WITHOUT_POLICY,
            !has_policy && self.priority_timeout > 0 => ApiError::TIMEOUT_WITHOUT_POLICY,
            groups.iter().any(String::is_empty) => ApiError::EMPTY_GROUP,
            !groups.iter().all(|group| is_valid_group(group)) => ApiError::GROUP_INVALID,
            self.name.len().max(self.durable_name.len()) > NAME_BYTES_MAX =>
                ApiError::consumer_name_too_long(NAME_BYTES_MAX),
        }
        Ok(())
    }

    /// Checks that a checked configuration may replace `old`, and takes over its pause. `is_bound`
    /// tells whether the old deliver subject has a subscriber.
    pub fn check_update(&mut self, old: &ConsumerConfig, is_bound: bool) -> Result<(), ApiError> {
        self.set_pause(old.pause_until);
        let fixed = |what| ApiError::consumer_create(format!("{what} can not be updated"));
        refuse! {
            self.deliver_policy != old.deliver_policy => fixed("deliver policy"),
            self.mem_storage != old.mem_storage => fixed("storage type"),
            self.direct != old.direct => fixed("direct"),
            self.sourcing != old.sourcing => fixed("sourcing"),
            self.opt_start_seq != old.opt_start_seq => fixed("start sequence"),
            self.opt_start_time != old.opt_start_time => fixed("start time"),
            self.ack_policy != old.ack_policy => fixed("ack policy"),
            self.replay_policy != old.replay_policy => fixed("replay policy"),
            self.idle_heartbeat != old.idle_heartbeat => fixed("heart beats"),
            self.flow_control != old.flow_control => fixed("flow control"),
            self.is_push() && !old.is_push() =>
                ApiError::consumer_create("can not update pull consumer to push based"),
            !self.is_push() && old.is_push() =>
                ApiError::consumer_create("can not update push consumer to pull based"),
            self.deliver_subject != old.deliver_subject && is_bound =>
                ApiError::CONSUMER_NAME_IN_USE,
            self.max_waiting != old.max_waiting => fixed("max waiting"),
        }
        Ok(())
    }
}
