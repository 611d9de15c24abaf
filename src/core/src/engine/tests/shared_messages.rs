//! Tests of large messages, whose receivers share the buffer in which they arrived.

use std::io::IoSlice;

use super::lanes::{Conn, Shards};
use super::test_shard::TestShard;
use crate::client::outbox::SLICES_MAX;
use crate::engine::{Limits, Next};
use crate::interest::ConnKey;

const LEN: usize = 600_000;
const HEADERS: &str = "NATS/1.0\r\n\r\n";
const WITH_HEADERS: &str = "\"headers\":true";

/// Returns a payload in which no two parts are equal.
pub(super) fn payload(len: usize) -> String {
    let mut text: String = (0..len / 6 + 1).map(|n| format!("{n:06}")).collect();
    text.truncate(len);
    text
}

/// Returns the address of the first large piece of pending data of a connection.
pub(super) fn pending_body_address(shard: &TestShard, key: ConnKey) -> usize {
    let mut slices = [IoSlice::new(&[]); SLICES_MAX];
    let count = shard.connection(key).outbox.poll_transmit(&mut slices);
    let body = slices[..count].iter().find(|slice| slice.len() > 100_000);
    body.expect("a shared body").as_ptr().addr()
}

/// Connects a subscriber whose socket accepts nothing. `line` has the arguments of its SUB.
fn stuck_subscriber(s: &mut Shards, shard: usize, options: &str, line: &str) -> Conn {
    let conn = s.connect(shard, options);
    s.send(conn, format!("SUB {line}\r\n"));
    s.set_room(conn, 0);
    conn
}

/// Sends all of `op` except for its end, and returns the address of its last `body_len` bytes
/// before the CR LF.
fn send_incomplete(s: &mut Shards, publisher: Conn, op: &str, body_len: usize) -> usize {
    s.send(publisher, &op[..op.len() - 1]);
    let input = &s.test_shard(publisher.0).connection(publisher.1).input;
    assert!(input.capacity() >= op.len(), "the buffer may still move");
    input.as_ptr().addr() + op.len() - 2 - body_len
}

fn read_all(s: &mut Shards, conn: Conn) -> String {
    s.test_shard(conn.0).accept_bytes(conn.1, 1 << 30);
    s.received(conn)
}

#[test]
fn receivers_on_all_shards_share_the_buffer_of_the_publisher() {
    let payload = payload(LEN);
    let lines = [
        format!("PUB a re {LEN}\r\n"),
        format!("PUB\ta  re {LEN}\n"),
        format!("HPUB a re 0 {LEN}\r\n"),
    ];
    for line in lines {
        let mut s = Shards::new(4, 8);
        let readers = [(0, "a 1"), (1, "a 1"), (2, "a q 1"), (3, "* 1")]
            .map(|(shard, sub)| stuck_subscriber(&mut s, shard, WITH_HEADERS, sub));
        let publisher = s.connect(0, WITH_HEADERS);
        let address = send_incomplete(&mut s, publisher, &format!("{line}{payload}\r\n"), LEN);
        s.send(publisher, "\nPUB a 1\r\ny\r\n");
        let expected = format!("MSG a 1 re {LEN}\r\n{payload}\r\nMSG a 1 1\r\ny\r\n");
        for reader in readers {
            let pending = pending_body_address(s.test_shard(reader.0), reader.1);
            assert_eq!(pending, address, "{line:?} on shard {}", reader.0);
            assert!(read_all(&mut s, reader) == expected, "{line:?}");
        }
    }
}

#[test]
fn verbose_publisher_gets_its_ok_before_its_own_message() {
    let mut s = Shards::new(1, 8);
    let client = s.connect(0, "\"verbose\":true");
    s.send(client, "SUB a 1\r\n");
    s.received(client);
    let tail = format!("{LEN}\r\n{}\r\n", payload(LEN));
    s.send(client, format!("PUB a {tail}"));
    assert!(s.received(client) == format!("+OK\r\nMSG a 1 {tail}"));
}

