//! Tests of operator mode together with other features.
//! `src/access/src/auth/tests/chains.rs` has the checks.

mod ends;
mod fetching;
mod logins;
mod names;
mod resolver;

use std::path::Path;

use gnatsd_access::auth::jwt::encode;
use gnatsd_access::auth::nkey::{KeyKind, KeyPair};
use gnatsd_support::{RawClient, Server};
use serde_json::{Value, json};

use crate::jetstream::request;

const VIOLATION: &str = "-ERR 'Authorization Violation'\r\n";
const REVOKED: &str = "-ERR 'User Authentication Revoked'\r\n";
const EXPIRED: &str = "-ERR 'Account Authentication Expired'\r\n";

/// An account whose key follows from this number.
#[derive(Clone, Copy)]
pub(crate) struct Tenant(u8);

pub(crate) const SYSTEM: Tenant = Tenant(1);
pub(crate) const A: Tenant = Tenant(2);
const B: Tenant = Tenant(3);

fn operator() -> KeyPair {
    KeyPair::from_seed(KeyKind::Operator, &[0; 32])
}

/// Returns the key of all users.
fn user_key() -> KeyPair {
    KeyPair::from_seed(KeyKind::User, &[9; 32])
}

/// Returns the Unix time that is this many seconds ahead.
pub(crate) fn ahead(seconds: i64) -> i64 {
    jiff::Timestamp::now().as_second() + seconds
}

fn issue(kind: &str, subject: &str, mut claims: Value, issuer: &KeyPair) -> String {
    claims["sub"] = subject.into();
    claims["nats"]["type"] = kind.into();
    claims["nats"]["version"] = 2.into();
    encode(claims, issuer)
}

/// Sets the missing limits of an object to -1.
fn lift_limits(object: &mut Value) {
    for name in ["subs", "payload", "conn", "leaf", "imports", "exports"] {
        object[name] = object[name].as_i64().unwrap_or(-1).into();
    }
}

impl Tenant {
    fn key(self) -> KeyPair {
        KeyPair::from_seed(KeyKind::Account, &[self.0; 32])
    }

    pub(crate) fn id(self) -> String {
        self.key().public().to_owned()
    }

    pub(crate) fn jwt(self, mut claims: Value) -> String {
        lift_limits(&mut claims["nats"]["limits"]);
        issue("account", &self.id(), claims, &operator())
    }

    /// Returns a JWT with this `iat` that revokes all users.
    pub(crate) fn revoking(self, iat: i64) -> String {
        self.jwt(json!({"iat": iat, "nats": {"revocations": {"*": 1}}}))
    }

    pub(crate) fn user(self, mut claims: Value) -> String {
        lift_limits(&mut claims["nats"]);
        issue("user", user_key().public(), claims, &self.key())
    }

    pub(crate) fn knock(self, server: &Server) -> RawClient {
        knock(server, &self.user(json!({})))
    }

    /// Returns a client that can make a [`request`].
    pub(crate) fn client(self, server: &Server) -> RawClient {
        let mut client = self.knock(server);
        client.expect("PONG\r\n");
        client.subscribe("r", 1);
        client
    }
}

/// Returns a client that has sent CONNECT and PING.
fn knock(server: &Server, jwt: &str) -> RawClient {
    let mut client = server.bare_client();
    let sig = user_key().sign(client.info()["nonce"].as_str().unwrap().as_bytes());
    let connect =
        json!({"verbose": false, "headers": true, "no_responders": true, "jwt": jwt, "sig": sig});
    client.send(format!("CONNECT {connect}\r\nPING\r\n"));
    client
}

/// Returns a configuration with this `resolver`, which preloads the system account and `others`.
fn conf(resolver: &str, others: &[(Tenant, &str)]) -> String {
    let claims = json!({"nats": {"system_account": SYSTEM.id()}});
    let jwt = issue("operator", operator().public(), claims, &operator());
    let system = [(SYSTEM, &*SYSTEM.jwt(json!({})))];
    let preload = system
        .iter()
        .chain(others)
        .map(|(it, jwt)| format!("{}: {jwt}\n", it.id()));
    let preload = String::from_iter(preload);
    format!(
        "operator: {jwt}\nresolver: {resolver}\nresolver_preload {{\n{preload}}}\nauthorization {{ timeout: 30 }}\n"
    )
}

/// Returns a configuration with the resolver `full`, and `more` in its block.
pub(crate) fn full(directory: &Path, more: &str) -> String {
    conf(
        &format!("{{ type: full, dir: {directory:?}, {more} }}"),
        &[],
    )
}

/// Sends a request to the resolver, and returns its error or an empty text.
fn ask(server: &Server, subject: &str, body: &str) -> String {
    let answer = request(
        &mut SYSTEM.client(server),
        &format!("$SYS.REQ.{subject}"),
        body,
    );
    let error = answer["error"]["description"].as_str();
    assert!(error.is_some() || answer["data"]["code"] == 200, "{answer}");
    error.unwrap_or_default().to_owned()
}

pub(crate) fn try_push(server: &Server, jwt: &str) -> String {
    ask(server, "CLAIMS.UPDATE", jwt)
}

#[track_caller]
pub(crate) fn push(server: &Server, jwt: &str) {
    assert_eq!(try_push(server, jwt), "");
}

fn delete(server: &Server, account: Tenant) -> String {
    let claims = json!({"nats": {"accounts": [account.id()]}});
    ask(
        server,
        "CLAIMS.DELETE",
        &issue("", operator().public(), claims, &operator()),
    )
}
