//! Runs a turn, which is one pass of the shard's loop.
//!
//! A turn has a work budget that is counted in bytes, not in time. Each ready connection gets a
//! share of it. The work that a single connection can cause in a turn is limited, so that a busy
//! client does not delay the others.
//!
//! This module calls all steps of the PUB path, see ARCHITECTURE.md.

use std::time::Duration;

use super::amounts::{
    QUIET_BYTES_MAX, READ_BYTES, READ_BYTES_ALONE, READ_BYTES_BESIDE_QUIET, READ_WORK,
    RECEIVED_BYTES_PER_WORK, TURN_IN_BYTES,
};
use super::budget::UsedBudget;
use super::catch_up::CatchUp;
use super::connection::ConnectionState;
use super::{Edge, Engine, Level, Mutant, Ready, Received};
use crate::client::CloseReason;
use crate::interest::ConnKey;
use crate::time::Time;

/// How long busy clients are limited to small reads after a low-traffic client sends input.
const SMALL_READS_TIME: Duration = Duration::from_millis(2);
/// How long low-traffic clients count as active after their last input.
const QUIET_CLIENTS_TIME: Duration = Duration::from_millis(20);
/// Interval between checks for unused spare memory.
const TRIM_INTERVAL: Duration = Duration::from_secs(1);
/// Fraction (`1 / n`) of the work budget that a previously idle connection may use ahead of busy
/// ones. If it has input left after that, it is treated as busy.
const NEW_INPUT_DIVISOR: usize = 8;

/// What the caller must do after a turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// There is more work. Check for ready connections without waiting, and run another turn.
    Again,
    /// Sleep until a connection is ready or the given deadline passes. `None` means no deadline.
    Park(Option<Time>),
    /// The shard has stopped, see [`Engine::stop`]. Close all sockets and drop the engine.
    Stop,
}

impl Engine {
    /// Runs one turn: handles input, exchanges messages with other shards, writes pending data and
    /// runs timers.
    #[inline]
    pub fn turn(&mut self, edge: &mut impl Edge, ready: &[Ready], now: Time) -> Next {
        self.turn_within(edge, ready, now, usize::MAX)
    }

    /// Returns the work of the last turn if the turn, or one of its phases, was limited by its
    /// budget. Callers can time such turns to tune the budget.
    #[inline]
    pub fn used_budget(&self) -> Option<UsedBudget> {
        let budget = &self.budget;
        (budget.is_busy() || budget.writes_left() == 0).then(|| budget.used())
    }

    /// Returns whether low-traffic clients have sent input recently. They benefit from short turns.
    #[inline]
    pub fn has_quiet_clients(&self, now: Time) -> bool {
        now < self.quiet_clients_until
    }

    /// Runs one [`turn`](Self::turn) whose work budget is at most `work_max`.
    pub fn turn_within(
        &mut self,
        edge: &mut impl Edge,
        ready: &[Ready],
        now: Time,
        work_max: usize,
    ) -> Next {
        self.now = now;
        self.budget
            .begin_turn(work_max.min(self.config.limits.turn_work));
        self.queue_ready(ready);
        self.poll_config(edge, self.now);
        if self.is_stopping() {
            return self.turn_while_stopping(edge);
        }
        self.apply_interest(edge);
        self.serve_ready(edge);
        self.part_ends.input = self.budget.spent();
        if !self.long_fanouts.is_empty() || self.has_searches() {
            self.continue_long_operations(edge);
        }
        self.part_ends.long_operations = self.budget.spent();
        if !self.crossing.others.is_empty() {
            self.receive_batches(edge);
            self.send_delayed(edge);
        }
        self.part_ends.other_shards = self.budget.spent();
        if self.is_cluster_shard() {
            self.serve_routes(edge);
        }
        if !self.is_mutant(Mutant::WriteFirst) {
            self.publish(edge);
        }
        self.writes.resume_postponed();
        self.flush_dirty(edge);
        let has_due_timers = self.run_due_timers(edge);
        if self.is_reconfiguring() {
            self.update_some_connections(edge);
        }
        if !self.removals.is_empty() {
            self.remove_some_subscriptions(edge);
        }
        self.limit_memory(edge);
        // Timers may have queued PINGs, and closed connections may have resumed publishers.
        self.flush_dirty(edge);
        self.publish(edge);
        self.trim_pool();
        let more_to_free = self.pool.free_retired();
        let is_idle = self.ready.is_empty()
            && !self.long_fanouts.has_work()
            && !self.has_searches()
            && !has_due_timers
            && self.removals.is_empty()
            && self.writes.is_empty()
            && !self.is_reconfiguring()
            && !self.routes.as_ref().is_some_and(|routes| routes.has_work());
        // Ask for room only when no more batches are pushed in this turn.
        if is_idle && !more_to_free && self.crossing.unread.is_empty() && !self.request_room(edge) {
            Next::Park(self.next_deadline())
        } else {
            Next::Again
        }
    }

