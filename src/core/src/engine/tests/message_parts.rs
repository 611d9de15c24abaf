//! Tests of messages that are sent in parts, because of their many queue groups.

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
