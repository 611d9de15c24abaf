//! Tests of connections that wait for several things at once.

use std::sync::Arc;

use super::lanes::Shards;
use super::rights::{all_but, config_with_users, log_in, user};
use super::test_shard::{TestShard, millis};
use super::tickets::{publish, send_alone};
use crate::auth::Login;
use crate::engine::connections::Wait;
use crate::engine::parts::Parts;
use crate::engine::{EngineConfig, Limits};

fn short_turns() -> EngineConfig {
    EngineConfig {
        limits: Limits {
            turn_work: 4000,
            pending_bytes_max: 100_000,
            ..Limits::default()
        },
        ..config_with_users()
    }
}

/// Returns 500 subscriptions to `subject`.
fn subscriptions(subject: &str) -> String {
    (0..500).map(|n| format!("SUB {subject} {n}\r\n")).collect()
}

/// Applies the options again without running a turn. Each client then gets the result `login`.
fn begin_reload(w: &mut TestShard, login: Login) {
    w.sockets.login = login;
    w.engine
        .reconfigure(Arc::clone(&w.engine.parts.cx.config), w.now);
}

#[test]
fn throttling_ends_neither_a_review_nor_a_login() {
    for reason in [Wait::Review, Wait::Login] {
        let mut w = TestShard::configured(short_turns());
        let (writer, reader) = (log_in(&mut w, None), log_in(&mut w, None));
        w.send(writer, subscriptions("other") + "SUB secret S\r\n");
        w.send(reader, subscriptions("wide"));
        w.set_room(reader, 1);
        w.add_input(writer, publish("wide", 150));
        while !w.engine.deliveries.has_held() {
            w.turn();
        }
        let denial = user(all_but(&[], &["secret"]));
        let is_login = matches!(reason, Wait::Login);
        let login = if is_login {
            Login::Pending
        } else {
            denial.clone()
        };
        begin_reload(&mut w, login);
        let Parts {
            cx,
            connections,
            interest,
            ..
        } = &mut w.engine.parts;
        connections.update_client(cx, interest, &mut w.sockets, writer);
        w.sockets.login = denial.clone();
        while w.connection(writer).waits_for(Wait::Delivery) {
            w.turn();
        }
        let connection = w.connection(writer);
        assert!(connection.waits_for(Wait::Subscriber));
        assert!(connection.waits_for(reason));
        w.complete_login(writer, 1, denial);
        w.advance(millis(20));
        w.send(writer, "PUB secret 0\r\n\r\nPING\r\n");
        assert_eq!(
            w.received(writer),
            "-ERR 'Permissions Violation for Subscription to \"secret\" (sid S)'\r\nPONG\r\n"
        );
    }
}

#[test]
fn review_does_not_end_the_wait_for_room() {
    let mut s = Shards::configured(2, 1, &short_turns());
    let writer = (0, log_in(s.test_shard(0), None));
    let reader = (1, log_in(s.test_shard(1), None));
    s.send(writer, subscriptions("other") + "SUB secret S\r\n");
    s.send(reader, "SUB a 1\r\n");
    for _ in 0..3 {
        send_alone(&mut s, writer, publish("a", 1));
    }
    let w = s.test_shard(0);
    begin_reload(w, user(all_but(&[], &["secret"])));
    w.run_until_idle();
    assert!(w.connection(writer.1).waits_for(Wait::Room));
    assert!(s.received(writer).contains("\"secret\" (sid S)"));
    s.run_until_idle();
    assert_eq!(s.received(reader).matches("MSG").count(), 3);
}
