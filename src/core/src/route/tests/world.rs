//! Several meshes that are connected to each other without a network.

use std::net::SocketAddr;
use std::time::Duration;

use super::{address, info, url};
use crate::interest::ConnKey;
use crate::proto::route::RouteInfo;
use crate::rng::Rng;
use crate::route::{DialId, Mesh, MeshConfig, Registration, RouteUrl, Task};
use crate::time::Time;

/// Server in a simulated cluster.
pub(super) struct Server {
    pub(super) mesh: Mesh,
    info: RouteInfo,
    is_up: bool,
}

/// Connection in a simulated cluster.
#[derive(Clone, Copy, Debug)]
struct Link {
    /// Indices of the dialling server and the accepting server, in that order.
    ends: [usize; 2],
    dial: DialId,
    /// Whether each end of the connection has received its peer's INFO.
    has_info: [bool; 2],
    /// Whether each end waits for its peer to close this or another connection.
    is_held: [bool; 2],
}

/// Simulated cluster whose servers exchange INFO messages in random order.
pub(super) struct World {
    pub(super) servers: Vec<Server>,
    links: Vec<Option<Link>>,
    /// INFO on its way, with the receiving server and the connection.
    reports: Vec<(usize, ConnKey, RouteInfo)>,
    /// Servers that every name stands for.
    pub(super) named: Vec<usize>,
    /// Pairs of a dialling and an accepting server between which no connection opens.
    pub(super) blocked: Vec<[usize; 2]>,
    pub(super) now: Time,
    rng: Rng,
    /// Number of connections that were opened.
    pub(super) opened: usize,
    /// Server that each dial was for, including the failed ones.
    pub(super) dialled: Vec<usize>,
}

impl World {
    /// Creates a cluster of `count` servers, each configured with routes to the servers listed in
    /// `seeds`.
    pub(super) fn new(count: usize, seeds: &[usize], seed: u64) -> Self {
        let routes: Vec<_> = seeds.iter().map(|&seed| url(seed)).collect();
        World::with_routes(count, &routes, seed)
    }

    pub(super) fn with_routes(count: usize, routes: &[RouteUrl], seed: u64) -> Self {
        let mut world = World {
            servers: Vec::new(),
            links: Vec::new(),
            reports: Vec::new(),
            named: (0..count).rev().collect(),
            blocked: Vec::new(),
            now: Time::ZERO,
            rng: Rng::new(seed),
            opened: 0,
            dialled: Vec::new(),
        };
        for at in 0..count {
            world.start(at, routes);
        }
        world
    }

    /// Starts the server `at` with a new ID.
    pub(super) fn start(&mut self, at: usize, routes: &[RouteUrl]) {
        // The order of the IDs must differ from the order in which servers join.
        let info = info(&format!("{}-{at}", self.rng.below(1 << 20)), at);
        let mesh = Mesh::new(&info, self.rng.below(1 << 30) as u64);
        let server = Server {
            mesh,
            info,
            is_up: true,
        };
        match self.servers.get_mut(at) {
            Some(old) => *old = server,
            None => self.servers.push(server),
        }
        self.configure(at, routes);
    }

    pub(super) fn configure(&mut self, at: usize, routes: &[RouteUrl]) {
        let config = MeshConfig {
            routes: routes.to_vec(),
            ..MeshConfig::default()
        };
        for (conn, _) in self.servers[at].mesh.configure(config, self.now) {
            self.close(conn.0 as usize);
        }
    }

    /// Runs one random simulation event. Returns `false` if none is due.
    fn step(&mut self) -> bool {
        for at in 0..self.servers.len() {
            if !self.servers[at].is_up {
                continue;
            }
            if let Some(report) = self.servers[at].mesh.next_report(self.now) {
                self.send(at, report);
            }
            if let Some(task) = self.servers[at].mesh.next_task(self.now) {
                self.run_task(at, task);
                return true;
            }
        }
        let links = (0..self.links.len()).flat_map(|link| [(link, 0), (link, 1)]);
        let pending: Vec<_> = links
            .filter(|&(link, end)| self.links[link].is_some_and(|link| !link.has_info[end]))
            .collect();
        let choice = self.rng.below(pending.len() + self.reports.len());
        if let Some(&(link, end)) = pending.get(choice) {
            self.introduce(link, end);
            return true;
        }
        if self.reports.is_empty() {
            return false;
        }
        let (to, from, info) = self.reports.swap_remove(choice - pending.len());
        if self.servers[to].mesh.info(from).is_some() {
            self.servers[to].mesh.handle_report(from, &info, self.now);
        } else if self.links[from.0 as usize].is_some() {
            self.reports.push((to, from, info));
        }
        true
    }

