//! Tests of the oracle with short histories.

use super::judge;
use crate::history::{ConnId, ConnKind, Fault, History, MsgId, SubId};

/// Test history with a publisher and two subscribers to `foo`.
struct Scene {
    h: History,
    publisher: ConnId,
    readers: [ConnId; 2],
    subs: [SubId; 2],
}

impl Scene {
    fn new(queue: Option<&str>) -> Self {
        let mut h = History::default();
        let kind = ConnKind {
            headers: true,
            ..ConnKind::default()
        };
        let publisher = h.connect(kind);
        let readers = [0, 1].map(|_| h.connect(ConnKind::default()));
        let subs = readers.map(|conn| h.subscribe(conn, "foo", queue));
        let mut scene = Scene {
            h,
            publisher,
            readers,
            subs,
        };
        scene.round_trip(readers[0]);
        scene.round_trip(readers[1]);
        scene
    }

    fn round_trip(&mut self, conn: ConnId) {
        self.h.ping(conn);
        self.h.pong(conn);
    }

    /// Publishes a message without waiting for the server.
    fn publish_unconfirmed(&mut self) -> MsgId {
        self.h.publish(self.publisher, "foo", None)
    }

    /// Publishes a message and waits until the server has processed it.
    fn publish(&mut self) -> MsgId {
        let msg = self.publish_unconfirmed();
        self.round_trip(self.publisher);
        msg
    }

    fn both_get(&mut self, msg: MsgId) {
        self.h.got(self.subs[0], msg);
        self.h.got(self.subs[1], msg);
    }

    #[track_caller]
    fn assert_no_fault(&self) {
        assert_eq!(judge(&self.h), []);
    }

    #[track_caller]
    fn assert_fault(&self, fault: Fault) {
        let faults: Vec<Fault> = judge(&self.h).iter().map(|f| f.fault).collect();
        assert!(!faults.is_empty(), "{fault:?} was not found");
        assert!(faults.iter().all(|f| *f == fault), "{faults:?}");
    }
}

#[test]
fn complete_history_has_no_faults() {
    let mut s = Scene::new(None);
    for _ in 0..3 {
        let msg = s.publish();
        s.both_get(msg);
    }
    let late = s.publish_unconfirmed();
    s.h.got(s.subs[0], late);
    s.h.got(s.subs[1], late);
    s.round_trip(s.readers[0]);
    s.assert_no_fault();
}

#[test]
fn missing_confirmed_message_is_a_gap() {
    let mut s = Scene::new(None);
    let msg = s.publish();
    s.h.got(s.subs[0], msg);
    s.assert_fault(Fault::Gap);
    // A client that has disconnected may miss messages.
    s.h.leave(s.readers[1]);
    s.assert_no_fault();
}

#[test]
fn unconfirmed_messages_may_be_lost_only_at_the_end() {
    let mut s = Scene::new(None);
    let [_, second] = [0; 2].map(|_| s.publish_unconfirmed());
    s.h.leave(s.publisher);
    s.assert_no_fault();
    s.both_get(second);
    s.assert_fault(Fault::Gap);
    let mut s = Scene::new(None);
    let [first, second, third] = [0; 3].map(|_| s.publish_unconfirmed());
    s.both_get(first);
    s.h.got(s.subs[0], third);
    s.h.got(s.subs[1], second);
    s.h.got(s.subs[1], third);
    s.assert_fault(Fault::Gap);
    // A subscription may miss single messages before it is in effect.
    let mut s = Scene::new(None);
    let early = s.h.subscribe(s.readers[0], "foo", None);
    let msgs = [0; 3].map(|_| s.publish());
    for msg in msgs {
        s.both_get(msg);
        if msg != msgs[1] {
            s.h.got(early, msg);
        }
    }
    s.assert_no_fault();
}

#[test]
fn reading_a_message_confirms_it_and_earlier_ones() {
    let mut s = Scene::new(None);
    let (first, second) = (s.publish_unconfirmed(), s.publish_unconfirmed());
    s.h.got(s.subs[0], first);
    s.h.got(s.subs[0], second);
    // The second client unsubscribes after both messages were confirmed, so it must receive both.
    s.h.unsubscribe(s.subs[1], 0);
    s.assert_fault(Fault::Gap);
    s.h.got(s.subs[1], first);
    s.h.got(s.subs[1], second);
    s.assert_no_fault();
}

#[test]
fn pong_does_not_overtake_confirmed_messages() {
    let mut s = Scene::new(None);
    let msg = s.publish();
    s.h.got(s.subs[0], msg);
    s.h.ping(s.readers[1]);
    s.h.pong(s.readers[1]);
    s.h.got(s.subs[1], msg);
    s.assert_fault(Fault::Gap);
}

