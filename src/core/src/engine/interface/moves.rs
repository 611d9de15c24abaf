//! Samples of the traffic between connections, and orders to move connections to other shards.

/// Connection on any shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Member {
    /// Lower half of the connection's id. A move does not change it.
    pub id: u32,
    /// Shard that has the connection.
    pub shard: u16,
    /// Key of the connection on that shard.
    pub key: u32,
}

/// Part of a shard's work that the messages from one connection to another have caused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Flow {
    /// Publisher, on any shard.
    pub from: Member,
    /// Subscriber on the shard that has taken the sample. `None` if there was none, so that the
    /// work was only that of reading the messages and sending them to other shards.
    pub to: Option<Member>,
    /// Estimate of the work, in units of about a nanosecond.
    pub work: u64,
}

/// Order to move a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Move {
    /// The connection and its present place.
    pub member: Member,
    /// Shard that gets the connection.
    pub to: u16,
}
