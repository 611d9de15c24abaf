//! Mixed load on four shards while a probe on each shard sends requests to another shard. Every
//! request must get its reply.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use gnatsd_support::load::{Publisher, StopOnDrop};
use gnatsd_support::soak::long_time;
use gnatsd_support::{Body, Case, Checker, RawClient, Report, Server, heavy, on_shards};
use gnatsd_tiers::by_tier;

use super::{LIMIT, run_id, server};

/// Number of messages that a publisher sends before waiting for the server.
const BATCH: u64 = 200;

/// Pause between probe requests, and between publish batches.
const PAUSE: Duration = Duration::from_millis(1);

/// How often to check the stop flags.
const STOP_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// State that all threads of the test share.
struct MixedLoad<'a> {
    server: &'a Server,
    run: u64,
    stop: AtomicBool,
    /// Number of messages sent by each publisher. Every subscriber must receive all of them.
    published: Vec<AtomicU64>,
    is_over: AtomicBool,
}

/// Results of one or more probes.
#[derive(Default)]
struct ProbeResult {
    requests: u64,
    unanswered: u64,
    times: Vec<Duration>,
}

impl MixedLoad<'_> {
    fn is_stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    /// Publishes to all readers until the test stops.
    fn publish(&self, client: RawClient, number: u32) {
        let mut publisher = Publisher {
            client,
            run: self.run,
            number,
            bytes: 100,
        };
        let count = &self.published[number as usize];
        while !self.is_stopped() {
            let next = count.load(Ordering::Relaxed);
            publisher.publish(&format!("mix.{number}.x"), next..next + BATCH);
            count.store(next + BATCH, Ordering::Release);
            thread::sleep(PAUSE);
        }
    }

    /// Receives and verifies all published messages on a wildcard subscription.
    fn read(&self, client: &mut RawClient) -> Report {
        let mut checker = Checker::new(self.run);
        let watch = checker.watch(format!("reader {}", client.cid()));
        let due = || {
            self.published
                .iter()
                .map(|n| n.load(Ordering::Acquire))
                .sum::<u64>()
        };
        let mut last = Instant::now();
        loop {
            let was_over = self.is_over.load(Ordering::Acquire);
            if let Some(message) = client.message_within(STOP_CHECK_INTERVAL) {
                checker.received(watch, 0, &message.payload);
                last = Instant::now();
            } else if was_over && (checker.received_count() >= due() || last.elapsed() > LIMIT) {
                break;
            }
        }
        for (publisher, count) in (0..).zip(&self.published) {
            checker.must(watch, publisher, 0..count.load(Ordering::Acquire));
        }
        checker.finish()
    }

    /// Repeatedly opens and closes connections with plain and queue subscriptions to some of the
    /// traffic.
    fn churn(&self) {
        let mut round = 0_u64;
        while !self.is_stopped() {
            let mut client = self.server.raw_client();
            let lines: String = (0..20)
                .map(|sid| match sid % 4 {
                    0 => format!("SUB mix.{}.> {sid}\r\n", round % 4),
                    1 => format!("SUB mix.* group{round} {sid}\r\nUNSUB {sid} 3\r\n"),
                    2 => format!("SUB churn.{round}.{sid} {sid}\r\n"),
                    _ => format!("SUB mix.*.x group {sid}\r\n"),
                })
                .collect();
            client.send(lines + &format!("PUB churn.{round}.2 2\r\nhi\r\nPUB nobody 0\r\n\r\n"));
            let messages = client.messages_until_pong();
            let own = messages
                .iter()
                .filter(|message| message.subject.starts_with("churn."));
            assert_eq!(own.count(), 1, "its own message, published behind its SUB");
            client.send(
                (0..20)
                    .map(|sid| format!("UNSUB {sid}\r\n"))
                    .collect::<String>(),
            );
            client.messages_until_pong();
            if round.is_multiple_of(3) {
                client.reset();
            }
            round += 1;
        }
    }

    /// Echoes each request's payload until all probes have ended.
    fn reply_until_over(&self, client: &mut RawClient) {
        while !self.is_over.load(Ordering::Acquire) {
            if let Some(request) = client.message_within(STOP_CHECK_INTERVAL) {
                let reply = request.reply.expect("a request has a reply subject");
                let mut out = format!("PUB {reply} {}\r\n", request.payload.len()).into_bytes();
                out.extend(request.payload);
                out.extend(b"\r\n");
                client.send(out);
            }
        }
    }

    /// Sends requests to a responder on another shard until the test stops. Every other request
    /// uses a new inbox subscription.
    fn probe(&self, client: &mut RawClient, probe: u32) -> ProbeResult {
        client.subscribe(&format!("_INBOX.{probe}.>"), 0);
        let mut result = ProbeResult::default();
        while !self.is_stopped() {
            let sequence = result.requests + 1;
            let (inbox, lines) = if sequence % 2 == 0 {
                let inbox = format!("_ONCE.{probe}.{sequence}");
                let lines = format!("SUB {inbox} {sequence}\r\nUNSUB {sequence} 1\r\n");
                (inbox, lines)
            } else {
                (format!("_INBOX.{probe}.{sequence}"), String::new())
            };
            let body = Body {
                run: self.run,
                publisher: probe,
                sequence,
            };
            let mut out = lines.into_bytes();
            out.extend(body.publish(&format!("probe.{probe} {inbox}"), Body::BYTES_MIN));
            let begin = Instant::now();
            client.send(out);
            result.requests += 1;
            match client.message_within(LIMIT) {
                Some(reply)
                    if reply.subject == inbox && Body::decode(&reply.payload) == Some(body) =>
                {
                    result.times.push(begin.elapsed());
                }
                _ => result.unanswered += 1,
            }
            thread::sleep(PAUSE);
        }
        result
    }
}

