//! Lame duck mode: clients move to other servers, and then the server ends.
//!
//! The server accepts no more clients and tells the present ones by an INFO with `ldm`. After a
//! grace period it closes them one by one, so that they do not all connect to the other servers at
//! the same moment. A client that is closed first receives its pending messages. A member of a
//! cluster then keeps its routes and gateways for [`ROUTE_DRAIN_TIME`]. Accepted leaf nodes count
//! as clients.

use std::hash::BuildHasher;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, at, bounded, never};
use gnatsd_core::port::PortKind;
use gnatsd_edge::shard::control::Control;
use gnatsd_shards::Handle;
use log::info;

use super::Server;

/// How long to wait for the shards to list their clients.
const LIST_TIMEOUT: Duration = Duration::from_secs(1);
/// Minimum interval between disconnects in lame duck mode. With many clients, several are closed at
/// a time.
const STEP_MIN: Duration = Duration::from_millis(5);
/// Maximum interval between disconnects, so that a server with few clients ends early. Source:
/// nats-server 2.15.
const STEP_MAX: Duration = Duration::from_secs(1);
/// Time for which the routes stay open after the last client has gone. Other servers still send
/// messages for its queue groups until they learn of that, and this server passes them on.
const ROUTE_DRAIN_TIME: Duration = Duration::from_secs(1);

/// State of lame duck mode, in which the server gradually disconnects its clients before exiting.
#[derive(Debug)]
pub(super) struct LameDuck {
    /// Timer that fires when it is time to call [`Server::close_due_clients`].
    pub(super) next_step: Receiver<Instant>,
    /// Schedule for disconnecting clients, or `None` until lame duck mode begins.
    closes: Option<Closes>,
}

/// Schedule for disconnecting clients in lame duck mode.
#[derive(Debug)]
struct Closes {
    start: Instant,
    /// Period over which the client disconnects are spread.
    duration: Duration,
    /// Shard index and connection ID of each client to disconnect. `None` until the grace period
    /// ends.
    clients: Option<Vec<(usize, u64)>>,
    /// Number of clients disconnected so far.
    closed: usize,
    /// Time between the last client and the end of the server. `None` if there is no such time, or
    /// if it has begun.
    drain_time: Option<Duration>,
}

impl LameDuck {
    /// Creates the initial state, with lame duck mode inactive.
    pub(super) fn new() -> Self {
        LameDuck {
            next_step: never(),
            closes: None,
        }
    }

    /// Returns whether the server is in lame duck mode.
    pub(super) fn is_active(&self) -> bool {
        self.closes.is_some()
    }
}

impl Server {
    /// Enters lame duck mode. Does nothing if it is already active.
    pub(super) fn enter_lame_duck(&mut self) {
        if self.lame_duck.is_active() {
            return;
        }
        info!("Entering lame duck mode, stop accepting new clients");
        if let Some(jetstream) = &self.jetstream {
            jetstream.leave();
        }
        self.listeners
            .close(|kind| kind.has_clients() || kind == PortKind::Leaf);
        // A configuration that is being read must not replace the options below.
        self.reloads.cancel();
        self.announce_lame_duck();
        self.notify_with_status("STOPPING=1");
        self.system.announce_lame_duck();
        let total = self.options.lame_duck_duration;
        let (grace, drain_time) = match self.has_clients_or_leaves() {
            false => (Duration::ZERO, None),
            true => (
                self.options.lame_duck_grace_period,
                self.options.cluster_name().map(|_| ROUTE_DRAIN_TIME),
            ),
        };
        let start = Instant::now() + grace;
        self.lame_duck = LameDuck {
            next_step: at(start),
            closes: Some(Closes {
                start,
                duration: total.saturating_sub(grace),
                clients: None,
                closed: 0,
                drain_time,
            }),
        };
    }

    /// Returns whether a client or an accepted leaf node is connected.
    fn has_clients_or_leaves(&self) -> bool {
        let for_servers = &self.runtime.handles()[self.shards.clients..];
        self.counts.total() > 0
            || self.options.leaves.is_some() && !list_clients(for_servers).is_empty()
    }

    /// Disconnects the next scheduled clients in lame duck mode. Returns `false` when the server
    /// should exit.
    pub(super) fn close_due_clients(&mut self) -> bool {
        let has_any = self.has_clients_or_leaves();
        let Some(closes) = &mut self.lame_duck.closes else {
            return true;
        };
        let shards = self.runtime.handles();
        let next = closes.close_due(shards, Instant::now());
        let next = next.filter(|_| has_any);
        match next.or_else(|| Some(Instant::now() + closes.drain_time.take()?)) {
            Some(next) => {
                self.lame_duck.next_step = at(next);
                true
            }
            None => false,
        }
    }
}

impl Closes {
    /// Disconnects the clients scheduled to be closed by `now`. Returns when to call this again, or
    /// `None` if no clients remain.
    fn close_due(&mut self, shards: &[Handle<Control>], now: Instant) -> Option<Instant> {
        let clients = self.clients.get_or_insert_with(|| list_clients(shards));
        let is_due = |at: usize| now >= close_time(self.start, self.duration, at, clients.len());
        let due = (self.closed..clients.len()).take_while(|&at| is_due(at));
        let due = self.closed..self.closed + due.count();
        self.closed = due.end;
        for (number, shard) in shards.iter().enumerate() {
            let of_shard = clients[due.clone()].iter();
            let of_shard = of_shard.filter(|(shard, _)| *shard == number);
            let ids: Vec<u64> = of_shard.map(|&(_, id)| id).collect();
            if !ids.is_empty() {
                // Sending fails only if the shard has ended, and then the process ends, too.
                let _ = shard.send(Control::CloseClients(ids));
            }
        }
        let next = close_time(self.start, self.duration, self.closed, clients.len());
        (self.closed < clients.len()).then(|| next.max(now + STEP_MIN))
    }
}

/// Returns when to disconnect the client at index `at`, spreading `count` clients evenly over
/// `duration` or less.
fn close_time(start: Instant, duration: Duration, at: usize, count: usize) -> Instant {
    let part = at as f64 / count.max(1) as f64;
    start + duration.mul_f64(part).min(STEP_MAX.mul_f64(at as f64))
}

/// Returns the shard index and connection ID of every client, in random order.
fn list_clients(shards: &[Handle<Control>]) -> Vec<(usize, u64)> {
    let deadline = Instant::now() + LIST_TIMEOUT;
    let ask = |shard: &Handle<Control>| {
        let (to, list) = bounded(1);
        let _ = shard.send(Control::ClientIds(to));
        list
    };
    let lists: Vec<Receiver<Vec<u64>>> = shards.iter().map(ask).collect();
    let mut clients = Vec::new();
    for (shard, list) in lists.iter().enumerate() {
        let ids = list.recv_deadline(deadline).unwrap_or_default();
        clients.extend(ids.into_iter().map(|id| (shard, id)));
    }
    let random = std::hash::RandomState::new();
    clients.sort_by_cached_key(|&(_, id)| random.hash_one(id));
    clients
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn closes_are_spread_evenly() {
        let start = Instant::now();
        let time = |at| close_time(start, Duration::from_secs(110), at, 1100) - start;
        for at in 0..11 {
            assert_eq!(time(at * 100).as_secs_f64().round() as usize, at * 10);
        }
    }

    #[test]
    fn few_clients_are_closed_a_second_apart() {
        let start = Instant::now();
        let times = [0, 1, 3].map(|at| close_time(start, Duration::from_secs(110), at, 4) - start);
        assert_eq!(times.map(|time| time.as_millis()), [0, 1000, 3000]);
    }
}
