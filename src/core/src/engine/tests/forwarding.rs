//! Tests of queue group messages and requests whose receivers have just gone, with several shards.
//!
//! The tests run single shards to choose what is on its way between them at a given moment.

use super::lanes::{Conn, Shards};
use super::rights::{all_but, config_with_users, log_in};

const REQUESTER: &str = "\"headers\":true,\"no_responders\":true";
const STATUS: &str = "HMSG inbox 1 35 35\r\nNATS/1.0 503\r\nNats-Subject: svc\r\n\r\n\r\n";

impl Shards {
    /// Handles the input of a client without running the other shards.
    fn send_alone(&mut self, to: Conn, text: impl AsRef<[u8]>) {
        self.test_shard(to.0).send(to.1, text);
    }
}

fn count(text: &str, part: &str) -> usize {
    text.matches(part).count()
}

#[test]
fn every_queue_group_on_another_shard_is_served() {
    // The second tier has more groups than 16 bits can count, as test case L9 has in both tiers.
    let groups: usize = gnatsd_tiers::by_tier(6_600, 66_000);
    let mut s = Shards::new(2, 4);
    let (publisher, reader) = (s.connect(0, ""), s.connect(1, ""));
    let subs: String = (0..groups)
        .map(|n| format!("SUB foo q{n} {n}\r\n"))
        .collect();
    s.send(reader, subs);
    s.send(publisher, "PUB foo 2\r\nhi\r\n");
    let got = s.received(reader);
    let mut sids: Vec<usize> = got
        .split("MSG foo ")
        .skip(1)
        .map(|message| message.split(' ').next().unwrap().parse().unwrap())
        .collect();
    sids.sort_unstable();
    assert!(sids.into_iter().eq(0..groups), "each group once");
}

#[test]
fn message_is_forwarded_once_for_all_groups() {
    let mut s = Shards::new(3, 8);
    let publisher = s.connect(0, "");
    let (gone, left) = (s.connect(1, ""), s.connect(2, ""));
    let subs: String = (0..100).map(|n| format!("SUB foo q{n} {n}\r\n")).collect();
    s.send(gone, &subs);
    s.send_alone(publisher, "PUB foo 2\r\nhi\r\n");
    s.send_alone(left, &subs);
    s.break_connection(gone);
    s.run_until_idle();
    assert_eq!(count(&s.received(left), "MSG foo "), 100);
    assert_eq!(s.test_shard(1).engine.stats().rechosen, 1);
}

#[test]
fn forwarded_messages_wait_for_room_and_slow_publishers_down() {
    const LANE: usize = 8;
    let mut s = Shards::new(4, LANE);
    let publishers = [s.connect(0, ""), s.connect(3, "")];
    let (gone, left) = (s.connect(1, ""), s.connect(2, ""));
    let other = s.connect(1, "");
    s.send(gone, "SUB foo q 1\r\n");
    s.send(other, "SUB bar 1\r\n");
    let payload = "x".repeat(200 * 1024);
    let publish = format!("PUB foo {}\r\n{payload}\r\n", payload.len());
    for publisher in publishers {
        s.send_alone(publisher, publish.repeat(LANE));
    }
    // All messages are on their way to shard 1 when the group moves to shard 2. The lane from shard
    // 1 to shard 2 has room for half of them.
    s.send_alone(left, "SUB foo q 1\r\n");
    s.break_connection(gone);
    assert_eq!(s.test_shard(1).engine.stats().rechosen, LANE as u64);
    // Clients of the other shards must not send more to shard 1, but other clients are served.
    s.send_alone(publishers[0], "PING\r\n");
    assert_eq!(s.received(publishers[0]), "PONG\r\n");
    s.send_alone(publishers[0], "PUB bar 2\r\nhi\r\nPING\r\n");
    assert_eq!(s.received(publishers[0]), "", "it waits");
    s.run_until_idle();
    assert_eq!(s.received(publishers[0]), "PONG\r\n", "it continues");
    assert_eq!(s.received(other), "MSG bar 1 2\r\nhi\r\n");
    assert_eq!(count(&s.received(left), "MSG foo 1 "), 2 * LANE);
    assert_eq!(s.test_shard(1).engine.parts.peers.delayed_bytes(), 0);
    assert_eq!(s.test_shard(1).engine.stats().congestions, 1);
}

