//! Permissions of users: the forms of the configuration, the error messages and the log lines.

use gnatsd_support::{Driver, RawClient, Server, both_drivers};

use super::{EVENT_TIMEOUT, login_json, wait_log_line};

/// A user's permissions, with sample operations marked as allowed (`true`) or denied (`false`).
struct Policy {
    block: &'static str,
    operations: &'static [(&'static str, bool)],
}

const POLICIES: [Policy; 16] = [
    // Lists of subjects, as in gnatsd 1.2.0.
    Policy {
        block: r#"{publish: ["req.a", "req.b"], subscribe: "_INBOX.>"}"#,
        operations: &[
            ("PUB req.a", true),
            ("PUB req.b", true),
            ("PUB req.c", false),
            ("PUB req", false),
            ("PUB req.a.b", false),
            ("PUB _INBOX.a", false),
            ("SUB _INBOX.foo", true),
            ("SUB _INBOX.*", true),
            ("SUB _INBOX.>", true),
            ("SUB _INBOX.a.*.>", true),
            ("SUB _INBOX.foo group", true),
            ("SUB _INBOX", false),
            ("SUB foo", false),
            ("SUB foo group", false),
            ("SUB req.a", false),
            ("SUB *", false),
            ("SUB *.foo", false),
            ("SUB >", false),
        ],
    },
    Policy {
        block: r#"{pub: ">", sub: ">"}"#,
        operations: &[
            ("PUB a", true),
            ("PUB a.b.c", true),
            ("PUB _SYS.a", false),
            ("SUB >", true),
            ("SUB *", true),
            ("SUB a.> group", true),
        ],
    },
    // A missing or empty list denies all subjects.
    Policy {
        block: r#"{publish: "a"}"#,
        operations: &[
            ("PUB a", true),
            ("PUB b", false),
            ("SUB a", false),
            ("SUB >", false),
        ],
    },
    Policy {
        block: r#"{subscribe: "a"}"#,
        operations: &[("PUB a", false), ("SUB a", true), ("SUB b", false)],
    },
    Policy {
        block: r#"{publish: [], subscribe: "a"}"#,
        operations: &[("PUB a", false), ("SUB a", true)],
    },
    Policy {
        block: "{}",
        operations: &[
            ("PUB a", false),
            ("SUB a", false),
            ("SUB _INBOX.a group", false),
        ],
    },
    // `*` stands for exactly one token. It does not allow a subscription to `>`.
    Policy {
        block: r#"{publish: "*", subscribe: "*"}"#,
        operations: &[
            ("SUB *", true),
            ("SUB a", true),
            ("SUB > group", false),
            ("SUB >", false),
            ("SUB a.b", false),
            ("SUB *.*", false),
            ("SUB *.>", false),
            ("PUB a", true),
            ("PUB a.b", false),
        ],
    },
    Policy {
        block: r#"{publish: "foo.*", subscribe: "foo.*"}"#,
        operations: &[
            ("SUB foo.*", true),
            ("SUB foo.a", true),
            ("SUB foo.>", false),
            ("SUB foo.> group", false),
            ("SUB *.bar", false),
            ("SUB >", false),
            ("SUB foo", false),
            ("SUB foo.a.b", false),
            ("SUB foo.*.>", false),
            ("PUB foo.a", true),
            ("PUB foo", false),
            ("PUB foo.a.b", false),
        ],
    },
    Policy {
        block: r#"{publish: ["x.>", "y.*.z"], subscribe: ["x.>", "y.*.z"]}"#,
        operations: &[
            ("SUB x.>", true),
            ("SUB x.*", true),
            ("SUB x.*.>", true),
            ("SUB x.a.b", true),
            ("SUB y.*.z", true),
            ("SUB y.a.z", true),
            ("SUB x", false),
            ("SUB >", false),
            ("SUB *.>", false),
            ("SUB y.>", false),
            ("SUB y.*.*", false),
            ("PUB x.a", true),
            ("PUB x.a.b", true),
            ("PUB x", false),
            ("PUB y.a.z", true),
            ("PUB y.a.b", false),
        ],
    },
    // Maps, as in nats-server 2.x. What is missing or empty allows all subjects, and `deny` has
    // priority.
    Policy {
        block: r#"{publish: {allow: "a.>", deny: ["a.secret", "a.*.hidden"]}, subscribe: {deny: "b.*"}}"#,
        operations: &[
            ("PUB a.b", true),
            ("PUB a.b.c", true),
            ("PUB a.secret", false),
            ("PUB a.secret.more", true),
            ("PUB a.x.hidden", false),
            ("PUB c", false),
            ("SUB c", true),
            ("SUB b", true),
            ("SUB b.x", false),
            ("SUB b.x group", false),
            ("SUB b.*", false),
            ("SUB b.x.y", true),
            ("SUB >", true),
            ("SUB *.x", true),
        ],
    },
    Policy {
        block: r#"{publish: {deny: "a"}}"#,
        operations: &[
            ("PUB a", false),
            ("PUB b", true),
            ("SUB a", true),
            ("SUB >", true),
        ],
    },
    Policy {
        block: r#"{publish: {allow: ["a", "b"], deny: "a"}, subscribe: {allow: [], deny: ">"}}"#,
        operations: &[
            ("PUB a", false),
            ("PUB b", true),
            ("PUB c", false),
            ("SUB a", false),
            ("SUB a group", false),
            ("SUB >", false),
        ],
    },
    // If the permissions contain a map, its rules also apply to the list.
    Policy {
        block: r#"{publish: {deny: "x"}, subscribe: "a"}"#,
        operations: &[
            ("PUB a", true),
            ("PUB x", false),
            ("SUB a", true),
            ("SUB b", false),
        ],
    },
    // An entry with a queue group applies only to subscriptions in this group.
    Policy {
        block: r#"{publish: ">", subscribe: {allow: ["q v1", "w w.*", "plain"]}}"#,
        operations: &[
            ("SUB q", false),
            ("SUB q v1", true),
            ("SUB q v2", false),
            ("SUB w w.1", true),
            ("SUB w w", false),
            ("SUB w w.1.2", false),
            ("SUB plain", true),
            ("SUB plain any", true),
            ("SUB other any", false),
        ],
    },
    Policy {
        block: r#"{publish: ">", subscribe: {allow: "jobs.>", deny: ["jobs.a bad", "jobs.b *.dev"]}}"#,
        operations: &[
            ("SUB jobs.a", true),
            ("SUB jobs.a good", true),
            ("SUB jobs.a bad", false),
            ("SUB jobs.b", true),
            ("SUB jobs.b x.dev", false),
            ("SUB jobs.b x.prod", true),
            ("SUB jobs.c bad", true),
        ],
    },
    // An entry in `deny` without a queue group applies to all groups.
    Policy {
        block: r#"{publish: ">", subscribe: {allow: [">", "jobs.a good"], deny: ["jobs.a"]}}"#,
        operations: &[
            ("SUB jobs.a", false),
            ("SUB jobs.a good", false),
            ("SUB jobs.a any", false),
            ("SUB jobs.b any", true),
        ],
    },
];

