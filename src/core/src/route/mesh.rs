//! Decides which routes the server opens and keeps.

use std::time::Duration;

use super::target::{Address, Dial, DialId, REPORTED_ATTEMPTS_MAX, RouteUrl, State, Target};
use crate::auth::Secret;
use crate::interest::ConnKey;
use crate::proto::route::RouteInfo;
use crate::rng::Rng;
use crate::time::Time;

/// Maximum number of concurrent outbound connection attempts.
const DIALS_MAX: usize = 8;
/// Maximum number of connections to the same peer allowed while that peer decides which one to
/// keep.
const SAME_SERVER_MAX: usize = 4;
/// Head start given to the server with the lower ID when two servers are about to dial each other.
const COURTESY_DELAY: Duration = Duration::from_millis(20);
/// Minimum time a route must stay open to count as a successful connection.
///
/// This keeps the reconnect backoff growing when a peer accepts a route and closes it right away,
/// for example because of a wrong password.
const STABLE_AGE: Duration = Duration::from_secs(1);
/// Maximum number of discovered (not configured) peers tracked at a time.
const REPORTED_MAX: usize = 1000;
/// Maximum number of addresses per server that are advertised to clients.
const CLIENT_URLS_MAX: usize = 64;
/// Maximum length in bytes of a `host:port` address advertised to clients.
const CLIENT_URL_BYTES_MAX: usize = 253 + 6;

/// Settings for connecting to cluster peers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MeshConfig {
    /// Peer URLs listed in the configuration.
    pub routes: Vec<RouteUrl>,
    /// Whether the reconnect delay for configured peers is capped at 30 seconds instead of 1
    /// second.
    pub has_backoff: bool,
    /// Number of times to retry a failed connection to a discovered peer.
    ///
    /// If 0, previously connected peers are retried for an hour and others for three minutes.
    pub retries: u32,
}

/// Connection to a cluster peer whose INFO has been received.
#[derive(Clone, Debug)]
struct Route {
    conn: ConnKey,
    info: RouteInfo,
    /// Whether the local server initiated the connection.
    is_dialled: bool,
    since: Time,
}

/// Outcome of registering a peer connection as a cluster route.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Registration {
    /// The connection was accepted as a route to the peer.
    Accepted {
        /// Existing route to the same peer, which the caller should probe with a PING. If it is
        /// still alive, the peer will close one of the two routes.
        beside: Option<ConnKey>,
    },
    /// The route was rejected, and the caller must close the connection.
    Refused(Rejection),
}

/// Reason for refusing a route.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Rejection {
    /// The server has connected to itself.
    Own,
    /// A route to this peer already exists. The caller should probe it with a PING in case it is
    /// dead.
    Duplicate {
        /// The existing route, which stays open.
        of: ConnKey,
    },
    /// The peer opened a per-account route, an unsupported nats-server 2.x feature.
    OneAccount,
    /// The route was removed from the configuration while it was connecting.
    Removed,
}

/// What the [`Mesh`] will do after an outbound connection closes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Plan {
    /// Reconnect to the peer.
    Connect,
    /// Do not reconnect, because the address belongs to the local server.
    IgnoreOwn,
    /// Do not reconnect, because another route to the peer is already open.
    UseOtherRoute {
        /// The peer's server ID.
        id: String,
    },
}

/// Identifies which server is described by an INFO received on an established route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InfoSubject {
    /// The INFO describes the peer that sent it.
    Peer {
        /// Whether the peer may now accept subscriptions that it previously ignored.
        accepts_more: bool,
    },
    /// The INFO describes a server other than its sender.
    Other,
}

/// The local server's view of the cluster: its known peers and the routes to them.
#[derive(Debug)]
pub struct Mesh {
    own_id: String,
    config: MeshConfig,
    rng: Rng,
    targets: Vec<Target>,
    routes: Vec<Route>,
    last_dial: u64,
}

impl Mesh {
    /// Creates a mesh with no open routes and schedules an immediate connection to each configured
    /// peer.
    pub fn new(own_id: &str, config: MeshConfig, seed: u64, now: Time) -> Self {
        let mut mesh = Mesh {
            own_id: own_id.to_owned(),
            config: MeshConfig::default(),
            rng: Rng::new(seed),
            targets: Vec::new(),
            routes: Vec::new(),
            last_dial: 0,
        };
        mesh.configure(config, now);
        mesh
    }

