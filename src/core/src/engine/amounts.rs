//! Amounts of data that are handled at once, and the work that is charged for operations.
//!
//! The unit of work is about one copied byte, see `Limits::turn_work`.

use super::Limits;

/// Maximum number of bytes to read from a connection at a time. Reads of only 4 KiB would triple
/// the cost per message.
pub(super) const READ_BYTES: usize = 64 * 1024;
/// Maximum number of bytes to read at a time if only one connection is ready.
pub(super) const READ_BYTES_ALONE: usize = 256 * 1024;
/// Maximum number of bytes to read at a time while quiet clients wait for responses. The messages
/// of one read stay below [`EARLY_FLUSH_BYTES`] even with their longer MSG lines, so they need only
/// one write.
pub(super) const READ_BYTES_BESIDE_QUIET: usize = 56 * 1024;
/// Approximate maximum number of bytes to receive in a turn.
pub(super) const TURN_IN_BYTES: usize = 1024 * 1024;
/// Maximum number of bytes that one receiver gets from a run of messages before the next receiver
/// is served.
///
/// The messages then stay in the CPU cache, and outboxes do not grow far beyond the size for an
/// early flush.
pub(super) const RUN_BYTES_MAX: usize = 16 * 1024;
/// Number of pending bytes at which data is written immediately instead of at the end of the turn.
/// This keeps a large fan-out in the CPU cache.
const EARLY_FLUSH_BYTES: usize = 64 * 1024;
/// Work charged for each byte of an operation other than a publish.
pub(super) const OPERATION_BYTE_WORK: usize = 4;
/// Number of received bytes that are charged as one unit of work. This pays for reading and parsing
/// messages, even if nobody receives them.
pub(super) const RECEIVED_BYTES_PER_WORK: usize = 2;
/// Number of bytes that are charged as one unit of work when unhandled input is stored.
pub(super) const STORED_BYTES_PER_WORK: usize = 8;
/// Work charged for permitting a reply, in addition to the bytes of the reply subject.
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
/// Work charged for checking one subscription again after the permissions of its connection
/// changed.
pub(super) const REVIEW_WORK: usize = 512;
/// Work charged for refusing a publish or subscription, which sends an error and writes a log line.
pub(super) const REFUSAL_WORK: usize = 2 * 1024;
/// Work charged for a write to a socket, in addition to its bytes.
pub(super) const FLUSH_WORK: usize = 8 * 1024;
/// Work charged for the end of a connection, which includes its last write.
pub(super) const END_WORK: usize = 16 * 1024;
/// Work charged for closing a socket.
pub(super) const CLOSE_WORK: usize = 16 * 1024;
/// Work charged for a read from a socket, in addition to the handling of the input.
pub(super) const READ_WORK: usize = 4 * 1024;
/// Work charged for a timer that is due.
pub(super) const TIMER_WORK: usize = 512;

/// Returns the number of pending bytes at which data is written immediately instead of at the end
/// of the turn.
///
/// The number is at most half of `max_pending`. Otherwise a connection could be closed as a slow
/// consumer before its socket was tried.
#[inline]
pub(super) fn early_flush_bytes(limits: &Limits) -> usize {
    EARLY_FLUSH_BYTES.min(limits.pending_bytes_max / 2)
}
