//! Decides which routes the server opens and keeps.

use std::time::Duration;

use super::target::{Address, Dial, DialId, REPORTED_ATTEMPTS_MAX, RouteUrl, State, Target};
use crate::auth::Secret;
use crate::interest::ConnKey;
use crate::proto::route::RouteInfo;
use crate::rng::Rng;
use crate::time::Time;

/// Maximum number of connections that are being opened at the same time.
const DIALS_MAX: usize = 8;
/// Maximum number of connections accepted with one peer while that peer decides which connection to
/// keep.
const SAME_SERVER_MAX: usize = 4;
/// Delay before the server with the higher ID connects, so that its peer can connect first.
const COURTESY_DELAY: Duration = Duration::from_millis(20);
/// Minimum time that a route must stay open for its closing not to count as a failed attempt.
///
/// A server may accept a route and close it at once, for example because of a wrong password.
/// Without this limit, it would be dialled again without a growing delay.
const STABLE_AGE: Duration = Duration::from_secs(1);
/// Maximum number of servers that are known from the reports of others.
const REPORTED_MAX: usize = 1000;
/// Maximum number of addresses per server that are advertised to clients.
const CLIENT_URLS_MAX: usize = 64;
/// Maximum length of an address advertised to clients, in bytes: a host name and a port.
const CLIENT_URL_BYTES_MAX: usize = 253 + 6;

/// Options of the cluster that concern the connections between its servers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MeshConfig {
    /// Configured routes.
    pub routes: Vec<RouteUrl>,
    /// Whether the delay between two attempts may grow to 30 s. Otherwise it grows to 1 s.
    pub has_backoff: bool,
    /// Number of further attempts to reach a reported server after the first has failed. With 0, a
    /// former member is tried for an hour, and any other server for three minutes.
    pub retries: u32,
}

/// Route to a server that has introduced itself.
#[derive(Clone, Debug)]
struct Route {
    conn: ConnKey,
    info: RouteInfo,
    /// Whether this server has opened the connection.
    is_dialled: bool,
    since: Time,
}

/// Decision about a connection whose server has introduced itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Registration {
    /// The connection is a route to that server.
    Accepted {
        /// Older route to the same server, which should be checked with a PING. The other server
        /// closes one of the two routes, unless the older route is dead.
        beside: Option<ConnKey>,
    },
    /// The connection must be closed.
    Refused(Rejection),
}

/// Reason for refusing a route.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Rejection {
    /// The server has connected to itself.
    Own,
    /// There is already a route to the same server. It should be checked with a PING, because it
    /// may be dead.
    Duplicate {
        /// Route that stays.
        of: ConnKey,
    },
    /// The connection is reserved for a single account of a nats-server 2.x.
    OneAccount,
    /// The route has been removed from the configuration since the connection was requested.
    Removed,
}

/// Next action of a [`Mesh`] after one of its outgoing connections has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Plan {
    /// The mesh will ask for another connection.
    Connect,
    /// The mesh does not connect again, because the address belongs to this server itself.
    IgnoreOwn,
    /// The mesh does not connect again, because there is another route to the server.
    UseOtherRoute {
        /// ID of the server.
        id: String,
    },
}

/// Server that an INFO on a registered route is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InfoSubject {
    /// The server of the route.
    Peer {
        /// Whether the server may now accept subscriptions that it previously ignored.
        accepts_more: bool,
    },
    /// Another server.
    Other,
}

