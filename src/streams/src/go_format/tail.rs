//! The *tail* of a replicated stream of nats-server: the messages that only its Raft log has.
//!
//! Since 2.12, nats-server acknowledges a message before it writes it to the blocks of the stream.
//! After a kill of all servers, the tail can therefore have acknowledged messages and removals.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::content::{Content, LastRecord, Sink, check_message};
use super::input::{Input, invalid};
use super::raft::{Extent, GoGroup, Place, expand, take_sized};
use crate::api::source_keys::CutKeys;
use crate::api::{
    Discard, PublishHeaders, PurgeRequest, Retention, StreamConfig, is_valid_literal,
    is_valid_pattern,
};
use crate::format::{Record, Runs};
use crate::interface::Nanos;
use crate::links::protocol::{nats_fields, number};

/// Kinds of the operations in the log of a stream.
pub(super) mod kind {
    pub(super) const MESSAGE: u8 = 4;
    pub(in crate::go_format) const PURGE: u8 = 5;
    pub(super) const DELETE: u8 = 6;
    pub(super) const COMPRESSED_MESSAGE: u8 = 14;
    pub(super) const GAP: u8 = 15;
    pub(super) const IN_BATCH: u8 = 16;
    pub(super) const END_OF_BATCH: u8 = 17;
}

/// The end of a tail.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Tail {
    pub(super) extent: Extent,
    /// Sequence of the last message, or 0 if the tail is empty.
    pub(super) last: u64,
    pub(super) time: Nanos,
    /// Whether that message is in an atomic batch.
    pub(super) is_in_batch: bool,
    /// Whether nats-server would store each message as it is, and each removal is known.
    pub(super) is_plain: bool,
    /// The sequences that the log deletes or purges after the last stored message.
    pub(super) removed: Vec<Range<u64>>,
}

/// The JSON of a deletion or a purge.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Removal {
    seq: u64,
    last_seq: u64,
    request: Option<PurgeRequest>,
}

impl Removal {
    /// Returns the filter of a purge, which may be empty, and the sequence before which it applies.
    /// With `keep`, that sequence is unknown.
    pub(super) fn purged(&self) -> Option<(&str, u64)> {
        let end = self.last_seq.saturating_add(1);
        match &self.request {
            None => Some(("", end)),
            Some(it) if it.keep > 0 => None,
            Some(it) if (1..end).contains(&it.seq) => Some((&it.filter, it.seq)),
            Some(it) => Some((&it.filter, end)),
        }
    }
}

/// The last messages in the blocks of a stream.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct StoredEnd {
    sequence: u64,
    /// A time that each later message exceeds, unless it shares the time of its atomic batch.
    time: Nanos,
    pub(super) record: LastRecord,
}

impl StoredEnd {
    pub(super) fn new(config: &StreamConfig, content: &Content) -> Self {
        let record = content.last_record;
        let time = match config.retention {
            // The sequences and times are those of the origin.
            _ if config.mirror.is_some() => 0,
            // A message without interest leaves the time of another clock.
            Retention::Interest => record.time,
            _ => record.time.max(content.last_time),
        };
        Self {
            sequence: content.last_sequence,
            time,
            record,
        }
    }

    /// Returns whether a logged message comes later. Its sequence alone can be too high.
    pub(super) fn precedes(&self, sequence: u64, time: Nanos, is_in_batch: bool) -> bool {
        let shares_batch = is_in_batch && time == self.time && !self.record.ends_batch;
        sequence > self.sequence && (time > self.time || shares_batch)
    }
}

/// An operation in the log of a stream.
enum Operation<'a> {
    Message {
        record: Record<'a>,
        is_in_batch: bool,
    },
    /// A message of a server before 2.12, which stores before it acknowledges.
    StoredMessage,
    Other {
        kind: u8,
        data: &'a [u8],
    },
}

/// Visits the operations after a `place`, except flow control and the gaps of a mirror.
fn replay(
    group: &GoGroup,
    place: Place,
    mut visit: impl FnMut(Operation) -> io::Result<()>,
) -> io::Result<Extent> {
    group.replay(place, |_, mut kind, mut data| {
        let is_in_batch = matches!(kind, kind::IN_BATCH | kind::END_OF_BATCH);
        if is_in_batch {
            let _id = take_sized::<2>(&mut data)?;
            let _number = data.unsigned()?;
            [kind] = data.array()?;
        }
        let mut data = match kind {
            kind::MESSAGE => data,
            kind::COMPRESSED_MESSAGE => &expand(data)?,
            kind::GAP => return Ok(()),
            _ => return visit(Operation::Other { kind, data }),
        };
        let sequence = u64::from_le_bytes(data.array()?).saturating_add(1);
        let time = i64::from_le_bytes(data.array()?);
        let subject = take_sized::<2>(&mut data)?;
        let _reply = take_sized::<2>(&mut data)?;
        let headers = take_sized::<2>(&mut data)?;
        let payload = take_sized::<4>(&mut data)?;
        let record = Record {
            sequence,
            time,
            subject,
            headers,
            payload,
            ..Record::default()
        };
        // Newer servers write flags behind the payload.
        match data {
            _ if time == 0 => Ok(()),
            [] => visit(Operation::StoredMessage),
            _ => visit(Operation::Message {
                record,
                is_in_batch,
            }),
        }
    })
}

/// Returns the number of refused messages in the snapshot of a stream.
fn refusals_in(snapshot: &[u8]) -> Option<u64> {
    match snapshot {
        [42, 1 | 2, rest @ ..] => {
            let [_messages, _bytes, _first, _last, refusals] = (&mut &*rest).numbers().ok()?;
            Some(refusals)
        }
        _ => serde_json::from_slice::<Value>(snapshot).ok()?["clfs"].as_u64(),
    }
}

