//! Finds dead routes: by regular PINGs, and by a probe when their server connects again.
//!
//! A second connection from a server often means that the first one is dead. The new connection is
//! *held*: it is not read until the old one has shown a sign of life or has been closed. If it were
//! closed at once, nats-server would dial again and again until the old one times out.

use std::time::Duration;

use super::Engine;
use super::session::{Held, Probe, Stage};
use crate::client::CloseReason;
use crate::engine::Edge;
use crate::engine::connection::Job;
use crate::engine::flow::Flow;
use crate::interest::ConnKey;
use crate::proto::encode;
use crate::proto::route::RouteInfo;
use crate::time::Time;

/// Longest time between two PINGs on a route. Source: nats-server 2.15.
const PING_INTERVAL_MAX: Duration = Duration::from_secs(30);
/// Time from the registration of a route to its first PING, which measures the round-trip time.
const FIRST_PING_DELAY: Duration = Duration::from_secs(1);
/// How long a peer must be silent before its route is suspected to be dead.
const PROBE_SILENCE: Duration = Duration::from_secs(1);
/// How long a peer has to answer a probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// Minimum time that a duplicate of another implementation is held.
///
/// If both servers have dialled at once, the peer closes the other connection in this time. It also
/// limits how often a peer without backoff can dial.
const HOLD_MIN: Duration = Duration::from_millis(250);
/// Time between two checks of a held connection.
const HOLD_CHECK_INTERVAL: Duration = Duration::from_millis(25);

impl Engine {
    /// Returns the time between two PINGs for the connections of this shard.
    pub(in crate::engine) fn ping_interval(&self) -> Duration {
        let interval = self.config.limits.ping_interval;
        if self.is_cluster_shard() {
            interval.min(PING_INTERVAL_MAX)
        } else {
            interval
        }
    }

    /// Returns the time of the activity that delays the next PING of a connection, if any.
    ///
    /// For clients, traffic in either direction counts, as in gnatsd 1.2.0. Nothing delays the PING
    /// of a registered route, because only a PONG proves that both directions work.
    pub(in crate::engine) fn ping_delaying_activity(&self, key: ConnKey) -> Option<Time> {
        match self.routes.as_ref().and_then(|r| r.sessions.get(&key.0)) {
            Some(session) => (session.stage != Stage::Registered).then_some(self.now),
            None => self.connections.find(key).map(|c| c.last_activity),
        }
    }

    pub(super) fn schedule_first_ping(&mut self, key: ConnKey) {
        let due = self.now + FIRST_PING_DELAY;
        if let Some(connection) = self.connections.find_mut(key)
            && connection.ping.advance_to(due)
        {
            self.ping_timers.push(due, key);
        }
    }

    /// Sends a probe on a route, unless its peer has just sent something and `is_forced` is false.
    pub(super) fn probe_route(&mut self, key: ConnKey, is_forced: bool) {
        let now = self.now;
        let Some(session) = self.route_session(key) else {
            return;
        };
        // Messages to the other server do not count, because it may be gone.
        if session.probe.is_some() || !is_forced && now.since(session.last_input) < PROBE_SILENCE {
            return;
        }
        session.probe = Some(Probe { since: now });
        if self
            .connections
            .find_mut(key)
            .is_some_and(|c| c.ping.start_measurement(now))
        {
            self.enqueue(key, encode::PING);
        }
        self.schedule_timer(key, now + PROBE_TIMEOUT);
    }

    /// Ends the probe of a route if the peer has sent anything, and closes the route if the time is
    /// over. Returns whether the route is open and no longer probed.
    pub(super) fn check_probe(&mut self, edge: &mut impl Edge, key: ConnKey) -> bool {
        let now = self.now;
        let has_pong = self
            .connections
            .find(key)
            .is_some_and(|c| !c.ping.is_measuring());
        let Some(session) = self.route_session(key) else {
            return false;
        };
        let Some(Probe { since }) = session.probe else {
            return true;
        };
        if has_pong || session.last_input > since {
            session.probe = None;
            return true;
        }
        if since + PROBE_TIMEOUT > now {
            self.schedule_timer(key, since + PROBE_TIMEOUT);
        } else if self.is_final_read_done(key) {
            self.end_at_once(edge, key, CloseReason::StaleConnection);
        } else {
            self.schedule_timer(key, self.next_final_read_check(key));
        }
        false
    }

    /// Holds the connection `key` for as long as the older connection `of` may be dead, and closes
    /// it otherwise.
    pub(super) fn hold_duplicate(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        info: &RouteInfo,
        (of, peer_decides): (ConnKey, bool),
    ) -> Flow {
        let now = self.now;
        let held = self
            .route_session(key)
            .and_then(|session| session.held.take());
        let held = held.unwrap_or_else(|| {
            self.probe_route(of, peer_decides);
            let until = if info.bilingual { now } else { now + HOLD_MIN };
            Box::new(Held {
                info: info.clone(),
                until,
            })
        });
        let is_alive = self.check_probe(edge, of);
        if is_alive && held.until <= now {
            return self.close_duplicate(edge, key, info);
        }
        if let Some(session) = self.route_session(key) {
            (session.stage, session.held) = (Stage::Held, Some(held));
        }
        if let Some(connection) = self.connections.find_mut(key) {
            connection.jobs.insert(Job::Hold);
        }
        let is_gone = !self.is_open(of);
        self.schedule_timer(
            key,
            if is_gone {
                now
            } else {
                now + HOLD_CHECK_INTERVAL
            },
        );
        Flow::Pause
    }

    /// Tries again to register a held connection.
    pub(super) fn check_held(&mut self, edge: &mut impl Edge, key: ConnKey) {
        let held = self
            .route_session(key)
            .and_then(|session| session.held.as_ref());
        let Some(info) = held.map(|held| held.info.clone()) else {
            return;
        };
        if let Some(connection) = self.connections.find_mut(key) {
            connection.jobs.remove(Job::Hold);
        }
        if self.register_route(edge, key, &info) == Flow::Continue {
            self.mark_ready(key);
        }
    }

    /// Checks all held connections in the next turn, because a route has ended.
    ///
    /// # Cost
    /// Linear in the number of connections to other servers.
    pub(super) fn wake_duplicates(&mut self) {
        let sessions = self.routes.iter().flat_map(|routes| &routes.sessions);
        let held = sessions.filter(|(_, session)| session.stage == Stage::Held);
        for key in held.map(|(&key, _)| ConnKey(key)).collect::<Vec<_>>() {
            self.schedule_timer(key, self.now);
        }
    }
}
