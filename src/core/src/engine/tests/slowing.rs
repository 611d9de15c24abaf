//! Tests of throttling: publishers pause briefly if a subscriber lags but still reads.

use super::test_shard::{TestShard, millis};
use crate::client::CloseReason;
use crate::engine::Limits;
use crate::interest::ConnKey;

const MAX: usize = 1_000_000;
const HIGH: usize = MAX / 4 * 3;
const LOW: usize = MAX / 2;

fn test_shard() -> TestShard {
    TestShard::with(Limits {
        pending_bytes_max: MAX,
        ..Limits::default()
    })
}

fn publish(bytes: usize, times: usize) -> String {
    format!("PUB foo {bytes}\r\n{}\r\n", "x".repeat(bytes)).repeat(times)
}

/// Connects a subscriber with a full socket and a publisher that is throttled by it.
fn waiting_publishers(w: &mut TestShard) -> (ConnKey, ConnKey) {
    let (reader, p) = (w.connect(), w.connect());
    w.send(reader, "SUB foo 1\r\n");
    w.set_room(reader, 0);
    w.send(p, publish(10_000, 200) + "PING\r\n");
    assert!(w.connection(p).is_waiting());
    assert_eq!(w.received(p), "");
    (reader, p)
}

#[test]
fn throttled_publisher_is_not_read() {
    let mut w = test_shard();
    let (reader, p) = waiting_publishers(&mut w);
    let pending = w.pending(reader);
    assert!(pending > HIGH && pending < HIGH + 20_000, "{pending}");
    assert_eq!(
        (w.engine.stats().stalled_clients, w.connection(p).stalls),
        (1, 1)
    );
    let read = w.socket(p).read_bytes;
    w.add_input(p, publish(10, 1000));
    w.advance(millis(9));
    assert_eq!((w.socket(p).read_bytes, w.pending(reader)), (read, pending));
}

#[test]
fn publisher_resumes_when_the_subscriber_has_caught_up() {
    let mut w = test_shard();
    let (reader, p) = waiting_publishers(&mut w);
    let pending = w.pending(reader);
    w.accept_bytes(reader, pending - LOW - 1);
    assert_eq!(w.pending(reader), LOW + 1);
    w.accept_bytes(reader, 2);
    // The publisher has continued and is now waiting again.
    assert!(w.pending(reader) > HIGH);
    assert_eq!(w.connection(p).stalls, 2);
    w.accept_bytes(reader, usize::MAX);
    assert_eq!(w.received(p), "PONG\r\n");
    assert_eq!(w.received(reader).matches("MSG").count(), 200);
    assert_eq!(w.engine.stats().slow_consumers, 0);
}

#[test]
fn throttled_publisher_sends_a_little_every_10_ms() {
    let mut w = test_shard();
    let (reader, p) = waiting_publishers(&mut w);
    let pending = w.pending(reader);
    w.set_room(reader, 1);
    w.advance(millis(10));
    let grown = w.pending(reader) - pending;
    assert!(grown > 16 * 1024 && grown <= 2 * 10_100, "{grown}");
    assert!(w.connection(p).is_waiting());
    w.set_room(reader, 1);
    w.advance(millis(10));
    assert!(w.pending(reader) > pending + grown);
    assert_eq!(w.connection(p).stalls, 3);
}

/// The whole message, not just its payload, counts against a throttled publisher's allowance.
#[test]
fn empty_messages_use_up_credit_too() {
    let mut w = test_shard();
    let (reader, p) = waiting_publishers(&mut w);
    w.accept_bytes(reader, usize::MAX);
    w.received(p);
    w.set_room(reader, 0);
    w.send(p, publish(10_000, 74));
    w.add_input(p, publish(0, 40_000));
    let mut before = w.pending(reader);
    for round in 0..10 {
        w.set_room(reader, 1);
        w.advance(millis(10));
        let grown = w.pending(reader).saturating_sub(before);
        assert!(round == 0 || grown < 40_000, "{grown} bytes in 10 ms");
        before = w.pending(reader);
    }
    assert_eq!(w.ended(reader), None);
    assert!(w.connection(p).stalls >= 10);
}

#[test]
fn stuck_subscriber_throttles_nobody() {
    let mut w = test_shard();
    let (reader, p) = waiting_publishers(&mut w);
    w.advance(millis(100));
    assert_eq!(w.ended(reader), Some(CloseReason::SlowConsumerPending));
    assert_eq!(w.received(p), "PONG\r\n");
    assert_eq!(w.engine.stats().slow_consumers, 1);
    // A subscriber that was stuck before the burst causes no pause at all.
    let stuck = w.connect();
    w.send(stuck, "SUB foo 1\r\n");
    w.set_room(stuck, 0);
    w.send(p, publish(1, 1));
    w.advance(millis(51));
    let stalls = w.engine.stats().stalled_clients;
    w.send(p, publish(10_000, 200) + "PING\r\n");
    assert_eq!(w.received(p), "PONG\r\n");
    assert_eq!(w.ended(stuck), Some(CloseReason::SlowConsumerPending));
    assert_eq!(w.engine.stats().stalled_clients, stalls);
}

