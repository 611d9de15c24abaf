//! State of the streams for monitoring.

use std::collections::BTreeMap;

use serde_json::Value;

use super::{AccountLimits, Nanos};

/// Selects the details of a [`Report`]. Totals always cover everything.
#[derive(Clone, Debug, Default)]
pub struct ReportRequest {
    /// Lists only this account.
    pub account: Option<String>,
    /// Lists only this stream.
    pub stream: Option<String>,
    /// Whether streams are listed.
    pub with_streams: bool,
    /// Whether the consumers of the listed streams are listed.
    pub with_consumers: bool,
    /// Whether the listed items have their `info`, which is most of the cost of a list.
    pub with_infos: bool,
    /// Number of accounts, streams and consumers after which a list of streams ends. The report
    /// then has the place of the [`rest`](Report::rest).
    pub items_max: Option<usize>,
    /// Place at which the list starts. Such a report has no totals and no faults.
    pub from: Option<ReportPlace>,
}

/// Place in the list of all accounts, streams and consumers, which is ordered by their names.
#[derive(Clone, Debug, Default)]
pub struct ReportPlace {
    /// First account.
    pub account: String,
    /// First stream in that account.
    pub stream: String,
    /// First consumer in that stream.
    pub consumer: String,
}

/// State of all streams.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// Time of the last step.
    pub now: Nanos,
    /// Totals of all accounts.
    pub usage: Usage,
    /// Number of accounts with JetStream.
    pub account_count: usize,
    /// The selected accounts, ordered by name.
    pub accounts: Vec<AccountReport>,
    /// Start of the items that the list has left out.
    pub rest: Option<ReportPlace>,
    /// Whether the streams cannot be listed on the disk, so that none is served.
    pub is_store_unreadable: bool,
    /// The error with which the disk has refused the last of the regular test writes.
    pub disk_failure: Option<String>,
    /// Why the store is not served, if it is encrypted or should be.
    pub locked: Option<String>,
    /// Path of a file of nats-server that is plain, although the store has a key.
    pub exposed_file: Option<String>,
    /// Whether messages for files are refused because the disk is full.
    pub is_disk_full: bool,
    /// Number of streams that cannot be opened, or that refuse changes after an error of the disk.
    pub failed_streams: u64,
    /// Messages that were found damaged or missing since the start.
    pub lost_messages: u64,
    /// Messages and requests that were refused since the start, because too many were waiting.
    pub refused_messages: u64,
    /// The failed streams of the accounts that have JetStream.
    pub failures: StreamFaults,
    /// The streams in those accounts whose mirror or source has an error.
    pub origin_errors: StreamFaults,
    /// Dead letters that were stored since the start.
    pub dead_letters: u64,
    /// Dead letters that wait, because no stream takes them.
    pub waiting_dead_letters: u64,
    /// The streams whose consumers have such dead letters.
    pub dead_letter_errors: StreamFaults,
    /// The streams that keep messages for a mirror or source that does not read.
    pub absent_copies: StreamFaults,
    /// Name and number of streams of each account that has streams, but no JetStream.
    pub unserved_accounts: Vec<(String, usize)>,
    /// Whether the subscriptions of all served streams are in effect.
    pub is_subscribed: bool,
    /// The state of a member, or `None` on a single server.
    pub cluster: Option<ClusterReport>,
}

