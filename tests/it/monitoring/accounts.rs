//! Accounts on the start page, in `/subjectz` and in the series of the exporter.

use gnatsd_support::cluster::cluster_conf;
use gnatsd_support::{Server, both_drivers};
use serde_json::{Value, json};

use super::{login_as, metrics, wait_state};

const ACCOUNTS: &str = "sample_subjects: true
    accounts {
        A { users: [{ user: a, password: p }] }
        B { users: [{ user: b, password: p }] }
        IDLE {}
    }";

#[test]
fn same_subject_is_listed_for_each_account_also_behind_a_route() {
    both_drivers(|driver| {
        let start = |urls: &[String]| {
            let conf = cluster_conf(urls, "") + ACCOUNTS;
            Server::with(driver).conf(&conf).monitor().start()
        };
        let near = start(&[]);
        let far = start(&[format!("nats://{}", near.route_address())]);
        let mut readers = ["a", "b"].map(|user| far.login(&login_as(user, "")));
        readers.iter_mut().for_each(|c| c.subscribe("orders", 1));
        near.wait_interest(&["orders", "orders"]);
        for ((user, count), reader) in [("a", 30), ("b", 5)].into_iter().zip(&mut readers) {
            let mut writer = near.login(&login_as(user, ""));
            writer.send("PUB orders 0\r\n\r\n".repeat(count));
            reader.expect("MSG orders 1 0\r\n\r\n".repeat(count));
        }
        for server in [&near, &far] {
            let page = server.http("/subjectz?sort=msgs").json();
            let rows = page["subjects"].as_array().unwrap().iter();
            let rows: Value = rows
                .map(|row| json!([row["account"], row["subject"], row["msgs"]]))
                .collect();
            assert_eq!(rows, json!([["A", "orders", 30], ["B", "orders", 5]]));
        }
    });
}

#[test]
fn account_has_a_row_and_series_and_finds_its_clients() {
    both_drivers(|driver| {
        let server = Server::with(driver).conf(ACCOUNTS).monitor().start();
        let mut client = server.login(&login_as("a", ""));
        client.send("SUB orders 1\r\nPUB orders 5\r\n12345\r\n");
        client.expect("MSG orders 1 5\r\n12345\r\n");
        wait_state(&server, "the row of the account", |page| {
            let mut rows = page["accounts"].as_array().unwrap().iter();
            rows.any(|row| row["name"] == "A" && row["connections"] == 1 && row["in_bytes"] == 5)
        });
        let series = metrics(&server);
        for (account, name, value) in [
            ("A", "current_connections", 1.0),
            ("A", "subscriptions", 1.0),
            ("A", "received_messages", 1.0),
            ("A", "sent_bytes", 5.0),
            ("IDLE", "current_connections", 0.0),
        ] {
            let labels = ["account", "account_id", "account_name"];
            let labels = labels
                .map(|label| format!("{label}=\"{account}\""))
                .join(",");
            assert_eq!(
                series[&format!("accstatz_{name}{{{labels}}}")],
                value,
                "{name}"
            );
        }
        let id = format!("%23{}", client.cid());
        for (text, count) in [("A/a", 1), (&id, 1), ("127.0.0.1:", 1), ("B/a", 0)] {
            let page = server.http(&format!("/statez?search={text}")).json();
            assert_eq!(
                page["connections"].as_array().unwrap().len(),
                count,
                "{text}"
            );
        }
    });
}
