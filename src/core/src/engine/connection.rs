//! State of the connections of a shard.

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use super::catch_up::CatchUp;
use super::input_buffers::HeldInput;
use super::queues::QueueMarks;
use crate::auth::{Nonce, User};
use crate::client::{Client, CloseReason, Outbox, PingTimer};
use crate::interest::{ConnKey, ConnSubs, MatchHint};
use crate::permissions::PublishChecker;
use crate::time::Time;

/// Whether a connection must log in before its operations are handled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LoginGate {
    /// The client has logged in, or no login is required.
    Open,
    /// The client must send CONNECT before the given time.
    AwaitingConnect { until: Time },
    /// The credentials are being checked. The connection is closed if there is no result by the
    /// given time.
    Checking { until: Time },
    /// The client has logged in, and its credentials are being checked again because the options
    /// have changed. The connection is closed if there is no result by the given time.
    CheckingAgain { until: Time },
}

/// Whether a connection is open, closing or closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConnectionState {
    /// The client can send operations and receive messages.
    Open,
    /// The connection has ended, and its pending data is written until the given time. If `lingers`
    /// is set, the next state is [`ConnectionState::Lingering`].
    Flushing { until: Time, lingers: bool },
    /// The write side is closed, and input is discarded until the given time. Closing a socket with
    /// unread input would reset the connection and lose the last `-ERR`.
    Lingering { until: Time },
    /// The socket is closed. Some subscriptions may not have been removed yet.
    Gone,
}

/// Why the input of a connection is paused. A paused connection is not read and does not become
/// stale.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pause {
    /// The client publishes to a subscriber that lags. The pause ends when the subscriber has
    /// caught up, or at the given time. In the second case, the client may then publish
    /// `credit_bytes` before its next pause.
    Throttled { until: Time, credit_bytes: u32 },
    /// The next operation needs room in a lane to another shard.
    Room { since: Time },
    /// The credentials of the client are being checked.
    Login,
    /// The permissions of the client have changed, and its subscriptions are being checked. `left`
    /// is the number of subscriptions that have not been checked yet.
    Review { left: usize },
}

/// Publisher that waits for a lagging subscriber. It may be on another shard.
pub(crate) type WaitingPublisher = super::records::Origin;

/// Whether the socket has been read again after a timeout. The expected PONG or CONNECT may have
/// arrived in time without being read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FinalRead {
    NotNeeded,
    Requested,
    /// The socket was first read at the given time. It may have more data.
    Done {
        since: Time,
    },
}

/// Address and id of a client or another server. Log lines show them as `IP:PORT - cid:N`, or with
/// `rid` for a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Peer {
    pub(crate) ip: IpAddr,
    pub(crate) port: u16,
    pub(crate) cid: u64,
    pub(crate) kind: PeerKind,
}

impl Peer {
    /// Returns whether the peer is another server.
    pub(crate) fn is_route(&self) -> bool {
        self.kind == PeerKind::Route
    }
}

/// Kind of program at the other end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PeerKind {
    Client,
    /// Another server of the cluster.
    Route,
}

impl fmt::Display for PeerKind {
    /// Writes the name that gnatsd 1.2.0 uses in its log.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            PeerKind::Client => "Client",
            PeerKind::Route => "Router",
        })
    }
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if self.is_route() { "rid" } else { "cid" };
        write!(f, "{}:{} - {kind}:{}", self.ip, self.port, self.cid)
    }
}

/// Numbers of messages and payload bytes received from a client and delivered to it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Traffic {
    pub(crate) in_msgs: u64,
    pub(crate) in_bytes: u64,
    pub(crate) out_msgs: u64,
    pub(crate) out_bytes: u64,
}

