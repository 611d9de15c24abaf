//! Tests of messages with many receivers, and of shards with many publishers.

use super::lanes::Shards;
use super::test_shard::{TestShard, millis};
use crate::client::CloseReason;
use crate::engine::{Limits, Next};
use crate::interest::ConnKey;

/// Work budget of a turn in the tests that limit it.
const TURN_WORK: usize = 50_000;

fn small_turns() -> Limits {
    Limits {
        turn_work: TURN_WORK,
        ..Limits::default()
    }
}

/// Runs a shard until it is idle, and returns the work of its longest turn.
fn longest_turn(w: &mut TestShard) -> usize {
    let mut longest = 0;
    loop {
        let next = w.turn();
        longest = longest.max(w.work());
        if next != Next::Again {
            return longest;
        }
    }
}

/// Returns `count` SUB operations that differ only in their sids.
fn subs(start: &str, count: usize) -> String {
    (0..count).map(|n| format!("SUB {start}{n}\r\n")).collect()
}

fn publish(len: usize) -> String {
    format!("PUB foo {len}\r\n{}\r\n", "x".repeat(len))
}

fn subscribers(w: &mut TestShard, count: usize) -> Vec<ConnKey> {
    let keys: Vec<ConnKey> = (0..count).map(|_| w.connect()).collect();
    for &key in &keys {
        w.send(key, "SUB foo 1\r\n");
    }
    keys
}

#[test]
fn every_long_part_of_a_message_divides_its_delivery() {
    let long = "y".repeat(3000);
    let cases = [
        (format!("foo {long}"), publish(0)),
        ("foo ".to_owned(), format!("PUB foo {long} 0\r\n\r\n")),
        ("foo ".to_owned(), publish(0) + &publish(3000)),
    ];
    for (start, input) in &cases {
        for from in [0, 1] {
            let mut s = Shards::with(2, 8, small_turns());
            let (reader, publisher) = (s.connect(1, ""), s.connect(from, ""));
            s.send(reader, subs(start, 200));
            // The second publish puts the receivers into the cache.
            s.send(publisher, publish(0) + "PUB bar 0\r\n\r\n" + &publish(0));
            s.received(reader);
            s.test_shard(publisher.0).add_input(publisher.1, input);
            let work = longest_turn(s.test_shard(0)).max(longest_turn(s.test_shard(1)));
            assert!(work < 4 * TURN_WORK, "{work} for {input:.20} from {from}");
            let count = s.received(reader).matches("MSG").count();
            assert_eq!(count, 200 * input.matches("PUB").count());
        }
    }
}

#[test]
fn long_subject_is_stored_once_for_many_subscriptions() {
    let subject = "s".repeat(3000);
    for from in [0, 1] {
        let mut s = Shards::with(2, 8, Limits::default());
        let (reader, publisher) = (s.connect(1, ""), s.connect(from, ""));
        s.send(reader, subs("* ", 500));
        s.send(publisher, format!("PUB {subject} 0\r\n\r\n").repeat(4));
        let got = s.received(reader).replace(&subject, "S");
        let mut got: Vec<&str> = got.split_terminator("\r\n\r\n").collect();
        let mut expected = Vec::from_iter((0..2000).map(|n| format!("MSG S {} 0", n % 500)));
        got.sort_unstable();
        expected.sort_unstable();
        assert_eq!(got, expected);
        let cache = s.test_shard(1).engine.parts.interest.memory().cache;
        assert!(cache < 1_000_000, "{cache} bytes");
    }
}

#[test]
fn ended_members_are_skipped_in_steps() {
    let mut w = TestShard::with(small_turns());
    let (ended, publisher) = (w.connect(), w.connect());
    w.send(ended, subs("foo group ", 50_000));
    w.send(publisher, publish(0));
    w.end_at_once(ended, CloseReason::ReadError);
    w.add_input(publisher, publish(0) + "PING\r\n");
    let work = longest_turn(&mut w);
    assert!(work < 4 * TURN_WORK, "{work}");
    assert_eq!(w.received(publisher), "PONG\r\n");
}

/// The shard with the ended members cannot search them all in one turn.
#[test]
fn message_is_forwarded_past_many_ended_members() {
    let mut s = Shards::with(4, 8, Limits::default());
    let (publisher, ended, member) = (s.connect(0, ""), s.connect(1, ""), s.connect(3, ""));
    s.send(ended, subs("foo group ", 50_000));
    s.send(member, "SUB foo group 1\r\n");
    s.test_shard(0).send(publisher.1, publish(1).repeat(3));
    let shard = s.test_shard(1);
    shard.end_at_once(ended.1, CloseReason::ReadError);
    s.run_until_idle();
    assert_eq!(s.received(member), "MSG foo 1 1\r\nx\r\n".repeat(3));
}

