//! Stops a shard without losing messages that were confirmed to their publishers.
//!
//! A stopping shard handles no more input. It works in two stages:
//!
//! 1. **Deliver.** It delivers the messages that are on their way, until all shards agree that none
//!    are left (`peers/rounds.rs`).
//! 2. **Send.** It closes all connections and waits until their clients have received the pending
//!    data, for a limited time.

use std::time::Duration;

use super::connections::{ConnectionState, Connections, Farewell};
use super::input::publish_all_wills;
use super::parts::Parts;
use super::peers::Report;
use super::refs::ConnRef;
use super::schedule::Class;
use super::schedule::policy::READ_BYTES;
use super::{Edge, Engine, Mutant, Next, Received};
use crate::client::CloseReason;
use crate::time::Time;

/// Maximum time a shard may take to shut down.
pub const STOP_MAX: Duration = Duration::from_secs(5);
/// How long a stopping shard waits if none of its clients accepts data.
const STUCK_MAX: Duration = Duration::from_millis(300);
/// Time between two checks whether the clients have received their data.
const CHECK_INTERVAL: Duration = Duration::from_millis(1);

/// State of a shard that stops.
#[derive(Debug)]
pub(super) struct Stopping {
    deadline: Time,
    /// Whether the wills of the devices have been published.
    has_sent_wills: bool,
    /// `None` while messages may still arrive.
    sending: Option<Sending>,
}

/// Progress of the last writes.
#[derive(Debug)]
struct Sending {
    /// Connections whose clients have not received everything.
    unfinished: Vec<ConnRef>,
    /// Lowest number of unsent bytes so far.
    unsent_bytes: usize,
    last_progress: Time,
    next_check: Time,
}

impl Stopping {
    pub(super) fn deadline(&self) -> Time {
        self.deadline
    }

    /// Returns whether all connections have been closed, and only their last writes are left.
    pub(super) fn is_sending(&self) -> bool {
        self.sending.is_some()
    }
}

impl Engine {
    /// Begins to stop the shard. This must be called on every shard of the server. The last turn
    /// returns [`Next::Stop`].
    pub fn stop(&mut self, now: Time) {
        self.parts.cx.now = now;
        self.stopping.get_or_insert(Stopping {
            deadline: now + STOP_MAX,
            has_sent_wills: false,
            sending: None,
        });
    }

    /// Closes all connections when no message is left, or when the time is over. Returns whether it
    /// has done that now.
    #[cold]
    pub(super) fn advance_stop(&mut self, edge: &impl Edge) -> bool {
        let parts = &mut self.parts;
        let Some(stopping) = self.stopping.as_mut().filter(|it| !it.is_sending()) else {
            return false;
        };
        if !std::mem::replace(&mut stopping.has_sent_wills, true) {
            publish_all_wills(parts, edge);
        }
        // A held delivery can forward its message at the end.
        let has_ended =
            !self.deliveries.has_held() && !parts.peers.has_delayed() && exchange_reports(parts);
        if has_ended || parts.cx.now >= stopping.deadline {
            stopping.sending = Some(Sending::begin(parts));
        }
        stopping.is_sending()
    }

    /// Returns what the stop needs after a turn.
    #[cold]
    pub(super) fn next_of_stop(&mut self, edge: &impl Edge) -> Next {
        let Parts {
            cx,
            connections,
            peers,
            ..
        } = &self.parts;
        let is_done = self.stopping.as_mut().is_some_and(|stop| {
            let sending = stop.sending.as_mut();
            sending.is_some_and(|it| it.is_done(connections, edge, cx.now))
                || cx.now >= stop.deadline
        });
        match is_done {
            true => Next::Stop,
            false if peers.is_round_complete() => Next::Again,
            false => Next::Park(Some(cx.now + CHECK_INTERVAL)),
        }
    }

    /// Discards the input of the closed connections, so that a client that finishes writing before
    /// it reads still receives all its data.
    ///
    /// # Cost
    /// Can visit all connections in one turn. This happens only while the server stops.
    #[cold]
    pub(super) fn discard_input(&mut self, edge: &mut impl Edge) {
        for class in [Class::Quiet, Class::New, Class::Busy] {
            for _ in 0..self.parts.cx.ready.len(class) {
                let Parts {
                    cx, connections, ..
                } = &mut self.parts;
                let Some(connection) = connections.pop_ready(cx, class) else {
                    continue;
                };
                let key = connection.id().key();
                if let ConnectionState::Lingering { .. } = connection.state() {
                    match edge.receive(key, connections.input_mut().shared(READ_BYTES)) {
                        Received::Bytes(_) => connections[key].mark_ready(cx, Class::Busy),
                        Received::Blocked => edge.arm_read(key),
                        // The client may have closed only its write side.
                        Received::Eof | Received::Invalid => {}
                        Received::Failed => connections.drop_socket(cx, key),
                    }
                }
            }
        }
    }
}

/// Ends the present round if it is complete, and makes the next report. Returns whether no messages
/// are left.
fn exchange_reports(Parts { cx, peers, .. }: &mut Parts) -> bool {
    let is_silent = |all: Report| !all.is_active;
    if peers.others().is_empty()
        || cx.is_mutant(Mutant::HastyStop)
        || peers.end_round().is_some_and(is_silent)
    {
        return true;
    }
    if !peers.has_reported() {
        peers.report_round(cx, true);
    }
    false
}

impl Sending {
    /// Closes all connections. Their pending data is still sent.
    ///
    /// # Cost
    /// Visits all connections in one turn. This happens only while the server stops.
    fn begin(parts: &mut Parts) -> Self {
        for key in parts.connections.open_keys(|_| true) {
            let (reason, how) = (CloseReason::ServerShutdown, Farewell::LingerFor(STOP_MAX));
            parts.connections.end(&mut parts.cx, key, reason, how);
        }
        Sending {
            unfinished: parts.connections.iter_from(0).map(|c| c.id()).collect(),
            unsent_bytes: usize::MAX,
            last_progress: parts.cx.now,
            next_check: parts.cx.now,
        }
    }

    /// Returns whether the clients have received all data, or have made no progress for too long.
    ///
    /// # Cost
    /// Can visit all connections in one turn. This happens only while the server stops.
    fn is_done(&mut self, connections: &Connections, edge: &impl Edge, now: Time) -> bool {
        if now < self.next_check {
            return false;
        }
        self.next_check = now + CHECK_INTERVAL;
        let mut unsent_bytes = 0;
        self.unfinished.retain(|&conn| {
            let pending = match connections
                .find(conn)
                .map(|c| (c.state(), c.outbox.pending_bytes()))
            {
                None | Some((ConnectionState::Dropped | ConnectionState::Gone, _)) => return false,
                Some((ConnectionState::Lingering { .. }, _)) => 0,
                // The end of the connection has not been sent yet.
                Some((_, pending)) => pending + 1,
            };
            let unsent = pending + edge.unacknowledged_bytes(conn.key());
            unsent_bytes += unsent;
            unsent > 0
        });
        if unsent_bytes < self.unsent_bytes {
            (self.unsent_bytes, self.last_progress) = (unsent_bytes, now);
        }
        self.unfinished.is_empty() || now >= self.last_progress + STUCK_MAX
    }
}
