//! What happens after an operation of a client or of another server.

use super::Lane;

/// How to continue with the input of a connection after an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Flow {
    /// Handle the next operation.
    Continue,
    /// Keep the remaining input until the connection is resumed.
    Pause,
    /// The operation has had no effect. Handle it again when the connection is resumed.
    Wait(Wait),
    /// Ignore the remaining input, because the connection has been closed.
    Closed,
}

/// What an operation waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Wait {
    /// A lane to another shard is full.
    Room {
        /// Shard to which the lane leads.
        shard: u16,
        /// Kind of the lane.
        lane: Lane,
    },
    /// The receivers of the message have not all been found.
    Match,
    /// Too many other messages are being delivered over several turns.
    Deliveries,
}
