//! Servers and connections that fail while messages are exchanged. The routes must come back, and
//! only messages that were under way may be lost.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use gnatsd_support::cluster::member_with_routes;
use gnatsd_support::load::{Publisher, StopOnDrop};
use gnatsd_support::{
    Body, Checker, Driver, Message, RawClient, Report, Server, heavy, is_soak_run, long, on_shards,
    wait_until,
};
use rustix::process::Signal;

use super::proxy::{Cut, Proxy};
use super::{EVENT_TIMEOUT, Group, wait_complete};

/// Number of messages that each publisher sends in each phase of the test.
const MESSAGES: u64 = 1000;
/// Number of messages that a publisher sends before waiting for the server.
const BATCH: u64 = 20;
/// Time allowed for all routes to recover after a server restart.
const RECOVERY_MAX: Duration = Duration::from_millis(1500);

/// Number of messages that a publisher has sent, including those still being written.
#[derive(Debug, Default)]
struct Sent(AtomicU64);

impl Sent {
    fn count(&self) -> u64 {
        self.0.load(Ordering::SeqCst)
    }

    fn wait_for(&self, count: u64) {
        wait_until(EVENT_TIMEOUT, "messages to be sent", || {
            self.count() >= count
        });
    }

    /// Publishes messages to `<subject>.load` until `stop` is set, and then one to `<subject>.end`.
    fn publish_until(&self, publisher: &mut Publisher, subject: &str, stop: &AtomicBool) {
        let load = format!("{subject}.load");
        while !stop.load(Ordering::Relaxed) {
            let first = self.0.fetch_add(BATCH, Ordering::SeqCst);
            publisher.publish(&load, first..first + BATCH);
        }
        let last = self.0.fetch_add(1, Ordering::SeqCst);
        publisher.publish(&format!("{subject}.end"), last..last + 1);
    }
}

/// Reads messages until `ends` publishers have finished or the connection closes.
fn read_all(mut client: RawClient, ends: usize) -> Vec<Message> {
    let mut messages = Vec::new();
    let mut ended = 0;
    while ended < ends
        && let Ok(message) = client.try_message(EVENT_TIMEOUT)
    {
        ended += usize::from(message.subject.ends_with(".end"));
        messages.push(message);
    }
    messages
}

/// Verifies what four subscribers received from two publishers. Two subscribers are on surviving
/// servers, one is on the killed server, and one is on the restarted server.
///
/// `total` holds each publisher's message count. The subscriber on the restarted server must have
/// received everything from `since` onwards.
fn check(run: u64, received: &[Vec<Message>], since: [u64; 2], total: [u64; 2]) -> Report {
    let mut checker = Checker::new(run);
    let names = ["survivor", "survivor", "killed", "restarted"];
    for (name, messages) in names.iter().zip(received) {
        let watch = checker.watch(*name);
        for message in messages {
            checker.received(watch, 0, &message.payload);
        }
        for (publisher, (since, total)) in (0..).zip(since.into_iter().zip(total)) {
            let bodies = messages.iter().filter_map(|m| Body::decode(&m.payload));
            let of_publisher = bodies.filter(|body| body.publisher == publisher);
            let end = of_publisher.map(|body| body.sequence + 1).max();
            let must = match *name {
                "killed" => 0..end.unwrap_or(0),
                "restarted" => since..total,
                _ => 0..total,
            };
            checker.must(watch, publisher, must);
            checker.may(watch, publisher, 0..total);
        }
    }
    checker.finish()
}

/// Kills and restarts server `victim` under load. Returns how long the routes took to recover after
/// the restart, and the delivery report.
fn kill_one(group: &mut Group, victim: usize, round: u64) -> (Duration, Report) {
    let subject = format!("r1.{round}");
    let survivors = [(victim + 1) % 3, (victim + 2) % 3];
    let subscribe = |server: &Server| {
        let mut client = server.raw_client();
        // Messages may arrive before a PONG.
        client.send(format!("SUB {subject}.> 1\r\n"));
        client
    };
    let readers = [survivors[0], survivors[1], victim].map(|at| subscribe(&group.servers[at]));
    let pattern = format!("{subject}.>");
    for server in &group.servers {
        server.wait_interest(&[&pattern, &pattern]);
    }
    let run = round + 1;
    let sent = [Sent::default(), Sent::default()];
    let stop = AtomicBool::new(false);
    let (mut recovery, mut report) = (Duration::ZERO, Report::default());
    thread::scope(|scope| {
        let _stop = StopOnDrop(&stop);
        let reading = readers.map(|client| scope.spawn(move || read_all(client, 2)));
        let publishing: Vec<_> = (0..)
            .zip(survivors)
            .zip(&sent)
            .map(|((number, at), sent)| {
                let mut publisher = Publisher {
                    client: group.servers[at].raw_client(),
                    run,
                    number,
                    bytes: 64,
                };
                let (subject, stop) = (&subject, &stop);
                scope.spawn(move || sent.publish_until(&mut publisher, subject, stop))
            })
            .collect();
        for sent in &sent {
            sent.wait_for(MESSAGES);
        }
        group.servers[victim].kill();
        let begin = Instant::now();
        group.restart(victim);
        wait_complete(&group.servers);
        recovery = begin.elapsed();

        // From now on, a new subscriber of the restarted server gets everything.
        let returned = subscribe(&group.servers[victim]);
        for at in survivors {
            group.servers[at].wait_interest(&[&pattern, &pattern]);
        }
        let since = [0, 1].map(|publisher| sent[publisher].count());
        let returned = scope.spawn(move || read_all(returned, 2));
        for (sent, since) in sent.iter().zip(since) {
            sent.wait_for(since + MESSAGES);
        }
        stop.store(true, Ordering::Relaxed);
        for thread in publishing {
            thread.join().expect("a publisher");
        }
        let mut received = reading
            .map(|thread| thread.join().expect("a reader"))
            .to_vec();
        received.push(returned.join().expect("a reader"));
        let total = [0, 1].map(|publisher| sent[publisher].count());
        report = check(run, &received, since, total);
    });
    (recovery, report)
}

