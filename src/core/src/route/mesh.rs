//! Decides which routes the server opens and keeps.

use std::collections::HashSet;
use std::net::SocketAddr;
use std::time::Duration;

use super::address::{Address, ClientUrls, Dial, DialId, Task};
use super::dialler::{Attempt, Dialler, DownRoute, Failure, MeshConfig, Plan};
use super::gossip::{self, Repetition};
use super::members::{Link, Member, Members, Slot};
use super::pins::{Carried, Pin};
use super::roster::{Identity, MemberState, MemberStatus, Roster};
use crate::auth::Secret;
use crate::interest::ConnKey;
use crate::proto::route::{Dialect, RouteInfo};
use crate::time::Time;

/// Head start given to the server with the lower ID when two servers are about to dial each other.
const COURTESY_DELAY: Duration = Duration::from_millis(50);
/// Maximum length in bytes of the ID of a reported server.
const SERVER_ID_BYTES_MAX: usize = 256;
/// Maximum number of addresses per server that are advertised to clients.
const CLIENT_URLS_MAX: usize = 64;
/// Maximum length in bytes of a `host:port` address advertised to clients.
const CLIENT_URL_BYTES_MAX: usize = 253 + 6;
/// Beginnings of the errors with which nats-server refuses a pinned connection.
const PIN_REFUSALS: [&[u8]; 3] = [
    b"'No route for account",
    b"'Unable to lookup account",
    b"'Not possible to have a dedicated route",
];

/// Outcome of registering a peer connection as a cluster route.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Registration {
    /// The connection was accepted.
    Accepted {
        /// Whether it is the main connection. The peer has then joined.
        is_main: bool,
        /// Whether it is pinned to an account. Its lines then have no account.
        is_pinned: bool,
    },
    /// Another connection to the peer is in the way, but may be dead. The caller closes that one
    /// and registers again, or closes the new one.
    Duplicate {
        /// The existing connection.
        of: ConnKey,
        /// Whether the peer chooses which connection stays. The new one may then be closed only
        /// after the peer has sent more on the existing one.
        ///
        /// Two servers often dial each other at once. If each closed one connection, both could be
        /// lost. So the server with the lower ID keeps the first connection on which it receives
        /// INFO. This rule is specific to this implementation.
        peer_decides: bool,
    },
    /// The route was rejected, and the caller must close the connection.
    Refused(Rejection),
}

/// Reason for refusing a route.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Rejection {
    /// The server has connected to itself.
    Own,
    /// The two servers cannot have a connection in this slot.
    Slot(Slot),
    /// The route was removed from the configuration while it was connecting.
    Removed,
}

/// Identifies which server is described by an INFO received on an established route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InfoSubject {
    /// The INFO describes the peer that sent it.
    Peer {
        /// Whether the peer may now accept subscriptions that it has ignored.
        accepts_more: bool,
        /// Whether the peer has another cluster name than before.
        is_renamed: bool,
    },
    /// The INFO describes a server other than its sender.
    Other,
}

/// State of the cluster, as monitoring shows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Membership {
    /// The other servers: those with a route, the missing ones, and those that have just left.
    pub members: Vec<MemberStatus>,
    /// Configured URLs that lead to no member, except those of a server that has just left.
    pub down_routes: Vec<DownRoute>,
}

/// The local server's view of the cluster: its known peers and the routes to them.
#[derive(Debug)]
pub struct Mesh {
    own_id: String,
    /// Pool size that this server announces. 0 means that it takes part in no pools.
    own_pool_size: u32,
    members: Members,
    roster: Roster,
    dialler: Dialler,
    repetition: Repetition,
}

impl Mesh {
    /// Creates a mesh without routes for the server that `own` describes.
    pub fn new(own: &RouteInfo, seed: u64) -> Self {
        Mesh {
            own_id: own.server_id.clone(),
            own_pool_size: own.pool_size(),
            members: Members::default(),
            roster: Roster::new(own),
            dialler: Dialler::new(seed),
            repetition: Repetition::default(),
        }
    }

    fn refresh(&mut self) {
        self.dialler.refresh(&self.members, self.own_pool_size);
    }

