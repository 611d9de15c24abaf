//! Tests of options that change while connections are open.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use super::lanes::Shards;
use super::rights::{config_with_users, is_logged, log_in, only, test_shard, user};
use super::test_shard::{TestShard, config, info, millis};
use crate::auth::{AuthRules, Login, Refusal};
use crate::client::CloseReason;
use crate::engine::{EngineConfig, Limits, NewConnection, Next};
use crate::interest::ConnKey;
use crate::proto::info::ServerInfo;

const VIOLATION: &str = "-ERR 'Authorization Violation'\r\n";

/// Per-turn work budget that only allows a few connections to be reconfigured.
const SMALL_TURN_WORK: usize = 64 * 1024;

fn removed(subject: &str, sid: u32) -> String {
    format!("-ERR 'Permissions Violation for Subscription to \"{subject}\" (sid {sid})'\r\n")
}

#[test]
fn limits_apply_to_open_connections() {
    let mut w = TestShard::new();
    let (a, b) = (w.connect(), w.connect());
    w.send(a, "SUB a 1\r\nPUB a 5\r\nhello\r\n");
    w.send(b, "SUB a 1\r\n");
    assert_eq!(w.received(a), "MSG a 1 5\r\nhello\r\n");
    w.reconfigure(|config| {
        config.limits.payload_bytes_max = 4;
        config.limits.subscriptions_max = 1;
    });
    w.send(a, "SUB b 2\r\nPUB a 4\r\nhell\r\n");
    assert_eq!(
        w.received(a),
        "-ERR 'Maximum Subscriptions Exceeded'\r\nMSG a 1 4\r\nhell\r\n"
    );
    w.send(a, "PUB a 5\r\nhello\r\n");
    assert_eq!(w.received(a), "-ERR 'Maximum Payload Violation'\r\n");
    assert_eq!(w.received(b), "MSG a 1 4\r\nhell\r\n");
}

#[test]
fn shorter_ping_interval_applies_to_the_current_one() {
    let mut w = TestShard::new();
    let a = w.connect();
    w.advance(Duration::from_secs(10));
    w.reconfigure(|config| config.limits.ping_interval = Duration::from_secs(4));
    w.advance(Duration::from_secs(4));
    assert_eq!(w.received(a), "PING\r\n");
    w.send(a, "PONG\r\n");
    w.advance(Duration::from_secs(4));
    assert_eq!(w.received(a), "PING\r\n", "and no timer is left over");
}

#[test]
fn log_levels_change_at_once() {
    let mut w = TestShard::new();
    w.reconfigure(|config| config.debug = false);
    let a = w.connect();
    w.finish(a);
    assert_eq!(w.log.len(), 0, "{:?}", w.log);
}

#[test]
fn new_permissions_apply_to_live_connections() {
    let mut w = test_shard();
    let reader = log_in(&mut w, None);
    w.send(reader, "SUB a 1\r\nSUB b.> 2\r\nSUB > 3\r\nPING\r\n");
    w.received(reader);
    w.sockets.login = user(only(&["a"], &["b.>"]));
    w.reconfigure(|_| {});
    assert_eq!(
        w.received(reader),
        format!("{}{}", removed("a", 1), removed(">", 3))
    );
    assert!(is_logged(
        &w,
        "Removed sub \"a\" for user \"u\" - not authorized"
    ));
    w.send(reader, "PUB b.x 0\r\n\r\nPING\r\n");
    assert_eq!(
        w.received(reader),
        "-ERR 'Permissions Violation for Publish to \"b.x\"'\r\nPONG\r\n"
    );
    // Without a login, everything is allowed again.
    w.reconfigure(|config| config.auth = AuthRules::default());
    w.send(reader, "SUB a 4\r\nPUB b.x 0\r\n\r\nPUB a 0\r\n\r\n");
    assert_eq!(w.received(reader), "MSG b.x 2 0\r\n\r\nMSG a 4 0\r\n\r\n");
    w.engine.check_invariants();
}

