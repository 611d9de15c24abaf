//! Messages to and from WebSocket clients, also slow ones, and the end of their connections.

use std::net::TcpStream;
use std::time::Duration;

use gnatsd_support::{
    Authority, Driver, Server, TIMEOUT, TlsClient, both_drivers, on_shards, on_shards_with_moves,
    process, wait_until,
};
use rustix::process::Signal;
use socket2::SockRef;

use super::client::{DEFLATE, WebClient, compressed, frame, publish};
use super::{TLS, address, builder, with_certificates};

/// Returns a payload that is different for each `number`. Only every second one can be compressed.
fn payload(number: usize, len: usize) -> Vec<u8> {
    let mut state = number as u64 + 1;
    let mut next = |at: usize| {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        if number.is_multiple_of(2) {
            (number + at % 7) as u8
        } else {
            (state >> 56) as u8
        }
    };
    (0..len).map(&mut next).collect()
}

/// Starts a server with or without TLS, and connects two subscribers of `a`. The second one
/// negotiates compression.
fn start(driver: Driver, cores: usize, has_tls: bool, rest: &str) -> (Server, [WebClient; 2]) {
    let authority = Authority::new();
    let keys = format!("compression: true\n{}", if has_tls { TLS } else { "" });
    let server = with_certificates(builder(driver, &keys, rest), &authority)
        .cores(cores)
        .start();
    let tls = has_tls.then(|| TlsClient::new(&authority).config());
    let open = |fields| WebClient::try_open(address(&server), tls.as_ref(), fields).unwrap();
    let clients = ["", DEFLATE].map(|fields| open(fields).subscribed("", "a"));
    (server, clients)
}

/// Publishes more to `a` than the sockets of a subscriber hold, and returns the payloads.
fn publish_backlog(server: &Server) -> Vec<Vec<u8>> {
    let payloads: Vec<_> = (0..24)
        .map(|at| payload(at, if at % 4 < 2 { 900_000 } else { 100 + at }))
        .collect();
    let mut publisher = server.raw_client();
    payloads
        .iter()
        .for_each(|payload| publisher.send(publish("a", payload)));
    publisher.ping();
    payloads
}

/// Options with which a subscriber may start to read late.
const PATIENT: &str = "write_deadline: \"60s\", no_fast_producer_stall: true";

#[test]
fn messages_of_all_sizes_pass_between_tcp_and_websocket() {
    on_shards(&[1, 2], |driver, cores| {
        for has_tls in [false, true] {
            let (server, [mut plain, mut deflating]) = start(driver, cores, has_tls, PATIENT);
            let mut tcp = server.raw_client();
            tcp.subscribe("a", 1);
            for (number, len) in [0, 1, 110, 600, 5000, 65_520, 70_000, 1 << 20, 1 << 20]
                .into_iter()
                .enumerate()
            {
                let payload = payload(number, len);
                let operation = publish("a", &payload);
                plain.send(&operation);
                deflating.write(&compressed(&operation));
                tcp.send(&operation);
                for _ in 0..3 {
                    let got = [plain.message(), deflating.message(), tcp.message()];
                    assert!(
                        got.iter().all(|message| message.payload == payload),
                        "{len} bytes"
                    );
                }
            }
            assert!(deflating.wire_bytes < plain.wire_bytes * 2 / 3);
        }
    });
}

#[test]
fn a_fan_out_reaches_all_kinds_of_clients_in_order() {
    on_shards_with_moves(&[1, 2], |driver, cores| {
        let (server, clients) = start(driver, cores, false, PATIENT);
        let mut clients = Vec::from(clients);
        clients.extend(
            (0..12).map(|at| WebClient::open(&server, ["", DEFLATE][at % 2]).subscribed("", "a")),
        );
        let mut tcp = server.raw_client();
        tcp.subscribe("a", 1);
        let payloads: Vec<_> = (0..1500).map(|at| payload(at, at % 300)).collect();
        let frames = payloads
            .iter()
            .flat_map(|payload| frame(0x82, &publish("a", payload)));
        clients[0].write(&frames.collect::<Vec<u8>>());
        assert!(
            payloads
                .iter()
                .all(|payload| tcp.message().payload == *payload)
        );
        for client in &mut clients {
            assert!(
                payloads
                    .iter()
                    .all(|payload| client.message().payload == *payload)
            );
        }
    });
}

