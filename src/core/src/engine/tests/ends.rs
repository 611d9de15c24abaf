//! Tests of how connections are closed, what they still receive, and what remains of them.

use std::net::Ipv4Addr;

use super::test_shard::{TestShard, config, millis, setup};
use crate::client::CloseReason;
use crate::engine::schedule::Job;
use crate::engine::snapshot::ConnQuery;
use crate::engine::{Limits, NewConnection, Setup};
use crate::interest::ConnKey;

/// Connects a client that sends an invalid operation.
fn violate_protocol(w: &mut TestShard) -> ConnKey {
    let a = w.connect();
    w.add_input(a, "SUB foo 1\r\nPING\r\nNONSENSE\r\nPING\r\n");
    w.run_until_idle();
    a
}

#[test]
fn error_is_sent_before_the_close() {
    let mut w = TestShard::new();
    let a = violate_protocol(&mut w);
    assert_eq!(
        w.received(a),
        "PONG\r\n-ERR 'Unknown Protocol Operation'\r\n"
    );
    assert_eq!(w.ended(a), Some(CloseReason::ProtocolViolation));
    assert!(w.socket(a).is_sending_finished && !w.socket(a).is_cut);
    // The reason is in the log before the client receives the error.
    assert_eq!(w.socket(a).lines_before_error, Some(2));
    assert_eq!(
        w.count_log_lines(
            "cid:1 - Client parser ERROR, state=0, i=17: proto='\"NONSENSE\\r\\nPING\\r\"...'"
        ),
        1
    );
    // Other clients no longer notice the connection.
    let b = w.connect();
    w.send(b, "PUB foo 0\r\n\r\nPING\r\n");
    assert_eq!(
        (w.received(a).as_str(), w.received(b).as_str()),
        ("", "PONG\r\n")
    );
    assert_eq!(
        (
            w.engine.stats().connections,
            w.engine.stats().interest.subscriptions
        ),
        (1, 0)
    );
    // Further input is discarded until the client closes the connection.
    w.send(a, "PUB foo 100000\r\n");
    w.send(a, vec![b'x'; 300_000]);
    assert_eq!(w.socket(a).incoming.len(), 0);
    assert!(!w.socket(a).is_cut);
    w.finish(a);
    assert!(w.socket(a).is_released);
}

#[test]
fn lingering_is_limited_in_time_and_bytes() {
    let mut w = TestShard::new();
    let a = violate_protocol(&mut w);
    w.advance(millis(999));
    assert!(!w.socket(a).is_cut);
    w.advance(millis(1));
    assert!(w.socket(a).is_released);
    // The amount of discarded input is limited, too.
    let b = violate_protocol(&mut w);
    w.send(b, vec![b'x'; 5 << 20]);
    assert!(w.socket(b).is_released && !w.socket(b).incoming.is_empty());
    let c = violate_protocol(&mut w);
    w.socket(c).is_broken = true;
    w.run_until_idle();
    assert!(w.socket(c).is_released);
}

#[test]
fn lingering_lasts_until_the_data_has_arrived_or_the_deadline_has_passed() {
    for (arrival, end) in [(2, 3), (9, 5)] {
        let mut config = config();
        config.limits.write_deadline = millis(5000);
        let mut w = TestShard::configured(config);
        let a = violate_protocol(&mut w);
        for second in 0..end {
            assert!(!w.socket(a).is_cut);
            w.socket(a).unacknowledged_bytes = if second < arrival { 100 } else { 0 };
            w.advance(millis(1000));
        }
        assert!(w.socket(a).is_released);
    }
}

#[test]
fn last_error_waits_for_room_until_the_deadline() {
    let mut w = TestShard::new();
    let a = w.connect();
    w.set_room(a, 3);
    w.send(a, "NONSENSE\r\n");
    assert_eq!(w.ended(a), Some(CloseReason::ProtocolViolation));
    assert!(!w.socket(a).is_sending_finished);
    w.accept_bytes(a, usize::MAX);
    assert_eq!(w.received(a), "-ERR 'Unknown Protocol Operation'\r\n");
    assert!(w.socket(a).is_sending_finished);
    let b = w.connect();
    w.set_room(b, 3);
    w.send(b, "NONSENSE\r\n");
    w.advance(millis(1999));
    assert!(!w.socket(b).is_cut);
    w.advance(millis(1));
    assert!(w.socket(b).is_released);
    assert_eq!(w.engine.stats().slow_consumers, 0);
}

