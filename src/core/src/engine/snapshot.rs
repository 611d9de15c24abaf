//! Copies of a shard's state for monitoring.
//!
//! Other threads cannot access the state of a shard, so they request these copies. Lists are
//! divided into pages, so that a request does not occupy the shard for long. Times are those of the
//! engine's monotonic clock, and the caller converts them to wall-clock time.

use std::net::IpAddr;
use std::time::Duration;

use crate::client::CloseReason;
pub use crate::interest::InterestStats;
pub use crate::proto::route::SubjectLists;
use crate::time::Time;

/// Statistics of one shard since its start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShardStats {
    /// Number of client connections that are open now.
    pub connections: u64,
    /// Number of client connections that the shard has ever had, including refused ones.
    pub connections_total: u64,
    /// Number of routes to other servers. Only the shard that owns them has any.
    pub routes: u64,
    /// Number of messages received from clients, including those that were refused or had no
    /// subscribers.
    pub in_msgs: u64,
    /// Number of payload bytes received from clients, including headers.
    pub in_bytes: u64,
    /// Number of messages delivered to clients. A message counts once for each receiver.
    pub out_msgs: u64,
    /// Number of payload bytes delivered to clients.
    pub out_bytes: u64,
    /// Number of connections closed as slow consumers.
    pub slow_consumers: u64,
    /// Number of connections closed because of unanswered PINGs.
    pub stale_connections: u64,
    /// Number of times a publisher was paused for a lagging subscriber.
    pub stalled_clients: u64,
    /// Memory that the connections of the shard use now, in bytes: data to write, unhandled input,
    /// subscriptions and reply permits.
    pub client_memory: u64,
    /// Number of connections closed because all clients together used more than
    /// `max_client_memory`.
    pub closed_for_memory: u64,
    /// Number of subscriptions refused because the client had reached `max_subscriptions` or
    /// `max_subscription_bytes`.
    pub refused_subscriptions: u64,
    /// Number of closed connections in the list for monitoring.
    pub closed: u64,
    /// Number of messages sent to other shards. A message counts once for each shard.
    pub crossed_out: u64,
    /// Number of messages received from other shards.
    pub crossed_in: u64,
    /// Number of times a connection had to wait for room in a queue to another shard.
    pub lane_stalls: u64,
    /// Total time for which connections waited for room in a queue to another shard.
    pub lane_stalled: Duration,
    /// Number of queue group messages that were forwarded to another shard because the chosen
    /// member had gone.
    pub rechosen: u64,
    /// Number of times that clients on other shards could not publish to this one, because too many
    /// messages were waiting to be forwarded.
    pub congestions: u64,
    /// Statistics of the shard's subscriptions.
    pub interest: InterestStats,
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
    /// Time at which the connection was accepted.
    pub start: Time,
    /// Time of the last CONNECT, SUB, UNSUB or message from the client, or of the last message to
    /// it.
    pub last_activity: Time,
    /// Time and reason of the end of the connection. `None` if it is open.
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
    /// Number of subscriptions. For a closed connection, the number when it ended.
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
    /// Subjects of the subscriptions, if requested. They may contain any bytes, not only UTF-8.
    /// If there are thousands, only the oldest are included.
    pub subjects: Vec<Box<[u8]>>,
}

/// State of a route to another server, as shown in `/routez`.
#[derive(Clone, Debug)]
pub struct RouteSnapshot {
    /// State of the connection. Its subjects are those that clients of the other server subscribe
    /// to.
    pub connection: ConnSnapshot,
    /// ID of the other server.
    pub remote_id: String,
    /// Name of the other server. Empty if it has none.
    pub remote_name: String,
    /// Permissions that select which client subscriptions the remote server announces to this
    /// server. `None` allows all.
    pub import: Option<SubjectLists>,
    /// Subscriptions that the other server accepts. `None` means all.
    pub export: Option<SubjectLists>,
    /// Whether this server has opened the connection.
    pub is_dialled: bool,
    /// Whether the route is in the configuration.
    pub is_configured: bool,
}

impl ConnSnapshot {
    /// Creates the snapshot of a connection that has not done anything yet.
    pub(crate) fn new(cid: u64, ip: IpAddr, port: u16, start: Time) -> Self {
        ConnSnapshot {
            cid,
            ip,
            port,
            start,
            last_activity: start,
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
            subjects: Vec::new(),
        }
    }
}

/// State of a subscription, as shown in `/subsz?subs=1`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SubSnapshot {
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
    /// Id of the connection that has the subscription.
    pub cid: u64,
}

/// One page of a list.
#[derive(Clone, Debug)]
pub struct Page<T> {
    /// Entries of the page.
    pub items: Vec<T>,
    /// Cursor for requesting the next page. `None` if this is the last one.
    pub next: Option<u32>,
}

/// Selects connections, and which details to return.
#[derive(Clone, Copy, Debug, Default)]
pub struct ConnQuery {
    /// Whether to return closed connections instead of open ones.
    pub closed: bool,
    /// Id of the only connection to return. `None` selects all.
    pub cid: Option<u64>,
    /// Whether to include the subjects of the subscriptions.
    pub subjects: bool,
    /// Whether to send a PING to clients whose round-trip time is unknown. Clients that sent no
    /// `lang` in CONNECT are left out.
    pub measure_rtt: bool,
    /// Cursor from the previous page, or 0 for the first page.
    pub from: u32,
    /// Maximum number of entries in the page.
    pub limit: u32,
}
