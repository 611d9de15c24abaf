//! Leaf connections on the pages of both ends.

use gnatsd_support::{Server, TIMEOUT, both_drivers, reserve_port, wait_until};
use serde_json::json;

use super::{login_as, metrics, wait_state};
use crate::system::assert_has;

/// Returns the block of a hub that accepts leaves on `port`.
pub(crate) fn hub_conf(port: u16) -> String {
    format!("leafnodes {{ listen: '127.0.0.1:{port}' }}\n")
}

/// Returns the block of a leaf that joins its `account` to the hub on `port`. `login` is empty, or
/// ends with `@`.
pub(crate) fn leaf_conf(login: &str, port: u16, account: &str) -> String {
    let remote = format!("url: 'nats://{login}127.0.0.1:{port}', account: '{account}'");
    format!("leafnodes {{ reconnect: '50ms', remotes: [{{ {remote} }}] }}\n")
}

#[track_caller]
pub(crate) fn wait_leaves(server: &Server, count: usize) {
    wait_until(TIMEOUT, &format!("{count} leaf connections"), || {
        server.varz()["leafnodes"] == count
    });
}

#[test]
fn both_ends_show_the_connection_and_count_it_apart_from_clients() {
    both_drivers(|driver| {
        let port = reserve_port();
        let start = |conf: String| Server::with(driver).conf(&conf).monitor().start();
        let users = "users: [{ user: a, password: p }, { user: e, password: hush }]";
        let hub =
            start(hub_conf(port) + &format!("server_name: hub, accounts {{ A {{ {users} }} }}"));
        let edge = start(leaf_conf("e:hush@", port, "$G") + "server_name: edge");
        let mut reader = hub.login(&login_as("a", ""));
        reader.subscribe("orders", 1);
        wait_until(TIMEOUT, "the interest of the hub", || {
            edge.http("/leafz?subs=1").text().contains("\"orders\"")
        });
        let mut writer = edge.raw_client();
        writer.send("PUB orders 5\r\n12345\r\n");
        reader.expect("MSG orders 1 5\r\n12345\r\n");
        let is_of_edge = |line: &str| {
            line.starts_with("gnatsd_leafz_conn_in_bytes{") && line.ends_with("name=\"edge\"} 5")
        };
        assert!(hub.http("/metrics").text().lines().any(is_of_edge));

        check_end(&hub, "edge", "A");
        check_end(&edge, "hub", "$G");
        for account in ["$G", "unknown"] {
            assert_eq!(
                hub.http(&format!("/leafz?acc={account}")).json()["leafs"],
                json!([])
            );
        }
        let url = format!("127.0.0.1:{port}");
        assert_eq!(hub.varz()["leaf"]["port"], port);
        assert_eq!(
            edge.varz()["leaf"],
            json!({"remotes": [{"local_account": "$G", "urls": [url]}]})
        );
        let series = format!("remote_up{{account=\"$G\",remote=\"{url}\"}}");
        assert_eq!(metrics(&edge)[&series], 1.0);

        drop(hub);
        wait_state(&edge, "the row of the remote", |page| {
            page["down_remotes"][0]["urls"] == json!([url])
        });
        assert_eq!(metrics(&edge)[&series], 0.0);
        assert_has(
            &edge.http("/connz?state=closed").json()["connections"][0],
            &json!({"kind": "Leafnode", "name": "hub"}),
        );
    });
}

#[test]
fn refused_attempts_appear_only_as_their_remote() {
    both_drivers(|driver| {
        let port = reserve_port();
        let start = |conf: String| Server::with(driver).conf(&conf).monitor().start();
        let _hub = start(hub_conf(port) + "authorization { user: e, password: p }");
        let edge = start(leaf_conf("e:wrong@", port, "A") + "accounts { A {} }");
        wait_state(&edge, "the error of the hub", |page| {
            page["down_remotes"]
                .to_string()
                .contains("Authorization Violation")
        });
        assert_eq!(
            edge.http("/connz?state=all").json()["connections"],
            json!([])
        );
    });
}

/// Checks a server with one client, after five bytes have gone from the edge to the hub.
fn check_end(server: &Server, other: &str, account: &str) {
    let is_spoke = other == "hub";
    let (bytes, direction) = match is_spoke {
        true => ("out_bytes", "sent"),
        false => ("in_bytes", "received"),
    };
    let leaf = server.http(&format!("/leafz?acc={account}")).json()["leafs"][0].take();
    assert_has(
        &leaf,
        &json!({"name": other, "account": account, "is_spoke": is_spoke, bytes: 5}),
    );
    assert_has(
        &server.varz(),
        &json!({"leafnodes": 1, "connections": 1, "routes": 0}),
    );
    let listed = server.http(&format!("/connz?cid={}", leaf["id"])).json();
    assert_eq!(listed["connections"][0]["kind"], "Leafnode");
    assert_has(
        &server.http("/accstatz").json()["account_statz"][0],
        &json!({"conns": 1, "leafnodes": 1, "total_conns": 2, direction: {"leafs": {"bytes": 5}}}),
    );
    let detail = server.http(&format!("/accountz?acc={account}")).json();
    assert_eq!(detail["account_detail"]["leafnode_connections"], 1);
    for path in ["/statez", &format!("/statez?search={other}")] {
        let page = server.http(path).json();
        assert_has(
            &page["leaves"][0],
            &json!({"name": other, "is_hub": is_spoke}),
        );
        assert_has(&page, &json!({"state": "ok", "members": [], "routes": []}));
    }
    let series = metrics(server);
    assert_eq!(series["leafnodes"], 1.0);
    let label = format!("\"{other}\"");
    assert!(
        !series
            .keys()
            .any(|key| key.contains(&label) && !key.starts_with("leafz_")),
        "a peer has chosen a label outside of the exporter's series"
    );
    for path in ["/varz", "/leafz", "/connz?auth=1", "/statez", "/metrics"] {
        assert!(!server.http(path).text().contains("hush"), "{path}");
    }
}
