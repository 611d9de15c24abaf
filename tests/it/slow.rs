//! Tests of subscribers that read too slowly or not at all.
//!
//! Only the slow client is closed, counted once and with the right reason. It delays publishers
//! only briefly, and the memory of an overloaded server stays bounded and is released afterwards.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use gnatsd_support::client::NoMessage;
use gnatsd_support::load::{
    StopOnDrop, TINY_RCVBUF, closed_entry, dead_reader, publish_all, publish_with_pongs, read_all,
    read_slowly, reader,
};
use gnatsd_support::{
    Checker, Driver, RawClient, Report, Server, TIMEOUT, WatchId, assert_has_lasted, both_drivers,
    heavy, long, process, wait_until,
};
use gnatsd_tiers::by_tier;
use serde_json::Value;

use crate::shards::readers::{assert_not_stalled, publish_in_turn, read_then_check};

const KIB: usize = 1024;
const MIB: usize = 1024 * 1024;

/// Additional memory that the server may use for buffers under load, in bytes.
const SLACK_BYTES: u64 = 64 * MIB as u64;

/// Configuration line that sets a long write deadline, so that only `max_pending` can disconnect a
/// subscriber.
const NO_WRITE_DEADLINE: &str = "write_deadline: \"60s\"\n";

/// Timeout for expected log lines and asynchronous state changes.
const LIMIT: Duration = TIMEOUT;

/// Gap between reads beyond which the server may legitimately close a lagging subscriber.
///
/// After 50 ms without progress, which can happen on a busy machine, the server considers a
/// subscriber stuck and stops throttling its publishers. This value is lower because the test sees
/// only part of the gap: the client reads many messages at once, and the kernel is late to report
/// free space.
const READ_GAP_MAX: Duration = Duration::from_millis(20);

/// Maximum number of attempts for test case S9, which is retried if the machine was too busy.
pub(crate) const ATTEMPTS: usize = 5;

fn server(driver: Driver, conf: &str) -> Server {
    Server::with(driver).conf(conf).monitor().start()
}

fn pending_bytes(entry: &Value) -> usize {
    let pending = entry["pending_bytes"].as_u64().expect("pending_bytes");
    usize::try_from(pending).expect("a number of bytes")
}

/// Result of [`read_paced`].
pub(crate) struct PacedResult {
    pub(crate) report: Report,
    /// Longest time between two messages.
    pub(crate) longest_gap: Duration,
    is_closed: bool,
}

impl PacedResult {
    /// Returns whether the subscriber was disconnected because a busy machine kept it from reading.
    pub(crate) fn is_interrupted(&self) -> bool {
        self.is_closed && self.longest_gap >= READ_GAP_MAX
    }
}

/// Reads and verifies `count` messages from publisher 0, at up to `pace` bytes per second.
pub(crate) fn read_paced(client: &mut RawClient, run: u64, count: u64, pace: f64) -> PacedResult {
    let mut checker = Checker::new(run);
    let watch = checker.watch(format!("reader {}", client.cid()));
    checker.must(watch, 0, 0..count);
    let (begin, mut bytes) = (Instant::now(), 0.0);
    let (mut last, mut longest_gap) = (None, Duration::ZERO);
    let mut is_closed = false;
    for _ in 0..count {
        let message = client.try_message(LIMIT);
        let Ok(message) = message else {
            is_closed = message == Err(NoMessage::Closed);
            break;
        };
        // The time in `try_message` counts, because the thread can lose its CPU there, too.
        let now = Instant::now();
        longest_gap = longest_gap.max(now - last.replace(now).unwrap_or(now));
        bytes += message.payload.len() as f64;
        checker.received(watch, 0, &message.payload);
        let early = Duration::from_secs_f64(bytes / pace).saturating_sub(begin.elapsed());
        // This sleep sets the speed and does not wait for a condition. Short delays are added up.
        if early > Duration::from_millis(2) {
            thread::sleep(early);
        }
    }
    PacedResult {
        report: checker.finish(),
        longest_gap,
        is_closed,
    }
}

