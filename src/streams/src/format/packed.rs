//! Turning a plain segment into a *packed* one and back.
//!
//! Each record of a packed segment is compressed by itself, with the help of a [`Dictionary`]. So
//! damage costs no more than in a plain segment, and a read unpacks only its message.

use std::io;

use super::deflate::{Deflater, Inflater};
use super::dictionary::Dictionary;
use super::record::{
    CONTENT_OFFSET, FILE_HEAD_BYTES, FileKind, Form, HEAD_BYTES, MESSAGE_BYTES_MAX, PAGE_BYTES,
    Record, Records, Salt, Version, content, restore_head, seal,
};
use super::short_deflate::{INPUT_BYTES_MAX, ShortDeflater};

/// Fewest bytes that packing must save. They cover the distance between the two dictionaries.
pub(crate) const GAIN_BYTES_MIN: usize = 2 * PAGE_BYTES;

/// Number of places in a segment at which an estimate compresses the record.
const PROBES: usize = 251;

/// Writer of the packed form of one segment.
pub(crate) struct Packer<'a> {
    /// The sequence and the bytes of each plain record.
    records: Vec<(u64, &'a [u8])>,
    length: usize,
    salt: Salt,
    dictionary: Dictionary,
    deflater: Deflater,
    short_deflater: ShortDeflater,
}

impl<'a> Packer<'a> {
    pub(crate) fn new(plain: &'a [u8], salt: Salt) -> io::Result<Self> {
        let records = Records::new(plain, salt)
            .map(|found| found.map(|(place, record)| (record.sequence, &plain[place])))
            .collect::<io::Result<Vec<_>>>()?;
        let dictionary = Dictionary::train(&records);
        Ok(Self {
            short_deflater: ShortDeflater::new(dictionary.text()),
            dictionary,
            records,
            length: plain.len(),
            salt,
            deflater: Deflater::new(),
        })
    }

    /// Returns the number of messages.
    pub(crate) fn count(&self) -> u64 {
        self.records.len() as u64
    }

    /// Returns about the length of the packed segment, if that saves an eighth and `gain_min`
    /// bytes. This takes a small part of the time of [`pack`](Self::pack).
    pub(crate) fn estimate(&mut self, gain_min: usize) -> Option<usize> {
        let step = self.length.div_ceil(PROBES);
        let mut estimate = FILE_HEAD_BYTES + 2 * (HEAD_BYTES + self.dictionary.bytes());
        let mut offset = 0;
        let mut packed = Vec::new();
        for index in 0..self.records.len() {
            let record = self.records[index].1;
            let probes = (offset + record.len()) / step - offset / step;
            offset += record.len();
            if probes > 0 {
                packed.clear();
                self.append(record, &mut packed);
                let weight = (probes * step) as u64;
                estimate += (weight * packed.len() as u64 / record.len() as u64) as usize;
            }
        }
        (estimate + gain_min.max(self.length / 8) <= self.length).then_some(estimate)
    }

    /// Returns the packed segment, unless the work is interrupted.
    pub(crate) fn pack(mut self, is_interrupted: impl Fn() -> bool) -> Option<Vec<u8>> {
        let mut file = FileKind::Segment.head(Version::Two);
        self.dictionary.encode(self.salt, &mut file);
        let next_page = file.len().next_multiple_of(PAGE_BYTES);
        for (_, record) in std::mem::take(&mut self.records) {
            if is_interrupted() {
                return None;
            }
            self.append(record, &mut file);
        }
        // No page has bytes of both copies.
        file.resize(file.len().max(next_page), 0);
        self.dictionary.encode(self.salt, &mut file);
        Some(file)
    }

