//! TCP or TLS stream of one HTTP connection. No operation blocks.

use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::Arc;

use gnatsd_access::tls::{Scratch, Session};

/// Buffers for TLS that the connections of a thread share. `None` before their first use.
pub(super) type Buffers = Option<Scratch>;

/// TCP or TLS stream to an HTTP client. Dropping it closes the connection.
pub(super) struct HttpStream {
    /// Socket. Only a worker that runs a step of the handshake has another strong reference.
    pub(super) socket: Arc<TcpStream>,
    /// TLS session. `None` without TLS, and while a worker has it.
    pub(super) session: Option<Box<Session>>,
}

impl HttpStream {
    /// Reads data and returns its length. 0 means that the client has closed the connection.
    ///
    /// # Errors
    ///
    /// Returns `WouldBlock` if no data has arrived, or the error of a broken connection.
    pub(super) fn read(&mut self, into: &mut [u8], buffers: &mut Buffers) -> io::Result<usize> {
        let mut socket = &*self.socket;
        match &mut self.session {
            None => socket.read(into),
            Some(session) => session.receive(&mut socket, into, buffers.get_or_insert_default()),
        }
    }

    /// Returns whether [`read`](Self::read) has a result although the socket may be empty.
    pub(super) fn has_plaintext(&self) -> bool {
        self.session.as_ref().is_some_and(|tls| tls.has_plaintext())
    }

    /// Returns the size of the buffers for TLS in bytes.
    pub(super) fn held_bytes(&self) -> usize {
        self.session.as_ref().map_or(0, |tls| tls.buffered_bytes())
    }

    /// Writes a part of `bytes`, which are not empty, and returns its length.
    ///
    /// # Errors
    ///
    /// Returns `WouldBlock` if the socket is full, or the error of a broken connection.
    pub(super) fn write(&mut self, bytes: &[u8], buffers: &mut Buffers) -> io::Result<usize> {
        let (mut socket, slices) = (&*self.socket, [IoSlice::new(bytes)]);
        let count = match &mut self.session {
            None => socket.write(bytes)?,
            Some(session) => session.send(&mut socket, &slices, buffers.get_or_insert_default())?,
        };
        match count {
            0 => Err(ErrorKind::WriteZero.into()),
            count => Ok(count),
        }
    }

    /// Sends the encrypted data that the socket has not accepted yet.
    ///
    /// # Errors
    ///
    /// Returns `WouldBlock` if some is left, or the error of a broken connection.
    pub(super) fn flush(&mut self) -> io::Result<()> {
        let session = self.session.as_mut();
        match session.map_or(Ok(true), |session| session.flush(&mut &*self.socket))? {
            true => Ok(()),
            false => Err(ErrorKind::WouldBlock.into()),
        }
    }

    /// Shuts down the write half of the connection. Data already written is still delivered.
    ///
    /// # Errors
    ///
    /// Returns an error if the connection is already broken.
    pub(super) fn finish(&mut self) -> io::Result<()> {
        if let Some(session) = &mut self.session {
            session.close_notify(&mut &*self.socket);
        }
        self.socket.shutdown(Shutdown::Write)
    }
}
