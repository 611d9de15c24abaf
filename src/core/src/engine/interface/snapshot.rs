//! Copies of a shard's state for monitoring.
//!
//! Other threads cannot access the state of a shard, so they request these copies. Lists are
//! divided into pages, so that a request does not occupy the shard for long. Times are those of the
//! engine's monotonic clock, and the caller converts them to wall-clock time.

use std::net::IpAddr;
use std::ops::{AddAssign, Sub};
use std::sync::Arc;
use std::time::Duration;

use crate::accounts::DEFAULT_ACCOUNT;
use crate::auth::Origin;
use crate::client::CloseReason;
use crate::interest::{AccountId, ConnKey};
pub use crate::interest::{InterestStats, SubCounts};
use crate::port::PortKind;
pub use crate::proto::route::SubjectLists;
use crate::time::Time;

/// Length in bytes at which monitoring cuts the texts of clients in its summaries.
pub const TEXT_BYTES_MAX: usize = 256;
/// Name for all users that have no totals of their own, because there are too many.
pub const OTHER_OWNERS: &str = "(other)";

/// Statistics for one shard since startup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShardStats {
    /// Number of currently open client connections.
    pub connections: u64,
    /// Number of the open client connections that use WebSocket.
    pub websocket_connections: u64,
    /// Number of the open client connections that use MQTT, also over WebSocket.
    pub mqtt_connections: u64,
    /// Number of devices that were refused or closed because the streams had failed them.
    pub mqtt_store_failures: u64,
    /// Total number of client connections since startup, including refused ones.
    pub connections_total: u64,
    /// Number of other servers that have a route. Always 0 except on the cluster shard.
    pub routes: u64,
    /// Number of established leaf connections, to leaves and to hubs.
    pub leaves: u64,
    /// Number of messages that were too large for a leaf connection, or found it full.
    pub dropped_at_leafnodes: u64,
    /// Number of messages that found a gateway connection full.
    pub dropped_at_gateways: u64,
    /// Number of other clusters with an outbound connection.
    pub gateways: u64,
    /// Number of messages received from clients, including those that were refused or had no
    /// subscribers.
    pub in_msgs: u64,
    /// Number of payload bytes received from clients, including headers.
    pub in_bytes: u64,
    /// Number of messages delivered to clients. A message counts once for each receiver.
    pub out_msgs: u64,
    /// Number of payload bytes delivered to clients.
    pub out_bytes: u64,
    /// Number of connections closed as slow consumers, or kept open with dropped messages.
    pub slow_consumers: u64,
    /// Number of the slow consumers that were kept open.
    pub full_leaves: u64,
    /// Number of the slow consumers that were leaf connections.
    pub slow_leaves: u64,
    /// Number of the slow consumers that were gateway connections.
    pub slow_gateways: u64,
    /// Number of connections closed because of unanswered PINGs.
    pub stale_connections: u64,
    /// Number of the stale connections that were leaf connections.
    pub stale_leaves: u64,
    /// Number of the stale connections that were gateway connections.
    pub stale_gateways: u64,
    /// Number of times a publisher was paused for a lagging subscriber.
    pub stalled_clients: u64,
    /// Current memory usage of the shard's connections, in bytes. Covers pending output, buffered
    /// input, subscriptions and reply permissions.
    pub client_memory: u64,
    /// Number of connections closed because all clients together used more than
    /// `max_client_memory`.
    pub closed_for_memory: u64,
    /// Number of subscriptions refused because the client had reached `max_subscriptions` or
    /// `max_subscription_bytes`.
    pub refused_subscriptions: u64,
    /// Number of messages from clients for which no subscription was known.
    pub msgs_without_subscribers: u64,
    /// Number of imported requests that were forgotten before their reply, because there were too
    /// many.
    pub dropped_requests: u64,
    /// Number of messages for streams that were dropped because their link was full.
    pub dropped_by_links: u64,
    /// Number of publishes that permissions have refused.
    pub denied_publishes: u64,
    /// Number of subscriptions that permissions have refused.
    pub denied_subscriptions: u64,
    /// Number of connections that have ended, for each reason in [`CloseReason::ALL`].
    pub closes: [u64; CloseReason::ALL.len()],
    /// Number of closed connections retained for monitoring.
    pub closed: u64,
    /// Number of messages sent to other shards. A message counts once for each shard.
    ///
    /// This and `crossed_in` also count a queue message that a shard forwards to itself.
    pub crossed_out: u64,
    /// Number of messages received from other shards.
    pub crossed_in: u64,
    /// Number of connections that have moved to this shard.
    pub moved_in: u64,
    /// Number of times this shard has held its input back while connections moved.
    pub halts: u64,
    /// Total time of these halts.
    pub halted: Duration,
    /// Number of times a connection had to wait for room in a queue to another shard.
    pub lane_stalls: u64,
    /// Total time connections have spent waiting on full inter-shard queues.
    pub lane_stalled: Duration,
    /// Number of queue group messages that were forwarded to another shard because the chosen
    /// member had gone.
    pub rechosen: u64,
    /// Number of times this shard paused publishers on other shards because its forwarding backlog
    /// was too large.
    pub congestions: u64,
    /// Statistics of the shard's subscriptions.
    pub interest: InterestStats,
}

