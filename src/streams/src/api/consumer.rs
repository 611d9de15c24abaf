//! Configuration of a consumer.

use std::slice;

use gnatsd_core::link::dead_letter::DEAD_LETTER_KEY;

use super::epochs::{CopiedEnd, Epochs};
use super::json::{choices, objects};
use super::level::{self, Metadata};
use super::stream::Retention;
use super::time::Time;
use crate::interface::Nanos;

/// Keys in the metadata for the time at which a source or a mirror has last seen its origin.
const SEEN_KEYS: [&str; 2] = ["_nats.src.seen", "_nats.mirror.seen"];

/// Key in the metadata for the creation time of the origin of a source or mirror.
const CREATED_KEY: &str = "_nats.origin.created";

/// Key in the metadata for the time that the last copied message has in its origin.
const COPIED_KEY: &str = "_nats.origin.copied";

/// Key in the metadata of a request for the last copied sequence of each epoch of the origin.
const PROGRESS_KEY: &str = "_nats.copy.epochs";

/// Key in the metadata of a request for the [`CopiedEnd`].
const END_KEY: &str = "_nats.copy.end";

/// Key in the metadata of a request whose start can be behind the copies.
const STALE_KEY: &str = "_nats.copy.stale";

/// Key in the metadata of an answer for the history of an origin.
const HISTORY_KEY: &str = "_nats.origin.epochs";

/// Key in the metadata of an answer for the last epoch that has not begun with a rescue.
const BASE_KEY: &str = "_nats.origin.base";

/// Key in the metadata for the place of a source or mirror.
const PLACE_KEY: &str = "_nats.copy.place";

/// Key in the metadata for the number and the name of a copy in the catalogue.
const ENTRY_KEY: &str = "_nats.copy.entry";

/// Key in the metadata for the cluster whose catalogue has that number, if there can be several.
const CLUSTER_KEY: &str = "_nats.copy.cluster";

/// End of the place of a copy in memory.
const IN_MEMORY: &str = "-memory";

/// Number of consumers for mirrors and sources that no limit for consumers counts.
pub(crate) const FEEDING_CONSUMERS: usize = 1024;

/// Most messages that a mirror or source gets before it has confirmed their copies.
const UNCONFIRMED_COPIES_MAX: i64 = 4096;

choices! {
    /// Policy that selects the first message of a consumer.
    enum DeliverPolicy {
        All = "all" | "undefined",
        Last = "last",
        New = "new",
        ByStartSequence = "by_start_sequence",
        ByStartTime = "by_start_time",
        LastPerSubject = "last_per_subject",
    }
    /// Policy that says which messages an acknowledgement covers.
    enum AckPolicy { None = "none", All = "all", Explicit = "explicit", FlowControl = "flow_control" }
    /// The pace of deliveries.
    enum ReplayPolicy { AtOnce = "instant", Original = "original" }
    /// Policy that chooses among the waiting pull requests.
    enum PriorityPolicy { None = "none", Overflow = "overflow", PinnedClient = "pinned_client", Prioritized = "prioritized" }
}

objects! {
    /// Configuration of a consumer. A limit applies only if it is positive.
    pub struct ConsumerConfig {
        deliver_policy: DeliverPolicy,
        ack_policy: AckPolicy,
        replay_policy: ReplayPolicy,
        num_replicas: i64,
    } if_set {
        durable_name: String,
        name: String,
        description: String,
        opt_start_seq: u64,
        opt_start_time: Option<Time>,
        ack_wait: Nanos,
        max_deliver: i64,
        backoff: Vec<Nanos>,
        filter_subject: String,
        filter_subjects: Vec<String>,
        rate_limit_bps: u64,
        sample_freq: String,
        max_waiting: i64,
        max_ack_pending: i64,
        flow_control: bool,
        headers_only: bool,
        max_batch: i64,
        max_expires: Nanos,
        max_bytes: i64,
        deliver_subject: String,
        deliver_group: String,
        idle_heartbeat: Nanos,
        inactive_threshold: Nanos,
        mem_storage: bool,
        direct: bool,
        metadata: Metadata,
        pause_until: Option<Time>,
        priority_groups: Vec<String>,
        priority_policy: PriorityPolicy,
        priority_timeout: Nanos,
        /// The consumer belongs to a mirror or source. A request must also have `direct`.
        sourcing: bool,
    };
}

