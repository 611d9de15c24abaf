//! S7: fifty connections subscribe and unsubscribe thousands of times per second. Other clients
//! must not be affected.
//!
//! Phases with and without these changes alternate, so that changes in the speed of the machine
//! affect both.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use gnatsd_support::load::StopOnDrop;
use gnatsd_support::times::measure_until;
use gnatsd_support::{
    Case, Driver, RawClient, Report, Server, Times, heavy, is_soak_run, long, on_shards, wait_until,
};

use super::{LIMIT, server};

/// Number of connections that subscribe and unsubscribe.
const CONNECTIONS: usize = 50;

/// Number of subscriptions that each churning connection keeps for the whole test.
const PERMANENT_SUBSCRIPTIONS: u64 = 20;

/// Pause after each batch of subscriptions.
const PAUSE: Duration = Duration::from_millis(1);

/// Maximum factor by which subscription churn may increase p99 latency.
const P99_RATIO_MAX: f64 = 1.2;

/// How often to check the stop flag.
const STOP_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Load generator that keeps subscribing and unsubscribing on a set of connections.
struct Churn {
    clients: Vec<RawClient>,
    next: u64,
}

impl Churn {
    /// Creates and removes subscriptions at a total rate of `per_second`. Returns how many were
    /// created, once the server has processed them all.
    fn run(&mut self, per_second: u64, time: Duration) -> u64 {
        let (begin, first) = (Instant::now(), self.next);
        let mut turn = 0;
        loop {
            let passed = begin.elapsed().min(time);
            let due = first + (passed.as_secs_f64() * per_second as f64) as u64;
            let lines: String = (self.next..due)
                .map(|sid| {
                    // One in ten subscriptions has a wildcard, and one in ten belongs to a queue
                    // group.
                    let subject = match sid % 10 {
                        0 => format!("churn.*.{sid}"),
                        1 => format!("churn.{sid} group"),
                        _ => format!("churn.{sid}"),
                    };
                    format!("SUB {subject} {sid}\r\nUNSUB {sid}\r\n")
                })
                .collect();
            self.next = due;
            self.clients[turn % CONNECTIONS].send(lines);
            turn += 1;
            if passed == time {
                break;
            }
            thread::sleep(PAUSE);
        }
        for client in &mut self.clients {
            client.ping();
        }
        self.next - first
    }
}

/// Replies to each request with `ok` until `stop` is set.
fn reply_until_stopped(client: &mut RawClient, stop: &AtomicBool) {
    while !stop.load(Ordering::Relaxed) {
        if let Some(request) = client.message_within(STOP_CHECK_INTERVAL) {
            let reply = request.reply.expect("a request has a reply subject");
            client.send(format!("PUB {reply} 2\r\nok\r\n"));
        }
    }
}

/// Pair of clients: a requester on the first shard and a responder on the last.
struct RequestReplyPair {
    requester: RawClient,
    responder: RawClient,
}

impl RequestReplyPair {
    fn new(server: &Server, cores: usize) -> Self {
        let mut requester = server.client_on(0);
        let mut responder = server.client_on(cores - 1);
        requester.subscribe("inbox", 1);
        responder.subscribe("service", 1);
        Self {
            requester,
            responder,
        }
    }

    /// Measures request latency while `meanwhile` runs.
    fn measure<T>(&mut self, meanwhile: impl FnOnce() -> T) -> (Times, T) {
        let (stop, is_over) = (AtomicBool::new(false), AtomicBool::new(false));
        let Self {
            requester,
            responder,
        } = self;
        thread::scope(|scope| {
            let _over = StopOnDrop(&is_over);
            let _stop = StopOnDrop(&stop);
            scope.spawn(|| reply_until_stopped(responder, &is_over));
            let asked = scope.spawn(|| {
                measure_until(&stop, || {
                    requester.send("PUB service inbox 2\r\nhi\r\n");
                    requester.expect("MSG inbox 1 2\r\nok\r\n");
                })
            });
            let result = meanwhile();
            stop.store(true, Ordering::Relaxed);
            (asked.join().expect("who asks"), result)
        })
    }
}

