//! State of one connection.

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use super::input::HeldInput;
use super::output::DirtyMark;
use super::waits::Waits;
use crate::accounts::Account;
use crate::auth::{AuthRules, Nonce, User};
use crate::client::{Client, CloseReason, Outbox, PingTimer};
use crate::engine::NewConnection;
use crate::engine::context::Context;
use crate::engine::interface::log::Prefix;
use crate::engine::refs::{ConnRef, Origin};
use crate::engine::schedule::ReadyMark;
use crate::engine::snapshot::{Encryption, Traffic};
use crate::interest::{AccountId, ConnKey, ConnSubs, MatchHint};
use crate::link::Pacing;
use crate::permissions::PublishChecker;
use crate::port::PortKind;
use crate::quote::Quoted;
use crate::time::Time;

/// Longest time between two PINGs on a route. Source: nats-server 2.15.
const ROUTE_PING_INTERVAL_MAX: Duration = Duration::from_secs(30);
/// Longest time between two PINGs on a gateway connection. Source: nats-server 2.15.
const GATEWAY_PING_INTERVAL_MAX: Duration = Duration::from_secs(15);

/// Whether a connection must log in before its operations are handled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LoginGate {
    /// The client has logged in, or no login is required.
    Open,
    /// The client must send CONNECT before the given time.
    AwaitingConnect { until: Time },
    /// The credentials are being checked. The connection is closed if there is no result by the
    /// given time.
    Checking { until: Time },
    /// Like `Checking`, for a client that had logged in before the options changed.
    CheckingAgain { until: Time },
}

/// Whether a connection is open, closing or closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConnectionState {
    /// The client can send operations and receive messages.
    Open,
    /// The connection has ended, and its pending data is written until the given time. If `lingers`
    /// is set, the next state is [`ConnectionState::Lingering`].
    Flushing {
        until: Time,
        lingers: bool,
        reason: CloseReason,
    },
    /// The write side is closed, and input is discarded. Closing a socket with unread input would
    /// reset the connection and lose the last data. The peer must receive it by the given time.
    Lingering { until: Time, discarded_bytes: u32 },
    /// The socket is closed when the current step of the turn has ended.
    Dropped,
    /// The socket is closed. Some subscriptions may not have been removed yet.
    Gone,
}

/// Whether the messages that other shards sent before the last read have been delivered (rule K3).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CatchUp {
    /// Some may be undelivered.
    Behind,
    /// All are delivered, or will be when the connection no longer waits.
    Done,
    /// Like `Done`, and the client has closed its side. The connection must end.
    Ended,
}

/// State of the last read before a connection times out. It finds a PONG or CONNECT that arrived in
/// time but is still in the socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FinalRead {
    NotNeeded,
    Requested,
    /// The first read after the timeout happened at `since`. The socket may still hold more data.
    Done {
        since: Time,
    },
}

/// Owner of a connection: an outside peer, or a part of this server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// A client or another server that has connected to this one.
    Accepted,
    /// Another server that this one has connected to.
    Dialled,
    /// Link of the system account or of the auth callout.
    Service,
    /// The streams.
    Link(Pacing),
}

/// Address and id of a client or another server. Log lines show them as `IP:PORT - cid:N`, with
/// `rid` for a server, and with `wid` for a WebSocket client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Peer {
    pub(crate) ip: IpAddr,
    pub(crate) port: u16,
    pub(crate) cid: u64,
    pub(crate) kind: PortKind,
    /// Tells the [internal clients](super::internal) apart, which have the kind of a client.
    pub(super) role: Role,
    pub(crate) encryption: Option<Encryption>,
}

/// Protocol that a connection speaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    Client,
    Mqtt,
    Route,
    Leaf,
    Gateway,
}

impl Peer {
    #[inline]
    pub(crate) fn protocol(&self) -> Protocol {
        match self.kind {
            PortKind::Monitor | PortKind::Client | PortKind::WebSocket => Protocol::Client,
            PortKind::Mqtt => Protocol::Mqtt,
            PortKind::Route => Protocol::Route,
            PortKind::Leaf => Protocol::Leaf,
            PortKind::Gateway => Protocol::Gateway,
        }
    }

    /// Returns whether the peer is another member of the cluster.
    pub(crate) fn is_route(&self) -> bool {
        self.kind == PortKind::Route
    }

