//! Stops a shard without losing messages that were confirmed to their publishers.
//!
//! A stopping shard handles no more input. It works in two stages:
//!
//! 1. **Deliver.** The shard delivers the messages that are on their way between the shards.
//! 2. **Send.** No more messages can arrive. The shard closes all connections and waits until their
//!    clients have received the pending data, for a limited time.
//!
//! # End of the deliveries
//!
//! A message may be forwarded from shard to shard, see [`rechoice`](super::rechoice). Empty lanes
//! alone therefore do not prove that no message is left. The shards agree on the end in rounds. In
//! each round, every shard sends a report to all others. The report is behind all earlier messages
//! in the lane, and tells whether the shard has sent any message since its previous report. A shard
//! starts the next round when it has received all reports of the present one. The deliveries end
//! after a round in which no shard had sent anything.

use std::mem;
use std::time::Duration;

use super::amounts::READ_BYTES;
use super::connection::ConnectionState;
use super::{Edge, Engine, Mutant, Next, Received, records};
use crate::client::CloseReason;
use crate::interest::ConnKey;
use crate::shard_set::ShardSet;
use crate::time::Time;

/// Maximum time a shard may take to shut down.
pub const STOP_MAX: Duration = Duration::from_secs(5);
/// How long a shard keeps waiting during shutdown when none of its clients is accepting data.
const STUCK_MAX: Duration = Duration::from_millis(300);
/// How often to check during shutdown whether clients have received their pending data.
const CHECK_INTERVAL: Duration = Duration::from_millis(1);

/// State of a shard's graceful shutdown.
#[derive(Debug, Default)]
pub(super) struct Stopping {
    /// When this shard began shutting down. `None` if only other shards have so far.
    since: Option<Time>,
    /// Stop reports received from other shards for the current round and the next.
    rounds: [Round; 2],
    /// Shards that have not been sent this round's stop report yet because their queues are full.
    unreported: ShardSet,
    /// Number of forwarded messages (`ShardStats::rechosen`) at the time of the last stop report.
    forwarded: u64,
    /// Progress of the final flush to clients. `None` while messages may still be in flight between
    /// shards.
    sending: Option<Sending>,
}

/// One round of the reports that shards exchange during shutdown to agree that no messages are in
/// flight.
#[derive(Clone, Copy, Debug, Default)]
struct Round {
    reported: ShardSet,
    /// Whether any shard has sent messages since its previous stop report.
    has_messages: bool,
    /// Whether this shard has sent messages since its previous stop report.
    has_own_messages: bool,
}

/// Progress of the final flush to clients during shutdown.
#[derive(Debug)]
struct Sending {
    /// Connections that still have undelivered data.
    unfinished: Vec<ConnKey>,
    /// Lowest total of undelivered bytes seen so far, used to detect progress.
    unsent_bytes: usize,
    last_progress: Time,
    next_check: Time,
}

impl Engine {
    /// Begins a graceful shutdown of the shard. No further client input is processed.
    ///
    /// This must be called on every shard of the server. The final turn returns [`Next::Stop`].
    pub fn stop(&mut self, now: Time) {
        self.now = now;
        let forwarded = self.stats.rechosen;
        let stopping = self.stopping.get_or_insert_default();
        if stopping.since.is_none() {
            stopping.since = Some(now);
            stopping.forwarded = forwarded;
            stopping.unreported = self.crossing.others;
            stopping.rounds[0].has_own_messages = true;
        }
    }

    /// Returns whether [`Engine::stop`] was called.
    #[inline]
    pub fn is_stopping(&self) -> bool {
        (self.stopping.as_ref()).is_some_and(|stopping| stopping.since.is_some())
    }

    /// Records a shutdown progress report from shard `from`.
    #[cold]
    pub(super) fn receive_stop_report(&mut self, from: u16, has_messages: bool) {
        let [present, next] = &mut self.stopping.get_or_insert_default().rounds;
        // A shard can be ahead by one round.
        let round = if present.reported.contains(from) {
            next
        } else {
            present
        };
        round.reported.insert(from);
        round.has_messages |= has_messages;
    }

    /// Runs one event loop turn during shutdown.
    #[cold]
    pub(super) fn turn_while_stopping(&mut self, edge: &mut impl Edge) -> Next {
        if self.is_mutant(Mutant::BusyStop) {
            self.serve_while_stopping(edge);
        }
        // Checking the receivers of a batch for old options can use up the whole budget of a turn.
        if self.is_reconfiguring() {
            self.update_some_connections(edge);
        }
        self.continue_long_fanouts(edge);
        self.receive_batches(edge);
        self.send_delayed(edge);
        let has_ended = self.exchange_stop_reports(edge) && self.long_fanouts.is_empty();
        self.publish(edge);
        self.writes.resume_postponed();
        self.flush_dirty(edge);
        let is_over = self.is_stop_overdue();
        let is_sending = (self.stopping.as_ref()).is_some_and(|s| s.sending.is_some());
        if (has_ended || is_over) && !is_sending {
            self.close_all(edge);
        }
        self.discard_ready_input(edge);
        self.publish(edge);
        if self.is_everything_sent(edge) || is_over {
            return Next::Stop;
        }
        let has_work = !self.ready.is_empty()
            || !self.long_fanouts.is_empty()
            || !self.writes.is_empty()
            || !self.crossing.unread.is_empty();
        if has_work {
            Next::Again
        } else {
            Next::Park(Some(self.now + CHECK_INTERVAL))
        }
    }

