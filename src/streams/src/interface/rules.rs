//! The rules of replication that a simulation must reach.

/// Declares [`Rule`] with the list of its values.
macro_rules! rules {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// An event in a group. [`Streams::reached`](crate::Streams::reached) counts them.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Rule {
            $($(#[$doc])* $name,)*
        }

        impl Rule {
            /// All rules with their names.
            pub const ALL: &[(Self, &str)] = &[$((Self::$name, stringify!($name)),)*];
        }
    };
}

rules! {
    /// A replica starts to serve.
    BecomeLeader,
    /// A serving replica loses its leadership.
    Deposed,
    /// Output leaves after an entry.
    EntryRound,
    /// Output leaves after a read index.
    ReadRound,
    /// A leader passes the leadership on.
    HandOver,
    /// The chosen voter does not take the leadership in time.
    FailedHandOver,
    /// A leader steps down for a voter that is fit.
    Unfit,
    /// The clock of a leader differs from most others.
    WrongClock,
    /// An idle leader falls asleep.
    Sleep,
    /// A member wakes its groups with another one, because a beat is missing between two.
    MissedBeat,
    /// A member wakes its groups with another one, because the beats of that one have ended.
    SilentMember,
    /// A member becomes ill.
    FallIll,
    /// A leader gives up its round, because a majority needs a voter that is behind.
    RoundNeedsCatchUp,
    /// A replica joins its group.
    AddLearner,
    /// A learner becomes a voter.
    Promote,
    /// A retired id leaves its group.
    RemoveRetired,
    /// A replica leaves because its member is no longer assigned.
    RemoveUnwanted,
    /// A replica leaves so that it can free its disk.
    RemoveFull,
    /// A follower without room deletes the segments whose messages its leader has removed.
    DeletedRemoved,
    /// A removed replica deletes its files to make room.
    Emptied,
    /// A follower without room gets no entries.
    Withheld,
    /// A leader refuses messages, because no majority has room.
    NoRoom,
    /// A follower ignores entries, because too many are in memory.
    Crowded,
    /// An entry replaces uncommitted ones.
    ReplacedEntries,
    /// A write of the log fails.
    FailedLogWrite,
    /// Recovery takes the last write from its seal.
    SealCopy,
    /// Recovery keeps a write whose seal is missing.
    UnsealedWrite,
    /// Recovery drops a torn write.
    TornWrite,
    /// Recovery drops a log that its checkpoint has overtaken.
    InstalledCheckpoint,
    /// A replica retires its id, because its log is damaged.
    RetireForLog,
    /// A replica retires its id, because the shared log has lost its writes.
    RetireForSharedLog,
    /// Recovery takes writes from the shared log.
    SharedRecovery,
    /// The shared log takes old writes again, because it needs their place.
    CarriedOver,
    /// A replica retires its id, because its checkpoint is damaged or old.
    RetireForCheckpoint,
    /// A replica retires its id, because it has forgotten entries that it had confirmed.
    RetireForLeader,
    /// A replica gives up committed entries that its leader lacks.
    Diverged,
    /// A replica has written a checkpoint.
    Checkpoint,
    /// A checkpoint fails.
    FailedCheckpoint,
    /// A follower erases a message.
    Erasure,
    /// A catch-up writes a segment before its last answer.
    Staged,
    /// A catch-up uses segments from before a restart.
    ResumedCatchUp,
    /// A leader waits for a catch-up that loses ground.
    DelayedRounds,
    /// A catch-up ends with a snapshot.
    Installed,
    /// A catch-up sets the files of another history aside.
    Unrelated,
    /// An entry does not fit the state of a follower.
    Mismatch,
    /// A replica finds that it lacks records.
    Hole,
    /// A replica gets records that it lacks from another one.
    Healed,
    /// No replica has a record, so the leader reports it as lost.
    Loss,
}
