//! Tests of what counts as the memory of a client, and of how many clients are closed for it.

use std::sync::Arc;
use std::time::Duration;

use super::lanes::Shards;
use super::rights::{log_in, only, test_shard, user};
use super::test_shard::TestShard;
use crate::auth::{Login, Origin, Terms};
use crate::client::CloseReason;
use crate::engine::Limits;
use crate::interest::ConnKey;
use crate::permissions::{Responses, Rules};
use crate::time::Time;

/// Connects a client whose memory consists of about 100 kB of subscriptions.
fn large_subscriber(w: &mut TestShard) -> ConnKey {
    let key = w.connect();
    let subs: String = (0..50).map(|n| format!("SUB {n:02000} {n}\r\n")).collect();
    w.send(key, subs);
    key
}

#[test]
fn shard_closes_clients_only_down_to_the_limit_or_its_share() {
    // The limit is the memory of 9 clients, so that the share of a shard is 4.5.
    for (clients_elsewhere, closed) in [(0, 0), (3, 2), (100, 4)] {
        let mut s = Shards::new(2, 64);
        let w = s.test_shard(0);
        for _ in 0..8 {
            large_subscriber(w);
        }
        let client_bytes = w.engine.stats().client_memory as usize / 8;
        w.reconfigure(|config| config.limits.client_memory_max = 9 * client_bytes);
        w.advance(Duration::from_secs(10));
        // The shard must notice the memory of the others without any input.
        let next = w.run_until_idle().expect("a timer");
        assert!(next <= w.now + Duration::from_secs(1));
        w.sockets.memory_elsewhere = clients_elsewhere * client_bytes;
        w.advance(Duration::from_secs(2));
        assert_eq!(w.engine.stats().closed_for_memory, closed);
    }
}

/// Lets the reply permits of a service exceed the limit. Returns why the service and the requester
/// were closed.
fn exceed_limit_with_permits() -> (Option<CloseReason>, Option<CloseReason>) {
    let mut w = test_shard();
    let rules = Rules {
        responses: Some(Responses::default()),
        ..only(&[], &["svc"])
    };
    let (requester, service) = (log_in(&mut w, None), log_in(&mut w, Some(rules)));
    w.send(service, "SUB svc 1\r\n");
    w.send(requester, "SUB a 1\r\nSUB b 2\r\n");
    let requests = (0..2000).map(|n| format!("PUB svc {n:0100} 0\r\n\r\n"));
    w.send(requester, requests.collect::<String>());
    w.reconfigure(|config| config.limits.client_memory_max = 20_000);
    (w.ended(service), w.ended(requester))
}

#[test]
fn reply_permits_count() {
    let (service, _) = exceed_limit_with_permits();
    assert_eq!(service, Some(CloseReason::MemoryExceeded));
}

#[test]
fn small_client_is_not_closed_for_the_permits_of_another() {
    let (_, requester) = exceed_limit_with_permits();
    assert_eq!(requester, None);
}

#[test]
fn expired_subscriptions_do_not_count_before_their_removal() {
    for (count_max, bytes_max) in [(1, 0), (0, 1)] {
        for turn_work in [2000, 8000, 32_000] {
            let mut w = TestShard::with(Limits {
                turn_work,
                ..Limits::default()
            });
            let client = w.connect();
            let subs = (0..300).map(|sid| format!("SUB a {sid}\r\nUNSUB {sid} 1\r\n"));
            w.send(client, subs.collect::<String>());
            // A single subscription that still counts would reach these limits.
            w.reconfigure(|config| {
                config.limits.subscriptions_max = count_max;
                config.limits.subscription_bytes_max = bytes_max;
            });
            w.send(client, "PUB a 0\r\n\r\nSUB b b\r\nPUB b 0\r\n\r\n");
            assert!(w.received(client).ends_with("MSG b b 0\r\n\r\n"));
        }
    }
}

#[test]
fn closed_connection_keeps_only_some_of_its_subjects() {
    let mut w = TestShard::new();
    let client = large_subscriber(&mut w);
    w.finish(client);
    let subjects = w
        .engine
        .closed
        .snapshot(0, true, |_| true)
        .unwrap()
        .subjects;
    assert!(subjects.iter().all(|subject| subject.len() == 2000));
    assert!((1..=16 * 1024).contains(&(subjects.len() * 2000)));
}

#[test]
fn shard_may_grow_within_its_share_while_others_exceed_the_limit() {
    let mut s = Shards::new(2, 64);
    let w = s.test_shard(0);
    w.reconfigure(|config| config.limits.client_memory_max = 10 << 20);
    w.sockets.memory_elsewhere = 100 << 20;
    for _ in 0..15 {
        large_subscriber(w);
    }
    assert_eq!(w.engine.stats().closed_for_memory, 0);
}

/// Returns the login of a user from a JWT, whose permissions take about 100 kB.
fn large_login(uses_default_permissions: bool) -> Login {
    let subjects = Vec::from_iter((0..25).map(|n| format!("{n:02000}")));
    let mut login = user(only(&Vec::from_iter(subjects.iter().map(|it| &**it)), &[]));
    if let Login::Granted(user) = &mut login {
        Arc::make_mut(user).terms = Some(Box::new(Terms {
            expires: Time::NEVER,
            subscriptions_max: None,
            payload_bytes_max: None,
            sentinel: None,
            uses_default_permissions,
            origin: Arc::new(Origin {
                key: "U".into(),
                ..Origin::default()
            }),
            flaw: None,
        }));
    }
    login
}

#[test]
fn permissions_of_a_login_count_unless_they_are_shared() {
    for (are_shared, closed) in [(false, 3), (true, 0)] {
        let mut w = test_shard();
        w.reconfigure(|config| config.limits.client_memory_max = 190_000);
        let small = log_in(&mut w, None);
        w.send(small, "SUB a 1\r\n");
        w.sockets.login = large_login(are_shared);
        let clients = [(); 4].map(|()| w.connect());
        let used = w.engine.stats().client_memory as usize;
        assert_eq!(used > 100_000, !are_shared);
        assert_eq!(w.engine.stats().closed_for_memory, closed);
        assert_eq!(w.ended(small), None);
        for client in clients {
            if w.ended(client).is_none() {
                w.finish(client);
            }
        }
        assert!(w.engine.stats().client_memory < 10_000);
    }
}
