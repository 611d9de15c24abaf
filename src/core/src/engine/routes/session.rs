//! Start and end of a connection to another server.
//!
//! The server that has opened the connection sends CONNECT and INFO at once. The other one answers
//! with its INFO when it has checked the CONNECT. It does not wait longer than [`GREETING_DELAY`],
//! because clients and monitoring tools expect to see an INFO. A route is *registered* when the
//! INFO of the other server has arrived. Both sides then exchange their interest.

use std::time::Duration;

use super::{Engine, Routes, Session};
use crate::client::CloseReason;
use crate::engine::connection::{Job, Peer};
use crate::engine::flow::Flow;
use crate::engine::log::Log;
use crate::engine::{Edge, Level, NewConnection};
use crate::interest::{ConnKey, Progress};
use crate::proto::encode;
use crate::proto::route::{Dialect, RouteConnect, RouteInfo};
use crate::quote::Printable;
use crate::route::{Address, InfoSubject, Plan, Registration, Rejection};
use crate::time::Time;

/// Lowest `proto` version that supports INFO updates. Older servers mistake a second INFO for a
/// duplicate route and close the connection.
const PROTO_WITH_UPDATES: i64 = 1;
/// How long to wait for CONNECT on an inbound route before sending INFO anyway.
///
/// The delay avoids a reconnect loop: if nats-server 2.x receives INFO before its credentials are
/// rejected, it reconnects immediately, thousands of times per second.
const GREETING_DELAY: Duration = Duration::from_millis(100);
/// How long a peer must be silent before its route is suspected to be dead.
const PROBE_SILENCE: Duration = Duration::from_secs(1);
/// How long a peer has to answer a liveness PING.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// Time allowed for another server to log in and send its INFO on an incoming connection.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(5);
/// Time allowed for another server to send its INFO on an outgoing connection.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Handshake state of a route connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// Waiting for the peer's INFO. The connection is closed if it has not arrived by `until`.
    Opening { until: Time },
    /// The peer's INFO has arrived and the route is established.
    Registered,
}

impl Engine {
    /// Sets up a new inbound or outbound connection to a peer server.
    pub(in crate::engine) fn open_route(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        accepted: &NewConnection,
        peer: Peer,
    ) {
        if !accepted.is_logged {
            let text = format_args!("Route connection created");
            self.log.add(Level::Info, &peer, text);
        }
        let until = match accepted.dial {
            Some(_) => self.now + ANSWER_TIMEOUT,
            None => self.now + REGISTRATION_TIMEOUT,
        };
        let Some(routes) = &mut self.routes else {
            return;
        };
        routes.sessions.insert(
            key.0,
            Session {
                dial: accepted.dial,
                stage: Stage::Opening { until },
                greeted: None,
                accepts_updates: false,
                has_headers: false,
                progress: Progress::new(Dialect::One),
                repetition: None,
                last_input: self.now,
                probe_until: None,
            },
        );
        if let Some(dial) = accepted.dial {
            let credentials = routes.mesh.credentials(dial);
            self.send_route_connect(key, credentials);
            self.greet_route(key);
            self.schedule_timer(key, until);
        } else {
            self.start_login_deadline(key);
            self.schedule_timer(key, self.now + GREETING_DELAY);
        }
        edge.arm_read(key);
    }

    fn send_route_connect(
        &mut self,
        key: ConnKey,
        credentials: Option<(String, crate::auth::Secret)>,
    ) {
        let (Some(cluster), Some(routes)) = (&self.config.cluster, &self.routes) else {
            return;
        };
        let credentials = credentials.or_else(|| cluster.credentials.clone());
        let (user, pass) = credentials.unzip();
        let info = &routes.info;
        let connect = RouteConnect {
            user,
            pass,
            name: info.server_id.clone(),
            cluster: info.cluster.clone(),
            cluster_dynamic: info.cluster_dynamic,
            tls_required: info.tls_required,
            ..RouteConnect::default()
        };
        if let Some(connection) = self.connections.find(key) {
            let text = format_args!("Route connect msg sent");
            self.log.add(Level::Debug, &connection.peer, text);
        }
        self.enqueue(key, &connect.line());
    }

