//! Wrong handshakes, wrong frames and the limits of the WebSocket port.

use std::io::{Read, Write};
use std::time::{Duration, Instant};

use gnatsd_support::{
    Authority, Server, TIMEOUT, TlsClient, assert_has_lasted, both_drivers, on_shards, process,
    wait_until,
};

use super::client::{DEFLATE, WebClient, compressed, dial, frame, publish, read_head, request};
use super::{TLS, address, builder, with_certificates};

/// Sends `bytes` without TLS, and returns all that arrives until the server closes the socket in
/// order.
fn exchange(server: &Server, bytes: &[u8]) -> String {
    let (mut wire, mut response) = (dial(address(server), None).unwrap(), String::new());
    wire.write_all(bytes).unwrap();
    wire.read_to_string(&mut response).unwrap();
    response
}

#[test]
fn a_wrong_handshake_gets_its_status_before_the_socket_closes() {
    both_drivers(|driver| {
        let server = builder(driver, "origins: \"https://app.test\"", "").start();
        let body = format!(
            "POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 99999\r\n\r\n{}",
            "x".repeat(99_999)
        );
        for (bytes, status) in [
            ("CONNECT {}\r\nPING\r\n".to_owned(), "400"),
            (request("").replace("13", "8"), "400"),
            (request("Origin: https://other.test\r\n"), "403"),
            (request("").replace("GET /", "GET /mqtt"), "404"),
            (body, "405"),
            (
                request(&format!("Cookie: {}\r\n", "x".repeat(200_000))),
                "431",
            ),
        ] {
            let response = exchange(&server, bytes.as_bytes());
            assert!(
                response.starts_with(&format!("HTTP/1.1 {status} ")),
                "{response}"
            );
        }
        assert_eq!(
            exchange(
                &server,
                &[request("").as_bytes(), &frame(0x82, b"PING\r\n")].concat()
            ),
            ""
        );
        server.wait_log(
            "websocket handshake error: origin not allowed: not in the allowed list",
            TIMEOUT,
        );
        server.wait_log(
            "websocket handshake error: client sent data before handshake is complete",
            TIMEOUT,
        );
        assert_eq!(server.varz()["total_connections"], 0);
    });
}

#[test]
fn a_port_with_tls_tells_a_client_without_it() {
    both_drivers(|driver| {
        let authority = Authority::new();
        let server = with_certificates(builder(driver, TLS, ""), &authority).start();
        let response = exchange(&server, request("").as_bytes());
        assert!(
            response.starts_with("HTTP/1.1 400 ") && response.ends_with("an HTTPS server.\n"),
            "{response}"
        );
        let tls = TlsClient::new(&authority).config();
        let refusal = WebClient::try_open(address(&server), Some(&tls), "Host: twice\r\n").err();
        assert!(refusal.is_some_and(|head| head.starts_with("HTTP/1.1 400 ")));
    });
}

#[test]
fn a_large_request_may_arrive_in_pieces() {
    both_drivers(|driver| {
        let authority = Authority::new();
        for (keys, tls) in [("", None), (TLS, Some(TlsClient::new(&authority).config()))] {
            let server = with_certificates(builder(driver, keys, ""), &authority).start();
            let fields: String = (0..120)
                .map(|at| format!("X-{at}: {}\r\n", "x".repeat(500)))
                .collect();
            for size in [700, 100_000] {
                let mut wire = dial(address(&server), tls.as_ref()).unwrap();
                request(&fields)
                    .as_bytes()
                    .chunks(size)
                    .for_each(|piece| wire.write_all(piece).unwrap());
                assert!(read_head(&mut wire).unwrap().starts_with("HTTP/1.1 101 "));
                assert_eq!(WebClient::upgraded(wire).connect(""), "PONG");
            }
        }
    });
}

