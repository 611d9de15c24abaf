//! Which messages those in a Raft log may have displaced, by a limit or a rollup.
//!
//! Times tell the order here, because the sequences in a log also count refused messages.

use std::collections::BTreeMap;
use std::io;

use crate::api::{Discard, PublishHeaders, StreamConfig};
use crate::format::{NUMBER_MAX, Record, Runs};
use crate::go_format::snapshot::Snapshot;
use crate::go_format::tail::Size;
use crate::interface::Nanos;

/// Returns whether a message can remove others from a stream.
pub(super) fn can_displace(config: &StreamConfig) -> bool {
    config.allow_rollup_hdrs
        || config.allow_msg_schedules
        || config.max_msgs_per_subject > 0
        || (config.discard == Discard::Old && config.max_msgs.max(config.max_bytes) > 0)
}

/// A subject in the log.
#[derive(Default)]
struct Subject {
    /// Number of its logged messages.
    logged: u64,
    /// Number of those that the second reading has passed.
    passed: u64,
    /// Number of its older messages.
    older: u64,
    /// The sequences of the first of those. Each logged message displaces at most one.
    oldest: Vec<u64>,
    /// The time up to which all its messages may be displaced.
    until: Option<Nanos>,
}

/// The possible effects of the messages in one log.
pub(super) struct Limits<'a> {
    config: &'a StreamConfig,
    /// Time of the first logged message.
    first_time: Nanos,
    /// The snapshot and the log, without the older messages that have passed.
    size: Size,
    /// Number of the messages in the snapshot that have not passed.
    absent: u64,
    /// The sequence behind the older messages so far, if no snapshot describes them.
    unlogged_end: Option<u64>,
    /// The time up to which all messages may be displaced.
    until: Option<Nanos>,
    subjects: BTreeMap<Box<[u8]>, Subject>,
    /// The messages so far that later ones of their subjects may have displaced.
    displaced: Runs,
    /// The sequence before which all may be displaced.
    trimmed_end: u64,
}

impl<'a> Limits<'a> {
    /// `replay` visits the messages that follow the `snapshot`.
    pub(super) fn new(
        config: &'a StreamConfig,
        snapshot: &Snapshot,
        replay: impl Fn(&mut dyn FnMut(&Record)) -> io::Result<()>,
    ) -> io::Result<Self> {
        // A stream that has got more replicas starts without a snapshot, and with any size.
        let is_unknown = snapshot.messages == 0 && can_displace(config);
        let [messages, bytes] = [snapshot.messages, snapshot.bytes].map(|it| {
            if is_unknown {
                NUMBER_MAX
            } else {
                it.min(NUMBER_MAX)
            }
        });
        let mut limits = Self {
            config,
            first_time: Nanos::MAX,
            size: Size::new(messages, bytes),
            absent: messages,
            unlogged_end: is_unknown.then_some(0),
            displaced: Runs::default(),
            trimmed_end: 0,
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

    /// Notes the next message of the copy.
    pub(super) fn pass(&mut self, record: &Record) {
        let is_older = self.is_older(record);
        let time = Some(record.time);
        if time <= self.until || (is_older && self.overflows(self.size)) {
            self.trimmed_end = record.sequence + 1;
        }
        let subject = self.subjects.get_mut(record.subject);
        if time <= subject.as_ref().and_then(|it| it.until) {
            self.displaced.push(record.sequence..record.sequence + 1);
        }
        if !is_older {
            return;
        }
        self.unlogged_end = self.unlogged_end.map(|_| record.sequence + 1);
        self.size.remove(record);
        self.absent = self.absent.saturating_sub(1);
        if let Some(subject) = subject {
            subject.older += 1;
            subject
                .oldest
                .extend((subject.older <= subject.logged).then_some(record.sequence));
        }
    }

    pub(super) fn unlogged_end(&self) -> u64 {
        self.unlogged_end.unwrap_or(0)
    }

    /// Returns the single messages that may be displaced, and the sequence before which all may be.
    /// Each of the `deletions` since the snapshot can hide a message that had filled a subject.
    pub(super) fn finish(self, deletions: Option<u64>) -> (Runs, u64) {
        let hidden = self.absent.min(deletions.unwrap_or(u64::MAX));
        let limit = self.config.max_msgs_per_subject.cast_unsigned();
        let oldest = self.subjects.into_values().flat_map(|it| {
            let excess = (it.older + it.logged)
                .saturating_add(hidden)
                .saturating_sub(limit);
            it.oldest.into_iter().take(excess as usize)
        });
        let oldest = Runs::from_unordered(oldest.map(|it| it..it + 1).collect());
        (self.displaced.union(&oldest), self.trimmed_end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter is a message with that subject, and a capital one rolls it up. The log starts at
    /// the fourth one. A dash is a deleted message, and a dot one that may be displaced.
    #[test]
    fn logged_messages_displace_only_the_oldest_ones() {
        for (history, max_msgs, max_msgs_per_subject, expected) in [
            ("abcabc", -1, -1, "abcabc"),
            ("abcabc", 4, -1, "..cabc"),
            ("abcabc", 2, -1, "....bc"),
            ("abcbbd", -1, 1, "a.c.bd"),
            ("aabacc", -1, 2, ".abacc"),
            ("aabacc", -1, 3, "aabacc"),
            ("a-bacc", -1, 2, ".-bacc"),
            ("abaaAb", -1, -1, ".b..Ab"),
        ] {
            let config = StreamConfig {
                max_msgs,
                max_msgs_per_subject,
                ..StreamConfig::default()
            };
            let subjects = history.to_lowercase();
            let records = Vec::from_iter(history.char_indices().map(|(at, letter)| Record {
                sequence: at as u64,
                time: at.try_into().unwrap(),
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
            records
                .iter()
                .filter(|it| it.subject != b"-")
                .for_each(|it| limits.pass(it));
            let (displaced, end) = limits.finish(None);
            let shown = (0..).zip(history.chars()).map(|(at, letter)| {
                match at < end || displaced.overlaps(at..at + 1) {
                    true => '.',
                    false => letter,
                }
            });
            assert_eq!(String::from_iter(shown), expected);
        }
    }
}
