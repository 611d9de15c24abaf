//! Links, the internal clients of the streams.

use super::*;
use crate::accounts::ResponseType;
use crate::engine::Audience;
use crate::link::{Hold, Pacing};
use crate::permissions::{Entry, Rules};

const ACK: &str = "$JS.ACK.S.c.1.1.1.1.0";

/// Runs `test` on servers that store streams. With three shards, no client shares that of the links
/// at first.
fn with_streams(specs: &[AccountSpec], limits: &Limits, test: impl Fn(&mut Server)) {
    for shards in [1, 3] {
        let mut s = Server::new(shards, specs, limits.clone());
        let spec = AccountsSpec {
            system: Some("$SYS".into()),
            stores_streams: true,
            ..AccountsSpec::of(specs.iter().cloned())
        };
        s.switch_to(Arc::new(Accounts::compile(spec, &s.accounts).unwrap()));
        s.clients = 1;
        test(&mut s);
    }
}

fn open_link(s: &mut Server, account: &str, pacing: Pacing, text: &str) -> Conn {
    let w = s.shards.test_shard(0);
    let key = w.sockets.open();
    assert!(w.engine.open_link(key, account, pacing, w.now));
    crate::engine::Edge::arm_read(&mut w.sockets, key);
    s.send((0, key), &format!("{text}PING\r\n"));
    assert_eq!(s.received((0, key)), "PONG\r\n");
    (0, key)
}

/// Answers the question of a link as its shard does.
fn has_receivers(s: &mut Server, link: Conn, subject: &str, queue: Option<&str>) -> bool {
    let engine = &mut s.shards.test_shard(0).engine;
    let mut audience = engine.audience(link.1, subject.as_bytes(), queue.map(str::as_bytes));
    while let Audience::BehindRequest(shard, reply) = &audience {
        let w = s.shards.test_shard(usize::from(*shard));
        let Some(inbox) = w.engine.find_inbox(reply, w.now) else {
            return false;
        };
        audience = s.shards.test_shard(0).engine.audience_of_inbox(&inbox);
    }
    audience == Audience::Known(true)
}

/// Accounts in which `A` imports the streamed service `s` of `P`.
fn with_imported_service() -> [AccountSpec; 2] {
    let export = ExportSpec {
        response: ResponseType::Streamed,
        ..ExportSpec::service("s")
    };
    [
        AccountSpec::named("P").exporting(export),
        AccountSpec::named("A").importing(ImportSpec::service("P", "s")),
    ]
}

#[test]
fn stored_messages_show_their_subject_without_limits_mappings_or_counters() {
    let limits = Limits {
        payload_bytes_max: 1,
        subscriptions_max: 1,
        ..Limits::default()
    };
    with_streams(
        &[AccountSpec::named("A").mapping("in", "other")],
        &limits,
        |s| {
            let client = s.connect("A", "SUB in 1\r\n");
            let link = open_link(
                s,
                "A",
                Pacing::Always,
                "SUB gone 3\r\nSUB $JSC.R.* 2\r\nSUB in 1\r\nUNSUB 3\r\n",
            );
            s.send(link, &format!("PUB in {ACK}@a 2\r\nhi\r\nHPUB in {ACK}@b.c 2 3\r\nhhp\r\nPUB in {ACK}@d 0\r\n\r\n"));
            s.send(link, "PUB in $JS.FC.x 0\r\n\r\n");
            let expected = format!(
                "MSG a 1 {ACK} 2\r\nhi\r\nHMSG b.c 1 {ACK} 2 3\r\nhhp\r\nMSG d 1 {ACK} 0\r\n\r\n"
            ) + "MSG in 1 $JS.FC.x 0\r\n\r\n";
            assert_eq!([s.received(client), s.received(link)], [&*expected; 2]);
            s.send(link, "PUB nobody.* $JSC.R.1 0\r\n\r\n");
            assert!(s.received(link).contains("NATS/1.0 503"));
            let stats = s.shards.test_shard(0).engine.stats();
            let here = u64::from(client.0 == 0);
            assert_eq!(
                (stats.connections, stats.interest.inserts, stats.out_msgs),
                (here, here, 4 * here)
            );
            assert_eq!(
                (
                    stats.in_msgs,
                    stats.msgs_without_subscribers,
                    stats.interest.removes
                ),
                (0, 0, 0)
            );
        },
    );
}