    fn is_stop_overdue(&self) -> bool {
        let since = self.stopping.as_ref().and_then(|stopping| stopping.since);
        since.is_some_and(|since| self.now >= since + STOP_MAX)
    }

    /// Sends this round's stop report to the other shards, and starts the next round once all of
    /// theirs have arrived. Returns `true` when no messages remain in flight.
    fn exchange_stop_reports(&mut self, edge: &mut impl Edge) -> bool {
        let others = self.crossing.others;
        if others.is_empty() || self.is_mutant(Mutant::HastyStop) {
            return true;
        }
        // The report must follow everything that this shard sends for an earlier message. A long
        // delivery can forward its message at the end.
        if !self.crossing.delayed.is_empty() || !self.long_fanouts.is_empty() {
            return false;
        }
        let is_single = self.is_mutant(Mutant::SingleRound);
        let Some(stopping) = &mut self.stopping else {
            return false;
        };
        let [present, next] = stopping.rounds;
        if stopping.unreported.is_empty() && present.reported == others {
            let has_messages = present.has_messages || present.has_own_messages;
            if !has_messages || is_single {
                return true;
            }
            let forwarded = mem::replace(&mut stopping.forwarded, self.stats.rechosen);
            let has_own_messages = forwarded != self.stats.rechosen;
            stopping.rounds = [
                Round {
                    has_own_messages,
                    ..next
                },
                Round::default(),
            ];
            stopping.unreported = others;
        }
        let has_messages = stopping.rounds[0].has_own_messages;
        for shard in stopping.unreported.iter() {
            if self.crossing.has_room(edge, shard) {
                stopping.unreported.remove(shard);
                self.crossing.push_record(shard, |out| {
                    records::push_stop_report(out, has_messages);
                });
            }
        }
        false
    }

    /// Closes all connections. Their pending data is still sent.
    ///
    /// # Cost
    /// Can visit all connections in one turn. This happens only while the server stops.
    fn close_all(&mut self, edge: &mut impl Edge) {
        let unfinished: Vec<ConnKey> = self.connections.keys_from(0).collect();
        for &key in &unfinished {
            let Some(connection) = self.connections.find_mut(key) else {
                continue;
            };
            if connection.is_open() {
                connection.state = ConnectionState::Flushing {
                    until: self.now + STOP_MAX,
                    lingers: true,
                };
                connection.pause = None;
                connection.has_backlog = false;
                self.input.discard(&mut connection.input);
                connection.waiting_publishers.clear();
                connection.ended = Some(CloseReason::ServerShutdown);
                self.stats.connections -= 1;
                edge.ended(key, CloseReason::ServerShutdown);
                self.flush(edge, key);
            }
        }
        if let Some(stopping) = &mut self.stopping {
            stopping.sending = Some(Sending {
                unfinished,
                unsent_bytes: usize::MAX,
                last_progress: self.now,
                next_check: self.now,
            });
        }
    }

    /// Drains input from closing connections, so that a client that finishes writing before it
    /// reads still receives all its data.
    ///
    /// # Cost
    /// Can visit all connections in one turn. This happens only while the server stops.
    fn discard_ready_input(&mut self, edge: &mut impl Edge) {
        for key in self.ready.take_all() {
            let Some(connection) = self.connections.find_mut(key) else {
                continue;
            };
            connection.queued.leave_ready();
            if !matches!(connection.state, ConnectionState::Lingering { .. }) {
                continue;
            }
            match edge.receive(key, self.input.shared(READ_BYTES)) {
                Received::Bytes(_) => self.mark_ready(key),
                Received::Blocked => edge.arm_read(key),
                // The client may have closed only its write side.
                Received::Eof => {}
                Received::Failed => self.close_socket(edge, key),
            }
        }
    }

    /// Processes client input during shutdown. Only used to inject a [`Mutant`] fault.
    ///
    /// # Cost
    /// Can visit all connections in one turn. This happens only while the server stops.
    #[cold]
    fn serve_while_stopping(&mut self, edge: &mut impl Edge) {
        for key in self.ready.take_all() {
            if let Some(connection) = self.connections.find_mut(key) {
                connection.queued.leave_ready();
            }
            if self.serve(edge, key, READ_BYTES).1 {
                self.mark_ready(key);
            }
        }
    }

    /// Returns whether the clients have received all data, or have made no progress for too long.
    ///
    /// # Cost
    /// Can visit all connections in one turn. This happens only while the server stops.
    fn is_everything_sent(&mut self, edge: &mut impl Edge) -> bool {
        let now = self.now;
        let is_hasty = self.is_mutant(Mutant::HastyClose);
        let stopping = self.stopping.as_mut();
        let Some(sending) = stopping.and_then(|stopping| stopping.sending.as_mut()) else {
            return false;
        };
        if now < sending.next_check {
            return false;
        }
        sending.next_check = now + CHECK_INTERVAL;
        let mut unsent_bytes = 0;
        let connections = &self.connections;
        sending.unfinished.retain(|&key| {
            let Some(connection) = connections.find(key) else {
                return false;
            };
            let pending = match connection.state {
                ConnectionState::Gone => return false,
                ConnectionState::Lingering { .. } => 0,
                // The end of the connection has not been sent yet.
                _ => connection.outbox.pending_bytes() + 1,
            };
            let unsent = pending + edge.unacknowledged_bytes(key);
            unsent_bytes += unsent;
            unsent > 0
        });
        if unsent_bytes < sending.unsent_bytes {
            sending.unsent_bytes = unsent_bytes;
            sending.last_progress = now;
        }
        is_hasty || sending.unfinished.is_empty() || now >= sending.last_progress + STUCK_MAX
    }
}
