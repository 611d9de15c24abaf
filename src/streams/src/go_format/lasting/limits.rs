//! Which messages those in a Raft log may have displaced, by a limit or a rollup.
//!
//! Times tell the order here, because the sequences in a log also count refused messages.

use std::collections::BTreeMap;
use std::io;

use crate::api::{Discard, PublishHeaders, StreamConfig};
use crate::format::Record;
use crate::go_format::snapshot::Snapshot;
use crate::go_format::tail::Size;
use crate::interface::Nanos;

/// A subject in the log.
#[derive(Default)]
struct Subject {
    /// Number of its logged messages.
    logged: u64,
    /// Number of those that the second reading has passed.
    passed: u64,
    /// Number of the older messages that they may have displaced so far.
    displaced: u64,
    /// The time up to which all its messages may be displaced.
    until: Option<Nanos>,
}

/// The possible effects of the messages in one log.
pub(super) struct Limits<'a> {
    config: &'a StreamConfig,
    /// Time of the first logged message.
    first_time: Nanos,
    /// The snapshot and the log, without the older messages that have been tested.
    size: Size,
    /// The time up to which all messages may be displaced.
    until: Option<Nanos>,
    subjects: BTreeMap<Box<[u8]>, Subject>,
}

impl<'a> Limits<'a> {
    /// `replay` visits the messages that follow the `snapshot`.
    pub(super) fn new(
        config: &'a StreamConfig,
        snapshot: &Snapshot,
        replay: impl Fn(&mut dyn FnMut(&Record)) -> io::Result<()>,
    ) -> io::Result<Self> {
        let mut limits = Self {
            config,
            first_time: Nanos::MAX,
            size: Size::of(snapshot),
            until: None,
            subjects: BTreeMap::new(),
        };
        let mut rest = Size::default();
        replay(&mut |record| {
            rest.add(record);
            limits.add(record);
        })?;
        replay(&mut |record| {
            if limits.overflows(rest) {
                limits.until = limits.until.max(Some(record.time));
            }
            rest.remove(record);
            if let Some(subject) = limits.subjects.get_mut(record.subject) {
                let rest = subject.logged.saturating_sub(subject.passed);
                if rest > config.max_msgs_per_subject.cast_unsigned() {
                    subject.until = subject.until.max(Some(record.time));
                }
                subject.passed += 1;
            }
        })?;
        Ok(limits)
    }

    fn add(&mut self, record: &Record) {
        self.first_time = self.first_time.min(record.time);
        self.size.add(record);
        if self.config.max_msgs_per_subject > 0 {
            self.subjects
                .entry(record.subject.into())
                .or_default()
                .logged += 1;
        }
        let fields = PublishHeaders::parse(record.headers);
        // The messages of an atomic batch share their time.
        let before = Some(
            record
                .time
                .saturating_sub(fields.batch_id.is_empty().into()),
        );
        if fields.rolls_up_all() {
            self.until = self.until.max(before);
        }
        let rolls_up = fields.rolls_up_subject() || !fields.schedule.is_empty();
        let purged = [
            rolls_up.then_some(record.subject),
            fields.ends_schedule().then_some(fields.scheduler),
        ];
        for subject in purged.into_iter().flatten() {
            let subject = self.subjects.entry(subject.into()).or_default();
            subject.until = subject.until.max(before);
        }
    }

    fn overflows(&self, size: Size) -> bool {
        self.config.discard == Discard::Old && size.exceeds(self.config)
    }

    /// Returns whether a message precedes those in the log.
    pub(super) fn is_older(&self, record: &Record) -> bool {
        record.time < self.first_time
    }

    /// Tests the next message. Each logged one displaces at most the oldest one of its subject.
    pub(super) fn may_remove(&mut self, record: &Record) -> bool {
        let is_older = self.is_older(record);
        let mut may_remove = Some(record.time) <= self.until;
        if is_older {
            may_remove |= self.overflows(self.size);
            self.size.remove(record);
        }
        if let Some(subject) = self.subjects.get_mut(record.subject) {
            may_remove |= Some(record.time) <= subject.until
                || (is_older && subject.displaced < subject.logged);
            subject.displaced += u64::from(is_older);
        }
        may_remove
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter is a message with that subject, and a capital one rolls it up. The log starts at
    /// the fourth one. A dot is a message that may be displaced.
    #[test]
    fn logged_messages_displace_only_the_oldest_ones() {
        for (history, max_msgs, max_msgs_per_subject, expected) in [
            ("abcabc", -1, -1, "abcabc"),
            ("abcabc", 4, -1, "..cabc"),
            ("abcabc", 2, -1, "....bc"),
            ("abcbbd", -1, 1, "a.c.bd"),
            ("aabacc", -1, 2, ".abacc"),
            ("abaaAb", -1, -1, ".b..Ab"),
        ] {
            let config = StreamConfig {
                max_msgs,
                max_msgs_per_subject,
                ..StreamConfig::default()
            };
            let subjects = history.to_lowercase();
            let records = Vec::from_iter(history.char_indices().map(|(at, letter)| Record {
                time: at as Nanos,
                subject: &subjects.as_bytes()[at..=at],
                headers: if letter.is_uppercase() {
                    b"NATS/1.0\r\nNats-Rollup: sub\r\n\r\n"
                } else {
                    b""
                },
                ..Record::default()
            }));
            let snapshot = Snapshot::decode(br#"{"messages":3}"#);
            let mut limits = Limits::new(&config, &snapshot, |visit| {
                records[3..].iter().for_each(visit);
                Ok(())
            })
            .unwrap();
            let shown = |(record, letter)| {
                if limits.may_remove(record) {
                    '.'
                } else {
                    letter
                }
            };
            assert_eq!(
                String::from_iter(records.iter().zip(history.chars()).map(shown)),
                expected
            );
        }
    }
}