#[test]
fn every_request_names_its_true_account_and_pulls_stay_at_home() {
    with_streams(&[AccountSpec::named("A")], &Limits::default(), |s| {
        let link = open_link(s, "$SYS", Pacing::Never, "SUB $JS.API.> 1\r\n");
        let forged = "NATS/1.0\r\nNats-Request-Info: {\"acc\":\"X\"}\r\n\r\n";
        let opening = "CONNECT {\"pedantic\":false}\r\nSUB r 1\r\n";
        for account in ["A", "$SYS"] {
            let (client, len) = (s.connect(account, opening), forged.len());
            s.send(
                client,
                &format!("HPUB $JS.API.CONSUMER.CREATE.S.c.*.> r {len} {len}\r\n{forged}\r\n"),
            );
            let request = s.received(link);
            assert_eq!(request.matches("\"acc\"").count(), 1, "{request}");
            assert!(
                request.contains(&format!("\"acc\":\"{account}\"")),
                "{request}"
            );
            s.send(
                link,
                &format!("PUB {} 2\r\nok\r\n", request.split(' ').nth(3).unwrap()),
            );
            assert_eq!(s.received(client), "MSG r 1 2\r\nok\r\n");
        }
        let client = s.connect(
            "A",
            "SUB r 1\r\nPUB $JS.API.CONSUMER.MSG.NEXT.S.c r 0\r\n\r\n",
        );
        assert!(s.received(client).contains("NATS/1.0 503"));
    });
}

#[test]
fn deliveries_pass_imports_and_answers_cannot_become_requests() {
    let api = ExportSpec {
        response: ResponseType::Streamed,
        ..ExportSpec::service("$JS.API.>")
    };
    let specs = [
        AccountSpec::named("P")
            .exporting(api)
            .exporting(ExportSpec::stream("out")),
        AccountSpec::named("A")
            .importing(ImportSpec::service("P", "$JS.API.>").to("hub.>"))
            .importing(ImportSpec::stream("P", "out").prefixed("p")),
    ];
    with_streams(&specs, &Limits::default(), |s| {
        let link = open_link(s, "P", Pacing::Never, "SUB $JS.API.> 1\r\n");
        let client = s.connect(
            "A",
            "SUB r 1\r\nSUB p.out 2\r\nPUB hub.CONSUMER.MSG.NEXT.S.c r 0\r\n\r\n",
        );
        let inbox = s.received(link).split(' ').nth(3).unwrap().to_owned();
        for (subject, sid, queue) in [(&*inbox, 1, None), (&*inbox, 1, None), ("out", 2, Some(""))]
        {
            assert!(has_receivers(s, link, subject, queue));
            s.send(link, &format!("PUB {subject} {ACK}@x 0\r\n\r\n"));
            assert_eq!(s.received(client), format!("MSG x {sid} {ACK} 0\r\n\r\n"));
        }
        open_link(
            s,
            "A",
            Pacing::Never,
            "PUB hub.DELETE 0\r\n\r\nPUB hub.INFO $JSC.R.1 0\r\n\r\n",
        );
        assert!(s.received(link).starts_with("HMSG $JS.API.INFO "));
    });
}

#[test]
fn questions_tell_patterns_literals_and_groups_apart() {
    with_streams(&[AccountSpec::named("A")], &Limits::default(), |s| {
        let (link, client) = (open_link(s, "A", Pacing::Never, ""), s.connect("A", ""));
        for (text, expected) in [
            ("SUB * 1\r\n", [true, false, false]),
            ("SUB a other 2\r\n", [true, false, false]),
            ("SUB a q 3\r\n", [true, false, true]),
            ("SUB a 4\r\nUNSUB 3\r\n", [true, true, false]),
            ("UNSUB 1\r\nUNSUB 2\r\nUNSUB 4\r\n", [false; 3]),
        ] {
            let version = s.shards.test_shard(0).engine.interest_version();
            s.send(client, text);
            assert!(s.shards.test_shard(0).engine.interest_version() > version);
            assert_eq!(
                [None, Some(""), Some("q")].map(|it| has_receivers(s, link, "a", it)),
                expected,
                "{text}"
            );
        }
    });
}

#[test]
fn unread_link_slows_its_publishers_and_counts_what_it_drops() {
    let limits = Limits {
        pending_bytes_max: 400_000,
        link_bytes_max: 400_000,
        slow_fast_publishers: false,
        ..Limits::default()
    };
    with_streams(&[AccountSpec::named("A")], &limits, |s| {
        let (link, client) = (
            open_link(s, "A", Pacing::Never, "SUB a 1\r\n"),
            s.connect("A", ""),
        );
        let (slowed, free) = (
            open_link(s, "A", Pacing::Always, ""),
            open_link(s, "A", Pacing::Never, ""),
        );
        let message = format!("PUB a 1000\r\n{:1000}\r\n", "");
        s.shards.test_shard(0).set_room(link.1, 0);
        s.send(client, &message);
        s.advance(30_000);
        s.send(client, &message.repeat(1000));
        s.send(slowed, &message.repeat(1000));
        assert_eq!(s.shards.test_shard(0).engine.dropped_by_links(), 0);
        s.send(free, &message.repeat(1000));
        assert!(s.shards.test_shard(0).engine.stats().dropped_by_links > 600);
        assert_eq!(s.ended(link), None);
    });
}

