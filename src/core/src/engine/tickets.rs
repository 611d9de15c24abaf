//! Queues of connections that wait until other shards can receive more data.
//!
//! A lane between two shards has a limited number of entries. If it is full, a connection whose
//! next operation needs it pauses and takes a *ticket*: its place in the queue for this lane.
//! Tickets are served in order. Room in a lane with waiting connections is reserved for them, so no
//! other connection can overtake them.
//!
//! This module implements the pauses of rule K1 and the wake-ups of rule K5 (see
//! [`crossing`](super::crossing)).

use std::collections::BTreeMap;

use super::amounts::{READ_BYTES, TURN_IN_BYTES};
use super::connection::Pause;
use super::{Edge, Engine, Lane, Mutant};
use crate::interest::ConnKey;
use crate::shard_set::ShardSet;

/// Wait lists for connections that are blocked on a full inter-shard queue.
#[derive(Debug, Default)]
pub(super) struct Tickets {
    last: u64,
    /// Waiting connections, oldest first. Indexed by receiving shard and [`Lane::index`].
    waiting: Vec<[BTreeMap<u64, ConnKey>; 2]>,
    /// Destination shards that have connections waiting on them, indexed by [`Lane::index`].
    contended: [ShardSet; 2],
    /// Destination shard whose wait list was served first in the previous turn.
    first: u16,
    /// Whether the connection being served came from a wait list, which gives it priority for queue
    /// space.
    is_serving: bool,
}

impl Tickets {
    pub(super) fn new(shards: u16) -> Self {
        Tickets {
            waiting: (0..shards).map(|_| Default::default()).collect(),
            ..Tickets::default()
        }
    }

    /// Returns whether no connection is waiting.
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.contended == [ShardSet::NONE; 2]
    }

    /// Returns the number of waiting connections, including some that have ended since.
    ///
    /// # Cost
    /// Linear in the number of shards if a connection is waiting.
    #[inline]
    pub(super) fn len(&self) -> usize {
        if self.is_empty() {
            return 0;
        }
        self.waiting.iter().flatten().map(BTreeMap::len).sum()
    }

    /// Returns the shard whose wait list should be served first, advancing round-robin on each
    /// call.
    fn rotate(&mut self) -> u16 {
        self.first = (self.first + 1) % self.waiting.len().max(1) as u16;
        self.first
    }
}

impl Engine {
    /// Returns the shards to which other connections are already waiting to send.
    ///
    /// The set is empty while a waiting connection is served, because that connection has priority.
    #[inline]
    pub(super) fn contended_lanes(&self, lane: Lane) -> ShardSet {
        if self.crossing.tickets.is_serving {
            ShardSet::NONE
        } else {
            self.crossing.tickets.contended[lane.index()]
        }
    }

    /// Pauses a connection until its next operation can be sent to `shard`.
    ///
    /// The connection moves to the end of the queue if `has_progressed` is set. Otherwise it keeps
    /// its place.
    #[cold]
    pub(super) fn wait_for_room(
        &mut self,
        key: ConnKey,
        shard: u16,
        lane: Lane,
        has_progressed: bool,
    ) {
        let now = self.now;
        let has_progressed = has_progressed && !self.is_mutant(Mutant::KeptTicket);
        let tickets = &mut self.crossing.tickets;
        let Some(connection) = self.connections.find_mut(key) else {
            return;
        };
        if has_progressed || connection.ticket == 0 {
            tickets.last += 1;
            connection.ticket = tickets.last;
        }
        let ticket = connection.ticket;
        connection.pause = Some(Pause::Room { since: now });
        connection.stalls += 1;
        self.stats.lane_stalls += 1;
        tickets.waiting[usize::from(shard)][lane.index()].insert(ticket, key);
        tickets.contended[lane.index()].insert(shard);
    }

