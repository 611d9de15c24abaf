//! The logins in the blocks `websocket` and `mqtt`. Each function takes the name of the block.

use std::time::Duration;

use gnatsd_access::auth::Authorization;
use gnatsd_core::auth::Secret;
use gnatsd_core::position::Position;

use super::logins;
use crate::block;
use crate::conf::{Entry, Map};
use crate::draft::Draft;
use crate::draft::logins::hash_warning;
use crate::error::{LoginError, Reason};
use crate::findings::{Findings, Positions};
use crate::values;

/// Parts of the names of keys that are meant to restrict who may connect.
const LOGIN_WORDS: [&str; 12] = [
    "account", "auth", "cookie", "cred", "jwt", "login", "nkey", "origin", "pass", "secret",
    "token", "user",
];

/// Refuses the keys that have no `name_of` an option, if they sound like a restriction.
pub(super) fn refuse_unknown_keys(
    port: &'static str,
    map: &Map,
    name_of: fn(&str) -> Option<&'static str>,
    findings: &mut Findings,
) {
    for entry in map.iter().filter(|entry| !entry.is_variable) {
        let key = entry.key.to_lowercase();
        if name_of(&key).is_none() && LOGIN_WORDS.iter().any(|word| key.contains(word)) {
            let error = LoginError::UnknownPortKey(port, entry.key.clone());
            findings.refuse(&entry.key_position, Reason::Login(error));
        }
    }
}

/// Reads the `authorization` block of a port, and returns its timeout. It refuses all keys that
/// would have no effect, because the port could otherwise be open.
pub(super) fn read(
    port: &'static str,
    own: &mut Authorization,
    entry: &Entry,
    findings: &mut Findings,
) -> Option<Duration> {
    let value = &entry.value;
    let errors = findings.errors.len();
    for inner in values::map(&value.value)
        .into_iter()
        .flat_map(|map| map.iter())
    {
        let name = block::option_name(&[logins::BLOCK], &inner.key);
        if !inner.is_variable && !matches!(name, Some("user" | "password" | "token" | "timeout")) {
            findings.refuse(
                &inner.key_position,
                Reason::Login(LoginError::PortKey(port, inner.key.clone())),
            );
        }
    }
    if findings.errors.len() > errors {
        return None;
    }
    let (logins, positions) = logins::read(value, findings)?;
    logins.check(&positions, findings);
    let read = logins.authorization;
    if let Some(error) = logins::lost_password(&read) {
        findings.refuse(&value.position, Reason::Login(error));
    }
    warn_of_secrets(
        port,
        &read.user,
        [&read.password, &read.token],
        &positions,
        &value.position,
        findings,
    );
    (own.user, own.password, own.token) = (read.user, read.password, read.token);
    positions.contains_key("timeout").then_some(read.timeout)
}

/// Returns whether the `authorization` block of a port is empty, apart from the account of leaves.
/// Templates write an empty user or only a timeout, which shows no intention to open the port.
pub(super) fn asks_for_nothing(entry: &Entry) -> bool {
    let is_account = |inner: &Entry| inner.key.eq_ignore_ascii_case("account");
    values::map(&entry.value.value).is_ok_and(|map| map.iter().all(is_account))
}

fn warn_of_secrets(
    port: &str,
    user: &str,
    [password, token]: [&Secret; 2],
    positions: &Positions,
    block: &Position,
    findings: &mut Findings,
) {
    for (key, secret) in [("password", password), ("token", token)] {
        if let Some(text) = hash_warning(&format!("{port} {key}"), secret) {
            findings.warn(positions.get(key).unwrap_or(block), &text);
        }
    }
    if !user.is_empty() && password.is_empty() {
        findings.warn(block, &format!("user {user:?} has no password"));
    }
}

/// Returns why the logins of a port do not fit the server's list of users.
pub(super) fn conflict(port: &'static str, own: &Authorization, draft: &Draft) -> Option<Reason> {
    let error = match (&draft.logins.authorization.users, own.no_auth_user.clone()) {
        (Some(_), _) if !own.user.is_empty() => LoginError::PortBesideUsers(port, "username"),
        (Some(_), _) if !own.token.is_empty() => LoginError::PortBesideUsers(port, "token"),
        (Some(users), Some(name)) if users.iter().all(|user| user.name != name) => {
            LoginError::AnonymousUnknown(name)
        }
        (None, Some(name)) => LoginError::AnonymousWithoutUsers(name),
        _ => return None,
    };
    Some(Reason::Login(error))
}