/// Messages and payload bytes in both directions. `in` is from the peer to the server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Number of messages received.
    pub in_msgs: u64,
    /// Number of payload bytes received.
    pub in_bytes: u64,
    /// Number of messages delivered.
    pub out_msgs: u64,
    /// Number of payload bytes delivered.
    pub out_bytes: u64,
}

impl AddAssign for Traffic {
    fn add_assign(&mut self, other: Traffic) {
        self.in_msgs += other.in_msgs;
        self.in_bytes += other.in_bytes;
        self.out_msgs += other.out_msgs;
        self.out_bytes += other.out_bytes;
    }
}

/// The traffic since an earlier reading. No part is less than 0.
impl Sub for Traffic {
    type Output = Traffic;

    fn sub(self, earlier: Traffic) -> Traffic {
        Traffic {
            in_msgs: self.in_msgs.saturating_sub(earlier.in_msgs),
            in_bytes: self.in_bytes.saturating_sub(earlier.in_bytes),
            out_msgs: self.out_msgs.saturating_sub(earlier.out_msgs),
            out_bytes: self.out_bytes.saturating_sub(earlier.out_bytes),
        }
    }
}

/// Result of the TLS handshake of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Encryption {
    /// Number of the cipher suite, as in the handshake. It also determines the TLS version.
    pub suite: [u8; 2],
    /// Whether the handshake came before INFO.
    pub is_first: bool,
}

/// Counters of an open connection. Unlike a [`ConnSnapshot`], they need no allocation, so all
/// connections can be read every second.
#[derive(Clone, Debug)]
pub struct ConnLoad {
    /// Connection id.
    pub cid: u64,
    /// Shard that owns the connection, and its key there.
    pub place: (u16, ConnKey),
    /// Name of its owner, see [`OwnerTotals::name`]. It is empty for a leaf connection.
    pub owner: Arc<str>,
    /// Account of a client that has logged in.
    pub account: Option<AccountId>,
    /// Kind of the connection.
    pub kind: PortKind,
    /// Whether this server has opened the connection.
    pub is_dialled: bool,
    /// Whether its socket is full and data piles up.
    pub is_slow: bool,
    /// Time at which the connection was accepted.
    pub start: Time,
    /// Traffic since `start`.
    pub traffic: Traffic,
    /// Number of bytes waiting to be sent.
    pub pending_bytes: u64,
    /// Number of subscriptions.
    pub subscriptions: u64,
    /// Last measured round-trip time.
    pub rtt: Option<Duration>,
}

/// Totals of the open and closed connections that a user or another server has had on a shard.
#[derive(Clone, Debug)]
pub struct OwnerTotals {
    /// Name of the user in the configuration, which is empty for clients without one. For another
    /// server it is its name, or else its id.
    pub name: Arc<str>,
    /// Whether the owner is another server.
    pub is_route: bool,
    /// Traffic up to the last [`ConnLoad`] of each connection, or up to its end.
    pub traffic: Traffic,
    /// Number of connections closed as slow consumers.
    pub slow_consumers: u64,
}