    /// Applies a new configuration. Returns the connections to close because their servers were
    /// removed from it, with the URLs of these.
    ///
    /// A removed server is not dialled again. Its route stays open if it has opened the route
    /// itself or if a member has reported it, because it is then still part of the cluster.
    pub fn configure(&mut self, config: MeshConfig, now: Time) -> Vec<(ConnKey, Address)> {
        let mut removed = Vec::new();
        self.members.configure_pins(&config.pinned_accounts);
        for (id, url, is_reported) in self.dialler.configure(config, now) {
            self.members.mark_removed(&id);
            let links = self
                .members
                .find(&id)
                .map_or(&[][..], |member| member.links());
            if !is_reported && links.iter().any(|link| link.is_dialled) {
                removed.extend(links.iter().map(|link| (link.conn, url.clone())));
                self.members.mark_leaving(&id);
            }
        }
        self.refresh();
        removed
    }

    /// Prepares to open the routes to servers of other implementations again, because these read
    /// some fields only in the first INFO. Returns the connections that the caller must close.
    ///
    /// `own` is the new INFO of this server. `selects` gets the INFO of each such server.
    pub fn reopen(
        &mut self,
        own: &RouteInfo,
        selects: impl Fn(&RouteInfo) -> bool,
        now: Time,
    ) -> Vec<ConnKey> {
        self.own_pool_size = own.pool_size();
        let mut conns = Vec::new();
        for member in self.members.iter() {
            if !member.info().bilingual && !member.is_removed() && selects(member.info()) {
                // Not every server dials again after it has lost a route.
                self.dialler.add_report(None, member.info(), now);
                conns.extend(member.links().iter().map(|link| link.conn));
            }
        }
        self.refresh();
        conns
    }

    /// Returns the next name to resolve or address to dial, or `None` if none is due.
    pub fn next_task(&mut self, now: Time) -> Option<Task> {
        let task = self.dialler.start(&self.members, self.own_pool_size, now)?;
        self.refresh();
        Some(task)
    }

    /// Returns the next repeated report with the connections to send it on, if one is due.
    pub fn next_report(&mut self, now: Time) -> Option<(RouteInfo, Vec<ConnKey>)> {
        self.repetition.poll(&self.members, now)
    }

    /// Returns when to call [`next_task`](Self::next_task) and [`next_report`](Self::next_report)
    /// again.
    pub fn next_deadline(&self) -> Option<Time> {
        let times = [self.dialler.next_deadline(), self.repetition.due()];
        times.into_iter().flatten().min()
    }

    /// Records the addresses of a name, or why it has none. Returns the failure if its URL is down.
    pub fn resolved(
        &mut self,
        id: DialId,
        result: Result<&[SocketAddr], &str>,
        now: Time,
    ) -> Option<Failure> {
        let failure = self.dialler.resolved(id, result, now);
        self.refresh();
        failure
    }

    /// Returns the slot that an outbound connection is meant for, and the credentials of its URL.
    pub fn purpose(&self, id: DialId) -> (Slot, Option<(String, Secret)>) {
        let attempt = self.dialler.attempt(id);
        attempt.map_or((Slot::FIRST, None), |a| {
            (a.slot.clone(), a.credentials.clone())
        })
    }

    /// Returns the address of an outbound connection that is not registered yet.
    pub fn dialled_address(&self, id: DialId) -> Option<SocketAddr> {
        self.dialler.attempt(id).map(|attempt| attempt.address)
    }

    /// Returns the way of an outbound connection that is not registered yet.
    pub(crate) fn attempt(&self, id: DialId) -> Option<Attempt> {
        self.dialler.attempt(id).cloned()
    }

    /// Returns a further dial on the way of `attempt`, and the credentials of its URL. The mesh
    /// does not follow that dial.
    pub(crate) fn repeat(&self, attempt: &Attempt, id: DialId) -> (Dial, Option<(String, Secret)>) {
        self.dialler.repeat(attempt, id)
    }

    /// Returns the configured URLs behind which there may be a server without a route.
    pub(crate) fn incomplete_routes(&self) -> impl Iterator<Item = &Address> {
        self.dialler.incomplete_routes()
    }

    /// Records that an outbound connection failed or closed before it was registered. Returns the
    /// failure if its URL is down.
    pub fn dial_failed(&mut self, id: DialId, error: &str, now: Time) -> Option<Failure> {
        let failure = self.dialler.failed(id, error, now);
        self.refresh();
        failure
    }