/// Publishes at full speed to two subscribers that read at half that rate, capped at `pace_max`
/// bytes per second.
///
/// Returns the number of times the publisher was throttled, or `None` if the machine was so busy
/// that the server closed a subscriber as stuck.
fn run_s9(driver: Driver, pace_max: f64) -> Option<u64> {
    let (bytes, max_pending) = (4 * KIB, 8 * MIB);
    let server = server(driver, &format!("max_pending: {max_pending}"));
    let run = u64::from(server.pid());
    let unheard = by_tier(8 * 1024, 32 * 1024);
    let free = publish_all(server.address(), run, "nobody", unheard as u64, bytes);
    let speed = (unheard * bytes) as f64 / free.as_secs_f64();
    // On a busy machine, the subscribers read more slowly than this, because they also check the
    // messages.
    let pace = (speed / 2.0).min(pace_max);
    let count = (by_tier(48, 192) * MIB / bytes) as u64;
    let base = server.rss_bytes();
    let mut readers = [
        reader(server.address(), "s9"),
        reader(server.address(), "s9"),
    ];
    let (took, results) = thread::scope(|scope| {
        let reading: Vec<_> = readers
            .iter_mut()
            .map(|client| scope.spawn(move || read_paced(client, run, count, pace)))
            .collect();
        let took = publish_all(server.address(), run, "s9", count, bytes);
        let results: Vec<PacedResult> = reading
            .into_iter()
            .map(|reader| reader.join().expect("a reader"))
            .collect();
        (took, results)
    });
    let peak = process::rss_peak_bytes(server.pid());
    let varz = server.varz();
    println!(
        "S9 {}: publisher alone {:.0} MiB/s, readers {:.0} MiB/s, publisher with them {:.0} MiB/s, \
         stalls {}, slow consumers {}, RSS {} KiB + {} KiB",
        driver.name(),
        speed / MIB as f64,
        pace / MIB as f64,
        (count as usize * bytes / MIB) as f64 / took.as_secs_f64(),
        varz["stalled_clients"],
        varz["slow_consumers"],
        base / 1024,
        peak.saturating_sub(base) / 1024,
    );
    let allowed = base + 2 * max_pending as u64 + SLACK_BYTES;
    assert!(peak <= allowed, "{peak} bytes of memory, {allowed} allowed");
    if results.iter().any(PacedResult::is_interrupted) {
        return None;
    }
    for result in results {
        result.report.assert_six_zeros("S9");
        assert_eq!(result.report.received, count);
    }
    assert_eq!(varz["slow_consumers"], 0);
    varz["stalled_clients"].as_u64()
}

/// Publishes at full speed to a subscriber that reads at about 30 MiB/s, halved on each retry.
/// `is_off` sets `no_fast_producer_stall`.
///
/// Returns the number of times the publisher was throttled and the number of slow consumers.
fn run_fast_producer(driver: Driver, is_off: bool, attempt: usize) -> (u64, u64) {
    let pause = Duration::from_millis(2 << attempt);
    let (count, bytes) = ((64 * MIB / KIB) as u64, KIB);
    let conf = format!("max_pending: {}\nno_fast_producer_stall: {is_off}", 2 * MIB);
    let server = server(driver, &conf);
    let mut lagging = RawClient::connect_rcvbuf(server.address(), 64 * KIB);
    lagging.connect_quiet();
    lagging.subscribe("fast", 1);
    let stop = AtomicBool::new(false);
    let took = thread::scope(|scope| {
        let _stop = StopOnDrop(&stop);
        scope.spawn(|| read_slowly(&lagging, 64 * KIB, pause, &stop));
        publish_all(server.address(), 5, "fast", count, bytes)
    });
    let varz = server.varz();
    let [stalls, slow_consumers] =
        ["stalled_clients", "slow_consumers"].map(|name| varz[name].as_u64().expect("a number"));
    println!(
        "no_fast_producer_stall {}: {is_off}: 64 MiB in {took:.2?}, stalls {stalls}, slow consumers \
         {slow_consumers}",
        driver.name(),
    );
    (stalls, slow_consumers)
}

