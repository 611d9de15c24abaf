//! Tests of what a nats-server sends: interest of leaf nodes, messages of streams, unusual subjects
//! and large operations.

use super::{Cluster, join, server_with};
use crate::engine::tests::test_shard::{config, millis};
use crate::engine::{EngineConfig, Limits};
use crate::interest::ConnKey;

/// Connects a nats-server whose INFO has the additional `fields`.
fn join_with(cluster: &mut Cluster, fields: &str) -> ConnKey {
    let shard = cluster.cluster_shard(0);
    let route = shard.open();
    let info = format!("INFO {{\"server_id\":\"GO\",\"proto\":2,{fields}}}\r\n");
    shard.send(route, "CONNECT {\"name\":\"GO\"}\r\n".to_owned() + &info);
    route
}

fn send_on_route(cluster: &mut Cluster, route: ConnKey, text: &str) {
    cluster.cluster_shard(0).add_input(route, text);
    cluster.run();
}

#[test]
fn interest_of_leaf_nodes_counts_apart_if_the_peer_counts_it_so() {
    let all = "RS+ $G a\r\nLS+ _ $G a\r\nLS+ EDGE $G a\r\n";
    let cases = [
        ("ln", format!("{all}RS- $G a\r\nLS- EDGE $G a\r\n"), true),
        ("ln", format!("{all}LS- _ $G a\r\nLS- EDGE $G a\r\n"), true),
        (
            "ln",
            format!("{all}LS- _ $G a\r\nLS- EDGE $G a\r\nRS- $G a\r\n"),
            false,
        ),
        (
            "lnocu",
            "RS+ $G a q 1\r\nLS+ E $G a q 2\r\nRS- $G a q\r\n".into(),
            true,
        ),
        ("lnocu", "LS+ E $G a q 2\r\nLS- E $G a q\r\n".into(), false),
        ("lnoc", "LS+ E $G a\r\n".into(), true),
        ("lnoc", "RS+ $G a\r\nLS- $G a\r\n".into(), false),
        ("lnoc", "LS+ E $G a q 2\r\nRS- $G a q\r\n".into(), false),
        ("ln", "LS+ E OTHER a\r\n".into(), false),
    ];
    for (field, lines, has_interest) in cases {
        let mut cluster = Cluster::new(1);
        let publisher = cluster.connect(0, 0);
        let route = join_with(&mut cluster, &format!("\"{field}\":true"));
        send_on_route(&mut cluster, route, &lines);
        cluster.send(publisher, "PUB a 0\r\n\r\n");
        let got = cluster.cluster_shard(0).received(route);
        assert_eq!(
            got.matches("RMSG").count(),
            usize::from(has_interest),
            "{lines}"
        );
    }
}

#[test]
fn message_of_a_leaf_node_is_delivered() {
    let mut cluster = Cluster::new(1);
    let (client, route) = (cluster.connect(0, 0), join(&mut cluster, "GO", 2));
    cluster.send(client, "SUB a 1\r\nSUB b q 2\r\n");
    let messages = "LMSG E $G a 0 2\r\nhi\r\nLMSG E $G b + re q 12 14\r\nNATS/1.0\r\n\r\nhi\r\n";
    send_on_route(&mut cluster, route, messages);
    let expected = "MSG a 1 2\r\nhi\r\nHMSG b 2 re 12 14\r\nNATS/1.0\r\n\r\nhi\r\n";
    assert_eq!(cluster.received(client), expected);
}

