//! Publishers and subscribers for load tests. Some subscribers read slowly or not at all.
//!
//! The publishers send numbered messages ([`Body`]), which a [`Checker`] verifies.

use std::io::{ErrorKind, Read};
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::checker::{Body, Checker, WatchId};
use super::client::RawClient;
use super::server::Server;
use super::wait::{TIMEOUT, wait_until};

/// Size of the receive buffer for subscribers that should quickly become slow consumers, in bytes.
pub const TINY_RCVBUF: usize = 4 * 1024;

/// Approximate number of bytes that a publisher sends in one write.
const BATCH_BYTES: usize = 256 * 1024;

/// Number of write batches that [`flood`] sends before waiting for a reply.
const FLOOD_BATCHES: usize = 8;

/// Creates a subscriber that never reads its messages. Its subscription has sid 1.
pub fn dead_reader(server: &Server, subject: &str) -> RawClient {
    let mut client = RawClient::connect_rcvbuf(server.address(), TINY_RCVBUF);
    client.connect_quiet();
    client.subscribe(subject, 1);
    client
}

/// Connects a client that subscribes to `subject` with sid 1.
pub fn reader(address: SocketAddr, subject: &str) -> RawClient {
    let mut client = RawClient::connect(address);
    client.connect_quiet();
    client.subscribe(subject, 1);
    client
}

/// Waits until a connection is listed in `/connz?state=closed` and returns its entry.
pub fn closed_entry(server: &Server, cid: u64) -> Value {
    let find = || {
        let answer = server.connz("state=closed&limit=10000");
        let entries = answer["connections"].as_array().cloned();
        entries?.into_iter().find(|entry| entry["cid"] == cid)
    };
    let mut found = None;
    wait_until(TIMEOUT, "the connection among the closed ones", || {
        found = find();
        found.is_some()
    });
    found.unwrap_or_default()
}

/// Publishes `count` messages, each followed by a PING, and returns the round-trip times.
///
/// The messages are sent as publisher 0.
pub fn publish_with_pongs(
    publisher: &mut RawClient,
    run: u64,
    subject: &str,
    count: u64,
    bytes: usize,
) -> Vec<Duration> {
    let mut waits = Vec::new();
    for sequence in 0..count {
        let body = Body {
            run,
            publisher: 0,
            sequence,
        };
        let mut out = body.publish(subject, bytes);
        out.extend_from_slice(b"PING\r\n");
        let begin = Instant::now();
        publisher.send(out);
        publisher.expect("PONG\r\n");
        waits.push(begin.elapsed());
    }
    waits
}

/// Publisher of numbered messages, which a [`Checker`] can verify.
#[derive(Debug)]
pub struct Publisher {
    /// Connection of the publisher. It must not receive any messages.
    pub client: RawClient,
    /// Test run ID embedded in each message. See [`Body::run`].
    pub run: u64,
    /// Publisher index embedded in each message. See [`Body::publisher`].
    pub number: u32,
    /// Length of each published message body, in bytes.
    pub bytes: usize,
}

impl Publisher {
    /// Publishes one message per sequence number and waits for the server to process them. Returns
    /// the elapsed time.
    #[track_caller]
    pub fn publish(&mut self, subject: &str, sequences: Range<u64>) -> Duration {
        let begin = Instant::now();
        let mut batch = Vec::new();
        for sequence in sequences {
            let body = Body {
                run: self.run,
                publisher: self.number,
                sequence,
            };
            batch.extend_from_slice(&body.publish(subject, self.bytes));
            if batch.len() >= BATCH_BYTES {
                self.client.send(&batch);
                batch.clear();
            }
        }
        self.client.send(&batch);
        let strays = self.client.messages_until_pong();
        assert!(strays.is_empty(), "for a publisher: {strays:?}");
        begin.elapsed()
    }
}

/// Publishes `count` messages on a new connection and waits until the server has processed them.
///
/// The messages are sent as publisher 0. Returns the elapsed time.
pub fn publish_all(
    address: SocketAddr,
    run: u64,
    subject: &str,
    count: u64,
    bytes: usize,
) -> Duration {
    let mut client = RawClient::connect(address);
    client.connect_quiet();
    client.set_timeout(Duration::from_secs(60));
    let mut publisher = Publisher {
        client,
        run,
        number: 0,
        bytes,
    };
    publisher.publish(subject, 0..count)
}

/// Sends a protocol operation repeatedly until `stop` is set. Returns the number of times it was
/// sent.
///
/// Keeps about `ahead` bytes in flight. Otherwise megabytes would pile up in the socket buffers,
/// which could take an hour to deliver to a thousand subscribers.
#[track_caller]
pub fn flood(client: &mut RawClient, message: &[u8], ahead: usize, stop: &AtomicBool) -> u64 {
    client.set_timeout(Duration::from_secs(60));
    let count = (ahead / FLOOD_BATCHES / message.len()).max(1);
    let mut batch = message.repeat(count);
    batch.extend_from_slice(b"PING\r\n");
    let (mut sent, mut answered) = (0, 0);
    while !stop.load(Ordering::Relaxed) {
        client.send(&batch);
        sent += 1;
        if sent > answered + FLOOD_BATCHES {
            client.expect("PONG\r\n");
            answered += 1;
        }
    }
    for _ in answered..sent {
        client.expect("PONG\r\n");
    }
    (sent * count) as u64
}

/// Returns a `PUB` operation with a payload of `bytes` bytes.
pub fn publication(subject: &str, bytes: usize) -> Vec<u8> {
    format!("PUB {subject} {bytes}\r\n{}\r\n", "x".repeat(bytes)).into_bytes()
}

/// Outcome of a rate-limited read by [`read_all`].
pub struct ReaderResult {
    /// Checker that has verified the received messages.
    pub checker: Checker,
    /// Identifies the subscription in `checker`.
    pub watch: WatchId,
}

/// Reads and verifies `count` messages from publisher 0 at a limited rate.
pub fn read_all(
    client: &mut RawClient,
    run: u64,
    count: u64,
    bytes_per_second: f64,
) -> ReaderResult {
    client.set_timeout(Duration::from_secs(30));
    let mut checker = Checker::new(run);
    let watch = checker.watch(format!("reader {}", client.cid()));
    checker.must(watch, 0, 0..count);
    let begin = Instant::now();
    let mut bytes = 0.0;
    for _ in 0..count {
        let message = client.message();
        bytes += message.payload.len() as f64;
        checker.received(watch, 0, &message.payload);
        let due = Duration::from_secs_f64(bytes / bytes_per_second);
        let early = due.saturating_sub(begin.elapsed());
        // This sleep sets the speed of the reader and does not wait for a condition. Short delays
        // are added up.
        if early > Duration::from_millis(2) {
            thread::sleep(early);
        }
    }
    ReaderResult { checker, watch }
}

/// Slowly reads and discards messages until `stop` is set or the connection closes.
pub fn read_slowly(client: &RawClient, bytes: usize, pause: Duration, stop: &AtomicBool) {
    let mut stream = client.stream();
    let timeout = stream.set_read_timeout(Some(Duration::from_millis(50)));
    timeout.expect("set a read timeout");
    let mut buffer = vec![0; bytes];
    while !stop.load(Ordering::Relaxed) {
        match stream.read(&mut buffer) {
            Ok(0) => return,
            Ok(_) => thread::sleep(pause),
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {}
            Err(_) => return,
        }
    }
}

/// Sets a flag when it is dropped, even during a panic.
///
/// The flag stops the other threads of a test, which would otherwise never end.
pub struct StopOnDrop<'a>(pub &'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
