//! Timers of connections: PINGs, write deadlines, login timeouts and pauses of publishers.
//!
//! A passed deadline alone does not close a connection. Its socket is read or written once more
//! first. Data may have arrived in time without being read, if the connection was paused or the
//! whole process was stopped.

use std::time::Duration;

use super::amounts::{FLUSH_WORK, TIMER_WORK};
use super::connection::{ConnectionState, FinalRead, Pause};
use super::deadlines::Deadlines;
use super::log::Level;
use super::{Edge, Engine};
use crate::client::{CloseReason, PingAction};
use crate::conf::GoDuration;
use crate::interest::ConnKey;
use crate::proto::{ProtocolError, encode};
use crate::time::Time;

/// Maximum time a publisher is paused to let a lagging subscriber catch up. Source: nats-server
/// 2.15.
pub(super) const THROTTLE_TIME: Duration = Duration::from_millis(10);
/// How long a lagging subscriber may go without progress before publishers stop waiting for it.
pub(super) const STUCK_AFTER: Duration = Duration::from_millis(50);
/// Number of bytes that a throttled publisher may send between two pauses. A subscriber that reads
/// 2 MB/s can then keep up.
const THROTTLE_CREDIT_BYTES: u32 = 16 * 1024;
/// Total number of bytes that a subscriber's throttled publishers may send between pauses. Each may
/// always send at least one message.
const SHARED_CREDIT_BYTES: usize = 64 * 1024;
/// Fraction (`1 / n`) of the work budget spent on timers.
const TIMER_BUDGET_DIVISOR: usize = 4;
/// Minimum number of timers before stale ones are purged.
const TIMERS_MIN: usize = 1024;
/// Minimum number of bytes a blocked socket must accept during the second half of the write timeout
/// to avoid being closed. If less is pending, it must accept everything.
///
/// gnatsd 1.2.0 is stricter: it closes the connection unless the whole write is finished by then.
const LAST_WRITE_BYTES_MIN: usize = 32 * 1024;
/// Maximum time to keep reading after a PING or login timeout, in case the expected PONG or CONNECT
/// is queued after a lot of other data.
const FINAL_READ_MAX: Duration = Duration::from_secs(1);

/// Returns the number of bytes that a throttled publisher may send between two pauses. `waiting` is
/// the number of publishers that wait for the same subscriber.
pub(super) fn throttle_credit_bytes(waiting: usize) -> u32 {
    THROTTLE_CREDIT_BYTES.min((SHARED_CREDIT_BYTES / waiting.max(1)) as u32)
}

impl Engine {
    /// Schedules a connection's timer for `at`, unless it is already set to fire earlier.
    pub(super) fn schedule_timer(&mut self, key: ConnKey, at: Time) {
        let Some(connection) = self.connections.find_mut(key) else {
            return;
        };
        if connection.timer_at.is_none_or(|asked| at < asked) {
            connection.timer_at = Some(at);
            self.timers.push(at, key);
        }
    }

    /// Returns when the engine must next run to handle a timer.
    pub(super) fn next_deadline(&self) -> Option<Time> {
        let routes = self.routes.as_ref();
        let dial = routes.and_then(|routes| routes.next_deadline());
        const NEVER: Time = Time(u64::MAX);
        let earlier = |first: Time, other: Option<Time>| first.min(other.unwrap_or(NEVER));
        let others = [
            self.ping_timers.next(),
            self.timers.next(),
            self.trim_at,
            self.memory.next,
            dial,
        ];
        Some(others.into_iter().fold(NEVER, earlier)).filter(|&first| first != NEVER)
    }

    /// Runs expired timers, using a limited share of the work budget. Returns whether any are still
    /// due.
    #[inline]
    pub(super) fn run_due_timers(&mut self, edge: &mut impl Edge) -> bool {
        self.drop_stale_timers();
        self.has_due_timers() && self.run_some_timers(edge)
    }

    #[inline]
    fn has_due_timers(&self) -> bool {
        let is_due = |timers: &Deadlines| timers.next().is_some_and(|at| at <= self.now);
        is_due(&self.timers) || is_due(&self.ping_timers)
    }

