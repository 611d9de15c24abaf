//! Start of a connection to another server.
//!
//! The server that has opened the connection sends CONNECT and INFO at once. The other one answers
//! with its INFO when it has checked the CONNECT. It does not wait longer than [`GREETING_DELAY`],
//! because clients and monitoring tools expect to see an INFO. A route is *registered* when the
//! INFO of the other server has arrived. Both sides then exchange their interest.

use std::net::SocketAddr;
use std::time::Duration;

use super::Engine;
use crate::client::CloseReason;
use crate::engine::connection::{Job, Peer};
use crate::engine::flow::Flow;
use crate::engine::{Edge, Level, NewConnection};
use crate::interest::{ConnKey, Progress};
use crate::proto::route::{Dialect, RouteConnect, RouteInfo};
use crate::quote::Printable;
use crate::route::{DialId, Slot};
use crate::time::Time;

/// How long to wait for CONNECT on an inbound route before sending INFO anyway.
///
/// The delay avoids a reconnect loop: if nats-server 2.x receives INFO before its credentials are
/// rejected, it reconnects immediately, thousands of times per second.
const GREETING_DELAY: Duration = Duration::from_millis(100);
/// Time allowed for another server to log in and send its INFO on an incoming connection, unless
/// the login timeout is longer.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(5);
/// Time allowed for another server to send its INFO on an outgoing connection, unless the login
/// timeout is longer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// Time after an error in which it counts as the reason for the end of a connection.
const ERROR_AGE_MAX: Duration = Duration::from_secs(1);
/// Maximum length in bytes of a text of another server that is kept for logs and pages.
const TEXT_BYTES_MAX: usize = 256;

/// Handshake state of a route connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// Waiting for the peer's INFO. The connection is closed if it has not arrived by `until`.
    Opening { until: Time },
    /// The peer's INFO has arrived, but an older connection to it is in the way.
    Held,
    /// The peer's INFO has arrived and the route is established.
    Registered,
}

/// Connection to another server.
#[derive(Debug)]
pub(super) struct Session {
    /// Id of the outbound connection attempt. `None` if the peer initiated the connection.
    pub(super) dial: Option<DialId>,
    /// Address that was dialled. `None` if the peer initiated the connection.
    pub(super) dialled_address: Option<SocketAddr>,
    pub(super) stage: Stage,
    /// Cluster name in the peer's CONNECT and whether it is dynamic, until the login has succeeded.
    offered_name: Option<(String, bool)>,
    /// Revision of the INFO that was last sent to the peer. `None` if none has been sent.
    pub(super) greeted: Option<u32>,
    /// Whether this is the one registered connection to the peer that carries the local interest.
    pub(super) is_main: bool,
    /// Whether the connection is pinned to an account, so that its lines name none.
    pub(super) is_pinned: bool,
    /// Whether the peer accepts INFO updates.
    pub(super) accepts_updates: bool,
    /// Whether the peer supports message headers.
    pub(super) has_headers: bool,
    /// Progress of announcing local subscriptions to the peer.
    pub(super) progress: Progress,
    /// Progress of re-announcing all local subscriptions to a peer that may have ignored some of
    /// them.
    pub(super) repetition: Option<Progress>,
    /// When data was last received from the peer.
    pub(super) last_input: Time,
    /// Probe that waits for a sign of life from the peer.
    pub(super) probe: Option<Probe>,
    /// Details of [`Stage::Held`].
    pub(super) held: Option<Box<Held>>,
    /// Time and text of the last error that one of the two servers found.
    pub(super) error: Option<(Time, String)>,
}

/// PING with a short deadline, which checks whether a route is alive.
#[derive(Clone, Copy, Debug)]
pub(super) struct Probe {
    /// When the probe began.
    pub(super) since: Time,
}

/// Connection that waits for the probe of an older one to the same server.
#[derive(Debug)]
pub(super) struct Held {
    /// INFO that the peer has sent on the connection.
    pub(super) info: RouteInfo,
    /// Time before which the connection is not closed.
    pub(super) until: Time,
}

/// Returns the printable start of a text of another server.
pub(super) fn shown(text: &[u8]) -> Printable<'_> {
    Printable(&text[..text.len().min(TEXT_BYTES_MAX)])
}

