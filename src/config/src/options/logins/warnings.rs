//! Warnings about the login settings that result from the configuration file and the flags.
//!
//! The warnings never contain values that may be secret.

use gnatsd_access::auth::{Authorization, is_hash};
use gnatsd_core::auth::Secret;
use gnatsd_core::position::Position;

use crate::conf::Map;
use crate::draft::Draft;
use crate::draft::logins::hash_warning;

/// Warning logged once if any password is stored in plaintext. Source: nats-server 2.x.
const PLAINTEXT: &str = "Plaintext passwords detected, use nkeys or bcrypt";

/// Returns the source position of the last `authorization` block.
pub(crate) fn last_position(map: &Map) -> Option<Position> {
    let of_logins = map
        .iter()
        .filter(|entry| entry.key.eq_ignore_ascii_case("authorization"));
    of_logins.last().map(|entry| entry.key_position.clone())
}

/// Returns warnings about the authentication settings, one line each.
///
/// `flags` lists the authentication flags as typed on the command line, including those with empty
/// values.
pub(crate) fn warnings(draft: &Draft, flags: &[&str]) -> Vec<String> {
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
    let maps_certificates = draft
        .options
        .maps_single_user(&draft.logins.authorization, user);
    let tls = draft.options.tls.as_ref();
    let websocket = draft.options.websocket.as_ref();
    let skips_certificate = tls.is_none_or(|tls| !tls.verify_and_map)
        || websocket.is_some_and(|port| {
            let logins = port.logins(&draft.logins.authorization);
            !port.maps_certificates() && logins.user == *user && logins.can_map_certificates()
        });
    let text = match users {
        // The users of the list are checked when the file is read.
        Some(_) => None,
        None if draft.options.resolver.is_some() => None,
        None if !token.is_empty() => hash_warning("token", token),
        None if !user.is_empty() && password.is_empty() && maps_certificates => skips_certificate
            .then(|| {
                format!("user {user:?} has no password, and can only log in with verify_and_map")
            }),
        None if !user.is_empty() && password.is_empty() => Some(format!(
            "user {user:?} has no password, the name is enough to log in"
        )),
        None if !user.is_empty() => hash_warning(&format!("user {user:?}"), password),
        None if draft.logins.authorization.callout.is_some() => None,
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

#[cfg(test)]
mod tests;
