//! Receives the first TLS record of a client, before any memory or CPU time is spent on a TLS
//! session.

use std::io::{self, Read, Write};

use super::wire::{Wire, is_blocked};

/// First byte of a TLS handshake record.
const RECORD_HANDSHAKE: u8 = 0x16;
/// Record headers with a major version at or above this value are not TLS.
const VERSION_END: u8 = 0x10;
/// Length of a TLS record header in bytes: type, version and length.
const HEADER_BYTES: usize = 5;
/// Maximum number of bytes to buffer from a client's first TLS record.
///
/// A `ClientHello` is usually a few hundred bytes, or a few thousand with a large ticket or key
/// share. Longer records are fed to the TLS session in pieces.
const HELLO_BYTES_MAX: usize = 4096;

/// Buffer for an incomplete first TLS record. It uses no memory while it is empty.
#[derive(Debug, Default)]
pub(super) struct Hello {
    bytes: Vec<u8>,
    /// Whether the client has sent the start of a TLS record.
    has_begun: bool,
}

/// State of a client's first TLS record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HelloState {
    /// The record is not complete yet. Its start was moved to the buffer, because the socket would
    /// otherwise stay readable.
    Incomplete,
    /// The data is ready for the TLS session: a complete record, the start of a long one, or
    /// invalid TLS.
    Ready,
    /// The client does not use TLS. Its data was left in the socket.
    Clear,
    /// The connection is closed or broken.
    Closed,
}

impl Hello {
    /// Returns the allocated memory in bytes.
    pub(super) fn buffered_bytes(&self) -> usize {
        self.bytes.capacity()
    }

    pub(super) fn has_begun(&self) -> bool {
        self.has_begun
    }

    /// Returns a stream that reads the buffered bytes before those of `wire`.
    pub(super) fn in_front_of<'a, W: Wire>(&'a mut self, wire: &'a mut W) -> Replay<'a, W> {
        let first = &mut self.bytes;
        Replay { first, wire }
    }

    /// Checks how much of the first TLS record has arrived. A record that arrives in one piece is
    /// left in the socket.
    pub(super) fn poll(&mut self, wire: &mut impl Wire) -> HelloState {
        if is_processable(&self.bytes) {
            return HelloState::Ready;
        }
        let mut buffer = [0; HELLO_BYTES_MAX];
        let held_len = self.bytes.len();
        let room = &mut buffer[held_len..];
        let result = match held_len {
            0 => wire.peek(room),
            _ => wire.read(room),
        };
        let len = match result {
            Ok(0) => return HelloState::Closed,
            Ok(len) => len,
            Err(error) if is_blocked(&error) => return HelloState::Incomplete,
            Err(_) => return HelloState::Closed,
        };
        let new = &room[..len];
        if held_len == 0 {
            if new.first() != Some(&RECORD_HANDSHAKE) {
                return HelloState::Clear;
            }
            self.has_begun = true;
            if is_processable(new) {
                return HelloState::Ready;
            }
            // More data may have arrived since. The next call receives it.
            if !matches!(wire.read(&mut room[..len]), Ok(n) if n == len) {
                return HelloState::Closed;
            }
        }
        self.bytes.reserve_exact(len);
        self.bytes.extend_from_slice(&room[..len]);
        if is_processable(&self.bytes) {
            HelloState::Ready
        } else {
            HelloState::Incomplete
        }
    }
}

/// Returns whether enough of the first record has arrived to hand it to a TLS session.
fn is_processable(bytes: &[u8]) -> bool {
    match *bytes {
        [_, major, ..] if major >= VERSION_END => true,
        [_, _, _, high, low, ..] => {
            let len = HEADER_BYTES + usize::from(u16::from_be_bytes([high, low]));
            bytes.len() >= len || len > HELLO_BYTES_MAX
        }
        _ => false,
    }
}

/// Stream that [`Hello::in_front_of`] returns.
#[derive(Debug)]
pub(super) struct Replay<'a, W> {
    first: &'a mut Vec<u8>,
    wire: &'a mut W,
}

impl<W: Wire> Read for Replay<'_, W> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.first.is_empty() {
            return self.wire.read(into);
        }
        let len = self.first.as_slice().read(into)?;
        *self.first = self.first[len..].to_vec();
        Ok(len)
    }
}

impl<W: Wire> Write for Replay<'_, W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.wire.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shard::handshake::tests::Pipe;

    fn record(content: usize) -> Vec<u8> {
        let len = u16::try_from(content).expect("a length").to_be_bytes();
        let mut record = vec![RECORD_HANDSHAKE, 3, 1, len[0], len[1]];
        record.resize(HEADER_BYTES + content, 7);
        record
    }

    #[test]
    fn partial_record_is_buffered() {
        let (mut hello, mut pipe) = (Hello::default(), Pipe::default());
        assert_eq!(hello.poll(&mut pipe), HelloState::Incomplete);
        assert!(!hello.has_begun());
        let sent = record(300);
        for piece in [&sent[..1], &sent[1..4], &sent[4..200]] {
            pipe.input.extend(piece);
            assert_eq!(hello.poll(&mut pipe), HelloState::Incomplete);
            // Data that stayed in the socket would make it ready again and again.
            assert!(pipe.input.is_empty() && hello.buffered_bytes() > 0 && hello.has_begun());
        }
        pipe.input.extend(&sent[200..]);
        assert_eq!(hello.poll(&mut pipe), HelloState::Ready);
        assert_eq!(hello.poll(&mut pipe), HelloState::Ready, "and stays so");
        let mut wire = hello.in_front_of(&mut pipe);
        let mut read = vec![0; 1000];
        assert_eq!(wire.read(&mut read[..10]).expect("what was kept"), 10);
        assert_eq!(wire.read(&mut read[10..]).expect("the rest"), 295);
        assert_eq!(read[..sent.len()], sent[..]);
        assert!(is_blocked(&wire.read(&mut read).expect_err("nothing more")));
        assert_eq!(hello.buffered_bytes(), 0);
    }

    #[test]
    fn processable_data_stays_in_the_socket() {
        let long = record(HELLO_BYTES_MAX);
        for sent in [
            &record(300)[..],
            &record(HELLO_BYTES_MAX - HEADER_BYTES),
            &long[..HEADER_BYTES],
            &[22, 0x47],
        ] {
            let (mut hello, mut pipe) = (Hello::default(), Pipe::with(sent));
            assert_eq!(hello.poll(&mut pipe), HelloState::Ready, "{}", sent.len());
            assert_eq!((hello.buffered_bytes(), pipe.input.len()), (0, sent.len()));
        }
    }

    #[test]
    fn detects_clear_text_and_closed_connections() {
        let (mut hello, mut pipe) = (Hello::default(), Pipe::with(b"CONNECT"));
        assert_eq!(hello.poll(&mut pipe), HelloState::Clear);
        assert_eq!(pipe.input.len(), 7);
        let mut pipe = Pipe::with(&[22, 3]);
        assert_eq!(hello.poll(&mut pipe), HelloState::Incomplete);
        pipe.has_ended = true;
        assert_eq!(hello.poll(&mut pipe), HelloState::Closed);
    }
}
