//! Tests of input that arrives in pieces, in large amounts, or incompletely.

use super::test_shard::TestShard;
use crate::client::CloseReason;
use crate::engine::Limits;

const KIB: usize = 1024;

#[test]
fn every_split_gives_the_same_answers() {
    let script = "CONNECT {\"verbose\":true,\"headers\":true}\r\nSUB foo 1\r\nsub  foo.* q\t2 \nPUB foo r 5\r\nhello\r\n\
                  HPUB foo.x 12 14\r\nNATS/1.0\r\n\r\nhi\r\nUNSUB 1 \r\nPUB foo 0\r\n\r\nPUB foo.* 2\r\n\r\n\r\nPING\r\nPUB a\r\n";
    let say = |size| {
        let mut w = TestShard::new();
        let a = w.open();
        w.send_in_pieces(a, script, size);
        (w.received(a), w.ended(a))
    };
    let whole = say(script.len());
    assert!(
        whole.0.ends_with("MSG foo.* 2 2\r\n\r\n\r\nPONG\r\n"),
        "{}",
        whole.0
    );
    for size in 1..40 {
        assert_eq!(say(size), whole, "in pieces of {size}");
    }
}

#[test]
fn memory_grows_with_the_received_payload() {
    let limits = Limits {
        payload_bytes_max: 64 << 20,
        ..Limits::default()
    };
    for piece in [1000, 64 * KIB, 65 * KIB + 1, 256 * KIB, 1 << 20] {
        let mut w = TestShard::with(limits.clone());
        let (a, b) = (w.connect(), w.connect());
        w.send(b, "SUB big 1\r\n");
        let payload: Vec<u8> = (0..2_000_003_u32).map(|n| (n % 251) as u8).collect();
        w.send(a, format!("PING\r\nPUB big {}\r\n", payload.len()));
        assert_eq!(w.received(a), "PONG\r\n");
        let mut sent = 0;
        for bytes in payload.chunks(piece) {
            w.send(a, bytes);
            sent += bytes.len();
            let held = w.connection(a).input.capacity();
            assert!(held <= 2 * sent + 256 * KIB, "{held} bytes for {sent}");
        }
        assert_eq!(w.received(b), "");
        w.send(a, "\r");
        w.send(a, "\nPING\r\nPUB big 1\r\n");
        let got = w.received_bytes(b);
        let line = format!("MSG big 1 {}\r\n", payload.len());
        assert!(got.starts_with(line.as_bytes()) && got.ends_with(b"\r\n"));
        assert!(got[line.len()..got.len() - 2] == payload);
        assert_eq!(w.received(a), "PONG\r\n");
        w.send(a, "x\r\n");
        assert_eq!(w.received(b), "MSG big 1 1\r\nx\r\n");
        assert_eq!(
            w.connection(a).input.capacity(),
            0,
            "an idle connection holds nothing"
        );
    }
}

/// Memory grows with the received bytes, not with the announced size of a payload.
#[test]
fn announced_size_takes_no_memory() {
    let mut w = TestShard::with(Limits {
        payload_bytes_max: -1,
        ..Limits::default()
    });
    let a = w.connect();
    w.send(a, "PUB big 999999999\r\nx");
    assert!(w.connection(a).input.capacity() <= 100);
    w.send(a, vec![b'y'; 100 * KIB]);
    assert!(w.connection(a).input.capacity() <= 201 * KIB);
    w.finish(a);
    assert!(w.socket(a).is_released);
}

/// A large message's buffer is reused, but is not handed to clients that announce a payload without
/// sending it.
#[test]
fn announced_messages_do_not_collect_spare_buffers() {
    let mut w = TestShard::new();
    let publisher = w.connect();
    let payload = "x".repeat(1000 * KIB);
    let large = format!("PUB foo {}\r\n{payload}\r\n", payload.len());
    for _ in 0..50 {
        w.send(publisher, &large);
        let idle = w.connect();
        w.send(idle, "PUB foo 1000000\r\n");
        w.send(idle, "x");
    }
    assert_eq!(w.engine.stats().in_msgs, 50);
    let held = w.engine.parts.connections.input().held_bytes();
    assert!(held < 50 * 100, "{held} bytes");
}

