//! X1: every shard floods the next one, so that the queues between them fill up in a circle.
//!
//! ```text
//!   shard k: flooder --flood.k--> shard k+1: consumers that read, pause, leave and return
//!            checked publisher --checked.k--> shard k+1: a reader that checks the messages
//! ```
//!
//! Each message of the flood goes to several subscriptions. The receiving shard therefore has more
//! work than the sending one, and the queue between them runs full.

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use gnatsd_support::load::{Publisher, StopOnDrop};
use gnatsd_support::soak::long_time;
use gnatsd_support::{
    Case, Checker, RawClient, Report, heavy, is_soak_run, on_shards_with_moves, wait_until,
};

use super::{LIMIT, run_id, server_with};

/// Number of consumer connections per flooding shard.
const CONSUMERS: usize = 3;

/// Number of subscriptions per consumer.
const SUBSCRIPTIONS: usize = 4;

/// Number of bytes that a flooding publisher sends per write.
const FLOOD_BYTES: usize = 64 * 1024;

/// Number of verifiable messages that a publisher sends before waiting for the server.
const BATCH: u64 = 100;

/// Longest that any connection may go without progress in a soak run.
const STANDSTILL_MAX: Duration = Duration::from_secs(1);

/// Deterministic pseudorandom number generator.
struct Random(u64);

impl Random {
    /// Returns a pseudorandom number in `0..count`.
    fn below(&mut self, count: u64) -> u64 {
        // This is Xorshift. A state of 0 would never change, so no seed is 0.
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0 % count
    }
}

/// Sends the same message as fast as the server accepts it, and counts the bytes in `sent`.
fn flood(client: &RawClient, shard: usize, sent: &AtomicU64, stop: &AtomicBool) {
    let message = format!("PUB flood.{shard} 16\r\n0123456789abcdef\r\n");
    let batch = message.repeat(FLOOD_BYTES / message.len());
    let mut stream = client.stream();
    let timeout = stream.set_write_timeout(Some(Duration::from_millis(100)));
    timeout.expect("set a write timeout");
    let mut rest = batch.as_bytes();
    while !stop.load(Ordering::Relaxed) {
        match stream.write(rest) {
            Ok(count) => {
                sent.fetch_add(count as u64, Ordering::Relaxed);
                rest = &rest[count..];
            }
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {}
            Err(error) => panic!("flooder {shard}: {error}"),
        }
        if rest.is_empty() {
            rest = batch.as_bytes();
        }
    }
}

/// Consumes the message flood from `shard`, pausing, reconnecting and resubscribing at random.
fn consume_irregularly(
    mut client: RawClient,
    address: SocketAddr,
    shard: usize,
    mut random: Random,
    stop: &AtomicBool,
) {
    let mut sid = 0;
    let subscribe = |sid: u64| -> String {
        let sids = sid..sid + SUBSCRIPTIONS as u64;
        sids.map(|sid| format!("SUB flood.{shard} {sid}\r\n"))
            .collect()
    };
    let unsubscribe = |sid: u64| -> String {
        let sids = sid..sid + SUBSCRIPTIONS as u64;
        sids.map(|sid| format!("UNSUB {sid}\r\n")).collect()
    };
    client.send(subscribe(sid));
    while !stop.load(Ordering::Relaxed) {
        let until = Instant::now() + Duration::from_millis(20 + random.below(200));
        let is_alive = discard_until(client.stream(), until);
        match random.below(8) {
            0 | 1 if is_alive => {
                let lines = unsubscribe(sid);
                sid += SUBSCRIPTIONS as u64;
                // If the server has just closed the connection, the next read detects that.
                let _ = client.try_send(lines + &subscribe(sid));
            }
            2 => reconnect(&mut client, address, &subscribe(sid)),
            _ if !is_alive => reconnect(&mut client, address, &subscribe(sid)),
            // The pause is the input: this consumer does not read for a while.
            _ => thread::sleep(Duration::from_millis(random.below(150))),
        }
    }
}

fn reconnect(client: &mut RawClient, address: SocketAddr, lines: &str) {
    // If the old connection has unread data, closing it causes a reset.
    *client = RawClient::connect(address);
    client.connect_quiet();
    client.send(lines);
}

/// Reads and discards data until the given time. Returns `false` if the connection ended.
fn discard_until(mut stream: &TcpStream, until: Instant) -> bool {
    let timeout = stream.set_read_timeout(Some(Duration::from_millis(20)));
    timeout.expect("set a read timeout");
    let mut buffer = vec![0; 64 * 1024];
    while Instant::now() < until {
        match stream.read(&mut buffer) {
            Ok(0) => return false,
            Ok(_) => {}
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {}
            Err(_) => return false,
        }
    }
    true
}

/// Watches `counters` for `time` and returns the longest period for which any of them stalled.
fn watch_progress(counters: &[&AtomicU64], time: Duration) -> Duration {
    let begin = Instant::now();
    let mut last: Vec<(u64, Instant)> = counters.iter().map(|_| (0, begin)).collect();
    let mut longest = Duration::ZERO;
    while begin.elapsed() < time {
        thread::sleep(Duration::from_millis(10));
        for (counter, (seen, since)) in counters.iter().zip(&mut last) {
            let now = counter.load(Ordering::Relaxed);
            longest = longest.max(since.elapsed());
            if now != *seen {
                (*seen, *since) = (now, Instant::now());
            }
        }
    }
    longest
}

