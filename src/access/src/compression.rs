//! Compression of a leaf connection, whose directions are two streams of [S2](s2).
//!
//! The blocks that this server sends are those of Snappy, which are valid S2.

pub mod fuzzing;
#[cfg(test)]
mod tests;

use std::io::{self, ErrorKind, IoSlice};
use std::mem;

use gnatsd_core::leaf::Packing;
use gnatsd_core::s2::{self, Chunks, HEAD_BYTES};

/// Size in bytes of the blocks that are sent, which is the largest one of Snappy.
const BLOCK_BYTES: usize = 64 * 1024;
/// Number of bytes from which packed blocks are written.
const WRITE_BYTES: usize = 128 * 1024;
/// Number of bytes for one read.
const READ_BYTES: usize = 64 * 1024;
/// Most bytes that are unpacked before the login. A leaf then sends only its CONNECT.
const BYTES_BEFORE_LOGIN_MAX: usize = 64 * 1024;
/// Capacity in bytes up to which a connection without input keeps a buffer.
const BYTES_KEPT: usize = 2048;

/// Buffers that all compressed connections of a shard share. They take no memory until they are
/// used, and no connection depends on their content between two calls.
#[derive(Debug, Default)]
pub struct Buffers {
    encoder: Option<Box<snap::raw::Encoder>>,
    /// The block that is being sent, or the bytes of a read.
    block: Vec<u8>,
    compressed: Vec<u8>,
    chunks: Vec<u8>,
}

impl Buffers {
    /// Appends the chunk for `block` to `chunks`.
    fn pack(&mut self, compresses: bool) {
        let mut compressed = None;
        if compresses {
            let encoder = self
                .encoder
                .get_or_insert_with(|| Box::new(snap::raw::Encoder::new()));
            self.compressed
                .resize(snap::raw::max_compress_len(BLOCK_BYTES), 0);
            let len = encoder.compress(&self.block, &mut self.compressed);
            compressed = len.ok().map(|len| &self.compressed[..len]);
        }
        s2::push_chunk(&mut self.chunks, &self.block, compressed);
    }
}

/// State of a compressed connection. The caller passes the layers below it as functions, which
/// return the number of bytes. A write that returns fewer than it got has found the socket full.
#[derive(Debug)]
pub struct Compressed {
    packing: Packing,
    chunks: Chunks,
    /// Received chunks. Those from `received_at` on are not unpacked.
    received: Vec<u8>,
    received_at: usize,
    /// The last unpacked block. The caller has got the bytes before `block_at`.
    block: Vec<u8>,
    block_at: usize,
    unpacked_bytes: usize,
    /// Reason why the input after `block` is invalid.
    fault: Option<&'static str>,
    /// Chunks that the socket has not taken.
    unsent: Vec<u8>,
    has_begun: bool,
    flushed_bytes: u64,
}

impl Compressed {
    /// Starts both directions.
    pub fn new(packing: Packing) -> Self {
        Compressed {
            packing,
            chunks: Chunks::default(),
            received: Vec::new(),
            received_at: 0,
            block: Vec::new(),
            block_at: 0,
            unpacked_bytes: 0,
            fault: None,
            unsent: Vec::new(),
            has_begun: false,
            flushed_bytes: 0,
        }
    }

    /// Applies `packing` to the following blocks.
    pub fn set_packing(&mut self, packing: Packing) {
        self.packing = packing;
    }

    /// Returns the size of the largest block that may follow, in bytes.
    fn block_bytes_max(&self) -> usize {
        match self.packing.has_login {
            true => s2::BLOCK_BYTES_MAX,
            false => BYTES_BEFORE_LOGIN_MAX.saturating_sub(self.unpacked_bytes),
        }
    }

    /// Returns the length of the next chunk if it is complete, or if it is too long to wait for.
    fn next_len(&self) -> Option<usize> {
        let rest = &self.received[self.received_at..];
        let len = HEAD_BYTES + s2::content_len(*rest.first_chunk()?);
        (len <= rest.len() || self.is_too_long(len)).then_some(len)
    }

    /// Returns whether a chunk is longer than any for a permitted block.
    fn is_too_long(&self, len: usize) -> bool {
        len > snap::raw::max_compress_len(self.block_bytes_max()) + s2::START.len()
    }

