//! Tests of gateway connections with peers that misbehave. The test speaks for the other clusters,
//! line by line. The simulator covers the peers that behave.

use std::sync::Arc;

use super::lanes::Conn;
use super::leaves::{NOTHING, Server, remote};
use super::test_shard::{config, info, millis};
use crate::auth::{AuthRules, Login, Refusal};
use crate::client::CloseReason;
use crate::engine::snapshot::{DropReason, GatewaysSnapshot};
use crate::engine::{EngineConfig, PortRules, Timeouts};
use crate::gateway::{GatewayConfig, RemoteCluster, wrapping_of};
use crate::port::PortKind;
use crate::proto::gateway::GatewayInfo;

const CONNECT: &str = "CONNECT {\"verbose\":false,\"gateway\":\"WEST\"}\r\n";

/// Returns the INFO of a server in `cluster`.
fn info_of(cluster: &str) -> GatewayInfo {
    GatewayInfo {
        server_id: format!("{cluster}1"),
        headers: true,
        gateway: cluster.into(),
        gateway_url: format!("{cluster}:7222"),
        gateway_nrp: true,
        gateway_iom: true,
        via: true,
        ..GatewayInfo::default()
    }
}

fn text(line: Vec<u8>) -> String {
    String::from_utf8(line).unwrap()
}

impl Server {
    /// Returns a server in the cluster `EAST` that lists `WEST` and `NORTH`.
    fn in_east(mut config: EngineConfig) -> Self {
        *config.other_ports.slot(PortKind::Gateway) = Some(PortRules {
            info: info(),
            auth: AuthRules {
                is_required: true,
                timeout: millis(2000),
                ..AuthRules::default()
            },
            timeouts: Timeouts::of(&config.limits),
        });
        let listed = |name: &str| RemoteCluster {
            name: name.into(),
            urls: remote().urls,
        };
        config.gateway = Some(GatewayConfig {
            info: info_of("EAST"),
            remotes: ["WEST", "NORTH"].map(listed).map(Arc::new).into(),
            ..GatewayConfig::default()
        });
        Server::with(config, [])
    }

    /// Opens a connection to the port for gateways, or answers the attempt to reach a `cluster`.
    fn open_gateway(&mut self, cluster: Option<&str>) -> Conn {
        let (conn, mut opened) = self.new_connection();
        let shard = self.shard();
        let mut dials = shard.sockets.gateway_dials.iter();
        opened.kind = PortKind::Gateway;
        opened.dial = cluster.map(|name| dials.rfind(|it| it.remote.name == name).unwrap().id);
        shard
            .engine
            .open(&mut shard.sockets, conn.1, opened, shard.now);
        shard.run_until_idle();
        conn
    }

    /// Logs in a server of `WEST`.
    fn inbound(&mut self) -> Conn {
        let conn = self.open_gateway(None);
        let info = text(info_of("WEST").line(&[]));
        self.send(conn, &format!("{CONNECT}{info}"));
        conn
    }

    /// Lets this server reach a `cluster`, which then sends `interest`.
    fn outbound(&mut self, cluster: &str, interest: &str) -> Conn {
        let conn = self.open_gateway(Some(cluster));
        let info = text(info_of(cluster).line(&[]));
        self.send(conn, &format!("{info}{interest}PONG\r\n"));
        conn
    }

    fn gateways(&mut self) -> GatewaysSnapshot {
        let shard = self.shard();
        shard.engine.gateways(true, shard.now)
    }

    /// Returns the number of subscriptions that stand for the interest of other clusters.
    fn foreign_interest(&mut self) -> u64 {
        let connections = self.gateways().connections;
        let accounts = connections.iter().flat_map(|it| &it.accounts);
        accounts.map(|it| it.subscriptions).sum()
    }
}

