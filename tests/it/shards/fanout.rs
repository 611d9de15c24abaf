//! L2: many connections with many subscriptions each, and a publisher on every shard.

use std::thread;
use std::time::{Duration, Instant};

use gnatsd_support::load::Publisher;
use gnatsd_support::{Case, Checker, RawClient, Report, heavy, long, on_shards_with_moves};

use super::{run_id, server};

const CONNECTIONS: usize = 100;

/// Number of subscriptions per connection.
const SUBSCRIPTIONS: usize = 100;

/// Number of threads that read from the connections.
const READERS: usize = 4;

/// Reads and verifies all messages. `shares` holds each publisher's message count.
///
/// Subscriptions are read in lockstep, so no client falls more than one message behind.
fn read_lockstep(clients: &mut [RawClient], run: u64, shares: &[u64]) -> Report {
    let count: u64 = shares.iter().sum();
    let mut checker = Checker::new(run);
    let mut watches = Vec::new();
    for client in clients.iter_mut() {
        client.set_timeout(Duration::from_secs(60));
        for sid in 0..SUBSCRIPTIONS {
            let watch = checker.watch(format!("cid {} sid {sid}", client.cid()));
            for (publisher, share) in (0..).zip(shares) {
                checker.must(watch, publisher, 0..*share);
            }
            watches.push(watch);
        }
    }
    for _ in 0..count {
        for (client, watches) in clients.iter_mut().zip(watches.chunks(SUBSCRIPTIONS)) {
            for _ in 0..SUBSCRIPTIONS {
                let message = client.message();
                let sid: usize = message.sid.parse().expect("a sid of ours");
                checker.received(watches[sid], 0, &message.payload);
            }
        }
    }
    checker.finish()
}

#[test]
fn l2_fanout_in_order() {
    on_shards_with_moves(&[2, 4], |driver, cores| {
        let _alone = heavy();
        let count: u64 = long(10, 500);
        let server = server(driver, cores);
        let run = run_id(&server);
        let mut clients: Vec<RawClient> = (0..CONNECTIONS).map(|_| server.raw_client()).collect();
        let lines: String = (0..SUBSCRIPTIONS)
            .map(|sid| format!("SUB l2 {sid}\r\n"))
            .collect();
        for client in &mut clients {
            client.send(&lines);
            client.ping();
        }
        let share = |shard: usize| (count + (cores - 1 - shard) as u64) / cores as u64;
        let shares: Vec<u64> = (0..cores).map(share).collect();
        assert_eq!(shares.iter().sum::<u64>(), count);
        let publishers = server.clients_on(&(0..cores).collect::<Vec<_>>());
        let begin = Instant::now();
        let report = thread::scope(|scope| {
            let shares = &shares;
            let reading: Vec<_> = clients
                .chunks_mut(CONNECTIONS / READERS)
                .map(|chunk| scope.spawn(move || read_lockstep(chunk, run, shares)))
                .collect();
            for ((number, client), share) in (0..).zip(publishers).zip(shares) {
                let mut publisher = Publisher {
                    client,
                    run,
                    number,
                    bytes: 64,
                };
                publisher.client.set_timeout(Duration::from_secs(60));
                scope.spawn(move || publisher.publish("l2", 0..*share));
            }
            Report::sum(
                reading
                    .into_iter()
                    .map(|reader| reader.join().expect("a reader")),
            )
        });
        let worst = begin.elapsed();
        for client in &mut clients {
            client.ping();
        }
        let inputs = count * (CONNECTIONS * SUBSCRIPTIONS) as u64;
        Case {
            id: "L2",
            driver,
            cores,
            inputs,
            worst,
        }
        .finish(&server, &report);
        assert_eq!(report.received, inputs);
    });
}
