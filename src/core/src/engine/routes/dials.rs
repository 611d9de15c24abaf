//! Results of lookups and dials, the end of routes, and the log lines about them.

use std::net::SocketAddr;
use std::num::NonZeroU32;

use super::Engine;
use super::session::{Stage, shown};
use crate::client::CloseReason;
use crate::engine::flow::Flow;
use crate::engine::log::Log;
use crate::engine::{Level, Mutant};
use crate::interest::ConnKey;
use crate::proto::route::RouteInfo;
use crate::quote::Printable;
use crate::route::{Address, Dial, DialId, Failure, Plan};
use crate::time::Time;

/// How many failed attempts to reach a server there are for each one that is logged as an error.
/// The first one always is, and the others are debug lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ErrorReports {
    /// Number of attempts for a URL that has never led to a route.
    pub connect: NonZeroU32,
    /// Number of attempts after a route was lost.
    pub reconnect: NonZeroU32,
}

impl Default for ErrorReports {
    /// Returns the defaults of nats-server: 3600 and 1.
    fn default() -> Self {
        ErrorReports {
            connect: NonZeroU32::MIN.saturating_add(3599),
            reconnect: NonZeroU32::MIN,
        }
    }
}

impl ErrorReports {
    fn selects(self, failure: Failure) -> bool {
        let interval = if failure.is_reconnect {
            self.reconnect
        } else {
            self.connect
        };
        failure.attempt == 1 || failure.attempt.is_multiple_of(interval.get())
    }
}

/// Returns the name of a server for the log, or its ID if it has no name.
pub(super) fn server_name(info: &RouteInfo) -> Printable<'_> {
    match info.server_name.as_str() {
        "" => shown(info.server_id.as_bytes()),
        name => shown(name.as_bytes()),
    }
}

impl Engine {
    /// Reports the result of [`Edge::resolve`](crate::engine::Edge::resolve): at least one address,
    /// or an error message.
    pub fn handle_lookup(&mut self, id: DialId, result: Result<&[SocketAddr], &str>, now: Time) {
        self.now = now;
        let failure = self
            .routes
            .as_mut()
            .and_then(|r| r.mesh.resolved(id, result, now));
        if let Err(error) = result {
            self.log_failure(failure, error);
        }
    }

    /// Reports that a connection to another server could not be opened because of `error`.
    pub fn handle_failed_dial(&mut self, id: DialId, error: &str, now: Time) {
        self.now = now;
        if self.is_mutant(Mutant::ForgottenDial) {
            return;
        }
        let failure = self
            .routes
            .as_mut()
            .and_then(|r| r.mesh.dial_failed(id, error, now));
        self.log_failure(failure, error);
    }

    /// Logs a failed attempt. `failure` is `None` if its URL has a route through another address.
    fn log_failure(&mut self, failure: Option<Failure>, error: &str) {
        let reports = self
            .config
            .cluster
            .as_ref()
            .map(|cluster| cluster.error_reports);
        let is_error = failure.is_some_and(|failure| reports.unwrap_or_default().selects(failure));
        if is_error || self.config.debug {
            let level = if is_error { Level::Error } else { Level::Debug };
            let attempt = failure.map(|failure| format!(" (attempt {})", failure.attempt));
            let attempt = attempt.unwrap_or_default();
            let text = format_args!("Error trying to connect to route: {error}{attempt}");
            self.log.add_plain(level, text);
        }
    }

    /// Logs an `-ERR` of another server, which closes the connection itself if it has to.
    pub(super) fn handle_route_error(&mut self, key: ConnKey, text: &[u8]) -> Flow {
        let (Some(connection), Some(routes)) = (self.connections.find(key), &mut self.routes)
        else {
            return Flow::Continue;
        };
        routes.mesh.handle_error(key);
        if let Some(session) = routes.sessions.get_mut(&key.0) {
            session.error = Some((self.now, format!("Route Error {}", shown(text))));
        }
        let text = format_args!("Route Error {}", Printable(text));
        self.log.add(Level::Error, &connection.peer, text);
        Flow::Continue
    }

    /// Removes a closed route connection from the cluster state, and logs its end.
    pub(in crate::engine) fn forget_route(&mut self, key: ConnKey, reason: CloseReason) {
        let (Some(connection), Some(routes)) = (self.connections.find(key), &mut self.routes)
        else {
            return;
        };
        let Some(session) = routes.sessions.remove(&key.0) else {
            return;
        };
        let (peer, reason_text) = (connection.peer, route_reason(reason));
        match routes.mesh.info(key).filter(|_| session.is_main) {
            Some(info) => {
                let name = server_name(info);
                let text = format_args!("Router connection closed: {reason_text} - Remote: {name}");
                self.log.add(Level::Info, &peer, text);
            }
            None => self.log.add(
                Level::Debug,
                &peer,
                format_args!("Router connection closed"),
            ),
        }
        let error = session.recent_error(self.now).unwrap_or(reason_text);
        let error = format!("{}: {error}", SocketAddr::new(peer.ip, peer.port));
        let was_registered = routes.mesh.closed(key, &error, self.now);
        debug_assert_eq!(was_registered, session.stage == Stage::Registered);
        routes.are_urls_changed |= was_registered;
        routes.release_name();
        match session.dial.filter(|_| !was_registered) {
            Some(dial) if reason == CloseReason::DuplicateRoute => {
                routes.mesh.dial_failed(dial, &error, self.now);
            }
            Some(dial) => self.handle_failed_dial(dial, &error, self.now),
            None => {}
        }
        if let Some(address) = session.dialled_address.filter(|_| self.config.debug) {
            self.log_plan(address);
        }
        self.wake_duplicates();
    }

    /// Logs whether the server will reconnect after an outbound route has closed.
    #[cold]
    fn log_plan(&mut self, address: SocketAddr) {
        let plan = self.routes.as_ref().and_then(|r| r.mesh.plan(address));
        let address = Address::from(address);
        let text = match plan {
            None => return,
            Some(Plan::Connect) => {
                format!("Attempting reconnect for solicited route \"{address}\"")
            }
            Some(Plan::IgnoreOwn) => format!("Detected route to self, ignoring \"{address}\""),
            Some(Plan::UseOtherRoute { id }) => {
                let id = shown(id.as_bytes());
                format!(
                    "Not attempting reconnect for solicited route, already connected to \"{id}\""
                )
            }
        };
        self.log.add_plain(Level::Debug, format_args!("{text}"));
    }
}

/// Logs the start of an attempt to connect.
#[cold]
pub(super) fn log_dial(log: &mut Log, dial: &Dial) {
    let address = match &dial.name {
        Some(name) => format!("{}:{}", shown(name.as_bytes()), dial.address.port()),
        None => dial.address.to_string(),
    };
    let text = format_args!("Trying to connect to route on {address}");
    log.add_plain(Level::Debug, text);
}

/// Returns the words of nats-server 2.x for the end of a route.
fn route_reason(reason: CloseReason) -> &'static str {
    match reason {
        CloseReason::ClientClosed => "Client Closed",
        other => other.text(),
    }
}
