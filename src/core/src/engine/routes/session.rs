//! Start of a connection to another server.
//!
//! The server that has opened the connection sends CONNECT and INFO at once. The other one answers
//! with its INFO when it has checked the CONNECT. It does not wait longer than [`GREETING_DELAY`],
//! because clients and monitoring tools expect to see an INFO. A route is *registered* when the
//! INFO of the other server has arrived. Both sides then exchange their interest.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use super::Routes;
use super::late_marks::LateMarks;
use crate::accounts::AccountId;
use crate::client::CloseReason;
use crate::engine::connections::Wait;
use crate::engine::parts::Parts;
use crate::engine::servers::{end, log, shown};
use crate::engine::{Level, NewConnection};
use crate::interest::{ConnKey, Progress};
use crate::proto::route::{Dialect, RouteConnect, RouteInfo};
use crate::quote::Printable;
use crate::route::{Attempt, Carried, DialId, Slot};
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

/// Handshake state of a route connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// Waiting for the peer's INFO. The connection is closed if it has not arrived by `until`.
    Opening { until: Time },
    /// The peer's INFO has arrived, but an older connection to it is in the way.
    Held,
    /// The peer's INFO has arrived and the route is established.
    Registered,
    /// The peer's INFO has arrived, and the connection is a channel instead of a route.
    Channel,
}

/// Connection to another server.
#[derive(Debug)]
pub(super) struct Session {
    /// Id of the outbound connection attempt. `None` if the peer initiated the connection.
    pub(super) dial: Option<DialId>,
    /// Address that was dialled. `None` if the peer initiated the connection.
    pub(super) dialled_address: Option<SocketAddr>,
    /// The way on which this server has dialled the route, and dials its channels.
    pub(super) attempt: Option<Box<Attempt>>,
    pub(super) stage: Stage,
    /// Whether [`Routes::relay`] delivers the messages.
    pub(super) has_fast_path: bool,
    /// Number of the PING that the route is late with.
    pub(super) late_until: Option<u64>,
    /// The fences for which the messages of the route are marked as late.
    pub(super) late_marks: LateMarks,
    /// `last_input` and the number of unhandled bytes at the last tick of a member.
    pub(super) input_at_tick: (Time, usize),
    /// Number of ticks since that has changed.
    pub(super) silent_ticks: u8,
    /// Why the route would endanger the streams.
    pub(super) refusal: Option<String>,
    /// Cluster name in the peer's CONNECT and whether it is dynamic, until the login has succeeded.
    offered_name: Option<(String, bool)>,
    /// Revision of the INFO that was last sent to the peer. `None` if none has been sent.
    pub(super) greeted: Option<u32>,
    /// Whether this is the registered connection with which the peer has joined.
    pub(super) is_main: bool,
    /// Whether the connection is pinned to an account, so that its lines name none.
    pub(super) is_pinned: bool,
    /// Accounts whose interest this server announces on the connection.
    pub(super) carried: Carried,
    /// Accounts with imported services in which the peer has announced interest.
    pub(super) heard_of: BTreeSet<AccountId>,
    /// Number of subscriptions that the peer has in the system account.
    pub(super) system_subscriptions: usize,
    /// Whether the peer accepts INFO updates.
    pub(super) accepts_updates: bool,
    /// Progress of announcing local subscriptions to the peer.
    pub(super) progress: Progress,
    /// Progress of re-announcing all local subscriptions to a peer that may have ignored some of
    /// them.
    pub(super) repetition: Option<Progress>,
    /// When data was last received from the peer.
    pub(super) last_input: Time,
    /// Start of the probe that waits for a sign of life from the peer.
    pub(super) probed_at: Option<Time>,
    /// Details of [`Stage::Held`].
    pub(super) held: Option<Box<Held>>,
    /// Time and text of the last error that one of the two servers found.
    pub(super) error: Option<(Time, String)>,
}

/// Connection that waits for the probe of an older one to the same server.
#[derive(Debug)]
pub(super) struct Held {
    /// INFO that the peer has sent on the connection.
    pub(super) info: RouteInfo,
    /// Older connection, which is being probed.
    pub(super) older: ConnKey,
    /// Time before which the connection is not closed.
    pub(super) until: Time,
}

impl Session {
    /// Brings `has_fast_path` up to date on a registered route.
    pub(super) fn choose_path(&mut self) {
        self.has_fast_path =
            self.progress.dialect() == Dialect::Two && self.late_marks.oldest().is_none();
    }

    /// Returns the error that explains why the connection ends at `now`, if there is one.
    pub(super) fn recent_error(&self, now: Time) -> Option<&str> {
        let (at, text) = self.error.as_ref()?;
        (now.since(*at) <= ERROR_AGE_MAX).then_some(text)
    }
}