    /// Returns whether the peer is a leaf node or a hub.
    #[inline]
    pub(crate) fn is_leaf(&self) -> bool {
        self.kind == PortKind::Leaf
    }

    /// Returns whether the peer is a server of another cluster.
    #[inline]
    pub(crate) fn is_gateway(&self) -> bool {
        self.kind == PortKind::Gateway
    }

    /// Returns whether the peer is a server outside of this cluster. Its line may be slow, so a
    /// full connection drops messages and stays open.
    #[inline]
    pub(crate) fn is_remote(&self) -> bool {
        self.is_leaf() || self.is_gateway()
    }

    /// Returns whether this server has opened the connection.
    #[inline]
    pub(crate) fn is_dialled(&self) -> bool {
        self.role == Role::Dialled
    }
}

impl Prefix for Peer {
    fn cid(&self) -> u64 {
        self.cid
    }
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = self.kind.id_name();
        write!(f, "{}:{} - {kind}:{}", self.ip, self.port, self.cid)
    }
}

/// State of one connection. The fields for waits, timers, the login and throttling can only be
/// changed in this folder.
///
/// The order of the fields is fixed, so that a message touches few cache lines. The four groups are
/// for deliveries, for both directions, for input, and for rare events.
#[derive(Debug)]
#[repr(C)]
pub(crate) struct Connection {
    pub(crate) outbox: Outbox,
    /// Publishers that wait until this connection has caught up.
    pub(super) waiting_publishers: BTreeSet<Origin>,
    /// Time at which the socket last accepted data or became full.
    pub(crate) last_progress: Time,

    pub(crate) traffic: Traffic,
    pub(crate) last_activity: Time,
    pub(super) state: ConnectionState,
    pub(super) id: ConnRef,
    pub(super) ready: ReadyMark,
    pub(super) dirty: DirtyMark,
    pub(super) waits: Waits,
    /// Whether the socket is full, so that writes must wait until it is reported writable.
    pub(crate) is_blocked: bool,
    /// Whether the last write was incomplete because the socket was full.
    pub(crate) is_stuck: bool,
    /// Whether the protocol is logged. As in gnatsd 1.2.0, this is decided at the start.
    pub(super) is_traced: bool,
    /// Whether a message to this client is logged, permits a reply, or becomes a packet of MQTT.
    pub(super) is_watched: bool,

    /// Whether the socket has been read.
    pub(super) was_read: bool,
    /// Whether bytes have arrived since the PING timer last expired.
    pub(crate) has_new_input: bool,
    /// Whether `input` may contain complete operations, because handling it was interrupted.
    pub(crate) has_backlog: bool,
    /// Whether the subject of the incomplete publish at the start of `input` has been checked.
    pub(crate) is_subject_checked: bool,
    pub(crate) catch_up: CatchUp,
    /// Whether a PONG has overtaken messages from other shards. The next other operation then waits
    /// for them.
    pub(crate) had_early_pong: bool,
    /// Whether INFO has changed since the client received it. It follows the first PONG.
    pub(super) misses_info: bool,
    /// Whether the account has mappings or imports services.
    pub(super) is_translated: bool,
    /// Whether the message at the start of `input` has been delivered in some of its accounts.
    pub(crate) has_import_plan: bool,
    pub(crate) hint: MatchHint,
    pub(super) account: AccountId,
    pub(super) gate: LoginGate,
    /// Received data that has not been handled yet, for example an incomplete operation.
    pub(crate) input: HeldInput,
    /// Length in bytes that `input` must reach before it is parsed again.
    pub(crate) input_needed: usize,
    /// Place in the queue for a full lane. 0 if the connection has made progress since it waited.
    pub(crate) ticket: u64,
    /// Permissions to publish and subscribe. `None` allows everything.
    pub(super) rights: Option<Box<PublishChecker>>,
    pub(super) final_read: FinalRead,
    pub(crate) client: Client,
    /// Time until which this publisher is throttled for a subscriber on another shard, or
    /// [`Time::NEVER`] while another server holds it.
    pub(super) lagging_until: Time,

