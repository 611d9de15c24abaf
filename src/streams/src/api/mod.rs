//! Data of the JetStream API, and the checks that need no state.
//!
//! Codes, texts and the order of checks follow nats-server 2.15.3. A duration or time from a client
//! can be as large as `i64::MAX`, so sums with it must saturate.
//!
//! | file | content |
//! |---|---|
//! | `error.rs`, `json.rs`, `time.rs`, `names.rs`, `level.rs` | basic values |
//! | `stream.rs`, `stream_checks.rs`, `source_checks.rs` | configuration of a stream |
//! | `consumer.rs`, `consumer_checks.rs` | configuration of a consumer |
//! | `epochs.rs`, `source_keys.rs`, `stored_position.rs` | the progress of a mirror or source |
//! | `request.rs`, `bodies.rs`, `publish_headers.rs` | what clients send |
//! | `schedule.rs`, `cron.rs` | the times of scheduled messages |
//! | `response.rs`, `advisory.rs`, `dead_letter.rs` | what the server sends |

mod advisory;
mod bodies;
mod consumer;
mod consumer_checks;
mod cron;
pub(crate) mod dead_letter;
mod epochs;
mod error;
mod json;
mod level;
mod names;
mod publish_headers;
mod request;
mod response;
mod schedule;
mod source_checks;
pub(crate) mod source_keys;
pub(crate) mod status;
mod stored_position;
mod stream;
mod stream_checks;
pub(crate) mod subjects;
#[cfg(test)]
mod tests;
mod time;

pub use advisory::{Advisory, ConsumerEvent, Delivery, StreamEvent};
pub(crate) use bodies::Credit;
pub use bodies::{Ack, GetRequest, PullRequest, Ttl};
pub(crate) use consumer::FEEDING_CONSUMERS;
pub use consumer::{AckPolicy, ConsumerConfig, DeliverPolicy, PriorityPolicy, ReplayPolicy};
pub(crate) use epochs::{CopiedEnd, Epochs, Span};
pub use error::ApiError;
pub use gnatsd_core::accounts::SubjectTransform;
pub use json::{REQUEST_BYTES_MAX, parse};
pub use level::{API_LEVEL, Metadata, VERSION, is_level_supported, is_sourcing_level_supported};
pub(crate) use names::short_hash;
pub use names::{
    covers, is_reserved_destination, is_valid_literal, is_valid_name, is_valid_pattern, overlaps,
};
pub(crate) use publish_headers::PublishHeaders;
pub use request::{
    Action, ConsumerCall, CreateConsumer, DeleteRequest, InfoRequest, ListRequest, PurgeRequest,
    Request, RestoreRequest, SnapshotRequest, StepDown, StreamCall, StreamRequest,
};
pub use response::{
    AccountInfo, Alternate, ClusterInfo, ConsumerInfo, LIST_PAGE, Lost, NAMES_PAGE, Page,
    PauseInfo, PeerInfo, PriorityGroupInfo, SUBJECTS_PAGE, SequenceInfo, SourceInfo, StoredMessage,
    StreamInfo, StreamState, error_response, response,
};
pub use schedule::Schedule;
pub(crate) use stored_position::StoredPosition;
pub use stream::{
    Compression, ConsumerLimits, Discard, External, PersistMode, Placement, Republish, Retention,
    Source, Storage, StreamConfig, TransformConfig,
};
pub use time::{GoDuration, MILLISECOND, SECOND, Time, parse_duration};
