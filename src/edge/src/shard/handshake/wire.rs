//! Byte stream on which a handshake runs.

use std::io::{self, ErrorKind, Read, Write};
use std::net::Shutdown;

/// Non-blocking connection to a peer. It is a socket in the server, and memory in the tests.
pub(in crate::shard) trait Wire: Read + Write {
    /// Copies input like `read`, but leaves it for the next call.
    fn peek(&self, into: &mut [u8]) -> io::Result<usize>;

    /// Closes one direction or both. Does nothing if the peer has already closed the connection.
    fn shut_down(&mut self, how: Shutdown);
}

/// Returns whether an operation has failed only because the wire is not ready.
pub(super) fn is_blocked(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted)
}
