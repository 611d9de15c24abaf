//! Clusters that are discovered, added, removed and restarted.

use serde_json::Value;

use super::*;
use crate::reload::{reload, reload_fails};

fn outbound(server: &Server, cluster: &str) -> Value {
    server.http("/gatewayz").json()["outbound_gateways"][cluster].take()
}

#[test]
fn one_entry_for_each_cluster_connects_all() {
    let [east, west, north] = ["EAST", "WEST", "NORTH"].map(Region::new);
    let _seed = start(east, &[], "", "");
    let [west, north] = [west, north].map(|it| start(it, &[east], "", ""));
    west.wait_gateways(&["EAST", "NORTH"]);
    expect_both_ways(&west, &north);
    let configured = ["EAST", "NORTH"].map(|it| outbound(&west, it)["configured"].take());
    assert_eq!(configured, [true, false]);
}

#[test]
fn reload_adds_and_removes_an_entry_and_keeps_the_others() {
    const CLOSED: &str = "reject_unknown_cluster: true";
    let [east, west, north] = ["EAST", "WEST", "NORTH"].map(Region::new);
    let server = start(east, &[west], CLOSED, "");
    let [kept, added] = [west, north].map(|it| start(it, &[east], CLOSED, ""));
    added.wait_log("rejected", TIMEOUT);
    expect_both_ways(&server, &kept);
    server.wait_gateways(&["WEST"]);
    let cid = || outbound(&server, "WEST")["connection"]["cid"].take();
    let first = cid();
    reload(&server, &east.conf(&[west, north], CLOSED));
    expect_both_ways(&server, &added);
    reload(&server, &east.conf(&[west], CLOSED));
    server.wait_gateways(&["WEST"]);
    added.wait_gateways(&[]);
    assert_eq!(cid(), first);
    let renamed = Region {
        name: "SOUTH",
        ..east
    };
    reload_fails(&server, &renamed.conf(&[west], CLOSED), "gateway name");
}

#[test]
fn lost_cluster_has_no_interest_and_learns_all_when_it_returns() {
    let [east, west] = ["EAST", "WEST"].map(Region::new);
    let (server, mut other) = (start(east, &[west], "", ""), start(west, &[], "", ""));
    let mut requester = server.login(r#"{"verbose":false,"headers":true,"no_responders":true}"#);
    requester.subscribe("inbox", 1);
    let _responder = listen(&mut requester, other.raw_client(), "svc");
    other.kill();
    wait_until(TIMEOUT, "no responders", || {
        requester.send("PUB svc inbox 0\r\n\r\n");
        let answers = requester.messages_until_pong();
        answers
            .iter()
            .any(|it| it.headers.starts_with(b"NATS/1.0 503"))
    });
    let other = start(west, &[], "", "");
    expect_both_ways(&server, &other);
    let mut publisher = other.raw_client();
    publisher.send("PUB inbox 4\r\nback\r\n");
    while requester.message().payload != b"back" {}
}
