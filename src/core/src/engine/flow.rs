//! What happens after an operation of a client or of another server.

use super::Lane;

/// What to do with a connection's remaining input after an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Flow {
    /// Handle the next operation.
    Continue,
    /// Keep the remaining input until the connection is resumed.
    Pause,
    /// The operation was not executed and must be retried when the connection resumes.
    Wait(Wait),
    /// Ignore the remaining input, because the connection has been closed.
    Closed,
}

/// Reason an operation has to wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Wait {
    /// The queue to another shard is full.
    Room {
        /// Destination shard of the full queue.
        shard: u16,
        /// Which of the destination shard's queues is full.
        lane: Lane,
    },
    /// The subscriber lookup for the message is still in progress.
    Match,
    /// Too many multi-turn deliveries are already in progress.
    Deliveries,
}
