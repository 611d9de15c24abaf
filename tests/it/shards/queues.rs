//! Queue groups with members on all shards. Each message must go to only one member of the whole
//! server.

use std::time::{Duration, Instant};

use gnatsd_support::load::Publisher;
use gnatsd_support::{Body, Case, Checker, Message, RawClient, long, on_shards_with_moves};

use super::{LIMIT, run_id, server};

/// Number of members per queue group in test case L4. Each accepts one message, so this is also the
/// message count.
const MEMBERS: u64 = 200;

/// Queue group names used in test case L4.
const GROUPS: [&str; 2] = ["one", "two"];

/// Maximum relative deviation from an even share of messages per queue group member.
const SHARE_TOLERANCE: f64 = 0.2;

/// Returns a list in which each shard index appears `times` times.
fn all_shards(cores: usize, times: usize) -> Vec<usize> {
    (0..cores * times).map(|at| at % cores).collect()
}

/// Returns the critical value for [`chi_square`], which a uniform distribution exceeds once in a
/// million runs.
///
/// Uses the Wilson-Hilferty approximation with `freedom` degrees of freedom.
fn chi_square_limit(freedom: f64) -> f64 {
    let spread = 2.0 / (9.0 * freedom);
    freedom * (1.0 - spread + 4.75 * spread.sqrt()).powi(3)
}

/// Returns the chi-square statistic, which measures how far `counts` deviate from `mean`.
fn chi_square(counts: &[u64], mean: f64) -> f64 {
    let square = |count: &u64| (*count as f64 - mean).powi(2) / mean;
    counts.iter().map(square).sum()
}

#[test]
fn limits_are_those_of_the_tables() {
    for (freedom, expected) in [(3.0, 30.66), (7.0, 40.52), (15.0, 56.49)] {
        let limit: f64 = chi_square_limit(freedom);
        // The approximation is too high by 7 % for three degrees of freedom.
        assert!(
            limit >= expected * 0.99 && limit < expected * 1.1,
            "{freedom}: {limit}"
        );
    }
    assert_eq!(chi_square(&[90, 110], 100.0), 2.0);
}

/// Panics if two of the `messages` went to the same subscription.
fn assert_one_for_each_member(messages: &[Message]) {
    let mut sids: Vec<_> = messages.iter().map(|message| &message.sid).collect();
    sids.sort();
    sids.dedup();
    assert_eq!(
        sids.len(),
        messages.len(),
        "a member took more than its one"
    );
}

/// Publishes one message per queue group member, where each member accepts only one. Every
/// message must find an available member, on whichever shard.
#[test]
fn l4_each_member_gets_one_message() {
    on_shards_with_moves(&[2, 4], |driver, cores| {
        let rounds: u64 = long(5, 50);
        let server = server(driver, cores);
        let run = run_id(&server);
        let mut publishers = server.clients_on(&all_shards(cores, 1));
        let mut members: Vec<Vec<RawClient>> = GROUPS
            .iter()
            .map(|_| server.clients_on(&all_shards(cores, 1)))
            .collect();
        let mut checker = Checker::new(run);
        let mut worst = Duration::ZERO;
        let each = MEMBERS / cores as u64;
        for round in 0..rounds {
            let subject = format!("l4.{round}");
            // The checker treats each subscription as a member of the group, because any of them
            // may receive a message.
            let first = round * MEMBERS;
            for (group, clients) in GROUPS.iter().zip(&mut members) {
                for (shard, client) in (0..).zip(clients) {
                    let sids = first + shard * each..first + (shard + 1) * each;
                    let lines: String = sids
                        .map(|sid| format!("SUB {subject} {group} {sid}\r\nUNSUB {sid} 1\r\n"))
                        .collect();
                    client.send(lines);
                    client.ping();
                }
            }
            let bodies = (0..MEMBERS).map(|sequence| Body {
                run,
                publisher: 0,
                sequence: first + sequence,
            });
            let lines: Vec<u8> = bodies.flat_map(|body| body.publish(&subject, 32)).collect();
            let publisher = &mut publishers[usize::try_from(round).unwrap_or(0) % cores];
            let begin = Instant::now();
            publisher.send(lines);
            publisher.ping();
            for (group, clients) in GROUPS.iter().zip(&mut members) {
                let watch = checker.watch(format!("group {group}, round {round}"));
                checker.must(watch, 0, first..first + MEMBERS);
                for client in clients {
                    let due = (0..each).map_while(|_| client.message_within(LIMIT));
                    let mut messages: Vec<_> = due.collect();
                    worst = worst.max(begin.elapsed());
                    messages.extend(client.messages_until_pong());
                    for message in &messages {
                        let sid = message.sid.parse().expect("a sid of ours");
                        checker.received(watch, sid, &message.payload);
                    }
                    assert_one_for_each_member(&messages);
                }
            }
        }
        let report = checker.finish();
        let inputs = rounds * MEMBERS * GROUPS.len() as u64;
        Case {
            id: "L4",
            driver,
            cores,
            inputs,
            worst,
        }
        .finish(&server, &report);
        assert_eq!(report.received, inputs);
    });
}

/// Queue group members on all shards must get an even share of the messages, regardless of the
/// publisher's shard.
#[test]
fn l6_shares_are_even() {
    on_shards_with_moves(&[2, 4], |driver, cores| {
        let count: u64 = long(6_000, 50_000);
        let server = server(driver, cores);
        let run = run_id(&server);
        let mut members = server.clients_on(&all_shards(cores, 2));
        for member in &mut members {
            member.send("SUB l6 group 1\r\n");
            member.ping();
        }
        let publishers = server.clients_on(&all_shards(cores, 1));
        let mut checker = Checker::new(run);
        let watch = checker.watch("group");
        let mean = count as f64 / members.len() as f64;
        let limit = chi_square_limit((members.len() - 1) as f64);
        let mut worst = Duration::ZERO;
        let mut uneven = Vec::new();
        for (number, client) in (0..).zip(publishers) {
            let mut publisher = Publisher {
                client,
                run,
                number,
                bytes: 32,
            };
            worst = worst.max(publisher.publish("l6", 0..count));
            checker.must(watch, number, 0..count);
            let mut shares = Vec::new();
            for (at, member) in members.iter_mut().enumerate() {
                let messages = member.messages_until_pong();
                for message in &messages {
                    checker.received(watch, at, &message.payload);
                }
                shares.push(messages.len() as u64);
            }
            let sum = chi_square(&shares, mean);
            let farthest = shares
                .iter()
                .map(|share| (*share as f64 / mean - 1.0).abs());
            let farthest = farthest.fold(0.0, f64::max);
            println!(
                "L6 {} x{cores}: from shard {number}: {shares:?}, farthest {:.1} % from even, \
                 chi square {sum:.1} (1 in a million is above {limit:.1})",
                driver.name(),
                farthest * 100.0,
            );
            if farthest > SHARE_TOLERANCE || sum > limit {
                uneven.push(shares);
            }
        }
        let report = checker.finish();
        Case {
            id: "L6",
            driver,
            cores,
            inputs: count * cores as u64,
            worst,
        }
        .finish(&server, &report);
        assert!(uneven.is_empty(), "{uneven:?}, {mean} each would be even");
    });
}
