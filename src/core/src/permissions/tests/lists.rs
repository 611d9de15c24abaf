//! Tests of the permission lists for publishing, subscribing and delivery.

use std::sync::Arc;

use proptest::prelude::*;

use super::{pattern, side};
use crate::permissions::{Permissions, PublishChecker, Rules};
use crate::subject;
use crate::time::Time;

fn publisher(allow: Option<&[&str]>, deny: &[&str]) -> Permissions {
    Permissions::new(Rules {
        publish: side(allow, deny),
        ..Rules::default()
    })
}

fn subscriber(allow: Option<&[&str]>, deny: &[&str]) -> Permissions {
    Permissions::new(Rules {
        subscribe: side(allow, deny),
        ..Rules::default()
    })
}

fn may_subscribe(permissions: &Permissions, subject: &str, queue: &str) -> bool {
    let queue = Some(queue.as_bytes()).filter(|queue| !queue.is_empty());
    permissions.may_subscribe(subject.as_bytes(), queue)
}

#[test]
fn publish_lists_use_subject_matching() {
    for &(published, pattern, expected) in subject::tests::MATCHING {
        let permissions = publisher(Some(&[pattern]), &[]);
        assert_eq!(
            permissions.may_publish(published.as_bytes()),
            expected,
            "published {published:?}, allowed {pattern:?}"
        );
        let permissions = publisher(None, &[pattern]);
        assert_ne!(
            permissions.may_publish(published.as_bytes()),
            expected,
            "published {published:?}, denied {pattern:?}"
        );
    }
}

#[test]
fn search_visits_all_branches() {
    const MIXES: u32 = 1 << 9;
    // The entries contain every combination of `a` and `*`. Only one entry ends with the right
    // token.
    let may_publish = |right: u32| {
        let entry = |mix: u32| -> String {
            let token = |at| if (mix >> at) & 1 == 0 { "a." } else { "*." };
            let tokens: String = (0..MIXES.ilog2()).map(token).collect();
            tokens + if mix == right { "x" } else { "y" }
        };
        let entries: Vec<String> = (0..MIXES).map(entry).collect();
        let entries: Vec<&str> = entries.iter().map(String::as_str).collect();
        publisher(Some(&entries), &[]).may_publish(b"a.a.a.a.a.a.a.a.a.x")
    };
    assert!(!may_publish(MIXES), "none ends right");
    for at in 0..MIXES.ilog2() {
        assert!(may_publish(1 << at), "a `*` as token {at}");
    }
    assert!(may_publish(0) && may_publish(MIXES - 1));
}

#[test]
fn client_receives_what_any_of_its_subscriptions_may() {
    let permissions = subscriber(
        Some(&["a.*", "jobs.> workers"]),
        &["a.secret", "jobs.1 idle"],
    );
    for (subject, expected) in [
        ("a.b", true),
        ("a.secret", false),
        ("a", false),
        ("b", false),
        ("jobs.1", true),
        // Wildcards are ordinary text.
        ("a.*", true),
        (">", false),
        ("a.", true),
        ("", false),
    ] {
        assert_eq!(
            permissions.may_receive(subject.as_bytes()),
            expected,
            "{subject:?}"
        );
    }
    assert!(subscriber(None, &["a"]).may_receive(b"b"));
}

#[test]
fn missing_list_allows_all_and_empty_list_nothing() {
    assert!(publisher(None, &[]).may_publish(b"foo"));
    assert!(!publisher(Some(&[]), &[]).may_publish(b"foo"));
    assert!(may_subscribe(&subscriber(None, &[]), ">", ""));
    assert!(!may_subscribe(&subscriber(Some(&[]), &[]), "foo", ""));
    assert!(!may_subscribe(&subscriber(Some(&[]), &[]), "foo", "q"));
}

