//! The login of this server at its hubs.
//!
//! The [`Edge`] opens a connection and reads the first INFO. The engine then sends CONNECT, and
//! waits for the INFO with its permissions before it announces any interest.

use std::sync::Arc;
use std::time::Duration;

use super::Leaves;
use super::payloads::with_room;
use super::session::{Session, Stage};
use crate::auth::User;
use crate::client::CloseReason;
use crate::engine::connections::Side;
use crate::engine::context::Context;
use crate::engine::parts::Parts;
use crate::engine::routes::Routes;
use crate::engine::servers::{end, forget_old_wrappings, log, shown};
use crate::engine::{Edge, Level, NewConnection};
use crate::interest::ConnKey;
use crate::leaf::{HubGreeting, rules_of_hub};
use crate::permissions::{Permissions, Rules};
use crate::proto::leaf::{HubInfo, LeafConnect};
use crate::proto::trace::PROTO_WITH_TRACES;
use crate::route::DialId;

/// Time in which a hub must confirm a login. It allows for a slow connection and an auth callout.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);

impl Leaves {
    /// Closes the connections to hubs if the name of the cluster has changed. Under two names, the
    /// members would get each other's messages once more through the hub.
    ///
    /// # Cost
    /// Visits all connections after such a change.
    pub(super) fn follow_origin(&mut self, parts: &mut Parts, routes: &Routes) {
        let info = &parts.cx.config.info;
        let shared_name = parts
            .cx
            .config
            .leaves
            .as_ref()
            .map_or("", |it| &it.cluster_name);
        let origin = match parts.cx.config.cluster {
            Some(_) => routes.origin(),
            None if !shared_name.is_empty() => shared_name,
            None if info.server_name == info.server_id => "",
            None => &info.server_name,
        };
        if self.origin != origin {
            origin.clone_into(&mut self.origin);
            for (&key, _) in self.sessions.iter().filter(|(_, it)| it.dial.is_some()) {
                end(parts, key, CloseReason::RouteRemoved);
            }
        }
    }

    /// # Cost
    /// Starts at most one attempt for each remote.
    pub(super) fn start_dials(&mut self, parts: &mut Parts, edge: &mut impl Edge) {
        while let Some(dial) = self.dialler.next_dial(parts.cx.now) {
            if parts.cx.config.debug {
                let text = format_args!(
                    "Trying to connect as leafnode to remote server on \"{}\"",
                    dial.url
                );
                parts.cx.log.add_plain(Level::Debug, text);
            }
            edge.dial_hub(dial);
        }
    }

    /// Ends an attempt or its connection, and logs a failure.
    pub(crate) fn end_attempt(
        &mut self,
        cx: &mut Context,
        id: DialId,
        error: &str,
        pause: Duration,
    ) {
        let url = self.dialler.attempt(id).map(|dial| dial.url.to_string());
        let Some((url, failure)) = url.zip(self.dialler.end(id, error, pause, cx.now)) else {
            return;
        };
        let is_error = cx.config.error_reports.selects(failure);
        if is_error || cx.config.debug {
            let level = if is_error { Level::Error } else { Level::Debug };
            let attempt = failure.attempt;
            let text = format_args!(
                "Error trying to connect as leafnode to remote server \"{url}\" \
                 (attempt {attempt}): {error}"
            );
            cx.log.add_plain(level, text);
        }
    }

    /// Starts the session of a connection to a hub, and sends CONNECT.
    pub(crate) fn open_to_hub(
        &mut self,
        parts: &mut Parts,
        key: ConnKey,
        opened: &NewConnection,
        greeting: HubGreeting,
    ) {
        let until = parts.cx.now + LOGIN_TIMEOUT;
        if let Some(id) = opened.dial {
            self.dialler.set_login_expiry(id, greeting.expires);
            if opened.encryption.is_some() {
                self.dialler.demand_tls(id);
            }
        }
        self.sessions
            .insert(key, Session::new(opened, Stage::AwaitingInfo(until)));
        let Some(dial) = opened.dial.and_then(|id| self.dialler.attempt(id)) else {
            return end(parts, key, CloseReason::RouteRemoved);
        };
        let (info, mut credentials) = (greeting.info, greeting.signed);
        if info.client_id == 0 || info.leafnode_urls.is_none() && !info.info_on_connect {
            self.session(key).error = Some("attempted to connect to wrong port".to_owned());
            return end(parts, key, CloseReason::ProtocolViolation);
        }
        if let Some((user, password)) = &dial.url.credentials {
            credentials.user = Some(user.reveal().into());
            credentials.password.clone_from(password);
            credentials.token = password.is_none().then(|| user.clone());
        }
        let is_isolated = dial.remote.is_isolated;
        let own = &parts.cx.config.info;
        let connect = LeafConnect {
            version: own.version.clone(),
            server_id: own.server_id.clone(),
            name: own.server_name.clone(),
            cluster: self.origin.clone(),
            headers: own.headers,
            via: true,
            jetstream: own.jetstream,
            domain: own.domain.clone(),
            deny_pub: dial.remote.deny_imports.clone(),
            isolate: dial.remote.requests_isolation,
            protocol: PROTO_WITH_TRACES,
            remote_account: dial.remote.account.to_string(),
            ..LeafConnect::default()
        };
        parts
            .connections
            .send(&mut parts.cx, key, &connect.line(&credentials));
        let session = self.session(key);
        session.is_isolated = is_isolated;
        session.compression = greeting.compression;
        session.round_trip = greeting.round_trip;
        match info.info_on_connect {
            true => parts.connections.schedule_timer(key, until),
            false => self.handle_info(
                parts,
                key,
                &HubInfo {
                    connect_info: true,
                    ..info
                },
            ),
        }
    }

