//! Matching of published subjects and subscribed patterns.

use gnatsd_support::{Server, both_drivers};

/// Test cases: published subject, subscription pattern, and whether they match.
const CASES: [(&str, &str, bool); 62] = [
    ("foo", "foo", true),
    ("foo", "*", true),
    ("foo", ">", true),
    ("foo.bar", "*", false),
    ("foo.bar", "*.*", true),
    ("foo.bar", ">", true),
    ("foo.bar", "foo.>", true),
    ("foo.bar", "foo.*", true),
    ("foo", "foo.>", false),
    ("foo", "foo.*", false),
    ("foo", "*.>", false),
    ("foo", "bar", false),
    ("foo", "fo", false),
    ("foo", "fooo", false),
    ("foo.bar", "foo", false),
    ("foo.bar", "foo.ba", false),
    ("foo.bar.baz", "foo.*", false),
    ("foo.bar.baz", "foo.*.baz", true),
    ("foo.bar.baz", "foo.*.bar", false),
    ("foo.bar.baz", "*.bar.>", true),
    ("foo.bar.baz", "*.*.*", true),
    ("foo.bar.baz", "*.*", false),
    ("foo.bar.baz", "*.*.>", true),
    ("foo.bar.baz", "foo.bar.baz.>", false),
    ("foo.bar", "*.bar.>", false),
    ("a.b.c.d", "a.*.c.*", true),
    ("a.b.c.d", "a.*.d.*", false),
    ("a.b.c.d", "a.b.c.d.>", false),
    ("a.b.c.d", "a.b.c.>", true),
    ("a.b.c.d", "a.b.c.*", true),
    ("FOO", "foo", false),
    ("foo.Bar", "foo.bar", false),
    ("_INBOX.x.y", "_INBOX.*", false),
    ("_INBOX.x.y", "_INBOX.>", true),
    ("_INBOX.x.y", "_INBOX.x.*", true),
    ("foo.*", "foo.*", true),
    ("foo.*", "foo.bar", false),
    ("foo.*", "foo.>", true),
    ("foo.>", "foo.*", true),
    ("foo.>", "foo.>", true),
    ("foo.>", "foo.bar", false),
    (">", "*", true),
    (">", ">", true),
    (">", "foo", false),
    ("*", "foo", false),
    ("*", "*", true),
    ("*.>", "*.*", true),
    ("foo.>.bar", "foo.>", true),
    ("foo.>.bar", "foo.*.bar", true),
    ("foo.>.bar", "foo.x.bar", false),
    ("foo*", "foo*", true),
    ("foobar", "foo*", false),
    ("foo.bar", "foo.b*", false),
    ("foo.b*", "foo.b*", true),
    ("foo.b*", "foo.*", true),
    ("**", "*", true),
    ("**", "**", true),
    ("foo", "**", false),
    ("foo>", "foo*", false),
    ("$SYS.x", ">", true),
    ("foo.\u{e9}", "foo.*", true),
    ("foo.\u{e9}", "foo.\u{e8}", false),
];

/// Cases in which the published subject has an empty token.
///
/// The expected results match how gnatsd 1.2.0 treats the first message on a subject.
const EMPTY_TOKEN_CASES: [(&str, &str, bool); 12] = [
    ("foo.", "foo.*", true),
    ("foo.", "foo.>", true),
    ("foo.", ">", true),
    ("foo.", "foo", false),
    ("foo..bar", "foo.*.bar", true),
    ("foo..bar", "foo.>", true),
    ("foo..bar", "foo.bar", false),
    (".foo", "*.foo", true),
    (".foo", ">", true),
    (".foo", "foo", false),
    (".", ">", true),
    (".", "*.*", true),
];

/// Checks each case on a new connection, before and after the client unsubscribes.
fn check_cases(server: &Server, cases: &[(&str, &str, bool)]) {
    for (number, &(subject, pattern, matches)) in cases.iter().enumerate() {
        println!("{subject} {pattern}");
        let mut client = server.raw_client();
        client.send(format!("SUB {pattern} {number}\r\nPUB {subject} 0\r\n\r\n"));
        if matches {
            client.expect(format!("MSG {subject} {number} 0\r\n\r\n"));
        }
        client.ping();
        client.send(format!("UNSUB {number}\r\nPUB {subject} 0\r\n\r\n"));
        client.ping();
    }
}

#[test]
fn subjects_match_patterns() {
    both_drivers(|driver| {
        check_cases(&Server::start(driver), &CASES);
    });
}

#[test]
fn empty_tokens_match_wildcards() {
    both_drivers(|driver| {
        check_cases(&Server::start(driver), &EMPTY_TOKEN_CASES);
    });
}

#[test]
fn matches_do_not_depend_on_other_subscriptions() {
    both_drivers(|driver| {
        let server = Server::start(driver);
        let mut client = server.raw_client();
        let mut patterns: Vec<&str> = CASES.iter().map(|row| row.1).collect();
        patterns.sort();
        patterns.dedup();
        for (sid, pattern) in patterns.iter().enumerate() {
            client.send(format!("SUB {pattern} {sid}\r\n"));
        }
        for (subject, pattern, matches) in CASES {
            client.send(format!("PUB {subject} 0\r\n\r\n"));
            let sid = patterns
                .iter()
                .position(|p| *p == pattern)
                .unwrap()
                .to_string();
            let got = client
                .messages_until_pong()
                .iter()
                .filter(|m| m.sid == sid)
                .count();
            assert_eq!(got, usize::from(matches), "{subject} {pattern}");
        }
    });
}