#[test]
fn unfinished_large_requests_make_room_for_other_clients() {
    both_drivers(|driver| {
        process::raise_nofile();
        let server = builder(driver, "handshake_timeout: 60", "")
            .cores(1)
            .start();
        let large = format!("Cookie: {}\r\n", "x".repeat(6000));
        let stalled: Vec<_> = (0..1100)
            .map(|_| {
                let mut wire = dial(address(&server), None).unwrap();
                wire.write_all(&request(&large).as_bytes()[..5000]).unwrap();
                wire
            })
            .collect();
        server.wait_log(
            "websocket handshake error: too slow, and others are waiting",
            TIMEOUT,
        );
        assert_eq!(WebClient::open(&server, &large).connect(""), "PONG");
        drop(stalled);
    });
}

#[test]
fn the_time_for_a_handshake_is_that_of_its_own_port() {
    both_drivers(|driver| {
        let authority = Authority::new();
        let rest = TLS.replace('}', ", timeout: 60 }");
        let server = with_certificates(
            builder(driver, "handshake_timeout: \"300ms\"", &rest),
            &authority,
        )
        .cores(1)
        .start();
        let (_waiting, start) = (server.bare_client(), Instant::now());
        assert_eq!(exchange(&server, b"GET / HTTP/1.1\r\n"), "");
        assert_has_lasted(start, Duration::from_millis(300));
        server.wait_log("websocket handshake error: i/o timeout", TIMEOUT);
    });
}

#[test]
fn health_checks_do_not_fill_the_log() {
    both_drivers(|driver| {
        let server = builder(driver, "", "").cores(1).start();
        drop(dial(address(&server), None));
        for _ in 0..50 {
            assert!(exchange(&server, b"GET / HTTP/1.0\r\n\r\n").starts_with("HTTP/1.1 400 "));
        }
        server.wait_log("Many websocket handshakes fail", TIMEOUT);
        assert_eq!(server.log().matches("handshake error").count(), 30);
        assert!(!server.log().contains("EOF"));
    });
}

#[test]
fn a_wrong_frame_gets_its_close_code_although_the_client_goes_on_sending() {
    both_drivers(|driver| {
        let server = builder(driver, "compression: true", "max_payload: 1024").start();
        let more = frame(0x82, &publish("a", b"late")).repeat(5000);
        for (bytes, error, code) in [
            (b"\x82\x01x".to_vec(), "", 1002),
            (frame(0x80, b""), "", 1002),
            (frame(0xc2, b"\xff\xff"), "", 1007),
            (compressed(&b"PONG\r\n".repeat(100_000)), "", 1009),
            (
                frame(0x82, b"NONSENSE\r\n"),
                "-ERR 'Unknown Protocol Operation'\r\n",
                1002,
            ),
            (
                frame(0x82, b"PUB a 1025\r\n"),
                "-ERR 'Maximum Payload Violation'\r\n",
                1009,
            ),
        ] {
            let mut client = WebClient::open(&server, DEFLATE).subscribed("", "a");
            client.write(&[&frame(0x82, &publish("a", b"early"))[..], &bytes, &more].concat());
            assert_eq!(
                client.end(),
                (format!("MSG a 1 5\r\nearly\r\n{error}"), Some(code))
            );
        }
        server.wait_log(" - wid:1 - read error: mask bit missing", TIMEOUT);
        assert_eq!(
            server.connz("state=closed&cid=1")["connections"][0]["reason"],
            "Read Error"
        );
    });
}

#[test]
fn a_stream_that_inflates_a_thousandfold_holds_neither_the_shard_nor_memory() {
    both_drivers(|driver| {
        let server = builder(driver, "compression: true", "").cores(1).start();
        let (mut sender, mut other) = (WebClient::open(&server, DEFLATE), server.raw_client());
        assert_eq!(sender.connect(""), "PONG");
        let message = compressed(&publish("a", &vec![0; 1_000_000]).repeat(8));
        assert!(message.len() < 10_000);
        let before = server.rss_bytes();
        // The shard serves others in the middle of a compressed message.
        let mut sent = 0;
        wait_until(TIMEOUT, "an answer between two parts of a message", || {
            sender.write(&message.repeat(4));
            sent += 32;
            let mut is_between = false;
            wait_until(TIMEOUT, "all messages", || {
                other.ping();
                let count = server.varz()["in_msgs"].as_u64().unwrap();
                is_between |= !count.is_multiple_of(8);
                count == sent
            });
            is_between
        });
        assert!(process::rss_peak_bytes(server.pid()) < before + (24 << 20));
        sender.ping();
    });
}

