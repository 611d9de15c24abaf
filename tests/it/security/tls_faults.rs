//! Test case T1: invalid and unfinished TLS handshakes, and TLS on a port without TLS.
//!
//! The server must close such a connection immediately or after the handshake timeout. Other
//! clients must not be affected.

use std::fmt::Write as _;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use gnatsd_support::certs::Subject;
use gnatsd_support::load::StopOnDrop;
use gnatsd_support::times::probe_until;
use gnatsd_support::watched_connections::{
    WatchedConnection, bounds, read_all_available, wait_until_all_closed,
};
use gnatsd_support::{
    Authority, Driver, RawClient, Server, TlsClient, assert_has_lasted, heavy, is_soak_run, long,
    on_shards, process, repeat_if_delayed, wait_until,
};
use rustix::process::Signal;
use rustls::pki_types::ServerName;
use rustls::version::TLS12;
use rustls::{ClientConfig, ClientConnection};

use super::tls_policy::old_client_hello;
use super::{EVENT_TIMEOUT, connect_line, tls_builder};

/// TLS handshake timeout used by most tests in this module.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_millis(1500);

/// Number of clients that connect and send nothing.
const SILENT_CLIENTS: usize = 1000;

/// Maximum memory that the server may use for a client that has sent nothing, in bytes.
const BYTES_PER_SILENT_CLIENT: u64 = 4 * 1024;

/// Number of handshakes to leave unfinished, chosen to exceed the per-shard limit.
const UNFINISHED_HANDSHAKES: usize = 1300;

/// Maximum server memory growth after many failed handshakes, in bytes.
///
/// Allows 8 MiB for freed memory that the server retains, and 4 MiB for everything else.
const MEMORY_GROWTH_MAX: u64 = (8 + 4) * 1024 * 1024;

/// Number of clients that send an incomplete certificate message.
const CERTIFICATE_CLIENTS: usize = 2000;

/// Maximum memory that the server may use for an unfinished handshake, in bytes.
const BYTES_PER_HANDSHAKE: u64 = 32 * 1024;

/// Number of clients that start a handshake while the server process is suspended.
const WAITING_CLIENTS: usize = 40;

const NOT_TLS: &str = "tls: first record does not look like a TLS handshake";

/// Error logged when a TLS handshake times out.
const TIMED_OUT: &str = "i/o timeout";

/// Starts a server that requires TLS and uses [`HANDSHAKE_TIMEOUT`].
fn start_server(driver: Driver, authority: &Authority, cores: usize) -> Server {
    let builder = tls_builder(driver, authority, "timeout: 1.5", "");
    builder.cores(cores).monitor().args(&["-D"]).start()
}

/// Returns the encoded `ClientHello` for a client configuration.
fn client_hello(config: &Arc<ClientConfig>) -> Vec<u8> {
    let name = ServerName::try_from("localhost").expect("a name");
    let mut tls = ClientConnection::new(Arc::clone(config), name).expect("a connection");
    let mut bytes = Vec::new();
    while tls.wants_write() {
        tls.write_tls(&mut bytes).expect("bytes in memory");
    }
    bytes
}

/// Returns a maximum-size TLS record containing the first part of an even longer handshake message.
fn partial_client_hello() -> Vec<u8> {
    let mut record = vec![22, 3, 1, 0x40, 0, 1, 0, 0xff, 0xf0, 3, 3];
    record.resize(5 + 0x4000, b'a');
    record
}

/// Returns the TLS 1.2 records with the first 23 KiB of a certificate message.
fn partial_certificates() -> Vec<u8> {
    let mut message = vec![11, 0, 0x5f, 0xff, 0, 0x5f, 0xfc, 0, 0x5f, 0xf9];
    message.resize(23 * 1024, b'a');
    let records = message.chunks(0x4000).map(|chunk| {
        let len = u16::try_from(chunk.len())
            .expect("a short record")
            .to_be_bytes();
        [&[22, 3, 3, len[0], len[1]], chunk].concat()
    });
    records.collect::<Vec<_>>().concat()
}

/// Invalid or unfinished TLS handshake, with the log message that it should produce.
struct Fault {
    name: &'static str,
    bytes: Vec<u8>,
    /// Whether the client shuts down its write half after sending.
    is_closed_after: bool,
    log_text: &'static str,
}

