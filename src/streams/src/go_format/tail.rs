//! The *tail* of a replicated stream of nats-server: the messages that only its Raft log has.
//!
//! Since 2.12, nats-server acknowledges a message before it writes it to the blocks of the stream.
//! After a kill of all servers, the tail can therefore have acknowledged messages and removals.

use std::io;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::content::{Content, Sink, check_message};
use super::input::{Input, invalid};
use super::raft::{Extent, GoGroup, expand, take_sized};
use crate::api::{Discard, PurgeRequest, StreamConfig, is_valid_pattern};
use crate::format::{Record, Runs};
use crate::interface::Nanos;
use crate::links::protocol::{nats_fields, number};

/// Kinds of the operations in the log of a stream.
pub(super) mod kind {
    pub(super) const MESSAGE: u8 = 4;
    pub(in crate::go_format) const PURGE: u8 = 5;
    pub(super) const DELETE: u8 = 6;
    pub(super) const COMPRESSED_MESSAGE: u8 = 14;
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
    #[serde(default)]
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

/// Returns a message, unless its server stores before it acknowledges. Such a server also logs the
/// messages that it refuses, and writes no flags behind them.
fn decode(mut data: &[u8]) -> io::Result<Option<Record<'_>>> {
    let sequence = u64::from_le_bytes(data.array()?).saturating_add(1);
    let time = i64::from_le_bytes(data.array()?);
    let subject = take_sized::<2>(&mut data)?;
    let _reply = take_sized::<2>(&mut data)?;
    let headers = take_sized::<2>(&mut data)?;
    let payload = take_sized::<4>(&mut data)?;
    Ok((!data.is_empty()).then_some(Record {
        sequence,
        time,
        subject,
        headers,
        payload,
        ..Record::default()
    }))
}

/// Returns whether a logged message can still be refused, or affects others.
fn has_conditions(record: &Record) -> bool {
    nats_fields(record.headers).any(|(name, value)| match name {
        b"Expected-Last-Sequence" => number(value) != Some(record.sequence - 1),
        _ => ["Expected-Last-Msg", "Rollup", "Schedule", "Batch-"]
            .iter()
            .any(|it| name.starts_with(it.as_bytes())),
    })
}

/// Compares the sequence and the time of a logged message with those of the last stored one.
///
/// The log also counts refused messages, so a sequence proves nothing. But all messages of an
/// atomic batch have one time.
fn follows(logged: (u64, Nanos), is_in_batch: bool, stored: (u64, Nanos)) -> bool {
    logged.0 > stored.0 && (logged.1 > stored.1 || (is_in_batch && logged.1 == stored.1))
}

impl Tail {
    /// Returns whether the tail has messages after the one with this sequence and time.
    pub(super) fn exceeds(&self, stored: (u64, Nanos)) -> bool {
        follows((self.last, self.time), self.is_in_batch, stored)
    }

    /// Reads the tail behind the `stored` messages. `sink` gets its messages while it is plain.
    pub(super) fn read(
        group: &GoGroup,
        config: &StreamConfig,
        stored: &Content,
        sink: Sink,
    ) -> io::Result<Self> {
        let may_refuse = config.discard == Discard::New
            && (config.max_msgs > 0 || config.max_bytes > 0 || config.discard_new_per_subject);
        let empty = || Self {
            is_plain: !may_refuse && config.subject_transform.is_none(),
            ..Self::default()
        };
        let mut tail = empty();
        tail.extent = group.replay(group.snapshot()?.0, |_, mut kind, mut data| {
            let is_batch = matches!(kind, kind::IN_BATCH | kind::END_OF_BATCH);
            if is_batch {
                let _id = take_sized::<2>(&mut data)?;
                let _number = data.unsigned()?;
                [kind] = data.array()?;
            }
            let data = match kind {
                kind::MESSAGE => data,
                kind::COMPRESSED_MESSAGE => &expand(data)?,
                _ => return tail.add_other(kind, data, stored.last_sequence),
            };
            let Some(record) = decode(data)?.filter(|it| {
                tail.last > 0
                    || follows(
                        (it.sequence, it.time),
                        is_batch,
                        (stored.last_sequence, stored.last_time),
                    )
            }) else {
                tail = empty();
                return Ok(());
            };
            tail.is_plain &= record.sequence - 1 == tail.last.max(stored.last_sequence)
                && !is_batch
                && !has_conditions(&record)
                && check_message(&record).is_ok();
            tail.last = record.sequence;
            tail.time = record.time;
            tail.is_in_batch = is_batch;
            if tail.is_plain { sink(record) } else { Ok(()) }
        })?;
        // A mirror fetches these messages again.
        if config.mirror.is_some() {
            tail.last = 0;
        }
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
