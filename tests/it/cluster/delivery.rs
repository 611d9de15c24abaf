//! Messages, requests and subscriptions across routes under load.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use gnatsd_support::cluster::cluster_conf;
use gnatsd_support::load::{Publisher, StopOnDrop, publication};
use gnatsd_support::{
    Body, Checker, Message, RawClient, Server, heavy, is_soak_run, long, on_shards,
    on_shards_with_moves, wait_until,
};
use gnatsd_tiers::by_tier;

use super::{EVENT_TIMEOUT, Group};

/// Number of members per queue group in test case L4.
const MEMBERS: u64 = 200;
/// Queue group names used in test case L4.
const GROUPS: [&str; 2] = ["one", "two"];
/// CONNECT options that enable "no responders" replies.
const WITH_NO_RESPONDERS: &str = r#"{"verbose":false,"headers":true,"no_responders":true}"#;

/// Reads `count` messages.
fn read(client: &mut RawClient, count: u64) -> Vec<Message> {
    let messages = (0..count).map_while(|_| client.message_within(EVENT_TIMEOUT));
    messages.collect()
}

/// Replies to each request until `stop` is set.
fn reply_until(client: &mut RawClient, stop: &AtomicBool) {
    while !stop.load(Ordering::Relaxed) {
        if let Some(request) = client.message_within(Duration::from_millis(50)) {
            let reply = request.reply.expect("a reply subject");
            client.send(format!("PUB {reply} 0\r\n\r\n"));
        }
    }
}

/// Each queue group member on a remote server accepts one message and must receive exactly one.
#[test]
fn l4_each_member_gets_one_message() {
    on_shards_with_moves(&[2, 4], |driver, cores| {
        let rounds = long(5, 50);
        let group = Group::start(driver, cores, 2);
        let mut publisher = group.servers[0].raw_client();
        for round in 0..rounds {
            let subject = format!("l4.{round}");
            let mut members: Vec<RawClient> = GROUPS
                .iter()
                .map(|_| group.servers[1].raw_client())
                .collect();
            for (name, member) in GROUPS.iter().zip(&mut members) {
                let lines = (0..MEMBERS)
                    .map(|sid| format!("SUB {subject} {name} {sid}\r\nUNSUB {sid} 1\r\n"));
                member.send(lines.collect::<String>());
                member.ping();
            }
            group.servers[0].wait_interest(&vec![&*subject; GROUPS.len() * MEMBERS as usize]);
            publisher.send(format!("PUB {subject} 0\r\n\r\n").repeat(MEMBERS as usize));
            publisher.ping();
            for member in &mut members {
                let mut sids: Vec<String> =
                    read(member, MEMBERS).into_iter().map(|m| m.sid).collect();
                sids.sort();
                sids.dedup();
                assert_eq!(sids.len() as u64, MEMBERS, "round {round}");
                assert_eq!(member.ping_and_read(), "");
            }
        }
        println!(
            "L4 {} x{cores}: {rounds} rounds over a route, {MEMBERS} of {MEMBERS}",
            driver.name()
        );
    });
}

/// Requests must be answered across routes, even when the inbox SUB and the request are sent in
/// one write.
#[test]
fn l7_requests_get_their_replies() {
    on_shards_with_moves(&[2], |driver, cores| {
        let _alone = heavy();
        let requests: u64 = long(by_tier(200, 2_000), 100_000);
        let group = Group::start(driver, cores, 3);
        let mut responders = [1, 2].map(|at| group.servers[at].raw_client());
        for responder in &mut responders {
            responder.send("SUB help q 1\r\n");
            responder.ping();
        }
        group.servers[0].wait_interest(&["help", "help"]);
        let mut requester = group.servers[0].bare_client();
        requester.connect_with(WITH_NO_RESPONDERS);
        let stop = AtomicBool::new(false);
        let mut worst = Duration::ZERO;
        thread::scope(|scope| {
            let _stop = StopOnDrop(&stop);
            for responder in &mut responders {
                scope.spawn(|| reply_until(responder, &stop));
            }
            for number in 0..requests {
                let inbox = format!("inbox.{number}");
                let begin = Instant::now();
                requester.send(format!(
                    "SUB {inbox} {number}\r\nUNSUB {number} 1\r\nPUB help {inbox} 0\r\n\r\n"
                ));
                let reply = requester.message_within(EVENT_TIMEOUT).expect("a reply");
                assert!(reply.headers.is_empty(), "request {number}: no responders");
                assert_eq!(reply.subject, inbox);
                worst = worst.max(begin.elapsed());
            }
        });
        println!(
            "L7 {} x{cores}: {requests} requests over routes, worst {worst:.1?}",
            driver.name()
        );
    });
}