#[test]
fn clients_that_may_no_longer_log_in_are_closed() {
    let mut w = TestShard::new();
    let (connected, silent) = (w.connect_with("\"user\":\"u\""), w.open());
    w.received(silent);
    w.sockets.login = Login::Refused(Refusal::default());
    w.reconfigure(|config| config.auth = config_with_users().auth);
    for key in [connected, silent] {
        assert_eq!(w.received(key), VIOLATION);
        assert_eq!(w.ended(key), Some(CloseReason::AuthenticationFailure));
    }
    assert!(is_logged(&w, "cid:1 - Authorization Error - User \"u\""));
}

#[test]
fn login_is_no_longer_needed_without_users() {
    let mut w = test_shard();
    let a = w.open();
    w.received(a);
    w.reconfigure(|config| config.auth = AuthRules::default());
    w.send(a, "PING\r\n");
    assert_eq!(w.received(a), "PONG\r\n");
    w.advance(Duration::from_secs(5));
    assert_eq!(w.ended(a), None, "the login timeout no longer applies");
}

#[test]
fn pending_login_is_checked_with_the_new_options() {
    let mut w = test_shard();
    w.sockets.login = Login::Pending;
    let a = w.open();
    w.received(a);
    w.send(a, "CONNECT {\"verbose\":true}\r\nSUB a 1\r\nPING\r\n");
    w.reconfigure(|_| {});
    assert_eq!(w.sockets.logins.len(), 1);
    w.sockets.login = user(only(&[], &["b"]));
    // The result comes from the old users.
    w.complete_login(a, 1, user(only(&[], &["a"])));
    assert_eq!(w.sockets.logins.len(), 2);
    assert_eq!(
        w.received(a),
        "+OK\r\n-ERR 'Permissions Violation for Subscription to \"a\"'\r\nPONG\r\n"
    );
}

#[test]
fn client_waits_while_its_password_is_compared_again() {
    let mut w = test_shard();
    let a = log_in(&mut w, None);
    w.send(a, "SUB a 1\r\n");
    w.sockets.login = Login::Pending;
    w.reconfigure(|_| {});
    w.send(a, "PUB a 0\r\n\r\nPING\r\n");
    assert_eq!(w.received(a), "");
    w.complete_login(a, 1, user(only(&["a"], &[])));
    assert_eq!(w.received(a), format!("{}PONG\r\n", removed("a", 1)));
    w.reconfigure(|_| {});
    w.complete_login(a, 1, Login::Refused(Refusal::default()));
    assert_eq!(w.received(a), VIOLATION);
}

#[test]
fn info_is_only_sent_if_it_has_changed() {
    let mut w = TestShard::new();
    let a = w.connect_with("\"protocol\":1");
    w.send(a, "PING\r\n");
    w.received(a);
    w.reconfigure(|config| config.limits.ping_max = 7);
    assert_eq!(w.received(a), "");
    w.reconfigure(|config| config.info.max_payload = 7);
    let got = w.received(a);
    assert!(
        got.starts_with("INFO {") && got.contains("\"max_payload\":7"),
        "{got}"
    );
}

#[test]
fn info_that_changed_during_a_tls_handshake_is_sent_again() {
    for misses_info in [false, true] {
        let mut w = TestShard::new();
        let key = w.sockets.open();
        let opening = NewConnection {
            is_greeted: true,
            misses_info,
            ..NewConnection::new(1, Ipv4Addr::LOCALHOST.into(), 1000)
        };
        w.engine.open(&mut w.sockets, key, opening, w.now);
        w.send(
            key,
            "CONNECT {\"verbose\":false,\"protocol\":1}\r\nPING\r\n",
        );
        let got = w.received(key);
        assert!(got.starts_with("PONG\r\n"), "{got}");
        assert_eq!(got.contains("INFO {"), misses_info, "{got}");
    }
}

/// Runs turns until all connections are updated. Returns the number of turns.
fn turns_to_update(w: &mut TestShard) -> usize {
    let mut turns = 0;
    while w.engine.is_reconfiguring() {
        let next = w.turn();
        assert!(next == Next::Again || !w.engine.is_reconfiguring());
        turns += 1;
    }
    turns
}

