//! Tests of the mesh. They connect several meshes to each other without a network.

use std::time::Duration;

use super::*;
use crate::interest::ConnKey;
use crate::proto::route::RouteInfo;
use crate::rng::Rng;
use crate::time::Time;

/// Server in a simulated cluster.
struct Server {
    mesh: Mesh,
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
}

/// Simulated cluster whose servers exchange INFO messages in random order.
struct World {
    servers: Vec<Server>,
    links: Vec<Option<Link>>,
    reports: Vec<(usize, ConnKey, RouteInfo)>,
    now: Time,
    rng: Rng,
    /// Number of connections that were opened.
    opened: usize,
}

impl World {
    /// Creates a cluster of `count` servers, each configured with routes to the servers listed in
    /// `seeds`.
    fn new(count: usize, seeds: &[usize], seed: u64) -> Self {
        let mut world = World {
            servers: Vec::new(),
            links: Vec::new(),
            reports: Vec::new(),
            now: Time::ZERO,
            rng: Rng::new(seed),
            opened: 0,
        };
        for at in 0..count {
            let server = world.start(at, seeds, "");
            world.servers.push(server);
        }
        world
    }

    fn start(&mut self, at: usize, seeds: &[usize], version: &str) -> Server {
        // The order of the IDs must differ from the order in which servers join.
        let id = format!("{}-{at}{version}", self.rng.below(1000));
        let routes = seeds.iter().filter(|&&seed| seed != at);
        let config = MeshConfig {
            routes: routes.map(|&seed| url(seed)).collect(),
            has_backoff: false,
            retries: 0,
        };
        Server {
            mesh: Mesh::new(&id, config, self.rng.below(1 << 30) as u64, self.now),
            info: RouteInfo {
                server_id: id,
                proto: 2,
                bilingual: true,
                ip: format!("nats-route://{}:6222/", host(at)),
                connect_urls: vec![format!("{}:4222", host(at))],
                ..RouteInfo::default()
            },
            is_up: true,
        }
    }

