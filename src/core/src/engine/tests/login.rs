//! Tests of logins: operations before CONNECT, results of a login, and its timeout.

use std::sync::Arc;
use std::time::Duration;

use super::test_shard::{TestShard, config, millis};
use crate::auth::{AuthRules, Login, Refusal, Secret, User};
use crate::client::CloseReason;
use crate::engine::EngineConfig;
use crate::interest::ConnKey;

const VIOLATION: &str = "-ERR 'Authorization Violation'\r\n";
const LOGIN: &str = "CONNECT {\"verbose\":false,\"user\":\"u\",\"pass\":\"geheim\"}\r\n";

fn user(name: &str) -> Arc<User> {
    Arc::new(User {
        name: name.into(),
        permissions: None,
        account: None,
        terms: None,
    })
}

fn shard_with_auth(login: Login, rules: AuthRules) -> TestShard {
    let rules = AuthRules {
        is_required: true,
        timeout: Duration::from_secs(1),
        ..rules
    };
    let mut w = TestShard::configured(EngineConfig {
        auth: rules,
        ..config()
    });
    w.sockets.login = login;
    w
}

/// Opens a connection that has received INFO and sent nothing.
fn open_without_login(w: &mut TestShard) -> ConnKey {
    let key = w.open();
    assert!(w.received(key).starts_with("INFO {"));
    key
}

fn log(w: &TestShard) -> Vec<&str> {
    let lines = w.log.iter().chain(&w.sockets.log);
    lines.map(|line| line.text.as_str()).collect()
}

#[test]
fn operations_before_connect_are_refused() {
    for first in [
        "PING\r\n",
        "SUB a 1\r\n",
        "PUB a 1\r\nx\r\n",
        "+OK\r\n",
        "INFO {}\r\n",
        "\r\n",
    ] {
        let mut w = shard_with_auth(Login::Granted(user("u")), AuthRules::default());
        let a = open_without_login(&mut w);
        w.send(a, first);
        assert_eq!(w.received(a), VIOLATION, "{first:?}");
        assert_eq!(w.ended(a), Some(CloseReason::AuthenticationFailure));
        assert!(w.sockets.logins.is_empty());
        assert_eq!(w.engine.stats().interest.subscriptions, 0);
    }
    let mut w = shard_with_auth(Login::Granted(user("u")), AuthRules::default());
    let a = open_without_login(&mut w);
    w.send(a, "CX");
    assert_eq!(w.received(a), "-ERR 'Unknown Protocol Operation'\r\n");
}

#[test]
fn valid_credentials_are_accepted() {
    let mut w = shard_with_auth(Login::Granted(user("u")), AuthRules::default());
    let a = open_without_login(&mut w);
    w.send(a, format!("{LOGIN}SUB a 1\r\nPUB a 1\r\nx\r\nPING\r\n"));
    assert_eq!(w.received(a), "MSG a 1 1\r\nx\r\nPONG\r\n");
    let (_, shown, nonce) = &w.sockets.logins[0];
    assert_eq!(shown.user.as_deref(), Some("u"));
    assert_eq!(shown.password, Some(Secret::new("geheim")));
    assert_eq!((w.sockets.logins.len(), *nonce), (1, None));
    // The login timeout has no effect after a successful login.
    w.advance(Duration::from_secs(5));
    assert_eq!(w.ended(a), None);
}

#[test]
fn refusal_logs_the_user_only_with_a_user_list() {
    for (has_users, line) in [
        (false, "127.0.0.1:1000 - cid:1 - Authorization Error"),
        (
            true,
            "127.0.0.1:1000 - cid:1 - Authorization Error - User \"u\"",
        ),
    ] {
        let refusal = Refusal {
            detail: Some("Signature missing"),
            ..Refusal::default()
        };
        let rules = AuthRules {
            has_users,
            ..AuthRules::default()
        };
        let mut w = shard_with_auth(Login::Refused(refusal), rules);
        let a = open_without_login(&mut w);
        w.send(a, format!("{LOGIN}SUB a 1\r\nPING\r\n"));
        assert_eq!(w.received(a), VIOLATION);
        assert_eq!(w.ended(a), Some(CloseReason::AuthenticationFailure));
        let log = log(&w);
        let at = log.iter().position(|l| *l == line).expect("an error line");
        assert!(log[at - 1].ends_with("Signature missing"));
        assert!(!log.iter().any(|l| l.contains("geheim")));
    }
}

#[test]
fn credentials_are_checked_before_the_protocol() {
    let mut w = shard_with_auth(Login::Refused(Refusal::default()), AuthRules::default());
    let a = open_without_login(&mut w);
    w.send(a, "CONNECT {\"protocol\":9}\r\n");
    assert_eq!(w.received(a), VIOLATION);
}

#[test]
fn missing_connect_times_out() {
    let mut w = shard_with_auth(Login::Granted(user("u")), AuthRules::default());
    let silent = open_without_login(&mut w);
    let dripping = open_without_login(&mut w);
    for byte in "CONNECT {".bytes() {
        w.send(dripping, [byte]);
        w.advance(millis(100));
    }
    assert_eq!((w.ended(silent), w.ended(dripping)), (None, None));
    w.advance(millis(101));
    for key in [silent, dripping] {
        assert_eq!(w.received(key), "-ERR 'Authentication Timeout'\r\n");
        assert_eq!(w.ended(key), Some(CloseReason::AuthenticationTimeout));
    }
}

