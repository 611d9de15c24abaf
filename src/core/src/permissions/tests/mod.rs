//! Tests of the permission lists and the publish checker. Whole policies are tested in `model.rs`.

use proptest::prelude::*;

use super::{AccessLists, Entry};

mod lists;
mod publish_checker;

/// Builds a permission list from `subject` or `subject queue` strings, as in a configuration file.
pub(crate) fn list(entries: &[&str]) -> Vec<Entry> {
    let entry = |text: &&str| {
        let (subject, queue) = match text.split_once(' ') {
            Some((subject, queue)) => (subject, Some(queue.into())),
            None => (*text, None),
        };
        Entry {
            subject: subject.into(),
            queue,
        }
    };
    entries.iter().map(entry).collect()
}

fn side(allow: Option<&[&str]>, deny: &[&str]) -> AccessLists {
    AccessLists {
        allow: allow.map(list),
        deny: list(deny),
    }
}

/// Generates short and long subject tokens, some with a common prefix.
fn token() -> impl Strategy<Value = &'static str> {
    prop::sample::select(vec![
        "a",
        "b",
        "orders",
        "orders-of-today",
        "orders-of-torday",
        "seven77",
        "seven777",
        "*",
        "*a",
    ])
}

fn pattern() -> impl Strategy<Value = String> {
    (prop::collection::vec(token(), 1..6), any::<bool>()).prop_map(|(mut tokens, is_open)| {
        if is_open {
            tokens.push(">");
        }
        tokens.join(".")
    })
}
