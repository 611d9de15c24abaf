//! The system account, limits and JWTs in several clusters.

use gnatsd_support::cluster::cluster_conf;

use super::*;
use crate::jetstream::request;
use crate::operator::{A, full, push};
use crate::reload::reload;

const ACCOUNTS: &str = "system_account: SYS
accounts {
    SYS { users: [{user: sys, pass: p}] }
    A { users: [{user: a, pass: p}], limits { max_connections: 2 } }
}\n";

/// Returns whether `server` has a free seat in the account `A`.
fn admits(server: &Server) -> bool {
    let mut client = server.bare_client();
    client.send("CONNECT {\"verbose\":false,\"user\":\"a\",\"pass\":\"p\"}\r\nPING\r\n");
    client.line().starts_with("PONG")
}

#[test]
fn server_of_another_cluster_answers_about_its_gateways() {
    let [east, west] = two_clusters(Driver::Epoll, 1, ACCOUNTS);
    let mut admin = client(&east, "sys");
    admin.subscribe("r", 1);
    expect_path(&mut admin, &mut client(&west, "sys"));
    expect_path(&mut client(&east, "a"), &mut client(&west, "a"));
    let id = west.varz()["server_id"].as_str().unwrap().to_owned();
    let mut ask = |name, body| request(&mut admin, &format!("$SYS.REQ.SERVER.{id}.{name}"), body);
    let statistics = ask("STATSZ", "");
    assert_eq!(statistics["server"]["cluster"], "WEST");
    let gateway = &statistics["statsz"]["gateways"][0];
    assert_has(gateway, &json!({"name": "EAST", "inbound_connections": 1}));
    assert!(gateway["received"]["msgs"].as_u64() > Some(0), "{gateway}");
    let page = ask(
        "GATEWAYZ",
        r#"{"name":"EAST","account_name":"SYS","subscriptions":true}"#,
    );
    let account = &page["data"]["outbound_gateways"]["EAST"]["accounts"][0];
    assert!(
        account["subscriptions_list"]
            .as_array()
            .unwrap()
            .contains(&json!("r")),
        "{page}"
    );
    assert_eq!(
        ask("GATEWAYZ", r#"{"name":"NORTH"}"#)["data"]["outbound_gateways"],
        json!({})
    );
}

#[test]
fn limit_of_connections_covers_the_connected_clusters() {
    let [east, west] = ["EAST", "WEST"].map(Region::new);
    let mut other = start(west, &[], "", ACCOUNTS);
    let _seated = [(); 2].map(|()| client(&other, "a"));
    let server = start(east, &[west], "", ACCOUNTS);
    wait_until(TIMEOUT, "a refusal", || !admits(&server));
    other.kill();
    wait_until(TIMEOUT, "a free seat", || admits(&server));
}

#[test]
fn new_cluster_gets_the_jwts_and_later_pushes() {
    let [east, west] = ["EAST", "WEST"].map(Region::new);
    let resolver = full("@DIR@/jwt".as_ref(), "interval: '200ms'");
    let server = start(east, &[], "", &resolver);
    push(&server, &A.jwt(json!({})));
    let other = start(west, &[east], "", &resolver);
    let file = other.directory().join(format!("jwt/{}.jwt", A.id()));
    wait_until(TIMEOUT, "the JWT", || file.exists());
    expect_path(&mut A.client(&server), &mut A.client(&other));
    push(&server, &A.revoking(5));
    wait_until(TIMEOUT, "a refusal", || {
        A.knock(&other).line().starts_with("-ERR")
    });
}

#[test]
fn cluster_of_two_gets_the_jwts_that_it_has_missed() {
    let [east, west] = ["EAST", "WEST"].map(Region::new);
    let resolver = full("@DIR@/jwt".as_ref(), "interval: '200ms'");
    let first = start(west, &[], "", &(cluster_conf(&[], "") + &resolver));
    let route = [format!("nats://{}", first.route_address())];
    let rest = cluster_conf(&route, "") + &resolver;
    let _second = start(Region::new("WEST"), &[], "", &rest);
    first.wait_routes(1);
    let server = start(east, &[], "", &resolver);
    push(&server, &A.jwt(json!({})));
    reload(&server, &(east.conf(&[west], "") + &resolver));
    let file = first.directory().join(format!("jwt/{}.jwt", A.id()));
    wait_until(TIMEOUT, "the JWT", || file.exists());
}

#[test]
fn login_looks_up_its_account_in_another_cluster() {
    let [east, west] = ["EAST", "WEST"].map(Region::new);
    let resolver = full("@DIR@/jwt".as_ref(), "timeout: '20s'");
    let server = start(east, &[], "", &resolver);
    push(&server, &A.jwt(json!({})));
    let cache = start(
        west,
        &[east],
        "",
        &resolver.replace("type: full", "type: cache"),
    );
    server.wait_gateways(&["WEST"]);
    cache.wait_gateways(&["EAST"]);
    A.knock(&cache).expect("PONG\r\n");
}