#[test]
fn many_connections_are_updated_over_several_turns() {
    const CONNECTIONS: usize = 500;
    let mut w = TestShard::with(Limits {
        turn_work: SMALL_TURN_WORK,
        ..Limits::default()
    });
    let keys: Vec<ConnKey> = (0..CONNECTIONS)
        .map(|_| w.connect_with("\"protocol\":1"))
        .collect();
    for &key in &keys {
        w.send(key, "PING\r\n");
        w.received(key);
    }
    let mut changed = (*w.engine.parts.cx.config).clone();
    changed.info.max_payload = 7;
    w.engine.reconfigure(Arc::new(changed), w.now);
    // A client with input is served in the first turn, with the new options.
    let last = keys[CONNECTIONS - 1];
    w.add_input(last, "PING\r\n");
    w.turn();
    let got = w.received(last);
    assert!(
        got.contains("\"max_payload\":7") && got.ends_with("PONG\r\n"),
        "{got}"
    );
    let updated = keys.iter().filter(|&&key| !w.received(key).is_empty());
    let updated = updated.count();
    assert!((1..CONNECTIONS / 10).contains(&updated), "{updated}");
    let turns = turns_to_update(&mut w);
    assert!((10..CONNECTIONS).contains(&turns), "{turns}");
    let missing = keys.iter().filter(|&&key| w.received(key).is_empty());
    assert_eq!(missing.count(), updated + 1);
}

#[test]
fn many_subscriptions_are_checked_over_several_turns() {
    const SUBSCRIPTIONS: u32 = 10_000;
    let mut w = test_shard();
    let (reader, writer) = (log_in(&mut w, None), log_in(&mut w, None));
    for sid in 0..SUBSCRIPTIONS {
        let subject = if sid % 2 == 0 { "a" } else { "b" };
        w.add_input(reader, format!("SUB {subject}.{sid} {sid}\r\n"));
    }
    w.run_until_idle();
    w.sockets.login = user(only(&["b.>"], &["b.>"]));
    w.engine
        .reconfigure(Arc::clone(&w.engine.parts.cx.config), w.now);
    w.add_input(reader, "PING\r\n");
    w.turn();
    // The subscription that has been checked last so far must not receive messages any more.
    let (last, last_allowed) = (SUBSCRIPTIONS - 2, SUBSCRIPTIONS - 1);
    w.sockets.login = log_in_result_of_admin();
    w.add_input(
        writer,
        format!("PUB a.{last} 0\r\n\r\nPUB b.{last_allowed} 0\r\n\r\n"),
    );
    w.turn();
    assert!(w.engine.is_reconfiguring());
    assert!(turns_to_update(&mut w) > 3);
    w.run_until_idle();
    let got = w.received(reader);
    assert!(got.ends_with("PONG\r\n"), "the PING waits for the check");
    let errors = got.matches("-ERR").count();
    assert_eq!(errors, SUBSCRIPTIONS as usize / 2);
    assert_eq!(got.matches("MSG").count(), 1, "only the allowed one");
    let allowed = w.engine.stats().interest.subscriptions;
    assert_eq!(allowed, u64::from(SUBSCRIPTIONS) / 2);
    let lines = w.log.iter().chain(&w.sockets.log);
    let removed = lines.filter(|line| line.text.starts_with("Removed sub "));
    assert_eq!(removed.count(), 1000, "not more than the log can take");
    assert!(is_logged(&w, "Removed 4000 more subs - not authorized"));
    w.engine.check_invariants();
}

fn log_in_result_of_admin() -> Login {
    Login::Granted(Arc::new(crate::auth::User {
        name: "admin".into(),
        permissions: None,
        account: None,
        terms: None,
    }))
}

/// Server with two shards, and a subscriber to `a` on the second one.
struct TwoShards {
    shards: Shards,
    publisher: (usize, ConnKey),
    subscriber: (usize, ConnKey),
}

