//! Tests of the choice of another queue group member after the chosen one has gone.

use super::lanes::Shards;
use super::tickets::{publish, send_alone, subscriber};
use crate::engine::{Batch, Lane, Lanes};

const MESSAGE: &str = "MSG foo 1 0\r\n\r\n";

#[test]
fn interest_is_applied_before_another_member_is_chosen() {
    let mut s = Shards::new(3, 4);
    let gone = subscriber(&mut s, 1, "foo q");
    let (publisher, joined) = (s.connect(0, ""), s.connect(2, ""));
    send_alone(&mut s, publisher, publish("foo", 0));
    // Hold the message back. It becomes visible together with the new member, just after shard 1
    // has checked for interest changes.
    let mut batch = Batch::default();
    assert!(s.test_shard(1).sockets.take(0, Lane::Data, &mut batch));
    s.break_connection(gone);
    send_alone(&mut s, joined, "SUB foo q 1\r\n");
    s.test_shard(0).sockets.push(1, Lane::Data, &mut batch);
    s.test_shard(0).sockets.publish();
    let shard = s.test_shard(1);
    assert!(shard.engine.receive_from(&mut shard.sockets, 0, 1));
    s.run_until_idle();
    assert_eq!(s.received(joined), MESSAGE);
}

#[test]
fn publisher_without_echo_is_not_chosen() {
    // On shard 2, the new member has the same connection key as the publisher.
    for shard in [0, 2] {
        let mut s = Shards::new(3, 4);
        let (publisher, joined) = (s.connect(0, "\"echo\":false"), s.connect(shard, ""));
        let gone = subscriber(&mut s, 1, "foo q");
        s.send(publisher, "SUB foo q 1\r\n");
        send_alone(&mut s, publisher, publish("foo", 0).repeat(50));
        send_alone(&mut s, joined, "SUB foo q 1\r\n");
        s.break_connection(gone);
        s.run_until_idle();
        assert_eq!(s.received(publisher), "");
        assert_eq!(s.received(joined), MESSAGE.repeat(50));
    }
}

#[test]
fn member_without_echo_is_visited_once_and_stays_subscribed() {
    let mut s = Shards::new(3, 4);
    let publisher = s.connect(0, "\"echo\":false");
    let (first, second) = (subscriber(&mut s, 1, "foo q"), s.connect(2, ""));
    s.send(publisher, "SUB foo q 1\r\n");
    send_alone(&mut s, publisher, publish("foo", 0));
    s.break_connection(first);
    send_alone(&mut s, second, "SUB foo q 1\r\n");
    s.test_shard(0).run_until_idle();
    s.break_connection(second);
    s.run_until_idle();
    let forwards = [0, 1, 2].map(|shard| s.test_shard(shard).engine.stats().rechosen);
    assert_eq!(forwards, [1, 1, 0]);
    let other = s.connect(1, "");
    s.send(other, publish("foo", 0));
    assert_eq!(s.received(publisher), MESSAGE);
}

#[test]
fn message_returns_for_new_members_of_several_groups() {
    const SUBS: &str = "SUB foo a 1\r\nSUB foo b 2\r\n";
    let mut s = Shards::new(3, 4);
    let [publisher, first, second, third] = [0, 1, 2, 1].map(|shard| s.connect(shard, ""));
    s.send(first, SUBS);
    send_alone(&mut s, publisher, publish("foo", 0));
    for (gone, joined) in [(first, second), (second, third)] {
        send_alone(&mut s, joined, SUBS);
        s.break_connection(gone);
    }
    s.run_until_idle();
    assert_eq!(s.received(third).matches("MSG").count(), 2);
}

#[test]
fn message_behind_a_forwarded_one_keeps_its_subject() {
    let mut s = Shards::new(3, 4);
    let (gone, reader) = (subscriber(&mut s, 1, "foo q"), subscriber(&mut s, 2, "bar"));
    let (remote, local) = (s.connect(0, ""), s.connect(1, ""));
    // Hold the message back until all shards know that the group has moved.
    send_alone(&mut s, remote, publish("foo", 0));
    let mut batch = Batch::default();
    assert!(s.test_shard(1).sockets.take(0, Lane::Data, &mut batch));
    s.break_connection(gone);
    s.send(reader, "SUB foo q 2\r\n");
    s.test_shard(0).sockets.push(1, Lane::Data, &mut batch);
    s.test_shard(0).sockets.publish();
    // The UNSUB makes shard 1 forward the message between the two others (rule K3).
    s.send(local, "PUB bar 0\r\n\r\nUNSUB 9\r\nPUB bar 0\r\n\r\n");
    assert_eq!(
        s.received(reader),
        "MSG bar 1 0\r\n\r\nMSG foo 2 0\r\n\r\nMSG bar 1 0\r\n\r\n"
    );
}
