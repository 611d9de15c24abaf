//! Tests of traces within one server.

use serde_json::Value;

use super::services::{accounts, reply_subjects, service};
use super::*;
use crate::leaf::entry;
use crate::permissions::{AccessLists, Rules};

fn traced(words: &str, is_only: bool) -> String {
    let headers = format!("NATS/1.0\r\nNats-Trace-Dest: t\r\nNats-Trace-Only: {is_only}\r\n\r\n");
    format!("HPUB {words} {0} {0}\r\n{headers}\r\n", headers.len())
}

/// Runs `test` on servers that also have a system account, so that reports name clients.
fn with_system(specs: &[AccountSpec], test: impl Fn(&mut Server)) {
    on_each_server(specs, |s| {
        let spec = AccountsSpec {
            system: Some("$SYS".into()),
            ..AccountsSpec::of(specs.iter().cloned())
        };
        s.switch_to(Arc::new(Accounts::compile(spec, &s.accounts).unwrap()));
        test(s);
    });
}

fn denying(subject: &str) -> Option<Permissions> {
    Some(Permissions::new(Rules {
        publish: AccessLists {
            allow: None,
            deny: Vec::from_iter(entry(subject)),
        },
        ..Rules::default()
    }))
}

/// Returns the events of each report in `received`, each as its type and its texts.
fn reports(received: &str) -> Vec<Vec<String>> {
    let describe = |event: &Value| {
        let fields = ["type", "acc", "to", "sub", "queue", "error"].map(|it| event[it].as_str());
        Vec::from_iter(fields.into_iter().flatten()).join(" ")
    };
    let all = received
        .lines()
        .filter_map(|line| serde_json::from_str::<Value>(line).ok());
    all.map(|report| {
        report["events"]
            .as_array()
            .unwrap()
            .iter()
            .map(describe)
            .collect()
    })
    .collect()
}

#[test]
fn one_report_has_the_receivers_of_all_shards() {
    with_system(&[AccountSpec::named("A").mapping("old", "new")], |s| {
        let publisher = s.connect("A", "SUB t 1\r\n");
        let subscriptions = [
            "SUB new 1",
            "SUB new 1",
            "SUB new 1",
            "SUB new q 1",
            "SUB new q 1",
        ];
        let readers = subscriptions.map(|it| s.connect("A", &format!("{it}\r\n")));
        for (is_only, copies) in [(true, 0), (false, 12)] {
            s.send(publisher, &traced("old", is_only).repeat(3));
            let mut reports = reports(&s.received(publisher));
            reports.iter_mut().for_each(|it| it[2..].sort());
            let expected = ["in A", "sm new", "eg new", "eg new", "eg new", "eg new q"];
            assert_eq!(reports, [expected; 3]);
            let received = readers.map(|it| s.received(it)).concat();
            assert_eq!(received.matches("HMSG new").count(), copies);
        }
    });
}

#[test]
fn traced_message_keeps_its_place_and_a_wide_report_is_cut() {
    with_system(&[AccountSpec::named("A")], |s| {
        let publisher = s.connect("A", "SUB t 1\r\n");
        let many = String::from_iter((0..4000).map(|sid| format!("SUB a {sid}\r\n")));
        let reader = s.connect("A", &many);
        s.send(
            publisher,
            &format!("PUB a 0\r\n\r\n{}PUB a 0\r\n\r\n", traced("a", false)),
        );
        let received = s.received(reader);
        let verbs = received
            .lines()
            .filter_map(|it| Some(it.split_once(" a ")?.0));
        assert!(verbs.eq(["MSG", "HMSG", "MSG"].into_iter().flat_map(|it| [it; 4000])));
        let reports = reports(&s.received(publisher));
        assert_eq!(reports.len(), 1);
        assert!(reports[0][0].contains("incomplete") && reports[0].len() > 1000);
    });
}

#[test]
fn request_is_followed_into_an_exporter_only_with_its_consent() {
    for allows_trace in [false, true] {
        let export = ExportSpec {
            allows_trace,
            ..service()
        };
        with_system(&accounts(export), |s| {
            let responder = s.connect("P", "SUB svc 1\r\nSUB t 2\r\n");
            let requester = s.connect("A", "SUB t 1\r\nSUB inbox 2\r\n");
            let expected = &["in A", "si P svc", "eg P svc"][..2 + usize::from(allows_trace)];
            s.send(requester, &traced("ask inbox", true));
            assert_eq!(reports(&s.received(requester)), [expected]);
            assert_eq!(s.received(responder), "");
            s.send(requester, &traced("ask inbox", false));
            assert_eq!(reports(&s.received(requester)), [expected]);
            let request = s.received(responder);
            let destination = if allows_trace {
                "_R_."
            } else {
                "trace disabled"
            };
            assert!(
                request.contains(&format!("Nats-Trace-Dest: {destination}")),
                "{request}"
            );
            // The trace of a reply stays in the account of the responder.
            let reply = &reply_subjects(&request)[0];
            s.send(responder, &(traced(reply, true) + &traced(reply, false)));
            assert_eq!(reports(&s.received(responder)), [["in P"]; 2]);
            let answers = s.received(requester);
            assert_eq!(
                answers.matches("Nats-Trace-Dest: trace disabled").count(),
                1,
                "{answers}"
            );
        });
    }
}

#[test]
fn importer_of_a_stream_is_shown_only_with_its_consent() {
    for allows_trace in [false, true] {
        let import = ImportSpec {
            allows_trace,
            ..ImportSpec::stream("P", "news").to("seen")
        };
        let specs = [
            AccountSpec::named("P").exporting(ExportSpec::stream("news")),
            AccountSpec::named("A").importing(import),
        ];
        with_system(&specs, |s| {
            let publisher = s.connect("P", "SUB t 1\r\n");
            let reader = s.connect("A", "SUB * 1\r\n");
            s.send(publisher, &traced("news", false));
            let expected = &["in P", "se A seen", "eg A *"][..1 + 2 * usize::from(allows_trace)];
            assert_eq!(reports(&s.received(publisher)), [expected]);
            assert!(
                s.received(reader)
                    .contains("Nats-Trace-Dest: trace disabled")
            );
        });
    }
}

#[test]
fn publisher_needs_the_right_to_the_destination() {
    for (denied, expected) in [
        ("t", vec![]),
        ("a", vec![["in A Permissions Violation for Publish"]]),
    ] {
        on_each_server(&[AccountSpec::named("A")], |s| {
            let reader = s.connect("A", "SUB > 1\r\n");
            let publisher = s.connect_as("A", denying(denied), &traced("a", false));
            assert!(
                s.received(publisher)
                    .contains(&format!("Publish to \"{denied}\""))
            );
            let received = s.received(reader);
            assert_eq!(reports(&received), expected);
            assert!(!received.contains("HMSG a"));
        });
    }
}

#[test]
fn report_names_no_client_that_its_publisher_cannot_list() {
    let check = |s: &mut Server, permissions| {
        let connect = r#"CONNECT {"verbose":false,"name":"secret"}"#;
        s.connect("A", &format!("{connect}\r\nSUB a.* secret 1\r\n"));
        let text = format!("SUB t 1\r\n{}", traced("a.b", true));
        let publisher = s.connect_as("A", permissions, &text);
        let received = s.received(publisher);
        assert_eq!(reports(&received), [["in A", "eg"]]);
        assert!(!received.contains("secret") && received.matches("\"cid\"").count() == 1);
    };
    on_each_server(&[AccountSpec::named("A")], |s| check(s, None));
    with_system(&[AccountSpec::named("A")], |s| check(s, denying("$SYS.>")));
}
