//! Messages that other threads send to a shard, and what they carry.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender};
use gnatsd_core::auth::Login;
use gnatsd_core::engine::snapshot::{
    ConnQuery, ConnSnapshot, Drops, Page, RemoteSnapshot, RouteSnapshot, ShardStats, SubSnapshot,
};
use gnatsd_core::engine::{Address, Engine, Flow, Move};
use gnatsd_core::interest::ConnKey;
use gnatsd_core::leaf::HubGreeting;
use gnatsd_core::route::{ClientUrls, Dial, DialId, Membership};
use gnatsd_core::time::Time;
use gnatsd_shards::{Handle, LoopStats};

use super::config::ShardConfig;
use super::handshake::SlowStep;
use super::links::{LinkControl, LinkOwner, LinkPort};
use super::members::{MemberPort, RouteCommands};
use super::server_socket::ServerSocket;
use super::summary::Summary;
use super::system::SystemControl;
use crate::listen::{Accepted, ConnectionIds};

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
    /// Tells the shard that owns the routes about the streams of a member, before the routes start.
    StartMember(MemberPort),
    /// Passes on commands of these streams.
    RouteCommands(RouteCommands),
    /// Begins to work with the spare shard. The next new options count as applied when it has the
    /// interest of this one.
    JoinSpare,
    /// Reports the addresses of a name of other servers, or why it has none.
    Resolved(DialId, Result<Vec<SocketAddr>, String>),
    /// Reports the result of an attempt to connect to another server.
    Dialled(Dial, Result<Accepted, String>),
    /// Reports the result of an attempt to connect to a hub.
    DialledHub(DialId, Result<Box<(ServerSocket, HubGreeting)>, String>),
    /// Reports the result of an attempt to connect to another cluster.
    DialledGateway(DialId, Result<Box<ServerSocket>, String>),
    /// Hands a leaf node from the WebSocket port to the shard for servers.
    OpenLeaf(Box<ServerSocket>),
    /// Requests a snapshot of the routes to other servers.
    Routes(Sender<RouteReport>),
    /// Stops expecting the members of the cluster that have no route now.
    ForgetMissingMembers,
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
    /// Moves connections to other shards. Only [`MoveLock`](super::move_lock::MoveLock) sends it.
    Move(Arc<[Move]>),
    /// Drops the sender as soon as no moves are under way.
    AwaitMoves(Sender<Infallible>),
    /// Requests all open connections, in order to force moves.
    Members(Sender<Vec<gnatsd_core::engine::Member>>),
    /// Passes on a request of the system account.
    System(SystemControl),
    /// Tells shard 0 about an owner of links, and gives it the handles of all shards.
    StartLinks(LinkPort, Vec<Handle<Control>>),
    /// Passes on a message for the links. Sent only to shard 0.
    Links(LinkOwner, LinkControl),
    /// Requests the inboxes of imported requests for the shard that owns the links.
    FindInboxes(InboxSearch),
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

impl Control {
    /// Returns whether the message must wait while connections move.
    pub(super) fn must_wait(&self, engine: &Engine) -> bool {
        match self {
            Control::Stop => false,
            // These concern all connections, wherever they are afterwards. In particular, a
            // connection arrives under the options that it had.
            Control::Configure(..)
            | Control::CheckCertificates
            | Control::JoinSpare
            | Control::KeepClosed(_)
            | Control::CloseSurplus(_)
            | Control::CloseClients(_)
            | Control::Flows(_)
            | Control::AwaitMoves(_)
            | Control::Move(_) => engine.is_moving(),
            _ => engine.is_halted(),
        }
    }
}

/// Returns the handles without that of a spare shard that does not run.
pub fn started(shards: &[Handle<Control>]) -> &[Handle<Control>] {
    &shards[..shards.partition_point(Handle::is_started)]
}

