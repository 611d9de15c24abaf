//! The totals of a segment, which spare a start the list of its messages.
//!
//! A summary is the second record of an index file. It follows from the first one, so it may be
//! missing, and servers that do not know it ignore it.

use super::deflate::{Deflater, Inflater};
use super::index::{Packing, SegmentIndex};
use super::numbers::{Reader, Runs, put};
use super::record::{
    FILE_HEAD_BYTES, FileKind, Flags, HEAD_BYTES, MESSAGE_BYTES_MAX, Record, Salt, Version,
    stored_length,
};
use crate::interface::Nanos;

/// Fewest messages for each subject at which a summary saves enough to be worth its space.
const MESSAGES_PER_SUBJECT_MIN: usize = 4;

/// Number of subjects up to which a summary is small enough in any case.
const FEW_SUBJECTS: usize = 16;

/// What a summary depends on in the first bytes of its index file.
pub(crate) struct IndexHead {
    version: Version,
    /// Checksum of the list. A crash can leave the summary of an older list in the file.
    checksum: u32,
    /// Offset behind the list, at which the summary starts.
    pub(crate) end: usize,
}

impl IndexHead {
    /// Number of bytes that [`decode`](Self::decode) needs.
    pub(crate) const BYTES: usize = FILE_HEAD_BYTES + HEAD_BYTES;

    /// Reads the start of an index file. Returns `None` if it is damaged or has another version.
    pub(crate) fn decode(file: &[u8], salt: Salt) -> Option<Self> {
        let list = file.get(FILE_HEAD_BYTES..)?;
        Some(Self {
            version: FileKind::Index.check(file).ok()??,
            checksum: u32::from_le_bytes(*list.first_chunk()?),
            end: FILE_HEAD_BYTES + stored_length(list, salt)?,
        })
    }
}

/// The number and the outermost sequences of the messages that one subject has in a segment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct SubjectTotal {
    pub(crate) count: u64,
    pub(crate) first: u64,
    pub(crate) last: u64,
}

/// All that a store must know of a segment while its entries are not in memory.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct SegmentSummary {
    /// The index without its entries.
    pub(crate) outline: SegmentIndex,
    /// The sequences of the messages. There is at least one.
    pub(crate) sequences: Runs,
    /// The totals, by the numbers of the subjects in `outline`.
    pub(crate) subjects: Vec<SubjectTotal>,
    /// Sum of the lengths of all entries.
    pub(crate) bytes: u32,
    pub(crate) first_time: Nanos,
    pub(crate) last_time: Nanos,
    /// Whether any message has an id.
    pub(crate) has_ids: bool,
}

impl SegmentIndex {
    /// Returns the content of the index file: the list, and perhaps its summary.
    pub(crate) fn encode(&self, salt: Salt) -> Vec<u8> {
        let mut file = self.encode_list(salt);
        let head = IndexHead::decode(&file, salt);
        let summary = head.and_then(|head| SegmentSummary::encode(self, &head, salt));
        file.extend(summary.unwrap_or_default());
        file
    }
}

impl SegmentSummary {
    /// Returns the record that follows a list in its index file. Returns `None` if it would save
    /// little, or if a start needs single messages: for their lifetimes, or a step of the clock.
    pub(crate) fn encode(listing: &SegmentIndex, head: &IndexHead, salt: Salt) -> Option<Vec<u8>> {
        let entries = &listing.entries;
        let first = entries.first()?;
        if listing.subject_count() > FEW_SUBJECTS.max(entries.len() / MESSAGES_PER_SUBJECT_MIN) {
            return None;
        }
        let mut sequences = Runs::default();
        let mut subjects = vec![SubjectTotal::default(); listing.subject_count()];
        let mut bytes = 0u32;
        let mut has_ids = false;
        let mut last_time = first.time;
        for entry in entries {
            if entry.flags.has(Flags::TIMED) || entry.time < last_time {
                return None;
            }
            last_time = entry.time;
            sequences.push(entry.sequence..entry.sequence + 1);
            bytes = bytes.checked_add(entry.length)?;
            has_ids |= entry.flags.has(Flags::ID);
            let total = &mut subjects[entry.subject as usize];
            if total.count == 0 {
                total.first = entry.sequence;
            }
            total.count += 1;
            total.last = entry.sequence;
        }
        let mut body = Vec::new();
        listing.encode_outline(&mut body);
        put(&mut body, listing.packing as u64);
        sequences.encode(&mut body);
        for total in subjects {
            put(&mut body, total.count);
            put(&mut body, total.first.checked_sub(first.sequence)?);
            put(&mut body, total.last - total.first);
        }
        for number in [
            bytes.into(),
            first.time as u64,
            last_time as u64,
            has_ids.into(),
        ] {
            put(&mut body, number);
        }
        if head.version == Version::Two {
            body = Deflater::new().run(&[], &body)?.to_vec();
        }
        let mut record = Vec::new();
        Record {
            sequence: head.checksum.into(),
            payload: &body,
            ..Record::default()
        }
        .encode(salt, &mut record);
        Some(record)
    }

    /// Reads the bytes behind a list. Returns `None` unless they are its intact summary.
    pub(crate) fn decode(bytes: &[u8], head: &IndexHead, salt: Salt) -> Option<Self> {
        let record =
            Record::decode(bytes, salt).filter(|it| it.sequence == u64::from(head.checksum))?;
        let mut body = record.payload;
        let mut inflated = Vec::new();
        if head.version == Version::Two {
            Inflater::default().run(&[], body, MESSAGE_BYTES_MAX, &mut inflated)?;
            body = &inflated;
        }
        let reader = &mut Reader(body);
        let mut outline = SegmentIndex::decode_outline(reader)?;
        outline.packing = Packing::from_number(reader.number()?)?;
        let sequences = Runs::decode(reader)?;
        let start = sequences.iter().next()?.start;
        let mut uncounted = sequences.count();
        let mut subjects = Vec::with_capacity(outline.subject_count());
        for _ in 0..outline.subject_count() {
            let count = reader.number().filter(|it| (1..=uncounted).contains(it))?;
            let first = start.checked_add(reader.number()?)?;
            let last = first
                .checked_add(reader.number()?)
                .filter(|it| *it < sequences.end())?;
            uncounted -= count;
            subjects.push(SubjectTotal { count, first, last });
        }
        let summary = Self {
            outline,
            sequences,
            subjects,
            bytes: reader.small()?,
            first_time: reader.number()?.cast_signed(),
            last_time: reader.number()?.cast_signed(),
            has_ids: reader.number()? != 0,
        };
        (uncounted == 0 && reader.0.is_empty()).then_some(summary)
    }
}