/// Reads and verifies one publisher's numbered messages. `all` holds the total count, or `u64::MAX`
/// until the publisher has finished.
fn read_checked(
    client: &mut RawClient,
    run: u64,
    publisher: u32,
    got: &AtomicU64,
    all: &AtomicU64,
) -> Report {
    let mut checker = Checker::new(run);
    let watch = checker.watch(format!("reader of {publisher}"));
    let mut last = Instant::now();
    loop {
        let all = all.load(Ordering::Acquire);
        match client.message_within(Duration::from_millis(100)) {
            Some(message) => {
                checker.received(watch, 0, &message.payload);
                got.fetch_add(1, Ordering::Relaxed);
                last = Instant::now();
            }
            None if checker.received_count() >= all || last.elapsed() > LIMIT => {
                checker.must(watch, publisher, 0..all);
                return checker.finish();
            }
            None => {}
        }
    }
}

#[test]
fn x1_shards_flood_each_other() {
    on_shards_with_moves(&[2, 4], |driver, cores| {
        let _alone = heavy();
        let time = long_time(
            Duration::from_millis(if cores == 2 { 5000 } else { 2500 }),
            1.0,
        );
        let server = server_with(driver, cores, "max_pending: 32MB");
        let (run, address) = (run_id(&server), server.address());
        let shards: Vec<usize> = (0..cores).collect();
        let next: Vec<usize> = shards.iter().map(|shard| (shard + 1) % cores).collect();
        let consumer_shards: Vec<usize> =
            next.iter().flat_map(|shard| [*shard; CONSUMERS]).collect();
        let flooders = server.clients_on(&shards);
        let publishers = server.clients_on(&shards);
        let mut readers = server.clients_on(&next);
        let consumers = server.clients_on(&consumer_shards);
        for (shard, reader) in readers.iter_mut().enumerate() {
            reader.subscribe(&format!("checked.{shard}"), 1);
        }
        let zeros = || -> Vec<AtomicU64> { shards.iter().map(|_| AtomicU64::new(0)).collect() };
        let (sent, got, published) = (zeros(), zeros(), zeros());
        // The number of messages is not known before the end.
        let all: Vec<AtomicU64> = shards.iter().map(|_| AtomicU64::new(u64::MAX)).collect();
        let stop = AtomicBool::new(false);
        let (report, standstill) = thread::scope(|scope| {
            let stop = &stop;
            let _stop = StopOnDrop(stop);
            for ((client, sent), shard) in flooders.iter().zip(&sent).zip(&shards) {
                scope.spawn(move || flood(client, *shard, sent, stop));
            }
            for (at, client) in consumers.into_iter().enumerate() {
                let random = Random(0x9e37_79b9 + at as u64);
                let shard = at / CONSUMERS;
                scope.spawn(move || consume_irregularly(client, address, shard, random, stop));
            }
            let publishing: Vec<_> = (0..)
                .zip(publishers)
                .zip(published.iter().zip(&all))
                .map(|((number, client), (published, all))| {
                    let mut publisher = Publisher {
                        client,
                        run,
                        number,
                        bytes: 64,
                    };
                    scope.spawn(move || {
                        let mut next = 0;
                        while !stop.load(Ordering::Relaxed) {
                            publisher.publish(&format!("checked.{number}"), next..next + BATCH);
                            next += BATCH;
                            published.store(next, Ordering::Relaxed);
                        }
                        all.store(next, Ordering::Release);
                    })
                })
                .collect();
            let reading: Vec<_> = (0..)
                .zip(&mut readers)
                .zip(got.iter().zip(&all))
                .map(|((number, client), (got, all))| {
                    scope.spawn(move || read_checked(client, run, number, got, all))
                })
                .collect();
            let counters: Vec<&AtomicU64> = sent.iter().chain(&got).chain(&published).collect();
            wait_until(LIMIT, "everything in motion", || {
                counters
                    .iter()
                    .all(|counter| counter.load(Ordering::Relaxed) > 0)
            });
            let standstill = watch_progress(&counters, time);
            stop.store(true, Ordering::Relaxed);
            for publisher in publishing {
                publisher.join().expect("a publisher");
            }
            let reports = reading
                .into_iter()
                .map(|reader| reader.join().expect("a reader"));
            (Report::sum(reports), standstill)
        });
        let sum = |counters: &[AtomicU64]| {
            counters
                .iter()
                .map(|n| n.load(Ordering::Relaxed))
                .sum::<u64>()
        };
        let varz = server.varz();
        println!(
            "X1 {} x{cores}: {time:.1?}, {} MiB flooded, longest standstill {standstill:.1?}, slow consumers \
             {}, stalls {}, lane stalls for {} us",
            driver.name(),
            sum(&sent) >> 20,
            varz["slow_consumers"],
            varz["stalled_clients"],
            server.sum_over_shards("lane_stalled_us"),
        );
        let case = Case {
            id: "X1",
            driver,
            cores,
            inputs: sum(&published),
            worst: standstill,
        };
        case.finish(&server, &report);
        if is_soak_run() {
            assert!(
                standstill <= STANDSTILL_MAX,
                "no progress for {standstill:?}"
            );
        }
        for reader in &mut readers {
            reader.ping();
        }
    });
}