/// Servers of the cluster, as far as this server knows them.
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
    /// Creates a mesh without routes. It asks for connections to all configured servers at once.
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

    /// Replaces the options. Returns the routes that must be closed, because their servers are no
    /// longer configured.
    ///
    /// A route stays open if the other server has opened it, or if a third server has reported that
    /// server. If such a route were closed, it would be reopened at once.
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

    /// Returns whether this server has opened the connection of a registered route.
    fn is_dialled(&self, conn: ConnKey) -> bool {
        let mut routes = self.routes.iter();
        routes.any(|route| route.conn == conn && route.is_dialled)
    }

    /// Returns the user name and password in the configured URL of a server that is being connected
    /// to.
    pub fn credentials(&self, id: DialId) -> Option<(String, Secret)> {
        let state = State::Dialling(id);
        let target = self.targets.iter().find(|target| target.state == state);
        target?.url.credentials.clone()
    }

    /// Returns the next connection to open, or `None` if there is nothing to open now.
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

    /// Returns when [`next_dial`](Self::next_dial) must be called again, or `None` if nothing is
    /// planned before an attempt ends.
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

    /// Reports that a connection could not be opened, or that it ended before the other server was
    /// registered.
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

    /// Returns what happens next with an address whose connection has ended. Returns `None` if
    /// there is no reason to connect to it again.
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

    /// Decides about a connection whose server has sent its INFO. `dial` is set if this server has
    /// opened the connection.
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

    /// Returns whether this server decides which of several connections to a peer is kept.
    ///
    /// Two servers often connect to each other at the same time. If both closed a connection, they
    /// could lose both, and messages on them. So the server with the lower ID keeps the first
    /// connection on which it receives INFO. It closes the others before it has sent any
    /// subscription on them. The other server therefore never sends a message there.
    ///
    /// Only this implementation follows the rule. Other implementations keep the first connection
    /// that they know.
    fn decides_about(&self, info: &RouteInfo) -> bool {
        !info.bilingual || self.own_id < info.server_id
    }

    /// Records that the route `conn` leads to the server that was dialled, and to all other known
    /// addresses of that server.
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

    /// Reports that a registered route has ended. Returns its last INFO, or `None` if the
    /// connection was not a route.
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

    /// Handles an INFO that the server of the route `from` has sent about another server.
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

    /// Returns how long to wait before connecting to a server that a peer has reported.
    ///
    /// Two servers often hear of each other at the same time. The one with the lower ID connects
    /// first, so that they do not open two connections.
    fn courtesy(&self, info: &RouteInfo) -> Duration {
        if info.bilingual && self.own_id > info.server_id {
            COURTESY_DELAY
        } else {
            Duration::ZERO
        }
    }

    /// Handles another INFO on a registered route. If it is about the server of the route, this
    /// updates what is known about that server.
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

    /// Returns the routes that must be told about the server of the route `new`.
    ///
    /// A server that uses only one dialect is not told about one that uses only the other.
    /// Otherwise they would try to connect to each other for ever.
    pub fn listeners(&self, new: ConnKey) -> impl Iterator<Item = ConnKey> {
        let about = self.routes.iter().find(|route| route.conn == new);
        self.routes.iter().filter_map(move |route| {
            let (to, about) = (&route.info, &about?.info);
            let can_talk = to.bilingual || about.bilingual || to.dialect() == about.dialect();
            (route.conn != new && can_talk).then_some(route.conn)
        })
    }

    /// Returns the INFO of a registered route.
    pub fn info(&self, conn: ConnKey) -> Option<&RouteInfo> {
        let route = self.routes.iter().find(|route| route.conn == conn);
        route.map(|route| &route.info)
    }

    /// Returns whether a registered route is in the configuration.
    pub fn is_configured(&self, conn: ConnKey) -> bool {
        let state = State::Connected(conn);
        let mut targets = self.targets.iter();
        targets.any(|target| target.is_configured && target.state == state)
    }

    /// Returns the addresses for clients of all other servers. Servers in lame duck mode are left
    /// out.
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

    /// Returns whether there is no registered route.
    pub fn is_empty(&self) -> bool {
        self.routes.is_empty()
    }

    fn find(&self, server_id: &str) -> Option<usize> {
        let mut routes = self.routes.iter();
        routes.position(|route| route.info.server_id == server_id)
    }

    /// Forgets the servers that are not configured and that nobody reports any more.
    fn forget(&mut self) {
        self.targets
            .retain(|target| !target.is_hopeless(self.config.retries));
    }
}
