//! List of the messages in a segment. It comes from a scan of the segment, or from its index file.

use std::io;

use ahash::AHashMap;

use super::chains::Chains;
use super::deflate::{Deflater, Inflater};
use super::dictionary::Dictionary;
use super::numbers::{Reader, Runs, put, put_bytes};
use super::packed::Unpacked;
use super::record::{
    FILE_HEAD_BYTES, FileKind, Flags, HEAD_BYTES, MESSAGE_BYTES_MAX, Record, Records, SEQUENCE_MAX,
    Salt, Version, checked_head, stored_length,
};
use crate::interface::{Nanos, SECTOR_BYTES};

/// Place and properties of one stored message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) sequence: u64,
    pub(crate) time: Nanos,
    /// Offset of the record in its segment.
    pub(crate) offset: u32,
    /// Length of the record without compression. The stored record is never longer.
    pub(crate) length: u32,
    /// Number of the subject, in a [`SegmentIndex`] or in the subject table of a store.
    pub(crate) subject: u32,
    pub(crate) flags: Flags,
    /// Number of following sequences that are known to have other subjects. It is not stored.
    pub(crate) skip: [u8; 3],
}

/// Kind of the bytes behind the last valid record of a segment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Ending {
    /// Nothing, or only zeros.
    #[default]
    Clean,
    /// Nothing that could be a record, but no record may follow either.
    Closed,
    /// A record that is cut or has zeros for its head, as after a crash during its write.
    Torn,
    /// A record that may have been complete, and has changed since or cannot be read.
    Damaged,
}

/// Whether a segment is compressed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Packing {
    #[default]
    Untried = 0,
    /// The segment stays plain, because it would gain too little.
    Useless = 1,
    Packed = 2,
}

impl Packing {
    pub(super) fn from_number(number: u64) -> Option<Self> {
        let all = [Self::Untried, Self::Useless, Self::Packed];
        all.into_iter().find(|packing| *packing as u64 == number)
    }
}

/// The messages of a segment in their order.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct SegmentIndex {
    pub(crate) entries: Vec<Entry>,
    /// Length of the segment's file.
    pub(crate) file_length: u32,
    /// Offset behind the last valid record.
    pub(crate) end: u32,
    pub(crate) ending: Ending,
    /// The valid records in [chains](super::chains) that a scan has found broken.
    pub(crate) unchained: Runs,
    pub(crate) packing: Packing,
    /// The copies of the dictionary that have been read. An index file has none.
    pub(crate) dictionaries: Vec<Dictionary>,
    /// The sequences of the heads behind `end` that pass their check.
    broken: Vec<u64>,
    /// Number of bytes behind `end` that cannot be read.
    unreadable_bytes: usize,
    names: Vec<u8>,
    name_ends: Vec<u32>,
}

impl SegmentIndex {
    /// Returns the subject that has this number.
    pub(crate) fn subject(&self, number: u32) -> &[u8] {
        let start = number
            .checked_sub(1)
            .map_or(0, |before| self.name_ends[before as usize]);
        &self.names[start as usize..self.name_ends[number as usize] as usize]
    }

    pub(crate) fn subject_count(&self) -> usize {
        self.name_ends.len()
    }

    /// Returns the sum of the lengths of all entries.
    pub(crate) fn bytes(&self) -> usize {
        self.entries.iter().map(|entry| entry.length as usize).sum()
    }

    /// Returns the sequences of all entries.
    pub(crate) fn sequences(&self) -> Runs {
        self.entries
            .iter()
            .map(|it| it.sequence..it.sequence + 1)
            .collect()
    }

    /// Removes the entries behind a sequence from the list.
    pub(crate) fn hide_after(&mut self, sequence: u64) {
        self.entries.retain(|entry| entry.sequence <= sequence);
        self.ending = Ending::Closed;
    }

    /// Notes that bytes behind the last valid record cannot be read.
    pub(crate) fn note_unreadable_end(&mut self, bytes: usize) {
        self.ending = Ending::Damaged;
        self.unreadable_bytes = bytes;
    }