fn faults(authority: &Authority) -> Vec<Fault> {
    let whole = client_hello(&TlsClient::new(authority).config());
    let fault = |name, bytes: &[u8], log_text| Fault {
        name,
        bytes: bytes.to_vec(),
        is_closed_after: false,
        log_text,
    };
    let then_close = |fault: Fault| Fault {
        is_closed_after: true,
        ..fault
    };
    let oversized = [&[22, 3, 1, 0xff, 0xff][..], &[0; 65_535]].concat();
    let endless = [
        &[22, 3, 1, 0x40, 0, 1, 0xff, 0xff, 0xff][..],
        &vec![0; 0x4000 - 4],
    ]
    .concat();
    vec![
        fault(
            "CONNECT",
            (connect_line("") + "PING\r\n").as_bytes(),
            NOT_TLS,
        ),
        fault("HTTP", b"GET / HTTP/1.1\r\n\r\n", NOT_TLS),
        fault("one byte", b"C", NOT_TLS),
        fault("zeros", &[0; 4000], NOT_TLS),
        fault("application data", &[23, 3, 3, 0, 1, 0], NOT_TLS),
        fault(
            "a record that cannot be",
            &oversized,
            "tls: oversized record received",
        ),
        fault("a message that has no end", &endless, "tls: "),
        fault(
            "a message of many records",
            &[partial_client_hello(), partial_client_hello()].concat(),
            "tls: handshake message too large",
        ),
        fault(
            "nonsense in a record",
            &[22, 3, 1, 0, 5, 9, 9, 9, 9, 9],
            "tls: ",
        ),
        fault(
            "an old version",
            &old_client_hello(2),
            "tls: client offered only unsupported versions: [302 301]",
        ),
        fault("two bytes of a hello", &whole[..2], TIMED_OUT),
        fault("half a hello", &whole[..whole.len() / 2], TIMED_OUT),
        fault("a hello and no more", &whole, TIMED_OUT),
        fault("nothing", b"", TIMED_OUT),
        then_close(fault("nothing, then the end", b"", "EOF")),
        then_close(fault(
            "half a hello, then the end",
            &whole[..whole.len() / 2],
            "EOF",
        )),
    ]
}

/// Reads until the connection is closed or reset.
fn read_until_closed(stream: &mut TcpStream) {
    stream
        .set_read_timeout(Some(Duration::from_secs(20)))
        .expect("set a read timeout");
    let mut rest = Vec::new();
    // The only possible error is a reset, which also ends the connection.
    if let Err(error) = stream.read_to_end(&mut rest) {
        assert_eq!(
            error.kind(),
            std::io::ErrorKind::ConnectionReset,
            "no end: {error}"
        );
    }
}

/// Returns the TLS handshake log lines for the client on `port`.
fn handshake_log_lines(server: &Server, port: u16) -> String {
    let prefix = format!(" 127.0.0.1:{port} - cid:");
    let log = server.log();
    let mut lines = String::new();
    for line in log
        .lines()
        .filter(|line| line.contains(&prefix) && line.contains("TLS handshake"))
    {
        let _ = writeln!(lines, "{line}");
    }
    lines
}

#[test]
fn t1_invalid_handshakes() {
    on_shards(&[1], |driver, cores| {
        let authority = Authority::new();
        let server = start_server(driver, &authority, cores);
        let fds = server.fd_count();
        for fault in faults(&authority) {
            let begin = Instant::now();
            let client = server.bare_client();
            let mut stream = client.stream().try_clone().expect("a handle");
            // The server may close the connection before it has received everything.
            let _ = stream.write_all(&fault.bytes);
            if fault.is_closed_after {
                stream.shutdown(Shutdown::Write).expect("shut down");
            }
            read_until_closed(&mut stream);
            let took = begin.elapsed();
            let port = client.local_port();
            wait_until(EVENT_TIMEOUT, fault.name, || {
                handshake_log_lines(&server, port).contains("TLS handshake error: ")
            });
            let lines = handshake_log_lines(&server, port);
            println!(
                "T1 {} x{cores}: {}: {took:.1?}, {}",
                driver.name(),
                fault.name,
                lines.trim_end()
            );
            assert!(
                lines.contains("[ERR]") && lines.contains(fault.log_text),
                "{}: {lines}",
                fault.name
            );
            if fault.log_text == TIMED_OUT {
                assert_has_lasted(begin, HANDSHAKE_TIMEOUT);
            }
        }
        wait_until(EVENT_TIMEOUT, "nothing left", || {
            server.varz()["connections"] == 0 && server.fd_count() <= fds
        });
        let config = TlsClient::new(&authority).config();
        server.tls_client(&config).ping();
    });
}

