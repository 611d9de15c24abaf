//! Passwords and tokens that are configured as bcrypt hashes.
//!
//! While a hash is computed, the server pauses the connection and serves all others.

use std::time::{Duration, Instant};

use gnatsd_support::wire::TlsClient;
use gnatsd_support::{
    Authority, RawClient, Server, both_drivers, on_shards, repeat_if_delayed, wait_until,
};

use super::{
    AUTH_VIOLATION_ERROR, EVENT_TIMEOUT, connect_line, expect_login_refused, login_json,
    tls_builder,
};
use crate::reload::reload;

/// bcrypt hash of `s3cret` with the minimum cost of 4.
pub(super) const HASH: &str = "$2a$04$abcdefghijklmnopqrstuuLZYjhNQAOdpbzt4WxWlUHjv1wsyH5DG";

/// bcrypt hash of `S3Cr3T0k3n!` with cost 11. It takes about 0.1 s to compute.
pub(super) const SLOW_HASH: &str = "$2a$11$UP3xizk94sWF9SHF/wkklOfBT9jphTGNrhZqz2OHoBdk9yO1kvErG";

/// Version prefixes produced by various bcrypt implementations.
const HASH_PREFIXES: [&str; 4] = ["$2a$", "$2b$", "$2x$", "$2y$"];

fn hash_with_prefix(kind: &str) -> String {
    HASH.replacen("$2a$", kind, 1)
}

/// Number of messages that a client publishes before it receives the reply to CONNECT.
const MESSAGES: usize = 3000;

/// Timeout for a reply. On a busy machine, a hash may take several seconds.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns a CONNECT with many operations pipelined after it, and the expected replies.
fn pipelined(keys: &str) -> (String, String) {
    let mut sent = format!("CONNECT {{{keys}}}\r\nSUB pipe.* 1\r\n");
    let mut answer = "+OK\r\n+OK\r\n".to_owned();
    for number in 0..MESSAGES {
        let payload = format!("{number}{}", "x".repeat(100));
        let message = format!("{}\r\n{payload}\r\n", payload.len());
        sent += &format!("PUB pipe.a {message}");
        answer += &format!("+OK\r\nMSG pipe.a 1 {message}");
    }
    (sent + "PING\r\n", answer + "PONG\r\n")
}

