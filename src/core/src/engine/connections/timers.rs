//! Timers of connections, and the PINGs that find dead ones.
//!
//! A passed deadline alone does not close a connection. Its socket is read or written once more
//! first. Data may have arrived in time without being read, if the connection was waiting or the
//! whole process was stopped.

use std::time::Duration;

use super::connection::{FinalRead, ping_interval};
use super::{Connection, ConnectionState, Connections, Wait};
use crate::client::{CloseReason, PingAction};
use crate::duration::GoDuration;
use crate::engine::Level;
use crate::engine::context::Context;
use crate::engine::schedule::Class;
use crate::interest::ConnKey;
use crate::proto::{ProtocolError, encode};
use crate::time::Time;

/// Number of timers from which those of released connections are removed.
const TIMERS_MIN: usize = 1024;
/// Longest time to keep reading after a timeout, in case the expected PONG or CONNECT follows much
/// other data.
const FINAL_READ_MAX: Duration = Duration::from_secs(1);

/// Age of a connection at which its round-trip time is first measured. Source: nats-server 2.15.
const FIRST_PING_AGE: Duration = Duration::from_secs(2);

/// Timer that has expired.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Due {
    /// One of the deadlines of this open connection may have passed.
    Deadline(ConnKey),
    /// The socket of a connection that has ended may be closed.
    Lingering(ConnKey),
    /// This open connection may need a PING.
    Ping(ConnKey),
}

impl Connection {
    /// Returns the time of the connection's next timer, not counting the PING timer.
    #[cfg(test)]
    pub(crate) fn timer_at(&self) -> Option<Time> {
        Some(self.timer_at).filter(|&at| at != Time::NEVER)
    }

    /// Returns whether the socket has been read since a timeout.
    #[cfg(test)]
    pub(crate) fn has_final_read(&self) -> bool {
        matches!(self.final_read, FinalRead::Done { .. })
    }

    /// Returns whether another server has sent something since the last PING, is not read at
    /// present, or takes its backlog.
    pub(crate) fn shows_life(&self, now: Time) -> bool {
        self.has_new_input || self.is_held() || self.is_stuck && self.is_reading(now)
    }

    /// Returns whether a PING should measure the round-trip time now. Client libraries fail if it
    /// precedes their first PONG, and scripts with protocol 0 may expect no line that they have not
    /// caused.
    fn lacks_rtt(&self) -> bool {
        self.is_client()
            && self.is_open()
            && self.client.accepts_async_info()
            && self.ping.rtt().is_none()
    }

    /// Returns whether the socket was read again after a timeout. If not, queues it for reading,
    /// and returns when to ask again.
    pub(crate) fn read_finally(&mut self, cx: &mut Context) -> Result<(), Time> {
        let is_done = !self.is_waiting()
            && match self.final_read {
                // More data than a PONG may be unread, but reading must end at some time. The time
                // counts from the first read, because the deadline may have passed long ago while
                // the process was stopped.
                FinalRead::Done { since } if self.is_ready() => {
                    cx.now.since(since) >= FINAL_READ_MAX
                }
                // An old read proves nothing, because the process may have been stopped after it.
                FinalRead::Done { since } if cx.now.since(since) < FINAL_READ_MAX => true,
                _ => {
                    self.final_read = FinalRead::Requested;
                    self.mark_ready(cx, Class::Busy);
                    false
                }
            };
        // The delay grows during a wait for room, because the other shard may be stopped for long.
        let waited = match self.waits_for(Wait::Room) || self.is_held() {
            true => cx.now.since(self.stalled_at),
            false => Duration::ZERO,
        };
        let delay = waited.clamp(Duration::from_millis(1), FINAL_READ_MAX);
        if is_done { Ok(()) } else { Err(cx.now + delay) }
    }
}

impl Connections {
    /// Sets a connection's timer to `at`, unless it expires earlier.
    pub(crate) fn schedule_timer(&mut self, key: ConnKey, at: Time) {
        let connection = self.table.at(key);
        if at < connection.timer_at {
            connection.timer_at = at;
            self.timers.push(at, connection.id);
        }
    }

    /// Measures the round-trip time of a client at [`FIRST_PING_AGE`].
    pub(super) fn plan_first_ping(&mut self, cx: &mut Context, key: ConnKey) {
        match self[key].start + FIRST_PING_AGE {
            _ if !self[key].lacks_rtt() => {}
            due if due > cx.now => self.schedule_timer(key, due),
            _ => self.measure_rtt(cx, key),
        }
    }

    /// Sends a PING to a client whose round-trip time is unknown. It does not count towards
    /// `ping_max`.
    pub(crate) fn measure_rtt(&mut self, cx: &mut Context, key: ConnKey) {
        if self[key].lacks_rtt() && self[key].ping.start_measurement(cx.now) {
            self.send(cx, key, encode::PING);
        }
    }

    /// Sends a PING, and returns its number on a server. Routes and leaves must get all PINGs so.
    pub(crate) fn send_ping(&mut self, cx: &mut Context, key: ConnKey) -> u64 {
        self.send(cx, key, encode::PING);
        self.wires.get_mut(key).map_or(0, |wire| {
            wire.pings += 1;
            wire.pings
        })
    }

