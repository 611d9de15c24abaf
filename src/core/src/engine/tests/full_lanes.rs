//! Tests of removals and wake-ups while a lane is full (rules K1, K4 and K5 in `peers/mod.rs`).

use super::lanes::{Conn, Shards};
use super::test_shard::millis;
use super::tickets::{publish, send_alone, subscriber};
use crate::engine::parts::Parts;
use crate::engine::{Batch, Lane, Lanes, Limits};

/// Runs the last check of shard 0 before it sleeps. Returns whether the shard stays awake, and the
/// lanes for which it requests a wake-up.
fn prepare_sleep(s: &mut Shards) -> (bool, Vec<(u16, Lane)>) {
    let shard = s.test_shard(0);
    shard.sockets.room_requests.clear();
    let Parts {
        cx,
        interest,
        peers,
        ..
    } = &mut shard.engine.parts;
    let stays_awake = peers.request_room(cx, interest, &mut shard.sockets, true);
    (stays_awake, shard.sockets.room_requests.clone())
}

/// Checks rule K5 for shard 0, which must be idle and need room in `lane` to shard 1. Then runs
/// all shards.
#[track_caller]
fn assert_wakes_for_room(s: &mut Shards, lane: Lane) {
    let requests = |s: &mut Shards| s.test_shard(0).engine.parts.peers.room_requests(lane);
    assert!(requests(s).contains(1), "the last turn made no request");
    assert_eq!(prepare_sleep(s), (false, vec![(1, lane)]));
    s.test_shard(1).run_until_idle();
    assert!(
        prepare_sleep(s).0,
        "the shard sleeps although there is room"
    );
    s.test_shard(0).run_until_idle();
    // The request ends only when the shard has seen room, and the lane is full again.
    assert!(requests(s).contains(1), "an active request is forgotten");
    s.run_until_idle();
    assert_eq!(prepare_sleep(s), (false, vec![]));
    assert!(requests(s).is_empty());
}

/// Returns a server whose interest lane from shard 0 to shard 1 is full, and a subscriber of
/// `subject` on shard 0.
fn with_full_interest_lane(subject: &str) -> (Shards, Conn) {
    let mut s = Shards::new(3, 1);
    let reader = subscriber(&mut s, 0, subject);
    send_alone(&mut s, reader, "SUB fill 2\r\n");
    s.test_shard(2).run_until_idle();
    (s, reader)
}

#[track_caller]
fn assert_other_shards_know_no_subscriber(s: &mut Shards) {
    for shard in [1, 2] {
        let publisher = s.connect(shard, "");
        s.send(publisher, publish("foo", 0));
        assert_eq!(s.test_shard(shard).engine.stats().crossed_out, 0);
    }
}

#[test]
fn overdue_ping_of_a_paused_publisher_does_not_keep_its_shard_busy() {
    let mut s = Shards::new(2, 1);
    let (_, publisher) = (subscriber(&mut s, 1, "foo"), s.connect(0, ""));
    for _ in 0..2 {
        send_alone(&mut s, publisher, publish("foo", 0));
    }
    let shard = s.test_shard(0);
    for _ in 0..4 {
        shard.jump(Limits::default().ping_interval);
    }
    assert_eq!(shard.engine.stats().connections, 1);
    assert_eq!(shard.run_until_idle(), Some(shard.now + millis(1000)));
}

#[test]
fn paused_publisher_wakes_its_shard() {
    let mut s = Shards::new(2, 1);
    let (reader, publisher) = (subscriber(&mut s, 1, "foo"), s.connect(0, ""));
    for _ in 0..2 {
        send_alone(&mut s, publisher, publish("foo", 0));
    }
    assert_wakes_for_room(&mut s, Lane::Data);
    assert_eq!(s.received(reader), "MSG foo 1 0\r\n\r\n".repeat(2));
}

