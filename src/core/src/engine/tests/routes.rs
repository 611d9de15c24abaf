//! Tests of the routes between servers. Each server has two shards with clients and a cluster
//! shard.

mod accounts;
mod channels;
mod duplicates;
mod full_lanes;
mod go_members;
mod members;
mod permissions;
mod pools;
mod rechoice;
mod reload;
mod shared_messages;
mod transcripts;

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use super::lanes::{Conn, Shards};
use super::test_shard::{TestShard, config, millis};
use crate::engine::{ClusterConfig, EngineConfig, NewConnection};
use crate::interest::ConnKey;
use crate::proto::route::RouteInfo;
use crate::route::{Address, MeshConfig, RouteUrl};

/// Index of the shard that owns the routes.
const CLUSTER_SHARD: usize = 2;

/// Test cluster of servers linked by simulated connections.
struct Cluster {
    servers: Vec<Shards>,
    /// The two endpoints of each route, as (server index, connection key) pairs.
    links: Vec<[(usize, ConnKey); 2]>,
}

impl Cluster {
    /// Starts `count` servers, using the first as the seed, and waits for them to discover each
    /// other.
    fn new(count: usize) -> Self {
        let mut cluster = Cluster {
            servers: (0..count).map(|at| server(at, &[0])).collect(),
            links: Vec::new(),
        };
        cluster.advance(millis(300));
        cluster
    }

    fn cluster_shard(&mut self, server: usize) -> &mut TestShard {
        self.servers[server].test_shard(CLUSTER_SHARD)
    }

    /// Runs all servers until they are idle.
    fn run(&mut self) {
        loop {
            for server in &mut self.servers {
                server.run_until_idle();
            }
            if !self.dial() && !self.transfer() {
                return;
            }
        }
    }

    /// Opens the connections that the servers have asked for. Returns whether there were any.
    fn dial(&mut self) -> bool {
        let mut has_dialled = false;
        for from in 0..self.servers.len() {
            let dials = std::mem::take(&mut self.cluster_shard(from).sockets.dials);
            for dial in dials {
                has_dialled = true;
                let to =
                    (0..self.servers.len()).find(|&at| Address::from(dial.address) == address(at));
                let Some(to) = to else {
                    let shard = self.cluster_shard(from);
                    shard
                        .engine
                        .handle_failed_dial(dial.id, "refused", shard.now);
                    continue;
                };
                let ends = [(from, Some(dial.id)), (to, None)].map(|(at, dial)| {
                    let shard = self.cluster_shard(at);
                    let key = shard.sockets.open();
                    shard.cids += 1;
                    let ip = IpAddr::V4(Ipv4Addr::LOCALHOST);
                    let accepted = NewConnection {
                        dial,
                        kind: crate::port::PortKind::Route,
                        ..NewConnection::new(shard.cids, ip, 1000)
                    };
                    let now = shard.now;
                    shard.engine.open(&mut shard.sockets, key, accepted, now);
                    (at, key)
                });
                self.links.push(ends);
            }
        }
        has_dialled
    }

    /// Transfers pending data across all routes. Returns whether there was any.
    fn transfer(&mut self) -> bool {
        let mut has_moved = false;
        for [a, b] in self.links.clone() {
            for (from, to) in [(a, b), (b, a)] {
                let socket = self.cluster_shard(from.0).socket(from.1);
                let bytes = std::mem::take(&mut socket.outgoing);
                let is_over = socket.is_cut || socket.is_sending_finished;
                let other = self.cluster_shard(to.0).socket(to.1);
                has_moved |= !bytes.is_empty() || is_over != other.is_finished;
                other.incoming.extend(bytes);
                other.is_finished = is_over;
            }
        }
        has_moved
    }

    fn advance(&mut self, by: Duration) {
        self.advance_in_steps(by, millis(10));
    }

    fn advance_in_steps(&mut self, by: Duration, step: Duration) {
        for _ in 0..by.as_millis() / step.as_millis() {
            for server in &mut self.servers {
                for shard in 0..=CLUSTER_SHARD {
                    server.test_shard(shard).now = server.test_shard(shard).now + step;
                }
            }
            self.run();
        }
    }

