//! Tests with minimal servers that cause events which are rare with real servers.

use super::*;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::thread::{self, JoinHandle};

/// Number of bytes the test server reads between PINGs. Deliberately not a multiple of the message
/// length.
const PING_EVERY_BYTES: usize = 10_007;

/// Number of messages that the tests publish in the measured phase.
const MESSAGES: u64 = 20_000;

/// Starts a server that accepts one connection and repeatedly sends PINGs. Its thread returns all
/// received bytes.
fn pinging_server() -> (Load, JoinHandle<Vec<u8>>) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let load = Load {
        server: listener.local_addr().unwrap().to_string().into(),
        stop: Stop::Messages(MESSAGES),
        ..Load::default()
    };
    let thread = thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        stream.write_all(b"INFO {} \r\n").unwrap();
        let mut received = Vec::new();
        let mut answered = 0;
        while let Some(bytes) = read(&mut stream, PING_EVERY_BYTES) {
            received.extend_from_slice(&bytes);
            let asked = received
                .windows(6)
                .filter(|bytes| bytes == b"PING\r\n")
                .count();
            let answers = "PONG\r\n".repeat(asked - answered) + "PING\r\n";
            answered = asked;
            // The client may have disconnected.
            let _ = stream.write_all(answers.as_bytes());
        }
        received
    });
    (load, thread)
}

fn read(stream: &mut TcpStream, at_most: usize) -> Option<Vec<u8>> {
    let mut buffer = vec![0; at_most];
    match stream.read(&mut buffer) {
        Ok(0) | Err(_) => None,
        Ok(count) => {
            buffer.truncate(count);
            Some(buffer)
        }
    }
}

#[test]
fn a_ping_is_answered_between_two_messages() {
    let (load, server) = pinging_server();
    let outcome = run(&"pub:16".parse().unwrap(), &load).unwrap();
    assert_eq!(outcome.counted, MESSAGES);

    let received = String::from_utf8(server.join().unwrap()).unwrap();
    let mut lines = received.split_terminator("\r\n");
    let (mut messages, mut pongs) = (0, 0);
    while let Some(line) = lines.next() {
        match line {
            "PUB foo 16" => {
                assert_eq!(lines.next(), Some("xxxxxxxxxxxxxxxx"));
                messages += 1;
            }
            "PONG" => pongs += 1,
            "PING" => {}
            line => assert!(line.starts_with("CONNECT "), "{line:?}"),
        }
    }
    // The warm-up phase sends a tenth of the messages in addition.
    assert_eq!(messages, MESSAGES + MESSAGES / 10);
    assert!(pongs > 10, "{pongs}");
}

#[test]
fn closed_server_connection_is_an_error() {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let server = listener.local_addr().unwrap().to_string();
    let thread = thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        stream.write_all(b"INFO {} \r\n").unwrap();
        while !read(&mut stream, 1000).unwrap().ends_with(b"PING\r\n") {}
        stream
            .write_all(b"PONG\r\n-ERR 'Stale Connection'\r\n")
            .unwrap();
        // Read the remaining input. Otherwise a connection reset could discard the error message.
        stream.shutdown(std::net::Shutdown::Write).unwrap();
        while read(&mut stream, 100_000).is_some() {}
    });
    let load = Load {
        server: server.into(),
        ..Load::default()
    };
    let error = run(&"pub:16".parse().unwrap(), &load).unwrap_err();
    assert!(error.to_string().contains("Stale Connection"), "{error}");
    thread.join().unwrap();
}
