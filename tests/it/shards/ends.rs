//! Tests of the whole process: starting, stopping, suspending it, and a panic on one shard.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use gnatsd_support::load::{Publisher, StopOnDrop};
use gnatsd_support::{
    Case, Checker, RawClient, Report, Server, heavy, is_soak_run, long, on_shards,
    repeat_if_delayed, wait_until,
};
use rustix::process::Signal;

use super::{LIMIT, run_id, server_with};

/// Maximum server startup or shutdown time in a soak run.
const START_STOP_MAX: Duration = Duration::from_secs(1);

/// Returns the longest time that the server may take to exit.
fn exit_limit() -> Duration {
    long(LIMIT, START_STOP_MAX)
}

/// Number of messages that a publisher sends before waiting for the server.
const BATCH: u64 = 100;

/// Maximum number of messages that a subscriber may fall behind in test case E3. A larger backlog
/// would make it answer the server's PINGs too late.
const UNREAD_MAX: u64 = 5 * BATCH;

/// Reads until all published messages have arrived or none arrives within [`LIMIT`]. Counts the
/// received messages in `taken`.
fn read_until_complete(
    client: &mut RawClient,
    run: u64,
    published: &[AtomicU64],
    taken: &AtomicU64,
    is_over: &AtomicBool,
) -> Report {
    let mut checker = Checker::new(run);
    let watch = checker.watch(format!("reader {}", client.cid()));
    let due = || {
        published
            .iter()
            .map(|count| count.load(Ordering::Acquire))
            .sum::<u64>()
    };
    let mut last = Instant::now();
    loop {
        // The flag must be read before waiting for a message. If it is set, nothing more is
        // published.
        let was_over = is_over.load(Ordering::Acquire);
        match client.message_within(Duration::from_millis(100)) {
            Some(message) => {
                checker.received(watch, 0, &message.payload);
                taken.fetch_add(1, Ordering::Relaxed);
                last = Instant::now();
            }
            None if was_over && checker.received_count() >= due() => break,
            None if was_over && last.elapsed() > LIMIT => break,
            None => {}
        }
    }
    for (publisher, count) in (0..).zip(published) {
        checker.must(watch, publisher, 0..count.load(Ordering::Acquire));
    }
    checker.finish()
}

/// A panic on one shard must end the whole process and appear in the log.
#[test]
fn x8_panic_on_one_shard_ends_the_process() {
    on_shards(&[2, 4], |driver, cores| {
        if !cfg!(debug_assertions) {
            println!("X8 skipped: a release build has no planted panic");
            return;
        }
        let times: u64 = long(5, 20);
        let mut worst = Duration::ZERO;
        for round in 0..times {
            let (shard, nth) = (round as usize % cores, 1 + round as usize / 2);
            let builder = Server::with(driver).cores(cores).own_build();
            let mut server = builder
                .env("GNATSD_PLANTED_PANIC", format!("{shard}:{nth}"))
                .start();
            // Shards receive new connections in turn. The panic occurs on the connection after
            // these.
            let harmless = (nth - 1) * cores + shard;
            let mut clients: Vec<RawClient> = (0..harmless).map(|_| server.raw_client()).collect();
            for client in &mut clients {
                client.ping();
            }
            assert_eq!(
                server.wait_exit(Duration::ZERO),
                None,
                "ended too early:\n{}",
                server.log()
            );
            let begin = Instant::now();
            let last = std::net::TcpStream::connect(server.address()).expect("connect");
            let code = server.wait_exit(exit_limit());
            worst = worst.max(begin.elapsed());
            assert!(
                code.is_some_and(|code| code > 0),
                "exit code {code:?}\n{}",
                server.log()
            );
            server.wait_log("planted by GNATSD_PLANTED_PANIC", LIMIT);
            for client in &mut clients {
                client.expect_closed();
            }
            drop(last);
        }
        println!(
            "X8 {} x{cores}: {times} inputs, longest {worst:.1?}",
            driver.name()
        );
    });
}

/// Repeatedly starts and stops the server with varying numbers of clients, sometimes right
/// after a publish.
#[test]
fn x10_many_starts_and_stops() {
    on_shards(&[4], |driver, cores| {
        let times: usize = long(20, 500);
        let (mut start_max, mut stop_max) = (Duration::ZERO, Duration::ZERO);
        for round in 0..times {
            let begin = Instant::now();
            let mut server = Server::with(driver).cores(cores).start();
            start_max = start_max.max(begin.elapsed());
            let mut clients: Vec<RawClient> = (0..round % 4 * cores / 2)
                .map(|_| server.raw_client())
                .collect();
            for client in &mut clients {
                client.subscribe("x10", 1);
            }
            if let [first, ..] = &mut clients[..] {
                first.send("PUB x10 2\r\nhi\r\n");
                for client in &mut clients {
                    client.expect("MSG x10 1 2\r\nhi\r\n");
                }
            }
            let begin = Instant::now();
            server.signal(if round % 2 == 0 {
                Signal::TERM
            } else {
                Signal::INT
            });
            let code = server.wait_exit(exit_limit());
            stop_max = stop_max.max(begin.elapsed());
            assert_eq!(code, Some(0), "round {round}\n{}", server.log());
            for client in &mut clients {
                client.expect_closed();
            }
        }
        println!(
            "X10 {} x{cores}: {times} inputs, longest start {start_max:.1?}, longest end {stop_max:.1?}",
            driver.name()
        );
        if is_soak_run() {
            assert!(start_max <= START_STOP_MAX, "a start took {start_max:?}");
        }
    });
}