/// A subscriber that never reads must not delay the publisher or cause a healthy subscriber to
/// lose messages.
#[test]
fn s1_dead_and_healthy_reader() {
    both_drivers(|driver| {
        let _alone = heavy();
        let count = 200;
        let server = server(driver, &format!("{NO_WRITE_DEADLINE}max_pending: 1048576"));
        let run = u64::from(server.pid());
        let dead = dead_reader(&server, "s1");
        let mut healthy = reader(server.address(), "s1");
        let mut publishers = [server.raw_client()];
        let taken = [AtomicU64::new(0)];
        let (report, stall) = thread::scope(|scope| {
            let reading = scope.spawn(|| read_then_check(&mut healthy, run, 1, count, &taken[0]));
            let stall = publish_in_turn(&mut publishers, run, "s1", count, &taken);
            (reading.join().expect("the healthy reader"), stall)
        });
        let entry = closed_entry(&server, dead.cid());
        println!(
            "S1 {}: longest PUB..PONG {stall:.1?}, dead reader: {}, {} pending, slow consumers {}",
            driver.name(),
            entry["reason"],
            entry["pending_bytes"],
            server.varz()["slow_consumers"],
        );
        report.assert_six_zeros("S1");
        assert_eq!(entry["reason"], "Slow Consumer (Pending Bytes)");
        assert_eq!(server.varz()["slow_consumers"], 1);
        server.wait_log_count("Slow Consumer Detected: MaxPending of 1048576 Exceeded", 1);
        assert_not_stalled(stall);
        healthy.ping();
    });
}