    /// Returns what the mesh will do now that the connection to `address` has closed, or `None` if
    /// it has no more use for the address.
    pub fn plan(&self, address: SocketAddr) -> Option<Plan> {
        self.dialler.plan(address)
    }

    /// Accepts or rejects a connection as a route once the peer's INFO has arrived. `dial` is
    /// `Some` for outbound connections.
    pub fn register(
        &mut self,
        conn: ConnKey,
        dial: Option<DialId>,
        info: &RouteInfo,
        now: Time,
    ) -> Registration {
        let is_own = info.server_id == self.own_id;
        if let Some(dial) = dial {
            self.dialler
                .reached(dial, (!is_own).then_some(&info.server_id));
        }
        let link = if is_own {
            Err(Rejection::Own)
        } else {
            self.link(conn, dial, info, now)
        };
        let registration = match link {
            Ok(link) => self.add(link, info),
            Err(rejection) => Registration::Refused(rejection),
        };
        self.refresh();
        if let Registration::Accepted { .. } = registration {
            self.dialler.connected(dial, &info.server_id, now);
            self.repetition.schedule(self.len(), now);
            self.refresh();
        }
        registration
    }

    fn add(&mut self, link: Link, info: &RouteInfo) -> Registration {
        let (is_main, is_pinned) = (link.is_main(), matches!(link.slot, Slot::Account(_)));
        match self.members.add(link, info) {
            Ok(()) => {
                if is_main {
                    self.roster.remove(&Identity::of(info));
                }
                Registration::Accepted { is_main, is_pinned }
            }
            Err(of) => {
                let peer_decides = info.bilingual && info.server_id < self.own_id;
                Registration::Duplicate { of, peer_decides }
            }
        }
    }

    /// Determines the place of a new connection. The side that has dialled chooses it.
    fn link(
        &self,
        conn: ConnKey,
        dial: Option<DialId>,
        info: &RouteInfo,
        now: Time,
    ) -> Result<Link, Rejection> {
        let slot = match (dial, &info.route_account) {
            (Some(id), _) => {
                let attempt = self.dialler.attempt(id).filter(|a| !a.is_cancelled);
                attempt.ok_or(Rejection::Removed)?.slot.clone()
            }
            (None, Some(account)) if !account.is_empty() => Slot::Account(account.clone()),
            (None, _) => Slot::Index(u32::try_from(info.route_pool_idx).unwrap_or(u32::MAX)),
        };
        let has_pool = self.own_pool_size > 0
            && info.pool_size() > 0
            && !info.bilingual
            && info.dialect() == Dialect::Two;
        let slot = match slot {
            Slot::Index(_) if !has_pool => Slot::FIRST,
            Slot::Index(index) if index < info.pool_size().max(self.own_pool_size) => slot,
            Slot::Account(ref name) if has_pool && is_word(name) => slot,
            _ => return Err(Rejection::Slot(slot)),
        };
        Ok(Link {
            conn,
            slot,
            pool_size: if has_pool { info.pool_size() } else { 0 },
            is_dialled: dial.is_some(),
            since: now,
        })
    }

    /// Returns the reports about the peer of the new connection `conn`, each with the connections
    /// to send it on.
    pub fn reports(&self, conn: ConnKey) -> Vec<(RouteInfo, Vec<ConnKey>)> {
        let found = self.members.of(conn);
        found.map_or_else(Vec::new, |(member, link)| {
            gossip::introduce(&self.members, member, link)
        })
    }

    /// Records that a connection has closed because of `error`. Returns whether it was registered.
    pub fn closed(&mut self, conn: ConnKey, error: &str, now: Time) -> bool {
        self.record_departure(conn, error, now);
        let Some((link, id)) = self.members.remove(conn) else {
            return false;
        };
        self.refresh();
        self.dialler.closed(&link, &id, error, now);
        self.repetition.schedule(self.len(), now);
        self.refresh();
        true
    }

