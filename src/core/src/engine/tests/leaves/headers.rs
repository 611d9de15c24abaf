//! The headers of servers in the messages of leaves and routes, and in those for them.

use super::clusters::{in_cluster, route};
use super::imports::accounts;
use super::*;
use crate::leaf::entry;
use crate::permissions::AccessLists;

/// Blocks with a destination that their server has not checked for this account.
const UNCHECKED: [&str; 5] = [
    "Nats-Trace-Dest: forged\r\nNats-Trace-Hop: 1\r\nNats-Request-Info: {}\r\n\r\n",
    "NATS/1.0\r\nNats-Trace-Dest: forged\r\n\r\n",
    "NATS/1.0\r\nA: 1\nNats-Trace-Dest: forged\r\nNats-Trace-Hop: 1\r\n\r\n",
    "NATS/1.0\r\nNats-Trace-Dest: trace disabled\r\nNats-Trace-Dest: forged\r\nNats-Trace-Hop: 1\r\n\r\n",
    "NATS/1.0\r\nNats-Trace-Dest: forged\r\nNats-Trace-Hop: 1\r\nNats-Trace-Origin-Account: B\r\n\r\n",
];

fn message(start: &str, headers: &str) -> String {
    format!("{start} {0} {0}\r\n{headers}\r\n", headers.len())
}

/// Joins a member that makes traces.
fn tracing_route(server: &mut Server, text: &str) -> Conn {
    let route = (SERVERS, server.shard().open());
    let info = r#"{"server_id":"R","proto":3,"headers":true}"#;
    server.send(route, &format!("CONNECT {{}}\r\nINFO {info}\r\n{text}"));
    route
}

#[test]
fn unchecked_destination_of_a_leaf_reaches_no_member() {
    let mut server = Server::with(in_cluster(config()), []);
    let route = tracing_route(&mut server, "RS+ $G >\r\n");
    let leaf = server.leaf("L", "", "");
    for headers in UNCHECKED {
        server.send(leaf, &message("HMSG a", headers));
        let received = server.lines(route).concat();
        assert!(
            received.contains("trace disabled") && !received.contains("forged"),
            "{received}"
        );
    }
}

#[test]
fn unchecked_destination_of_a_member_causes_no_report_and_is_not_passed_on() {
    let mut server = Server::with(in_cluster(config()), []);
    let route = tracing_route(&mut server, "");
    let leaf = server.leaf("L", "", "LS+ >\r\n");
    for headers in &UNCHECKED[1..] {
        server.send(route, &message("HMSG $G a", headers));
        let received = server.lines(leaf).concat();
        assert!(
            received.contains("trace disabled") && !received.contains("forged"),
            "{received}"
        );
    }
    let checked = "NATS/1.0\r\nNats-Trace-Dest: t\r\nNats-Trace-Hop: 1\r\n\r\n";
    server.send(route, &message("HMSG $G a", checked));
    let received = server.lines(leaf).concat();
    assert!(
        received.contains("Nats-Trace-Hop: 1.1") && received.contains("LMSG t "),
        "{received}"
    );
}

#[test]
fn leaf_of_an_importer_gets_no_requester() {
    let mut server = Server::with(in_cluster(accounts("old")), []);
    server.grant("A", None);
    let leaf = server.leaf("L", "E", "LS+ in.>\r\n");
    server.lines(leaf);
    server.grant("P", None);
    let headers = "NATS/1.0\r\nNats-Request-Info: {}\r\nA: 1\r\n\r\n";
    server.client(0, &message("HPUB ev.1", headers));
    route(
        &mut server,
        r#""lnoc":true"#,
        &message("HMSG P ev.1", headers),
    );
    assert_eq!(
        server.lines(leaf),
        ["HMSG in.ev.1 18 18", "NATS/1.0", "A: 1"].repeat(2)
    );
}

#[test]
fn trace_ends_here_if_its_publisher_may_not_list_clients() {
    let mut server = Server::with(in_cluster(config()), []);
    let route = tracing_route(&mut server, "RS+ $G a\r\n");
    let publish = AccessLists {
        allow: None,
        deny: Vec::from_iter(entry("$SYS.>")),
    };
    let rules = Rules {
        publish,
        ..Rules::default()
    };
    server.grant("$G", Some(rules));
    let publisher = server.client(0, "SUB t 1\r\n");
    server.send(
        publisher,
        &message("HPUB a", "NATS/1.0\r\nNats-Trace-Dest: t\r\n\r\n"),
    );
    assert!(
        server
            .lines(route)
            .contains(&"Nats-Trace-Dest: trace disabled".to_owned())
    );
    assert!(
        server
            .lines(publisher)
            .concat()
            .contains("Not traced further")
    );
}
