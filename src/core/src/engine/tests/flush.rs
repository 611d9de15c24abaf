//! Tests of writing to several connections at once.

use super::test_shard::TestShard;
use crate::client::CloseReason;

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