/// Suspending a loaded server for longer than all of its timeouts must not disconnect any
/// client.
#[test]
fn e3_suspended_under_load() {
    on_shards(&[4], |driver, cores| {
        let _alone = heavy();
        repeat_if_delayed(Duration::from_millis(100), || {
            let still = long(Duration::from_secs(2), Duration::from_secs(5));
            let server = server_with(
                driver,
                cores,
                "write_deadline: \"1s\"\nping_interval: \"500ms\"\nping_max: 2",
            );
            let run = run_id(&server);
            // Shards receive new connections in turn. The clients must not stay idle for long,
            // because the server closes them after 1.5 s. PINGs can arrive at any time.
            let connect = |_| {
                let mut client = server.bare_client();
                client.set_timeout(Duration::from_secs(60));
                client.send("CONNECT {\"verbose\":false}\r\n");
                assert_eq!(client.messages_until_pong(), []);
                client
            };
            let mut readers: Vec<RawClient> = (0..cores).map(connect).collect();
            let publishers: Vec<RawClient> = (0..cores).map(connect).collect();
            for reader in &mut readers {
                reader.send("SUB e3 1\r\n");
                assert_eq!(reader.messages_until_pong(), []);
            }
            let published: Vec<AtomicU64> = publishers.iter().map(|_| AtomicU64::new(0)).collect();
            let taken: Vec<AtomicU64> = readers.iter().map(|_| AtomicU64::new(0)).collect();
            let (stop, is_over) = (AtomicBool::new(false), AtomicBool::new(false));
            let (report, resumed) = thread::scope(|scope| {
                let (stop, is_over, published, taken) =
                    (&stop, &is_over, &published[..], &taken[..]);
                let _over = StopOnDrop(is_over);
                let _stop = StopOnDrop(stop);
                let reading: Vec<_> = readers
                    .iter_mut()
                    .zip(taken)
                    .map(|(client, taken)| {
                        scope.spawn(move || {
                            read_until_complete(client, run, published, taken, is_over)
                        })
                    })
                    .collect();
                let due = || {
                    published
                        .iter()
                        .map(|count| count.load(Ordering::Relaxed))
                        .sum::<u64>()
                };
                let least = || {
                    taken
                        .iter()
                        .map(|count| count.load(Ordering::Relaxed))
                        .min()
                };
                let publishing: Vec<_> = (0..)
                    .zip(publishers)
                    .zip(published)
                    .map(|((number, client), count)| {
                        let mut publisher = Publisher {
                            client,
                            run,
                            number,
                            bytes: 100,
                        };
                        scope.spawn(move || {
                            while !stop.load(Ordering::Relaxed) {
                                let next = count.load(Ordering::Relaxed);
                                if due() > least().unwrap_or(0) + UNREAD_MAX {
                                    // This only sends a PING, and replies to those of the server.
                                    publisher.publish("e3", 0..0);
                                    continue;
                                }
                                publisher.publish("e3", next..next + BATCH);
                                count.store(next + BATCH, Ordering::Release);
                            }
                        })
                    })
                    .collect();
                wait_until(LIMIT, "load", || due() > 20 * BATCH);
                server.signal(Signal::STOP);
                // The pause is the input: the process is suspended for this time.
                thread::sleep(still);
                let before = due();
                server.signal(Signal::CONT);
                let resumed = wait_until(LIMIT, "load again", || due() > before + 20 * BATCH);
                stop.store(true, Ordering::Relaxed);
                for publisher in publishing {
                    publisher.join().expect("a publisher");
                }
                is_over.store(true, Ordering::Release);
                let reports = reading
                    .into_iter()
                    .map(|reader| reader.join().expect("a reader"));
                (Report::sum(reports), resumed)
            });
            let varz = server.varz();
            let closed = server.connz("state=closed&limit=10000");
            println!(
                "E3 {} x{cores}: still for {still:?}, under load again after {resumed:.1?}, slow consumers {}",
                driver.name(),
                varz["slow_consumers"],
            );
            assert_eq!(varz["slow_consumers"], 0, "{closed}");
            for client in &mut readers {
                assert_eq!(client.messages_until_pong(), []);
            }
            let inputs = published
                .iter()
                .map(|count| count.load(Ordering::Relaxed))
                .sum();
            Case {
                id: "E3",
                driver,
                cores,
                inputs,
                worst: resumed,
            }
            .finish(&server, &report);
        });
    });
}