    /// Applies a new configuration and returns the routes to close because their peers were removed
    /// from it.
    ///
    /// Inbound routes and routes to peers advertised by another server stay open, since they would
    /// be re-established immediately.
    pub fn configure(&mut self, config: MeshConfig, now: Time) -> Vec<(ConnKey, Address)> {
        let mut removed = Vec::new();
        let old_targets = std::mem::take(&mut self.targets);
        for mut target in old_targets {
            let mut urls = config.routes.iter();
            let url = urls.find(|url| url.address == target.url.address);
            let was_configured = std::mem::replace(&mut target.is_configured, url.is_some());
            if let Some(url) = url {
                let is_changed = !was_configured || target.url != *url;
                target.url.credentials.clone_from(&url.credentials);
                if is_changed && matches!(target.state, State::Waiting(_)) {
                    (target.state, target.failures) = (State::Waiting(now), 0);
                }
            } else if was_configured && target.reporters.is_empty() {
                if let State::Connected(conn) = target.state
                    && self.is_dialled(conn)
                {
                    removed.push((conn, target.url.address));
                }
                // An attempt to connect that is in progress is refused when it succeeds.
                continue;
            }
            self.targets.push(target);
        }
        for url in &config.routes {
            let is_known = |target: &Target| target.url.address == url.address;
            if !self.targets.iter().any(is_known) {
                self.targets.push(Target {
                    url: url.clone(),
                    is_configured: true,
                    server_id: None,
                    reporters: Vec::new(),
                    state: State::Waiting(now),
                    failures: 0,
                    had_route: false,
                    dialled_at: None,
                });
            }
        }
        self.config = config;
        removed
    }

    /// Returns whether the local server initiated the route `conn`.
    fn is_dialled(&self, conn: ConnKey) -> bool {
        let mut routes = self.routes.iter();
        routes.any(|route| route.conn == conn && route.is_dialled)
    }

    /// Returns the username and password for a connection attempt, taken from the peer's configured
    /// URL.
    pub fn credentials(&self, id: DialId) -> Option<(String, Secret)> {
        let state = State::Dialling(id);
        let target = self.targets.iter().find(|target| target.state == state);
        target?.url.credentials.clone()
    }

    /// Returns the next outbound connection to open, or `None` if none is due.
    pub fn next_dial(&mut self, now: Time) -> Option<Dial> {
        // The target that has waited longest comes first, so that silent ones cannot keep it out.
        let first = self.next_deadline().filter(|&at| at <= now)?;
        let seed_name = self
            .config
            .routes
            .iter()
            .map(|url| &url.address)
            .find(|address| address.is_name());
        let target = self
            .targets
            .iter_mut()
            .find(|target| target.state == State::Waiting(first))?;
        let borrows_name = !target.is_configured
            && !target.url.address.is_name()
            && target.failures.is_multiple_of(2);
        let certified = seed_name
            .filter(|_| borrows_name)
            .unwrap_or(&target.url.address);
        let certificate_host = certified.host.clone();
        self.last_dial += 1;
        let id = DialId(self.last_dial);
        target.state = State::Dialling(id);
        target.dialled_at = Some(now);
        Some(Dial {
            id,
            address: target.url.address.clone(),
            is_configured: target.is_configured,
            certificate_host,
        })
    }

    /// Returns when to call [`next_dial`](Self::next_dial) again, or `None` if no attempt is
    /// scheduled or too many are already in progress.
    pub fn next_deadline(&self) -> Option<Time> {
        let is_dialling = |target: &&Target| matches!(target.state, State::Dialling(_));
        if self.targets.iter().filter(is_dialling).count() >= DIALS_MAX {
            return None;
        }
        let times = self.targets.iter().map(|target| match target.state {
            State::Waiting(at) => Some(at),
            _ => None,
        });
        times.flatten().min()
    }

    /// Records that an outbound connection failed or closed before it was registered as a route.
    pub fn dial_failed(&mut self, id: DialId, now: Time) {
        let state = State::Dialling(id);
        let Some(target) = self.targets.iter_mut().find(|t| t.state == state) else {
            return;
        };
        // The other server may have refused the connection, because there is already a route.
        let server_id = target.server_id.as_deref();
        let mut routes = self.routes.iter();
        match routes.find(|route| server_id == Some(&route.info.server_id)) {
            Some(route) => target.state = State::Connected(route.conn),
            None => {
                target.failures += 1;
                target.wait(
                    now,
                    self.config.has_backoff,
                    self.config.retries,
                    &mut self.rng,
                );
            }
        }
        self.forget();
    }

    /// Returns the remote address of the connection `conn`, which was opened for `dial`.
    pub fn dialled_address(&self, conn: ConnKey, dial: DialId) -> Option<Address> {
        let states = [State::Dialling(dial), State::Connected(conn)];
        let mut targets = self.targets.iter();
        let target = targets.find(|target| states.contains(&target.state));
        target.map(|target| target.url.address.clone())
    }

