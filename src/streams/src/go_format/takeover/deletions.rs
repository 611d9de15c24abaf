//! The removed messages that the snapshot and the log of a stream's Raft group name.
//!
//! nats-server can delete an empty block with its tombstones. After a kill, those
//! messages seem to exist, and would displace older ones of their subjects.

use std::collections::BTreeMap;
use std::io;

use super::operations::{Operation, Removal, kind, replay};
use crate::format::{Record, Searcher};
use crate::go_format::raft::GoGroup;
use crate::go_format::snapshot::Snapshot;
use crate::interface::Nanos;

/// The removals of one stream, except the purges in its log.
#[derive(Default)]
pub(super) struct Deletions {
    /// What the snapshot lacks.
    earlier: Searcher,
    /// Time of the first message after the snapshot.
    first_time: Option<Nanos>,
    /// For each logged deletion, the time of the next message. The deletion of a message that is
    /// not older has failed.
    logged: BTreeMap<u64, Nanos>,
}

impl Deletions {
    /// Reads the snapshot, and the log up to the index `confirmed`.
    pub(super) fn read(group: &GoGroup, confirmed: u64) -> io::Result<Self> {
        let (place, snapshot) = group.snapshot()?;
        let mut logged = BTreeMap::new();
        let mut first_time = None;
        let mut latest = Vec::new();
        replay(group, place, |operation| {
            match operation {
                Operation::Message {
                    record: Record { time, .. },
                    ..
                }
                | Operation::StoredMessage(Record { time, .. }) => {
                    first_time.get_or_insert(time);
                    logged.extend(latest.drain(..).map(|it| (it, time)));
                }
                Operation::Other {
                    index,
                    kind: kind::DELETE,
                    data,
                } if index <= confirmed => {
                    latest.push(serde_json::from_slice::<Removal>(data)?.seq);
                }
                Operation::Other { .. } => {}
            }
            Ok(())
        })?;
        logged.extend(latest.into_iter().map(|it| (it, Nanos::MAX)));
        Ok(Self {
            earlier: Snapshot::decode(&snapshot)
                .proven()
                .unwrap_or_default()
                .searcher(),
            first_time,
            logged,
        })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.earlier.is_empty() && self.logged.is_empty()
    }

    pub(super) fn contains(&self, record: &Record) -> bool {
        let sequence = record.sequence;
        let is_early = self.first_time.is_none_or(|it| record.time < it);
        (is_early && self.earlier.contains(sequence))
            || Some(&record.time) < self.logged.get(&sequence)
    }
}
