//! Tests of messages for very many queue groups.

use super::lanes::{Conn, Shards};
use crate::engine::Limits;

/// Work budget of a turn.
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
fn each_group_gets_a_message_once() {
    for places in [&[0][..], &[1], &[0, 1, 2]] {
        let mut s = shards(3);
        let members: Vec<Conn> = places.iter().map(|&at| member(&mut s, at)).collect();
        let (plain, publisher) = (s.connect(2, ""), s.connect(0, ""));
        s.send(plain, "SUB a 1\r\n");
        s.test_shard(0)
            .add_input(publisher.1, "PUB a 1\r\nx\r\nPING\r\n");
        s.run_until_idle();
        assert_eq!(s.received(publisher), "PONG\r\n");
        assert_eq!(s.received(plain), "MSG a 1 1\r\nx\r\n");
        assert!(payloads(&mut s, &members).iter().all(|got| got == "x"));
    }
}

#[test]
fn groups_of_an_ended_member_are_forwarded() {
    for ended_shard in [0, 1] {
        let mut s = shards(3);
        let (ended, other) = (member(&mut s, ended_shard), member(&mut s, 2));
        let publisher = s.connect(0, "");
        s.send(publisher, "PUB a 1\r\nx\r\n");
        payloads(&mut s, &[ended, other]);
        s.test_shard(ended_shard).socket(ended.1).is_broken = true;
        s.test_shard(ended_shard).turn();
        s.test_shard(0).add_input(publisher.1, "PUB a 1\r\ny\r\n");
        s.run_until_idle();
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
