//! One WebSocket connection after its handshake.

use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::mem;

use gnatsd_core::client::CloseReason;

use super::close::{self, Violation};
use super::decoder::{Decoder, End, Shared};
use super::deflate::{Deflater, INFLATER_BYTES};
use super::encoder::{Encoder, Framing};
use super::frame::BINARY;

/// Maximum number of bytes for one read from the socket.
const READ_BYTES_MAX: usize = 256 * 1024;
/// Like [`READ_BYTES_MAX`], for a client that may compress. It limits the time that one call can
/// spend on inflating, and the input that waits for room.
const COMPRESSED_READ_BYTES_MAX: usize = 32 * 1024;
/// Number of bytes for one read if the caller wants fewer. A few missing bytes of a message then
/// arrive in the same read as the headers before them.
const READ_BYTES_MIN: usize = 256;
/// Factor by which a message may be larger than `max_payload`. nats.go refuses larger frames.
const PAYLOADS_PER_MESSAGE: u64 = 8;
/// Size in bytes that a compressed message may always have, so that a small `max_payload` does not
/// refuse a batch of small messages.
const MESSAGE_BYTES_MIN: u64 = 512 * 1024;
/// Size in bytes that a frame of the server may always have.
const FRAME_BYTES_MIN: u16 = 128;

/// Sizes of frames and messages that follow from `max_payload`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sizes {
    /// Maximum payload of a frame that the server sends, in bytes.
    frame_bytes: u16,
    /// Maximum size of a client's compressed message, before and after inflating, in bytes.
    message_bytes_max: u64,
}

impl Sizes {
    /// Returns the sizes for a `max_payload` in bytes. A negative value means no limit.
    #[inline]
    pub fn new(payload_bytes_max: i64) -> Self {
        let payload = u64::try_from(payload_bytes_max).unwrap_or(u64::MAX);
        let message = payload.saturating_mul(PAYLOADS_PER_MESSAGE);
        Sizes {
            frame_bytes: u16::try_from(message)
                .unwrap_or(u16::MAX)
                .max(FRAME_BYTES_MIN),
            message_bytes_max: message.max(MESSAGE_BYTES_MIN),
        }
    }
}

/// What the two sides have agreed on in the handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Features {
    /// Whether the client masks its frames.
    pub masks: bool,
    /// Whether both sides may compress their messages.
    pub compresses: bool,
}

/// Buffers and compressors that all WebSocket connections of a shard share. They take no memory
/// until they are used, and no connection depends on their content between two calls.
#[derive(Debug, Default)]
pub struct Buffers {
    /// Frames as they were read from a socket.
    frames: Vec<u8>,
    decoding: Shared,
    deflater: Option<Deflater>,
}

impl Buffers {
    /// Returns the work of decoding since the last call. One unit is the time to copy one byte.
    #[inline]
    pub fn take_work(&mut self) -> usize {
        mem::take(&mut self.decoding.work)
    }
}

/// Result of [`WebSocket::receive`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Input {
    /// Payload has been written to the buffer.
    Bytes {
        /// Number of bytes, at least 1.
        len: usize,
        /// Whether the socket may have more, because the read has filled its buffer.
        has_more: bool,
    },
    /// There is no payload now.
    Blocked,
    /// The client has sent a close frame or has closed its side of the socket.
    Closed,
    /// The client has sent an invalid frame. All payload before it has been returned.
    Invalid(Violation),
}

/// State of a WebSocket connection. It is plain data, and holds no buffer while it is idle.
///
/// The caller passes the socket with each call. That may be a TLS session, too. After each call, it
/// must wait for a writable socket if the connection [`has_unsent`](Self::has_unsent) data.
#[derive(Debug)]
pub struct WebSocket {
    decoder: Decoder,
    encoder: Encoder,
    /// Frames whose payload did not fit into the caller's buffer. The rest starts at `held_at`.
    held: Vec<u8>,
    held_at: usize,
    /// Whether the inflater has filled the caller's buffer, and may have more output.
    has_output: bool,
    compresses: bool,
}