#[test]
fn second_delivery_is_a_duplicate() {
    let mut s = Scene::new(None);
    let msg = s.publish();
    s.both_get(msg);
    s.h.got(s.subs[0], msg);
    s.assert_fault(Fault::Duplicate);
}

#[test]
fn order_is_checked_per_publisher() {
    let mut s = Scene::new(None);
    let other = s.h.connect(ConnKind::default());
    let (first, second) = (s.publish(), s.publish());
    let third = s.h.publish(other, "foo", None);
    s.h.got(s.subs[0], third);
    s.both_get(first);
    s.both_get(second);
    s.h.got(s.subs[1], third);
    s.assert_no_fault();
    let mut s = Scene::new(None);
    let (first, second) = (s.publish(), s.publish());
    s.both_get(second);
    s.both_get(first);
    s.assert_fault(Fault::Reorder);
}

#[test]
fn unmatched_and_own_messages_are_unexpected() {
    let mut s = Scene::new(None);
    let msg = s.h.publish(s.publisher, "bar", None);
    s.h.got(s.subs[0], msg);
    s.assert_fault(Fault::Unexpected);
    let mut h = History::default();
    let conn = h.connect(ConnKind {
        no_echo: true,
        ..ConnKind::default()
    });
    let sub = h.subscribe(conn, "foo", None);
    let msg = h.publish(conn, "foo", None);
    assert_eq!(judge(&h), []);
    h.got(sub, msg);
    assert_eq!(judge(&h)[0].fault, Fault::Unexpected);
}

#[test]
fn messages_confirmed_before_a_sub_are_unexpected() {
    let mut s = Scene::new(None);
    let msg = s.publish();
    s.both_get(msg);
    let late = s.h.subscribe(s.readers[0], "foo", None);
    s.assert_no_fault();
    s.h.got(late, msg);
    s.assert_fault(Fault::Unexpected);
}

#[test]
fn messages_after_the_pong_of_an_unsub_are_faults() {
    let mut s = Scene::new(None);
    s.h.unsubscribe(s.subs[0], 0);
    s.h.ping(s.readers[0]);
    let msg = s.publish();
    s.h.got(s.subs[1], msg);
    s.h.got(s.subs[0], msg);
    s.h.pong(s.readers[0]);
    s.assert_no_fault();
    let msg = s.publish();
    s.h.got(s.subs[1], msg);
    s.assert_no_fault();
    s.h.got(s.subs[0], msg);
    s.assert_fault(Fault::AfterUnsub);
}

#[test]
fn later_message_confirms_an_unsub() {
    let mut s = Scene::new(None);
    s.h.unsubscribe(s.subs[0], 0);
    let go = s.h.publish(s.readers[0], "go", None);
    let ear = s.h.subscribe(s.publisher, "go", None);
    s.h.got(ear, go);
    let msg = s.publish();
    s.h.got(s.subs[1], msg);
    s.assert_no_fault();
    s.h.got(s.subs[0], msg);
    s.assert_fault(Fault::AfterUnsub);
}

#[test]
fn subscription_ends_exactly_at_its_maximum() {
    let mut s = Scene::new(None);
    s.h.unsubscribe(s.subs[0], 2);
    s.round_trip(s.readers[0]);
    let msgs = [0; 3].map(|_| s.publish());
    for msg in msgs {
        s.h.got(s.subs[1], msg);
    }
    s.h.got(s.subs[0], msgs[0]);
    s.assert_fault(Fault::Gap);
    s.h.got(s.subs[0], msgs[1]);
    s.assert_no_fault();
    s.h.got(s.subs[0], msgs[2]);
    s.assert_fault(Fault::AfterUnsub);
}

#[test]
fn one_group_member_receives_each_message() {
    let mut s = Scene::new(Some("q"));
    let msg = s.publish();
    s.assert_fault(Fault::Gap);
    s.h.got(s.subs[0], msg);
    s.assert_no_fault();
    s.h.got(s.subs[1], msg);
    s.assert_fault(Fault::Duplicate);
}

#[test]
fn single_group_member_receives_messages_before_its_pong() {
    let mut h = History::default();
    let [publisher, reader] = [0; 2].map(|_| h.connect(ConnKind::default()));
    let sub = h.subscribe(reader, "foo", Some("q"));
    h.ping(reader);
    h.pong(reader);
    let msg = h.publish(publisher, "foo", None);
    h.ping(publisher);
    h.pong(publisher);
    h.ping(reader);
    h.pong(reader);
    h.got(sub, msg);
    assert_eq!(judge(&h)[0].fault, Fault::Gap);
}

