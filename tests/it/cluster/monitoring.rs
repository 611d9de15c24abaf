//! What the monitoring pages and clients are told about a cluster.

use std::time::Duration;

use gnatsd_support::cluster::{member, member_with_routes};
use gnatsd_support::{Server, both_drivers, reserve_port, wait_until};
use serde_json::{Value, json};

use super::EVENT_TIMEOUT;

/// Waits until `connect_urls` in `/varz` equals `urls`.
#[track_caller]
fn wait_connect_urls(server: &Server, urls: &Value) {
    wait_until(EVENT_TIMEOUT, &format!("connect_urls {urls}"), || {
        server.varz()["connect_urls"] == *urls
    });
}

#[test]
fn varz_shows_the_cluster() {
    both_drivers(|driver| {
        let a = member(
            driver,
            &[],
            "name: c1, authorization { user: u, password: p, timeout: 2 }",
        )
        .start();
        let before = a.varz();
        let route_port = a.route_address().port();
        let cluster = json!({
            "addr": "127.0.0.1", "cluster_port": route_port, "auth_timeout": 2, "name": "c1", "pool_size": 3
        });
        assert_eq!(before["cluster"], cluster);
        assert_eq!(before["connect_urls"], Value::Null);

        let url = format!("nats-route://u:p@127.0.0.1:{route_port}");
        let b = member(driver, &[], &format!("name: c1, routes: [\"{url}\"]")).start();
        let [own, other] = [&a, &b].map(|server| server.address().to_string());
        wait_connect_urls(&a, &json!([own, other]));
        wait_connect_urls(&b, &json!([other, own]));
        // The shards learn the addresses later than the page.
        wait_until(EVENT_TIMEOUT, "the addresses in INFO", || {
            a.bare_client().info()["connect_urls"] == json!([own, other])
        });
        let page = b.varz();
        assert_eq!(
            page["cluster"]["urls"],
            json!([a.route_address().to_string()])
        );
        assert_eq!((&page["routes"], &page["remotes"]), (&json!(1), &json!(1)));
        assert!(
            !page.to_string().contains("u:p"),
            "the page shows a password"
        );

        // Messages of other servers are not those of clients.
        let mut subscriber = b.raw_client();
        subscriber.subscribe("foo", 1);
        subscriber.ping();
        a.wait_interest(&["foo"]);
        a.raw_client().send("PUB foo 2\r\nhi\r\n");
        subscriber.expect("MSG foo 1 2\r\nhi\r\n");
        let page = b.varz();
        assert_eq!(
            (&page["in_msgs"], &page["in_client_msgs"]),
            (&json!(1), &json!(0))
        );
        assert_eq!(page["out_client_msgs"], 1);

        drop(b);
        wait_connect_urls(&a, &json!([own]));
    });
}

#[test]
fn routez_and_the_log_show_members_and_missing_servers() {
    both_drivers(|driver| {
        let a = member(driver, &[], "name: shop").start();
        let missing = format!("127.0.0.1:{}", reserve_port());
        let by_name = format!("localhost:{}", a.route_address().port());
        let urls = [&missing, &by_name].map(|address| format!("nats://u:secret@{address}"));
        let b = member_with_routes(driver, &urls, "").start();
        let mut worker = a.raw_client();
        worker.send("SUB orders.* packers 1\r\n");
        b.wait_interest(&["orders.*"]);
        let mut page = Value::Null;
        wait_until(
            EVENT_TIMEOUT,
            "the round-trip time and the adopted name",
            || {
                page = b.http("/routez?subs=detail").json();
                page["routes"][0]["rtt"].is_string() && b.varz()["cluster"]["name"] == "shop"
            },
        );
        let (route, down) = (&page["routes"][0], &page["down_routes"]);
        let sub = &route["subscriptions_list_detail"][0];
        assert_eq!(
            (&sub["subject"], &sub["qgroup"]),
            (&json!("orders.*"), &json!("packers"))
        );
        let error = format!("dial tcp {missing}: connect: connection refused");
        assert_eq!(
            (&down[0]["url"], &down[0]["last_error"]),
            (&json!(missing), &json!(error))
        );
        assert!(
            down[1].is_null() && !page.to_string().contains("secret"),
            "{page}"
        );
        drop(a);
        b.wait_log(
            &format!("rid:{} - Router connection closed: ", route["rid"]),
            EVENT_TIMEOUT,
        );
    });
}

#[test]
fn no_advertise_hides_other_servers_from_clients() {
    both_drivers(|driver| {
        let a = member(driver, &[], "no_advertise: true").start();
        let b = member(driver, &[&a], "").start();
        let mut client = a.login("{\"verbose\":false,\"protocol\":1}");
        a.wait_routes(1);
        client.expect_silence(Duration::from_millis(100));
        assert_eq!(a.varz()["connect_urls"], Value::Null);
        // The other server does not learn the address of this one.
        wait_connect_urls(&b, &Value::Null);
    });
}