    /// Returns the last sequence that the invalid bytes at the end have used, if `first` is the
    /// first one.
    pub(crate) fn last_broken(&self, first: u64) -> u64 {
        // The check of a head has only 16 bits. A sequence for which the bytes have no room comes
        // from a chance match, and would make the stream jump.
        let room = self.file_length.saturating_sub(self.end) as usize / HEAD_BYTES;
        let possible = first..=first + room as u64;
        // Unreadable bytes may be full of the shortest records.
        let hidden = room.min(self.unreadable_bytes / HEAD_BYTES);
        let sequences = self.broken.iter().copied();
        sequences
            .filter(|sequence| possible.contains(sequence))
            .fold(first + hidden as u64, u64::max)
    }

    fn add_subject(&mut self, subject: &[u8]) -> u32 {
        self.names.extend_from_slice(subject);
        self.name_ends.push(self.names.len() as u32);
        self.name_ends.len() as u32 - 1
    }

    /// Lists entries whose subjects have the numbers of a store, which `name` resolves.
    pub(crate) fn from_entries<'a>(
        mut entries: Vec<Entry>,
        name: impl Fn(u32) -> &'a [u8],
    ) -> Self {
        let mut listing = Self::default();
        let mut numbers = AHashMap::new();
        for entry in &mut entries {
            entry.subject = *numbers
                .entry(entry.subject)
                .or_insert_with(|| listing.add_subject(name(entry.subject)));
        }
        listing.entries = entries;
        listing
    }

    /// Lists the valid records of a segment.
    pub(crate) fn scan(file: &[u8], salt: Salt) -> io::Result<Self> {
        Self::scan_in_sectors(file, salt, SECTOR_BYTES)
    }

    /// Works like [`scan`](Self::scan). A write can have been torn after each `sector_bytes`.
    pub(crate) fn scan_in_sectors(
        file: &[u8],
        salt: Salt,
        sector_bytes: usize,
    ) -> io::Result<Self> {
        let Some(unpacked) = Unpacked::new(file, salt)? else {
            return Self::scan_plain(file, salt, sector_bytes);
        };
        let mut listing = Self::scan_plain(&unpacked.plain, salt, sector_bytes)?;
        let mut offsets = unpacked.offsets.into_iter();
        for entry in &mut listing.entries {
            let found = offsets.find(|(plain, _)| *plain == entry.offset);
            entry.offset = found.ok_or(io::ErrorKind::InvalidData)?.1;
        }
        Ok(Self {
            file_length: file.len() as u32,
            end: file.len() as u32,
            // The journal knows all messages of a packed segment, so its end tells nothing.
            ending: Ending::Closed,
            packing: Packing::Packed,
            dictionaries: unpacked.dictionaries,
            ..listing
        })
    }

    fn scan_plain(file: &[u8], salt: Salt, sector_bytes: usize) -> io::Result<Self> {
        let has_head = FileKind::Segment.check(file)?.is_some();
        let mut listing = Self::default();
        let mut numbers = AHashMap::new();
        let mut end = FILE_HEAD_BYTES;
        let mut last = 0;
        let mut chains = Chains::default();
        for found in Records::new(file, salt) {
            let (place, record) = found?;
            if record.sequence <= last {
                continue;
            }
            let subject = *numbers
                .entry(record.subject)
                .or_insert_with(|| listing.add_subject(record.subject));
            listing.entries.push(Entry {
                sequence: record.sequence,
                time: record.time,
                offset: place.start as u32,
                length: record.plain_length() as u32,
                subject,
                flags: record.flags.indexed() | Flags::AFTER_GAP.when(place.start != end),
                skip: [0; 3],
            });
            chains.add(record.sequence, record.flags, place.start != end);
            end = place.end;
            last = record.sequence;
        }
        listing.unchained = chains.finish();
        listing.file_length = file.len() as u32;
        listing.end = end as u32;
        let rest = file.get(end..).unwrap_or_default();
        if !is_zero(rest) {
            listing.ending = ending(rest, sector_bytes - end % sector_bytes, salt);
            let heads = (0..rest.len()).filter_map(|start| checked_head(&rest[start..], salt));
            listing.broken = heads.map(|(_, sequence)| sequence).collect();
        } else if !has_head {
            listing.ending = Ending::Closed;
        }
        Ok(listing)
    }

    /// Appends the lengths of the segment, and its subjects.
    pub(super) fn encode_outline(&self, body: &mut Vec<u8>) {
        put(body, self.file_length.into());
        put(body, self.end.into());
        put(body, self.subject_count() as u64);
        (0..self.subject_count()).for_each(|number| put_bytes(body, self.subject(number as u32)));
    }

    /// Reads the output of [`encode_outline`](Self::encode_outline).
    pub(super) fn decode_outline(reader: &mut Reader) -> Option<Self> {
        let mut listing = Self {
            file_length: reader.small()?,
            end: reader.small()?,
            ..Self::default()
        };
        for _ in 0..reader.number()? {
            listing.add_subject(reader.bytes()?);
        }
        (listing.end <= listing.file_length).then_some(listing)
    }

    /// Returns the start of the index file, up to its summary.
    pub(super) fn encode_list(&self, salt: Salt) -> Vec<u8> {
        let mut body = Vec::with_capacity(self.names.len() + 12 * self.entries.len());
        self.encode_outline(&mut body);
        put(&mut body, self.entries.len() as u64);
        let mut before = &Entry::default();
        for entry in &self.entries {
            put(&mut body, entry.sequence - before.sequence);
            put(&mut body, entry.time.wrapping_sub(before.time) as u64);
            put(&mut body, (entry.offset - before.offset).into());
            put(&mut body, entry.length.into());
            put(&mut body, entry.subject.into());
            put(&mut body, entry.flags.0.into());
            before = entry;
        }
        if self.packing != Packing::Untried {
            put(&mut body, self.packing as u64);
        }
        let mut file = FileKind::Index.head(Version::One);
        if self.packing == Packing::Packed
            && let Some(deflated) = Deflater::new().run(&[], &body)
        {
            file = FileKind::Index.head(Version::Two);
            body = deflated.to_vec();
        }
        Record {
            payload: &body,
            ..Record::default()
        }
        .encode(salt, &mut file);
        file
    }

    /// Reads an index file. Returns `None` if it is damaged or has another version.
    pub(crate) fn decode(file: &[u8], salt: Salt) -> Option<Self> {
        let version = FileKind::Index.check(file).ok()??;
        let mut body = Record::decode(&file[FILE_HEAD_BYTES..], salt)?.payload;
        let mut inflated = Vec::new();
        if version == Version::Two {
            Inflater::default().run(&[], body, MESSAGE_BYTES_MAX, &mut inflated)?;
            body = &inflated;
        }
        let reader = &mut Reader(body);
        let mut listing = Self::decode_outline(reader)?;
        let count = reader.small()? as usize;
        let mut entry = Entry::default();
        listing.entries.reserve_exact(count.min(reader.0.len()));
        for _ in 0..count {
            entry.sequence += reader
                .number()
                .filter(|step| (1..=SEQUENCE_MAX - entry.sequence).contains(step))?;
            entry.time = entry.time.wrapping_add_unsigned(reader.number()?);
            entry.offset = entry
                .offset
                .checked_add(reader.small()?)
                .filter(|offset| *offset < listing.end)?;
            entry.length = reader
                .small()
                .filter(|length| *length as usize >= HEAD_BYTES)?;
            entry.subject = reader
                .small()
                .filter(|number| (*number as usize) < listing.subject_count())?;
            entry.flags = Flags(u8::try_from(reader.number()?).ok()?);
            listing.entries.push(entry);
        }
        listing.packing = Packing::from_number(reader.number().unwrap_or(0))?;
        Some(listing)
    }
}

fn is_zero(bytes: &[u8]) -> bool {
    bytes.iter().all(|byte| *byte == 0)
}

/// Classifies the invalid bytes at the end of a file, of which the first sector has `room`.
fn ending(rest: &[u8], room: usize, salt: Salt) -> Ending {
    let length = stored_length(rest, salt);
    let Some(record) = rest.get(..length.unwrap_or(HEAD_BYTES)) else {
        return Ending::Torn;
    };
    // Zeros behind a valid head prove no torn write: they may be the payload, or a lost sector.
    let (first, second) = record.split_at(room.min(record.len()));
    let lacks_sector = is_zero(first) || (!second.is_empty() && is_zero(second));
    if length.is_none() && lacks_sector {
        Ending::Torn
    } else {
        Ending::Damaged
    }
}