#[test]
fn group_loses_messages_only_when_a_client_leaves() {
    let mut s = Scene::new(Some("q"));
    s.h.unsubscribe(s.subs[0], 0);
    s.publish();
    s.assert_fault(Fault::Gap);
    let mut s = Scene::new(Some("q"));
    s.publish();
    s.h.leave(s.readers[0]);
    s.assert_no_fault();
    // Later messages must go to the other member, because the server knows of the disconnection.
    s.h.end(s.readers[0]);
    s.publish();
    s.assert_fault(Fault::Gap);
}

#[test]
fn reassigned_group_messages_may_be_late() {
    let mut s = Scene::new(Some("q"));
    let (first, second) = (s.publish(), s.publish());
    s.h.got(s.subs[0], second);
    s.h.got(s.subs[0], first);
    s.assert_fault(Fault::Reorder);
    let mut s = Scene::new(Some("q"));
    s.h.unsubscribe(s.subs[1], 0);
    let (first, second) = (s.publish(), s.publish());
    s.h.got(s.subs[0], second);
    s.h.got(s.subs[0], first);
    s.assert_no_fault();
}

#[test]
fn false_no_responders_status_is_a_fault() {
    let mut s = Scene::new(None);
    let conn = s.publisher;
    s.h.subscribe(conn, "_INBOX.*", None);
    let asked = s.h.publish(conn, "foo", Some("_INBOX.1"));
    s.round_trip(conn);
    s.both_get(asked);
    s.assert_no_fault();
    s.h.status(asked);
    s.assert_fault(Fault::FalseNoResponders);
    // The status can be correct if all subscribers may have unsubscribed.
    let mut s = Scene::new(None);
    s.h.subscribe(conn, "_INBOX.*", None);
    s.h.unsubscribe(s.subs[0], 0);
    s.h.unsubscribe(s.subs[1], 0);
    let asked = s.h.publish(conn, "foo", Some("_INBOX.1"));
    s.h.status(asked);
    s.assert_no_fault();
    s.h.status(asked);
    s.assert_fault(Fault::FalseNoResponders);
}

#[test]
fn missing_no_responders_status_is_a_fault() {
    let mut s = Scene::new(None);
    let conn = s.publisher;
    s.h.subscribe(conn, "_INBOX.*", None);
    let asked = s.h.publish(conn, "bar", Some("_INBOX.1"));
    s.round_trip(conn);
    s.assert_fault(Fault::MissingNoResponders);
    s.h.status(asked);
    s.assert_fault(Fault::LateNoResponders);
}

#[test]
fn status_may_follow_the_pong_only_if_an_unsub_was_unconfirmed() {
    for is_confirmed in [false, true] {
        let mut s = Scene::new(None);
        s.h.subscribe(s.publisher, "_INBOX.*", None);
        s.h.unsubscribe(s.subs[0], 0);
        s.h.unsubscribe(s.subs[1], 0);
        s.round_trip(s.readers[0]);
        if is_confirmed {
            s.round_trip(s.readers[1]);
        }
        let asked = s.h.publish(s.publisher, "foo", Some("_INBOX.1"));
        s.round_trip(s.publisher);
        s.assert_fault(Fault::MissingNoResponders);
        s.h.status(asked);
        if is_confirmed {
            s.assert_fault(Fault::LateNoResponders);
        } else {
            s.assert_no_fault();
        }
    }
}

#[test]
fn missing_pongs_and_oks_are_faults() {
    let mut s = Scene::new(None);
    s.h.ping(s.publisher);
    s.assert_fault(Fault::Unanswered);
    s.h.pong(s.publisher);
    s.assert_no_fault();
    let mut h = History::default();
    let conn = h.connect(ConnKind {
        verbose: true,
        ..ConnKind::default()
    });
    h.subscribe(conn, "foo", None);
    h.record_ok(conn);
    assert_eq!(judge(&h)[0].fault, Fault::Unanswered);
    h.record_ok(conn);
    assert_eq!(judge(&h), []);
    h.pong(conn);
    assert_eq!(judge(&h)[0].fault, Fault::Unexpected);
}

#[test]
fn refused_messages_need_not_arrive() {
    let mut s = Scene::new(None);
    let before = s.publish();
    s.h.revoke("foo", true);
    s.publish();
    // The first message was confirmed before the change.
    s.assert_fault(Fault::Gap);
    s.both_get(before);
    s.assert_no_fault();

    let mut s = Scene::new(None);
    assert!(!s.h.refuse(0, "foo"));
    s.h.revoke("foo", true);
    assert!(s.h.refuse(0, "foo"));
    let late = s.publish();
    s.both_get(late);
    s.assert_fault(Fault::OldOptions);
}