impl AckPolicy {
    /// Returns whether an acknowledgement also counts for all earlier messages.
    #[inline]
    pub(crate) fn is_cumulative(self) -> bool {
        matches!(self, Self::All | Self::FlowControl)
    }
}

impl ConsumerConfig {
    /// Returns the patterns that select messages. An empty list selects all. One subject can match
    /// several patterns.
    pub fn filters(&self) -> &[String] {
        if self.filter_subject.is_empty() {
            &self.filter_subjects
        } else {
            slice::from_ref(&self.filter_subject)
        }
    }

    /// Returns whether messages are sent without requests.
    pub fn is_push(&self) -> bool {
        !self.deliver_subject.is_empty()
    }

    /// Returns whether the consumer is durable. It then stays while no client uses it, unless it
    /// has an `inactive_threshold`.
    pub fn is_durable(&self) -> bool {
        !self.durable_name.is_empty()
    }

    /// Returns whether a member of a cluster keeps the consumer over a restart, whatever its
    /// storage is. The owner of an ordered or `direct` one creates that again.
    pub(crate) fn lasts_in_cluster(&self) -> bool {
        !self.direct && !self.is_ordered()
    }

    /// Returns whether the configuration is that of an ordered consumer. Its client creates it
    /// again if the numbers of the deliveries have a gap.
    pub(crate) fn is_ordered(&self) -> bool {
        self.mem_storage
            && self.num_replicas == 1
            && (self.flow_control || !self.is_push())
            && self.ack_policy == AckPolicy::None
            && !self.is_durable()
    }

    /// Returns whether the consumer delivers to a mirror or source.
    pub fn feeds_copy(&self) -> bool {
        self.direct || self.sourcing
    }

    /// Returns whether a user has created the consumer, for a mirror or source that names it.
    #[inline]
    pub(crate) fn is_named_feed(&self) -> bool {
        self.ack_policy == AckPolicy::FlowControl
    }

    /// Returns whether the receiver notices a missing delivery, and asks for a new start.
    pub(crate) fn is_asked_again_at_gaps(&self) -> bool {
        self.is_ordered() || self.feeds_copy() || self.is_named_feed()
    }

    /// Returns whether the answers to flow control take the place of acknowledgements.
    pub(crate) fn has_flow_acks(&self) -> bool {
        self.sourcing || self.is_named_feed()
    }

    /// Returns how long a message waits for its acknowledgement after a number of deliveries.
    #[inline]
    pub(crate) fn wait(&self, deliveries: u64) -> Nanos {
        match self.backoff[..] {
            [] if self.is_named_feed() => Nanos::MAX,
            [] => self.ack_wait,
            [.., last] => *self
                .backoff
                .get(deliveries.saturating_sub(1) as usize)
                .unwrap_or(&last),
        }
    }

    /// Returns whether the consumer's mirror or source may be on another server. One in the account
    /// of its origin asks for `mem_storage`, because both start and stop together.
    pub fn feeds_external_copy(&self) -> bool {
        self.sourcing && !self.mem_storage
    }

    /// Returns whether the consumer's mirror or source is in the account of its origin.
    pub(crate) fn feeds_local_copy(&self) -> bool {
        (self.sourcing && self.mem_storage) || self.copy_entry().is_some()
    }

    /// Names a mirror or source that is in a cluster, and in the account of its origin.
    pub(crate) fn set_copy_entry(&mut self, number: u64, name: &str) {
        self.metadata
            .insert(ENTRY_KEY.into(), format!("{number} {name}"));
    }

    /// Returns the arguments of [`set_copy_entry`](Self::set_copy_entry), if it was called.
    pub(crate) fn copy_entry(&self) -> Option<(u64, &str)> {
        let (number, name) = self
            .metadata
            .get(ENTRY_KEY)
            .filter(|_| self.sourcing)?
            .split_once(' ')?;
        Some((number.parse().ok()?, name))
    }

