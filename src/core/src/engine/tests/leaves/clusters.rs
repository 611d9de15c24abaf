//! Leaf connections of a member of a cluster.

use super::*;
use crate::engine::ClusterConfig;
use crate::link::members::TALLY_GROUP;

/// Fields in the INFO of a member that tells the origins of leaves apart.
pub(super) const NEW: &str = r#""lnoc":true,"lnocu":true,"ln":true"#;

pub(super) fn in_cluster(config: EngineConfig) -> EngineConfig {
    let mut cluster = ClusterConfig::default();
    cluster.info.cluster = "C".into();
    cluster.info.headers = true;
    EngineConfig {
        cluster: Some(cluster),
        ..config
    }
}

/// Joins a member with `fields` in its INFO, which then sends `text`.
pub(super) fn route(server: &mut Server, fields: &str, text: &str) -> Conn {
    let route = (SERVERS, server.shard().open());
    let json = format!(
        r#"{{"server_id":"R{}","proto":2,"headers":true,{fields}}}"#,
        route.1.0
    );
    server.send(route, &format!("CONNECT {{}}\r\nINFO {json}\r\n{text}"));
    route
}

#[test]
fn members_learn_the_origin_as_far_as_they_understand_it() {
    let mut server = Server::with(in_cluster(config()), []);
    let new = route(&mut server, NEW, "RS+ $G b\r\n");
    let old = route(&mut server, r#""lnoc":false"#, "RS+ $G b\r\n");
    server.client(0, "SUB a q 1\r\n");
    let leaf = server.leaf("L", "E", "LS+ a q 2\r\nLMSG b r 0\r\n\r\n");
    server.0.break_connection(leaf);
    assert_eq!(
        server.lines(new),
        [
            "RS+ $G a q 1",
            "LS+ E $G a q 2",
            "LMSG E $G b r 0 0",
            "LS- E $G a q"
        ]
    );
    assert_eq!(
        server.lines(old),
        [
            "RS+ $G a q 1",
            "RS+ $G a q 3",
            "RMSG $G b r 0",
            "RS+ $G a q 1"
        ]
    );
}

#[test]
fn origin_of_a_route_gets_nothing_back() {
    let mut server = Server::with(in_cluster(config()), []);
    let east = server.leaf("1", "E", "LS+ a\r\n");
    let west = server.leaf("2", "W", "LS+ a\r\n");
    route(&mut server, NEW, "LS+ E $G b\r\nLMSG E $G a b 0 0\r\n\r\n");
    assert_eq!(server.lines(east), ["LS+ a"]);
    assert_eq!(server.lines(west), ["LS+ a", "LS+ b", "LMSG a b 0"]);
}

#[test]
fn nothing_passes_between_a_hub_and_a_route() {
    let mut server = Server::with(in_cluster(config()), [remote()]);
    let route = route(&mut server, NEW, "RS+ $G a\r\nRS+ $G a q 1\r\n");
    let hub = server.hub("", "LS+ b\r\nLS+ b q 1\r\nLMSG a | q 0\r\n\r\n");
    server.send(route, "RMSG $G b | q 0\r\n\r\n");
    assert_eq!(server.lines(route), NOTHING);
    assert_eq!(server.lines(hub), NOTHING);
}

#[test]
fn message_of_a_hub_is_passed_on_to_a_member_of_its_queue_group_alone() {
    let mut server = Server::with(in_cluster(config()), [remote()]);
    let route = route(&mut server, r#""via":true"#, "RS+ $G a\r\nRS+ $G a q 1\r\n");
    server.hub("", "LMSG a | q 0\r\n\r\n");
    let lines = server.lines(route);
    let is_passed_on = |it: &str| it.starts_with("VIA ") && it.ends_with(" 10 RMSG $G a | q 0");
    assert!(lines.len() == 1 && is_passed_on(&lines[0]), "{lines:?}");
}

#[test]
fn pong_after_a_new_tally_waits_for_all_shards() {
    let mut server = Server::with(in_cluster(config()), []);
    let route = route(&mut server, NEW, "");
    server.0.received(route);
    let input = format!("RS+ $G a {TALLY_GROUP} 1\r\nPING\r\nPING\r\n");
    server.shard().send(route.1, input);
    assert_eq!(server.shard().received(route.1), "");
    server.send(route, "PING\r\n");
    assert_eq!(server.0.received(route), "PONG\r\n".repeat(3));
}

#[test]
fn message_of_a_leaf_reaches_a_tally_that_it_does_not_name() {
    let mut server = Server::with(in_cluster(config()), [remote()]);
    let route = route(&mut server, NEW, &format!("RS+ $G a {TALLY_GROUP} 1\r\n"));
    server.hub("", "LMSG a 0\r\n\r\n");
    server.leaf("L", "", "LMSG a 0\r\n\r\n");
    assert_eq!(
        server.lines(route),
        [format!("RMSG $G a | {TALLY_GROUP} 0")]
    );
}

#[test]
fn clients_of_the_cluster_share_a_queue_group_before_any_leaf() {
    let mut server = Server::with(in_cluster(config()), []);
    let near = route(&mut server, NEW, "RS+ $G a q 1\r\n");
    let far = route(&mut server, NEW, "LS+ E $G a q 100\r\n");
    let member = server.client(0, "SUB a q 1\r\n");
    let leaf = server.leaf("L", "", "LS+ a q 100\r\n");
    let client = server.client(1, "");
    let other = server.leaf("O", "", "");
    for (sender, line) in [(client, "PUB a 0\r\n\r\n"), (other, "LMSG a | q 0\r\n\r\n")] {
        server.send(sender, &line.repeat(200));
        let counts = [near, member, far, leaf].map(|it| server.messages(it).len());
        assert_eq!(counts[1..], [200 - counts[0], 0, 0]);
        assert!((70..130).contains(&counts[0]), "{counts:?}");
    }
}

#[test]
fn line_that_is_too_long_for_a_route_ends_at_the_hub() {
    let mut server = Server::with(in_cluster(config()), []);
    let route = route(&mut server, NEW, "RS+ $G >\r\n");
    let long = "x".repeat(65_500);
    let leaf = server.leaf("L", "E", &format!("LS+ {long}\r\nLMSG {long} 0\r\n\r\n"));
    assert!(!server.0.received(route).contains(&long));
    assert_eq!(server.ended(leaf), None);
}

#[test]
fn members_learn_loop_subjects_of_leaves_but_not_of_clients() {
    let mut server = Server::with(in_cluster(config()), []);
    let member = route(&mut server, NEW, "");
    server.leaf("L", "", "LS+ $LDS.leaf\r\n");
    let client = server.client(0, "SUB $LDS.other 1\r\nSUB $LDS.leaf 2\r\n");
    let received = server.0.received(member);
    assert_eq!(received.matches("$LDS.leaf").count(), 1, "{received}");
    assert!(!received.contains("$LDS.other"), "{received}");
    server.send(client, "UNSUB 1\r\nUNSUB 2\r\n");
    assert_eq!(server.0.received(member), "");
}