/// Request to a shard for the inboxes of its imported requests. A consumer needs them to notice
/// that the client of a pull has gone.
#[derive(Debug)]
pub struct InboxSearch {
    /// The ids of the questions, and their reply subjects.
    pub(super) replies: Vec<(u64, Address)>,
    /// The shard that owns the links.
    pub(super) owner: Handle<Control>,
}

impl InboxSearch {
    /// Finds the inboxes, and sends them back.
    pub(super) fn run(self, engine: &mut Engine, now: Time) {
        let replies = self.replies.iter();
        let inboxes = replies.map(|(id, reply)| (*id, engine.find_inbox(reply, now)));
        let found = LinkControl::Inboxes(inboxes.collect());
        // Sending fails only while the server stops, which answers all questions.
        let _ = self.owner.send(Control::Links(LinkOwner::Streams, found));
    }
}

/// State of the routes to other servers.
#[derive(Clone, Debug, Default)]
pub struct RouteReport {
    /// The open routes. A member with a pool has several.
    pub open: Vec<RouteSnapshot>,
    /// State of the other servers and of the configured routes.
    pub membership: Membership,
    /// State of the configured connections to hubs.
    pub remotes: Vec<RemoteSnapshot>,
    /// The connections that have dropped messages last.
    pub drops: Vec<Drops>,
}

impl RouteReport {
    pub(super) fn new(engine: &Engine, now: Time) -> Self {
        RouteReport {
            open: engine.routes(),
            membership: engine.membership(now),
            remotes: engine.remotes(now),
            drops: engine.drops(),
        }
    }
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
    /// Number of WebSocket requests from an origin that is not allowed.
    pub refused_origins: u64,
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

/// What a shard knows about its load, and about who has sent to whom since its last report.
#[derive(Clone, Debug, Default)]
pub struct FlowReport {
    /// Shard index.
    pub shard: u16,
    /// Whether the shard owns the cluster routes. If so, it serves no clients.
    pub owns_routes: bool,
    /// Time at which the shard has made this report.
    pub at: Time,
    /// Time that the shard has waited for work since its start, asleep or spinning.
    pub parked: Duration,
    /// Sample of its deliveries.
    pub flows: Vec<Flow>,
}

/// Handle that tracks a configuration change across all shards. Each shard drops its clone once it
/// has updated all its connections.
#[derive(Clone, Debug)]
pub struct Rollout {
    /// Number of shards that have not received the options yet.
    missing: Arc<AtomicUsize>,
    shards: Arc<[Handle<Control>]>,
    /// Disconnects its channel when the last clone is dropped.
    _running: Sender<Infallible>,
}

impl Rollout {
    pub(super) fn new(shards: &[Handle<Control>], running: Sender<Infallible>) -> Self {
        Rollout {
            missing: Arc::new(AtomicUsize::new(shards.len())),
            shards: shards.into(),
            _running: running,
        }
    }

    /// Records that this shard has received the new configuration. The last shard to do so wakes
    /// all shards.
    pub(super) fn received(&self) {
        if self.missing.fetch_sub(1, Ordering::SeqCst) == 1 {
            for shard in &*self.shards {
                shard.wake();
            }
        }
    }

    pub(super) fn is_received_by_all(&self) -> bool {
        self.missing.load(Ordering::SeqCst) == 0
    }
}

/// Changes of the cluster that clients must learn. A field is `None` if it has not changed.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ClusterChange {
    /// New client URLs of all other servers.
    pub client_urls: Option<ClientUrls>,
    /// New name of the cluster.
    pub name: Option<String>,
}

/// Services that the cluster shard uses to reach peer servers and to report changes.
#[derive(Clone, Debug)]
pub struct RouteServices {
    /// Shard that owns the routes.
    pub shard: Handle<Control>,
    /// Connection id generator.
    pub ids: Arc<ConnectionIds>,
    /// Both ends of the channel to the thread that changes the INFO for clients. It holds one
    /// entry, to which the shard adds later changes.
    pub changes: (Sender<ClusterChange>, Receiver<ClusterChange>),
}
