//! Applies the planned events to a simulated cluster.

use gnatsd_core::engine::EngineConfig;

use super::Cluster;
use super::plan::{Damage, Event, HostId, RouteEntry, Severity};
use super::process::Process;

impl Cluster<'_> {
    /// Applies the events whose time has come.
    pub(super) fn apply_due_events(&mut self) {
        while self.events.front().is_some_and(|(at, _)| *at <= self.now)
            && let Some((_, event)) = self.events.pop_front()
        {
            self.apply(event);
        }
    }

    fn apply(&mut self, event: Event) {
        if !matches!(event, Event::Act(..)) {
            let tick = self.history.now();
            self.trace(format_args!("event {event:?} at tick {tick}"));
        }
        let is_harmless = matches!(
            event,
            Event::Start { .. }
                | Event::UpdateNames(_)
                | Event::DelayInterest(..)
                | Event::Act(..)
                | Event::CheckMesh
        );
        if self.plan.severity == Severity::Severe && !is_harmless {
            self.routes_fail_from = self.routes_fail_from.min(self.history.now());
        }
        match event {
            Event::Start { host, moves } => self.start(host, moves, |_, _| {}),
            Event::Crash { host, is_silent } => self.crash(host, is_silent),
            Event::UpdateNames(host) => {
                let address = self.running[host].map(|_| self.names.addresses[host]);
                self.names.published[host] = address;
            }
            Event::Partition { from, to, time } => self.network.block(from, to, self.now + time),
            Event::Pause { host, shard, time } => {
                if let Some(process) = self.running[host] {
                    let shards = self.processes[process].paused_until.iter_mut().enumerate();
                    for (_, until) in shards.filter(|&(at, _)| shard.is_none_or(|s| s == at)) {
                        *until = (self.now + time).max(*until);
                    }
                }
            }
            Event::DelayInterest(host, time) => self.delay_interest(host, time),
            Event::Break(host, damage) => self.break_link(host, damage),
            Event::Reload(host, routes) => self.reload(host, routes),
            Event::Act(client, actions) => {
                if self.running[self.plan.clients[client].0].is_some() {
                    self.clients[client].plan.script.extend(actions);
                    self.schedule.change();
                }
            }
            Event::CheckMesh => self.check_mesh(),
        }
    }

    /// Starts a server. `configure` gets its options and its id.
    pub(super) fn start(
        &mut self,
        host: HostId,
        moves: bool,
        configure: impl FnOnce(&mut EngineConfig, &str),
    ) {
        if moves {
            self.names.move_host(host, &mut self.rng);
            for link in &mut self.network.links {
                if link.ends.iter().any(|end| end.host == host) {
                    link.damage(0, Damage::Dead);
                }
            }
        }
        self.network.is_off[host] = false;
        let address = self.names.addresses[host];
        let mut server = Process::new(&self.plan, host, address, &self.options, &mut self.rng);
        configure(&mut server.base_config, &server.server_id);
        server.start(&self.plan, &mut self.rng, self.stacks);
        let (process, id) = (self.processes.len(), &server.server_id);
        self.trace(format_args!(
            "host {host}: process {process} is {id} at {address}"
        ));
        self.running[host] = Some(process);
        self.processes.push(server);
    }

    pub(super) fn crash(&mut self, host: HostId, is_silent: bool) {
        let Some(process) = self.running[host].take() else {
            return;
        };
        self.network.is_off[host] = is_silent;
        self.network.close_links(process, self.now);
        for (client, (client_host, _)) in self.clients.iter_mut().zip(&self.plan.clients) {
            if *client_host == host {
                client.plan.script.clear();
                client.closing_sockets.clear();
                if let Some((_, conn)) = client.connection.take() {
                    self.history.leave(conn);
                }
            }
        }
        let ended = self.processes[process].end(&mut self.tally, self.stacks);
        self.findings.extend(ended.err());
    }

    pub(super) fn break_link(&mut self, host: HostId, damage: Damage) {
        let links = self.network.links.iter_mut().filter(|link| {
            let [a, b] = &link.ends;
            (a.host == host) != (b.host == host) && link.is_intact()
        });
        let mut links: Vec<_> = links.collect();
        let at = self.rng.below(links.len());
        if let Some(link) = links.get_mut(at) {
            link.damage(self.rng.below(2), damage);
        }
    }

    fn reload(&mut self, host: HostId, routes: Vec<RouteEntry>) {
        let old = std::mem::replace(&mut self.plan.hosts[host].routes, routes);
        let Some(process) = self.running[host] else {
            return;
        };
        self.processes[process].reload(&self.plan);
        self.record_removals(host, &old);
    }
}