/// State of a member of a cluster. Each text is a part of a sentence, and may contain any
/// character.
#[derive(Clone, Debug, Default)]
pub struct ClusterReport {
    /// The field `meta_cluster` of `/jsz`.
    pub meta: Value,
    /// Whether this member leads the catalogue.
    pub is_leader: bool,
    /// Whether another member is connected, or the store belongs to a cluster.
    pub has_company: bool,
    /// Whether the member leaves all requests to connected nats-servers.
    pub is_guest: bool,
    /// Number of the member's groups, with the catalogue.
    pub groups: u64,
    /// Number of groups whose leadership is being passed on.
    pub handovers: u64,
    /// What the founding of the cluster waits for.
    pub founding: Option<String>,
    /// What the import of the streams of nats-server does or waits for.
    pub takeover: Option<String>,
    /// The imported streams that wait for the decision of an operator.
    pub doubts: StreamFaults,
    /// What a requested rescue waits for.
    pub rescue: Option<String>,
    /// Whether an operator has removed this member. It joins again after a restart.
    pub is_removed: bool,
    /// Whether the cluster has been rescued without this member, which serves no stream any more.
    pub is_superseded: bool,
    /// Mistakes in the configuration or the stores of this member or of others.
    pub conflicts: Vec<String>,
    /// The conflicts in which this member has a majority on its side. They are not in `conflicts`.
    pub outsiders: Vec<String>,
    /// The members whose empty stores keep the catalogue from electing a leader.
    pub lost_files: Option<LostFiles>,
    /// The present members that are ill, which can include this one.
    pub ill_members: Vec<IllMember>,
    /// The members that are not present, ordered by name.
    pub absent_members: Vec<AbsentMember>,
    /// Whether the catalogue or a stream lacks a majority that no removal of a member brings back.
    pub needs_rescue: bool,
    /// Number of the streams that have a leader, but lack the replica of an absent or ill member.
    /// The key has the numbers of their current replicas and of all their replicas.
    pub reduced: BTreeMap<(usize, usize), usize>,
    /// The streams whose only replica is on a member with an ill disk.
    pub on_ill_disks: StreamFaults,
    /// A setting that keeps some clients from their streams.
    pub obstacle: Option<String>,
    /// Why this member is no current voter in a catalogue that has a leader.
    pub catalogue: Option<String>,
    /// Whether that reason is the lack of a leader.
    pub is_catalogue_leaderless: bool,
    /// The streams of other members that do not serve, because too many holders are absent.
    pub offline: StreamFaults,
    /// The own replicas that have no leader.
    pub leaderless: StreamFaults,
    /// The other own streams and replicas that are not current.
    pub behind: StreamFaults,
    /// The streams that lack a replica on another member.
    pub degraded: StreamFaults,
    /// Directories in the store that the catalogue does not assign to this member.
    pub strays: Vec<String>,
    /// Why a stop of this member would cause or prolong an outage. It names only the first group.
    pub needed_for: Option<String>,
    /// Number of the streams in the whole cluster.
    pub stream_count: usize,
    /// If streams are listed: the catalogue, and then up to 1000 streams of the whole cluster.
    /// Those with a fault are first, and then those on this member.
    pub overview: Vec<GroupReport>,
}

/// A member that passes its leaderships on, and gets new streams last.
#[derive(Clone, Debug)]
pub struct IllMember {
    /// Name of the member.
    pub name: String,
    /// Whether it is the member that reports.
    pub is_own: bool,
    /// Why the member is ill, as a text for operators.
    pub reason: &'static str,
    /// What an operator must repair.
    pub part: IllPart,
}

/// Members that run, but have no files of their cluster.
#[derive(Clone, Debug)]
pub struct LostFiles {
    /// Their names.
    pub members: Vec<String>,
    /// A member that has its files.
    pub keeper: String,
}

/// The part of a member that makes it ill.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IllPart {
    /// The disk fails, hangs or is slow.
    Disk,
    /// The disk is nearly full.
    Space,
    /// The clock is wrong.
    Clock,
}

/// A member that is not connected to this one, or has been silent for seconds.
#[derive(Clone, Debug)]
pub struct AbsentMember {
    /// Name of the member.
    pub name: String,
    /// Whether it was removed. It is then listed only while a stream needs it to serve.
    pub is_removed: bool,
}

/// Joins names for a sentence, such as `a, b or c`. `word` stands before the last one.
pub fn join_names(names: &[impl AsRef<str>], word: &str) -> String {
    match &Vec::from_iter(names.iter().map(AsRef::as_ref))[..] {
        [first @ .., last] if !first.is_empty() => format!("{} {word} {last}", first.join(", ")),
        one => one.concat(),
    }
}

/// The catalogue or a stream, as its holders have reported it within the last seconds.
#[derive(Clone, Debug, Default)]
pub struct GroupReport {
    /// Name of the account. It is empty for the catalogue.
    pub account: String,
    /// Name of the stream. It is empty for the catalogue.
    pub stream: String,
    /// The member that serves it.
    pub leader: Option<String>,
    /// Bytes of its messages, if it has a leader.
    pub bytes: Option<u64>,
    /// Number of its consumers, if it has a leader.
    pub consumers: Option<u64>,
    /// All copies, including that of the leader.
    pub replicas: Vec<ReplicaReport>,
}

