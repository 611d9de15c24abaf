//! The *tail* of a replicated stream of nats-server: the messages that only its Raft log has.
//!
//! Since 2.12, nats-server acknowledges a message before it writes it to the blocks of the stream.
//! After a kill of all servers, the tail can therefore have acknowledged messages.

use std::io;

use serde::{Deserialize, Serialize};

use super::content::{Content, Sink, check_message};
use super::input::Input;
use super::raft::{GoGroup, expand, take_sized};
use crate::api::{Discard, StreamConfig};
use crate::format::Record;
use crate::interface::Nanos;
use crate::links::protocol::nats_fields;

/// Kinds of the operations in the log of a stream.
mod kind {
    pub(super) const MESSAGE: u8 = 4;
    pub(super) const COMPRESSED_MESSAGE: u8 = 14;
    pub(super) const IN_BATCH: u8 = 16;
    pub(super) const END_OF_BATCH: u8 = 17;
}

/// The end of a tail.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct Tail {
    pub(super) term: u64,
    /// Sequence of the last message, or 0 if the tail is empty.
    pub(super) last: u64,
    pub(super) time: Nanos,
    /// Whether nats-server would store each message as it is, and do nothing else.
    pub(super) is_plain: bool,
}

fn decode(mut data: &[u8]) -> io::Result<Record<'_>> {
    let sequence = u64::from_le_bytes(data.array()?).saturating_add(1);
    let time = i64::from_le_bytes(data.array()?);
    let subject = take_sized::<2>(&mut data)?;
    let _reply = take_sized::<2>(&mut data)?;
    let headers = take_sized::<2>(&mut data)?;
    let payload = take_sized::<4>(&mut data)?;
    Ok(Record {
        sequence,
        time,
        subject,
        headers,
        payload,
        ..Record::default()
    })
}

/// Returns whether a message can be refused, or affects others.
fn has_conditions(record: &Record) -> bool {
    nats_fields(record.headers).any(|(name, _)| {
        ["Expected-", "Rollup", "Schedule", "Batch-"]
            .iter()
            .any(|it| name.starts_with(it.as_bytes()))
    })
}

impl Tail {
    /// Reads the tail behind the `stored` messages. `sink` gets its messages while it is plain.
    pub(super) fn read(
        group: &GoGroup,
        config: &StreamConfig,
        stored: &Content,
        sink: Sink,
    ) -> io::Result<Self> {
        let may_refuse = config.discard == Discard::New
            && (config.max_msgs > 0 || config.max_bytes > 0 || config.discard_new_per_subject);
        let mut tail = Self {
            is_plain: !may_refuse && config.subject_transform.is_none(),
            ..Self::default()
        };
        (tail.term, _) = group.replay(group.snapshot()?.0, |mut kind, mut data| {
            let is_batch = matches!(kind, kind::IN_BATCH | kind::END_OF_BATCH);
            if is_batch {
                let _id_and_number = (take_sized::<2>(&mut data)?, data.unsigned()?);
                [kind] = data.array()?;
            }
            let data = match kind {
                kind::MESSAGE => data,
                kind::COMPRESSED_MESSAGE => &expand(data)?,
                _ => {
                    tail.is_plain &= tail.last == 0;
                    return Ok(());
                }
            };
            let record = decode(data)?;
            if tail.last == 0
                && (record.sequence <= stored.last_sequence || record.time <= stored.last_time)
            {
                return Ok(());
            }
            tail.is_plain &= record.sequence - 1 == tail.last.max(stored.last_sequence)
                && !is_batch
                && !has_conditions(&record)
                && check_message(&record).is_ok();
            (tail.last, tail.time) = (record.sequence, record.time);
            if tail.is_plain { sink(record) } else { Ok(()) }
        })?;
        Ok(tail)
    }
}