/// Starts a server whose user `u` has the permissions in `block`.
fn start_server(driver: Driver, block: &str) -> Server {
    let conf =
        format!("authorization {{ users = [{{user: u, password: p, permissions: {block}}}] }}");
    Server::with(driver).conf(&conf).start()
}

/// Sends one operation and checks the reply and the log.
#[track_caller]
fn check_operation(
    server: &Server,
    client: &mut RawClient,
    sid: usize,
    line: &str,
    is_allowed: bool,
    block: &str,
) {
    let words: Vec<&str> = line.split(' ').collect();
    let (error, log) = match words[..] {
        ["PUB", subject] => {
            client.send(format!("PUB {subject} 0\r\n\r\n"));
            (
                format!("-ERR 'Permissions Violation for Publish to \"{subject}\"'\r\n"),
                format!("Publish Violation - User \"u\", Subject \"{subject}\""),
            )
        }
        ["SUB", subject, ..] => {
            client.send(format!("{line} {sid}\r\n"));
            let queue = words.get(2);
            let in_error = queue.map_or(String::new(), |queue| format!(" using queue \"{queue}\""));
            let in_log = queue.map_or(String::new(), |queue| format!(", Queue: \"{queue}\""));
            (
                format!(
                    "-ERR 'Permissions Violation for Subscription to \"{subject}\"{in_error}'\r\n"
                ),
                format!(
                    "Subscription Violation - User \"u\", Subject \"{subject}\"{in_log}, SID {sid}"
                ),
            )
        }
        _ => panic!("not a step: {line}"),
    };
    let answer = client.ping_and_read();
    let answer: String = answer
        .split_inclusive("\r\n")
        .filter(|line| line.starts_with('-'))
        .collect();
    let expected = if is_allowed { "" } else { &error };
    assert_eq!(answer, expected, "{line} with {block}");
    if !is_allowed {
        wait_log_line(server, client, "ERR", &log);
    }
}

#[test]
fn policies() {
    both_drivers(|driver| {
        let mut operations = 0;
        for policy in &POLICIES {
            let server = start_server(driver, policy.block);
            let mut client = server.login(&login_json("u", "p"));
            // The second round uses cached decisions.
            for round in 0..2 {
                for (at, (line, is_allowed)) in policy.operations.iter().enumerate() {
                    let sid = round * policy.operations.len() + at;
                    check_operation(&server, &mut client, sid, line, *is_allowed, policy.block);
                    operations += 1;
                }
            }
        }
        println!("{} policies, {operations} operations", POLICIES.len());
    });
}

