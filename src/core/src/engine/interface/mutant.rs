//! Faults that the simulator injects into the engine, to prove that its checks find them.

/// Fault that a simulation can inject to test its own checks. Each breaks one stated rule, and a
/// real server has none of them.
///
/// The rules K1 to K5 are defined in `engine/peers/mod.rs`, and K6 to K9 in `engine/halt.rs`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// Operations do not wait for room in the lanes, so a batch that does not fit is lost (K1).
    NoCredits,
    /// Sockets are written before the batches for other shards are sent (K2).
    WriteFirst,
    /// Input is handled before the interest changes of other shards are applied (K3).
    UnseenInterest,
    /// PING, SUB and UNSUB are handled before earlier messages of other shards are delivered (K3).
    UnseenData,
    /// Removed subscriptions are never announced if a lane is full (K4).
    ForgottenRemovals,
    /// A shard that waits for room in a lane does not ask for a wake-up (K5).
    NoRoomWake,
    /// A shard handles input while connections move (K6).
    BusyHalt,
    /// Connections leave their shards although messages may be on their way (K7).
    HastyMove,
    /// A shard takes in connections before all have left their old shards (K8).
    EarlyArrival,
    /// A shard ends its part of a halt before it has sent its interest changes (K9).
    UnannouncedMove,
    /// A halt waits for all deliveries, however long they take.
    EndlessHalt,
    /// The connections of a shard do not wait for room in its own lane (K1).
    UnlimitedOwnLane,
    /// A reply through an import forgets its responder, which is then never paused.
    UnthrottledReply,
    /// Imported requests and replies reach the importers of streams.
    PublicRequests,
    /// A shard checks for new options only at the start of a turn, and not before it handles new
    /// input or messages.
    LateOptions,
    /// A shard confirms new options before it has delivered earlier messages.
    EarlyOptions,
    /// A shard switches to new options without waiting for the other shards. The simulator
    /// implements this fault.
    EarlySwitch,
    /// A shard does not check for new options before it opens a connection. The simulator
    /// implements this fault.
    OldGreeting,
    /// A shard stops without waiting for the messages of other shards.
    HastyStop,
    /// The subscriptions of a publisher with `echo` off count when the shard of a queue group's
    /// member is chosen.
    EchoOffWeights,
    /// Interest changes are not announced on a route whose socket is full.
    LostInterest,
    /// A failed attempt to connect to another server is not repeated.
    ForgottenDial,
}
