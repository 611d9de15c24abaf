//! Leaves that connect to the WebSocket port.

use super::pair::{VIOLATION, expect_joined, expect_path, expect_refused, hub, hub_conf, leaf};
use super::tls::{tls, with_files};
use crate::reload::reload;
use crate::support::{Authority, Server, TIMEOUT, both_drivers};

fn websocket(keys: &str) -> String {
    format!("websocket {{ listen: '127.0.0.1:-1', no_tls: true, {keys} }}\n")
}

fn url(start: &str, hub: &Server) -> String {
    let port = hub.wait_address("Listening for websocket clients on ", TIMEOUT);
    format!("{start}127.0.0.1:{}/nats", port.expect("a port"))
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
        let verifying = hub(driver, &tls("verify: true"), &websocket(""));
        let verifying = with_files(verifying, &authority.server(), &authority).start();
        expect_refused(leaf(driver, &url("ws://", &verifying), ""), "404 Not Found");
    });
}
