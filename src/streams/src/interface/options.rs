//! Settings of the streams.

use std::collections::BTreeMap;
use std::sync::Arc;

use gnatsd_core::stream_limits::{AccountLimits, Durability, ServerLimits};

use super::Disk;

/// Settings that are fixed while the server runs.
pub struct Setup {
    /// The files. A step only calls [`Disk::read_if_cached`].
    pub disk: Arc<dyn Disk>,
    /// Random bytes for identifiers and the salts of checksums. Each start needs new ones.
    pub seed: [u64; 4],
    /// Name of the server in advisories.
    pub server_name: String,
    /// Divisor of the sizes of segments, journals and caches. The server uses 1. Simulations use up
    /// to 16 384, so that a few messages fill many files.
    pub size_divisor: usize,
    /// The rule that a simulation leaves out. It has no effect without debug assertions.
    pub mutant: Option<Mutant>,
}

/// Fault that a simulation plants, to show that it finds it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// Answers leave when their commit starts.
    EarlyAcknowledgement,
    /// The directory is not synced after a new segment.
    NoDirectorySync,
    /// Segments are rewritten and removed before the journal has the removals.
    RewriteBeforeJournal,
    /// A failed sync is repeated, and its success is believed.
    RepeatedSync,
    /// Deliveries and the positions of consumers do not wait for the commit of their messages.
    ConsumerAhead,
    /// The journal records a lost message as removed.
    LossIsRemoval,
    /// A start uses the summary of a segment although some of its messages are removed.
    SummaryHidesRemovals,
    /// A segment with an unreadable page takes its stream offline.
    BadPageIsFatal,
    /// The two copies of a batch are neighbours.
    CopiesTogether,
    /// A journal is not replaced by a snapshot when the disk has no room for its next batch.
    JournalOnlyGrows,
    /// Of two directories of a stream, the one that is read first wins.
    FirstDirectoryWins,
    /// Recovery keeps the intact records of an atomic batch whose write was interrupted.
    HalfBatch,
    /// Recovery keeps a total that includes an increment whose record and id are gone.
    TotalBehindGap,
    /// A mirror stores copies whose sequences a purge has used up.
    MirrorGoesBack,
    /// A work queue removes a message when any consumer is done with it.
    JobLeavesEarly,
    /// The origin of a mirror or source in another account does not wait for the copies.
    UnconfirmedCopies,
    /// A dead letter is confirmed before its sync, so it can be lost.
    UnsyncedDeadLetter,
    /// A dead letter leaves before the death of its message is synced, so it can be doubled.
    UnsyncedDeath,
    /// Recovery ignores the numbers of the dead letters after the mark, so they can be doubled.
    ReceiptOnlyInJournal,
    /// A consumer forgets the messages of a file that is missing at a start.
    LossEndsDeliveries,
    /// The quota of an account limits nothing but its messages.
    UnlimitedState,
    /// A round ends when the leader's own log has its entry.
    ReleaseAfterLocalSync,
    /// Output that changes nothing leaves without a round.
    ReadWithoutRound,
    /// Output that changes nothing leaves with the running round.
    ReadJoinsRound,
    /// A deposed leader sends errors to the clients that wait.
    ErrorWhenDeposed,
    /// A disk thread sends the output of a round.
    DiskSendsOutput,
    /// A vote leaves before its sync.
    UnsyncedVote,
    /// An answer that needs no write of its own does not wait for earlier ones.
    AnswerOvertakesWrite,
    /// Effects are proposed in a later term than the one that has computed them.
    ForwardedProposal,
    /// A new leader serves before it has applied its whole log.
    LeaderServesEarly,
    /// A replica with a new log has its old id.
    ReusedId,
    /// The new id of a member votes before its old one is removed.
    OldIdRemovedLast,
    /// Effects are proposed while a change of the membership is in flight.
    EntryBesideChange,
    /// A leader is not told that a follower has installed a snapshot.
    UnreportedSnapshot,
    /// An entry lacks the removals of its commit.
    EntryWithoutRemovals,
    /// A leader writes a checkpoint before its entry is committed.
    UncommittedCheckpoint,
    /// The log is shortened when a checkpoint starts.
    LogBeforeJournal,
    /// A replica keeps its id with a checkpoint from before the start of its log.
    OlderCheckpointBelieved,
    /// Recovery drops damaged writes of the log that a seal confirms.
    DamageTakenAsTorn,
    /// A replica keeps its id although the shared log has lost its writes.
    SharedLossIgnored,
    /// Recovery takes a write from an earlier lap of the shared log.
    OldGenerationBelieved,
    /// The shared log overwrites writes that the files of their stream lack.
    ReusedBeforeCheckpoint,
    /// An erased message stays in the shared log.
    ErasedMessageRepeated,
    /// A stream releases its records in the shared log without a sync of their segment.
    LeaseEndsUnsynced,
    /// Groups sleep on although the beats of a member have ended.
    SilenceIgnored,
    /// A leader reports a loss without asking the other replicas.
    LocalLossReplicated,
    /// A catch-up installs a snapshot without its last records.
    SnapshotBeforeRecords,
    /// A catch-up keeps records that were erased meanwhile.
    CatchUpMissesErasure,
    /// A catch-up keeps the records of another history.
    CatchUpKeepsDifferingRecords,
    /// A new leader takes the requests that its routes have sent before its election.
    LateRequestRepeated,
    /// Members found a cluster while one of their routes is down.
    FoundingByMajority,
    /// A cluster grants a name or subject that it is about to take itself.
    RivalsIgnored,
    /// A first holder without files founds the group of a stream again.
    SecondFirstVoter,
    /// A stream applies a revision that is older than its own.
    OlderRevisionApplied,
    /// The name of a deleted stream is free before its holders have stopped.
    NameFreedEarly,
    /// Dead letters in doubt go to the new owner of their subject.
    SecondTarget,
    /// The survivors of a rescue still accept the lost members.
    RescueKeepsId,
}