fn hold(s: &mut Server, link: Conn, (id, subject): (u64, &str), is_held: bool) {
    let (account, subject) = ("A".to_owned(), subject.to_owned());
    let w = s.shards.test_shard(0);
    w.engine.hold_publishers(
        link.1,
        &Hold {
            account,
            subject,
            id,
            is_held,
        },
        w.now,
    );
    s.advance(1);
}

/// Connects a client that publishes 20 equal messages of 10 kB, and then sends a PING.
fn flood(s: &mut Server, account: &str, subject: &str) -> Conn {
    let client = s.connect(account, "");
    for _ in 0..10 {
        s.send(
            client,
            &format!("PUB {subject} 10000\r\n{:10000}\r\n", "").repeat(2),
        );
    }
    s.send(client, "PING\r\n");
    client
}

#[test]
fn hold_stops_only_the_publishers_of_its_subject_until_it_ends_or_lapses() {
    let specs = [
        AccountSpec::named("A")
            .importing(ImportSpec::stream("P", "a.stream"))
            .exporting(ExportSpec::service("a.service")),
        AccountSpec::named("P")
            .exporting(ExportSpec::stream("a.stream"))
            .importing(ImportSpec::service("A", "a.service")),
    ];
    let limits = Limits {
        slow_fast_publishers: false,
        ..Limits::default()
    };
    for lapses in [false, true] {
        with_streams(&specs, &limits, |s| {
            let link = open_link(s, "A", Pacing::Never, "SUB a.* 1\r\nSUB b 2\r\n");
            hold(s, link, (1, "a.*"), true);
            let held = [("A", "a.1"), ("P", "a.service r")]
                .map(|(account, subject)| flood(s, account, subject));
            for (account, subject) in [("A", "b"), ("P", "a.stream"), ("P", "a.service")] {
                let other = flood(s, account, subject);
                assert!(s.received(other).contains("PONG"), "{subject}");
            }
            s.received(link);
            for _ in 0..10 {
                s.advance(500);
                hold(s, link, (1, "a.*"), true);
                hold(s, link, (2, "b"), true);
                hold(s, link, (2, "b"), false);
            }
            assert_eq!(
                s.received(link),
                "",
                "another hold has released a publisher"
            );
            assert!(held.iter().all(|it| !s.received(*it).contains("PONG")));
            match lapses {
                true => (0..5).for_each(|_| s.advance(500)),
                false => hold(s, link, (1, "a.*"), false),
            }
            assert!(held.iter().all(|it| s.received(*it).contains("PONG")));
            (0..5).for_each(|_| s.advance(500));
            assert!(!s.shards.test_shard(0).connection(link.1).is_watched());
        });
    }
}

#[test]
fn released_publisher_waits_while_the_outbox_is_busy() {
    with_streams(&[AccountSpec::named("A")], &Limits::default(), |s| {
        let link = open_link(s, "A", Pacing::Never, "SUB a 1\r\n");
        hold(s, link, (1, "a"), true);
        hold(s, link, (1, "a"), false);
        s.shards.test_shard(0).set_room(link.1, 0);
        let client = s.connect("A", "");
        for _ in 0..60 {
            s.send(
                client,
                &format!("PUB a 50000\r\n{}\r\n", "x".repeat(50_000)),
            );
        }
        s.send(client, "PING\r\n");
        assert!(!s.received(client).contains("PONG"));
        s.shards.test_shard(0).set_room(link.1, usize::MAX);
        s.advance(1);
        assert!(s.received(client).contains("PONG"));
    });
}

#[test]
fn link_follows_the_imports_of_its_account_and_ends_with_it() {
    let (exporter, own) = (
        AccountSpec::named("P").exporting(ExportSpec::stream("a")),
        AccountSpec::named("A"),
    );
    on_each_server(&[exporter.clone(), own.clone()], |s| {
        let link = open_link(s, "A", Pacing::Never, "SUB a 1\r\n");
        s.reload(&[
            exporter.clone(),
            own.clone().importing(ImportSpec::stream("P", "a")),
        ]);
        s.connect("P", "PUB a 0\r\n\r\n");
        assert_eq!(s.received(link), "MSG a 1 0\r\n\r\n");
        let account = Arc::clone(s.accounts.named(b"A").unwrap());
        s.reload(std::slice::from_ref(&exporter));
        assert!(s.ended(link).is_some() && account.seats().here() == 0);
    });
}