#[test]
fn status_503_is_cheap_although_many_others_subscribe_to_the_reply() {
    let mut w = TestShard::with(small_turns());
    let other = w.connect();
    let requester = w.connect_with("\"headers\":true,\"no_responders\":true");
    w.send(other, subs("inbox.* ", 10_000));
    w.send(requester, "SUB x 1\r\nSUB inbox.* q 2\r\nSUB inbox.> 3\r\n");
    w.add_input(requester, "PUB foo inbox.1 0\r\n\r\n");
    let work = longest_turn(&mut w);
    assert!(work < 2 * TURN_WORK, "{work}");
    let got = w.received(requester);
    assert!(
        got.starts_with("HMSG inbox.1 3 ") && got.contains(" 503"),
        "{got}"
    );
}

#[test]
fn status_503_is_found_among_many_own_subscriptions() {
    let mut w = TestShard::with(small_turns());
    let other = w.connect();
    let requester = w.connect_with("\"headers\":true,\"no_responders\":true");
    w.send(other, subs("inbox.* ", 10_000));
    w.send(requester, subs("x a", 10_000));
    w.send(requester, "SUB inbox.> own\r\n");
    w.send(requester, subs("x b", 10_000));
    let request = |n| format!("PUB foo inbox.{n} 0\r\n\r\n");
    w.add_input(requester, request(1) + &request(2) + "PING\r\n");
    w.run_until_idle();
    let got = w.received(requester);
    let is_operation = |line: &&str| line.starts_with("HMSG") || *line == "PONG";
    let starts: Vec<&str> = (got.lines().filter(is_operation))
        .map(|line| line.get(..16).unwrap_or(line))
        .collect();
    assert_eq!(starts, ["HMSG inbox.1 own", "HMSG inbox.2 own", "PONG"]);
}

#[test]
fn receivers_share_a_large_payload() {
    let mut w = TestShard::with(small_turns());
    let readers = subscribers(&mut w, 3);
    let publisher = w.connect();
    for &key in &readers {
        w.set_room(key, 5);
    }
    let input = [3, 100_000, 70_000, 3].map(publish).concat();
    w.send(publisher, &input);
    let payload_address = |key| {
        let mut slices = [std::io::IoSlice::new(&[]); _];
        w.connection(key).outbox.poll_transmit(&mut slices);
        let large = slices.iter().find(|slice| slice.len() > 100_000);
        large.expect("the payload in one piece").as_ptr()
    };
    // The first receiver got its copy before the delivery was held.
    assert_eq!(payload_address(readers[1]), payload_address(readers[2]));
    for key in readers {
        while w.pending(key) > 0 {
            w.accept_bytes(key, 7001);
        }
        assert!(w.received(key) == input.replace("PUB foo", "MSG foo 1"));
    }
    assert_eq!(w.engine.parts.connections.output().lent_bytes(), 0);
}

#[test]
fn shared_payload_has_headers_only_for_clients_that_support_them() {
    let mut w = TestShard::with(small_turns());
    let old = subscribers(&mut w, 1)[0];
    let new = w.connect_with("\"headers\":true");
    let payload = "x".repeat(70_000);
    let tail = format!("12 70012\r\nNATS/1.0\r\n\r\n{payload}\r\n");
    w.send(new, format!("SUB foo 1\r\nHPUB foo {tail}"));
    assert!(w.received(new) == format!("HMSG foo 1 {tail}"));
    assert!(w.received(old) == format!("MSG foo 1 70000\r\n{payload}\r\n"));
}

#[test]
fn publishers_wait_for_the_runs_of_others() {
    let mut w = TestShard::new();
    let readers = subscribers(&mut w, 200);
    let publishers: Vec<ConnKey> = (0..12).map(|_| w.connect()).collect();
    for &key in &publishers {
        w.add_input(key, publish(100).repeat(200) + "PING\r\n");
    }
    w.run_until_idle();
    assert!(publishers.iter().any(|&key| w.connection(key).stalls > 0));
    for key in publishers {
        assert_eq!(w.received(key), "PONG\r\n");
    }
    for key in readers {
        assert_eq!(w.connection(key).traffic.out_msgs, 12 * 200);
    }
}

