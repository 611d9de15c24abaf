//! What the monitoring pages and clients are told about a cluster.

use std::time::Duration;

use serde_json::{Value, json};

use super::EVENT_TIMEOUT;
use crate::support::cluster::member;
use crate::support::{Server, both_drivers, wait_until};

/// Waits until `connect_urls` in `/varz` equals `urls`.
#[track_caller]
fn wait_connect_urls(server: &Server, urls: &Value) {
    wait_until(EVENT_TIMEOUT, &format!("connect_urls {urls}"), || {
        server.varz()["connect_urls"] == *urls
    });
}

both_drivers! {
    fn varz_shows_the_cluster(driver) {
        let a = member(driver, &[], "name: c1, authorization { user: u, password: p, timeout: 2 }").start();
        let before = a.varz();
        let route_port = a.route_address().port();
        let cluster = json!({
            "addr": "127.0.0.1", "cluster_port": route_port, "auth_timeout": 2, "name": "c1"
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
        assert_eq!(page["cluster"]["urls"], json!([a.route_address().to_string()]));
        assert_eq!((&page["routes"], &page["remotes"]), (&json!(1), &json!(1)));
        assert!(!page.to_string().contains("u:p"), "the page shows a password");

        // Messages of other servers are not those of clients.
        let mut subscriber = b.raw_client();
        subscriber.subscribe("foo", 1);
        subscriber.ping();
        a.wait_interest(&["foo"]);
        a.raw_client().send("PUB foo 2\r\nhi\r\n");
        subscriber.expect("MSG foo 1 2\r\nhi\r\n");
        let page = b.varz();
        assert_eq!((&page["in_msgs"], &page["in_client_msgs"]), (&json!(1), &json!(0)));
        assert_eq!(page["out_client_msgs"], 1);

        drop(b);
        wait_connect_urls(&a, &json!([own]));
    }

    fn no_advertise_hides_other_servers_from_clients(driver) {
        let a = member(driver, &[], "no_advertise: true").start();
        let b = member(driver, &[&a], "").start();
        let mut client = a.login("{\"verbose\":false,\"protocol\":1}");
        a.wait_routes(1);
        client.expect_silence(Duration::from_millis(100));
        assert_eq!(a.varz()["connect_urls"], Value::Null);
        // The other server does not learn the address of this one.
        wait_connect_urls(&b, &Value::Null);
    }
}
