//! Decompression of S2, which is the framed format of Snappy with larger blocks and repeats.
//!
//! The crate `minlz` also reads it. But it allocates a block before it checks the size, and it
//! recurses for each skipped chunk, so it does not suit input from clients.

use std::io::{self, Read};

use super::input::{Input, ensure, invalid};

const BLOCK_BYTES_MAX: u64 = 4 << 20;

/// Reader that decompresses and verifies one block at a time.
pub(super) struct Decoder<R> {
    input: R,
    chunk: Vec<u8>,
    block: Vec<u8>,
    taken: usize,
    has_begun: bool,
    /// Number of bytes that may still be produced.
    room: u64,
}

impl<R: Read> Decoder<R> {
    pub(super) fn new(input: R, room: u64) -> Self {
        Self {
            input,
            chunk: Vec::new(),
            block: Vec::new(),
            taken: 0,
            has_begun: false,
            room,
        }
    }

    fn read_chunk(&mut self, kind: u8) -> io::Result<()> {
        ensure(
            self.has_begun || kind == 0xff,
            "the data is not in the format S2",
        )?;
        let [a, b, c] = self.input.array()?;
        let length = u32::from_le_bytes([a, b, c, 0]).into();
        self.input
            .load(length, 2 * BLOCK_BYTES_MAX, &mut self.chunk)?;
        let mut data = self.chunk.as_slice();
        match kind {
            0 | 1 => {
                let checksum = u32::from_le_bytes(data.array()?);
                if kind == 0 {
                    expand(data, &mut self.block)
                        .ok_or_else(|| invalid("a compressed block is damaged"))?;
                } else {
                    self.block.extend_from_slice(data);
                }
                let rest = self.room.checked_sub(self.block.len() as u64);
                self.room = rest.ok_or(io::ErrorKind::QuotaExceeded)?;
                let actual = crc32c::crc32c(&self.block).rotate_right(15);
                ensure(
                    actual.wrapping_add(0xa282_ead8) == checksum,
                    "a block has a wrong checksum",
                )
            }
            0xff => {
                self.has_begun = true;
                ensure(matches!(data, b"S2sTwO" | b"sNaPpY"), "unknown compression")
            }
            _ => ensure(kind >= 0x80, "unknown kind of block"),
        }
    }
}

impl<R: Read> Read for Decoder<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.taken == self.block.len() {
            let mut kind = [0];
            if self.input.read(&mut kind)? == 0 {
                return Ok(0);
            }
            self.block.clear();
            self.taken = 0;
            self.read_chunk(kind[0])
                .inspect_err(|_| self.block.clear())?;
        }
        let count = (&self.block[self.taken..]).read(buffer)?;
        self.taken += count;
        Ok(count)
    }
}

/// Takes a little-endian number of `count` bytes.
fn take(data: &mut &[u8], count: usize) -> Option<usize> {
    let bytes = data.split_off(..count)?.iter();
    Some(bytes.rfold(0, |number, &byte| number << 8 | usize::from(byte)))
}

/// Decompresses a block into the empty `out`.
pub(super) fn expand(data: &[u8], out: &mut Vec<u8>) -> Option<()> {
    expand_up_to(BLOCK_BYTES_MAX, data, out)
}

/// Works like [`expand`] for a block without a frame, which can be larger.
pub(super) fn expand_up_to(bytes_max: u64, mut data: &[u8], out: &mut Vec<u8>) -> Option<()> {
    let size = data.unsigned().ok().filter(|&size| size <= bytes_max)? as usize;
    let data = &mut data;
    let mut distance = 0;
    while let Some(tag) = take(data, 1) {
        let length;
        let high = tag >> 2;
        (distance, length) = match tag & 3 {
            0 => {
                let last = if high < 60 {
                    high
                } else {
                    take(data, high - 59)?
                };
                out.extend_from_slice(data.split_off(..=last)?);
                continue;
            }
            // The distance 0 repeats the previous one, and allows longer copies.
            1 => match (high >> 3 << 8 | take(data, 1)?, high & 7) {
                (0, 5) => (distance, take(data, 1)? + 8),
                (0, 6) => (distance, take(data, 2)? + 260),
                (0, 7) => (distance, take(data, 3)? + 65_540),
                (0, short) => (distance, short + 4),
                (new, short) => (new, short + 4),
            },
            2 => (take(data, 2)?, high + 1),
            _ => (take(data, 4)?, high + 1),
        };
        let start = out.len().checked_sub(distance)?;
        let end = out.len() + length;
        if distance == 0 || end > size {
            return None;
        }
        // A copy may overlap its result. Each round doubles the repeated part.
        while out.len() < end {
            out.extend_from_within(start..out.len().min(start + end - out.len()));
        }
    }
    (out.len() == size).then_some(())
}