/// Two servers whose route runs through a proxy.
struct Pair {
    servers: [Server; 2],
    proxy: Proxy,
}

impl Pair {
    fn start(driver: Driver, cores: usize) -> Self {
        let limits = "name: c, ping_interval: \"200ms\", ping_max: 2, write_deadline: \"1s\"";
        let start = |urls: &[String]| {
            member_with_routes(driver, urls, limits)
                .cores(cores)
                .start()
        };
        let target = start(&[]);
        let proxy = Proxy::start(target.route_address());
        let dialler = start(&[format!("nats-route://{}", proxy.address())]);
        let pair = Pair {
            servers: [target, dialler],
            proxy,
        };
        wait_complete(&pair.servers);
        pair
    }
}

/// Waits until messages flow from `from` to `to` again.
///
/// The servers in a [`Pair`] are quick to drop an unresponsive route. On a busy machine, this can
/// happen at any time and lose messages.
#[track_caller]
fn wait_delivery(from: &Server, to: &Server) {
    let (mut publisher, mut subscriber) = (from.raw_client(), to.raw_client());
    subscriber.subscribe("news", 1);
    wait_until(EVENT_TIMEOUT, "a message over the new route", || {
        publisher.send("PUB news 5\r\nhello\r\n");
        publisher.ping();
        let message = subscriber.message_within(Duration::from_millis(20));
        message.is_some_and(|message| message.payload == b"hello")
    });
}

#[test]
fn r1_killed_servers_come_back() {
    on_shards(&[2], |driver, cores| {
        let _alone = heavy();
        let rounds = long(3, 50);
        let mut group = Group::start(driver, cores, 3);
        let mut times = Vec::new();
        let mut reports = Vec::new();
        for round in 0..rounds {
            let victim = usize::try_from(round).expect("a small number") % 3;
            let (time, report) = kill_one(&mut group, victim, round);
            times.push(time);
            reports.push(report);
        }
        times.sort();
        let (median, worst) = (times[times.len() / 2], times[times.len() - 1]);
        let report = Report::sum(reports);
        println!(
            "R1 {} x{cores}: {rounds} kills, {report}, routes open again after {median:.1?}, \
             at most {worst:.1?}",
            driver.name()
        );
        report.assert_six_zeros("R1");
        assert!(!is_soak_run() || worst < RECOVERY_MAX, "{times:?}");
    });
}

#[test]
fn r2_dead_links_are_replaced() {
    on_shards(&[2], |driver, cores| {
        let _alone = heavy();
        for (name, there, back) in [
            ("both", true, true),
            ("there", true, false),
            ("back", false, true),
        ] {
            let pair = Pair::start(driver, cores);
            let mut publisher = pair.servers[0].raw_client();
            pair.servers[1].raw_client().subscribe("news", 1);
            let dials = pair.proxy.accepted();
            let begin = Instant::now();
            pair.proxy.set_cut(Cut { there, back });
            // Messages to the other server must not hide that it is gone.
            let closed = wait_until(EVENT_TIMEOUT, "the end of the dead route", || {
                publisher.send("PUB news 2\r\nhi\r\n");
                publisher.ping();
                pair.servers
                    .iter()
                    .all(|server| server.http("/routez").json()["num_routes"] == 0)
            });
            // The link stays dead for longer than the limit for unanswered PINGs.
            let dead = long(Duration::from_secs(1), Duration::from_secs(10));
            wait_until(dead + EVENT_TIMEOUT, "a while", || begin.elapsed() > dead);
            pair.proxy.set_cut(Cut::default());
            let healed = wait_complete(&pair.servers);
            let dials = pair.proxy.accepted() - dials;
            println!(
                "R2 {} x{cores}: {name} dead for {dead:?}, closed after {closed:.1?}, \
                 open again after {healed:.1?}, {dials} connections",
                driver.name()
            );
            // If only `there` is dead, each new route lives for 0.6 s, and the delays between them
            // double from 25 ms to 1 s. So 9 routes can begin in 10 s, and one more after that.
            // Without the backoff, there would be 16.
            assert!(dials <= 10, "{dials} connections");
            wait_delivery(&pair.servers[0], &pair.servers[1]);
        }
    });
}

#[test]
fn r2_stopped_servers_come_back() {
    on_shards(&[2], |driver, cores| {
        let _alone = heavy();
        let pair = Pair::start(driver, cores);
        for stopped in [0, 1] {
            let dials = pair.proxy.accepted();
            let other = &pair.servers[1 - stopped];
            pair.servers[stopped].signal(Signal::STOP);
            let closed = wait_until(EVENT_TIMEOUT, "the end of the dead route", || {
                other.http("/routez").json()["num_routes"] == 0
            });
            pair.servers[stopped].signal(Signal::CONT);
            let healed = wait_complete(&pair.servers);
            let dials = pair.proxy.accepted() - dials;
            println!(
                "R2 {} x{cores}: stopped, closed after {closed:.1?}, open again after {healed:.1?}, \
                 {dials} connections",
                driver.name()
            );
            assert!(dials < 10, "{dials} connections");
            wait_delivery(&pair.servers[0], &pair.servers[1]);
        }
    });
}
