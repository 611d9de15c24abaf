//! What the streams exchange with the shard for routes.
//!
//! A *member* is a gnatsd that stores streams in a cluster. Two members have two *channels* beside
//! their route. These connections carry only [`Frame`]s.

use std::sync::Arc;

use bytes::Bytes;

use super::Hold;
use crate::proto::gateway::name_hash;

/// The `server_name` of a member.
pub type Member = Arc<str>;

/// Byte that follows the sid of a link if the route of the message is late for a
/// [fence](RouteCommand::Fence). The lower 32 bits of the number of the oldest such fence follow,
/// in decimal digits. The message was sent before the PONG of that fence, and of all later ones.
pub const LATE_MARK: u8 = b'!';

/// A message between the streams of two members. It may be lost, but not changed.
#[derive(Clone, Debug)]
pub struct Frame {
    /// The receiver of an output, or the sender of an input.
    pub member: Member,
    /// The frames of one *flow* keep their order, and the flows take turns on one channel. Frames
    /// without a flow are short and urgent, and use the other channel.
    pub flow: Option<u64>,
    /// The content, which names its group.
    pub bytes: Bytes,
}

/// Queue group of both leaders in the handover of a stream. Only one of them gets each message in
/// it, which tells how many equal messages there are.
pub const TALLY_GROUP: &str = "$JS.HANDOVER";

/// Command for the shard that owns the routes.
#[derive(Clone, Debug)]
pub enum RouteCommand {
    /// Sends a frame, unless its channel is closed or full.
    Send(Frame),
    /// Announces the subscriptions that links have seen confirmed, and then pings all routes.
    /// [`RouteEvent::Fenced`] follows after their PONGs, or after a second.
    Fence {
        /// Number of the fence, which rises.
        number: u64,
        /// Whether the messages of a route get the [`LATE_MARK`] while it is late with this
        /// PONG. An earlier leader may have handled other copies of them.
        marks_late_messages: bool,
        /// Whether the hubs of this server are pinged, too. Each member tells them its own
        /// subscriptions, and gets its own copies.
        awaits_hubs: bool,
    },
    /// Lets all other gnatsd hold or release their publishers of a subject.
    Hold(Box<Hold>),
    /// Tells which routes would endanger the streams.
    Stand(Standing),
}

/// The id of a cluster. Its lower half is random and stays, and each rescue raises its upper half.
#[derive(Clone, Copy, Debug)]
pub struct ClusterId(pub u64);

impl ClusterId {
    /// Returns the id of a new cluster, which is not 0.
    pub fn draw(random: u64) -> u64 {
        (random >> 32).max(1)
    }

    /// Returns a higher id for the same cluster.
    pub fn after_rescue(self, random: u64) -> u64 {
        self.0.saturating_add((1 + (random >> 48)) << 32)
    }

    /// Returns whether another id comes from the same founding.
    pub fn is_kin(self, other: u64) -> bool {
        self.0 as u32 == other as u32
    }
}

/// What a member has stored of its cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Standing {
    /// Random id of the cluster, or 0. A member with another id gets no route.
    pub cluster: u64,
    /// Whether the cluster has streams. A nats-server with JetStream then gets no route.
    pub has_streams: bool,
}

/// Event from the shard that owns the routes.
#[derive(Clone, Debug)]
pub enum RouteEvent {
    /// Another member has sent a frame.
    Frame(Frame),
    /// All fences up to this number have ended. The messages from before their PONGs are in the
    /// lanes, so they precede the next SUB or PING of a link.
    Fenced {
        /// Number of the last one.
        number: u64,
        /// Whether a route still owes a PONG.
        has_late_route: bool,
    },
    /// The routes have started, or their state has changed.
    View(RouteView),
}

/// The routes of a member, as far as they concern its streams. Each list is sorted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RouteView {
    /// The members with a route and both channels.
    pub members: Vec<Member>,
    /// The members with a route whose channels are not open yet.
    pub connecting: Vec<Member>,
    /// The URLs in `routes` that lead neither to a connected server nor to this one.
    pub down_routes: Vec<String>,
    /// Names of the connected nats-servers that have JetStream.
    pub foreign: Vec<String>,
    /// Why a connected server cannot be a member, or why a route was refused in the last seconds.
    pub conflicts: Vec<String>,
    /// Whether this server has met a member of its cluster that has been rescued without it.
    pub is_superseded: bool,
    /// The listed clusters of the gateways, and the discovered ones with any connection.
    pub clusters: Vec<OtherCluster>,
}

/// Another cluster, as the gateway to it shows it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct OtherCluster {
    /// Name of the cluster.
    pub name: String,
    /// Whether the configuration names it.
    pub is_listed: bool,
    /// Whether it takes requests to JetStream.
    pub presence: Presence,
}

/// Start of the subjects on which clusters with JetStream talk, in the system account.
pub const CLUSTER_SUBJECTS: &str = "$JSC.CLUSTER.";

/// Returns the subject to which the members of a cluster subscribe once they have founded it.
pub fn cluster_subject(name: &str) -> String {
    format!("{CLUSTER_SUBJECTS}{}", name_hash(name).escape_ascii())
}

/// Whether another cluster takes requests to JetStream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Presence {
    /// The cluster has no working gateway, or its JetStream is starting or has no leader.
    Away,
    /// The cluster is connected, and none of its servers takes requests to JetStream.
    WithoutStreams,
    /// The cluster is connected, and takes requests to JetStream.
    WithStreams,
}
