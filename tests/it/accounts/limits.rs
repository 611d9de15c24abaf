//! The limits of an account, on all shards and across reloads.

use gnatsd_support::{RawClient, Server, TIMEOUT, both_drivers, on_shards, wait_until};

use super::{accounts, assert_refused, credentials, login, publish};
use crate::reload::reload;

const FULL: &str = "maximum account active connections exceeded";

fn limited(limits: &str) -> String {
    accounts(&[("A", &format!("limits {{ {limits} }}")), ("B", "")])
}

/// Returns whether the server answers a PING, instead of having closed the connection.
fn is_served(client: &mut RawClient) -> bool {
    client.try_send("PING\r\n").is_ok() && client.try_line().is_some_and(|l| l.starts_with("PONG"))
}

#[test]
fn connections_are_counted_across_shards_and_reloads() {
    on_shards(&[1, 4], |driver, cores| {
        let server = Server::with(driver)
            .cores(cores)
            .conf(&limited("max_conn: 3"))
            .start();
        let mut clients: Vec<_> = (0..3).map(|_| login(&server, "a", &[])).collect();
        let mut other = login(&server, "b", &[]);
        assert_refused(&server, &credentials("a"), FULL);

        reload(&server, &limited("max_conn: 4"));
        clients.push(login(&server, "a", &[]));
        assert_refused(&server, &credentials("a"), FULL);

        reload(&server, &limited("max_conn: 2"));
        clients.retain_mut(is_served);
        assert_eq!(clients.len(), 2);
        other.ping();

        clients.pop();
        wait_until(TIMEOUT, "a free seat", || {
            let mut client = server.bare_client();
            client.send(format!("CONNECT {}\r\n", credentials("a")));
            is_served(&mut client)
        });
    });
}

#[test]
fn each_connection_has_its_own_subscriptions() {
    both_drivers(|driver| {
        let server = Server::with(driver).conf(&limited("max_subs: 2")).start();
        for _ in 0..2 {
            let mut client = login(&server, "a", &["x", "y"]);
            client.send("SUB z 3\r\n");
            client.expect("-ERR 'Maximum Subscriptions Exceeded'\r\n");
            assert_eq!(publish(&mut client, &["x", "y", "z"]), ["x", "y"]);
        }
        login(&server, "b", &["x", "y", "z"]);
    });
}

#[test]
fn the_smaller_payload_limit_applies() {
    both_drivers(|driver| {
        let conf = |limit| limited(&format!("max_payload: {limit}")) + "max_payload: 50";
        let server = Server::with(driver).conf(&conf(1000)).start();
        let message = |bytes: usize| format!("PUB x {bytes}\r\n{}\r\n", "-".repeat(bytes));
        let violation = "-ERR 'Maximum Payload Violation'\r\n";
        let [mut first, mut second, mut other] = ["a", "a", "b"].map(|n| login(&server, n, &[]));
        first.send(message(51));
        first.expect_last(violation);

        reload(&server, &conf(10));
        second.send(message(10));
        second.ping();
        second.send(message(11));
        second.expect_last(violation);
        other.send(message(50));
        other.ping();
    });
}