#[test]
fn imported_request_has_receivers_only_while_its_inbox_has_a_subscription() {
    with_streams(&with_imported_service(), &Limits::default(), |s| {
        let link = open_link(s, "P", Pacing::Never, "SUB s 1\r\n");
        let client = s.connect("A", "SUB r.* 1\r\nPUB s r.1 0\r\n\r\n");
        let reply = s.received(link).split(' ').nth(3).unwrap().to_owned();
        assert!(has_receivers(s, link, &reply, None));
        s.send(client, "UNSUB 1\r\n");
        assert!(!has_receivers(s, link, &reply, None));
        s.send(client, "SUB r.1 2\r\n");
        assert!(has_receivers(s, link, &reply, None));
        s.send(link, &format!("PUB {reply} 0\r\n\r\n"));
        assert!(!has_receivers(s, link, &reply, None), "it has ended");
    });
}

#[test]
fn link_ignores_max_pending_and_refuses_with_429_beyond_its_own_limit() {
    let limits = Limits {
        pending_bytes_max: 10_000,
        link_bytes_max: 100_000,
        ..Limits::default()
    };
    with_streams(&with_imported_service(), &limits, |s| {
        let link = open_link(s, "P", Pacing::Never, "SUB s 1\r\nSUB $JS.ACK.> 2\r\n");
        let filler = open_link(s, "P", Pacing::Never, "");
        s.shards.test_shard(0).set_room(link.1, 0);
        let message = format!("PUB s 1000\r\n{:1000}\r\n", "");
        s.send(filler, &message.repeat(90));
        assert_eq!(s.shards.test_shard(0).engine.dropped_by_links(), 0);
        s.send(filler, &message.repeat(10));
        for account in ["P", "A"] {
            let client = s.connect(account, "SUB r 1\r\nPUB s r 0\r\n\r\n");
            let answer = s.received(client);
            assert_eq!(answer.matches("NATS/1.0").count(), 1, "{answer}");
            assert!(answer.contains("NATS/1.0 429 ") && answer.contains("10167"));
        }
        let client = s.connect("P", &format!("SUB q 1\r\nPUB {ACK} q 0\r\n\r\n"));
        assert_eq!(s.received(client), "", "an answer would confirm it");
    });
}

#[test]
fn denial_applies_to_stored_subjects_with_any_subscription() {
    with_streams(&[AccountSpec::named("A")], &Limits::default(), |s| {
        let mut rules = Rules::default();
        rules.subscribe.deny.push(Entry {
            subject: "s.secret".into(),
            queue: None,
        });
        let client = s.connect_as("A", Some(Permissions::new(rules)), "SUB in 1\r\n");
        let link = open_link(s, "A", Pacing::Always, "");
        let deliveries = format!("PUB in {ACK}@s.secret 0\r\n\r\nPUB in {ACK}@s.open 0\r\n\r\n");
        for (text, expected) in [
            ("SUB other.* 2\r\n", [0, 1]),
            ("SUB s.* 3\r\n", [0, 1]),
            ("SUB > 4\r\nSUB in q 5\r\n", [0, 3]),
        ] {
            s.send(client, text);
            s.send(link, &deliveries);
            let received = s.received(client);
            let counts = ["MSG s.secret ", "MSG s.open "].map(|it| received.matches(it).count());
            assert_eq!(counts, expected, "{text}");
        }
    });
}

#[test]
fn stored_trace_leaves_the_streams_switched_off() {
    with_streams(&[AccountSpec::named("A")], &Limits::default(), |s| {
        let link = open_link(s, "A", Pacing::Never, "");
        let reader = s.connect("A", "SUB > 1\r\n");
        let headers = "NATS/1.0\r\nA: 1\r\nNats-Trace-Dest: t\r\nNats-Trace-Only: true\r\n\r\n";
        let expected = "NATS/1.0\r\nNats-Trace-Dest: trace disabled\r\nA: 1\r\n\r\n";
        for payload in ["", &"x".repeat(300_000)] {
            let message = |start: &str, headers: &str| {
                let len = headers.len();
                format!(
                    "{start} {len} {}\r\n{headers}{payload}\r\n",
                    len + payload.len()
                )
            };
            s.send(link, &message("HPUB a r", headers).repeat(3));
            assert!(s.received(reader) == message("HMSG a 1 r", expected).repeat(3));
        }
    });
}
