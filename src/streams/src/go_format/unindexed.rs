//! What has happened to a stream of nats-server between its last index and a kill.

use serde::{Deserialize, Serialize};

use super::raft::GoGroup;
use super::snapshot::Snapshot;
use crate::format::Record;
use crate::interface::Nanos;

/// The changes in the blocks of nats-server that their index lacks.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Unindexed {
    /// Time of the last message in the index.
    pub(super) indexed_until: Nanos,
    /// Time of the first later message.
    pub(super) first_time: Option<Nanos>,
    pub(super) has_deletions: bool,
    /// Whether a record is gone or erased, which hides what its message had replaced.
    pub(super) has_gaps: bool,
    /// The sequence up to which tombstones can be missing, as after a deleted block, or 0.
    pub(super) unsure_until: u64,
    /// Whether the Raft group makes up for those tombstones.
    pub(super) has_logged_deletions: bool,
}

impl Unindexed {
    /// Adds what the Raft `group` tells about a copy with an outdated index.
    pub(super) fn with_group(mut self, group: Option<GoGroup>) -> Self {
        if let Some(Ok((_, snapshot))) = group.map(|it| it.snapshot()) {
            let unproven = Snapshot::decode(&snapshot).unproven_until();
            self.unsure_until = self.unsure_until.max(unproven.unwrap_or(0));
            self.has_logged_deletions = unproven.is_none();
        }
        self
    }
}

/// Observer of the records, which finds what is [`Unindexed`].
pub(super) struct Changes {
    found: Unindexed,
    /// The last sequence of the index, or of a later record.
    last: u64,
    /// Whether a message remains so far. Before that, a gap cannot have replaced any.
    has_message: bool,
}

impl Changes {
    /// Starts for an index with this `last` sequence.
    pub(super) fn new(last: u64) -> Self {
        Self {
            found: Unindexed::default(),
            last,
            has_message: false,
        }
    }

    pub(super) fn pass(&mut self, record: &Record, is_removed: bool) {
        if record.sequence > self.last {
            self.found.first_time.get_or_insert(record.time);
            self.found.has_gaps |= self.has_message && record.sequence > self.last + 1;
            self.last = record.sequence;
        }
        self.has_message |= !is_removed;
    }

    /// Ends at the `last` sequence of the blocks.
    pub(super) fn finish(mut self, last: u64) -> Unindexed {
        self.found.has_gaps |= self.has_message && last > self.last;
        self.found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gap_counts_behind_a_message_unless_the_index_knows_it() {
        for (sequences, expected) in [
            (&[1, 4, 5, 6][..], false),
            (&[1, 4, 6], true),
            (&[1, 4, 5], true),
            (&[2, 6], false),
        ] {
            let mut changes = Changes::new(3);
            for &sequence in sequences {
                let record = Record {
                    sequence,
                    ..Record::default()
                };
                changes.pass(&record, sequence == 2);
            }
            assert_eq!(changes.finish(6).has_gaps, expected, "{sequences:?}");
        }
    }
}