    /// Revision of the options that was last applied to this connection.
    pub(super) revision: u32,
    /// Number of bytes that the client may publish before it is throttled again.
    pub(super) throttle_credit_bytes: u32,
    /// Start of the last wait for a subscriber or for room in a lane.
    pub(super) stalled_at: Time,
    /// Time of the last attempt to write to a socket that was known to be full.
    pub(crate) last_write_attempt: Time,
    /// Number of the last search for connections with several matching subscriptions that has
    /// visited this one.
    pub(crate) duplicate_check: u64,
    pub(crate) subs: ConnSubs,
    pub(crate) stalls: u64,
    pub(crate) peer: Peer,
    /// User that the client has logged in as. `None` without a login.
    pub(super) user: Option<Arc<User>>,
    /// Account that counts this connection. `None` before the login, after the end, and for routes.
    pub(super) home: Option<Arc<Account>>,
    /// Nonce sent in INFO, which the client signs to log in with an nkey.
    pub(super) nonce: Option<Box<Nonce>>,
    pub(crate) start: Time,
    pub(crate) ping: PingTimer,
    /// Time of the connection's next timer, not counting the PING timer, or [`Time::NEVER`].
    pub(super) timer_at: Time,
}

// A connection fits into a block of 512 bytes, together with the header of the system's allocator.
const _: () = assert!(size_of::<Connection>() <= 504);

/// Returns the time between two PINGs for the connections of a port.
pub(super) fn ping_interval(cx: &Context, kind: PortKind) -> Duration {
    let interval = cx.config.timeouts_for(kind).ping_interval;
    match kind {
        PortKind::Route => interval.min(ROUTE_PING_INTERVAL_MAX),
        PortKind::Gateway => interval.min(GATEWAY_PING_INTERVAL_MAX),
        PortKind::Monitor
        | PortKind::Client
        | PortKind::WebSocket
        | PortKind::Mqtt
        | PortKind::Leaf => interval,
    }
}

impl Connection {
    /// Returns the text that the peer signs to log in with an nkey.
    pub(crate) fn nonce(&self) -> Option<&Nonce> {
        self.nonce.as_deref()
    }

    /// Returns whether the peer is a client or a device on the WebSocket port.
    pub(crate) fn is_web_client(&self) -> bool {
        let texts = self.client.texts.as_deref();
        self.peer.kind == PortKind::WebSocket || texts.is_some_and(|it| it.is_websocket_device)
    }

    pub(crate) fn new(cx: &Context, key: ConnKey, accepted: &NewConnection) -> Self {
        let NewConnection { ip, port, cid, .. } = *accepted;
        let (now, is_traced, kind) = (cx.now, cx.config.trace, accepted.kind);
        Connection {
            outbox: Outbox::default(),
            waiting_publishers: BTreeSet::new(),
            last_progress: now,
            traffic: Traffic::default(),
            last_activity: now,
            state: ConnectionState::Open,
            id: ConnRef::new(key, cid),
            ready: ReadyMark::default(),
            dirty: DirtyMark::default(),
            waits: Waits::default(),
            is_blocked: false,
            is_stuck: false,
            is_traced,
            is_watched: is_traced && kind.has_clients() || kind == PortKind::Mqtt,
            was_read: false,
            has_new_input: false,
            has_backlog: false,
            is_subject_checked: false,
            catch_up: CatchUp::Behind,
            had_early_pong: false,
            misses_info: accepted.misses_info,
            is_translated: cx
                .config
                .accounts
                .get(AccountId::DEFAULT)
                .is_some_and(|it| it.translates()),
            has_import_plan: false,
            hint: MatchHint::default(),
            account: AccountId::DEFAULT,
            gate: LoginGate::Open,
            input: HeldInput::default(),
            input_needed: 0,
            ticket: 0,
            rights: None,
            final_read: FinalRead::NotNeeded,
            client: Client::new(accepted.is_websocket_device),
            lagging_until: Time::ZERO,
            revision: 0,
            throttle_credit_bytes: 0,
            stalled_at: now,
            last_write_attempt: now,
            duplicate_check: 0,
            subs: ConnSubs::new(cid),
            stalls: 0,
            peer: Peer {
                ip,
                port,
                cid,
                kind,
                role: accepted.dial.map_or(Role::Accepted, |_| Role::Dialled),
                encryption: accepted.encryption,
            },
            user: None,
            home: None,
            nonce: accepted.nonce.map(Box::new),
            start: now,
            ping: PingTimer::new(now, ping_interval(cx, kind)),
            timer_at: Time::NEVER,
        }
    }

    #[inline]
    pub(crate) fn id(&self) -> ConnRef {
        self.id
    }

    #[inline]
    pub(crate) fn account(&self) -> AccountId {
        self.account
    }

    #[inline]
    pub(crate) fn state(&self) -> ConnectionState {
        self.state
    }