/// State of one connection. The fields that every delivery uses come first.
#[derive(Debug)]
pub(crate) struct Connection {
    pub(crate) outbox: Outbox,
    pub(crate) state: ConnectionState,
    pub(crate) queued: QueueMarks,
    /// Whether the socket is full. The edge reports when it has room again.
    pub(crate) is_blocked: bool,
    /// Whether the last write was incomplete because the socket was full.
    pub(crate) is_stuck: bool,
    /// Whether the protocol lines of the connection are logged. This is fixed when the connection
    /// is opened, as in gnatsd 1.2.0.
    pub(crate) is_traced: bool,
    /// Whether each message to this client needs further handling, because it is logged or permits
    /// a reply.
    pub(crate) is_watched: bool,
    pub(crate) gate: LoginGate,
    /// Revision of the options that apply to the connection, see
    /// [`reconfigure`](super::reconfigure).
    pub(crate) revision: u32,
    /// Whether INFO has changed since the client received it. The client gets the new one after its
    /// first PONG.
    pub(crate) misses_info: bool,
    /// Permissions to publish and subscribe. `None` allows everything.
    pub(crate) rights: Option<Box<PublishChecker>>,
    pub(crate) client: Client,
    pub(crate) traffic: Traffic,
    pub(crate) last_activity: Time,
    /// Time at which the socket last accepted data or became full.
    pub(crate) last_progress: Time,
    /// Time of the last attempt to write to a socket that was known to be full.
    pub(crate) last_write_attempt: Time,

    /// Sequence number of the last check for duplicate receivers that found this connection.
    pub(crate) duplicate_check: u64,
    pub(crate) hint: MatchHint,
    pub(crate) subs: ConnSubs,
    /// Received data that has not been handled yet, for example an incomplete operation.
    pub(crate) input: HeldInput,
    /// Length in bytes that `input` must reach before it is parsed again.
    pub(crate) input_needed: usize,
    /// Whether `input` may contain complete operations, because handling it was interrupted.
    pub(crate) has_backlog: bool,
    /// Whether the subject of the incomplete publish at the start of `input` has been checked.
    pub(crate) is_subject_checked: bool,
    pub(crate) pause: Option<Pause>,
    /// Whether a delivery or a search for receivers is in progress over several turns for this
    /// publisher. Input stays paused until that work ends, regardless of `pause`.
    pub(crate) is_delivering: bool,
    /// Whether the next operation has to wait for earlier messages of the other shards. The input
    /// is paused meanwhile, in addition to `pause`.
    pub(crate) catch_up: CatchUp,
    /// Whether a PING was answered before the earlier messages of the other shards were delivered.
    /// The next other operation then waits for them.
    pub(crate) had_early_pong: bool,
    /// Number of bytes that the client may publish before it is throttled again.
    pub(crate) throttle_credit_bytes: u32,
    /// Publishers that wait until this connection has caught up.
    pub(crate) waiting_publishers: BTreeSet<WaitingPublisher>,
    /// Time until which a subscriber on another shard counts as lagging behind this publisher.
    pub(crate) lagging_until: Time,
    /// Ticket number for waiting for room in a queue to another shard. 0 if the connection has
    /// never waited.
    pub(crate) ticket: u64,
    pub(crate) stalls: u64,

    pub(crate) peer: Peer,
    /// User that the client has logged in as. `None` without a login.
    pub(crate) user: Option<Arc<User>>,
    /// Nonce that was sent in INFO, for the signature of an nkey login.
    pub(crate) nonce: Option<Box<Nonce>>,
    pub(crate) start: Time,
    pub(crate) ping: PingTimer,
    pub(crate) final_read: FinalRead,
    /// Time of the next timer of the connection, except for its PING timer.
    pub(crate) timer_at: Option<Time>,
    /// Number of input bytes discarded since the write side was closed.
    pub(crate) discarded_bytes: u32,
    pub(crate) ended: Option<CloseReason>,
}

/// Maximum size of a connection in bytes. Together with the header that the system allocator adds,
/// it then fits into a block of 512 bytes.
const CONNECTION_BYTES_MAX: usize = 504;
const _: () = assert!(size_of::<Connection>() <= CONNECTION_BYTES_MAX);