    /// Serves connections that were waiting to send to other shards, oldest first. Returns the
    /// number of bytes received.
    ///
    /// This uses about half of the remaining budget, and leaves the rest for the other connections.
    /// One connection is served even if nothing remains.
    pub(super) fn serve_tickets(&mut self, edge: &mut impl Edge) -> usize {
        let mut in_bytes = 0;
        if self.crossing.tickets.is_empty() {
            return in_bytes;
        }
        let spent = self.budget.spent();
        let work_max = spent + self.budget.total().saturating_sub(spent) / 2 + 1;
        let first = if self.is_mutant(Mutant::FixedLaneOrder) {
            0
        } else {
            self.crossing.tickets.rotate()
        };
        for lane in Lane::ALL {
            let waiting = self.crossing.tickets.contended[lane.index()];
            // Start with a different shard each time, so that no shard always comes last.
            let (before, from) = waiting.split_at(first);
            for shard in from.iter().chain(before.iter()) {
                while in_bytes < TURN_IN_BYTES / 2 {
                    let has_room = match lane {
                        Lane::Data => {
                            !self.crossing.congested.contains(shard)
                                && self.crossing.has_room_for_client(edge, shard)
                        }
                        Lane::Interest => {
                            self.interest.outgoing_len() > 0 || edge.room(shard, lane) > 0
                        }
                    };
                    if !has_room {
                        break;
                    }
                    let Some((ticket, key)) = self.take_ticket(shard, lane) else {
                        break;
                    };
                    in_bytes += self.serve_ticket(edge, ticket, key);
                    if self.budget.must_stop(edge, work_max) {
                        return in_bytes;
                    }
                }
            }
        }
        in_bytes
    }

    fn take_ticket(&mut self, shard: u16, lane: Lane) -> Option<(u64, ConnKey)> {
        let tickets = &mut self.crossing.tickets;
        let waiting = &mut tickets.waiting[usize::from(shard)][lane.index()];
        let first = waiting.pop_first();
        if waiting.is_empty() {
            tickets.contended[lane.index()].remove(shard);
        }
        first
    }

    fn serve_ticket(&mut self, edge: &mut impl Edge, ticket: u64, key: ConnKey) -> usize {
        let now = self.now;
        let Some(connection) = self.connections.find_mut(key) else {
            return 0;
        };
        // The key may belong to a new connection by now.
        let Some(Pause::Room { since }) = connection.pause else {
            return 0;
        };
        if connection.ticket != ticket {
            return 0;
        }
        connection.pause = None;
        self.stats.lane_stalled += now.since(since);
        self.crossing.tickets.is_serving = true;
        let (received, stays_ready) = self.serve(edge, key, READ_BYTES);
        self.crossing.tickets.is_serving = false;
        if stays_ready {
            self.mark_ready(key);
        }
        received
    }

    /// Requests a wake-up for each full inter-shard queue that this shard is waiting on.
    ///
    /// Returns `true` if one of them already has room, in which case the shard must not sleep.
    pub(super) fn request_room(&mut self, edge: &mut impl Edge) -> bool {
        if self.crossing.others.is_empty() || self.is_mutant(Mutant::NoRoomWake) {
            return false;
        }
        let mut wanted = self.crossing.tickets.contended;
        // A congested shard sends a notice when it is ready.
        let data = wanted[Lane::Data.index()];
        let data = data.without(self.crossing.congested);
        let delayed = self.crossing.delayed.awaited(self.crossing.others);
        wanted[Lane::Data.index()] = data | delayed;
        if self.is_mutant(Mutant::NoForwardWake) {
            wanted[Lane::Data.index()] = data;
        }
        if let Some(shard) = self.crossing.cluster_shard
            && let Some(changes) = self.interest.client_changes()
            && !changes.is_empty()
        {
            wanted[Lane::Data.index()].insert(shard);
        }
        let mut has_room = false;
        for lane in Lane::ALL {
            let wanted = wanted[lane.index()];
            for shard in wanted.iter() {
                has_room |= edge.ask_room(shard, lane) > 0;
            }
            // A request stays active until this shard has seen the room, and it keeps the shard
            // awake. Check the requests that are no longer needed once more to end them.
            let room_requests =
                std::mem::replace(&mut self.crossing.room_requests[lane.index()], wanted);
            for shard in room_requests.without(wanted).iter() {
                if edge.room(shard, lane) == 0 {
                    self.crossing.room_requests[lane.index()].insert(shard);
                }
            }
        }
        if self.interest.pending_changes() > 0 && !self.is_mutant(Mutant::NoRemovalWake) {
            // Pending interest changes are always sent to all shards at once.
            let lane = Lane::Interest;
            let mut can_tell = true;
            for shard in self.crossing.others.iter() {
                can_tell &= edge.room(shard, lane) > 0 || edge.ask_room(shard, lane) > 0;
                self.crossing.room_requests[lane.index()].insert(shard);
            }
            has_room |= can_tell;
        }
        has_room
    }
}