    /// Appends a record in the shorter of its two forms.
    fn append(&mut self, plain: &[u8], out: &mut Vec<u8>) {
        let deflated = match plain.len() {
            ..=INPUT_BYTES_MAX => Some(self.short_deflater.run(content(plain))),
            _ => self
                .deflater
                .run(self.dictionary.text(), &content(plain).concat()),
        };
        match deflated.zip(Record::decode_unverified(plain)) {
            Some((payload, record)) if HEAD_BYTES + payload.len() < plain.len() => {
                let packed = Record {
                    sequence: record.sequence,
                    time: record.time,
                    payload,
                    ..Record::default()
                };
                packed.encode_as(Form::Deflated, self.salt, out);
            }
            _ => out.extend_from_slice(plain),
        }
    }
}

/// Reader of single records of packed segments.
#[derive(Default)]
pub(crate) struct Unpacker {
    inflater: Inflater,
    /// The last plain record, without its checks.
    record: Vec<u8>,
}

impl Unpacker {
    /// Works like [`Record::decode`], but also reads a deflated record.
    pub(crate) fn decode<'a>(
        &'a mut self,
        bytes: &'a [u8],
        dictionary: Option<&Dictionary>,
        salt: Salt,
    ) -> Option<Record<'a>> {
        let stored = Record::decode(bytes, salt)?;
        match Form::of(bytes)? {
            Form::Plain => Some(stored),
            Form::Deflated => {
                Record::decode_unverified(self.inflate(&bytes[..stored.length()], dictionary?)?)
            }
            Form::Dictionary => None,
        }
    }

    fn inflate(&mut self, stored: &[u8], dictionary: &Dictionary) -> Option<&mut [u8]> {
        let plain = &mut self.record;
        plain.clear();
        plain.extend_from_slice(&stored[..CONTENT_OFFSET]);
        let input = &stored[HEAD_BYTES..];
        self.inflater
            .run(dictionary.text(), input, MESSAGE_BYTES_MAX, plain)?;
        // Readers rely on it that a stored record is never longer than the plain one.
        if plain.len() < stored.len() {
            return None;
        }
        restore_head(plain);
        Some(plain)
    }
}

/// The intact records of a packed segment.
pub(crate) struct Unpacked {
    /// A plain segment with these records.
    pub(crate) plain: Vec<u8>,
    /// The offset of each record in `plain`, and that in the packed segment.
    pub(super) offsets: Vec<(u32, u32)>,
    /// The intact copies of the dictionary.
    pub(super) dictionaries: Vec<Dictionary>,
}

impl Unpacked {
    /// Unpacks a segment. Returns `None` if it is plain.
    pub(crate) fn new(file: &[u8], salt: Salt) -> io::Result<Option<Self>> {
        if FileKind::Segment.check(file)? == Some(Version::One) {
            return Ok(None);
        }
        let places = Records::of_any_form(file, salt)
            .map(|found| found.map(|(place, _)| (Form::of(&file[place.start..]), place)))
            .collect::<io::Result<Vec<_>>>()?;
        if places.iter().all(|(form, _)| *form == Some(Form::Plain)) {
            return Ok(None);
        }
        let copies = places.iter().filter(|it| it.0 == Some(Form::Dictionary));
        let copies = copies.filter_map(|(_, place)| Dictionary::decode(&file[place.start..], salt));
        let mut unpacked = Self {
            plain: FileKind::Segment.head(Version::One),
            offsets: Vec::with_capacity(places.len()),
            dictionaries: copies.collect(),
        };
        let mut unpacker = Unpacker::default();
        for (form, place) in places {
            let offsets = (unpacked.plain.len() as u32, place.start as u32);
            if form == Some(Form::Plain) {
                unpacked.plain.extend_from_slice(&file[place]);
            } else if form == Some(Form::Deflated)
                && let Some(dictionary) = unpacked.dictionaries.first()
                && let Some(record) = unpacker.inflate(&file[place], dictionary)
            {
                seal(record, salt);
                unpacked.plain.extend_from_slice(record);
            } else {
                continue;
            }
            if unpacked.plain.len() > 2 * MESSAGE_BYTES_MAX {
                return Err(io::ErrorKind::FileTooLarge.into());
            }
            unpacked.offsets.push(offsets);
        }
        Ok(Some(unpacked))
    }
}