/// The server must skip the payloads of refused messages and handle all other operations.
#[test]
fn violations_do_not_close_the_connection() {
    both_drivers(|driver| {
        let server = start_server(driver, r#"{publish: ["req.a"], subscribe: "_INBOX.>"}"#);
        let mut client = server.bare_client();
        client.send("CONNECT {\"user\":\"u\",\"pass\":\"p\",\"headers\":true}\r\n");
        client.send("SUB no 1\r\nSUB _INBOX.a 2\r\nPUB no 6\r\nPING\r\n\r\nHPUB no 12 18\r\nNATS/1.0\r\n\r\nPING\r\n\r\n");
        client.send("PUB req.a 1\r\ny\r\nUNSUB 2\r\nUNSUB 1\r\nPING\r\n");
        // A refused SUB gets no `+OK`. A refused PUB gets one because its syntax is valid (gnatsd
        // 1.2.0).
        client.expect("+OK\r\n-ERR 'Permissions Violation for Subscription to \"no\"'\r\n+OK\r\n");
        let rest = client.ping_and_read();
        assert_eq!(
            rest.matches("-ERR 'Permissions Violation for Publish to \"no\"'\r\n")
                .count(),
            2,
            "{rest}"
        );
        assert!(
            rest.starts_with("-ERR 'Permissions Violation for Publish"),
            "{rest}"
        );
    });
}

#[test]
fn subjects_are_escaped_in_errors_and_log_lines() {
    both_drivers(|driver| {
        let server = start_server(driver, "{publish: a, subscribe: a}");
        let mut client = server.login(&login_json("u", "p"));
        client.send(b"PUB \"x'\\\x01\xff 0\r\n\r\n");
        let line = client.line();
        assert_eq!(
            line,
            r#"-ERR 'Permissions Violation for Publish to "\"x'\\\x01\xff"'"#
        );
        wait_log_line(
            &server,
            &client,
            "ERR",
            r#"Publish Violation - User "u", Subject "\"x'\\\x01\xff""#,
        );
        client.ping();
    });
}

#[test]
fn default_permissions() {
    both_drivers(|driver| {
        let server = Server::with(driver)
            .conf("authorization {
                ADMIN = { publish = \">\", subscribe = \">\" }
                READER = { publish = [\"req.a\", \"req.b\"], subscribe = \"_INBOX.>\" }
                default_permissions = { publish = \"SANDBOX.*\", subscribe = [\"PUBLIC.>\", \"_INBOX.>\"] }
                users = [
                    {user: joe, password: foo, permissions: $ADMIN}
                    {user: alice, password: bar, permissions: $READER}
                    {user: charlie, password: baz}
                ]
            }")
            .start();
        for (name, password, lines) in [
            (
                "joe",
                "foo",
                [
                    ("PUB x", true),
                    ("PUB SANDBOX.a", true),
                    ("SUB >", true),
                    ("SUB PUBLIC.a", true),
                ],
            ),
            (
                "alice",
                "bar",
                [
                    ("PUB req.a", true),
                    ("PUB SANDBOX.a", false),
                    ("SUB _INBOX.a", true),
                    ("SUB PUBLIC.a", false),
                ],
            ),
            (
                "charlie",
                "baz",
                [
                    ("PUB req.a", false),
                    ("PUB SANDBOX.a", true),
                    ("PUB SANDBOX.a.b", false),
                    ("SUB PUBLIC.a", true),
                ],
            ),
        ] {
            let mut client = server.login(&login_json(name, password));
            for (line, is_allowed) in lines {
                let rest = if line.starts_with("PUB") {
                    " 0\r\n\r\n"
                } else {
                    " 1\r\n"
                };
                client.send(format!("{line}{rest}"));
                let answer = client.ping_and_read();
                assert_eq!(
                    !answer.contains("-ERR"),
                    is_allowed,
                    "{name}: {line}: {answer}"
                );
            }
        }
    });
}

/// The warning about a missing publish or subscribe list must show what to add to the
/// configuration.
#[test]
fn warning_for_a_missing_publish_or_subscribe_list() {
    both_drivers(|driver| {
        for (block, text) in [
            (
                r#"{publish: ">"}"#,
                "user \"u\" name no subject to subscribe to, which denies every one; to allow all add: subscribe: \">\"",
            ),
            (
                r#"{subscribe: ">"}"#,
                "user \"u\" name no subject to publish, which denies every one; to allow all add: publish: \">\"",
            ),
        ] {
            let server = start_server(driver, block);
            server.wait_log("Server is ready", EVENT_TIMEOUT);
            let log = server.log();
            let lines = log
                .lines()
                .filter(|line| line.contains("[WRN]") && line.contains(text));
            assert_eq!(lines.count(), 1, "{log}");
        }
        for block in [
            r#"{publish: ">", subscribe: ">"}"#,
            r#"{publish: {deny: "x"}}"#,
        ] {
            let server = start_server(driver, block);
            server.wait_log("Server is ready", EVENT_TIMEOUT);
            assert!(!server.log().contains("permissions of"), "{}", server.log());
        }
    });
}
