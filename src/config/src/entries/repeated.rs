//! Options that are set more than once in a block.
//!
//! The last value of a simple option applies, as in gnatsd 1.2.0. Blocks are merged instead,
//! because a second `authorization` block could otherwise remove all users of the first.

use std::borrow::Cow;
use std::collections::HashMap;

use crate::block::{Key, NameOf, find_key};
use crate::conf::{Entry, Map, Value};
use crate::error::Reason;
use crate::findings::Findings;
use crate::values;

/// Merges repeated blocks, such as two `authorization` blocks. Reports an error if their values
/// conflict.
pub(super) fn merge_blocks<'a>(
    keys: &[Key],
    map: &'a Map,
    findings: &mut Findings,
) -> Cow<'a, Map> {
    let mut blocks: HashMap<&str, (NameOf, Vec<&Entry>)> = HashMap::new();
    for entry in map.iter_all() {
        if let Some(option) = find_key(keys, &entry.key)
            && let Some(inside) = option.inside
        {
            let (_, entries) = blocks
                .entry(option.names[0])
                .or_insert((inside, Vec::new()));
            entries.push(entry);
        }
    }
    blocks.retain(|_, (_, entries)| {
        // A key that is only a variable does not set the option.
        if entries.iter().any(|entry| !entry.is_variable) {
            entries.retain(|entry| !entry.is_variable);
        }
        let are_maps = entries
            .iter()
            .all(|entry| matches!(entry.value.value, Value::Map(_)));
        entries.len() > 1 && are_maps
    });
    if blocks.is_empty() {
        return Cow::Borrowed(map);
    }
    let mut merged = Map::default();
    for entry in map.iter_all() {
        let option = find_key(keys, &entry.key);
        let block = option.and_then(|option| blocks.get(option.names[0]));
        let number = block.and_then(|(_, entries)| {
            let mut entries = entries.iter();
            entries.position(|one| std::ptr::eq(*one, entry))
        });
        match (block, number) {
            (Some((inside, entries)), Some(0)) => {
                merged.insert(merge(*inside, entries, findings));
            }
            (_, Some(_)) => {}
            (_, None) => merged.insert(entry.clone()),
        }
    }
    Cow::Owned(merged)
}

/// Merges repeated blocks into a single entry, located at the first block. `name_of` maps nested
/// keys to option names.
fn merge(name_of: NameOf, blocks: &[&Entry], findings: &mut Findings) -> Entry {
    let mut merged = Map::default();
    // Option inside the blocks, with the number of its block.
    let mut first: HashMap<&str, (usize, &Entry)> = HashMap::new();
    for (number, block) in blocks.iter().enumerate() {
        let Value::Map(map) = &block.value.value else {
            continue;
        };
        for entry in map.iter_all() {
            if let Some(name) = name_of(&entry.key).filter(|_| !entry.is_variable) {
                let (before, found) = *first.entry(name).or_insert((number, entry));
                if before != number {
                    if !is_same_value(&found.value.value, &entry.value.value) {
                        let reason = Reason::Contradiction {
                            key: entry.key.clone(),
                            first: found.key_position.clone(),
                        };
                        findings.refuse(&entry.key_position, reason);
                    }
                    continue;
                }
            }
            merged.insert(entry.clone());
        }
    }
    let mut entry = blocks[0].clone();
    entry.value.value = Value::Map(merged);
    entry
}

/// Returns whether two configuration values are equal, ignoring source positions.
pub(crate) fn is_same_value(a: &Value, b: &Value) -> bool {
    match (a, b) {
        (Value::Array(a), Value::Array(b)) => {
            let mut pairs = a.iter().zip(b);
            a.len() == b.len() && pairs.all(|(a, b)| is_same_value(&a.value, &b.value))
        }
        (Value::Map(a), Value::Map(b)) => {
            let mut pairs = a.iter().zip(b.iter());
            let is_same = |a: &Entry, b: &Entry| {
                a.key.eq_ignore_ascii_case(&b.key) && is_same_value(&a.value.value, &b.value.value)
            };
            a.len() == b.len() && pairs.all(|(a, b)| is_same(a, b))
        }
        _ => a == b,
    }
}

