//! Tests for the warnings about missing or weak logins.

use super::*;
use crate::test_support::{read_text, warnings as file_warnings};

const OPEN: &str = "no user and no token: nobody has to log in";

/// Returns a bcrypt hash with this cost.
fn hash(cost: u32) -> String {
    format!("$2b${cost:02}$abcdefghijklmnopqrstuuLZYjhNQAOdpbzt4WxWlUHjv1wsyH5DG")
}

fn warned(text: &str, flags: &[&str]) -> Vec<String> {
    warnings(&read_text(text).ok().unwrap().0, flags)
}

#[test]
fn plaintext_passwords_are_reported() {
    let hash = hash(14);
    let nkey = "UDXU4RCSJNZOIQHZNWXHXORDPRTGNJAHAHFRGZNEEJCPQTT2M7NLCNF4";
    for (text, is_plain) in [
        ("user: a, password: b", true),
        (&format!("user: a, password: '{hash}'"), false),
        ("token: t", true),
        (&format!("token: '{hash}'"), false),
        (
            "users: [{user: a, password: b}, {user: c, password: d}]",
            true,
        ),
        (
            &format!("users: [{{user: a, password: '{hash}'}}], PASS: b"),
            false,
        ),
        (&format!("users: [{{nkey: {nkey}}}]"), false),
        ("users: []", false),
    ] {
        let expected: &[&str] = if is_plain { &[PLAINTEXT] } else { &[] };
        let text = format!("authorization {{ {text} }}");
        assert_eq!(warned(&text, &[]), expected, "{text}");
        assert_eq!(warned(&text, &["--user"]), expected, "{text}");
    }
}

#[test]
fn open_logins_are_reported() {
    let nameless = "a password without a user name is none: nobody has to log in";
    for (text, expected) in [
        ("authorization { }", format!("t.conf:1:1: {OPEN}")),
        ("authorization { token: '' }", format!("t.conf:1:1: {OPEN}")),
        (
            "authorization { timeout: 1 }",
            format!("t.conf:1:1: {OPEN}"),
        ),
        (
            "port: 1\n AUTHORIZATION { user: '' }",
            format!("t.conf:2:2: {OPEN}"),
        ),
        (
            "authorization { password: geheim }",
            format!("t.conf:1:1: {nameless}"),
        ),
        (
            "authorization { user: joe }",
            "t.conf:1:1: user \"joe\" has no password, the name is enough to log in".to_owned(),
        ),
    ] {
        assert_eq!(warned(text, &[]), [expected], "{text}");
    }
    // Variables and simple values are not login settings.
    for text in [
        "",
        "port: 1",
        "auth_name: x",
        "AUTH { a: 1 }\nmine: $AUTH",
        "authorization { users: [] }",
    ] {
        assert_eq!(warned(text, &[]), [""; 0], "{text}");
    }
}

#[test]
fn flags_are_named_beside_the_block() {
    let only = format!("--auth: {OPEN}");
    assert_eq!(warned("", &["--auth"]), [only]);
    let both = format!("t.conf:2:1, --user, -pass: {OPEN}");
    let text = "\nauthorization { timeout: 2 }";
    assert_eq!(warned(text, &["--user", "-pass"]), [both]);
}

#[test]
fn high_bcrypt_costs_are_reported() {
    let high = |place: &str, owner: &str, cost: u32, seconds: u32| {
        format!(
            "t.conf:{place}: {owner}: bcrypt cost {cost} is high, a login takes about {seconds} s; consider 11"
        )
    };
    let (low, slow, never) = (hash(14), hash(15), hash(31));
    let users = format!(
        "authorization {{ users: [\n{{user: a, password: '{low}'}}\n{{user: \"b\\n\", password: '{slow}'}}\n\
         {{user: c, password: '{never}'}}\n{{user: d, password: 'x{slow}'}} ] }}"
    );
    assert_eq!(
        file_warnings(&users),
        [
            high("3:1", "user \"b\\n\"", 15, 1),
            high("4:1", "user \"c\"", 31, 104_857)
        ]
    );
    for (text, owner) in [("user: a, pass", "user \"a\""), ("token", "token")] {
        let with = |hash: &str| warned(&format!("authorization {{ {text}: '{hash}' }}"), &[]);
        assert_eq!(with(&low), [""; 0], "{text}");
        assert_eq!(with(&slow), [high("1:1", owner, 15, 1)], "{text}");
        // Cost 32 does not exist.
        for damaged in [&hash(32), &low[..59]] {
            let lost = "the bcrypt hash is not valid, nobody can log in with it";
            assert_eq!(with(damaged), [format!("t.conf:1:1: {owner}: {lost}")]);
        }
    }
}

#[test]
fn user_of_a_certificate_is_reported_if_websocket_asks_for_none() {
    let tls = "tls { cert_file: c, key_file: k, verify_and_map: true }";
    let with = |keys: &str| {
        let text = format!("authorization {{ user: joe }}\n{tls}\nwebsocket {{ port: 1, {keys} }}");
        warned(&text, &[])
    };
    let expected = "user \"joe\" has no password, and can only log in with verify_and_map";
    assert_eq!(with("no_tls: true"), [format!("t.conf:1:1: {expected}")]);
    assert_eq!(with(tls), [""; 0]);
    assert_eq!(with("no_tls: true, authorization { token: t }"), [""; 0]);
}
