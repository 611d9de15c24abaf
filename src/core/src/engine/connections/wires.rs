//! What a delivery must know about the connections to other servers.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use super::slow_subjects::SlowSubjects;
use super::{Connection, Connections, Output};
use crate::accounts::{AccountId, Accounts};
use crate::engine::refs::{ConnRef, Origin};
use crate::gateway::{NewInterest, WRAPPING_TIME, WrappedReplies};
use crate::interest::ConnKey;
use crate::permissions::Permissions;
use crate::proto::route::write::{self, LineStart};
use crate::proto::route::{Dialect, RouteInfo};
use crate::proto::trace::PROTO_WITH_TRACES;
use crate::time::Time;

/// What a held leaf connection waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Receiver {
    /// A route or another leaf connection.
    Server(ConnRef),
    /// A stream of this server. Its link is on another shard, which says when the wait ends.
    Stream,
}

/// What the other server is to this one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Side {
    /// A member of the same cluster.
    Route,
    /// A leaf node that this server has accepted.
    Leaf,
    /// A hub that this server has dialled.
    Hub,
    /// A server of another cluster that this server has dialled, and sends messages to.
    Outbound,
    /// A server of another cluster that has dialled, and sends messages here.
    Inbound,
}

impl Side {
    /// Returns whether the connection joins one account, and not all of them.
    #[inline(always)]
    pub(crate) fn is_leaf(self) -> bool {
        matches!(self, Side::Leaf | Side::Hub)
    }
}

/// PINGs in the backlog for a nats-server, whose PONGs serve as receipts.
#[derive(Debug, Default)]
pub(crate) struct Marks {
    /// Position of the last one in the output.
    pub(crate) last: u64,
    /// Number of unanswered ones before the PING that measures the round-trip time.
    pub(crate) ahead: u64,
    /// Number of those after that PING.
    pub(crate) behind: u64,
}

/// The news for a route that a subject is slow.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Notice {
    pub(crate) route: ConnRef,
    /// The line without its last word.
    pub(crate) start: Vec<u8>,
}

