//! The messages that later ones have replaced, in a store whose index is outdated.
//!
//! nats-server writes no tombstone for a message that a limit removes. After a kill, that message
//! seems to exist. The limit removes it again only if its successors still exist.

use std::collections::BTreeMap;

use crate::api::{PublishHeaders, StreamConfig};
use crate::format::Record;
use crate::interface::Nanos;

/// What the records after the index prove about earlier ones.
pub(super) struct Replaced<'a> {
    config: &'a StreamConfig,
    /// The time since which that surely applies.
    since: Option<Nanos>,
    /// The sequence before which a subject has no message.
    ends: BTreeMap<Box<[u8]>, u64>,
    /// The sequence before which no subject has a message.
    end: u64,
}

impl<'a> Replaced<'a> {
    /// Returns `None` if no record can prove anything.
    pub(super) fn new(config: &'a StreamConfig, since: Option<Nanos>) -> Option<Self> {
        (config.allow_rollup_hdrs || config.max_msgs_per_subject == 1).then(|| Self {
            config,
            since,
            ends: BTreeMap::new(),
            end: 0,
        })
    }

    /// Notes the next record that the index lacks.
    pub(super) fn pass(&mut self, record: &Record, is_removed: bool) {
        let config = self.config;
        let fields = PublishHeaders::parse(record.headers);
        let is_current = self.since.is_some_and(|it| it < record.time);
        // While rollups are forbidden, a copy is stored with its header, but removes nothing.
        let is_copy = config.mirror.is_some() || fields.origin_parts().is_some();
        let may_roll_up = config.allow_rollup_hdrs && (is_current || !is_copy);
        if may_roll_up && fields.rolls_up_all() {
            self.end = record.sequence;
        } else if (may_roll_up && fields.rolls_up_subject())
            || (is_removed && is_current && config.max_msgs_per_subject == 1)
        {
            self.ends.insert(record.subject.into(), record.sequence);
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
            (2, None, "sub\r\nNats-Stream-Source: O 1", [false; 3]),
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