    #[inline]
    pub(crate) fn is_open(&self) -> bool {
        matches!(self.state, ConnectionState::Open)
    }

    /// Returns whether the client has logged in, or does not have to.
    #[inline]
    pub(crate) fn has_login(&self) -> bool {
        matches!(self.gate, LoginGate::Open)
    }

    #[inline]
    pub(crate) fn is_traced(&self) -> bool {
        self.is_traced
    }

    /// Returns whether a message to this client is logged or permits a reply.
    #[inline]
    pub(crate) fn is_watched(&self) -> bool {
        self.is_watched
    }

    /// Returns the rules for the login of this connection.
    pub(super) fn auth<'a>(&self, cx: &'a Context) -> &'a AuthRules {
        cx.config.auth_for(self.peer.kind)
    }

    /// Returns the time in which the socket must accept pending data.
    pub(crate) fn write_deadline(&self, cx: &Context) -> Duration {
        cx.config.timeouts_for(self.peer.kind).write_deadline
    }

    /// Returns the user name for logs and monitoring. Without a login, this is the name that the
    /// client sent.
    pub(crate) fn user_name(&self) -> &str {
        match &self.user {
            Some(user) if !user.name.is_empty() => &user.name,
            _ => self.client.user(),
        }
    }

    /// Returns the name of the configured user that the client has logged in as, or an empty
    /// string. A client cannot choose it.
    pub(crate) fn login_name(&self) -> &str {
        self.user.as_ref().map_or("", |user| &user.name)
    }

    /// Returns the end of a log line that identifies the client, for example
    /// ` - Name "billing", User "ann"`. Parts that the client does not have are left out.
    pub(super) fn identity(&self, with_user: bool) -> String {
        let name = self.client.texts.as_ref().map_or("", |texts| &texts.name);
        let user = if with_user { self.user_name() } else { "" };
        let (quoted_name, quoted_user) = (Quoted(name.as_bytes()), Quoted(user.as_bytes()));
        let own = match (name, user) {
            ("", "") => String::new(),
            (_, "") => format!(" - Name {quoted_name}"),
            ("", _) => format!(" - User {quoted_user}"),
            _ => format!(" - Name {quoted_name}, User {quoted_user}"),
        };
        own + &self.jwt_names()
    }

    /// Returns the end of a log line with the names in the JWTs of a tenant, such as ` - Tenant
    /// "SHOP/ann"`.
    #[cold]
    pub(crate) fn jwt_names(&self) -> String {
        let account = self
            .home()
            .and_then(|it| it.terms())
            .map(|it| &*it.label.name);
        match account.zip(self.terms().map(|it| &*it.origin.label.name)) {
            None | Some(("", "")) => String::new(),
            Some((account, user)) => format!(
                " - Tenant {}",
                Quoted(format!("{account:.64}/{user:.64}").as_bytes())
            ),
        }
    }

    /// Counts messages that the connection has sent to `subject`, which have `bytes` of headers and
    /// payload.
    #[inline]
    pub(crate) fn count_received(
        &mut self,
        cx: &mut Context,
        subject: &[u8],
        messages: u64,
        bytes: u64,
    ) {
        self.count_received_in(cx, Connection::account, subject, messages, bytes);
    }

    /// Like [`count_received`](Self::count_received), for a route, whose messages belong to any
    /// account. `account` is only called if the subject is sampled.
    #[inline(always)]
    pub(crate) fn count_received_in(
        &mut self,
        cx: &mut Context,
        account: impl FnOnce(&Self) -> AccountId,
        subject: &[u8],
        messages: u64,
        bytes: u64,
    ) {
        self.traffic.in_msgs += messages;
        self.traffic.in_bytes += bytes;
        self.last_activity = cx.now;
        cx.stats.in_msgs += messages;
        cx.stats.in_bytes += bytes;
        if cx.subjects.is_due(cx.stats.in_msgs) {
            match self.is_internal() {
                true => cx.subjects.skip(cx.stats.in_msgs),
                false => cx.pick_subject((account(self), subject), messages, bytes),
            }
        }
    }

    /// Records that the socket was read, even if it had no data.
    #[inline]
    pub(crate) fn record_read(&mut self, now: Time) {
        self.was_read = true;
        if matches!(self.final_read, FinalRead::Requested) {
            self.final_read = FinalRead::Done { since: now };
        }
    }
}
