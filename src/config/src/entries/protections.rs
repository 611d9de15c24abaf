//! Finds options that protect the server or its data in places where they would have no effect.
//!
//! `unknown` does this for logins, permissions and TLS. Several names here are ordinary words, so
//! the rules for a match are narrower.

use crate::conf::{Entry, Value};
use crate::error::Reason;
use crate::spelling::{is_behind_comma, is_close, is_same};
use crate::values;

/// Blocks, each with the names of its options that protect something. The top level has no name.
const PROTECTIONS: [(&str, &str); 9] = [
    (
        "",
        "operator operators resolver resolver_pinned_accounts trusted trusted_keys proxies \
         allowed_algorithms no_sys_acc no_system_account trace_headers",
    ),
    (
        "jetstream",
        "key ek encryption_key prev_key prev_ek prev_encryption_key cipher tpm",
    ),
    ("authorization", "auth_callout auth_hook proxy_required"),
    ("auth_callout", "auth_users allowed_accounts xkey"),
    ("users", "connection_types"),
    (
        "tls",
        "verify_cert_and_check_known_urls ocsp_peer min_version handshake_first recheck certs \
         cert_store",
    ),
    ("websocket", "origins allow_origin"),
    ("gateway", "reject_unknown reject_unknown_cluster"),
    ("remotes", "deny_imports deny_exports"),
];

/// Names that people guess for the key of the store.
const KEY_ALIASES: [&str; 4] = ["encryption", "encrypt", "jetstream_key", "store_key"];

/// Fewest letters of a name whose misspellings are no other words.
const DISTINCT_LETTERS_MIN: usize = 10;

/// Returns an error if the unknown `entry` is such an option, or contains one. `problem` is the
/// message about its key.
pub(super) fn misplaced(entry: &Entry, problem: &str) -> Option<Reason> {
    if let Some((inner, home)) = find_inside(&entry.value.value) {
        return Some(Reason::Lost {
            key: entry.key.clone(),
            inner: inner.to_owned(),
            home,
        });
    }
    let (known, home) = meant(entry)?;
    Some(Reason::Misspelled {
        problem: problem.to_owned(),
        known,
        home: Some(home),
    })
}

/// Returns the option that an entry stands for, and the block in which that belongs.
fn meant(entry: &Entry) -> Option<(&'static str, &'static str)> {
    // A value such as `false` asks for no protection, and a role can have the name `OPERATOR`.
    if values::is_zero_value(&entry.value.value) || is_role(&entry.value.value) {
        return None;
    }
    let key = entry.key.to_lowercase();
    if KEY_ALIASES.iter().any(|alias| is_same(&key, alias)) {
        return Some(("key", "jetstream"));
    }
    let mut all = PROTECTIONS
        .iter()
        .flat_map(|&(home, names)| names.split(' ').map(move |name| (name, home)));
    all.find(|(name, _)| {
        is_same(&key, name)
            || is_behind_comma(&key, name)
            || name.len() >= DISTINCT_LETTERS_MIN && is_close(&key, name)
    })
}

/// Returns whether a value is a block of permissions, as in a variable for a role.
fn is_role(value: &Value) -> bool {
    let is_direction = |entry: &Entry| {
        ["publish", "pub", "subscribe", "sub"].contains(&&*entry.key.to_lowercase())
    };
    matches!(value, Value::Map(map) if map.iter().any(is_direction))
}

/// Searches `value` recursively. Returns the key of the first such option, and its proper block.
fn find_inside(value: &Value) -> Option<(&str, &'static str)> {
    match value {
        Value::Map(map) => map.iter().find_map(|entry| match meant(entry) {
            Some((_, home)) => Some((entry.key.as_str(), home)),
            None => find_inside(&entry.value.value),
        }),
        Value::Array(items) => items.iter().find_map(|item| find_inside(&item.value)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::PROTECTIONS;
    use crate::test_support::{errors, warnings};

    #[test]
    fn protection_is_refused_in_each_wrong_place() {
        let places = [
            ("", "@, authorization { token: t }"),
            ("authorization", "authorization { token: t, @ }"),
            (
                "users",
                "authorization { users: [{user: a, password: b, @}] }",
            ),
            ("cluster", "cluster { port: 1, @ }"),
            ("gateway", "gateway { name: A, port: 1, @ }"),
            ("websocket", "ws { port: 1, no_tls: true, @ }"),
            ("http_authorization", "http_authorization { token: t, @ }"),
            ("unknown", "storage { disks: [{ @ }] }"),
            ("unknown", "authorization { token: t, extra { @ } }"),
        ];
        for (home, names) in PROTECTIONS {
            for name in names.split(' ') {
                for (_, place) in places.iter().filter(|(block, _)| *block != home) {
                    let text = place.replace('@', &format!("{name}: x"));
                    let found = errors(&text).concat();
                    assert!(found.contains(name), "{text}: {found}");
                }
            }
        }
    }

    #[test]
    fn error_names_the_place_of_the_key_but_not_its_value() {
        for text in [
            "jetstream {}, KEY: s3cret",
            "jetstream.key: s3cret",
            "jetstrem { key: s3cret }",
            "encryption { key: s3cret }",
            "encryption: s3cret",
            "encription_key: s3cret",
        ] {
            let found = errors(text).concat();
            assert!(
                found.contains("in \"jetstream\"") && !found.contains("s3cret"),
                "{text}: {found}"
            );
        }
    }

    #[test]
    fn entry_that_asks_for_no_protection_only_causes_a_warning() {
        for text in [
            "key: ''",
            "proxy_required: false",
            "keys: 3",
            "authorization { token: t, OPERATOR { publish: a, subscribe: b } }",
        ] {
            assert_eq!(warnings(text).len(), 1, "{text}");
        }
        assert_eq!(warnings("KEY: abc, jetstream { key: $KEY }"), [""; 0]);
    }
}