#[test]
fn a_stop_sends_the_close_frame_after_the_pending_data() {
    on_shards(&[1, 2], |driver, cores| {
        for has_tls in [false, true] {
            let (mut server, clients) = start(driver, cores, has_tls, "");
            let mut publisher = server.raw_client();
            publisher.send(publish("a", &[b'x'; 100]).repeat(1000));
            publisher.ping();
            server.signal(Signal::INT);
            for client in clients {
                let (text, code) = client.end();
                assert_eq!(
                    (text.matches("MSG a 1 100\r\n").count(), code),
                    (1000, Some(1001))
                );
            }
            assert_eq!(server.wait_exit(TIMEOUT), Some(0));
        }
    });
}

#[test]
fn a_late_reader_gets_whole_frames_its_pongs_and_the_answer_to_its_close_frame() {
    both_drivers(|driver| {
        for has_tls in [false, true] {
            let (server, clients) = start(driver, 1, has_tls, PATIENT);
            let payloads = publish_backlog(&server);
            for mut client in clients {
                for (at, payload) in payloads.iter().enumerate() {
                    match at {
                        ..4 => client.write(&frame(0x89, b"ping")),
                        4 => client.write(&frame(0x88, &4000_u16.to_be_bytes())),
                        // These pongs must not reset the connection.
                        _ => client.write(&frame(0x8a, b"")),
                    }
                    assert!(client.message().payload == *payload, "message {at}");
                }
                assert!(client.pongs > 0);
                assert_eq!(client.end(), (String::new(), Some(4000)));
            }
        }
    });
}

#[test]
fn a_slow_consumer_is_closed_without_a_close_frame() {
    both_drivers(|driver| {
        for (has_tls, limit) in [
            (false, "max_pending: 2MB"),
            (true, "write_deadline: \"200ms\""),
        ] {
            let (server, mut clients) = start(
                driver,
                1,
                has_tls,
                &format!("no_fast_producer_stall: true, {limit}"),
            );
            for client in &mut clients {
                SockRef::from(&client.wire().stream)
                    .set_recv_buffer_size(64 * 1024)
                    .unwrap();
            }
            wait_until(TIMEOUT, "two slow consumers", || {
                publish_backlog(&server);
                server.varz()["slow_consumers"] == 2
            });
            server.wait_log(" - wid:1 - Slow Consumer Detected", TIMEOUT);
            assert_eq!(clients.map(|client| client.end().1), [None, None]);
        }
    });
}

#[test]
fn lame_duck_mode_closes_the_port_and_then_its_clients() {
    both_drivers(|driver| {
        let rest = "lame_duck_duration: \"400ms\", lame_duck_grace_period: \"200ms\"";
        let (mut server, mut clients) = start(driver, 1, false, rest);
        server.signal(Signal::USR2);
        clients
            .iter_mut()
            .for_each(|client| client.wait_info(|info| info["ldm"] == true));
        assert!(TcpStream::connect(address(&server)).is_err());
        assert_eq!(clients.map(|client| client.end().1), [Some(1001); 2]);
        assert_eq!(server.wait_exit(TIMEOUT), Some(0));
    });
}

#[test]
fn pongs_of_websocket_do_not_keep_a_stale_client() {
    both_drivers(|driver| {
        let server = builder(driver, "ping_interval: \"50ms\"", "ping_max: 1").start();
        let (mut tcp, mut client) = (server.raw_client(), WebClient::open(&server, ""));
        assert_eq!(client.line(), "PING");
        client.write(&frame(0x8a, b""));
        assert_eq!(
            client.end(),
            ("-ERR 'Stale Connection'\r\n".to_owned(), Some(1001))
        );
        tcp.ping();
    });
}

#[test]
fn an_idle_connection_takes_at_most_2_kb() {
    both_drivers(|driver| {
        const COUNT: usize = 900;
        process::raise_nofile();
        let server = builder(driver, "", "").cores(1).start();
        let connect = |at| {
            WebClient::open(&server, "User-Agent: Mozilla/5.0\r\n")
                .subscribed("", &format!("a.{at}"))
        };
        let first: Vec<_> = (0..100).map(connect).map(WebClient::into_socket).collect();
        let before = server.rss_bytes();
        let rest: Vec<_> = (0..COUNT)
            .map(connect)
            .map(WebClient::into_socket)
            .collect();
        let each = || server.rss_bytes().saturating_sub(before) / COUNT as u64;
        println!(
            "{} bytes for each of {} connections",
            each(),
            first.len() + rest.len()
        );
        wait_until(
            Duration::from_secs(10),
            "2000 bytes for each connection",
            || each() <= 2000,
        );
    });
}
