//! Tests that limits, permissions and order also apply to messages from other shards.

use super::lanes::Shards;
use super::rights::{config_with_users, log_in, only};
use super::test_shard::millis;
use super::tickets::{publish, send_alone, subscriber};
use crate::engine::Limits;
use crate::engine::connections::Lag;
use crate::engine::refs::Origin;
use crate::permissions::{Responses, Rules};

#[test]
fn subscription_ends_at_its_maximum() {
    let equal = publish("foo", 1).repeat(20);
    let different: String = (0..20).map(|bytes| publish("foo", bytes)).collect();
    for messages in [equal, different] {
        for (subject, max) in [("foo", 1), ("foo", 7), ("*", 20), ("foo q", 7)] {
            let mut s = Shards::new(2, 4);
            let (reader, publisher) = (subscriber(&mut s, 1, subject), s.connect(0, ""));
            s.send(reader, format!("UNSUB 1 {max}\r\n"));
            s.send(publisher, &messages);
            assert_eq!(s.received(reader).matches("MSG").count(), max, "{subject}");
            s.send(publisher, &messages);
            assert_eq!(s.test_shard(0).engine.stats().crossed_out, 20);
            assert_eq!(s.test_shard(1).engine.stats().crossed_in, 20);
        }
    }
}

#[test]
fn parked_batch_continues_with_its_next_message() {
    // There are runs, messages that repeat only the subject, and changes of the subject.
    let kinds = [
        [("a", 2); 6],
        [("a", 3), ("a", 4), ("b", 2), ("a", 2), ("b", 3), ("b", 4)],
    ];
    let messages = |operation: &str, sid: &str| -> String {
        let numbered = kinds.as_flattened().iter().cycle().zip(0..24);
        numbered
            .map(|(&(subject, len), n)| {
                format!("{operation} {subject}{sid} {len}\r\n{n:0len$}\r\n")
            })
            .collect()
    };
    for (readers, turn_work) in [(1, 64), (3, 200), (40, 200), (40, 5000), (100, 20_000)] {
        let mut s = Shards::new(2, 4);
        let publisher = s.connect(0, "");
        let readers: Vec<_> = (0..readers).map(|_| subscriber(&mut s, 1, "*")).collect();
        s.test_shard(1)
            .reconfigure(|config| config.limits.turn_work = turn_work);
        send_alone(&mut s, publisher, messages("PUB", ""));
        s.test_shard(1).turn();
        assert!(s.test_shard(1).engine.parts.peers.is_parked(0));
        s.run_until_idle();
        for reader in readers {
            assert_eq!(s.received(reader), messages("MSG", " 1"), "{turn_work}");
        }
        assert_eq!(s.test_shard(1).engine.stats().crossed_in, 24);
    }
}

#[test]
fn ping_waits_for_a_parked_batch_and_the_full_lane_behind_it() {
    // The rest of the parked batch fits into the turn of the PING only with the larger budgets.
    let mut parked_cases = 0;
    for turn_work in (6..16).map(|bits| 1 << bits) {
        let mut s = Shards::new(2, 1);
        let (reader, publisher) = (subscriber(&mut s, 1, "*"), s.connect(0, ""));
        let subs: String = (2..=8).map(|sid| format!("SUB * {sid}\r\n")).collect();
        s.send(reader, subs);
        s.test_shard(1)
            .reconfigure(|config| config.limits.turn_work = turn_work);
        let batch = (publish("a", 100) + &publish("b", 100)).repeat(10);
        send_alone(&mut s, publisher, batch);
        s.test_shard(1).turn();
        parked_cases += usize::from(s.test_shard(1).engine.parts.peers.is_parked(0));
        send_alone(&mut s, publisher, publish("c", 0) + "PING\r\n");
        assert_eq!(s.received(publisher), "PONG\r\n");
        send_alone(&mut s, reader, "PING\r\n");
        let got = s.received(reader);
        assert_eq!(got.matches("MSG").count(), 8 * 21);
        assert!(got.ends_with("PONG\r\n"), "{turn_work}");
    }
    assert!(parked_cases > 0);
}

