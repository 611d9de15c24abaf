//! Which messages those in a Raft log may have displaced, by a limit or a rollup.
//!
//! A limit removes the oldest message first. It has thus spared each message that fits in together
//! with all later ones. Times tell the order here, because the sequences in a log also count
//! refused messages.

use std::collections::BTreeMap;

use super::effects::Effects;
use super::start::Census;
use super::tallies::{Tallies, subject_id};
use crate::api::{Discard, StreamConfig};
use crate::format::Record;
use crate::go_format::takeover::tail::Size;
use crate::interface::Nanos;

/// The messages from one of them to the end of the log.
struct Rest {
    /// The limit for each subject.
    limit: u64,
    size: Size,
    /// The part of `size` that this limit has kept out of the stream at any time.
    surplus: Size,
    /// The subjects that occur in the log.
    subjects: Tallies,
}

impl Rest {
    fn new(config: &StreamConfig, size: Size, subjects: Tallies) -> Self {
        let limit = config.max_msgs_per_subject.cast_unsigned();
        Self {
            limit,
            size,
            surplus: subjects.surplus(limit),
            subjects,
        }
    }

    /// Returns whether the stream can have been too full with these messages and `others` more.
    fn overflows(&self, config: &StreamConfig, others: u64) -> bool {
        let peak = self.size.minus(self.surplus).plus(Size::new(others, 0));
        config.discard == Discard::Old && peak.exceeds(config)
    }

    /// Removes the first message. Returns whether its subject can have been too full, with `others`
    /// more.
    fn pop(&mut self, subject: u64, record: &Record, others: u64) -> bool {
        self.size.remove(record);
        let Some([before, after]) = self.subjects.remove(subject, record) else {
            return false;
        };
        let freed = before.surplus(self.limit).minus(after.surplus(self.limit));
        self.surplus = self.surplus.minus(freed);
        before.messages().saturating_add(others) > self.limit
    }
}

/// The possible effects of the logged messages on one copy. They follow from the messages in its
/// log, then from [the older ones](Self::add_older), and then from [all](Self::pass) in its blocks.
pub(super) struct Limits<'a> {
    config: &'a StreamConfig,
    /// Time of the first message in the log of the copy.
    first_time: Nanos,
    rest: Rest,
    census: Census,
    /// The logged messages that can still displace an older one of their subject, one each.
    displacing: Tallies,
    /// The time up to which all messages may be displaced.
    until: Option<Nanos>,
    /// That time for single subjects, by their [ids](subject_id).
    subjects_until: BTreeMap<u64, Nanos>,
    /// The sequence before which all messages may be displaced.
    trimmed_end: u64,
}

impl<'a> Limits<'a> {
    pub(super) fn new(config: &'a StreamConfig, effects: &Effects) -> Self {
        Self {
            config,
            first_time: Nanos::MAX,
            rest: Rest::new(config, effects.size, effects.subjects.clone()),
            census: Census::default(),
            displacing: Tallies::default(),
            until: effects.rolled_up_until,
            subjects_until: effects.rollups.clone(),
            trimmed_end: 0,
        }
    }

    /// Notes the next message in the log of the copy.
    pub(super) fn pass_logged(&mut self, record: &Record) {
        self.first_time = self.first_time.min(record.time);
        if self.rest.overflows(self.config, 0) {
            self.until = self.until.max(Some(record.time));
        }
        let subject = subject_id(record.subject);
        if self.rest.pop(subject, record, 0) {
            let until = self.subjects_until.entry(subject).or_insert(record.time);
            *until = record.time.max(*until);
        }
    }

    /// Returns whether a message precedes those in the log.
    pub(super) fn is_older(&self, record: &Record) -> bool {
        record.time < self.first_time
    }

    /// Notes the snapshot that precedes the `effects`, and its messages with their `subjects`.
    pub(super) fn add_older(&mut self, census: Census, mut subjects: Tallies, effects: &Effects) {
        subjects.add_all(&effects.subjects);
        self.rest = Rest::new(self.config, census.size.plus(effects.size), subjects);
        self.displacing = effects.subjects.clone();
        self.census = census;
    }

    /// Notes the next message of the copy. Returns whether a later one with its subject may have
    /// displaced it.
    pub(super) fn pass(&mut self, record: &Record) -> bool {
        let sequence = record.sequence;
        let subject = subject_id(record.subject);
        let mut is_trimmed = Some(record.time) <= self.until;
        let mut is_displaced = Some(&record.time) <= self.subjects_until.get(&subject);
        if self.is_older(record) {
            let others = self.census.in_stream.behind(sequence);
            is_trimmed |= self.rest.overflows(self.config, others);
            let others = self.census.in_any_subject.behind(sequence);
            let successors = self.displacing.remove(subject, record);
            is_displaced |= self.rest.pop(subject, record, others)
                && successors.is_some_and(|[before, _]| before.messages() > 0);
        }
        if is_trimmed {
            self.trimmed_end = sequence + 1;
        }
        is_displaced
    }

    /// Returns the sequence before which all messages may be displaced.
    pub(super) fn trimmed_end(&self) -> u64 {
        self.trimmed_end
    }
}