impl TwoShards {
    fn new() -> Self {
        let mut shards = Shards::configured(2, 4, &config_with_users());
        for at in 0..2 {
            shards.test_shard(at).sockets.login = log_in_result_of_admin();
        }
        let (publisher, subscriber) = (shards.connect(0, ""), shards.connect(1, ""));
        shards.send(subscriber, "SUB a 1\r\n");
        TwoShards {
            shards,
            publisher,
            subscriber,
        }
    }

    /// Switches both shards to a configuration that denies subscribing to `a`.
    fn forbid(&mut self) {
        for at in 0..2 {
            let shard = self.shards.test_shard(at);
            shard.sockets.login = user(only(&["a"], &["b"]));
            shard.sockets.next_config = Some(Arc::new(EngineConfig {
                info: ServerInfo {
                    max_payload: 7,
                    ..info()
                },
                ..config_with_users()
            }));
        }
    }
}

#[test]
fn message_after_a_change_meets_the_new_permissions() {
    let mut w = TwoShards::new();
    w.forbid();
    // The second shard receives the message before it has updated any connection.
    let publisher = w.publisher.1;
    let first = w.shards.test_shard(0);
    first.add_input(publisher, "PUB a 0\r\n\r\nPING\r\n");
    first.run_until_idle();
    assert_eq!(first.received(publisher), "PONG\r\n");
    w.shards.run_until_idle();
    assert_eq!(w.shards.received(w.subscriber), removed("a", 1));
}

#[test]
fn message_before_a_change_meets_the_old_permissions() {
    let mut w = TwoShards::new();
    let publisher = w.publisher.1;
    let first = w.shards.test_shard(0);
    first.add_input(publisher, "PUB a 0\r\n\r\nPING\r\n");
    first.run_until_idle();
    assert_eq!(first.received(publisher), "PONG\r\n");
    // The message has been confirmed, but the second shard has not received it yet.
    let second = w.shards.test_shard(1);
    let now = second.now;
    second
        .engine
        .prepare_reconfiguration(&mut second.sockets, now);
    w.forbid();
    w.shards.run_until_idle();
    assert_eq!(
        w.shards.received(w.subscriber),
        format!("MSG a 1 0\r\n\r\n{}", removed("a", 1))
    );
}

#[test]
fn local_receivers_are_updated_before_a_message() {
    let mut w = test_shard();
    let (writer, reader) = (log_in(&mut w, None), log_in(&mut w, None));
    w.send(reader, "SUB a 1\r\nSUB a q 2\r\n");
    w.sockets.login = user(only(&["a"], &["b"]));
    w.engine
        .reconfigure(Arc::clone(&w.engine.parts.cx.config), w.now);
    w.add_input(writer, "PUB a 0\r\n\r\n".repeat(3));
    w.run_until_idle();
    assert_eq!(
        w.received(reader),
        format!("{}{}", removed("a", 1), removed("a", 2))
    );
}

#[test]
fn publisher_waits_if_many_receivers_are_outdated() {
    const RECEIVERS: usize = 300;
    let mut w = TestShard::configured(EngineConfig {
        limits: Limits {
            turn_work: SMALL_TURN_WORK,
            ..Limits::default()
        },
        ..config()
    });
    let writer = w.connect();
    let readers: Vec<ConnKey> = (0..RECEIVERS).map(|_| w.connect()).collect();
    for &reader in &readers {
        w.send(reader, "SUB a 1\r\n");
    }
    w.engine
        .reconfigure(Arc::clone(&w.engine.parts.cx.config), w.now);
    w.add_input(writer, "PUB a 0\r\n\r\nPING\r\n");
    w.turn();
    assert_eq!(w.received(writer), "");
    w.run_until_idle();
    assert_eq!(w.received(writer), "PONG\r\n");
    for &reader in &readers {
        assert_eq!(w.received(reader), "MSG a 1 0\r\n\r\n");
    }
    w.advance(millis(1));
}