    /// Runs one random simulation event. Returns `false` if none is due.
    fn step(&mut self) -> bool {
        for at in 0..self.servers.len() {
            if !self.servers[at].is_up {
                continue;
            }
            if let Some(dial) = self.servers[at].mesh.next_dial(self.now) {
                self.dial(at, &dial);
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
        let (to, from, info) = self.reports.remove(choice - pending.len());
        self.servers[to].mesh.handle_report(from, &info, self.now);
        true
    }

    fn dial(&mut self, from: usize, dial: &Dial) {
        let to = (0..self.servers.len()).find(|&at| host(at) == dial.address.host);
        match to.filter(|&to| self.servers[to].is_up) {
            Some(to) => {
                self.opened += 1;
                self.links.push(Some(Link {
                    ends: [from, to],
                    dial: dial.id,
                    has_info: [false; 2],
                }));
            }
            None => self.servers[from].mesh.dial_failed(dial.id, self.now),
        }
    }

    /// Delivers the peer's INFO to one end of a connection.
    fn introduce(&mut self, at: usize, end: usize) {
        let Some(link) = &mut self.links[at] else {
            return;
        };
        link.has_info[end] = true;
        let (link, conn) = (*link, ConnKey(at as u32));
        let (own, other) = (link.ends[end], link.ends[1 - end]);
        let info = self.servers[other].info.clone();
        let dial = (end == 0).then_some(link.dial);
        let mesh = &mut self.servers[own].mesh;
        match mesh.register(conn, dial, &info, self.now) {
            Registration::Refused(_) => {
                self.check_unused(at);
                self.close(at);
            }
            Registration::Accepted { .. } => {
                let listeners: Vec<_> = mesh.listeners(conn).collect();
                for listener in listeners {
                    let ends = self.links[listener.0 as usize].expect("a route").ends;
                    let to = if ends[0] == own { ends[1] } else { ends[0] };
                    self.reports.push((to, listener, info.clone()));
                }
            }
        }
    }

    /// Asserts that a connection about to be rejected cannot have carried messages.
    ///
    /// It could have if the server with the lower ID already uses it as a route and has announced
    /// its subscriptions.
    fn check_unused(&self, at: usize) {
        let ends = self.links[at].expect("a connection").ends;
        let [a, b] = ends.map(|end| &self.servers[end]);
        let lower = if a.info.server_id < b.info.server_id {
            a
        } else {
            b
        };
        let is_route = lower.mesh.info(ConnKey(at as u32)).is_some();
        assert!(!is_route, "a route in use was closed");
    }

    fn close(&mut self, at: usize) {
        let Some(link) = self.links[at].take() else {
            return;
        };
        for (end, server) in link.ends.into_iter().enumerate() {
            let mesh = &mut self.servers[server].mesh;
            if mesh.closed(ConnKey(at as u32), self.now).is_none() && end == 0 {
                mesh.dial_failed(link.dial, self.now);
            }
        }
    }

    /// Runs the simulation until it is idle or `time` has elapsed.
    fn run(&mut self, time: Duration) {
        let end = self.now + time;
        loop {
            while self.step() {}
            let servers = self.servers.iter().filter(|server| server.is_up);
            let next = servers
                .filter_map(|server| server.mesh.next_deadline())
                .min();
            match next {
                Some(next) if next <= end => self.now = next.max(self.now),
                _ => break,
            }
        }
        self.now = end;
    }

    /// Panics unless every running server has a route to every other running server.
    fn check_complete(&self) {
        let up: Vec<_> = self.servers.iter().filter(|server| server.is_up).collect();
        for server in &up {
            let urls = server.mesh.client_urls().len();
            assert_eq!(server.mesh.len(), up.len() - 1, "{}", server.info.server_id);
            assert_eq!(urls, up.len() - 1, "{}", server.info.server_id);
        }
    }

    fn stop(&mut self, at: usize) {
        self.servers[at].is_up = false;
        for link in 0..self.links.len() {
            if self.links[link].is_some_and(|link| link.ends.contains(&at)) {
                self.close(link);
            }
        }
    }
}

fn host(at: usize) -> String {
    format!("10.0.0.{at}")
}

fn url(at: usize) -> RouteUrl {
    RouteUrl {
        address: Address {
            host: host(at),
            port: 6222,
        },
        credentials: None,
    }
}

#[test]
fn one_seed_is_enough_for_a_full_mesh() {
    for seed in 0..50 {
        let mut world = World::new(20, &[0], seed);
        world.run(Duration::from_secs(5));
        world.check_complete();
        let needed = 20 * 19 / 2;
        assert!(world.opened <= needed * 11 / 10, "{} opened", world.opened);
    }
}

#[test]
fn servers_that_connect_to_each_other_keep_one_route() {
    for seed in 0..200 {
        let mut world = World::new(3, &[0, 1, 2], seed);
        world.run(Duration::from_secs(5));
        world.check_complete();
    }
}

#[test]
fn a_restarted_server_joins_again() {
    for seed in 0..50 {
        let mut world = World::new(5, &[0, 1], seed);
        world.run(Duration::from_secs(5));
        for at in [3, 0, 1] {
            world.stop(at);
            world.run(Duration::from_secs(2));
            world.check_complete();
            world.servers[at] = world.start(at, &[0, 1], "new");
            world.run(Duration::from_millis(1500));
            world.check_complete();
        }
    }
}

#[test]
fn a_server_does_not_connect_to_itself_twice() {
    let config = MeshConfig {
        routes: vec![url(0)],
        has_backoff: false,
        retries: 0,
    };
    let mut mesh = Mesh::new("A", config, 1, Time::ZERO);
    let dial = mesh.next_dial(Time::ZERO).expect("the configured route");
    let own = RouteInfo {
        server_id: "A".into(),
        ..RouteInfo::default()
    };
    let result = mesh.register(ConnKey(1), Some(dial.id), &own, Time::ZERO);
    assert_eq!(result, Registration::Refused(Rejection::Own));
    mesh.dial_failed(dial.id, Time::ZERO);
    assert_eq!(mesh.next_deadline(), None);
}

#[test]
fn failed_attempts_are_repeated_with_growing_delays() {
    let config = MeshConfig {
        routes: vec![url(0)],
        has_backoff: true,
        retries: 0,
    };
    let mut mesh = Mesh::new("A", config, 1, Time::ZERO);
    let mut now = Time::ZERO;
    let mut delays = Vec::new();
    for _ in 0..12 {
        let dial = mesh.next_dial(now).expect("an attempt is due");
        mesh.dial_failed(dial.id, now);
        let next = mesh.next_deadline().expect("another attempt");
        delays.push(next - now);
        now = next;
    }
    assert!(delays[0] <= Duration::from_millis(50), "{delays:?}");
    assert!(
        delays.windows(2).all(|pair| pair[0] < pair[1] * 2),
        "{delays:?}"
    );
    let longest = Duration::from_secs(22)..=Duration::from_secs(30);
    assert!(longest.contains(&delays[11]), "{delays:?}");
}

#[test]
fn servers_without_a_common_dialect_do_not_hear_of_each_other() {
    let mut mesh = Mesh::new("A", MeshConfig::default(), 1, Time::ZERO);
    for (conn, proto, bilingual) in [(1, 0, false), (2, 3, false), (3, 2, true), (4, 1, false)] {
        let info = RouteInfo {
            server_id: conn.to_string(),
            proto,
            bilingual,
            ..RouteInfo::default()
        };
        mesh.register(ConnKey(conn), None, &info, Time::ZERO);
    }
    let listeners = |new| {
        let listeners = mesh.listeners(ConnKey(new));
        listeners.map(|conn| conn.0).collect::<Vec<_>>()
    };
    assert_eq!(listeners(1), [3, 4]);
    assert_eq!(listeners(2), [3]);
    assert_eq!(listeners(3), [1, 2, 4]);
}

#[test]
fn addresses_in_reports() {
    let parsed = |url| Address::parse(url).map(|a| (a.host, a.port));
    assert_eq!(parsed("nats-route://a:1/"), Some(("a".into(), 1)));
    assert_eq!(parsed("[::1]:6222"), Some(("::1".into(), 6222)));
    for wrong in ["", "a", "a:", "a:0", ":1", "nats-route://a:99999/"] {
        assert_eq!(parsed(wrong), None, "{wrong}");
    }
}

#[test]
fn attempts_that_time_out_are_repeated_slowly() {
    for seed in 0..100 {
        let mesh = &mut World::new(2, &[0], seed).servers[1].mesh;
        let (mut now, mut dials) = (Time::ZERO, 0);
        while now < Time::ZERO + Duration::from_secs(10) {
            let dial = mesh.next_dial(now).expect("an attempt is due");
            dials += 1;
            mesh.dial_failed(dial.id, now + Duration::from_millis(600));
            now = mesh.next_deadline().expect("another attempt");
        }
        assert!(
            (7..=8).contains(&dials),
            "{dials} attempts with seed {seed}"
        );
    }
}

#[test]
fn silent_servers_keep_no_other_from_being_dialled() {
    let config = MeshConfig {
        routes: (0..17).map(url).collect(),
        ..MeshConfig::default()
    };
    let mut mesh = Mesh::new("own", config, 1, Time::ZERO);
    let (mut now, mut dialled) = (Time::ZERO, Vec::new());
    for _ in 0..3 {
        let dials: Vec<Dial> = std::iter::from_fn(|| mesh.next_dial(now)).collect();
        assert_eq!(dials.len(), 8);
        assert_eq!(
            mesh.next_deadline(),
            None,
            "the shard must sleep until an attempt ends"
        );
        now = now + Duration::from_secs(2);
        for dial in dials {
            mesh.dial_failed(dial.id, now);
            dialled.push(dial.address);
        }
    }
    assert!(dialled.contains(&url(16).address));
}

#[test]
fn reported_servers_are_tried_as_often_as_configured() {
    for (retries, had_route, attempts) in [
        (1, false, 2),
        (30, true, 31),
        (0, false, 16),
        (0, true, 150),
    ] {
        let mut mesh = Mesh::new(
            "own",
            MeshConfig {
                retries,
                ..MeshConfig::default()
            },
            1,
            Time::ZERO,
        );
        let info = World::new(1, &[], 1).servers.remove(0).info;
        mesh.handle_report(ConnKey(0), &info, Time::ZERO);
        if had_route {
            mesh.register(ConnKey(1), None, &info, Time::ZERO);
            mesh.closed(ConnKey(1), Time::ZERO + Duration::from_secs(5));
        }
        let fail = || {
            let now = mesh.next_deadline()?;
            let dial = mesh.next_dial(now)?;
            mesh.dial_failed(dial.id, now);
            let is_soon = |next: Time| next.since(now) < Duration::from_millis(750);
            assert!(retries == 0 || !mesh.next_deadline().is_some_and(is_soon));
            Some(())
        };
        assert_eq!(
            std::iter::from_fn(fail).take(200).count(),
            attempts,
            "{retries} retries"
        );
    }
}

#[test]
fn clients_are_told_a_limited_number_of_addresses() {
    let mut mesh = Mesh::new("own", MeshConfig::default(), 1, Time::ZERO);
    let mut info = World::new(1, &[], 1).servers.remove(0).info;
    info.connect_urls = (0..3000).map(|port| format!("h:{port}")).collect();
    info.connect_urls[0] = "h".repeat(1000);
    mesh.register(ConnKey(1), None, &info, Time::ZERO);
    assert_eq!(mesh.client_urls().len(), 63);
}
