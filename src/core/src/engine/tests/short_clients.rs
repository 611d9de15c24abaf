//! Tests of many clients that send little, beside busy clients and busy shards.

use super::lanes::{Conn, Shards, reader_with_many_subscriptions};
use super::test_shard::{TestShard, millis};
use super::tickets::{publish, send_alone};
use crate::engine::Limits;
use crate::engine::schedule::prices::{FLUSH_WORK, READ_WORK};
use crate::interest::ConnKey;

const PONG: &str = "PONG\r\n";
/// Capacity of a lane in batches, which is that of the server's interest lanes.
const ENTRIES: usize = 64;

/// Subscribes to `count` new subjects without running the other shard. Returns whether the client
/// has got its PONG.
fn subscribe_alone(s: &mut Shards, client: Conn, count: usize) -> bool {
    let lines = (0..count).map(|n| format!("SUB {}.{n} {n}\r\n", client.1.0));
    send_alone(s, client, lines.collect::<String>() + "PING\r\n");
    s.received(client) == PONG
}

#[test]
fn interest_lane_holds_many_small_batches_or_few_large_ones() {
    for (subjects, batches) in [(1, ENTRIES), (100, ENTRIES / 4), (220, 8)] {
        let mut s = Shards::new(2, ENTRIES);
        let clients: Vec<Conn> = (0..=batches).map(|_| s.connect(0, "")).collect();
        for (n, client) in clients.iter().enumerate() {
            let is_served = subscribe_alone(&mut s, *client, subjects);
            assert_eq!(is_served, n < batches, "{subjects} subjects, client {n}");
        }
        s.run_until_idle();
        let last = clients[batches];
        assert_eq!(s.received(last), PONG);
        let publisher = s.connect(1, "");
        s.send(publisher, format!("PUB {}.0 0\r\n\r\n", last.1.0));
        assert_eq!(s.received(last), format!("MSG {}.0 0 0\r\n\r\n", last.1.0));
    }
}

#[test]
fn subscribers_behind_earlier_messages_are_all_read_in_one_turn() {
    let limits = Limits {
        turn_work: 400_000,
        ..Limits::default()
    };
    let mut s = Shards::with(2, 8, limits);
    let publisher = s.connect(0, "");
    reader_with_many_subscriptions(&mut s, 1);
    let clients: Vec<Conn> = (0..20).map(|_| s.connect(1, "")).collect();
    send_alone(&mut s, publisher, "PUB foo 1\r\nx\r\n".repeat(500));
    let shard = s.test_shard(1);
    for client in &clients {
        shard.add_input(client.1, "SUB foo 1\r\nPING\r\n");
    }
    shard.turn();
    assert_eq!(shard.engine.parts.cx.ready.idle_len(), 0);
    s.run_until_idle();
    for client in clients {
        assert_eq!(s.received(client), PONG, "the messages are older");
    }
}

/// Number of clients whose PINGs take many turns.
const CROWD: usize = 2000;

/// Returns a shard on which a publisher floods 20 readers with small messages, one of these
/// readers, and a crowd of clients that have just sent a PING.
fn crowded_shard() -> (TestShard, ConnKey, Vec<ConnKey>) {
    let mut shard = TestShard::with(Limits {
        turn_work: 400_000,
        ..Limits::default()
    });
    let readers: Vec<_> = (0..20).map(|_| shard.connect()).collect();
    for &key in &readers {
        shard.send(key, "SUB foo 1\r\n");
    }
    let crowd: Vec<_> = (0..CROWD).map(|_| shard.connect()).collect();
    let publisher = shard.connect();
    let input = publish("foo", 10) + &publish("bar", 1000).repeat(20);
    shard.add_input(publisher, input.repeat(500));
    shard.turn();
    for &key in &crowd {
        shard.add_input(key, "PING\r\n");
    }
    shard.turn();
    (shard, readers[0], crowd)
}

#[test]
fn crowd_gets_three_quarters_of_a_turn_beside_a_flood() {
    let (mut shard, _, _) = crowded_shard();
    for _ in 0..10 {
        let waiting = shard.engine.parts.cx.ready.idle_len();
        let published = shard.engine.stats().in_msgs;
        shard.turn();
        let served = waiting - shard.engine.parts.cx.ready.idle_len();
        let work = served * (READ_WORK + FLUSH_WORK);
        assert!(work.abs_diff(300_000) < 20_000, "{work}");
        assert!(shard.engine.stats().in_msgs > published);
    }
}

#[test]
fn crowded_shard_postpones_small_writes_for_4_ms() {
    let (mut shard, reader, crowd) = crowded_shard();
    shard.received(reader);
    let mut turns_with_writes = Vec::new();
    for turn in 1..=10 {
        shard.now = shard.now + millis(1);
        shard.turn();
        if !shard.received(reader).is_empty() {
            turns_with_writes.push(turn);
        }
    }
    assert_eq!(turns_with_writes, [4, 8]);
    shard.run_until_idle();
    assert!(crowd.iter().all(|key| shard.received(*key) == PONG));
}
