//! The messages of each subject in a part of a stream.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use highway::{HighwayHash, HighwayHasher};
use serde::{Deserialize, Serialize};

use crate::format::Record;
use crate::go_format::input::hasher;
use crate::go_format::takeover::tail::Size;

/// Returns the hash that stands for a subject on all members.
pub(super) fn subject_id(subject: &[u8]) -> u64 {
    static HASHER: LazyLock<HighwayHasher> = LazyLock::new(|| hasher(""));
    HASHER.clone().hash64(subject)
}

/// The messages of one subject. It is sent as an array, because there can be many subjects.
#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(from = "[u64; 3]", into = "[u64; 3]")]
pub(super) struct Tally {
    messages: u64,
    bytes: u64,
    /// A length in bytes that none of them exceeds.
    length_max: u64,
}

impl From<[u64; 3]> for Tally {
    fn from([messages, bytes, length_max]: [u64; 3]) -> Self {
        Self {
            messages,
            bytes,
            length_max,
        }
    }
}

impl From<Tally> for [u64; 3] {
    fn from(it: Tally) -> Self {
        [it.messages, it.bytes, it.length_max]
    }
}

impl Tally {
    fn of(record: &Record) -> Self {
        let length = record.length() as u64;
        Self::from([1, length, length])
    }

    fn add(&mut self, other: Self) {
        self.messages = self.messages.saturating_add(other.messages);
        self.bytes = self.bytes.saturating_add(other.bytes);
        self.length_max = self.length_max.max(other.length_max);
    }

    pub(super) fn messages(self) -> u64 {
        self.messages
    }

    /// Returns how much of these messages a stream always lacks under a `limit` for each subject.
    pub(super) fn surplus(self, limit: u64) -> Size {
        let room = Size::new(limit, limit.saturating_mul(self.length_max));
        Size::new(self.messages, self.bytes).minus(room)
    }
}

/// The tallies of subjects, by their [ids](subject_id).
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Tallies(BTreeMap<u64, Tally>);

impl Tallies {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn get(&self, subject: u64) -> Option<Tally> {
        self.0.get(&subject).copied()
    }

    pub(super) fn add(&mut self, subject: u64, record: &Record) {
        self.0.entry(subject).or_default().add(Tally::of(record));
    }

    pub(super) fn add_all(&mut self, other: &Self) {
        for (subject, tally) in &other.0 {
            self.0.entry(*subject).or_default().add(*tally);
        }
    }

    /// Takes a message out of the tally of its subject. Returns that tally before and afterwards.
    pub(super) fn remove(&mut self, subject: u64, record: &Record) -> Option<[Tally; 2]> {
        let tally = self.0.get_mut(&subject)?;
        let before = *tally;
        tally.messages = tally.messages.saturating_sub(1);
        tally.bytes = tally.bytes.saturating_sub(record.length() as u64);
        Some([before, *tally])
    }

    /// Returns the [surplus](Tally::surplus) of all subjects.
    pub(super) fn surplus(&self, limit: u64) -> Size {
        let each = self.0.values().map(|it| it.surplus(limit));
        each.fold(Size::default(), Size::plus)
    }
}
