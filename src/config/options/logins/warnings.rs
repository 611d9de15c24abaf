//! Warnings about the login settings that result from the configuration file and the flags.
//!
//! The warnings never contain values that may be secret.

use gnatsd_core::auth::Secret;
use gnatsd_core::conf::{Map, Position};

use super::Authorization;
use crate::auth::{is_hash, is_valid_hash};
use crate::config::draft::Draft;

/// Warning logged once if any password is stored in plaintext. Source: nats-server 2.x.
const PLAINTEXT: &str = "Plaintext passwords detected, use nkeys or bcrypt";

/// bcrypt costs high enough to trigger a warning, up to the maximum of 31.
///
/// At cost 15 and above, a login exceeds the default timeout of one second.
const COSTS_HIGH: std::ops::RangeInclusive<u32> = 15..=31;

/// Recommended bcrypt cost, at which a login takes about 0.1 s.
const COST_RECOMMENDED: u32 = 11;

/// Returns the source position of the last `authorization` block.
pub(in crate::config) fn last_position(map: &Map) -> Option<Position> {
    let of_logins = map
        .iter()
        .filter(|entry| entry.key.eq_ignore_ascii_case("authorization"));
    of_logins.last().map(|entry| entry.key_position.clone())
}

/// Returns warnings about the authentication settings, one line each.
///
/// `flags` lists the authentication flags as typed on the command line, including those with empty
/// values.
pub(in crate::config) fn warnings(draft: &Draft, flags: &[&str]) -> Vec<String> {
    let Authorization {
        user,
        password,
        token,
        users,
        ..
    } = &draft.logins.authorization;
    let mut warnings = Vec::new();
    let is_plain = |secret: &Secret| !secret.is_empty() && !is_hash(secret.reveal());
    // Check only the setting that applies: the list, else the token, else the single user.
    let has_plain = match users {
        Some(users) => users.iter().any(|user| is_plain(&user.password)),
        None if !token.is_empty() => is_plain(token),
        None => !user.is_empty() && is_plain(password),
    };
    if has_plain {
        warnings.push(PLAINTEXT.to_owned());
    }
    let tls = draft.options.tls.as_ref();
    let maps_certificates = tls.is_some_and(|tls| tls.verify_and_map);
    let text = match users {
        // The users of the list are checked when the file is read.
        Some(_) => None,
        None if !token.is_empty() => hash_warning("token", token),
        None if !user.is_empty() && password.is_empty() && maps_certificates => None,
        None if !user.is_empty() && password.is_empty() => Some(format!(
            "user {user:?} has no password, the name is enough to log in"
        )),
        None if !user.is_empty() => hash_warning(&format!("user {user:?}"), password),
        None if !password.is_empty() => {
            Some("a password without a user name is none: nobody has to log in".to_owned())
        }
        None => Some("no user and no token: nobody has to log in".to_owned()),
    };
    let position = draft.logins_position.as_ref().map(ToString::to_string);
    let sources: Vec<&str> = position
        .as_deref()
        .into_iter()
        .chain(flags.iter().copied())
        .collect();
    // A server without any login setting is open on purpose.
    if let Some(text) = text.filter(|_| !sources.is_empty()) {
        warnings.push(format!("{}: {text}", sources.join(", ")));
    }
    warnings
}

/// Returns a warning if a bcrypt hash is malformed, or so expensive that it would also delay other
/// logins.
pub(super) fn hash_warning(owner: &str, secret: &Secret) -> Option<String> {
    let text = secret.reveal();
    if is_hash(text) && !is_valid_hash(text) {
        return Some(format!(
            "{owner}: the bcrypt hash is not valid, nobody can log in with it"
        ));
    }
    let digits = text.get(4..6).filter(|_| is_hash(text))?;
    let cost = digits
        .parse()
        .ok()
        .filter(|cost| COSTS_HIGH.contains(cost))?;
    let seconds = 2_u32.saturating_pow(cost.saturating_sub(COST_RECOMMENDED)) / 10;
    Some(format!(
        "{owner}: bcrypt cost {cost} is high, a login takes about {seconds} s; consider {COST_RECOMMENDED}"
    ))
}

#[cfg(test)]
mod tests;
