//! References to connections that stay safe after the connection has been released.
//!
//! A [`ConnKey`] is only valid during one step of a turn, because keys are reused. Whatever is
//! stored for later, or sent to another shard, holds a [`ConnRef`].

use super::Member;
use crate::interest::ConnKey;

/// Reference to a connection. It resolves to nothing once that connection has been released.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ConnRef {
    /// The key in the lower half, and the generation in the upper half.
    bits: u64,
}

impl ConnRef {
    /// Returns the reference to the connection with the id `cid`. The lower half of the id is the
    /// generation, so it repeats only after 4 billion connections.
    pub(crate) fn new(key: ConnKey, cid: u64) -> Self {
        ConnRef::from_bits(cid << 32 | u64::from(key.0))
    }

    /// Returns the reference to a member on its shard.
    pub(crate) fn of_member(member: Member) -> Self {
        ConnRef::new(ConnKey(member.key), member.id.into())
    }

    #[inline]
    pub(crate) fn key(self) -> ConnKey {
        ConnKey(self.bits as u32)
    }

    /// Returns the reference as a number for other shards.
    #[inline]
    pub(crate) fn bits(self) -> u64 {
        self.bits
    }

    #[inline]
    pub(crate) fn from_bits(bits: u64) -> Self {
        ConnRef { bits }
    }
}

/// Publisher of a message, on any shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Origin {
    pub(crate) shard: u16,
    pub(crate) conn: ConnRef,
}

impl Origin {
    pub(crate) fn member(self) -> Member {
        Member {
            id: (self.conn.bits >> 32) as u32,
            shard: self.shard,
            key: self.conn.key().0,
        }
    }
}

/// Where a shard reads messages. A source waits while one of its messages is not finished, so that
/// they arrive in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// A client or a route.
    Conn(ConnRef),
    /// The lane from this shard.
    Lane(u16),
}

impl Origin {
    /// Returns the origin of a message that no connection of `shard` has published.
    pub(crate) fn without_publisher(shard: u16) -> Self {
        let conn = ConnRef::from_bits(u64::MAX);
        Origin { shard, conn }
    }
}
