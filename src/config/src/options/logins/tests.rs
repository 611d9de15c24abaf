//! Tests for the options and errors of `authorization` blocks.

use std::time::Duration;

use gnatsd_access::auth::UserEntry;
use gnatsd_core::permissions::{AccessLists, Rules};

use super::*;
use crate::test_support::{errors, read_options, warnings as file_warnings};

/// Public user nkey from the NATS documentation.
const NKEY: &str = "UDXU4RCSJNZOIQHZNWXHXORDPRTGNJAHAHFRGZNEEJCPQTT2M7NLCNF4";

fn authorization(text: &str) -> Authorization {
    read_options(&format!("authorization {{ {text} }}")).authorization
}

fn users(text: &str) -> Vec<UserEntry> {
    authorization(text).users.unwrap()
}

#[test]
fn one_user_or_a_token() {
    let single = authorization("user: derek, password: T0pS3cr3t, timeout: 0.4");
    assert_eq!(single.user, "derek");
    assert_eq!(single.password.reveal(), "T0pS3cr3t");
    assert_eq!(single.timeout, Duration::from_millis(400));
    assert_eq!(
        authorization("username: derek; pass: T0pS3cr3t; timeout: 400ms"),
        single
    );
    let token = authorization("TOKEN: $2a$11$abc");
    assert_eq!(token.token.reveal(), "$2a$11$abc");
    assert_eq!(token.timeout, Duration::from_secs(2));
    assert_eq!(authorization(""), Authorization::default());
    assert_eq!(authorization("timeout: -1").timeout, Duration::ZERO);
    assert_eq!(
        authorization("timeout: 0").timeout,
        Authorization::default().timeout
    );
}

#[test]
fn a_list_of_users() {
    let list = users(
        "ADMIN = { publish = \">\", subscribe = \">\" }\n\
         PASS: secret\n\
         default_permissions = { publish = x, subscribe = x }\n\
         users = [\n\
           {user: joe, password: foo, permissions: $ADMIN}\n\
           {username: bob, pass: $PASS}\n\
         ]",
    );
    let of = |subject: &str| {
        let side = AccessLists {
            allow: Some(vec![gnatsd_core::permissions::Entry {
                subject: subject.into(),
                queue: None,
            }]),
            deny: Vec::new(),
        };
        Some(Rules {
            publish: side.clone(),
            subscribe: side,
            ..Rules::default()
        })
    };
    let user = |name: &str, password: &str, subject| UserEntry {
        name: name.to_owned(),
        password: Secret::new(password),
        transport: None,
        account: None,
        nkey: None,
        permissions: of(subject),
    };
    assert_eq!(list, [user("joe", "foo", ">"), user("bob", "secret", "x")]);
    assert_eq!(users("users: []"), []);
    // The default permissions may follow the list. Without any, users may do everything.
    let late = users("users: [{user: a, password: b}]; permissions: {pub: x, sub: x}");
    assert_eq!(late[0].permissions, of("x"));
    assert_eq!(
        users("users: [{user: a, password: b}]")[0].permissions,
        None
    );
}

#[test]
fn nkey_users() {
    let list = users(&format!(
        "users: [{{nkey: {NKEY}}}, {{user: a, password: b}}]"
    ));
    assert_eq!(list[0].name, NKEY);
    assert_eq!(list[0].nkey, nkey::decode_public(NKEY).ok());
    assert!(list[0].nkey.is_some() && list[0].password.is_empty());
    assert_eq!(list[1].nkey, None);
}

#[test]
fn mistakes() {
    let nkey_and_user = format!("users: [{{nkey: {NKEY}, user: a}}]");
    let nkey_and_password = format!("users: [{{nkey: {NKEY}, pass: a}}]");
    for (text, expected) in [
        (
            "user: a, password: b, token: c",
            "1:46: Cannot have a user/pass and token",
        ),
        (
            "password: b, token: c",
            "1:37: Cannot have a user/pass and token",
        ),
        (
            "user: a, users: []",
            "1:33: Can not have a single user/pass and a users array",
        ),
        (
            "users: [], token: c",
            "1:35: Can not have a token and a users array",
        ),
        (
            "users: abc",
            "1:24: users must be a list of blocks such as {user: a, password: b}, not a string",
        ),
        (
            "users: {a: b}",
            "1:24: users must be a list of blocks such as {user: a, password: b}, not a block",
        ),
        (
            "users: [abc]",
            "1:25: users must be a list of blocks such as {user: a, password: b}, not a list with a string",
        ),
        (
            "users: [{user: c}]",
            "1:25: User entry requires a user and a password: without a password, anyone who knows the name \"c\" could log in",
        ),
        (
            "users: [{password: c}]",
            "1:25: User entry requires a user and a password: this one has no \"user\"",
        ),
        (
            "users: [{}]",
            "1:25: User entry requires a user and a password: this one has no \"user\"",
        ),
        (
            "users: [{user: c, password: 5}]",
            "1:45: password must be a string, not a number; put it in quotes",
        ),
        (
            "users: [{nkey: x}]",
            "1:32: Not a valid public nkey for a user",
        ),
        (
            "users: [{nkey: 5}]",
            "1:32: nkey must be a string, not a number; put it in quotes",
        ),
        (
            &nkey_and_user,
            "1:25: Nkey users do not take usernames or passwords",
        ),
        (
            &nkey_and_password,
            "1:25: Nkey users do not take usernames or passwords",
        ),
        (
            "users: [{user: a, password: b, permissions: 5}]",
            "1:61: permissions must be a block in { }, not a number",
        ),
        (
            "default_permissions: 5",
            "1:38: default_permissions must be a block in { }, not a number",
        ),
        (
            "timeout: {}",
            "1:26: timeout must be a duration such as \"2s\" or a number of seconds, not a block",
        ),
        (
            "timeout: soon",
            "1:26: timeout: invalid duration \"soon\"; write it like \"10s\" or \"1m30s\"",
        ),
        (
            "auth_callout { colour: 1 }",
            "1:32: unknown field \"colour\"",
        ),
        (
            "token: 5",
            "1:24: token must be a string, not a number; put it in quotes",
        ),
    ] {
        let errors = errors(&format!("authorization {{ {text} }}"));
        assert_eq!(errors, [format!("t.conf:{expected}")], "{text}");
    }
    assert_eq!(
        errors("authorization: 5"),
        ["t.conf:1:16: authorization must be a block in { }, not a number"]
    );
    // All errors are reported at once.
    assert_eq!(
        errors(
            "authorization {\n users: [\n {user: a}\n 5\n {nkey: x}\n ]\n timeout: soon\n}\nport: x"
        )
        .len(),
        5
    );
}

