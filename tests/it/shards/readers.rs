//! Tests of subscribers that read slowly or not at all, on other shards than the publishers.

use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use gnatsd_support::load::{Publisher, TINY_RCVBUF, closed_entry};
use gnatsd_support::message::Message;
use gnatsd_support::{
    Body, Case, Checker, Driver, RawClient, Report, Server, heavy, long, on_shards, process,
    wait_until,
};

use super::{LIMIT, run_id, server_with};
use crate::slow::{ATTEMPTS, PacedResult, read_paced};

const KIB: usize = 1024;
const MIB: usize = 1024 * 1024;

/// Additional memory that the server may use for buffers under load, in bytes.
const SLACK_BYTES: u64 = 64 * MIB as u64;

/// Longest that subscribers that never read may stall a publisher.
const STALL_MAX: Duration = Duration::from_millis(50);

/// Relaxed limit on publisher stalls for regular test runs, where the machine may be busy. It is
/// still well below the write deadline in [`CONF`], which a publisher must never have to wait out.
const STALL_MAX_BUSY: Duration = Duration::from_secs(10);

/// Server configuration for the slow consumer tests S1 and S2.
const CONF: &str = "max_pending: 1048576\nwrite_deadline: \"60s\"";

/// Message size for the slow consumer tests S1 and S2, in bytes.
const BODY_BYTES: usize = 64 * KIB;

/// Maximum number of messages that a healthy subscriber may fall behind in tests S1 and S2. This
/// amounts to a quarter of `max_pending`.
const UNREAD_MAX: u64 = 4;

/// Number of subscribers of each kind, stalled and healthy, in test case S2.
const READERS: usize = 16;

/// Creates a subscriber that never reads on each of the given shards. Each subscribes with sid 1.
fn dead_readers(server: &Server, shards: &[usize], subject: &str) -> Vec<RawClient> {
    let mut clients = server.clients_on_with(shards, || {
        let mut client = RawClient::connect_rcvbuf(server.address(), TINY_RCVBUF);
        client.connect_quiet();
        client
    });
    for client in &mut clients {
        client.subscribe(subject, 1);
    }
    clients
}

fn readers(server: &Server, shards: &[usize], subject: &str) -> Vec<RawClient> {
    let mut clients = server.clients_on(shards);
    for client in &mut clients {
        client.subscribe(subject, 1);
    }
    clients
}

/// Reads all messages as fast as possible and checks them afterwards. Counts them in `taken`.
pub(crate) fn read_then_check(
    client: &mut RawClient,
    run: u64,
    publishers: u32,
    each: u64,
    taken: &AtomicU64,
) -> Report {
    let count = u64::from(publishers) * each;
    let due = (0..count).map_while(|_| {
        let message = client.message_within(LIMIT);
        taken.fetch_add(1, Ordering::Relaxed);
        message
    });
    let messages: Vec<Message> = due.collect();
    let mut checker = Checker::new(run);
    let watch = checker.watch(format!("reader {}", client.cid()));
    for publisher in 0..publishers {
        checker.must(watch, publisher, 0..each);
    }
    for message in messages {
        checker.received(watch, 0, &message.payload);
    }
    checker.finish()
}

/// Waits until all healthy subscribers have read nearly all of the `published` messages.
///
/// This keeps them from becoming slow consumers on a busy machine.
fn wait_for_readers(taken: &[AtomicU64], published: u64) {
    wait_until(LIMIT, "healthy readers that keep up", || {
        let slowest = taken
            .iter()
            .map(|count| count.load(Ordering::Relaxed))
            .min();
        slowest.is_none_or(|slowest| slowest + UNREAD_MAX >= published)
    });
}

/// Has the publishers take turns sending `each` messages apiece, with a PING after every message.
/// Returns the longest round-trip time.
pub(crate) fn publish_in_turn(
    publishers: &mut [RawClient],
    run: u64,
    subject: &str,
    each: u64,
    taken: &[AtomicU64],
) -> Duration {
    let (mut longest, mut published) = (Duration::ZERO, 0);
    for sequence in 0..each {
        for (number, publisher) in (0..).zip(&mut *publishers) {
            let body = Body {
                run,
                publisher: number,
                sequence,
            };
            let mut out = body.publish(subject, BODY_BYTES);
            out.extend(b"PING\r\n");
            let begin = Instant::now();
            publisher.send(out);
            publisher.expect("PONG\r\n");
            longest = longest.max(begin.elapsed());
            published += 1;
            wait_for_readers(taken, published);
        }
    }
    longest
}

