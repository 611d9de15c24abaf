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
use crate::meter::count_call;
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
    /// A logged-in client's credentials are being rechecked after a configuration change. The
    /// connection is closed if the check has not finished by `until`.
    CheckingAgain { until: Time },
}

/// Whether a connection is open, closing or closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConnectionState {
    /// The client can send operations and receive messages.
    Open,
    /// The connection has ended and is flushing its pending data, with `until` as the deadline. If
    /// `lingers` is set, the next state is [`ConnectionState::Lingering`].
    Flushing { until: Time, lingers: bool },
    /// The write side is closed, and input is discarded until the given time. Closing a socket with
    /// unread input would reset the connection and lose the last `-ERR`.
    Lingering { until: Time },
    /// The socket is closed. Some subscriptions may not have been removed yet.
    Gone,
}

/// Kind of work for a connection that continues over multiple turns. Several kinds can be in
/// progress at once, and each is ended only by the code that started it.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Job {
    /// A message is being matched or delivered.
    Delivery = 1,
    /// The subscription for a status 503 is being searched.
    Status = 2,
    /// The client's credentials are being verified.
    Login = 4,
    /// The client's subscriptions are being rechecked after a permission change.
    Review = 8,
    /// The route is held while an older one to the same server is probed.
    Hold = 16,
}

/// Set of [`Job`]s, in one byte.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Jobs(u8);

impl Jobs {
    #[inline]
    pub(crate) fn is_empty(self) -> bool {
        self.0 == 0
    }

    #[inline]
    pub(crate) fn contains(self, job: Job) -> bool {
        self.0 & job as u8 != 0
    }

    pub(crate) fn insert(&mut self, job: Job) {
        self.0 |= job as u8;
    }

    pub(crate) fn remove(&mut self, job: Job) {
        self.0 &= !(job as u8);
    }
}

/// Receiver that a connection waits for. A paused connection is neither read from nor closed as
/// stale.
///
/// One reason may replace the other, because the next operation checks both again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pause {
    /// The client is publishing to a lagging subscriber.
    ///
    /// The pause ends when the subscriber catches up, or times out at `until`. After a timeout, the
    /// client may publish `credit_bytes` before it is paused again.
    Throttled { until: Time, credit_bytes: u32 },
    /// The next operation is waiting for space in the queue to another shard.
    Room { since: Time },
}

/// Publisher, on any shard, that is waiting for a lagging subscriber to catch up.
pub(crate) type WaitingPublisher = super::records::Origin;

/// State of the last-chance read before a connection times out. The read picks up a PONG or CONNECT
/// that arrived in time but is still in the socket buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FinalRead {
    NotNeeded,
    Requested,
    /// The first read after the timeout happened at `since`. The socket may still hold more data.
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

/// Whether the remote end of a connection is a client or a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PeerKind {
    Client,
    /// A peer server in the cluster.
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

/// Message and payload byte counters for a client, in both directions.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Traffic {
    pub(crate) in_msgs: u64,
    pub(crate) in_bytes: u64,
    pub(crate) out_msgs: u64,
    pub(crate) out_bytes: u64,
}

/// State of one connection.
///
/// The order of the fields is fixed, so that a message touches few cache lines. The four groups are
/// for deliveries, for both directions, for input, and for rare events.
#[derive(Debug)]
#[repr(C)]
pub(crate) struct Connection {
    pub(crate) outbox: Outbox,
    /// Publishers waiting for this connection to catch up.
    pub(crate) waiting_publishers: BTreeSet<WaitingPublisher>,
    /// Time at which the socket last accepted data or became full.
    pub(crate) last_progress: Time,

    pub(crate) traffic: Traffic,
    pub(crate) last_activity: Time,
    pub(crate) state: ConnectionState,
    pub(crate) queued: QueueMarks,
    /// Whether the socket is full and writes must wait until it is reported writable.
    pub(crate) is_blocked: bool,
    /// Whether the last write was incomplete because the socket was full.
    pub(crate) is_stuck: bool,
    /// Whether protocol tracing is enabled for this connection. As in gnatsd 1.2.0, this is decided
    /// when the connection is opened.
    pub(crate) is_traced: bool,
    /// Whether deliveries to this client need extra handling: trace logging or granting reply
    /// permissions.
    pub(crate) is_watched: bool,
    /// Whether `input` may contain complete operations, because handling it was interrupted.
    pub(crate) has_backlog: bool,
    /// Whether the subject of the incomplete publish at the start of `input` has been checked.
    pub(crate) is_subject_checked: bool,