#[test]
fn users_without_password() {
    let user = "authorization { users: [{user: a}] }\n";
    let map = "tls { cert_file: a, key_file: b, verify_and_map: true }\n";
    for text in [format!("{user}{map}"), format!("{map}{user}")] {
        assert_eq!(errors(&text), [""; 0], "{text}");
    }
    assert_eq!(errors(&format!("{user}tls {{ verify: true }}")).len(), 1);
    assert_eq!(errors(&format!("{user}no_auth_user: a")), [""; 0]);
    assert_eq!(
        errors(&format!("{user}no_auth_user: b")),
        [
            "t.conf:2:15: no_auth_user: \"b\" not present as user or nkey in authorization block",
            "t.conf:1:25: User entry requires a user and a password: without a password, anyone who knows the name \"a\" could log in",
        ]
    );
}

#[test]
fn no_auth_user_must_be_listed() {
    let users = format!("authorization {{ users: [{{user: a, password: b}}, {{nkey: {NKEY}}}] }}");
    for name in ["a", NKEY] {
        let options = read_options(&format!("no_auth_user: {name}\n{users}"));
        assert_eq!(options.authorization.no_auth_user.as_deref(), Some(name));
        assert_eq!(
            options.authorization.users.map(|users| users.len()),
            Some(2)
        );
    }
    assert_eq!(
        errors(&format!("no_auth_user: c\n{users}")),
        ["t.conf:1:15: no_auth_user: \"c\" not present as user or nkey in authorization block"]
    );
    assert_eq!(
        errors("no_auth_user: c"),
        ["t.conf:1:15: no_auth_user: \"c\" present, but users/nkeys are not defined"]
    );
    assert_eq!(errors("no_auth_user: 5").len(), 1);
    assert_eq!(
        read_options("no_auth_user: ''").authorization.no_auth_user,
        None
    );
}

#[test]
fn warnings_of_the_file() {
    assert_eq!(
        file_warnings(
            "authorization { users: [{user: a, password: b, bogus: 1}], bagus: 1, V: 1, timeout: $V }"
        ),
        [
            "t.conf:1:48: unknown field \"bogus\"",
            "t.conf:1:60: unknown field \"bagus\"",
        ]
    );
    for (text, seconds) in [("61", "61"), ("60.5", "60.5"), ("\"2m\"", "120")] {
        let expected = format!(
            "t.conf:1:26: timeout of {seconds} seconds is high, consider keeping it under 60 seconds; \
             possibly caused by an unquoted duration: use \"1m\" instead of 1m"
        );
        let text = format!("authorization {{ timeout: {text} }}");
        assert_eq!(file_warnings(&text), [expected], "{text}");
    }
    assert_eq!(file_warnings("authorization { timeout: 60 }"), [""; 0]);
    // Default permissions are reported once, and only if a user has them.
    let users = "users: [{user: a, password: b}, {user: c, password: d}]";
    let lacking = "permissions: {publish: x}";
    let warned = file_warnings(&format!("authorization {{ {users}, {lacking} }}"));
    assert_eq!(warned.len(), 1, "{warned:?}");
    assert!(
        warned[0]
            .contains("permissions of users without their own name no subject to subscribe to")
    );
    let warned = file_warnings(&format!("authorization {{ users: [], {lacking} }}"));
    assert_eq!(warned, [""; 0]);
}

#[test]
fn no_secret_is_shown() {
    let text = "authorization { user: hugo, password: geheim, users: [geheim, [geheim], {user: a, password: geheim, \
                permissions: geheim}, {nkey: geheim}, {pass: geheim}], token: geheim, geheim }";
    let all = errors(text).join("\n");
    assert!(!all.is_empty() && !all.contains("geheim"), "{all}");
    let options = read_options("authorization { users: [{user: a, password: geheim}] }");
    let shown = format!("{options:?}");
    assert!(
        shown.contains("\"a\"") && !shown.contains("geheim"),
        "{shown}"
    );
}

#[test]
fn permissions_without_a_list_of_users_are_refused() {
    let account = "accounts { A { users: [{user: b, password: p}] } }";
    for (login, rest) in [("user: a", ""), ("token: t", ""), ("", ""), ("", account)] {
        let text = format!("authorization {{ permissions {{ pub: x, sub: x }}, {login} }}\n{rest}");
        let found = crate::test_support::errors(&text).concat();
        assert!(found.contains("would restrict nobody"), "{text}: {found}");
    }
}
