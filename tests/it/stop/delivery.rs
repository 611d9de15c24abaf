//! Messages that the server has confirmed must arrive although it stops.

use std::sync::atomic::AtomicBool;
use std::thread;
use std::time::{Duration, Instant};

use gnatsd_support::load::{StopOnDrop, dead_reader, publication, read_slowly};
use gnatsd_support::{
    Authority, Driver, RawClient, Server, TlsClient, heavy, on_shards, on_shards_with_moves,
    wait_until,
};
use rustix::process::Signal;

use super::LIMIT;

/// Number of messages that the server confirms before it is told to stop.
const MESSAGES: usize = 20_001;
/// Length of each message body in bytes.
const BODY_BYTES: usize = 1000;

/// Starts a server configured to keep slow subscribers connected until shutdown.
fn start(driver: Driver, cores: usize) -> Server {
    let builder = Server::with(driver).cores(cores).monitor();
    builder.conf("write_deadline: \"60s\"").start()
}

/// Publishes [`MESSAGES`] messages and waits for the PONG.
fn publish(mut client: RawClient) {
    client.set_timeout(LIMIT);
    client.send(publication("stop", BODY_BYTES).repeat(MESSAGES));
    client.ping();
}

/// Asserts that all messages arrive before the server closes the connection.
#[track_caller]
fn expect_all_messages(client: &mut RawClient) {
    client.set_timeout(LIMIT);
    let received = client.read_to_end();
    let message = format!("MSG stop 1 {BODY_BYTES}\r\n").len() + BODY_BYTES + 2;
    assert_eq!(received.len() / message, MESSAGES, "messages");
    assert_eq!(
        received.len() % message,
        0,
        "bytes of an incomplete message"
    );
    assert_eq!(client.close_error(), None, "the connection ends in order");
}

#[test]
fn confirmed_messages_arrive() {
    on_shards(&[1, 2, 4], |driver, cores| {
        let _heavy = heavy();
        for signal in [Signal::TERM, Signal::INT] {
            let mut server = start(driver, cores);
            let mut reader = server.client_on(cores - 1);
            reader.subscribe("stop", 1);
            publish(server.client_on(0));
            server.signal(signal);
            expect_all_messages(&mut reader);
            assert_eq!(server.wait_exit(LIMIT), Some(0), "{}", server.log());
        }
    });
}

/// On shutdown, a healthy subscriber must receive all confirmed messages, even if other
/// subscribers are stalled or too slow.
#[test]
fn confirmed_messages_arrive_beside_slow_readers() {
    on_shards(&[1, 2, 4], |driver, cores| {
        let _heavy = heavy();
        let mut server = start(driver, cores);
        let mut reader = server.client_on(cores - 1);
        reader.subscribe("stop", 1);
        let _dead = dead_reader(&server, "stop");
        let slow = dead_reader(&server, "stop");
        publish(server.client_on(0));
        let is_over = AtomicBool::new(false);
        thread::scope(|scope| {
            let _stop = StopOnDrop(&is_over);
            scope.spawn(|| read_slowly(&slow, 1024, Duration::from_millis(10), &is_over));
            let begin = Instant::now();
            server.signal(if cores == 2 {
                Signal::INT
            } else {
                Signal::TERM
            });
            expect_all_messages(&mut reader);
            assert_eq!(server.wait_exit(LIMIT), Some(0), "{}", server.log());
            println!("stopped after {:.1?}", begin.elapsed());
        });
    });
}

/// A client that sends a lot before reading must still get its messages on shutdown. Its unread
/// input must not cause a connection reset.
#[test]
fn busy_publisher_receives_its_messages() {
    on_shards(&[2], |driver, cores| {
        let _heavy = heavy();
        let mut server = start(driver, cores);
        let mut client = server.client_on(cores - 1);
        client.subscribe("stop", 1);
        publish(server.client_on(0));
        let ignored = publication("other", BODY_BYTES).repeat(1000);
        server.signal(Signal::TERM);
        // This fails if the server has exited. It has then delivered everything.
        let _ = client.try_send(ignored);
        let received = client.read_to_end().len();
        assert!(received > MESSAGES * BODY_BYTES, "only {received} bytes");
        assert_eq!(server.wait_exit(LIMIT), Some(0), "{}", server.log());
    });
}

#[test]
fn confirmed_messages_arrive_over_tls() {
    on_shards_with_moves(&[2], |driver, cores| {
        let _heavy = heavy();
        let authority = Authority::new();
        let builder = authority.server().files(Server::with(driver), "server");
        let conf = "write_deadline: \"60s\", tls { timeout: 10, \
            cert_file: \"@DIR@/server-cert.pem\", key_file: \"@DIR@/server-key.pem\" }";
        let mut server = builder.conf(conf).cores(cores).start();
        let tls = TlsClient::new(&authority).config();
        let connect = || {
            let mut client = RawClient::connect_tls(server.address(), &tls);
            client.connect_quiet();
            client
        };
        let (mut reader, publisher) = (connect(), connect());
        reader.subscribe("stop", 1);
        publish(publisher);
        server.signal(Signal::TERM);
        expect_all_messages(&mut reader);
        assert_eq!(server.wait_exit(LIMIT), Some(0), "{}", server.log());
    });
}

#[test]
fn new_connections_are_refused() {
    on_shards(&[2], |driver, cores| {
        let mut server = start(driver, cores);
        // This subscriber delays the end of the server.
        let _dead = dead_reader(&server, "stop");
        publish(server.client_on(0));
        server.signal(Signal::TERM);
        server.wait_log("Server Exiting..", LIMIT);
        wait_until(LIMIT, "a refused connection", || {
            std::net::TcpStream::connect(server.address()).is_err()
        });
        assert_eq!(server.wait_exit(LIMIT), Some(0), "{}", server.log());
    });
}
