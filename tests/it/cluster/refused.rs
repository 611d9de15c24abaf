//! Other servers that get no route, or that lose it.

use gnatsd_support::cluster::{cluster_conf, member};
use gnatsd_support::{Driver, RawClient, Server, both_drivers, wait_until};

use super::EVENT_TIMEOUT;

/// Starts a server and connects a mock peer that has no credentials. `inside` is added to the
/// `cluster` block, and `outside` to the top level of the configuration.
fn with_peer(driver: Driver, inside: &str, outside: &str) -> (Server, RawClient) {
    let conf = format!("{}\n{outside}\n", cluster_conf(&[], inside));
    let server = Server::with(driver).monitor().conf(&conf).start();
    let mut peer = RawClient::connect_without_info(server.route_address());
    peer.send(
        "CONNECT {\"verbose\":false}\r\nINFO {\"server_id\":\"PEER\",\"proto\":2,\"port\":1}\r\n",
    );
    (server, peer)
}

#[test]
fn default_user_of_clients_opens_no_route() {
    both_drivers(|driver| {
        let clients = "authorization { users: [{ user: r, password: s }] }, no_auth_user: r";
        let (server, _peer) = with_peer(driver, "authorization { user: r, password: s }", clients);
        server.wait_log("Authorization Error", EVENT_TIMEOUT);
        assert_eq!(server.http("/routez").json()["num_routes"], 0);
        server.raw_client().ping();
    });
}

#[test]
fn flood_of_subscriptions_ends_only_its_route() {
    both_drivers(|driver| {
        for subject in ["a".to_owned(), "a".repeat(60_000)] {
            let (server, mut peer) = with_peer(driver, "", "max_client_memory: 16mb");
            let mut client = server.raw_client();
            let lines = (0..100).map(|n| format!("RS+ $G {subject}{n} q 4096\r\n"));
            // The server may close the route before it has read everything.
            let _ = peer.try_send(lines.collect::<String>());
            server.wait_log("This one uses the most", EVENT_TIMEOUT);
            server.wait_routes(0);
            client.ping();
            let memory = server.varz()["mem"].as_u64().expect("a number");
            assert!(memory < 200 << 20, "{memory} bytes");
        }
    });
}

#[test]
fn slow_routes_are_counted_apart_from_clients() {
    both_drivers(|driver| {
        let (server, mut peer) = with_peer(driver, "", "max_pending: 1mb");
        peer.send("RS+ $G a\r\n");
        let mut publisher = server.raw_client();
        let message = format!("PUB a 500000\r\n{}\r\n", "x".repeat(500_000));
        wait_until(EVENT_TIMEOUT, "a slow route", || {
            publisher.send(&message);
            server.varz()["slow_consumer_stats"]["routes"] == 1
        });
        assert_eq!(server.varz()["slow_consumer_stats"]["clients"], 0);
    });
}

#[test]
fn server_without_a_name_joins_only_one_cluster() {
    both_drivers(|driver| {
        let named = ["name: A", "name: B"].map(|name| member(driver, &[], name).start());
        let server = member(driver, &[&named[0], &named[1]], "").start();
        server.wait_log("does not match", EVENT_TIMEOUT);
        server.wait_routes(1);
    });
}
