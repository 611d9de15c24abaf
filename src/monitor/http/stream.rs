//! TCP or TLS stream of one HTTP connection. Every operation has a deadline.

use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::{Duration, Instant};

use crate::tls::{Scratch, Session, Step, TlsServer};

/// Type of a TLS handshake record. It is the first byte that a TLS client sends.
const TLS_HANDSHAKE_RECORD: u8 = 0x16;
/// Response to an unencrypted HTTP request on the HTTPS port. Source: Go's net/http.
const NOT_HTTPS: &[u8] =
    b"HTTP/1.0 400 Bad Request\r\n\r\nClient sent an HTTP request to an HTTPS server.\n";

/// TCP or TLS stream to an HTTP client.
pub(super) struct HttpStream<'a> {
    stream: &'a TcpStream,
    tls: Option<Box<Tls>>,
}

struct Tls {
    session: Session,
    scratch: Scratch,
}

impl<'a> HttpStream<'a> {
    /// Wraps an accepted connection, performing the TLS handshake if `tls` is set.
    ///
    /// # Errors
    ///
    /// Returns an error if the handshake fails or times out. A plaintext client is sent an HTTP
    /// error first.
    pub(super) fn open(
        stream: &'a TcpStream,
        tls: Option<&TlsServer>,
        deadline: Instant,
    ) -> io::Result<Self> {
        let mut connection = HttpStream { stream, tls: None };
        let Some(server) = tls else {
            return Ok(connection);
        };
        let mut first = [0];
        stream.set_read_timeout(time_left(deadline)?)?;
        if stream.peek(&mut first)? == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        if first[0] != TLS_HANDSHAKE_RECORD {
            connection.write(NOT_HTTPS, deadline)?;
            return Err(ErrorKind::InvalidData.into());
        }
        let mut tls = Box::new(Tls {
            session: server.session(),
            scratch: Scratch::default(),
        });
        loop {
            stream.set_read_timeout(time_left(deadline)?)?;
            stream.set_write_timeout(time_left(deadline)?)?;
            let mut socket = stream;
            match tls.session.handshake(&mut socket, &mut tls.scratch) {
                Step::Done => break,
                Step::Blocked { .. } => {}
                Step::Failed(text) => return Err(io::Error::other(text)),
            }
        }
        connection.tls = Some(tls);
        Ok(connection)
    }

    /// Waits for data and returns the number of bytes read. 0 means that the client closed the
    /// connection.
    ///
    /// # Errors
    ///
    /// Returns an error if the connection breaks or `deadline` passes without data.
    pub(super) fn read(&mut self, into: &mut [u8], deadline: Instant) -> io::Result<usize> {
        loop {
            self.stream.set_read_timeout(time_left(deadline)?)?;
            let mut socket = self.stream;
            let read = match &mut self.tls {
                None => socket.read(into),
                Some(tls) => tls.session.receive(&mut socket, into, &mut tls.scratch),
            };
            match read {
                Err(e) if is_transient(&e) => {}
                result => return result,
            }
        }
    }

    /// Writes all bytes.
    ///
    /// # Errors
    ///
    /// Returns an error if the connection breaks or `deadline` passes first.
    pub(super) fn write(&mut self, mut bytes: &[u8], deadline: Instant) -> io::Result<()> {
        while !bytes.is_empty() || self.tls.as_ref().is_some_and(|t| t.session.has_unsent()) {
            self.stream.set_write_timeout(time_left(deadline)?)?;
            let mut socket = self.stream;
            let written = match &mut self.tls {
                None => socket.write(bytes),
                Some(tls) if bytes.is_empty() => tls.session.flush(&mut socket).map(|_| 0),
                Some(tls) => {
                    let slices = [IoSlice::new(bytes)];
                    tls.session.send(&mut socket, &slices, &mut tls.scratch)
                }
            };
            match written {
                Ok(0) if !bytes.is_empty() => return Err(ErrorKind::WriteZero.into()),
                Ok(count) => bytes = bytes.get(count..).unwrap_or_default(),
                Err(e) if is_transient(&e) => {}
                Err(e) => return Err(e),
            }
        }
        Ok(())
    }

    /// Shuts down the write half of the connection. Data already written is still delivered.
    ///
    /// # Errors
    ///
    /// Returns an error if the connection is already broken.
    pub(super) fn finish(&mut self) -> io::Result<()> {
        let mut socket = self.stream;
        if let Some(tls) = &mut self.tls {
            tls.session.close_notify(&mut socket);
        }
        self.stream.shutdown(Shutdown::Write)
    }
}

/// Returns whether an I/O error is retryable. This includes socket timeouts, because the deadline
/// is checked separately.
fn is_transient(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::Interrupted | ErrorKind::WouldBlock | ErrorKind::TimedOut
    )
}

/// Returns the time until `deadline`, for use as a socket timeout. Returns an error if the deadline
/// has passed.
fn time_left(deadline: Instant) -> io::Result<Option<Duration>> {
    let left = deadline.saturating_duration_since(Instant::now());
    if left.is_zero() {
        Err(ErrorKind::TimedOut.into())
    } else {
        Ok(Some(left))
    }
}