    /// Runs due connection timers and ping timers alternately, at least one timer per call. Returns
    /// whether more timers are due.
    #[inline(never)]
    fn run_some_timers(&mut self, edge: &mut impl Edge) -> bool {
        let work_max = self.budget.end_of_share(TIMER_BUDGET_DIVISOR);
        loop {
            self.budget.charge(TIMER_WORK);
            if let Some((at, key)) = self.timers.pop_due(self.now)
                && self
                    .connections
                    .find(key)
                    .is_some_and(|c| c.timer_at == Some(at))
            {
                self.run_timer(edge, key);
            }
            if let Some((at, key)) = self.ping_timers.pop_due(self.now) {
                self.run_ping_timer(edge, key, at);
            }
            let has_more = self.has_due_timers();
            if !has_more || self.budget.must_stop(edge, work_max) {
                return has_more;
            }
        }
    }

    /// Purges stale timers once enough have accumulated. Otherwise the timers of closed connections
    /// would linger for a full PING interval.
    ///
    /// # Cost
    /// Amortized constant time, because the timers are only scanned when most of them are stale.
    #[inline]
    fn drop_stale_timers(&mut self) {
        let many = TIMERS_MIN + 2 * self.connections.len_max();
        if self.ping_timers.len() > many {
            let connections = &self.connections;
            self.ping_timers.retain(|at, key| {
                connections
                    .find(key)
                    .is_some_and(|c| c.is_open() && c.ping.due() <= at)
            });
        }
        if self.timers.len() > many {
            let connections = &self.connections;
            self.timers.retain(|at, key| {
                connections
                    .find(key)
                    .is_some_and(|c| c.timer_at == Some(at))
            });
        }
    }

    fn run_timer(&mut self, edge: &mut impl Edge, key: ConnKey) {
        let Some(connection) = self.connections.find_mut(key) else {
            return;
        };
        connection.timer_at = None;
        match connection.state {
            ConnectionState::Gone => return,
            ConnectionState::Lingering { until } | ConnectionState::Flushing { until, .. } => {
                if until <= self.now {
                    self.close_socket(edge, key);
                } else {
                    self.schedule_timer(key, until);
                }
                return;
            }
            ConnectionState::Open => {}
        }
        if let Some(Pause::Throttled {
            until,
            credit_bytes,
        }) = connection.pause
        {
            if until <= self.now {
                connection.throttle_credit_bytes = credit_bytes;
                self.resume(key);
            } else {
                self.schedule_timer(key, until);
            }
        }
        self.check_login_deadline(edge, key);
        if self.is_cluster_shard() {
            self.check_route_deadline(edge, key);
        }
        self.check_write_deadline(edge, key);
    }

    /// Closes a connection whose socket has stayed full until the write deadline.
    ///
    /// The kernel only reports a socket as writable once a third of its buffer is free, so the
    /// engine tests for progress by writing. However, some space can appear without the client
    /// reading, because the buffers on both sides grow after the first short write. The engine
    /// fills that space at the halfway point, without extending the deadline. Any space found at
    /// the deadline must then have been freed by the client.
    fn check_write_deadline(&mut self, edge: &mut impl Edge, key: ConnKey) {
        let write_deadline = self.config.limits.write_deadline;
        let is_full = |c: &super::connection::Connection| {
            c.is_open() && c.is_blocked && c.outbox.pending_bytes() > 0
        };
        let Some(connection) = self.connections.find_mut(key).filter(|c| is_full(c)) else {
            return;
        };
        let full_since = connection.last_progress;
        let (half, deadline) = (full_since + write_deadline / 2, full_since + write_deadline);
        let is_filled = connection.last_write_attempt >= half;
        if self.now < half || self.now < deadline && is_filled {
            let next = if is_filled { deadline } else { half };
            self.schedule_timer(key, next);
            return;
        }
        connection.last_write_attempt = self.now;
        let has_progress = self.write_to_full_socket(edge, key);
        let Some(connection) = self.connections.find_mut(key).filter(|c| is_full(c)) else {
            return;
        };
        if self.now < deadline {
            connection.last_progress = full_since;
            self.schedule_timer(key, deadline);
            return;
        }
        // This is also the case after a stop of the process, when both times have passed at once.
        if has_progress {
            return;
        }
        self.stats.slow_consumers += 1;
        let deadline = GoDuration(write_deadline);
        let text = format_args!("Slow Consumer Detected: WriteDeadline of {deadline} Exceeded");
        self.log.add(Level::Info, &connection.peer, text);
        self.end_at_once(edge, key, CloseReason::SlowConsumerDeadline);
    }