/// Totals of an account on a shard, with those of its closed connections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AccountTotals {
    /// Number of the account.
    pub account: AccountId,
    /// Traffic of its connections, up to the last [`ConnLoad`] of each, or up to its end.
    pub traffic: Traffic,
    /// Part of `traffic` that has passed leaf connections.
    pub leaf_traffic: Traffic,
    /// Number of clients closed as slow consumers.
    pub slow_consumers: u64,
    /// Subscriptions of clients and other servers, and shadows of importers.
    pub subscriptions: SubCounts,
}

/// Account of a connection. It keeps the name, which a reload can remove.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConnAccount {
    /// The peer has not logged in, or is another member of the cluster.
    None,
    /// The client is in `$G`.
    Default,
    /// The client is in the account with this name.
    Named(Arc<str>),
}

impl ConnAccount {
    /// Returns the name of the account.
    pub fn name(&self) -> Option<&str> {
        match self {
            ConnAccount::None => None,
            ConnAccount::Default => Some(DEFAULT_ACCOUNT),
            ConnAccount::Named(name) => Some(name),
        }
    }
}

/// Estimated traffic of a subject.
#[derive(Clone, Debug)]
pub struct SubjectCount {
    /// Account in which the messages were published.
    pub account: AccountId,
    /// Subject, or its start if it is longer than [`TEXT_BYTES_MAX`].
    pub subject: Arc<[u8]>,
    /// Number of messages since the subject has entered the sample.
    pub msgs: u64,
    /// Number of their payload bytes.
    pub bytes: u64,
    /// Messages per second in the last 5 to 10 seconds.
    pub msgs_rate: f64,
    /// Payload bytes per second in the same time as `msgs_rate`.
    pub bytes_rate: f64,
}

/// State of an open or closed connection, as shown in `/connz`.
#[derive(Clone, Debug)]
pub struct ConnSnapshot {
    /// Connection id.
    pub cid: u64,
    /// IP address of the client.
    pub ip: IpAddr,
    /// Port of the client.
    pub port: u16,
    /// Kind of the port that the client has connected to.
    pub kind: PortKind,
    /// Result of the TLS handshake. `None` without TLS.
    pub encryption: Option<Encryption>,
    /// Time at which the connection was accepted.
    pub start: Time,
    /// Time of the last CONNECT, SUB, UNSUB or message from the client, or of the last message to
    /// it.
    pub last_activity: Time,
    /// Shard that has the connection. `None` if it is closed.
    pub shard: Option<u16>,
    /// When and why the connection closed. `None` if it is still open.
    pub stop: Option<(Time, CloseReason)>,
    /// Last measured round-trip time. `None` if there has been no measurement.
    pub rtt: Option<Duration>,
    /// Number of bytes waiting to be sent to the client.
    pub pending_bytes: u64,
    /// Number of messages received from the client.
    pub in_msgs: u64,
    /// Number of payload bytes received from the client.
    pub in_bytes: u64,
    /// Number of messages delivered to the client.
    pub out_msgs: u64,
    /// Number of payload bytes delivered to the client.
    pub out_bytes: u64,
    /// Number of subscriptions. For a closed connection, this is the count at the time it closed.
    pub subscriptions: u64,
    /// Number of times that reading from the client was paused, because of a lagging subscriber or
    /// a full queue to another shard.
    pub stalls: u64,
    /// Name of the client, from CONNECT.
    pub name: Box<str>,
    /// Programming language of the client library, from CONNECT.
    pub lang: Box<str>,
    /// Version of the client library, from CONNECT.
    pub version: Box<str>,
    /// Name of the user that logged in. Without a login, the user name from CONNECT.
    pub user: Box<str>,
    /// Facts of the user's JWT in operator mode.
    pub origin: Option<Arc<Origin>>,
    /// Account that the client has logged in to.
    pub account: ConnAccount,
    /// Subscribed subjects, if requested. They are not necessarily valid UTF-8. If there are
    /// thousands, only the oldest are included.
    pub subjects: Vec<Box<[u8]>>,
}

