//! Checks that routes stay open, and that the mesh is complete after the quiet time.

use gnatsd_core::client::CloseReason;

use super::Cluster;
use super::plan::{HOSTS_MAX, HostId, RouteEntry, Severity};
use super::process::ProcessId;
use crate::history::{Fault, Finding};

/// Returns whether `routes` contains `host`, by itself or in the name for all hosts.
fn lists(routes: &[RouteEntry], host: HostId) -> bool {
    routes.contains(&RouteEntry::All) || routes.contains(&RouteEntry::Host(host))
}

/// Returns two servers in the order in which pairs are stored.
pub(super) fn pair(a: ProcessId, b: ProcessId) -> (ProcessId, ProcessId) {
    (a.min(b), a.max(b))
}

impl Cluster<'_> {
    /// Checks the connections that a server has just closed.
    ///
    /// Only severe faults may end a route, with one exception. A server with a living second
    /// connection to a paused one cannot tell the pause from a dead route, and replaces the route.
    pub(super) fn check_closed(&mut self, process: ProcessId) {
        let ended = std::mem::take(&mut self.processes[process].shared.borrow_mut().ended);
        for (at, &socket) in ended.iter().enumerate() {
            let server = &self.processes[process];
            let reason = server.shared.borrow().sockets.all[socket].ended;
            let mut clients = self.clients.iter().zip(&self.plan.clients);
            let mut is_unexpected = clients.any(|(client, &(host, _))| {
                host == server.host && client.connection.is_some_and(|(id, _)| id == socket)
            });
            if let Some(peer) = self.network.take_established(process, socket) {
                let is_replaced = reason == Some(CloseReason::StaleConnection)
                    && self
                        .network
                        .had_open_socket(process, peer, &ended[at + 1..])
                    && self.processes[peer].is_paused(self.now);
                let is_excused = self.plan.severity == Severity::Severe || is_replaced;
                is_unexpected = !is_excused || self.is_quiet;
                self.routes_fail_from = self.routes_fail_from.min(self.history.now());
                self.tally.lost_routes += 1;
            }
            if is_unexpected {
                let text = format!("connection {socket} was cut: {reason:?}");
                let finding = server.finding(Fault::UnexpectedClose, &text);
                self.findings.push(finding);
            }
        }
    }

    /// Records the servers that a reload has removed from the list `old` of a host.
    pub(super) fn record_removals(&mut self, host: HostId, old: &[RouteEntry]) {
        let new = &self.plan.hosts[host].routes;
        for other in (0..self.plan.hosts.len()).filter(|&h| lists(old, h) && !lists(new, h)) {
            if let (Some(a), Some(b)) = (self.running[host], self.running[other]) {
                self.removed_pairs.insert(pair(a, b));
            }
        }
    }

    /// Returns whether one of two hosts has the other one in its `routes`.
    fn is_listed(&self, a: HostId, b: HostId) -> bool {
        lists(&self.plan.hosts[a].routes, b) || lists(&self.plan.hosts[b].routes, a)
    }

    /// Returns for each host whether the `routes` of running servers connect it to `start`.
    fn listed_with(&self, start: HostId) -> [bool; HOSTS_MAX] {
        let mut is_found = [false; HOSTS_MAX];
        let mut hosts = vec![start];
        while let Some(host) = hosts.pop() {
            if self.running[host].is_some() && !std::mem::replace(&mut is_found[host], true) {
                hosts.extend((0..self.plan.hosts.len()).filter(|&h| self.is_listed(host, h)));
            }
        }
        is_found
    }

    /// Returns whether two running servers must have a route after the quiet time.
    fn needs_route(&self, a: ProcessId, b: ProcessId) -> bool {
        let [host_a, host_b] = [a, b].map(|process| self.processes[process].host);
        if !self.plan.is_same_site(host_a, host_b) {
            return false;
        }
        let is_known = self.listed_with(host_a)[host_b] || self.met_pairs.contains(&pair(a, b));
        self.is_listed(host_a, host_b) || is_known && !self.removed_pairs.contains(&pair(a, b))
    }

    /// Checks that each server has one working route to each server that it can know, and no other.
    /// A leaf must also have one connection to a hub, and the server of a region its gateways.
    pub(super) fn check_mesh(&mut self) {
        self.is_quiet = true;
        let running: Vec<ProcessId> = self.running.iter().flatten().copied().collect();
        let mut working = vec![0; self.processes.len()];
        let mut hubs = vec![0; self.processes.len()];
        for (at, &a) in running.iter().enumerate() {
            for &b in &running[at + 1..] {
                let mut links = self.network.links.iter();
                let has_route = links.any(|link| {
                    pair(link.ends[0].process, link.ends[1].process) == pair(a, b)
                        && !link.is_gateway
                        && link.is_intact()
                        && self.is_only_route(link)
                });
                working[a] += usize::from(has_route);
                working[b] += usize::from(has_route);
                let is_member = self
                    .plan
                    .is_same_site(self.processes[a].host, self.processes[b].host);
                hubs[b] += usize::from(has_route && !is_member);
                if !has_route && self.needs_route(a, b) {
                    let [a, b] = [a, b].map(|process| self.processes[process].host);
                    let text = format!("hosts {a} and {b} do not have exactly one working route");
                    let fault = Fault::WrongRoutes;
                    self.findings.push(Finding { fault, text });
                }
            }
        }
        for process in running {
            working[process] += self.check_gateways(process);
            let server = &self.processes[process];
            let mut listed = self.plan.hosts[server.host].hubs.iter();
            if hubs[process] != usize::from(listed.any(|&hub| self.running[hub].is_some())) {
                let text = format!("{} connections to hubs work", hubs[process]);
                self.findings
                    .push(server.finding(Fault::WrongRoutes, &text));
            }
            let routes = &server.shared.borrow().routes.registered;
            if routes.len() != working[process] {
                let text = format!("{} of the routes {routes:?} work", working[process]);
                let finding = server.finding(Fault::WrongRoutes, &text);
                self.findings.push(finding);
            }
        }
    }
}
