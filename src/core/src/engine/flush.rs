//! Writes pending data to sockets.
//!
//! This is step 9 (flush) of the PUB path, see ARCHITECTURE.md. A connection is normally written
//! once, at the end of the turn. With much pending data it is written earlier, and with many
//! connections possibly in a later turn. Batches for other shards are always sent first (rule K2).
//!
//! At the end of the turn, the edge gets the data of several connections at once, because a system
//! call for each of them would take longer.
//!
//! A busy turn that delivers to many connections has little data for each of them. Their writes are
//! *postponed* while each turn adds more, so that short turns do not cause small writes.

use std::collections::BTreeSet;
use std::io::IoSlice;
use std::mem;
use std::time::Duration;

use super::amounts::{FLUSH_WORK, QUIET_BYTES_MAX, early_flush_bytes};
use super::connection::{Connection, ConnectionState, Pause, WaitingPublisher};
use super::overload::lag_bytes;
use super::{Edge, Engine, Limits, Mutant, Sent, Transmit};
use crate::client::CloseReason;
use crate::client::outbox::SLICES_MAX;
use crate::interest::ConnKey;
use crate::meter::RECEIVER_WORK;

/// Maximum number of bytes to write to one connection before moving on to others.
const FLUSH_BYTES_MAX: usize = 512 * 1024;
/// Maximum number of connections to flush in one batch.
const BATCH_MAX: usize = BATCH_WORK_MAX / FLUSH_WORK;
/// Maximum write budget for one batch. A turn cannot end in the middle of a batch.
const BATCH_WORK_MAX: usize = 256 * 1024;
/// Number of connections with pending data from which writes are postponed.
const POSTPONING_CONNECTIONS_MIN: usize = 8;
/// Number of connections with unread new input from which a shard counts as *crowded*.
const CROWD_MIN: usize = 32;

/// Conditions under which the write to a connection is postponed.
#[derive(Debug)]
struct Postponing {
    /// Minimum number of pending bytes.
    bytes_min: usize,
    /// Maximum time since the previous write to the connection.
    time_max: Duration,
}

/// Conditions for a shard that is not crowded. It writes a few bytes at once, because they may be a
/// reply that a client waits for.
const USUAL: Postponing = Postponing {
    bytes_min: QUIET_BYTES_MAX,
    time_max: Duration::from_millis(4),
};

/// Conditions for a [crowded](CROWD_MIN) shard. Small writes to many subscribers would take about
/// half of each turn away from the connections that wait with new input.
const CROWDED: Postponing = Postponing {
    bytes_min: 1,
    time_max: Duration::from_millis(16),
};

impl Engine {
    /// Flushes connections in FIFO order until the turn's write budget is exhausted.
    ///
    /// Without a budget, a turn could take too long. A fan-out to a thousand connections needs a
    /// thousand system calls, and a subscriber that has caught up may accept a large backlog at
    /// once.
    #[inline]
    pub(super) fn flush_dirty(&mut self, edge: &mut impl Edge) {
        if self.writes.has_work() || !self.log.lines.is_empty() {
            self.flush_each_dirty(edge);
        }
    }

    #[inline(never)]
    fn flush_each_dirty(&mut self, edge: &mut impl Edge) {
        self.close_slow_consumers(edge);
        self.flush_log(edge);
        self.flush_urgent(edge);
        // Connections that are added during the loop are left for the next call.
        let mut count = self.writes.begin_flush();
        let postponing = self.postponing(count);
        while count > 1 && self.budget.writes_left() > 0 {
            self.flush_some_dirty(edge, &mut count, postponing);
        }
        if count == 1
            && self.budget.writes_left() > 0
            && let Some((key, _)) = self.pop_dirty()
        {
            self.flush(edge, key);
        }
    }

