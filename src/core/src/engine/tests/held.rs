//! Tests of messages that are delivered over several turns, because they have too many receivers
//! for a single turn.

use super::test_shard::TestShard;
use crate::client::CloseReason;
use crate::engine::{Limits, Next};
use crate::interest::ConnKey;

/// Size of the test messages in bytes.
const BYTES: usize = 5000;

/// Creates a shard with a small work budget, so that a message to 100 receivers takes many turns.
fn test_shard() -> TestShard {
    TestShard::with(Limits {
        turn_work: 50_000,
        ..Limits::default()
    })
}

/// Returns the size line and payload for a PUB, with the payload filled with `letter`.
fn message(letter: &str) -> String {
    format!("{BYTES}\r\n{}\r\n", letter.repeat(BYTES))
}

fn subscribers(w: &mut TestShard, count: usize, members: &str) -> Vec<ConnKey> {
    let keys: Vec<ConnKey> = (0..count).map(|_| w.connect_with(members)).collect();
    for &key in &keys {
        w.send(key, "SUB foo 1\r\n");
    }
    keys
}

/// Returns how many of the clients have a message in their outbox or have received one.
fn count_served(w: &TestShard, keys: &[ConnKey]) -> usize {
    let is_served = |&&key: &&ConnKey| w.connection(key).traffic.out_msgs > 0;
    keys.iter().filter(is_served).count()
}

/// Runs turns until some of the clients have received the message, but not all of them.
fn run_until_half(w: &mut TestShard, keys: &[ConnKey]) {
    while count_served(w, keys) < keys.len() / 4 {
        w.turn();
    }
    assert!(count_served(w, keys) < keys.len() / 2);
}

#[test]
fn other_clients_are_served_during_a_long_delivery() {
    let mut w = test_shard();
    let readers = subscribers(&mut w, 100, "");
    let (p, other) = (w.connect(), w.connect());
    w.add_input(
        p,
        format!("PUB foo {}PUB foo {}PING\r\n", message("a"), message("b")),
    );
    let mut turns = 0;
    while w.received(p) != "PONG\r\n" {
        w.add_input(other, "PING\r\n");
        w.turn();
        assert_eq!(w.received(other), "PONG\r\n");
        turns += 1;
    }
    assert!(turns > 10, "{turns} turns");
    w.run_until_idle();
    let want = format!("MSG foo 1 {}MSG foo 1 {}", message("a"), message("b"));
    for &key in &readers {
        assert!(w.received(key) == want);
    }
}

/// Subscriptions removed or added mid-delivery do not get the message, even though a removed
/// subscription's id is reused immediately.
#[test]
fn removed_and_new_subscriptions_get_nothing() {
    let mut w = test_shard();
    let readers = subscribers(&mut w, 100, "");
    let p = w.connect();
    w.add_input(p, format!("PUB foo {}", message("a")));
    run_until_half(&mut w, &readers);
    let waiting: Vec<ConnKey> = (readers.iter().copied())
        .filter(|&key| w.connection(key).traffic.out_msgs == 0)
        .collect();
    let (staying, leaving) = waiting.split_at(waiting.len() - 5);
    for &key in leaving {
        w.add_input(key, "UNSUB 1\r\nSUB other 1\r\nSUB foo 2\r\n");
    }
    w.run_until_idle();
    for &key in leaving {
        assert_eq!(w.received(key), "");
    }
    for &key in staying {
        assert!(w.received(key) == format!("MSG foo 1 {}", message("a")));
    }
    w.send(p, format!("PUB foo {}", message("b")));
    for &key in leaving {
        assert!(w.received(key) == format!("MSG foo 2 {}", message("b")));
    }
}

#[test]
fn end_of_the_publisher_does_not_end_its_delivery() {
    let mut w = test_shard();
    let readers = subscribers(&mut w, 100, "");
    let p = w.connect();
    w.set_room(p, 0);
    w.add_input(
        p,
        format!("PUB foo {}PUB foo r {}", message("a"), message("b")),
    );
    run_until_half(&mut w, &readers);
    w.end_at_once(p, CloseReason::WriteError);
    // The next client gets the key of the publisher.
    let next = w.open();
    w.run_until_idle();
    for &key in &readers {
        assert!(w.received(key) == format!("MSG foo 1 {}", message("a")));
    }
    assert!(w.received(next).starts_with("INFO"));
}

#[test]
fn confirmation_follows_the_last_delivery() {
    let mut w = test_shard();
    let readers = subscribers(&mut w, 100, "");
    let p = w.connect_with("\"verbose\":true");
    w.add_input(p, format!("PUB foo {}", message("a")));
    while w.received(p).is_empty() {
        w.turn();
    }
    w.run_until_idle();
    assert_eq!(count_served(&w, &readers), readers.len());
}

