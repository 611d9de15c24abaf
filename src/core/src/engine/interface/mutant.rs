//! Faults that the simulator injects into the engine, to prove that its checks find them.

/// Fault that a simulation can inject to test its own checks. A real server never enables these
/// faults.
///
/// The rules K1 to K5 are defined in `engine/peers/mod.rs`, and K6 to K9 in `engine/halt.rs`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// An operation does not wait until earlier messages from other shards have been delivered, if
    /// this takes several turns (breaks rule K3).
    HastyCheckpoint,
    /// Operations do not wait for room in the queues to other shards, so data that does not fit is
    /// lost (breaks rule K1).
    NoCredits,
    /// A message is sent to the shards that have room, and later again to all shards (breaks rule
    /// K1).
    NotAllOrNothing,
    /// Data is written to clients before messages are sent to other shards (breaks rule K2).
    WriteFirst,
    /// Input is handled before new subscriptions from other shards are applied (breaks rule K3).
    UnseenInterest,
    /// PING, SUB and UNSUB are handled before earlier messages from other shards are delivered
    /// (breaks rule K3).
    UnseenData,
    /// Removed subscriptions are never reported to the other shards if a queue is full (breaks rule
    /// K4).
    ForgottenRemovals,
    /// A shard that waits for room in a full queue is not woken when there is room (breaks rule
    /// K5).
    NoRoomWake,
    /// A queue group message is dropped if the chosen member no longer exists.
    NoRechoice,
    /// A queue group message that is forwarded to another shard does not record which shards have
    /// been tried.
    EndlessRechoice,
    /// An UNSUB is handled before earlier messages from other shards are delivered.
    UnsubBeforeData,
    /// The publisher's own subscriptions are counted when a queue group member is chosen, even if
    /// `echo` is off.
    EchoOffWeights,
    /// A shard checks for new options only at the start of a turn, and not before it handles new
    /// input or messages (breaks rule K3).
    LateOptions,
    /// A shard acknowledges a new configuration before delivering earlier messages.
    EarlyOptions,
    /// Messages are delivered to connections that are still on the old configuration.
    OutdatedReceivers,
    /// A shard shuts down without waiting for in-flight messages from other shards.
    HastyStop,
    /// A multi-turn delivery includes subscriptions that have been removed.
    ServesRemoved,
    /// A multi-turn delivery skips a subscriber when it resumes.
    SkipsReceiver,
    /// A multi-turn delivery repeats the previous subscriber when it resumes.
    ServesTwice,
    /// A publisher continues before its last message has been delivered to all receivers.
    HastyPublisher,
    /// Interest changes are not announced on a route whose socket is full.
    LostInterest,
    /// A failed attempt to connect to another server is not repeated.
    ForgottenDial,
    /// A message from another server is dropped if its queue group has no member left here.
    DroppedQueueMessage,
    /// A new subscription is not added to a full batch for the cluster shard, but the next request
    /// is.
    OvertakenInbox,
    /// A SUB checks the interest lanes for room before it sends the batches, which use up this room
    /// (breaks rule K1).
    EarlyRoomCheck,
    /// No work is charged for subscriptions that are visited but receive no message.
    FreeVisits,
    /// A shard switches to a new configuration on receipt, without waiting for the other shards.
    /// The simulator implements this fault, because the engine cannot see other shards.
    EarlySwitch,
    /// A shard does not check for new options before it opens a connection. The caller of the
    /// engine implements this fault.
    OldGreeting,
    /// A connection's input is processed before the new configuration has been applied to it.
    OutdatedInput,
    /// A shard keeps processing client input during shutdown.
    BusyStop,
    /// In a stop or a halt, shards wait for messages sent directly by other shards, but not for
    /// forwarded ones. This fault needs a rare event order, so the engine's own tests cover it.
    SingleRound,
    /// A stopping shard does not wait until its clients have received their pending data.
    HastyClose,
    /// `max_pending` is checked after all copies of a message, and not for each copy.
    UncheckedCopies,
    /// A queue group message is forwarded before the latest interest changes are applied.
    StaleRechoice,
    /// A shard with unsent removals does not ask for a wake-up (breaks rule K5).
    NoRemovalWake,
    /// A shard with delayed records does not ask for a wake-up (breaks rule K5).
    NoForwardWake,
    /// Connections that wait for the lane to the lowest shard are always served first.
    FixedLaneOrder,
    /// A connection keeps its place in the queue for a lane after it has been served.
    KeptTicket,
    /// An UNSUB is confirmed before the other shards know it (breaks rule K1).
    LateUnsub,
    /// A shard does not report that nobody has received a request from another shard.
    UnreportedRequest,
    /// Each step of a multi-turn delivery grants another reply permit.
    PermitForEachStep,
    /// A verbose publisher gets its `+OK` after its own copy of a multi-turn delivery.
    LateOk,
    /// A shard handles input while connections move (breaks rule K6).
    BusyHalt,
    /// Connections leave their shards although messages may be on their way (breaks rule K7).
    HastyMove,
    /// A shard takes in connections before all have left their old shards (breaks rule K8).
    EarlyArrival,
    /// A shard ends its part of a halt before it has sent its interest changes (breaks rule K9).
    UnannouncedMove,
    /// The last match result of a publisher or a lane is used for its subject in any account.
    AccountlessCache,
    /// A message in a lane keeps the account of the one before if both have the same publisher.
    AccountlessLane,
}
