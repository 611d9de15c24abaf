//! Work that is charged for operations and system calls. `crate::meter` has the prices of the steps
//! of a search and a delivery.
//!
//! The unit of work is about one copied byte, see `Limits::turn_work`.

/// Each byte of an operation other than a publish.
pub(crate) const OPERATION_BYTE_WORK: usize = 4;
/// Each byte that is escaped for an error or a log line.
pub(crate) const QUOTED_BYTE_WORK: usize = 16;
/// Number of received bytes for one unit. This covers reading and parsing messages.
pub(crate) const RECEIVED_BYTES_PER_WORK: usize = 2;
/// Number of bytes of unhandled input that are stored for one unit.
pub(crate) const STORED_BYTES_PER_WORK: usize = 8;
/// Number of bytes for one unit if they are written to a socket without a copy in the outbox.
pub(crate) const DIRECT_BYTES_PER_WORK: usize = 4;

/// A reply permit, without the bytes of its subject.
pub(crate) const PERMIT_WORK: usize = 256;
/// A line in the trace log.
pub(crate) const TRACE_WORK: usize = 1024;
/// A SUB or an UNSUB.
pub(crate) const SUBSCRIPTION_WORK: usize = 2 * 1024;
/// Each token in a deny list when a wildcard subscription is checked.
pub(crate) const DENIED_TOKEN_WORK: usize = 4;
/// A refused publish or subscription, with its error and its log line.
pub(crate) const REFUSAL_WORK: usize = 2 * 1024;
/// Parsing a CONNECT and comparing its credentials.
pub(crate) const CONNECT_WORK: usize = 8 * 1024;
/// Verifying the signature of an nkey.
pub(crate) const SIGNATURE_WORK: usize = 56 * 1024;
/// Applying new options to a connection, without its subscriptions.
pub(crate) const UPDATE_WORK: usize = 2 * 1024;

/// A read from a socket, without its bytes.
pub(crate) const READ_WORK: usize = 4 * 1024;
/// A write of an outbox, without its bytes.
pub(crate) const FLUSH_WORK: usize = 8 * 1024;
/// Ending a connection with its last write, and also closing its socket.
pub(crate) const END_WORK: usize = 16 * 1024;
/// A timer, a step of a job, or the check of a subscription against new permissions.
pub(crate) const STEP_WORK: usize = 512;

/// Returns the work of writing `len` bytes to a socket without a copy in the outbox.
pub(crate) fn direct_work(len: usize) -> usize {
    2 * 1024 + len / DIRECT_BYTES_PER_WORK
}
/// Passing a request or its reply to another account, without the copies.
pub(crate) const IMPORT_WORK: usize = 512;
/// Work for a message or a command in the session of a device.
pub(crate) const SESSION_WORK: usize = 1024;