/// Settings that a reload may change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// Account that receives all requests to `$JS.API.>`, with the header `Nats-Request-Info`.
    pub system_account: String,
    /// The accounts that have JetStream, by name.
    pub accounts: BTreeMap<String, AccountLimits>,
    /// Limit for all streams in memory, in bytes.
    pub max_memory: u64,
    /// Limit for all streams in files, in bytes.
    pub max_storage: u64,
    /// Durability of a change at the time of its answer.
    pub durability: Durability,
    /// Whether unknown fields of requests are refused.
    pub is_strict: bool,
    /// Largest message that a client may publish, in bytes.
    pub max_payload: usize,
    /// The JetStream domain, or an empty string.
    pub domain: String,
    /// What tells this server from others with the same streams.
    pub site: Site,
    /// Limits for each stream and consumer.
    pub limits: ServerLimits,
    /// The settings of a member, or `None` on a single server. A reload cannot change which it is.
    pub cluster: Option<ClusterOptions>,
}

/// Settings of a member of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterOptions {
    /// Name of the cluster.
    pub name: String,
    /// The `server_tags`.
    pub tags: Vec<String>,
    /// Start of the tags in which the holders of a stream must differ, or an empty string.
    pub unique_tag: String,
    /// Most replicated streams on this member.
    pub max_ha_assets: Option<u64>,
    /// Whether a resolver loads accounts at their first use.
    pub has_resolver: bool,
    /// Whether the member has routes in its configuration, even if they only lead to itself.
    pub has_routes: bool,
    /// Whether other clusters can be connected.
    pub has_gateways: bool,
    /// The permissions of the routes.
    pub permissions: Option<gnatsd_core::permissions::Rules>,
}

/// What tells a server from others whose streams and consumers have the same names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Site {
    /// The configured `server_name`, or an empty string.
    pub server_name: String,
    /// A text that no other start of any server has, or an empty string.
    pub run_id: String,
    /// Whether leaf connections can bring the acknowledgements of other servers.
    pub has_leaves: bool,
    /// Whether the subjects for acknowledgements and flow control name the domain and the account.
    pub has_long_acks: bool,
}