/// Fails if a publisher has waited too long for a PONG.
pub(crate) fn assert_not_stalled(longest: Duration) {
    let limit = long(STALL_MAX_BUSY, STALL_MAX);
    assert!(longest <= limit, "a publisher waited {longest:?}");
}

/// Asserts that each client in `dead` was closed as a slow consumer, and was counted and logged
/// exactly once.
fn assert_closed_as_slow(server: &Server, dead: &[RawClient]) {
    for client in dead {
        let entry = closed_entry(server, client.cid());
        assert_eq!(entry["reason"], "Slow Consumer (Pending Bytes)");
    }
    assert_eq!(server.varz()["slow_consumers"], dead.len());
    server.wait_log_count("Slow Consumer Detected: ", dead.len());
}

/// Publishes from the first shard to one subscriber on each of the other shards. The subscribers
/// read at half the publisher's rate, capped at `pace_max` bytes per second.
///
/// Returns the number of times the publisher was throttled, or `None` if the machine was so busy
/// that the server closed a subscriber as stuck.
fn run_s9(driver: Driver, cores: usize, pace_max: f64) -> Option<u64> {
    let (bytes, max_pending) = (4 * KIB, 8 * MIB);
    let server = server_with(driver, cores, &format!("max_pending: {max_pending}"));
    let run = run_id(&server);
    let elsewhere: Vec<usize> = (1..cores).collect();
    let mut readers = readers(&server, &elsewhere, "s9");
    let client = server.client_on(0);
    let mut publisher = Publisher {
        client,
        run,
        number: 0,
        bytes,
    };
    publisher.client.set_timeout(Duration::from_secs(60));
    let alone = 16 * 1024;
    let free = publisher.publish("nobody", 0..alone);
    let speed = (alone as usize * bytes) as f64 / free.as_secs_f64();
    let pace = (speed / 2.0).min(pace_max);
    let count = (long(64, 512) * MIB / bytes) as u64;
    let base = server.rss_bytes();
    let begin = Instant::now();
    let results: Vec<PacedResult> = thread::scope(|scope| {
        let reading: Vec<_> = readers
            .iter_mut()
            .map(|client| scope.spawn(move || read_paced(client, run, count, pace)))
            .collect();
        publisher.publish("s9", 0..count);
        reading
            .into_iter()
            .map(|reader| reader.join().expect("a reader"))
            .collect()
    });
    let peak = process::rss_peak_bytes(server.pid());
    let varz = server.varz();
    let longest_gap = results
        .iter()
        .map(|reader| reader.longest_gap)
        .max()
        .unwrap_or_default();
    println!(
        "S9 {} x{cores}: publisher alone {:.0} MiB/s, readers {:.0} MiB/s and {longest_gap:.0?} away at most, \
         stalls {}, slow consumers {}, RSS {} KiB + {} KiB",
        driver.name(),
        speed / MIB as f64,
        pace / MIB as f64,
        varz["stalled_clients"],
        varz["slow_consumers"],
        base / 1024,
        peak.saturating_sub(base) / 1024,
    );
    let allowed = base + (elsewhere.len() * max_pending) as u64 + SLACK_BYTES;
    assert!(peak <= allowed, "{peak} bytes of memory, {allowed} allowed");
    if results.iter().any(PacedResult::is_interrupted) {
        return None;
    }
    let report = Report::sum(results.into_iter().map(|reader| reader.report));
    let inputs = count * elsewhere.len() as u64;
    Case {
        id: "S9",
        driver,
        cores,
        inputs,
        worst: begin.elapsed(),
    }
    .finish(&server, &report);
    assert_eq!(varz["slow_consumers"], 0);
    varz["stalled_clients"].as_u64()
}

