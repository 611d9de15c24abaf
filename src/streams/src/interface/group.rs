//! What the replicas of streams exchange with their caller.

use super::Member;

/// The order to keep a replica of a stream. Each start of the server needs it again.
#[derive(Clone, Debug)]
pub struct Assignment {
    /// Random id of the stream and its group. It is equal on all members.
    pub group: u64,
    /// Name of the account.
    pub account: String,
    /// The checked configuration with which the stream was created.
    pub config: serde_json::Value,
    /// The members that should have replicas. A further assignment changes only this list.
    pub members: Vec<Member>,
    /// Whether this member creates the stream unless it has its files. The caller must clear this
    /// for good before it assigns further members, or an empty disk would start the stream again.
    pub is_founder: bool,
}

/// Orders with which a simulation takes the place of the catalogue.
pub enum GroupInput {
    /// The member gets a replica, or the members of a group change.
    Assign(Assignment),

    /// If this member leads the group with this id, another one should: the named one if possible.
    StepDown(u64, Option<Member>),
}

/// What a replica has told others about its log. It must hold after a power failure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pledge {
    /// Id of the replica.
    pub replica: u64,
    /// The term.
    pub term: u64,
    /// The replica that has got its vote in that term, or 0.
    pub vote: u64,
    /// The last index of its log in that term, or 0.
    pub index: u64,
}

/// The place of a replica in its group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Seat {
    /// The random id that the replica has drawn with its log.
    pub replica: u64,
    /// The member that has the replica.
    pub member: Member,
    /// Whether the replica votes. Otherwise it is a *learner*.
    pub is_voter: bool,
}

/// The state of a replica.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicaStatus {
    /// The state of its log, or `None` while that is closed.
    pub log: Option<Pledge>,
    /// The replicas of the group, as far as this one knows.
    pub seats: Vec<Seat>,
    /// Number of own entries that a leader has not committed yet.
    pub entries_in_flight: u64,
    /// Bytes of the entries in memory.
    pub cached_bytes: u64,
    /// Index of the last applied entry. It is `None` during a turn, and while records are missing.
    pub applied: Option<u64>,
    /// Whether the replica serves clients, or is about to.
    pub is_serving: bool,
    /// Why the replica is offline until a restart.
    pub failure: Option<String>,
}