/// A new route must propagate a large set of existing subscriptions, even while one server is
/// busy.
#[test]
fn r3_new_routes_learn_all_subscriptions() {
    on_shards(&[2], |driver, cores| {
        let _alone = heavy();
        let subscriptions: u64 = long(20_000, 100_000);
        let messages: u64 = long(20_000, 240_000);
        let start = || {
            let conf = cluster_conf(&[], "name: c");
            Server::with(driver)
                .cores(cores)
                .monitor()
                .conf(&conf)
                .start()
        };
        let servers = [start(), start()];
        let mut clients = [0, 1].map(|at: usize| {
            let mut client = servers[at].raw_client();
            let lines = (0..subscriptions).map(|sid| format!("SUB s{at}.{sid} {sid}\r\n"));
            client.set_timeout(Duration::from_secs(60));
            client.send(lines.collect::<String>());
            client.ping();
            client
        });
        let mut reader = servers[0].raw_client();
        reader.subscribe("load", 1);
        let mut publisher = servers[0].raw_client();
        publisher.set_timeout(Duration::from_secs(60));
        let message = publication("load", 400);
        let took = thread::scope(|scope| {
            scope.spawn(|| {
                for _ in 0..messages / 100 {
                    publisher.send(message.repeat(100));
                }
                publisher.ping();
            });
            let reading = scope.spawn(|| read(&mut reader, messages).len() as u64);
            let url = format!("nats-route://{}", servers[0].route_address());
            servers[1].rewrite_conf(&cluster_conf(&[url], "name: c"));
            servers[1].signal(rustix::process::Signal::HUP);
            let took = wait_until(
                EVENT_TIMEOUT * 3,
                "all subscriptions on both servers",
                || {
                    let known = |server: &Server| {
                        server.http("/routez").json()["routes"][0]["subscriptions"].as_u64()
                    };
                    known(&servers[0]) == Some(subscriptions)
                        && known(&servers[1]) >= Some(subscriptions)
                },
            );
            assert_eq!(reading.join().expect("a reader"), messages);
            took
        });
        for (at, server) in servers.iter().enumerate() {
            assert_eq!(server.varz()["slow_consumers"], 0);
            let other = 1 - at;
            let last = subscriptions - 1;
            server
                .raw_client()
                .send(format!("PUB s{other}.{last} 0\r\n\r\n"));
            let message = clients[other].message_within(EVENT_TIMEOUT);
            assert_eq!(message.expect("a message").sid, last.to_string());
        }
        println!(
            "R3 {} x{cores}: 2 x {subscriptions} subscriptions known after {took:.1?}",
            driver.name()
        );
        assert!(!is_soak_run() || took < Duration::from_secs(10), "{took:?}");
    });
}

/// One client subscribes to a subject just as another client on the same server unsubscribes.
/// The peer server must not permanently lose the subscription.
#[test]
fn r5_subscriptions_change_hands() {
    on_shards_with_moves(&[2, 4], |driver, cores| {
        let waves = long(10, 100);
        let group = Group::start(driver, cores, 2);
        let mut publisher = group.servers[0].raw_client();
        let mut holders: Vec<RawClient> =
            (0..cores).map(|_| group.servers[1].raw_client()).collect();
        let subjects: Vec<String> = (0..10).map(|number| format!("r5.{number}")).collect();
        for wave in 0..waves {
            let (new, old) = (wave % cores, (wave + cores - 1) % cores);
            let subscribe: String = (0..)
                .zip(&subjects)
                .map(|(sid, s)| format!("SUB {s} {sid}\r\n"))
                .collect();
            let unsubscribe: String = (0..subjects.len())
                .map(|sid| format!("UNSUB {sid}\r\n"))
                .collect();
            if new == old {
                holders[new].send(unsubscribe + &subscribe);
            } else {
                holders[new].send(subscribe);
                holders[old].send(unsubscribe);
                holders[old].messages_until_pong();
            }
            holders[new].messages_until_pong();
            for subject in &subjects {
                wait_until(EVENT_TIMEOUT, &format!("{subject} in wave {wave}"), || {
                    publisher.send(format!("PUB {subject} 0\r\n\r\n"));
                    publisher.ping();
                    let message = holders[new].message_within(Duration::from_millis(20));
                    message.is_some_and(|message| message.subject == *subject)
                });
            }
        }
        println!(
            "R5 {} x{cores}: {waves} waves of 10 subjects, none lost",
            driver.name()
        );
    });
}