    /// Names the cluster of the [copy](Self::set_copy_entry), if that has gateways.
    pub(crate) fn set_copy_cluster(&mut self, name: &str) {
        self.metadata.insert(CLUSTER_KEY.into(), name.to_owned());
    }

    pub(crate) fn copy_cluster(&self) -> Option<&String> {
        self.metadata.get(CLUSTER_KEY)
    }

    /// Lets the consumer begin at a sequence.
    pub fn start_at(&mut self, sequence: u64) {
        self.deliver_policy = DeliverPolicy::ByStartSequence;
        self.opt_start_seq = sequence;
        self.opt_start_time = None;
    }

    /// Returns the percentage of sampled acknowledgements, if `sample_freq` has one.
    pub fn sample_percent(&self) -> Option<u64> {
        let text = &self.sample_freq;
        text.strip_suffix('%').unwrap_or(text).parse().ok()
    }

    /// Returns the subject on which exhausted and terminated messages are stored.
    pub fn dead_letter_subject(&self) -> Option<&str> {
        let subject = self.metadata.get(DEAD_LETTER_KEY)?;
        (!subject.is_empty() && self.ack_policy == AckPolicy::Explicit).then_some(subject)
    }

    /// Returns the patterns whose messages the consumer must not deliver. Blanks separate them.
    pub(crate) fn denied_patterns(&self) -> Option<&str> {
        level::denied_patterns(&self.metadata)
    }

    /// Adds to the [denied patterns](Self::denied_patterns).
    pub(crate) fn deny(&mut self, patterns: &str) {
        level::deny(&mut self.metadata, patterns);
    }

    /// Returns the end of the pause, or 0.
    pub fn pause_end(&self) -> Nanos {
        self.pause_until.unwrap_or_default().0
    }

    /// Sets the end of the pause, and the required level that depends on it.
    pub fn set_pause(&mut self, until: Option<Time>) {
        self.pause_until = until;
        let is_new = self.pause_end() != 0 || self.priority_policy != PriorityPolicy::None;
        let level = if self.is_named_feed() {
            4
        } else {
            is_new.into()
        };
        level::make_stored(&mut self.metadata, level);
    }

    /// Adds a time to the request of a mirror or source. At that time, the stream that it has
    /// copied so far existed. A stream that was created later is a different one.
    pub fn set_origin_seen(&mut self, time: Nanos, is_mirror: bool) {
        self.metadata
            .insert(SEEN_KEYS[usize::from(is_mirror)].into(), time.to_string());
    }

    /// Returns the arguments of [`set_origin_seen`](Self::set_origin_seen), if it was called.
    pub fn origin_seen(&self) -> Option<(Nanos, bool)> {
        [false, true].into_iter().find_map(|is_mirror| {
            let time = self.metadata.get(SEEN_KEYS[usize::from(is_mirror)])?;
            Some((time.parse().ok()?, is_mirror))
        })
    }

    /// Names an origin by the time of its creation or last rollback: in a request the one that has
    /// been copied so far, and in the answer the present one.
    pub fn set_origin_created(&mut self, time: Nanos) {
        self.metadata.insert(CREATED_KEY.into(), time.to_string());
    }

    /// Returns the argument of [`set_origin_created`](Self::set_origin_created), if it was called.
    pub fn origin_created(&self) -> Option<Nanos> {
        let time = self.metadata.get(CREATED_KEY)?.parse().ok();
        time.filter(|time| *time > 0)
    }

    /// Adds the time of the last copied message to the request of a mirror or source.
    pub(crate) fn set_copied_time(&mut self, time: Nanos) {
        self.metadata.insert(COPIED_KEY.into(), time.to_string());
    }

    /// Returns the argument of [`set_copied_time`](Self::set_copied_time), if it was called.
    pub(crate) fn copied_time(&self) -> Option<Nanos> {
        self.metadata.get(COPIED_KEY)?.parse().ok()
    }

    /// Adds the last copied sequence of each epoch to the request of a mirror or source.
    pub(crate) fn set_copied_epochs(&mut self, copied: &Epochs) {
        self.metadata
            .insert(PROGRESS_KEY.into(), copied.to_string());
    }