    /// Connects a client to the given server and shard.
    fn connect(&mut self, server: usize, shard: usize) -> (usize, Conn) {
        let conn = self.servers[server].connect(shard, "\"headers\":true,\"no_responders\":true");
        (server, conn)
    }

    fn send(&mut self, to: (usize, Conn), text: &str) {
        self.servers[to.0].send(to.1, text);
        self.run();
    }

    fn received(&mut self, from: (usize, Conn)) -> String {
        self.servers[from.0].received(from.1)
    }
}

fn address(server: usize) -> Address {
    Address {
        host: format!("10.0.0.{server}"),
        port: 6222,
    }
}

/// Creates a server that connects to the servers in `seeds`.
fn server(at: usize, seeds: &[usize]) -> Shards {
    server_with(at, seeds, config())
}

/// Creates a server from `config` that connects to the servers in `seeds`.
fn server_with(at: usize, seeds: &[usize], config: EngineConfig) -> Shards {
    let routes = seeds.iter().filter(|&&seed| seed != at);
    let routes = routes.map(|&seed| RouteUrl {
        address: address(seed),
        credentials: None,
    });
    let Address { host, port } = address(at);
    let cluster = ClusterConfig {
        info: RouteInfo {
            server_id: format!("S{at}"),
            proto: 2,
            headers: true,
            bilingual: true,
            route_pool_size: 3,
            via: true,
            imports: true,
            ip: format!("nats-route://{host}:{port}/"),
            connect_urls: vec![format!("{host}:4222")],
            host,
            port,
            ..config.cluster.clone().unwrap_or_default().info
        },
        mesh: MeshConfig {
            routes: routes.collect(),
            ..MeshConfig::default()
        },
        ..config.cluster.unwrap_or_default()
    };
    let config = EngineConfig {
        cluster: Some(cluster),
        ..config
    };
    let mut shards = Shards::in_cluster(CLUSTER_SHARD as u16 + 1, CLUSTER_SHARD as u16, &config);
    let cluster_shard = shards.test_shard(CLUSTER_SHARD);
    cluster_shard.engine.start_routes(cluster_shard.now);
    for shard in 0..=CLUSTER_SHARD {
        // Connection IDs are unique in a server.
        shards.test_shard(shard).cids = 100 * shard as u64;
    }
    shards
}

#[test]
fn clients_of_different_servers_exchange_messages() {
    let mut cluster = Cluster::new(3);
    let subscriber = cluster.connect(1, 0);
    let publisher = cluster.connect(2, 1);
    cluster.send(subscriber, "SUB foo.* 1\r\nSUB foo.bar 2\r\nSUB > 3\r\n");
    cluster.send(publisher, "PUB foo.bar 2\r\nhi\r\nPUB x re 1\r\n!\r\n");
    cluster.send(publisher, "HPUB x 12 14\r\nNATS/1.0\r\n\r\nhi\r\n");
    let got = cluster.received(subscriber);
    for sid in 1..=3 {
        let line = format!("MSG foo.bar {sid} 2\r\nhi\r\n");
        assert_eq!(got.matches(&line).count(), 1, "{got}");
    }
    let rest = "MSG x 3 re 1\r\n!\r\nHMSG x 3 12 14\r\nNATS/1.0\r\n\r\nhi\r\n";
    assert!(got.ends_with(rest), "{got}");
    assert_eq!(got.matches("MSG").count(), 5, "{got}");

    cluster.send(subscriber, "UNSUB 3\r\nUNSUB 1\r\n");
    cluster.send(publisher, "PUB foo.bar 0\r\n\r\nPUB x 0\r\n\r\n");
    assert_eq!(cluster.received(subscriber), "MSG foo.bar 2 0\r\n\r\n");
}

