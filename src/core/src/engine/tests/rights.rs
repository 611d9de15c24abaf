//! Tests of permissions: refused operations, filtered wildcard subscriptions, permitted responses,
//! and changed permissions.

use std::sync::Arc;
use std::time::Duration;

use super::test_shard::{TestShard, config};
use crate::auth::{AuthRules, Login, User};
use crate::engine::EngineConfig;
use crate::interest::ConnKey;
use crate::permissions::tests::list;
use crate::permissions::{AccessLists, Permissions, Responses, Rules};

pub(super) fn user(rules: Rules) -> Login {
    Login::Granted(Arc::new(User {
        name: "u".into(),
        permissions: Some(Arc::new(Permissions::new(rules))),
        account: None,
        terms: None,
    }))
}

pub(super) fn test_shard() -> TestShard {
    TestShard::configured(config_with_users())
}

/// Returns options that require a login.
pub(super) fn config_with_users() -> EngineConfig {
    EngineConfig {
        auth: AuthRules {
            is_required: true,
            has_users: true,
            timeout: Duration::from_secs(1),
            anonymous: None,
        },
        ..config()
    }
}

/// Connects a client with the permissions in `rules`. `None` means that everything is allowed.
pub(super) fn log_in(w: &mut TestShard, rules: Option<Rules>) -> ConnKey {
    w.sockets.login = match rules {
        Some(rules) => user(rules),
        None => Login::Granted(Arc::new(User {
            name: "admin".into(),
            permissions: None,
            account: None,
            terms: None,
        })),
    };
    w.connect_with("\"headers\":true,\"no_responders\":true")
}

pub(super) fn only(publish: &[&str], subscribe: &[&str]) -> Rules {
    let side = |subjects: &[&str]| AccessLists {
        allow: Some(list(subjects)),
        deny: Vec::new(),
    };
    Rules {
        publish: side(publish),
        subscribe: side(subscribe),
        ..Rules::default()
    }
}

pub(super) fn all_but(publish: &[&str], subscribe: &[&str]) -> Rules {
    let side = |subjects: &[&str]| AccessLists {
        allow: None,
        deny: list(subjects),
    };
    Rules {
        publish: side(publish),
        subscribe: side(subscribe),
        ..Rules::default()
    }
}

pub(super) fn is_logged(w: &TestShard, text: &str) -> bool {
    w.log
        .iter()
        .chain(&w.sockets.log)
        .any(|line| line.text.ends_with(text))
}

#[test]
fn forbidden_publish_is_not_delivered() {
    let mut w = test_shard();
    let reader = log_in(&mut w, None);
    w.send(reader, "SUB > 1\r\n");
    let writer = log_in(&mut w, Some(only(&["a", "b.*"], &[])));
    w.send(
        writer,
        "PUB a 1\r\nx\r\nPUB c 1\r\ny\r\nPUB c 1\r\ny\r\nPUB b.x 1\r\nz\r\nPING\r\n",
    );
    let refused = "-ERR 'Permissions Violation for Publish to \"c\"'\r\n";
    assert_eq!(w.received(writer), format!("{refused}{refused}PONG\r\n"));
    assert_eq!(w.received(reader), "MSG a 1 1\r\nx\r\nMSG b.x 1 1\r\nz\r\n");
    assert!(is_logged(
        &w,
        "cid:2 - Publish Violation - User \"u\", Subject \"c\""
    ));
}

#[test]
fn forbidden_subscription_is_refused() {
    let mut w = test_shard();
    let reader = log_in(&mut w, Some(only(&[], &["a", "b.>", "q v.*"])));
    w.send(
        reader,
        "SUB a 1\r\nSUB > 2\r\nSUB b.> 3\r\nSUB q v.1 4\r\nSUB q w 5\r\nSUB q 6\r\nPING\r\n",
    );
    assert_eq!(
        w.received(reader),
        "-ERR 'Permissions Violation for Subscription to \">\"'\r\n\
         -ERR 'Permissions Violation for Subscription to \"q\" using queue \"w\"'\r\n\
         -ERR 'Permissions Violation for Subscription to \"q\"'\r\nPONG\r\n"
    );
    assert!(is_logged(
        &w,
        "Subscription Violation - User \"u\", Subject \">\", SID 2"
    ));
    assert_eq!(w.engine.stats().interest.subscriptions, 3);

    let denied = log_in(&mut w, Some(all_but(&[], &["q w"])));
    w.send(denied, "SUB q w 1\r\nSUB q 2\r\nPING\r\n");
    assert_eq!(
        w.received(denied),
        "-ERR 'Permissions Violation for Subscription to \"q\" using queue \"w\"'\r\nPONG\r\n"
    );
}

