//! Reads and handles the operations of clients and the batches of other shards.

mod lanes;
mod leaves;
mod links;
mod mqtt;
mod operations;
mod publish;
mod read;
mod servers;
mod translated;

use super::deliver::Blocked;
pub(super) use mqtt::{publish_all_wills, publish_will};

/// Result of handling the operation at the start of some input.
#[derive(Clone, Copy, Debug)]
enum Handled {
    /// Number of handled bytes. The connection can continue.
    Plain(usize),
    /// Number of handled bytes. The connection may have ended, or may have to wait.
    Done(usize),
    /// The operation is incomplete, and needs this many bytes in all. 0 means an unknown number.
    Incomplete(usize),
    /// The operation is tried again later.
    Blocked(Blocked),
}
