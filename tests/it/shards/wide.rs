//! X2: each message goes to 1000 subscriptions at full speed. Other clients on the same shards must
//! still get replies.
//!
//! ```text
//!   shard 0:    publisher --x2--> 1000 subscriptions on the last shard or on all shards
//!   each shard: a probe that only sends PINGs
//! ```

use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use gnatsd_support::load::{StopOnDrop, flood, publication};
use gnatsd_support::sink::sink;
use gnatsd_support::soak::long_time;
use gnatsd_support::times::probe_until;
use gnatsd_support::{
    Case, Driver, Report, Server, Times, heavy, is_soak_run, long, on_shards, process, wait_until,
};

use super::LIMIT;

/// Number of subscriptions that receive every message.
const SUBSCRIPTIONS: usize = 1000;

/// Returns how long the test floods the server with messages.
fn flood_time() -> Duration {
    long_time(Duration::from_millis(700), 1.0)
}

/// Returns the number of bytes that a connection subscribed with `sids` receives per published
/// message.
fn bytes_of(sids: Range<usize>, payload: usize) -> u64 {
    let lines = sids.map(|sid| format!("MSG x2 {sid} {payload}\r\n").len());
    lines.map(|line| (line + payload + 2) as u64).sum()
}

/// Publishes at full speed to 1000 subscriptions, distributed over `connections` connections. Every
/// byte must arrive.
fn run_x2(driver: Driver, cores: usize, connections: usize, payload: usize) {
    let _alone = heavy();
    process::raise_nofile();
    let server = Server::with(driver).cores(cores).ulimit_nofile(4096);
    let server = server.conf(super::NO_MOVES).monitor().start();
    let sids = SUBSCRIPTIONS / connections;
    let mut readers = if connections == 1 {
        server.clients_on(&[cores - 1])
    } else {
        (0..connections).map(|_| server.raw_client()).collect()
    };
    let lines: String = (0..sids).map(|sid| format!("SUB x2 {sid}\r\n")).collect();
    for reader in &mut readers {
        reader.send(&lines);
        reader.ping();
    }
    let mut publisher = server.client_on(0);
    let mut probes = server.clients_on(&(0..cores).collect::<Vec<_>>());
    let message = publication("x2", payload);
    // More than the queue between two shards holds, and more than a shard reads in one turn.
    let ahead = long(128, 1024) * 1024;
    let bytes_each = bytes_of(0..sids, payload) * connections as u64;
    let (stop, is_read, taken) = (
        AtomicBool::new(false),
        AtomicBool::new(false),
        AtomicU64::new(0),
    );
    let (published, took, times) = thread::scope(|scope| {
        let (stop, is_read, taken, readers) = (&stop, &is_read, &taken, &readers);
        let _read = StopOnDrop(is_read);
        let _stop = StopOnDrop(stop);
        scope.spawn(move || sink(readers, taken, is_read));
        let begin = Instant::now();
        let flooding = scope.spawn(move || flood(&mut publisher, &message, ahead, stop));
        let probing: Vec<_> = probes
            .iter_mut()
            .map(|probe| scope.spawn(move || probe_until(stop, probe)))
            .collect();
        // The duration is the input.
        thread::sleep(flood_time());
        stop.store(true, Ordering::Relaxed);
        let times: Vec<Times> = probing
            .into_iter()
            .map(|probe| probe.join().expect("a probe"))
            .collect();
        let published = flooding.join().expect("the publisher");
        wait_until(LIMIT, "every byte of the fan-out", || {
            taken.load(Ordering::Relaxed) >= published * bytes_each
        });
        (published, begin.elapsed(), times)
    });
    assert_eq!(
        taken.load(Ordering::Relaxed),
        published * bytes_each,
        "bytes of {published} messages"
    );
    for reader in &mut readers {
        // An additional message would arrive before the PONG.
        reader.ping();
    }
    let deliveries = published * SUBSCRIPTIONS as u64;
    for (shard, times) in times.iter().enumerate() {
        println!(
            "X2 {} x{cores}: {connections} connections x {sids} subscriptions, {payload} B, {:.1} M \
             deliveries/s; PING on shard {shard}: {times}",
            driver.name(),
            deliveries as f64 / took.as_secs_f64() / 1e6,
        );
    }
    let worst = times.iter().map(Times::worst).max().unwrap_or_default();
    let report = Report {
        received: deliveries,
        ..Report::default()
    };
    Case {
        id: "X2",
        driver,
        cores,
        inputs: published,
        worst,
    }
    .finish(&server, &report);
    assert_eq!(server.varz()["slow_consumers"], 0);
    if is_soak_run() {
        // A thousand connections need a thousand system calls for each message.
        let (p99, p999) = if connections == 1 { (10, 50) } else { (40, 80) };
        let (p99, p999) = (Duration::from_millis(p99), Duration::from_millis(p999));
        for (shard, times) in times.iter().enumerate() {
            assert!(times.quantile(0.99) <= p99, "shard {shard}: {times}");
            assert!(times.quantile(0.999) <= p999, "shard {shard}: {times}");
        }
    }
}

#[test]
fn x2_one_connection() {
    on_shards(&[1, 2], |driver, cores| {
        run_x2(driver, cores, 1, 16);
    });
}

#[test]
fn x2_one_connection_1_kib() {
    on_shards(&[1, 2], |driver, cores| {
        run_x2(driver, cores, 1, 1024);
    });
}

#[test]
fn x2_many_connections() {
    on_shards(&[1, 2], |driver, cores| {
        run_x2(driver, cores, SUBSCRIPTIONS, 16);
    });
}

#[test]
fn x2_many_connections_1_kib() {
    on_shards(&[1, 2], |driver, cores| {
        run_x2(driver, cores, SUBSCRIPTIONS, 1024);
    });
}