/// Constant queue group churn on two servers must not affect subscribers outside the group.
#[test]
fn changing_queue_groups_cause_no_duplicates() {
    on_shards(&[2], |driver, cores| {
        let _alone = heavy();
        let messages: u64 = long(1_000, 4_000);
        let group = Group::start(driver, cores, 3);
        let run = u64::from(group.servers[0].pid());
        let mut plain = [0, 1, 2].map(|at: usize| {
            let mut client = group.servers[at].raw_client();
            client.subscribe("work.>", 1);
            client
        });
        for server in &group.servers {
            server.wait_interest(&["work.>", "work.>"]);
        }
        let stop = AtomicBool::new(false);
        let mut publisher = Publisher {
            client: group.servers[0].raw_client(),
            run,
            number: 0,
            bytes: 64,
        };
        let mut checker = Checker::new(run);
        let members: Vec<Vec<Message>> = thread::scope(|scope| {
            let _stop = StopOnDrop(&stop);
            let churning: Vec<_> = [1, 2]
                .into_iter()
                .map(|at: usize| {
                    let (client, stop) = (group.servers[at].raw_client(), &stop);
                    scope.spawn(move || join_and_leave(client, stop))
                })
                .collect();
            for sequence in 0..messages {
                publisher.publish("work.a", sequence..sequence + 1);
            }
            for client in &mut plain {
                let watch = checker.watch("plain subscriber");
                checker.must(watch, 0, 0..messages);
                for message in read(client, messages) {
                    checker.received(watch, 0, &message.payload);
                }
            }
            stop.store(true, Ordering::Relaxed);
            churning
                .into_iter()
                .map(|thread| thread.join().expect("a member"))
                .collect()
        });
        expect_no_late_copy(&mut publisher, &mut plain, messages);
        let watch = checker.watch("queue group");
        checker.may(watch, 0, 0..messages);
        // A message that is passed on has no fixed order, so each counts as one of a new member.
        for (member, message) in members.iter().flatten().enumerate() {
            checker.received(watch, member, &message.payload);
        }
        let served: usize = members.iter().map(Vec::len).sum();
        let report = checker.finish();
        println!(
            "groups {} x{cores}: {messages} messages, {served} for the group, {report}",
            driver.name()
        );
        report.assert_six_zeros("groups");
    });
}

/// Publishes a last message, which must be the next one that each of the `plain` subscribers
/// receives. A copy that took a detour would arrive before it.
fn expect_no_late_copy(publisher: &mut Publisher, plain: &mut [RawClient], messages: u64) {
    let end = Body {
        run: publisher.run,
        publisher: 0,
        sequence: messages,
    };
    publisher.client.send(end.publish("work.end", 64));
    for client in plain {
        let last = client
            .message_within(EVENT_TIMEOUT)
            .expect("the last message");
        assert_eq!(last.subject, "work.end", "a duplicate");
    }
}

/// Repeatedly joins a queue group for a millisecond until `stop` is set. Returns the received
/// messages.
fn join_and_leave(mut client: RawClient, stop: &AtomicBool) -> Vec<Message> {
    let mut messages = Vec::new();
    for sid in 0.. {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        client.send(format!("SUB work.a q {sid}\r\n"));
        let begin = Instant::now();
        while let Some(left) = Duration::from_millis(1).checked_sub(begin.elapsed())
            && let Some(message) = client.message_within(left)
        {
            messages.push(message);
        }
        client.send(format!("UNSUB {sid}\r\n"));
    }
    messages.extend(client.messages_until_pong());
    messages
}
