//! The INFO line: its syntax, its fields, and when the server sends it.

use std::io::Read;
use std::net::TcpStream;

use gnatsd_support::{Server, TIMEOUT, both_drivers, builder};
use serde_json::Value;

/// INFO fields that a server without authentication, TLS and cluster must omit.
///
/// The values `false` and `null` are not allowed either.
const ABSENT_FIELDS: [&str; 12] = [
    "auth_required",
    "cluster",
    "connect_urls",
    "ip",
    "jetstream",
    "ldm",
    "nonce",
    "ssl_required",
    "tls_available",
    "tls_required",
    "tls_verify",
    "git_commit",
];

/// Connects without sending anything and returns the first line from the server.
fn read_first_line(server: &Server) -> String {
    let mut stream = TcpStream::connect(server.address()).expect("connect");
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let mut line = Vec::new();
    let mut byte = [0];
    while line.last() != Some(&b'\n') {
        stream.read_exact(&mut byte).expect("a byte of INFO");
        line.extend(byte);
    }
    String::from_utf8(line).expect("INFO in UTF-8")
}

#[test]
fn info_is_sent_first_on_one_line() {
    both_drivers(|driver| {
        let line = read_first_line(&Server::start(driver));
        let json = line
            .strip_prefix("INFO ")
            .and_then(|rest| rest.strip_suffix(" \r\n"));
        let json = json.unwrap_or_else(|| panic!("{line:?}"));
        assert!(json.starts_with('{') && json.ends_with('}'), "{line:?}");
        serde_json::from_str::<Value>(json).unwrap();
    });
}

#[test]
fn info_of_a_server_with_default_options() {
    both_drivers(|driver| {
        let server = Server::start(driver);
        let client = server.bare_client();
        let info = client.info();
        let id = info["server_id"].as_str().unwrap();
        assert_eq!(info["proto"], 1);
        assert_eq!(info["host"], "127.0.0.1");
        assert_eq!(info["port"], server.port());
        assert_eq!(info["max_payload"], 1_048_576);
        assert_eq!(info["headers"], true);
        assert_eq!(info["client_ip"], "127.0.0.1");
        assert_eq!(info["server_name"], id, "the id is the default name");
        assert!(info["go"].as_str().is_some_and(|go| !go.is_empty()));
        let version = info["version"].as_str().unwrap();
        let parts: Vec<Result<u32, _>> = version.split('.').map(str::parse).collect();
        assert!(
            parts.len() == 3 && parts.iter().all(Result::is_ok),
            "{version}"
        );
        if !builder::is_other_server() {
            assert_eq!(version, env!("CARGO_PKG_VERSION"));
            assert!(
                id.len() == 56
                    && id.starts_with('N')
                    && id.bytes().all(|b| b.is_ascii_alphanumeric()),
                "{id}"
            );
        }
        let fields = info.as_object().unwrap();
        for name in ABSENT_FIELDS {
            assert!(!fields.contains_key(name), "{name} in {info}");
        }
        for (name, value) in fields {
            assert!(!value.is_null() && *value != false, "{name} in {info}");
        }
    });
}

#[test]
fn client_ids_count_up_and_server_ids_are_unique() {
    both_drivers(|driver| {
        let server = Server::start(driver);
        let clients: Vec<_> = (0..3).map(|_| server.bare_client()).collect();
        let cids: Vec<_> = clients.iter().map(|client| client.cid()).collect();
        if builder::is_other_server() {
            assert!(cids.is_sorted(), "{cids:?}");
        } else {
            assert_eq!(cids, [1, 2, 3]);
        }
        let other = Server::start(driver).bare_client();
        assert_ne!(other.info()["server_id"], clients[0].info()["server_id"]);
        for client in &clients {
            assert_eq!(client.info()["server_id"], clients[0].info()["server_id"]);
        }
    });
}

#[test]
fn info_contains_configured_values() {
    both_drivers(|driver| {
        let conf = "server_name: one\nmax_payload: 1000\nclient_advertise: \"nats.example.com:4333\"\n\
             cluster { name: many, listen: \"127.0.0.1:-1\" }\n";
        let server = Server::with(driver).conf(conf).start();
        let client = server.bare_client();
        let info = client.info();
        assert_eq!(info["server_name"], "one");
        assert_eq!(info["cluster"], "many");
        assert_eq!(info["max_payload"], 1000);
        assert_eq!(
            (&info["host"], &info["port"]),
            (&"nats.example.com".into(), &4333.into())
        );
    });
}

#[test]
fn advertised_host_without_port_uses_the_listening_port() {
    both_drivers(|driver| {
        let conf = "client_advertise: nats.example.com\n";
        let server = Server::with(driver).conf(conf).start();
        let client = server.bare_client();
        assert_eq!(client.info()["host"], "nats.example.com");
        assert_eq!(client.info()["port"], server.port());
    });
}

#[test]
fn negative_max_payload_is_sent_unchanged() {
    both_drivers(|driver| {
        let server = Server::with(driver).conf("max_payload: -1\n").start();
        assert_eq!(server.bare_client().info()["max_payload"], -1);
    });
}

/// A standalone server must send INFO only once. The Go client fails if a second INFO arrives
/// before the first PONG.
#[test]
fn info_is_sent_only_once() {
    both_drivers(|driver| {
        let server = Server::start(driver);
        for protocol in [0, 1] {
            let mut client = server.bare_client();
            client.connect_with(&format!(r#"{{"verbose":false,"protocol":{protocol}}}"#));
            client.ping();
            client.ping();
        }
    });
}
