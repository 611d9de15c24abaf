//! Takes the PROXY header from the start of a connection, and leaves the data behind it.

use std::net::SocketAddr;

use gnatsd_access::proxy::{self, PARSED_BYTES_MAX, Parsed};

use super::wire::{Wire, is_blocked};

/// Number of bytes for one read that discards a part of the header.
const READ_BYTES: usize = 4096;

/// Incomplete header. Its extensions are discarded, so it holds at most [`PARSED_BYTES_MAX`] bytes.
#[derive(Debug, Default)]
pub(super) struct ProxyHeader {
    /// Start of the header. It was taken from the socket, which would otherwise stay readable.
    taken: Vec<u8>,
    /// Address of the client, and the number of bytes of the header that are still to come. `None`
    /// until the header is parsed.
    rest: Option<(Option<SocketAddr>, usize)>,
}

/// Result of [`ProxyHeader::poll`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HeaderState {
    /// More input is needed.
    Incomplete,
    /// There is no header. These first bytes looked like one, and are no longer in the socket.
    Absent(&'static [u8]),
    /// The whole header has been read. It may name a client.
    Read(Option<SocketAddr>),
    /// The header is invalid or cut off, for this reason.
    Failed(&'static str),
}

impl ProxyHeader {
    pub(super) fn has_begun(&self) -> bool {
        !self.taken.is_empty() || self.rest.is_some()
    }

    /// Reads what has arrived of the header.
    pub(super) fn poll(&mut self, wire: &mut impl Wire) -> HeaderState {
        if self.rest.is_none()
            && let Some(state) = self.parse(wire)
        {
            return state;
        }
        let mut buffer = [0; READ_BYTES];
        while let Some((source, left)) = &mut self.rest {
            if *left == 0 {
                return HeaderState::Read(*source);
            }
            match wire.read(&mut buffer[..READ_BYTES.min(*left)]) {
                Ok(len @ 1..) => *left -= len,
                Err(error) if is_blocked(&error) => break,
                Ok(0) | Err(_) => return HeaderState::Failed("unexpected EOF"),
            }
        }
        HeaderState::Incomplete
    }

    /// Parses the input so far. Returns `None` after it has set `rest`.
    fn parse(&mut self, wire: &mut impl Wire) -> Option<HeaderState> {
        let (mut buffer, held) = ([0; PARSED_BYTES_MAX], self.taken.len());
        buffer[..held].copy_from_slice(&self.taken);
        let end = match wire.peek(&mut buffer[held..]) {
            Ok(len @ 1..) => held + len,
            Err(error) if is_blocked(&error) => return Some(HeaderState::Incomplete),
            // The next phase reports the end of a silent connection.
            _ if held == 0 => return Some(HeaderState::Absent(&[])),
            _ => return Some(HeaderState::Failed("unexpected EOF")),
        };
        let state = match proxy::parse(&buffer[..end]) {
            Parsed::Header { source, len } => {
                self.rest = Some((source, len - held));
                return None;
            }
            Parsed::Absent => return proxy::signature_start(&self.taken).map(HeaderState::Absent),
            Parsed::Incomplete => HeaderState::Incomplete,
            Parsed::Invalid(reason) => HeaderState::Failed(reason),
        };
        self.taken.extend_from_slice(&buffer[held..end]);
        match wire.read(&mut buffer[held..end]) {
            Ok(len) if held + len == end => Some(state),
            _ => Some(HeaderState::Failed("unexpected EOF")),
        }
    }
}
