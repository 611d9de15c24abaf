//! Leaves that connect to the WebSocket port.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

use gnatsd_access::websocket::LeafRequest;
use gnatsd_support::certs::Subject;
use gnatsd_support::{Authority, Driver, Server, TIMEOUT, both_drivers};

use super::pair::{
    ACCOUNTS, VIOLATION, expect_joined, expect_path, expect_refused, hub, hub_conf, leaf,
};
use super::tls::{tls, with_files};
use crate::reload::reload;

fn websocket(keys: &str) -> String {
    format!("websocket {{ listen: '127.0.0.1:-1', no_tls: true, {keys} }}\n")
}

fn address(hub: &Server) -> String {
    let port = hub.wait_address("Listening for websocket clients on ", TIMEOUT);
    format!("127.0.0.1:{}", port.expect("a port"))
}

fn url(start: &str, hub: &Server) -> String {
    format!("{start}{}/nats", address(hub))
}

#[test]
fn messages_of_all_sizes_cross_although_max_connections_is_reached() {
    let authority = Authority::new();
    both_drivers(|driver| {
        for (scheme, keys) in [("ws://", String::new()), ("wss://", tls(""))] {
            let start = |builder| with_files(builder, &authority.server(), &authority).start();
            let hub = start(hub(driver, "", &(websocket(&keys) + "max_connections: 1")));
            let upper = hub.raw_client();
            let leaf = start(leaf(driver, &url(scheme, &hub), &keys));
            let mut clients = [upper, leaf.raw_client()];
            for subject in ["down", "up"] {
                let [from, to] = &mut clients;
                to.subscribe(subject, 1);
                expect_path(from, to);
                for size in [0, 101, 130, 65_537, 1_000_000] {
                    let body: String = ('a'..='w').cycle().take(size).collect();
                    from.send(format!("PUB {subject} {size}\r\n{body}\r\n"));
                    assert!(to.message().payload == body.as_bytes(), "{size}");
                }
                clients.reverse();
            }
        }
    });
}

#[test]
fn leaf_needs_its_own_connection_type_also_after_a_reload() {
    both_drivers(|driver| {
        let rest = |types| {
            let users =
                format!("{{user: a, pass: p}}, {{user: edge, pass: p, clients: [{types}]}}");
            websocket("") + &format!("no_auth_user: edge, authorization {{ users: [{users}] }}")
        };
        let hub = hub(driver, "", &rest("LEAFNODE_WS")).start();
        let leaves = ["ws://", "ws://edge:p@"]
            .map(|start| expect_joined(leaf(driver, &url(start, &hub), ""), &hub, "a"));
        reload(&hub, &hub_conf("", &rest("LEAFNODE, WEBSOCKET")));
        for leaf in leaves {
            leaf.wait_log(VIOLATION, TIMEOUT);
        }
    });
}

#[test]
fn path_for_leaves_avoids_neither_a_login_nor_certificates() {
    let authority = Authority::new();
    both_drivers(|driver| {
        let by_token = hub(driver, "", &websocket("authorization { token: t }")).start();
        expect_refused(leaf(driver, &url("ws://", &by_token), ""), VIOLATION);
        expect_joined(leaf(driver, &url("ws://t@", &by_token), ""), &by_token, "");
        for keys in [
            "verify: true",
            &format!("pinned_certs: ['{}']", "a".repeat(64)),
        ] {
            let verifying = hub(driver, &tls(keys), &websocket(""));
            let verifying = with_files(verifying, &authority.server(), &authority).start();
            expect_refused(leaf(driver, &url("ws://", &verifying), ""), "404 Not Found");
        }
    });
}

#[test]
fn leaf_without_credentials_gets_no_further_than_a_client_of_the_port() {
    let authority = Authority::new();
    let files = |builder| with_files(builder, &authority.server(), &authority);
    let start = |keys: &str| {
        let rest = websocket(keys) + ACCOUNTS + ", no_auth_user: a";
        files(hub(Driver::Epoll, "", &rest)).start()
    };
    let guests = start("no_auth_user: b");
    expect_joined(
        leaf(Driver::Epoll, &url("ws://", &guests), ""),
        &guests,
        "b",
    );
    let mapping = start(&tls("verify_and_map: true"));
    let stranger = authority.client(Subject {
        common_name: "x",
        ..Subject::default()
    });
    let leaf = leaf(Driver::Epoll, &url("wss://", &mapping), &tls(""));
    expect_refused(with_files(leaf, &stranger, &authority), VIOLATION);
}

#[test]
fn reload_that_removes_the_port_closes_its_leaves() {
    let hub = hub(Driver::Epoll, "", &websocket("")).start();
    let leaf = expect_joined(leaf(Driver::Epoll, &url("ws://", &hub), ""), &hub, "");
    reload(&hub, &hub_conf("", ""));
    leaf.wait_log("Leafnode connection closed", TIMEOUT);
}

#[test]
fn leaf_is_offered_neither_compression_nor_the_tls_of_the_other_port() {
    let authority = Authority::new();
    let hub = hub(Driver::Epoll, &tls(""), &websocket("compression: true"));
    let hub = with_files(hub, &authority.server(), &authority).start();
    let mut socket = TcpStream::connect(address(&hub)).unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    let request = LeafRequest::new("hub", "");
    let offer = b"\r\nSec-WebSocket-Extensions: permessage-deflate\r\n\r\n";
    socket
        .write_all(&[request.bytes().trim_ascii_end(), offer].concat())
        .unwrap();
    let mut answer = Vec::new();
    let mut reader = BufReader::new(socket);
    while !answer.trim_ascii_end().ends_with(b"}") {
        assert_ne!(reader.read_until(b'\n', &mut answer).unwrap(), 0);
    }
    assert_eq!(request.check(&answer), Ok(()));
    assert!(!String::from_utf8_lossy(&answer).contains("\"tls_required\":true"));
}