/// The form in which another server takes messages. It gets each of them once for all of its
/// subscriptions.
#[derive(Debug)]
pub(crate) struct Wire {
    pub(crate) side: Side,
    /// Whether both servers support message headers.
    pub(crate) has_headers: bool,
    /// Largest body that the server takes, in bytes.
    pub(crate) body_bytes_max: usize,
    /// Dialect of a route. A leaf connection resembles the second one.
    pub(crate) dialect: Dialect,
    /// Whether the lines name no account.
    pub(crate) is_pinned: bool,
    /// Whether the server understands `VIA`.
    pub(crate) has_via: bool,
    /// Whether a route understands the mark of an imported message.
    pub(crate) has_imports: bool,
    /// Whether a route understands `LMSG`.
    pub(crate) has_origins: bool,
    /// Whether the server makes traces of messages.
    pub(crate) has_traces: bool,
    /// Name of the server, or empty.
    pub(crate) name: Box<str>,
    /// Cluster at the other end of a leaf or gateway connection, or empty.
    pub(crate) origin: Rc<[u8]>,
    /// Subscribe permissions with the subjects that may leave on a leaf connection.
    pub(crate) outbound: Option<Arc<Permissions>>,
    /// The deny lists that are configured for a leaf connection, if it has any. Unlike `outbound`,
    /// they also apply to the subjects of stored messages.
    pub(crate) denials: Option<Box<Permissions>>,
    /// Number of the last message for which the connection was chosen.
    pub(crate) chosen_for: Cell<u64>,
    /// Earliest time of the next log line about dropped messages.
    pub(crate) next_warning: Time,
    /// Whether the connection has dropped messages for lack of room.
    pub(crate) was_full: bool,
    /// Whether publishers may wait because the server lags, and must learn when it is stuck.
    pub(crate) holds_publishers: bool,
    /// Bytes of each publisher since the server began to lag.
    pub(crate) lagging_bytes: BTreeMap<Origin, usize>,
    /// Time at which the log says that publishers wait. `None` if none do.
    pub(crate) hold_warning: Option<Time>,
    /// Start and bytes of the input for which the server has got no receipt.
    pub(crate) unconfirmed: Option<(Time, usize)>,
    /// Receiver for which this leaf connection was last held.
    pub(crate) held_for: Option<Receiver>,
    /// Time from which this leaf connection is not held, until its input has reached a position.
    pub(crate) due_input: (Time, u64),
    /// Bytes in the socket that were unacknowledged after the last probe.
    pub(crate) unacknowledged_bytes: usize,
    pub(crate) marks: Marks,
    /// The subjects for which the other end of a route has a slow stream or leaf connection.
    pub(crate) slow_subjects: SlowSubjects,
    /// What routes have been told about this leaf connection since it lags.
    pub(crate) notices: Vec<Notice>,
    /// Time at which these are repeated.
    pub(crate) notices_due: Time,
    /// Bytes from routes since the last look at their subjects.
    pub(crate) routed_bytes: usize,
    /// Whether a message needs only its line of dialect two: no reply permit, no deny list, and no
    /// slow or wrapped subject.
    pub(crate) is_plain: bool,
    /// Largest body that was sent in bytes, or 0 if none was larger than a line may be.
    pub(crate) largest_body: Cell<usize>,
    /// Number of PINGs that a route or a leaf connection has been sent.
    pub(crate) pings: u64,
    /// Number of these that it has answered.
    pub(crate) pongs: u64,
    /// Number of the last PING that a hub has not answered in the time of its fence.
    pub(crate) overdue_ping: u64,
    /// Reply subjects that the other cluster, or the gateways of a hub, have wrapped.
    pub(crate) wrapped: WrappedReplies,
}

impl Wire {
    /// Returns the wire of the member that has sent `info`.
    pub(crate) fn of_route(info: &RouteInfo, is_pinned: bool, has_headers: bool) -> Self {
        Wire {
            dialect: info.dialect(),
            is_plain: info.dialect() == Dialect::Two,
            is_pinned,
            has_via: info.via,
            has_imports: info.imports,
            has_origins: info.lnoc || info.ln,
            has_traces: info.proto >= PROTO_WITH_TRACES,
            name: info.server_name.as_str().into(),
            ..Wire::new(Side::Route, has_headers)
        }
    }

    /// Brings `is_plain` up to date after a change of the slow or the wrapped subjects.
    pub(crate) fn choose_path(&mut self) {
        self.is_plain = self.dialect == Dialect::Two
            && self.denials.is_none()
            && self.slow_subjects.count() == 0
            && self.wrapped.next_end().is_none();
    }

    /// Returns a wire for one account, without limits or extensions.
    pub(crate) fn new(side: Side, has_headers: bool) -> Self {
        Wire {
            side,
            has_headers,
            body_bytes_max: usize::MAX,
            dialect: Dialect::Two,
            is_pinned: true,
            has_via: false,
            has_imports: false,
            has_origins: false,
            has_traces: false,
            name: Box::default(),
            origin: Rc::default(),
            outbound: None,
            denials: None,
            chosen_for: Cell::new(0),
            next_warning: Time::ZERO,
            was_full: false,
            holds_publishers: false,
            lagging_bytes: BTreeMap::new(),
            hold_warning: None,
            unconfirmed: None,
            pings: 0,
            pongs: 0,
            overdue_ping: 0,
            held_for: None,
            due_input: (Time::ZERO, 0),
            unacknowledged_bytes: 0,
            marks: Marks::default(),
            slow_subjects: SlowSubjects::default(),
            notices: Vec::new(),
            notices_due: Time::ZERO,
            routed_bytes: 0,
            is_plain: true,
            largest_body: Cell::new(0),
            wrapped: WrappedReplies::default(),
        }
    }
}