    /// Handles the timer of a connection.
    pub(crate) fn check_deadline(&mut self, parts: &mut Parts, key: ConnKey) {
        match self.session(key).stage {
            Stage::AwaitingInfo(until) if until > parts.cx.now => {
                parts.connections.schedule_timer(key, until)
            }
            Stage::AwaitingInfo(_) => end(parts, key, CloseReason::AuthenticationTimeout),
            Stage::Established if parts.connections[key].peer.is_dialled() => {
                forget_old_wrappings(parts, key)
            }
            _ => {}
        }
    }

    /// Handles an INFO that follows CONNECT. That of an accepted leaf has nothing of use.
    pub(super) fn handle_info(&mut self, parts: &mut Parts, key: ConnKey, info: &HubInfo) {
        let session = self.session(key);
        let Some(id) = session.dial else {
            return;
        };
        if info.connect_info && matches!(session.stage, Stage::AwaitingInfo(_)) {
            self.join(parts, key, id, info);
        }
        let learned = self.payload_limit(parts, key);
        // A hub that has not accepted the login must not learn more by naming other addresses.
        if let Some(wire) = parts.connections.wires_mut().get_mut(key) {
            if info.max_payload != 0 {
                let told = usize::try_from(info.max_payload).unwrap_or(usize::MAX);
                let told = if wire.has_via { with_room(told) } else { told };
                wire.body_bytes_max = told.min(learned);
            }
            self.discover(id, info);
        }
    }

    /// Replaces the discovered addresses of an attempt's remote with those in `info`.
    fn discover(&mut self, id: DialId, info: &HubInfo) {
        let Some(dial) = self.dialler.attempt(id).cloned() else {
            return;
        };
        let reported = match dial.url.websocket_path {
            Some(_) => &info.ws_connect_urls[..],
            None => info.leafnode_urls.as_deref().unwrap_or_default(),
        };
        if !dial.remote.ignores_discovered {
            self.dialler.discover(&dial.remote, &dial.url, reported);
        }
    }

    /// Joins the local account to a hub that has accepted the login.
    fn join(&mut self, parts: &mut Parts, key: ConnKey, id: DialId, info: &HubInfo) {
        let Some(remote) = self.dialler.attempt(id).map(|dial| &dial.remote) else {
            return;
        };
        let rules = rules_of_hub(info, remote);
        let user = User {
            name: Box::default(),
            permissions: (rules != Rules::default()).then(|| Arc::new(Permissions::new(rules))),
            account: Some(Arc::clone(&remote.account)),
            terms: None,
        };
        parts.connections[key]
            .client
            .texts
            .get_or_insert_default()
            .name = info.server_name.as_str().into();
        if !parts.connections.set_user(
            &mut parts.cx,
            &mut parts.interest,
            key,
            Some(Arc::new(user)),
        ) {
            return;
        }
        self.warn_of_second_way(parts, key, &info.cluster);
        let hub = LeafConnect {
            server_id: info.server_id.clone(),
            name: info.server_name.clone(),
            cluster: info.cluster.clone(),
            headers: info.headers,
            via: info.via,
            protocol: info.proto,
            jetstream: info.jetstream,
            domain: info.domain.clone(),
            remote_account: info.remote_account.clone(),
            ..LeafConnect::default()
        };
        self.dialler.establish(id);
        self.establish(parts, key, &hub);
    }

    /// Logs that the account of `key` already has a connection into `cluster`. No loop shows this.
    ///
    /// # Cost
    /// Linear in the number of connections.
    fn warn_of_second_way(&self, parts: &mut Parts, key: ConnKey, cluster: &str) {
        let connections = &parts.connections;
        let leads_there = |&other: &ConnKey| {
            let wire = connections.wires().get(other);
            wire.is_some_and(|it| it.side == Side::Hub && *it.origin == *cluster.as_bytes())
                && connections[other].account() == connections[key].account()
        };
        if !cluster.is_empty() && self.sessions.keys().any(leads_there) {
            let name = shown(cluster.as_bytes());
            let text = format_args!(
                "Two remotes of one account lead into the cluster \"{name}\", so messages can \
                 cross twice. List its URLs in one remote"
            );
            log(parts, Level::Warn, key, text);
        }
    }
}
