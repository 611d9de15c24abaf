//! Tests with thousands of connections: opening and closing them, and the resources that they need.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use gnatsd_support::{
    Driver, RawClient, Server, TIMEOUT, both_drivers, heavy, process, wait_until,
};
use socket2::SockRef;

/// Timeout for expected log lines and asynchronous state changes.
const LIMIT: Duration = TIMEOUT;

/// Additional memory that the server may use for buffers and thread stacks, in bytes.
const SLACK_BYTES: u64 = 1 << 20;

const CONNECT: &str = "CONNECT {\"verbose\":false,\"pedantic\":false}\r\n";

/// How a client closes its connection.
#[derive(Clone, Copy, Debug)]
enum End {
    Orderly,
    Reset,
    /// The client shuts down its write half and reads the remaining data.
    HalfClosed,
    /// The client closes the connection halfway through a payload.
    MidPayload,
    /// The client resets the connection halfway through a payload.
    MidPayloadReset,
    /// The client closes the connection without sending anything and without reading INFO.
    Unread,
}

const ALL_ENDS: [End; 6] = [
    End::Orderly,
    End::Reset,
    End::HalfClosed,
    End::MidPayload,
    End::MidPayloadReset,
    End::Unread,
];

/// Opens a connection and closes it in the given way.
fn open_and_close(address: SocketAddr, end: End) {
    let mut stream = TcpStream::connect(address).expect("connect");
    let limit = stream.set_read_timeout(Some(LIMIT));
    limit.expect("set a read timeout");
    if matches!(end, End::Unread) {
        return;
    }
    stream
        .write_all(format!("{CONNECT}SUB churn.{end:?} 1\r\nPING\r\n").as_bytes())
        .expect("send");
    read_until(&mut stream, b"PONG\r\n");
    let mut payload = b"PUB churn 200000\r\n".to_vec();
    payload.resize(100_000, b'x');
    let reset = |stream: &TcpStream| {
        SockRef::from(stream)
            .set_linger(Some(Duration::ZERO))
            .expect("set SO_LINGER");
    };
    match end {
        End::Orderly | End::Unread => {}
        End::Reset => reset(&stream),
        End::HalfClosed => {
            stream.write_all(b"PING\r\n").expect("send");
            stream.shutdown(Shutdown::Write).expect("half close");
            let mut rest = Vec::new();
            stream.read_to_end(&mut rest).expect("the server closes");
            assert_eq!(rest, b"PONG\r\n");
        }
        End::MidPayload => stream.write_all(&payload).expect("send"),
        End::MidPayloadReset => {
            stream.write_all(&payload[..1000]).expect("send");
            reset(&stream);
        }
    }
}

fn read_until(stream: &mut TcpStream, end: &[u8]) {
    let mut got = Vec::new();
    let mut buffer = [0; 4096];
    while !got.ends_with(end) {
        let count = stream.read(&mut buffer).expect("an answer");
        assert!(count > 0, "closed after {}", got.escape_ascii());
        got.extend_from_slice(&buffer[..count]);
    }
}

/// Opens and closes `count` connections, two at a time.
fn churn(address: SocketAddr, count: usize) {
    thread::scope(|scope| {
        for half in 0..2 {
            scope.spawn(move || {
                for number in (half..count).step_by(2) {
                    open_and_close(address, ALL_ENDS[number / 2 % ALL_ENDS.len()]);
                }
            });
        }
    });
}

/// Returns a quantile of a sorted list. For example, a `part` of `0.5` is the median.
fn quantile(sorted: &[Duration], part: f64) -> Duration {
    let at = (sorted.len() as f64 * part) as usize;
    sorted[at.min(sorted.len() - 1)]
}

/// Opens a connection, subscribes to `idle.<number>` and sends a PING. The PONG is not read.
fn idle_connection(address: SocketAddr, number: usize) -> TcpStream {
    let mut stream = TcpStream::connect(address).expect("connect");
    let limit = stream.set_read_timeout(Some(LIMIT));
    limit.expect("set a read timeout");
    let text = format!("{CONNECT}SUB idle.{number} 1\r\nPING\r\n");
    stream.write_all(text.as_bytes()).expect("send");
    stream
}

const IDLE_CONNECTIONS: usize = 9000;

fn server_with_nofile(driver: Driver, count: u32) -> Server {
    Server::with(driver).ulimit_nofile(count).monitor().start()
}

/// Connections must not leak file descriptors or memory, no matter how they are closed.
#[test]
fn x3_churn() {
    both_drivers(|driver| {
        let _alone = heavy();
        let server = Server::start(driver);
        server.wait_log("Server is ready", LIMIT);
        // These can include a file that the C library reads for a moment when a thread starts.
        let at_start = process::descriptors(server.pid());
        let fds = at_start.len();
        let has_no_others = || process::descriptors(server.pid()).is_subset(&at_start);
        // This fills the list of closed connections, which has 10 000 entries.
        churn(server.address(), 10_500);
        wait_until(
            LIMIT,
            "descriptors of the first churn closed",
            has_no_others,
        );
        let base = server.rss_bytes();
        let begin = Instant::now();
        churn(server.address(), 2000);
        let took = begin.elapsed();
        let back = wait_until(LIMIT, "descriptors closed", has_no_others);
        let allowed = base + (base / 20).max(SLACK_BYTES);
        wait_until(LIMIT, "memory at its base", || {
            server.rss_bytes() <= allowed
        });
        println!(
            "X3 {}: 2000 connections in {took:.2?}, {fds} descriptors again after {back:.1?}, RSS {} KiB, was {} KiB",
            driver.name(),
            server.rss_bytes() / 1024,
            base / 1024,
        );
        server.raw_client();
    });
}