#[test]
fn headers_are_removed_for_clients_without_support() {
    let mut w = test_shard();
    let plain = subscribers(&mut w, 50, "");
    let headed = subscribers(&mut w, 50, "\"headers\":true");
    let p = w.connect_with("\"headers\":true");
    // The second line has a form that the server does not copy.
    let header = "NATS/1.0\r\n\r\n";
    let sizes = format!("{} {}", header.len(), header.len() + BYTES);
    let payload = "x".repeat(BYTES);
    for gap in [" ", "  "] {
        w.send(p, format!("HPUB{gap}foo {sizes}\r\n{header}{payload}\r\n"));
        for &key in &plain {
            assert!(w.received(key) == format!("MSG foo 1 {}", message("x")));
        }
        for &key in &headed {
            let want = format!("HMSG foo 1 {sizes}\r\n{header}{payload}\r\n");
            assert!(w.received(key) == want);
        }
    }
}

#[test]
fn request_without_receivers_is_answered_at_the_end() {
    let mut w = test_shard();
    let p = w.connect_with("\"headers\":true,\"no_responders\":true,\"echo\":false");
    let own: String = (0..200).map(|n| format!("SUB foo {n}\r\n")).collect();
    w.send(p, own + "SUB reply r\r\n");
    w.send(p, format!("PUB foo reply {}PING\r\n", message("x")));
    let got = w.received(p);
    assert!(
        got.starts_with("HMSG reply r ") && got.contains(" 503"),
        "{got}"
    );
    assert!(got.ends_with("PONG\r\n"), "{got}");
}

/// A 1 MiB message is not copied 1500 times to a connection whose `max_pending` is 8 MiB.
#[test]
fn each_copy_is_checked_against_max_pending() {
    let mut w = TestShard::with(Limits {
        pending_bytes_max: 8 << 20,
        ..Limits::default()
    });
    let (reader, p) = (w.connect(), w.connect());
    let lines = (0..1500).map(|sid| format!("SUB foo {sid}\r\n"));
    w.send(reader, lines.collect::<String>());
    w.set_room(reader, 0);
    w.add_input(
        p,
        format!("PUB foo {}\r\n{}\r\n", 1 << 20, "x".repeat(1 << 20)),
    );
    let mut before = 0;
    while w.turn() == Next::Again || w.ended(reader).is_none() {
        let copied = w.engine.stats().out_bytes - before;
        assert!(copied <= 4 << 20, "{copied} bytes in a turn");
        before += copied;
    }
    assert!(before <= 9 << 20, "{before} bytes");
    assert_eq!(w.ended(reader), Some(CloseReason::SlowConsumerPending));
}

/// Concurrent deliveries share an encoding buffer. Their output must not get mixed up, even if one
/// sid is a prefix of another.
#[test]
fn long_runs_of_several_publishers_are_not_mixed() {
    let mut w = TestShard::new();
    let readers: Vec<_> = (0..100).map(|n| (w.connect(), [1, 1, 12][n % 3])).collect();
    for &(key, sid) in &readers {
        w.send(key, format!("SUB n {sid}\r\n"));
    }
    let letters = ["a", "b", "c"];
    let publishers = letters.map(|_| w.connect());
    for (key, letter) in publishers.into_iter().zip(letters) {
        w.add_input(key, format!("PUB n 1\r\n{letter}\r\n").repeat(10_000));
    }
    w.turn();
    assert!(w.engine.deliveries.has_held());
    w.run_until_idle();
    for (key, sid) in readers {
        let got = w.received(key);
        for letter in letters {
            assert_eq!(
                got.matches(&format!("MSG n {sid} 1\r\n{letter}\r\n"))
                    .count(),
                10_000
            );
        }
    }
}

#[test]
fn verbose_publisher_gets_its_ok_before_its_own_copies() {
    for queue in ["", "q "] {
        let mut w = TestShard::with(Limits {
            turn_work: 500,
            ..Limits::default()
        });
        let (reader, writer) = (w.connect(), w.connect_with("\"verbose\":true"));
        w.send(
            reader,
            (0..100)
                .map(|n| format!("SUB a {n}\r\n"))
                .collect::<String>(),
        );
        w.send(writer, format!("SUB a {queue}1\r\n"));
        w.received(writer);
        w.send(writer, "PUB a 0\r\n\r\n".repeat(2));
        assert_eq!(w.received(writer), "+OK\r\nMSG a 1 0\r\n\r\n".repeat(2));
    }
}
