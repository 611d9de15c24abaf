//! The state of a stream in the snapshot of its Raft group.

use std::io;

use serde::Deserialize;

use super::index::Bitmap;
use super::input::Input;
use crate::format::Runs;

/// First byte of a range of deleted sequences. The other deletions are in trees.
const RANGE: u8 = 33;

/// The state, with the names that it has in the JSON of nats-server 2.9.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Snapshot<'a> {
    pub(super) messages: u64,
    pub(super) bytes: u64,
    first_seq: u64,
    pub(super) last_seq: u64,
    /// Number of the refused messages.
    #[serde(rename = "clfs")]
    pub(super) refusals: u64,
    deleted: Option<Vec<u64>>,
    /// The deletions in the form of later versions.
    #[serde(skip)]
    encoded: Option<&'a [u8]>,
}

impl<'a> Snapshot<'a> {
    /// Returns the state of an empty stream if `data` has no known form.
    pub(super) fn decode(data: &'a [u8]) -> Self {
        match data {
            [42, version @ (1 | 2), rest @ ..] => Self::decode_binary(rest, *version == 2).ok(),
            _ => serde_json::from_slice(data).ok(),
        }
        .unwrap_or_default()
    }

    fn decode_binary(mut rest: &'a [u8], has_sources: bool) -> io::Result<Self> {
        let [messages, bytes, first_seq, last_seq, refusals] = rest.numbers()?;
        let sources = if has_sources { rest.unsigned()? } else { 0 };
        for _ in 0..sources {
            let name_length = rest.unsigned()?;
            rest.pass(name_length)?;
            let [_position, identity_length] = rest.numbers()?;
            rest.pass(identity_length)?;
        }
        let _deletions = rest.unsigned()?;
        Ok(Self {
            messages,
            bytes,
            first_seq,
            last_seq,
            refusals,
            deleted: None,
            encoded: Some(rest),
        })
    }

    /// Returns the sequences that the snapshot calls removed.
    pub(super) fn removed(&self) -> Option<Runs> {
        let singles = self.deleted.iter().flatten();
        let mut ranges = Vec::from_iter(singles.map(|it| *it..it.saturating_add(1)));
        let mut trees = Bitmap::default();
        let mut rest = self.encoded.unwrap_or_default();
        while let Some((&kind, after)) = rest.split_first() {
            if kind == RANGE {
                rest = after;
                let [start, count] = rest.numbers().ok()?;
                ranges.push(start..start.checked_add(count)?);
            } else {
                trees.read_tree(&mut rest).ok()?;
            }
        }
        ranges.push(0..self.first_seq);
        let all = Runs::from_unordered(ranges).union(&trees.runs());
        Some(all.intersection(&Runs::from(1..self.last_seq.checked_add(1)?)))
    }

    /// Returns those sequences if they agree with the number of messages.
    fn removed_exactly(&self) -> Option<Runs> {
        self.removed()
            .filter(|it| self.last_seq - it.count() == self.messages)
    }

    /// Returns whether the numbers of the snapshot agree with each other.
    pub(super) fn is_consistent(&self) -> bool {
        self.removed_exactly().is_some()
    }

    /// Returns the sequences that are surely removed. The JSON does not count, because its version
    /// can use such sequences again.
    pub(super) fn proven(&self) -> Option<Runs> {
        self.encoded.and_then(|_| self.removed_exactly())
    }

    /// Returns the last sequence if the snapshot is JSON, and lists deleted messages.
    pub(super) fn unproven_until(&self) -> Option<u64> {
        self.deleted.as_ref().map(|_| self.last_seq)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshot_of_2_9_proves_nothing_but_can_be_a_sign() {
        let json = br#"{"messages":2,"first_seq":1,"last_seq":3,"clfs":4,"deleted":[2]}"#;
        let snapshot = Snapshot::decode(json);
        assert_eq!(snapshot.removed(), Some(Runs::from(2..3)));
        assert_eq!(snapshot.proven(), None);
        assert_eq!((snapshot.unproven_until(), snapshot.refusals), (Some(3), 4));
        assert_eq!(
            Snapshot::decode(br#"{"last_seq":3}"#).unproven_until(),
            None
        );
    }

    #[test]
    fn snapshot_counts_only_if_its_numbers_agree() {
        let mut node = [0; 266];
        node[8] = 1 << 7;
        let removed = Runs::from_iter([1..2, 4..6, 7..8]);
        for (version, sources, messages) in [
            (1, &b""[..], 5),
            (1, b"", 6),
            (2, b"\x01\x01O\x07\x02id", 5),
        ] {
            let head = [42, version, messages, 0, 2, 9, 0];
            let deletions = [3, RANGE, 4, 2, 22, 2, 1, 0, 0, 0, 1, 0, 0, 0];
            let binary = [&head, sources, &deletions, &node].concat();
            assert_eq!(
                Snapshot::decode(&binary).proven(),
                (messages == 5).then(|| removed.clone())
            );
            assert_eq!(Snapshot::decode(&binary[..binary.len() - 1]).proven(), None);
        }
    }
}
