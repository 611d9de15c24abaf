//! Turns the frames of a client into the byte stream that they carry.
//!
//! The borders of frames and messages mean nothing to NATS, so payload is passed on as it arrives.
//! No memory depends on an announced length or on the number of fragments.

use std::mem;

use super::close::{self, Violation};
use super::deflate::Inflater;
use super::frame::{
    BINARY, CLOSE, COMPRESSED, CONTINUATION, CONTROL_BYTES_MAX, FIN, HEADER_BYTES_MAX, Header,
    Mask, PING, PONG, RESERVED, TEXT,
};

/// Work for one frame. One unit is the time to copy one byte, about 1 ns.
const FRAME_WORK: usize = 16;
/// Work for starting and finishing a compressed message.
const MESSAGE_WORK: usize = 512;
/// Work for one compressed byte. It allows for blocks that consist only of code tables.
const COMPRESSED_BYTE_WORK: usize = 16;
/// Number of compressed bytes that are unmasked at once.
const UNMASKED_BYTES_MAX: usize = 4096;

/// Reason why no further frames are decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    /// The client has sent a close frame.
    Closed,
    /// The client has sent an invalid frame.
    Invalid(Violation),
}

/// What the decoder expects next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Expected {
    Header,
    /// Payload of a frame of a message without compression.
    Plain,
    /// Payload of a frame of a compressed message. The frame ends when its output has been taken.
    Compressed,
    /// Payload of a control frame with this opcode.
    Control(u8),
    Nothing(End),
}

/// State that the decoders of a shard share.
#[derive(Debug, Default)]
pub(super) struct Shared {
    /// Inflater that no connection uses.
    inflater: Option<Box<Inflater>>,
    /// Buffer for compressed bytes without their mask. Empty until the first of them arrives.
    unmasked: Vec<u8>,
    /// Work since the owner last took it. One unit is the time to copy one byte.
    pub(super) work: usize,
}

/// Decoder for the frames of one client.
#[derive(Debug)]
pub(super) struct Decoder {
    expected: Expected,
    /// Start of an incomplete header.
    partial: [u8; HEADER_BYTES_MAX],
    partial_len: u8,
    /// Number of payload bytes of the current frame that have not arrived yet.
    left: u64,
    mask: Mask,
    /// Whether the last data frame was not the last one of its message.
    is_in_message: bool,
    /// Whether the client masks its frames.
    masks: bool,
    /// Whether the client may compress its messages.
    compresses: bool,
    /// Whether a text message is a violation.
    refuses_text: bool,
    /// Inflater of the current message, if that is compressed.
    inflater: Option<Box<Inflater>>,
    /// Payload of the current control frame, or of the close frame that has ended the input.
    control: Vec<u8>,
    /// Payload of the latest ping that has not been taken.
    ping: Option<Box<[u8]>>,
}

impl Decoder {
    pub(super) fn new(masks: bool, compresses: bool) -> Self {
        Decoder {
            expected: Expected::Header,
            partial: [0; HEADER_BYTES_MAX],
            partial_len: 0,
            left: 0,
            mask: Mask::default(),
            is_in_message: false,
            masks,
            compresses,
            refuses_text: false,
            inflater: None,
            control: Vec::new(),
            ping: None,
        }
    }

    /// Returns a decoder that accepts only binary messages.
    pub(super) fn without_text(mut self) -> Self {
        self.refuses_text = true;
        self
    }

    /// Returns why no further frames are decoded, or `None` while they are.
    #[inline]
    pub(super) fn end(&self) -> Option<End> {
        match self.expected {
            Expected::Nothing(end) => Some(end),
            _ => None,
        }
    }

    /// Returns the payload of the client's close frame, after [`End::Closed`].
    pub(super) fn close_payload(&self) -> &[u8] {
        &self.control
    }

    /// Returns the payload of the latest ping. Earlier ones need no answer.
    #[inline]
    pub(super) fn take_ping(&mut self) -> Option<Box<[u8]>> {
        self.ping.take()
    }

    /// Returns whether a compressed message is incomplete. It may then have output without input.
    #[inline]
    pub(super) fn is_inflating(&self) -> bool {
        self.inflater.is_some()
    }

    /// Decodes `input` until it is used up, `into` is full or the frames [`end`](Self::end).
    /// Returns the numbers of consumed and of written bytes.
    ///
    /// A compressed message may have `message_bytes_max` bytes, before and after inflating.
    pub(super) fn decode(
        &mut self,
        input: &[u8],
        into: &mut [u8],
        message_bytes_max: u64,
        shared: &mut Shared,
    ) -> (usize, usize) {
        let (mut at, mut filled) = (0, 0);
        loop {
            let (input, room) = (&input[at..], &mut into[filled..]);
            let step = match self.expected {
                Expected::Nothing(_) => break,
                Expected::Header | Expected::Plain | Expected::Control(_) if input.is_empty() => {
                    break;
                }
                Expected::Header => self.read_header(input, shared).map(|len| (len, 0)),
                Expected::Control(opcode) => self.read_control(opcode, input).map(|len| (len, 0)),
                _ if room.is_empty() => break,
                Expected::Plain => Ok(self.read_plain(input, room)),
                Expected::Compressed => {
                    match self.read_compressed(input, room, message_bytes_max, shared) {
                        Ok((0, 0)) if self.left > 0 && input.is_empty() => break,
                        Ok((0, 0)) if self.left > 0 => Err(Violation::Deflate),
                        step => step,
                    }
                }
            };
            match step {
                Ok((consumed, written)) => (at, filled) = (at + consumed, filled + written),
                Err(violation) => self.expected = Expected::Nothing(End::Invalid(violation)),
            }
        }
        if self.end().is_some() {
            self.inflater = None;
        }
        (at, filled)
    }

