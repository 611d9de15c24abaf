//! Tests of the state of a publish checker: the last subject, cached decisions and permitted
//! replies.

use std::sync::Arc;
use std::time::Duration;

use proptest::prelude::*;

use super::{pattern, side};
use crate::permissions::permits::PERMITS_MAX;
use crate::permissions::{Permissions, PublishChecker, ReplyCopy, ReplySubject, Responses, Rules};
use crate::time::Time;

fn checker(allow: Option<&[&str]>, deny: &[&str], responses: Option<Responses>) -> PublishChecker {
    let rules = Rules {
        publish: side(allow, deny),
        responses,
        ..Rules::default()
    };
    PublishChecker::new(Arc::new(Permissions::new(rules)), 1)
}

fn allow_reply(checker: &mut PublishChecker, reply: &[u8], now: Time) {
    let mut copy = ReplyCopy::default();
    checker.allow_reply(&mut ReplySubject::new(reply, &mut copy), now);
}

fn at(seconds: u64) -> Time {
    Time::ZERO + Duration::from_secs(seconds)
}

#[test]
fn last_subject_is_compared_in_full() {
    let mut checker = checker(Some(&["foo.>"]), &["foo.no"], None);
    assert!(!checker.allows(b"", Time::ZERO));
    for _ in 0..3 {
        assert!(checker.allows(b"foo.bar", Time::ZERO));
        for refused in ["foo.no", "foo", "", "foo.", "bar.bar"] {
            let is_allowed = refused == "foo.";
            assert_eq!(
                checker.allows(refused.as_bytes(), Time::ZERO),
                is_allowed,
                "{refused:?}"
            );
        }
    }
    let long = |byte| [b"foo.".to_vec(), vec![byte; 4000]].concat();
    assert!(checker.allows(&long(b'x'), Time::ZERO));
    assert!(checker.allows(b"foo.bar", Time::ZERO));
    assert!(checker.allows(&long(b'y'), Time::ZERO));
    assert!(!checker.allows(&long(b'y')[1..], Time::ZERO));
}

#[test]
fn reply_is_allowed_once() {
    let mut checker = checker(Some(&["foo"]), &["no"], Some(Responses::default()));
    assert!(!checker.allows(b"_INBOX.1", at(0)));
    allow_reply(&mut checker, b"_INBOX.1", at(0));
    allow_reply(&mut checker, b"no", at(0));
    allow_reply(&mut checker, b"", at(0));
    assert!(checker.allows(b"foo", at(1)));
    assert!(checker.allows(b"_INBOX.1", at(1)));
    assert!(!checker.allows(b"_INBOX.1", at(1)));
    assert!(!checker.allows(b"_INBOX.2", at(1)));
    assert!(
        checker.allows(b"no", at(1)),
        "nats-server 2.x lets it be answered"
    );
    assert!(!checker.allows(b"no", at(1)));
    assert!(!checker.allows(b"", at(1)));
    allow_reply(&mut checker, b"_INBOX.3", at(1));
    assert!(!checker.allows(b"_INBOX.3", at(122)), "expired");
}

#[test]
fn allowed_subjects_use_up_no_reply_permit() {
    let responses = Responses {
        max: Some(0),
        expires: None,
    };
    let mut checker = checker(Some(&["_INBOX.>"]), &[], Some(responses));
    allow_reply(&mut checker, b"_INBOX.1", at(0));
    for _ in 0..3 {
        assert!(checker.allows(b"_INBOX.1", at(0)));
    }
}

#[test]
fn allowed_subjects_evict_no_reply_permit() {
    let mut checker = checker(Some(&["_INBOX.>"]), &[], Some(Responses::default()));
    allow_reply(&mut checker, b"due", at(0));
    for n in 0..2 * PERMITS_MAX {
        allow_reply(&mut checker, format!("_INBOX.{n}").as_bytes(), at(0));
    }
    assert!(checker.allows(b"due", at(0)));
}

#[test]
fn replies_are_refused_without_allow_responses() {
    let mut checker = checker(Some(&[]), &[], None);
    allow_reply(&mut checker, b"_INBOX.1", at(0));
    assert!(!checker.allows(b"_INBOX.1", at(0)));
}

proptest! {
    /// Compares the publish checker against a naive model of permission lists and reply permits.
    #[test]
    fn agrees_with_a_list_of_reply_permits(
        allow in prop::collection::vec(pattern(), 0..4),
        max in 1_u64..4,
        steps in prop::collection::vec((0_usize..300, any::<bool>(), 0_u64..3), 1..600),
    ) {
        let responses = Responses { max: Some(max), expires: Some(Duration::from_secs(5)) };
        let allow: Vec<&str> = allow.iter().map(String::as_str).collect();
        let mut checker = checker(Some(&allow), &[], Some(responses));
        let mut due: Vec<(String, u64, u64)> = Vec::new();
        let mut now = 0;
        for (number, is_note, pause) in steps {
            now += pause;
            let subject = format!("orders.{}.{}", ["a", "b", "orders-of-today"][number % 3], number % 7);
            let may_anyway = checker.permissions().may_publish(subject.as_bytes());
            due.retain(|&(_, left, since)| left > 0 && now - since <= 5);
            let place = due.iter().position(|(name, ..)| *name == subject);
            if is_note {
                allow_reply(&mut checker, subject.as_bytes(), at(now));
                match place {
                    _ if may_anyway => {}
                    Some(place) => due[place] = (subject, due[place].1 + max, now),
                    None => due.push((subject, max, now)),
                }
            } else {
                let expected = may_anyway || place.is_some();
                if let (false, Some(place)) = (may_anyway, place) {
                    due[place].1 -= 1;
                }
                prop_assert_eq!(checker.allows(subject.as_bytes(), at(now)), expected);
            }
        }
    }

    /// Tests a publish checker with more subjects than its cache can hold.
    #[test]
    fn evicted_decisions_are_made_again(numbers in prop::collection::vec(0_u32..400, 1..2000)) {
        let mut checker = checker(Some(&["a.*"]), &["a.7", "a.77"], None);
        for number in numbers {
            for (subject, expected) in [
                (format!("a.{number}"), number != 7 && number != 77),
                (format!("b.{number}"), false),
            ] {
                prop_assert_eq!(checker.allows(subject.as_bytes(), Time::ZERO), expected);
            }
        }
    }
}
