//! Fields and parameters of the JSON pages that depend on options, TLS and real clients.

use gnatsd_support::certs::tls_builder;
use gnatsd_support::{Authority, Server, TIMEOUT, TlsClient, both_drivers, wait_until};
use rustls::version::{TLS12, TLS13};
use serde_json::{Value, json};

use super::login_as;
use crate::reload::reload;

/// Returns one field of each connection in `/connz`.
fn column(server: &Server, query: &str, field: &str) -> Value {
    let page = server.connz(query);
    let rows = page["connections"].as_array().unwrap().iter();
    rows.map(|row| row[field].clone()).collect()
}

#[test]
fn connz_names_the_tls_parameters_of_open_and_closed_clients() {
    both_drivers(|driver| {
        let authority = Authority::new();
        let server = tls_builder(driver, &authority, "", "allow_non_tls: true")
            .monitor()
            .start();
        let connect =
            |version| server.tls_client(&TlsClient::new(&authority).version(version).config());
        let clients = [connect(&TLS12), connect(&TLS13), server.raw_client()];
        let suites = [0, 1].map(|at| clients[at].tls_parameters().1.replace("TLS13_", "TLS_"));
        let check = |query| {
            assert_eq!(
                column(&server, query, "tls_version"),
                json!(["1.2", "1.3", null])
            );
            assert_eq!(
                column(&server, query, "tls_cipher_suite"),
                json!([suites[0], suites[1], null])
            );
            assert_eq!(
                column(&server, query, "tls_first"),
                json!([null, null, null])
            );
            assert_eq!(
                column(&server, query, "type"),
                json!(["nats", "nats", "nats"])
            );
        };
        check("");
        drop(clients);
        wait_until(TIMEOUT, "the clients have left", || {
            server.varz()["connections"] == 0
        });
        check("state=closed");
    });
}

#[test]
fn connz_filters_by_user_and_sorts_by_round_trip_time() {
    both_drivers(|driver| {
        let conf = "authorization { users: [{user: a, password: p}, {user: b, password: p}] }";
        let server = Server::with(driver).conf(conf).monitor().start();
        let mut clients = ["a", "b", "a"]
            .map(|user| server.login(&login_as(user, "").replace('}', r#","lang":"go"}"#)));
        let cids = clients.each_ref().map(|client| client.cid());
        clients[2].send("SUB a.* q 7\r\nUNSUB 7 5\r\nPUB a.b 0\r\n\r\n");
        clients[2].messages_until_pong();
        // This request sends a PING to each client. The second one answers last, the first never.
        assert_eq!(server.connz("")["total"], 3);
        for at in [2, 1] {
            clients[at].expect("PING\r\n");
            clients[at].send("PONG\r\n");
            clients[at].ping();
        }
        let sorted = column(&server, "sort=rtt", "cid");
        assert_eq!(sorted[2], cids[0], "{sorted}");
        assert_eq!(column(&server, "user=a", "cid"), json!([cids[0], cids[2]]));
        let page = server.connz("user=a&offset=1&subs=detail");
        let detail = json!([{"subject": "a.*", "qgroup": "q", "sid": "7", "msgs": 1, "max": 5, "cid": cids[2]}]);
        assert_eq!(
            (
                &page["total"],
                &page["connections"][0]["subscriptions_list_detail"]
            ),
            (&json!(2), &detail)
        );
    });
}

#[test]
fn max_closed_clients_keeps_the_newest_of_all_shards() {
    both_drivers(|driver| {
        let server = Server::with(driver)
            .conf("max_closed_clients: 5")
            .cores(4)
            .monitor()
            .start();
        let mut clients: Vec<_> = (0..24).map(|_| server.raw_client()).collect();
        let mut cids = Vec::new();
        // Clients were spread in turn, so the last six were on one shard.
        clients.sort_by_key(|client| client.cid() % 4);
        while let Some(client) = clients.pop() {
            cids.push(client.cid());
            drop(client);
            wait_until(TIMEOUT, "the client has left", || {
                server.varz()["connections"] == clients.len()
            });
        }
        cids.reverse();
        assert_eq!(
            column(&server, "state=closed&sort=stop", "cid"),
            json!(cids[..5])
        );
        assert_eq!(server.connz("state=closed")["total"], 5);
        reload(&server, "max_closed_clients: 2");
        assert_eq!(
            column(&server, "state=all&sort=last&limit=9", "cid")
                .as_array()
                .unwrap()
                .len(),
            2
        );
        assert_eq!(server.varz()["closed_connections"]["Client"], 24);
    });
}

#[test]
fn varz_has_tags_metadata_and_the_digest_of_nats_server() {
    both_drivers(|driver| {
        let conf =
            "server_tags: [A, \"<b>\"]\nserver_metadata { rack: \"7\" }\nwrite_deadline: \"3s\"\n";
        let server = Server::with(driver).conf(conf).monitor().start();
        let varz = server.varz();
        assert_eq!(
            (&varz["tags"], &varz["metadata"]),
            (&json!(["a", "<b>"]), &json!({"rack": "7"}))
        );
        // Source: `nats-server -t` of version 2.15.3.
        let digest = "sha256:cebb8347c6ab7c5ec312595d4124357da1b729f5a91dbe651d9e7d6ebef61a54";
        assert_eq!(varz["config_digest"], digest);
        reload(&server, &format!("# A comment\n{conf}"));
        assert_eq!(server.varz()["config_digest"], varz["config_digest"]);
        reload(&server, "server_tags: c");
        let after = server.varz();
        assert_ne!(after["config_digest"], varz["config_digest"]);
        assert_eq!(
            (&after["tags"], &after["metadata"]),
            (&json!(["c"]), &Value::Null)
        );
    });
}