#[test]
fn probe_under_mixed_load() {
    on_shards(&[4], |driver, cores| {
        let _alone = heavy();
        let time = long_time(Duration::from_secs(by_tier(1, 3)), 10.0);
        let server = server(driver, cores);
        let shards: Vec<usize> = (0..cores).collect();
        let next: Vec<usize> = shards.iter().map(|shard| (shard + 1) % cores).collect();
        let publishers = server.clients_on(&shards);
        let mut readers = server.clients_on(&shards);
        let mut responders = server.clients_on(&next);
        let mut probes = server.clients_on(&shards);
        for reader in &mut readers {
            reader.subscribe("mix.>", 1);
        }
        for (probe, responder) in responders.iter_mut().enumerate() {
            responder.subscribe(&format!("probe.{probe}"), 1);
        }
        let load = MixedLoad {
            server: &server,
            run: run_id(&server),
            stop: AtomicBool::new(false),
            published: shards.iter().map(|_| AtomicU64::new(0)).collect(),
            is_over: AtomicBool::new(false),
        };
        let (report, result) = thread::scope(|scope| {
            let load = &load;
            let _over = StopOnDrop(&load.is_over);
            let _stop = StopOnDrop(&load.stop);
            let publishing: Vec<_> = (0..)
                .zip(publishers)
                .map(|(number, client)| scope.spawn(move || load.publish(client, number)))
                .collect();
            let reading: Vec<_> = readers
                .iter_mut()
                .map(|client| scope.spawn(move || load.read(client)))
                .collect();
            for client in &mut responders {
                scope.spawn(move || load.reply_until_over(client));
            }
            let churning = scope.spawn(move || load.churn());
            let asking: Vec<_> = (0..)
                .zip(&mut probes)
                .map(|(probe, client)| scope.spawn(move || load.probe(client, probe)))
                .collect();
            // The duration is the input. If a probe fails, the test ends early.
            let begin = Instant::now();
            while begin.elapsed() < time && !asking.iter().any(|probe| probe.is_finished()) {
                thread::sleep(STOP_CHECK_INTERVAL);
            }
            load.stop.store(true, Ordering::Relaxed);
            for publisher in publishing {
                publisher.join().expect("a publisher");
            }
            churning.join().expect("connections that come and go");
            let mut result = ProbeResult::default();
            for probe in asking {
                let probe = probe.join().expect("a probe");
                result.requests += probe.requests;
                result.unanswered += probe.unanswered;
                result.times.extend(probe.times);
            }
            load.is_over.store(true, Ordering::Release);
            let reports = reading
                .into_iter()
                .map(|reader| reader.join().expect("a reader"));
            (Report::sum(reports), result)
        });
        let mut times = result.times;
        times.sort_unstable();
        let quantile = |per_mille: usize| {
            let at = times.len().saturating_sub(1) * per_mille / 1000;
            times.get(at).copied().unwrap_or_default()
        };
        println!(
            "probe {} x{cores}: {time:.0?}, {} requests, {} without a reply, p50 {:.1?}, p99 {:.1?}, \
             p99.9 {:.1?}, slow consumers {}",
            driver.name(),
            result.requests,
            result.unanswered,
            quantile(500),
            quantile(990),
            quantile(999),
            server.varz()["slow_consumers"],
        );
        let (inputs, worst) = (result.requests, quantile(1000));
        let case = Case {
            id: "probe",
            driver,
            cores,
            inputs,
            worst,
        };
        case.finish(&server, &report);
        assert_eq!(result.unanswered, 0);
        assert!(result.requests > 0);
    });
}
