//! The state of a stream before the first entry of a log, and what one copy lacks of it.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::effects::Effects;
use super::tallies::{Tallies, subject_id};
use crate::api::{Retention, StreamConfig};
use crate::format::{NUMBER_MAX, Record, Runs};
use crate::go_format::snapshot::Snapshot;
use crate::go_format::takeover::tail::Size;
use crate::go_format::takeover::volume::GoCopy;

/// The state in a snapshot.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Start {
    messages: u64,
    bytes: u64,
    last_sequence: u64,
    pub(super) removed: Runs,
    pub(super) supplement: Option<Supplement>,
}

/// The messages of a snapshot that the copy beside it has, and that an older copy lacks.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Supplement {
    sequences: Runs,
    /// Those whose subjects recur in the log.
    pub(super) subjects: Tallies,
}

impl Supplement {
    /// Adds the next message. The log has the `effects`.
    pub(super) fn add(&mut self, record: &Record, effects: &Effects) {
        self.sequences.push(record.sequence..record.sequence + 1);
        let subject = subject_id(record.subject);
        if effects.subjects.get(subject).is_some() {
            self.subjects.add(subject, record);
        }
    }
}

/// A set of sequences that tells how many of them follow another one.
#[derive(Default)]
pub(super) struct Countdown {
    /// The remaining runs, the first one at the end.
    runs: Vec<Range<u64>>,
    count: u64,
}

impl Countdown {
    fn new(sequences: &Runs) -> Self {
        let mut runs = Vec::from_iter(sequences.iter());
        runs.reverse();
        Self {
            runs,
            count: sequences.count(),
        }
    }

    /// Counts those behind a `sequence`, which must rise with each call, and not be in the set.
    pub(super) fn behind(&mut self, sequence: u64) -> u64 {
        while let Some(run) = self.runs.pop_if(|it| it.end <= sequence) {
            self.count -= run.end - run.start;
        }
        self.count
    }
}

/// A snapshot as one copy can count it.
#[derive(Default)]
pub(super) struct Census {
    /// All bytes, and the messages that the copy or the supplement has.
    pub(super) size: Size,
    /// The other messages that may have filled any subject.
    pub(super) in_any_subject: Countdown,
    /// The other messages that may have filled the stream.
    pub(super) in_stream: Countdown,
}

impl Start {
    pub(super) fn new(snapshot: &Snapshot) -> Self {
        Self {
            messages: snapshot.messages,
            bytes: snapshot.bytes,
            last_sequence: snapshot.last_seq.min(NUMBER_MAX),
            removed: snapshot.removed().unwrap_or_default(),
            supplement: None,
        }
    }

    /// Returns whether the stream may have had any messages. One that has got more replicas starts
    /// its log without a snapshot.
    pub(super) fn is_unknown(&self) -> bool {
        self.messages == 0
    }

    /// Returns the sequences that may have been in the stream, as far as they matter for a `copy`.
    pub(super) fn sequences(&self, copy: &GoCopy) -> Runs {
        let last = match self.is_unknown() {
            true => copy.end.sequence,
            false => self.last_sequence,
        };
        self.removed.gaps(1..last.saturating_add(1))
    }

    /// Counts the snapshot for a `copy`. The `effects` follow it, and the copies together have the
    /// sequences in `held`.
    ///
    /// A message that a limit has displaced need not count, because its successors fill that limit.
    pub(super) fn census(&self, copy: &GoCopy, held: &Runs, effects: &Effects) -> Census {
        let all = self.sequences(copy);
        let mut absent = all.without(&copy.held);
        let mut undisplaced = effects.deleted.clone();
        match &self.supplement {
            Some(it) => absent = absent.without(&it.sequences),
            None => {
                let unseen = Runs::from(copy.end.sequence.saturating_add(1)..u64::MAX);
                undisplaced = undisplaced.union(held).union(&unseen);
            }
        }
        let hidden = match logs_each_deletion(&copy.definition.config) {
            true => absent.intersection(&undisplaced),
            false => absent.clone(),
        };
        // The purge of a subject also takes all that its messages could have displaced there.
        let has_purges = !effects.purges.is_empty() || !effects.rollups.is_empty();
        Census {
            size: match self.is_unknown() {
                true => Size::new(NUMBER_MAX, NUMBER_MAX),
                false => Size::new(self.messages.max(all.count()) - absent.count(), self.bytes),
            },
            in_any_subject: Countdown::new(&hidden),
            in_stream: Countdown::new(if has_purges { &absent } else { &hidden }),
        }
    }
}

fn logs_each_deletion(config: &StreamConfig) -> bool {
    config.retention == Retention::Limits && !config.allow_msg_ttl
}
