//! Traffic between this shard and the others.
//!
//! During a turn, the shard collects everything for another shard in one open batch. A batch is
//! opened only if its lane has room, so sending it cannot fail.
//!
//! # Ordering rules
//!
//! Clients must not notice whether the server has one shard or many. Five rules guarantee this
//! without a round trip between shards. Comments in other modules refer to them as K1 to K5.
//!
//! - **K1: Room before effects.** An operation starts only if every lane that it needs has room. A
//!   publish needs the message lanes to all shards with a matching subscription. A SUB or UNSUB
//!   that begins or ends the interest of this shard in a subject needs all interest lanes. If a
//!   lane is full, the connection pauses in front of the operation (see
//!   [`tickets`]). Without this rule, messages for a full lane would be lost or
//!   would need an unlimited queue. A message that was sent to some of its shards and then retried
//!   would arrive there twice.
//! - **K2: Send before writing.** All batches are sent before any byte is written to a socket.
//!   Without this rule, a publisher could receive a PONG while its message is still invisible to
//!   the subscriber's shard. A subscriber that then sends UNSUB and PING would lose a message that
//!   was confirmed before it unsubscribed.
//! - **K3: Receive before acting.** After a read from a socket, the shard applies all visible
//!   interest changes before it handles the bytes. Before a PING, SUB or UNSUB and before the end
//!   of a connection, it also delivers the messages that were visible at that time, over several
//!   turns if necessary (see [`checkpoints`]). The PING of a client without subscriptions need
//!   not wait. Without this rule, a message could be dropped although its subscriber had
//!   already received the PONG for its subscription. An UNSUB could also overtake messages that
//!   were sent before it.
//! - **K4: Removals wait without blocking.** Removing the subscription of a closed connection, or
//!   one that has reached its maximum, needs no room, and neither does changing the size of a queue
//!   group. The entry is marked, and its latest state is sent when all interest lanes have room.
//!   Without this rule, closing a connection with a million subscriptions would have to wait for
//!   room. If a removal were dropped instead, the other shards would send messages for it forever.
//! - **K5: No lost wake-ups.** A shard that needs room in a full lane requests a wake-up and checks
//!   the lane once more before it sleeps. The shard that takes batches from the lane wakes it up.
//!   Before it sleeps, a shard also checks all other sources of work. Without this rule, the
//!   receiver could empty the lane just before the request, and the sender would sleep forever.

mod checkpoints;
mod delayed;
mod envelope;
mod inbox;
mod notices;
mod outbound;
mod records;
mod requests;
mod roll_calls;
mod room;
mod rounds;
mod send;
mod tickets;

use super::Batch;
use super::context::Context;
use crate::shard_set::ShardSet;
use delayed::DelayedRecords;
pub(crate) use envelope::{Envelope, FORWARDS_MAX, Forwarded, GroupList, Groups, Permit};
use inbox::Inbox;
use notices::Notices;
use outbound::Outbound;
pub(crate) use records::{Detour, Notice, Reader, Record, Unanswered};
pub(crate) use requests::{Recent, RequestId, Requests, TraceId};
use roll_calls::RollCalls;
pub(crate) use room::{FullLane, Needs};
pub(crate) use rounds::Report;
use rounds::Rounds;
use tickets::Tickets;

/// Owner of everything that this shard exchanges with the others.
#[derive(Debug)]
pub(crate) struct Peers {
    own: u16,
    others: ShardSet,
    /// Shard that owns the routes, unless it is this one. It learns about each subscription.
    cluster_shard: Option<u16>,
    outbound: Outbound,
    inbox: Inbox,
    tickets: Tickets,
    notices: Notices,
    delayed: DelayedRecords,
    rounds: Rounds,
    roll_calls: RollCalls,
    /// Shards with too many delayed records. Clients must wait before they publish to them.
    congested: ShardSet,
    /// Shards that will wake this one when a lane has room, indexed by
    /// [`Lane::index`](super::Lane).
    room_requests: [ShardSet; 2],
    /// Empty buffer for interest changes. Buffers stay in the slots of a lane, so sharing one with
    /// messages would fill the many interest slots with large buffers.
    interest_buffer: Batch,
}

impl Peers {
    pub(crate) fn new(own: u16, shards: u16, cluster_shard: Option<u16>) -> Self {
        let places = shards + u16::from(cluster_shard == Some(shards));
        Peers {
            own,
            others: ShardSet::others(shards, own),
            cluster_shard: cluster_shard.filter(|&shard| shard != own && shard != shards),
            outbound: Outbound::new(places),
            inbox: Inbox::new(places),
            tickets: Tickets::new(places),
            notices: Notices::new(places),
            delayed: DelayedRecords::new(places),
            rounds: Rounds::default(),
            roll_calls: RollCalls::default(),
            congested: ShardSet::NONE,
            room_requests: [ShardSet::NONE; 2],
            interest_buffer: Batch::default(),
        }
    }

    /// Adds the spare shard, as the one for other servers.
    pub(crate) fn join_spare(&mut self) {
        let spare = self.others.iter().count() as u16 + 1;
        self.others.insert(spare);
        self.cluster_shard = Some(spare);
    }

    /// Returns all shards except this one.
    #[inline]
    pub(crate) fn others(&self) -> ShardSet {
        self.others
    }

    /// Returns the shard that owns the routes, which may be this one.
    pub(crate) fn route_shard(&self, cx: &Context) -> Option<u16> {
        self.cluster_shard
            .or(cx.is_cluster_shard.then_some(self.own))
    }

    /// Returns the memory of the batches that are collected or were received, in bytes.
    pub(crate) fn batch_bytes(&self) -> usize {
        self.outbound.bytes() + self.inbox.bytes() + self.interest_buffer.memory_bytes()
    }
}
