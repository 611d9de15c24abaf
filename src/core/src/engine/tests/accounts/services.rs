//! Tests of service imports. `P` exports `svc`, and `A` imports it as `ask`.

use super::*;
use crate::accounts::ResponseType;

pub(super) fn accounts(export: ExportSpec) -> [AccountSpec; 3] {
    let import = || ImportSpec::service("P", "svc").to("ask");
    let shared = ImportSpec {
        share: true,
        ..import()
    };
    [
        AccountSpec::named("P").exporting(export),
        AccountSpec::named("A").importing(import()),
        AccountSpec::named("B").importing(shared),
    ]
}

pub(super) fn service() -> ExportSpec {
    ExportSpec::service("svc")
}

pub(super) fn streamed() -> ExportSpec {
    ExportSpec {
        response: ResponseType::Streamed,
        ..service()
    }
}

/// Returns the reply subjects of the imported requests in `received`.
pub(super) fn reply_subjects(received: &str) -> Vec<String> {
    let words = received.split([' ', '\r']);
    words
        .filter(|word| word.starts_with("_R_."))
        .map(str::to_owned)
        .collect()
}

fn reply_bytes(s: &Server) -> usize {
    let shards = s.shards.test_shards().iter();
    shards.map(|shard| shard.engine.imports.reply_bytes()).sum()
}

#[test]
fn request_gets_one_reply_and_only_from_the_exporter() {
    on_each_server(&accounts(service()), |s| {
        let responder = s.connect("P", "SUB svc 1\r\n");
        let requester = s.connect("A", "SUB inbox 1\r\nPUB ask inbox 2\r\nhi\r\n");
        let request = s.received(responder);
        assert!(
            request.ends_with("NATS/1.0\r\nNats-Request-Info: {\"acc\":\"A\"}\r\n\r\nhi\r\n"),
            "{request}"
        );
        let reply = &reply_subjects(&request)[0];
        s.connect("B", &format!("PUB {reply} 1\r\nb\r\n"));
        s.send(
            responder,
            &format!("PUB {reply}0 1\r\n0\r\nHPUB {reply} 1 2\r\nh1\r\nPUB {reply} 1\r\n2\r\n"),
        );
        assert_eq!(s.received(requester), "HMSG inbox 1 1 2\r\nh1\r\n");
        assert_eq!((s.received(responder), reply_bytes(s)), (String::new(), 0));
        s.send(responder, &format!("SUB re 2\r\nPUB {reply} re 0\r\n\r\n"));
        assert_eq!(s.received(responder), "", "a late reply gets no status");
    });
}

#[test]
fn status_503_needs_both_accounts_to_be_without_a_receiver() {
    on_each_server(&accounts(service()), |s| {
        let requester = s.connect("A", "SUB inbox 1\r\nPUB ask inbox 0\r\n\r\n");
        assert!(
            s.received(requester)
                .contains("503\r\nNats-Subject: ask\r\n")
        );
        assert_eq!(reply_bytes(s), 0);
        for (account, subject) in [("A", "ask"), ("P", "svc")] {
            let responder = s.connect(account, &format!("SUB {subject} 1\r\n"));
            s.send(requester, "PUB ask inbox 0\r\n\r\n");
            assert_eq!(s.received(responder).matches("MSG").count(), 1);
            assert_eq!(s.received(requester), "");
            s.send(responder, "UNSUB 1\r\n");
        }
    });
}

