//! Simulated server whose caller supplies the bytes of the clients and decides which shard runs.
//!
//! There is no history and no oracle, so the server can handle large inputs.

use std::cell::RefCell;
use std::net::Ipv4Addr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use gnatsd_core::engine::snapshot::ShardStats;
use gnatsd_core::engine::{EngineConfig, Mutant, NewConnection, Setup};

use crate::history::Fault;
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
        shared.send(shard, Control::Open(id, opening));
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

    /// Lets `time` pass, and runs one turn of each shard that is awake, with their steps in a
    /// random order. Returns whether any was awake.
    ///
    /// # Errors
    /// Returns the fault of a shard that has panicked.
    pub(crate) fn run_round(
        &mut self,
        rng: &mut Rng,
        time: Duration,
    ) -> Result<bool, (Fault, String)> {
        let mut shared = self.shared.borrow_mut();
        shared.now = shared.now + time;
        let is_awake = |&at: &usize| match self.shards[at].pause {
            Some(Pause::Sleep { asked, .. }) => {
                shared.sleep[at].is_woken
                    || shared.sockets.are_some_ready(at)
                    || asked.is_some_and(|until| until <= shared.now)
            }
            pause => pause.is_some(),
        };
        let mut running: Vec<_> = (0..self.shards.len()).filter(is_awake).collect();
        drop(shared);
        let was_awake = !running.is_empty();
        while !running.is_empty() {
            let at = rng.below(running.len());
            let shard = &mut self.shards[running[at]];
            shard.try_step()?;
            if !matches!(shard.pause, Some(Pause::Step(step)) if step != Step::Loop) {
                running.swap_remove(at);
            }
        }
        Ok(was_awake)
    }

    /// Ends the loops of all shards, and returns their statistics.
    pub(crate) fn end(mut self) -> impl Iterator<Item = ShardStats> {
        for (at, shard) in self.shards.iter_mut().enumerate() {
            self.shared.borrow_mut().send(at, Control::Exit);
            while shard.pause.is_some() {
                shard.step();
            }
        }
        let engines = self.shards.into_iter().filter_map(|shard| shard.engine);
        engines.map(|engine| engine.stats())
    }
}

#[cfg(test)]
mod tests;
