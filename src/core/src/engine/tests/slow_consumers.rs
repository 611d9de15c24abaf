//! Tests of clients that do not read their messages. Only such a client is closed, and it is
//! counted once.

use super::test_shard::{TestShard, millis};
use crate::client::CloseReason;
use crate::engine::{Limits, Ready};
use crate::interest::ConnKey;

fn test_shard(pending_bytes_max: usize, slow_fast_publishers: bool) -> TestShard {
    TestShard::with(Limits {
        pending_bytes_max,
        slow_fast_publishers,
        ..Limits::default()
    })
}

/// Returns `times` PUB operations with a payload of `bytes` bytes.
fn publish(bytes: usize, times: usize) -> String {
    format!("PUB foo {bytes}\r\n{}\r\n", "x".repeat(bytes)).repeat(times)
}

fn reader(w: &mut TestShard, room: usize) -> ConnKey {
    let key = w.connect();
    w.send(key, "SUB foo 1\r\nSUB foo 2\r\n");
    w.set_room(key, room);
    key
}

#[test]
fn exceeding_max_pending_closes_only_the_subscriber() {
    for pending_bytes_max in [5_000, 50_000, 500_000] {
        let mut w = test_shard(pending_bytes_max, false);
        let (stuck, well, p) = (reader(&mut w, 0), reader(&mut w, usize::MAX), w.connect());
        // The subscriber gets each message twice, so fewer than half as many messages fit.
        let fitting = pending_bytes_max / 2 / (1000 + 20) - 1;
        w.send(p, publish(1000, fitting) + "PING\r\n");
        assert_eq!(w.ended(stuck), None, "{pending_bytes_max}");
        w.send(p, publish(1000, 30) + "PING\r\n");
        assert_eq!(w.received(p), "PONG\r\nPONG\r\n");
        assert_eq!(
            w.ended(stuck),
            Some(CloseReason::SlowConsumerPending),
            "{pending_bytes_max}"
        );
        assert!(w.socket(stuck).is_released);
        assert_eq!(w.received(stuck), "", "no -ERR");
        assert_eq!(w.received(well).matches("MSG").count(), 2 * (fitting + 30));
        assert_eq!(w.engine.stats().slow_consumers, 1);
        let text = format!("Slow Consumer Detected: MaxPending of {pending_bytes_max} Exceeded");
        assert_eq!(
            (w.count_log_lines("Slow Consumer"), w.count_log_lines(&text)),
            (1, 1)
        );
    }
}

/// A burst of messages does not count as pending data if the subscriber reads it in time.
#[test]
fn subscriber_that_keeps_up_is_not_closed() {
    // In the second case, a single message exceeds the limit for throttling publishers.
    for (pending_bytes_max, bytes) in [(3_000, 1_000), (3_000, 1_300), (100_000, 1_000)] {
        let mut w = test_shard(pending_bytes_max, true);
        let (well, p) = (reader(&mut w, usize::MAX), w.connect());
        w.send(p, publish(bytes, 2000));
        assert_eq!(w.received(well).matches("MSG").count(), 4000);
        w.send(well, "PING\r\n".repeat(20_000));
        assert_eq!(w.received(well).matches("PONG").count(), 20_000);
        assert_eq!(w.ended(well), None);
        assert_eq!(w.engine.stats().stalled_clients, 0);
    }
}

#[test]
fn responses_count_as_pending() {
    let mut w = test_shard(10_000, true);
    let a = reader(&mut w, 0);
    w.send(a, "PING\r\n".repeat(2000));
    assert_eq!(w.ended(a), Some(CloseReason::SlowConsumerPending));
    assert_eq!(w.engine.stats().slow_consumers, 1);
}

#[test]
fn publisher_closed_as_slow_consumer_stops() {
    let mut w = test_shard(10_000, false);
    let (a, b) = (reader(&mut w, 0), w.connect());
    w.send(b, "SUB after 1\r\n");
    w.send(a, publish(1000, 20) + "PUB after 0\r\n\r\n");
    assert_eq!(w.ended(a), Some(CloseReason::SlowConsumerPending));
    assert_eq!(w.received(b), "");
}

