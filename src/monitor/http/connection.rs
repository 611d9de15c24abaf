//! Serves one HTTP connection of the monitoring port.
//!
//! Each connection has its own thread. Every wait has a deadline, and every buffer has a size
//! limit.

use std::io;
use std::net::TcpStream;
use std::time::{Duration, Instant};

use super::connection_limit::IdleMarker;
use super::head::{Body, HEAD_BYTES_MAX, Head, TOO_LARGE, find_head_end};
use super::request_handler::RequestHandler;
use super::response::{ResponseFormat, encode_head_error};
use super::stream::HttpStream;
use crate::tls::TlsServer;

/// Timeout for receiving a request's headers. Measured from accept for the first request, and from
/// the first byte for later ones.
pub(super) const HEAD_TIMEOUT: Duration = Duration::from_secs(5);
/// Idle timeout for keep-alive connections. It exceeds load balancer idle timeouts (at most 10
/// minutes), so that the server does not close a connection just as it is being reused.
const IDLE_TIMEOUT: Duration = Duration::from_secs(11 * 60);
/// Timeout for sending a complete response.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long to drain input before closing a connection. Closing with unread input causes a TCP
/// reset, which could make the client lose the response.
const LINGER_TIMEOUT: Duration = Duration::from_millis(500);
/// Maximum request body size to read and discard, in bytes. A larger body causes the connection to
/// be closed after the request.
const BODY_BYTES_MAX: u64 = 64 * 1024;

/// Serves the requests of one connection until the client or the server closes it.
///
/// # Errors
///
/// Returns an error if the connection breaks or a timeout passes.
pub(super) fn serve_connection(
    stream: &TcpStream,
    tls: Option<&TlsServer>,
    idle_marker: &IdleMarker<'_>,
    accepted: Instant,
    request_handler: &RequestHandler,
) -> io::Result<()> {
    let mut deadline = accepted + HEAD_TIMEOUT;
    let mut reader = Reader {
        stream: HttpStream::open(stream, tls, deadline)?,
        buffer: Vec::new(),
    };
    loop {
        idle_marker.set_idle_from(Instant::now());
        let head = match reader.head(deadline)? {
            HeadResult::Closed => return Ok(()),
            HeadResult::TooLarge => Err(TOO_LARGE),
            HeadResult::Head(length) => {
                let bytes: Vec<u8> = reader.buffer.drain(..length).collect();
                Head::parse(&bytes)
            }
        };
        let head = match head {
            Ok(head) => head,
            Err(status) => {
                reader
                    .stream
                    .write(&encode_head_error(status), Instant::now() + HEAD_TIMEOUT)?;
                return reader.linger();
            }
        };
        let is_body_read = match head.body {
            Body::Sized(length) if length <= BODY_BYTES_MAX => {
                reader.skip(length, Instant::now() + HEAD_TIMEOUT)?;
                true
            }
            _ => false,
        };
        let keeps_connection = head.wants_keep_alive && is_body_read;
        idle_marker.set_busy();
        let format = ResponseFormat {
            is_http_1_0: head.is_http_1_0,
            wants_head_only: head.wants_head_only,
            keeps_connection,
        };
        let encoded = request_handler.response(&head, format)?;
        // A client that reads slowly keeps its connection for this time. After that, a new
        // connection may replace it.
        idle_marker.set_idle_from(Instant::now() + HEAD_TIMEOUT);
        reader
            .stream
            .write(encoded.bytes(), Instant::now() + WRITE_TIMEOUT)?;
        drop(encoded);
        if !keeps_connection {
            return if is_body_read {
                reader.stream.finish()
            } else {
                reader.linger()
            };
        }
        deadline = Instant::now() + IDLE_TIMEOUT;
    }
}

/// Result of reading a request head.
enum HeadResult {
    /// A complete request head is buffered. Holds its length in bytes.
    Head(usize),
    /// The head is longer than [`HEAD_BYTES_MAX`].
    TooLarge,
    /// The client closed the connection.
    Closed,
}

struct Reader<'a> {
    stream: HttpStream<'a>,
    /// Received bytes that have not been processed yet, at most [`HEAD_BYTES_MAX`].
    buffer: Vec<u8>,
}

impl Reader<'_> {
    /// Reads until the buffer contains a complete request head.
    ///
    /// The first byte must arrive before `deadline`, and the rest within [`HEAD_TIMEOUT`] after it.
    fn head(&mut self, mut deadline: Instant) -> io::Result<HeadResult> {
        let mut searched = 0;
        if !self.buffer.is_empty() {
            deadline = deadline.min(Instant::now() + HEAD_TIMEOUT);
        }
        loop {
            if let Some(length) = find_head_end(&self.buffer, searched) {
                return Ok(HeadResult::Head(length));
            }
            searched = self.buffer.len();
            let Some(room) = HEAD_BYTES_MAX
                .checked_sub(searched)
                .filter(|&room| room > 0)
            else {
                return Ok(HeadResult::TooLarge);
            };
            if self.read(room, deadline)? == 0 {
                return Ok(HeadResult::Closed);
            }
            if searched == 0 {
                deadline = deadline.min(Instant::now() + HEAD_TIMEOUT);
            }
        }
    }

    /// Reads at most `room` bytes into the buffer.
    fn read(&mut self, room: usize, deadline: Instant) -> io::Result<usize> {
        let mut chunk = [0; 2048];
        let room = room.min(chunk.len());
        let count = self.stream.read(&mut chunk[..room], deadline)?;
        self.buffer.extend_from_slice(&chunk[..count]);
        Ok(count)
    }

    /// Reads and discards a request body.
    fn skip(&mut self, length: u64, deadline: Instant) -> io::Result<()> {
        let here = usize::try_from(length)
            .unwrap_or(usize::MAX)
            .min(self.buffer.len());
        self.buffer.drain(..here);
        let mut left = usize::try_from(length)
            .unwrap_or(usize::MAX)
            .saturating_sub(here);
        let mut chunk = [0; 2048];
        while left > 0 {
            let room = left.min(chunk.len());
            match self.stream.read(&mut chunk[..room], deadline)? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                count => left -= count,
            }
        }
        Ok(())
    }

    /// Closes a connection on which the client may still be sending. Input is discarded for a short
    /// time first, because unread input would reset the connection and the client could lose the
    /// response.
    fn linger(&mut self) -> io::Result<()> {
        self.stream.finish()?;
        let deadline = Instant::now() + LINGER_TIMEOUT;
        let mut chunk = [0; 2048];
        let mut left = BODY_BYTES_MAX;
        while left > 0 {
            match self.stream.read(&mut chunk, deadline)? {
                0 => break,
                count => left = left.saturating_sub(count as u64),
            }
        }
        Ok(())
    }
}