#[test]
fn unsubscribe_is_confirmed_when_all_shards_know_it() {
    for sub in ["svc", "svc q", "*", "* q"] {
        let mut s = Shards::new(3, 1);
        let requester = s.connect(0, REQUESTER);
        let responder = s.connect(1, "");
        s.send(requester, "SUB inbox 1\r\n");
        s.send(responder, format!("SUB {sub} 1\r\n"));
        // Shard 2 does not run, so its interest lane is full after one change.
        s.send_alone(responder, "SUB other 2\r\nPING\r\n");
        assert_eq!(s.received(responder), "PONG\r\n");
        s.send_alone(responder, "UNSUB 1\r\nPING\r\n");
        assert_eq!(s.received(responder), "", "shard 2 cannot be told yet");
        s.test_shard(2).run_until_idle();
        s.test_shard(0).run_until_idle();
        s.test_shard(1).run_until_idle();
        assert_eq!(s.received(responder), "PONG\r\n");
        s.send_alone(requester, "PUB svc inbox 0\r\n\r\n");
        assert_eq!(s.received(requester), STATUS, "{sub}");
    }
}

#[test]
fn no_responders_is_sent_if_nobody_is_left_after_waiting() {
    let mut s = Shards::new(3, 1);
    let requester = s.connect(0, REQUESTER);
    let (first, second) = (s.connect(1, ""), s.connect(2, ""));
    let filler = s.connect(1, "");
    s.send(requester, "SUB inbox 1\r\n");
    // With 500 members on shard 1, the request goes there.
    let subs: String = (0..500).map(|n| format!("SUB svc q {n}\r\n")).collect();
    s.send(first, subs);
    s.send(second, "SUB svc q 1\r\nSUB fill 2\r\n");
    s.send_alone(filler, "PUB fill 0\r\n\r\n");
    s.send_alone(requester, "PUB svc inbox 0\r\n\r\n");
    s.break_connection(first);
    assert!(s.test_shard(1).engine.parts.peers.delayed_bytes() > 0);
    s.break_connection(second);
    s.run_until_idle();
    assert_eq!(s.received(requester), STATUS);
}

#[test]
fn no_responders_is_sent_when_the_lane_has_room() {
    let mut s = Shards::new(2, 1);
    let requester = s.connect(0, REQUESTER);
    let (responder, publisher) = (s.connect(1, ""), s.connect(1, ""));
    s.send(requester, "SUB inbox 1\r\nSUB fill 2\r\n");
    s.send(responder, "SUB svc 1\r\n");
    s.send_alone(requester, "PUB svc inbox 0\r\n\r\n");
    // This message is sent at once and fills the lane to the requester.
    let payload = "x".repeat(40_000);
    s.test_shard(1)
        .add_input(publisher.1, format!("PUB fill 40000\r\n{payload}\r\n"));
    s.break_connection(responder);
    s.run_until_idle();
    let got = s.received(requester);
    assert_eq!(count(&got, "MSG fill 2 40000\r\n"), 1);
    assert_eq!(count(&got, STATUS), 1);
}

#[test]
fn own_subscription_without_echo_is_no_responder() {
    let mut s = Shards::new(2, 4);
    let requester = s.connect(0, &format!("{REQUESTER},\"echo\":false"));
    let responder = s.connect(1, "");
    s.send(requester, "SUB inbox 1\r\nSUB svc 2\r\n");
    s.send(responder, "SUB svc 1\r\n");
    s.send_alone(requester, "PUB svc inbox 0\r\n\r\n");
    s.break_connection(responder);
    s.run_until_idle();
    assert_eq!(s.received(requester), STATUS);
}

