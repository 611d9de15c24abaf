//! Simulated server whose caller supplies the bytes of the clients and decides which shard runs.
//!
//! There is no history and no oracle, so the server can handle large inputs.

use std::cell::RefCell;
use std::net::Ipv4Addr;
use std::rc::Rc;
use std::sync::Arc;

use gnatsd_core::engine::{EngineConfig, Mutant, NewConnection, Setup};

use crate::rng::Rng;
use crate::shard::{Shard, new_stack};
use crate::shared::{Control, Pause, Shared, Step};
use crate::sockets::{Socket, SocketId};

/// Simulated server without a random schedule.
pub(crate) struct Server {
    pub(crate) shared: Rc<RefCell<Shared>>,
    shards: Vec<Shard>,
}

impl Server {
    /// Starts a server whose lanes hold `entries` batches.
    pub(crate) fn new(
        shards: u16,
        entries: usize,
        config: EngineConfig,
        mutant: Option<Mutant>,
    ) -> Self {
        let shared = Shared::new(shards.into(), [entries; 2], Rng::new(1), mutant, false);
        let (shared, config) = (Rc::new(RefCell::new(shared)), Arc::new(config));
        let start = |shard| {
            let setup = Setup {
                shard,
                shards,
                cluster_shard: None,
                config: Arc::clone(&config),
                seed: u64::from(shard) + 1,
                hash_seed: 1,
                closed_max: 10_000,
            };
            Shard::new(setup, mutant, &shared, new_stack())
        };
        let shards = (0..shards).map(start).collect();
        Server { shared, shards }
    }

    /// Opens a connection to a shard. The socket accepts `unread_max` bytes that the client has not
    /// read.
    pub(crate) fn connect(&mut self, shard: usize, unread_max: usize) -> SocketId {
        let mut shared = self.shared.borrow_mut();
        let id = shared.sockets.all.len();
        shared.sockets.all.push(Socket::new(usize::MAX, unread_max));
        let opening = NewConnection::new(id as u64 + 1, Ipv4Addr::LOCALHOST.into(), 1000);
        shared.control[shard].push_back(Control::Open(id, opening));
        id
    }

    /// Lets text from a client arrive at the server.
    pub(crate) fn send(&mut self, client: SocketId, text: &str) {
        self.shared.borrow_mut().sockets.all[client]
            .arrived
            .extend(text.as_bytes());
    }

    /// Runs a shard until the end of its turn. Returns whether it has more work.
    pub(crate) fn turn(&mut self, shard: usize) -> bool {
        let shard = &mut self.shards[shard];
        loop {
            shard.step();
            match shard.pause {
                Some(Pause::Step(Step::Loop)) => return true,
                Some(Pause::Step(_)) => {}
                Some(Pause::Sleep { .. }) | None => return false,
            }
        }
    }
}

#[cfg(test)]
mod tests;