#[test]
fn refused_connection_gets_an_error() {
    let mut w = TestShard::new();
    let a = w.open_with(true);
    let got = w.received(a);
    assert!(
        got.starts_with("INFO {") && got.ends_with("} \r\n-ERR 'Maximum Connections Exceeded'\r\n"),
        "{got}"
    );
    assert_eq!(w.ended(a), Some(CloseReason::MaxConnectionsExceeded));
    assert!(w.socket(a).is_sending_finished);
    let stats = w.engine.stats();
    assert_eq!((stats.connections, stats.connections_total), (0, 1));
    assert_eq!(w.count_log_lines("cid:1 - Maximum Connections Exceeded"), 1);
    w.finish(a);
    assert!(w.socket(a).is_released);
}

#[test]
fn subscriptions_of_a_closed_connection_are_removed_over_turns() {
    let mut w = TestShard::new();
    let (a, b) = (w.connect(), w.connect());
    w.send(
        a,
        (0..10_000)
            .map(|n| format!("SUB foo.{n} {n}\r\n"))
            .collect::<String>(),
    );
    w.socket(a).is_finished = true;
    let mut left = vec![10_000];
    while *left.last().unwrap() > 0 {
        // Other connections are still served, and the closed one receives nothing.
        w.add_input(b, "PUB foo.9999 0\r\n\r\nPING\r\n");
        w.turn();
        let n = w.engine.stats().interest.subscriptions;
        assert!(left.last().unwrap() - n <= 2048, "{n} are left of {left:?}");
        left.push(n);
        assert_eq!(
            w.socket(a).is_released,
            n == 0,
            "the key is kept until all are gone"
        );
    }
    assert!(left.len() > 4);
    w.run_until_idle();
    assert_eq!(w.received(a), "");
    assert_eq!(w.received(b).matches("PONG").count(), left.len() - 1);
    assert_eq!(w.engine.stats().out_msgs, 0);
    assert_eq!(w.engine.stats().connections, 1);
}

#[test]
fn key_can_be_reused() {
    let mut w = TestShard::new();
    let p = w.connect();
    let mut keys = Vec::new();
    for round in 0..20 {
        let a = w.connect();
        keys.push(a);
        w.send(
            a,
            "SUB foo q 1\r\nSUB foo 2\r\nUNSUB 2 9\r\nPUB big 10\r\nhalf",
        );
        w.send(p, "PUB foo 0\r\n\r\n");
        assert_eq!(w.received(a).matches("MSG foo").count(), 2, "round {round}");
        match round % 3 {
            0 => w.finish(a),
            1 => {
                w.socket(a).is_broken = true;
                w.run_until_idle();
            }
            _ => {
                w.send(a, "12345\r\nNONSENSE\r\n");
                w.finish(a);
            }
        }
        assert!(w.socket(a).is_released);
    }
    assert!(keys.iter().all(|key| *key == keys[0]));
    // Timers of earlier connections with the same key have no effect.
    let a = w.connect();
    w.send(a, "SUB foo 1\r\n");
    w.advance(millis(5000));
    assert_eq!(w.ended(a), None);
}

#[test]
fn closed_connections_leave_few_timers() {
    let mut w = TestShard::new();
    w.connect();
    for _ in 0..5000 {
        let a = w.connect();
        w.finish(a);
    }
    let (pings, others) = w.engine.parts.connections.timer_counts();
    let timers = pings + others;
    assert!(timers < 4096, "{timers} looks for one connection");
    w.advance(millis(120_000));
    assert_eq!(w.engine.parts.connections.timer_counts().0, 1);
}

