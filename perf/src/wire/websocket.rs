//! WebSocket as the transport of a connection, with or without compression.
//!
//! The client sends as nats.go does: one masked message for each 32 KiB. This is a codec of its
//! own, because the load generator uses no code of the server.

use std::io::{self, ErrorKind, Read, Write};

use flate2::{Compress, Compression, Decompress, FlushCompress, FlushDecompress};

use crate::Result;

/// Maximum number of payload bytes in one message to the server.
const MESSAGE_BYTES_MAX: usize = 32 * 1024;
/// Maximum number of messages in one write.
const MESSAGES_PER_WRITE: usize = 4;
/// Size of the buffer for inflated data, in bytes.
const INFLATED_BYTES: usize = 64 * 1024;
/// Masking key of all frames. The work of the server does not depend on it.
const MASK: [u8; 4] = [0x37, 0xfa, 0x21, 0x3d];
/// End of a flushed deflate stream, which is not sent.
const FLUSH_END: [u8; 4] = [0, 0, 0xff, 0xff];
/// Bit of the first byte of a frame that marks the end of a message.
const FIN: u8 = 0x80;
/// Bit of the first byte of a frame that marks a compressed message.
const COMPRESSED: u8 = 0x40;
/// Opcode of a binary message.
const BINARY: u8 = 2;

/// Kind of WebSocket connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// Frames without compression.
    Plain,
    /// Both sides compress their messages with permessage-deflate.
    Deflate,
}

impl Mode {
    /// Returns the name on the command line and in the results.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Mode::Plain => "plain",
            Mode::Deflate => "deflate",
        }
    }

    /// Returns the mode with this name.
    pub(crate) fn named(name: &str) -> std::result::Result<Self, &'static str> {
        let found = [Mode::Plain, Mode::Deflate]
            .into_iter()
            .find(|mode| mode.name() == name);
        found.ok_or("must be plain or deflate")
    }
}

/// Both directions of a WebSocket connection.
#[derive(Debug, Default)]
pub(crate) struct Frames {
    /// Frames that the socket has not taken. The rest starts at `unsent_at`.
    unsent: Vec<u8>,
    unsent_at: usize,
    /// Start of an incomplete header from the server.
    header: Vec<u8>,
    /// Number of payload bytes of the current frame that have not arrived yet.
    left: u64,
    /// Whether the current frame is the last one of its message.
    is_last: bool,
    /// Whether the current message is compressed.
    is_compressed: bool,
    deflate: Option<Deflate>,
}

#[derive(Debug)]
struct Deflate {
    compressor: Compress,
    decompressor: Decompress,
    buffer: Vec<u8>,
}

impl Frames {
    /// Makes the handshake on a blocking socket. Returns the connection and its INFO line.
    ///
    /// # Errors
    /// Returns an error if the server refuses the connection or the compression.
    pub(crate) fn open(
        socket: &mut (impl Read + Write),
        host: &str,
        mode: Mode,
    ) -> Result<(Self, String)> {
        let offer = match mode {
            Mode::Plain => "",
            Mode::Deflate => {
                "Sec-WebSocket-Extensions: permessage-deflate; server_no_context_takeover; client_no_context_takeover\r\n"
            }
        };
        let request = format!(
            "GET / HTTP/1.1\r\nHost: {host}\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
             Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\n{offer}\r\n"
        );
        socket.write_all(request.as_bytes())?;
        let (mut head, mut byte) = (String::new(), [0]);
        while !head.ends_with("\r\n\r\n") {
            socket.read_exact(&mut byte)?;
            head.push(byte[0].into());
            if head.ends_with('\n') && !head.starts_with("HTTP/1.1 101 ") {
                return Err(format!("no WebSocket but {head:?}").into());
            }
        }
        let mut frames = Frames::default();
        if mode == Mode::Deflate {
            if !head.contains("permessage-deflate") {
                return Err("the server does not allow compression".into());
            }
            frames.deflate = Some(Deflate {
                compressor: Compress::new(Compression::fast(), false),
                decompressor: Decompress::new(false),
                buffer: vec![0; INFLATED_BYTES],
            });
        }
        // The server sends nothing after INFO until the client has spoken.
        let (mut info, mut buffer) = (Vec::new(), [0; 1024]);
        while info.last() != Some(&b'\n') {
            match socket.read(&mut buffer)? {
                0 => return Err("the server closed the connection".into()),
                len => frames.take(&buffer[..len], &mut |bytes| Ok(info.write_all(bytes)?))?,
            }
        }
        Ok((frames, String::from_utf8_lossy(&info).into_owned()))
    }