    /// Returns which writes are postponed in a turn that has data for `count` connections.
    #[inline]
    fn postponing(&self, count: usize) -> Option<&'static Postponing> {
        if count < POSTPONING_CONNECTIONS_MIN || !self.budget.is_busy() {
            None
        } else if self.ready.with_new_input() < CROWD_MIN {
            Some(&USUAL)
        } else {
            Some(&CROWDED)
        }
    }

    /// Pops the next connection from the write queue and returns its key and pending byte count.
    /// Returns `None` if that connection has since been released.
    #[inline]
    fn pop_dirty(&mut self) -> Option<(ConnKey, usize)> {
        let key = self.writes.pop()?;
        let connection = self.connections.find_mut(key)?;
        let pending = connection.outbox.pending_bytes();
        connection.queued.leave_dirty().then_some((key, pending))
    }

    /// Writes the pending data of up to [`BATCH_MAX`] connections and decrements `count` for each
    /// connection taken from the queue.
    #[inline(never)]
    fn flush_some_dirty(
        &mut self,
        edge: &mut impl Edge,
        count: &mut usize,
        postponing: Option<&Postponing>,
    ) {
        let mut keys = [ConnKey(0); BATCH_MAX];
        let mut len = 0;
        let mut work = 0;
        let work_max = self.budget.writes_left().min(BATCH_WORK_MAX);
        while *count > 0 && len < BATCH_MAX && work < work_max {
            *count -= 1;
            if let Some((key, pending)) = self.pop_dirty()
                && !postponing.is_some_and(|postponing| self.postpone_write(key, postponing))
            {
                work += pending + FLUSH_WORK;
                keys[len] = key;
                len += 1;
            }
        }
        let keys = &keys[..len];
        if len > 1 {
            self.write_batch(edge, keys);
        }
        for key in keys {
            if !self.connections.find(*key).is_some_and(is_flushed) {
                self.flush(edge, *key);
            }
        }
    }

    /// Queues a connection again if the next turn is likely to add to its pending data. Returns
    /// `false` if the connection must be written now.
    fn postpone_write(&mut self, key: ConnKey, postponing: &Postponing) -> bool {
        let Some(connection) = self.connections.find_mut(key) else {
            return false;
        };
        let sizes = postponing.bytes_min..early_flush_bytes(&self.config.limits) / 2;
        let is_postponed = sizes.contains(&connection.outbox.pending_bytes())
            && connection.is_open()
            && connection.last_activity == self.now
            && self.now < connection.last_progress + postponing.time_max;
        if is_postponed {
            self.writes.postpone(key, &mut connection.queued);
        }
        is_postponed
    }

    /// Performs a single write to each connection in `keys`.
    ///
    /// The caller must then call [`flush`](Self::flush) on each to write any remainder and handle
    /// errors.
    ///
    /// # Cost
    /// Each write is charged by [`record_write`](Self::record_write).
    fn write_batch(&mut self, edge: &mut impl Edge, keys: &[ConnKey]) {
        self.publish_before_write(edge);
        // There is room for connections with several slices, if most have only one.
        let mut slices = [IoSlice::new(&[]); BATCH_MAX + SLICES_MAX];
        let mut free = &mut slices[..];
        let mut transmits = [Transmit {
            key: ConnKey(0),
            slices: &[],
            sent: Sent::Blocked,
        }; BATCH_MAX];
        let mut len = 0;
        for key in keys {
            let connection = self.connections.find(*key);
            let Some(connection) = connection.filter(|c| has_open_socket(c) && !c.is_blocked)
            else {
                continue;
            };
            let Some(next) = free.first_chunk_mut() else {
                break;
            };
            let count = connection.outbox.poll_transmit(next);
            if count > 0 {
                let (used, rest) = mem::take(&mut free).split_at_mut(count);
                free = rest;
                transmits[len].key = *key;
                transmits[len].slices = used;
                len += 1;
            }
        }
        let transmits = &mut transmits[..len];
        edge.send_each(transmits);
        // Copy the results, because the slices borrow the connections.
        let mut results = [(ConnKey(0), 0, 0); BATCH_MAX];
        for (result, transmit) in results.iter_mut().zip(&*transmits) {
            let offered = transmit.slices.iter().map(|s| s.len()).sum();
            let accepted = match transmit.sent {
                Sent::Bytes(n) => n,
                Sent::Blocked => 0,
                // The next write returns the error again.
                Sent::Failed => continue,
            };
            *result = (transmit.key, offered, accepted);
        }
        for (key, offered, accepted) in &results[..len] {
            if *offered > 0 {
                self.record_write(edge, *key, *offered, *accepted);
            }
        }
    }

    /// Flushes the connections that are waiting for a PONG. A late turn may leave some of them to
    /// the next one.
    ///
    /// # Cost
    /// Each write was charged when its PING was handled.
    #[inline]
    pub(super) fn flush_urgent(&mut self, edge: &mut impl Edge) {
        if self.writes.urgent.is_empty() {
            return;
        }
        self.flush_log(edge);
        while let Some(key) = self.writes.urgent.pop() {
            self.flush(edge, key);
            if self.budget.is_late() && self.budget.writes_left() == 0 {
                break;
            }
        }
    }

    /// Passes buffered log lines to the logger, so that they appear before clients see the related
    /// responses.
    pub(super) fn flush_log(&mut self, edge: &mut impl Edge) {
        if !self.log.lines.is_empty() && !self.log.is_busy {
            edge.log(&mut self.log.lines);
        }
    }

    /// Writes to the connections with a large amount of pending data. Returns `false` if there are
    /// none.
    #[inline(always)]
    pub(super) fn flush_large(&mut self, edge: &mut impl Edge) -> bool {
        let has_large = !self.writes.large.is_empty();
        if has_large {
            self.flush_each_large(edge);
        }
        has_large
    }

    fn flush_each_large(&mut self, edge: &mut impl Edge) {
        self.flush_log(edge);
        while let Some(key) = self.writes.large.pop() {
            // Without a write budget, write only to connections that could otherwise be closed as
            // slow consumers before their socket was tried.
            let is_near_limit = |c| is_near_limit(c, &self.config.limits);
            if self.budget.writes_left() > 0
                || self.connections.find(key).is_some_and(is_near_limit)
            {
                self.flush(edge, key);
            }
        }
    }

    /// Writes the pending data of a connection until nothing is left, the socket is full,
    /// [`FLUSH_BYTES_MAX`] is reached or the turn is late.
    ///
    /// Messages and subscription changes for other shards are sent first (ordering rule K2),
    /// because the client may react through a connection on another shard.
    ///
    /// # Cost
    /// Each write is charged by [`record_write`](Self::record_write).
    pub(super) fn flush(&mut self, edge: &mut impl Edge, key: ConnKey) {
        self.publish_before_write(edge);
        let mut written = 0;
        loop {
            let Some(connection) = self.connections.find_mut(key) else {
                return;
            };
            if is_flushed(connection) || !has_open_socket(connection) {
                return;
            }
            if connection.is_blocked || connection.outbox.pending_bytes() == 0 {
                break;
            }
            // A connection must be able to write as much as this turn has delivered to it.
            if written > 0
                && (written >= FLUSH_BYTES_MAX.max(self.budget.spent())
                    || self.budget.is_late() && !is_near_limit(connection, &self.config.limits))
            {
                self.writes.push(key, &mut connection.queued);
                break;
            }
            let mut slices = [IoSlice::new(&[]); SLICES_MAX];
            let count = connection.outbox.poll_transmit(&mut slices);
            let offered = slices[..count].iter().map(|s| s.len()).sum();
            let accepted = match edge.send(key, &slices[..count]) {
                Sent::Bytes(n) => n,
                Sent::Blocked => 0,
                Sent::Failed => {
                    self.end_at_once(edge, key, CloseReason::WriteError);
                    return;
                }
            };
            self.record_write(edge, key, offered, accepted);
            written += accepted;
        }
        self.resume_if_caught_up(edge, key);
        self.finish_close(edge, key);
    }

    /// Sends buffered messages and subscription changes to other shards, as required before any
    /// socket write (ordering rule K2).
    #[inline]
    fn publish_before_write(&mut self, edge: &mut impl Edge) {
        if self.has_unsent_batches() && !self.is_mutant(Mutant::WriteFirst) {
            self.publish(edge);
        }
    }

    /// Updates a connection's state after a write in which the socket took `accepted` of `offered`
    /// bytes.
    #[inline]
    fn record_write(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        offered: usize,
        accepted: usize,
    ) {
        let Some(connection) = self.connections.find_mut(key) else {
            return;
        };
        connection
            .outbox
            .handle_transmitted(&mut self.pool, accepted);
        self.budget.charge_write(accepted + FLUSH_WORK);
        self.budget.check_time(edge);
        if accepted > 0 || !connection.is_stuck {
            connection.last_progress = self.now;
        }
        connection.is_stuck = accepted < offered;
        if connection.is_stuck {
            connection.is_blocked = true;
            edge.arm_write(key);
            self.schedule_timer(key, self.now + self.config.limits.write_deadline / 2);
        }
    }

    /// Resumes the publishers waiting on a subscriber if it has caught up.
    pub(super) fn resume_if_caught_up(&mut self, edge: &mut impl Edge, key: ConnKey) {
        let Some(connection) = self.connections.find_mut(key) else {
            return;
        };
        let usual = self.config.limits.pending_bytes_max / 2;
        let lags = connection.is_open()
            && connection.outbox.pending_bytes() > lag_bytes(usual, &self.input, &self.pool);
        if connection.waiting_publishers.is_empty() || lags {
            return;
        }
        let waiting_publishers = std::mem::take(&mut connection.waiting_publishers);
        self.resume_publishers(edge, waiting_publishers);
    }

    /// Resumes throttled publishers, which may be on other shards.
    pub(super) fn resume_publishers(
        &mut self,
        edge: &mut impl Edge,
        publishers: BTreeSet<WaitingPublisher>,
    ) {
        self.budget.charge(publishers.len() * RECEIVER_WORK);
        for publisher in publishers {
            if publisher.shard == self.shard {
                self.resume(publisher.key);
            } else {
                self.notify_publisher(edge, publisher, false);
            }
        }
    }

    /// Resumes a throttled publisher on this shard.
    pub(super) fn resume(&mut self, key: ConnKey) {
        if let Some(connection) = self.connections.find_mut(key)
            && matches!(connection.pause, Some(Pause::Throttled { .. }))
        {
            connection.pause = None;
            self.mark_ready(key);
        }
    }

    /// Finishes closing a connection when its pending data has been sent.
    fn finish_close(&mut self, edge: &mut impl Edge, key: ConnKey) {
        let Some(connection) = self.connections.find_mut(key) else {
            return;
        };
        let ConnectionState::Flushing { lingers, .. } = connection.state else {
            return;
        };
        if connection.outbox.pending_bytes() > 0 {
            return;
        }
        if edge.has_unsent(key) {
            connection.is_blocked = true;
            edge.arm_write(key);
            return;
        }
        if lingers {
            let until = self.now + super::close::LINGER_MAX;
            connection.state = ConnectionState::Lingering { until };
            edge.shutdown_write(key);
            self.schedule_timer(key, until);
            self.mark_ready(key);
        } else {
            self.close_socket(edge, key);
        }
    }
}

/// Returns whether a connection has so much pending data that a further delivery may close it.
fn is_near_limit(connection: &Connection, limits: &Limits) -> bool {
    connection.outbox.pending_bytes() >= limits.pending_bytes_max / 2
}

/// Returns whether a connection's socket is still open for writing.
fn has_open_socket(connection: &Connection) -> bool {
    !matches!(
        connection.state,
        ConnectionState::Gone | ConnectionState::Lingering { .. }
    )
}

/// Returns whether flushing a connection would be a no-op: it is open, has no pending data and has
/// no publishers waiting on it.
#[inline]
fn is_flushed(connection: &Connection) -> bool {
    connection.outbox.pending_bytes() == 0
        && connection.is_open()
        && connection.waiting_publishers.is_empty()
}
