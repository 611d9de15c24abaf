//! Tests of turns that take longer than their work budget suggests.

use super::test_shard::TestShard;
use crate::engine::{Limits, Next};
use crate::interest::ConnKey;

/// Returns a shard with a publisher and `count` subscribers of the subject `a`.
fn with_subscribers(limits: Limits, count: usize) -> (TestShard, ConnKey, Vec<ConnKey>) {
    let mut w = TestShard::with(limits);
    let readers: Vec<ConnKey> = (0..count).map(|_| w.connect()).collect();
    for &key in &readers {
        w.send(key, "SUB a 1\r\n");
    }
    let publisher = w.connect();
    (w, publisher, readers)
}

/// Returns messages of different sizes, each with `start` in front of its size.
fn messages(start: &str, count: usize) -> String {
    let message = |n: usize| format!("{start} {}\r\n{n:01$}\r\n", 100 + n % 7, 100 + n % 7);
    (0..count).map(message).collect()
}

#[test]
fn late_turn_handles_less_input() {
    let subscriptions = |is_late| {
        let mut w = TestShard::new();
        let key = w.connect();
        let lines: String = (0..5000).map(|n| format!("SUB s.{n} {n}\r\n")).collect();
        w.add_input(key, lines + "PING\r\n");
        w.sockets.is_turn_late = is_late;
        w.turn();
        let after_one_turn = w.connection(key).subs.len();
        w.run_until_idle();
        assert_eq!(w.received(key), "PONG\r\n");
        assert_eq!(w.connection(key).subs.len(), 5000);
        after_one_turn
    };
    let (usual, late) = (subscriptions(false), subscriptions(true));
    assert!(late > 0 && late < usual / 16, "{late} and {usual}");
}

#[test]
fn writes_that_a_late_turn_omits_follow_in_the_next_one() {
    let (mut w, publisher, readers) = with_subscribers(Limits::default(), 100);
    // The first message allocates the buffers.
    w.send(publisher, "PUB a 0\r\n\r\n");
    let served = |w: &mut TestShard| {
        let has_data = |key: &&ConnKey| !w.received(**key).is_empty();
        readers.iter().filter(has_data).count()
    };
    assert_eq!(served(&mut w), 100);
    w.add_input(publisher, "PUB a 0\r\n\r\n");
    w.sockets.is_turn_late = true;
    assert_eq!(w.turn(), Next::Again);
    let first = served(&mut w);
    assert!((1..50).contains(&first), "{first}");
    w.sockets.is_turn_late = false;
    w.turn();
    assert_eq!(first + served(&mut w), 100);
}

#[test]
fn shard_that_is_always_late_loses_nothing_and_answers_pings() {
    // Without a reply subject, the messages are delivered as runs, which takes fewer turns.
    check_late_shard(" r", 20);
    check_late_shard("", 4);
}

fn check_late_shard(reply: &str, turns: usize) {
    let limits = Limits {
        pending_bytes_max: 256 * 1024,
        ..Limits::default()
    };
    let (mut w, publisher, readers) = with_subscribers(limits, 50);
    let other = w.connect();
    w.sockets.is_turn_late = true;
    w.add_input(publisher, messages(&format!("PUB a{reply}"), 5000));
    w.turn();
    for _ in 0..turns {
        w.add_input(other, "PING\r\n");
        assert_eq!(w.turn(), Next::Again);
        assert_eq!(w.received(other), "PONG\r\n");
    }
    w.run_until_idle();
    let expected = messages(&format!("MSG a 1{reply}"), 5000);
    for key in readers {
        assert!(w.received(key) == expected);
    }
}