#[test]
fn one_member_of_a_queue_group_in_the_cluster_gets_a_message() {
    let mut cluster = Cluster::new(3);
    let members = [0, 1, 2].map(|at| cluster.connect(at, at % 2));
    // The third server has two members, so that it gets half of the messages.
    for (member, subs) in members
        .iter()
        .zip(["SUB a q 1", "SUB * q 1", "SUB a q 1\r\nSUB a q 2"])
    {
        cluster.send(*member, &format!("{subs}\r\nSUB other 9\r\n"));
    }
    let publisher = cluster.connect(0, 1);
    cluster.send(publisher, &"PUB a re 1\r\nx\r\n".repeat(400));
    let counts = members.map(|member| cluster.received(member).matches("MSG a").count());
    assert_eq!(counts.iter().sum::<usize>(), 400, "{counts:?}");
    assert!((60..140).contains(&counts[0]), "{counts:?}");
    assert!((60..140).contains(&counts[1]), "{counts:?}");
    assert!((150..250).contains(&counts[2]), "{counts:?}");
}

#[test]
fn requests_are_answered_across_servers() {
    let mut cluster = Cluster::new(2);
    let (responder, client) = (cluster.connect(0, 0), cluster.connect(1, 0));
    cluster.send(client, "SUB inbox.* 1\r\n");
    cluster.send(client, "PUB help inbox.1 0\r\n\r\n");
    assert!(
        cluster.received(client).contains("503"),
        "nobody can answer yet"
    );
    cluster.send(responder, "SUB help q 1\r\n");
    cluster.send(client, "PUB help inbox.2 0\r\n\r\n");
    assert_eq!(cluster.received(responder), "MSG help 1 inbox.2 0\r\n\r\n");
    cluster.send(responder, "PUB inbox.2 2\r\nok\r\n");
    assert_eq!(cluster.received(client), "MSG inbox.2 1 2\r\nok\r\n");
}

#[test]
fn client_urls_follow_the_members() {
    let mut cluster = Cluster::new(3);
    assert_eq!(
        cluster.cluster_shard(0).sockets.client_urls,
        ["10.0.0.1:4222", "10.0.0.2:4222"]
    );
    let stats = cluster.cluster_shard(0).engine.stats();
    assert_eq!((stats.connections, stats.routes), (0, 2));
    let routes = cluster.cluster_shard(1).engine.routes();
    let seen: Vec<_> = routes
        .iter()
        .map(|route| (&*route.remote_id, route.is_dialled, route.is_configured))
        .collect();
    assert_eq!(seen, [("S0", true, true), ("S2", true, false)]);
}

/// Opens a connection to a server, posing as a peer server. Returns the connection key.
fn join(cluster: &mut Cluster, id: &str, proto: u8) -> ConnKey {
    join_with(cluster, id, &format!("\"proto\":{proto}"))
}

/// Opens a connection like [`join`], with further `fields` in its INFO.
fn join_with(cluster: &mut Cluster, id: &str, fields: &str) -> ConnKey {
    let shard = cluster.cluster_shard(0);
    let key = shard.open();
    let info = format!("INFO {{\"server_id\":\"{id}\",{fields}}}\r\n");
    shard.send(key, format!("CONNECT {{\"name\":\"{id}\"}}\r\n{info}"));
    cluster.run();
    key
}

#[test]
fn server_of_dialect_one_gets_every_subscription() {
    let mut cluster = Cluster::new(1);
    let client = cluster.connect(0, 0);
    cluster.send(client, "SUB foo.* 1\r\nSUB bar q abc\r\nSUB _SYS.x 2\r\n");
    let route = join(&mut cluster, "ONE", 0);
    let shard = cluster.cluster_shard(0);
    let got = shard.received(route);
    let subscriptions = "SUB foo.*  RSID:1:1\r\nSUB bar q QRSID:1:abc\r\n";
    assert!(got.ends_with(subscriptions), "{got}");

    // A message for a subscription in a queue group is for that group only.
    shard.send(
        route,
        "MSG foo.x RSID:1:1 re 2\r\nhi\r\nMSG bar QRSID:1:abc 2\r\nyo\r\n",
    );
    cluster.run();
    assert_eq!(
        cluster.received(client),
        "MSG foo.x 1 re 2\r\nhi\r\nMSG bar abc 2\r\nyo\r\n"
    );
    let shard = cluster.cluster_shard(0);
    shard.send(
        route,
        "SUB a.*  RSID:9:1\r\nSUB a.b  RSID:9:2\r\nSUB a.b g QRSID:9:3\r\n",
    );
    cluster.run();
    cluster.send(
        client,
        "HPUB a.b re 12 13\r\nNATS/1.0\r\n\r\n!\r\nUNSUB 1\r\n",
    );
    let got = cluster.cluster_shard(0).received(route);
    let group = "MSG a.b QRSID:9:3 re 1\r\n!\r\n";
    assert!(
        got.contains(group) && got.matches("MSG").count() == 2,
        "{got}"
    );
    assert!(got.ends_with("UNSUB RSID:1:1\r\n"), "{got}");
}

