//! Handles the INFO of other servers. The first one registers a route, and later ones describe
//! changes or third servers.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use super::Routes;
use super::dials::server_name;
use super::probe::schedule_first_ping;
use super::session::{Held, Stage};
use crate::client::CloseReason;
use crate::engine::connections::{Peer, Wait, Wire};
use crate::engine::parts::Parts;
use crate::engine::schedule::Class;
use crate::engine::servers::{end, log, shown};
use crate::engine::{Edge, Level};
use crate::interest::{ConnKey, Progress};
use crate::proto::route::RouteInfo;
use crate::route::{InfoSubject, Registration, Rejection, Slot};

/// Lowest `proto` version that supports INFO updates. Older servers mistake a second INFO for a
/// duplicate route and close the connection.
const PROTO_WITH_UPDATES: i64 = 1;
/// Shortest time that a duplicate of another implementation is held.
///
/// If both servers have dialled at once, the peer closes the other connection in this time. It also
/// limits how often a peer without backoff can dial.
const HOLD_MIN: Duration = Duration::from_millis(250);
/// Time between two checks of a held connection.
const HOLD_CHECK_INTERVAL: Duration = Duration::from_millis(25);

impl Routes {
    /// Handles an INFO, which describes either its sender or a third server.
    pub(super) fn handle_info(&mut self, parts: &mut Parts, key: ConnKey, json: &[u8]) {
        let mut info = match RouteInfo::parse(json) {
            Ok(info) => info,
            Err(error) => return parts.connections.refuse_json(&mut parts.cx, key, &error),
        };
        if info.gateway_cmd != 0 {
            return self.note_cluster_report(parts, key, json);
        }
        self.mark_members_changed();
        let stage = self.session(key).stage;
        match stage {
            Stage::Registered => return self.handle_further_info(parts, key, info),
            Stage::Channel => return end(parts, key, CloseReason::ProtocolViolation),
            _ if self.open_channel(parts, key, &info) => return,
            _ => {}
        }
        if info.client_id.is_some() {
            let text = "Attempted to connect to a client port";
            log(parts, Level::Error, key, format_args!("{text}"));
            self.session(key).error = Some((parts.cx.now, text.to_owned()));
            // This server's own client port is refused below, so it is not dialled again.
            if info.server_id != self.info.server_id {
                return end(parts, key, CloseReason::ProtocolViolation);
            }
        }
        if info.ip.is_empty() {
            info.ip = format!(
                "nats-route://{}/",
                route_address(&parts.connections[key].peer, &info)
            );
        }
        // This server may have taken the name of another cluster since it sent its CONNECT.
        if let Some(text) = self.name_conflict(&info.cluster, info.cluster_dynamic) {
            return self.refuse(parts, key, &text);
        }
        self.adopt_name(&info.cluster, info.cluster_dynamic);
        self.register(parts, key, &info);
    }

    /// Handles an INFO on a registered route.
    ///
    /// # Cost
    /// Linear in the number of connections to other servers.
    fn handle_further_info(&mut self, parts: &mut Parts, key: ConnKey, mut info: RouteInfo) {
        if !info.route_acc_add_reqid.is_empty() {
            // A reload of nats-server pins an account, and waits for the request to come back.
            if let Some(account) = info.route_account.take() {
                self.pin(parts, key, &account);
                parts.connections.send(&mut parts.cx, key, &info.line());
            }
            return;
        }
        let InfoSubject::Peer {
            accepts_more,
            is_renamed,
        } = self.mesh.update(key, &info)
        else {
            self.mesh.handle_report(key, &info, parts.cx.now);
            if info.route_account.is_some() {
                self.update_carried(parts);
            }
            return;
        };
        self.are_urls_changed = true;
        if is_renamed {
            self.follow_renaming(&info.cluster, info.cluster_dynamic);
        }
        for key in self
            .mesh
            .connections(key)
            .into_iter()
            .filter(|_| accepts_more)
        {
            let session = self.session(key);
            session.repetition = Some(session.progress.restarted());
        }
    }

    /// Handles the timer of a route.
    pub(crate) fn check_deadline(&mut self, parts: &mut Parts, edge: &impl Edge, key: ConnKey) {
        self.drop_closed_duplicates(parts, edge);
        if !parts.connections[key].is_open() {
            return;
        }
        let session = self.session(key);
        if let Stage::Opening { until } = session.stage {
            self.check_opening(parts, key, until);
        } else if session.stage == Stage::Channel {
            // This defers the write deadline. Only silence closes a channel.
            parts.connections[key].last_progress = parts.cx.now;
        } else if let Some(info) = session.held.as_ref().map(|held| held.info.clone()) {
            self.register(parts, key, &info);
            if self.session(key).stage == Stage::Registered {
                parts.connections[key].wake(&mut parts.cx, Wait::Hold, Class::Busy);
            }
        } else {
            self.check_probe(parts, key);
        }
    }

