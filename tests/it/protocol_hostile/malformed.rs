//! Test case P2: malformed protocol lines. Each must cause the right error and affect no other
//! client.

use gnatsd_support::{RawClient, Server, both_drivers};

const UNKNOWN_OPERATION: &[u8] = b"-ERR 'Unknown Protocol Operation'\r\n";
const NO_MESSAGE: &[u8] = b"";

/// Malformed input, and everything that the server sends before it closes the connection.
const MALFORMED_LINES: [(&[u8], &[u8]); 93] = [
    // Unknown operations.
    (b"FOO\r\n", UNKNOWN_OPERATION),
    (b"foo bar\r\n", UNKNOWN_OPERATION),
    (b"P\r\n", UNKNOWN_OPERATION),
    (b"PI\r\n", UNKNOWN_OPERATION),
    (b"PIN\r\n", UNKNOWN_OPERATION),
    (b"PIN G\r\n", UNKNOWN_OPERATION),
    (b"PO\r\n", UNKNOWN_OPERATION),
    (b"PU\r\n", UNKNOWN_OPERATION),
    (b"S\r\n", UNKNOWN_OPERATION),
    (b"SU\r\n", UNKNOWN_OPERATION),
    (b"SUBS a 1\r\n", UNKNOWN_OPERATION),
    (b"SUB\ra 1\r\n", UNKNOWN_OPERATION),
    (b"UNSU 1\r\n", UNKNOWN_OPERATION),
    (b"UNSUBS 1\r\n", UNKNOWN_OPERATION),
    (b"CONNEC {}\r\n", UNKNOWN_OPERATION),
    (b"CONECT {}\r\n", UNKNOWN_OPERATION),
    (b"INF {}\r\n", UNKNOWN_OPERATION),
    (b"+\r\n", UNKNOWN_OPERATION),
    (b"+O\r\n", UNKNOWN_OPERATION),
    (b"OK\r\n", UNKNOWN_OPERATION),
    (b"-\r\n", UNKNOWN_OPERATION),
    (b"-ER x\r\n", UNKNOWN_OPERATION),
    (b"-ERR\r\n", UNKNOWN_OPERATION),
    (b"-ERRx\r\n", UNKNOWN_OPERATION),
    (b"ERR x\r\n", UNKNOWN_OPERATION),
    (b"\r\n", UNKNOWN_OPERATION),
    (b"\n", UNKNOWN_OPERATION),
    (b"\r\n\r\n", UNKNOWN_OPERATION),
    (b" PING\r\n", UNKNOWN_OPERATION),
    (b"\tSUB a 1\r\n", UNKNOWN_OPERATION),
    (b"\0PING\r\n", UNKNOWN_OPERATION),
    (b"\xef\xbb\xbfPING\r\n", UNKNOWN_OPERATION),
    (b"\xff\xff\xff\xff", UNKNOWN_OPERATION),
    (b"{\"verbose\":false}\r\n", UNKNOWN_OPERATION),
    (b"\"CONNECT\"\r\n", UNKNOWN_OPERATION),
    (b"P\0ING\r\n", UNKNOWN_OPERATION),
    (b"PUB\r\n", UNKNOWN_OPERATION),
    (b"PUB\n", UNKNOWN_OPERATION),
    (b"PUB\x0ba 1\r\n", UNKNOWN_OPERATION),
    (b"SUB\r\n", UNKNOWN_OPERATION),
    (b"UNSUB\r\n", UNKNOWN_OPERATION),
    (b"HPUB\r\n", UNKNOWN_OPERATION),
    (b"HPU a 0 0\r\n", UNKNOWN_OPERATION),
    // Other protocols.
    (b"GET / HTTP/1.1\r\nHost: a\r\n\r\n", UNKNOWN_OPERATION),
    (b"POST /varz HTTP/1.0\r\n\r\n", UNKNOWN_OPERATION),
    (b"HEAD / HTTP/1.1\r\n\r\n", UNKNOWN_OPERATION),
    (b"OPTIONS * HTTP/1.1\r\n\r\n", UNKNOWN_OPERATION),
    (b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", UNKNOWN_OPERATION),
    (
        b"\x16\x03\x01\x00\xa5\x01\x00\x00\xa1\x03\x03",
        UNKNOWN_OPERATION,
    ),
    (b"SSH-2.0-x\r\n", UNKNOWN_OPERATION),
    (b"*1\r\n$4\r\nPING\r\n", UNKNOWN_OPERATION),
    (b"EHLO a\r\n", UNKNOWN_OPERATION),
    (b"\x10\x0c\x00\x04MQTT\x04\x02\x00\x3c", UNKNOWN_OPERATION),
    (b"PROXY TCP4 127.0.0.1 127.0.0.1 1 2\r\n", UNKNOWN_OPERATION),
    // Operations that only servers send.
    (b"MSG a 1 0\r\n\r\n", UNKNOWN_OPERATION),
    (b"msg a 1 0\r\n\r\n", UNKNOWN_OPERATION),
    (b"HMSG a 1 0 0\r\n\r\n", UNKNOWN_OPERATION),
    (b"RS+ A a\r\n", UNKNOWN_OPERATION),
    (b"RS- A a\r\n", UNKNOWN_OPERATION),
    (b"RMSG A a 0\r\n\r\n", UNKNOWN_OPERATION),
    (b"A+ A\r\n", UNKNOWN_OPERATION),
    (b"A- A\r\n", UNKNOWN_OPERATION),
    (b"LS+ a\r\n", UNKNOWN_OPERATION),
    (b"LMSG a 0\r\n\r\n", UNKNOWN_OPERATION),
    // Invalid arguments.
    (b"PUB \r\n", NO_MESSAGE),
    (b"PUB \t \t\r\n", NO_MESSAGE),
    (b"PUB a\r\n", NO_MESSAGE),
    (b"PUB 5\r\nhello\r\n", NO_MESSAGE),
    (b"PUB a b c 0\r\n\r\n", NO_MESSAGE),
    (b"PUB a b c d 0\r\n\r\n", NO_MESSAGE),
    (b"PUB a b\r\n", NO_MESSAGE),
    (b"PUB a 0 b\r\n\r\n", NO_MESSAGE),
    (b"SUB \r\n", NO_MESSAGE),
    (b"SUB a\r\n", NO_MESSAGE),
    (b"SUB a b c d\r\n", NO_MESSAGE),
    (b"UNSUB \r\n", NO_MESSAGE),
    (b"UNSUB \t\r\n", NO_MESSAGE),
    (b"UNSUB 1 2 3\r\n", NO_MESSAGE),
    (b"HPUB \r\n", NO_MESSAGE),
    (b"HPUB a 0\r\n\r\n", NO_MESSAGE),
    (b"HPUB a b c 0 0\r\n\r\n", NO_MESSAGE),
    (b"CONNECT \r\n", NO_MESSAGE),
    (b"CONNECT x\r\n", NO_MESSAGE),
    (b"CONNECT {}{}\r\n", NO_MESSAGE),
    (b"INFO \r\n", NO_MESSAGE),
    (b"INFO x\r\n", NO_MESSAGE),
    (b"-ERR 'Stale Connection'\r\n", NO_MESSAGE),
    // Payloads without a valid line end.
    (b"PUB a 2\r\nhiPING\r\n", UNKNOWN_OPERATION),
    (b"PUB a 2\r\nhi\n\n", UNKNOWN_OPERATION),
    (b"PUB a 2\r\nhi\r\r", UNKNOWN_OPERATION),
    (b"PUB a 2\r\n\r\n\r\nhi", UNKNOWN_OPERATION),
    (b"PUB a 0\r\nPUB a 0\r\n", UNKNOWN_OPERATION),
    (b"HPUB a 2 4\r\nhihihi\r\n", UNKNOWN_OPERATION),
];

fn client_with_headers(server: &Server) -> RawClient {
    let mut client = server.bare_client();
    client.connect_with(r#"{"verbose":false,"pedantic":false,"headers":true}"#);
    client
}

#[test]
fn malformed_lines() {
    both_drivers(|driver| {
        let server = Server::start(driver);
        let mut witness = client_with_headers(&server);
        witness.send("SUB witness 1\r\n");
        witness.ping();
        let mut differences = Vec::new();
        for (line, expected) in MALFORMED_LINES {
            let mut client = client_with_headers(&server);
            client.send(line);
            let got = client.read_to_end();
            if got != expected {
                differences.push(format!("{}: {}", line.escape_ascii(), got.escape_ascii()));
            }
        }
        println!(
            "P2: {} lines, {} differences",
            MALFORMED_LINES.len(),
            differences.len()
        );
        assert!(differences.is_empty(), "{}", differences.join("\n"));
        witness.send("PUB witness 0\r\n\r\n");
        witness.expect("MSG witness 1 0\r\n\r\n");
        witness.ping();
    });
}

/// Interleaves malformed lines byte by byte across many connections, to check that they share
/// no parser state.
#[test]
fn malformed_lines_sent_in_turns_before_connect() {
    both_drivers(|driver| {
        let server = Server::start(driver);
        let mut clients: Vec<_> = MALFORMED_LINES
            .iter()
            .map(|_| server.bare_client())
            .collect();
        let longest = MALFORMED_LINES
            .iter()
            .map(|(line, _)| line.len())
            .max()
            .unwrap_or(0);
        for at in 0..longest {
            for (client, (line, _)) in clients.iter_mut().zip(MALFORMED_LINES) {
                if let Some(byte) = line.get(at..=at) {
                    // The server may have closed the connection already.
                    let _ = client.try_send(byte);
                }
            }
        }
        let mut differences = Vec::new();
        for (client, (line, expected)) in clients.iter_mut().zip(MALFORMED_LINES) {
            let mut got = client.read_to_end();
            // The connection is verbose before CONNECT, so valid operations get `+OK`.
            if got.starts_with(b"+OK\r\n") {
                got.drain(..5);
            }
            // Before CONNECT, the server refuses HPUB without an error message.
            let is_hpub = line.starts_with(b"HPUB ");
            if got != expected && !(is_hpub && got.is_empty()) {
                differences.push(format!("{}: {}", line.escape_ascii(), got.escape_ascii()));
            }
        }
        assert!(differences.is_empty(), "{}", differences.join("\n"));
        server.bare_client().ping();
    });
}

/// Sends each byte value as an operation, and inside a subject, a sid and a payload.
#[test]
fn every_byte_value() {
    both_drivers(|driver| {
        let server = Server::start(driver);
        let mut alone: Vec<_> = (0..=255_u8)
            .map(|byte| (byte, server.bare_client()))
            .collect();
        for (byte, client) in &mut alone {
            client.send([*byte, b'?', b'\r', b'\n']);
        }
        for (byte, client) in &mut alone {
            println!("byte {byte}");
            client.expect_last(UNKNOWN_OPERATION);
        }
        for byte in 0..=255_u8 {
            if b" \t\r\n".contains(&byte) {
                continue;
            }
            println!("byte {byte} in a subject, a sid and a payload");
            let mut client = client_with_headers(&server);
            let word = [b'a', byte, b'b'];
            client.send([b"SUB ", &word[..], b" ", &word, b"\r\n"].concat());
            client.send([b"PUB ", &word[..], b" 3\r\n", &word, b"\r\n"].concat());
            // A `.` splits the subject into two tokens, which makes no difference here.
            client.expect([b"MSG ", &word[..], b" ", &word, b" 3\r\n", &word, b"\r\n"].concat());
            client.ping();
        }
    });
}