#[test]
fn unhandled_input_of_many_publishers_is_limited() {
    const PUBLISHERS: usize = 1000;
    let mut w = TestShard::with(Limits {
        turn_work: 10_000,
        ..Limits::default()
    });
    let publishers: Vec<_> = (0..PUBLISHERS).map(|_| w.connect()).collect();
    let reader = w.connect();
    w.send(reader, "SUB foo 1\r\n");
    // The sizes differ, so that the messages are not delivered together.
    let publish = |len| format!("PUB foo {len}\r\n{}\r\n", "x".repeat(len));
    let publishes = [publish(1000), publish(999)].concat();
    for &publisher in &publishers {
        w.add_input(publisher, publishes.repeat(32));
    }
    // Each turn handles only a few messages, so the rest of each read is kept.
    let mut most = 0;
    for _ in 0..3 * PUBLISHERS {
        w.turn();
        w.received_bytes(reader);
        most = most.max(w.engine.parts.connections.input().held_bytes());
    }
    assert!(most > 15 << 20, "{most} bytes");
    assert!(most < (16 << 20) + PUBLISHERS * 5 * KIB, "{most} bytes");
    w.run_until_idle();
    assert_eq!(w.engine.stats().in_msgs, 64 * PUBLISHERS as u64);
    assert_eq!(w.engine.parts.connections.input().held_bytes(), 0);
}

#[test]
fn many_reads_of_one_turn_keep_their_order() {
    let mut w = TestShard::new();
    let (a, b) = (w.connect(), w.connect());
    w.socket(a).read_bytes_max = 777;
    w.send(b, "SUB n 1\r\n");
    let lines: String = (0..20_000)
        .map(|n| format!("PUB n 5\r\n{n:05}\r\n"))
        .collect();
    w.send(a, lines);
    let want: String = (0..20_000)
        .map(|n| format!("MSG n 1 5\r\n{n:05}\r\n"))
        .collect();
    assert!(w.received(b) == want);
}

#[test]
fn half_closed_client_is_answered() {
    let mut w = TestShard::new();
    let a = w.connect();
    w.add_input(
        a,
        "SUB foo 1\r\nPUB foo 2\r\nhi\r\nPING\r\nPUB foo 9\r\nhalf",
    );
    w.finish(a);
    assert_eq!(w.received(a), "MSG foo 1 2\r\nhi\r\nPONG\r\n");
    assert_eq!(w.ended(a), Some(CloseReason::ClientClosed));
    assert!(w.socket(a).is_released);
}

#[test]
fn half_closed_client_that_reads_slowly_gets_all() {
    let mut w = TestShard::new();
    let a = w.connect();
    w.set_room(a, 10);
    w.add_input(a, "SUB foo 1\r\nPUB foo 2\r\nhi\r\nPING\r\n");
    w.finish(a);
    assert_eq!(w.ended(a), Some(CloseReason::ClientClosed));
    assert!(!w.socket(a).is_cut);
    for _ in 0..3 {
        w.accept_bytes(a, 5);
    }
    w.accept_bytes(a, usize::MAX);
    assert_eq!(w.received(a), "MSG foo 1 2\r\nhi\r\nPONG\r\n");
    assert!(w.socket(a).is_released);
}

/// If a write fails, the rest of the connection's input is ignored.
#[test]
fn input_after_a_write_error_is_ignored() {
    let mut w = TestShard::new();
    let (a, b) = (w.connect(), w.connect());
    w.send(b, "SUB after 1\r\n");
    w.send(a, "SUB big 1\r\n");
    let big = format!("PUB big 100000\r\n{}\r\n", "x".repeat(100_000));
    // The write of the large message fails when the rest of the input has already been read.
    w.add_input(a, big);
    w.add_input(a, "PUB after 0\r\n\r\nSUB late 2\r\nPING\r\n");
    w.socket(a).is_write_broken = true;
    w.run_until_idle();
    assert_eq!(w.ended(a), Some(CloseReason::WriteError));
    assert!(w.socket(a).is_released);
    assert_eq!(w.received(b), "");
    assert_eq!(w.engine.stats().interest.subscriptions, 1);
}
