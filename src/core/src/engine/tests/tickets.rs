//! Tests of the order in which connections continue after they have waited for room in a lane.

use super::lanes::{Conn, Shards};
use super::test_shard::millis;
use crate::engine::Limits;

/// Capacity of a lane in batches, for tests in which the work budget is used up before the room.
const LONG_LANE: usize = 64;
/// Number of waiting publishers that need many turns of [`with_short_turns`].
const PUBLISHERS: usize = 40;

/// Handles the input of a client without running the other shards.
pub(super) fn send_alone(s: &mut Shards, client: Conn, text: impl AsRef<[u8]>) {
    s.test_shard(client.0).send(client.1, text);
}

/// Connects a client with the subscription 1. `subject` may be followed by a queue group.
pub(super) fn subscriber(s: &mut Shards, shard: usize, subject: &str) -> Conn {
    let client = s.connect(shard, "");
    s.send(client, format!("SUB {subject} 1\r\n"));
    client
}

/// Returns a PUB operation with a payload of `bytes` bytes.
pub(super) fn publish(subject: &str, bytes: usize) -> String {
    format!("PUB {subject} {bytes}\r\n{}\r\n", "x".repeat(bytes))
}

/// Sends each text from a new client of shard 0, without running the other shards.
fn send_from_new_clients(s: &mut Shards, texts: impl IntoIterator<Item = String>) {
    for text in texts {
        let client = s.connect(0, "");
        send_alone(s, client, text);
    }
}

fn received_subjects(s: &mut Shards, reader: Conn) -> Vec<String> {
    let got = s.received(reader);
    let lines = got.lines().filter_map(|line| line.strip_prefix("MSG "));
    lines
        .map(|line| line.split(' ').next().unwrap().to_owned())
        .collect()
}

fn with_short_turns(shards: u16) -> Shards {
    let limits = Limits {
        turn_work: 20_000,
        ..Limits::default()
    };
    Shards::with(shards, LONG_LANE, limits)
}

#[test]
fn new_publisher_does_not_overtake_waiting_ones() {
    let mut s = with_short_turns(2);
    let (reader, late) = (subscriber(&mut s, 1, "*"), s.connect(0, ""));
    // The second round begins after tickets have been served.
    for _ in 0..2 {
        send_from_new_clients(&mut s, vec![publish("fill", 0); LONG_LANE]);
        let mut subjects: Vec<String> = (0..PUBLISHERS).map(|n| n.to_string()).collect();
        send_from_new_clients(&mut s, subjects.iter().map(|name| publish(name, 2000)));
        s.test_shard(1).run_until_idle();
        assert_eq!(received_subjects(&mut s, reader).len(), LONG_LANE);
        s.send(late, publish("late", 0));
        subjects.push("late".to_owned());
        assert_eq!(received_subjects(&mut s, reader), subjects);
    }
}

#[test]
fn lanes_with_waiting_publishers_are_served_in_rotation() {
    let mut s = with_short_turns(3);
    let readers = [subscriber(&mut s, 1, "a"), subscriber(&mut s, 2, "b")];
    for subject in ["a", "b"] {
        send_from_new_clients(&mut s, vec![publish(subject, 0); LONG_LANE]);
        send_from_new_clients(&mut s, vec![publish(subject, 2000); PUBLISHERS]);
    }
    for reader in readers {
        s.test_shard(reader.0).run_until_idle();
        assert_eq!(received_subjects(&mut s, reader).len(), LONG_LANE);
    }
    for _ in 0..3 {
        s.test_shard(0).turn();
    }
    for reader in readers {
        s.test_shard(reader.0).run_until_idle();
        let served = received_subjects(&mut s, reader).len();
        assert!((1..PUBLISHERS).contains(&served), "{reader:?}: {served}");
    }
}

#[test]
fn publisher_keeps_its_place_when_it_needs_a_second_lane() {
    let mut s = Shards::new(3, 1);
    subscriber(&mut s, 1, "both");
    let reader = subscriber(&mut s, 2, "*");
    let subjects = ["both", "both", "one"];
    send_from_new_clients(&mut s, subjects.map(|subject| publish(subject, 0)));
    s.test_shard(1).run_until_idle();
    s.run_until_idle();
    assert_eq!(received_subjects(&mut s, reader), subjects);
}

#[test]
fn busy_publisher_moves_behind_other_waiting_ones() {
    let mut s = Shards::new(2, 1);
    let reader = subscriber(&mut s, 1, "*");
    // The first message after the pause fills the lane again.
    let busy = publish("large", 40_000) + &publish("next", 0);
    send_from_new_clients(&mut s, [publish("fill", 0), busy, publish("other", 0)]);
    s.run_until_idle();
    assert_eq!(
        received_subjects(&mut s, reader),
        ["fill", "large", "other", "next"]
    );
}

#[test]
fn ticket_of_an_earlier_pause_gives_no_priority() {
    let mut s = Shards::new(2, 1);
    let (reader, busy) = (subscriber(&mut s, 1, "*"), s.connect(0, ""));
    send_from_new_clients(&mut s, [publish("fill", 0)]);
    send_alone(&mut s, busy, publish("busy", 40_000));
    send_from_new_clients(&mut s, [publish("other", 0)]);
    for _ in 0..10 {
        s.test_shard(1).run_until_idle();
        s.test_shard(0).run_until_idle();
        send_alone(&mut s, busy, publish("busy", 40_000));
    }
    s.run_until_idle();
    let subjects = received_subjects(&mut s, reader);
    assert_eq!(subjects[2], "other", "{subjects:?}");
}

#[test]
fn pause_is_counted_with_its_duration() {
    let mut s = Shards::new(2, 1);
    subscriber(&mut s, 1, "foo");
    let publisher = s.connect(0, "");
    for _ in 0..2 {
        send_alone(&mut s, publisher, publish("foo", 0));
    }
    s.test_shard(0).advance(millis(7));
    s.run_until_idle();
    assert_eq!(s.test_shard(0).connection(publisher.1).stalls, 1);
    assert_eq!(s.test_shard(0).engine.stats().lane_stalled, millis(7));
}

#[test]
fn ping_is_answered_before_waiting_publishers_use_the_budget() {
    let mut s = with_short_turns(2);
    let (pinging, busy) = (s.connect(0, ""), s.connect(0, ""));
    subscriber(&mut s, 1, "foo");
    send_from_new_clients(&mut s, vec![publish("foo", 0); LONG_LANE]);
    send_from_new_clients(&mut s, vec![publish("foo", 30_000); PUBLISHERS]);
    s.test_shard(1).run_until_idle();
    let shard = s.test_shard(0);
    shard.add_input(busy.1, publish("bar", 0).repeat(100_000));
    for _ in 0..2 {
        shard.turn();
        shard.add_input(pinging.1, "PING\r\n");
        shard.turn();
        assert_eq!(shard.received(pinging.1), "PONG\r\n");
    }
    assert!(shard.engine.parts.peers.tickets() > 0);
}