/// A TLS handshake on a plaintext port must be rejected like any other invalid operation.
#[test]
fn t1_tls_on_a_port_without_tls() {
    on_shards(&[1], |driver, cores| {
        let authority = Authority::new();
        for args in [&[][..], &["--auth", "x"]] {
            let server = Server::with(driver).cores(cores).args(args).start();
            let mut client = server.bare_client();
            let port = client.local_port();
            client.send(client_hello(&TlsClient::new(&authority).config()));
            let told = String::from_utf8_lossy(&client.read_to_end()).into_owned();
            let text = if args.is_empty() {
                "Unknown Protocol Operation"
            } else {
                "Authorization Violation"
            };
            // Unread data can reset the connection, and the error message is lost.
            assert!(
                told.is_empty() || told == format!("-ERR '{text}'\r\n"),
                "{told}"
            );
            server.wait_log(&format!("[ERR] 127.0.0.1:{port} - cid:"), EVENT_TIMEOUT);
        }
    });
}

/// Clients that send nothing must use little memory and be disconnected after the handshake
/// timeout.
#[test]
fn t1_silent_clients() {
    on_shards(&[1, 2], |driver, cores| {
        let _alone = heavy();
        process::raise_nofile();
        let authority = Authority::new();
        let server = start_server(driver, &authority, cores);
        let config = TlsClient::new(&authority).config();
        // The first connection allocates memory that the server keeps.
        let mut good = server.tls_client(&config);
        good.ping();
        let base = server.rss_bytes();
        let stop = AtomicBool::new(false);
        let (times, rss, members) = thread::scope(|scope| {
            let _stop = StopOnDrop(&stop);
            let probe = scope.spawn(|| probe_until(&stop, &mut good));
            let mut members: Vec<_> = (0..SILENT_CLIENTS)
                .map(|_| WatchedConnection::open(server.address(), b""))
                .collect();
            let rss = server.rss_bytes();
            wait_until_all_closed(&mut members, EVENT_TIMEOUT, |_| {});
            stop.store(true, Ordering::Relaxed);
            (probe.join().expect("the probe"), rss, members)
        });
        let (least, most) = bounds(members.iter().filter_map(|member| member.ended));
        println!(
            "T1 {} x{cores}: {SILENT_CLIENTS} silent, ended after {least:.2?} to {most:.2?}, RSS +{} KiB, peak {} KiB",
            driver.name(),
            rss.saturating_sub(base) / 1024,
            process::rss_peak_bytes(server.pid()) / 1024,
        );
        // The measured times start after the connection is open, so they can be slightly too short.
        assert!(least >= HANDSHAKE_TIMEOUT.mul_f64(0.8), "{least:?}");
        println!(
            "T1 {} x{cores}: a good client meanwhile: {times}",
            driver.name()
        );
        let bound = SILENT_CLIENTS as u64 * BYTES_PER_SILENT_CLIENT + 4 * 1024 * 1024;
        assert!(rss <= base + bound, "{base} grew to {rss}");
        if is_soak_run() {
            assert!(most < HANDSHAKE_TIMEOUT.mul_f64(1.2), "{most:?}");
            assert!(times.quantile(0.99) <= Duration::from_millis(50), "{times}");
        }
        wait_until(EVENT_TIMEOUT, "all gone", || {
            server.varz()["connections"] == 1
        });
        server.wait_log_count("TLS handshake error: i/o timeout\n", SILENT_CLIENTS);
        assert_eq!(server.rescues(), 0);
    });
}

