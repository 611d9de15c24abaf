//! S8: one connection creates up to a million subscriptions. It ends them one by one or by closing
//! the connection.

use std::fmt::Write;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use gnatsd_support::load::StopOnDrop;
use gnatsd_support::times::probe_until;
use gnatsd_support::{
    Case, Driver, RawClient, Report, Server, Times, heavy, is_soak_run, long, on_shards, process,
    wait_until,
};

use super::{LIMIT, SLACK_BYTES, server};

/// Time allowed in a soak run for removing all of a closed connection's subscriptions.
const REMOVAL_TIME_MAX: Duration = Duration::from_secs(2);

/// Maximum p99.9 probe latency in a soak run.
const P999_MAX: Duration = Duration::from_millis(50);

/// Maximum p99 probe latency in a soak run while a closed connection's subscriptions are being
/// removed.
const P99_MAX_AFTER_RESET: Duration = Duration::from_millis(10);

/// Maximum memory per subscription per shard, in bytes.
const BYTES_PER_SUBSCRIPTION: u64 = 512;

/// Number of bytes that the client writes to its socket at once.
const BATCH_BYTES: usize = 64 * 1024;

/// Sends a line for each sid and waits until the server has processed them.
fn send_lines(client: &mut RawClient, count: u64, line: impl Fn(&mut String, u64)) {
    client.set_timeout(Duration::from_secs(60));
    let mut batch = String::new();
    for sid in 0..count {
        line(&mut batch, sid);
        if batch.len() >= BATCH_BYTES {
            client.send(&batch);
            batch.clear();
        }
    }
    client.send(&batch);
    client.ping();
}

fn subscribe(client: &mut RawClient, count: u64) {
    send_lines(client, count, |batch, sid| {
        let written = write!(batch, "SUB rich.{}.{sid} {sid}\r\n", sid % 100);
        written.expect("a string takes it");
    });
}

fn unsubscribe(client: &mut RawClient, count: u64) {
    send_lines(client, count, |batch, sid| {
        let written = write!(batch, "UNSUB {sid}\r\n");
        written.expect("a string takes it");
    });
}

/// Runs `what` while measuring latency on every shard. Returns the latencies and how long `what`
/// took.
fn probe_during(probes: &mut [RawClient], what: impl FnOnce()) -> (Vec<Times>, Duration) {
    let stop = AtomicBool::new(false);
    thread::scope(|scope| {
        let stop = &stop;
        let _stop = StopOnDrop(stop);
        let probing: Vec<_> = probes
            .iter_mut()
            .map(|probe| scope.spawn(move || probe_until(stop, probe)))
            .collect();
        let begin = Instant::now();
        what();
        let took = begin.elapsed();
        stop.store(true, Ordering::Relaxed);
        let times = probing
            .into_iter()
            .map(|probe| probe.join().expect("a probe"));
        (times.collect(), took)
    })
}

/// Prints each shard's probe latencies and returns the worst one. In a soak run, also checks the
/// percentiles.
fn check_probe_times(what: &str, took: Duration, times: &[Times], p99: Duration) -> Duration {
    for (shard, times) in times.iter().enumerate() {
        println!("S8 {what} in {took:.2?}: PING on shard {shard}: {times}");
    }
    if is_soak_run() {
        for times in times {
            assert!(times.quantile(0.99) <= p99, "{what}: {times}");
            assert!(times.quantile(0.999) <= P999_MAX, "{what}: {times}");
        }
    }
    times.iter().map(Times::worst).max().unwrap_or_default()
}

/// Creates many subscriptions on shard 0, then calls `end` to remove them. `how` labels the removal
/// method in the output.
///
/// `end` returns the client if its connection stays open.
fn run_s8(
    driver: Driver,
    cores: usize,
    how: &str,
    end: impl FnOnce(RawClient, u64) -> Option<RawClient>,
) {
    let _alone = heavy();
    let count: u64 = long(200_000, 1_000_000);
    let server = server(driver, cores);
    let mut client = server.client_on(0);
    let mut probes = server.clients_on(&(0..cores).collect::<Vec<_>>());
    let base = server.rss_bytes();
    let (times, took) = probe_during(&mut probes, || subscribe(&mut client, count));
    let what = format!("{} x{cores}: {count} subscriptions made", driver.name());
    check_probe_times(&what, took, &times, P999_MAX);
    assert_eq!(subscriptions(&server), Some(count));
    let full = process::rss_peak_bytes(server.pid());
    let mut kept = None;
    let (times, took) = probe_during(&mut probes, || {
        kept = end(client, count);
        wait_until(LIMIT, "all of them gone", || {
            subscriptions(&server) == Some(0)
        });
    });
    let what = format!("{} x{cores}: {count} subscriptions {how}", driver.name());
    let limit = if kept.is_some() {
        P999_MAX
    } else {
        P99_MAX_AFTER_RESET
    };
    let worst = check_probe_times(&what, took, &times, limit);
    // The server releases memory step by step.
    wait_until(LIMIT, "memory given back", || {
        server.rss_bytes() <= base + SLACK_BYTES
    });
    println!(
        "S8 {} x{cores}: RSS {} KiB, full + {} KiB, afterwards + {} KiB",
        driver.name(),
        base / 1024,
        full.saturating_sub(base) / 1024,
        server.rss_bytes().saturating_sub(base) / 1024,
    );
    Case {
        id: "S8",
        driver,
        cores,
        inputs: count,
        worst,
    }
    .finish(&server, &Report::default());
    let allowed = base + BYTES_PER_SUBSCRIPTION * count * cores as u64 + SLACK_BYTES;
    assert!(full <= allowed, "{full} bytes of memory, {allowed} allowed");
    if is_soak_run() && kept.is_none() {
        assert!(took <= REMOVAL_TIME_MAX, "gone only after {took:?}");
    }
    for probe in &mut probes {
        probe.ping();
    }
}

fn subscriptions(server: &Server) -> Option<u64> {
    server.subsz("")["num_subscriptions"].as_u64()
}

#[test]
fn s8_connection_reset() {
    on_shards(&[1, 2], |driver, cores| {
        run_s8(driver, cores, "cut", |client, _| {
            client.reset();
            None
        });
    });
}

#[test]
fn s8_unsubscribed_one_by_one() {
    on_shards(&[1, 2], |driver, cores| {
        run_s8(driver, cores, "ended", |mut client, count| {
            unsubscribe(&mut client, count);
            Some(client)
        });
    });
}