#[test]
fn write_deadline_without_progress_closes_the_connection() {
    let mut w = test_shard(1 << 20, true);
    let (stuck, well, p) = (reader(&mut w, 100), reader(&mut w, usize::MAX), w.connect());
    w.send(p, publish(1000, 1));
    w.advance(millis(1000));
    // A notification without free space in the socket does not count as progress.
    let ready = Ready {
        key: stuck,
        readable: false,
        writable: true,
    };
    w.engine.turn(&mut w.sockets, &[ready], w.now);
    w.advance(millis(999));
    assert_eq!(w.ended(stuck), None);
    // Additional pending data does not count as progress, either.
    w.send(p, publish(1000, 1));
    w.advance(millis(1));
    assert_eq!(w.ended(stuck), Some(CloseReason::SlowConsumerDeadline));
    assert!(w.socket(stuck).is_released);
    assert_eq!(w.received(stuck).len(), 100, "no -ERR");
    assert_eq!(
        w.count_log_lines("Slow Consumer Detected: WriteDeadline of 2s Exceeded"),
        1
    );
    assert_eq!(
        (
            w.count_log_lines("Slow Consumer"),
            w.engine.stats().slow_consumers
        ),
        (1, 1)
    );
    assert_eq!(w.ended(well), None);
}

#[test]
fn any_progress_moves_the_write_deadline() {
    let mut w = test_shard(1 << 20, true);
    let (slow, p) = (reader(&mut w, 100), w.connect());
    w.send(p, publish(1000, 20));
    for _ in 0..20 {
        w.advance(millis(1900));
        w.accept_bytes(slow, 1);
        assert_eq!(w.ended(slow), None);
    }
    // Free space also counts if it appears exactly at the deadline or during a pause of the
    // process.
    w.advance(millis(1999));
    w.set_room(slow, 1);
    w.advance(millis(1));
    assert_eq!(w.ended(slow), None);
    w.set_room(slow, 1);
    w.jump(millis(5000));
    assert_eq!(w.ended(slow), None);
    // The engine tries to write at the deadline even without a notification.
    w.set_room(slow, usize::MAX);
    w.socket(slow).is_write_armed = false;
    w.jump(millis(5000));
    assert_eq!(w.ended(slow), None);
    assert_eq!(w.received(slow).matches("MSG").count(), 40);
    w.advance(millis(10_000));
    assert_eq!((w.ended(slow), w.engine.stats().slow_consumers), (None, 0));
}

#[test]
fn process_stop_closes_only_stuck_subscribers() {
    let mut w = test_shard(1 << 20, true);
    let (stuck, slow, p) = (reader(&mut w, 100), reader(&mut w, 100), w.connect());
    w.send(p, publish(1000, 20));
    w.set_room(slow, 10_000);
    w.jump(millis(5000));
    assert_eq!(w.ended(stuck), Some(CloseReason::SlowConsumerDeadline));
    assert_eq!(w.ended(slow), None);
    assert_eq!(w.received(slow).len(), 10_100);
}

/// Only a large write at the deadline keeps a connection open, and only if the space was freed
/// during the second half of the timeout.
#[test]
fn write_at_the_deadline_must_be_large_and_recent() {
    for (room, freed_at, is_saved) in [
        (2_000, 1500, false),
        (40_000, 1500, true),
        (40_000, 0, false),
        (40_000, 900, false),
    ] {
        let mut w = test_shard(1_000_000, false);
        let (stuck, p) = (reader(&mut w, 0), w.connect());
        w.socket(stuck).is_room_unannounced = true;
        w.send(p, publish(10_000, 20));
        w.advance(millis(freed_at));
        w.set_room(stuck, room);
        w.advance(millis(2001 - freed_at));
        let reason = CloseReason::SlowConsumerDeadline;
        assert_eq!(
            w.ended(stuck),
            (!is_saved).then_some(reason),
            "{room} bytes after {freed_at} ms"
        );
    }
}
