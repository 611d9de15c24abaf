//! Limits and durability of streams, as the configuration file and JWTs set them.
//!
//! `gnatsd-streams` enforces them. They are defined here, so that their readers do not depend on
//! that crate.

use std::collections::BTreeMap;

/// Nanoseconds since 1970 in UTC, or a duration in nanoseconds.
pub type Nanos = i64;

/// Durability of a change at the time of its answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// An answer waits for the sync.
    Always,
    /// An answer waits for the write, and the sync follows within this time.
    Interval(Nanos),
}

/// The block `jetstream.limits`. `None` means no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ServerLimits {
    /// Largest `max_ack_pending` of a consumer.
    pub max_ack_pending: Option<u64>,
    /// Largest `max_batch` of a consumer.
    pub max_request_batch: Option<u64>,
    /// Longest `duplicate_window` of a stream.
    pub duplicate_window: Option<Nanos>,
    /// Number of consumers of a stream that has no other limit for them.
    pub default_max_consumers: Option<u64>,
    /// Limits of atomic batches.
    pub batch: BatchLimits,
}

/// The block `jetstream.limits.batch`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchLimits {
    /// Most messages in an atomic batch.
    pub max_msgs: u64,
    /// Most open batches of a stream.
    pub max_inflight_per_stream: u64,
    /// Most open batches of the server.
    pub max_inflight_total: u64,
    /// Whether one account may take all of these places. That holds for a configured number.
    pub is_total_for_any_account: bool,
    /// Time without a message after which an open batch is abandoned.
    pub timeout: Nanos,
}

impl Default for BatchLimits {
    fn default() -> Self {
        Self {
            max_msgs: 1000,
            max_inflight_per_stream: 50,
            max_inflight_total: 1000,
            is_total_for_any_account: false,
            timeout: 10_000_000_000,
        }
    }
}

/// Limits of an account. `None` means no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AccountLimits {
    /// Bytes of all streams in memory.
    pub max_memory: Option<u64>,
    /// Bytes of all streams in files.
    pub max_storage: Option<u64>,
    /// Number of streams.
    pub max_streams: Option<u64>,
    /// Number of consumers of each stream.
    pub max_consumers: Option<u64>,
    /// Largest `max_ack_pending` of a consumer.
    pub max_ack_pending: Option<u64>,
    /// Largest `max_bytes` of a stream in memory.
    pub memory_max_stream_bytes: Option<u64>,
    /// Largest `max_bytes` of a stream in files.
    pub storage_max_stream_bytes: Option<u64>,
    /// Whether each stream must have `max_bytes`.
    pub max_bytes_required: bool,
}

/// Name of the tier of streams with one replica, which are the only ones of this server.
pub const OWN_TIER: &str = "R1";

/// What the JWT of an account allows for its streams.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Quota {
    /// Limits for all streams.
    Plain(AccountLimits),
    /// Limits for each number of replicas, by names such as `R3`.
    Tiered(BTreeMap<String, AccountLimits>),
}

impl Quota {
    /// Returns the limits on this server, or `None` if no tier applies.
    pub fn limits(&self) -> Option<AccountLimits> {
        match self {
            Quota::Plain(limits) => Some(*limits),
            Quota::Tiered(tiers) => tiers.get(OWN_TIER).copied(),
        }
    }
}