    /// Returns whether frames wait for the socket. [`Frames::send`] writes them first.
    pub(crate) fn has_unsent(&self) -> bool {
        self.unsent_at < self.unsent.len()
    }

    /// Sends the start of `bytes`, and returns how many of them it has accepted.
    ///
    /// # Errors
    /// Returns the error of the socket. It is `WouldBlock` if earlier frames are still waiting.
    pub(crate) fn send(&mut self, socket: &mut impl Write, bytes: &[u8]) -> io::Result<usize> {
        self.flush(socket)?;
        let accepted = &bytes[..bytes.len().min(MESSAGES_PER_WRITE * MESSAGE_BYTES_MAX)];
        for message in accepted.chunks(MESSAGE_BYTES_MAX) {
            match &mut self.deflate {
                Some(deflate) => {
                    append_frame(&mut self.unsent, COMPRESSED, deflate.compress(message)?)
                }
                None => append_frame(&mut self.unsent, 0, message),
            }
        }
        match self.flush(socket) {
            Err(error) if error.kind() != ErrorKind::WouldBlock => Err(error),
            _ => Ok(accepted.len()),
        }
    }

    fn flush(&mut self, socket: &mut impl Write) -> io::Result<()> {
        if self.has_unsent() {
            self.unsent_at += socket.write(&self.unsent[self.unsent_at..])?;
        }
        if self.has_unsent() {
            return Err(ErrorKind::WouldBlock.into());
        }
        self.unsent.clear();
        self.unsent_at = 0;
        Ok(())
    }

    /// Passes the payload in the next `bytes` from the server to `sink`.
    ///
    /// # Errors
    /// Returns the error of `sink`, or an error for a frame that is not part of a binary message.
    pub(crate) fn take(
        &mut self,
        mut bytes: &[u8],
        sink: &mut impl FnMut(&[u8]) -> Result<()>,
    ) -> Result<()> {
        while let Some((&byte, rest)) = bytes.split_first() {
            if self.left == 0 {
                bytes = rest;
                if !self.take_header_byte(byte)? {
                    continue;
                }
            }
            let payload;
            (payload, bytes) = bytes.split_at(self.left.min(bytes.len() as u64) as usize);
            self.left -= payload.len() as u64;
            match self.deflate.as_mut().filter(|_| self.is_compressed) {
                Some(deflate) => deflate.inflate(payload, self.left == 0 && self.is_last, sink)?,
                None if payload.is_empty() => {}
                None => sink(payload)?,
            }
        }
        Ok(())
    }

    /// Adds a byte to the header. Returns whether that is complete.
    fn take_header_byte(&mut self, byte: u8) -> Result<bool> {
        self.header.push(byte);
        self.left = match self.header[1..] {
            [len @ 0..=125] => len.into(),
            [126, high, low] => u16::from_be_bytes([high, low]).into(),
            [127, ref len @ ..] if len.len() == 8 => u64::from_be_bytes(len.try_into()?),
            [128..=255] => return Err("the server sent a masked frame".into()),
            _ => return Ok(false),
        };
        let first = self.header[0];
        self.header.clear();
        self.is_last = first & FIN != 0;
        match first & !FIN {
            0 => {}
            BINARY => self.is_compressed = false,
            kind if kind == BINARY | COMPRESSED && self.deflate.is_some() => {
                self.is_compressed = true
            }
            8 => return Err("the server closed the connection".into()),
            _ => return Err(format!("the server sent a frame of the type {first:#x}").into()),
        }
        Ok(true)
    }
}

impl Deflate {
    fn compress(&mut self, message: &[u8]) -> io::Result<&[u8]> {
        self.compressor.reset();
        self.compressor
            .compress(message, &mut self.buffer, FlushCompress::Sync)?;
        Ok(&self.buffer[..self.compressor.total_out() as usize - FLUSH_END.len()])
    }