#[test]
fn slow_consumer_is_closed() {
    let limits = Limits {
        pending_bytes_max: 10_000,
        slow_fast_publishers: false,
        ..Limits::default()
    };
    let mut s = Shards::with(2, 4, limits);
    let (reader, publisher) = (subscriber(&mut s, 1, "foo"), s.connect(0, ""));
    s.set_room(reader, 0);
    s.send(publisher, publish("foo", 1000).repeat(20));
    assert!(s.test_shard(1).ended(reader.1).is_some());
    assert_eq!(s.test_shard(1).engine.stats().slow_consumers, 1);
}

#[test]
fn each_request_permits_a_response() {
    let mut s = Shards::configured(2, 4, &config_with_users());
    let rules = Rules {
        responses: Some(Responses::default()),
        ..only(&[], &["svc"])
    };
    let requester = (0, log_in(s.test_shard(0), None));
    let service = (1, log_in(s.test_shard(1), Some(rules)));
    s.send(service, "SUB svc 1\r\n");
    s.send(
        requester,
        "SUB r.* 1\r\nPUB svc r.1 0\r\n\r\nPUB svc r.2 0\r\n\r\n",
    );
    s.send(service, publish("r.1", 0) + &publish("r.2", 0));
    assert_eq!(
        s.received(requester),
        "MSG r.1 1 0\r\n\r\nMSG r.2 1 0\r\n\r\n"
    );
}

#[test]
fn plain_subscriber_does_not_hide_a_member_that_has_gone() {
    for has_other_member in [true, false] {
        let mut s = Shards::new(3, 4);
        let requester = s.connect(0, "\"headers\":true,\"no_responders\":true");
        let (plain, member) = (subscriber(&mut s, 1, "foo"), subscriber(&mut s, 1, "foo q"));
        let other = s.connect(2, "");
        s.send(member, "UNSUB 1 1\r\n");
        s.send(requester, "SUB inbox 1\r\n");
        send_alone(&mut s, requester, "PUB foo inbox 0\r\n\r\n".repeat(2));
        if has_other_member {
            send_alone(&mut s, other, "SUB foo q 1\r\n");
        }
        s.run_until_idle();
        let counts =
            [plain, member, other, requester].map(|c| s.received(c).matches("MSG").count());
        assert_eq!(counts, [2, 1, usize::from(has_other_member), 0]);
    }
}

#[test]
fn slow_down_notice_throttles_a_publisher_until_the_resume_notice() {
    let mut s = Shards::new(2, 4);
    let publisher = s.connect(0, "");
    let notify = |s: &mut Shards, lags| {
        let conn = s.test_shard(0).connection(publisher.1).id();
        s.test_shard(1)
            .engine
            .parts
            .peers
            .notify_publisher(Origin { shard: 0, conn }, lags);
        s.run_until_idle();
    };
    subscriber(&mut s, 1, "foo");
    notify(&mut s, Lag::Client);
    s.send(publisher, "PING\r\n");
    assert_eq!(s.received(publisher), "");
    // After the longest pause, the publisher may send only a little.
    s.test_shard(0).advance(millis(11));
    assert_eq!(s.received(publisher), "PONG\r\n");
    s.send(publisher, publish("foo", 1000).repeat(100) + "PING\r\n");
    assert_eq!(s.received(publisher), "");
    notify(&mut s, Lag::Ended);
    assert_eq!(s.received(publisher), "PONG\r\n");
}

#[test]
fn request_with_a_local_responder_gets_no_status_from_another_shard() {
    let mut s = Shards::new(2, 4);
    let requester = s.connect(0, "\"headers\":true,\"no_responders\":true");
    let [local, gone] = [0, 1].map(|shard| subscriber(&mut s, shard, "svc"));
    send_alone(&mut s, requester, "SUB inbox 1\r\nPUB svc inbox 0\r\n\r\n");
    s.break_connection(gone);
    s.run_until_idle();
    assert_eq!(s.received(local), "MSG svc 1 inbox 0\r\n\r\n");
    assert_eq!(s.received(requester), "");
}
