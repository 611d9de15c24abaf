//! Headers: HPUB, HMSG, and subscribers that do not support headers.

use std::io::{BufRead, BufReader};
use std::net::TcpStream;

use gnatsd_support::{RawClient, Server, TIMEOUT, both_drivers};
use serde_json::Value;

use super::wait_error_line;

/// Invalid HPUB lines, each paired with the expected log message prefix.
const INVALID_LINES: [(&str, &str); 12] = [
    ("HPUB a\r\n", "processHeaderPub Parse Error: \"a\""),
    ("HPUB a 12\r\n", "processHeaderPub Parse Error: \"a 12\""),
    (
        "HPUB a b c 12 14\r\n",
        "processHeaderPub Parse Error: \"a b c 12 14\"",
    ),
    ("HPUB \r\n", "processHeaderPub Parse Error: \"\""),
    (
        "HPUB a x 14\r\n",
        "processHeaderPub Bad or Missing Header Size: \"a x 14\"",
    ),
    (
        "HPUB a -1 14\r\n",
        "processHeaderPub Bad or Missing Header Size: \"a -1 14\"",
    ),
    (
        "HPUB a 12 x\r\n",
        "processHeaderPub Bad or Missing Total Size: \"a 12 x\"",
    ),
    (
        "HPUB a 12 -1\r\n",
        "processHeaderPub Bad or Missing Total Size: \"a 12 -1\"",
    ),
    (
        "HPUB a r 12 1x\r\n",
        "processHeaderPub Bad or Missing Total Size: \"a r 12 1x\"",
    ),
    (
        "HPUB a 14 12\r\n",
        "processHeaderPub Header Size larger then TotalSize: \"a 14 12\"",
    ),
    (
        "HPUB a r 1 0\r\n",
        "processHeaderPub Header Size larger then TotalSize: \"a r 1 0\"",
    ),
    (
        "HPUB a\"\t1 0\r\n",
        "processHeaderPub Header Size larger then TotalSize: \"a\\\"\\t1 0\"",
    ),
];

/// Test cases: a published message, and what subscribers receive with and without header support.
///
/// Both subscriptions have the sid `1`.
const DELIVERIES: [(&str, &str, &str); 12] = [
    (
        "HPUB a 12 14\r\nNATS/1.0\r\n\r\nhi\r\n",
        "HMSG a 1 12 14\r\nNATS/1.0\r\n\r\nhi\r\n",
        "MSG a 1 2\r\nhi\r\n",
    ),
    (
        "HPUB a r 12 14\r\nNATS/1.0\r\n\r\nhi\r\n",
        "HMSG a 1 r 12 14\r\nNATS/1.0\r\n\r\nhi\r\n",
        "MSG a 1 r 2\r\nhi\r\n",
    ),
    (
        "HPUB a 12 12\r\nNATS/1.0\r\n\r\n\r\n",
        "HMSG a 1 12 12\r\nNATS/1.0\r\n\r\n\r\n",
        "MSG a 1 0\r\n\r\n",
    ),
    (
        "HPUB a 22 24\r\nNATS/1.0\r\nk: v\r\nk: w\r\nxx\r\n",
        "HMSG a 1 22 24\r\nNATS/1.0\r\nk: v\r\nk: w\r\nxx\r\n",
        "MSG a 1 2\r\nxx\r\n",
    ),
    (
        "hpub a 16 16\r\nNATS/1.0 503\r\n\r\n\r\n",
        "HMSG a 1 16 16\r\nNATS/1.0 503\r\n\r\n\r\n",
        "MSG a 1 0\r\n\r\n",
    ),
    // Sizes are forwarded as written. Several spaces become one.
    (
        "HPUB a 012 0014\r\nNATS/1.0\r\n\r\nhi\r\n",
        "HMSG a 1 012 0014\r\nNATS/1.0\r\n\r\nhi\r\n",
        "MSG a 1 2\r\nhi\r\n",
    ),
    (
        "HPUB\ta  12\t 14 \r\nNATS/1.0\r\n\r\nhi\r\n",
        "HMSG a 1 12 14\r\nNATS/1.0\r\n\r\nhi\r\n",
        "MSG a 1 2\r\nhi\r\n",
    ),
    (
        "HPUB a r 12 14\nNATS/1.0\r\n\r\nhi\r\n",
        "HMSG a 1 r 12 14\r\nNATS/1.0\r\n\r\nhi\r\n",
        "MSG a 1 r 2\r\nhi\r\n",
    ),
    // All subscribers receive a MSG if the message has no headers.
    (
        "HPUB a 0 2\r\nhi\r\n",
        "MSG a 1 2\r\nhi\r\n",
        "MSG a 1 2\r\nhi\r\n",
    ),
    (
        "HPUB a r 0 0\r\n\r\n",
        "MSG a 1 r 0\r\n\r\n",
        "MSG a 1 r 0\r\n\r\n",
    ),
    (
        "PUB a 2\r\nhi\r\n",
        "MSG a 1 2\r\nhi\r\n",
        "MSG a 1 2\r\nhi\r\n",
    ),
    (
        "PUB a r 002\r\nhi\r\n",
        "MSG a 1 r 002\r\nhi\r\n",
        "MSG a 1 r 002\r\nhi\r\n",
    ),
];

