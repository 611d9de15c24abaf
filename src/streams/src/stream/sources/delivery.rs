//! A delivery that a reader hands to its stream.

use crate::interface::Nanos;
use crate::links::protocol::Message;

/// A message of the origin.
pub(super) struct Delivery<'a> {
    pub(super) message: Message<'a>,
    /// Its sequence in the origin.
    pub(super) sequence: u64,
    /// The time at which the origin has stored it.
    pub(super) time: Nanos,
}