#[test]
fn t1_unfinished_handshakes_do_not_block_others() {
    on_shards(&[1], |driver, cores| {
        let _alone = heavy();
        process::raise_nofile();
        let authority = Authority::new();
        let builder = tls_builder(driver, &authority, "timeout: 20", "");
        let server = builder.cores(cores).monitor().start();
        let config = TlsClient::new(&authority).config();
        let whole = client_hello(&config);
        let half_message = [&[22, 3, 1, 0, 100][..], &whole[5..105]].concat();
        let kinds = [
            ("a byte", &whole[..1]),
            ("half a record", &whole[..whole.len() / 2]),
            ("half a message", &half_message),
            ("a hello", &whole),
        ];
        for (name, bytes) in kinds {
            let members: Vec<_> = (0..UNFINISHED_HANDSHAKES)
                .map(|_| WatchedConnection::open(server.address(), bytes))
                .collect();
            let begin = Instant::now();
            server.tls_client(&config).ping();
            let took = begin.elapsed();
            println!(
                "T1 {} x{cores}: behind {UNFINISHED_HANDSHAKES} times {name}: {took:.1?}",
                driver.name()
            );
            drop(members);
            wait_until(EVENT_TIMEOUT, "all gone", || {
                server.varz()["connections"] == 0
            });
        }
        assert_eq!(server.rescues(), 0);
    });
}

/// Handshake data that arrives on time must be accepted, even if the server only reads it after
/// the deadline.
#[test]
fn t1_handshakes_while_the_server_is_stopped() {
    on_shards(&[1, 2], |driver, cores| {
        let _alone = heavy();
        let authority = Authority::new();
        let server = start_server(driver, &authority, cores);
        let config = TlsClient::new(&authority).config();
        let start = |client: RawClient| -> std::io::Result<RawClient> {
            let mut client = client.start_tls(&config)?;
            client.connect_quiet();
            Ok(client)
        };
        repeat_if_delayed(Duration::from_millis(100), || {
            let clients: Vec<_> = (0..WAITING_CLIENTS).map(|_| server.bare_client()).collect();
            server.signal(Signal::STOP);
            let failed = thread::scope(|scope| {
                let starting: Vec<_> = clients
                    .into_iter()
                    .map(|client| scope.spawn(move || start(client)))
                    .collect();
                // The server must be stopped for longer than the handshake timeout.
                thread::sleep(HANDSHAKE_TIMEOUT + Duration::from_millis(500));
                server.signal(Signal::CONT);
                let results: Vec<std::io::Result<RawClient>> = starting
                    .into_iter()
                    .map(|thread| thread.join().expect("a client"))
                    .collect();
                results
                    .into_iter()
                    .filter_map(Result::err)
                    .collect::<Vec<_>>()
            });
            assert!(
                failed.is_empty(),
                "{} of {WAITING_CLIENTS} failed: {:?}",
                failed.len(),
                failed[0]
            );
        });
    });
}

#[test]
fn t1_memory_of_failed_handshakes_is_freed() {
    on_shards(&[1], |driver, cores| {
        let _alone = heavy();
        process::raise_nofile();
        let authority = Authority::new();
        let server = start_server(driver, &authority, cores);
        server
            .tls_client(&TlsClient::new(&authority).config())
            .ping();
        let base = server.rss_bytes();
        let bytes = partial_client_hello();
        let mut members: Vec<_> = (0..SILENT_CLIENTS)
            .map(|_| WatchedConnection::open(server.address(), &bytes))
            .collect();
        wait_until_all_closed(&mut members, EVENT_TIMEOUT, |_| {});
        wait_until(EVENT_TIMEOUT, "all gone", || {
            server.varz()["connections"] == 0
        });
        let allowed = base + MEMORY_GROWTH_MAX;
        wait_until(EVENT_TIMEOUT, "memory given back", || {
            server.rss_bytes() <= allowed
        });
        let (rss, peak) = (server.rss_bytes(), process::rss_peak_bytes(server.pid()));
        println!(
            "T1 {} x{cores}: {SILENT_CLIENTS} half messages, RSS +{} KiB, peak +{} KiB",
            driver.name(),
            rss.saturating_sub(base) / 1024,
            peak.saturating_sub(base) / 1024,
        );
    });
}