#[test]
fn disabled_throttling_pauses_nobody() {
    let mut w = TestShard::with(Limits {
        pending_bytes_max: MAX,
        slow_fast_publishers: false,
        ..Limits::default()
    });
    let (reader, p) = (w.connect(), w.connect());
    w.send(reader, "SUB foo 1\r\n");
    w.set_room(reader, 0);
    w.send(p, publish(10_000, 200) + "PING\r\n");
    assert_eq!(w.received(p), "PONG\r\n");
    assert_eq!(w.ended(reader), Some(CloseReason::SlowConsumerPending));
    assert_eq!(w.engine.stats().stalled_clients, 0);
}

#[test]
fn publisher_resumes_when_the_subscriber_closes() {
    for is_broken in [true, false] {
        let mut w = test_shard();
        let (reader, p) = waiting_publishers(&mut w);
        if is_broken {
            w.socket(reader).is_broken = true;
            w.run_until_idle();
        } else {
            w.finish(reader);
        }
        assert!(w.ended(reader).is_some());
        assert_eq!(w.received(p), "PONG\r\n", "at once");
    }
}

#[test]
fn publisher_does_not_wait_for_a_closed_subscriber() {
    let mut w = test_shard();
    let (reader, p) = (w.connect(), w.connect());
    // The first copy of the last message exceeds the limit for throttling, and the second one
    // exceeds `max_pending`.
    w.send(reader, "SUB foo 1\r\nSUB foo 2\r\n");
    w.set_room(reader, 0);
    w.send(
        p,
        format!(
            "{}PUB foo 300000\r\n{}\r\nPING\r\n",
            publish(100_000, 3),
            "x".repeat(300_000)
        ),
    );
    assert_eq!(w.ended(reader), Some(CloseReason::SlowConsumerPending));
    assert_eq!(w.received(p), "PONG\r\n");
    assert_eq!(w.engine.stats().stalled_clients, 0);
}

#[test]
fn publisher_can_close_while_throttled() {
    let mut w = test_shard();
    let (reader, p) = waiting_publishers(&mut w);
    w.finish(p);
    assert_eq!(w.ended(p), None, "its input is still to be handled");
    w.accept_bytes(reader, usize::MAX);
    assert_eq!(w.ended(p), Some(CloseReason::ClientClosed));
    assert_eq!(w.received(reader).matches("MSG").count(), 200);
    // If a waiting publisher is closed, the next connection with the same key is not affected.
    let mut w = test_shard();
    let (reader, p) = waiting_publishers(&mut w);
    w.socket(p).is_write_broken = true;
    w.advance(millis(10));
    w.socket(p).is_broken = true;
    w.accept_bytes(reader, usize::MAX);
    assert!(w.socket(p).is_released);
    let next = w.connect();
    assert_eq!(next, p);
    w.send(next, "PING\r\n");
    assert_eq!(w.received(next), "PONG\r\n");
}

/// A publisher stays paused if its pause starts at the end of the buffered input.
#[test]
fn pause_at_the_end_of_a_backlog_holds() {
    let mut w = test_shard();
    let (reader, p) = (w.connect(), w.connect());
    w.send(reader, "SUB foo 1\r\n");
    w.set_room(reader, 0);
    w.send(p, publish(10_000, 74));
    w.add_input(p, publish(20_000, 2));
    w.run_until_idle();
    assert!(w.connection(p).has_backlog && w.connection(p).is_waiting());
    w.add_input(p, publish(10, 10));
    let read = w.socket(p).read_bytes;
    w.set_room(reader, 1);
    w.advance(millis(10));
    assert!(!w.connection(p).has_backlog && w.connection(p).is_waiting());
    assert_eq!(
        w.socket(p).read_bytes,
        read,
        "a paused connection is not read"
    );
}

#[test]
fn many_publishers_wait_for_one_reader() {
    let mut w = test_shard();
    let reader = w.connect();
    w.send(reader, "SUB foo 1\r\n");
    w.set_room(reader, 0);
    let publishers: Vec<ConnKey> = (0..20).map(|_| w.connect()).collect();
    for &p in &publishers {
        w.add_input(p, publish(10_000, 20) + "PING\r\n");
    }
    w.run_until_idle();
    assert!(w.pending(reader) < MAX);
    for _ in 0..1000 {
        w.accept_bytes(reader, 100_000);
        w.advance(millis(1));
    }
    assert_eq!(w.received(reader).matches("MSG").count(), 400);
    assert_eq!(
        (
            w.engine.stats().slow_consumers,
            w.connection(reader).has_waiting_publishers()
        ),
        (0, false)
    );
    for &p in &publishers {
        assert_eq!(w.received(p), "PONG\r\n");
    }
}

/// A slow subscriber may accept data long before the kernel reports free space. The engine notices
/// this by trying to write.
#[test]
fn unannounced_progress_throttles_publishers() {
    let mut w = test_shard();
    let (reader, p) = (w.connect(), w.connect());
    w.send(reader, "SUB foo 1\r\n");
    w.set_room(reader, 0);
    w.socket(reader).is_room_unannounced = true;
    w.add_input(p, publish(10_000, 300) + "PING\r\n");
    w.run_until_idle();
    for _ in 0..1000 {
        // The subscriber reads 3 MB/s.
        w.socket(reader).room += 30_000;
        w.advance(millis(10));
    }
    assert_eq!(w.ended(reader), None);
    assert!(w.engine.stats().stalled_clients > 10);
    w.socket(reader).is_room_unannounced = false;
    w.accept_bytes(reader, usize::MAX);
    assert_eq!(w.received(p), "PONG\r\n");
    assert_eq!(w.received(reader).matches("MSG").count(), 300);
}