    /// Tries writing to a socket that has not been reported writable. Returns whether it accepted
    /// enough to count as progress (see [`LAST_WRITE_BYTES_MIN`]).
    fn write_to_full_socket(&mut self, edge: &mut impl Edge, key: ConnKey) -> bool {
        let Some(connection) = self.connections.find_mut(key) else {
            return false;
        };
        connection.is_blocked = false;
        let before = connection.outbox.pending_bytes();
        self.budget.charge(FLUSH_WORK);
        let sent_before = edge.buffered_bytes_sent(key);
        self.flush(edge, key);
        let Some(connection) = self.connections.find(key) else {
            return false;
        };
        let accepted = before.saturating_sub(connection.outbox.pending_bytes());
        let sent = edge.buffered_bytes_sent(key).saturating_sub(sent_before);
        let accepted = accepted.max(usize::try_from(sent).unwrap_or(usize::MAX));
        // The end of a route loses the messages of many clients, so any progress keeps it open.
        accepted >= before.min(LAST_WRITE_BYTES_MIN) || accepted > 0 && connection.peer.is_route()
    }

    fn run_ping_timer(&mut self, edge: &mut impl Edge, key: ConnKey, at: Time) {
        let (interval, ping_max) = (self.ping_interval(), self.config.limits.ping_max);
        let Some(connection) = self.connections.find_mut(key) else {
            return;
        };
        // The key may belong to another connection now, which has a timer of its own.
        if !connection.is_open() || connection.ping.due() > at {
            return;
        }
        if connection.ping.will_be_stale(ping_max) && !self.is_final_read_done(key) {
            self.ping_timers.push(self.next_final_read_check(key), key);
            return;
        }
        let activity = self.ping_delaying_activity(key);
        let Some(connection) = self.connections.find_mut(key) else {
            return;
        };
        connection.final_read = FinalRead::NotNeeded;
        let action = connection
            .ping
            .handle_timeout(self.now, activity, interval, ping_max);
        let due = connection.ping.due();
        self.log.add(
            Level::Debug,
            &connection.peer,
            format_args!("{} Ping Timer", connection.peer.kind),
        );
        match action {
            PingAction::Wait => {
                let quiet = GoDuration(self.now.since(activity.unwrap_or(self.now)));
                let text = format_args!("Delaying PING due to activity {quiet} ago");
                self.log.add(Level::Debug, &connection.peer, text);
            }
            PingAction::Ping => self.enqueue(key, encode::PING),
            PingAction::Close => {
                self.stats.stale_connections += 1;
                self.log.add(
                    Level::Debug,
                    &connection.peer,
                    format_args!("Stale {} Connection - Closing", connection.peer.kind),
                );
                let text = ProtocolError::StaleConnection.wire_text();
                self.end_with_error(edge, key, text, CloseReason::StaleConnection);
                return;
            }
        }
        self.ping_timers.push(due, key);
    }

    /// Returns when to call [`is_final_read_done`](Self::is_final_read_done) again.
    ///
    /// The delay grows while the connection waits for room in a lane, because the other shard may
    /// be stopped for a long time.
    pub(super) fn next_final_read_check(&self, key: ConnKey) -> Time {
        let waited = match self.connections.find(key).and_then(|c| c.pause) {
            Some(Pause::Room { since }) => self.now.since(since),
            _ => Duration::ZERO,
        };
        self.now + waited.clamp(Duration::from_millis(1), FINAL_READ_MAX)
    }

    /// Returns whether the socket was read again after a PING or login timeout. If not, queues it
    /// for reading.
    pub(super) fn is_final_read_done(&mut self, key: ConnKey) -> bool {
        let now = self.now;
        let Some(connection) = self.connections.find_mut(key) else {
            return true;
        };
        if connection.is_paused() {
            return false;
        }
        match connection.final_read {
            // More data than a PONG may be unread, but reading must end at some time. The time
            // counts from the first read, because the deadline may have passed long ago while the
            // process was stopped.
            FinalRead::Done { since } if connection.queued.is_ready() => {
                now.since(since) >= FINAL_READ_MAX
            }
            // An old read proves nothing, because the process may have been stopped after it.
            FinalRead::Done { since } if now.since(since) < FINAL_READ_MAX => true,
            FinalRead::NotNeeded | FinalRead::Requested | FinalRead::Done { .. } => {
                connection.final_read = FinalRead::Requested;
                self.mark_ready(key);
                false
            }
        }
    }
}
