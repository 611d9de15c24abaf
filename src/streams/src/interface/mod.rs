//! Types that the streams exchange with their caller, which is the server or a simulator.

mod disk;
mod group;
mod options;
mod report;
mod rules;

pub use disk::{
    DISK_THREADS_MAX, Disk, DiskJob, DiskResult, KEY_FILES, LACKS_KEY, SECTOR_BYTES,
    STORE_DIRECTORY,
};
pub(crate) use disk::{JobOutput, JobValue};
pub use gnatsd_core::accounts::Narrowing;
pub use gnatsd_core::link::members::{
    Frame, Member, RouteCommand, RouteEvent, RouteView, Standing,
};
pub use gnatsd_core::link::{
    Hold, LinkCommand, LinkEvent, LinkId, Pacing, Question, Receivers, TAKEN_BYTES_UNREPORTED_MAX,
};
pub use gnatsd_core::stream_limits::{
    AccountLimits, BatchLimits, Durability, Nanos, Quota, ServerLimits,
};
pub use group::{Assignment, GroupInput, Pledge, ReplicaStatus, Seat};
pub use options::{ClusterOptions, Mutant, Options, Setup, Site};
pub use report::{
    AbsentMember, AccountReport, ClusterReport, ConsumerPosition, ConsumerReport, GroupReport,
    IllMember, IllPart, LostFiles, OriginReport, ReplicaReport, Report, ReportPlace, ReportRequest,
    StreamFault, StreamFaults, StreamReport, Usage, join_names,
};
pub use rules::Rule;

/// Smallest change of the system's clock that counts as a step. Smaller ones are evened out.
pub const CLOCK_STEP_MIN: Nanos = 2_000_000_000;

/// Something that has happened since the last step.
pub enum Input {
    /// A *hand-over*: the events that the shard with the links has collected since the previous
    /// one.
    Links {
        /// The events in their order.
        events: Vec<LinkEvent>,
        /// Counter of all changes of subscriptions, read after the bytes in `events` were
        /// delivered. The answers in `events` hold for this value.
        interest_version: u64,
    },
    /// A [`DiskJob`] has ended.
    Disk(DiskResult),
    /// Input for the replicas of streams. A new assignment needs [`Phase::Running`].
    Group(Box<GroupInput>),
    /// An event of the shard for routes.
    Route(Box<RouteEvent>),
    /// The member will stop. It passes its leaderships on, and gets no new streams.
    Leave,
    /// A reload has changed the options. It never deletes stored data.
    Options(Box<Options>),
    /// A resolver gives JetStream to the account with this name, or takes it away. That outlasts
    /// new options, and deletes only streams in memory.
    Quota(String, Option<Box<Quota>>),
    /// Users have lost permissions. The pull requests end that they could no longer make.
    Narrowed(Vec<Narrowing>),
    /// The system's clock has been set. The time of a step never goes back, so that timeouts still
    /// end. It is now ahead of the time of day by this duration, which can be 0.
    ClockStep(Nanos),
    /// A connection to another server has started. Mirrors and sources that get nothing from their
    /// external origins try again.
    Connected,
    /// The server is about to stop. Consumers and pull requests end, but messages are still stored.
    /// [`Phase::Drained`] follows when the last answers have been sent.
    Drain,
    /// The links are gone. [`Phase::Stopped`] follows when everything is written and synced.
    Stop,
}

/// Commands and jobs that a step has produced. The caller carries them out, and empties the lists.
#[derive(Default)]
pub struct Output {
    /// Commands for the shard that owns the links, in their order.
    pub links: Vec<LinkCommand>,
    /// Jobs for the disk threads. They may run in any order and at the same time.
    pub jobs: Vec<DiskJob>,
    /// Commands for the shard that owns the routes, in their order.
    pub routes: Vec<RouteCommand>,
    /// Accounts that the resolver should load, because the member has their streams or requests.
    pub wanted_accounts: Vec<String>,
    /// Time of the next step if no input arrives. It is not after the present if work is left.
    pub wake_at: Option<Nanos>,
}

/// State of the streams as a whole, in the order of time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// The streams are being read from the disk, or their subscriptions are not confirmed yet.
    Loading,
    /// Clients are served.
    Running,
    /// [`Input::Drain`] has arrived, and answers still wait for the disk.
    Draining,
    /// The last answers have been passed to the links.
    Drained,
    /// [`Input::Stop`] has arrived.
    Stopping,
    /// Everything is on the disk. Directly after `Loading`, it means that the store of a
    /// nats-server cannot be taken over, and that the log has the remedy.
    Stopped,
}