#[test]
fn publishers_wait_if_the_receiver_lists_use_much_memory() {
    let mut w = TestShard::new();
    let reader = w.connect();
    w.send(reader, subs(&format!("foo {}", "y".repeat(3000)), 1000));
    let publishers: Vec<ConnKey> = (0..6).map(|_| w.connect()).collect();
    for &key in &publishers {
        w.send(key, publish(0));
    }
    for &key in &publishers {
        w.add_input(key, publish(0) + "PING\r\n");
    }
    w.run_until_idle();
    assert!(publishers.iter().any(|&key| w.connection(key).stalls > 0));
    assert_eq!(w.connection(reader).traffic.out_msgs, 12 * 1000);
}

/// Without throttling, the subscriber would have a backlog of 60 MB.
#[test]
fn overloaded_shard_keeps_backlogs_small() {
    let mut w = TestShard::new();
    let reader = subscribers(&mut w, 1)[0];
    let publishers: Vec<ConnKey> = (0..600).map(|_| w.connect()).collect();
    let input = publish(100).repeat(900);
    for &key in &publishers {
        w.add_input(key, &input[..5]);
    }
    w.accept_bytes(reader, 0);
    for &key in &publishers {
        w.add_input(key, &input[5..]);
    }
    for _ in 0..10 {
        w.accept_bytes(reader, 200_000);
        w.advance(millis(10));
        assert!(w.pending(reader) < 10_000_000, "{}", w.pending(reader));
    }
    w.accept_bytes(reader, usize::MAX);
    assert_eq!(w.connection(reader).traffic.out_msgs, 600 * 900);
}

#[test]
fn writes_keep_up_with_messages_that_exceed_the_budget() {
    let mut w = TestShard::with(small_turns());
    let readers = subscribers(&mut w, 8);
    let publisher = w.connect();
    w.add_input(publisher, publish(1024 * 1024).repeat(3));
    while w.turn() == Next::Again {
        assert!(readers.iter().all(|&key| w.pending(key) == 0));
    }
    w.run_until_idle();
    assert_eq!(w.engine.stats().out_msgs, 24);
}

#[test]
fn run_is_recognized_although_its_first_message_exceeds_the_budget() {
    let mut w = TestShard::with(small_turns());
    let readers = subscribers(&mut w, 100);
    let publisher = w.connect();
    let input = publish(1000).repeat(50);
    w.add_input(publisher, &input);
    w.turn();
    assert_eq!(w.connection(readers[0]).traffic.out_msgs, 50);
    w.run_until_idle();
    for key in readers {
        assert!(w.received(key) == input.replace("PUB foo", "MSG foo 1"));
    }
}

#[test]
fn ping_waits_for_few_expensive_messages_of_another_shard() {
    let mut s = Shards::with(2, 8, small_turns());
    let (publisher, wide, pinging) = (s.connect(0, ""), s.connect(1, ""), s.connect(1, ""));
    s.send(wide, subs("foo ", 2000));
    s.send(pinging, "SUB foo 1\r\n");
    // The first message makes the receiving shard request small batches.
    s.send(publisher, publish(100));
    s.received(pinging);
    s.test_shard(0).send(publisher.1, publish(100).repeat(20));
    s.send(pinging, "PING\r\n");
    let got = s.received(pinging);
    let (before, _) = got.split_once("PONG").unwrap();
    let count = before.matches("MSG").count();
    assert!((1..=3).contains(&count), "{count} messages came first");
    assert_eq!(got.matches("MSG").count(), 20);
}

/// The sender refills each slot as soon as it is free.
#[test]
fn lane_that_stays_full_holds_few_expensive_messages() {
    let mut s = Shards::with(2, 8, small_turns());
    let (publisher, wide) = (s.connect(0, ""), s.connect(1, ""));
    s.send(wide, subs("foo ", 50));
    s.test_shard(0).send(publisher.1, publish(5000).repeat(60));
    while s.test_shard(1).engine.stats().crossed_in < 30 {
        s.test_shard(1).turn();
        s.test_shard(0).run_until_idle();
    }
    let sent = s.test_shard(0).engine.stats().crossed_out;
    assert!(sent <= 33, "{sent} messages were sent");
    s.run_until_idle();
    assert_eq!(s.received(wide).matches("MSG").count(), 50 * 60);
}