    /// Returns what the mesh will do now that the connection to `address` has closed, or `None` if
    /// there is no need to reconnect.
    pub fn plan(&self, address: &Address) -> Option<Plan> {
        let mut targets = self.targets.iter();
        let target = targets.find(|target| target.url.address == *address)?;
        match target.state {
            State::Waiting(_) => Some(Plan::Connect),
            State::Own => Some(Plan::IgnoreOwn),
            State::Connected(conn) => {
                let id = self.info(conn)?.server_id.clone();
                Some(Plan::UseOtherRoute { id })
            }
            State::Dialling(_) => None,
        }
    }

    fn dialled(&mut self, id: DialId) -> Option<&mut Target> {
        let state = State::Dialling(id);
        self.targets.iter_mut().find(|target| target.state == state)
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
        if info.server_id == self.own_id {
            if let Some(target) = dial.and_then(|id| self.dialled(id)) {
                target.state = State::Own;
            }
            return Registration::Refused(Rejection::Own);
        }
        if info.route_account.is_some() {
            return Registration::Refused(Rejection::OneAccount);
        }
        if dial.is_some_and(|id| self.dialled(id).is_none()) {
            return Registration::Refused(Rejection::Removed);
        }
        let mut same = self
            .routes
            .iter()
            .filter(|route| route.info.server_id == info.server_id);
        let beside = same.next().map(|route| route.conn);
        if let Some(of) = beside
            && (self.decides_about(info) || same.count() + 1 >= SAME_SERVER_MAX)
        {
            self.connect_targets(dial, &info.server_id, of);
            return Registration::Refused(Rejection::Duplicate { of });
        }
        self.routes.push(Route {
            conn,
            info: info.clone(),
            is_dialled: dial.is_some(),
            since: now,
        });
        self.connect_targets(dial, &info.server_id, conn);
        Registration::Accepted { beside }
    }

    /// Returns whether the local server chooses which duplicate connection to a peer is kept.
    ///
    /// Two servers often dial each other simultaneously. If each closed one connection, both
    /// connections could be lost along with their messages. So the server with the lower ID keeps
    /// the first connection on which it receives INFO. It closes the rest before announcing any
    /// subscriptions on them, so the peer never uses them for messages.
    ///
    /// This rule is specific to this implementation. Others keep the first connection they see.
    fn decides_about(&self, info: &RouteInfo) -> bool {
        !info.bilingual || self.own_id < info.server_id
    }

    /// Marks the dialled address, and every other known address of the same peer, as connected via
    /// `conn`.
    fn connect_targets(&mut self, dial: Option<DialId>, server_id: &str, conn: ConnKey) {
        for target in &mut self.targets {
            let is_dialled = dial.is_some_and(|id| target.state == State::Dialling(id));
            let is_same = target.server_id.as_deref() == Some(server_id);
            // Another attempt to reach the server is refused as a duplicate later.
            if is_dialled || is_same && !matches!(target.state, State::Dialling(_)) {
                target.server_id = Some(server_id.to_owned());
                target.state = State::Connected(conn);
            }
        }
    }

    /// Records that a route has closed. Returns the peer's last INFO, or `None` if `conn` was not a
    /// registered route.
    pub fn closed(&mut self, conn: ConnKey, now: Time) -> Option<RouteInfo> {
        let at = self.routes.iter().position(|route| route.conn == conn)?;
        let route = self.routes.swap_remove(at);
        let is_stable = now.since(route.since) >= STABLE_AGE;
        let other = self
            .find(&route.info.server_id)
            .map(|at| self.routes[at].conn);
        for target in &mut self.targets {
            target.reporters.retain(|&reporter| reporter != conn);
            if target.state != State::Connected(conn) {
                continue;
            }
            if let Some(other) = other {
                target.state = State::Connected(other);
            } else {
                target.had_route = true;
                target.failures = if is_stable { 0 } else { target.failures + 1 };
                target.wait(
                    now,
                    self.config.has_backoff,
                    self.config.retries,
                    &mut self.rng,
                );
            }
        }
        self.forget();
        Some(route.info)
    }