    /// Sends the next PING of a connection at `due`, unless it is planned earlier.
    pub(crate) fn advance_ping(&mut self, key: ConnKey, due: Time) {
        let connection = self.table.at(key);
        if connection.ping.advance_to(due) {
            self.ping_timers.push(due, connection.id);
        }
    }

    /// Returns the time of the earliest timer, or [`Time::NEVER`].
    #[inline]
    pub(crate) fn next_timer(&self) -> Time {
        self.timers.next().min(self.ping_timers.next())
    }

    /// Returns the number of PING timers and of other timers, including outdated ones.
    #[cfg(test)]
    pub(crate) fn timer_counts(&self) -> (usize, usize) {
        (self.ping_timers.len(), self.timers.len())
    }

    /// Takes the earliest timer, which must have expired. Returns `None` if the caller has nothing
    /// to do for it.
    pub(crate) fn pop_timer(&mut self, cx: &mut Context) -> Option<Due> {
        if self.ping_timers.next() < self.timers.next() {
            let (at, conn) = self.ping_timers.pop_due(cx.now)?;
            let connection = self.find_open(conn)?;
            return (connection.ping.due() <= at).then_some(Due::Ping(conn.key()));
        }
        let (at, conn) = self.timers.pop_due(cx.now)?;
        let connection = self.table.find_mut(conn)?;
        if connection.timer_at != at {
            return None;
        }
        connection.timer_at = Time::NEVER;
        let key = conn.key();
        match connection.state {
            ConnectionState::Open => {
                self.check_throttle(cx, key);
                self.check_login_deadline(cx, key);
                self.check_expiry(cx, key);
                self.plan_first_ping(cx, key);
                return self[key].is_open().then_some(Due::Deadline(key));
            }
            ConnectionState::Lingering { .. } => return Some(Due::Lingering(key)),
            ConnectionState::Flushing { until, .. } if until > cx.now => {
                self.schedule_timer(key, until)
            }
            _ => self.drop_socket(cx, key),
        }
        None
    }

    /// Removes outdated timers once there are many. Otherwise those of closed connections would
    /// stay for a whole PING interval.
    ///
    /// # Cost
    /// Amortized constant time, because the timers are only visited when most of them are outdated.
    #[inline]
    pub(crate) fn drop_outdated_timers(&mut self) {
        let (table, many) = (&self.table, TIMERS_MIN + 2 * self.table.slots.len());
        if self.ping_timers.len() > many {
            let is_wanted = |at, c: &Connection| c.is_open() && c.ping.due() <= at;
            self.ping_timers
                .retain(|at, conn| table.find(conn).is_some_and(|c| is_wanted(at, c)));
        }
        if self.timers.len() > many {
            self.timers
                .retain(|at, conn| table.find(conn).is_some_and(|c| c.timer_at == at));
        }
    }

    /// Sends a PING, or closes a connection that has left too many unanswered. `activity` is the
    /// time of the traffic that delays the PING, if any.
    pub(crate) fn handle_ping_timer(
        &mut self,
        cx: &mut Context,
        key: ConnKey,
        activity: Option<Time>,
    ) {
        let connection = self.table.at(key);
        let interval = ping_interval(cx, connection.peer.kind);
        let ping_max = cx.config.timeouts_for(connection.peer.kind).ping_max;
        // On a slow line, PING and PONG wait behind the messages.
        if connection.is_server() && connection.shows_life(cx.now) {
            connection.ping.excuse();
        }
        if connection.ping.will_be_stale(ping_max)
            && let Err(again) = connection.read_finally(cx)
        {
            return self.ping_timers.push(again, connection.id);
        }
        connection.final_read = FinalRead::NotNeeded;
        connection.has_new_input = false;
        let action = connection
            .ping
            .handle_timeout(cx.now, activity, interval, ping_max);
        let peer = connection.peer;
        cx.log.add(
            Level::Debug,
            &peer,
            format_args!("{} Ping Timer", peer.kind.peer_name()),
        );
        if !matches!(action, PingAction::Close) {
            self.ping_timers.push(connection.ping.due(), connection.id);
        }
        match action {
            PingAction::Wait => {
                let quiet = GoDuration(cx.now.since(activity.unwrap_or(cx.now)));
                let text = format_args!("Delaying PING due to activity {quiet} ago");
                cx.log.add(Level::Debug, &peer, text);
            }
            PingAction::Ping => _ = self.send_ping(cx, key),
            PingAction::Close => {
                cx.stats.stale_connections += 1;
                cx.stats.stale_leaves += u64::from(peer.is_leaf());
                cx.stats.stale_gateways += u64::from(peer.is_gateway());
                let text = format_args!("Stale {} Connection - Closing", peer.kind.peer_name());
                cx.log.add(Level::Debug, &peer, text);
                let text = ProtocolError::StaleConnection.wire_text();
                self.end_with_error(cx, key, text, CloseReason::StaleConnection);
            }
        }
    }
}
