//! Messages that other threads send to a shard.

use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;

use crossbeam_channel::Sender;
use gnatsd_core::auth::Login;
use gnatsd_core::engine::Move;
use gnatsd_core::engine::snapshot::{
    ConnQuery, ConnSnapshot, Page, RouteSnapshot, ShardStats, SubSnapshot,
};
use gnatsd_core::interest::ConnKey;
use gnatsd_core::route::{Dial, DialId, DownRoute};
use gnatsd_core::time::Time;
use gnatsd_shards::LoopStats;

use super::config::ShardConfig;
use super::handshakes::SlowStep;
use super::moves::FlowReport;
use super::rollout::Rollout;
use super::routes::RouteServices;
use super::summary::Summary;
use super::system::SystemControl;
use crate::listen::Accepted;

/// Control message sent to a shard by another thread.
///
/// Requests carry a reply channel. The reply is dropped if the requester has stopped waiting.
#[derive(Debug)]
pub enum Control {
    /// Hands a newly accepted connection to the shard.
    Open(Accepted),
    /// Announces a new configuration, which takes effect once every shard has received it. See
    /// [`roll_out`](super::roll_out).
    Configure(Arc<ShardConfig>, Rollout),
    /// Starts connecting to peer servers. Sent only to the shard that owns the routes.
    StartRoutes(RouteServices),
    /// Reports the addresses of a name of other servers, or why it has none.
    Resolved(DialId, Result<Vec<SocketAddr>, String>),
    /// Reports the result of an attempt to connect to another server.
    Dialled(Dial, Result<Accepted, String>),
    /// Requests a snapshot of the routes to other servers.
    Routes(Sender<RouteReport>),
    /// Reports the result of a credential check that ran on another thread.
    LoginDecided(LoginDecision),
    /// Hands a TLS session back to the shard after a handshake step ran on a helper thread.
    HandshakeStep(SlowStep),
    /// Requests revalidation of all client certificates after the trusted certificates have
    /// changed.
    CheckCertificates,
    /// Requests the shard's statistics.
    Stats(Sender<ShardReport>),
    /// Requests a page of connections.
    Connections(ConnQuery, Sender<Page<ConnSnapshot>>),
    /// Requests a summary of the traffic.
    Summary(Summary),
    /// Takes the sample of who has sent to whom.
    Flows(Sender<FlowReport>),
    /// Moves connections to other shards. One thread must send it to all shards. Later messages
    /// wait until it is done.
    Move(Arc<[Move]>),
    /// Requests all open connections, in order to force moves.
    #[cfg(feature = "mutants")]
    Members(Sender<Vec<gnatsd_core::engine::Member>>),
    /// Passes on a request of the system account.
    System(SystemControl),
    /// Changes the number of closed connections that the shard keeps for monitoring.
    KeepClosed(usize),
    /// Requests the ids of all open client connections.
    ClientIds(Sender<Vec<u64>>),
    /// Closes the given client connections because the connection limit has been lowered.
    CloseSurplus(RangeInclusive<u64>),
    /// Closes the client connections with these ids, after they have received their messages.
    CloseClients(Vec<u64>),
    /// Requests a page of subscriptions, with the cursor to start at and the maximum number of
    /// entries.
    Subscriptions(u32, u32, Sender<Page<SubSnapshot>>),
    /// Stops the shard after its clients have received their messages, see
    /// [`Engine::stop`](gnatsd_core::engine::Engine::stop).
    Stop,
}

/// State of the routes to other servers.
#[derive(Clone, Debug, Default)]
pub struct RouteReport {
    /// One route for each member.
    pub open: Vec<RouteSnapshot>,
    /// Configured routes that lead to no member.
    pub down: Vec<DownRoute>,
}

/// Statistics of a shard.
#[derive(Clone, Copy, Debug, Default)]
pub struct ShardReport {
    /// Shard index.
    pub shard: u16,
    /// Whether the shard owns the cluster routes. If so, it serves no clients.
    pub owns_routes: bool,
    /// Time at which the shard has made this report.
    pub at: Time,
    /// Engine statistics, including connections still in their TLS handshake.
    pub engine: ShardStats,
    /// Event loop statistics.
    pub run: LoopStats,
    /// Number of used entries in the lanes to other shards. A large batch uses several entries.
    pub lane_depth: u64,
    /// Activity that dominated the longest event loop turn. Empty before the first turn.
    pub longest_turn_cause: &'static str,
}

/// Result of a credential check that ran on another thread.
#[derive(Debug)]
pub struct LoginDecision {
    /// Key of the connection on its shard.
    pub key: ConnKey,
    /// Connection id, used to detect whether `key` has been reused.
    pub cid: u64,
    /// Result of the login.
    pub login: Login,
}