impl Session {
    /// Returns the error that explains why the connection ends at `now`, if there is one.
    pub(super) fn recent_error(&self, now: Time) -> Option<&str> {
        let (at, text) = self.error.as_ref()?;
        (now.since(*at) <= ERROR_AGE_MAX).then_some(text)
    }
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
        let timeout = match accepted.dial {
            Some(_) => ANSWER_TIMEOUT,
            None => REGISTRATION_TIMEOUT,
        };
        let until = self.now + timeout.max(self.config.auth.timeout);
        let Some(routes) = &mut self.routes else {
            return;
        };
        let session = Session {
            dial: accepted.dial,
            dialled_address: accepted.dial.and_then(|id| routes.mesh.dialled_address(id)),
            stage: Stage::Opening { until },
            offered_name: None,
            greeted: None,
            is_main: false,
            is_pinned: false,
            accepts_updates: false,
            has_headers: false,
            progress: Progress::new(Dialect::One),
            repetition: None,
            last_input: self.now,
            probe: None,
            held: None,
            error: None,
        };
        routes.sessions.insert(key.0, session);
        if let Some(dial) = accepted.dial {
            let (_, credentials) = routes.mesh.purpose(dial);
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
    pub(super) fn greet_route(&mut self, key: ConnKey) {
        let Some(routes) = &mut self.routes else {
            return;
        };
        if let Some(session) = routes.sessions.get_mut(&key.0)
            && session.greeted.is_none()
        {
            session.greeted = Some(routes.info_revision);
            // Only the side that dials names the place of the connection in the pool.
            let (route_pool_idx, route_account) =
                match session.dial.map(|id| routes.mesh.purpose(id).0) {
                    None => (0, None),
                    Some(Slot::Index(index)) => (index.into(), None),
                    Some(Slot::Account(name)) => (0, Some(name)),
                };
            let info = RouteInfo {
                route_pool_idx,
                route_account,
                ..routes.info.clone()
            };
            self.enqueue(key, &info.line());
        }
    }

    /// Handles a route's timer by sending the delayed INFO, or by closing the connection if the
    /// peer has not responded in time.
    pub(in crate::engine) fn check_route_deadline(&mut self, edge: &mut impl Edge, key: ConnKey) {
        let Some(session) = self.route_session(key) else {
            return;
        };
        let until = match session.stage {
            Stage::Opening { until } => until,
            Stage::Held => return self.check_held(edge, key),
            Stage::Registered => {
                self.check_probe(edge, key);
                return;
            }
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
            self.set_route_error(key, "timeout waiting for INFO");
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
        // nats-server sends its INFO only after ours, and closes if ours has another name.
        let offered = self.route_session(key).and_then(|s| s.offered_name.take());
        if let (Some((name, is_dynamic)), Some(routes)) = (offered, &mut self.routes) {
            routes.adopt_name(&name, is_dynamic);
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
        let routes = self.routes.as_ref();
        let conflict =
            routes.and_then(|r| r.name_conflict(&connect.cluster, connect.cluster_dynamic));
        let refusal = if !connect.gateway.is_empty() {
            let name = Printable(connect.gateway.as_bytes());
            format!("Rejecting connection from gateway \"{name}\" on the Route port")
        } else if let Some(text) = conflict {
            text
        } else {
            if let Some(session) = self.route_session(key) {
                session.offered_name = Some((connect.cluster, connect.cluster_dynamic));
            }
            return true;
        };
        self.refuse_route(edge, key, &refusal);
        false
    }

    fn set_route_error(&mut self, key: ConnKey, text: &str) {
        let now = self.now;
        if let Some(session) = self.route_session(key) {
            session.error = Some((now, shown(text.as_bytes()).to_string()));
        }
    }

    /// Logs `text` as an error, sends it to the peer and closes the connection.
    pub(super) fn refuse_route(&mut self, edge: &mut impl Edge, key: ConnKey, text: &str) -> Flow {
        self.set_route_error(key, text);
        if let Some(connection) = self.connections.find(key) {
            self.log
                .add(Level::Error, &connection.peer, format_args!("{text}"));
        }
        self.end_with_error(edge, key, text, CloseReason::AuthenticationFailure);
        Flow::Closed
    }
}
