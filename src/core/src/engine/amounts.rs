//! Amounts of data that are handled at once, and the work that is charged for operations.
//!
//! The unit of work is about one copied byte, see `Limits::turn_work`.

use super::Limits;

/// Maximum number of bytes to read from a connection at a time. Reads of only 4 KiB would triple
/// the cost per message.
pub(super) const READ_BYTES: usize = 64 * 1024;
/// Maximum number of bytes to read at a time if only one connection is ready.
///
/// The kernel sends TCP segments of almost 64 KiB, and a short one costs nearly as much as a full
/// one. The output from one read fits into four segments, although MSG is longer than PUB.
pub(super) const READ_BYTES_ALONE: usize = 232 * 1024;
/// Maximum read size in bytes while low-traffic clients are waiting for responses.
///
/// At this size, the output from one read stays below [`EARLY_FLUSH_BYTES`] and needs only one
/// write, even though MSG lines are longer than PUB lines.
pub(super) const READ_BYTES_BESIDE_QUIET: usize = 40 * 1024;
/// Maximum bytes of input or output per turn that count as light traffic, which does not wait for
/// busy clients.
pub(super) const QUIET_BYTES_MAX: usize = 2 * 1024;
/// Approximate limit on the bytes read from sockets per event loop turn.
pub(super) const TURN_IN_BYTES: usize = 1024 * 1024;
/// Maximum number of bytes of consecutive messages to copy to one subscriber before moving on to
/// the next.
///
/// This keeps the messages in the CPU cache and stops outboxes from growing far beyond the early
/// flush threshold.
pub(super) const RUN_BYTES_MAX: usize = 16 * 1024;
/// Number of pending bytes that triggers an immediate flush. Not waiting for the end of the turn
/// keeps a large fan-out in the CPU cache.
const EARLY_FLUSH_BYTES: usize = 64 * 1024;
/// Work charged for each byte of an operation other than a publish.
pub(super) const OPERATION_BYTE_WORK: usize = 4;
/// Number of received bytes per unit of work budget. This covers reading and parsing messages,
/// including those with no subscribers.
pub(super) const RECEIVED_BYTES_PER_WORK: usize = 2;
/// Number of bytes of unprocessed input that can be buffered per unit of work budget.
pub(super) const STORED_BYTES_PER_WORK: usize = 8;
/// Work charged for granting a reply permission, excluding the cost of the reply subject's bytes.
pub(super) const PERMIT_WORK: usize = 256;
/// Work charged for a line in the trace log.
pub(super) const TRACE_WORK: usize = 1024;
/// Work charged for each byte that is escaped for an error or a log line.
pub(super) const QUOTED_BYTE_WORK: usize = 16;
/// Work charged for a SUB or UNSUB.
pub(super) const SUBSCRIPTION_WORK: usize = 2 * 1024;
/// Work charged for parsing a CONNECT and comparing its credentials.
pub(super) const CONNECT_WORK: usize = 8 * 1024;
/// Work charged for verifying an nkey signature, in addition to [`CONNECT_WORK`].
pub(super) const SIGNATURE_WORK: usize = 56 * 1024;
/// Work charged for rechecking one subscription after its connection's permissions change.
pub(super) const REVIEW_WORK: usize = 512;
/// Work charged for refusing a publish or subscription, which sends an error and writes a log line.
pub(super) const REFUSAL_WORK: usize = 2 * 1024;
/// Fixed work charged per socket write, on top of the per-byte cost.
pub(super) const FLUSH_WORK: usize = 8 * 1024;
/// Work charged for ending a connection, including its final write.
pub(super) const END_WORK: usize = 16 * 1024;
/// Work charged for closing a socket.
pub(super) const CLOSE_WORK: usize = 16 * 1024;
/// Work charged per socket read, excluding the cost of processing the input.
pub(super) const READ_WORK: usize = 4 * 1024;
/// Work charged for handling an expired timer.
pub(super) const TIMER_WORK: usize = 512;

/// Returns the number of pending bytes that triggers an immediate flush.
///
/// The threshold is capped at half of `max_pending`, so that a connection is not closed as a slow
/// consumer before a write has even been attempted.
#[inline]
pub(super) fn early_flush_bytes(limits: &Limits) -> usize {
    EARLY_FLUSH_BYTES.min(limits.pending_bytes_max / 2)
}
