//! Records what is known to be in place whenever a simulated cluster is idle.
//!
//! A *rest* is a moment at which nothing can run until the clock advances. A server is *settled* at
//! a rest if it has handled everything that its clients have sent. A route is settled if both
//! servers are, and if they have read everything on it. The two servers then know each other's
//! interest, and have delivered each other's messages. Leaf and gateway connections count as
//! routes here.

use gnatsd_core::time::Time;

use super::Cluster;
use super::liveness::pair;
use super::network::Link;
use super::plan::HOSTS_MAX;
use super::process::ProcessId;
use crate::history::{Fault, Tick};

/// Settled server at a rest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Settled {
    pub(super) process: ProcessId,
    /// Number of times that a route of the server has begun or ended.
    route_changes: u64,
    /// Number of the server's routes that are not settled.
    pub(super) unsettled_routes: usize,
    /// For each other host, the link of the settled route to its server.
    pub(super) links: [Option<usize>; HOSTS_MAX],
    /// For each host in another region, the link of the settled gateway that this server has
    /// dialled. It is not in `links`.
    pub(super) gateways: [Option<usize>; HOSTS_MAX],
}

/// State of a cluster at a rest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Rest {
    /// Time of the last event of a client before the rest.
    pub(super) tick: Tick,
    /// Time on the clock at which this state was reached.
    pub(super) time: Time,
    /// For each host, its server if that is running and settled.
    pub(super) servers: [Option<Settled>; HOSTS_MAX],
    /// Whether all running servers and all of their routes are settled.
    pub(super) is_calm: bool,
    /// Whether the rest is calm, and there is a path between any two running servers.
    pub(super) is_whole: bool,
}

impl Cluster<'_> {
    /// Returns whether each server of a link has registered it as its only route to the other one.
    pub(super) fn is_only_route(&self, link: &Link) -> bool {
        (0..2).all(|at| {
            let (end, other) = (&link.ends[at], &link.ends[1 - at]);
            let other_id = &self.processes[other.process].server_id;
            let shared = self.processes[end.process].shared.borrow();
            let mut routes = shared.routes.registered.iter();
            routes.clone().any(|(socket, _)| *socket == end.socket)
                && (!self.plan.is_same_site(end.host, other.host)
                    || routes.all(|(socket, id)| (*socket == end.socket) == (id == other_id)))
        })
    }

    /// Returns whether a server is settled. Only a pause excuses a server that is not.
    fn is_settled(&mut self, process: ProcessId) -> bool {
        let server = &self.processes[process];
        if server.is_paused(self.now) {
            return false;
        }
        let shared = server.shared.borrow();
        let mut clients = self.clients.iter().zip(&self.plan.clients);
        let has_unread_input = clients.any(|(client, &(host, _))| {
            let open = client.connection.map(|(id, _)| id);
            let mut sockets = client.closing_sockets.iter().copied().chain(open);
            host == server.host && sockets.any(|id| shared.sockets.all[id].has_unread())
        });
        let has_work = has_unread_input
            || shared.lanes.has_data()
            || (0..server.shards.len()).any(|shard| shared.has_work(shard))
            || shared.suspended.iter().any(|s| s.changes || s.records);
        if has_work {
            let finding = server.finding(Fault::MissedWakeUp, "all shards sleep despite work");
            self.findings.push(finding);
        }
        !has_work
    }

    /// Records the state of the cluster, which must be idle.
    pub(super) fn record_rest(&mut self) {
        let mut servers = self.running.map(|process| {
            let process = process.filter(|&process| self.is_settled(process))?;
            let routes = &self.processes[process].shared.borrow().routes;
            Some(Settled {
                process,
                route_changes: routes.changes,
                unsettled_routes: routes.registered.len() + self.starting_gateways(process),
                links: [None; HOSTS_MAX],
                gateways: [None; HOSTS_MAX],
            })
        });
        for at in 0..self.network.links.len() {
            let link = &self.network.links[at];
            let [a, b] = [0, 1].map(|end| (link.ends[end].host, link.ends[end].process));
            let is_settled = |(host, process): (usize, _)| {
                servers[host].is_some_and(|server| server.process == process)
            };
            if !(is_settled(a) && is_settled(b) && link.is_drained() && self.is_only_route(link)) {
                continue;
            }
            for (own, other) in [(a.0, b.0), (b.0, a.0)] {
                if let Some(server) = &mut servers[own] {
                    if !link.is_gateway {
                        server.links[other] = Some(link.id);
                    } else if own == a.0 {
                        server.gateways[other] = Some(link.id);
                    }
                    server.unsettled_routes -= 1;
                }
            }
            if !std::mem::replace(&mut self.network.links[at].is_established, true) {
                self.met_pairs.insert(pair(a.1, b.1));
            }
        }
        self.add_rest(servers);
    }

    /// Adds a rest, unless nothing has changed since the last one.
    fn add_rest(&mut self, servers: [Option<Settled>; HOSTS_MAX]) {
        let hosts = || (0..HOSTS_MAX).filter(|&host| self.running[host].is_some());
        let mut rest = Rest {
            tick: self.history.now(),
            time: self.now,
            servers,
            is_calm: hosts().all(|host| servers[host].is_some_and(|it| it.unsettled_routes == 0)),
            is_whole: false,
        };
        let state = |rest: &Rest| (rest.tick, rest.servers, rest.is_calm);
        if self.rests.last().map(state) != Some(state(&rest)) {
            rest.is_whole = rest.is_calm
                && hosts().all(|a| hosts().all(|b| self.plan.path(&rest, a, b).is_some()));
            // The clients of a stage are not in the history.
            if rest.is_calm && self.plan.has_several_sites() && !self.clients.is_empty() {
                self.check_interest(&rest);
            }
            self.rests.push(rest);
        }
    }
}
