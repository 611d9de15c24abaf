//! One handshake in progress, with its socket and its place in the schedule.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::Instant;

use super::places::Place;
use crate::shard::handshake::{Handshake, Wire};
use crate::shard::sockets::Socket;

/// Connection whose handshake has not ended.
#[derive(Debug)]
pub(super) struct Pending {
    pub(super) socket: Socket,
    pub(super) handshake: Handshake,
    pub(super) start: Instant,
    /// Next timer of the handshake, and when it is due.
    pub(super) timer: (Instant, Timer),
    pub(super) place: Option<Place>,
    /// Whether the shard has started costly work for the handshake.
    pub(super) has_started: bool,
    /// Whether the handshake waits for its next step or for a place.
    pub(super) is_queued: bool,
    /// When the handshake last sent or received data.
    pub(super) last_transfer: Instant,
    /// Whether the deadline has passed, and the handshake ends if its next step transfers no data.
    /// A transfer clears the flag, and only the grace period limits the handshake then.
    pub(super) is_late: bool,
}

/// What happens when the timer of a handshake is due.
#[derive(Clone, Copy, Debug)]
pub(super) enum Timer {
    /// A client that has not started TLS gets INFO in plaintext. This deadline follows.
    Greeting(Instant),
    /// The handshake ends, or it gets a grace period if the shard has noticed the deadline late.
    Deadline,
    /// The handshake ends.
    End,
}

impl Pending {
    /// Returns when the handshake times out.
    pub(super) fn deadline(&self) -> Instant {
        match self.timer {
            (_, Timer::Greeting(at)) | (at, Timer::Deadline | Timer::End) => at,
        }
    }

    /// Lets the handshake use its socket, and records whether it has transferred data.
    pub(super) fn on_wire<R>(
        &mut self,
        work: impl FnOnce(&mut Handshake, &mut SocketWire<'_>) -> R,
    ) -> R {
        let mut wire = SocketWire {
            stream: &self.socket.stream,
            has_transferred: false,
        };
        let result = work(&mut self.handshake, &mut wire);
        if wire.has_transferred {
            (self.is_late, self.last_transfer) = (false, Instant::now());
        }
        result
    }
}

/// Socket as the wire of a handshake.
#[derive(Debug)]
pub(super) struct SocketWire<'a> {
    stream: &'a TcpStream,
    /// Whether any data has been read or written.
    has_transferred: bool,
}

impl Read for SocketWire<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let result = self.stream.read(into);
        result.inspect(|&len| self.has_transferred |= len > 0)
    }
}

impl Write for SocketWire<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let result = self.stream.write(bytes);
        result.inspect(|&len| self.has_transferred |= len > 0)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Wire for SocketWire<'_> {
    fn peek(&self, into: &mut [u8]) -> io::Result<usize> {
        self.stream.peek(into)
    }

    fn shut_down(&mut self, how: Shutdown) {
        let _ = self.stream.shutdown(how);
    }
}
