//! Receives the first TLS record of a client, before any memory or CPU time is spent on a TLS
//! session.

use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;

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
}

/// State of a client's first TLS record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HelloState {
    /// No new data has arrived.
    NoData,
    /// New data has arrived, but the record is not complete yet. The data was moved to the buffer,
    /// because the socket would otherwise stay readable.
    Partial,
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

    /// Checks how much of the first TLS record has arrived. A record that arrives in one piece is
    /// left in the socket.
    pub(super) fn poll(&mut self, stream: &TcpStream) -> HelloState {
        if is_processable(&self.bytes) {
            return HelloState::Ready;
        }
        let mut buffer = [0; HELLO_BYTES_MAX];
        let held_len = self.bytes.len();
        let room = &mut buffer[held_len..];
        let result = match held_len {
            0 => stream.peek(room),
            _ => (&*stream).read(room),
        };
        let len = match result {
            Ok(0) => return HelloState::Closed,
            Ok(len) => len,
            Err(error) if is_blocked(&error) => return HelloState::NoData,
            Err(_) => return HelloState::Closed,
        };
        let new = &room[..len];
        if held_len == 0 {
            if new.first() != Some(&RECORD_HANDSHAKE) {
                return HelloState::Clear;
            }
            if is_processable(new) {
                return HelloState::Ready;
            }
            // More data may have arrived since. The next call receives it.
            if !matches!((&*stream).read(&mut room[..len]), Ok(n) if n == len) {
                return HelloState::Closed;
            }
        }
        self.bytes.reserve_exact(len);
        self.bytes.extend_from_slice(&room[..len]);
        if is_processable(&self.bytes) {
            HelloState::Ready
        } else {
            HelloState::Partial
        }
    }
}

/// Returns `true` if the socket is still open and has no data to read.
pub(super) fn is_silent(stream: &TcpStream) -> bool {
    matches!(stream.peek(&mut [0]), Err(error) if is_blocked(&error))
}

fn is_blocked(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted)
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

/// Stream for a TLS handshake that reads the data buffered in [`Hello`] before reading from the
/// socket.
#[derive(Debug)]
pub(super) struct HandshakeStream<'a> {
    pub(super) hello: &'a mut Hello,
    pub(super) stream: &'a TcpStream,
    /// Whether any data has been read or written.
    pub(super) has_transferred: bool,
}

impl Read for HandshakeStream<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let first = &mut self.hello.bytes;
        let len = if first.is_empty() {
            self.stream.read(into)?
        } else {
            let len = first.len().min(into.len());
            into[..len].copy_from_slice(&first[..len]);
            first.drain(..len);
            if first.is_empty() {
                *first = Vec::new();
            }
            len
        };
        self.has_transferred |= len > 0;
        Ok(len)
    }
}

impl Write for HandshakeStream<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let len = self.stream.write(bytes)?;
        self.has_transferred |= len > 0;
        Ok(len)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{Shutdown, TcpListener};
    use std::time::{Duration, Instant};

    fn pair() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let client =
            TcpStream::connect(listener.local_addr().expect("an address")).expect("connect");
        client.set_nodelay(true).expect("no delay");
        let (server, _) = listener.accept().expect("accept");
        server.set_nonblocking(true).expect("non-blocking");
        (client, server)
    }

    /// Polls until new data has arrived.
    fn poll(hello: &mut Hello, server: &TcpStream) -> HelloState {
        let end = Instant::now() + Duration::from_secs(10);
        loop {
            match hello.poll(server) {
                HelloState::NoData => assert!(Instant::now() < end, "nothing came"),
                first => return first,
            }
            std::thread::yield_now();
        }
    }

    fn record(content: usize) -> Vec<u8> {
        let len = u16::try_from(content).expect("a length").to_be_bytes();
        let mut record = vec![RECORD_HANDSHAKE, 3, 1, len[0], len[1]];
        record.resize(HEADER_BYTES + content, 7);
        record
    }

    #[test]
    fn partial_record_is_buffered() {
        let (mut client, server) = pair();
        let mut hello = Hello::default();
        assert_eq!(hello.poll(&server), HelloState::NoData);
        assert!(is_silent(&server));
        let sent = record(300);
        for piece in [&sent[..1], &sent[1..4], &sent[4..200]] {
            client.write_all(piece).expect("send");
            assert_eq!(poll(&mut hello, &server), HelloState::Partial);
            // Data that stayed in the socket would make it ready again and again.
            assert_eq!(hello.poll(&server), HelloState::NoData);
            assert!(is_silent(&server) && hello.buffered_bytes() > 0);
        }
        client.write_all(&sent[200..]).expect("send");
        assert_eq!(poll(&mut hello, &server), HelloState::Ready);
        assert_eq!(hello.poll(&server), HelloState::Ready, "and stays so");
        let mut wire = HandshakeStream {
            hello: &mut hello,
            stream: &server,
            has_transferred: false,
        };
        let mut read = vec![0; 1000];
        assert_eq!(wire.read(&mut read).expect("what was kept"), sent.len());
        assert_eq!(read[..sent.len()], sent[..]);
        assert!(wire.has_transferred);
        wire.has_transferred = false;
        let error = wire.read(&mut read).expect_err("nothing more");
        assert!(error.kind() == ErrorKind::WouldBlock && !wire.has_transferred);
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
            let (mut client, server) = pair();
            let mut hello = Hello::default();
            client.write_all(sent).expect("send");
            assert_eq!(
                poll(&mut hello, &server),
                HelloState::Ready,
                "{}",
                sent.len()
            );
            assert_eq!(hello.buffered_bytes(), 0);
            assert_eq!(server.peek(&mut [0; 8192]).expect("bytes"), sent.len());
        }
    }

    #[test]
    fn detects_clear_text_and_closed_connections() {
        let (mut client, server) = pair();
        let mut hello = Hello::default();
        client.write_all(b"CONNECT").expect("send");
        assert_eq!(poll(&mut hello, &server), HelloState::Clear);
        assert_eq!(server.peek(&mut [0; 100]).expect("bytes"), 7);
        let (mut client, server) = pair();
        client.write_all(&[22, 3]).expect("send");
        assert_eq!(poll(&mut hello, &server), HelloState::Partial);
        client.shutdown(Shutdown::Write).expect("shut down");
        assert_eq!(poll(&mut hello, &server), HelloState::Closed);
    }
}
