//! Results of lookups and dials, the end of routes, and the log lines about them.

use std::net::SocketAddr;

use super::Routes;
use super::session::Stage;
use crate::client::CloseReason;
use crate::engine::context::Context;
use crate::engine::parts::Parts;
use crate::engine::servers::{log, route_reason, shown};
use crate::engine::{ErrorReports, Level, Mutant};
use crate::interest::ConnKey;
use crate::proto::route::RouteInfo;
use crate::quote::Printable;
use crate::route::{Address, Dial, DialId, Failure, Plan};

impl ErrorReports {
    pub(crate) fn selects(self, failure: Failure) -> bool {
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

impl Routes {
    /// Handles the addresses of a name, or the reason why there are none.
    pub(crate) fn handle_lookup(
        &mut self,
        cx: &mut Context,
        id: DialId,
        result: Result<&[SocketAddr], &str>,
    ) {
        self.mark_members_changed();
        let failure = self.mesh.resolved(id, result, cx.now);
        if let Err(error) = result {
            log_failure(cx, failure, error);
        }
    }

    pub(crate) fn handle_failed_dial(&mut self, cx: &mut Context, id: DialId, error: &str) {
        if self.channels.take_dial(Some(id)).is_some() {
            log_failure(cx, None, error);
        } else if !cx.is_mutant(Mutant::ForgottenDial) {
            log_failure(cx, self.mesh.dial_failed(id, error, cx.now), error);
        }
    }

    /// Logs an `-ERR` of another server, which closes the connection itself if it has to.
    pub(super) fn handle_error(&mut self, parts: &mut Parts, key: ConnKey, text: &[u8]) {
        self.mesh.handle_error(key, text);
        self.session(key).error = Some((parts.cx.now, format!("Route Error {}", shown(text))));
        log(
            parts,
            Level::Error,
            key,
            format_args!("Route Error {}", Printable(text)),
        );
    }

    /// Removes a route that has ended from the cluster, and logs its end.
    ///
    /// # Cost
    /// Linear in the number of other servers.
    pub(crate) fn forget(&mut self, parts: &mut Parts, key: ConnKey, reason: CloseReason) {
        let Some(session) = self.sessions.remove(&key.0) else {
            return;
        };
        self.channels.remove(parts, key);
        self.fences.forget(key);
        self.unknown.forget(key);
        self.mark_members_changed();
        let is_channel =
            self.channels.take_dial(session.dial).is_some() || session.stage == Stage::Channel;
        self.removed.retain(|&(other, _)| other != key);
        let (cx, peer, reason_text) = (
            &mut parts.cx,
            parts.connections[key].peer,
            route_reason(reason),
        );
        match self.mesh.info(key).filter(|_| session.is_main) {
            Some(info) => {
                let name = server_name(info);
                let text = format_args!("Router connection closed: {reason_text} - Remote: {name}");
                cx.log.add(Level::Info, &peer, text);
            }
            None => cx.log.add(
                Level::Debug,
                &peer,
                format_args!("Router connection closed"),
            ),
        }
        let error = session.recent_error(cx.now).unwrap_or(reason_text);
        let error = session.refusal.as_deref().unwrap_or(error);
        let error = format!("{}: {error}", SocketAddr::new(peer.ip, peer.port));
        let was_registered = self.mesh.closed(key, &error, cx.now);
        debug_assert_eq!(was_registered, session.stage == Stage::Registered);
        self.are_urls_changed |= was_registered;
        self.release_name();
        match session.dial.filter(|_| !was_registered && !is_channel) {
            Some(dial) if reason == CloseReason::DuplicateRoute || session.refusal.is_some() => {
                self.mesh.dial_failed(dial, &error, cx.now);
            }
            Some(dial) => self.handle_failed_dial(cx, dial, &error),
            None => {}
        }
        if let Some(address) = session.dialled_address.filter(|_| cx.config.debug) {
            self.log_plan(cx, address);
        }
        if session.is_pinned {
            self.update_carried(parts);
        }
        self.wake_duplicates(parts);
    }

    /// Records that the server with this ID is in lame duck mode.
    pub(crate) fn mark_leaving(&mut self, server_id: &str) {
        self.mesh.mark_leaving(server_id);
    }

    /// Forgets the servers without a route, and logs the lost ones.
    ///
    /// # Cost
    /// Linear in the number of other servers.
    pub(crate) fn forget_missing(&mut self, cx: &mut Context) {
        for name in self.mesh.forget_missing() {
            let name = shown(name.as_bytes());
            let text = format_args!("Lost server is no longer expected - Remote: {name}");
            cx.log.add_plain(Level::Info, text);
        }
    }

    /// Logs whether the server will reconnect after a route that it has dialled was closed.
    #[cold]
    fn log_plan(&self, cx: &mut Context, address: SocketAddr) {
        let (plan, address) = (self.mesh.plan(address), Address::from(address));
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
        cx.log.add_plain(Level::Debug, format_args!("{text}"));
    }
}

/// Logs a failed attempt. `failure` is `None` if its URL has a route through another address.
fn log_failure(cx: &mut Context, failure: Option<Failure>, error: &str) {
    let is_error = failure.is_some_and(|failure| cx.config.error_reports.selects(failure));
    if is_error || cx.config.debug {
        let level = if is_error { Level::Error } else { Level::Debug };
        let attempt = failure.map(|failure| format!(" (attempt {})", failure.attempt));
        let attempt = attempt.unwrap_or_default();
        cx.log.add_plain(
            level,
            format_args!("Error trying to connect to route: {error}{attempt}"),
        );
    }
}

/// Logs the start of an attempt to connect.
pub(super) fn log_dial(cx: &mut Context, dial: &Dial) {
    if cx.config.debug {
        let address = match &dial.name {
            Some(name) => format!("{}:{}", shown(name.as_bytes()), dial.address.port()),
            None => dial.address.to_string(),
        };
        cx.log.add_plain(
            Level::Debug,
            format_args!("Trying to connect to route on {address}"),
        );
    }
}
