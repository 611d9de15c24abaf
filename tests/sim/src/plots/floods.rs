//! Plots with fast publishers, and with subscribers that stop reading for a while.

use super::PlotBuilder;
use crate::history::ConnKind;
use crate::scenario::{Action, ClientId, random_kind, sub};

impl PlotBuilder<'_> {
    /// Adds a publisher. Most start when the readers begin to pause, and the others while the
    /// readers subscribe.
    fn flooder(&mut self, kind: ConnKind) -> ClientId {
        let client = self.client(kind);
        if !self.rng.once_in(3) {
            self.wait_until_idle(&[client]);
        }
        client
    }

    /// Adds fast publishers, and subscribers that sometimes stop reading.
    pub(super) fn flood(&mut self) -> &'static str {
        let mut all_clients = Vec::new();
        let readers = self.rng.between(1, 4);
        for _ in 0..readers {
            let kind = random_kind(self.rng);
            let client = self.client(kind);
            all_clients.push(client);
            let pattern = if self.rng.once_in(2) {
                self.name(">")
            } else {
                self.name("f.*")
            };
            self.push_action(client, sub(pattern));
        }
        self.wait_until_idle(&all_clients);
        for &client in &all_clients {
            for _ in 0..self.rng.below(4) {
                self.push_action(client, Action::PauseReading);
                self.ping(client);
                self.push_action(client, Action::AwaitPongs);
            }
        }
        // Only a few large messages fit into a batch.
        let is_large = self.rng.once_in(3);
        for n in 0..self.rng.between(1, 3) {
            let kind = random_kind(self.rng);
            let client = self.flooder(kind);
            let messages = if is_large {
                self.rng.between(3, 8)
            } else {
                self.rng.between(20, 80)
            };
            for m in 0..messages {
                let subject = self.name(&format!("f.{}", (n + m) % 4));
                if is_large {
                    let len = self.rng.between(1_000, 40_000);
                    self.push_action(client, Action::Publish { subject, len });
                } else {
                    self.publish(client, &subject);
                }
                if self.rng.once_in(12) {
                    self.ping(client);
                }
            }
            self.ping(client);
        }
        "flood"
    }

    /// Adds slow subscribers with a low limit for pending data. The server must slow down the
    /// publishers and may close connections that read too slowly. Other clients must not be
    /// affected.
    pub(super) fn slow_readers(&mut self) -> &'static str {
        let max = self.rng.between(4, 40) * 1_000;
        self.scenario.pending_bytes_max = Some(max);
        let mut readers = Vec::new();
        for _ in 0..self.rng.between(1, 4) {
            let mut kind = random_kind(self.rng);
            kind.may_be_cut = true;
            let client = self.client(kind);
            readers.push(client);
            // With several copies of each message, even a large socket becomes full.
            for pattern in &["f.*", "f.>", "*.*", ">"][..self.rng.between(1, 4)] {
                self.push_action(client, sub(self.name(pattern)));
            }
        }
        self.wait_until_idle(&readers);
        for &client in &readers {
            for _ in 0..self.rng.below(8) {
                self.push_action(client, Action::PauseReading);
                self.ping(client);
                self.push_action(client, Action::AwaitPongs);
            }
        }
        for n in 0..self.rng.between(1, 3) {
            let mut kind = random_kind(self.rng);
            kind.verbose = false;
            let client = self.flooder(kind);
            for _ in 0..self.rng.between(20, 100) {
                let len = self.rng.between(50, max / 8);
                let subject = self.name(&format!("f.{n}"));
                self.push_action(client, Action::Publish { subject, len });
                if self.rng.once_in(12) {
                    self.ping(client);
                }
            }
            self.ping(client);
        }
        "slow-readers"
    }

    /// Adds two clients on different shards that send many messages to each other.
    pub(super) fn both_flood(&mut self) -> &'static str {
        let first = self.rng.below(self.shards);
        let mut all_clients = Vec::new();
        for n in 0..2 {
            let kind = random_kind(self.rng);
            let client = self.scenario.add_client((first + n) % self.shards, kind);
            all_clients.push(client);
            let pattern = self.name(&format!("to{n}"));
            self.push_action(client, sub(pattern));
        }
        self.wait_until_idle(&all_clients);
        for _ in 0..self.rng.between(5, 40) {
            for (n, &client) in all_clients.iter().enumerate() {
                let subject = self.name(&format!("to{}", 1 - n));
                for _ in 0..self.rng.between(1, 4) {
                    self.publish(client, &subject);
                }
                if self.rng.once_in(4) {
                    self.ping(client);
                }
            }
        }
        "both-flood"
    }
}
