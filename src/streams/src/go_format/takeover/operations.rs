//! The operations in the Raft log of a stream of nats-server.

use std::io;

use serde::Deserialize;

use crate::api::{PurgeRequest, SubjectTransform};
use crate::format::{LogPosition, Record};
use crate::go_format::input::Input;
use crate::go_format::raft::{Extent, GoGroup, expand, take_sized};

/// Kinds of the operations in the log of a stream.
pub(super) mod kind {
    pub(super) const MESSAGE: u8 = 4;
    pub(in crate::go_format) const PURGE: u8 = 5;
    pub(in crate::go_format) const DELETE: u8 = 6;
    pub(super) const COMPRESSED_MESSAGE: u8 = 14;
    pub(super) const IN_BATCH: u8 = 16;
    pub(super) const END_OF_BATCH: u8 = 17;
}

/// The JSON of a deletion or a purge.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Removal {
    pub(super) seq: u64,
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

    /// Returns a filter and a sequence that cover at least what a purge has removed. Messages up to
    /// the sequence `last` can have overtaken it.
    pub(super) fn purged_at_most(&self, last: u64) -> (&str, u64) {
        match self.request.as_ref().filter(|it| it.keep > 0) {
            Some(it) => (
                &it.filter,
                last.max(self.last_seq).saturating_sub(it.keep - 1),
            ),
            None => self.purged().unwrap_or_default(),
        }
    }
}

/// An operation in the log of a stream.
pub(super) enum Operation<'a> {
    Message {
        record: Record<'a>,
        is_in_batch: bool,
    },
    /// A message of a server before 2.12, which stores before it acknowledges.
    StoredMessage(Record<'a>),
    Other {
        index: u64,
        kind: u8,
        data: &'a [u8],
    },
}

impl<'a> Operation<'a> {
    /// Returns the message of either kind.
    pub(super) fn message(&self) -> Option<Record<'a>> {
        match self {
            Self::Message { record, .. } | Self::StoredMessage(record) => Some(*record),
            Self::Other { .. } => None,
        }
    }
}

/// Visits the operations after a `place`, except flow control.
pub(super) fn replay(
    group: &GoGroup,
    place: LogPosition,
    mut visit: impl FnMut(Operation) -> io::Result<()>,
) -> io::Result<Extent> {
    group.replay(place, |at, kind, data| {
        decode(at.index, kind, data, &mut visit)
    })
}

/// Visits an operation of the entry at an `index`, unless it is flow control.
pub(super) fn decode(
    index: u64,
    mut kind: u8,
    mut data: &[u8],
    visit: impl FnOnce(Operation) -> io::Result<()>,
) -> io::Result<()> {
    let is_in_batch = matches!(kind, kind::IN_BATCH | kind::END_OF_BATCH);
    if is_in_batch {
        let _id = take_sized::<2>(&mut data)?;
        let _number = data.unsigned()?;
        [kind] = data.array()?;
    }
    let mut data = match kind {
        kind::MESSAGE => data,
        kind::COMPRESSED_MESSAGE => &expand(data)?,
        _ => return visit(Operation::Other { index, kind, data }),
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
        [] => visit(Operation::StoredMessage(record)),
        _ => visit(Operation::Message {
            record,
            is_in_batch,
        }),
    }
}

/// Returns a logged message with the subject under which its stream stores it.
pub(super) fn renamed<'a>(
    record: Record<'a>,
    transform: Option<&SubjectTransform>,
    buffer: &'a mut Vec<u8>,
) -> Record<'a> {
    buffer.clear();
    match transform.is_some_and(|it| it.apply(record.subject, record.sequence, buffer)) {
        true => Record {
            subject: buffer,
            ..record
        },
        false => record,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_message_gets_its_own_subject_from_one_buffer() {
        let json = r#"{"subject_transform": {"src": "in.*", "dest": "out.$1"}}"#;
        let config: crate::api::StreamConfig = serde_json::from_str(json).unwrap();
        let transform = config.subject_transform.unwrap().compile().ok();
        let mut buffer = Vec::new();
        for (subject, expected) in [("in.a", "out.a"), ("in.b", "out.b"), ("c", "c")] {
            let record = Record {
                subject: subject.as_bytes(),
                ..Record::default()
            };
            let found = renamed(record, transform.as_ref(), &mut buffer);
            assert_eq!(found.subject, expected.as_bytes());
        }
    }

    #[test]
    fn purge_leaves_at_least_the_sequences_that_it_keeps() {
        let removal: Removal =
            serde_json::from_str(r#"{"last_seq": 30, "request": {"keep": 27}}"#).unwrap();
        assert_eq!([0, 32].map(|it| removal.purged_at_most(it).1), [4, 6]);
    }
}
