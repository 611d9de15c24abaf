//! The head of a file, and the checksummed records that follow it.

use std::io;
use std::ops::{BitOr, Range};

use crate::interface::Nanos;

/// Version in the head of a file. Each kind of file counts its own versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Version {
    One = 1,
    Two = 2,
    Three = 3,
    Four = 4,
}

/// Length of the head of a file.
pub(crate) const FILE_HEAD_BYTES: usize = 16;

/// Length of the fixed fields of a record. With it, a record is as long as nats-server counts it.
pub(crate) const HEAD_BYTES: usize = 30;

/// Largest unit in which a disk or a file system loses data, in bytes.
pub(crate) const PAGE_BYTES: usize = 4096;

/// Length at which a segment is full.
pub(crate) const SEGMENT_BYTES: usize = 8 << 20;

/// Largest record of a message. Offsets in a segment then fit into 32 bits.
pub(crate) const MESSAGE_BYTES_MAX: usize = 1 << 30;

/// Largest sequence. The room above it keeps sums of sequences from overflowing.
pub(crate) const SEQUENCE_MAX: u64 = 1 << 63;

/// Largest sequence, count or time in a backup or in a store of nats-server, which uses the bits
/// above it as flags.
pub(crate) const NUMBER_MAX: u64 = (1 << 62) - 1;

/// Random start value of all checksums of a stream, so that no payload can pass for a record.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Salt(pub(crate) u32);

impl Salt {
    #[inline(always)]
    fn checksum(self, bytes: &[u8]) -> u32 {
        let mut hasher = crc32fast::Hasher::new_with_initial(self.0);
        hasher.update(bytes);
        hasher.finalize()
    }

    /// Returns the check of a record's head. A search skips most places by it, without a checksum.
    fn head_check(self, length: u32, sequence: u64) -> u16 {
        let mixed = sequence ^ (u64::from(length) << 32 | u64::from(self.0));
        (mixed.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 48) as u16
    }
}

/// Kind of a stored file.
#[derive(Clone, Copy)]
pub(crate) enum FileKind {
    Segment,
    Index,
    Journal,
    Log,
}

impl FileKind {
    /// Returns the first bytes of a new file.
    pub(crate) fn head(self, version: Version) -> Vec<u8> {
        let magic = match self {
            Self::Segment => b"GNATSSEG",
            Self::Index => b"GNATSIDX",
            Self::Journal => b"GNATSJNL",
            Self::Log => b"GNATSLOG",
        };
        let mut head = [magic.as_slice(), &(version as u32).to_le_bytes()].concat();
        head.extend(crc32fast::hash(&head).to_le_bytes());
        head
    }

    /// Returns the version of a file, or `None` if its head is damaged. An intact head of an
    /// unknown version is an error.
    pub(crate) fn check(self, file: &[u8]) -> io::Result<Option<Version>> {
        match file.get(..FILE_HEAD_BYTES) {
            Some(head) if head == self.head(Version::One) => Ok(Some(Version::One)),
            Some(head) if head == self.head(Version::Two) => Ok(Some(Version::Two)),
            Some(head) if matches!(self, Self::Journal) && head == self.head(Version::Three) => {
                Ok(Some(Version::Three))
            }
            Some(head) if matches!(self, Self::Journal) && head == self.head(Version::Four) => {
                Ok(Some(Version::Four))
            }
            Some(head) if crc32fast::hash(&head[..12]).to_le_bytes() == head[12..] => {
                Err(unknown("version"))
            }
            _ => Ok(None),
        }
    }
}

/// Returns the error for intact data that this version does not understand.
pub(crate) fn unknown(what: &str) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("unknown {what}, probably written by a newer server"),
    )
}

/// Properties of a record. They tell recovery which messages it must read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Flags(pub(super) u8);