/// A subscriber that never reads must not affect a healthy one, whether or not they share the
/// publisher's shard.
#[test]
fn s1_dead_and_healthy_reader() {
    on_shards(&[2, 4], |driver, cores| {
        let _alone = heavy();
        let count = 200;
        for (dead_on, healthy_on, publisher_on) in [(0, 1, cores - 1), (1, 0, 0), (1, 1, 0)] {
            let server = server_with(driver, cores, CONF);
            let run = run_id(&server);
            let dead = dead_readers(&server, &[dead_on], "s1");
            let mut healthy = readers(&server, &[healthy_on], "s1");
            let mut publishers = server.clients_on(&[publisher_on]);
            let taken = [AtomicU64::new(0)];
            let (report, worst) = thread::scope(|scope| {
                let reading =
                    scope.spawn(|| read_then_check(&mut healthy[0], run, 1, count, &taken[0]));
                let worst = publish_in_turn(&mut publishers, run, "s1", count, &taken);
                (reading.join().expect("the healthy reader"), worst)
            });
            assert_closed_as_slow(&server, &dead);
            Case {
                id: "S1",
                driver,
                cores,
                inputs: count,
                worst,
            }
            .finish(&server, &report);
            assert_not_stalled(worst);
            healthy[0].ping();
        }
    });
}

/// Subscribers that never read must not affect healthy subscribers or publishers, with all
/// three spread across every shard.
#[test]
fn s2_dead_and_healthy_readers() {
    on_shards(&[2, 4], |driver, cores| {
        let _alone = heavy();
        let each = long(128, 400) / cores as u64;
        let server = server_with(driver, cores, CONF);
        let run = run_id(&server);
        let everywhere: Vec<usize> = (0..READERS).map(|at| at % cores).collect();
        let dead = dead_readers(&server, &everywhere, "s2");
        let mut healthy = readers(&server, &everywhere, "s2");
        let mut publishers = server.clients_on(&(0..cores).collect::<Vec<_>>());
        let taken: Vec<AtomicU64> = healthy.iter().map(|_| AtomicU64::new(0)).collect();
        let (reports, worst) = thread::scope(|scope| {
            let number = u32::try_from(cores).unwrap_or(u32::MAX);
            let reading: Vec<_> = healthy
                .iter_mut()
                .zip(&taken)
                .map(|(client, taken)| {
                    scope.spawn(move || read_then_check(client, run, number, each, taken))
                })
                .collect();
            let worst = publish_in_turn(&mut publishers, run, "s2", each, &taken);
            let reports = reading
                .into_iter()
                .map(|reader| reader.join().expect("a reader"));
            (reports.collect::<Vec<_>>(), worst)
        });
        assert_closed_as_slow(&server, &dead);
        let inputs = each * cores as u64;
        Case {
            id: "S2",
            driver,
            cores,
            inputs,
            worst,
        }
        .finish(&server, &Report::sum(reports));
        assert_not_stalled(worst);
        for client in &mut healthy {
            client.ping();
        }
    });
}

/// When subscribers are much slower than the publisher, the server must throttle the publisher
/// rather than disconnect them.
#[test]
fn s9_publisher_is_slowed() {
    on_shards(&[2, 4], |driver, cores| {
        let _alone = heavy();
        // On a busy machine, the publisher may be too slow or the subscribers may stop for too
        // long.
        let failed: Vec<Option<u64>> = (0..ATTEMPTS)
            .map(|_| run_s9(driver, cores, 40.0 * MIB as f64))
            .take_while(|stalls| stalls.is_none_or(|stalls| stalls == 0))
            .collect();
        assert!(
            failed.len() < ATTEMPTS,
            "the publisher was never slowed: {failed:?}"
        );
    });
}

/// Subscribers that read at half the publisher's rate must stay connected and lose no messages.
#[test]
fn s9_readers_at_half_speed() {
    on_shards(&[2], |driver, cores| {
        let _alone = heavy();
        let stalls = (0..ATTEMPTS).find_map(|_| run_s9(driver, cores, f64::INFINITY));
        assert!(stalls.is_some(), "no reader had the time to read");
    });
}
