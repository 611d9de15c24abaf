//! What an account may occupy beside its messages.
//!
//! A quota counts only messages, as in nats-server. The *state* of an account is the rest: the
//! definitions of streams and consumers, deliveries, ids, receipts and positions. It is counted by
//! its approximate bytes in memory, which also bound its bytes in the journals.

use crate::api::StreamConfig;
use crate::runtime::Runtime;

/// Bytes by which the state may exceed the quota, so that a small one is usable.
const BASE_BYTES: usize = 16 << 20;

/// Least [slack](Allowance::slack) in bytes. The state of each stream includes it.
const SLACK_BYTES_MIN: u64 = 16 << 10;

/// Reason for more state. Later ones are refused later, so that publishers lock no reader out.
#[derive(Clone, Copy)]
pub(crate) enum Demand {
    /// The id of a message.
    Id,
    /// A stream, a consumer or a receipt.
    Definition,
    /// Deliveries, pull requests, and the consumers of mirrors and sources. They free storage.
    Reading,
}

/// The limit for the state of an account in one kind of storage, and how much of it is used.
#[derive(Clone, Copy)]
pub(crate) struct Allowance {
    limit: u64,
    used: u64,
}

impl Allowance {
    /// State of a stream without its configuration, in bytes.
    const STREAM_BYTES: u64 = 2 * SLACK_BYTES_MIN;

    pub(super) fn new(quota: u64, used: u64, runtime: &Runtime) -> Self {
        // A simulation keeps room for a few streams.
        let base = (runtime.scaled(BASE_BYTES) as u64).max(4 * Self::STREAM_BYTES);
        Self {
            limit: quota.saturating_add(base),
            used,
        }
    }

    /// Returns the state of an empty stream with its subscriptions, in bytes.
    pub(super) fn stream_bytes(config: &StreamConfig) -> u64 {
        let subscriptions = config.subjects.len() + 2 * config.origins().count();
        Self::STREAM_BYTES + Self::bytes_of(config) + 512 * subscriptions as u64
    }

    /// Returns the state that a configuration adds, in bytes.
    pub(crate) fn bytes_of(config: &impl serde::Serialize) -> u64 {
        serde_json::to_vec(config).map_or(0, |json| 4 * json.len() as u64)
    }

    /// Returns whether the state may grow by `bytes` for a demand.
    pub(crate) fn has_room(self, demand: Demand, bytes: u64) -> bool {
        let quarters = match demand {
            Demand::Id => 4,
            Demand::Definition => 5,
            Demand::Reading => 8,
        };
        self.used + bytes <= (self.limit / 4).saturating_mul(quarters)
    }

    /// Returns whether the files of the account may keep `bytes` of removed messages.
    pub(crate) fn covers_waste(self, bytes: u64) -> bool {
        bytes <= self.limit / 2
    }

    /// Returns the *slack*: the bytes of removed data that each of `streams` may leave in a file.
    /// An idle stream keeps the slack of a time with fewer streams, so the share is small.
    pub(crate) fn slack(self, streams: usize) -> u64 {
        (self.limit / (8 * streams.max(1) as u64)).max(SLACK_BYTES_MIN)
    }
}