impl Routes {
    /// Starts the session of a new connection from or to another server.
    pub(crate) fn open(&mut self, parts: &mut Parts, key: ConnKey, accepted: &NewConnection) {
        if !accepted.is_logged {
            let level = match self.expects_other_connections() {
                true => Level::Debug,
                false => Level::Info,
            };
            log(parts, level, key, format_args!("Route connection created"));
        }
        let timeout = accepted
            .dial
            .map_or(REGISTRATION_TIMEOUT, |_| ANSWER_TIMEOUT);
        let login = parts.cx.config.auth_for(accepted.kind);
        let (now, timeout) = (parts.cx.now, timeout.max(login.timeout));
        let session = Session {
            dial: accepted.dial,
            dialled_address: accepted.dial.and_then(|id| self.mesh.dialled_address(id)),
            stage: Stage::Opening {
                until: now + timeout,
            },
            attempt: accepted
                .dial
                .and_then(|id| self.mesh.attempt(id))
                .map(Box::new),
            has_fast_path: false,
            late_until: None,
            late_marks: LateMarks::default(),
            input_at_tick: (Time::NEVER, 0),
            silent_ticks: 0,
            refusal: None,
            offered_name: None,
            greeted: None,
            is_main: false,
            is_pinned: false,
            carried: Carried::Nothing,
            heard_of: BTreeSet::new(),
            system_subscriptions: 0,
            accepts_updates: false,
            progress: Progress::new(Dialect::One),
            repetition: None,
            last_input: now,
            probed_at: None,
            held: None,
            error: None,
        };
        self.sessions.insert(key.0, session);
        if let Some(dial) = accepted.dial {
            self.send_connect(parts, key, dial);
            self.greet(parts, key);
            parts.connections.schedule_timer(key, now + timeout);
        } else {
            parts.connections.start_login_deadline(&parts.cx, key);
            parts.connections.schedule_timer(key, now + GREETING_DELAY);
        }
    }

    fn send_connect(&mut self, parts: &mut Parts, key: ConnKey, dial: DialId) {
        let credentials = match self.channels.dial(Some(dial)) {
            Some(channel) => channel.credentials.clone(),
            None => self.mesh.purpose(dial).1,
        };
        let configured = || parts.cx.config.cluster.as_ref()?.credentials.clone();
        let (user, pass) = credentials.or_else(configured).unzip();
        let connect = RouteConnect {
            user,
            pass,
            name: self.info.server_id.clone(),
            cluster: self.info.cluster.clone(),
            cluster_dynamic: self.info.cluster_dynamic,
            tls_required: self.info.tls_required,
            headers: self.info.headers,
            ..RouteConnect::default()
        };
        log(
            parts,
            Level::Debug,
            key,
            format_args!("Route connect msg sent"),
        );
        parts.connections.send(&mut parts.cx, key, &connect.line());
    }

    /// Sends the first INFO to another server, unless it has already been sent.
    pub(super) fn greet(&mut self, parts: &mut Parts, key: ConnKey) {
        let (revision, session) = (self.info_revision, self.session(key));
        if session.greeted.is_some() {
            return;
        }
        session.greeted = Some(revision);
        let dial = session.dial;
        // Only the side that dials names the place of the connection in the pool.
        let (route_pool_idx, route_account) = match dial.map(|id| self.mesh.purpose(id).0) {
            None => (0, None),
            Some(Slot::Index(index)) => (index.into(), None),
            Some(Slot::Account(name)) => (0, Some(name)),
        };
        let info = RouteInfo {
            route_pool_idx,
            route_account,
            channel: self.channels.dial(dial).map(|it| it.request.clone()),
            ..self.info.clone()
        };
        parts.connections.send(&mut parts.cx, key, &info.line());
    }

    /// Sends the delayed INFO, or closes the connection if the peer has sent none by `until`.
    pub(super) fn check_opening(&mut self, parts: &mut Parts, key: ConnKey, until: Time) {
        if until <= parts.cx.now {
            self.session(key).error = Some((parts.cx.now, "timeout waiting for INFO".to_owned()));
            return end(parts, key, CloseReason::AuthenticationTimeout);
        }
        // A login in progress decides about the INFO.
        if !parts.connections[key].waits_for(Wait::Login) {
            self.greet(parts, key);
        }
        parts.connections.schedule_timer(key, until);
    }

    /// Finishes the CONNECT of another server whose credentials have been accepted.
    pub(crate) fn finish_connect(&mut self, parts: &mut Parts, key: ConnKey) {
        if !parts.connections[key].client.lang().is_empty() {
            return self.refuse(parts, key, "Attempted To Connect To Route Port");
        }
        // nats-server sends its INFO only after ours, and closes if ours has another name.
        if let Some((name, is_dynamic)) = self.session(key).offered_name.take() {
            self.adopt_name(&name, is_dynamic);
        }
        self.greet(parts, key);
    }

    /// Checks the fields of a CONNECT that only servers send. Returns `false` if it was refused.
    pub(super) fn check_connect(&mut self, parts: &mut Parts, key: ConnKey, json: &[u8]) -> bool {
        // Invalid JSON is reported by the general handling of CONNECT.
        let Ok(connect) = RouteConnect::parse(json) else {
            return true;
        };
        let refusal = if !connect.gateway.is_empty() {
            let name = Printable(connect.gateway.as_bytes());
            format!("Rejecting connection from gateway \"{name}\" on the Route port")
        } else if let Some(text) = self.name_conflict(&connect.cluster, connect.cluster_dynamic) {
            text
        } else {
            self.session(key).offered_name = Some((connect.cluster, connect.cluster_dynamic));
            return true;
        };
        self.refuse(parts, key, &refusal);
        false
    }

    /// Logs `text` as an error, sends it to the peer and closes the connection.
    pub(super) fn refuse(&mut self, parts: &mut Parts, key: ConnKey, text: &str) {
        self.session(key).error = Some((parts.cx.now, shown(text.as_bytes()).to_string()));
        parts
            .connections
            .refuse(&mut parts.cx, key, text, CloseReason::AuthenticationFailure);
    }
}
