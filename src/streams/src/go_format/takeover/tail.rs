//! The *tail* of a replicated stream of nats-server: the messages that only its Raft log has.
//!
//! Since 2.12, nats-server acknowledges a message before it writes it to the blocks of the stream.
//! After a kill of all servers, the tail can therefore have acknowledged messages and removals.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::operations::{Operation, Removal, kind, renamed, replay};
use crate::api::source_keys::CutKeys;
use crate::api::{
    Discard, PublishHeaders, Retention, StreamConfig, SubjectTransform, is_valid_literal,
    is_valid_pattern,
};
use crate::format::{Record, Runs, TimedSequence};
use crate::go_format::content::{Content, LastRecord, Sink, check_message};
use crate::go_format::input::invalid;
use crate::go_format::raft::{Extent, GoGroup};
use crate::go_format::snapshot::Snapshot;
use crate::interface::Nanos;
use crate::links::protocol::{nats_fields, number};

/// The end of a tail.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Tail {
    pub(super) extent: Extent,
    /// The highest sequence in the snapshot or the log. It can count refused messages.
    pub(super) sequence_max: u64,
    /// Time of the first message.
    pub(super) first_time: Nanos,
    /// Sequence of the last message, or 0 if the tail is empty.
    pub(super) last: u64,
    pub(super) time: Nanos,
    /// Whether that message is in an atomic batch.
    pub(super) is_in_batch: bool,
    /// Whether nats-server would store each message as it is, and each removal is known.
    pub(super) is_plain: bool,
    /// Whether the stream would exceed its limits if it kept all these messages.
    pub(super) overflows: bool,
    /// The sequences that the log deletes or purges after the last stored message.
    pub(super) removed: Vec<Range<u64>>,
}

/// Messages as the limits of a stream count them.
#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Size {
    messages: u64,
    bytes: u64,
}

impl Size {
    pub(super) fn new(messages: u64, bytes: u64) -> Self {
        Self { messages, bytes }
    }

    pub(super) fn add(&mut self, record: &Record) {
        self.messages += 1;
        self.bytes += record.length() as u64;
    }

    pub(super) fn plus(self, other: Self) -> Self {
        Self {
            messages: self.messages.saturating_add(other.messages),
            bytes: self.bytes.saturating_add(other.bytes),
        }
    }

    pub(super) fn minus(self, other: Self) -> Self {
        Self {
            messages: self.messages.saturating_sub(other.messages),
            bytes: self.bytes.saturating_sub(other.bytes),
        }
    }

    pub(super) fn remove(&mut self, record: &Record) {
        self.messages = self.messages.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(record.length() as u64);
    }

    /// Returns whether the stream is full. nats-server 2.12 refuses the last byte, too.
    pub(super) fn exceeds(self, config: &StreamConfig) -> bool {
        (1..self.messages).contains(&config.max_msgs.cast_unsigned())
            || (1..=self.bytes).contains(&config.max_bytes.cast_unsigned())
    }
}

/// The last messages in the blocks of a stream.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct StoredEnd {
    pub(super) sequence: u64,
    pub(super) last_time: Nanos,
    size: Size,
    /// A time that each later message exceeds, unless it shares the time of its atomic batch.
    time: Nanos,
    pub(super) record: LastRecord,
}

