//! What the monitoring pages show about the WebSocket port and its clients.

use gnatsd_support::both_drivers;
use serde_json::json;

use super::client::WebClient;
use super::{address, builder};
use crate::monitoring::metrics;

#[test]
fn pages_show_the_port_and_the_type_of_each_client() {
    both_drivers(|driver| {
        let keys = "advertise: \"web.test:443\", compression: true, handshake_timeout: \"5s\"\n\
            allowed_origins: [\"https://a.test:8443\"], authorization { token: s3cret, timeout: 7 }";
        let server = builder(driver, keys, "").start();
        let _web = WebClient::open(&server, "").subscribed("\"auth_token\":\"s3cret\"", "a");
        let _tcp = server.raw_client();
        let varz = server.varz();
        let want = json!({
            "host": "127.0.0.1", "port": address(&server).port(), "advertise": "web.test:443",
            "no_tls": true, "compression": true, "allowed_origins": ["https://a.test:8443"],
            "handshake_timeout": 5_000_000_000_u64, "auth_timeout": 7,
        });
        assert_eq!(varz["websocket"], want);
        assert!(!varz.to_string().contains("s3cret"));
        for page in [server.connz(""), server.http("/statez?search=127.0").json()] {
            let mut types = [0, 1].map(|at| page["connections"][at]["type"].to_string());
            types.sort();
            assert_eq!(types, ["\"nats\"", "\"websocket\""]);
        }
        let metrics = server.http("/metrics").text();
        let mut lines = metrics
            .lines()
            .filter(|line| line.starts_with("gnatsd_websocket_connections{"));
        assert!(lines.next().unwrap().ends_with("} 1"));
    });
}

#[test]
fn refused_origins_are_counted() {
    both_drivers(|driver| {
        let builder = builder(driver, "allowed_origins: [\"https://a.test\"]", "");
        let server = builder.cores(2).start();
        let is_open = |fields| WebClient::try_open(address(&server), None, fields).is_ok();
        assert!(is_open("Origin: https://a.test\r\n"));
        assert!(!is_open("Host: twice\r\n"));
        (0..3).for_each(|_| assert!(!is_open("Origin: https://b.test\r\n")));
        assert_eq!(metrics(&server)["refused_origins_total"], 3.0);
    });
}