/// State of a route to another server, as shown in `/routez`.
#[derive(Clone, Debug)]
pub struct RouteSnapshot {
    /// State of the underlying connection. Its subject list holds the peer's subscriptions.
    pub connection: ConnSnapshot,
    /// Account to which the connection is pinned.
    pub account: Option<String>,
    /// Id of the peer server.
    pub remote_id: String,
    /// Name of the peer server. Empty if it has none.
    pub remote_name: String,
    /// The peer's import permissions, which limit the subscriptions it announces. `None` allows
    /// all.
    pub import: Option<SubjectLists>,
    /// The peer's export permissions, which limit the subscriptions it accepts. `None` allows all.
    pub export: Option<SubjectLists>,
    /// Whether the local server initiated the connection.
    pub is_dialled: bool,
    /// Whether the route was explicitly configured.
    pub is_configured: bool,
    /// Number of connections to the peer. It is above 1 if the peer has a route pool.
    pub connection_count: usize,
}

/// State of an established leaf connection, as shown in `/leafz`.
#[derive(Clone, Debug)]
pub struct LeafSnapshot {
    /// State of the connection. Its name is that of the other server, and its subjects are that
    /// server's interest.
    pub connection: ConnSnapshot,
    /// Whether this server has dialled.
    pub is_spoke: bool,
    /// Whether the connection uses WebSocket.
    pub is_websocket: bool,
    /// Whether the connection does not learn the interest of other leaf connections.
    pub is_isolated: bool,
    /// What this server sends, in the words of nats-server.
    pub compression: &'static str,
}

/// State of an established gateway connection, as shown in `/gatewayz`.
#[derive(Clone, Debug)]
pub struct GatewaySnapshot {
    /// State of the connection. Its name is the id of the other server.
    pub connection: ConnSnapshot,
    /// Name of the other cluster.
    pub cluster: String,
    /// Whether this server has dialled, and sends its messages here.
    pub is_outbound: bool,
    /// The accounts with interest, if the query has asked for them.
    pub accounts: Vec<GatewayInterest>,
}

/// The interest in one account that has crossed a gateway connection.
#[derive(Clone, Debug, Default)]
pub struct GatewayInterest {
    /// Name of the account.
    pub name: String,
    /// Number of the other cluster's subjects and queue groups. It is 0 on an inbound connection.
    pub subscriptions: u64,
    /// Number of the queue groups among them.
    pub queue_groups: u64,
    /// The subjects, each with its queue group if it has one. Thousands of them are cut off.
    pub subjects: Vec<(String, Option<String>)>,
}

/// State of another cluster that this server dials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterSnapshot {
    /// Name of the cluster.
    pub name: String,
    /// Configured addresses, as `host:port`. A discovered cluster has none.
    pub urls: Vec<String>,
    /// Time for which there has been no outbound connection. `None` while there is one.
    pub down_for: Option<Duration>,
    /// Whether the connection is open, but the peer leaves a PING unanswered and sends nothing.
    pub is_silent: bool,
    /// Why the last attempt has failed or the last connection has ended.
    pub last_error: Option<String>,
}

impl ClusterSnapshot {
    /// Returns whether the configuration names the cluster.
    pub fn is_listed(&self) -> bool {
        !self.urls.is_empty()
    }

    /// Returns whether the cluster has an outbound connection on which it answers.
    pub fn is_up(&self) -> bool {
        self.down_for.is_none() && !self.is_silent
    }
}

/// The other clusters, and the connections with them.
#[derive(Clone, Debug, Default)]
pub struct GatewaysSnapshot {
    /// The listed and the discovered clusters.
    pub clusters: Vec<ClusterSnapshot>,
    /// The established connections.
    pub connections: Vec<GatewaySnapshot>,
}

/// Why a message has not crossed a connection to another server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DropReason {
    /// Too much was pending.
    Full,
    /// The message or its line exceeds a limit.
    TooLarge,
    /// The other server may not send it.
    Forbidden,
    /// The connection has ended with a backlog, which counts as one message.
    Ended,
}