/// The copy of a stream or of the catalogue on one member.
#[derive(Clone, Debug, Default, serde::Serialize)]
pub struct ReplicaReport {
    /// Name of the member.
    pub member: String,
    /// Whether the member is not present.
    pub is_absent: bool,
    /// Why the copy is not current.
    pub fault: Option<String>,
    /// Sequences that it is behind the leader, if that is known. A current copy has 0.
    pub lag: Option<u64>,
    /// In a catch-up: its present and staged bytes, as a share of the leader's bytes.
    pub progress: Option<f64>,
}

impl Report {
    /// Appends the list of a report that starts at the [`rest`](Self::rest) of this one.
    pub fn append(&mut self, next: Report) {
        self.rest = next.rest;
        for account in next.accounts {
            let Some(known) = self
                .accounts
                .last_mut()
                .filter(|it| it.name == account.name)
            else {
                self.accounts.push(account);
                continue;
            };
            for stream in account.streams {
                match known.streams.last_mut().filter(|it| it.name == stream.name) {
                    Some(known) => known
                        .consumers
                        .get_or_insert_default()
                        .extend(stream.consumers.into_iter().flatten()),
                    None => known.streams.push(stream),
                }
            }
        }
    }
}

/// The streams that have one kind of fault.
#[derive(Clone, Debug, Default)]
pub struct StreamFaults {
    /// Number of these streams.
    pub count: usize,
    /// The first 10 000 of them.
    pub first: Vec<StreamFault>,
}

/// Number of streams that a report names for each kind of fault. It is high, because a reader takes
/// the fault of a stream that is no longer named for ended.
const NAMED_FAULTS_MAX: usize = 10_000;

impl StreamFaults {
    pub(crate) fn add(&mut self, account: &str, stream: &str, reason: &str) {
        self.push(StreamFault {
            account: account.to_owned(),
            stream: stream.to_owned(),
            reason: reason.to_owned(),
            ..StreamFault::default()
        });
    }

    pub(crate) fn push(&mut self, fault: StreamFault) {
        self.count += 1;
        if self.first.len() < NAMED_FAULTS_MAX {
            self.first.push(fault);
        }
    }
}

/// A stream with a fault.
#[derive(Clone, Debug, Default)]
pub struct StreamFault {
    /// Name of the account.
    pub account: String,
    /// Name of the stream.
    pub stream: String,
    /// The error, as a text for people.
    pub reason: String,
    /// Whether an absent or ill member explains the fault.
    pub is_symptom: bool,
    /// For a failed replica: whether another member serves the stream.
    pub is_served_elsewhere: bool,
}

/// Resources that an account or the whole server uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Usage {
    /// Bytes of the messages in memory.
    pub memory: u64,
    /// Bytes of the messages in files.
    pub storage: u64,
    /// Sum of `max_bytes` of the streams in memory.
    pub reserved_memory: u64,
    /// Sum of `max_bytes` of the streams in files.
    pub reserved_storage: u64,
    /// Number of streams.
    pub streams: u64,
    /// Number of consumers.
    pub consumers: u64,
    /// Number of stored messages.
    pub messages: u64,
    /// API requests since the start.
    pub api_requests: u64,
    /// API requests that got an error.
    pub api_errors: u64,
}

impl Usage {
    pub(crate) fn add(&mut self, other: &Self) {
        for (sum, more) in [
            (&mut self.memory, other.memory),
            (&mut self.storage, other.storage),
            (&mut self.reserved_memory, other.reserved_memory),
            (&mut self.reserved_storage, other.reserved_storage),
            (&mut self.streams, other.streams),
            (&mut self.consumers, other.consumers),
            (&mut self.messages, other.messages),
            (&mut self.api_requests, other.api_requests),
            (&mut self.api_errors, other.api_errors),
        ] {
            *sum = sum.saturating_add(more);
        }
    }
}

/// State of an account with JetStream.
#[derive(Clone, Debug)]
pub struct AccountReport {
    /// Name of the account.
    pub name: String,
    /// What the account uses.
    pub usage: Usage,
    /// What the account may use.
    pub limits: AccountLimits,
    /// Time at which a limit has last refused a message, if that message would still not fit.
    pub refused_at: Option<Nanos>,
    /// The selected streams, ordered by name.
    pub streams: Vec<StreamReport>,
}

