//! Tests of PING timers and stale connections.

use std::time::Duration;

use super::test_shard::{TestShard, millis};
use crate::client::CloseReason;
use crate::engine::Limits;
use crate::engine::connections::Wait;

fn test_shard() -> TestShard {
    TestShard::with(Limits {
        ping_interval: Duration::from_secs(1),
        ..Limits::default()
    })
}

#[test]
fn silent_client_is_pinged_twice() {
    let mut w = test_shard();
    let a = w.open();
    w.received(a);
    w.advance(millis(999));
    assert_eq!(w.received(a), "");
    w.advance(millis(1));
    assert_eq!(w.received(a), "PING\r\n");
    w.advance(millis(1000));
    assert_eq!(w.received(a), "PING\r\n");
    w.advance(millis(1010));
    assert_eq!(w.received(a), "-ERR 'Stale Connection'\r\n");
    assert_eq!(w.ended(a), Some(CloseReason::StaleConnection));
    assert_eq!(
        (
            w.engine.stats().stale_connections,
            w.count_log_lines("Stale Client Connection - Closing")
        ),
        (1, 1)
    );
}

#[test]
fn only_pong_answers_a_ping() {
    let mut w = test_shard();
    let a = w.connect();
    for _ in 0..10 {
        w.advance(millis(1000));
        w.received(a);
        w.send(a, "PONG\r\n");
    }
    assert_eq!(w.ended(a), None);
    for _ in 0..3 {
        w.send(a, "PING\r\n");
        w.advance(millis(1010));
    }
    assert_eq!(w.ended(a), Some(CloseReason::StaleConnection));
}

#[test]
fn activity_delays_pings_and_does_not_answer_them() {
    let mut w = test_shard();
    let [a, b, c, d] = [(); 4].map(|()| w.connect());
    w.send(b, "SUB foo 1\r\n");
    for _ in 0..10 {
        w.advance(millis(500));
        w.send(a, "PUB foo 0\r\n\r\n");
        w.send(c, "SUB bar 1\r\nUNSUB 1\r\n");
        w.send(d, "CONNECT {}\r\n");
    }
    assert_eq!([a, c, d].map(|it| w.received(it)), ["", "", ""]);
    assert!(!w.received(b).contains("PING"), "a delivery is activity");
    // Two unanswered PINGs close the connection, even if the client sends other operations.
    w.advance(millis(2000));
    assert_eq!(w.received(a), "PING\r\nPING\r\n");
    w.send(a, "PUB foo 0\r\n\r\n");
    w.advance(millis(1010));
    assert_eq!(w.received(a), "-ERR 'Stale Connection'\r\n");
}

#[test]
fn unread_pong_keeps_the_connection_open() {
    let mut w = test_shard();
    let a = w.connect();
    w.advance(millis(2000));
    w.add_input(a, "PONG\r\n");
    // The notification may also arrive after the deadline.
    w.socket(a).is_read_armed = false;
    w.jump(millis(5000));
    w.advance(millis(100));
    assert_eq!(w.ended(a), None);
    assert_eq!(w.received(a), "PING\r\nPING\r\nPING\r\n");
}

/// After the process has been suspended, a PONG still counts even if a large amount of unread data
/// precedes it.
#[test]
fn pong_behind_a_backlog_counts_after_a_process_stop() {
    let mut w = test_shard();
    let (a, b) = (w.connect(), w.connect());
    w.advance(millis(2000));
    w.add_input(
        a,
        format!("PUB foo 1000\r\n{}\r\n", "x".repeat(1000)).repeat(1000),
    );
    w.add_input(a, "PONG\r\n");
    // With a second busy connection, the engine does not read all data of the first one at once.
    w.add_input(
        b,
        format!(
            "PONG\r\n{}",
            format!("PUB foo 1000\r\n{}\r\n", "x".repeat(1000)).repeat(1000)
        ),
    );
    w.now = w.now + millis(5000);
    for _ in 0..3 {
        w.turn();
        w.now = w.now + millis(1);
    }
    w.advance(millis(500));
    assert_eq!((w.ended(a), w.ended(b)), (None, None));
}

#[test]
fn busy_client_without_pongs_becomes_stale() {
    let mut w = test_shard();
    let a = w.connect();
    w.advance(millis(2000));
    let flood = "PUB foo 1000\r\n".to_owned() + &"x".repeat(1000) + "\r\n";
    let flood = flood.repeat(600);
    let mut passed = 1000;
    w.now = w.now + millis(1000);
    while w.ended(a).is_none() {
        assert!(passed < 2500, "{passed} ms after the last PING");
        // There is always more data than one read returns.
        while w.socket(a).incoming.len() < 1 << 20 {
            w.add_input(a, &flood);
        }
        w.turn();
        w.now = w.now + millis(20);
        passed += 20;
    }
    assert_eq!(w.ended(a), Some(CloseReason::StaleConnection));
    assert!(passed >= 1900, "not before it had its chance: {passed} ms");
}

/// A paused publisher is not closed as stale, because its PONG may be in the unread input.
#[test]
fn paused_publisher_is_not_stale() {
    let mut w = TestShard::with(Limits {
        ping_interval: Duration::from_secs(1),
        pending_bytes_max: 1_000_000,
        ..Limits::default()
    });
    let (reader, p) = (w.connect(), w.connect());
    w.send(reader, "SUB foo 1\r\n");
    w.advance(millis(2000));
    w.send(reader, "PONG\r\n");
    w.set_room(reader, 0);
    w.advance(millis(999));
    w.now = w.now + millis(1);
    let line = format!("PUB foo 10000\r\n{}\r\n", "x".repeat(10_000));
    w.add_input(p, line.repeat(100));
    w.add_input(p, "PONG\r\n");
    // The publisher is paused before its input has been read completely.
    while !w.connection(p).waits_for(Wait::Subscriber) {
        w.turn();
        w.now = w.now + millis(1);
    }
    assert!(w.connection(p).has_final_read());
    for _ in 0..5 {
        w.turn();
        w.now = w.now + millis(1);
    }
    assert!(w.connection(p).is_waiting());
    assert_eq!(w.ended(p), None);
    w.set_room(reader, usize::MAX);
    w.advance(millis(100));
    assert_eq!((w.ended(reader), w.ended(p)), (None, None));
}

#[test]
fn round_trip_is_measured() {
    let mut w = test_shard();
    let a = w.connect();
    w.advance(millis(1000));
    w.advance(millis(30));
    w.send(a, "PONG\r\n");
    assert_eq!(w.connection(a).ping.rtt(), Some(millis(30)));
}

#[test]
fn pong_counts_if_the_process_stops_just_after_the_final_read() {
    let interval = Limits::default().ping_interval;
    let mut w = TestShard::new();
    let client = w.connect();
    w.advance(interval * 3);
    assert_eq!(w.received(client), "PING\r\n".repeat(2));
    assert!(w.connection(client).has_final_read());
    w.add_input(client, "PONG\r\n");
    w.jump_unread(millis(5000));
    w.advance(millis(10));
    assert_eq!(w.ended(client), None);
}