    /// Reads a header or a part of it, and returns the number of consumed bytes.
    #[inline]
    fn read_header(&mut self, input: &[u8], shared: &mut Shared) -> Result<usize, Violation> {
        let held = usize::from(self.partial_len);
        let whole = (held == 0)
            .then(|| Header::parse(input, self.masks))
            .flatten();
        let (header, len) = match whole {
            Some(parsed) => parsed,
            None => {
                let new = input.len().min(HEADER_BYTES_MAX - held);
                self.partial[held..held + new].copy_from_slice(&input[..new]);
                let Some(parsed) = Header::parse(&self.partial[..held + new], self.masks) else {
                    self.partial_len += new as u8;
                    return Ok(new);
                };
                self.partial_len = 0;
                parsed
            }
        };
        shared.work += FRAME_WORK;
        self.check(header)?;
        self.begin_frame(header, shared)?;
        Ok(len - held)
    }

    #[inline]
    fn check(&self, header: Header) -> Result<(), Violation> {
        let may_be_compressed = self.compresses && matches!(header.opcode(), TEXT | BINARY);
        let forbidden = if may_be_compressed {
            RESERVED
        } else {
            RESERVED | COMPRESSED
        };
        let is_short_and_whole = header.first & FIN != 0 && header.len <= CONTROL_BYTES_MAX as u64;
        Err(match header.opcode() {
            _ if header.first & forbidden != 0 => Violation::ReservedBit,
            _ if self.masks && !header.has_mask_bit => Violation::MaskMissing,
            _ if header.len >> 63 != 0 => Violation::Length,
            TEXT if self.refuses_text => Violation::Text,
            TEXT | BINARY if self.is_in_message => Violation::UnfinishedMessage,
            CONTINUATION if !self.is_in_message => Violation::Continuation,
            CLOSE | PING | PONG if !is_short_and_whole => Violation::ControlFrame,
            CONTINUATION | TEXT | BINARY | CLOSE | PING | PONG => return Ok(()),
            _ => Violation::Opcode,
        })
    }

    #[inline]
    fn begin_frame(&mut self, header: Header, shared: &mut Shared) -> Result<(), Violation> {
        (self.left, self.mask) = (header.len, header.mask);
        if header.opcode() >= CLOSE {
            self.expected = Expected::Control(header.opcode());
            // An empty frame is complete without further input.
            return self.read_control(header.opcode(), &[]).map(drop);
        }
        self.is_in_message = header.first & FIN == 0;
        if header.first & COMPRESSED != 0 {
            shared.work += MESSAGE_WORK;
            self.inflater = Some(
                shared
                    .inflater
                    .take()
                    .unwrap_or_else(|| Box::new(Inflater::new())),
            );
        }
        self.expected = match self.left {
            _ if self.is_inflating() => Expected::Compressed,
            0 => Expected::Header,
            _ => Expected::Plain,
        };
        Ok(())
    }

    /// Returns how many bytes at the start of `input` belong to the current frame.
    #[inline]
    fn payload_len(&self, input: &[u8]) -> usize {
        usize::try_from(self.left).map_or(input.len(), |left| left.min(input.len()))
    }

    /// Moves past `len` bytes of the payload.
    #[inline]
    fn advance(&mut self, len: usize) {
        self.mask.advance(len);
        self.left -= len as u64;
        if self.left == 0 && self.expected != Expected::Compressed {
            self.expected = Expected::Header;
        }
    }

    #[inline]
    fn read_plain(&mut self, input: &[u8], into: &mut [u8]) -> (usize, usize) {
        let len = self.payload_len(input).min(into.len());
        self.mask.copy(&input[..len], &mut into[..len]);
        self.advance(len);
        (len, len)
    }

    fn read_compressed(
        &mut self,
        input: &[u8],
        into: &mut [u8],
        bytes_max: u64,
        shared: &mut Shared,
    ) -> Result<(usize, usize), Violation> {
        let len = self.payload_len(input).min(UNMASKED_BYTES_MAX);
        shared.unmasked.resize(UNMASKED_BYTES_MAX, 0);
        let unmasked = &mut shared.unmasked[..len];
        self.mask.copy(&input[..len], unmasked);
        let inflater = self.inflater.as_mut().ok_or(Violation::Deflate)?;
        let (consumed, written) = inflater.inflate(unmasked, into, bytes_max)?;
        shared.work += consumed * COMPRESSED_BYTE_WORK + written;
        self.advance(consumed);
        // The inflater may hold output back until a step has none.
        if self.left == 0 && written == 0 {
            self.expected = Expected::Header;
            if let Some(mut inflater) = self.inflater.take_if(|_| !self.is_in_message) {
                inflater.finish()?;
                inflater.reset();
                shared.inflater = Some(inflater);
            }
        }
        Ok((consumed, written))
    }

    /// Collects the payload of a control frame, and returns the number of consumed bytes.
    #[cold]
    fn read_control(&mut self, opcode: u8, input: &[u8]) -> Result<usize, Violation> {
        let (held, len) = (self.control.len(), self.payload_len(input));
        self.control.resize(held + len, 0);
        self.mask.copy(&input[..len], &mut self.control[held..]);
        self.advance(len);
        match opcode {
            _ if self.left > 0 => {}
            CLOSE => {
                close::check(&self.control)?;
                self.expected = Expected::Nothing(End::Closed);
            }
            PING => self.ping = Some(mem::take(&mut self.control).into()),
            _ => self.control = Vec::new(),
        }
        Ok(len)
    }
}