impl DropReason {
    /// Returns the reason as a clause that follows "because".
    pub fn text(self) -> &'static str {
        match self {
            DropReason::Full => "its backlog exceeds max_pending",
            DropReason::TooLarge => "they exceed max_payload or the line limit",
            DropReason::Forbidden => "their reply subjects are requests to JetStream",
            DropReason::Ended => "it has ended with a backlog",
        }
    }
}

/// The messages that one connection to another server has dropped for one reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Drops {
    /// Id of the connection.
    pub cid: u64,
    /// Kind of the connection.
    pub kind: PortKind,
    /// Name of the other server, or else its address. For a gateway, it is that of the cluster.
    pub name: String,
    /// Why they were dropped.
    pub reason: DropReason,
    /// Time of the last drop.
    pub at: Time,
}

/// State of a configured remote.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteSnapshot {
    /// Name of the local account.
    pub account: Arc<str>,
    /// Configured addresses, as `host:port`.
    pub urls: Vec<String>,
    /// Time for which there has been no connection. `None` while there is one.
    pub down_for: Option<Duration>,
    /// Whether the connection is open, but the hub leaves a PING unanswered and sends nothing.
    pub is_silent: bool,
    /// Unix time at which the JWT of the last login expires.
    pub login_expires: Option<i64>,
    /// Why the last attempt has failed or the last connection has ended.
    pub last_error: Option<String>,
}

impl ConnSnapshot {
    /// Creates a snapshot of a new connection with no activity.
    pub(crate) fn new(cid: u64, ip: IpAddr, port: u16, start: Time) -> Self {
        ConnSnapshot {
            cid,
            ip,
            port,
            kind: PortKind::Client,
            encryption: None,
            start,
            last_activity: start,
            shard: None,
            stop: None,
            rtt: None,
            pending_bytes: 0,
            in_msgs: 0,
            in_bytes: 0,
            out_msgs: 0,
            out_bytes: 0,
            subscriptions: 0,
            stalls: 0,
            name: Box::default(),
            lang: Box::default(),
            version: Box::default(),
            user: Box::default(),
            origin: None,
            account: ConnAccount::None,
            subjects: Vec::new(),
        }
    }
}

/// State of a subscription, as shown in `/subsz?subs=1`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SubSnapshot {
    /// Account whose messages the subscription gets.
    pub account: AccountId,
    /// Account of the subscriber, if this is a shadow for one of its imports.
    pub importer: Option<AccountId>,
    /// Subject of the subscription, which may contain wildcards.
    pub subject: Box<[u8]>,
    /// Queue group of the subscription, if it has one.
    pub queue: Option<Box<[u8]>>,
    /// Subscription id, chosen by the client.
    pub sid: Box<[u8]>,
    /// Number of messages delivered to the subscription.
    pub msgs: u64,
    /// Number of messages after which the subscription is removed. 0 means no limit.
    pub max: u64,
    /// Id of the connection that owns the subscription.
    pub cid: u64,
}

impl SubSnapshot {
    /// Returns whether the subscription stands in an exporter's account for that of a client.
    pub fn is_shadow(&self) -> bool {
        self.importer.is_some()
    }
}

/// One page of a paginated monitoring result.
#[derive(Clone, Debug)]
pub struct Page<T> {
    /// Entries on this page.
    pub items: Vec<T>,
    /// Cursor for requesting the next page. `None` if this is the last one.
    pub next: Option<u32>,
}

/// Query that selects which connections to list and which details to include.
#[derive(Clone, Copy, Debug, Default)]
pub struct ConnQuery {
    /// Whether to return closed connections instead of open ones.
    pub closed: bool,
    /// If set, only the connection with this id is returned.
    pub cid: Option<u64>,
    /// If set, only the connections of this account are returned.
    pub account: Option<AccountId>,
    /// Whether to include each connection's subscribed subjects.
    pub subjects: bool,
    /// Whether to send a PING to clients whose round-trip time is unknown. Clients that sent no
    /// `lang` in CONNECT are left out.
    pub measure_rtt: bool,
    /// Cursor from the previous page, or 0 for the first page.
    pub from: u32,
    /// Maximum number of entries in the page.
    pub limit: u32,
}