#[test]
fn t1_memory_of_unfinished_handshakes() {
    on_shards(&[2], |driver, cores| {
        let _alone = heavy();
        process::raise_nofile();
        let authority = Authority::new();
        let builder = tls_builder(driver, &authority, "verify: true, timeout: 60", "");
        let server = builder.cores(cores).monitor().start();
        let tls = TlsClient::new(&authority).identity(&authority.client(Subject::default()));
        server.tls_client(&tls.config()).ping();
        let base = server.rss_bytes();
        let hello = client_hello(&tls.clone().version(&TLS12).config());
        let mut members: Vec<_> = (0..CERTIFICATE_CLIENTS)
            .map(|_| WatchedConnection::open(server.address(), &hello))
            .collect();
        wait_until(EVENT_TIMEOUT * 6, "the certificates of the server", || {
            read_all_available(&mut members);
            members.iter().all(|member| member.answered.is_some())
        });
        let certificates = partial_certificates();
        members
            .iter_mut()
            .for_each(|member| member.send(&certificates));
        // Shards process handshakes in the order in which their data arrives.
        for _ in 0..2 * cores {
            server.tls_client(&tls.config()).ping();
        }
        let each = server.rss_bytes().saturating_sub(base) / CERTIFICATE_CLIENTS as u64;
        println!(
            "T1 {} x{cores}: {each} bytes for an unfinished handshake",
            driver.name()
        );
        assert!(each <= BYTES_PER_HANDSHAKE, "{each} bytes");
        read_all_available(&mut members);
        assert!(members.iter().all(|member| member.ended.is_none()));
    });
}

/// Trickling data one byte at a time must not extend the handshake timeout.
#[test]
fn t1_data_does_not_extend_the_timeout() {
    on_shards(&[1], |driver, cores| {
        let authority = Authority::new();
        let server = start_server(driver, &authority, cores);
        let hello = client_hello(&TlsClient::new(&authority).config());
        // The clients need much longer than the timeout for a record of 4 KiB.
        let record = [22, 3, 3, 0x0f, 0xf0];
        let start = [&hello[..], &record].concat();
        let mut members =
            [&record[..], &start].map(|bytes| WatchedConnection::open(server.address(), bytes));
        wait_until_all_closed(&mut members, EVENT_TIMEOUT * 3, |members| {
            members.iter_mut().for_each(|member| member.send(&[1]));
        });
        let (least, _) = bounds(members.iter().filter_map(|member| member.ended));
        assert!(least >= HANDSHAKE_TIMEOUT.mul_f64(0.8), "{least:?}");
        server.wait_log_count(TIMED_OUT, 2);
    });
}

/// Clients that disconnect mid-handshake must not leak server resources.
#[test]
fn t1_clients_disconnect_during_the_handshake() {
    on_shards(&[2], |driver, cores| {
        let authority = Authority::new();
        let server = start_server(driver, &authority, cores);
        let config = TlsClient::new(&authority).config();
        let whole = client_hello(&config);
        let fds = server.fd_count();
        for round in 0..long(60, 2000) {
            let mut client = server.bare_client();
            match round % 4 {
                0 => client.send(&whole[..round % whole.len()]),
                1 => client.send(&whole),
                2 => drop(client.start_tls(&config).expect("a handshake")),
                _ => {
                    let mut client = client.start_tls(&config).expect("a handshake");
                    client.send(connect_line("") + "SUB gone 1\r\nPUB gone 100\r\nhalf");
                    client.reset();
                }
            }
            if round % 4 < 2 {
                let client = RawClient::connect(server.address());
                client.reset();
            }
        }
        wait_until(EVENT_TIMEOUT, "nothing left", || {
            server.varz()["connections"] == 0 && server.fd_count() <= fds
        });
        assert_eq!(server.subsz("")["num_subscriptions"], 0);
    });
}

/// Each answer to a hello contains one signature, so the answers count the work of the server.
#[test]
fn t1_no_signature_for_a_client_that_has_gone() {
    on_shards(&[1], |driver, cores| {
        let authority = Authority::new();
        let hello = client_hello(&TlsClient::new(&authority).config());
        for key in [authority.server(), authority.slow_server()] {
            let builder = tls_builder(driver, &authority, "", "").cores(cores);
            let server = key.files(builder, "server").start();
            let mut clients: Vec<_> = (0..WAITING_CLIENTS).map(|_| server.bare_client()).collect();
            let has_gone = |number: usize| !number.is_multiple_of(10);
            server.signal(Signal::STOP);
            wait_until(EVENT_TIMEOUT, "a stopped server", || {
                process::is_stopped(server.pid())
            });
            for (number, client) in clients.iter_mut().enumerate() {
                client.send(&hello);
                if has_gone(number) {
                    client.half_close();
                }
            }
            server.signal(Signal::CONT);
            for (number, client) in clients.iter_mut().enumerate() {
                match has_gone(number) {
                    true => client.expect_closed(),
                    false => client.expect([22]),
                }
            }
        }
    });
}