fn run_s7(driver: Driver, cores: usize, per_second: u64) {
    let _alone = heavy();
    let server = server(driver, cores);
    let clients = (0..CONNECTIONS).map(|_| server.raw_client()).collect();
    let mut churn = Churn {
        clients,
        next: PERMANENT_SUBSCRIPTIONS,
    };
    for (number, client) in churn.clients.iter_mut().enumerate() {
        let lines =
            (0..PERMANENT_SUBSCRIPTIONS).map(|sid| format!("SUB held.{number}.{sid} {sid}\r\n"));
        client.send(lines.collect::<String>());
        client.ping();
    }
    let mut pair = RequestReplyPair::new(&server, cores);
    let subscriptions = || server.subsz("")["num_subscriptions"].as_u64();
    let held = subscriptions();
    assert_eq!(held, Some(CONNECTIONS as u64 * PERMANENT_SUBSCRIPTIONS + 2));
    // Tables and buffers reach their final size first, so that they do not count as lost memory.
    let warm_up = long(Duration::from_millis(500), Duration::from_secs(5));
    churn.run(per_second, warm_up);
    // The pages of a receive buffer count from their first use, which a pause of this thread can
    // cause at any time.
    for client in &mut churn.clients {
        client.send(format!("PUB nobody 1000\r\n{:1000}\r\n", "").repeat(long(1, 1000)));
        client.ping();
    }
    wait_until(LIMIT, "the first ones gone", || subscriptions() == held);
    let base = server.rss_bytes();

    let (mut quiet, mut churned) = (Times::default(), Times::default());
    let (mut count, mut peak) = (0, base);
    let (rounds, pause, time) = long(
        (1, Duration::from_millis(500), Duration::from_millis(1500)),
        (12, Duration::from_secs(5), Duration::from_secs(5)),
    );
    for _ in 0..rounds {
        // The pause is the input: it measures an idle server.
        let (times, ()) = pair.measure(|| thread::sleep(pause));
        quiet.join(times);
        let (times, made) = pair.measure(|| churn.run(per_second, time));
        churned.join(times);
        count += made;
        peak = peak.max(server.rss_bytes());
    }
    let back = wait_until(LIMIT, "interest at its base", || subscriptions() == held);
    let ratio = churned.quantile(0.99).as_secs_f64() / quiet.quantile(0.99).as_secs_f64();
    println!(
        "S7 {} x{cores}: {:.0} SUB+UNSUB/s, interest at its base after {back:.1?}, RSS {} KiB, {} KiB at most, then {} KiB; \
         request and reply: quiet {quiet}; churned {churned}; p99 {ratio:.2} times",
        driver.name(),
        count as f64 / (time.as_secs_f64() * f64::from(rounds)),
        base / 1024,
        peak / 1024,
        server.rss_bytes() / 1024,
    );
    let worst = churned.worst();
    Case {
        id: "S7",
        driver,
        cores,
        inputs: count,
        worst,
    }
    .finish(&server, &Report::default());
    assert_eq!(server.varz()["subscriptions"].as_u64(), held);
    // In the short version, the server only needs 8 MiB, so that a few more pages already exceed 5
    // %.
    let slack = if is_soak_run() { 0 } else { 2 << 20 };
    let allowed = base + (base / 20).max(slack);
    wait_until(LIMIT, "memory at its base", || {
        server.rss_bytes() <= allowed
    });
    if is_soak_run() && per_second <= 20_000 {
        assert!(
            ratio <= P99_RATIO_MAX,
            "p99 of others {ratio} times that without churn"
        );
    }
}

#[test]
fn s7_twenty_thousand() {
    on_shards(&[1, 2], |driver, cores| {
        run_s7(driver, cores, 20_000);
    });
}

#[test]
fn s7_hundred_thousand() {
    on_shards(&[1, 2], |driver, cores| {
        run_s7(driver, cores, 100_000);
    });
}