/// State of a stream.
#[derive(Clone, Debug, Default)]
pub struct StreamReport {
    /// Name of the stream.
    pub name: String,
    /// The answer to `STREAM.INFO`, or `null` if it was not requested or the stream is offline.
    pub info: Value,
    /// The consumers, ordered by name. It is `None` if they were not requested, or while the stream
    /// is loading.
    pub consumers: Option<Vec<ConsumerReport>>,
    /// Why the stream cannot be opened, or refuses changes.
    pub failure: Option<String>,
    /// Whether the stream cannot be opened. Its figures then mean nothing.
    pub is_offline: bool,
    /// Whether the messages are in memory, and not in files.
    pub is_in_memory: bool,
    /// Whether messages were found damaged or missing.
    pub has_lost: bool,
    /// Number of stored messages.
    pub messages: u64,
    /// Limit of `messages`, or -1.
    pub max_messages: i64,
    /// Bytes of the stored messages.
    pub bytes: u64,
    /// Limit of `bytes`, or -1.
    pub max_bytes: i64,
    /// Sequence of the first message.
    pub first_sequence: u64,
    /// Sequence of the last message.
    pub last_sequence: u64,
    /// Time of the last message.
    pub last_time: Nanos,
    /// Number of subjects that have messages.
    pub subject_count: u64,
    /// Number of consumers.
    pub consumer_count: u64,
    /// Whether the only one of `origins` is mirrored. Otherwise they are sources.
    pub is_mirror: bool,
    /// The streams from which this one copies.
    pub origins: Vec<OriginReport>,
    /// In a cluster: the id of the stream's group. A stream with one replica has one, too.
    pub group: String,
    /// Whether this is a replica that does not serve.
    pub is_follower: bool,
    /// Why this replica has no leader, or is not current.
    pub lag: Option<String>,
}

/// Progress of a mirror or source.
#[derive(Clone, Debug, Default)]
pub struct OriginReport {
    /// Name of the stream that is copied.
    pub name: String,
    /// Prefix of the API if that stream is in another account or domain, or an empty string.
    pub api_prefix: String,
    /// Prefix of the deliveries from such a stream, or an empty string.
    pub deliver_prefix: String,
    /// Number of messages that are not copied yet.
    pub lag: u64,
    /// Time since the last contact, or -1.
    pub active: Nanos,
    /// Why the stream cannot be copied.
    pub error: Option<String>,
}

impl OriginReport {
    /// Returns the error after the name of the origin, such as `TILL in domain west: ...`.
    pub fn fault(&self) -> Option<String> {
        let error = self.error.as_ref()?;
        let name = &self.name;
        let api = &self.api_prefix;
        Some(
            match api
                .strip_prefix("$JS.")
                .and_then(|it| it.strip_suffix(".API"))
            {
                Some(domain) => format!("{name} in domain {domain}: {error}"),
                None if api.is_empty() => format!("{name}: {error}"),
                None => format!("{name} at {api}: {error}"),
            },
        )
    }
}

/// State of a consumer.
#[derive(Clone, Debug, Default)]
pub struct ConsumerReport {
    /// Name of the consumer.
    pub name: String,
    /// Its `description`.
    pub description: String,
    /// The answer to `CONSUMER.INFO`, or `null` if it was not requested.
    pub info: Value,
    /// Time of the creation.
    pub created: Nanos,
    /// The last delivery.
    pub delivered: ConsumerPosition,
    /// The message up to which all are acknowledged, with the time of the last acknowledgement.
    pub ack_floor: ConsumerPosition,
    /// Number of messages that are not delivered yet.
    pub pending: u64,
    /// Number of delivered messages that wait for their acknowledgement.
    pub unacknowledged: u64,
    /// Number of those that were delivered more than once.
    pub redelivered: u64,
    /// Dead letters that were stored since the start.
    pub dead_letters: u64,
    /// Number of waiting pull requests.
    pub waiting_pulls: u64,
    /// Whether deliveries are paused.
    pub is_paused: bool,
}

/// A position of a consumer.
#[derive(Clone, Copy, Debug, Default)]
pub struct ConsumerPosition {
    /// Sequence among the deliveries of the consumer.
    pub consumer_sequence: u64,
    /// Sequence in the stream.
    pub stream_sequence: u64,
    /// Time of the last activity, or 0 if there was none.
    pub active_at: Nanos,
}
