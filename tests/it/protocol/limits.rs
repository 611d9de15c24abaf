//! Limits of connections and of the server, and the delivery of the last error message.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use gnatsd_support::{RawClient, Server, TIMEOUT, both_drivers, repeat_if_delayed, wait_until};
use serde_json::Value;

use super::wait_error_line;

/// Maximum scheduling delay tolerated while a client writes to a closing connection. The server
/// only drains such input for 1 s.
const DELAY_MAX: Duration = Duration::from_millis(300);

const LINE_TOO_LONG: &str = "-ERR 'maximum control line exceeded'\r\n";

/// Reads until the server closes the connection. Panics if the connection is reset.
#[track_caller]
fn read_without_reset(mut stream: &TcpStream) -> Vec<u8> {
    stream
        .set_read_timeout(Some(TIMEOUT))
        .expect("set a timeout");
    let mut rest = Vec::new();
    stream
        .read_to_end(&mut rest)
        .unwrap_or_else(|e| panic!("{e} after {}", rest.escape_ascii()));
    rest
}

/// Returns protocol lines for various operations, each with `length` bytes of arguments.
fn lines_with_argument_length(length: usize) -> Vec<String> {
    let fill = |fixed: usize| "x".repeat(length - fixed);
    vec![
        format!("SUB {} 1\r\n", fill(2)),
        format!("SUB a {}\r\n", fill(2)),
        format!("SUB   {} 1\n", fill(2)),
        format!("UNSUB {} 1\r\n", fill(2)),
        format!("PUB {} 0\r\n\r\n", fill(2)),
        format!("PUB a {} 0\r\n\r\n", fill(4)),
        format!(
            "CONNECT {{\"verbose\":false,\"name\":\"{}\"}}\r\n",
            fill(27)
        ),
        format!("INFO {{\"x\":\"{}\"}}\r\n", fill(8)),
        format!("PING{}\r\n", fill(0)),
        format!("PONG{}\r\n", fill(0)),
        format!("+OK{}\r\n", fill(0)),
        format!("HPUB {} 0 0\r\n\r\n", fill(4)),
    ]
}