/// Returns by how much the sequences in a log are too high, because they count refused messages.
fn find_shift(group: &GoGroup, stored: LastRecord) -> io::Result<u64> {
    let (place, snapshot) = group.snapshot()?;
    let least = refusals_in(&snapshot).unwrap_or(0);
    let mut shift = None;
    replay(group, place, |operation| {
        if let Operation::Message {
            record,
            is_in_batch: false,
        } = operation
            && record.time == stored.time
        {
            shift = shift.or(record
                .sequence
                .checked_sub(stored.sequence)
                .filter(|it| *it >= least));
        }
        Ok(())
    })?;
    Ok(shift.unwrap_or(least))
}

/// Returns whether a logged message can still be refused, or has an effect that an import lacks.
fn has_conditions(record: &Record, config: &StreamConfig) -> bool {
    nats_fields(record.headers).any(|(name, value)| match name {
        b"Expected-Last-Sequence" => number(value) != Some(record.sequence - 1),
        b"Rollup" => {
            !(config.allow_rollup_hdrs
                && matches!(value, b"sub" | b"all")
                && is_valid_literal(record.subject))
        }
        _ => ["Expected-Last-Msg", "Schedule", "Batch-"]
            .iter()
            .any(|it| name.starts_with(it.as_bytes())),
    })
}

/// Returns whether nats-server can refuse a logged message, because the stream is full.
fn may_be_full(config: &StreamConfig) -> bool {
    config.discard == Discard::New
        && (config.max_msgs > 0 || config.max_bytes > 0 || config.discard_new_per_subject)
}

/// Returns the position and the time of each source's last copy in the log, up to the sequence
/// `last`. The blocks of a drained queue no longer have these copies.
pub(super) fn logged_positions(
    group: &GoGroup,
    config: &StreamConfig,
    stored: StoredEnd,
    last: u64,
) -> io::Result<BTreeMap<String, (u64, Nanos)>> {
    let mut positions = BTreeMap::new();
    if config.sources.is_empty() || may_be_full(config) {
        return Ok(positions);
    }
    let last = last.saturating_add(find_shift(group, stored.record)?);
    replay(group, group.snapshot()?.0, |operation| {
        if let Operation::Message { record, .. } = operation
            && record.sequence <= last
            && let Some((key, position)) = PublishHeaders::parse(record.headers).origin()
        {
            positions.insert(key, (position, record.time));
        }
        Ok(())
    })?;
    CutKeys::new(config).complete(&mut positions);
    Ok(positions)
}

impl Tail {
    /// Reads the tail behind the `stored` messages. `sink` gets its messages while it is plain.
    pub(super) fn read(
        group: &GoGroup,
        config: &StreamConfig,
        stored: StoredEnd,
        sink: Sink,
    ) -> io::Result<Self> {
        // A mirror takes each message of its origin, with the same sequence.
        let is_mirror = config.mirror.is_some();
        let shift = if is_mirror {
            0
        } else {
            find_shift(group, stored.record)?
        };
        let empty = || Self {
            is_plain: (is_mirror || !may_be_full(config)) && config.subject_transform.is_none(),
            ..Self::default()
        };
        let mut tail = empty();
        tail.extent = replay(group, group.snapshot()?.0, |operation| {
            let (mut record, is_in_batch) = match operation {
                Operation::Message {
                    record,
                    is_in_batch,
                } => (record, is_in_batch),
                Operation::Other { kind, data } => {
                    return tail.add_other(kind, data, stored.sequence);
                }
                Operation::StoredMessage => {
                    tail = empty();
                    return Ok(());
                }
            };
            record.sequence = record.sequence.saturating_sub(shift);
            if tail.last == 0 && !stored.precedes(record.sequence, record.time, is_in_batch) {
                tail = empty();
                return Ok(());
            } else if is_mirror && record.sequence <= tail.last {
                return Ok(());
            }
            let is_next = record.sequence.checked_sub(1) == Some(tail.last.max(stored.sequence));
            tail.is_plain &= check_message(&record).is_ok()
                && (is_mirror || (is_next && !is_in_batch && !has_conditions(&record, config)));
            tail.last = tail.last.max(record.sequence);
            tail.time = record.time;
            tail.is_in_batch = is_in_batch;
            if tail.is_plain { sink(record) } else { Ok(()) }
        })?;
        tail.removed = Runs::from_unordered(tail.removed).iter().collect();
        Ok(tail)
    }

    /// Notes an operation that is no message. The blocks end with the sequence `stored`.
    fn add_other(&mut self, kind: u8, data: &[u8], stored: u64) -> io::Result<()> {
        if !matches!(kind, kind::DELETE | kind::PURGE) {
            self.is_plain = false;
            return Ok(());
        }
        let removal: Removal = serde_json::from_slice(data).map_err(invalid)?;
        let sequence = removal.seq;
        match (kind, removal.purged()) {
            // Such a deletion fails, and leaves a later message with its sequence alone.
            (kind::DELETE, _) if sequence > self.last.max(stored) => {}
            (kind::DELETE, _) => self.removed.push(sequence..sequence.saturating_add(1)),
            (_, Some(("", end))) => self.removed.push(0..end),
            // The importing member reads these by itself.
            (_, Some((filter, _))) if is_valid_pattern(filter) => {}
            _ => self.is_plain = false,
        }
        Ok(())
    }
}
