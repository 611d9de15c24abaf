//! The format S2, which is the framed format of Snappy with larger blocks and repeats. nats-server
//! compresses files and leaf connections with it.
//!
//! ```text
//! chunk   kind u8 | length u24 | content
//! ```
//!
//! The crate `minlz` also reads it. But it allocates a block before it checks the size, and it
//! recurses for each skipped chunk, so it does not suit input from clients.

/// Size of the largest block in bytes.
pub const BLOCK_BYTES_MAX: usize = 4 << 20;
/// Size of the kind and the length of a chunk in bytes.
pub const HEAD_BYTES: usize = 4;
/// Chunk with which a stream begins.
pub const START: &[u8] = b"\xff\x06\0\0S2sTwO";

const COMPRESSED: u8 = 0;
const PLAIN: u8 = 1;
const IDENTIFIER: u8 = 0xff;
/// Lowest kind of the chunks that a reader skips.
const SKIPPED_MIN: u8 = 0x80;

/// Returns the length of the content of a chunk.
pub fn content_len([_, low, middle, high]: [u8; HEAD_BYTES]) -> usize {
    u32::from_le_bytes([low, middle, high, 0]) as usize
}

fn checksum(block: &[u8]) -> [u8; 4] {
    let rotated = crc32c::crc32c(block).rotate_right(15);
    rotated.wrapping_add(0xa282_ead8).to_le_bytes()
}

/// Appends the chunk for a `block`. It has the `compressed` form, if that is given and shorter.
pub fn push_chunk(out: &mut Vec<u8>, block: &[u8], compressed: Option<&[u8]>) {
    let (kind, data) = match compressed.filter(|it| it.len() < block.len()) {
        Some(compressed) => (COMPRESSED, compressed),
        None => (PLAIN, block),
    };
    let [low, middle, high, ..] = (data.len() + 4).to_le_bytes();
    out.extend_from_slice(&[kind, low, middle, high]);
    out.extend_from_slice(&checksum(block));
    out.extend_from_slice(data);
}

/// Reader of the chunks of one stream.
#[derive(Debug, Default)]
pub struct Chunks {
    has_begun: bool,
}

impl Chunks {
    /// Replaces `block` with what the next chunk stands for, which may be nothing.
    ///
    /// # Errors
    /// Returns the reason if the chunk is invalid, or its block has more than `bytes_max` bytes.
    pub fn read(
        &mut self,
        kind: u8,
        content: &[u8],
        bytes_max: usize,
        block: &mut Vec<u8>,
    ) -> Result<(), &'static str> {
        block.clear();
        let result = match kind {
            IDENTIFIER if matches!(content, b"S2sTwO" | b"sNaPpY") => Ok(()),
            IDENTIFIER => Err("unknown compression"),
            _ if !self.has_begun => Err("the data is not in the format S2"),
            COMPRESSED | PLAIN => read_block(kind, content, bytes_max, block),
            SKIPPED_MIN.. => Ok(()),
            _ => Err("unknown kind of block"),
        };
        self.has_begun |= result.is_ok();
        result.inspect_err(|_| block.clear())
    }
}

fn read_block(
    kind: u8,
    content: &[u8],
    bytes_max: usize,
    block: &mut Vec<u8>,
) -> Result<(), &'static str> {
    const DAMAGED: &str = "a block is damaged or too large";
    let (expected, data) = content.split_first_chunk().ok_or(DAMAGED)?;
    match kind {
        COMPRESSED => expand(data, bytes_max, block).ok_or(DAMAGED)?,
        _ if data.len() > bytes_max => return Err(DAMAGED),
        _ => block.extend_from_slice(data),
    }
    match checksum(block) == *expected {
        true => Ok(()),
        false => Err("a block has a wrong checksum"),
    }
}

/// Takes a little-endian number of `count` bytes.
fn take(data: &mut &[u8], count: usize) -> Option<usize> {
    let bytes = data.split_off(..count)?.iter();
    Some(bytes.rfold(0, |number, &byte| number << 8 | usize::from(byte)))
}

/// Takes the size of a block, which has 7 bits in each of up to 5 bytes.
fn take_size(data: &mut &[u8]) -> Option<usize> {
    let last = data.iter().take(5).position(|byte| *byte < 0x80)?;
    let bytes = data.split_off(..=last)?.iter();
    Some(bytes.rfold(0, |size, &byte| size << 7 | usize::from(byte & 0x7f)))
}

/// Decompresses a block without a frame into the empty `out`. Returns `None` if it is damaged, or
/// has more than `bytes_max` bytes.
pub fn expand(mut data: &[u8], bytes_max: usize, out: &mut Vec<u8>) -> Option<()> {
    let data = &mut data;
    let size = take_size(data).filter(|&size| size <= bytes_max)?;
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeats_are_expanded() {
        let block = [20, 4, b'a', b'b', 1, 2, 1, 0, 21, 0, 2];
        let mut out = Vec::new();
        assert!(expand(&block, 20, &mut out).is_some());
        assert_eq!(out, b"ab".repeat(10));
        assert!(expand(&block, 19, &mut Vec::new()).is_none());
        assert!(expand(&[4, 1, 0], 20, &mut Vec::new()).is_none());
    }
}