#[test]
fn allow_entry_must_cover_the_whole_subscription() {
    // Allowed subject, subscription, and whether it is accepted. This is the table of gnatsd 1.2.0,
    // in which two cases were too permissive.
    let table: &[(&str, &str, bool)] = &[
        ("foo.bar", "foo.bar", true),
        ("foo.bar", "foo.*", false),
        ("foo.bar", "foo.>", false),
        ("foo.*", "foo.*", true),
        ("foo.*", "foo.a", true),
        ("foo.*", "foo.>", false),
        ("*", ">", false),
        ("*", "*", true),
        ("*.*", "*.>", false),
        ("foo.*", "*.bar", false),
        ("foo.*", ">", false),
        ("foo.*", "foo", false),
        ("foo.*", "foo.a.b", false),
        ("x.>", "x.>", true),
        ("x.>", "x.*", true),
        ("x.>", "x.*.>", true),
        ("x.>", "x", false),
        ("x.>", ">", false),
        ("x.>", "*.>", false),
        (">", ">", true),
        (">", "a.*.>", true),
        ("*.>", ">", false),
        ("*.b", "a.b", true),
        ("*.b", "*.*", false),
        ("foo*", "foo*", true),
        ("foo*", "foobar", false),
    ];
    for &(allowed, subscribed, expected) in table {
        let permissions = subscriber(Some(&[allowed]), &[]);
        assert_eq!(
            may_subscribe(&permissions, subscribed, ""),
            expected,
            "allowed {allowed:?}, subscribed {subscribed:?}"
        );
    }
}

#[test]
fn denial_refuses_or_filters_a_subscription() {
    // Denied subject, subscription, whether it is accepted, published subject, and whether it is
    // delivered.
    let table: &[(&str, &str, bool, &str, bool)] = &[
        ("foo.bar", "foo.bar", false, "", false),
        ("foo.*", "foo.>", false, "", false),
        ("foo.>", "foo.*", false, "", false),
        (">", "foo", false, "", false),
        ("foo.bar", "foo.*", true, "foo.bar", false),
        ("foo.bar", "foo.*", true, "foo.baz", true),
        ("foo.bar", ">", true, "foo.bar", false),
        ("foo.bar", ">", true, "foo", true),
        ("*.bar", "foo.*", true, "foo.bar", false),
        ("foo.*", ">", true, "foo.a", false),
        ("foo.*", ">", true, "foo.a.b", true),
        ("foo.a.b", "foo.>", true, "foo.a.b", false),
        ("foo.*.b", "foo.a.>", true, "foo.a.b", false),
    ];
    for &(denied, subscribed, is_let_in, published, is_delivered) in table {
        let permissions = subscriber(None, &[denied]);
        let about = format!("denied {denied:?}, subscribed {subscribed:?}");
        assert_eq!(
            may_subscribe(&permissions, subscribed, ""),
            is_let_in,
            "{about}"
        );
        if is_let_in {
            let filter = permissions.filter_for(subscribed.as_bytes(), None);
            let filter = filter.expect(&about);
            assert_ne!(filter.denies(published.as_bytes()), is_delivered, "{about}");
        }
    }
    let permissions = subscriber(None, &["foo.bar", "a.*.c"]);
    for subscribed in ["foo", "foo.b*", "a.b", "a.*.*.>", "*", "a.*.d"] {
        assert!(may_subscribe(&permissions, subscribed, ""));
        let filter = permissions.filter_for(subscribed.as_bytes(), None);
        assert!(filter.is_none(), "{subscribed:?}");
    }
}

#[test]
fn queues_in_an_allow_list() {
    let permissions = subscriber(
        Some(&["q v1", "q v2.>", "plain", "both", "both w.*", "wide.> x"]),
        &[],
    );
    let table = [
        ("q", "v1", true),
        ("q", "v2.a", true),
        ("q", "v2", false),
        ("q", "v3", false),
        ("q", "", false),
        ("plain", "", true),
        ("plain", "any", true),
        ("both", "", true),
        ("both", "w.1", true),
        ("both", "w.>", false),
        ("both", "any", false),
        ("wide.*", "x", true),
        ("wide.>", "x", true),
        ("wide.>", "y", false),
        ("wide.>", "", false),
    ];
    for (subscribed, queue, expected) in table {
        assert_eq!(
            may_subscribe(&permissions, subscribed, queue),
            expected,
            "{subscribed:?} {queue:?}"
        );
    }
}