impl Flags {
    /// The message has headers. Encoding sets this flag.
    pub(crate) const HEADERS: Self = Self(1);
    /// The payload is in Snappy. Only older servers write such records.
    pub(crate) const COMPRESSED: Self = Self(2);
    /// The message has an id for deduplication.
    pub(crate) const ID: Self = Self(4);
    /// The message has a lifetime or a schedule.
    pub(crate) const TIMED: Self = Self(8);
    /// The message removes others: it is a rollup, or it ends a schedule.
    pub(crate) const REMOVES: Self = Self(16);
    /// The message comes from a mirrored stream or a source.
    pub(crate) const COPIED: Self = Self(32);
    /// The next record belongs to the same atomic batch. Only a segment has this flag.
    pub(crate) const NEEDS_NEXT: Self = Self(64);
    /// The record builds on the previous one, as a later message of an atomic batch or as the total
    /// of a counter. Only a segment has this flag.
    pub(crate) const NEEDS_PREVIOUS: Self = Self(128);
    /// Invalid bytes precede the record. Only an index has this flag.
    pub(crate) const AFTER_GAP: Self = Self(128);

    /// Returns whether any of `flags` is set.
    pub(crate) fn has(self, flags: Self) -> bool {
        self.0 & flags.0 != 0
    }

    /// Returns those flags of a record that its entry in an index has, too.
    pub(crate) fn indexed(self) -> Self {
        Self(self.0 & !(Self::NEEDS_NEXT.0 | Self::NEEDS_PREVIOUS.0))
    }

    /// Returns the flags of a record whose payload has been decompressed.
    pub(crate) fn plain(self) -> Self {
        Self(self.0 & !Self::COMPRESSED.0)
    }

    /// Returns these flags if `condition` holds, and none otherwise.
    pub(crate) fn when(self, condition: bool) -> Self {
        Self(self.0 * u8::from(condition))
    }
}

impl BitOr for Flags {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

/// Meaning of the second byte of the flags. Only a packed segment has records that are not plain.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    Plain = 0,
    Dictionary = 1,
    /// The payload is the compressed [`content`] of a plain record.
    Deflated = 2,
}

impl Form {
    /// Returns the form of a valid record, if this version knows it.
    pub(super) fn of(record: &[u8]) -> Option<Self> {
        let forms = [Self::Plain, Self::Dictionary, Self::Deflated];
        forms.get(usize::from(record[27])).copied()
    }
}

/// Offset in a record at which its [`content`] must start, so that the subject is in its place.
pub(super) const CONTENT_OFFSET: usize = 26;

/// Returns the parts of a record that are compressed: the length of the subject with the flags, and
/// all that follows the head.
pub(super) fn content(record: &[u8]) -> [&[u8]; 2] {
    [&record[24..28], &record[HEAD_BYTES..]]
}

/// Completes the head of a record whose [`content`] is at [`CONTENT_OFFSET`], but not its checks.
pub(super) fn restore_head(record: &mut [u8]) {
    let length = record.len() as u32;
    record[4..8].copy_from_slice(&length.to_le_bytes());
    record.copy_within(CONTENT_OFFSET..HEAD_BYTES, 24);
}

/// Sets both checks of a record that has been changed.
pub(super) fn seal(record: &mut [u8], salt: Salt) {
    let head = record.first_chunk().expect("a record has a head");
    let check = salt.head_check(record.len() as u32, u64::from_le_bytes(field(head, 8)));
    record[28..HEAD_BYTES].copy_from_slice(&check.to_le_bytes());
    let checksum = salt.checksum(&record[4..]);
    record[..4].copy_from_slice(&checksum.to_le_bytes());
}

/// A message, or the content of an index or of a write to the journal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Record<'a> {
    pub(crate) sequence: u64,
    pub(crate) time: Nanos,
    pub(crate) flags: Flags,
    pub(crate) subject: &'a [u8],
    pub(crate) headers: &'a [u8],
    pub(crate) payload: &'a [u8],
}

fn field<const N: usize>(head: &[u8; HEAD_BYTES], offset: usize) -> [u8; N] {
    std::array::from_fn(|index| head[offset + index])
}

