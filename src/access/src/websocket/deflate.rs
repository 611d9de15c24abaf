//! Compression of messages with the extension permessage-deflate (RFC 7692).
//!
//! Each message is compressed by itself in both directions. A shard therefore needs only one
//! [`Deflater`], and a connection has an [`Inflater`] only while a message is incomplete.

use flate2::{Compress, Compression, Decompress, FlushCompress, FlushDecompress, Status};

use super::close::Violation;

/// End of a flushed deflate stream, which is not sent.
const FLUSH_END: [u8; 4] = [0, 0, 0xff, 0xff];
/// [`FLUSH_END`] and an empty final block. A complete message ends exactly with them.
const MESSAGE_END: [u8; 9] = [0, 0, 0xff, 0xff, 1, 0, 0, 0xff, 0xff];

/// Approximate memory of an [`Inflater`] in bytes: its window of 32 KiB, and its code tables.
pub(super) const INFLATER_BYTES: usize = 48 * 1024;

/// Inflates one message in steps.
#[derive(Debug)]
pub(super) struct Inflater {
    stream: Decompress,
    /// Number of bytes of the message that have been consumed.
    consumed: u64,
    /// Whether the final block has ended. The rest of the message is ignored.
    has_ended: bool,
}

impl Inflater {
    pub(super) fn new() -> Self {
        Inflater {
            stream: Decompress::new(false),
            consumed: 0,
            has_ended: false,
        }
    }

    /// Prepares the inflater for another message.
    pub(super) fn reset(&mut self) {
        self.stream.reset(false);
        (self.consumed, self.has_ended) = (0, false);
    }

    /// Inflates a part of the message. Returns the numbers of consumed and of written bytes.
    ///
    /// # Errors
    /// Returns an error if the data is invalid, or if the message has more than `bytes_max` bytes
    /// in either form.
    pub(super) fn inflate(
        &mut self,
        input: &[u8],
        into: &mut [u8],
        bytes_max: u64,
    ) -> Result<(usize, usize), Violation> {
        let (consumed, written) = self.run(input, into, bytes_max)?;
        self.consumed += consumed as u64;
        if self.consumed > bytes_max {
            return Err(Violation::TooLarge);
        }
        Ok((consumed, written))
    }

    /// Checks the end of a message whose output has been taken.
    ///
    /// # Errors
    /// Returns an error if the message ends inside a block.
    pub(super) fn finish(&mut self) -> Result<(), Violation> {
        let is_empty = self.consumed == 0;
        match is_empty || self.run(&MESSAGE_END, &mut [0], u64::MAX)?.1 == 0 && self.has_ended {
            true => Ok(()),
            false => Err(Violation::Deflate),
        }
    }

    fn run(
        &mut self,
        input: &[u8],
        into: &mut [u8],
        bytes_max: u64,
    ) -> Result<(usize, usize), Violation> {
        if self.has_ended {
            return Ok((input.len(), 0));
        }
        let before = (self.stream.total_in(), self.stream.total_out());
        // All bytes up to the limit are passed on. One more byte shows that it is exceeded.
        let room = usize::try_from(bytes_max.saturating_sub(before.1)).unwrap_or(usize::MAX);
        let len = into.len().min(room.max(1));
        let status = self
            .stream
            .decompress(input, &mut into[..len], FlushDecompress::None);
        self.has_ended = status.map_err(|_| Violation::Deflate)? == Status::StreamEnd;
        let consumed = (self.stream.total_in() - before.0) as usize;
        let written = (self.stream.total_out() - before.1) as usize;
        if written > room {
            return Err(Violation::TooLarge);
        }
        Ok((consumed, written))
    }
}

/// Compresses the messages for all connections of a shard.
#[derive(Debug)]
pub(super) struct Deflater {
    stream: Compress,
    /// Last message. The subscribers of a subject often get the same bytes, which are then
    /// compressed only once.
    input: Vec<u8>,
    /// Buffer that starts with the compressed form of `input`.
    output: Vec<u8>,
    /// Length of that form in bytes. `None` if compression is not worth it.
    output_len: Option<usize>,
}

impl Deflater {
    pub(super) fn new() -> Self {
        Deflater {
            stream: Compress::new(Compression::fast(), false),
            input: Vec::new(),
            output: Vec::new(),
            output_len: None,
        }
    }

    /// Compresses the message that consists of `parts`, and has `len` bytes. Returns `None` if that
    /// saves less than an eighth.
    pub(super) fn deflate<'a>(
        &mut self,
        parts: impl Iterator<Item = &'a [u8]> + Clone,
        len: usize,
    ) -> Option<&[u8]> {
        let rest = |known: &'_ [u8]| {
            parts
                .clone()
                .try_fold(known, |known, part| known.strip_prefix(part))
                .is_some()
        };
        if self.input.len() != len || !rest(&self.input) {
            self.input.clear();
            parts.for_each(|part| self.input.extend_from_slice(part));
            self.output_len = self.compress();
        }
        Some(&self.output[..self.output_len?])
    }

    fn compress(&mut self) -> Option<usize> {
        let len = self.input.len();
        // The fastest level needs up to 9 bits for a byte. With room for that, each call finishes.
        let room = len + len / 8 + 64;
        if self.output.len() < room {
            self.output.resize(room, 0);
        }
        self.stream.reset();
        self.stream
            .compress(&self.input, &mut self.output, FlushCompress::Sync)
            .ok()?;
        let written = &self.output[..self.stream.total_out() as usize];
        let is_worth = self.stream.total_in() == len as u64 && written.len() <= len - len / 8;
        written
            .strip_suffix(&FLUSH_END)
            .filter(|_| is_worth)
            .map(<[u8]>::len)
    }
}
