//! The start and the end of a gateway connection.
//!
//! The acceptor sends INFO. The dialler checks the name of its cluster, and sends CONNECT, INFO and
//! PING. Nothing else confirms the login, so the PONG does.

use std::mem;
use std::time::Duration;

use super::Gateways;
use crate::client::CloseReason;
use crate::engine::connections::{Side, Wire};
use crate::engine::context::Context;
use crate::engine::parts::Parts;
use crate::engine::servers::{end, forget_old_wrappings, log, route_reason, shown};
use crate::engine::snapshot::DropReason;
use crate::engine::{Edge, Level, NewConnection};
use crate::gateway::name_hash;
use crate::interest::ConnKey;
use crate::proto::encode;
use crate::proto::gateway::GatewayInfo;
use crate::proto::route::RouteConnect;
use crate::proto::trace::PROTO_WITH_TRACES;
use crate::route::DialId;
use crate::time::Time;

/// Time in which the other server must send its INFO, unless the login timeout is longer.
const INFO_TIMEOUT: Duration = Duration::from_secs(5);

/// How far the start has come.
#[derive(Debug)]
enum Stage {
    /// An inbound connection has not sent CONNECT yet.
    AwaitingConnect,
    /// The INFO of the other server must arrive before this time.
    AwaitingInfo(Time),
    /// The other server has sent this INFO, but has not confirmed the login.
    AwaitingPong(Box<GatewayInfo>),
    /// Both servers have accepted each other since this time.
    Established(Box<GatewayInfo>, Time),
}

/// Connection to a server of another cluster.
#[derive(Debug)]
pub(super) struct Session {
    /// Attempt that has opened the connection. `None` if it is inbound.
    dial: Option<DialId>,
    stage: Stage,
    /// Last error that one of the two servers has found.
    error: Option<String>,
}

impl Session {
    pub(super) fn dial(&self) -> Option<DialId> {
        self.dial
    }

    /// Returns the INFO of the other server, once the connection is established.
    pub(super) fn peer(&self) -> Option<&GatewayInfo> {
        self.established().map(|it| it.0)
    }

    /// Like [`peer`](Self::peer), with the time of the establishment.
    pub(super) fn established(&self) -> Option<(&GatewayInfo, Time)> {
        match &self.stage {
            Stage::Established(peer, since) => Some((peer, *since)),
            _ => None,
        }
    }
}

impl Gateways {
    /// Starts the session of a new connection.
    pub(crate) fn open(&mut self, parts: &mut Parts, key: ConnKey, opened: &NewConnection) {
        let mut session = Session {
            dial: opened.dial,
            stage: Stage::AwaitingConnect,
            error: None,
        };
        if opened.dial.is_some() {
            session.stage = await_info(parts, key);
        } else {
            // A stranger does not learn the addresses of the other members.
            let own = self.info();
            let line = own.line(std::slice::from_ref(&own.gateway_url));
            parts.connections.send(&mut parts.cx, key, &line);
            parts.connections.start_login_deadline(&parts.cx, key);
        }
        self.sessions.insert(key, session);
    }

    /// Handles the CONNECT of an inbound connection.
    pub(super) fn handle_connect(
        &mut self,
        parts: &mut Parts,
        edge: &mut impl Edge,
        key: ConnKey,
        json: &[u8],
    ) {
        if !matches!(self.session(key).stage, Stage::AwaitingConnect) {
            return self.refuse(parts, key, "unexpected CONNECT on a gateway connection");
        }
        // Invalid JSON is reported by the general handling of CONNECT.
        if RouteConnect::parse(json).is_ok_and(|it| it.gateway.is_empty()) {
            return self.refuse(parts, key, "attempted to connect to gateway port");
        }
        // The input waits for the result of the login, so no INFO is handled before that.
        self.session(key).stage = await_info(parts, key);
        let (cx, interest) = (&mut parts.cx, &mut parts.interest);
        parts
            .connections
            .handle_connect(cx, interest, edge, key, json);
    }

    /// Handles an INFO, which describes its sender or a third cluster.
    pub(super) fn handle_info(&mut self, parts: &mut Parts, key: ConnKey, json: &[u8]) {
        let info = match GatewayInfo::parse(json) {
            Ok(info) => info,
            Err(error) => return parts.connections.refuse_json(&mut parts.cx, key, &error),
        };
        let session = self.session(key);
        match (&mut session.stage, session.dial) {
            (Stage::AwaitingConnect, _) => self.refuse(parts, key, "Authorization Violation"),
            (Stage::AwaitingInfo(_), None) => self.accept(parts, key, info),
            (Stage::AwaitingInfo(_), Some(id)) => self.log_in(parts, key, id, info),
            _ if info.is_report() => {
                self.clusters
                    .hear_of(&info.gateway, &info.gateway_urls, parts.cx.now)
            }
            _ if info.gateway_cmd != 0 || info.gateway_urls.is_empty() => {}
            (Stage::AwaitingPong(peer) | Stage::Established(peer, _), _) => {
                peer.gateway_urls = info.gateway_urls;
                self.adopt_urls(key);
            }
        }
    }