    /// Removes the argument of [`set_copied_epochs`](Self::set_copied_epochs), and returns it.
    pub(crate) fn take_copied_epochs(&mut self) -> Option<Epochs> {
        Epochs::parse(&self.metadata.remove(PROGRESS_KEY)?)
    }

    /// Adds the times of the last copies to the request of a mirror or source.
    pub(crate) fn set_copied_end(&mut self, end: &CopiedEnd) {
        self.metadata
            .insert(END_KEY.into(), serde_json::json!(end).to_string());
    }

    /// Removes the argument of [`set_copied_end`](Self::set_copied_end), and returns it.
    pub(crate) fn take_copied_end(&mut self) -> Option<CopiedEnd> {
        serde_json::from_str(&self.metadata.remove(END_KEY)?).ok()
    }

    /// Says that a source can have copied messages from its start on, so that a durable consumer
    /// must not go back for it.
    pub(crate) fn set_start_stale(&mut self) {
        self.metadata.insert(STALE_KEY.into(), "true".into());
    }

    /// Returns whether [`set_start_stale`](Self::set_start_stale) was called.
    pub(crate) fn is_start_stale(&self) -> bool {
        self.metadata.contains_key(STALE_KEY)
    }

    /// Adds the history of an origin to its answer, and when it was `created` or last restored.
    pub(crate) fn set_origin_history(&mut self, history: &Epochs, created: Nanos) {
        self.set_origin_created(history.present().unwrap_or_default());
        for (key, value) in [
            (HISTORY_KEY, history.to_string()),
            (BASE_KEY, created.to_string()),
        ] {
            self.metadata.remove(key);
            if history.0.len() > 1 {
                self.metadata.insert(key.into(), value);
            }
        }
    }

    /// Returns when an origin with several epochs was created or last restored.
    pub(crate) fn origin_base(&self) -> Option<Nanos> {
        self.metadata.get(BASE_KEY)?.parse().ok()
    }

    /// Returns the history from [`set_origin_history`](Self::set_origin_history), if it was called.
    pub(crate) fn origin_history(&self) -> Option<Epochs> {
        let told = self
            .metadata
            .get(HISTORY_KEY)
            .and_then(|it| Epochs::parse(it));
        told.or_else(|| Some(Epochs(vec![(self.origin_created()?, 0)])))
    }

    /// Sends the deliveries for a mirror or source nowhere, so that it asks for its consumer again.
    pub(crate) fn interrupt_copy(&mut self) {
        if self.sourcing && self.is_push() && !self.deliver_subject.ends_with("-ended") {
            self.deliver_subject += "-ended";
        }
    }

    /// Names the place of a mirror or source. A stream that is created anew has the same one, and
    /// no two streams have it at the same time.
    pub fn set_copy_place(&mut self, place: String, is_in_memory: bool) {
        self.metadata.insert(
            PLACE_KEY.into(),
            place + if is_in_memory { IN_MEMORY } else { "" },
        );
    }

    /// Returns the argument of [`set_copy_place`](Self::set_copy_place), if it was called.
    pub fn copy_place(&self) -> Option<&String> {
        self.metadata.get(PLACE_KEY).filter(|_| self.sourcing)
    }

    /// Returns whether two copies in memory ask for one name. Only their places tell them apart.
    pub fn is_rival_of(&self, other: &Self) -> bool {
        self.copy_place()
            .zip(other.copy_place())
            .is_some_and(|(own, other)| own != other && own.ends_with(IN_MEMORY))
    }

    /// Sets the acknowledgement policy for the consumer of a mirror or source. A work queue or
    /// interest stream then keeps each message until its copy is confirmed.
    pub fn adapt_to(&mut self, retention: Retention) {
        if self.sourcing && retention != Retention::Limits {
            self.ack_policy = AckPolicy::All;
            self.ack_wait = Nanos::MAX;
            self.max_ack_pending = UNCONFIRMED_COPIES_MAX;
        }
    }

    /// Returns a copy with the metadata that responses have.
    pub fn for_response(&self) -> Self {
        let mut config = self.clone();
        level::make_shown(&mut config.metadata);
        config
    }
}
