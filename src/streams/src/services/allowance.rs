//! What an account may occupy beside its messages.
//!
//! A quota counts only messages, as in nats-server. The *state* of an account is the rest: the
//! definitions of streams and consumers, deliveries, ids, receipts and positions. It is counted by
//! its approximate bytes in memory, which also bound its bytes in the journals.

use crate::runtime::Runtime;

/// Bytes by which the state may exceed the quota, so that a small one is usable.
const BASE_BYTES: usize = 16 << 20;

/// Least [slack](Allowance::slack) in bytes. The state of each stream includes it.
const SLACK_BYTES_MIN: u64 = 16 << 10;

/// The limit for the state of an account in one kind of storage, and how much of it is used.
#[derive(Clone, Copy)]
pub(crate) struct Allowance {
    limit: u64,
    used: u64,
}

impl Allowance {
    /// State of a stream without its configuration, in bytes.
    pub(super) const STREAM_BYTES: u64 = 2 * SLACK_BYTES_MIN;

    pub(super) fn new(quota: u64, used: u64, runtime: &Runtime) -> Self {
        // A simulation keeps room for a few streams.
        let base = (runtime.scaled(BASE_BYTES) as u64).max(4 * Self::STREAM_BYTES);
        Self {
            limit: quota.saturating_add(base),
            used,
        }
    }

    /// Returns the state that a configuration adds, in bytes.
    pub(crate) fn bytes_of(config: &impl serde::Serialize) -> u64 {
        serde_json::to_vec(config).map_or(0, |json| 4 * json.len() as u64)
    }

    pub(crate) fn has_room(self, bytes: u64) -> bool {
        self.used + bytes <= self.limit
    }

    /// Returns whether deliveries must wait, too. They go on longer, because they free storage.
    pub(crate) fn is_overdrawn(self) -> bool {
        self.used / 2 > self.limit
    }

    /// Returns the *slack*: the bytes of removed data that each of `streams` may leave in a file.
    /// An idle stream keeps the slack of a time with fewer streams, so the share is small.
    pub(crate) fn slack(self, streams: usize) -> u64 {
        (self.limit / (8 * streams.max(1) as u64)).max(SLACK_BYTES_MIN)
    }
}
