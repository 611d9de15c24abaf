//! Tests of authentication, permissions and TLS.
//!
//! The expected behaviour is that of gnatsd 1.2.0. Nkeys, TLS and permissions with `allow` and
//! `deny` follow nats-server 2.x. Codes such as A1 and T1 name test cases and appear in the output
//! of the tests. The passwords and hashes in these tests are not secret.

mod before_connect;
mod delivery;
mod hashes;
mod login;
mod nkeys;
mod permissions;
mod responses;
mod rotation;
mod secrets;
mod storms;
mod tls;
mod tls_attacks;
mod tls_certificates;
mod tls_faults;
mod tls_names;
mod tls_policy;
mod tls_records;

use std::time::Duration;

use gnatsd_support::certs::tls_builder;
use gnatsd_support::{RawClient, Server, TIMEOUT};

/// Timeout for an expected log line, message or state of the server.
const EVENT_TIMEOUT: Duration = TIMEOUT;

/// Error message that the server sends when it refuses a login.
const AUTH_VIOLATION_ERROR: &str = "-ERR 'Authorization Violation'\r\n";

/// Error message that the server sends when a client does not log in before the timeout.
const AUTH_TIMEOUT_ERROR: &str = "-ERR 'Authentication Timeout'\r\n";

/// Returns a CONNECT line with these JSON fields. Verbose and pedantic mode are off.
fn connect_line(fields: &str) -> String {
    let comma = if fields.is_empty() { "" } else { "," };
    format!("CONNECT {{\"verbose\":false,\"pedantic\":false{comma}{fields}}}\r\n")
}

/// Returns the JSON of a CONNECT with this user name and password.
fn login_json(name: &str, password: &str) -> String {
    format!(
        r#"{{"verbose":false,"pedantic":false,"headers":true,"no_responders":true,"user":"{name}","pass":"{password}"}}"#
    )
}

/// Waits for a log line about `client` that matches `level` and `text` exactly.
#[track_caller]
fn wait_log_line(server: &Server, client: &RawClient, level: &str, text: &str) {
    let (port, cid) = (client.local_port(), client.cid());
    let line = format!("[{level}] 127.0.0.1:{port} - cid:{cid} - {text}\n");
    server.wait_log(&line, EVENT_TIMEOUT);
}

/// Asserts that the server rejects the client's login and logs `text`.
#[track_caller]
fn expect_login_refused(server: &Server, client: &mut RawClient, text: &str) {
    client.expect_last(AUTH_VIOLATION_ERROR);
    wait_log_line(server, client, "ERR", text);
}

/// Sends a PING and asserts that exactly `pieces` arrive before the PONG, in any order.
#[track_caller]
fn expect_in_any_order(client: &mut RawClient, pieces: &[&str]) {
    let all = client.ping_and_read();
    let is_there = pieces.iter().all(|piece| all.contains(piece));
    let bytes: usize = pieces.iter().map(|piece| piece.len()).sum();
    assert!(
        is_there && all.len() == bytes,
        "{pieces:#?}, in any order, is not\n{all}"
    );
}
