//! Logins with a user name and password or with a token, and the login timeout.

use std::time::{Duration, Instant};

use gnatsd_support::{
    Builder, Server, assert_has_lasted, both_drivers, repeat_if_delayed, wait_until,
};

use super::{
    AUTH_TIMEOUT_ERROR, EVENT_TIMEOUT, connect_line, expect_in_any_order, expect_login_refused,
    login_json, wait_log_line,
};

/// Message logged for a failed login when no user list is configured.
const LOGIN_ERROR: &str = "Authorization Error";

/// Server configuration with valid and invalid credentials.
struct LoginCase {
    conf: &'static str,
    args: &'static [&'static str],
    /// CONNECT fields that the server must accept.
    valid: &'static [&'static str],
    /// CONNECT fields that the server must reject, each with the expected log message.
    invalid: &'static [(&'static str, &'static str)],
}

const LOGIN_CASES: [LoginCase; 8] = [
    LoginCase {
        conf: "authorization { user: derek, password: \"pork chop\" }",
        args: &[],
        valid: &[
            r#""user":"derek","pass":"pork chop""#,
            r#""user":"derek","pass":"pork chop","auth_token":"x""#,
        ],
        invalid: &[
            (r#""user":"derek","pass":"pork chop ""#, LOGIN_ERROR),
            (r#""user":"derek","pass":"pork cho""#, LOGIN_ERROR),
            (r#""user":"derek","pass":"""#, LOGIN_ERROR),
            (r#""user":"derek""#, LOGIN_ERROR),
            (r#""user":"Derek","pass":"pork chop""#, LOGIN_ERROR),
            (r#""pass":"pork chop""#, LOGIN_ERROR),
            (r#""auth_token":"pork chop""#, LOGIN_ERROR),
            ("", LOGIN_ERROR),
        ],
    },
    LoginCase {
        conf: "",
        args: &["--user", "derek", "--pass", "porkchop"],
        valid: &[r#""user":"derek","pass":"porkchop""#],
        invalid: &[
            (r#""user":"derek","pass":"x""#, LOGIN_ERROR),
            ("", LOGIN_ERROR),
        ],
    },
    // For a user without a password, only an empty password is valid.
    LoginCase {
        conf: "",
        args: &["--user", "solo"],
        valid: &[r#""user":"solo""#, r#""user":"solo","pass":"""#],
        invalid: &[
            (r#""user":"solo","pass":"x""#, LOGIN_ERROR),
            (r#""user":"dolo""#, LOGIN_ERROR),
            ("", LOGIN_ERROR),
        ],
    },
    LoginCase {
        conf: "authorization { token: \"t k\\\"1\" }",
        args: &[],
        valid: &[
            r#""auth_token":"t k\"1""#,
            r#""auth_token":"t k\"1","user":"x","pass":"y""#,
        ],
        invalid: &[
            (r#""auth_token":"t k1""#, LOGIN_ERROR),
            (r#""auth_token":"""#, LOGIN_ERROR),
            (r#""user":"t k\"1""#, LOGIN_ERROR),
            (r#""pass":"t k\"1""#, LOGIN_ERROR),
            ("", LOGIN_ERROR),
        ],
    },
    LoginCase {
        conf: "",
        args: &["--auth", "S3Cr3T0k3n!"],
        valid: &[r#""auth_token":"S3Cr3T0k3n!""#],
        invalid: &[
            (r#""auth_token":"S3Cr3T0k3n""#, LOGIN_ERROR),
            ("", LOGIN_ERROR),
        ],
    },
    // Names and passwords can contain any characters.
    LoginCase {
        conf: "authorization { users = [
            {user: joe, password: foo}
            {user: alice, password: bar}
            {user: \"\u{e4} \\\"q\\\"\", password: \"\u{20ac}\"}
        ] }",
        args: &[],
        valid: &[
            r#""user":"joe","pass":"foo""#,
            r#""user":"alice","pass":"bar""#,
            "\"user\":\"\u{e4} \\\"q\\\"\",\"pass\":\"\u{20ac}\"",
        ],
        invalid: &[
            (
                r#""user":"joe","pass":"bar""#,
                r#"Authorization Error - User "joe""#,
            ),
            (
                r#""user":"alice","pass":"foo""#,
                r#"Authorization Error - User "alice""#,
            ),
            (
                r#""user":"nobody","pass":"bar""#,
                r#"Authorization Error - User "nobody""#,
            ),
            (
                r#""user":"a\r\nb","pass":"bar""#,
                r#"Authorization Error - User "a\r\nb""#,
            ),
            (r#""auth_token":"bar""#, r#"Authorization Error - User """#),
            ("", r#"Authorization Error - User """#),
        ],
    },
    // With an empty list of users, no login is valid.
    LoginCase {
        conf: "authorization { users = [] }",
        args: &[],
        valid: &[],
        invalid: &[
            ("", r#"Authorization Error - User """#),
            (r#""user":"","pass":"""#, r#"Authorization Error - User """#),
        ],
    },
    // A list of users takes precedence over a token, and a token over a single user.
    LoginCase {
        conf: "authorization { user: u, password: p }",
        args: &["--auth", "token"],
        valid: &[r#""auth_token":"token""#],
        invalid: &[(r#""user":"u","pass":"p""#, LOGIN_ERROR)],
    },
];

fn start_server(builder: Builder, case: &LoginCase) -> Server {
    builder.conf(case.conf).args(case.args).start()
}

/// Checks that the server closes the connection of a silent client after `timeout`.
#[track_caller]
fn expect_login_timeout(server: &Server, timeout: Duration) {
    let begin = Instant::now();
    server.bare_client().expect_last(AUTH_TIMEOUT_ERROR);
    assert_has_lasted(begin, timeout);
}

#[test]
fn valid_and_invalid_logins() {
    both_drivers(|driver| {
        let mut tried = 0;
        for case in &LOGIN_CASES {
            let server = start_server(Server::with(driver), case);
            for keys in case.valid {
                let mut client = server.bare_client();
                assert_eq!(client.info()["auth_required"], true, "{}", case.conf);
                client.send(format!("CONNECT {{{keys}}}\r\n"));
                client.expect("+OK\r\n");
                client.send("SUB a 1\r\nPUB a 2\r\nhi\r\n");
                client.expect("+OK\r\n+OK\r\nMSG a 1 2\r\nhi\r\n");
            }
            for (keys, line) in case.invalid {
                let mut client = server.bare_client();
                client.send(format!("CONNECT {{{keys}}}\r\nSUB a 1\r\nPING\r\n"));
                expect_login_refused(&server, &mut client, line);
            }
            tried += case.valid.len() + case.invalid.len();
        }
        println!("{tried} logins");
    });
}

/// A password has no effect if no user is configured.
#[test]
fn no_login_without_a_configured_user() {
    both_drivers(|driver| {
        for args in [&["--pass", "x"][..], &[]] {
            let server = Server::with(driver).args(args).start();
            let mut client = server.bare_client();
            assert!(client.info()["auth_required"].is_null(), "{args:?}");
            client.send(connect_line(
                r#""user":"u","pass":"p","auth_token":"t","nkey":"U","sig":"s""#,
            ));
            client.ping();
        }
    });
}

#[test]
fn clients_without_login_are_closed_after_the_timeout() {
    both_drivers(|driver| {
        let server = Server::with(driver)
            .args(&["-D"])
            .conf("authorization { user: u, password: p, timeout: 0.5 }")
            .start();
        let mut valid = repeat_if_delayed(Duration::from_millis(100), || {
            server.login(r#"{"verbose":false,"user":"u","pass":"p"}"#)
        });
        let begin = Instant::now();
        let mut silent = server.bare_client();
        let mut half = server.bare_client();
        half.send("CONNECT {\"user\":\"u\",");
        for client in [&mut silent, &mut half] {
            client.expect_last(AUTH_TIMEOUT_ERROR);
            assert_has_lasted(begin, Duration::from_millis(500));
            wait_log_line(&server, client, "DBG", "Authentication Timeout");
        }
        // This client is logged in and stays connected, although its login timeout has passed.
        valid.ping();
        expect_login_timeout(&server, Duration::from_millis(500));
        valid.ping();
    });
}

#[test]
fn default_login_timeout_is_two_seconds() {
    both_drivers(|driver| {
        let server = Server::with(driver).args(&["--auth", "x"]).start();
        expect_login_timeout(&server, Duration::from_secs(2));
    });
}

#[test]
fn negative_login_timeout_closes_connections_immediately() {
    both_drivers(|driver| {
        let conf = "authorization { token: x, timeout: -1 }";
        let server = Server::with(driver).conf(conf).start();
        server.bare_client().expect_last(AUTH_TIMEOUT_ERROR);
    });
}

/// A client without credentials logs in as the configured user, even if it does not send
/// CONNECT.
#[test]
fn no_auth_user() {
    both_drivers(|driver| {
        let server = Server::with(driver)
            .conf(
                "no_auth_user: guest\nauthorization { users = [
                {user: guest, password: g, permissions: {publish: \"guest.>\", subscribe: \">\"}}
                {user: joe, password: foo}
            ] }",
            )
            .start();
        for first in [
            &connect_line("")[..],
            "CONNECT {\"user\":\"\",\"pass\":\"\"}\r\n",
            "PONG\r\n",
            "",
        ] {
            let mut client = server.bare_client();
            client.send(format!(
                "{first}SUB a 1\r\nPUB a 0\r\n\r\nPUB guest.a 0\r\n\r\n"
            ));
            let all = client.ping_and_read();
            let refusals = all
                .matches("-ERR 'Permissions Violation for Publish to \"a\"'\r\n")
                .count();
            assert_eq!(refusals, 1, "after {first:?}: {all}");
        }
        let mut joe = server.bare_client();
        joe.send(connect_line(r#""user":"joe","pass":"foo""#) + "PUB a 0\r\n\r\n");
        joe.ping();
        for (keys, name) in [
            (r#""user":"joe""#, "joe"),
            (r#""user":"guest","pass":"x""#, "guest"),
            (r#""pass":"g""#, ""),
            (r#""auth_token":"x""#, ""),
        ] {
            let mut client = server.bare_client();
            client.send(connect_line(keys));
            expect_login_refused(
                &server,
                &mut client,
                &format!("Authorization Error - User \"{name}\""),
            );
        }
    });
}

/// A second CONNECT switches the user and removes any subscriptions that the new user is not
/// permitted.
#[test]
fn second_connect_changes_the_user() {
    both_drivers(|driver| {
        let server = Server::with(driver)
            .monitor()
            .conf("authorization { users = [
                {user: all, password: a}
                {user: few, password: f, permissions: {publish: \"few\", subscribe: [\"few\", \"both.*\"]}}
            ] }")
            .start();
        let mut client = server.login(&login_json("all", "a"));
        client.send("SUB secret 1\r\nSUB both.a 2\r\nSUB > 3\r\nPUB secret 0\r\n\r\n");
        expect_in_any_order(
            &mut client,
            &["MSG secret 1 0\r\n\r\n", "MSG secret 3 0\r\n\r\n"],
        );
        client.send(connect_line(r#""user":"few","pass":"f""#));
        client.send("PUB secret 0\r\n\r\n");
        expect_in_any_order(
            &mut client,
            &[
                "-ERR 'Permissions Violation for Subscription to \"secret\" (sid 1)'\r\n",
                "-ERR 'Permissions Violation for Subscription to \">\" (sid 3)'\r\n",
                "-ERR 'Permissions Violation for Publish to \"secret\"'\r\n",
            ],
        );
        assert_eq!(server.subsz("")["num_subscriptions"], 1);
        let mut other = server.login(&login_json("all", "a"));
        other.send("PUB secret 0\r\n\r\nPUB both.a 1\r\nx\r\n");
        other.ping();
        client.expect("MSG both.a 2 1\r\nx\r\n");
        client.ping();
        // The first user has all permissions again.
        client.send(
            connect_line(r#""user":"all","pass":"a""#) + "SUB secret 1\r\nPUB secret 0\r\n\r\n",
        );
        client.expect("MSG secret 1 0\r\n\r\n");
        client.ping();
        // A refused login closes the connection and removes its subscriptions.
        client.send(connect_line(r#""user":"few","pass":"a""#));
        expect_login_refused(&server, &mut client, r#"Authorization Error - User "few""#);
        wait_until(EVENT_TIMEOUT, "no subscription left", || {
            server.subsz("")["num_subscriptions"] == 0
        });
    });
}