#[test]
fn denied_subject_is_filtered_from_wildcard_subscriptions() {
    let mut w = test_shard();
    let admin = log_in(&mut w, None);
    let early = log_in(&mut w, Some(all_but(&[], &["a.secret", "b.*.x"])));
    // Fill the cache of match results, which must be updated by the following subscriptions.
    for subject in ["a.open", "a.secret", "b.1.x", "b.1.y"] {
        w.send(admin, format!("PUB {subject} 0\r\n\r\n").repeat(3));
    }
    w.send(early, "SUB > 1\r\nSUB a.* 2\r\nSUB b.1.* q 3\r\n");
    let publish_all = |w: &mut TestShard| {
        for subject in ["a.open", "a.secret", "b.1.x", "b.1.y"] {
            w.send(admin, format!("PUB {subject} 1\r\n-\r\n"));
        }
    };
    let all_of = "MSG a.open 1 1\r\n-\r\nMSG a.open 2 1\r\n-\r\nMSG b.1.y 1 1\r\n-\r\nMSG b.1.y 3 1\r\n-\r\n";
    let sorted = |text: &str| {
        let mut lines: Vec<String> = text.split("-\r\n").map(str::to_owned).collect();
        lines.sort();
        lines
    };
    publish_all(&mut w);
    assert_eq!(sorted(&w.received(early)), sorted(all_of));
    w.engine.check_invariants();
    w.send(early, "UNSUB 1\r\nUNSUB 2\r\nUNSUB 3\r\n");
    publish_all(&mut w);
    assert_eq!(w.received(early), "");
    w.engine.check_invariants();
}

#[test]
fn queue_group_skips_denied_members() {
    let mut w = test_shard();
    let admin = log_in(&mut w, None);
    let denied = log_in(&mut w, Some(all_but(&[], &["a.secret"])));
    let open = log_in(&mut w, None);
    w.send(denied, "SUB a.* q 1\r\n");
    w.send(open, "SUB a.secret q 1\r\n");
    w.send(admin, "PUB a.secret 1\r\nx\r\n".repeat(50));
    assert_eq!(w.received(open).matches("MSG").count(), 50);
    assert_eq!(w.received(denied), "");
    w.send(open, "UNSUB 1\r\n");
    w.send(admin, "SUB r 9\r\nPUB a.secret r 1\r\nx\r\n");
    assert!(w.received(admin).starts_with("HMSG r 9 "), "nobody got it");
}

#[test]
fn response_is_allowed_once_per_request() {
    let mut w = test_shard();
    let admin = log_in(&mut w, None);
    w.send(admin, "SUB inbox.> 1\r\n");
    let rules = Rules {
        responses: Some(Responses::default()),
        ..only(&[], &["service"])
    };
    let service = log_in(&mut w, Some(rules));
    w.send(service, "SUB service 1\r\n");
    let answer = |w: &mut TestShard, n: u32| {
        w.send(service, format!("PUB inbox.{n} 1\r\n-\r\n").repeat(3));
        let got = w.received(service);
        let refused = "-ERR 'Permissions Violation for Publish to";
        (
            w.received(admin).matches("MSG inbox").count(),
            got.matches(refused).count(),
        )
    };
    assert_eq!(answer(&mut w, 1), (0, 3));
    w.send(admin, "PUB service inbox.2 1\r\n?\r\n");
    assert!(w.received(service).starts_with("MSG service 1 inbox.2 1"));
    assert_eq!(answer(&mut w, 2), (1, 2));
    w.send(admin, "PUB service inbox.3 1\r\n?\r\n");
    w.received(service);
    w.advance(Duration::from_secs(121));
    assert_eq!(answer(&mut w, 3), (0, 3), "too late");
    // Each request in a run permits its own response.
    let requests: String = (10..20)
        .map(|n| format!("PUB service inbox.{n} 1\r\n?\r\n"))
        .collect();
    w.send(admin, requests);
    w.received(service);
    for n in 10..20 {
        assert_eq!(answer(&mut w, n), (1, 2), "{n}");
    }
}