    /// Puts the member on `conn` on the roster if that is its main connection, unless the server
    /// has already joined again after a restart.
    fn record_departure(&mut self, conn: ConnKey, error: &str, now: Time) {
        let Some((member, link)) = self.members.of(conn).filter(|(_, link)| link.is_main()) else {
            return;
        };
        let identity = Identity::of(member.info());
        let is_successor = |other: &Member| {
            other.main().is_some_and(|main| main.since > link.since)
                && self.roster.is_same(&identity, &Identity::of(other.info()))
        };
        if self.members.iter().any(is_successor) {
            return;
        }
        let urls = self.dialler.configured_urls(&member.info().server_id);
        self.roster.add(MemberStatus {
            identity,
            state: match member.is_leaving() {
                true => MemberState::Left,
                false => MemberState::Lost,
            },
            since: Some(now),
            last_error: Some(error.to_owned()),
            urls: urls.cloned().collect(),
        });
    }

    /// Records that a server is in lame duck mode, before or after its route ends. nats-server does
    /// not say so in an INFO if it has no clients.
    pub fn mark_leaving(&mut self, server_id: &str) {
        self.members.mark_leaving(server_id);
        self.roster.mark_left(server_id);
    }

    /// Forgets the servers without a route, and returns the names of the lost ones. A server is
    /// missing again as soon as a member reports it.
    pub fn forget_missing(&mut self) -> Vec<String> {
        self.dialler.forget_reports();
        self.roster.forget_lost()
    }

    /// Records that the peer has sent `-ERR` with the given text on `conn`.
    pub fn handle_error(&mut self, conn: ConnKey, text: &[u8]) {
        if let Carried::Pinned(account) = self.carried(conn)
            && PIN_REFUSALS.iter().any(|start| text.starts_with(start))
        {
            self.unpin(conn, &account);
        }
    }

    /// Records that a reload of the peer on `conn` has pinned `account`. Returns `false` if nothing
    /// changes for this server.
    pub fn pin(&mut self, conn: ConnKey, account: &str) -> bool {
        let is_changed = is_word(account) && self.members.set_pin(conn, account, Pin::Requested);
        self.refresh();
        is_changed
    }

    /// Records that the peer on `conn` does not pin `account`.
    pub fn unpin(&mut self, conn: ConnKey, account: &str) {
        self.members.set_pin(conn, account, Pin::Refused);
        self.refresh();
    }

    /// Returns the accounts whose interest this server announces on `conn`.
    pub fn carried(&self, conn: ConnKey) -> Carried {
        self.members.carried(conn)
    }

    /// Handles an INFO in which the peer on route `from` reports another cluster member.
    pub fn handle_report(&mut self, from: ConnKey, info: &RouteInfo, now: Time) {
        let id = &info.server_id;
        let is_removed = self
            .members
            .find(id)
            .is_some_and(|member| member.is_removed());
        if *id == self.own_id || !(1..=SERVER_ID_BYTES_MAX).contains(&id.len()) || is_removed {
            return;
        }
        // Two servers often hear of each other at once. Only one of them needs to dial.
        let is_second = info.bilingual && self.own_id > *id;
        let due = if is_second { now + COURTESY_DELAY } else { now };
        let account = info.route_account.as_deref().filter(|name| is_word(name));
        if let Some(account) = account {
            self.members.report_pin(id, account);
        }
        if self.dialler.add_report(Some(from), info, due) || account.is_some() {
            self.refresh();
        }
    }

    /// Handles an INFO received on an established route. If it describes the peer itself, the
    /// peer's stored details are updated.
    pub fn update(&mut self, conn: ConnKey, info: &RouteInfo) -> InfoSubject {
        let member = self.members.of(conn).map(|(member, _)| member);
        let Some(member) = member.filter(|member| member.info().server_id == info.server_id) else {
            return InfoSubject::Other;
        };
        // gnatsd 1.4 also sends an INFO for clients, which lists the addresses of all servers.
        let is_for_routes = info.client_id.is_none();
        let has_new_export = is_for_routes && member.info().export != info.export;
        let subject = InfoSubject::Peer {
            accepts_more: has_new_export,
            is_renamed: is_for_routes && member.info().cluster != info.cluster,
        };
        if is_for_routes {
            self.members.update(info);
        }
        subject
    }

    /// Returns the INFO of the peer on route `conn`.
    pub fn info(&self, conn: ConnKey) -> Option<&RouteInfo> {
        self.members.of(conn).map(|(member, _)| member.info())
    }

    /// Returns all connections to the peer on route `conn`.
    pub fn connections(&self, conn: ConnKey) -> Vec<ConnKey> {
        let links = self.members.of(conn).map(|(member, _)| member.links());
        links
            .unwrap_or_default()
            .iter()
            .map(|link| link.conn)
            .collect()
    }