/// Name of an account, and the start of the lines of its messages on a route.
#[derive(Debug)]
struct AccountStart {
    name: Arc<str>,
    /// `None` if the name is too long for a [`LineStart`].
    start: Option<LineStart>,
    /// Time until which the other clusters may lack some interest in the account.
    wraps_until: Time,
}

/// Wires of a shard. A connection has one from the end of its handshake until it is released.
#[derive(Debug, Default)]
pub(crate) struct Wires {
    by_key: Vec<Option<Wire>>,
    /// Number of wires that are no routes.
    remotes: usize,
    /// The inbound gateways from other gnatsd, which hold the publishers of slow subjects.
    holding_gateways: Vec<ConnKey>,
    /// What this server puts in front of a reply subject that it wraps.
    pub(crate) wrapping: Vec<u8>,
    new_interest: NewInterest,
    /// Entries by account id. That of a removed account stays, because its subscriptions end later.
    accounts: Vec<Option<AccountStart>>,
    system: Option<AccountId>,
    /// The route that has brought the last late message, whose origin does not name it.
    pub(crate) late_route: Option<ConnKey>,
    /// Number of the roll call after which all shards know the latest tally.
    pub(crate) tally_roll_call: u64,
    /// Numbers of the PINGs of servers that wait for such a roll call.
    pub(crate) owed_pongs: BTreeMap<(u64, ConnRef), usize>,
}

impl Wires {
    #[inline]
    pub(crate) fn get(&self, key: ConnKey) -> Option<&Wire> {
        self.by_key.get(key.0 as usize)?.as_ref()
    }

    pub(crate) fn get_mut(&mut self, key: ConnKey) -> Option<&mut Wire> {
        self.by_key.get_mut(key.0 as usize)?.as_mut()
    }

    pub(crate) fn insert(&mut self, key: ConnKey, wire: Wire) {
        let at = key.0 as usize;
        self.by_key
            .resize_with(self.by_key.len().max(at + 1), || None);
        self.remotes += usize::from(wire.side != Side::Route);
        self.holding_gateways
            .extend((wire.side == Side::Inbound && wire.has_via).then_some(key));
        self.by_key[at] = Some(wire);
    }

    /// # Cost
    /// Linear in the number of inbound gateways.
    #[inline]
    pub(super) fn remove(&mut self, key: ConnKey) {
        if let Some(wire) = self.by_key.get_mut(key.0 as usize).and_then(Option::take) {
            self.remotes -= usize::from(wire.side != Side::Route);
            self.holding_gateways.retain(|&other| other != key);
        }
    }

    /// Returns whether there are leaf or gateway connections. Otherwise the message of a server is
    /// only for clients.
    #[inline]
    pub(crate) fn has_remotes(&self) -> bool {
        self.remotes > 0
    }

    /// Returns the hubs that have no overdue PING.
    ///
    /// # Cost
    /// Linear in the number of connections of this shard.
    pub(crate) fn punctual_hubs(&self) -> impl Iterator<Item = ConnKey> {
        let is_punctual = |it: &Wire| it.side == Side::Hub && it.overdue_ping <= it.pongs;
        let wires = (0..).map(ConnKey).zip(&self.by_key);
        wires.filter_map(move |(key, it)| it.as_ref().is_some_and(is_punctual).then_some(key))
    }

    pub(crate) fn holding_gateways(&self) -> &[ConnKey] {
        &self.holding_gateways
    }

    /// Notes that an account has gained interest, which the other clusters will learn late.
    pub(crate) fn start_wrapping(&mut self, id: AccountId, pattern: &[u8], now: Time) {
        self.new_interest.add(id, pattern, now);
        if let Some(Some(account)) = self.accounts.get_mut(id.index()) {
            account.wraps_until = now + WRAPPING_TIME;
        }
    }