/// Returns the length and the sequence of the record at the start of `bytes`, if its head passes
/// its check.
#[inline]
pub(super) fn checked_head(bytes: &[u8], salt: Salt) -> Option<(usize, u64)> {
    let head = bytes.first_chunk()?;
    let length = u32::from_le_bytes(field(head, 4));
    let sequence = u64::from_le_bytes(field(head, 8));
    let is_valid = length as usize >= HEAD_BYTES
        && sequence <= SEQUENCE_MAX
        && salt.head_check(length, sequence).to_le_bytes() == field(head, 28);
    is_valid.then_some((length as usize, sequence))
}

/// Returns the length of the record at the start of `bytes`, if its head passes its check.
pub(crate) fn stored_length(bytes: &[u8], salt: Salt) -> Option<usize> {
    checked_head(bytes, salt).map(|(length, _)| length)
}

impl<'a> Record<'a> {
    /// Returns the length of the encoded record.
    pub(crate) fn length(&self) -> usize {
        let headers = if self.headers.is_empty() {
            0
        } else {
            4 + self.headers.len()
        };
        HEAD_BYTES + self.subject.len() + headers + self.payload.len()
    }

    /// Returns the length that the record would have without compression.
    pub(crate) fn plain_length(&self) -> usize {
        if !self.flags.has(Flags::COMPRESSED) {
            return self.length();
        }
        let plain = snap::raw::decompress_len(self.payload).unwrap_or(0);
        // No valid payload expands by more than this factor.
        let plain = plain.clamp(self.payload.len(), self.payload.len() * 32);
        (self.length() - self.payload.len() + plain).min(MESSAGE_BYTES_MAX)
    }

    /// Returns whether the format can hold the message.
    pub(crate) fn fits(&self) -> bool {
        self.subject.len() <= usize::from(u16::MAX)
            && self.length() <= MESSAGE_BYTES_MAX
            && self.sequence <= SEQUENCE_MAX
    }

    /// Appends the encoded record.
    pub(crate) fn encode(&self, salt: Salt, out: &mut Vec<u8>) {
        let start = out.len();
        let length = self.length() as u32;
        let mut head = [0; HEAD_BYTES];
        head[4..8].copy_from_slice(&length.to_le_bytes());
        head[8..16].copy_from_slice(&self.sequence.to_le_bytes());
        head[16..24].copy_from_slice(&self.time.to_le_bytes());
        head[24..26].copy_from_slice(&(self.subject.len() as u16).to_le_bytes());
        head[26] = (self.flags | Flags::HEADERS.when(!self.headers.is_empty())).0;
        head[28..].copy_from_slice(&salt.head_check(length, self.sequence).to_le_bytes());
        out.reserve(length as usize);
        out.extend_from_slice(&head);
        out.extend_from_slice(self.subject);
        if !self.headers.is_empty() {
            out.extend((self.headers.len() as u32).to_le_bytes());
            out.extend_from_slice(self.headers);
        }
        out.extend_from_slice(self.payload);
        let checksum = salt.checksum(&out[start + 4..]);
        out[start..start + 4].copy_from_slice(&checksum.to_le_bytes());
    }

    /// Appends the encoded record, whose payload `write` continues in place.
    pub(crate) fn encode_with(
        &self,
        salt: Salt,
        out: &mut Vec<u8>,
        write: impl FnOnce(&mut Vec<u8>),
    ) {
        let start = out.len();
        self.encode(salt, out);
        write(out);
        let length = (out.len() - start) as u32;
        out[start + 4..start + 8].copy_from_slice(&length.to_le_bytes());
        seal(&mut out[start..], salt);
    }

    /// Appends the encoded record with another form than the plain one.
    pub(super) fn encode_as(&self, form: Form, salt: Salt, out: &mut Vec<u8>) {
        let start = out.len();
        self.encode(salt, out);
        out[start + 27] = form as u8;
        seal(&mut out[start..], salt);
    }