    /// Handles an INFO in which the peer on route `from` advertises another cluster member.
    pub fn handle_report(&mut self, from: ConnKey, info: &RouteInfo, now: Time) {
        let Some(address) = Address::parse(&info.ip) else {
            return;
        };
        if info.server_id == self.own_id || info.server_id.is_empty() {
            return;
        }
        let is_known = |target: &&mut Target| {
            target.server_id.as_deref() == Some(&*info.server_id) || target.url.address == address
        };
        let state = match self.find(&info.server_id) {
            Some(at) => State::Connected(self.routes[at].conn),
            None => State::Waiting(now + self.courtesy(info)),
        };
        if let Some(target) = self.targets.iter_mut().find(is_known) {
            if !target.reporters.contains(&from) {
                target.reporters.push(from);
            }
            let is_new = target.server_id.as_deref() != Some(&*info.server_id);
            if is_new && matches!(target.state, State::Waiting(_)) {
                // The server has restarted, so earlier failures do not matter.
                target.server_id = Some(info.server_id.clone());
                (target.state, target.failures) = (state, 0);
            }
            return;
        }
        let reported = self.targets.iter().filter(|target| !target.is_configured);
        if reported.count() >= REPORTED_MAX {
            // A server that has been gone for minutes makes room.
            let is_gone = |target: &Target| target.is_hopeless(REPORTED_ATTEMPTS_MAX);
            let Some(gone) = self.targets.iter().position(is_gone) else {
                return;
            };
            self.targets.remove(gone);
        }
        self.targets.push(Target {
            url: RouteUrl {
                address,
                credentials: None,
            },
            is_configured: false,
            server_id: Some(info.server_id.clone()),
            reporters: vec![from],
            state,
            failures: 0,
            had_route: false,
            dialled_at: None,
        });
    }

    /// Returns how long to wait before dialling a newly discovered peer.
    ///
    /// Two servers often discover each other simultaneously. Letting the one with the lower ID dial
    /// first avoids a duplicate connection.
    fn courtesy(&self, info: &RouteInfo) -> Duration {
        if info.bilingual && self.own_id > info.server_id {
            COURTESY_DELAY
        } else {
            Duration::ZERO
        }
    }

    /// Handles an INFO received on an established route. If it describes the peer itself, the
    /// peer's stored details are updated.
    pub fn update(&mut self, conn: ConnKey, info: &RouteInfo) -> InfoSubject {
        let mut routes = self.routes.iter_mut();
        let Some(route) = routes.find(|r| r.conn == conn && r.info.server_id == info.server_id)
        else {
            return InfoSubject::Other;
        };
        let mut accepts_more = false;
        // gnatsd 1.4 also sends an INFO for clients, which lists the addresses of all servers.
        if info.client_id.is_none() {
            accepts_more = route.info.export != info.export;
            route.info = RouteInfo {
                connect_urls: info.connect_urls.clone(),
                ldm: info.ldm,
                import: info.import.clone(),
                export: info.export.clone(),
                ..route.info.clone()
            };
        }
        InfoSubject::Peer { accepts_more }
    }

    /// Returns the routes on which to advertise the peer that just connected over `new`.
    ///
    /// Peers that share no protocol dialect with it are skipped, since they would retry connecting
    /// to it forever.
    pub fn listeners(&self, new: ConnKey) -> impl Iterator<Item = ConnKey> {
        let about = self.routes.iter().find(|route| route.conn == new);
        self.routes.iter().filter_map(move |route| {
            let (to, about) = (&route.info, &about?.info);
            let can_talk = to.bilingual || about.bilingual || to.dialect() == about.dialect();
            (route.conn != new && can_talk).then_some(route.conn)
        })
    }

    /// Returns the INFO of the peer on route `conn`.
    pub fn info(&self, conn: ConnKey) -> Option<&RouteInfo> {
        let route = self.routes.iter().find(|route| route.conn == conn);
        route.map(|route| &route.info)
    }

    /// Returns whether the peer on route `conn` is listed in the configuration.
    pub fn is_configured(&self, conn: ConnKey) -> bool {
        let state = State::Connected(conn);
        let mut targets = self.targets.iter();
        targets.any(|target| target.is_configured && target.state == state)
    }

    /// Returns the client-facing addresses of all peers that are not in lame duck mode.
    pub fn client_urls(&self) -> Vec<String> {
        let routes = self.routes.iter().filter(|route| !route.info.ldm);
        let mut urls: Vec<String> = routes
            .flat_map(|route| route.info.connect_urls.iter().take(CLIENT_URLS_MAX))
            .filter(|url| url.len() <= CLIENT_URL_BYTES_MAX)
            .cloned()
            .collect();
        urls.sort();
        urls.dedup();
        urls
    }

    /// Returns the number of registered routes.
    pub fn len(&self) -> usize {
        self.routes.len()
    }

    /// Returns `true` if no routes are registered.
    pub fn is_empty(&self) -> bool {
        self.routes.is_empty()
    }

    fn find(&self, server_id: &str) -> Option<usize> {
        let mut routes = self.routes.iter();
        routes.position(|route| route.info.server_id == server_id)
    }

    /// Drops discovered peers that are disconnected and either no longer advertised or out of
    /// retries.
    fn forget(&mut self) {
        self.targets
            .retain(|target| !target.is_hopeless(self.config.retries));
    }
}
