//! The statuses that the server sends in the first line of a header block. Clients depend on their
//! texts.

use std::fmt::Display;

pub(crate) const FLOW_CONTROL: &str = "100 FlowControl Request";
pub(crate) const HEARTBEAT: &str = "100 Idle Heartbeat";

// For pull requests.
pub(crate) const NO_MESSAGES: &str = "404 No Messages";
/// With a [`Credit`](super::Credit), this is the only status after which all client libraries pull
/// again at once, and report no error.
pub(crate) const REQUEST_TIMEOUT: &str = "408 Request Timeout";
pub(crate) const REQUESTS_PENDING: &str = "408 Requests Pending";
pub(crate) const BATCH_COMPLETED: &str = "409 Batch Completed";
pub(crate) const CONSUMER_DELETED: &str = "409 Consumer Deleted";
pub(crate) const EXCEEDED_MAX_WAITING: &str = "409 Exceeded MaxWaiting";
pub(crate) const MESSAGE_EXCEEDS_MAX_BYTES: &str = "409 Message Size Exceeds MaxBytes";
pub(crate) const PUSH_BASED: &str = "409 Consumer is push based";
pub(crate) const SERVER_SHUTDOWN: &str = "409 Server Shutdown";
pub(crate) const PIN_MISMATCH: &str = "423 Nats-Pin-Id mismatch";
pub(crate) const WRONG_PIN: &str = "423 Nats-Wrong-Pin-Id";

// For direct gets.
pub(crate) const END_OF_BATCH: &str = "204 EOB";
pub(crate) const MESSAGE_NOT_FOUND: &str = "404 Message Not Found";
pub(crate) const NO_RESULTS: &str = "404 No Results";
pub(crate) const BAD_REQUEST: &str = "408 Bad Request";
pub(crate) const EMPTY_REQUEST: &str = "408 Empty Request";
pub(crate) const MALFORMED_REQUEST: &str = "408 Malformed Request";
pub(crate) const TOO_MANY_RESULTS: &str = "413 Too Many Results";

// For all kinds of requests.
pub(crate) const DENIED: &str = "403 Permissions Violation for the Subject of the Message";
pub(crate) const REQUIRED_API_LEVEL: &str = "412 Required Api Level";
pub(crate) const TOO_MANY_REQUESTS: &str = "429 Too Many Requests";

// For the end of a backup.
pub(crate) const BACKUP_COMPLETE: &str = "204";
pub(crate) const NO_FLOW_RESPONSE: &str = "408 No Flow Response";
pub(crate) const NO_INTEREST: &str = "408 No Interest";
pub(crate) const BACKUP_ABORTED: &str = "500 the stream is no longer available";
pub(crate) const BACKUP_UNREADABLE: &str = "500 a message is damaged or cannot be read";

/// Returns the status for a pull request that is invalid.
pub(crate) fn bad_pull(reason: impl Display) -> String {
    format!("400 Bad Request - {reason}")
}

/// Returns the status for a pull request beyond the limit `MaxRequest<name>` of its consumer.
pub(crate) fn exceeded(name: &str, limit: impl Display) -> String {
    format!("409 Exceeded MaxRequest{name} of {limit}")
}

/// Returns whether a header block says that nobody has received a request.
pub(crate) fn is_no_responders(headers: &[u8]) -> bool {
    gnatsd_core::proto::headers::status(headers) == Some(503)
}
