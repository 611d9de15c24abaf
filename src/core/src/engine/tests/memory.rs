//! Limit of the memory that all clients use together.

use super::lanes::Shards;
use super::test_shard::{TestShard, config};
use crate::client::CloseReason;
use crate::engine::{EngineConfig, Limits};
use crate::interest::ConnKey;

const MAX: usize = 10 << 20;
const CLOSED: Option<CloseReason> = Some(CloseReason::MemoryExceeded);

fn limits(client_memory_max: usize) -> Limits {
    Limits {
        client_memory_max,
        slow_fast_publishers: false,
        ..Limits::default()
    }
}

/// Publishes a message of `bytes` bytes to `subject`.
fn publish(w: &mut TestShard, publisher: ConnKey, subject: &str, bytes: usize) {
    let payload = "x".repeat(bytes);
    w.send(publisher, format!("PUB {subject} {bytes}\r\n{payload}\r\n"));
}

/// Connects a client that subscribes to `subject` but never reads.
fn stuck(w: &mut TestShard, subject: &str) -> ConnKey {
    let key = w.connect();
    w.send(key, format!("SUB {subject} 1\r\n"));
    w.set_room(key, 0);
    key
}

#[test]
fn client_with_the_most_memory_is_closed() {
    let mut w = TestShard::with(limits(MAX));
    let (small, large, publisher) = (stuck(&mut w, "s"), stuck(&mut w, "l"), w.connect());
    for _ in 0..3 {
        publish(&mut w, publisher, "s", 1_000_000);
    }
    for _ in 0..6 {
        publish(&mut w, publisher, "l", 1_000_000);
    }
    assert_eq!((w.ended(small), w.ended(large)), (None, None));
    for _ in 0..2 {
        publish(&mut w, publisher, "s", 1_000_000);
    }
    assert_eq!((w.ended(small), w.ended(large)), (None, CLOSED));
    assert_eq!(w.engine.stats().closed_for_memory, 1);
    assert_eq!(w.count_log_lines("This one uses the most"), 1);
    assert!(w.engine.stats().client_memory < 6 << 20);
    w.send(publisher, "PING\r\n");
    assert_eq!(w.received(publisher), "PONG\r\n");
}

#[test]
fn input_and_subscriptions_count() {
    for kind in ["subscriptions", "input"] {
        let mut w = TestShard::with(limits(MAX));
        let other = stuck(&mut w, "s");
        let clients: Vec<ConnKey> = (0..30).map(|_| w.connect()).collect();
        for &client in &clients {
            let input = match kind {
                "input" => "PUB a 1000000\r\n".to_owned() + &"x".repeat(900_000),
                _ => (0..1000)
                    .map(|sid| format!("SUB {}{sid} {sid}\r\n", "s".repeat(800)))
                    .collect(),
            };
            w.send(client, input);
        }
        let closed = clients.iter().filter(|&&key| w.ended(key) == CLOSED);
        let closed = closed.count();
        assert!((15..25).contains(&closed), "{kind}: {closed} closed");
        assert_eq!(w.ended(other), None);
        assert!(w.engine.stats().client_memory <= MAX as u64);
    }
}

#[test]
fn shard_below_its_share_closes_nobody() {
    let config = EngineConfig {
        limits: limits(MAX),
        ..config()
    };
    let mut s = Shards::configured(2, 4, &config);
    let w = s.test_shard(0);
    let (reader, publisher) = (stuck(w, "l"), w.connect());
    // A shard may use more than its share while the others need less.
    for _ in 0..8 {
        publish(w, publisher, "l", 1_000_000);
    }
    assert_eq!(w.ended(reader), None);
    // It then checks the sum once per second, even without other work.
    w.sockets.memory_elsewhere = MAX / 2;
    w.advance(std::time::Duration::from_millis(1100));
    assert_eq!(w.ended(reader), CLOSED);
    let reader = stuck(w, "l");
    for _ in 0..4 {
        publish(w, publisher, "l", 1_000_000);
    }
    w.sockets.memory_elsewhere = 10 * MAX;
    w.advance(std::time::Duration::from_millis(1100));
    assert_eq!(w.ended(reader), None);
}
