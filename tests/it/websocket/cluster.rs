//! WebSocket clients in a cluster, and the addresses that they learn.

use gnatsd_support::cluster::cluster_conf;
use gnatsd_support::{Server, TIMEOUT, both_drivers, wait_until};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::client::{WebClient, publish};
use super::{address, builder, conf};
use crate::reload::reload;

/// Returns a `cluster` block with a route to `seed`.
fn joining(seed: &Server, more: &str) -> String {
    cluster_conf(&[format!("nats://{}", seed.route_address())], more)
}

fn wait_urls(client: &mut WebClient, urls: &Value) {
    client.wait_info(|info| info["connect_urls"] == *urls);
    assert!(client.info["ws_connect_urls"].is_null());
}

#[test]
fn clients_learn_only_the_addresses_of_their_transport() {
    both_drivers(|driver| {
        let a = builder(driver, "", &cluster_conf(&[], "")).start();
        let (own, mut client) = (
            address(&a).to_string(),
            WebClient::open(&a, "").subscribed("", "a"),
        );
        let b = builder(driver, "advertise: \"b.test:443\"", &joining(&a, "")).start();
        wait_urls(&mut client, &json!([own, "b.test:443"]));
        assert_eq!(
            a.bare_client().info()["connect_urls"],
            json!([a.address().to_string(), b.address().to_string()])
        );
        b.wait_interest(&["a"]);
        let mut publisher = WebClient::open(&b, "");
        assert_eq!(
            (&publisher.info["host"], &publisher.info["port"]),
            (&json!("b.test"), &json!(443))
        );
        assert_eq!(publisher.connect(""), "PONG");
        publisher.send(publish("a", b"x"));
        assert_eq!(client.message().payload, b"x");

        reload(&b, &conf("advertise: \"c.test:443\"", &joining(&a, "")));
        wait_urls(&mut client, &json!([own, "c.test:443"]));
        publisher.wait_info(|info| info["connect_urls"] == json!(["c.test:443", own]));
        b.signal(Signal::USR2);
        publisher.wait_info(|info| info["ldm"] == true);
        assert!(
            !publisher.info["connect_urls"]
                .to_string()
                .contains("c.test")
        );
        wait_urls(&mut client, &json!([own]));
    });
}

#[test]
fn no_advertise_hides_the_websocket_port_too() {
    both_drivers(|driver| {
        let a = builder(driver, "", &cluster_conf(&[], "")).start();
        let b = builder(driver, "", &joining(&a, "no_advertise: true")).start();
        let c = builder(driver, "", &joining(&a, "")).start();
        a.wait_routes(2);
        b.wait_routes(2);
        let expected = json!([address(&a).to_string(), address(&c).to_string()]);
        wait_until(TIMEOUT, "the addresses", || {
            WebClient::open(&a, "").info["connect_urls"] == expected
        });
        assert!(WebClient::open(&b, "").info["connect_urls"].is_null());
    });
}