fn client_with_headers(server: &Server) -> RawClient {
    let mut client = server.bare_client();
    client.connect_with(r#"{"verbose":false,"pedantic":false,"headers":true}"#);
    client
}

#[test]
fn headers_are_removed_for_subscribers_without_headers() {
    both_drivers(|driver| {
        let server = Server::start(driver);
        let mut publisher = client_with_headers(&server);
        let mut headed = client_with_headers(&server);
        let mut plain = server.raw_client();
        for subscriber in [&mut headed, &mut plain] {
            subscriber.send("SUB a 1\r\n");
            subscriber.ping();
        }
        for (published, with, without) in DELIVERIES {
            println!("{published:?}");
            publisher.send(published);
            publisher.ping();
            headed.expect(with);
            plain.expect(without);
        }
        headed.ping();
        plain.ping();
    });
}

#[test]
fn content_of_headers_is_not_checked() {
    both_drivers(|driver| {
        let server = Server::start(driver);
        let mut client = client_with_headers(&server);
        client.send("SUB a 1\r\n");
        for block in [
            "x",
            "GET / HTTP/1.1\r\n\r\n",
            "\0\u{1}\r",
            "\r\n\r\n",
            "PING\r\n",
        ] {
            let sizes = format!("{} {}", block.len(), block.len() + 2);
            client.send(format!("HPUB a {sizes}\r\n{block}hi\r\n"));
            client.expect(format!("HMSG a 1 {sizes}\r\n{block}hi\r\n"));
        }
        client.ping();
    });
}

#[test]
fn invalid_hpub_closes_without_an_error_message() {
    both_drivers(|driver| {
        let server = Server::start(driver);
        for (input, log) in INVALID_LINES {
            println!("{input:?}");
            let mut client = client_with_headers(&server);
            client.send(format!("{input}PING\r\n"));
            client.expect_closed();
            wait_error_line(&server, &client, log);
        }
        client_with_headers(&server).ping();
    });
}

#[test]
fn hpub_without_arguments_is_an_unknown_operation() {
    both_drivers(|driver| {
        let server = Server::start(driver);
        for input in ["HPUB\r\n", "HPUBx", "HPUX", "HMSG a 1 0 0\r\n\r\n"] {
            let mut client = client_with_headers(&server);
            client.send(input);
            client.expect_last("-ERR 'Unknown Protocol Operation'\r\n");
        }
    });
}

#[test]
fn hpub_requires_headers_in_connect() {
    both_drivers(|driver| {
        let server = Server::start(driver);
        for connect in [
            "",
            "CONNECT {\"verbose\":false}\r\n",
            "CONNECT {\"verbose\":false,\"headers\":false}\r\n",
        ] {
            let mut client = server.bare_client();
            client.send(format!(
                "{connect}HPUB a 12 14\r\nNATS/1.0\r\n\r\nhi\r\nPING\r\n"
            ));
            client.expect_closed();
            wait_error_line(&server, &client, "message headers not supported");
        }
    });
}

#[test]
fn no_header_support_disables_headers() {
    both_drivers(|driver| {
        let server = Server::with(driver)
            .conf("no_header_support: true\n")
            .start();
        let mut client = client_with_headers(&server);
        assert_eq!(client.info()["headers"], false);
        client.send("SUB a 1\r\nPUB a 2\r\nhi\r\n");
        client.expect("MSG a 1 2\r\nhi\r\n");
        client.send("HPUB a 12 14\r\nNATS/1.0\r\n\r\nhi\r\nPING\r\n");
        client.expect_closed();
        wait_error_line(&server, &client, "message headers not supported");

        let mut client = server.bare_client();
        client.send("CONNECT {\"verbose\":false,\"headers\":true,\"no_responders\":true}\r\n");
        client.expect_last("-ERR 'no responders requires headers support'\r\n");
    });
}

#[test]
fn no_header_support_is_told_to_other_servers() {
    both_drivers(|driver| {
        let conf = "no_header_support: true\ncluster { listen: \"127.0.0.1:-1\" }\n";
        let server = Server::with(driver).conf(conf).start();
        let port = server.wait_address("Listening for route connections on ", TIMEOUT);
        let route = TcpStream::connect(("127.0.0.1", port.expect("a port for routes"))).unwrap();
        route.set_read_timeout(Some(TIMEOUT)).unwrap();
        let mut line = String::new();
        BufReader::new(route).read_line(&mut line).unwrap();
        let info: Value = serde_json::from_str(line.strip_prefix("INFO ").expect(&line)).unwrap();
        assert_ne!(info["headers"], true, "{line}");
    });
}

#[test]
fn later_connect_can_change_headers() {
    both_drivers(|driver| {
        let server = Server::start(driver);
        let mut client = server.raw_client();
        client
            .send("SUB a 1\r\nCONNECT {\"headers\":true}\r\nHPUB a 12 12\r\nNATS/1.0\r\n\r\n\r\n");
        client.expect("HMSG a 1 12 12\r\nNATS/1.0\r\n\r\n\r\n");
        client.send("CONNECT {\"headers\":false}\r\nHPUB a 12 12\r\n");
        client.expect_closed();
    });
}

#[test]
fn max_payload_includes_headers() {
    both_drivers(|driver| {
        let server = Server::with(driver).conf("max_payload: 20\n").start();
        let mut client = client_with_headers(&server);
        client.send("SUB a 1\r\nHPUB a 12 20\r\nNATS/1.0\r\n\r\n12345678\r\n");
        client.expect("HMSG a 1 12 20\r\nNATS/1.0\r\n\r\n12345678\r\n");
        client.send("HPUB a 12 21\r\n");
        client.expect_last("-ERR 'Maximum Payload Violation'\r\n");
        wait_error_line(&server, &client, "Maximum Payload Exceeded: 21 vs 20");
    });
}

#[test]
fn end_of_payload_is_checked() {
    both_drivers(|driver| {
        let server = Server::start(driver);
        for end in ["\n", "x\n", "hi\r\n", "\rx"] {
            let mut client = client_with_headers(&server);
            client.send(format!("HPUB a 12 14\r\nNATS/1.0\r\n\r\nhi{end}"));
            client.expect_last("-ERR 'Unknown Protocol Operation'\r\n");
        }
    });
}

#[test]
fn hpub_treats_options_and_queue_groups_like_pub() {
    both_drivers(|driver| {
        let server = Server::start(driver);
        let mut client = server.bare_client();
        client.send("CONNECT {\"headers\":true}\r\nSUB a.* q 1\r\n");
        client.expect("+OK\r\n+OK\r\n");
        client.send("HPUB a.* 12 12\r\nNATS/1.0\r\n\r\n\r\n");
        client.expect(
            "-ERR 'Invalid Publish Subject'\r\n+OK\r\nHMSG a.* 1 12 12\r\nNATS/1.0\r\n\r\n\r\n",
        );
        client.send("CONNECT {\"echo\":false}\r\nHPUB a.b 12 12\r\nNATS/1.0\r\n\r\n\r\n");
        client.expect("+OK\r\n+OK\r\n");
        client.send("HPUB _SYS.a 12 12\r\nNATS/1.0\r\n\r\n\r\n");
        client.expect("-ERR 'Permissions Violation for Publish to \"_SYS.a\"'\r\n");
        client.ping();
    });
}