    /// Sends the initial INFO to a peer server, unless it has already been sent.
    fn greet_route(&mut self, key: ConnKey) {
        let Some(routes) = &mut self.routes else {
            return;
        };
        if let Some(session) = routes.sessions.get_mut(&key.0)
            && session.greeted.is_none()
        {
            session.greeted = Some(routes.info_revision);
            let line = routes.info.line();
            self.enqueue(key, &line);
        }
    }

    /// Handles a route's timer by sending the delayed INFO, or by closing the connection if the
    /// peer has not responded in time.
    pub(in crate::engine) fn check_route_deadline(&mut self, edge: &mut impl Edge, key: ConnKey) {
        let Some(session) = self.route_session(key) else {
            return;
        };
        let Stage::Opening { until } = session.stage else {
            return self.check_probe(edge, key);
        };
        if until > self.now {
            // A login in progress decides about the INFO.
            if self
                .connections
                .find(key)
                .is_some_and(|c| !c.jobs.contains(Job::Login))
            {
                self.greet_route(key);
            }
            self.schedule_timer(key, until);
        } else {
            self.end(edge, key, CloseReason::AuthenticationTimeout);
        }
    }

    pub(super) fn route_session(&mut self, key: ConnKey) -> Option<&mut Session> {
        self.routes.as_mut()?.sessions.get_mut(&key.0)
    }

    /// Finishes handling a peer server's CONNECT once its credentials have been accepted.
    pub(in crate::engine) fn finish_route_connect(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
    ) -> Flow {
        let Some(connection) = self.connections.find(key) else {
            return Flow::Closed;
        };
        let texts = connection.client.texts.as_deref();
        if texts.is_some_and(|texts| !texts.lang.is_empty()) {
            return self.refuse_route(edge, key, "Attempted To Connect To Route Port");
        }
        self.greet_route(key);
        Flow::Continue
    }

    /// Validates the server-specific fields of a CONNECT. Returns `false` if the connection was
    /// refused.
    pub(super) fn check_route_connect(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        json: &[u8],
    ) -> bool {
        // Invalid JSON is reported by the general handling of CONNECT.
        let Ok(connect) = RouteConnect::parse(json) else {
            return true;
        };
        let own = self.routes.as_ref().map(|routes| &routes.info);
        let conflict =
            own.and_then(|own| name_conflict(own, &connect.cluster, connect.cluster_dynamic));
        let refusal = if !connect.gateway.is_empty() {
            let name = Printable(connect.gateway.as_bytes());
            format!("Rejecting connection from gateway \"{name}\" on the Route port")
        } else if let Some(text) = conflict {
            text
        } else {
            return true;
        };
        self.refuse_route(edge, key, &refusal);
        false
    }

    fn refuse_route(&mut self, edge: &mut impl Edge, key: ConnKey, text: &str) -> Flow {
        if let Some(connection) = self.connections.find(key) {
            self.log
                .add(Level::Error, &connection.peer, format_args!("{text}"));
        }
        self.end_with_error(edge, key, text, CloseReason::AuthenticationFailure);
        Flow::Closed
    }

