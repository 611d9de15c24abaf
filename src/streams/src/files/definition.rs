//! Definitions of streams and consumers, which the journal holds as JSON.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::Rollbacks;
use crate::api::{ConsumerConfig, StreamConfig};
use crate::interface::Nanos;

/// The account, creation time and configuration of a stream.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct StreamDefinition {
    pub(crate) account: String,
    pub(crate) created: Nanos,
    pub(crate) config: StreamConfig,
    /// Whether the stream comes from a backup. Older servers do not record this.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_restored: bool,
    #[serde(default, skip_serializing_if = "Rollbacks::is_empty")]
    pub(crate) rollbacks: Rollbacks,
    /// In a cluster, the revision of the stream's entry in the catalogue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) revision: Option<u64>,
}

/// The creation time and configuration of a consumer.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ConsumerDefinition {
    pub(crate) created: Nanos,
    pub(crate) config: ConsumerConfig,
    /// The sequences that the owner of a named consumer has last skipped with a reset. For a worker
    /// of a work queue, their end is the sequence from which on the position shows finished jobs.
    #[serde(default, skip_serializing_if = "Range::is_empty")]
    pub(crate) skipped: Range<u64>,
    /// Whether its stream in memory has begun its sequences again since the creation.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_renumbered: bool,
}

impl StreamDefinition {
    /// Notes that the stream may have lost messages after `kept`.
    pub(crate) fn roll_back(&mut self, kept: u64, now: Nanos) {
        let previous = self.rollbacks.last_time().unwrap_or(self.created);
        self.rollbacks
            .add(now.max(previous.saturating_add(1)), kept);
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("all keys are strings")
    }
}

impl ConsumerDefinition {
    pub(crate) fn new(created: Nanos, config: ConsumerConfig) -> Self {
        Self {
            created,
            config,
            skipped: 0..0,
            is_renumbered: false,
        }
    }

    /// Notes that a reset moves the first unconfirmed sequence from `old` to `new`.
    pub(crate) fn note_reset(&mut self, old: u64, new: u64) {
        let Range { start, end } = self.skipped;
        self.skipped = match new > old {
            true if end == old => start.min(old)..new,
            true => old..new,
            false => start..end.min(new),
        };
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("all keys are strings")
    }
}