#[test]
fn details_of_the_client_need_share() {
    on_each_server(&accounts(service()), |s| {
        let responder = s.connect("P", "SUB svc 1\r\n");
        s.connect("B", "PUB ask 0\r\n\r\n");
        let request = s.received(responder);
        assert!(
            request.contains(r#""user":"b""#) && request.contains(r#""kind":"Client""#),
            "{request}"
        );
    });
}

/// Full lanes and short turns interrupt the plans, and the inbox is on a third shard.
#[test]
fn requests_and_streamed_replies_keep_their_order() {
    const COUNT: usize = 300;
    let limits = Limits {
        turn_work: 20_000,
        ..Limits::default()
    };
    let mut s = Server::new(4, &accounts(streamed()), limits);
    let (responder, local) = (
        s.connect("P", "SUB svc 1\r\n"),
        s.connect("A", "SUB ask 1\r\n"),
    );
    let inbox = s.connect("A", "SUB inbox 1\r\n");
    let bodies: Vec<_> = (0..COUNT).map(|n| format!("{n:0>500}")).collect();
    let publish = |arguments: &str| -> String {
        let each = |body| format!("PUB {arguments} 500\r\n{body}\r\n");
        bodies.iter().map(each).collect()
    };
    let has_all = |received: &str| {
        received
            .lines()
            .filter(|line| line.len() == 500)
            .eq(&bodies)
    };
    s.connect("A", &publish("ask inbox"));
    let requests = s.received(responder);
    assert!(has_all(&requests) && has_all(&s.received(local)));
    let reply = &reply_subjects(&requests)[0];
    let end = format!("PUB {reply} 0\r\n\r\nPUB {reply} 4\r\nlate\r\n");
    s.send(responder, &(publish(reply) + &end));
    let replies = s.received(inbox);
    assert!(has_all(&replies) && replies.ends_with("MSG inbox 1 0\r\n\r\n"));
}

/// The first reply waits for the lane to shard 2, and then for that to shard 3.
#[test]
fn reply_that_waits_for_two_lanes_is_not_overtaken() {
    let mut s = Server::new(4, &accounts(streamed()), Limits::default());
    let (requester, responder) = (s.connect("A", ""), s.connect("P", "SUB svc 1\r\n"));
    let readers = [2, 3].map(|n| s.connect("A", &format!("SUB inbox 1\r\nSUB fill{n} 2\r\n")));
    s.send(requester, "PUB ask inbox 0\r\n\r\n");
    let reply = reply_subjects(&s.received(responder)).remove(0);
    let send_alone = |s: &mut Server, (shard, key): Conn, text: String| {
        s.shards.test_shard(shard).send(key, text);
        s.shards.test_shard(0).run_until_idle();
    };
    let fill = |n: usize| format!("PUB fill{n} 0\r\n\r\n");
    send_alone(&mut s, requester, fill(2) + &fill(3));
    send_alone(&mut s, responder, format!("PUB {reply} 1\r\n1\r\n"));
    send_alone(&mut s, responder, format!("PUB {reply} 1\r\n2\r\n"));
    // Both move on to the second lane. A third reply then finds the first lane full again.
    s.shards.test_shard(2).run_until_idle();
    send_alone(&mut s, requester, fill(2));
    send_alone(&mut s, responder, format!("PUB {reply} 1\r\n3\r\n"));
    s.shards.test_shard(3).run_until_idle();
    s.shards.test_shard(0).run_until_idle();
    s.shards.run_until_idle();
    for reader in readers {
        let received = s.received(reader);
        let bodies: String = received.lines().filter(|line| line.len() == 1).collect();
        assert_eq!(bodies, "123");
    }
}

#[test]
fn client_without_echo_does_not_get_its_own_request() {
    let account = AccountSpec::named("A").exporting(service());
    on_each_server(
        &[account.importing(ImportSpec::service("A", "svc").to("ask"))],
        |s| {
            let other = s.connect("A", "SUB svc 1\r\n");
            let connect = "CONNECT {\"verbose\":false,\"echo\":false}\r\n";
            let requester = s.connect("A", &format!("{connect}SUB svc 1\r\nPUB ask 0\r\n\r\n"));
            let counts = [other, requester].map(|client| s.received(client).matches("MSG").count());
            assert_eq!(counts, [1, 0]);
        },
    );
}

#[test]
fn request_and_reply_pass_a_chain_of_imports() {
    let [p, a, _] = accounts(service());
    let middle = a.exporting(ExportSpec::service("ask"));
    let first = AccountSpec::named("O").importing(ImportSpec::service("A", "ask").to("first"));
    on_each_server(&[p, middle, first], |s| {
        let (responder, watcher) = (
            s.connect("P", "SUB svc 1\r\n"),
            s.connect("A", "SUB > 1\r\n"),
        );
        let requester = s.connect("O", "SUB inbox 1\r\nPUB first inbox 0\r\n\r\n");
        let request = s.received(responder);
        assert_eq!(request.matches("Nats-Request-Info").count(), 1);
        assert!(request.contains(r#"{"acc":"O","svc":"A"}"#), "{request}");
        s.send(
            responder,
            &format!("PUB {} 2\r\nok\r\n", reply_subjects(&request)[0]),
        );
        assert_eq!(s.received(requester), "MSG inbox 1 2\r\nok\r\n");
        assert_eq!(s.received(watcher).matches("MSG").count(), 2);
        assert_eq!(reply_bytes(s), 0);
    });
}

#[test]
fn loop_through_a_mapping_ends() {
    let account = AccountSpec::named("A")
        .exporting(service())
        .mapping("svc", "ask");
    on_each_server(
        &[account.importing(ImportSpec::service("A", "svc").to("ask"))],
        |s| {
            let client = s.connect("A", "SUB ask 1\r\nPUB ask 0\r\n\r\n");
            assert_eq!(
                s.received(client).matches("MSG").count(),
                1 + crate::accounts::SERVICE_CHAIN_MAX
            );
        },
    );
}

#[test]
fn open_requests_are_limited_in_memory_and_time_at_the_cost_of_the_clients_with_the_most() {
    let mut s = Server::new(1, &accounts(service()), Limits::default());
    let responder = s.connect("P", "SUB svc 1\r\n");
    let asks = "SUB inbox 1\r\n".to_owned() + &"PUB ask inbox 0\r\n\r\n".repeat(100);
    let others = ["A", "B"].map(|account| s.connect(account, &asks));
    let requests = s.received(responder);
    let flood = format!("PUB ask {} 0\r\n\r\n", "r".repeat(3000));
    for count in [2000, 3000] {
        s.connect("A", &flood.repeat(count));
    }
    assert!((7_800_000..8_400_000).contains(&reply_bytes(&s)));
    assert!(s.shards.test_shard(0).engine.stats().dropped_requests > 2000);
    for reply in reply_subjects(&requests) {
        s.send(responder, &format!("PUB {reply} 0\r\n\r\n"));
    }
    for other in others {
        assert_eq!(s.received(other), "MSG inbox 1 0\r\n\r\n".repeat(100));
    }
    s.advance(121_000);
    assert_eq!(reply_bytes(&s), 0);
}

#[test]
fn threshold_limits_the_pause_between_streamed_replies() {
    let export = ExportSpec {
        threshold: Some(millis(300)),
        ..streamed()
    };
    on_each_server(&accounts(export), |s| {
        let responder = s.connect("P", "SUB svc 1\r\n");
        let requester = s.connect("A", "SUB inbox 1\r\nPUB ask inbox 0\r\n\r\n");
        let reply = reply_subjects(&s.received(responder)).remove(0);
        for (pause, count) in [(200, 1), (200, 1), (200, 1), (301, 0)] {
            s.advance(pause);
            s.send(responder, &format!("PUB {reply} 1\r\nx\r\n"));
            assert_eq!(s.received(requester).matches("MSG").count(), count);
        }
    });
}

#[test]
fn reply_with_a_reply_subject_can_be_answered() {
    let [p, a, _] = accounts(service());
    let middle = a.exporting(ExportSpec::service("ask"));
    let first = AccountSpec::named("O").importing(ImportSpec::service("A", "ask"));
    for account in ["A", "O"] {
        on_each_server(&[p.clone(), middle.clone(), first.clone()], |s| {
            let responder = s.connect("P", "SUB svc 1\r\nSUB thanks 2\r\n");
            let text = "SUB inbox 1\r\nPUB ask inbox 0\r\n\r\n";
            let requester = s.connect_as(account, Some(may_answer(&["ask"])), text);
            let reply = reply_subjects(&s.received(responder)).remove(0);
            s.send(responder, &format!("PUB {reply} thanks 0\r\n\r\n"));
            let back = reply_subjects(&s.received(requester)).remove(0);
            s.send(requester, &format!("PUB {back} 2\r\nok\r\n"));
            assert_eq!(s.received(responder), "MSG thanks 2 2\r\nok\r\n");
            assert_eq!((s.received(requester), reply_bytes(s)), (String::new(), 0));
        });
    }
}
