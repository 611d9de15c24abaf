//! Tests of the HTTP server with the real pages and simulated shards.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use gnatsd_access::http::HEAD_BYTES_MAX;

use super::SHARD_UNAVAILABLE_BODY;
use super::connection_limit::connections_max;
use crate::monitor::tests::{FakeShards, Fault, cids, conn, connect, exchange, get, page, serve};

/// Upper bound on the response time in these tests. A request stuck behind an idle connection would
/// take 5 s.
const SOON: Duration = Duration::from_secs(4);

#[test]
fn any_method_on_one_connection() {
    let (addr, _) = serve(FakeShards::default());
    let mut requests = String::new();
    for method in ["GET", "POST", "DELETE", "OPTIONS", "HEAD", "BREW"] {
        requests +=
            &format!("{method} /healthz HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\n\r\nabc");
    }
    requests += "OPTIONS * HTTP/1.1\r\nHost: x\r\n\r\n";
    requests += "GET /healthz HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";
    let text = exchange(addr, &requests);
    assert_eq!(text.matches("HTTP/1.1 200 OK\r\n").count(), 8, "{text}");
    assert_eq!(text.matches(r#"{"status":"ok"}"#).count(), 6, "{text}");
    assert_eq!(text.matches("Connection: close\r\n").count(), 1, "{text}");
    assert_eq!(text.matches("Content-Length: 15\r\n").count(), 7, "{text}");
}

#[test]
fn long_pages_come_in_chunks_and_whole() {
    let (addr, _) = serve(FakeShards {
        conns: (1..=500).map(conn).collect(),
        ..FakeShards::default()
    });
    let text = exchange(
        addr,
        "GET /connz HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n",
    );
    let (head, mut rest) = text.split_once("\r\n\r\n").unwrap();
    assert!(head.contains("\r\nTransfer-Encoding: chunked"), "{head}");
    let mut body = String::new();
    loop {
        let (size, tail) = rest.split_once("\r\n").unwrap();
        let (chunk, tail) = tail.split_at(usize::from_str_radix(size, 16).unwrap());
        body += chunk;
        rest = tail.strip_prefix("\r\n").unwrap();
        if chunk.is_empty() {
            break;
        }
    }
    assert_eq!(rest, "");
    assert_eq!(cids(&serde_json::from_str(&body).unwrap()).len(), 500);
}

#[test]
fn invalid_request_ends_only_its_connection() {
    let (addr, _) = serve(FakeShards::default());
    let large = format!(
        "GET / HTTP/1.1\r\nHost: x\r\nX: {}\r\n\r\n",
        "y".repeat(HEAD_BYTES_MAX)
    );
    let cases = [
        ("CONNECT {}\r\nPING\r\n\r\n", "400 Bad Request"),
        ("\0\u{1}\u{2}\n\n", "400 Bad Request"),
        (
            "GET / HTTP/1.1\r\n\r\n",
            "400 Bad Request: missing required Host header",
        ),
        (large.as_str(), "431 Request Header Fields Too Large"),
    ];
    for (request, status) in cases {
        let text = exchange(addr, request);
        assert!(
            text.starts_with(&format!("HTTP/1.1 {status}\r\n")),
            "{text}"
        );
        assert!(text.ends_with(&format!("\r\n\r\n{status}")), "{text}");
    }
    // A body that is not read neither prevents the response nor takes memory for its announced
    // length.
    for body in [
        "Content-Length: 999999999999999999\r\n\r\nx",
        "Transfer-Encoding: chunked\r\n\r\n5\r\nhel",
    ] {
        let mut stream = connect(addr);
        write!(stream, "POST /healthz HTTP/1.1\r\nHost: x\r\n{body}").unwrap();
        let mut text = String::new();
        stream.read_to_string(&mut text).unwrap();
        assert!(text.ends_with(r#"{"status":"ok"}"#), "{text}");
    }
    drop(connect(addr));
    page(addr, "/healthz");
}

#[test]
fn cookies_of_many_applications_are_accepted() {
    let (addr, _) = serve(FakeShards::default());
    let cookies = "x".repeat(HEAD_BYTES_MAX - 100);
    let text = exchange(
        addr,
        &format!("GET /healthz HTTP/1.0\r\nCookie: s={cookies}\r\n\r\n"),
    );
    assert!(text.starts_with("HTTP/1.0 200 OK\r\n"), "{text}");
}

#[test]
fn shard_failure_affects_one_response() {
    let (addr, fake) = serve(FakeShards::default());
    *fake.fault.lock().unwrap() = Some(Fault::Unavailable);
    for path in ["/varz", "/subsz"] {
        let (status, kind, body) = get(addr, path);
        assert_eq!(
            (status, kind.as_str()),
            (503, "text/plain; charset=utf-8"),
            "{path}"
        );
        assert_eq!(body, SHARD_UNAVAILABLE_BODY);
    }
    page(addr, "/healthz");
    *fake.fault.lock().unwrap() = Some(Fault::Panics);
    for _ in 0..10 {
        assert_eq!(exchange(addr, "GET /subsz HTTP/1.0\r\n\r\n"), "");
    }
    *fake.fault.lock().unwrap() = None;
    page(addr, "/subsz");
}

/// Opens `count` connections, and sends a request for `path` on each.
fn burst(addr: SocketAddr, path: &str, count: usize) -> Vec<TcpStream> {
    let request = format!("GET {path} HTTP/1.0\r\n\r\n");
    let open = |_| {
        let mut stream = connect(addr);
        stream.write_all(request.as_bytes()).unwrap();
        stream
    };
    (0..count).map(open).collect()
}

/// Reads the response on a connection, and returns its status.
fn status(mut stream: TcpStream) -> u16 {
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    text.split(' ').nth(1).expect("a status").parse().unwrap()
}

#[test]
fn requests_of_a_burst_wait_and_health_is_answered_meanwhile() {
    let (addr, fake) = serve(FakeShards::default());
    *fake.fault.lock().unwrap() = Some(Fault::Blocks);
    let (lists, pages) = (burst(addr, "/subsz", 40), burst(addr, "/varz", 20));
    page(addr, "/healthz");
    *fake.fault.lock().unwrap() = None;
    let statuses: Vec<u16> = lists.into_iter().chain(pages).map(status).collect();
    assert_eq!(statuses, [200; 60]);
}

#[test]
fn request_beyond_the_limit_is_refused_with_a_status_and_health_is_answered() {
    let (addr, fake) = serve(FakeShards::default());
    *fake.fault.lock().unwrap() = Some(Fault::Blocks);
    let waiting = burst(addr, "/subsz", connections_max());
    // Connections are accepted in their order, so this one follows all others.
    let (code, _, body) = get(addr, "/varz");
    assert_eq!((code, body.starts_with("too many requests")), (503, true));
    page(addr, "/healthz");
    *fake.fault.lock().unwrap() = None;
    assert!(waiting.into_iter().map(status).all(|code| code == 200));
}

#[test]
fn idle_connections_do_not_block_new_ones() {
    let (addr, _) = serve(FakeShards::default());
    let mut idlers: Vec<TcpStream> = (0..connections_max() + 10).map(|_| connect(addr)).collect();
    for idler in &mut idlers {
        // Writing fails on connections that were already replaced.
        let _ = idler.write_all(b"GET /varz HT");
    }
    let start = Instant::now();
    page(addr, "/healthz");
    assert!(start.elapsed() < SOON, "{:?}", start.elapsed());
}

/// Checks that a flood of idle connections cannot lock out a slow client from the same address.
#[test]
fn request_is_served_after_many_new_connections() {
    let (addr, _) = serve(FakeShards::default());
    let mut slow = connect(addr);
    let _idlers: Vec<TcpStream> = (0..connections_max() / 2).map(|_| connect(addr)).collect();
    slow.write_all(b"GET /healthz HTTP/1.0\r\n\r\n").unwrap();
    let mut text = String::new();
    slow.read_to_string(&mut text).unwrap();
    assert!(text.starts_with("HTTP/1.0 200 OK\r\n"), "{text}");
}

#[test]
fn incomplete_request_times_out() {
    let (addr, _) = serve(FakeShards::default());
    let start = Instant::now();
    let mut silent = connect(addr);
    assert_eq!(exchange(addr, "GET /varz HTTP/1.1\r\nHost: x\r\n"), "");
    assert_eq!(silent.read(&mut [0]).unwrap(), 0);
    let passed = start.elapsed();
    assert!(
        passed > Duration::from_secs(4) && passed < Duration::from_secs(8),
        "{passed:?}"
    );
}
