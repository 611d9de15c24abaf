//! The messages that later ones have replaced, in a store whose index is outdated.
//!
//! nats-server writes no tombstone for a message that a limit removes. After a kill, that message
//! seems to exist. The limit removes it again only if its successors still exist.

use std::collections::BTreeMap;

use crate::api::{PublishHeaders, StreamConfig};
use crate::format::Record;
use crate::interface::Nanos;

/// What the records of a stream prove about earlier ones.
pub(super) struct Replaced {
    has_rollups: bool,
    /// The time since which the stream surely keeps one message for each subject.
    single_since: Option<Nanos>,
    /// For each subject that seems to have a message, the sequence before which it has none.
    ends: BTreeMap<Box<[u8]>, u64>,
    /// The sequence before which no subject has a message.
    end: u64,
}

impl Replaced {
    /// Returns `None` if no record can prove anything. The `config` applies `since` a time.
    pub(super) fn new(config: &StreamConfig, since: Option<Nanos>) -> Option<Self> {
        let single_since = since.filter(|_| config.max_msgs_per_subject == 1);
        (config.allow_rollup_hdrs || single_since.is_some()).then(|| Self {
            has_rollups: config.allow_rollup_hdrs,
            single_since,
            ends: BTreeMap::new(),
            end: 0,
        })
    }

    /// Notes the next record of the blocks.
    pub(super) fn pass(&mut self, record: &Record, is_removed: bool) {
        let fields = PublishHeaders::parse(if self.has_rollups {
            record.headers
        } else {
            &[]
        });
        if fields.rolls_up_all() {
            self.end = record.sequence;
        }
        let is_single = self.single_since.is_some_and(|it| it < record.time);
        match self.ends.get_mut(record.subject) {
            Some(end) if is_single || fields.rolls_up_subject() => *end = record.sequence,
            None if !is_removed => drop(self.ends.insert(record.subject.into(), 0)),
            _ => {}
        }
    }

    pub(super) fn contains(&self, record: &Record) -> bool {
        record.sequence < self.end || Some(&record.sequence) < self.ends.get(record.subject)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removed_message_replaces_others_only_by_a_rule_that_has_applied_to_it() {
        for (limit, since, rollup, expected) in [
            (1, Some(2), "", [false, true, false]),
            (1, Some(3), "", [false; 3]),
            (1, None, "", [false; 3]),
            (2, Some(0), "", [false; 3]),
            (2, None, "sub", [false, true, false]),
            (2, None, "all", [true, true, false]),
        ] {
            let config = StreamConfig {
                allow_rollup_hdrs: true,
                max_msgs_per_subject: limit,
                ..StreamConfig::default()
            };
            let headers = format!("NATS/1.0\r\nNats-Rollup: {rollup}\r\n\r\n");
            let records = [(1, b"b", ""), (2, b"a", ""), (3, b"a", &headers)].map(
                |(sequence, subject, headers)| Record {
                    sequence,
                    time: sequence.cast_signed(),
                    subject,
                    headers: headers.as_bytes(),
                    ..Record::default()
                },
            );
            let mut replaced = Replaced::new(&config, since).unwrap();
            for record in &records {
                replaced.pass(record, record.sequence == 3);
            }
            assert_eq!(records.map(|it| replaced.contains(&it)), expected);
        }
    }
}