#[test]
fn own_messages_permit_no_response() {
    let mut w = test_shard();
    let admin = log_in(&mut w, None);
    w.send(admin, "SUB admin.> 1\r\n");
    let rules = || Rules {
        responses: Some(Responses::default()),
        ..only(&["service"], &["service"])
    };
    let service = log_in(&mut w, Some(rules()));
    let refused = "-ERR 'Permissions Violation for Publish to \"admin.stop\"'\r\n";
    w.send(
        service,
        "SUB service 1\r\nPUB service admin.stop 0\r\n\r\nPUB admin.stop 0\r\n\r\n",
    );
    let got = w.received(service);
    assert_eq!(got, format!("MSG service 1 admin.stop 0\r\n\r\n{refused}"));
    assert_eq!(w.received(admin), "");
}

#[test]
fn changed_permissions_remove_subscriptions() {
    let mut w = test_shard();
    let reader = log_in(&mut w, None);
    w.send(reader, "SUB a 1\r\nSUB b.> 2\r\nSUB > 3\r\n");
    w.sockets.login = user(Rules {
        subscribe: AccessLists {
            allow: Some(list(&["b.>"])),
            deny: list(&["b.secret"]),
        },
        ..Rules::default()
    });
    w.send(reader, "CONNECT {}\r\nPING\r\n");
    assert_eq!(
        w.received(reader),
        "-ERR 'Permissions Violation for Subscription to \"a\" (sid 1)'\r\n\
         -ERR 'Permissions Violation for Subscription to \">\" (sid 3)'\r\nPONG\r\n"
    );
    assert!(is_logged(
        &w,
        "Removed sub \"a\" for user \"u\" - not authorized"
    ));
    let admin = log_in(&mut w, None);
    w.send(
        admin,
        "PUB a 0\r\n\r\nPUB b.secret 0\r\n\r\nPUB b.open 0\r\n\r\n",
    );
    assert_eq!(w.received(reader), "MSG b.open 2 0\r\n\r\n");
    w.engine.check_invariants();
}

#[test]
fn reserved_reply_subject_is_refused() {
    let mut w = test_shard();
    let (reader, writer) = (log_in(&mut w, None), log_in(&mut w, None));
    w.send(reader, "SUB a 1\r\n");
    for reply in ["$JS.ACK.a.b.1.1.1.1.0@forged", "$JS.FC.x", "_R_.x"] {
        let refused =
            format!("-ERR 'Permissions Violation for Publish with Reply of \"{reply}\"'\r\n");
        for op in [
            format!("PUB a {reply} 0\r\n\r\n"),
            format!("pub\ta  {reply} 0\r\n\r\n"),
            format!("HPUB a {reply} 12 12\r\nNATS/1.0\r\n\r\n\r\n"),
        ] {
            // The refused messages are in the middle of a series with one subject.
            let series = [
                "PUB a _R_ 0\r\n\r\n",
                &op.repeat(3),
                "PUB a $JSX.a 0\r\n\r\n",
            ];
            w.send(writer, series.concat() + "PING\r\n");
            assert_eq!(w.received(writer), refused.repeat(3) + "PONG\r\n");
            let got = w.received(reader);
            assert_eq!(got, "MSG a 1 _R_ 0\r\n\r\nMSG a 1 $JSX.a 0\r\n\r\n");
        }
    }
    assert!(is_logged(
        &w,
        "Publish Violation - User \"admin\", Reply \"_R_.x\""
    ));
}
