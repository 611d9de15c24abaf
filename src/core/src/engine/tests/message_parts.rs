//! Tests of messages that are sent in parts, because of their many queue groups or their size.

use super::lanes::{Conn, Shards};
use crate::engine::{Limits, Next};

/// Work budget of a turn. A part then has 100 queue groups.
const TURN_WORK: usize = 51_200;
const GROUPS: usize = 5000;

fn shards(count: u16) -> Shards {
    let limits = Limits {
        turn_work: TURN_WORK,
        ..Limits::default()
    };
    Shards::with(count, 2, limits)
}

/// Connects a client that is a member of all groups. The sid is the number of the group.
fn member(s: &mut Shards, shard: usize) -> Conn {
    let conn = s.connect(shard, "");
    let lines: String = (0..GROUPS).map(|n| format!("SUB a q{n} {n}\r\n")).collect();
    s.send(conn, lines);
    conn
}

/// Runs all shards in turns until they are idle, and asserts that each turn is short.
fn run_short_turns(s: &mut Shards) {
    let mut idle_rounds = 0;
    while idle_rounds < 20 {
        idle_rounds += 1;
        for at in 0..s.test_shards().len() {
            let w = s.test_shard(at);
            w.turn();
            let work = w.engine.budget.spent();
            assert!(work < 4 * TURN_WORK, "shard {at} has done {work}");
            if work > 0 {
                idle_rounds = 0;
            }
        }
    }
}

/// Returns the payloads that `members` have received for each group.
fn payloads(s: &mut Shards, members: &[Conn]) -> Vec<String> {
    let mut payloads = vec![String::new(); GROUPS];
    for &member in members {
        let got = s.received(member);
        let words: Vec<&str> = got.split_whitespace().collect();
        for message in words.chunks(5) {
            payloads[message[2].parse::<usize>().expect("a sid")] += message[4];
        }
    }
    payloads
}

#[test]
fn each_group_gets_a_message_once_in_short_turns() {
    for places in [&[0][..], &[1], &[0, 1, 2]] {
        let mut s = shards(3);
        let members: Vec<Conn> = places.iter().map(|&at| member(&mut s, at)).collect();
        let (plain, publisher) = (s.connect(2, ""), s.connect(0, ""));
        s.send(plain, "SUB a 1\r\n");
        s.test_shard(0)
            .add_input(publisher.1, "PUB a 1\r\nx\r\nPING\r\n");
        run_short_turns(&mut s);
        assert_eq!(s.received(publisher), "PONG\r\n");
        assert_eq!(s.received(plain), "MSG a 1 1\r\nx\r\n");
        assert!(payloads(&mut s, &members).iter().all(|got| got == "x"));
    }
}

#[test]
fn publisher_waits_and_its_shard_sleeps_while_a_lane_is_full() {
    let mut s = shards(2);
    let (member, publisher) = (member(&mut s, 1), s.connect(0, ""));
    let w = s.test_shard(0);
    w.add_input(publisher.1, "PUB a 1\r\nx\r\nPING\r\nPUB a 1\r\ny\r\n");
    w.run_until_idle();
    assert!(matches!(w.turn(), Next::Park(_)));
    assert_eq!(s.received(publisher), "");
    run_short_turns(&mut s);
    assert_eq!(s.received(publisher), "PONG\r\n");
    assert!(payloads(&mut s, &[member]).iter().all(|got| got == "xy"));
}

#[test]
fn groups_of_an_ended_member_are_forwarded_in_short_turns() {
    for ended_shard in [0, 1] {
        let mut s = shards(3);
        let (ended, other) = (member(&mut s, ended_shard), member(&mut s, 2));
        let publisher = s.connect(0, "");
        s.send(publisher, "PUB a 1\r\nx\r\n");
        payloads(&mut s, &[ended, other]);
        s.test_shard(ended_shard).socket(ended.1).is_broken = true;
        s.test_shard(ended_shard).turn();
        s.test_shard(0).add_input(publisher.1, "PUB a 1\r\ny\r\n");
        run_short_turns(&mut s);
        assert!(payloads(&mut s, &[other]).iter().all(|got| got == "y"));
    }
}

#[test]
fn request_gets_a_status_if_all_groups_are_the_publishers_own() {
    let mut s = shards(2);
    let options = "\"echo\":false,\"headers\":true,\"no_responders\":true";
    let publisher = s.connect(0, options);
    let lines: String = (0..GROUPS).map(|n| format!("SUB a q{n} {n}\r\n")).collect();
    s.send(publisher, lines + "SUB r own\r\nPUB a r 0\r\n\r\n");
    assert!(s.received(publisher).starts_with("HMSG r own "));
}

#[test]
fn large_message_is_copied_for_one_shard_in_each_turn() {
    const LEN: usize = 600_000;
    let mut s = Shards::new(4, 8);
    let readers: Vec<Conn> = (0..4).map(|at| s.connect(at, "")).collect();
    for (&reader, queue) in readers.iter().zip(["", "", "q ", ""]) {
        s.send(reader, format!("SUB a {queue}1\r\n"));
    }
    let (publisher, payload) = (s.connect(0, ""), "x".repeat(LEN));
    let w = s.test_shard(0);
    w.add_input(
        publisher.1,
        format!("PUB a {LEN}\r\n{payload}\r\nPUB a 1\r\ny\r\n"),
    );
    while w.turn() == Next::Again {
        let work = w.engine.budget.spent();
        assert!(work < 2 * LEN, "{work}");
    }
    s.run_until_idle();
    let expected = format!("MSG a 1 {LEN}\r\n{payload}\r\nMSG a 1 1\r\ny\r\n");
    assert!(readers.iter().all(|&reader| s.received(reader) == expected));
}

#[test]
fn large_messages_of_many_publishers_share_the_limit_for_copies() {
    const LEN: usize = 600_000;
    let mut s = Shards::new(3, 8);
    let readers = [1, 2].map(|at| s.connect(at, ""));
    for reader in readers {
        s.send(reader, "SUB a 1\r\n");
    }
    let publishers: Vec<Conn> = (0..20).map(|_| s.connect(0, "")).collect();
    let w = s.test_shard(0);
    // All messages become complete in the same turn.
    for publisher in &publishers {
        w.send(publisher.1, format!("PUB a {LEN}\r\n{}", "x".repeat(LEN)));
    }
    for publisher in &publishers {
        w.add_input(publisher.1, "\r\n");
    }
    for _ in 0..200 {
        let w = s.test_shard(0);
        let before = w.engine.stats().crossed_out;
        w.turn();
        assert!(w.engine.stats().crossed_out - before <= 1);
        let deliveries = &w.engine.long_fanouts;
        assert!(deliveries.jobs.len() + deliveries.blocked.len() <= 4);
        for at in [1, 2] {
            s.test_shard(at).run_until_idle();
        }
    }
    for reader in readers {
        assert_eq!(s.received(reader).matches("MSG a 1").count(), 20);
    }
}
