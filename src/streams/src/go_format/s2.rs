//! Reads the files and archives that nats-server has compressed with [S2](s2).

use std::io::{self, Read};

use gnatsd_core::s2::{self, BLOCK_BYTES_MAX, Chunks};

use super::input::{Input, invalid};

/// Reader that decompresses and verifies one block at a time.
pub(super) struct Decoder<R> {
    input: R,
    chunks: Chunks,
    content: Vec<u8>,
    block: Vec<u8>,
    taken: usize,
    /// Number of bytes that may still be produced.
    room: u64,
}

impl<R: Read> Decoder<R> {
    pub(super) fn new(input: R, room: u64) -> Self {
        Self {
            input,
            chunks: Chunks::default(),
            content: Vec::new(),
            block: Vec::new(),
            taken: 0,
            room,
        }
    }

    fn read_chunk(&mut self, kind: u8) -> io::Result<()> {
        let [low, middle, high] = self.input.array()?;
        let length = s2::content_len([kind, low, middle, high]) as u64;
        self.input
            .load(length, 2 * BLOCK_BYTES_MAX as u64, &mut self.content)?;
        self.chunks
            .read(kind, &self.content, BLOCK_BYTES_MAX, &mut self.block)
            .map_err(invalid)?;
        let rest = self.room.checked_sub(self.block.len() as u64);
        self.room = rest.ok_or(io::ErrorKind::QuotaExceeded)?;
        Ok(())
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
