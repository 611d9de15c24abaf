//! Queues of the connections that wait for room in a lane.
//!
//! A connection whose next operation needs a full lane takes a *ticket*: its place in the queue for
//! this lane. Tickets are served in order. Room in a lane with waiting connections is reserved for
//! them, so no other connection can overtake them.

use std::collections::BTreeMap;

use super::{FullLane, Peers};
use crate::engine::refs::ConnRef;
use crate::engine::{Edge, Lane};
use crate::interest::Interest;
use crate::shard_set::ShardSet;

/// Waiting connections of all lanes.
#[derive(Debug, Default)]
pub(super) struct Tickets {
    last: u64,
    /// Waiting connections by their tickets. Indexed by receiving shard and [`Lane::index`].
    waiting: Vec<[BTreeMap<u64, ConnRef>; 2]>,
    /// Shards for which connections wait, indexed by [`Lane::index`].
    contended: [ShardSet; 2],
    /// Shard whose queue was served first in the previous turn.
    first: u16,
    /// Whether a connection with a ticket is being served. That connection may use all lanes.
    is_serving: bool,
}

impl Tickets {
    pub(super) fn new(shards: u16) -> Self {
        Tickets {
            waiting: (0..shards).map(|_| Default::default()).collect(),
            ..Tickets::default()
        }
    }

    /// Returns the shards whose lanes are reserved for waiting connections.
    #[inline]
    pub(super) fn contended(&self, lane: Lane) -> ShardSet {
        match self.is_serving {
            true => ShardSet::NONE,
            false => self.contended[lane.index()],
        }
    }
}

impl Peers {
    /// Returns the number of connections that wait for room, including some that have ended since.
    ///
    /// # Cost
    /// Linear in the number of shards if a connection is waiting.
    #[inline]
    pub(crate) fn tickets(&self) -> usize {
        match self.tickets.contended {
            [ShardSet::NONE, ShardSet::NONE] => 0,
            _ => self
                .tickets
                .waiting
                .iter()
                .flatten()
                .map(BTreeMap::len)
                .sum(),
        }
    }

    /// Queues a connection for a lane. It keeps its place `ticket`, or gets the last one if that is
    /// 0.
    #[cold]
    pub(crate) fn take_ticket(&mut self, conn: ConnRef, ticket: &mut u64, full: FullLane) {
        let (tickets, lane) = (&mut self.tickets, full.lane.index());
        if *ticket == 0 {
            tickets.last += 1;
            *ticket = tickets.last;
        }
        tickets.waiting[usize::from(full.shard)][lane].insert(*ticket, conn);
        tickets.contended[lane].insert(full.shard);
    }

    /// Returns the lanes for which connections wait, in the order in which this turn serves them.
    /// It starts with another shard each time, so that no shard always comes last.
    pub(crate) fn contended_lanes(&mut self) -> impl Iterator<Item = FullLane> + use<> {
        let tickets = &mut self.tickets;
        tickets.first = (tickets.first + 1) % tickets.waiting.len() as u16;
        let (first, contended) = (tickets.first, tickets.contended);
        Lane::ALL.into_iter().flat_map(move |lane| {
            let (before, from) = contended[lane.index()].split_at(first);
            from.iter()
                .chain(before.iter())
                .map(move |shard| FullLane { shard, lane })
        })
    }

    /// Takes the connection that has waited longest for a lane, if the lane has room. Until
    /// [`end_ticket`](Self::end_ticket) is called, no other ticket holds that connection back.
    pub(crate) fn call_ticket(
        &mut self,
        interest: &Interest,
        edge: &mut impl Edge,
        full: FullLane,
    ) -> Option<ConnRef> {
        if !self.has_room_for_client(interest, edge, full) {
            return None;
        }
        let (tickets, lane) = (&mut self.tickets, full.lane.index());
        let waiting = &mut tickets.waiting[usize::from(full.shard)][lane];
        let (_, conn) = waiting.pop_first()?;
        if waiting.is_empty() {
            tickets.contended[lane].remove(full.shard);
        }
        tickets.is_serving = true;
        Some(conn)
    }

    pub(crate) fn end_ticket(&mut self) {
        self.tickets.is_serving = false;
    }
}
