//! What the monitoring pages show about accounts.

use gnatsd_support::{Server, TIMEOUT, both_drivers, on_shards, wait_until};
use serde_json::json;

use super::{ACCOUNTS, User, assert_has, column, with_accounts};

#[test]
fn totals_of_an_account_outlast_its_connections() {
    on_shards(&[1, 4], |driver, cores| {
        let server = with_accounts(driver, "").cores(cores).monitor().start();
        let (mut a, _b) = (
            User::listen(&server, "a", "x"),
            User::listen(&server, "b", "x"),
        );
        let mut publisher = User::log_in(&server, "a");
        publisher
            .client
            .send("PUB x 5\r\nhello\r\nPUB y 1\r\n!\r\n");
        a.client.message();
        publisher.client.ping();
        let statistics = || server.http("/accstatz").json()["account_statz"].take();
        assert_eq!(column(&statistics(), "conns"), json!([2, 1]));
        drop(publisher);
        wait_until(TIMEOUT, "the end of the publisher", || {
            statistics()[0]["conns"] == 1
        });
        assert_has(
            &statistics()[0],
            &json!({
                "acc": "A", "num_subscriptions": 1,
                "received": {"msgs": 2, "bytes": 6}, "sent": {"msgs": 1, "bytes": 5},
            }),
        );
        assert_has(
            &statistics()[1],
            &json!({"acc": "B", "received": {"msgs": 0}, "sent": {"msgs": 0}}),
        );
        let metrics = server.http("/metrics").text();
        for (name, value) in [
            ("in_msgs_total", 2),
            ("connections", 1),
            ("subscriptions", 1),
        ] {
            let (start, end) = (
                format!("gnatsd_account_{name}{{"),
                format!("\"A\"}} {value}"),
            );
            assert!(
                metrics
                    .lines()
                    .any(|line| line.starts_with(&start) && line.ends_with(&end)),
                "{name}"
            );
        }
    });
}

#[test]
fn lists_can_be_limited_to_an_account() {
    on_shards(&[1, 4], |driver, cores| {
        let server = with_accounts(driver, "").cores(cores).monitor().start();
        let (a, _b) = (
            User::listen(&server, "a", "x.*"),
            User::listen(&server, "b", "x.*"),
        );
        let (_idle, _stranger) = (User::log_in(&server, "a"), server.bare_client());
        let listed = |query, name| column(&server.connz(query)["connections"], name);
        assert_eq!(listed("auth=1", "account"), json!(["A", "B", "A", null]));
        assert_eq!(listed("acc=B&auth=1", "authorized_user"), json!(["b"]));
        assert_eq!(
            listed("acc=$G", "cid"),
            json!([]),
            "a client without a login has no account"
        );
        assert_eq!(
            listed("acc=A&filter_subject=*.y", "cid"),
            json!([a.client.cid()])
        );
        assert_has(
            &server.connz("acc=Z"),
            &json!({"server_id": "", "connections": null}),
        );
        let page = server.subsz("acc=B&subs=1");
        assert_eq!(column(&page["subscriptions_list"], "account"), json!(["B"]));
        assert_has(&page, &json!({"num_subscriptions": 1, "num_inserts": 1}));
        assert_eq!(server.subsz("acc=Z")["num_subscriptions"], 0);
        let found = server.http("/statez?search=b").json();
        assert_eq!(column(&found["connections"], "account"), json!(["B"]));
    });
}

#[test]
fn details_show_exports_imports_and_shadows() {
    both_drivers(|driver| {
        let conf = ACCOUNTS
            .replace(
                "A {",
                "A { exports: [{ stream: \"ev.>\", accounts: [B] }], mappings { x: y },",
            )
            .replace(
                "B {",
                "B { imports: [{ stream: { account: A, subject: \"ev.>\" }, prefix: in }],",
            );
        let server = Server::with(driver).conf(&conf).monitor().start();
        let _b = User::listen(&server, "b", "in.ev.1");
        assert_has(
            &server.http("/accountz").json(),
            &json!({"system_account": "SYS"}),
        );
        assert_eq!(server.varz()["system_account"], "SYS");
        let detail =
            |name| server.http(&format!("/accountz?acc={name}")).json()["account_detail"].take();
        assert_has(
            &detail("A"),
            &json!({
                "client_connections": 0, "subscriptions": 1,
                "exports": [{"subject": "ev.>", "type": "stream", "approved_accounts": ["B"]}],
                "mappings": {"x": [{"subject": "y", "weight": 100}]},
            }),
        );
        assert_has(
            &detail("B")["imports"][0],
            &json!({"account": "A", "local_subject": "in.ev.>"}),
        );
        assert_eq!(detail("SYS")["is_system"], true);
        let shadows = server.subsz("acc=A&subs=1")["subscriptions_list"].take();
        assert_has(&shadows[0], &json!({"account": "B", "subject": "ev.1"}));
        let own = server.connz("acc=B&subs=detail")["connections"][0].take();
        assert_eq!(
            column(&own["subscriptions_list_detail"], "subject"),
            json!(["in.ev.1"])
        );
    });
}
