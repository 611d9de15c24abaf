//! The *notes* of a batch: facts that a reader of the journal may ignore.
//!
//! They stand in the headers of the batch's record, where the first readers of this format do not
//! look. So they reach the disk together with their batch, and need no new version.

use std::collections::BTreeMap;

use super::numbers::{Reader, Runs, put, put_bytes};
use super::replica::{Checkpoint, Lineage};
use crate::interface::Nanos;

/// Tag of the note that replaces the [`Losses`].
const LOSSES: u64 = 1;

/// Tag of the note with one [`RemovedId`].
const REMOVED_ID: u64 = 2;

/// Tag of the note that replaces [`Losses::abandoned`].
const ABANDONED: u64 = 3;

/// Tag of the note that replaces [`Notes::written_at`].
const WRITTEN_AT: u64 = 4;

/// Tag of the note with one entry of [`Notes::next_runs`].
const NEXT_RUN: u64 = 5;

/// Tag of a [`ConsumerNote::Unseen`].
const UNSEEN: u64 = 6;

/// Tag of a [`ConsumerNote::HeldFloor`].
const HELD_FLOOR: u64 = 7;

/// Tag of the note that replaces [`Notes::checkpoint`].
const CHECKPOINT: u64 = 8;

/// Tag of the note that replaces [`Notes::lineage`].
const LINEAGE: u64 = 9;

/// Tag of the note that sets [`Notes::lease`].
const LEASE: u64 = 10;

/// A field of the [`Progress`](super::Progress) of a consumer.
#[derive(Clone, Debug)]
pub(crate) enum ConsumerNote {
    Unseen(Runs),
    HeldFloor(u64),
}

/// The messages of a stream that are lost, but return if they are found again.
///
/// The journal still expects these messages. Only a client or a limit removes them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Losses {
    /// The messages whose loss has been reported.
    pub(crate) sequences: Runs,
    /// The filters of purges and rollups since a loss, each with the sequence below which it has
    /// removed all matches. The subject of a lost message is known only when the message returns.
    pub(crate) purges: BTreeMap<Vec<u8>, u64>,
    /// Lost messages that count as removed, only because there were too many purges to keep.
    pub(crate) abandoned: Runs,
}

/// The id of a message that was removed within its duplicate window.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RemovedId {
    pub(crate) time: Nanos,
    pub(crate) id: Vec<u8>,
}

/// The result of the notes of all batches.
#[derive(Clone, Debug, Default)]
pub(crate) struct Notes {
    pub(crate) losses: Losses,
    /// The place of a replica in its log.
    pub(crate) checkpoint: Checkpoint,
    /// The earlier states of a replica.
    pub(crate) lineage: Lineage,
    /// The lease under which the shared log may have records that the segments lack.
    pub(crate) lease: Option<u64>,
    /// The next times of the schedules that have run or are cancelled, by their sequences.
    pub(crate) next_runs: BTreeMap<u64, Nanos>,
    /// The ids by the sequences of their messages.
    pub(crate) removed_ids: BTreeMap<u64, RemovedId>,
    /// Time of day of the last batch, by the clock that the deadlines of deliveries refer to.
    pub(super) written_at: Option<Nanos>,
    /// The notes about consumers, with their names. They apply after the entries of their batch.
    pub(super) of_consumers: Vec<(String, ConsumerNote)>,
}

/// Appends a note. Its length lets a reader skip a tag that it does not know.
fn put_note(out: &mut Vec<u8>, tag: u64, content: &[u8]) {
    put(out, tag);
    put_bytes(out, content);
}

pub(super) fn put_losses(out: &mut Vec<u8>, losses: &Losses) {
    let mut content = Vec::new();
    losses.sequences.encode(&mut content);
    for (filter, end) in &losses.purges {
        put_bytes(&mut content, filter);
        put(&mut content, *end);
    }
    put_note(out, LOSSES, &content);
    content.clear();
    losses.abandoned.encode(&mut content);
    put_note(out, ABANDONED, &content);
}

