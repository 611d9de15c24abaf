//! The two sides of a TLS connection in rustls, which have different types there.
//!
//! The server side is used for clients, so it is stored in place. The client side exists only on
//! connections to other servers.

use std::io::{self, ErrorKind};
use std::ops::Deref;

use rustls::CommonState;
use rustls::client::{ClientConnectionData, UnbufferedClientConnection};
use rustls::server::{ServerConnectionData, UnbufferedServerConnection};
use rustls::unbuffered::{ConnectionState, EncryptError, UnbufferedStatus, WriteTraffic};

/// A rustls connection in either the server or the client role.
#[allow(
    clippy::large_enum_variant,
    reason = "a client connection should not need a second allocation"
)]
pub(super) enum Endpoint {
    /// Server side of an inbound TLS connection.
    Server(UnbufferedServerConnection),
    /// Client side of an outbound TLS connection.
    Client(Box<UnbufferedClientConnection>),
}

impl Endpoint {
    /// Returns a writer for encrypting outgoing data.
    ///
    /// `held` must contain any input that rustls has seen but not consumed, such as a partial
    /// message.
    pub(super) fn writer<'a>(&'a mut self, held: &'a mut [u8]) -> io::Result<Writer<'a>> {
        match self {
            Endpoint::Server(tls) => writer(tls, held).map(Writer::Server),
            Endpoint::Client(tls) => writer(&mut **tls, held).map(Writer::Client),
        }
    }
}

/// Exposes the state common to TLS clients and servers, such as the negotiated version.
impl Deref for Endpoint {
    type Target = CommonState;

    fn deref(&self) -> &CommonState {
        match self {
            Endpoint::Server(tls) => tls,
            Endpoint::Client(tls) => tls,
        }
    }
}

/// Common interface for feeding received TLS records to a rustls client or server connection.
pub(super) trait Records {
    /// rustls connection data type for this role (client or server).
    type Data;

    /// Processes records until rustls reports a new state.
    fn process<'c, 'i>(
        &'c mut self,
        received: &'i mut [u8],
    ) -> UnbufferedStatus<'c, 'i, Self::Data>;
}

impl Records for UnbufferedServerConnection {
    type Data = ServerConnectionData;

    fn process<'c, 'i>(
        &'c mut self,
        received: &'i mut [u8],
    ) -> UnbufferedStatus<'c, 'i, Self::Data> {
        self.process_tls_records(received)
    }
}

impl Records for UnbufferedClientConnection {
    type Data = ClientConnectionData;

    fn process<'c, 'i>(
        &'c mut self,
        received: &'i mut [u8],
    ) -> UnbufferedStatus<'c, 'i, Self::Data> {
        self.process_tls_records(received)
    }
}

/// Encrypts outgoing data on a TLS connection.
pub(super) enum Writer<'a> {
    Server(WriteTraffic<'a, ServerConnectionData>),
    Client(WriteTraffic<'a, ClientConnectionData>),
}

impl Writer<'_> {
    /// Writes `plain` as one TLS record to `into`, and returns the length of the record in bytes.
    pub(super) fn encrypt(&mut self, plain: &[u8], into: &mut [u8]) -> Result<usize, EncryptError> {
        match self {
            Writer::Server(writer) => writer.encrypt(plain, into),
            Writer::Client(writer) => writer.encrypt(plain, into),
        }
    }

    /// Writes a close_notify alert to `into`, and returns its length in bytes.
    pub(super) fn close_notify(&mut self, into: &mut [u8]) -> Result<usize, EncryptError> {
        match self {
            Writer::Server(writer) => writer.queue_close_notify(into),
            Writer::Client(writer) => writer.queue_close_notify(into),
        }
    }
}

fn writer<'a, R: Records>(
    tls: &'a mut R,
    held: &'a mut [u8],
) -> io::Result<WriteTraffic<'a, R::Data>> {
    match tls.process(held).state {
        Ok(ConnectionState::WriteTraffic(writer)) => Ok(writer),
        Ok(_) => Err(ErrorKind::BrokenPipe.into()),
        Err(error) => Err(io::Error::new(ErrorKind::InvalidData, error)),
    }
}
