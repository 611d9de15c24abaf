//! Tests of writing to several connections at once.

use std::time::Duration;

use super::test_shard::TestShard;
use super::tickets::publish;
use crate::client::CloseReason;
use crate::engine::Limits;

#[test]
fn one_message_reaches_full_broken_and_open_sockets() {
    let mut w = TestShard::new();
    let readers: Vec<_> = (0..70).map(|_| w.connect()).collect();
    for &key in &readers {
        w.send(key, "SUB foo 1\r\n");
    }
    let (full, short, broken) = (readers[0], readers[30], readers[69]);
    w.set_room(full, 0);
    w.set_room(short, 5);
    w.socket(broken).is_write_broken = true;
    let p = w.connect();
    w.send(p, "PUB foo 2\r\nhi\r\n");
    let message = "MSG foo 1 2\r\nhi\r\n";
    for &key in &readers {
        match key {
            _ if key == full => assert_eq!(w.received(key), ""),
            _ if key == short => assert_eq!(w.received(key), message[..5]),
            _ if key == broken => assert_eq!(w.ended(key), Some(CloseReason::WriteError)),
            _ => assert_eq!(w.received(key), message),
        }
    }
    w.set_room(full, usize::MAX);
    w.set_room(short, usize::MAX);
    w.run_until_idle();
    assert_eq!(w.received(full), message);
    assert_eq!(w.received(short), message[5..]);
}

/// Data is written in order even if it spans more slices than one write batch can hold.
#[test]
fn many_large_backlogs_are_written_in_order() {
    let mut w = TestShard::new();
    let readers: Vec<_> = (0..20).map(|_| w.connect()).collect();
    for &key in &readers {
        w.send(key, "SUB foo 1\r\n");
        w.set_room(key, 0);
    }
    let p = w.connect();
    let mut expected = String::new();
    for number in 0..20 {
        let payload = format!("{number:0>60000}");
        w.send(p, format!("PUB foo 60000\r\n{payload}\r\n"));
        expected += &format!("MSG foo 1 60000\r\n{payload}\r\n");
    }
    for &key in &readers {
        w.set_room(key, usize::MAX);
    }
    w.run_until_idle();
    for &key in &readers {
        assert!(w.received(key) == expected);
    }
}

/// Publishes a message of `bytes` bytes to 20 readers in each of 40 busy turns that are `interval`
/// apart. Returns the number of turns in which the first reader got data.
fn turns_with_writes(bytes: usize, interval: Duration) -> usize {
    let mut w = TestShard::with(Limits {
        turn_work: 400_000,
        ..Limits::default()
    });
    let readers: Vec<_> = (0..20).map(|_| w.connect()).collect();
    for &key in &readers {
        w.send(key, "SUB foo 1\r\n");
    }
    let publisher = w.connect();
    let mut writes = Vec::new();
    for _ in 0..40 {
        w.now = w.now + interval;
        // The messages without subscribers keep the turn busy.
        w.add_input(
            publisher,
            publish("foo", bytes) + &publish("bar", 1000).repeat(220),
        );
        w.turn();
        writes.push(w.received(readers[0]));
    }
    // The first turn without messages writes the rest.
    w.turn();
    let got = writes.concat() + &w.received(readers[0]);
    assert_eq!(got.matches("MSG").count(), 40);
    writes.iter().filter(|bytes| !bytes.is_empty()).count()
}

#[test]
fn busy_turns_postpone_writes_up_to_a_size_and_a_time() {
    let micros = Duration::from_micros;
    assert_eq!(turns_with_writes(4096, micros(10)), 5, "every 32 KiB");
    assert_eq!(turns_with_writes(4096, micros(1000)), 10, "every 4 ms");
    assert_eq!(turns_with_writes(100, micros(10)), 40, "small messages");
}
