//! Decides when the connections of a simulated server move, and carries them between its shards.

use std::collections::VecDeque;
use std::sync::Arc;

use gnatsd_core::engine::{Member, Move, MovedConnection};

use crate::rng::Rng;
use crate::sockets::{SocketId, Sockets};

/// Most halts of one server. Without a limit, the steps of a halt could begin the next one forever.
const HALTS_MAX: usize = 40;

/// Moves of one server.
#[derive(Debug)]
pub(crate) struct Moves {
    rng: Rng,
    /// Mean number of steps of the shards between two plans.
    gap: usize,
    plans_left: usize,
    /// Connections on their way to each shard.
    pub(crate) arrivals: Vec<VecDeque<(SocketId, MovedConnection)>>,
}

impl Moves {
    /// Creates the state of a server whose connections stay where they are.
    pub(crate) fn none(shards: usize) -> Self {
        Moves {
            rng: Rng::new(0),
            gap: 1,
            plans_left: 0,
            arrivals: (0..shards).map(|_| VecDeque::new()).collect(),
        }
    }

    /// Lets connections move at random steps.
    pub(crate) fn start(&mut self, mut rng: Rng) {
        (self.gap, self.plans_left) = (*rng.pick(&[10, 50, 200, 1_000]), HALTS_MAX);
        self.rng = rng;
    }

    /// Works like [`start`](Self::start), but makes only `count` plans, and makes them soon.
    pub(crate) fn start_few(&mut self, mut rng: Rng, count: usize) {
        (self.gap, self.plans_left) = (*rng.pick(&[5, 30, 150]), count);
        self.rng = rng;
    }

    /// Makes no further plans.
    pub(crate) fn end(&mut self) {
        self.plans_left = 0;
    }

    /// Returns whether a plan is due at this step.
    pub(crate) fn is_due(&mut self) -> bool {
        self.plans_left > 0 && self.rng.once_in(self.gap)
    }

    /// Returns a plan that moves a few, half or all of the connections. Some of its moves are
    /// impossible: they name a route, or the shard that already has the connection.
    pub(crate) fn plan(&mut self, sockets: &Sockets) -> Arc<[Move]> {
        self.plans_left -= 1;
        let (one_in, mut moves) = (*self.rng.pick(&[1, 2, 6]), Vec::new());
        for (shard, key, socket) in sockets.attached() {
            if self.rng.once_in(one_in) {
                let (id, shard, key) = (socket as u32 + 1, shard as u16, key.0);
                moves.push(Move {
                    member: Member { id, shard, key },
                    to: self.rng.below(self.arrivals.len()) as u16,
                });
            }
        }
        moves.into()
    }

    /// Returns the place of a plan among `len` control messages. Another thread has sent these, so
    /// each shard can get them in another order.
    pub(crate) fn place_among(&mut self, len: usize) -> usize {
        self.rng.below(len + 1)
    }
}