    /// Inflates a part of a message into `sink`. `is_end` tells whether it is the last part.
    fn inflate(
        &mut self,
        part: &[u8],
        is_end: bool,
        sink: &mut impl FnMut(&[u8]) -> Result<()>,
    ) -> Result<()> {
        let stream = &mut self.decompressor;
        for mut input in [part, if is_end { &FLUSH_END } else { &[] }] {
            loop {
                let before = (stream.total_in(), stream.total_out());
                stream.decompress(input, &mut self.buffer, FlushDecompress::None)?;
                input = &input[(stream.total_in() - before.0) as usize..];
                match (stream.total_out() - before.1) as usize {
                    0 => break,
                    len => sink(&self.buffer[..len])?,
                }
            }
        }
        if is_end {
            stream.reset(false);
        }
        Ok(())
    }
}

/// Appends a binary message of less than 64 KiB. `flags` is 0 or [`COMPRESSED`].
fn append_frame(frames: &mut Vec<u8>, flags: u8, payload: &[u8]) {
    frames.push(FIN | flags | BINARY);
    match (payload.len() as u16).to_be_bytes() {
        [0, len @ ..126] => frames.push(0x80 | len),
        [high, low] => frames.extend([0x80 | 126, high, low]),
    }
    frames.extend(MASK);
    let start = frames.len();
    frames.extend_from_slice(payload);
    let (words, rest) = frames[start..].as_chunks_mut();
    for word in words {
        *word = (u32::from_ne_bytes(*word) ^ u32::from_ne_bytes(MASK)).to_ne_bytes();
    }
    rest.iter_mut()
        .zip(MASK)
        .for_each(|(byte, key)| *byte ^= key);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Socket of a server that has sent `incoming`, and that takes 1000 bytes with each write.
    struct Socket<'a> {
        incoming: &'a [u8],
        outgoing: Vec<u8>,
    }

    impl Read for Socket<'_> {
        fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
            self.incoming.read(into)
        }
    }

    impl Write for Socket<'_> {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.outgoing.write(&bytes[..bytes.len().min(1000)])
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    /// Turns the frames of a client into those of a server by removing their masks.
    fn unmasked(mut bytes: &[u8]) -> Vec<u8> {
        let mut frames = Vec::new();
        while let [first, second, high, low, ..] = *bytes {
            let (end, len) = match second & 0x7f {
                126 => (4, usize::from(u16::from_be_bytes([high, low]))),
                len => (2, usize::from(len)),
            };
            frames.extend(&[first, second & 0x7f, high, low][..end]);
            let (key, payload) = bytes[end..][..4 + len].split_at(4);
            frames.extend(
                payload
                    .iter()
                    .zip(key.iter().cycle())
                    .map(|(byte, key)| byte ^ key),
            );
            bytes = &bytes[end + 4 + len..];
        }
        frames
    }

    #[test]
    fn sent_bytes_arrive_after_partial_writes_and_reads() {
        let data: Vec<u8> = (0..70_003_u32)
            .map(|at| (at % 251 * (at / 999)) as u8)
            .collect();
        for mode in [Mode::Plain, Mode::Deflate] {
            let incoming =
                b"HTTP/1.1 101 OK\r\nX: permessage-deflate\r\n\r\n\x02\x02IN\x80\x04FO\r\n";
            let mut socket = Socket {
                incoming,
                outgoing: Vec::new(),
            };
            let (mut frames, info) = Frames::open(&mut socket, "h", mode).unwrap();
            assert_eq!(info, "INFO\r\n");
            socket.outgoing.clear();
            let mut rest = &data[..];
            while !rest.is_empty() || frames.has_unsent() {
                rest = &rest[frames.send(&mut socket, rest).unwrap_or(0)..];
            }
            assert_eq!(socket.outgoing.len() < data.len(), mode == Mode::Deflate);
            let mut got = Vec::new();
            for piece in unmasked(&socket.outgoing).chunks(3) {
                frames
                    .take(piece, &mut |bytes| Ok(got.write_all(bytes)?))
                    .unwrap();
            }
            assert!(got == data);
            assert!(frames.take(b"\x88\x00", &mut |_| Ok(())).is_err());
        }
    }

    #[test]
    fn a_refusal_or_a_missing_extension_is_an_error() {
        for incoming in [&b"INFO {}\r\n"[..], b"HTTP/1.1 101 OK\r\n\r\n\x82\x01\n"] {
            let mut socket = Socket {
                incoming,
                outgoing: Vec::new(),
            };
            assert!(Frames::open(&mut socket, "h", Mode::Deflate).is_err());
        }
    }
}