#[test]
fn large_request_without_responders_gets_a_status() {
    for has_responder_left in [false, true] {
        let mut s = Shards::new(2, 8);
        let client = s.connect(0, "\"headers\":true,\"no_responders\":true");
        s.send(client, "SUB re 1\r\n");
        let responder = has_responder_left.then(|| stuck_subscriber(&mut s, 1, "", "a 1"));
        let request = format!("PUB a re {LEN}\r\n{}\r\n", payload(LEN));
        s.test_shard(0).send(client.1, request);
        if let Some(responder) = responder {
            s.break_connection(responder);
        }
        s.run_until_idle();
        assert_eq!(s.received(client).matches("NATS/1.0 503").count(), 1);
    }
}

#[test]
fn receiver_without_headers_shares_the_payload() {
    let (payload, size) = (payload(LEN), HEADERS.len() + LEN);
    let subject = "long".repeat(200);
    for shard in [0, 1] {
        let mut s = Shards::new(2, 8);
        let with = stuck_subscriber(&mut s, shard, WITH_HEADERS, "* q1 1");
        let without = stuck_subscriber(&mut s, shard, "", "* q2 1");
        let publisher = s.connect(0, WITH_HEADERS);
        let tail = format!("{} {size}\r\n{HEADERS}{payload}\r\n", HEADERS.len());
        let address = send_incomplete(&mut s, publisher, &format!("HPUB {subject} {tail}"), LEN);
        s.send(publisher, "\n");
        let addresses = [with, without].map(|c| pending_body_address(s.test_shard(shard), c.1));
        assert_eq!(addresses, [address - HEADERS.len(), address]);
        assert!(read_all(&mut s, with) == format!("HMSG {subject} 1 {tail}"));
        assert!(read_all(&mut s, without) == format!("MSG {subject} 1 {LEN}\r\n{payload}\r\n"));
    }
}

#[test]
fn small_payload_does_not_keep_large_headers_in_memory() {
    let mut s = Shards::new(1, 8);
    let reader = stuck_subscriber(&mut s, 0, "", "a 1");
    let publisher = s.connect(0, WITH_HEADERS);
    let (headers, size) = (payload(LEN), LEN + 2);
    s.send(publisher, format!("HPUB a {LEN} {size}\r\n{headers}hi\r\n"));
    assert!(s.test_shard(0).engine.parts.connections.input().has_spare());
    assert_eq!(read_all(&mut s, reader), "MSG a 1 2\r\nhi\r\n");
}

#[test]
fn forwarded_message_is_not_copied_even_if_it_has_to_wait() {
    let payload = payload(LEN);
    for is_lane_full in [false, true] {
        let mut s = Shards::new(3, 1);
        let gone = stuck_subscriber(&mut s, 1, "", "a q 1");
        let other = stuck_subscriber(&mut s, 2, "", "b 2");
        let (publisher, filler) = (s.connect(0, ""), s.connect(1, ""));
        let op = format!("PUB a {LEN}\r\n{payload}\r\n");
        let address = send_incomplete(&mut s, publisher, &op, LEN);
        s.test_shard(0).send(publisher.1, "\n");
        s.test_shard(2).send(other.1, "SUB a q 1\r\n");
        let w = s.test_shard(1);
        w.socket(gone.1).is_broken = true;
        if is_lane_full {
            w.add_input(filler.1, "PUB b 0\r\n\r\n");
            w.turn();
        }
        w.run_until_idle();
        s.run_until_idle();
        assert_eq!(pending_body_address(s.test_shard(2), other.1), address);
        assert!(read_all(&mut s, other).ends_with(&format!("MSG a 1 {LEN}\r\n{payload}\r\n")));
    }
}

#[test]
fn copies_for_one_connection_keep_pace_with_its_writes() {
    const COPIES: usize = 30;
    let limits = Limits {
        turn_work: 128 * 1024,
        ..Limits::default()
    };
    for shard in [0, 1] {
        let mut s = Shards::with(2, 8, limits.clone());
        let (reader, publisher) = (s.connect(shard, ""), s.connect(0, ""));
        let lines = (0..COPIES).map(|sid| format!("SUB a {sid}\r\n"));
        s.send(reader, lines.collect::<String>());
        s.send(publisher, format!("PUB a {LEN}\r\n{}", payload(LEN)));
        s.test_shard(0).add_input(publisher.1, "\r\n");
        s.test_shard(0).turn();
        let w = s.test_shard(shard);
        // A late turn writes only once.
        w.sockets.is_turn_late = true;
        while w.turn() == Next::Again {
            let pending = w.connection(reader.1).outbox.pending_bytes();
            assert!(pending < 4 * LEN, "{pending} on shard {shard}");
        }
        assert_eq!(w.received(reader.1).matches("MSG a").count(), COPIES);
    }
}