    /// Returns whether a reply subject must be wrapped for other clusters.
    pub(crate) fn wraps(&self, id: AccountId, reply: &[u8], now: Time) -> bool {
        self.new_interest.may_match(id, reply, now)
    }

    /// Returns whether any reply subject of an account may need a [wrapping](Self::wraps).
    #[inline]
    pub(crate) fn may_wrap(&self, id: AccountId, now: Time) -> bool {
        let account = self.accounts.get(id.index()).and_then(Option::as_ref);
        account.is_some_and(|it| now < it.wraps_until)
    }

    /// Adds the names of new accounts.
    ///
    /// # Cost
    /// Linear in the number of `changed` accounts.
    pub(crate) fn update_accounts(&mut self, accounts: &Accounts, changed: &[AccountId]) {
        self.system = accounts.system().map(|account| account.id());
        for account in changed.iter().filter_map(|&id| accounts.get(id)) {
            let at = account.id().index();
            self.accounts
                .resize_with(self.accounts.len().max(at + 1), || None);
            let old = self.accounts[at].take();
            self.accounts[at] = Some(AccountStart {
                wraps_until: old.map_or(Time::ZERO, |it| it.wraps_until),
                name: Arc::clone(account.name()),
                start: LineStart::new(account.name().as_bytes()),
            });
        }
    }

    /// Returns the name of an account that the server has or has had.
    pub(crate) fn account_name(&self, id: AccountId) -> &[u8] {
        let entry = self.accounts.get(id.index()).and_then(Option::as_ref);
        entry.map_or(&[], |entry| entry.name.as_bytes())
    }

    /// Returns whether the counters leave out the messages of an account on `wire`. Those of routes
    /// and gateways show only the traffic of clients.
    #[inline(always)]
    pub(crate) fn is_uncounted(&self, wire: &Wire, id: AccountId) -> bool {
        id != AccountId::DEFAULT && self.system == Some(id) && !wire.side.is_leaf()
    }

    /// Returns what precedes the subject in a message of the account `id`. It may be in `buffer`.
    /// Returns `None` if it does not fit there.
    #[inline(always)]
    pub(crate) fn message_start<'a>(
        &self,
        wire: &Wire,
        id: AccountId,
        has_headers: bool,
        buffer: &'a mut Option<LineStart>,
    ) -> Option<&'a [u8]> {
        if wire.is_pinned {
            Some(match wire.side {
                Side::Leaf | Side::Hub if !has_headers => b"LMSG ",
                _ => write::message_verb(has_headers),
            })
        } else if id == AccountId::DEFAULT {
            Some(write::message_start(has_headers))
        } else {
            let start = self.accounts.get(id.index())?.as_ref()?.start?;
            Some(buffer.insert(start).text(has_headers))
        }
    }

    /// Like [`message_start`](Self::message_start), but also returns `None` unless the subject and
    /// the tail are the rest of the message, and the message is counted.
    #[inline(always)]
    pub(crate) fn verbatim_start<'a>(
        &self,
        wire: &Wire,
        id: AccountId,
        has_headers: bool,
        buffer: &'a mut Option<LineStart>,
    ) -> Option<&'a [u8]> {
        let is_verbatim = wire.is_plain && (wire.has_headers || !has_headers);
        match is_verbatim && !self.is_uncounted(wire, id) {
            true => self.message_start(wire, id, has_headers, buffer),
            false => None,
        }
    }
}

impl Connections {
    #[inline]
    pub(crate) fn wires(&self) -> &Wires {
        &self.wires
    }

    pub(crate) fn wires_mut(&mut self) -> &mut Wires {
        &mut self.wires
    }

    /// Like [`with_output`](Self::with_output), and also returns the wires.
    #[inline]
    pub(crate) fn with_wires(&mut self, key: ConnKey) -> (&mut Connection, &mut Output, &Wires) {
        (self.table.at(key), &mut self.output, &self.wires)
    }
}