impl WebSocket {
    /// Creates a connection that first sends the HTTP `response`, and then `greeting` as a message
    /// of its own.
    pub fn new(features: Features, response: Vec<u8>, greeting: &[u8]) -> Self {
        let mut encoder = Encoder::new(response, features.compresses);
        encoder.queue(BINARY, greeting);
        WebSocket {
            decoder: Decoder::new(features.masks, features.compresses),
            encoder,
            held: Vec::new(),
            held_at: 0,
            has_output: false,
            compresses: features.compresses,
        }
    }

    /// Creates the connection of a device. It gets no greeting, and may send no text.
    /// [MQTT-6.0.0-1]
    pub fn of_device(features: Features, response: Vec<u8>) -> Self {
        WebSocket {
            decoder: Decoder::new(features.masks, features.compresses).without_text(),
            encoder: Encoder::new(response, features.compresses),
            held: Vec::new(),
            held_at: 0,
            has_output: false,
            compresses: features.compresses,
        }
    }

    /// Creates a connection to a hub that has accepted the request of this server.
    pub fn dialled() -> Self {
        WebSocket {
            decoder: Decoder::new(false, false),
            encoder: Encoder::masking(),
            held: Vec::new(),
            held_at: 0,
            has_output: false,
            compresses: false,
        }
    }

    /// Reads at most once from `wire`, writes payload to `into`, and answers pings. After
    /// [`close`](Self::close), the bytes are returned without decoding, to be discarded.
    ///
    /// # Errors
    /// Returns any error of the socket except `WouldBlock`.
    pub fn receive(
        &mut self,
        wire: &mut (impl Read + Write),
        into: &mut [u8],
        sizes: Sizes,
        buffers: &mut Buffers,
    ) -> io::Result<Input> {
        if self.encoder.is_closed() {
            return Ok(read(wire, into)?.map_or_else(
                |input| input,
                |len| Input::Bytes {
                    len,
                    has_more: false,
                },
            ));
        }
        let (len, has_more) = if self.has_input() {
            let held = mem::take(&mut self.held);
            let (rest, len) =
                self.decode(&held[self.held_at..], into, sizes, &mut buffers.decoding);
            (self.held_at, self.held) = match rest.len() {
                0 => (0, Vec::new()),
                left => (held.len() - left, held),
            };
            (len, true)
        } else {
            let most = if self.compresses {
                COMPRESSED_READ_BYTES_MAX
            } else {
                READ_BYTES_MAX
            };
            let asked = into.len().clamp(READ_BYTES_MIN, most);
            if buffers.frames.len() < asked {
                buffers.frames.resize(asked, 0);
            }
            let frames = match read(wire, &mut buffers.frames[..asked])? {
                Ok(len) => &buffers.frames[..len],
                Err(input) => return Ok(input),
            };
            let (rest, len) = self.decode(frames, into, sizes, &mut buffers.decoding);
            self.held.extend_from_slice(rest);
            (len, frames.len() == asked)
        };
        if let Some(payload) = self.decoder.take_ping() {
            self.encoder.queue_pong(payload);
            // The next read or write reports an error of the socket.
            let _ = self.encoder.flush(wire);
        }
        Ok(match self.decoder.end() {
            _ if len > 0 => Input::Bytes { len, has_more },
            None => Input::Blocked,
            Some(End::Closed) => Input::Closed,
            Some(End::Invalid(violation)) => Input::Invalid(violation),
        })
    }