#[test]
fn queues_in_a_deny_list() {
    let permissions = subscriber(None, &["a v*", "b v.*", "c", "c none", "d.x dev"]);
    let table = [
        ("a", "", true),
        ("a", "v1", true),
        ("a", "v*", false),
        ("b", "v.1", false),
        ("b", "v.>", false),
        ("b", "v.1.2", true),
        ("c", "", false),
        ("c", "any", false),
        ("d.x", "dev", false),
        ("d.*", "dev", true),
    ];
    for (subscribed, queue, expected) in table {
        assert_eq!(
            may_subscribe(&permissions, subscribed, queue),
            expected,
            "{subscribed:?} {queue:?}"
        );
    }
    let filter = |queue| permissions.filter_for(b"d.*", queue);
    assert!(filter(None).is_none());
    assert!(filter(Some(&b"other"[..])).is_none());
    let filter = filter(Some(b"dev")).expect("d.x overlaps");
    assert!(filter.denies(b"d.x") && !filter.denies(b"d.y"));
}

#[test]
fn subscriptions_share_a_filter() {
    let permissions = subscriber(None, &["foo.bar"]);
    let one = permissions.filter_for(b"foo.*", None).expect("overlaps");
    let other = permissions.filter_for(b">", Some(b"q")).expect("overlaps");
    assert!(Arc::ptr_eq(&one, &other));
}

#[test]
fn overlap_search_is_bounded() {
    let names: Vec<String> = (0..5000).map(|n| format!("x{n}.y.z")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let permissions = subscriber(None, &names);
    // The search ends early and assumes an overlap. The unnecessary filter still gives correct
    // results.
    let filter = permissions.filter_for(b"*.*.a", None).expect("given up");
    assert!(!filter.denies(b"x1.y.a") && filter.denies(b"x4999.y.z"));
    assert!(permissions.filter_for(b"x1.*.a", None).is_none());
}

#[test]
fn equality_and_debug_output_use_only_the_rules() {
    let one = publisher(Some(&["foo"]), &[]);
    assert_eq!(one, Permissions::new(one.rules().clone()));
    assert_ne!(one, publisher(Some(&["bar"]), &[]));
    let shown = format!("{one:?}");
    assert!(
        shown.contains("\"foo\"") && !shown.contains("nodes"),
        "{shown}"
    );
}

proptest! {
    /// Checks that matching against a whole permission list agrees with matching each entry in
    /// turn.
    #[test]
    fn list_agrees_with_its_single_entries(
        entries in prop::collection::vec(pattern(), 0..200),
        published in prop::collection::vec((pattern(), any::<bool>()), 1..20),
    ) {
        let entries: Vec<&str> = entries.iter().map(String::as_str).collect();
        let permissions = publisher(Some(&entries), &[]);
        let mut checker = PublishChecker::new(Arc::new(publisher(Some(&entries), &[])), 1);
        for (subject, _) in published.iter().chain(&published) {
            let expected = entries.iter()
                .any(|entry| subject::matches(entry.as_bytes(), subject.as_bytes()));
            prop_assert_eq!(permissions.may_publish(subject.as_bytes()), expected);
            prop_assert_eq!(checker.allows(subject.as_bytes(), Time::ZERO), expected);
        }
        let permissions = subscriber(None, &entries);
        for (subscribed, _) in &published {
            if !may_subscribe(&permissions, subscribed, "") {
                continue;
            }
            let filter = permissions.filter_for(subscribed.as_bytes(), None);
            for (subject, _) in published.iter().filter(|(subject, _)| {
                subject::matches(subscribed.as_bytes(), subject.as_bytes())
            }) {
                let expected = entries.iter()
                    .any(|entry| subject::matches(entry.as_bytes(), subject.as_bytes()));
                let is_denied = filter.as_ref().is_some_and(|it| it.denies(subject.as_bytes()));
                prop_assert_eq!(is_denied, expected);
            }
        }
    }
}