#[test]
fn stranger_gets_and_causes_nothing_before_its_login() {
    let info = text(info_of("WEST").line(&["west:1".into()]));
    let report = text(info_of("WEST").report("SOUTH", &["south:1".into()]));
    let message = "RMSG $G secret 0\r\n\r\n";
    let after_connect = format!("{CONNECT}{info}{report}{message}");
    let refused = || Login::Refused(Refusal::default());
    for (login, input) in [
        (refused(), ""),
        (refused(), "PONG\r\n+OK\r\n"),
        (refused(), &info),
        (refused(), &report),
        (refused(), message),
        (refused(), "RMSG $G _GR_.36IaNN.000000.secret 0\r\n\r\n"),
        (refused(), "RS+ $G >\r\n"),
        (refused(), "CONNECT {}\r\n"),
        (refused(), &after_connect),
        (Login::Pending, &after_connect),
    ] {
        let mut server = Server::in_east(config());
        server.outbound("NORTH", "");
        let client = server.client(0, "SUB secret 1\r\n");
        server.shard().sockets.login = login;
        let stranger = server.open_gateway(None);
        let greeting = server.0.received(stranger);
        assert_eq!(greeting, text(info_of("EAST").line(&["EAST:7222".into()])));
        server.send(stranger, input);
        server.send(client, "SUB new 2\r\nPUB other 0\r\n\r\n");
        (0..70).for_each(|_| server.pass_second());
        let output = server.0.received(stranger);
        let is_harmless = |line: &str| line.starts_with("-ERR ") || line == "PING";
        assert!(output.lines().all(is_harmless), "{input}: {output}");
        assert!(server.ended(stranger).is_some(), "{input}");
        assert_eq!(server.messages(client), NOTHING, "{input}");
        assert_eq!(server.gateways().clusters.len(), 2, "{input}");
    }
}

#[test]
fn line_of_the_other_direction_or_protocol_closes_only_its_connection() {
    let common = [CONNECT, "SUB a 1\r\n", "PUB a 0\r\n\r\n", "INFO {\r\n"];
    let of_dialler = ["RS+ $G a\r\n", "RS- $G a\r\n", "MSG a RSID:1:1 0\r\n\r\n"];
    let of_acceptor = [
        "RMSG $G a 0\r\n\r\n",
        "RMSG $G a _GR_.36IaNN.000000.b 0\r\n\r\n",
    ];
    for (wrong, lines) in [&of_dialler[..], &of_acceptor].into_iter().enumerate() {
        for line in lines.iter().chain(&common) {
            let mut server = Server::in_east(config());
            let client = server.client(0, "SUB a 1\r\n");
            let both = [server.inbound(), server.outbound("WEST", "")];
            server.send(both[wrong], line);
            assert!(server.ended(both[wrong]).is_some(), "{wrong}: {line}");
            assert_eq!(server.ended(both[1 - wrong]), None, "{wrong}: {line}");
            assert_eq!(server.messages(client), NOTHING, "{wrong}: {line}");
            assert_eq!(server.foreign_interest(), 0, "{wrong}: {line}");
        }
    }
}

#[test]
fn peer_without_interest_only_mode_or_wrapped_replies_is_refused() {
    for (gateway_iom, gateway_nrp) in [(false, true), (true, false)] {
        let info = GatewayInfo {
            gateway_iom,
            gateway_nrp,
            ..info_of("WEST")
        };
        for (cluster, start) in [(None, CONNECT), (Some("WEST"), "")] {
            let mut server = Server::in_east(config());
            server.client(0, "SUB a 1\r\n");
            let peer = server.open_gateway(cluster);
            server.0.received(peer);
            server.send(peer, &format!("{start}{}", text(info.line(&[]))));
            let error = "-ERR 'gateways need nats-server 2.9 or later'\r\n";
            assert_eq!(server.0.received(peer), error);
            assert_eq!(server.ended(peer), Some(CloseReason::ProtocolViolation));
        }
    }
}

#[test]
fn server_of_another_cluster_than_the_dialled_one_gets_no_login() {
    let mut server = Server::in_east(config());
    let peer = server.open_gateway(Some("WEST"));
    server.send(peer, &text(info_of("NORTH").line(&[])));
    assert_eq!(server.0.received(peer), "");
    assert_eq!(server.ended(peer), Some(CloseReason::ProtocolViolation));
}

