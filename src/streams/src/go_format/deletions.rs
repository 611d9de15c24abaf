//! The removed messages that the snapshot and the log of a stream's Raft group name.
//!
//! nats-server can delete an empty block with its tombstones. After a kill, those
//! messages seem to exist, and would displace older ones of their subjects.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

use serde::Deserialize;
use serde::de::IgnoredAny;

use super::index::Bitmap;
use super::input::Input;
use super::operations::{Operation, Removal, kind, replay};
use super::raft::GoGroup;
use crate::format::{Record, Runs};
use crate::interface::Nanos;

/// First byte of a range in a snapshot. Its other parts are trees.
const RANGE: u8 = 33;

/// Returns the removed sequences of a snapshot, if they agree with its number of messages. The JSON
/// of nats-server 2.9 does not count, because that version can use such sequences again.
fn removed_in(data: &[u8]) -> Option<Runs> {
    let mut rest = data.strip_prefix(&[42, 1])?;
    let [messages, _bytes, first, last, _refusals, _deleted] = rest.numbers().ok()?;
    let mut ranges = Vec::new();
    let mut trees = Bitmap::default();
    while let Some((&kind, after)) = rest.split_first() {
        if kind == RANGE {
            rest = after;
            let [start, count] = rest.numbers().ok()?;
            ranges.push(start..start.checked_add(count)?);
        } else {
            trees.read_tree(&mut rest).ok()?;
        }
    }
    ranges.extend(trees.runs().iter());
    let end = last.checked_add(1)?;
    let kept = Runs::from(first.clamp(1, end)..end).without(&Runs::from_unordered(ranges));
    (kept.count() == messages).then(|| kept.gaps(1..end))
}

/// Returns the last sequence of a snapshot of nats-server 2.9, if that lists deleted messages.
pub(super) fn unproven_until(snapshot: &[u8]) -> Option<u64> {
    #[derive(Deserialize)]
    struct State {
        last_seq: u64,
        deleted: Option<IgnoredAny>,
    }
    let state: State = serde_json::from_slice(snapshot).ok()?;
    state.deleted.map(|_| state.last_seq)
}

/// The removals of one stream, except the purges in its log.
#[derive(Default)]
pub(super) struct Deletions {
    /// What the snapshot lacks, in order.
    earlier: Vec<Range<u64>>,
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
                | Operation::StoredMessage { time } => {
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
            earlier: removed_in(&snapshot).unwrap_or_default().iter().collect(),
            first_time,
            logged,
        })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.earlier.is_empty() && self.logged.is_empty()
    }

    pub(super) fn contains(&self, record: &Record) -> bool {
        let sequence = record.sequence;
        let at = self.earlier.partition_point(|it| it.end <= sequence);
        let is_early = self.first_time.is_none_or(|it| record.time < it);
        (is_early && self.earlier.get(at).is_some_and(|it| it.start <= sequence))
            || Some(&record.time) < self.logged.get(&sequence)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshot_of_2_9_removes_nothing_but_can_be_a_sign() {
        let json = br#"{"messages":2,"first_seq":1,"last_seq":3,"deleted":[2]}"#;
        assert!(removed_in(json).is_none());
        assert_eq!(unproven_until(json), Some(3));
        assert_eq!(unproven_until(br#"{"last_seq":3}"#), None);
    }

    #[test]
    fn snapshot_counts_only_if_its_numbers_agree() {
        let mut node = [0; 266];
        node[8] = 1 << 7;
        for (messages, expected) in [(5, Some(vec![1..2, 4..6, 7..8])), (6, None)] {
            let head = [42, 1, messages, 0, 2, 9, 0, 3, RANGE, 4, 2];
            let binary = [&head[..], &[22, 2, 1, 0, 0, 0, 1, 0, 0, 0], &node].concat();
            assert_eq!(removed_in(&binary).map(|it| it.iter().collect()), expected);
            assert!(removed_in(&binary[..binary.len() - 1]).is_none());
        }
    }
}
