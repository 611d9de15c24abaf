//! Definitions of streams and consumers, which the journal holds as JSON.

use serde::{Deserialize, Serialize};

use crate::api::{ConsumerConfig, StreamConfig};
use crate::interface::Nanos;

/// The account, creation time and configuration of a stream.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct StreamDefinition {
    pub(crate) account: String,
    pub(crate) created: Nanos,
    pub(crate) config: StreamConfig,
}

/// The creation time and configuration of a consumer.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ConsumerDefinition {
    pub(crate) created: Nanos,
    pub(crate) config: ConsumerConfig,
}

impl StreamDefinition {
    pub(crate) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("all keys are strings")
    }
}

impl ConsumerDefinition {
    pub(crate) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("all keys are strings")
    }
}