    fn run_task(&mut self, from: usize, task: Task) {
        let dial = match task {
            Task::Dial(dial) => dial,
            Task::Resolve(lookup) => {
                let all: Vec<SocketAddr> = self.named.iter().map(|&at| address(at)).collect();
                let result = if all.is_empty() {
                    Err("no such host")
                } else {
                    Ok(&all[..])
                };
                self.servers[from]
                    .mesh
                    .resolved(lookup.id, result, self.now);
                return;
            }
        };
        let to = (0..256)
            .find(|&at| address(at) == dial.address)
            .expect("a known address");
        self.dialled.push(to);
        if self.servers.get(to).is_some_and(|s| s.is_up) && !self.blocked.contains(&[from, to]) {
            self.opened += 1;
            self.links.push(Some(Link {
                ends: [from, to],
                dial: dial.id,
                has_info: [false; 2],
                is_held: [false; 2],
            }));
        } else {
            self.servers[from]
                .mesh
                .dial_failed(dial.id, "refused", self.now);
        }
    }

    fn send(&mut self, from: usize, (info, listeners): (RouteInfo, Vec<ConnKey>)) {
        for listener in listeners {
            let ends = self.links[listener.0 as usize].expect("a route").ends;
            let to = if ends[0] == from { ends[1] } else { ends[0] };
            self.reports.push((to, listener, info.clone()));
        }
    }

    /// Delivers the peer's INFO to one end of a connection.
    fn introduce(&mut self, at: usize, end: usize) {
        let Some(link) = &mut self.links[at] else {
            return;
        };
        let (own, other, conn) = (link.ends[end], link.ends[1 - end], ConnKey(at as u32));
        let info = self.servers[other].info.clone();
        let dial = (end == 0).then_some(link.dial);
        let registration = self.servers[own].mesh.register(conn, dial, &info, self.now);
        link.has_info[end] = true;
        link.is_held[end] = matches!(registration, Registration::Duplicate { .. });
        match registration {
            Registration::Accepted { .. } => {
                for report in self.servers[own].mesh.reports(conn) {
                    self.send(own, report);
                }
            }
            Registration::Duplicate {
                peer_decides: true, ..
            } => {}
            // A server that has dialled itself must learn this before the connection ends.
            Registration::Refused(_) if own == other && end == 1 => {}
            Registration::Duplicate { .. } | Registration::Refused(_) => self.close(at),
        }
    }

    fn close(&mut self, at: usize) {
        let Some(link) = self.links[at].take() else {
            return;
        };
        for (end, server) in link.ends.into_iter().enumerate() {
            let mesh = &mut self.servers[server].mesh;
            if !mesh.closed(ConnKey(at as u32), "closed", self.now) && end == 0 {
                mesh.dial_failed(link.dial, "closed", self.now);
            }
        }
        for link in self.links.iter_mut().flatten() {
            link.has_info = [0, 1].map(|end| link.has_info[end] && !link.is_held[end]);
        }
    }

    /// Closes the connections for whose two servers `selects` is true.
    pub(super) fn cut(&mut self, selects: impl Fn([usize; 2]) -> bool) {
        for link in 0..self.links.len() {
            if self.links[link].is_some_and(|link| selects(link.ends)) {
                self.close(link);
            }
        }
    }

    pub(super) fn stop(&mut self, at: usize) {
        self.servers[at].is_up = false;
        self.cut(|ends| ends.contains(&at));
    }

    /// Runs the simulation for the given number of seconds.
    pub(super) fn run(&mut self, seconds: f64) {
        let end = self.now + Duration::from_secs_f64(seconds);
        loop {
            while self.step() {}
            let servers = self.servers.iter().filter(|server| server.is_up);
            match servers
                .filter_map(|server| server.mesh.next_deadline())
                .min()
            {
                Some(next) if next <= end => self.now = next.max(self.now),
                _ => break,
            }
        }
        self.now = end;
    }

    /// Panics unless every running server has one connection to every other running server.
    #[track_caller]
    pub(super) fn check_complete(&self) {
        let up: Vec<_> = self.servers.iter().filter(|server| server.is_up).collect();
        for server in &up {
            let urls = server.mesh.client_urls().tcp.len();
            assert_eq!(server.mesh.len(), up.len() - 1, "{}", server.info.server_id);
            assert_eq!(urls, up.len() - 1, "{}", server.info.server_id);
        }
        assert_eq!(
            self.links.iter().flatten().count(),
            up.len() * (up.len() - 1) / 2
        );
    }
}
