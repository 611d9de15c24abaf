//! `/connz`: the reasons for closed connections, and the entry of an open connection.

use gnatsd_support::load::closed_entry;
use gnatsd_support::{RawClient, Server, both_drivers};

/// Client inputs, each paired with the close reason that `/connz` must report.
///
/// If the input is empty, the client closes the connection.
const REASONS: [(&str, &str); 14] = [
    ("", "Client"),
    ("ZZZ\r\n", "Protocol Violation"),
    ("PUB a 1\r\nxx\r\n", "Protocol Violation"),
    ("PUB a\r\n", "Protocol Violation"),
    ("PUB a x\r\n", "Protocol Violation"),
    ("SUB a\r\n", "Protocol Violation"),
    ("UNSUB \r\n", "Protocol Violation"),
    ("CONNECT {\r\n", "Protocol Violation"),
    ("INFO {\r\n", "Protocol Violation"),
    ("-ERR 'x'\r\n", "Parse Error"),
    ("PUB a 101\r\n", "Maximum Message Payload Exceeded"),
    (
        "CONNECT {\"protocol\":2}\r\n",
        "Bad Client Protocol Version",
    ),
    ("HPUB a 0 0\r\n\r\n", "Message Header Violation"),
    (
        "CONNECT {\"no_responders\":true}\r\n",
        "No Responders Requires Headers",
    ),
];

/// Waits until the server closes the connection, and returns the client id.
#[track_caller]
fn wait_closed(client: &mut RawClient) -> u64 {
    client.read_to_end();
    client.cid()
}

#[test]
fn reasons_caused_by_clients() {
    both_drivers(|driver| {
        let conf = "max_payload: 100\n";
        let server = Server::with(driver).conf(conf).monitor().start();
        for (input, reason) in REASONS {
            let mut client = server.raw_client();
            client.send(input);
            if input.is_empty() {
                client.half_close();
            }
            let cid = wait_closed(&mut client);
            assert_eq!(closed_entry(&server, cid)["reason"], reason, "{input:?}");
        }
        let mut client = server.raw_client();
        client.send("SUB ".to_owned() + &"x".repeat(5000));
        let cid = wait_closed(&mut client);
        assert_eq!(
            closed_entry(&server, cid)["reason"],
            "Maximum Control Line Exceeded"
        );
        let client = server.raw_client();
        let cid = client.cid();
        client.reset();
        assert_eq!(closed_entry(&server, cid)["reason"], "Read Error");
    });
}

#[test]
fn reasons_caused_by_server_limits() {
    both_drivers(|driver| {
        let server = Server::with(driver)
            .conf("max_connections: 1\n")
            .monitor()
            .start();
        let _first = server.raw_client();
        let refused = wait_closed(&mut server.bare_client());
        assert_eq!(
            closed_entry(&server, refused)["reason"],
            "Maximum Connections Exceeded"
        );
        let server = Server::with(driver)
            .conf("ping_interval: \"200ms\"\n")
            .monitor()
            .start();
        let stale = wait_closed(&mut server.bare_client());
        assert_eq!(closed_entry(&server, stale)["reason"], "Stale Connection");
    });
}

/// Checks a connection's `/connz` entry after a second CONNECT has updated some of its fields.
#[test]
fn entry_of_an_open_connection() {
    both_drivers(|driver| {
        let server = Server::with(driver).monitor().start();
        let mut client = server.bare_client();
        client.connect_with(r#"{"verbose":false,"name":"n","lang":"go","version":"1"}"#);
        client.connect_with(r#"{"name":"m","VERSION":"2","lang":null}"#);
        client.send("SUB a 1\r\nSUB b q 2\r\nPUB a 3\r\nabc\r\n");
        client.expect("MSG a 1 3\r\nabc\r\n");
        client.ping();
        let connz = server.connz("subs=1");
        let entry = &connz["connections"][0];
        assert_eq!(entry["cid"], client.cid());
        assert_eq!(entry["port"], client.local_port());
        for (name, value) in [
            ("name", "m"),
            ("lang", "go"),
            ("version", "2"),
            ("ip", "127.0.0.1"),
        ] {
            assert_eq!(entry[name], value, "{name} in {entry}");
        }
        for (name, value) in [
            ("in_msgs", 1),
            ("in_bytes", 3),
            ("out_msgs", 1),
            ("out_bytes", 3),
            ("subscriptions", 2),
        ] {
            assert_eq!(entry[name], value, "{name} in {entry}");
        }
        let mut subjects: Vec<_> = entry["subscriptions_list"].as_array().unwrap().clone();
        subjects.sort_by_key(ToString::to_string);
        assert_eq!(subjects, ["a", "b"]);
        // `/connz` measures the round-trip time of clients that have sent `lang`.
        client.expect("PING\r\n");
        client.send("PONG\r\n");
        client.ping();
        assert!(server.connz("")["connections"][0]["rtt"].is_string());
        client.send("UNSUB 1\r\nUNSUB 2 1\r\nPUB b 0\r\n\r\n");
        client.expect("MSG b 2 0\r\n\r\n");
        client.ping();
        assert_eq!(server.connz("")["connections"][0]["subscriptions"], 0);
        assert_eq!(server.varz()["subscriptions"], 0);
    });
}