#[test]
fn pending_login_holds_back_later_input() {
    let mut w = shard_with_auth(Login::Pending, AuthRules::default());
    let a = open_without_login(&mut w);
    w.send(a, format!("{LOGIN}SUB a 1\r\nPUB a 1\r\nx\r\nPING\r\n"));
    w.send(a, "PUB a 1\r\ny\r\n");
    w.advance(Duration::from_secs(2));
    assert_eq!((w.received(a).as_str(), w.ended(a)), ("", None));
    // This result is for an earlier connection with the same key.
    w.complete_login(a, 77, Login::Refused(Refusal::default()));
    assert_eq!(w.ended(a), None);
    w.complete_login(a, 1, Login::Granted(user("u")));
    assert_eq!(
        w.received(a),
        "MSG a 1 1\r\nx\r\nPONG\r\nMSG a 1 1\r\ny\r\n"
    );
    // A second result for the same login is ignored.
    w.complete_login(a, 1, Login::Refused(Refusal::default()));
    assert_eq!(w.ended(a), None);

    let b = open_without_login(&mut w);
    w.send(b, LOGIN);
    let late = Refusal {
        is_late: true,
        ..Refusal::default()
    };
    w.complete_login(b, 2, Login::Refused(late));
    assert_eq!(w.received(b), "-ERR 'Authentication Timeout'\r\n");
    assert_eq!(w.ended(b), Some(CloseReason::AuthenticationTimeout));
}

#[test]
fn client_without_credentials_becomes_the_anonymous_user() {
    let rules = || AuthRules {
        anonymous: Some(user("guest")),
        ..AuthRules::default()
    };
    let mut w = shard_with_auth(Login::Refused(Refusal::default()), rules());
    for first in [
        "",
        "CONNECT {\"verbose\":false}\r\n",
        "CONNECT {\"verbose\":false,\"user\":\"\"}\r\n",
    ] {
        let a = open_without_login(&mut w);
        w.send(a, format!("{first}PING\r\n"));
        assert_eq!(w.received(a), "PONG\r\n");
        let name = w.engine.parts.connections.get(a).unwrap().user_name();
        assert_eq!(name, "guest");
    }
    assert!(w.sockets.logins.is_empty());
    let wrong = open_without_login(&mut w);
    w.send(wrong, LOGIN);
    assert_eq!(w.received(wrong), VIOLATION);
}

#[test]
fn second_connect_logs_in_again() {
    let mut w = shard_with_auth(Login::Granted(user("u")), AuthRules::default());
    let a = open_without_login(&mut w);
    w.send(a, format!("{LOGIN}SUB a 1\r\nPING\r\n"));
    assert_eq!(w.received(a), "PONG\r\n");
    w.sockets.login = Login::Refused(Refusal::default());
    w.send(a, "CONNECT {\"pass\":\"falsch\"}\r\n");
    assert_eq!(w.received(a), VIOLATION);
    let (_, shown, _) = &w.sockets.logins[1];
    assert_eq!(shown.user.as_deref(), Some("u"));
    assert_eq!(shown.password, Some(Secret::new("falsch")));
}

#[test]
fn unread_connect_prevents_the_login_timeout() {
    let mut w = shard_with_auth(Login::Granted(user("u")), AuthRules::default());
    let a = open_without_login(&mut w);
    w.add_input(a, format!("{LOGIN}PING\r\n"));
    // After a pause of the process, the timeout is checked before the socket is read.
    w.jump_unread(Duration::from_secs(60));
    assert_eq!((w.received(a).as_str(), w.ended(a)), ("PONG\r\n", None));
}

#[test]
fn unanswered_login_times_out() {
    let mut w = shard_with_auth(Login::Pending, AuthRules::default());
    let a = open_without_login(&mut w);
    w.send(a, LOGIN);
    w.advance(Duration::from_secs(59));
    assert_eq!(w.received(a), "");
    w.advance(Duration::from_secs(2));
    assert_eq!(w.received(a), "-ERR 'Authentication Timeout'\r\n");
    w.complete_login(a, 1, Login::Granted(user("u")));
    assert_eq!(w.ended(a), Some(CloseReason::AuthenticationTimeout));
}

#[test]
fn many_logins_are_spread_over_turns() {
    let mut w = shard_with_auth(Login::Granted(user("u")), AuthRules::default());
    let a = open_without_login(&mut w);
    w.add_input(a, LOGIN.repeat(1000));
    w.turn();
    let handled = w.sockets.logins.len();
    assert!((100..500).contains(&handled), "{handled}");
    w.run_until_idle();
    assert_eq!(w.sockets.logins.len(), 1000);
}

#[test]
fn nkey_seed_is_redacted_in_the_log() {
    let rules = AuthRules {
        has_users: true,
        ..AuthRules::default()
    };
    let mut w = shard_with_auth(Login::Refused(Refusal::default()), rules);
    let key = "UCNGL4W5QX66CFX6A6DCBVDH5VOHMI7B2UZZU7TXAUQQSI2JPHULCKBR";
    for (nkey, shown) in [
        (key, key),
        (&key.replacen('U', "S", 1), "[REDACTED]"),
        (
            "SUAMLK2ZNL35WSMW37E7UD4VZ7ELPKW7DHC3BWBSD2GCZ7IUQQXZIORRBU",
            "[REDACTED]",
        ),
    ] {
        let a = open_without_login(&mut w);
        w.send(
            a,
            format!("CONNECT {{\"nkey\":\"{nkey}\",\"sig\":\"x\"}}\r\n"),
        );
        assert_eq!(w.received(a), VIOLATION);
        assert!(w.count_log_lines(&format!("Authorization Error - Nkey \"{shown}\"")) >= 1);
    }
    let errors = w.count_log_lines("Authorization Error");
    assert_eq!((errors, w.count_log_lines("REDACTED")), (3, 2));
}
