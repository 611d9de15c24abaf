//! D8 on several shards: after a PONG, a subscription is in effect for publishers on all shards.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use gnatsd_support::load::StopOnDrop;
use gnatsd_support::shards::ordered_pairs;
use gnatsd_support::{Body, Case, Checker, RawClient, Report, Server, long, on_shards_with_moves};

use super::{LIMIT, run_id, server};

/// CONNECT options that enable "no responders" replies.
const CONNECT_WITH_NO_RESPONDERS: &str =
    r#"{"verbose":false,"pedantic":false,"headers":true,"no_responders":true}"#;

/// How often to check the stop flag.
const STOP_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Subscribes on one shard, waits for the PONG, then publishes on another, `rounds` times. Returns
/// the worst delivery latency and the delivery report.
///
/// `pair` is the index of the shard pair and doubles as the publisher ID.
fn subscribe_then_receive(
    subscriber: &mut RawClient,
    publisher: &mut RawClient,
    run: u64,
    pair: u32,
    rounds: u64,
) -> (Duration, Report) {
    let mut checker = Checker::new(run);
    let watch = checker.watch(format!("pair {pair}"));
    let mut worst = Duration::ZERO;
    for sequence in 0..rounds {
        // Most rounds use a new subject, some with a wildcard or a queue group. Every fourth round
        // uses the same one again.
        let subject = match sequence % 4 {
            3 => format!("l1.{pair}.again"),
            _ => format!("l1.{pair}.{sequence}"),
        };
        let pattern = match sequence % 4 {
            1 => format!("l1.{pair}.{sequence}.>"),
            2 => format!("{subject} q"),
            _ => subject.clone(),
        };
        let subject = match sequence % 4 {
            1 => format!("{subject}.x"),
            _ => subject,
        };
        let max = if sequence % 2 == 0 { " 1" } else { "" };
        let mut lines = format!("SUB {pattern} {sequence}\r\n");
        if !max.is_empty() {
            lines += &format!("UNSUB {sequence}{max}\r\n");
        }
        subscriber.send(lines + "PING\r\n");
        let body = Body {
            run,
            publisher: pair,
            sequence,
        };
        let publish = body.publish(&subject, Body::BYTES_MIN);
        subscriber.expect("PONG\r\n");
        let begin = Instant::now();
        publisher.send(publish);
        checker.must(watch, pair, sequence..sequence + 1);
        if let Some(message) = subscriber.message_within(LIMIT) {
            worst = worst.max(begin.elapsed());
            checker.received(watch, 0, &message.payload);
        }
        if max.is_empty() {
            // The test does not wait for this UNSUB, so that it can overlap with the next SUB.
            subscriber.send(format!("UNSUB {sequence}\r\n"));
        }
    }
    // The checker reports any further message as an error.
    for message in subscriber.messages_until_pong() {
        checker.received(watch, 0, &message.payload);
    }
    (worst, checker.finish())
}

/// Settings and counters shared by all requesting clients.
struct Requests {
    run: u64,
    rounds: u64,
    /// Number of requests that got a "no responders" status even though a responder existed.
    refused: AtomicU64,
}

impl Requests {
    /// Sends requests sequentially, each with a new inbox subscription. Returns the worst latency
    /// and the delivery report.
    ///
    /// `pair` is the index of the shard pair under test.
    fn send(&self, requester: &mut RawClient, pair: u32) -> (Duration, Report) {
        let mut checker = Checker::new(self.run);
        let replies = checker.watch(format!("replies to pair {pair}"));
        checker.must(replies, pair, 0..self.rounds);
        let mut worst = Duration::ZERO;
        for sequence in 0..self.rounds {
            let inbox = format!("_INBOX.{}.{pair}.{sequence}", self.run);
            let service = match sequence % 2 {
                0 => format!("l7.{pair}"),
                _ => "l7.any".to_owned(),
            };
            let body = Body {
                run: self.run,
                publisher: pair,
                sequence,
            };
            let lines = format!("SUB {inbox} {sequence}\r\nUNSUB {sequence} 1\r\n");
            let mut out = lines.into_bytes();
            out.extend(body.publish(&format!("{service} {inbox}"), Body::BYTES_MIN));
            let begin = Instant::now();
            requester.send(out);
            let Some(reply) = requester.message_within(LIMIT) else {
                continue;
            };
            worst = worst.max(begin.elapsed());
            if reply.headers.starts_with(b"NATS/1.0 503") {
                self.refused.fetch_add(1, Ordering::Relaxed);
                continue;
            }
            assert_eq!((reply.subject, reply.sid), (inbox, sequence.to_string()));
            checker.received(replies, 0, &reply.payload);
        }
        requester.ping();
        (worst, checker.finish())
    }
}