impl StoredEnd {
    pub(super) fn new(config: &StreamConfig, content: &Content, size: Size) -> Self {
        let TimedSequence {
            sequence,
            time: last_time,
        } = content.written_end.unwrap_or(TimedSequence {
            sequence: content.last_sequence,
            time: content.last_time,
        });
        let record = content.last_record;
        let time = match config.retention {
            // The sequences and times are those of the origin.
            _ if config.mirror.is_some() => 0,
            // A message without interest leaves the time of another clock.
            Retention::Interest => record.time,
            _ => record.time.max(last_time),
        };
        Self {
            sequence,
            last_time,
            size,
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

/// Returns by how much the sequences in a log are too high, because they count refused messages.
///
/// The snapshot has an earlier count. A logged message with the time of a stored one tells more.
fn find_shift(group: &GoGroup, stored: StoredEnd) -> io::Result<u64> {
    let (place, snapshot) = group.snapshot()?;
    let mut shift = Snapshot::decode(&snapshot).refusals;
    let mut sequences = BTreeMap::from([
        (stored.record.time, stored.record.sequence),
        (stored.last_time, stored.sequence),
    ]);
    replay(group, place, |operation| {
        if let Operation::Message {
            record,
            is_in_batch: false,
        } = operation
            && let Some(sequence) = sequences.remove(&record.time)
        {
            shift = shift.max(record.sequence.saturating_sub(sequence));
        }
        Ok(())
    })?;
    Ok(shift)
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

/// Returns whether a log with this `shift` can have messages that a full stream has refused.
fn may_have_refused(config: &StreamConfig, shift: u64) -> bool {
    let has_limit = config.max_msgs > 0 || config.max_bytes > 0;
    config.discard_new_per_subject || (config.discard == Discard::New && has_limit && shift > 0)
}

/// Returns the position and the time of each source's last copy in the log, up to the sequence
/// `last`. The blocks of a drained queue no longer have these copies.
pub(super) fn logged_positions(
    group: &GoGroup,
    config: &StreamConfig,
    stored: StoredEnd,
    last: u64,
) -> io::Result<BTreeMap<String, TimedSequence>> {
    let mut positions = BTreeMap::new();
    if config.sources.is_empty() {
        return Ok(positions);
    }
    let shift = find_shift(group, stored)?;
    replay(group, group.snapshot()?.0, |operation| {
        if let Operation::Message { record, .. } = operation
            && !may_have_refused(config, shift)
            && record.sequence.saturating_sub(shift) <= last
            && let Some((key, position)) = PublishHeaders::parse(record.headers).origin()
        {
            positions.insert(
                key,
                TimedSequence {
                    sequence: position,
                    time: record.time,
                },
            );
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
        let is_mirror = config.mirror.is_some();
        let shift = find_shift(group, stored)?;
        let transform = config
            .subject_transform
            .as_ref()
            .and_then(|it| it.compile().ok());
        let empty = || Self {
            is_plain: !may_have_refused(config, shift) && transform.is_none(),
            ..Self::default()
        };
        let mut size = stored.size;
        let mut tail = empty();
        let (place, snapshot) = group.snapshot()?;
        let mut sequence_max = Snapshot::decode(&snapshot).last_seq;
        tail.extent = replay(group, place, |operation| {
            sequence_max = sequence_max.max(operation.message().map_or(0, |it| it.sequence));
            let (mut record, is_in_batch) = match operation {
                Operation::Message {
                    record,
                    is_in_batch,
                } => (record, is_in_batch),
                Operation::Other { kind, data, .. } => {
                    return tail.add_other(kind, data, stored.sequence);
                }
                Operation::StoredMessage(_) => {
                    tail = empty();
                    return Ok(());
                }
            };
            record.sequence = record.sequence.saturating_sub(shift);
            if tail.last == 0 && !stored.precedes(record.sequence, record.time, is_in_batch) {
                tail = empty();
                return Ok(());
            } else if tail.last == 0 {
                tail.first_time = record.time;
            }
            size.add(&record);
            let is_full = config.discard == Discard::New && size.exceeds(config);
            if is_mirror {
                let is_refused = shift > 0 && (is_full || config.discard_new_per_subject);
                if is_refused || record.sequence <= tail.last {
                    return Ok(());
                }
                return tail.add_mirrored(record, transform.as_ref(), sink);
            }
            tail.overflows = size.exceeds(config);
            tail.is_plain &= record.sequence.checked_sub(1) == Some(tail.last.max(stored.sequence))
                && !is_full
                && !is_in_batch
                && !has_conditions(&record, config)
                && check_message(&record).is_ok();
            tail.last = tail.last.max(record.sequence);
            tail.time = record.time;
            tail.is_in_batch = is_in_batch;
            if tail.is_plain { sink(record) } else { Ok(()) }
        })?;
        tail.sequence_max = sequence_max;
        if is_mirror {
            // After a refusal, its sequences are no longer those of the origin.
            tail.is_plain = shift == 0;
        }
        tail.removed = Runs::from_unordered(tail.removed).iter().collect();
        Ok(tail)
    }

    /// Passes a message on as a mirror would fetch it again. Its origin may have removed it.
    fn add_mirrored(
        &mut self,
        record: Record,
        transform: Option<&SubjectTransform>,
        sink: Sink,
    ) -> io::Result<()> {
        let mut buffer = Vec::new();
        let record = renamed(record, transform, &mut buffer);
        check_message(&record)?;
        self.last = record.sequence;
        self.time = record.time;
        sink(record)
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
