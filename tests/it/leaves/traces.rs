//! The trace of a message on its way through a leaf connection, a route, an import and a stream.

use std::collections::BTreeMap;

use gnatsd_support::cluster::cluster_conf;
use gnatsd_support::{Driver, Server};
use serde_json::Value;
use tempfile::TempDir;

use super::pair::{client, expect_path, hub, leaf, url};
use crate::jetstream::request;

/// Accounts in which `A` imports the service `svc` of `B` as `ask`.
pub(crate) const ACCOUNTS: &str = "accounts {
    A { users: [{user: a, pass: p}], imports: [{service: {account: B, subject: svc}, to: ask}] }
    B { users: [{user: b, pass: p}], exports: [{service: svc, allow_trace: true}] }
}\n";

/// Returns a publication whose reports go to the subject `t`.
pub(crate) fn traced(subject: &str, is_only: bool) -> String {
    let headers = format!("NATS/1.0\r\nNats-Trace-Dest: t\r\nNats-Trace-Only: {is_only}\r\n\r\n");
    format!("HPUB {subject} {0} {0}\r\n{headers}\r\n", headers.len())
}

/// Returns the types of the events in a report, and its place.
pub(crate) fn outline(payload: &[u8]) -> (String, String) {
    let report: Value = serde_json::from_slice(payload).unwrap();
    let types = report["events"]
        .as_array()
        .unwrap()
        .iter()
        .map(|it| it["type"].as_str().unwrap());
    let hop = report["request"]["header"]["Nats-Trace-Hop"][0].as_str();
    (
        hop.unwrap_or_default().to_owned(),
        Vec::from_iter(types).join(" "),
    )
}

#[test]
fn each_server_reports_to_the_account_of_the_publisher() {
    let hub = hub(
        Driver::Epoll,
        "",
        &(ACCOUNTS.to_owned() + &cluster_conf(&[], "")),
    )
    .cores(3)
    .start();
    let routes = cluster_conf(&[format!("nats://{}", hub.route_address())], "");
    let member = Server::with(Driver::Epoll)
        .cores(3)
        .conf(&(routes + ACCOUNTS))
        .start();
    let leaf = leaf(Driver::Epoll, &url("nats://a:p@", &hub), "").start();
    let mut responder = client(&member, "b");
    responder.subscribe("svc", 1);
    expect_path(&mut client(&hub, "b"), &mut responder);
    expect_path(&mut client(&member, "b"), &mut client(&hub, "b"));
    let mut publisher = leaf.login(r#"{"verbose":false,"headers":true}"#);
    publisher.subscribe("t", 1);
    expect_path(&mut publisher, &mut client(&hub, "a"));
    for is_only in [true, false] {
        publisher.send(traced("ask", is_only));
        let reports = BTreeMap::from([(); 3].map(|()| outline(&publisher.message().payload)));
        let expected = [("", "in eg"), ("1", "in si eg"), ("1.1", "in eg")];
        assert!(
            reports.iter().map(|it| (&**it.0, &**it.1)).eq(expected),
            "{reports:?}"
        );
        assert_eq!(responder.messages_until_pong().len(), usize::from(!is_only));
    }
}

#[test]
fn stream_is_named_and_stores_no_trace() {
    let store = TempDir::new().unwrap();
    let server = Server::with(Driver::Epoll)
        .cores(3)
        .conf(&format!("jetstream {{ store_dir: {:?} }}", store.path()))
        .start();
    let [mut owner, mut publisher] =
        [(); 2].map(|()| server.login(r#"{"verbose":false,"headers":true}"#));
    owner.subscribe("r", 1);
    publisher.subscribe("t", 1);
    request(
        &mut owner,
        "$JS.API.STREAM.CREATE.S",
        r#"{"name":"S","subjects":["s"]}"#,
    );
    for is_only in [true, false] {
        publisher.send(traced("s", is_only));
        let report: Value = serde_json::from_slice(&publisher.message().payload).unwrap();
        assert_eq!(report["events"][1]["stream"], "S", "{report}");
    }
    assert_eq!(request(&mut owner, "s", "")["seq"], 2);
    let stored = request(&mut owner, "$JS.API.STREAM.MSG.GET.S", r#"{"seq":1}"#);
    let headers =
        data_encoding::BASE64.decode(stored["message"]["hdrs"].as_str().unwrap().as_bytes());
    assert!(
        String::from_utf8(headers.unwrap())
            .unwrap()
            .contains("Nats-Trace-Dest: trace disabled")
    );
}
