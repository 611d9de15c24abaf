//! The purges of single subjects that a Raft log of nats-server has.
//!
//! A message that a limit has removed can return after a kill. If a purge has since removed its
//! successor, as for a deleted key, only that purge keeps it away.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::api::{is_valid_literal, is_valid_pattern};
use crate::format::Record;
use crate::subjects::Filter;

/// For each filter, the sequence before which its messages are purged.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Purges(BTreeMap<String, u64>);

impl Purges {
    pub(super) fn add(&mut self, filter: String, end: u64) {
        if is_valid_pattern(&filter) {
            let known = self.0.entry(filter).or_default();
            *known = end.max(*known);
        }
    }

    /// Returns a function that tells whether a message is purged.
    pub(super) fn tester(&self) -> impl Fn(&Record) -> bool {
        let patterns = self.0.iter().filter(|it| !is_valid_literal(it.0));
        let patterns =
            Vec::from_iter(patterns.map(|(it, end)| (Filter::new(std::slice::from_ref(it)), *end)));
        move |record| {
            let own = str::from_utf8(record.subject)
                .ok()
                .and_then(|it| self.0.get(it));
            own.is_some_and(|end| record.sequence < *end)
                || patterns
                    .iter()
                    .any(|(it, end)| record.sequence < *end && it.matches(record.subject))
        }
    }
}