#[test]
fn stuck_gateway_holds_only_its_publishers_and_counts_its_drops() {
    const COUNT: u64 = 400;
    let mut config = config();
    config.limits.pending_bytes_max = 200_000;
    config.limits.link_bytes_max = 1_000_000;
    config.limits.write_deadline = millis(60_000);
    let mut server = Server::in_east(config);
    let west = server.outbound("WEST", "RS+ $G west\r\n");
    let north = server.outbound("NORTH", "RS+ $G north\r\n");
    let (held, free) = (server.client(0, ""), server.client(0, ""));
    server.0.set_room(west, 0);
    let message = format!("PUB west 20000\r\n{}\r\n", "x".repeat(20_000));
    for _ in 0..COUNT {
        server.send(held, &message);
    }
    server.send(held, "PING\r\n");
    server.send(free, "PUB north 0\r\n\r\nPING\r\n");
    assert_eq!(server.lines(held), NOTHING);
    assert_eq!(server.lines(free), ["PONG"]);
    assert_eq!(server.messages(north), ["RMSG $G north 0"]);

    (0..5).for_each(|_| server.pass_second());
    assert_eq!(server.lines(held), ["PONG"]);
    server.shard().accept_bytes(west.1, usize::MAX);
    let dropped = server.shard().engine.stats().dropped_at_gateways;
    assert!(dropped > 0);
    assert_eq!(server.messages(west).len() as u64 + dropped, COUNT);
    let drops = server.shard().engine.drops();
    let shown = drops.iter().map(|it| (it.kind, &*it.name, it.reason));
    assert!(shown.eq([(PortKind::Gateway, "WEST", DropReason::Full)]));
    assert_eq!(server.ended(west), None);
}

#[test]
fn reported_clusters_and_their_addresses_have_a_limit() {
    let mut server = Server::in_east(config());
    let west = server.inbound();
    let urls = Vec::from_iter((1..=300).map(|port| format!("a:{port}")));
    server.send(west, &text(info_of("WEST").report("SOUTH", &urls)));
    let mut ports = Vec::new();
    for _ in 0..600 {
        let shard = server.shard();
        let dial = shard.sockets.gateway_dials.pop().unwrap();
        ports.push(dial.url.address.port);
        let (engine, now) = (&mut shard.engine, shard.now);
        engine.handle_failed_gateway_dial(dial.id, "refused", now);
        shard.advance(millis(200));
    }
    ports.sort_unstable();
    ports.dedup();
    assert_eq!(ports.len(), 256);

    let mut server = Server::in_east(config());
    let west = server.inbound();
    let report = |number| info_of("WEST").report(&format!("C{number}"), &urls[..1]);
    server.send(west, &text((0..1100).flat_map(report).collect()));
    assert_eq!(server.gateways().clusters.len(), 2 + 1024);
}

#[test]
fn interest_in_unknown_accounts_has_a_limit() {
    let mut server = Server::in_east(config());
    let west = server.outbound("WEST", "");
    let line = |number| format!("RS+ UNKNOWN {}.{number}\r\n", "a".repeat(4000));
    for (numbers, warnings) in [(0..2000, 0), (2000..2200, 1)] {
        server.send(west, &String::from_iter(numbers.map(line)));
        assert_eq!(
            server.shard().count_log_lines("Too much interest"),
            warnings
        );
    }
    assert_eq!(server.ended(west), None);
}

#[test]
fn wrapped_reply_subjects_have_a_limit_and_end() {
    const COUNT: u64 = 2500;
    let mut server = Server::in_east(config());
    let (inbound, outbound) = (server.inbound(), server.outbound("WEST", ""));
    let (wrapping, inbox) = (text(wrapping_of("WEST", "WEST1")), "i".repeat(4000));
    let request = |number| format!("RMSG $G a {wrapping}{inbox}.{number} 0\r\n\r\n");
    server.send(inbound, &String::from_iter((0..COUNT).map(request)));
    assert!((2000..COUNT).contains(&server.foreign_interest()));
    let reply = format!("PUB {inbox}.0 0\r\n\r\n");
    let client = server.client(0, &reply);
    let wrapped = format!("RMSG $G {wrapping}{inbox}.0 0");
    assert_eq!(server.messages(outbound), [wrapped]);

    (0..2).for_each(|_| server.pass_second());
    assert_eq!(server.foreign_interest(), 0);
    server.send(client, &reply);
    assert_eq!(server.messages(outbound), NOTHING);
}