    /// Replaces the discovered addresses of a cluster with those of its outbound connection.
    fn adopt_urls(&mut self, key: ConnKey) {
        let session = &self.sessions[&key];
        let dial = session.dial.and_then(|id| self.clusters.attempt(id));
        if let Some((remote, peer)) = dial.map(|it| it.remote.clone()).zip(session.peer()) {
            self.clusters.set_urls(&remote, &peer.gateway_urls);
        }
    }

    /// Establishes an inbound connection whose login was accepted, and dials back.
    fn accept(&mut self, parts: &mut Parts, key: ConnKey, info: GatewayInfo) {
        let name = shown(info.gateway.as_bytes());
        if !self.clusters.admits(&info.gateway) {
            let text = format!("Connection to gateway \"{}\" rejected", self.info().gateway);
            log(
                parts,
                Level::Error,
                key,
                format_args!("Rejecting connection from gateway \"{name}\""),
            );
            let (cx, reason) = (&mut parts.cx, CloseReason::ProtocolViolation);
            return parts.connections.end_with_error(cx, key, &text, reason);
        }
        if !self.add_wire(parts, key, Side::Inbound, &info) {
            return;
        }
        let text = format_args!("Inbound gateway connection from \"{name}\" registered");
        log(parts, Level::Info, key, text);
        self.clusters
            .hear_of(&info.gateway, &info.gateway_urls, parts.cx.now);
        let lines = [self.info().line(&self.urls), self.reports(&info.gateway)].concat();
        parts.connections.send(&mut parts.cx, key, &lines);
        self.session(key).stage = Stage::Established(Box::new(info), parts.cx.now);
        self.announcer.add(parts, key);
    }

    /// Answers the first INFO on an outbound connection.
    fn log_in(&mut self, parts: &mut Parts, key: ConnKey, id: DialId, info: GatewayInfo) {
        let Some(dial) = self.clusters.attempt(id) else {
            return end(parts, key, CloseReason::RouteRemoved);
        };
        if info.gateway != dial.remote.name {
            // A server outside of the expected cluster must not get the password.
            self.session(key).error = Some(match info.gateway.as_bytes() {
                b"" => "attempted to connect to wrong port".to_owned(),
                name => format!("the server there is in the cluster \"{}\"", shown(name)),
            });
            return end(parts, key, CloseReason::ProtocolViolation);
        }
        let of_url = dial.url.credentials.as_ref();
        let of_url = of_url.and_then(|(user, password)| Some((user.reveal(), password.as_ref()?)));
        let own = self.clusters.config().credentials.as_ref();
        let login = of_url.or(own.map(|(user, password)| (&**user, password)));
        let lines = [
            &self.info().connect_line(login),
            &self.info().line(&self.urls),
            encode::PING,
        ]
        .concat();
        if !self.add_wire(parts, key, Side::Outbound, &info) {
            return;
        }
        parts.connections.send(&mut parts.cx, key, &lines);
        parts.connections[key].ping.handle_probe(parts.cx.now);
        self.outbound.insert(name_hash(&info.gateway), key);
        self.session(key).stage = Stage::AwaitingPong(Box::new(info));
    }

    /// Lets interest and messages cross a connection. Returns `false` if it is closed instead.
    fn add_wire(
        &mut self,
        parts: &mut Parts,
        key: ConnKey,
        side: Side,
        info: &GatewayInfo,
    ) -> bool {
        if !(info.gateway_iom && info.gateway_nrp) {
            self.refuse(parts, key, "gateways need nats-server 2.9 or later");
            return false;
        }
        let wire = Wire {
            is_pinned: false,
            has_via: info.via,
            has_imports: info.via,
            has_traces: info.proto >= PROTO_WITH_TRACES,
            name: info.server_name.as_str().into(),
            origin: info.gateway.as_bytes().into(),
            ..Wire::new(side, info.headers && self.info().headers)
        };
        parts.connections.wires_mut().insert(key, wire);
        let texts = parts.connections[key].client.texts.get_or_insert_default();
        texts.name = format!("{:.64}", info.server_id).into();
        true
    }