#[test]
fn inflaters_count_as_client_memory_and_strangers_are_closed_first() {
    on_shards(&[1, 4], |driver, cores| {
        let rest = "max_client_memory: 2MB\nmax_pending: 1MB\n\
                    authorization { token: t, timeout: 600 }";
        let server = builder(driver, "compression: true", rest)
            .cores(cores)
            .start();
        let memory = || server.varz()["client_memory"].as_u64().unwrap();
        // This client holds more than each of the strangers.
        let mut known = WebClient::open(&server, DEFLATE);
        assert_eq!(known.connect(r#""auth_token":"t""#), "PONG");
        let message = compressed(&publish("a", b"some text"));
        let (start, end) = message.split_at(message.len() - 4);
        known.write(start);
        wait_until(TIMEOUT, "a counted inflater", || memory() > 48 * 1024);
        let begin = |_| {
            let mut stranger = WebClient::open(&server, DEFLATE);
            stranger.write(&frame(0x42, b""));
            stranger
        };
        let strangers: Vec<_> = (0..120).map(begin).collect();
        // Shards report their memory in steps of 1 MiB.
        wait_until(TIMEOUT, "closed strangers", || {
            server.varz()["connections"].as_u64().unwrap() <= 1 + 2 * 1024 * 2 / 48
        });
        known.write(end);
        known.ping();
        drop(strangers);
        wait_until(TIMEOUT, "no counted memory", || memory() == 0);
    });
}

#[test]
fn both_ports_share_the_limit_of_connections() {
    both_drivers(|driver| {
        let server = builder(driver, "", "max_connections: 2").start();
        let (tcp, _web) = (server.raw_client(), WebClient::open(&server, ""));
        let refusal = (
            "-ERR 'Maximum Connections Exceeded'\r\n".to_owned(),
            Some(1008),
        );
        assert_eq!(WebClient::open(&server, "").end(), refusal);
        server.bare_client().expect_last(&refusal.0);
        drop(tcp);
        wait_until(TIMEOUT, "a free place", || {
            WebClient::open(&server, "").connect("") == "PONG"
        });
    });
}

#[test]
fn unfinished_handshakes_keep_no_client_out() {
    both_drivers(|driver| {
        process::raise_nofile();
        let server = builder(driver, "handshake_timeout: 600", "max_connections: 2");
        let server = server.cores(1).start();
        let open = |_| dial(address(&server), None).unwrap();
        let mut silent: Vec<_> = (0..2 + 256 + 1).map(open).collect();
        // The oldest one beyond the limit has made room for the last one.
        assert_eq!(silent[2].read(&mut [0]).unwrap(), 0);
        let (mut tcp, mut web) = (server.raw_client(), WebClient::open(&server, ""));
        tcp.ping();
        assert_eq!(web.connect(""), "PONG");
        assert_eq!(server.varz()["connections"], 2);
        // An earlier start has reserved nothing.
        let mut late = silent.swap_remove(0);
        late.write_all(request("").as_bytes()).unwrap();
        read_head(&mut late).unwrap();
        assert_eq!(WebClient::upgraded(late).end().1, Some(1008));
        drop((silent, tcp, web));
        wait_until(TIMEOUT, "both places", || {
            let mut clients = [(); 2].map(|()| WebClient::open(&server, ""));
            clients.iter_mut().all(|it| it.connect("") == "PONG")
        });
    });
}