#[test]
fn all_hash_prefixes() {
    both_drivers(|driver| {
        for kind in HASH_PREFIXES {
            let hash = hash_with_prefix(kind);
            for (conf, right, wrong) in [
                (
                    format!("authorization {{ user: u, password: \"{hash}\" }}"),
                    r#""user":"u","pass":"s3cret""#.to_owned(),
                    [
                        r#""user":"u","pass":"s3cret2""#.to_owned(),
                        format!(r#""user":"u","pass":"{hash}""#),
                    ],
                ),
                (
                    format!("authorization {{ token: \"{hash}\" }}"),
                    r#""auth_token":"s3cret""#.to_owned(),
                    [
                        r#""auth_token":"S3cret""#.to_owned(),
                        format!(r#""auth_token":"{hash}""#),
                    ],
                ),
            ] {
                let server = Server::with(driver).conf(&conf).start();
                server.login(&format!("{{\"verbose\":false,{right}}}"));
                for keys in wrong {
                    let mut client = server.bare_client();
                    client.send(connect_line(&keys) + "SUB a 1\r\nPING\r\n");
                    expect_login_refused(&server, &mut client, "Authorization Error");
                }
                assert!(
                    !server.log().contains("Plaintext passwords"),
                    "{}",
                    server.log()
                );
            }
        }
    });
}

/// A configuration file may contain hashes without quotes.
#[test]
fn hashes_without_quotes() {
    both_drivers(|driver| {
        for kind in HASH_PREFIXES {
            let conf = format!(
                "authorization {{\n user: u\n password: {}\n}}",
                hash_with_prefix(kind)
            );
            let server = Server::with(driver).conf(&conf).start();
            server.login(r#"{"verbose":false,"user":"u","pass":"s3cret"}"#);
        }
    });
}

/// A string without a bcrypt prefix and cost is treated as a plaintext password. A malformed
/// hash never matches.
#[test]
fn invalid_hashes() {
    both_drivers(|driver| {
        for (stored, shown, is_right) in [
            (
                "$2z$04$abcdefghijklmnopqrstuu",
                "$2z$04$abcdefghijklmnopqrstuu",
                true,
            ),
            ("$2a$abc", "$2a$abc", true),
            ("2a$04$x", "2a$04$x", true),
            ("$2a$04$tooshort", "$2a$04$tooshort", false),
            (
                "$2a$99$abcdefghijklmnopqrstuuLZYjhNQAOdpbzt4WxWlUHjv1wsyH5DG",
                "s3cret",
                false,
            ),
        ] {
            let conf = format!("authorization {{ user: u, password: \"{stored}\" }}");
            let server = Server::with(driver).conf(&conf).start();
            let mut client = server.bare_client();
            client.send(connect_line(&format!(r#""user":"u","pass":"{shown}""#)));
            if is_right {
                client.ping();
            } else {
                client.expect_last(AUTH_VIOLATION_ERROR);
            }
        }
    });
}

#[test]
fn warning_for_plaintext_passwords() {
    both_drivers(|driver| {
        for (conf, is_warned) in [
            ("authorization { user: u, password: p }", true),
            ("authorization { token: t }", true),
            ("authorization { users = [{user: u, password: p}] }", true),
            ("", false),
        ] {
            let server = Server::with(driver).conf(conf).start();
            server.wait_log("Server is ready", EVENT_TIMEOUT);
            let warning = "[WRN] Plaintext passwords detected, use nkeys or bcrypt\n";
            assert_eq!(
                server.log().matches(warning).count(),
                usize::from(is_warned),
                "{conf}"
            );
        }
    });
}

/// Operations pipelined after CONNECT must run in order once the password is verified, even if
/// they span several reads.
#[test]
fn operations_after_connect_wait_for_the_hash() {
    on_shards(&[1, 2], |driver, cores| {
        let conf = format!("authorization {{ token: \"{SLOW_HASH}\", timeout: 30 }}");
        let server = Server::with(driver).cores(cores).conf(&conf).start();
        let (sent, answer) = pipelined(r#""auth_token":"S3Cr3T0k3n!""#);
        let mut client = server.bare_client();
        client.set_timeout(RESPONSE_TIMEOUT);
        client.send(&sent);
        client.expect(&answer);
        // With a wrong token, no operation may have an effect.
        let (sent, _) = pipelined(r#""auth_token":"S3Cr3T0k3n?""#);
        let mut client = server.bare_client();
        client.set_timeout(RESPONSE_TIMEOUT);
        let _ = client.try_send(&sent);
        let told = client.read_to_end();
        // Unread data can reset the connection, and the error message is lost.
        assert!(
            told.is_empty() || told == AUTH_VIOLATION_ERROR.as_bytes(),
            "{}",
            told.escape_ascii()
        );
    });
}

#[test]
fn operations_after_connect_wait_for_the_hash_over_tls() {
    on_shards(&[1, 2], |driver, cores| {
        let authority = Authority::new();
        let conf = format!("authorization {{ token: \"{SLOW_HASH}\", timeout: 30 }}");
        let server = tls_builder(driver, &authority, "", &conf)
            .cores(cores)
            .start();
        let config = TlsClient::new(&authority).config();
        let (sent, answer) = pipelined(r#""auth_token":"S3Cr3T0k3n!""#);
        let mut client = RawClient::connect_tls(server.address(), &config);
        client.set_timeout(RESPONSE_TIMEOUT);
        client.send(&sent);
        client.expect(&answer);
    });
}

/// If a client disconnects during its bcrypt check, the result must not be applied to another
/// connection.
#[test]
fn clients_disconnect_before_their_hash_is_done() {
    on_shards(&[1, 2], |driver, cores| {
        let conf = format!("authorization {{ token: \"{SLOW_HASH}\" }}");
        let server = Server::with(driver)
            .cores(cores)
            .conf(&conf)
            .monitor()
            .start();
        let fds = server.fd_count();
        for round in 0..20 {
            let mut client = server.bare_client();
            client.send(connect_line(r#""auth_token":"S3Cr3T0k3n!""#) + "SUB left 1\r\n");
            if round % 2 == 0 {
                client.reset();
            }
            // The server may store this connection in place of the closed one.
            let mut next = server.bare_client();
            next.send("SUB a 1\r\n");
            next.expect_last(AUTH_VIOLATION_ERROR);
        }
        wait_until(EVENT_TIMEOUT, "all gone", || {
            server.varz()["connections"] == 0 && server.fd_count() <= fds
        });
        assert_eq!(server.subsz("")["num_subscriptions"], 0);
    });
}

#[test]
fn guesses_at_a_remembered_password_count_although_their_clients_leave() {
    const GUESSES: usize = 30;
    on_shards(&[2], |driver, cores| {
        let conf = format!("authorization {{ token: \"{SLOW_HASH}\", timeout: 30 }}");
        let builder = Server::with(driver).cores(cores).conf(&conf);
        let server = builder.monitor().start();
        let log_in = || {
            let mut client = server.bare_client();
            client.send(connect_line(r#""auth_token":"S3Cr3T0k3n!""#) + "PUB a 0\r\n\r\n");
            client
        };
        let _first = log_in();
        wait_until(RESPONSE_TIMEOUT, "a login", || {
            server.varz()["in_msgs"] == 1
        });
        for guess in 0..GUESSES {
            let mut client = server.bare_client();
            client.send(connect_line(&format!(r#""auth_token":"{guess}""#)));
            client.reset();
        }
        let _second = log_in();
        wait_until(RESPONSE_TIMEOUT, "all guesses, and a login", || {
            let varz = server.varz();
            let lines = server.log().matches("Authorization Error").count();
            varz["refused_logins"] == GUESSES && lines == GUESSES && varz["in_msgs"] == 2
        });
    });
}

#[test]
fn other_clients_are_served_during_a_hash() {
    on_shards(&[1, 2], |driver, cores| {
        let conf = format!(
            "authorization {{ timeout: 30, users = [{{user: slow, password: \"{SLOW_HASH}\"}}, {{user: u, password: \"{HASH}\"}}] }}"
        );
        repeat_if_delayed(Duration::from_millis(20), || {
            let server = Server::with(driver).cores(cores).conf(&conf).start();
            let mut other = server.login(r#"{"verbose":false,"user":"u","pass":"s3cret"}"#);
            let mut slow = server.bare_client();
            slow.send(connect_line(r#""user":"slow","pass":"S3Cr3T0k3n!""#) + "PING\r\n");
            let begin = Instant::now();
            let mut pings = 0;
            while !slow.has_more(Duration::from_millis(1)) {
                other.ping();
                pings += 1;
                assert!(begin.elapsed() < RESPONSE_TIMEOUT, "no answer");
            }
            slow.expect("PONG\r\n");
            println!("{pings} pings beside a hash of {:.1?}", begin.elapsed());
            assert!(pings >= 2, "{pings} pings in {:.1?}", begin.elapsed());
        });
    });
}

#[test]
fn only_the_current_password_is_accepted_after_a_right_one() {
    on_shards(&[1, 2], |driver, cores| {
        let conf = |user: &str, hash: &str| {
            format!("authorization {{ timeout: 30, user: {user}, password: \"{hash}\" }}")
        };
        let server = Server::with(driver)
            .cores(cores)
            .conf(&conf("u", HASH))
            .start();
        let expect = |password: &str, answer: &str| {
            let mut client = server.bare_client();
            client.set_timeout(RESPONSE_TIMEOUT);
            client.send(format!("CONNECT {}\r\nPING\r\n", login_json("u", password)));
            client.expect(answer);
        };
        for _ in 0..2 {
            expect("s3cret", "PONG\r\n");
            expect("s3cres", AUTH_VIOLATION_ERROR);
            expect("", AUTH_VIOLATION_ERROR);
        }
        reload(&server, &conf("u", SLOW_HASH));
        expect("s3cret", AUTH_VIOLATION_ERROR);
        expect("S3Cr3T0k3n!", "PONG\r\n");
        reload(&server, &conf("other", SLOW_HASH));
        expect("S3Cr3T0k3n!", AUTH_VIOLATION_ERROR);
    });
}

/// The clients are more than one address may have in the queue for hashes.
#[test]
fn crowd_of_one_user_logs_in_at_the_first_attempt() {
    on_shards(&[1, 2], |driver, cores| {
        let conf = format!("authorization {{ timeout: 30, user: u, password: \"{SLOW_HASH}\" }}");
        let server = Server::with(driver).cores(cores).conf(&conf).start();
        let mut clients: Vec<RawClient> = (0..200).map(|_| server.bare_client()).collect();
        let is_wrong = |number: usize| number == 0 || number == 30;
        for (number, client) in clients.iter_mut().enumerate() {
            let password = if is_wrong(number) {
                "wrong"
            } else {
                "S3Cr3T0k3n!"
            };
            client.send(format!("CONNECT {}\r\nPING\r\n", login_json("u", password)));
        }
        for (number, client) in clients.iter_mut().enumerate() {
            client.set_timeout(RESPONSE_TIMEOUT);
            if is_wrong(number) {
                // A full queue refuses a password without checking it.
                assert!(client.read_to_end().starts_with(b"-ERR 'Auth"));
            } else {
                client.expect("PONG\r\n");
            }
        }
    });
}
