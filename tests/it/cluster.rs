//! Tests of several servers that form a cluster.
//!
//! The expected behaviour is that of gnatsd 1.4.1 and nats-server 2.x. The conformance of the
//! protocol between servers is tested in `src/core/src/engine/tests`.

mod accounts;
mod breaks;
mod delivery;
mod dials;
mod examples;
mod lame_duck;
mod members;
mod monitoring;
mod permissions;
mod proxy;
mod refused;
mod tls;

use std::thread;
use std::time::{Duration, Instant};

use gnatsd_support::cluster::cluster_conf;
use gnatsd_support::{Driver, RawClient, Server, TIMEOUT, reserve_port, wait_until};

/// Timeout for an expected log line.
const EVENT_TIMEOUT: Duration = TIMEOUT;

/// Checks that a message published on `from` reaches a subscriber on `to`. There must be no other
/// subscriptions on `to` or on any third server.
#[track_caller]
fn check_delivery(from: &Server, to: &Server) {
    let mut subscriber = to.raw_client();
    subscriber.subscribe("news", 1);
    subscriber.ping();
    from.wait_interest(&["news"]);
    let mut publisher: RawClient = from.raw_client();
    publisher.send("PUB news 5\r\nhello\r\n");
    subscriber.expect("MSG news 1 5\r\nhello\r\n");
    subscriber.send("UNSUB 1\r\n");
    subscriber.ping();
    from.wait_interest(&[]);
}

/// Cluster of test servers that keep their ports across restarts.
struct Group {
    driver: Driver,
    cores: usize,
    /// Each server's cluster port.
    ports: Vec<u16>,
    /// Configuration of each server.
    conf: Vec<String>,
    servers: Vec<Server>,
}

impl Group {
    /// Starts a full-mesh cluster and waits until all routes are up.
    fn start(driver: Driver, cores: usize, count: usize) -> Self {
        let mut group = Group::prepare(driver, cores, count);
        for at in 0..count {
            let others: Vec<usize> = (0..count).filter(|&other| other != at).collect();
            group.conf[at] = group.conf_of(at, &others, "");
        }
        group.start_all();
        wait_complete(&group.servers);
        group
    }

    /// Reserves ports for `count` servers without starting them.
    fn prepare(driver: Driver, cores: usize, count: usize) -> Self {
        Group {
            driver,
            cores,
            ports: (0..count).map(|_| reserve_port()).collect(),
            conf: vec![String::new(); count],
            servers: Vec::new(),
        }
    }

    /// Returns the route URL for the server at index `at`.
    fn url(&self, at: usize) -> String {
        format!("nats-route://127.0.0.1:{}", self.ports[at])
    }

    /// Returns the configuration for server `at`, with routes to the servers in `to`.
    fn conf_of(&self, at: usize, to: &[usize], more: &str) -> String {
        let urls: Vec<String> = to.iter().map(|&to| self.url(to)).collect();
        let conf = cluster_conf(&urls, &format!("name: c\n {more}"));
        conf.replace("127.0.0.1:-1", &format!("127.0.0.1:{}", self.ports[at]))
    }

    fn start_one(&self, at: usize) -> Server {
        let builder = Server::with(self.driver).cores(self.cores).monitor();
        builder.conf(&self.conf[at]).start()
    }

    /// Starts all servers at the same time.
    fn start_all(&mut self) {
        let group = &*self;
        self.servers = thread::scope(|scope| {
            let starts = (0..group.ports.len()).map(|at| scope.spawn(move || group.start_one(at)));
            let starts: Vec<_> = starts.collect();
            let servers = starts
                .into_iter()
                .map(|start| start.join().expect("a server"));
            servers.collect()
        });
    }

    /// Restarts a server that was killed.
    fn restart(&mut self, at: usize) {
        self.servers[at] = self.start_one(at);
    }
}

/// Waits until the servers form a full mesh and returns the elapsed time.
#[track_caller]
fn wait_complete(servers: &[Server]) -> Duration {
    wait_until(EVENT_TIMEOUT, "all routes", || {
        let routes = |server: &Server| server.http("/routez").json()["num_routes"].clone();
        servers
            .iter()
            .all(|server| routes(server) == servers.len() - 1)
    })
}

/// Starts `count` servers at once, with the first as their only seed. Returns the time from launch
/// until they form a full mesh.
fn time_to_complete(driver: Driver, cores: usize, count: usize) -> Duration {
    let mut group = Group::prepare(driver, cores, count);
    for at in 0..count {
        let seeds = if at == 0 { &[][..] } else { &[0] };
        group.conf[at] = group.conf_of(at, seeds, "");
    }
    let begin = Instant::now();
    group.start_all();
    wait_complete(&group.servers);
    begin.elapsed()
}