    fn unpack(&mut self, len: usize) -> Result<(), &'static str> {
        if self.is_too_long(len) {
            return Err("a block is too large");
        }
        let bytes_max = self.block_bytes_max();
        let chunk = &self.received[self.received_at..][..len];
        self.received_at += len;
        self.block_at = 0;
        self.chunks
            .read(chunk[0], &chunk[HEAD_BYTES..], bytes_max, &mut self.block)?;
        self.unpacked_bytes = self.unpacked_bytes.saturating_add(self.block.len());
        Ok(())
    }

    /// Fills `into` from the received chunks, and returns the number of bytes.
    fn drain(&mut self, into: &mut [u8]) -> usize {
        let mut filled = 0;
        loop {
            let rest = &self.block[self.block_at..];
            let len = rest.len().min(into.len() - filled);
            into[filled..][..len].copy_from_slice(&rest[..len]);
            self.block_at += len;
            filled += len;
            match self.next_len() {
                Some(len) if filled < into.len() && self.fault.is_none() => {
                    self.fault = self.unpack(len).err();
                }
                _ => return filled,
            }
        }
    }

    /// Writes unpacked bytes to `into`, and returns their number. It calls `read` once if no input
    /// waits. The result 0 means that the next chunk is incomplete.
    ///
    /// # Errors
    /// Returns the error of `read`. After a [`fault`](Self::fault), the result is always 0.
    pub fn receive<E>(
        &mut self,
        into: &mut [u8],
        buffers: &mut Buffers,
        read: impl FnOnce(&mut [u8]) -> Result<usize, E>,
    ) -> Result<usize, E> {
        let mut is_busy = true;
        if !self.has_input() {
            buffers
                .compressed
                .resize(READ_BYTES.max(buffers.compressed.len()), 0);
            let len = read(&mut buffers.compressed[..READ_BYTES]).inspect_err(|_| self.shrink())?;
            self.received.drain(..mem::take(&mut self.received_at));
            self.received.extend_from_slice(&buffers.compressed[..len]);
            is_busy = len == READ_BYTES;
        }
        let len = self.drain(into);
        if !self.has_input() && (!is_busy || self.received_at == self.received.len()) {
            self.shrink();
        }
        Ok(len)
    }

    /// Frees the buffers of a connection that has no complete chunk.
    fn shrink(&mut self) {
        self.received.drain(..mem::take(&mut self.received_at));
        self.received
            .shrink_to(BYTES_KEPT.max(2 * self.received.len()));
        self.block.clear();
        self.block.shrink_to(BYTES_KEPT);
        self.block_at = 0;
    }

    /// Returns why the input is invalid, once the caller has got all bytes before that place.
    pub fn fault(&self) -> Option<&'static str> {
        self.fault
    }

    /// Returns whether [`receive`](Self::receive) has something to do even if the socket is silent.
    pub fn has_input(&self) -> bool {
        self.block_at < self.block.len() || self.fault.is_some() || self.next_len().is_some()
    }

    /// Returns the memory that the connection holds for input, in bytes.
    pub fn input_bytes(&self) -> usize {
        self.received.capacity() + self.block.capacity()
    }

    /// Sends bytes, and returns how many it has accepted. These are fewer than `slices` has only if
    /// the socket is full.
    ///
    /// # Errors
    /// Returns any error of `write` except `WouldBlock`.
    pub fn send(
        &mut self,
        slices: &[IoSlice<'_>],
        buffers: &mut Buffers,
        mut write: impl FnMut(&[u8]) -> io::Result<usize>,
    ) -> io::Result<usize> {
        self.flush(&mut write)?;
        let mut slices = slices.iter();
        let mut rest: &[u8] = &[];
        let mut accepted = 0;
        let mut is_last = false;
        while self.unsent.is_empty() && !is_last {
            buffers.chunks.clear();
            if !mem::replace(&mut self.has_begun, true) {
                buffers.chunks.extend_from_slice(s2::START);
            }
            while buffers.chunks.len() < WRITE_BYTES && !is_last {
                buffers.block.clear();
                while buffers.block.len() < BLOCK_BYTES && !is_last {
                    let len = rest.len().min(BLOCK_BYTES - buffers.block.len());
                    buffers.block.extend_from_slice(&rest[..len]);
                    rest = &rest[len..];
                    if rest.is_empty() {
                        let next = slices.next();
                        is_last = next.is_none();
                        rest = next.map_or(&[], |it| it);
                    }
                }
                if !buffers.block.is_empty() {
                    accepted += buffers.block.len();
                    buffers.pack(self.packing.compresses);
                }
            }
            let written = write_some(&mut write, &buffers.chunks)?;
            self.unsent = buffers.chunks[written..].to_vec();
        }
        Ok(accepted)
    }

    /// Returns whether accepted bytes wait for a [`flush`](Self::flush).
    pub fn has_unsent(&self) -> bool {
        !self.unsent.is_empty()
    }

    /// Returns the number of bytes that all flushes have written.
    pub fn flushed_bytes(&self) -> u64 {
        self.flushed_bytes
    }

    /// Writes as much of the unsent chunks as the socket takes.
    ///
    /// # Errors
    /// Returns any error of `write` except `WouldBlock`.
    pub fn flush(&mut self, mut write: impl FnMut(&[u8]) -> io::Result<usize>) -> io::Result<()> {
        let written = write_some(&mut write, &self.unsent)?;
        self.flushed_bytes += written as u64;
        self.unsent.drain(..written);
        if self.unsent.is_empty() {
            self.unsent = Vec::new();
        }
        Ok(())
    }
}

fn write_some(write: impl FnOnce(&[u8]) -> io::Result<usize>, bytes: &[u8]) -> io::Result<usize> {
    match bytes.is_empty() {
        true => Ok(0),
        false => {
            write(bytes).or_else(|it| (it.kind() == ErrorKind::WouldBlock).then_some(0).ok_or(it))
        }
    }
}