#[test]
fn closed_ring_keeps_the_last_ones() {
    let mut w = TestShard::from(Setup {
        closed_max: 3,
        ..setup(config())
    });
    for n in 0..5 {
        let a = w.connect_with(&format!("\"name\":\"client {n}\""));
        w.send(a, "SUB foo 1\r\n");
        w.finish(a);
    }
    assert_eq!(w.engine.stats().closed, 3);
    let mut none = TestShard::from(Setup {
        closed_max: 0,
        ..setup(config())
    });
    let a = none.connect();
    none.finish(a);
    assert_eq!(none.engine.stats().closed, 0);
}

/// Memory is released to the OS after a mass disconnect, but not when clients merely reconnect.
#[test]
fn memory_is_returned_when_many_connections_have_ended() {
    let mut w = TestShard::new();
    let keys: Vec<_> = (0..400).map(|_| w.connect()).collect();
    let mut returns = 0;
    for _ in 0..400 {
        let key = w.connect();
        w.finish(key);
        returns += usize::from(w.engine.has_freed_much());
    }
    assert_eq!(returns, 0);
    for key in keys {
        w.finish(key);
        returns += usize::from(w.engine.has_freed_much());
    }
    assert_eq!(returns, 3);
}

/// The record of a closed connection contains only a few of its subjects.
#[test]
fn closed_ring_keeps_few_subjects() {
    let mut w = TestShard::new();
    let a = w.connect();
    w.send(
        a,
        (0..20_000)
            .map(|n| format!("SUB a {n}\r\n"))
            .collect::<String>(),
    );
    w.finish(a);
    let query = ConnQuery {
        closed: true,
        subjects: true,
        limit: 10,
        ..ConnQuery::default()
    };
    let page = w.engine.connections_page(&query, w.now);
    assert_eq!((page.items.len(), page.items[0].subscriptions), (1, 20_000));
    let subjects = page.items[0].subjects.iter();
    let bytes: usize = subjects.map(|subject| subject.len()).sum();
    assert!(bytes <= 16 * 1024, "{bytes} bytes of subjects");
    let kept = page.items[0].subjects.len();
    assert!(kept > 100);
    for (subjects, count) in [(false, 0), (true, kept)] {
        let page = w
            .engine
            .connections_page(&ConnQuery { subjects, ..query }, w.now);
        assert_eq!(page.items[0].subjects.len(), count);
    }
}

#[test]
fn close_waits_for_bytes_buffered_by_the_edge() {
    let mut w = TestShard::new();
    let a = w.connect();
    w.socket(a).has_unsent = true;
    w.send(a, "XYZ\r\n");
    assert_eq!(w.received(a), "-ERR 'Unknown Protocol Operation'\r\n");
    assert!(!w.socket(a).is_sending_finished && w.socket(a).is_write_armed);
    w.socket(a).has_unsent = false;
    w.accept_bytes(a, usize::MAX);
    assert!(w.socket(a).is_sending_finished);

    // The wait is limited by the write deadline.
    let b = w.connect();
    w.socket(b).has_unsent = true;
    w.send(b, "XYZ\r\n");
    w.advance(Limits::default().write_deadline);
    assert!(w.socket(b).is_cut);
}

/// A forwarded message removes the last subscription of a connection whose removal is still queued.
#[test]
fn queued_removal_does_not_touch_the_next_connection_with_its_key() {
    let mut w = TestShard::new();
    let ended = w.connect();
    w.send(ended, "SUB x 1\r\n");
    let stale = w.connection(ended).id();
    w.finish(ended);
    assert_eq!(w.sockets.open(), ended);
    let accepted = NewConnection::new(99, Ipv4Addr::LOCALHOST.into(), 1000);
    w.engine.open(&mut w.sockets, ended, accepted, w.now);
    w.send(ended, "SUB y 1\r\n");
    w.engine.parts.cx.jobs.push(Job::Remove(stale));
    w.run_until_idle();
    assert_eq!(w.engine.stats().interest.subscriptions, 1);
}