#[test]
fn forwarded_message_wakes_its_shard() {
    let mut s = Shards::new(3, 1);
    let (gone, joined) = (
        subscriber(&mut s, 0, "foo q"),
        subscriber(&mut s, 1, "fill"),
    );
    let (filler, publisher) = (s.connect(0, ""), s.connect(2, ""));
    send_alone(&mut s, publisher, publish("foo", 0));
    send_alone(&mut s, joined, "SUB foo q 2\r\n");
    s.test_shard(0).add_input(filler.1, publish("fill", 40_000));
    s.break_connection(gone);
    assert_wakes_for_room(&mut s, Lane::Data);
    assert!(s.received(joined).ends_with("MSG foo 2 0\r\n\r\n"));
    let stats = || s.test_shards().iter().map(|shard| shard.engine.stats());
    let sent: u64 = stats().map(|stats| stats.crossed_out).sum();
    assert_eq!(sent, stats().map(|stats| stats.crossed_in).sum::<u64>());
}

#[test]
fn removal_for_a_closed_connection_is_sent_when_there_is_room() {
    for subject in ["foo", "*", "foo q"] {
        let (mut s, reader) = with_full_interest_lane(subject);
        s.break_connection(reader);
        assert!(s.test_shard(0).socket(reader.1).is_released);
        assert_wakes_for_room(&mut s, Lane::Interest);
        assert_other_shards_know_no_subscriber(&mut s);
    }
}

#[test]
fn removal_at_the_maximum_is_sent_when_there_is_room() {
    let (mut s, reader) = with_full_interest_lane("foo");
    send_alone(&mut s, reader, "UNSUB 1 1\r\nPUB foo 0\r\n\r\nPING\r\n");
    assert_eq!(s.received(reader), "MSG foo 1 0\r\n\r\nPONG\r\n");
    assert_wakes_for_room(&mut s, Lane::Interest);
    assert_other_shards_know_no_subscriber(&mut s);
}

#[test]
fn last_unsubscribe_has_no_effect_until_there_is_room() {
    for unsubscribe in ["UNSUB 1", "UNSUB 1 1"] {
        let (mut s, reader) = with_full_interest_lane("foo");
        let publisher = s.connect(0, "");
        send_alone(&mut s, publisher, publish("foo", 0));
        send_alone(&mut s, reader, format!("{unsubscribe}\r\nPING\r\n"));
        send_alone(&mut s, publisher, publish("foo", 0));
        assert_eq!(s.received(reader), "MSG foo 1 0\r\n\r\n".repeat(2));
        assert_wakes_for_room(&mut s, Lane::Interest);
        assert_eq!(s.received(reader), "PONG\r\n");
        assert_other_shards_know_no_subscriber(&mut s);
    }
}

#[test]
fn full_lane_stops_a_publisher_of_small_messages() {
    // Equal messages are sent as runs, and the others as single records.
    for pair in [
        publish("foo", 100).repeat(2),
        publish("foo", 100) + &publish("foo", 101),
    ] {
        let mut s = Shards::new(2, 1);
        let (reader, publisher) = (subscriber(&mut s, 1, "foo"), s.connect(0, ""));
        send_alone(&mut s, publisher, pair.repeat(200) + "PING\r\n");
        assert_eq!(s.received(publisher), "");
        s.run_until_idle();
        assert_eq!(s.received(reader).matches("MSG").count(), 400);
    }
}

#[test]
fn shard_that_takes_a_batch_wakes_waiting_senders() {
    for operation in ["PUB foo 0\r\n\r\n", "SUB bar 1\r\n"] {
        let mut s = Shards::new(2, 4);
        subscriber(&mut s, 1, "foo");
        let client = s.connect(0, "");
        send_alone(&mut s, client, operation);
        // `Lanes::publish` wakes the senders. This empty batch becomes visible if it is called.
        s.test_shard(1)
            .sockets
            .push(0, Lane::Data, &mut Batch::default());
        s.test_shard(1).run_until_idle();
        assert!(s.test_shard(0).sockets.has_news(), "{operation}");
    }
}