/// Warns about options that are set more than once. Only the last value applies.
pub(super) fn warn_about_duplicates(keys: &[Key], map: &Map, findings: &mut Findings) {
    let mut latest: HashMap<String, &Entry> = HashMap::new();
    for entry in map.iter_all() {
        if find_key(keys, &entry.key).is_none() {
            continue;
        }
        let lost = latest.insert(entry.key.to_lowercase(), entry);
        if let Some(lost) = lost.filter(|lost| !is_harmless(lost, entry)) {
            let (key, again) = (&lost.key, &entry.key_position);
            let text = format!("{key:?} counts for nothing, it is given again at {again}");
            findings.ignore(&lost.key_position, &text);
        }
    }
}

/// Returns whether an option may be overridden without a warning.
///
/// This is the case if the first value was used as a variable, or if another file overrides a
/// simple value. Overriding a block or list always causes a warning, because it may remove more
/// than intended. A block also agrees with an `enabled` before it.
fn is_harmless(lost: &Entry, again: &Entry) -> bool {
    let is_simple = !matches!(lost.value.value, Value::Map(_) | Value::Array(_));
    let agrees =
        values::is_enabled(&lost.value.value) && matches!(again.value.value, Value::Map(_));
    lost.is_variable || agrees || is_simple && lost.key_position.file != again.key_position.file
}

#[cfg(test)]
mod tests {
    use crate::test_support::{errors, read_options, warnings};

    #[test]
    fn blocks_are_merged() {
        let text = "authorization { users: [{user: a, password: b}] }\nport: 1\n\
                    Authorization { timeout: 3 }\nauthorization { }\n\
                    tls { cert_file: a, key_file: b }\ntls { verify: true, cert_file: a }";
        let options = read_options(text);
        let logins = &options.authorization;
        assert_eq!(logins.users.as_ref().map(Vec::len), Some(1));
        assert_eq!(logins.timeout.as_secs(), 3);
        let tls = options.tls.expect("TLS");
        assert_eq!((tls.cert_file.as_str(), tls.verify), ("a", true));
        assert_eq!(warnings(text), [""; 0]);
        let options = read_options(
            "cluster { port: 1, authorization { user: a }, authorization { password: b } }\n\
             cluster { name: c }",
        );
        let cluster = options.cluster.expect("a cluster");
        assert_eq!(
            (cluster.user.as_str(), cluster.password.reveal()),
            ("a", "b")
        );
        assert_eq!(cluster.name.as_deref(), Some("c"));
    }

    #[test]
    fn contradicting_blocks_are_refused() {
        let again = |place: &str, key: &str, first: &str| {
            format!(
                "t.conf:{place}: {key:?} has another value in the first block, at t.conf:{first}; \
                 keep only one of them"
            )
        };
        for (text, expected) in [
            (
                "authorization { user: a, password: b }\nauthorization { username: c, pass: b }",
                again("2:17", "username", "1:17"),
            ),
            (
                "authorization { users: [{user: a, password: b}] }\nAUTHORIZATION { users: [] }",
                again("2:17", "users", "1:17"),
            ),
            (
                "tls { cert_file: a, key_file: b }\ntls { cert_file: c }",
                again("2:7", "cert_file", "1:7"),
            ),
            (
                "cluster { port: 1 }\ncluster { port: 2 }",
                again("2:11", "port", "1:11"),
            ),
            (
                "authorization { users: [{user: a, password: b, permissions: {pub: a, sub: b},\n\
                 permissions: {publish: c}}] }",
                again("2:15", "publish", "1:62"),
            ),
            (
                "authorization { user: a, password: b }\nauthorization { token: t }",
                "t.conf:2:24: Cannot have a user/pass and token".to_owned(),
            ),
        ] {
            assert_eq!(errors(text), [expected], "{text}");
        }
    }
}
