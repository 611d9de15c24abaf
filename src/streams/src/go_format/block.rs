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
const BLOCK_BYTES_MAX: u64 = 80 << 20;
/// Number of bytes of a block that may be hashed in vain, in search of the next valid record.
const SEARCH_BYTES_MAX: usize = 1 << 30;

/// The plain content of a block.
pub(super) struct Block {
    bytes: Vec<u8>,
    hasher: HighwayHasher,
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
        })
    }

    /// Decompresses the block if needed. After damage, the part before it remains.
    pub(super) fn expand(&mut self) {
        if let Some((mut packed, end)) = self
            .bytes
            .strip_prefix(b"cmp\x01")
            .and_then(<[u8]>::split_last_chunk::<8>)
            && let Ok(size) = packed.unsigned()
            && packed.starts_with(b"\xff\x06\0\0")
        {
            let mut plain = Vec::new();
            // A shortened block does not end with a valid record, so the scan reports the error.
            let _ = Decoder::new(packed, size.min(BLOCK_BYTES_MAX)).read_to_end(&mut plain);
            plain.extend(end);
            self.bytes = plain;
        }
    }

    /// Returns the hash of the last record.
    pub(super) fn last_hash(&self) -> [u8; 8] {
        self.bytes.last_chunk().copied().unwrap_or_default()
    }

    /// Visits the valid records, and returns whether there is nothing else. Without `is_tolerant`,
    /// it stops at the first damage.
    pub(super) fn scan(
        &self,
        is_tolerant: bool,
        mut visit: impl FnMut(Record) -> io::Result<()>,
    ) -> io::Result<bool> {
        let (mut rest, mut searched, mut is_intact) = (self.bytes.as_slice(), 0, true);
        while !rest.is_empty() && searched < SEARCH_BYTES_MAX && (is_intact || is_tolerant) {
            if let Some((record, length, hash)) = split(rest) {
                if hash == checksum(&self.hasher, &record) {
                    visit(record)?;
                    rest = &rest[length..];
                    continue;
                }
                searched += length;
            }
            is_intact = false;
            rest = &rest[1..];
        }
        Ok(is_intact)
    }
}

pub(super) fn checksum(hasher: &HighwayHasher, record: &Record) -> u64 {
    let mut hasher = hasher.clone();
    let (sequence, time) = (record.sequence.to_le_bytes(), record.time.to_le_bytes());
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
