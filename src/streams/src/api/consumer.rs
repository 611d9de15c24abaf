//! Configuration of a consumer.

use std::slice;

use super::json::{choices, objects};
use super::level::{self, Metadata};
use super::time::Time;
use crate::interface::Nanos;

choices! {
    /// Where a consumer starts.
    enum DeliverPolicy {
        All = "all" | "undefined",
        Last = "last",
        New = "new",
        ByStartSequence = "by_start_sequence",
        ByStartTime = "by_start_time",
        LastPerSubject = "last_per_subject",
    }
    /// Which messages an acknowledgement covers.
    enum AckPolicy { None = "none", All = "all", Explicit = "explicit" }
    /// The pace of deliveries.
    enum ReplayPolicy { AtOnce = "instant", Original = "original" }
    /// Which pull requests are served.
    enum PriorityPolicy { None = "none", Overflow = "overflow", PinnedClient = "pinned_client" }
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
        /// The server lacks this feature, and refuses a request that sets it.
        sourcing: bool,
    };
}

impl ConsumerConfig {
    /// Returns the patterns that select messages. None means all. One subject can match several.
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

    /// Returns whether the consumer stays without activity, unless it has a threshold.
    pub fn is_durable(&self) -> bool {
        !self.durable_name.is_empty()
    }

    /// Returns the percentage of sampled acknowledgements, if `sample_freq` has one.
    pub fn sample_percent(&self) -> Option<u64> {
        let text = &self.sample_freq;
        text.strip_suffix('%').unwrap_or(text).parse().ok()
    }

    /// Returns the end of the pause, or 0.
    pub fn pause_end(&self) -> Nanos {
        self.pause_until.unwrap_or_default().0
    }

    /// Sets the end of the pause, and the required level that depends on it.
    pub fn set_pause(&mut self, until: Option<Time>) {
        self.pause_until = until;
        let is_new = self.pause_end() != 0 || self.priority_policy != PriorityPolicy::None;
        level::make_stored(&mut self.metadata, is_new.into());
    }

    /// Returns a copy with the metadata that responses have.
    pub fn for_response(&self) -> Self {
        let mut config = self.clone();
        level::make_shown(&mut config.metadata);
        config
    }
}