    /// Decodes `frames`. Returns their rest, and the number of bytes written to `into`.
    #[inline]
    fn decode<'a>(
        &mut self,
        frames: &'a [u8],
        into: &mut [u8],
        sizes: Sizes,
        shared: &mut Shared,
    ) -> (&'a [u8], usize) {
        let (consumed, len) = self
            .decoder
            .decode(frames, into, sizes.message_bytes_max, shared);
        self.has_output = len == into.len() && self.decoder.is_inflating();
        match self.decoder.end() {
            None => (&frames[consumed..], len),
            Some(_) => (&[], len),
        }
    }

    /// Returns whether [`receive`](Self::receive) has something to do even if the socket is silent.
    #[inline]
    pub fn has_input(&self) -> bool {
        let has_input = !self.held.is_empty() || self.has_output || self.decoder.end().is_some();
        has_input && !self.encoder.is_closed()
    }

    /// Returns the memory in bytes that the connection holds for input: the inflater of an
    /// incomplete message, and frames that have not been decoded yet.
    #[inline]
    pub fn input_bytes(&self) -> usize {
        self.held.capacity() + usize::from(self.decoder.is_inflating()) * INFLATER_BYTES
    }

    /// Sends payload, and returns the number of accepted bytes. It is less than the length of
    /// `slices` only if the socket is full. The next call must start with the first byte that was
    /// not accepted.
    ///
    /// # Errors
    /// Returns any error of the socket except `WouldBlock`.
    pub fn send(
        &mut self,
        wire: &mut impl Write,
        slices: &[IoSlice<'_>],
        sizes: Sizes,
        buffers: &mut Buffers,
    ) -> io::Result<usize> {
        self.encoder
            .send(wire, slices, sizes.frame_bytes, &mut buffers.deflater)
    }

    /// Prepares a write that the caller makes itself, together with those of other connections.
    /// Returns `None` if `slices` need [`send`](Self::send).
    #[inline]
    pub fn framing(&self, slices: &[IoSlice<'_>], sizes: Sizes) -> Option<Framing> {
        self.encoder.framing(slices, sizes.frame_bytes)
    }

    /// Records that the socket has taken `written` bytes of the write that `framing` describes.
    /// Returns the number of accepted bytes, like [`send`](Self::send).
    #[inline]
    pub fn record_write(&mut self, framing: &Framing, written: usize) -> usize {
        self.encoder.record_write(framing, written)
    }

    /// Returns whether the connection has bytes of its own that wait for the socket.
    #[inline]
    pub fn has_unsent(&self) -> bool {
        self.encoder.has_unsent()
    }

    /// Writes the bytes that wait for the socket. Returns `false` if some are left.
    ///
    /// # Errors
    /// Returns any error of the socket except `WouldBlock`.
    pub fn flush(&mut self, wire: &mut impl Write) -> io::Result<bool> {
        self.encoder.flush(wire)
    }

    /// Returns the number of bytes that were written after they had waited for the socket.
    pub fn flushed_bytes(&self) -> u64 {
        self.encoder.flushed_bytes()
    }

    /// Queues the close frame after all payload has been sent. Further calls do nothing.
    ///
    /// The frame repeats that of the client, or reports its invalid frame, if that is the `reason`.
    pub fn close(&mut self, reason: CloseReason) {
        if self.encoder.is_closed() {
            return;
        }
        let payload = match (reason, self.decoder.end()) {
            (CloseReason::ClientClosed, Some(End::Closed)) => self.decoder.close_payload().to_vec(),
            (CloseReason::ReadError, Some(End::Invalid(fault))) => {
                close::payload(fault.code(), fault.text())
            }
            _ => close::payload(close::code_of(reason), reason.text()),
        };
        self.encoder.queue_close(&payload);
        (self.held, self.held_at) = (Vec::new(), 0);
    }
}

/// Reads once. Returns the number of bytes, or what to report if there are none.
#[inline]
fn read(wire: &mut impl Read, into: &mut [u8]) -> io::Result<Result<usize, Input>> {
    match wire.read(into) {
        Ok(0) => Ok(Err(Input::Closed)),
        Ok(len) => Ok(Ok(len)),
        Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(Err(Input::Blocked)),
        Err(error) => Err(error),
    }
}