#[test]
fn the_log_names_a_slow_consumer() {
    both_drivers(|driver| {
        let conf = "max_pending: 1mb\nauthorization { user: ann, password: p }\n";
        let server = server(driver, conf);
        let mut stuck = server.login(r#"{"user":"ann","pass":"p","name":"a\nb","verbose":false}"#);
        stuck.subscribe("s", 1);
        let mut publisher = server.login(r#"{"user":"ann","pass":"p","verbose":false}"#);
        while server.varz()["slow_consumers"] == 0 {
            publish_with_pongs(&mut publisher, 1, "s", 16, 64 * KIB);
        }
        server.wait_log(
            r#"MaxPending of 1048576 Exceeded - Name "a\nb", User "ann""#,
            LIMIT,
        );
    });
}

/// A subscriber reading at 1 KiB/s must be closed when it cannot drain its pending data within
/// `write_deadline`.
#[test]
fn s3_write_deadline() {
    both_drivers(|driver| {
        let _alone = heavy();
        let deadline = Duration::from_secs(1);
        let server = server(driver, "write_deadline: \"1s\"");
        let slow = dead_reader(&server, "s3");
        let mut publisher = server.raw_client();
        let stop = AtomicBool::new(false);
        let (reason, took) = thread::scope(|scope| {
            let _stop = StopOnDrop(&stop);
            scope.spawn(|| read_slowly(&slow, 128, Duration::from_millis(125), &stop));
            let begin = Instant::now();
            publish_with_pongs(&mut publisher, 3, "s3", 192, 64 * KIB);
            let published = begin.elapsed();
            let entry = closed_entry(&server, slow.cid());
            // The socket became full after `begin`, so the deadline cannot pass earlier.
            assert_has_lasted(begin, deadline);
            (entry["reason"].clone(), begin.elapsed() - published)
        });
        println!(
            "S3 {}: write_deadline {deadline:?}, cut after {took:.2?}: {reason}",
            driver.name()
        );
        assert_eq!(reason, "Slow Consumer (Write Deadline)");
        server.wait_log(
            "Slow Consumer Detected: WriteDeadline of 1s Exceeded",
            LIMIT,
        );
        assert_eq!(server.varz()["slow_consumers"], 1);
        // A busy machine may notice it later.
        let allowed = deadline.mul_f64(long(10.0, 1.2));
        assert!(took <= allowed, "cut only after {took:?}");
        publisher.ping();
    });
}

/// A subscriber reading at 1 KiB/s must be closed when it exceeds `max_pending`, long before
/// the write deadline.
#[test]
fn s3_max_pending() {
    both_drivers(|driver| {
        let _alone = heavy();
        let server = server(driver, &format!("{NO_WRITE_DEADLINE}max_pending: 1048576"));
        let slow = dead_reader(&server, "s3");
        let mut publisher = server.raw_client();
        let stop = AtomicBool::new(false);
        let (reason, took) = thread::scope(|scope| {
            let _stop = StopOnDrop(&stop);
            scope.spawn(|| read_slowly(&slow, 128, Duration::from_millis(125), &stop));
            let begin = Instant::now();
            publish_with_pongs(&mut publisher, 3, "s3", 192, 64 * KIB);
            let entry = closed_entry(&server, slow.cid());
            (entry["reason"].clone(), begin.elapsed())
        });
        println!(
            "S3 {}: max_pending 1 MiB, cut after {took:.2?}: {reason}",
            driver.name()
        );
        assert_eq!(reason, "Slow Consumer (Pending Bytes)");
        assert_eq!(server.varz()["slow_consumers"], 1);
        publisher.ping();
    });
}

/// Checks the amount of pending data when a slow client is closed, for messages of different
/// sizes and for PONGs.
#[test]
fn s4_pending_bytes_of_closed_connections() {
    both_drivers(|driver| {
        let _alone = heavy();
        let (max_pending, max_payload) = (2 * MIB, MIB);
        let server = server(
            driver,
            &format!("{NO_WRITE_DEADLINE}max_pending: {max_pending}"),
        );
        let check = |what: &str, cid: u64| {
            let entry = closed_entry(&server, cid);
            let pending = pending_bytes(&entry);
            println!(
                "S4 {}: {what}: cut at {pending} pending bytes",
                driver.name()
            );
            assert_eq!(entry["reason"], "Slow Consumer (Pending Bytes)");
            assert!(pending > max_pending, "{what}: cut too early");
            assert!(
                pending <= max_pending + max_payload + 64 * KIB,
                "{what}: cut too late"
            );
        };
        for bytes in [32, 1000, 64 * KIB, max_payload] {
            let dead = dead_reader(&server, "s4");
            let count = (16 * MIB / (bytes + 16)) as u64;
            publish_all(server.address(), 4, "s4", count, bytes);
            check(&format!("messages of {bytes} bytes"), dead.cid());
        }
        let mut not_reading = RawClient::connect_rcvbuf(server.address(), TINY_RCVBUF);
        not_reading.connect_quiet();
        let pings = "PING\r\n".repeat(64 * KIB);
        while not_reading.try_send(&pings).is_ok() {}
        check("PONGs", not_reading.cid());
        assert_eq!(server.varz()["slow_consumers"], 5);
    });
}

/// Subscribers that read at half the publisher's rate must stay connected and lose no messages.
#[test]
fn s9_readers_at_half_speed() {
    both_drivers(|driver| {
        let _alone = heavy();
        // The returned count is not checked. On a busy machine, the publisher may be slow enough
        // already.
        let stalls = (0..ATTEMPTS).find_map(|_| run_s9(driver, f64::INFINITY));
        assert!(stalls.is_some(), "the machine was too busy in all attempts");
    });
}

/// The server must throttle a publisher whose subscribers would otherwise be closed as slow
/// consumers.
#[test]
fn s9_publisher_is_slowed() {
    both_drivers(|driver| {
        let _alone = heavy();
        // On a busy machine, the publisher may be too slow or the subscribers may stop for too
        // long. Each attempt therefore halves their speed.
        let pace_max = |attempt: usize| ((by_tier(32, 80) * MIB) >> attempt) as f64;
        let is_slowed = (0..ATTEMPTS).any(|attempt| run_s9(driver, pace_max(attempt)) > Some(0));
        assert!(is_slowed, "the publisher was never slowed");
    });
}

/// A subscriber must stay connected even if it reads so slowly that its socket is rarely
/// reported as writable.
#[test]
fn s9_very_slow_reader_stays_connected() {
    both_drivers(|driver| {
        let _alone = heavy();
        let (bytes, max_pending) = (4 * KIB, 2 * MIB);
        let count = (16 * MIB / bytes) as u64;
        let attempt = || {
            let server = server(driver, &format!("max_pending: {max_pending}"));
            let run = u64::from(server.pid());
            let mut slow = RawClient::connect_rcvbuf(server.address(), 64 * KIB);
            slow.connect_quiet();
            slow.subscribe("s9", 1);
            let result = thread::scope(|scope| {
                let reading = scope.spawn(|| read_paced(&mut slow, run, count, 5.0 * MIB as f64));
                publish_all(server.address(), run, "s9", count, bytes);
                reading.join().expect("the reader")
            });
            let varz = server.varz();
            println!(
                "S9 {}: a reader of 5 MiB/s, {:.0?} away at most: stalls {}, slow consumers {}",
                driver.name(),
                result.longest_gap,
                varz["stalled_clients"],
                varz["slow_consumers"],
            );
            (!result.is_interrupted()).then_some((result.report, varz))
        };
        let finished = (0..ATTEMPTS).find_map(|_| attempt());
        let (report, varz) = finished.expect("an attempt in which the machine was not too busy");
        report.assert_six_zeros("S9");
        assert_eq!(varz["slow_consumers"], 0);
    });
}

/// Compares the server with and without `no_fast_producer_stall`. With this option, the
/// publisher is not slowed down, and the slow subscriber is closed.
#[test]
fn no_fast_producer_stall() {
    both_drivers(|driver| {
        let _alone = heavy();
        // On a busy machine, the publisher may be too slow or the subscriber may stop for too long.
        let is_slowed = |(stalls, slow_consumers): (u64, u64)| stalls > 0 && slow_consumers == 0;
        let is_closed = |(stalls, slow_consumers): (u64, u64)| stalls == 0 && slow_consumers == 1;
        assert!(
            (0..ATTEMPTS).any(|n| is_slowed(run_fast_producer(driver, false, n))),
            "with stalls"
        );
        assert!(
            (0..ATTEMPTS).any(|n| is_closed(run_fast_producer(driver, true, n))),
            "without stalls"
        );
    });
}

/// Floods subscribers that never read. Memory must stay within the limit for pending messages
/// and must be released afterwards.
#[test]
fn overload_memory_is_bounded() {
    both_drivers(|driver| {
        let _alone = heavy();
        let (readers, max_pending) = (20, 4 * MIB);
        let server = server(driver, &format!("max_pending: {max_pending}"));
        publish_all(server.address(), 6, "over", 1000, KIB);
        let base = server.rss_bytes();
        let mut peak = 0;
        for round in 0..3 {
            let dead: Vec<RawClient> = (0..readers).map(|_| dead_reader(&server, "over")).collect();
            publish_all(server.address(), 6, "over", (16 * MIB / KIB) as u64, KIB);
            let cut = (round + 1) * readers;
            wait_until(LIMIT, "all stalled readers cut", || {
                server.varz()["slow_consumers"] == cut
            });
            peak = process::rss_peak_bytes(server.pid());
            let allowed = base + (readers * max_pending) as u64 + SLACK_BYTES;
            assert!(peak <= allowed, "{peak} bytes of memory, {allowed} allowed");
            drop(dead);
        }
        let allowed = base + SLACK_BYTES / 4;
        let back = wait_until(LIMIT, "memory given back", || server.rss_bytes() <= allowed);
        println!(
            "overload {}: RSS {} KiB, peak + {} KiB, afterwards + {} KiB, back after {back:.1?}",
            driver.name(),
            base / 1024,
            peak.saturating_sub(base) / 1024,
            server.rss_bytes().saturating_sub(base) / 1024,
        );
    });
}

/// Many connections with many subscriptions receive all messages in order.
#[test]
fn l2_fanout_in_order() {
    both_drivers(|driver| {
        let _alone = heavy();
        let (connections, subs, count) = (100, 100, 20);
        let server = Server::start(driver);
        let run = u64::from(server.pid());
        let mut clients: Vec<RawClient> = (0..connections).map(|_| server.raw_client()).collect();
        for client in &mut clients {
            let lines: String = (1..=subs).map(|sid| format!("SUB l2 {sid}\r\n")).collect();
            client.send(lines);
            client.ping();
        }
        let begin = Instant::now();
        let took = thread::scope(|scope| {
            let publishing = scope.spawn(|| publish_all(server.address(), run, "l2", count, 64));
            let mut checker = Checker::new(run);
            for client in &mut clients {
                let watches: Vec<WatchId> = (1..=subs)
                    .map(|sid| checker.watch(format!("cid {} sid {sid}", client.cid())))
                    .collect();
                for watch in &watches {
                    checker.must(*watch, 0, 0..count);
                }
                for _ in 0..count * subs as u64 {
                    let message = client.message();
                    let sid: usize = message.sid.parse().expect("a sid of ours");
                    checker.received(watches[sid - 1], 0, &message.payload);
                }
                client.ping();
            }
            checker.finish().assert_six_zeros("L2");
            publishing.join().expect("the publisher")
        });
        println!(
            "L2 {}: published in {took:.1?}, read in {:.1?}",
            driver.name(),
            begin.elapsed()
        );
    });
}

/// An auto-unsubscribe limit must be exact, even while other clients publish at full speed.
#[test]
fn l5_exactly_max() {
    both_drivers(|driver| {
        let _alone = heavy();
        let (rounds, max) = (40, 250);
        let server = Server::start(driver);
        let stop = AtomicBool::new(false);
        let published = AtomicU64::new(0);
        thread::scope(|scope| {
            let _stop = StopOnDrop(&stop);
            for _ in 0..8 {
                scope.spawn(|| {
                    let mut publisher = server.raw_client();
                    let batch = "PUB l5 5\r\nhello\r\n".repeat(50);
                    while !stop.load(Ordering::Relaxed) {
                        publisher.send(&batch);
                        publisher.ping();
                        published.fetch_add(50, Ordering::Relaxed);
                    }
                });
            }
            let mut client = server.raw_client();
            for round in 0..rounds {
                client.send(format!("SUB l5 {round}\r\nUNSUB {round} {max}\r\n"));
                for _ in 0..max {
                    let message = client.message();
                    assert_eq!(message.sid, round.to_string());
                }
                // An additional message would arrive before the PONG.
                client.ping();
            }
            let all = published.load(Ordering::Relaxed);
            wait_until(LIMIT, "more messages that nobody may get", || {
                published.load(Ordering::Relaxed) > all + 10_000
            });
            client.ping();
        });
        println!(
            "L5 {}: {} deliveries in {rounds} rounds, exactly {max} each, of {} published",
            driver.name(),
            rounds * max,
            published.load(Ordering::Relaxed),
        );
    });
}

/// Sends the largest messages that the default limits allow.
#[test]
fn l8_large_messages() {
    both_drivers(|driver| {
        let _alone = heavy();
        let (count, bytes) = (500, MIB);
        let server = server(driver, "");
        let run = u64::from(server.pid());
        let mut client = reader(server.address(), "l8");
        let begin = Instant::now();
        let taken = thread::scope(|scope| {
            let reading = scope.spawn(|| read_all(&mut client, run, count, f64::INFINITY));
            publish_all(server.address(), run, "l8", count, bytes);
            reading.join().expect("the reader")
        });
        let took = begin.elapsed();
        let varz = server.varz();
        println!(
            "L8 {}: {count} x 1 MiB in {took:.2?}, server CPU {:.2?}, slow consumers {}, stalls {}, peak RSS {} KiB",
            driver.name(),
            server.cpu_time(),
            varz["slow_consumers"],
            varz["stalled_clients"],
            process::rss_peak_bytes(server.pid()) / 1024,
        );
        taken.checker.finish().assert_six_zeros("L8");
        assert_eq!(varz["slow_consumers"], 0);
    });
}
