//! Which messages those in a Raft log may have displaced, by a limit or a rollup.
//!
//! Times tell the order here, because the sequences in a log also count refused messages.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::effects::{Effects, can_displace, subject_id};
use crate::api::{Discard, Retention, StreamConfig};
use crate::format::{NUMBER_MAX, Record, Runs};
use crate::go_format::snapshot::Snapshot;
use crate::go_format::tail::Size;
use crate::interface::Nanos;

/// The state of a stream before the first entry of a log, from a snapshot.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Start {
    messages: u64,
    bytes: u64,
    last_sequence: u64,
    pub(super) removed: Runs,
}

impl Start {
    pub(super) fn new(snapshot: &Snapshot) -> Self {
        Self {
            messages: snapshot.messages,
            bytes: snapshot.bytes,
            last_sequence: snapshot.last_seq,
            removed: snapshot.removed().unwrap_or_default(),
        }
    }
}

/// A subject in the log.
#[derive(Default)]
struct Subject {
    /// Number of its logged messages.
    logged: u64,
    /// Number of those that have passed.
    passed: u64,
    /// Number of its older messages.
    older: u64,
    /// The sequences of the first of those. Each logged message displaces at most one.
    oldest: Vec<u64>,
    /// The time up to which all its messages may be displaced.
    until: Option<Nanos>,
}

/// The possible effects of the logged messages on one copy.
pub(super) struct Limits<'a> {
    config: &'a StreamConfig,
    /// Time of the first message in the log of the copy.
    first_time: Nanos,
    /// The snapshot and the log, without the older messages that have passed.
    size: Size,
    /// The logged messages that have not passed.
    rest: Size,
    /// Number of the messages in the snapshot that have not passed.
    absent: u64,
    /// Most messages of the snapshot that the copy can lack, although they had filled a subject.
    hidden_max: u64,
    /// The sequence behind the older messages so far, if no snapshot describes them.
    unlogged_end: Option<u64>,
    /// The time up to which all messages may be displaced.
    until: Option<Nanos>,
    /// The subjects by their [ids](subject_id).
    subjects: BTreeMap<u64, Subject>,
    /// The messages so far that later ones of their subjects may have displaced.
    displaced: Runs,
    /// The sequence before which all may be displaced.
    trimmed_end: u64,
}

impl<'a> Limits<'a> {
    /// Starts for a copy that ends with the sequence `last`. The `effects` follow the `start`.
    pub(super) fn new(
        config: &'a StreamConfig,
        start: &Start,
        effects: &Effects,
        last: u64,
    ) -> Self {
        // A stream that has got more replicas starts without a snapshot, and with any size.
        let is_unknown = start.messages == 0 && can_displace(config);
        let [messages, bytes] = [start.messages, start.bytes].map(|it| {
            if is_unknown {
                NUMBER_MAX
            } else {
                it.min(NUMBER_MAX)
            }
        });
        let mut subjects = BTreeMap::<u64, Subject>::new();
        for (id, count) in &effects.counts {
            subjects.entry(*id).or_default().logged = *count;
        }
        for (id, until) in &effects.rollups {
            subjects.entry(*id).or_default().until = Some(*until);
        }
        let logs_each_deletion = config.retention == Retention::Limits && !config.allow_msg_ttl;
        let unseen = start.last_sequence.saturating_sub(last);
        Self {
            config,
            first_time: Nanos::MAX,
            size: Size::new(messages, bytes).plus(effects.size),
            rest: effects.size,
            absent: messages,
            hidden_max: match logs_each_deletion {
                true => effects.deleted.count().saturating_add(unseen),
                false => u64::MAX,
            },
            unlogged_end: is_unknown.then_some(0),
            displaced: Runs::default(),
            trimmed_end: 0,
            until: effects.rolled_up_until,
            subjects,
        }
    }

    /// Notes the next message in the log of the copy. All of them precede [`pass`](Self::pass).
    pub(super) fn pass_logged(&mut self, record: &Record) {
        let time = Some(record.time);
        self.first_time = self.first_time.min(record.time);
        if self.overflows(self.rest) {
            self.until = self.until.max(time);
        }
        self.rest.remove(record);
        if let Some(subject) = self.subjects.get_mut(&subject_id(record.subject)) {
            let rest = subject.logged.saturating_sub(subject.passed);
            if rest > self.config.max_msgs_per_subject.cast_unsigned() {
                subject.until = subject.until.max(time);
            }
            subject.passed += 1;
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
        let subject = self.subjects.get_mut(&subject_id(record.subject));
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
    pub(super) fn finish(self) -> (Runs, u64) {
        let hidden = self.absent.min(self.hidden_max);
        let limit = self.config.max_msgs_per_subject.cast_unsigned();
        let oldest = self.subjects.into_values().flat_map(|it| {
            let excess = it
                .older
                .saturating_add(it.logged)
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

    /// Each letter is a message with that subject, and a capital one rolls it up. The snapshot has
    /// the first three, and the copy has the first `length`. A dash is a deleted message. In the
    /// result, a dot is one that may be displaced.
    fn displaced(history: &str, length: usize, max_msgs: i64, max_msgs_per_subject: i64) -> String {
        let config = StreamConfig {
            max_msgs,
            max_msgs_per_subject,
            ..StreamConfig::default()
        };
        let subjects = history.to_lowercase();
        let records = Vec::from_iter(history.char_indices().map(|(at, letter)| Record {
            sequence: at as u64 + 1,
            time: at.try_into().unwrap(),
            subject: &subjects.as_bytes()[at..=at],
            headers: if letter.is_uppercase() {
                b"NATS/1.0\r\nNats-Rollup: sub\r\n\r\n"
            } else {
                b""
            },
            ..Record::default()
        }));
        let (own, later) = records[3..].split_at(length.saturating_sub(3));
        let [mut effects, later] = [own, later].map(|records| {
            let mut effects = Effects::default();
            records
                .iter()
                .for_each(|it| effects.add_message(it, &config));
            effects
        });
        effects.add(&later);
        let (deleted, held): (Vec<&Record>, _) =
            records[..length].iter().partition(|it| it.subject == b"-");
        effects.deleted = deleted
            .iter()
            .map(|it| it.sequence..it.sequence + 1)
            .collect();
        let start = Start::new(&Snapshot::decode(br#"{"messages":3,"last_seq":3}"#));
        let mut limits = Limits::new(&config, &start, &effects, length as u64);
        own.iter().for_each(|it| limits.pass_logged(it));
        held.iter().for_each(|it| limits.pass(it));
        let (displaced, end) = limits.finish();
        let shown = (1..).zip(history[..length].chars()).map(|(at, letter)| {
            match at < end || displaced.overlaps(at..at + 1) {
                true => '.',
                false => letter,
            }
        });
        shown.collect()
    }

    /// A copy that ends earlier has the same result for its part.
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
            for length in 3..=6 {
                let found = displaced(history, length, max_msgs, max_msgs_per_subject);
                assert_eq!(found, expected[..length], "{history}");
            }
        }
    }

    #[test]
    fn message_between_a_copy_and_the_snapshot_may_have_filled_any_subject() {
        assert_eq!(displaced("abca", 2, -1, 2), ".b");
        assert_eq!(displaced("abca", 2, -1, 3), "ab");
        assert_eq!(displaced("abca", 2, 3, -1), ".b");
    }
}
