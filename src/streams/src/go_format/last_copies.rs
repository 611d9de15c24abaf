//! The positions of sources in a store of nats-server 2.12 or older, which has them only in the
//! headers of the copies.
//!
//! If all copies from a source are removed, such a server goes on with the first message that is
//! newer than its last one. An imported source does the same, but never skips more.

use std::collections::{BTreeMap, BTreeSet};

use super::content::Content;
use crate::api::source_keys::{doubt_keys, source_key};
use crate::api::{PublishHeaders, StreamConfig, Time};
use crate::format::Record;
use crate::interface::Nanos;

/// The last copy from one source that the blocks have, even if it is removed.
#[derive(Default)]
struct LastCopy {
    /// Sequence that the copied message has in the origin, or 0 if no copy was found.
    position: u64,
    /// Number of sequences before it that have no record.
    unseen_before: u64,
    /// Whether any copy from this source is not removed.
    has_message: bool,
}

/// The last copies of all sources.
pub(super) struct LastCopies<'a> {
    config: &'a StreamConfig,
    /// The copies by the keys of their sources.
    found: BTreeMap<String, LastCopy>,
    /// Sequence of the last record.
    last: u64,
    /// Number of sequences so far that have no record.
    unseen: u64,
    /// A time after all of these.
    unseen_end: Nanos,
}

impl<'a> LastCopies<'a> {
    pub(super) fn new(config: &'a StreamConfig) -> Self {
        let keys = config.sources.iter().map(source_key);
        Self {
            config,
            found: keys.map(|key| (key, LastCopy::default())).collect(),
            last: config.first_seq.saturating_sub(1),
            unseen: 0,
            unseen_end: 0,
        }
    }

    /// Notes that the sequences after the last record and up to `last` have none.
    fn skip_to(&mut self, last: u64, time: Nanos) {
        if last > self.last {
            self.unseen += last - std::mem::replace(&mut self.last, last);
            self.unseen_end = time.saturating_add(1);
        }
    }

    /// Notes the next record of the blocks.
    pub(super) fn pass(&mut self, record: &Record, is_removed: bool) {
        if self.found.is_empty() {
            return;
        }
        self.skip_to(record.sequence - 1, record.time);
        self.last = self.last.max(record.sequence);
        let Some((key, position)) = PublishHeaders::parse(record.headers).origin() else {
            return;
        };
        // The copies of nats-server 2.9 name only their origin.
        let is_meant = |own: &str| own == key || own.split(' ').next() == Some(&key);
        let first = self.found.range_mut(key.clone()..).next();
        if let Some((_, last)) = first.filter(|it| is_meant(it.0)) {
            last.position = position;
            last.unseen_before = self.unseen;
            last.has_message |= !is_removed;
        }
    }

    /// Adds the positions that only removed copies tell, and the doubts about later copies.
    pub(super) fn add_positions(mut self, content: &mut Content) {
        self.skip_to(content.last_sequence, content.last_time);
        let has_first_message = content.copied.overlaps(1..2);
        let end = self.unseen_end.min(content.last_time.saturating_add(1));
        // Version 2.15 stores the position of a source from its next copy on.
        let stored = content.sources.iter().filter(|it| it.1 > 0);
        let stored = BTreeSet::from_iter(stored.map(|it| it.0.clone()));
        for source in &self.config.sources {
            let key = source_key(source);
            let last = &self.found[&key];
            if stored.contains(&key) {
                continue;
            }
            let unseen = self.unseen - last.unseen_before;
            // In the other cases, nats-server would skip no message either.
            if unseen > 0 && !last.has_message && !has_first_message {
                let numbers = [last.position, end.max(1).cast_unsigned()];
                content
                    .sources
                    .extend(std::iter::zip(doubt_keys(&key), numbers));
                content.warnings.push(format!(
                    "all copies from the source {key:?} are removed, so it is not known which \
                     messages before {} were copied. The source logs if it skips them",
                    Time(end)
                ));
            }
            content
                .sources
                .extend((last.position > 0).then_some((key, last.position)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the doubt and the position of the source `O` in a stream with nine sequences. Each
    /// record has a sequence, the header of a copy, and whether it is removed.
    fn numbers(records: &[(u64, &str, bool)]) -> Vec<u64> {
        let config = serde_json::from_str(r#"{"sources": [{"name": "O"}]}"#).unwrap();
        let mut copies = LastCopies::new(&config);
        let mut content = Content {
            last_sequence: 9,
            last_time: 90,
            ..Content::default()
        };
        for &(sequence, header, is_removed) in records {
            let headers = format!("NATS/1.0\r\nNats-Stream-Source: {header}\r\n\r\n");
            let record = Record {
                sequence,
                time: 10 * sequence.cast_signed(),
                headers: headers.as_bytes(),
                ..Record::default()
            };
            copies.pass(&record, is_removed);
            if !is_removed {
                content.copied.push(sequence..sequence + 1);
            }
        }
        copies.add_positions(&mut content);
        content.sources.iter().map(|it| it.1).collect()
    }

    #[test]
    fn doubt_covers_the_sequences_without_a_record_after_the_last_copy() {
        let other = |sequence| (sequence, "N 1 > > a", false);
        assert_eq!(numbers(&[]), [0, 91]);
        assert_eq!(numbers(&[(6, "O 40 > > a", true)]), [40, 91, 40]);
        assert_eq!(numbers(&[(6, "O 40", true), other(9)]), [40, 91, 40]);
        assert_eq!(numbers(&[other(8), other(9)]), [0, 81]);
    }

    #[test]
    fn no_doubt_remains_where_nats_server_would_skip_nothing() {
        assert_eq!(numbers(&[(9, "O 40 > > a", true)]), [40]);
        assert_eq!(numbers(&[(5, "O 39", false), (6, "O 40", true)]), [40]);
        assert_eq!(numbers(&[(1, "N 1 > > a", false)]), [0; 0]);
    }
}