    #[inline(never)]
    fn continue_long_operations(&mut self, edge: &mut impl Edge) {
        self.continue_long_fanouts(edge);

        self.continue_pending_matches(edge);
        self.continue_pending_statuses();
    }

    /// Returns whether a client waits for a search in the subscriptions.
    #[inline]
    pub(super) fn has_searches(&self) -> bool {
        !(self.pending_matches.is_empty() && self.pending_statuses.is_empty())
    }

    /// Gradually frees spare memory that is no longer needed.
    #[inline]
    fn trim_pool(&mut self) {
        let is_wanted = match self.trim_at {
            Some(at) if at > self.now => return,
            Some(_) => {
                self.input.trim();
                let more_to_trim = self.pool.trim();
                more_to_trim || self.input.has_spare()
            }
            None => self.pool.has_spares() || self.input.has_spare(),
        };
        self.trim_at = is_wanted.then(|| self.now + TRIM_INTERVAL);
    }

    /// Queues the connections that have become ready.
    ///
    /// # Cost
    /// Linear in the number of events, which the caller of the turn limits.
    #[inline(always)]
    fn queue_ready(&mut self, ready: &[Ready]) {
        for ready in ready {
            self.handle_readiness(*ready);
        }
    }

    fn handle_readiness(&mut self, ready: Ready) {
        let Some(connection) = self.connections.find_mut(ready.key) else {
            return;
        };
        if ready.writable && connection.is_blocked {
            connection.is_blocked = false;
            self.writes.push(ready.key, &mut connection.queued);
        }
        if ready.readable {
            connection.preload_input();
            self.ready.push_new(ready.key, &mut connection.queued);
        }
    }

    /// Queues a connection for input processing.
    pub(super) fn mark_ready(&mut self, key: ConnKey) {
        if let Some(connection) = self.connections.find_mut(key) {
            self.ready.push_backlogged(key, &mut connection.queued);
        }
    }

    /// Serves ready connections round-robin until the turn's read or work budget is exhausted.
    ///
    /// Previously idle connections go first. Their PONGs are sent immediately, as are their
    /// messages if there are only a few, so PINGs and requests are not held up by busy clients.
    /// A part of the budget is reserved for the busy clients, including those that wait for room in
    /// a lane. See [`new_input_eighths`].
    fn serve_ready(&mut self, edge: &mut impl Edge) {
        let mut in_bytes = 0;
        let turn_work = self.budget.total();
        let backlogged = self.ready.backlogged();
        let busy = backlogged + self.crossing.tickets.len();
        let has_busy = busy > 0;
        let may_flush = (has_busy || !self.crossing.unread.is_empty()) && !self.writes.has_dirty();
        let eighths = new_input_eighths(self.ready.with_new_input(), busy);
        while in_bytes < TURN_IN_BYTES / 8 * eighths
            && self.budget.spent() < (turn_work * eighths).div_ceil(8)
            && let Some(key) = self.ready.pop_new()
        {
            if has_busy || !self.ready.is_empty() {
                self.budget.limit_input(turn_work / NEW_INPUT_DIVISOR);
            }
            in_bytes += self.serve_next(edge, key);
            self.budget.end_input_limit();
            if self.ready.with_new_input() > 0 && self.budget.must_stop(edge, turn_work) {
                break;
            }
        }
        if (1..=QUIET_BYTES_MAX).contains(&in_bytes) {
            self.quiet_clients_until = self.now + QUIET_CLIENTS_TIME;
        }
        if may_flush && self.record_input(in_bytes) {
            if !self.is_mutant(Mutant::WriteFirst) {
                self.publish(edge);
            }
            self.flush_dirty(edge);
        } else {
            self.flush_urgent(edge);
        }
        in_bytes += self.serve_tickets(edge);
        for _ in 0..backlogged {
            if in_bytes >= TURN_IN_BYTES || self.budget.spent() >= turn_work {
                return;
            }
            if let Some(key) = self.ready.pop_backlogged() {
                in_bytes += self.serve_next(edge, key);
            }
            if self.budget.must_stop(edge, turn_work) {
                return;
            }
        }
    }

    /// Records `bytes` of input from previously idle clients on any shard. Returns `true` if the
    /// amount is small enough to suggest that they are waiting for a response.
    ///
    /// If so, busy clients are briefly limited to small reads to keep the response latency low.
    #[inline]
    pub(super) fn record_input(&mut self, bytes: usize) -> bool {
        let is_quiet = (1..=QUIET_BYTES_MAX).contains(&bytes);
        if is_quiet {
            self.small_reads_until = self.now + SMALL_READS_TIME;
        }
        is_quiet
    }

    /// Serves a connection that was taken from a queue of ready connections. Returns the number of
    /// bytes received.
    fn serve_next(&mut self, edge: &mut impl Edge, key: ConnKey) -> usize {
        let budget = if self.now < self.small_reads_until {
            READ_BYTES_BESIDE_QUIET
        } else if self.ready.is_empty() {
            READ_BYTES_ALONE
        } else {
            READ_BYTES
        };
        let Some(connection) = self.connections.find_mut(key) else {
            return 0;
        };
        connection.queued.leave_ready();
        let (received, stays_ready) = self.serve(edge, key, budget);
        if stays_ready {
            self.mark_ready(key);
        }
        received
    }