impl Connection {
    pub(crate) fn new(peer: Peer, now: Time, ping: PingTimer, is_traced: bool) -> Self {
        Connection {
            outbox: Outbox::default(),
            state: ConnectionState::Open,
            queued: QueueMarks::default(),
            is_blocked: false,
            is_stuck: false,
            is_traced,
            is_watched: is_traced,
            gate: LoginGate::Open,
            revision: 0,
            misses_info: false,
            rights: None,
            client: Client::default(),
            traffic: Traffic::default(),
            last_activity: now,
            last_progress: now,
            last_write_attempt: now,
            duplicate_check: 0,
            hint: MatchHint::default(),
            subs: ConnSubs::new(peer.cid),
            input: HeldInput::default(),
            input_needed: 0,
            has_backlog: false,
            is_subject_checked: false,
            pause: None,
            is_delivering: false,
            catch_up: CatchUp::Behind,
            had_early_pong: false,
            throttle_credit_bytes: 0,
            waiting_publishers: BTreeSet::new(),
            lagging_until: Time(0),
            ticket: 0,
            stalls: 0,
            peer,
            user: None,
            nonce: None,
            start: now,
            ping,
            final_read: FinalRead::NotNeeded,
            timer_at: None,
            discarded_bytes: 0,
            ended: None,
        }
    }

    /// Returns the user name for logs and monitoring. Without a login, this is the name that the
    /// client sent.
    pub(crate) fn user_name(&self) -> &str {
        match &self.user {
            Some(user) if !user.name.is_empty() => &user.name,
            _ => self.client.user(),
        }
    }

    /// Returns whether a message of this client may permit its receivers to publish to the subject
    /// `reply` (`allow_responses`).
    ///
    /// The client must be able to receive messages there. Otherwise it could give others a
    /// permission that none of them has.
    pub(crate) fn may_permit_reply(&self, reply: Option<&[u8]>) -> bool {
        match (reply, &self.rights) {
            (Some(reply), Some(rights)) => rights.permissions().may_receive(reply),
            _ => true,
        }
    }

    /// Records that the socket was read, even if it had no data.
    pub(crate) fn record_read(&mut self, now: Time) {
        if self.final_read == FinalRead::Requested {
            self.final_read = FinalRead::Done { since: now };
        }
    }

    /// Returns whether the input of the connection is paused for any reason.
    #[inline]
    pub(crate) fn is_paused(&self) -> bool {
        self.pause.is_some() | self.is_delivering | (self.catch_up == CatchUp::Waiting)
    }

    #[inline]
    pub(crate) fn is_open(&self) -> bool {
        self.state == ConnectionState::Open
    }
}

/// Table of the connections of a shard. Each connection is boxed, so that the table can grow and
/// have unused slots at little cost.
#[derive(Debug, Default)]
pub(crate) struct Connections {
    // A connection needs several hundred bytes, so the table only stores boxes.
    #[allow(clippy::vec_box)]
    slots: Vec<Option<Box<Connection>>>,
}

impl Connections {
    pub(crate) fn insert(&mut self, key: ConnKey, connection: Connection) {
        let at = key.0 as usize;
        if at >= self.slots.len() {
            self.slots.resize_with(at + 1, || None);
        }
        debug_assert!(self.slots[at].is_none(), "key given twice");
        self.slots[at] = Some(Box::new(connection));
    }

    /// Removes a connection, and shrinks the table if most of it is unused.
    ///
    /// # Cost
    /// Constant on average, because each unused slot is dropped only once.
    pub(crate) fn remove(&mut self, key: ConnKey) {
        if let Some(slot) = self.slots.get_mut(key.0 as usize) {
            *slot = None;
        }
        while let Some(None) = self.slots.last() {
            self.slots.pop();
        }
        if self.slots.len() < self.slots.capacity() / 4 {
            self.slots.shrink_to(self.slots.capacity() / 2);
        }
    }

    #[inline]
    pub(crate) fn find(&self, key: ConnKey) -> Option<&Connection> {
        self.slots.get(key.0 as usize)?.as_deref()
    }

    #[inline]
    pub(crate) fn find_mut(&mut self, key: ConnKey) -> Option<&mut Connection> {
        self.slots.get_mut(key.0 as usize)?.as_deref_mut()
    }

    /// Returns the number of slots in the table, including unused ones.
    pub(crate) fn len_max(&self) -> usize {
        self.slots.len()
    }

    /// Returns the keys of all connections, starting at `from`.
    pub(crate) fn keys_from(&self, from: u32) -> impl Iterator<Item = ConnKey> {
        (from..)
            .zip(&self.slots[(from as usize).min(self.slots.len())..])
            .filter_map(|(at, slot)| slot.as_ref().map(|_| ConnKey(at)))
    }
}