    /// Handles an INFO received from another server, which describes either the sender or a third
    /// server.
    pub(super) fn handle_route_info(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        json: &[u8],
    ) -> Flow {
        let mut info = match RouteInfo::parse(json) {
            Ok(info) => info,
            Err(error) => return self.refuse_json(edge, key, &error),
        };
        let (Some(connection), Some(routes)) = (self.connections.find(key), &mut self.routes)
        else {
            return Flow::Closed;
        };
        let Some(session) = routes.sessions.get(&key.0) else {
            return Flow::Closed;
        };
        if session.stage == Stage::Registered {
            match routes.mesh.update(key, &info) {
                InfoSubject::Peer { accepts_more } => {
                    routes.are_urls_changed = true;
                    if accepts_more && let Some(session) = routes.sessions.get_mut(&key.0) {
                        let dialect = session.progress.dialect();
                        session.repetition = Some(Progress::new(dialect));
                    }
                }
                InfoSubject::Other => routes.mesh.handle_report(key, &info, self.now),
            }
            return Flow::Continue;
        }
        if info.client_id.is_some() {
            let text = format_args!("Attempted to connect to a client port");
            self.log.add(Level::Error, &connection.peer, text);
            self.end(edge, key, CloseReason::ProtocolViolation);
            return Flow::Closed;
        }
        if info.ip.is_empty() {
            let host = match connection.peer.ip {
                std::net::IpAddr::V6(ip) => format!("[{ip}]"),
                ip => ip.to_string(),
            };
            info.ip = format!("nats-route://{host}:{}/", info.port);
        }
        // This server may have taken the name of another cluster since it sent its CONNECT.
        if let Some(text) = name_conflict(&routes.info, &info.cluster, info.cluster_dynamic) {
            return self.refuse_route(edge, key, &text);
        }
        self.register_route(edge, key, &info)
    }

    fn register_route(&mut self, edge: &mut impl Edge, key: ConnKey, info: &RouteInfo) -> Flow {
        let (Some(connection), Some(routes)) = (self.connections.find(key), &mut self.routes)
        else {
            return Flow::Closed;
        };
        let peer = connection.peer;
        routes.adopt_cluster_name(info);
        let Some(session) = routes.sessions.get_mut(&key.0) else {
            return Flow::Closed;
        };
        let id = Printable(info.server_id.as_bytes());
        let beside = match routes.mesh.register(key, session.dial, info, self.now) {
            Registration::Accepted { beside } => beside,
            Registration::Refused(rejection) => {
                match rejection {
                    // The end of the connection is logged by the side that has opened it.
                    Rejection::Own => {}
                    Rejection::Duplicate { of } => {
                        let text = format_args!("Detected duplicate remote route \"{id}\"");
                        self.log.add(Level::Debug, &peer, text);
                        self.probe_route(of);
                    }
                    Rejection::OneAccount => {
                        let text = format_args!("Ignoring a route for a single account");
                        self.log.add(Level::Debug, &peer, text);
                    }
                    Rejection::Removed => {
                        let text = format_args!("Ignoring a route that is no longer configured");
                        self.log.add(Level::Debug, &peer, text);
                    }
                }
                // A nats-server 2.x that closes without having seen INFO would try again for ever.
                self.greet_route(key);
                self.end(edge, key, CloseReason::DuplicateRoute);
                return Flow::Closed;
            }
        };
        session.stage = Stage::Registered;
        session.has_headers = info.headers;
        session.accepts_updates = info.proto >= PROTO_WITH_UPDATES;
        // INFO may have changed since it was sent.
        let is_outdated = |greeted| greeted < routes.info_revision;
        routes.is_info_changed |= session.greeted.is_some_and(is_outdated);
        session.progress = Progress::new(info.dialect());
        routes.are_urls_changed = true;
        let text = format_args!("Registering remote route \"{id}\"");
        self.log.add(Level::Debug, &peer, text);
        self.greet_route(key);
        if let Some(beside) = beside {
            self.probe_route(beside);
        }
        self.report_server(key, info);
        Flow::Continue
    }

    /// Announces a newly connected peer to the other servers in the cluster.
    ///
    /// # Cost
    /// Linear in the number of other servers.
    fn report_server(&mut self, key: ConnKey, info: &RouteInfo) {
        let listeners: Vec<ConnKey> = match &self.routes {
            Some(routes) => routes.mesh.listeners(key).collect(),
            None => Vec::new(),
        };
        let line = info.line();
        for listener in listeners {
            self.enqueue(listener, &line);
        }
    }