#[test]
fn interest_of_other_accounts_is_ignored() {
    let mut cluster = Cluster::new(1);
    let client = cluster.connect(0, 0);
    let route = join(&mut cluster, "TWO", 2);
    let shard = cluster.cluster_shard(0);
    shard.received(route);
    shard.send(
        route,
        "RS+ OTHER foo\r\nRS+ $SYS >\r\nRS+ $G bar\r\nRMSG OTHER x 0\r\n\r\n",
    );
    cluster.send(client, "SUB x 1\r\nPUB foo 0\r\n\r\nPUB bar 0\r\n\r\n");
    let got = cluster.cluster_shard(0).received(route);
    assert_eq!(got, "RS+ $G x\r\nRMSG $G bar 0\r\n\r\n");
    assert_eq!(cluster.received(client), "");
}

#[test]
fn protocol_between_servers_is_logged_without_passwords() {
    let traced = |at| {
        let cluster = ClusterConfig {
            credentials: Some(("u".to_owned(), "hidden".into())),
            ..ClusterConfig::default()
        };
        let config = EngineConfig {
            cluster: Some(cluster),
            trace: true,
            ..config()
        };
        server_with(at, &[0], config)
    };
    let mut cluster = Cluster {
        servers: vec![traced(0), traced(1)],
        links: Vec::new(),
    };
    cluster.advance(millis(300));
    let (subscriber, publisher) = (cluster.connect(0, 0), cluster.connect(1, 0));
    cluster.send(subscriber, "SUB foo 1\r\nSUB bar q 2\r\n");
    cluster.send(publisher, "PUB foo re 2\r\nhi\r\nPUB bar 2\r\nyo\r\n");
    let logs = [0, 1].map(|at| {
        let lines = cluster.cluster_shard(at).log.iter();
        lines
            .map(|line| format!("{}\n", line.text))
            .collect::<String>()
    });
    let expected = [
        "->> [CONNECT {",
        "Sent local subscriptions to route",
        "<<- [RS+ $G foo]",
        "<<- [RS+ $G bar q 1]",
        "->> [RMSG $G foo re 2]",
        "->> MSG_PAYLOAD: [hi]",
        "->> [RMSG $G bar | q 2]",
        "->> MSG_PAYLOAD: [yo]",
    ];
    let mut rest = &logs[0][..];
    for text in expected {
        let at = rest.find(text);
        rest = &rest[at.unwrap_or_else(|| panic!("{text}: {}", logs[0]))..];
    }
    for text in [
        "->> [RS+ $G bar q 1]",
        "<<- [RMSG $G foo re 2]",
        "<<- [RMSG $G bar | q 2]",
    ] {
        assert!(logs[1].contains(text), "{text}: {}", logs[1]);
    }
    assert!(!logs.concat().contains("hidden"));
}

#[test]
fn other_server_gets_a_message_once_although_its_groups_are_chosen_in_parts() {
    // A part has 10 queue groups.
    let mut small_parts = config();
    small_parts.limits.turn_work = 5120;
    for groups_at in 0..2 {
        let mut cluster = Cluster {
            servers: vec![server_with(0, &[], small_parts.clone()), server(1, &[0])],
            links: Vec::new(),
        };
        cluster.advance(millis(300));
        let (publisher, plain) = (cluster.connect(0, 0), cluster.connect(1, 0));
        let member = cluster.connect(groups_at, 1);
        let lines: String = (0..35).map(|n| format!("SUB a q{n} {n}\r\n")).collect();
        cluster.send(member, &lines);
        cluster.send(plain, "SUB a 1\r\n");
        cluster.send(publisher, "PUB a 2\r\nhi\r\n");
        assert_eq!(cluster.received(plain), "MSG a 1 2\r\nhi\r\n");
        assert_eq!(cluster.received(member).matches("hi").count(), 35);
    }
}