pub(super) fn put_next_run(out: &mut Vec<u8>, sequence: u64, time: Nanos) {
    let mut content = Vec::new();
    put(&mut content, sequence);
    put(&mut content, time.cast_unsigned());
    put_note(out, NEXT_RUN, &content);
}

pub(super) fn put_removed_id(out: &mut Vec<u8>, sequence: u64, time: Nanos, id: &[u8]) {
    let mut content = Vec::with_capacity(20 + id.len());
    put(&mut content, sequence);
    put(&mut content, time.cast_unsigned());
    content.extend_from_slice(id);
    put_note(out, REMOVED_ID, &content);
}

pub(super) fn put_consumer_note(out: &mut Vec<u8>, name: &str, note: &ConsumerNote) {
    let mut content = Vec::new();
    put_bytes(&mut content, name.as_bytes());
    let tag = match note {
        ConsumerNote::Unseen(runs) => {
            runs.encode(&mut content);
            UNSEEN
        }
        ConsumerNote::HeldFloor(floor) => {
            put(&mut content, *floor);
            HELD_FLOOR
        }
    };
    put_note(out, tag, &content);
}

pub(super) fn put_checkpoint(out: &mut Vec<u8>, checkpoint: &Checkpoint) {
    let mut content = Vec::new();
    checkpoint.encode(&mut content);
    put_note(out, CHECKPOINT, &content);
}

pub(super) fn put_lineage(out: &mut Vec<u8>, lineage: &Lineage) {
    let mut content = Vec::new();
    lineage.encode(&mut content);
    put_note(out, LINEAGE, &content);
}

pub(super) fn put_lease(out: &mut Vec<u8>, lease: u64) {
    put_note(out, LEASE, &lease.to_le_bytes());
}

pub(super) fn put_written_at(out: &mut Vec<u8>, time: Nanos) {
    put_note(out, WRITTEN_AT, &time.to_le_bytes());
}

impl Notes {
    /// Applies the notes of one batch. Returns `None` if they are malformed.
    pub(super) fn apply(&mut self, notes: &[u8]) -> Option<()> {
        let mut notes = Reader(notes);
        while !notes.0.is_empty() {
            let tag = notes.number()?;
            let mut content = Reader(notes.bytes()?);
            match tag {
                LOSSES => {
                    self.losses.sequences = Runs::decode(&mut content)?;
                    self.losses.purges.clear();
                    while !content.0.is_empty() {
                        let filter = content.bytes()?.to_vec();
                        self.losses.purges.insert(filter, content.number()?);
                    }
                }
                ABANDONED => self.losses.abandoned = Runs::decode(&mut content)?,
                CHECKPOINT => self.checkpoint = Checkpoint::decode(&mut content)?,
                LINEAGE => self.lineage = Lineage::decode(&mut content)?,
                LEASE => self.lease = Some(u64::from_le_bytes(*content.0.first_chunk()?)),
                NEXT_RUN => {
                    let sequence = content.number()?;
                    self.next_runs
                        .insert(sequence, content.number()?.cast_signed());
                }
                REMOVED_ID => {
                    let sequence = content.number()?;
                    let time = content.number()?.cast_signed();
                    let id = content.0.to_vec();
                    self.removed_ids.insert(sequence, RemovedId { time, id });
                }
                WRITTEN_AT => {
                    self.written_at = Some(Nanos::from_le_bytes(*content.0.first_chunk()?))
                }
                UNSEEN | HELD_FLOOR => {
                    let name = content.text()?.to_owned();
                    let note = match tag {
                        UNSEEN => ConsumerNote::Unseen(Runs::decode(&mut content)?),
                        _ => ConsumerNote::HeldFloor(content.number()?),
                    };
                    self.of_consumers.push((name, note));
                }
                _ => {}
            }
        }
        Some(())
    }
}
