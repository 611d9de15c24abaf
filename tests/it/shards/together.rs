//! Several publishers on different shards publish to the same subject. This must not cost more CPU
//! time than one publisher with all messages.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use gnatsd_support::load::{Publisher, StopOnDrop, publication};
use gnatsd_support::sink::sink;
use gnatsd_support::{
    Case, Checker, Driver, RawClient, Report, Server, heavy, is_soak_run, long, on_shards,
    wait_until,
};

use super::{LIMIT, run_id, server};

/// Number of publishers. [`check_delivery`] uses the same number of subscribers.
const PUBLISHERS: usize = 4;

/// Payload size in bytes.
const BYTES: usize = 128;

/// Maximum CPU cost per delivery with several publishers, relative to a single publisher.
///
/// The goal is 1.1. Measured values range from 1.2 to 1.35 when two shards and the load generator
/// share two CPUs.
const COST_RATIO_MAX: f64 = 1.5;

/// Publishes `each` messages from every publisher concurrently. Returns the server's CPU time per
/// delivery in nanoseconds, and the deliveries per second.
fn measure_cost(
    server: &Server,
    publishers: &mut [RawClient],
    readers: &mut [RawClient],
    each: u64,
) -> (f64, f64) {
    let message = publication("sum", BYTES);
    let bytes = (message.len() + 2) as u64 * each * (publishers.len() * readers.len()) as u64;
    let (taken, stop) = (AtomicU64::new(0), AtomicBool::new(false));
    let (cpu, begin) = (server.cpu_time(), Instant::now());
    thread::scope(|scope| {
        let (taken, stop, readers, message) = (&taken, &stop, &*readers, &message);
        let _stop = StopOnDrop(stop);
        scope.spawn(move || sink(readers, taken, stop));
        for publisher in publishers.iter_mut() {
            scope.spawn(move || {
                publisher.set_timeout(Duration::from_secs(60));
                let batch = message.repeat(400);
                for _ in 0..each / 400 {
                    publisher.send(&batch);
                }
                publisher.ping();
            });
        }
        wait_until(6 * LIMIT, "every byte", || {
            taken.load(Ordering::Relaxed) >= bytes
        });
    });
    let took = begin.elapsed();
    assert_eq!(taken.load(Ordering::Relaxed), bytes);
    let deliveries = (each * (publishers.len() * readers.len()) as u64) as f64;
    let cpu = server.cpu_time().saturating_sub(cpu).as_nanos() as f64;
    (cpu / deliveries, deliveries / took.as_secs_f64())
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

/// Checks that every subscriber receives each publisher's messages exactly once and in order.
fn check_delivery(driver: Driver, cores: usize, server: &Server) {
    let (run, each) = (run_id(server), 5000);
    let shards: Vec<usize> = (0..PUBLISHERS).map(|at| at * cores / PUBLISHERS).collect();
    let mut readers = server.clients_on(&shards);
    let publishers = server.clients_on(&shards);
    for reader in &mut readers {
        reader.subscribe("checked", 1);
    }
    let begin = Instant::now();
    let report = thread::scope(|scope| {
        let reading: Vec<_> = readers
            .iter_mut()
            .map(|reader| {
                scope.spawn(move || {
                    let mut checker = Checker::new(run);
                    let watch = checker.watch(format!("reader {}", reader.cid()));
                    for number in 0..PUBLISHERS as u32 {
                        checker.must(watch, number, 0..each);
                    }
                    for _ in 0..each * PUBLISHERS as u64 {
                        checker.received(watch, 0, &reader.message().payload);
                    }
                    checker.finish()
                })
            })
            .collect();
        for (number, client) in (0..).zip(publishers) {
            let mut publisher = Publisher {
                client,
                run,
                number,
                bytes: BYTES,
            };
            publisher.client.set_timeout(Duration::from_secs(60));
            scope.spawn(move || publisher.publish("checked", 0..each));
        }
        Report::sum(
            reading
                .into_iter()
                .map(|reader| reader.join().expect("a reader")),
        )
    });
    let inputs = each * PUBLISHERS as u64;
    Case {
        id: "sum",
        driver,
        cores,
        inputs,
        worst: begin.elapsed(),
    }
    .finish(server, &report);
    assert_eq!(report.received, inputs * PUBLISHERS as u64);
}

#[test]
fn sum_of_publishers() {
    on_shards(&[2], |driver, cores| {
        let _alone = heavy();
        let server = server(driver, cores);
        check_delivery(driver, cores, &server);
        wait_until(LIMIT, "its connections gone", || {
            server.varz()["connections"] == 0
        });
        let mut readers = server.clients_on(&[0, 1]);
        for reader in &mut readers {
            reader.subscribe("sum", 1);
        }
        let mut publishers = server.clients_on(&[0, 0, 1, 1]);
        let each = long(20_000, 1_000_000);
        let (mut one, mut four) = (Vec::new(), Vec::new());
        let mut rates = (0.0, 0.0);
        for _ in 0..long(1, 5) {
            let (ns, rate) = measure_cost(&server, &mut publishers[..1], &mut readers, 4 * each);
            one.push(ns);
            rates.0 = rate;
            let (ns, rate) = measure_cost(&server, &mut publishers, &mut readers, each);
            four.push(ns);
            rates.1 = rate;
        }
        assert_eq!(server.varz()["slow_consumers"], 0);
        let (one, four) = (median(one), median(four));
        println!(
            "sum {} x{cores}: {BYTES} B, server CPU for a delivery: {one:.0} ns with one publisher, {four:.0} ns with \
             {PUBLISHERS} on both shards ({:.2} times), {:.0} and {:.0} k deliveries/s",
            driver.name(),
            four / one,
            rates.0 / 1e3,
            rates.1 / 1e3,
        );
        if is_soak_run() {
            assert!(four <= one * COST_RATIO_MAX, "{four} ns against {one} ns");
        }
    });
}