    /// Checks whether an existing route is still alive after its peer opened a second connection. A
    /// network failure may have left the old one half-open.
    ///
    /// If the peer has been silent for a while, it is sent a PING with a short deadline.
    fn probe_route(&mut self, key: ConnKey) {
        let now = self.now;
        let (Some(connection), Some(routes)) = (self.connections.find_mut(key), &self.routes)
        else {
            return;
        };
        // Messages to the other server do not count, because it may be gone.
        let last_input = routes
            .sessions
            .get(&key.0)
            .map(|session| session.last_input);
        let is_active = last_input.is_some_and(|at| now.since(at) < PROBE_SILENCE);
        if is_active || connection.ping.is_measuring() {
            return;
        }
        connection.ping.handle_probe(now);
        self.enqueue(key, encode::PING);
        let until = now + PROBE_TIMEOUT;
        if let Some(session) = self.route_session(key) {
            session.probe_until = Some(until);
        }
        self.schedule_timer(key, until);
    }

    /// Closes a route if the PING sent by [`probe_route`](Self::probe_route) was not answered in
    /// time.
    fn check_probe(&mut self, edge: &mut impl Edge, key: ConnKey) {
        let now = self.now;
        let is_answered = self
            .connections
            .find(key)
            .is_none_or(|connection| !connection.ping.is_measuring());
        let Some(session) = self.route_session(key) else {
            return;
        };
        let Some(until) = session.probe_until else {
            return;
        };
        if is_answered {
            session.probe_until = None;
        } else if until > now {
            self.schedule_timer(key, until);
        } else if self.is_final_read_done(key) {
            self.end_at_once(edge, key, CloseReason::StaleConnection);
        } else {
            self.schedule_timer(key, now + Duration::from_millis(1));
        }
    }

    /// Returns when a connection was last active, for deciding whether it needs a keepalive PING.
    ///
    /// For clients, traffic in either direction counts, as in gnatsd 1.2.0. For routes, only
    /// incoming traffic counts, because the peer may have vanished without closing the connection.
    pub(in crate::engine) fn silent_since(&self, key: ConnKey) -> Time {
        let session = self.routes.as_ref().and_then(|r| r.sessions.get(&key.0));
        let connection = self.connections.find(key);
        match session {
            Some(session) => session.last_input,
            None => connection.map_or(self.now, |connection| connection.last_activity),
        }
    }

    /// Removes a closed route connection from the cluster state.
    pub(in crate::engine) fn forget_route(&mut self, key: ConnKey) {
        let now = self.now;
        let Some(routes) = &mut self.routes else {
            return;
        };
        let Routes {
            sessions,
            mesh,
            are_urls_changed,
            ..
        } = &mut **routes;
        let Some(session) = sessions.remove(&key.0) else {
            return;
        };
        let address = session
            .dial
            .and_then(|dial| mesh.dialled_address(key, dial));
        if mesh.closed(key, now).is_some() {
            *are_urls_changed = true;
        } else if let Some(dial) = session.dial {
            mesh.dial_failed(dial, now);
        }
        let plan = address.as_ref().and_then(|address| mesh.plan(address));
        if let (Some(address), Some(plan), true) = (address, plan, self.config.debug) {
            log_plan(&mut self.log, &address, &plan);
        }
    }
}

/// Logs whether the server will reconnect after an outbound route has closed.
#[cold]
fn log_plan(log: &mut Log, address: &Address, plan: &Plan) {
    let text = match plan {
        Plan::Connect => format!("Attempting reconnect for solicited route \"{address}\""),
        Plan::IgnoreOwn => format!("Detected route to self, ignoring \"{address}\""),
        Plan::UseOtherRoute { id } => {
            let id = Printable(id.as_bytes());
            format!("Not attempting reconnect for solicited route, already connected to \"{id}\"")
        }
    };
    log.add_plain(Level::Debug, format_args!("{text}"));
}

/// Returns an error message if the peer's cluster `name` conflicts with the local one.
/// Auto-generated names never conflict.
fn name_conflict(own: &RouteInfo, name: &str, is_invented: bool) -> Option<String> {
    let are_fixed =
        !(own.cluster_dynamic || is_invented || own.cluster.is_empty() || name.is_empty());
    (are_fixed && own.cluster != name).then(|| {
        let (name, own) = (
            Printable(name.as_bytes()),
            Printable(own.cluster.as_bytes()),
        );
        format!("Rejecting connection, cluster name \"{name}\" does not match \"{own}\"")
    })
}