    /// Asks the mesh what becomes of a connection whose peer has sent `info`, and does it.
    ///
    /// # Cost
    /// Linear in the number of other servers and of their addresses.
    fn register(&mut self, parts: &mut Parts, key: ConnKey, info: &RouteInfo) {
        self.mark_members_changed();
        if self.refuse_danger(parts, key, info) {
            return;
        }
        let (now, dial, revision) = (parts.cx.now, self.session(key).dial, self.info_revision);
        let (is_main, is_pinned) = match self.mesh.register(key, dial, info, now) {
            Registration::Accepted { is_main, is_pinned } => (is_main, is_pinned),
            Registration::Duplicate { of, peer_decides } => {
                return self.hold_duplicate(parts, key, info, of, peer_decides);
            }
            Registration::Refused(rejection) => return self.reject(parts, key, &rejection),
        };
        let wire = Wire::of_route(info, is_pinned, info.headers && self.info.headers);
        parts.connections.wires_mut().insert(key, wire);
        let session = self.session(key);
        (session.stage, session.held, session.last_input) = (Stage::Registered, None, now);
        (session.is_main, session.is_pinned) = (is_main, is_pinned);
        session.accepts_updates = info.proto >= PROTO_WITH_UPDATES;
        session.progress = Progress::of(info);
        session.choose_path();
        // INFO may have changed since it was sent.
        self.is_info_changed |= session.greeted.is_some_and(|greeted| greeted < revision);
        (self.are_urls_changed, self.has_more_to_announce) = (true, true);
        let (reports, namesakes) = (self.mesh.reports(key), self.mesh.namesakes(info));
        self.forget_refusal(info);
        self.log_registration(parts, key, info, is_main);
        self.greet(parts, key);
        self.update_carried(parts);
        schedule_first_ping(parts, key);
        for namesake in namesakes {
            self.probe(parts, namesake, false);
        }
        for report in reports {
            send_report(parts, report);
        }
    }

    fn log_registration(&self, parts: &mut Parts, key: ConnKey, info: &RouteInfo, is_main: bool) {
        let (id, name) = (shown(info.server_id.as_bytes()), server_name(info));
        log(
            parts,
            Level::Debug,
            key,
            format_args!("Registering remote route \"{id}\""),
        );
        if is_main {
            log(
                parts,
                Level::Info,
                key,
                format_args!("Server joined the cluster - Remote: {name}"),
            );
        }
        if is_main && !info.server_name.is_empty() && info.server_name == self.info.server_name {
            log(
                parts,
                Level::Error,
                key,
                format_args!("Remote server has a duplicate name: \"{name}\""),
            );
        }
    }

    /// Holds the connection `key` for as long as the older connection `of` may be dead, and closes
    /// it otherwise. The module [`probe`](super::probe) explains why.
    fn hold_duplicate(
        &mut self,
        parts: &mut Parts,
        key: ConnKey,
        info: &RouteInfo,
        of: ConnKey,
        peer_decides: bool,
    ) {
        self.greet(parts, key);
        let now = parts.cx.now;
        let held = self.session(key).held.take().unwrap_or_else(|| {
            self.probe(parts, of, peer_decides);
            let until = if info.bilingual { now } else { now + HOLD_MIN };
            Box::new(Held {
                info: info.clone(),
                older: of,
                until,
            })
        });
        if self.check_probe(parts, of) && held.until <= now {
            let id = shown(info.server_id.as_bytes());
            log(
                parts,
                Level::Debug,
                key,
                format_args!("Detected duplicate remote route \"{id}\""),
            );
            return end(parts, key, CloseReason::DuplicateRoute);
        }
        let session = self.session(key);
        (session.stage, session.held) = (Stage::Held, Some(held));
        parts.connections[key].wait(Wait::Hold);
        parts
            .connections
            .schedule_timer(key, now + HOLD_CHECK_INTERVAL);
    }

    fn reject(&mut self, parts: &mut Parts, key: ConnKey, rejection: &Rejection) {
        // A nats-server 2.x that closes without having seen INFO would try again for ever.
        self.greet(parts, key);
        let text = match rejection {
            // The end of the connection is logged by the side that has opened it.
            Rejection::Own => None,
            Rejection::Removed => Some("Ignoring a route that is no longer configured"),
            Rejection::Slot(Slot::Account(_)) if self.info.pool_size() == 0 => {
                Some("Ignoring a route for a single account")
            }
            Rejection::Slot(Slot::Account(name)) => {
                let text = format!("No route for account \"{}\"", shown(name.as_bytes()));
                return self.refuse(parts, key, &text);
            }
            Rejection::Slot(Slot::Index(index)) => {
                return self.refuse(parts, key, &format!("Invalid route pool index: {index}"));
            }
        };
        if let Some(text) = text {
            log(parts, Level::Debug, key, format_args!("{text}"));
        }
        end(parts, key, CloseReason::DuplicateRoute);
    }
}

/// Sends the INFO of a member on the given connections.
///
/// # Cost
/// Linear in the number of other servers.
pub(super) fn send_report(parts: &mut Parts, (info, listeners): (RouteInfo, Vec<ConnKey>)) {
    let line = info.line();
    for listener in listeners {
        parts.connections.send(&mut parts.cx, listener, &line);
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