    /// Writes the plain payload of a compressed record to `buffer`. Returns whether it is valid.
    pub(crate) fn decompress(&self, buffer: &mut Vec<u8>) -> bool {
        buffer.resize(
            (self.plain_length() + self.payload.len()).saturating_sub(self.length()),
            0,
        );
        snap::raw::Decoder::new().decompress(self.payload, buffer) == Ok(buffer.len())
    }

    /// Decodes the record at the start of `bytes` without looking at its checksum.
    #[inline]
    pub(crate) fn decode_unverified(bytes: &'a [u8]) -> Option<Self> {
        let head = bytes.first_chunk()?;
        let mut rest = bytes.get(HEAD_BYTES..u32::from_le_bytes(field(head, 4)) as usize)?;
        let subject = rest.split_off(..usize::from(u16::from_le_bytes(field(head, 24))))?;
        let flags = Flags(head[26]);
        let mut headers: &[u8] = &[];
        if flags.has(Flags::HEADERS) {
            let (length, after) = rest.split_first_chunk()?;
            (headers, rest) = after
                .split_at_checked(u32::from_le_bytes(*length) as usize)
                .filter(|(headers, _)| !headers.is_empty())?;
        }
        let sequence = u64::from_le_bytes(field(head, 8));
        let time = Nanos::from_le_bytes(field(head, 16));
        Some(Self {
            sequence,
            time,
            flags,
            subject,
            headers,
            payload: rest,
        })
    }

    /// Decodes the record at the start of `bytes`. Returns `None` if it is damaged or incomplete.
    pub(crate) fn decode(bytes: &'a [u8], salt: Salt) -> Option<Self> {
        let bytes = bytes.get(..stored_length(bytes, salt)?)?;
        let is_intact = salt.checksum(&bytes[4..]).to_le_bytes() == bytes[..4];
        is_intact.then(|| Self::decode_unverified(bytes))?
    }
}

/// Decodes plain messages that follow each other, with rising sequences above `last`. Returns
/// `None` if `bytes` has anything else.
pub(crate) fn decode_messages(
    mut bytes: &[u8],
    salt: Salt,
    mut last: u64,
) -> Option<Vec<Record<'_>>> {
    let mut records = Vec::new();
    while !bytes.is_empty() {
        let record = Record::decode(bytes, salt).filter(|it| {
            it.sequence > last
                && it.fits()
                && it.flags == it.flags.plain()
                && Form::of(bytes) == Some(Form::Plain)
        })?;
        last = record.sequence;
        bytes = &bytes[record.length()..];
        records.push(record);
    }
    Some(records)
}

/// Iterator over the valid records of a file and their places. It skips everything else.
pub(crate) struct Records<'a> {
    file: &'a [u8],
    salt: Salt,
    offset: usize,
    allows_any_form: bool,
}

impl<'a> Records<'a> {
    pub(crate) fn new(file: &'a [u8], salt: Salt) -> Self {
        Self {
            file,
            salt,
            offset: FILE_HEAD_BYTES,
            allows_any_form: false,
        }
    }

    /// Works like [`new`](Self::new), but also accepts the records of a packed segment.
    pub(super) fn of_any_form(file: &'a [u8], salt: Salt) -> Self {
        Self {
            allows_any_form: true,
            ..Self::new(file, salt)
        }
    }
}

impl<'a> Iterator for Records<'a> {
    type Item = io::Result<(Range<usize>, Record<'a>)>;

    fn next(&mut self) -> Option<Self::Item> {
        while self.offset + HEAD_BYTES <= self.file.len() {
            let start = self.offset;
            let rest = &self.file[self.offset..];
            if let Some(record) = Record::decode(rest, self.salt) {
                self.offset += record.length();
                let is_known =
                    Form::of(rest).is_some_and(|it| it == Form::Plain || self.allows_any_form);
                if !is_known {
                    return Some(Err(unknown("flag of a record")));
                }
                return Some(Ok((start..self.offset, record)));
            }
            // The first eight bytes of a record are never all zero.
            let zeros = rest.iter().position(|byte| *byte != 0)?;
            self.offset += zeros.saturating_sub(7).max(1);
        }
        None
    }
}