fn client_with_headers(server: &Server) -> RawClient {
    let mut client = server.bare_client();
    client.connect_with(r#"{"verbose":false,"pedantic":false,"headers":true}"#);
    client
}

#[test]
fn max_sub_tokens_refuses_longer_subscriptions() {
    both_drivers(|driver| {
        let server = Server::with(driver).conf("max_sub_tokens: 3\n").start();
        let mut client = server.raw_client();
        client.send("SUB a.b.c 1\r\nSUB > 2\r\n");
        client.ping();
        for (subject, queue, sid) in [("a.b.c.d", "", 3), ("a.b.c.>", " q", 4)] {
            client.send(format!("SUB {subject}{queue} {sid}\r\n"));
            client.expect(format!(
                "-ERR 'Permissions Violation for Subscription to \"{subject}\", too many tokens'\r\n"
            ));
            wait_error_line(
                &server,
                &client,
                "Subscription Violation Too Many Tokens - ",
            );
            server.wait_log(&format!("Subject \"{subject}\", SID {sid}"), TIMEOUT);
        }
        // The limit does not apply to messages, and only `>` receives this one.
        client.send("PUB a.b.c.d 2\r\nhi\r\n");
        client.expect("MSG a.b.c.d 2 2\r\nhi\r\n");
        client.ping();
    });
}

#[test]
fn control_lines_of_maximum_length_are_accepted() {
    both_drivers(|driver| {
        for (conf, limit) in [("", 4096), ("max_control_line: 100\n", 100)] {
            let server = Server::with(driver).conf(conf).start();
            for line in lines_with_argument_length(limit) {
                let mut client = client_with_headers(&server);
                client.send(&line);
                if line.starts_with("PING") {
                    client.expect("PONG\r\n");
                }
                client.ping();
            }
        }
    });
}

/// A control line that is one byte too long must close the connection, whether or not it is
/// terminated.
#[test]
fn longer_control_lines_close_the_connection() {
    both_drivers(|driver| {
        for (conf, limit) in [("", 4096), ("max_control_line: 100\n", 100)] {
            let server = Server::with(driver).conf(conf).start();
            for line in lines_with_argument_length(limit + 1) {
                println!("{} … of {limit}", &line[..8]);
                let mut whole = client_with_headers(&server);
                whole.send(&line);
                whole.expect_last(LINE_TOO_LONG);
                wait_error_line(&server, &whole, "Maximum Control Line Exceeded");
                let mut endless = client_with_headers(&server);
                endless.send(line.split(['\r', '\n']).next().unwrap());
                endless.expect_last(LINE_TOO_LONG);
            }
        }
    });
}

#[test]
fn leading_spaces_do_not_count_but_are_limited() {
    both_drivers(|driver| {
        let server = Server::with(driver).conf("max_control_line: 100\n").start();
        let mut client = server.raw_client();
        client.send(format!(
            "SUB{}a 1\r\nPUB{}a 0\r\n\r\n",
            " ".repeat(90),
            "\t".repeat(90)
        ));
        client.expect("MSG a 1 0\r\n\r\n");
        client.send(format!("SUB{}", " ".repeat(1000)));
        client.expect_last(LINE_TOO_LONG);
    });
}

/// A connection over the limit still receives INFO and consumes a client ID before it is
/// refused.
#[test]
fn connections_over_the_limit_get_info_and_an_error() {
    both_drivers(|driver| {
        let server = Server::with(driver).conf("max_connections: 2\n").start();
        let (mut one, two) = (server.raw_client(), server.raw_client());
        let mut refused = server.bare_client();
        refused.expect_last("-ERR 'Maximum Connections Exceeded'\r\n");
        wait_error_line(&server, &refused, "Maximum Connections Exceeded");
        one.ping();
        drop(two);
        wait_until(TIMEOUT, "room for another connection", || {
            let mut client = server.bare_client();
            client.try_send("PING\r\n").is_ok() && client.line() == "PONG"
        });
        one.ping();
    });
}

#[test]
fn refused_clients_receive_the_error_despite_unread_input() {
    both_drivers(|driver| {
        let server = Server::with(driver).conf("max_connections: 1\n").start();
        let mut one = server.raw_client();
        let input = "CONNECT {\"verbose\":false}\r\nPING\r\n".repeat(100);
        for _ in 0..20 {
            let answer = repeat_if_delayed(DELAY_MAX, || {
                let mut refused = TcpStream::connect(server.address()).expect("connect");
                // This fails if the server has already closed the connection.
                let _ = refused.write_all(input.as_bytes());
                String::from_utf8(read_without_reset(&refused)).expect("text")
            });
            assert!(answer.starts_with("INFO {"), "{answer:?}");
            assert!(
                answer.ends_with("} \r\n-ERR 'Maximum Connections Exceeded'\r\n"),
                "{answer:?}"
            );
        }
        one.ping();
    });
}

#[test]
fn zero_max_connections_admits_nobody() {
    both_drivers(|driver| {
        let server = Server::with(driver).conf("max_connections: 0\n").start();
        let mut refused = server.bare_client();
        refused.expect_last("-ERR 'Maximum Connections Exceeded'\r\n");
    });
}

/// The final error must reach the client even if the server has unread input. Simply closing
/// the socket would send a reset, which can discard the error.
#[test]
fn last_error_arrives_despite_unread_input() {
    both_drivers(|driver| {
        let server = Server::start(driver);
        let cases = [
            ("ZZZ\r\n", "-ERR 'Unknown Protocol Operation'\r\n"),
            ("PUB a 99999999\r\n", "-ERR 'Maximum Payload Violation'\r\n"),
            (
                "CONNECT {\"protocol\":9}\r\n",
                "-ERR 'Invalid Client Protocol'\r\n",
            ),
            ("PUB a\r\n", ""),
            ("CONNECT {\r\n", ""),
        ];
        for (line, error) in cases {
            for behind in [0, 1000, 300_000, 2_000_000] {
                println!("{line:?} and {behind} bytes");
                let input = [line.as_bytes(), &vec![b'x'; behind]].concat();
                let told = repeat_if_delayed(DELAY_MAX, || {
                    let mut client = server.raw_client();
                    client.send(&input);
                    read_without_reset(client.stream())
                });
                assert_eq!(told, error.as_bytes());
            }
        }
        let told = repeat_if_delayed(DELAY_MAX, || {
            let mut client = server.raw_client();
            client.send("SUB ".to_owned() + &"x".repeat(1_000_000));
            read_without_reset(client.stream())
        });
        assert_eq!(told, LINE_TOO_LONG.as_bytes());
    });
}

#[test]
fn closed_connections_are_freed_if_clients_do_not_close() {
    both_drivers(|driver| {
        let server = Server::start(driver);
        let idle = server.raw_client();
        let before = server.fd_count();
        let clients: Vec<_> = (0..20)
            .map(|_| {
                let mut client = server.raw_client();
                client.send("ZZZ\r\n");
                client.expect_last("-ERR 'Unknown Protocol Operation'\r\n");
                client
            })
            .collect();
        wait_until(TIMEOUT, "descriptors given back", || {
            server.fd_count() <= before
        });
        drop((clients, idle));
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
fn payload_of_maximum_size_arrives_intact() {
    both_drivers(|driver| {
        let server = Server::start(driver);
        let (mut publisher, mut subscriber) = (server.raw_client(), server.raw_client());
        subscriber.send("SUB a 1\r\n");
        subscriber.ping();
        let payload: Vec<u8> = (0..1_048_576_u32).map(|n| (n % 251) as u8).collect();
        publisher.send([b"PUB a r 1048576\r\n", payload.as_slice(), b"\r\n"].concat());
        publisher.ping();
        let message = subscriber.message();
        assert!(message.payload == payload && message.reply.as_deref() == Some("r"));
        subscriber.ping();
    });
}

#[test]
fn oversized_message_is_refused_before_its_payload() {
    both_drivers(|driver| {
        let server = Server::with(driver).conf("max_payload: 100\n").start();
        let mut client = server.raw_client();
        client.send("SUB a 1\r\n");
        client.send(format!("PUB a 100\r\n{:100}\r\n", "x"));
        client.expect(format!("MSG a 1 100\r\n{:100}\r\n", "x"));
        client.send("PUB a 101\r\n");
        client.expect_last("-ERR 'Maximum Payload Violation'\r\n");
        wait_error_line(&server, &client, "Maximum Payload Exceeded: 101 vs 100");
        let mut next = server.bare_client();
        next.send("PUB a..b 99999999999999999999999\r\n");
        next.expect_last("-ERR 'Maximum Payload Violation'\r\n");
    });
}

#[test]
fn negative_max_payload_means_no_limit() {
    both_drivers(|driver| {
        let server = Server::with(driver).conf("max_payload: -1\n").start();
        let mut client = server.raw_client();
        client.send("SUB a 1\r\n");
        let payload = "x".repeat(3 << 20);
        client.send(format!("PUB a {}\r\n{payload}\r\n", payload.len()));
        assert_eq!(client.message().payload, payload.as_bytes());
        client.ping();
    });
}

#[test]
fn max_subscriptions_per_connection() {
    both_drivers(|driver| {
        let server = Server::with(driver).conf("max_subscriptions: 2\n").start();
        let mut client = server.bare_client();
        client.send("SUB a 1\r\nSUB b 2\r\nSUB c 3\r\n");
        client.expect("+OK\r\n+OK\r\n-ERR 'Maximum Subscriptions Exceeded'\r\n");
        wait_error_line(&server, &client, "Maximum Subscriptions Exceeded");
        // The server checks the limit before the sid and the subject.
        client.send("SUB a 1\r\nSUB a..b 4\r\n");
        client.expect("-ERR 'Maximum Subscriptions Exceeded'\r\n".repeat(2));
        client.send("PUB c 0\r\n\r\n");
        client.expect("+OK\r\n");
        let mut other = server.bare_client();
        other.send("SUB c 3\r\nPUB a 0\r\n\r\n");
        other.expect("+OK\r\n+OK\r\n");
        client.expect("MSG a 1 0\r\n\r\n");
        client.send("UNSUB 1\r\nSUB c 3\r\nPUB c 0\r\n\r\n");
        client.expect("+OK\r\n+OK\r\n+OK\r\nMSG c 3 0\r\n\r\n");
        client.ping();
    });
}

#[test]
fn ping_max_limits_unanswered_pings() {
    both_drivers(|driver| {
        for count in [1, 3] {
            let conf = format!("ping_interval: \"200ms\"\nping_max: {count}\n");
            let server = Server::with(driver).conf(&conf).start();
            let expected = "PING\r\n".repeat(count) + "-ERR 'Stale Connection'\r\n";
            assert_eq!(server.bare_client().read_to_end(), expected.as_bytes());
        }
    });
}