/// Echoes each request's payload until `stop` is set.
fn reply_until_stopped(responder: &mut RawClient, stop: &AtomicBool) {
    while !stop.load(Ordering::Relaxed) {
        let Some(request) = responder.message_within(STOP_CHECK_INTERVAL) else {
            continue;
        };
        let reply = request.reply.expect("a request has a reply subject");
        let mut out = format!("PUB {reply} {}\r\n", request.payload.len()).into_bytes();
        out.extend(request.payload);
        out.extend(b"\r\n");
        responder.send(out);
    }
}

/// Connects a client with "no responders" replies enabled.
fn client_with_no_responders(server: &Server) -> RawClient {
    let mut client = server.bare_client();
    client.connect_with(CONNECT_WITH_NO_RESPONDERS);
    client
}

/// Merges partial results into the worst latency and a combined delivery report.
fn combine(parts: Vec<(Duration, Report)>) -> (Duration, Report) {
    let worst = parts.iter().map(|(worst, _)| *worst).max();
    let reports = parts.into_iter().map(|(_, report)| report);
    (worst.unwrap_or_default(), Report::sum(reports))
}

/// Once a PONG confirms a subscription, messages published on another shard must reach it.
/// Tests all shard pairs concurrently.
#[test]
fn l1_sub_holds_after_pong() {
    on_shards_with_moves(&[2, 4], |driver, cores| {
        let rounds = long(4_000, 100_000);
        let server = server(driver, cores);
        let run = run_id(&server);
        let pairs = ordered_pairs(cores);
        let (from, to): (Vec<_>, Vec<_>) = pairs.iter().copied().unzip();
        let mut publishers = server.clients_on(&from);
        let mut subscribers = server.clients_on(&to);
        let each = rounds / pairs.len() as u64;
        let (worst, report) = thread::scope(|scope| {
            let ends = subscribers.iter_mut().zip(&mut publishers);
            let threads: Vec<_> = (0..)
                .zip(ends)
                .map(|(pair, (subscriber, publisher))| {
                    scope.spawn(move || {
                        subscribe_then_receive(subscriber, publisher, run, pair, each)
                    })
                })
                .collect();
            combine(
                threads
                    .into_iter()
                    .map(|thread| thread.join().expect("a pair"))
                    .collect(),
            )
        });
        let inputs = each * pairs.len() as u64;
        Case {
            id: "L1",
            driver,
            cores,
            inputs,
            worst,
        }
        .finish(&server, &report);
    });
}

/// A reply must reach an inbox whose SUB was sent together with the request. The responder is
/// either on another shard or in a queue group that spans all shards.
#[test]
fn l7_new_inbox_receives_the_reply() {
    on_shards_with_moves(&[2, 4], |driver, cores| {
        let rounds = long(5_000, 100_000);
        let server = server(driver, cores);
        let pairs = ordered_pairs(cores);
        let (from, to): (Vec<_>, Vec<_>) = pairs.iter().copied().unzip();
        let mut requesters = server.clients_on_with(&from, || client_with_no_responders(&server));
        let mut responders = server.clients_on(&to);
        for (pair, responder) in responders.iter_mut().enumerate() {
            responder.send(format!("SUB l7.{pair} 1\r\nSUB l7.any all 2\r\n"));
            responder.ping();
        }
        let requests = Requests {
            run: run_id(&server),
            rounds: rounds / pairs.len() as u64,
            refused: AtomicU64::new(0),
        };
        let stop = AtomicBool::new(false);
        let (worst, report) = thread::scope(|scope| {
            let (requests, stop) = (&requests, &stop);
            let _stop = StopOnDrop(stop);
            for responder in &mut responders {
                scope.spawn(move || reply_until_stopped(responder, stop));
            }
            let threads: Vec<_> = (0..)
                .zip(&mut requesters)
                .map(|(pair, requester)| scope.spawn(move || requests.send(requester, pair)))
                .collect();
            combine(
                threads
                    .into_iter()
                    .map(|thread| thread.join().expect("a requester"))
                    .collect(),
            )
        });
        let refused = requests.refused.into_inner();
        let inputs = requests.rounds * pairs.len() as u64;
        println!(
            "L7 {} x{cores}: {refused} false no-responders",
            driver.name()
        );
        Case {
            id: "L7",
            driver,
            cores,
            inputs,
            worst,
        }
        .finish(&server, &report);
        assert_eq!(refused, 0);
    });
}