    /// Reads from a connection and handles the input. Returns the number of bytes received and
    /// whether there may be more input.
    pub(super) fn serve(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        budget: usize,
    ) -> (usize, bool) {
        let Some(connection) = self.connections.find_mut(key) else {
            return (0, false);
        };
        match connection.state {
            ConnectionState::Open => {}
            ConnectionState::Lingering { .. } => return (0, self.discard_input(edge, key)),
            ConnectionState::Flushing { .. } | ConnectionState::Gone => return (0, false),
        }
        if connection.is_paused() {
            return (0, false);
        }
        if connection.catch_up == CatchUp::Ended {
            self.end(edge, key, CloseReason::ClientClosed);
            return (0, false);
        }
        if connection.has_backlog {
            let input = self.input.take(&mut connection.input);
            self.handle_owned_input(edge, key, input);
            let Some(connection) = self.connections.find_mut(key) else {
                return (0, false);
            };
            let is_paused = connection.is_paused();
            if connection.has_backlog || is_paused || !connection.is_open() {
                return (0, connection.is_open() && !is_paused);
            }
            connection.catch_up = CatchUp::Behind;
        } else {
            connection.catch_up = CatchUp::Behind;
        }
        let (received, asked) = self.receive(edge, key, budget);
        self.budget.charge(READ_WORK + edge.take_read_overhead());
        self.finish_read(edge, key, received, asked)
    }

    /// Handles the result of a read for which `asked` bytes were requested. Returns the number of
    /// bytes received and whether there may be more input.
    #[inline]
    fn finish_read(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        received: Received,
        asked: usize,
    ) -> (usize, bool) {
        let Some(connection) = self.connections.find_mut(key) else {
            return (0, false);
        };
        let is_open = connection.is_open();
        match received {
            Received::Bytes(n) => {
                self.budget.charge(n / RECEIVED_BYTES_PER_WORK);
                if !is_open {
                    return (n, false);
                }
                connection.record_read(self.now);
                // There may be more after a full read, or if handling stopped at a pause or a
                // budget.
                let stays_ready = n == asked || connection.has_backlog;
                if connection.is_paused() {
                    (n, false)
                } else {
                    if !stays_ready {
                        edge.arm_read(key);
                    }
                    (n, stays_ready)
                }
            }
            Received::Blocked => {
                connection.record_read(self.now);
                edge.arm_read(key);
                (0, false)
            }
            Received::Eof => {
                // K3 also applies to the end of a connection. The client may have closed only its
                // write side and still expect earlier messages.
                if self.catch_up(edge, key, CatchUp::Ended) {
                    self.end(edge, key, CloseReason::ClientClosed);
                }
                (0, false)
            }
            Received::Failed => {
                self.end_at_once(edge, key, CloseReason::ReadError);
                (0, false)
            }
        }
    }

    /// Reads and discards input of a closed connection. Returns whether there may be more.
    fn discard_input(&mut self, edge: &mut impl Edge, key: ConnKey) -> bool {
        /// Maximum number of input bytes to discard before the connection is reset.
        const DISCARDED_BYTES_MAX: u32 = 4 * 1024 * 1024;
        let received = edge.receive(key, self.input.shared(READ_BYTES));
        self.budget.charge(READ_WORK + edge.take_read_overhead());
        let Some(connection) = self.connections.find_mut(key) else {
            return false;
        };
        match received {
            Received::Bytes(n) => {
                self.budget.charge(n);
                // A read returns far less than 4 GiB.
                connection.discarded_bytes += n as u32;
                if connection.discarded_bytes > DISCARDED_BYTES_MAX {
                    self.close_socket(edge, key);
                    return false;
                }
                true
            }
            Received::Blocked => {
                edge.arm_read(key);
                false
            }
            Received::Eof | Received::Failed => {
                self.close_socket(edge, key);
                false
            }
        }
    }

    pub(super) fn log_closed(&mut self, key: ConnKey) {
        // The end of a route is logged together with its reason.
        if let Some(connection) = self.connections.find(key).filter(|c| !c.peer.is_route()) {
            self.log.add(
                Level::Debug,
                &connection.peer,
                format_args!("{} connection closed", connection.peer.kind),
            );
        }
    }
}

/// Returns how many eighths of a turn's budgets are for `new` previously idle connections, if
/// `busy` other connections also have input.
///
/// The share follows the number of connections, so that a few fast publishers cannot limit the rate
/// at which thousands of clients connect and leave.
#[inline]
fn new_input_eighths(new: usize, busy: usize) -> usize {
    if busy == 0 {
        8
    } else {
        (8 * new / (new + busy)).clamp(4, 6)
    }
}