#[test]
fn message_of_a_stream_gets_its_subject_back() {
    const REPLY: &str = "$JS.ACK.S@1.C.1.1.1.1.0";
    // With the small budget, messages are delivered in steps. The long payload is shared.
    for (turn_work, len) in [(1 << 21, 2), (64, 2), (1 << 21, 600_000)] {
        let limits = Limits {
            turn_work,
            ..Limits::default()
        };
        let mut cluster = Cluster {
            servers: vec![server_with(0, &[], EngineConfig { limits, ..config() })],
            links: Vec::new(),
        };
        let (client, route) = (cluster.connect(0, 0), join(&mut cluster, "GO", 2));
        let old_client = (0, cluster.servers[0].connect(0, ""));
        cluster.send(client, "SUB inbox 1\r\n");
        cluster.send(old_client, "SUB inbox q 22\r\n");
        let (payload, size) = ("x".repeat(len), len + 12);
        let plain = format!("{len}\r\n{payload}\r\n");
        let with_headers = format!("12 {size}\r\nNATS/1.0\r\n\r\n{payload}\r\n");
        let messages = format!(
            "RMSG $G inbox {REPLY}@a.b@c {plain}HMSG $G inbox + {REPLY}@d q {with_headers}\
             RMSG $G inbox {REPLY}@ {plain}"
        );
        send_on_route(&mut cluster, route, &messages);
        let expected = format!(
            "MSG a.b@c 1 {REPLY} {plain}HMSG d 1 {REPLY} {with_headers}MSG inbox 1 {REPLY}@ {plain}"
        );
        assert!(cluster.received(client) == expected, "{turn_work} {len}");
        assert!(cluster.received(old_client) == format!("MSG d 22 {REPLY} {plain}"));
    }
}

#[test]
fn subject_with_a_carriage_return_arrives_nowhere() {
    let mut cluster = Cluster::new(1);
    let (client, route) = (cluster.connect(0, 0), join(&mut cluster, "GO", 2));
    cluster.send(client, "SUB > 1\r\n");
    send_on_route(&mut cluster, route, "RS+ $G >\r\n");
    for subjects in ["a\rb", "a\rb c", "a b\rc"] {
        cluster.cluster_shard(0).received(route);
        send_on_route(
            &mut cluster,
            route,
            &format!("RMSG $G {subjects} 0\r\n\r\nPING\r\n"),
        );
        cluster.send(client, &format!("PUB {subjects} 0\r\n\r\nPING\r\n"));
        assert_eq!(
            cluster.received(client),
            "-ERR 'Invalid Publish Subject'\r\nPONG\r\n"
        );
        assert_eq!(cluster.cluster_shard(0).received(route), "PONG\r\n");
    }
    let text = "Ignoring a message with invalid subject \"a\\rb\"";
    assert_eq!(cluster.cluster_shard(0).count_log_lines(text), 2);
}

#[test]
fn sizes_on_a_route_follow_the_limits_for_clients() {
    let mut cluster = Cluster::new(1);
    let route = join(&mut cluster, "GO", 2);
    let shard = cluster.cluster_shard(0);
    shard.reconfigure(|config| {
        config.limits.control_line_bytes_max = 10_000;
        config.limits.payload_bytes_max = 100 << 20;
    });
    shard.received(route);
    let long = "x".repeat(150_000);
    shard.send(
        route,
        format!("RS+ $G {long}\r\nPING\r\nRMSG $G a {}\r\n", 100 << 20),
    );
    assert_eq!(
        (shard.received(route), shard.ended(route)),
        ("PONG\r\n".into(), None)
    );
}

#[test]
fn slow_route_stays_open_while_any_bytes_move() {
    let mut cluster = Cluster::new(1);
    let (client, route) = (cluster.connect(0, 0), join(&mut cluster, "GO", 2));
    send_on_route(&mut cluster, route, "RS+ $G a\r\n");
    cluster.cluster_shard(0).set_room(route, 0);
    cluster.send(
        client,
        &format!("PUB a 500000\r\n{}\r\n", "x".repeat(500_000)),
    );
    let shard = cluster.cluster_shard(0);
    let deadline = shard.engine.parts.cx.config.limits.write_deadline;
    for _ in 0..3 {
        // The socket has room for a few bytes, but is not reported as writable.
        shard.advance(deadline - millis(1));
        shard.now = shard.now + millis(1);
        shard.set_room(route, 100);
        shard.engine.turn(&mut shard.sockets, &[], shard.now);
        assert_eq!(shard.ended(route), None);
    }
    shard.advance(deadline * 2);
    assert!(shard.ended(route).is_some());
}
