//! Tests of what the other shards know when subscriptions come and go.

use super::lanes::{Conn, Shards};
use super::tickets::{publish, send_alone, subscriber};

/// Subjects and queue groups for each way in which interest is announced.
const KINDS: [&str; 3] = ["foo", "*", "foo q"];

/// Publishes a message without running other shards. Returns to how many of them it was sent.
fn receiving_shards(s: &mut Shards, publisher: Conn) -> u64 {
    let before = s.test_shard(publisher.0).engine.stats().crossed_out;
    send_alone(s, publisher, publish("foo", 0));
    s.test_shard(publisher.0).engine.stats().crossed_out - before
}

#[test]
fn interest_can_end_and_begin_again_in_one_turn() {
    for kind in KINDS {
        for end in ["UNSUB 1\r\n", "UNSUB 1 1\r\nPUB foo 0\r\n\r\n"] {
            let mut s = Shards::new(2, 4);
            let (reader, publisher) = (subscriber(&mut s, 1, kind), s.connect(0, ""));
            s.send(reader, format!("{end}SUB {kind} 1\r\n").repeat(2));
            assert_eq!(receiving_shards(&mut s, publisher), 1, "{kind}, {end}");
            s.break_connection(reader);
            assert_eq!(receiving_shards(&mut s, publisher), 0, "{kind}, {end}");
        }
    }
}

#[test]
fn interest_of_a_shard_stays_when_that_of_another_ends() {
    for kind in KINDS {
        for (gone, left) in [(0, 1), (1, 0)] {
            let mut s = Shards::new(3, 4);
            let readers = [0, 1].map(|shard| subscriber(&mut s, shard, kind));
            let publisher = s.connect(2, "");
            s.send(readers[gone], "UNSUB 1\r\n");
            assert_eq!(receiving_shards(&mut s, publisher), 1, "{kind}");
            s.test_shard(left).run_until_idle();
            assert_eq!(s.received(readers[left]), "MSG foo 1 0\r\n\r\n");
        }
    }
}

#[test]
fn unsubscribe_is_announced_before_the_removals_of_a_closed_connection() {
    for kind in KINDS {
        let mut s = Shards::new(2, 1);
        let reader = subscriber(&mut s, 1, kind);
        let (publisher, gone) = (s.connect(0, ""), s.connect(1, ""));
        let subs = (0..3000).map(|n| format!("SUB other.{n} {n}\r\n"));
        s.send(gone, subs.collect::<String>());
        s.break_connection(gone);
        s.test_shard(0).run_until_idle();
        send_alone(&mut s, reader, "UNSUB 1\r\nPING\r\n");
        assert_eq!(s.received(reader), "PONG\r\n");
        assert!(s.test_shard(1).engine.parts.interest.pending_changes() > 0);
        assert_eq!(receiving_shards(&mut s, publisher), 0, "{kind}");
    }
}

#[test]
fn interest_can_end_twice_in_one_turn() {
    for kind in KINDS {
        let mut s = Shards::new(2, 4);
        let (reader, publisher) = (s.connect(1, ""), s.connect(0, ""));
        s.send(reader, format!("SUB {kind} 1\r\nUNSUB 1\r\n").repeat(2));
        assert_eq!(receiving_shards(&mut s, publisher), 0, "{kind}");
    }
}

#[test]
fn weight_returns_to_its_first_value() {
    let mut s = Shards::new(2, 4);
    let [publisher, remote] = [0, 1].map(|shard| subscriber(&mut s, shard, "foo q"));
    for operation in ["SUB foo q", "UNSUB"] {
        let lines = (2..20).map(|sid| format!("{operation} {sid}\r\n"));
        s.send(remote, lines.collect::<String>());
    }
    s.send(publisher, publish("foo", 0).repeat(400));
    let count = s.received(remote).matches("MSG").count();
    assert!((140..260).contains(&count), "{count}");
}