#[test]
fn request_follows_responders_that_change_hands() {
    for (shards, hand_overs) in [(3, 1), (3, 40), (2, 7), (4, 101)] {
        let mut s = Shards::new(shards, 4);
        let requester = s.connect(0, REQUESTER);
        s.send(requester, "SUB inbox 1\r\n");
        let mut responder = s.connect(1, "");
        s.send(responder, "SUB svc q 1\r\n");
        s.send_alone(requester, "PUB svc inbox 0\r\n\r\n");
        for _ in 0..hand_overs {
            // The next responder is there before the last one leaves, but the request is still on
            // its way to the old one.
            let next = (responder.0 + 1) % usize::from(shards);
            let next = s.connect(next, "");
            s.send_alone(next, "SUB svc q 1\r\n");
            s.break_connection(responder);
            responder = next;
        }
        s.run_until_idle();
        let got = (s.received(responder), s.received(requester));
        let delivered = ("MSG svc 1 inbox 0\r\n\r\n".to_owned(), String::new());
        let refused = (String::new(), STATUS.to_owned());
        // The search ends even if the responders never stop changing.
        let expected = if hand_overs > 100 { refused } else { delivered };
        assert_eq!(got, expected, "{shards} shards, {hand_overs} times");
    }
}

#[test]
fn waiting_message_goes_to_a_member_that_has_joined_here() {
    let mut s = Shards::new(3, 1);
    let requester = s.connect(0, REQUESTER);
    let (gone, second) = (s.connect(1, ""), s.connect(2, ""));
    let (filler, joined) = (s.connect(1, ""), s.connect(1, ""));
    s.send(requester, "SUB inbox 1\r\n");
    let subs: String = (0..500).map(|n| format!("SUB svc q {n}\r\n")).collect();
    s.send(gone, subs);
    s.send(second, "SUB svc q 1\r\nSUB fill 2\r\n");
    s.send_alone(filler, "PUB fill 0\r\n\r\n");
    s.send_alone(requester, "PUB svc inbox 0\r\n\r\n");
    s.break_connection(gone);
    assert!(s.test_shard(1).engine.parts.peers.delayed_bytes() > 0);
    s.test_shard(1).add_input(joined.1, "SUB svc q 1\r\n");
    s.test_shard(1).turn();
    s.break_connection(second);
    s.run_until_idle();
    assert_eq!(s.received(joined), "MSG svc 1 inbox 0\r\n\r\n");
    assert_eq!(s.received(requester), "");
}

#[test]
fn message_does_not_return_to_a_member_that_cannot_receive_it() {
    let mut s = Shards::new(3, 4);
    let requester = s.connect(0, &format!("{REQUESTER},\"echo\":false"));
    let gone = s.connect(1, "");
    // The only other member is the requester itself.
    s.send(requester, "SUB inbox 1\r\nSUB svc q 2\r\n");
    s.send(gone, "SUB svc q 1\r\n");
    s.send_alone(requester, "PUB svc inbox 0\r\n\r\n");
    s.break_connection(gone);
    s.run_until_idle();
    assert_eq!(s.received(requester), STATUS);
    assert_eq!(s.test_shard(1).engine.stats().rechosen, 1);
}

/// Sends a request to a queue group whose members, on three shards, all lack permission to receive
/// it. Returns how many times it is forwarded.
fn forwards_to_denied_members() -> u64 {
    let mut s = Shards::configured(4, 4, &config_with_users());
    let requester = (0, log_in(s.test_shard(0), None));
    s.send(requester, "SUB inbox 1\r\n");
    // The other shards do not know that these members do not receive the request.
    for shard in 1..4 {
        let rules = all_but(&[], &["svc"]);
        let denied = (shard, log_in(s.test_shard(shard), Some(rules)));
        s.send(denied, "SUB * q 1\r\n");
    }
    s.send(requester, "PUB svc inbox 0\r\n\r\n");
    assert_eq!(s.received(requester), STATUS);
    let shards = s.test_shards().iter();
    shards.map(|shard| shard.engine.stats().rechosen).sum()
}

#[test]
fn message_visits_denied_members_only_once() {
    assert_eq!(forwards_to_denied_members(), 2);
}