#[test]
fn message_from_another_shard_arrives_while_its_subscriptions_change() {
    let mut s = Shards::with(2, 8, small_turns());
    let (publisher, wide) = (s.connect(0, ""), s.connect(1, ""));
    let ended = s.connect(1, "");
    s.send(wide, subs("foo ", 20_000));
    s.send(ended, subs("foo ", 20_000));
    s.test_shard(0).send(publisher.1, publish(0));
    let w = s.test_shard(1);
    w.end_at_once(ended.1, CloseReason::ReadError);
    while w.engine.stats().crossed_in == 0 {
        w.turn();
    }
    assert!(
        w.has_removals(),
        "the message waited for the end of the changes"
    );
    w.run_until_idle();
    assert_eq!(w.received(wide.1).matches("MSG").count(), 20_000);
}

#[test]
fn removals_keep_up_with_new_subscriptions() {
    let mut w = TestShard::new();
    let (ended, joining) = (w.connect(), w.connect());
    w.send(ended, subs("foo ", 900));
    w.end_at_once(ended, CloseReason::ReadError);
    w.add_input(joining, subs("foo ", 900));
    w.turn();
    assert!(!w.has_removals());
}

#[test]
fn new_buffers_of_many_connections_are_allocated_over_several_turns() {
    const READERS: usize = 2000;
    for subjects in [1, READERS] {
        let mut w = TestShard::with(small_turns());
        let readers: Vec<ConnKey> = (0..READERS).map(|_| w.connect()).collect();
        for (n, &key) in readers.iter().enumerate() {
            w.send(key, format!("SUB s{} 1\r\n", n % subjects));
        }
        let publisher = w.connect();
        let lines = (0..subjects).map(|n| format!("PUB s{n} 0\r\n\r\n"));
        w.add_input(publisher, lines.collect::<String>());
        while w.engine.stats().out_msgs == 0 {
            w.turn();
        }
        let first = w.engine.stats().out_msgs;
        assert!(first < 50, "{first} with {subjects} subjects");
        w.run_until_idle();
        assert!(
            readers
                .iter()
                .all(|&key| w.received(key).matches("MSG").count() == 1)
        );
    }
}

#[test]
fn lane_holds_few_new_patterns() {
    let mut s = Shards::with(2, 8, Limits::default());
    let client = s.connect(0, "");
    let shard = s.test_shard(0);
    let lines = (0..1000).map(|n| format!("SUB *.{n} {n}\r\n"));
    shard.add_input(client.1, lines.collect::<String>());
    shard.run_until_idle();
    let subscribed = shard.connection(client.1).subs.len();
    assert!((100..200).contains(&subscribed), "{subscribed}");
    s.run_until_idle();
    assert_eq!(s.test_shard(0).connection(client.1).subs.len(), 1000);
}

#[test]
fn large_run_for_ten_receivers_is_written_in_one_piece_to_each() {
    let mut w = TestShard::with(Limits {
        turn_work: 700_000,
        ..Limits::default()
    });
    let readers = subscribers(&mut w, 10);
    let publisher = w.connect();
    let (count, message) = (1600, format!("MSG foo 1 128\r\n{}\r\n", "x".repeat(128)));
    w.add_input(publisher, publish(128).repeat(count));
    while w.turn() == Next::Again {
        for &key in &readers {
            let len = w.socket(key).outgoing.len();
            assert!(len == 0 || len == count * message.len(), "{len}");
        }
    }
    assert!(
        readers
            .iter()
            .all(|&key| w.received(key) == message.repeat(count))
    );
}

#[test]
fn large_message_is_not_copied_for_a_wait_or_a_long_delivery() {
    const LEN: usize = 1 << 20;
    let mut w = TestShard::with(small_turns());
    let (reader, publisher) = (w.connect(), w.connect());
    // The search for these receivers takes several turns.
    w.send(reader, subs("foo q ", 10_000) + "SUB foo last\r\n");
    w.add_input(publisher, publish(LEN));
    w.set_room(reader, 0);
    let mut buffers = Vec::new();
    while w.turn() == Next::Again {
        let input = &w.connection(publisher).input;
        buffers.extend((input.len() > LEN).then(|| input.as_ptr_range()));
    }
    buffers.dedup();
    assert_eq!(buffers.len(), 1);
    let mut slices = [std::io::IoSlice::new(&[]); crate::client::outbox::SLICES_MAX];
    w.connection(reader).outbox.poll_transmit(&mut slices);
    assert!(buffers[0].contains(&slices[1].as_ptr()));
    w.accept_bytes(reader, usize::MAX);
    assert_eq!(w.received(reader).matches("MSG foo").count(), 2);
}
