//! Puts the output for a client into frames.
//!
//! Each frame is a whole binary message that is not empty, because some client libraries accept
//! nothing else. Payload without compression is not copied: a header is put before the slices of
//! the caller. If the socket takes only a part of a frame, the caller offers the rest again, and no
//! other frame starts before it has been sent.

use std::io::{self, ErrorKind, IoSlice, Write};
use std::ops::Range;

use gnatsd_host::random::random_bytes;

use super::deflate::Deflater;
use super::frame::{BINARY, CLOSE, COMPRESSED, MASKED, Mask, PONG, Prefix};

/// Maximum number of frames that start in one write.
const FRAMES_MAX: usize = 8;
/// Maximum number of the caller's slices in one write.
const PAYLOAD_SLICES_MAX: usize = 16;
/// Maximum number of slices in one write. Each frame adds a header and can divide a slice.
const SLICES_MAX: usize = PAYLOAD_SLICES_MAX + 2 * FRAMES_MAX;
/// Size in bytes from which a message is compressed. A smaller one takes one packet anyway, and
/// each message costs a few microseconds for clearing the tables of the compressor.
const COMPRESSED_BYTES_MIN: usize = 512;
/// Number of messages that are sent as they are after one that could not be compressed.
const PAUSED_MESSAGES: u8 = 7;

/// Returns the parts of `slices` that hold the bytes in `range`.
fn parts<'a>(
    slices: &'a [IoSlice<'a>],
    range: Range<usize>,
) -> impl Iterator<Item = &'a [u8]> + Clone {
    let with_starts = slices.iter().scan(0, |end: &mut usize, slice| {
        *end += slice.len();
        Some((*end - slice.len(), &**slice))
    });
    with_starts.filter_map(move |(start, slice)| {
        let end = range.end.saturating_sub(start).min(slice.len());
        slice
            .get(range.start.saturating_sub(start)..end)
            .filter(|part| !part.is_empty())
    })
}

