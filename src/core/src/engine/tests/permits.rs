//! Tests of requests whose receivers have permissions: reply permits and the status 503, if a
//! request is delivered in a series, in steps or on several shards.

use super::lanes::{Conn, Shards};
use super::rights::{all_but, config_with_users, log_in, only, user};
use crate::engine::Limits;
use crate::permissions::{Responses, Rules};

fn server(shards: u16) -> Shards {
    Shards::configured(shards, 8, &config_with_users())
}

/// Connects a client with the permissions in `rules`, which sends `text`.
fn client(s: &mut Shards, shard: usize, rules: Option<Rules>, text: &str) -> Conn {
    let client = (shard, log_in(s.test_shard(shard), rules));
    s.send(client, text);
    client
}

/// Returns the permissions of a worker that may only publish one reply to each request.
fn worker_rules() -> Option<Rules> {
    Some(Rules {
        responses: Some(Responses::default()),
        ..only(&[], &["work"])
    })
}

fn denied_rules() -> Option<Rules> {
    Some(all_but(&[], &["work"]))
}

fn requests(count: usize) -> String {
    let request = |n| format!("PUB work in.{n} 0\r\n\r\n");
    (0..count).map(request).collect()
}

/// Returns how many of three replies to `subject` the server accepts from `worker`.
fn accepted_replies(s: &mut Shards, worker: Conn, subject: &str) -> usize {
    s.received(worker);
    s.send(worker, format!("PUB {subject} 0\r\n\r\n").repeat(3));
    3 - s.received(worker).matches("Permissions Violation").count()
}

#[test]
fn member_may_answer_exactly_the_requests_that_it_received() {
    for (shards, other_rules) in [(1, None), (2, worker_rules())] {
        let mut s = server(shards);
        let worker = client(&mut s, 0, worker_rules(), "SUB work q 1\r\n");
        client(
            &mut s,
            usize::from(shards - 1),
            other_rules,
            "SUB work q 1\r\n",
        );
        client(&mut s, 0, None, &requests(40));
        let got = s.received(worker);
        assert!((5..35).contains(&got.matches("MSG").count()), "{got}");
        for n in 0..40 {
            let expected = usize::from(got.contains(&format!(" in.{n} ")));
            let accepted = accepted_replies(&mut s, worker, &format!("in.{n}"));
            assert_eq!(accepted, expected, "request {n} on {shards} shards");
        }
    }
}

#[test]
fn delivery_in_steps_grants_one_permit() {
    for worker_shard in [0, 1] {
        let mut config = config_with_users();
        config.limits = Limits {
            turn_work: 500,
            ..config.limits
        };
        let mut s = Shards::configured(2, 8, &config);
        let subs: String = (0..100).map(|n| format!("SUB work {n}\r\n")).collect();
        let worker = client(&mut s, worker_shard, worker_rules(), &subs);
        client(&mut s, 0, None, &requests(1));
        assert_eq!(s.received(worker).matches("MSG").count(), 100);
        assert_eq!(accepted_replies(&mut s, worker, "in.0"), 1);
    }
}

#[test]
fn delivery_in_steps_stores_the_reply_subject_once() {
    let mut config = config_with_users();
    config.limits.turn_work = 500;
    let mut s = Shards::configured(1, 8, &config);
    let worker = |_| client(&mut s, 0, worker_rules(), "SUB work 1\r\n");
    let workers: Vec<Conn> = (0..20).map(worker).collect();
    let reply = "r".repeat(900);
    client(&mut s, 0, None, &format!("PUB work {reply} 0\r\n\r\n"));
    // Each worker also has a small table.
    let bytes = s.test_shard(0).engine.parts.connections.permit_bytes();
    assert!(bytes < 2 * reply.len() + 200 * workers.len(), "{bytes}");
    for worker in workers {
        assert_eq!(accepted_replies(&mut s, worker, &reply), 1);
    }
    assert!(s.test_shard(0).engine.parts.connections.permit_bytes() < bytes - reply.len());
}

#[test]
fn forwarded_copy_grants_no_second_permit() {
    for (worker_shard, other) in [(0, "SUB work 2"), (2, "SUB work 2"), (2, "SUB work r 2")] {
        let mut s = server(3);
        let subs = format!("SUB work q 1\r\n{other}\r\n");
        let worker = client(&mut s, worker_shard, worker_rules(), &subs);
        client(&mut s, 1, denied_rules(), "SUB * q 1\r\n");
        client(&mut s, 0, None, &requests(20));
        assert!(s.test_shard(1).engine.stats().rechosen > 0);
        for n in 0..20 {
            assert_eq!(accepted_replies(&mut s, worker, &format!("in.{n}")), 1);
        }
    }
}

#[test]
fn forwarded_requests_with_one_reply_subject_each_grant_a_permit() {
    let mut s = server(3);
    let worker = client(&mut s, 2, worker_rules(), "SUB work q 1\r\nSUB work 2\r\n");
    client(&mut s, 1, denied_rules(), "SUB * q 1\r\n");
    client(&mut s, 0, None, &requests(1).repeat(10));
    let accepted = (0..10).map(|_| accepted_replies(&mut s, worker, "in.0"));
    assert_eq!(accepted.sum::<usize>(), 10);
}

#[test]
fn request_gets_a_status_if_the_subscriptions_on_all_shards_are_denied() {
    for subs in [
        "SUB * 1\r\n",
        "SUB * q 1\r\nSUB * r 2\r\n",
        "SUB * 1\r\nSUB * q 2\r\n",
    ] {
        let mut s = server(4);
        for shard in 0..3 {
            client(&mut s, shard, denied_rules(), subs);
        }
        let requester = client(&mut s, 0, None, "SUB in.* 1\r\n");
        s.send(requester, requests(20));
        let got = s.received(requester);
        for n in 0..20 {
            assert_eq!(got.matches(&format!("HMSG in.{n} ")).count(), 1, "{subs}");
        }
        client(&mut s, 3, None, "SUB work 1\r\n");
        s.send(requester, requests(20));
        assert_eq!(s.received(requester), "", "{subs}");
    }
}

#[test]
fn permits_survive_a_reload_unless_the_rules_change() {
    let other_rules = worker_rules().map(|rules| Rules {
        responses: rules.responses,
        ..only(&["more"], &["work"])
    });
    for (rules, accepted) in [(worker_rules(), 1), (other_rules, 0)] {
        let mut s = server(1);
        let requester = client(&mut s, 0, None, "");
        let worker = client(&mut s, 0, worker_rules(), "SUB work 1\r\n");
        s.send(requester, requests(1));
        s.test_shard(0).sockets.login = user(rules.expect("rules"));
        s.test_shard(0).reconfigure(|_| {});
        assert_eq!(accepted_replies(&mut s, worker, "in.0"), accepted);
    }
}
