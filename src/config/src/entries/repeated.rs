//! Options that are set more than once in a block. The last value counts, as in the Go servers.

use std::collections::HashMap;

use crate::block::{Key, find_key};
use crate::conf::{Entry, Map, Value};
use crate::error::Reason;
use crate::findings::Findings;
use crate::values;

/// Warns about each value that a later one replaces, and refuses a block that has two spellings.
pub(super) fn report(keys: &[Key], map: &Map, findings: &mut Findings) {
    refuse_other_spellings(keys, map, findings);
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

/// Refuses two blocks such as `leaf` and `leafnodes`. nats-server applies both in a random order,
/// so the file has no single meaning.
fn refuse_other_spellings(keys: &[Key], map: &Map, findings: &mut Findings) {
    let mut blocks: HashMap<&str, &Entry> = HashMap::new();
    let is_block = |it: &&Entry| !it.is_variable && matches!(it.value.value, Value::Map(_));
    for entry in map.iter().filter(is_block) {
        if let Some(option) = find_key(keys, &entry.key)
            && let Some(first) = blocks.insert(option.names[0], entry)
        {
            let reason = Reason::OtherSpelling {
                key: entry.key.clone(),
                first: first.key_position.clone(),
            };
            findings.refuse(&entry.key_position, reason);
        }
    }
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

/// Returns whether an option may be overridden without a warning.
///
/// This is the case if the first value was used as a variable, or if another file overrides a
/// simple value. Overriding a block or list always causes a warning, because it may remove more
/// than intended. A block also agrees with an equal one, and with an `enabled` before it.
fn is_harmless(lost: &Entry, again: &Entry) -> bool {
    let is_simple = !matches!(lost.value.value, Value::Map(_) | Value::Array(_));
    let (first, last) = (&lost.value.value, &again.value.value);
    let agrees =
        matches!(last, Value::Map(_)) && (values::is_enabled(first) || is_same_value(first, last));
    lost.is_variable || agrees || is_simple && lost.key_position.file != again.key_position.file
}

#[cfg(test)]
mod tests {
    use crate::test_support::{errors, read_options, warnings};

    #[test]
    fn last_block_counts_with_a_warning() {
        let text = "authorization { users: [{user: a, password: b}], timeout: 9 }\n\
                    accounts { A { users: [{user: c, password: d}] } }\n\
                    accounts { B { users: [{user: e, password: f}] } }\n\
                    authorization { users: [{user: g, password: h}] }\n\
                    cluster { port: 1 }, cluster { port: 1 }";
        let logins = read_options(text).authorization;
        let names = Vec::from_iter(logins.users.iter().flatten().map(|it| &it.name));
        assert_eq!(names, ["g", "e"]);
        assert_eq!(logins.timeout.as_secs(), 2);
        assert_eq!(
            warnings(text)[..2],
            [
                "t.conf:2:1: \"accounts\" counts for nothing, it is given again at t.conf:3:1",
                "t.conf:1:1: \"authorization\" counts for nothing, it is given again at t.conf:4:1",
            ]
        );
    }

    #[test]
    fn block_with_two_spellings_is_refused() {
        for text in ["leaf { port: 1 }\nleafnodes {}", "tls {}\nTLS {}"] {
            let found = errors(text).concat();
            assert!(
                found.contains("is another spelling of the block at t.conf:1:1"),
                "{found}"
            );
        }
    }
}
