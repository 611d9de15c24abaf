//! Step of a TLS handshake that can run on another thread, because it needs no socket.

use std::io::{self, ErrorKind, Read, Write};

use gnatsd_access::tls::{Scratch, Session, Step};

/// TLS session together with the input for its next step.
#[derive(Debug)]
pub struct SlowStep {
    /// Id of the connection.
    pub(in crate::shard) cid: u64,
    pub(super) session: Box<Session>,
    /// Data that the client has sent.
    pub(super) input: Vec<u8>,
    /// Reason why the step has failed. `None` if it has succeeded or has not run yet.
    pub(super) error: Option<String>,
}

impl SlowStep {
    /// Feeds the input to the TLS session. The reply stays in the session until the shard sends it.
    pub(in crate::shard) fn run(&mut self, scratch: &mut Scratch) {
        if let Step::Failed(text) = self.session.handshake(&mut Input(&self.input), scratch) {
            self.error = Some(text);
        }
        self.input = Vec::new();
    }
}

/// In-memory stand-in for a socket. Reads come from a slice, and writes always return `WouldBlock`.
struct Input<'a>(&'a [u8]);

impl Read for Input<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        match self.0.read(into) {
            Ok(0) => Err(ErrorKind::WouldBlock.into()),
            result => result,
        }
    }
}

impl Write for Input<'_> {
    fn write(&mut self, _bytes: &[u8]) -> io::Result<usize> {
        Err(ErrorKind::WouldBlock.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