#[test]
fn next_message_reuses_the_buffer() {
    assert_buffer_is_reused(0);
    assert_buffer_is_reused(1);
}

fn assert_buffer_is_reused(reader_shard: usize) {
    let mut s = Shards::new(2, 8);
    let (reader, publisher) = (s.connect(reader_shard, ""), s.connect(0, ""));
    s.send(reader, "SUB a 1\r\n");
    let payload = payload(LEN);
    s.send(publisher, format!("PUB a {LEN}\r\n{payload}\r\n"));
    // A new buffer would have at most twice the size of the input.
    let start = format!("PUB a {LEN}\r\n{}", &payload[..LEN / 3]);
    s.test_shard(0).send_in_pieces(publisher.1, start, 50_000);
    assert!(s.test_shard(0).connection(publisher.1).input.capacity() > LEN);
    s.send(publisher, format!("{}\r\n", &payload[LEN / 3..]));
    assert!(s.received(reader) == format!("MSG a 1 {LEN}\r\n{payload}\r\n").repeat(2));
}

#[test]
fn shorter_message_does_not_keep_a_much_larger_buffer() {
    const LARGER: usize = 2_000_000;
    for len in [300_000, LEN] {
        let limits = Limits {
            payload_bytes_max: -1,
            ..Limits::default()
        };
        let mut s = Shards::with(2, 8, limits);
        let reader = stuck_subscriber(&mut s, 1, "", "a 1");
        let publisher = s.connect(0, "");
        s.send(
            publisher,
            format!("PUB b {LARGER}\r\n{}\r\n", payload(LARGER)),
        );
        let op = format!("PUB a {len}\r\n{}\r\n", payload(len));
        s.test_shard(0).send_in_pieces(publisher.1, op, 50_000);
        s.run_until_idle();
        assert!(read_all(&mut s, reader) == format!("MSG a 1 {len}\r\n{}\r\n", payload(len)));
        let buffer = s
            .test_shard(0)
            .engine
            .parts
            .connections
            .output_mut()
            .pool()
            .take_message_buffer();
        assert!(buffer.expect("a buffer").capacity() <= 2 * len);
    }
}

#[test]
fn huge_buffer_is_freed_over_several_turns() {
    const HUGE: usize = 32 << 20;
    let mut w = TestShard::with(Limits {
        payload_bytes_max: -1,
        ..Limits::default()
    });
    for is_complete in [true, false] {
        let publisher = w.connect();
        w.send(publisher, format!("PUB a {HUGE}\r\n{}", "x".repeat(HUGE)));
        if is_complete {
            w.add_input(publisher, "\r\n");
        } else {
            w.socket(publisher).is_broken = true;
        }
        let turns = (0..100).take_while(|_| w.turn() == Next::Again).count();
        assert!((7..12).contains(&turns), "{turns}");
    }
}

#[test]
fn publishers_that_take_turns_reuse_their_buffers() {
    let mut s = Shards::new(1, 8);
    let [reader, first, second] = [0; 3].map(|_| s.connect(0, ""));
    s.send(reader, "SUB a 1\r\n");
    let tail = format!("200000\r\n{}\r\n", payload(200_000));
    for is_reused in [false, true, true] {
        for publisher in [first, second] {
            s.send(publisher, format!("PUB a {}", &tail[..30_000]));
            let capacity = s.test_shard(0).connection(publisher.1).input.capacity();
            assert_eq!(capacity > tail.len(), is_reused);
            s.send(publisher, &tail[30_000..150_000]);
        }
        for publisher in [first, second] {
            s.send(publisher, &tail[150_000..]);
            assert!(s.received(reader) == format!("MSG a 1 {tail}"));
        }
    }
}
