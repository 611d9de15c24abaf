//! Handles the INFO of other servers. The first one registers a route, and later ones describe
//! changes or third servers.

use std::net::{IpAddr, SocketAddr};

use super::Engine;
use super::dials::server_name;
use super::session::{Stage, shown};
use crate::client::CloseReason;
use crate::engine::connection::Peer;
use crate::engine::flow::Flow;
use crate::engine::{Edge, Level};
use crate::interest::{ConnKey, Progress};
use crate::proto::route::RouteInfo;
use crate::route::{InfoSubject, Registration, Rejection, Slot};

/// Lowest `proto` version that supports INFO updates. Older servers mistake a second INFO for a
/// duplicate route and close the connection.
const PROTO_WITH_UPDATES: i64 = 1;

impl Engine {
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
        let Some(session) = routes.sessions.get_mut(&key.0) else {
            return Flow::Closed;
        };
        if session.stage == Stage::Registered {
            self.handle_further_info(key, info);
            return Flow::Continue;
        }
        if info.client_id.is_some() {
            let text = "Attempted to connect to a client port";
            self.log
                .add(Level::Error, &connection.peer, format_args!("{text}"));
            session.error = Some((self.now, text.to_owned()));
            // The own port for clients is refused below, and so is not dialled again.
            if info.server_id != routes.info.server_id {
                self.end(edge, key, CloseReason::ProtocolViolation);
                return Flow::Closed;
            }
        }
        if info.ip.is_empty() {
            info.ip = format!("nats-route://{}/", route_address(&connection.peer, &info));
        }
        // This server may have taken the name of another cluster since it sent its CONNECT.
        if let Some(text) = routes.name_conflict(&info.cluster, info.cluster_dynamic) {
            return self.refuse_route(edge, key, &text);
        }
        routes.adopt_name(&info.cluster, info.cluster_dynamic);
        self.register_route(edge, key, &info)
    }

    /// Handles an INFO on a registered route.
    fn handle_further_info(&mut self, key: ConnKey, info: RouteInfo) {
        let Some(routes) = &mut self.routes else {
            return;
        };
        if !info.route_acc_add_reqid.is_empty() {
            // A reload of nats-server pins an account, and waits for the request to come back.
            if info.route_account.is_some() {
                let route_account = None;
                self.enqueue(
                    key,
                    &RouteInfo {
                        route_account,
                        ..info
                    }
                    .line(),
                );
            }
            return;
        }
        let InfoSubject::Peer {
            accepts_more,
            is_renamed,
        } = routes.mesh.update(key, &info)
        else {
            return routes.mesh.handle_report(key, &info, self.now);
        };
        routes.are_urls_changed = true;
        if is_renamed {
            routes.follow_renaming(&info.cluster, info.cluster_dynamic);
        }
        if let Some(session) = accepts_more.and_then(|main| routes.sessions.get_mut(&main.0)) {
            session.repetition = Some(Progress::new(session.progress.dialect()));
        }
    }

    /// Asks the mesh what becomes of a connection whose peer has sent `info`, and does it.
    ///
    /// # Cost
    /// Linear in the number of other servers and of their addresses.
    pub(super) fn register_route(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        info: &RouteInfo,
    ) -> Flow {
        let Some(routes) = &mut self.routes else {
            return Flow::Closed;
        };
        let Some(session) = routes.sessions.get_mut(&key.0) else {
            return Flow::Closed;
        };
        let (is_main, is_pinned) = match routes.mesh.register(key, session.dial, info, self.now) {
            Registration::Accepted { is_main, is_pinned } => (is_main, is_pinned),
            Registration::Duplicate { of, peer_decides } => {
                self.greet_route(key);
                return self.hold_duplicate(edge, key, info, (of, peer_decides));
            }
            Registration::Refused(rejection) => return self.reject_route(edge, key, &rejection),
        };
        (session.stage, session.held, session.last_input) = (Stage::Registered, None, self.now);
        (session.is_main, session.is_pinned) = (is_main, is_pinned);
        session.has_headers = info.headers;
        session.accepts_updates = info.proto >= PROTO_WITH_UPDATES;
        session.progress = Progress::new(info.dialect());
        // INFO may have changed since it was sent.
        let is_outdated = |greeted| greeted < routes.info_revision;
        routes.is_info_changed |= session.greeted.is_some_and(is_outdated);
        routes.are_urls_changed = true;
        routes.has_more_to_announce = true;
        let (reports, namesakes) = (routes.mesh.reports(key), routes.mesh.namesakes(info));
        self.log_registration(key, info, is_main);
        self.greet_route(key);
        self.schedule_first_ping(key);
        for namesake in namesakes {
            self.probe_route(namesake, false);
        }
        for report in reports {
            self.send_report(report);
        }
        Flow::Continue
    }

    fn log_registration(&mut self, key: ConnKey, info: &RouteInfo, is_main: bool) {
        let (Some(connection), Some(routes)) = (self.connections.find(key), &self.routes) else {
            return;
        };
        let (peer, id, name) = (
            &connection.peer,
            shown(info.server_id.as_bytes()),
            server_name(info),
        );
        self.log.add(
            Level::Debug,
            peer,
            format_args!("Registering remote route \"{id}\""),
        );
        if !is_main {
            return;
        }
        let text = format_args!("Server joined the cluster - Remote: {name}");
        self.log.add(Level::Info, peer, text);
        if !info.server_name.is_empty() && info.server_name == routes.info.server_name {
            let text = format_args!("Remote server has a duplicate name: \"{name}\"");
            self.log.add(Level::Error, peer, text);
        }
    }

    /// Sends the INFO of a member on the given connections.
    ///
    /// # Cost
    /// Linear in the number of other servers.
    pub(super) fn send_report(&mut self, (info, listeners): (RouteInfo, Vec<ConnKey>)) {
        let line = info.line();
        for listener in listeners {
            self.enqueue(listener, &line);
        }
    }

    fn reject_route(&mut self, edge: &mut impl Edge, key: ConnKey, rejection: &Rejection) -> Flow {
        // A nats-server 2.x that closes without having seen INFO would try again for ever.
        self.greet_route(key);
        let has_pool = self.routes.as_ref().is_some_and(|r| r.info.pool_size() > 0);
        let text = match rejection {
            // The end of the connection is logged by the side that has opened it.
            Rejection::Own => None,
            Rejection::Removed => Some("Ignoring a route that is no longer configured"),
            Rejection::Slot(Slot::Account(_)) if !has_pool => {
                Some("Ignoring a route for a single account")
            }
            Rejection::Slot(Slot::Account(name)) => {
                let text = format!("No route for account \"{}\"", shown(name.as_bytes()));
                return self.refuse_route(edge, key, &text);
            }
            Rejection::Slot(Slot::Index(index)) => {
                return self.refuse_route(edge, key, &format!("Invalid route pool index: {index}"));
            }
        };
        if let (Some(text), Some(connection)) = (text, self.connections.find(key)) {
            self.log
                .add(Level::Debug, &connection.peer, format_args!("{text}"));
        }
        self.end(edge, key, CloseReason::DuplicateRoute);
        Flow::Closed
    }

    /// Closes a connection because another one to the server in `info` is alive.
    pub(super) fn close_duplicate(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        info: &RouteInfo,
    ) -> Flow {
        if let Some(connection) = self.connections.find(key) {
            let id = shown(info.server_id.as_bytes());
            let text = format_args!("Detected duplicate remote route \"{id}\"");
            self.log.add(Level::Debug, &connection.peer, text);
        }
        self.end(edge, key, CloseReason::DuplicateRoute);
        Flow::Closed
    }
}

/// Returns the address for routes of a server that advertises none.
///
/// This is the address of its connection, except on loopback. All connections come from the same
/// address there, whichever one the server listens on.
fn route_address(peer: &Peer, info: &RouteInfo) -> SocketAddr {
    let source = peer.ip.to_canonical();
    let listen = info.host.parse().ok();
    let listen = listen.filter(|ip: &IpAddr| ip.is_loopback() && source.is_loopback());
    SocketAddr::new(listen.unwrap_or(source), info.port)
}