    /// Work for this connection that continues over multiple turns. While there is any, input is
    /// paused regardless of `pause`.
    pub(crate) jobs: Jobs,
    /// Whether the next operation must wait for in-flight messages from other shards. Waiting
    /// pauses input independently of `pause`.
    pub(crate) catch_up: CatchUp,
    /// Whether a PING was answered while messages from other shards were still in flight. If so,
    /// the next non-PING operation waits for those messages.
    pub(crate) had_early_pong: bool,
    /// Whether INFO has changed since the client received it. The client gets the new one after its
    /// first PONG.
    pub(crate) misses_info: bool,
    pub(crate) hint: MatchHint,
    pub(crate) pause: Option<Pause>,
    pub(crate) gate: LoginGate,
    /// Received data that has not been handled yet, for example an incomplete operation.
    pub(crate) input: HeldInput,
    /// Length in bytes that `input` must reach before it is parsed again.
    pub(crate) input_needed: usize,
    /// The connection's place in line when the queue to another shard is full. 0 if it has made
    /// progress since it last had to wait.
    pub(crate) ticket: u64,
    /// Permissions to publish and subscribe. `None` allows everything.
    pub(crate) rights: Option<Box<PublishChecker>>,
    pub(crate) final_read: FinalRead,
    pub(crate) client: Client,
    /// Time until which this publisher is throttled for a lagging subscriber on another shard.
    pub(crate) lagging_until: Time,

    /// Configuration revision last applied to this connection. See
    /// [`reconfigure`](super::reconfigure).
    pub(crate) revision: u32,
    /// Number of bytes that the client may publish before it is throttled again.
    pub(crate) throttle_credit_bytes: u32,
    /// Time of the last attempt to write to a socket that was known to be full.
    pub(crate) last_write_attempt: Time,
    /// Sequence number of the last duplicate check to visit this connection. Used to detect that a
    /// message matches several of the connection's subscriptions.
    pub(crate) duplicate_check: u64,
    pub(crate) subs: ConnSubs,
    pub(crate) stalls: u64,
    pub(crate) peer: Peer,
    /// User that the client has logged in as. `None` without a login.
    pub(crate) user: Option<Arc<User>>,
    /// Nonce sent in INFO, which the client signs for nkey authentication.
    pub(crate) nonce: Option<Box<Nonce>>,
    pub(crate) start: Time,
    pub(crate) ping: PingTimer,
    /// When the connection's next timer fires, not counting the PING timer.
    pub(crate) timer_at: Option<Time>,
    /// Number of input bytes discarded since the write side was closed.
    pub(crate) discarded_bytes: u32,
    pub(crate) ended: Option<CloseReason>,
}

/// Size limit for the `Connection` struct, chosen so that it fits in a 512-byte block together with
/// the system allocator's header.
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
            jobs: Jobs::default(),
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

    /// Returns whether this client's requests may grant subscribers permission to publish to
    /// `reply` (`allow_responses`).
    ///
    /// The client itself must be allowed to receive on that subject. Otherwise it could grant
    /// access that neither side has.
    pub(crate) fn may_permit_reply(&self, reply: Option<&[u8]>) -> bool {
        match (reply, &self.rights) {
            (Some(reply), Some(rights)) => rights.permissions().may_receive(reply),
            _ => true,
        }
    }

    /// Loads the fields for input into the CPU cache. The CPU then waits for all of them at once,
    /// and not for one after the other.
    #[inline]
    pub(crate) fn preload_input(&self) {
        let from_each_line = self.traffic.in_msgs ^ self.input_needed as u64 ^ self.lagging_until.0;
        std::hint::black_box(from_each_line);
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
        self.pause.is_some() | !self.jobs.is_empty() | (self.catch_up == CatchUp::Waiting)
    }

    #[inline]
    pub(crate) fn is_open(&self) -> bool {
        self.state == ConnectionState::Open
    }
}

/// A shard's connection table. Connections are boxed to keep resizing and empty slots cheap.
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
    /// Amortized constant time, because each unused slot is dropped only once.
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
        count_call();
        self.slots.get(key.0 as usize)?.as_deref()
    }

    #[inline]
    pub(crate) fn find_mut(&mut self, key: ConnKey) -> Option<&mut Connection> {
        count_call();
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