/// Returns the number of bytes in `slices`.
#[inline]
pub(super) fn total_len(slices: &[IoSlice<'_>]) -> usize {
    slices.iter().map(|slice| slice.len()).sum()
}

/// Writes once, and returns the number of written bytes. It is 0 if the socket is full.
fn write(wire: &mut impl Write, slices: &[IoSlice<'_>]) -> io::Result<usize> {
    match wire.write_vectored(slices) {
        Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(0),
        result => result,
    }
}

/// Division of payload into frames without compression, for one write.
#[derive(Clone, Debug)]
pub struct Framing {
    /// Bytes of the caller's slices that the write covers.
    payload: Range<usize>,
    /// Number of bytes at the start that finish the frame of an earlier write.
    continued: usize,
    /// Number of payload bytes in each new frame but the last.
    frame_bytes: usize,
    /// Header of a frame with `frame_bytes`.
    full: Prefix,
    /// Header of a last frame with fewer bytes.
    last: Prefix,
}

impl Framing {
    #[inline]
    fn new(payload: Range<usize>, continued: usize, frame_bytes: u16) -> Self {
        let continued = continued.min(payload.len());
        let new = (payload.len() - continued).min(FRAMES_MAX * usize::from(frame_bytes));
        Framing {
            payload: payload.start..payload.start + continued + new,
            continued,
            frame_bytes: frame_bytes.into(),
            full: Prefix::new(BINARY, frame_bytes),
            last: Prefix::new(BINARY, (new % usize::from(frame_bytes)) as u16),
        }
    }

    /// Returns the header and the payload length of the frame that starts `left` bytes before the
    /// end.
    #[inline]
    fn frame(&self, left: usize) -> (&[u8], usize) {
        match left < self.frame_bytes {
            true => (self.last.bytes(), left),
            false => (self.full.bytes(), self.frame_bytes),
        }
    }

    /// Passes the slices of the write to `add`: those of `slices`, with the headers between them.
    #[inline]
    pub fn interleave<'a>(&'a self, slices: &'a [IoSlice<'a>], mut add: impl FnMut(IoSlice<'a>)) {
        let (mut left, mut frame_left) = (self.payload.len(), self.continued);
        for mut part in parts(slices, self.payload.clone()) {
            while !part.is_empty() {
                if frame_left == 0 {
                    let (header, len) = self.frame(left);
                    add(IoSlice::new(header));
                    frame_left = len;
                }
                let (piece, rest) = part.split_at(frame_left.min(part.len()));
                add(IoSlice::new(piece));
                (part, left, frame_left) = (rest, left - piece.len(), frame_left - piece.len());
            }
        }
    }
}

/// Encoder for the frames to one client.
#[derive(Debug, Default)]
pub(super) struct Encoder {
    /// Bytes that must be written before all others: the rest of a header, of a control frame or of
    /// a compressed frame.
    unsent: Vec<u8>,
    /// Number of payload bytes that the current frame has announced and the caller still has.
    frame_left: usize,
    /// Payload of the pong that follows the current frame.
    pong: Option<Box<[u8]>>,
    /// Number of bytes that were written from `unsent`.
    flushed_bytes: u64,
    /// Whether messages may be compressed.
    compresses: bool,
    /// Whether frames are masked, because this server has dialled. They all pass `unsent`.
    masks: bool,
    /// Number of messages until compression is tried again.
    pause: u8,
    /// Whether the close frame has been queued. No frame follows it.
    is_closed: bool,
}

impl Encoder {
    /// Creates an encoder that sends `response` before its frames.
    pub(super) fn new(response: Vec<u8>, compresses: bool) -> Self {
        Encoder {
            unsent: response,
            compresses,
            ..Encoder::default()
        }
    }

    /// Creates an encoder for the frames to a hub.
    pub(super) fn masking() -> Self {
        Encoder {
            masks: true,
            ..Encoder::default()
        }
    }

    /// Returns whether [`flush`](Self::flush) has something to write.
    #[inline]
    pub(super) fn has_unsent(&self) -> bool {
        !self.unsent.is_empty() || self.pong.is_some() && self.frame_left == 0
    }

    pub(super) fn flushed_bytes(&self) -> u64 {
        self.flushed_bytes
    }

    #[inline]
    pub(super) fn is_closed(&self) -> bool {
        self.is_closed
    }

    /// Queues a pong, in place of one that has not been started.
    pub(super) fn queue_pong(&mut self, payload: Box<[u8]>) {
        self.pong = Some(payload);
    }

    /// Queues the close frame. The caller has no more data.
    pub(super) fn queue_close(&mut self, payload: &[u8]) {
        self.is_closed = true;
        // Inside an unfinished frame, the client would take a control frame for payload.
        if self.frame_left == 0 {
            self.start_pong();
            self.queue(CLOSE, payload);
        }
    }

    /// Queues a copy of `payload` in frames of the type `opcode`. No frame may be unfinished.
    pub(super) fn queue(&mut self, opcode: u8, payload: &[u8]) {
        let mut rest = payload;
        loop {
            let len = u16::try_from(rest.len()).unwrap_or(u16::MAX);
            let part;
            (part, rest) = rest.split_at(len.into());
            self.queue_frame(Prefix::new(opcode, len), [part].into_iter());
            if rest.is_empty() {
                return;
            }
        }
    }

    fn queue_frame<'a>(&mut self, header: Prefix, payload: impl Iterator<Item = &'a [u8]>) {
        let start = self.unsent.len();
        self.unsent.extend_from_slice(header.bytes());
        let mut mask = Mask::default();
        if self.masks {
            let key = random_bytes();
            self.unsent[start + 1] |= MASKED;
            self.unsent.extend_from_slice(&key);
            mask = Mask::new(key);
        }
        for part in payload {
            let at = self.unsent.len();
            self.unsent.resize(at + part.len(), 0);
            mask.copy(part, &mut self.unsent[at..]);
            mask.advance(part.len());
        }
    }

    fn start_pong(&mut self) {
        if let Some(payload) = self.pong.take() {
            self.queue(PONG, &payload);
        }
    }

    /// Writes the queued bytes. Returns `false` if the socket has not taken all of them.
    #[inline]
    pub(super) fn flush(&mut self, wire: &mut impl Write) -> io::Result<bool> {
        while self.has_unsent() {
            if self.unsent.is_empty() {
                self.start_pong();
            }
            let written = write(wire, &[IoSlice::new(&self.unsent)])?;
            self.flushed_bytes += written as u64;
            if written < self.unsent.len() {
                self.unsent.drain(..written);
                return Ok(false);
            }
            self.unsent = Vec::new();
        }
        Ok(true)
    }

    /// Sends `slices` in frames of at most `frame_bytes`. Returns the number of accepted bytes,
    /// which is less than their length only if the socket is full.
    pub(super) fn send(
        &mut self,
        wire: &mut impl Write,
        slices: &[IoSlice<'_>],
        frame_bytes: u16,
        deflater: &mut Option<Deflater>,
    ) -> io::Result<usize> {
        let mut accepted = 0;
        for slices in slices.chunks(PAYLOAD_SLICES_MAX) {
            let (mut at, end) = (0, total_len(slices));
            while self.flush(wire)? && at < end {
                let (len, is_whole) =
                    self.send_some(wire, slices, at..end, frame_bytes, deflater)?;
                at += len;
                if !is_whole {
                    break;
                }
            }
            accepted += at;
            if at < end {
                break;
            }
        }
        Ok(accepted)
    }

    /// Writes once. Returns the number of accepted bytes, and whether the socket took everything.
    fn send_some(
        &mut self,
        wire: &mut impl Write,
        slices: &[IoSlice<'_>],
        mut payload: Range<usize>,
        frame_bytes: u16,
        deflater: &mut Option<Deflater>,
    ) -> io::Result<(usize, bool)> {
        if self.masks {
            payload.end = payload.end.min(payload.start + usize::from(frame_bytes));
            let len = payload.len();
            self.queue_frame(Prefix::new(BINARY, len as u16), parts(slices, payload));
            return Ok((len, true));
        }
        if self.frame_left > 0 && (self.compresses || self.pong.is_some()) {
            payload.end = payload.end.min(payload.start + self.frame_left);
        } else if self.may_compress(payload.len().min(frame_bytes.into())) {
            payload.end = payload.end.min(payload.start + usize::from(frame_bytes));
            if self.pause > 0 {
                self.pause -= 1;
            } else {
                let deflater = deflater.get_or_insert_with(Deflater::new);
                match deflater.deflate(parts(slices, payload.clone()), payload.len()) {
                    Some(data) => return Ok((payload.len(), self.send_compressed(wire, data)?)),
                    None => self.pause = PAUSED_MESSAGES,
                }
            }
        }
        let framing = Framing::new(payload, self.frame_left, frame_bytes);
        let (mut framed, mut count) = ([IoSlice::new(&[]); SLICES_MAX], 0);
        framing.interleave(slices, |slice| {
            framed[count] = slice;
            count += 1;
        });
        let accepted = self.record_write(&framing, write(wire, &framed[..count])?);
        Ok((accepted, accepted == framing.payload.len()))
    }

    #[inline]
    fn may_compress(&self, len: usize) -> bool {
        self.compresses && len >= COMPRESSED_BYTES_MIN
    }

    /// Writes a compressed frame, and keeps its rest. Returns whether there is none.
    fn send_compressed(&mut self, wire: &mut impl Write, data: &[u8]) -> io::Result<bool> {
        // The data is shorter than the message, which fits into a frame.
        let header = Prefix::new(BINARY | COMPRESSED, data.len() as u16);
        let frame = [IoSlice::new(header.bytes()), IoSlice::new(data)];
        for part in parts(&frame, write(wire, &frame)?..usize::MAX) {
            self.unsent.extend_from_slice(part);
        }
        Ok(self.unsent.is_empty())
    }

    /// Returns the frames for `slices` if one write can send them and nothing else is due.
    #[inline]
    pub(super) fn framing(&self, slices: &[IoSlice<'_>], frame_bytes: u16) -> Option<Framing> {
        let len = total_len(slices);
        let is_simple =
            self.unsent.is_empty() && self.pong.is_none() && !self.may_compress(len) && !self.masks;
        let framing = Framing::new(0..len, self.frame_left, frame_bytes);
        (is_simple && framing.payload.len() == len).then_some(framing)
    }

    /// Records that the socket has taken `written` bytes of `framing`. Returns how many of them
    /// were payload.
    #[inline]
    pub(super) fn record_write(&mut self, framing: &Framing, mut written: usize) -> usize {
        let mut accepted = written.min(framing.continued);
        self.frame_left -= accepted;
        written -= accepted;
        while written > 0 {
            let (header, len) = framing.frame(framing.payload.len() - accepted);
            if written < header.len() {
                self.unsent.extend_from_slice(&header[written..]);
            }
            written = written.saturating_sub(header.len());
            let sent = written.min(len);
            (self.frame_left, accepted, written) = (len - sent, accepted + sent, written - sent);
        }
        accepted
    }
}
