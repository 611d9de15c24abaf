//! The files `msgs/<number>.blk` of nats-server, which hold the records.

use std::io::{self, Read};

use highway::{HighwayHash, HighwayHasher};

use super::input::{Input, hasher};
use super::s2::Decoder;
use crate::format::Record;

/// Bit in a sequence: the message was erased or never stored.
pub(super) const ERASED: u64 = 1 << 63;
/// Bit in a sequence: the record deletes an earlier one.
pub(super) const TOMBSTONE: u64 = 1 << 62;
/// Bit in a length: the message has headers.
const HAS_HEADERS: u32 = 1 << 31;
/// Start of a compressed block.
pub(super) const COMPRESSED: [u8; 4] = *b"cmp\x01";
const RECORD_BYTES_MIN: usize = 30;
pub(super) const BLOCK_BYTES_MAX: u64 = 80 << 20;
/// Number of bytes of a block that may be hashed in vain, in search of the next valid record.
const SEARCH_BYTES_MAX: usize = 1 << 30;

/// The plain content of a block.
pub(super) struct Block {
    bytes: Vec<u8>,
    hasher: HighwayHasher,
    /// Whether damage has ended the decompression early.
    is_cut: bool,
}

/// Bytes between valid records.
#[derive(Clone, Copy, Default)]
pub(super) struct Damage {
    /// Most records that may have been there. It is 0 if there is no damage.
    pub(super) records_max: u64,
    /// Whether the damage has the length of a whole record. An interrupted write leaves only the
    /// beginning of one.
    pub(super) has_whole_record: bool,
}

impl Damage {
    fn of(bytes: &[u8]) -> Self {
        Self {
            records_max: bytes.len().div_ceil(RECORD_BYTES_MIN) as u64,
            has_whole_record: split(bytes).is_some(),
        }
    }
}

impl Block {
    pub(super) fn read(
        stream: &str,
        number: u64,
        file: &mut dyn Read,
        length: u64,
    ) -> io::Result<Self> {
        let mut bytes = Vec::new();
        file.load(length, BLOCK_BYTES_MAX, &mut bytes)?;
        Ok(Self {
            bytes,
            hasher: hasher(&format!("{stream}-{number}")),
            is_cut: false,
        })
    }

    /// Decompresses the block if needed. After damage, the part before it remains.
    pub(super) fn expand(&mut self) {
        if let Some(mut packed) = self.bytes.strip_prefix(&COMPRESSED)
            // This is the plain length, or the compressed one if nats-server 2.11 has written it.
            && let Ok(length) = packed.unsigned()
            && let Some((chunks, mut hash)) = packed.split_last_chunk::<8>()
            && chunks.starts_with(b"\xff\x06\0\0")
        {
            let mut plain = Vec::new();
            let result = Decoder::new(chunks, BLOCK_BYTES_MAX).read_to_end(&mut plain);
            self.is_cut = result.is_err();
            // nats-server 2.10 erases a message at its plain offset, which can lie behind the end
            // of the file. The last hash then still follows the last chunk.
            if plain.len() as u64 + 8 == length && self.is_cut {
                let _ = Decoder::new(&mut packed, length).read_exact(&mut plain);
                hash = packed.first_chunk().unwrap_or(hash);
            }
            plain.extend(hash);
            self.bytes = plain;
        }
    }

    /// Returns the hash of the last record.
    pub(super) fn last_hash(&self) -> [u8; 8] {
        self.bytes.last_chunk().copied().unwrap_or_default()
    }

    /// Visits the valid records, each with the damage before it, and returns the damage after the
    /// last one. Without `is_tolerant`, it stops at the first damage.
    pub(super) fn scan(
        &self,
        is_tolerant: bool,
        mut visit: impl FnMut(Record, Damage) -> io::Result<()>,
    ) -> io::Result<Damage> {
        let mut valid_end = 0;
        let mut at = 0;
        let mut searched = 0;
        while at < self.bytes.len()
            && searched < SEARCH_BYTES_MAX
            && (at == valid_end || is_tolerant)
        {
            if let Some((record, length, hash)) = split(&self.bytes[at..]) {
                if hash == checksum(&self.hasher, &record) {
                    visit(record, Damage::of(&self.bytes[valid_end..at]))?;
                    at += length;
                    valid_end = at;
                    continue;
                }
                searched += length;
            }
            at += 1;
        }
        Ok(match self.is_cut {
            true => Damage {
                records_max: BLOCK_BYTES_MAX / RECORD_BYTES_MIN as u64,
                has_whole_record: true,
            },
            false => Damage::of(&self.bytes[valid_end..]),
        })
    }
}

pub(super) fn checksum(hasher: &HighwayHasher, record: &Record) -> u64 {
    let mut hasher = hasher.clone();
    let sequence = record.sequence.to_le_bytes();
    let time = record.time.to_le_bytes();
    for part in [
        &sequence,
        &time,
        record.subject,
        record.headers,
        record.payload,
    ] {
        hasher.append(part);
    }
    hasher.finalize64()
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    bytes.split_off(..N)?.try_into().ok()
}

/// Returns the record at the start of `bytes` with its length and hash, if its lengths fit.
pub(super) fn split(bytes: &[u8]) -> Option<(Record<'_>, usize, u64)> {
    let word = u32::from_le_bytes(*bytes.first_chunk()?);
    let length = (word & !HAS_HEADERS) as usize;
    let (mut rest, hash) = bytes.get(4..length)?.split_last_chunk()?;
    let sequence = u64::from_le_bytes(take(&mut rest)?);
    let time = i64::from_le_bytes(take(&mut rest)?);
    let subject_length = u16::from_le_bytes(take(&mut rest)?);
    let subject = rest.split_off(..usize::from(subject_length))?;
    let headers_length = if word & HAS_HEADERS == 0 {
        0
    } else {
        u32::from_le_bytes(take(&mut rest)?)
    };
    let (headers, payload) = rest.split_at_checked(headers_length as usize)?;
    let record = Record {
        sequence,
        time,
        subject,
        headers,
        payload,
        ..Record::default()
    };
    Some((record, length, u64::from_le_bytes(*hash)))
}