/// When the server runs out of file descriptors, existing connections must keep working. New
/// ones must be served once descriptors are available again.
#[test]
fn e1_out_of_file_descriptors() {
    both_drivers(|driver| {
        let _alone = heavy();
        let server = Server::with(driver).cores(2).ulimit_nofile(64).start();
        let mut old: Vec<RawClient> = (0..8).map(|_| server.raw_client()).collect();
        let mut dials: Vec<TcpStream> = (0..100)
            .map(|_| TcpStream::connect(server.address()).expect("the kernel takes connections"))
            .collect();
        server.wait_log("Accept Error", LIMIT);
        // The pauses between two attempts double up to this time. Only then is the CPU time
        // constant.
        server.wait_log("sleeping 1000ms", LIMIT);
        let mut pings = Vec::new();
        let load = process::lowest_load(server.pid(), 0.05, || {
            let begin = Instant::now();
            while begin.elapsed() < Duration::from_secs(2) {
                for client in &mut old {
                    let sent = Instant::now();
                    client.ping();
                    pings.push(sent.elapsed());
                }
                thread::sleep(Duration::from_millis(100));
            }
        });
        pings.sort_unstable();

        // Served connections have received INFO. The first of the others is the next one to be
        // served.
        let is_served = |stream: &TcpStream| {
            stream.set_nonblocking(true).expect("set non-blocking");
            let is_served = stream.peek(&mut [0]).is_ok();
            stream.set_nonblocking(false).expect("set blocking");
            is_served
        };
        let served = dials.iter().take_while(|stream| is_served(stream)).count();
        assert!(
            served > 0 && served < dials.len(),
            "{served} of 100 dials served"
        );
        let mut waiting = dials.split_off(served);
        let log = server.log_mark();
        let begin = Instant::now();
        drop(dials);
        waiting[0]
            .set_read_timeout(Some(LIMIT))
            .expect("set a read timeout");
        read_until(&mut waiting[0], b"\r\n");
        let took = begin.elapsed();
        println!(
            "E1 {}: {served} of 100 dials served, CPU {:.2} % of a core, PING of the old p99 {:.1?}, \
             served {took:.2?} after descriptors came back",
            driver.name(),
            load * 100.0,
            quantile(&pings, 0.99),
        );
        assert!(load <= 0.05, "{load} of a core");
        for client in &mut old {
            client.ping();
        }
        let errors = server.log()[log..].matches("Accept Error").count();
        assert!(
            errors < 10,
            "{errors} accept errors after descriptors came back"
        );
    });
}

/// Idle connections must use little memory and CPU time, and must still receive messages (test
/// case X6).
#[test]
fn idle_connections_need_little_memory_and_cpu() {
    both_drivers(|driver| {
        let _alone = heavy();
        process::raise_nofile();
        let server = server_with_nofile(driver, 20_000);
        let mut clients: Vec<TcpStream> = (IDLE_CONNECTIONS..)
            .take(50)
            .map(|number| idle_connection(server.address(), number))
            .collect();
        for client in &mut clients {
            read_until(client, b"PONG\r\n");
        }
        let base = server.rss_bytes();
        let begin = Instant::now();
        let mut idle: Vec<TcpStream> = (0..IDLE_CONNECTIONS)
            .map(|number| idle_connection(server.address(), number))
            .collect();
        for client in &mut idle {
            read_until(client, b"PONG\r\n");
        }
        let made = begin.elapsed();
        assert_eq!(
            server.varz()["connections"],
            IDLE_CONNECTIONS + clients.len()
        );
        let each = server.rss_bytes().saturating_sub(base) as f64 / IDLE_CONNECTIONS as f64;

        // CPU time is measured here, so the duration is fixed.
        let sleep = || thread::sleep(Duration::from_secs(3));
        let load = process::lowest_load(server.pid(), 0.01, sleep);

        let mut publisher = server.raw_client();
        let mut delays = Vec::new();
        for number in (0..IDLE_CONNECTIONS).step_by(IDLE_CONNECTIONS / 30) {
            let sent = Instant::now();
            publisher.send(format!("PUB idle.{number} 2\r\nhi\r\n"));
            read_until(&mut idle[number], b"hi\r\n");
            delays.push(sent.elapsed());
            // The shard must be asleep again before the next message.
            thread::sleep(Duration::from_millis(20));
        }
        delays.sort_unstable();
        println!(
            "idle {}: {IDLE_CONNECTIONS} connections in {made:.2?}, {each:.0} bytes each, CPU {:.3} % of a core; \
             X6: delivery after {:.2?} (median), {:.2?} (p90), {:.2?} (worst)",
            driver.name(),
            load * 100.0,
            quantile(&delays, 0.5),
            quantile(&delays, 0.9),
            quantile(&delays, 1.0),
        );
        drop(idle);
        wait_until(LIMIT, "all of them gone", || {
            server.varz()["connections"] == clients.len() + 1
        });
        assert!(each <= 2048.0, "{each} bytes for an idle connection");
        assert!(load <= 0.01, "{load} of a core");
        assert_eq!(server.rescues(), 0, "a shard was not woken for a message");
    });
}
