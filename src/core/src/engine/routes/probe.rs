//! Finds dead routes: by regular PINGs, and by a probe when their server connects again.
//!
//! A second connection from a server often means that the first one is dead. The new connection is
//! *held*: it is not read until the old one has shown a sign of life or has been closed. If it were
//! closed at once, nats-server would dial again and again until the old one times out. If its
//! server closes it meanwhile, the probe ends, because nothing could replace the old connection.

use std::time::Duration;

use super::Routes;
use super::session::{Session, Stage};
use crate::client::CloseReason;
use crate::engine::Edge;
use crate::engine::connections::Farewell;
use crate::engine::parts::Parts;
use crate::engine::servers::{SILENCE_MAX, end};
use crate::interest::ConnKey;
use crate::time::Time;

/// Time from the registration of a route to its first PING, which measures the round-trip time.
const FIRST_PING_DELAY: Duration = Duration::from_secs(1);
/// How long a peer must be silent before its route is suspected to be dead.
const PROBE_SILENCE: Duration = Duration::from_secs(1);
/// How long a peer has to answer a probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Plans the first PING of a route that has just been registered.
pub(super) fn schedule_first_ping(parts: &mut Parts, key: ConnKey) {
    parts
        .connections
        .advance_ping(key, parts.cx.now + FIRST_PING_DELAY);
}

impl Routes {
    /// Returns whether the peer on a route has stopped answering. The route stays open until
    /// `ping_max` is reached, and its messages may be lost in this time.
    pub(super) fn is_silent(&self, parts: &Parts, key: ConnKey, now: Time) -> bool {
        let session = self.sessions.get(&key.0);
        session.is_some_and(|session| now.since(session.last_input) >= SILENCE_MAX)
            && parts.connections[key].ping.is_overdue(now, SILENCE_MAX)
    }

    /// Sends a probe on a route, unless its peer has just sent something and `is_forced` is false.
    pub(super) fn probe(&mut self, parts: &mut Parts, key: ConnKey, is_forced: bool) {
        let (now, session) = (parts.cx.now, self.session(key));
        // Messages to the other server do not count, because it may be gone.
        if session.probed_at.is_some()
            || !is_forced && now.since(session.last_input) < PROBE_SILENCE
        {
            return;
        }
        session.probed_at = Some(now);
        if parts.connections[key].ping.start_measurement(now) {
            parts.connections.send_ping(&mut parts.cx, key);
        }
        parts.connections.schedule_timer(key, now + PROBE_TIMEOUT);
    }

    /// Ends the probe of a route if the peer has sent anything, and closes the route if the time is
    /// over. Returns whether the route is open and no longer probed.
    pub(super) fn check_probe(&mut self, parts: &mut Parts, key: ConnKey) -> bool {
        let Parts {
            cx, connections, ..
        } = parts;
        let (session, connection) = (self.session(key), &mut connections[key]);
        let has_pong = !connection.ping.is_measuring();
        session
            .probed_at
            .take_if(|since| has_pong || session.last_input > *since);
        let Some(since) = session.probed_at else {
            return connection.is_open();
        };
        let result = match since + PROBE_TIMEOUT {
            deadline if deadline > cx.now => Err(deadline),
            _ => connection.read_finally(cx),
        };
        match result {
            Ok(()) => connections.end(cx, key, CloseReason::StaleConnection, Farewell::AtOnce),
            Err(again) => connections.schedule_timer(key, again),
        }
        false
    }

    /// Ends the held connections that their servers have closed, and the probes that no other one
    /// waits for.
    ///
    /// # Cost
    /// Linear in the number of connections to other servers, for each held one.
    pub(super) fn drop_closed_duplicates(&mut self, parts: &mut Parts, edge: &impl Edge) {
        let is_closed = |key: u32, session: &Session| {
            session.held.is_some()
                && parts.connections[ConnKey(key)].is_open()
                && edge.has_hung_up(ConnKey(key))
        };
        let closed = self
            .sessions
            .iter()
            .filter(|(key, it)| is_closed(**key, it));
        for key in closed.map(|(&key, _)| ConnKey(key)).collect::<Vec<_>>() {
            let older = self.session(key).held.take().map(|held| held.older);
            end(parts, key, CloseReason::DuplicateRoute);
            let mut held = self.sessions.values().filter_map(|it| it.held.as_ref());
            if !held.any(|it| Some(it.older) == older)
                && let Some(session) = older.and_then(|older| self.sessions.get_mut(&older.0))
            {
                session.probed_at = None;
            }
        }
    }

    /// Checks all held connections again, because a route has ended.
    ///
    /// # Cost
    /// Linear in the number of connections to other servers.
    pub(super) fn wake_duplicates(&self, parts: &mut Parts) {
        for (&key, _) in self
            .sessions
            .iter()
            .filter(|(_, session)| session.stage == Stage::Held)
        {
            parts.connections.schedule_timer(ConnKey(key), parts.cx.now);
        }
    }
}