    /// Returns the main connections of other members that have the server name in `info`. They may
    /// lead to the same server before its restart.
    pub fn namesakes(&self, info: &RouteInfo) -> Vec<ConnKey> {
        let same = self.members.joined().filter(|(_, member)| {
            let other = member.info();
            other.server_name == info.server_name && other.server_id != info.server_id
        });
        let has_name = !info.server_name.is_empty();
        same.filter(|_| has_name).map(|(conn, _)| conn).collect()
    }

    /// Returns whether the peer on route `conn` is listed in the configuration.
    pub fn is_configured(&self, conn: ConnKey) -> bool {
        let urls = |info: &RouteInfo| self.dialler.configured_urls(&info.server_id).count();
        self.info(conn).map_or(0, urls) > 0
    }

    /// Returns the configured URLs that lead to no member.
    pub fn down_routes(&self) -> Vec<DownRoute> {
        self.dialler.down_routes()
    }

    /// Returns the state of the cluster. `is_silent` tells whether the peer on a connection has
    /// stopped answering.
    ///
    /// # Cost
    /// Linear in the number of servers for each missing one.
    pub fn membership(&self, is_silent: impl Fn(ConnKey) -> bool, now: Time) -> Membership {
        let joined = self.members.joined().map(|(conn, member)| MemberStatus {
            identity: Identity::of(member.info()),
            state: match (member.is_leaving(), is_silent(conn)) {
                (true, _) => MemberState::Leaving,
                (false, true) => MemberState::Silent,
                (false, false) => MemberState::Up,
            },
            since: member.main().map(|link| link.since),
            last_error: None,
            urls: Vec::new(),
        });
        let mut members: Vec<_> = joined.chain(self.roster.iter(now).cloned()).collect();
        for (server, error) in self.dialler.unreachable(now) {
            let is_listed = |member: &MemberStatus| self.roster.is_same(&member.identity, server);
            if !members.iter().any(is_listed) {
                members.push(MemberStatus {
                    identity: server.clone(),
                    state: MemberState::Unreachable,
                    since: None,
                    last_error: Some(error.clone()),
                    urls: Vec::new(),
                });
            }
        }
        let left = members.iter().filter(|m| m.state == MemberState::Left);
        let expected: HashSet<&Address> = left.flat_map(|member| &member.urls).collect();
        let mut down_routes = self.down_routes();
        down_routes.retain(|route| !expected.contains(&route.address));
        for member in members.iter_mut().filter(|member| !member.urls.is_empty()) {
            if let Some(route) = down_routes
                .iter()
                .find(|r| member.urls.contains(&r.address))
            {
                member.last_error.clone_from(&route.last_error);
            }
        }
        Membership {
            members,
            down_routes,
        }
    }

    /// Returns the client-facing addresses of all peers that are not in lame duck mode.
    pub fn client_urls(&self) -> ClientUrls {
        ClientUrls {
            tcp: self.urls(|info| &info.connect_urls),
            websocket: self.urls(|info| &info.ws_connect_urls),
            leaf: self.urls(|info| &info.leafnode_urls),
        }
    }

    /// Returns the sorted addresses in one field of the INFO of those peers.
    fn urls(&self, field: fn(&RouteInfo) -> &Vec<String>) -> Vec<String> {
        let infos = self.members.joined().map(|(_, member)| member.info());
        let mut urls: Vec<String> = infos
            .filter(|info| !info.ldm)
            .flat_map(|info| field(info).iter().take(CLIENT_URLS_MAX))
            .filter(|url| url.len() <= CLIENT_URL_BYTES_MAX)
            .cloned()
            .collect();
        urls.sort();
        urls.dedup();
        urls
    }

    /// Returns the number of servers that have joined.
    pub fn len(&self) -> usize {
        self.members.joined().count()
    }

    /// Returns whether there is no registered connection.
    pub fn is_empty(&self) -> bool {
        self.members.iter().next().is_none()
    }
}

/// Returns whether `name` can be the name of an account in a protocol line.
fn is_word(name: &str) -> bool {
    !name.is_empty() && !name.bytes().any(|byte| byte.is_ascii_whitespace())
}