    /// Establishes an outbound connection at its first PONG.
    pub(super) fn confirm(&mut self, parts: &mut Parts, key: ConnKey) {
        let session = self.session(key);
        let (Stage::AwaitingPong(peer), Some(id)) = (&mut session.stage, session.dial) else {
            return;
        };
        let name = &peer.gateway;
        let text = format_args!("Outbound gateway connection to \"{name}\" registered");
        log(parts, Level::Info, key, text);
        session.stage = Stage::Established(mem::take(peer), parts.cx.now);
        self.clusters.establish(id);
        self.adopt_urls(key);
        parts.cx.stats.gateways += 1;
        (self.has_joined, self.has_news, self.review_at) = (true, true, Time::ZERO);
    }

    /// Handles the timer of a connection.
    pub(crate) fn check_deadline(&mut self, parts: &mut Parts, key: ConnKey) {
        match self.session(key).stage {
            Stage::AwaitingInfo(until) if until > parts.cx.now => {
                parts.connections.schedule_timer(key, until)
            }
            Stage::AwaitingInfo(_) => {
                self.session(key).error = Some("timeout waiting for INFO".to_owned());
                end(parts, key, CloseReason::AuthenticationTimeout)
            }
            _ => forget_old_wrappings(parts, key),
        }
    }

    /// Logs an `-ERR` of the other server, which closes the connection itself if it has to.
    pub(super) fn handle_error(&mut self, parts: &mut Parts, key: ConnKey, text: &[u8]) {
        let (session, text) = (self.session(key), format!("Gateway Error {}", shown(text)));
        // The end of an attempt repeats the error as often as the options say.
        if session.dial.is_none() || session.peer().is_some() {
            log(parts, Level::Error, key, format_args!("{text}"));
        }
        session.error = Some(text);
    }

    /// Logs `text` as an error, sends it to the other server and closes the connection.
    pub(super) fn refuse(&mut self, parts: &mut Parts, key: ConnKey, text: &str) {
        self.session(key).error = Some(text.to_owned());
        let reason = CloseReason::ProtocolViolation;
        parts.connections.refuse(&mut parts.cx, key, text, reason);
    }

    /// Removes a connection that has ended, logs its end, and plans the next attempt.
    ///
    /// # Cost
    /// Linear in the number of gateway connections.
    pub(crate) fn forget(&mut self, parts: &mut Parts, key: ConnKey, reason: CloseReason) {
        let Some(session) = self.sessions.remove(&key) else {
            return;
        };
        self.outbound.retain(|_, other| *other != key);
        self.announcer.remove(key);
        self.unknown.forget(key);
        let reason = route_reason(reason);
        if let Some(GatewayInfo { gateway, .. }) = session.peer() {
            let text = format_args!("Gateway connection closed: {reason} - Remote: {gateway}");
            log(parts, Level::Info, key, text);
            if session.dial.is_some() {
                parts.cx.stats.gateways -= 1;
                self.review_at = Time::ZERO;
            }
            if session.dial.is_some() && parts.connections[key].is_stuck {
                let cx = &mut parts.cx;
                parts
                    .connections
                    .count_drop(cx, key, DropReason::Ended, 1, b"");
            }
        } else {
            let text = format_args!("Gateway connection closed: {reason}");
            log(parts, Level::Debug, key, text);
        }
        if let Some(id) = session.dial {
            self.end_attempt(
                &mut parts.cx,
                id,
                session.error.as_deref().unwrap_or(reason),
            );
        }
    }

    /// Ends an attempt or its connection, and logs a failure.
    ///
    /// # Cost
    /// Linear in the number of gateway connections.
    pub(crate) fn end_attempt(&mut self, cx: &mut Context, id: DialId, error: &str) {
        let Some(dial) = self.clusters.attempt(id).cloned() else {
            return;
        };
        let (name, url) = (&dial.remote.name, &dial.url);
        let mut peers = self.sessions.values().filter_map(Session::peer);
        let dials_here = peers.any(|it| it.gateway == *name);
        if let Some(failure) = self.clusters.end(id, error, dials_here, cx.now) {
            let is_error = cx.config.error_reports.selects(failure);
            let (level, attempt) = (
                if is_error { Level::Error } else { Level::Debug },
                failure.attempt,
            );
            let text = format_args!(
                "Error connecting to gateway \"{name}\" at \"{url}\" (attempt {attempt}): {error}"
            );
            cx.log.add_plain(level, text);
        }
    }
}

/// Starts the wait for the INFO of the other server.
fn await_info(parts: &mut Parts, key: ConnKey) -> Stage {
    let login = parts.cx.config.auth_for(parts.connections[key].peer.kind);
    let until = parts.cx.now + INFO_TIMEOUT.max(login.timeout);
    parts.connections.schedule_timer(key, until);
    Stage::AwaitingInfo(until)
}
