//! The purges of single subjects that a Raft log of nats-server has.
//!
//! A message that a limit has removed can return after a kill. If a purge has since removed its
//! successor, as for a deleted key, only that purge keeps it away. There can be very many, so only
//! the importing member reads them, for one stream at a time.

use std::collections::BTreeMap;
use std::io;

use super::operations::{Removal, kind};
use crate::api::is_valid_pattern;
use crate::format::{LogPosition, Record};
use crate::go_format::raft::GoGroup;
use crate::subjects::{Filter, FilterIndex};

/// The purges of one stream.
#[derive(Default)]
pub(super) struct Purges {
    /// Each filter, with the sequence before which its messages are purged.
    ends: FilterIndex,
    found: Vec<u64>,
}

impl Purges {
    /// Reads the log up to the index `confirmed`.
    pub(super) fn read(group: &GoGroup, confirmed: u64) -> io::Result<Self> {
        let mut ends = BTreeMap::new();
        group.replay(
            group.snapshot()?.0,
            |LogPosition { index, .. }, kind, data| {
                if kind == kind::PURGE
                    && index <= confirmed
                    && let Some(purged) = serde_json::from_slice::<Removal>(data)?.purged()
                {
                    Self::add(&mut ends, purged);
                }
                Ok(())
            },
        )?;
        Ok(Self::new(ends))
    }

    /// Adds a filter with its end to the input for [`new`](Self::new).
    pub(super) fn add(ends: &mut BTreeMap<String, u64>, (filter, end): (&str, u64)) {
        if is_valid_pattern(filter) {
            let known = ends.entry(filter.to_owned()).or_default();
            *known = end.max(*known);
        }
    }

    pub(super) fn new(ends: BTreeMap<String, u64>) -> Self {
        let mut purges = Self::default();
        for (filter, end) in ends {
            purges.ends.set(&Filter::new([filter]), end, true);
        }
        purges
    }

    pub(super) fn cover(&mut self, record: &Record) -> bool {
        self.ends.find(record.subject, &mut self.found);
        self.found.iter().any(|end| record.sequence < *end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn purge_of_a_subject_covers_only_its_earlier_messages() {
        let mut ends = BTreeMap::new();
        for request in [
            r#""filter": "a""#,
            r#""filter": "b.*", "seq": 2"#,
            r#""filter": "c", "keep": 1"#,
            "",
        ] {
            let entry = format!(r#"{{"last_seq": 3, "request": {{{request}}}}}"#);
            let removal: Removal = serde_json::from_str(&entry).unwrap();
            Purges::add(&mut ends, removal.purged().unwrap_or_default());
        }
        let mut purges = Purges::new(ends);
        let last = ["a", "b.x", "c"].map(str::as_bytes).map(|subject| {
            (1..9).rfind(|&sequence| {
                purges.cover(&Record {
                    sequence,
                    subject,
                    ..Record::default()
                })
            })
        });
        assert_eq!(last, [Some(3), Some(1), None]);
    }
}
