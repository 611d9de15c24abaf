//! Connection of the load generator to a server.
//!
//! This module contains the socket and the few protocol messages that the load generator sends. The
//! other modules are:
//!
//! | module | content |
//! | --- | --- |
//! | `scanner`, `lengths` | counting of received messages |
//! | `kept` | content of received messages |
//! | `verify` | check that no message was lost, duplicated or changed |
//! | `target` | server address and login |
//! | `tls` | TLS handshake and records |
//! | `websocket` | WebSocket handshake and frames |

pub(crate) mod kept;
pub(crate) mod lengths;
pub(crate) mod scanner;
pub(crate) mod target;
pub(crate) mod tls;
pub(crate) mod verify;
pub(crate) mod websocket;

use std::io::{ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::os::fd::{AsFd, BorrowedFd};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::net::{RecvFlags, recv};

use crate::Result;
use crate::wire::lengths::MessageLengths;
use crate::wire::scanner::{LINE_BYTES_MAX, Scanner};
use crate::wire::target::Target;
use crate::wire::tls::{Handshake, Session};
use crate::wire::websocket::Frames;

/// How long a connection may stall before the load test fails.
pub(crate) const STALL_TIMEOUT: Timespec = Timespec {
    tv_sec: 20,
    tv_nsec: 0,
};

/// Maximum number of bytes per socket read.
pub(crate) const READ_BYTES: usize = 256 * 1024;

/// Maximum number of bytes per read on low-traffic connections. Large enough for more than three
/// TLS records.
pub(crate) const SMALL_READ_BYTES: usize = 64 * 1024;

/// Reply to a server PING.
pub(crate) const PONG: &[u8] = b"PONG\r\n";

/// Non-blocking connection to a server.
#[derive(Debug)]
pub(crate) struct Connection {
    stream: TcpStream,
    /// TLS session, if the server requires TLS.
    tls: Option<Box<Session>>,
    /// Frames, if the transport is WebSocket. Such a connection has no TLS.
    websocket: Option<Box<Frames>>,
    /// Counter for the received messages.
    pub(crate) scanner: Scanner,
    /// Whether the peer is the `perf floor` relay rather than a real NATS server.
    pub(crate) is_floor: bool,
}

impl Connection {
    /// Connects to a server and logs in. Uses TLS if the server requires it, and waits for the PONG
    /// that follows CONNECT.
    ///
    /// # Errors
    /// Returns an error if the connection fails, if the server refuses the login, or if TLS is
    /// required but not offered.
    pub(crate) fn connect(server: &Target) -> Result<Self> {
        let mut stream = dial(&server.address)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(Duration::from_secs(10)))?;
        let greeted = match server.websocket {
            Some(mode) => Frames::open(&mut stream, &server.address, mode)
                .map(|(frames, info)| (Some(Box::new(frames)), info)),
            None => read_line(&mut stream).map(|info| (None, info)),
        };
        let (websocket, info) = greeted.map_err(|e| format!("{server}: no INFO: {e}"))?;
        let tls = match server.starts_tls(&info)? {
            true => Some(Box::new(Handshake::run_blocking(&mut stream)?)),
            false => None,
        };
        stream.set_nonblocking(true)?;
        let is_floor = info.contains(r#""floor":true"#);
        let mut connection = Self {
            stream,
            tls,
            websocket,
            scanner: Scanner::default(),
            is_floor,
        };
        connection.send(server.connect_line().as_bytes())?;
        connection.ping()?;
        Ok(connection)
    }

    /// Subscribes with subscription ID 1 and waits for the server to process it. `lengths` gives
    /// the expected message lengths; with `None`, receiving any message is an error.
    ///
    /// # Errors
    /// Returns an error if the server refuses the subscription or the connection ends.
    pub(crate) fn subscribe(
        &mut self,
        subject: &str,
        lengths: Option<MessageLengths>,
    ) -> Result<()> {
        if let Some(lengths) = lengths {
            self.scanner.expect_messages(lengths);
        }
        self.send(format!("SUB {subject} 1\r\n").as_bytes())?;
        self.ping()
    }

    /// Joins a queue group with subscription ID 1 and waits for the server to process it. `lengths`
    /// gives the expected message lengths.
    ///
    /// # Errors
    /// Returns an error if the server refuses the subscription or the connection ends.
    pub(crate) fn join(
        &mut self,
        subject: &str,
        queue: &str,
        lengths: MessageLengths,
    ) -> Result<()> {
        self.scanner.expect_messages(lengths);
        self.send(format!("SUB {subject} {queue} 1\r\n").as_bytes())?;
        self.ping()
    }

    /// Sends a PING and waits for the PONG, which confirms that the server has processed everything
    /// sent so far.
    ///
    /// # Errors
    /// Returns an error if the connection ends or makes no progress for 20 s.
    pub(crate) fn ping(&mut self) -> Result<()> {
        let pongs = self.scanner.pongs;
        self.send(b"PING\r\n")?;
        let mut buffer = vec![0; SMALL_READ_BYTES];
        while self.scanner.pongs == pongs {
            self.receive_some(&mut buffer)?;
        }
        Ok(())
    }

    /// Sends all of `bytes`, blocking while the socket is full.
    ///
    /// # Errors
    /// Returns an error if the connection ends or makes no progress for 20 s.
    pub(crate) fn send(&mut self, mut bytes: &[u8]) -> Result<()> {
        while !bytes.is_empty() || self.has_unsent() {
            let count = self.try_send(bytes)?;
            bytes = &bytes[count..];
            if !bytes.is_empty() || self.has_unsent() {
                self.wait(PollFlags::OUT)?;
            }
        }
        Ok(())
    }

    /// Sends as much as possible without blocking and returns the number of bytes accepted. With
    /// TLS or WebSocket, some of them may stay buffered until the next call.
    ///
    /// # Errors
    /// Returns an error if the connection is closed.
    pub(crate) fn try_send(&mut self, bytes: &[u8]) -> Result<usize> {
        let sent = match (&mut self.tls, &mut self.websocket) {
            (Some(tls), _) => tls.send(&self.stream, bytes),
            (None, Some(frames)) => frames.send(&mut self.stream, bytes),
            (None, None) => self.stream.write(bytes),
        };
        match sent {
            Ok(count) => Ok(count),
            Err(e) if is_transient(e.kind()) => Ok(0),
            Err(e) => Err(self.end_reason(&format!("send: {e}"))),
        }
    }

    /// Returns whether buffered data is still waiting to be written. Calling
    /// [`Connection::try_send`] flushes it, even with an empty slice.
    pub(crate) fn has_unsent(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.has_unsent())
            || self
                .websocket
                .as_ref()
                .is_some_and(|frames| frames.has_unsent())
    }

    /// Waits for input, reads once, and counts the received messages.
    ///
    /// # Errors
    /// Returns an error if the connection ends, the server sends `-ERR`, or nothing arrives for 20
    /// s.
    pub(crate) fn receive_some(&mut self, buffer: &mut [u8]) -> Result<()> {
        self.wait(PollFlags::IN)?;
        self.receive(buffer)?;
        self.answer_pings()
    }

    /// Answers all pending PINGs. Must not be called while a message is partially sent.
    ///
    /// # Errors
    /// Returns an error if the connection is closed.
    pub(crate) fn answer_pings(&mut self) -> Result<()> {
        while self.scanner.pings > 0 {
            self.scanner.pings -= 1;
            self.send(PONG)?;
        }
        Ok(())
    }

    /// Reads once and counts the received messages. Does not wait for input.
    ///
    /// # Errors
    /// Returns an error if the connection is closed or the server sent `-ERR`.
    pub(crate) fn receive(&mut self, buffer: &mut [u8]) -> Result<()> {
        if let Some(tls) = &mut self.tls {
            return tls.receive(&self.stream, buffer, false, &mut self.scanner);
        }
        let count = self.read(buffer)?;
        match &mut self.websocket {
            Some(frames) => frames.take(&buffer[..count], &mut |bytes| self.scanner.scan(bytes)),
            None => self.scanner.scan(&buffer[..count]),
        }
    }

    /// Counts incoming messages without blocking, inspecting only the start of the next message.
    ///
    /// The kernel discards the input that follows without copying it. With TLS, the input is copied
    /// but not decrypted, and with WebSocket all of it is read. The count is the same as with
    /// [`Connection::receive`].
    ///
    /// # Errors
    /// Returns an error if the connection is closed, or if the inspected input is not a message or
    /// control line.
    pub(crate) fn receive_skipping(&mut self, buffer: &mut [u8]) -> Result<()> {
        if let Some(tls) = &mut self.tls {
            return tls.receive(&self.stream, buffer, true, &mut self.scanner);
        }
        let look = self.scanner.bytes_to_inspect();
        let Some(look) = look.filter(|look| *look <= buffer.len() && self.websocket.is_none())
        else {
            return self.receive(buffer);
        };
        let count = self.read(&mut buffer[..look])?;
        self.scanner.scan(&buffer[..count])?;
        let skip = self.scanner.bytes_to_skip(buffer.len());
        let Some(skip) = skip.filter(|_| count == look) else {
            return Ok(());
        };
        match recv(&self.stream, &mut buffer[..skip], RecvFlags::TRUNC) {
            Ok((_, 0)) => Err("the server closed the connection".into()),
            Ok((_, count)) => {
                self.scanner.skip(count);
                Ok(())
            }
            Err(Errno::AGAIN | Errno::INTR) => Ok(()),
            Err(e) => Err(format!("receive: {e}").into()),
        }
    }

    /// Reads once into `buffer`. Returns the number of bytes read, or 0 if no data is available.
    fn read(&mut self, buffer: &mut [u8]) -> Result<usize> {
        match self.stream.read(buffer) {
            Ok(0) => Err("the server closed the connection".into()),
            Ok(count) => Ok(count),
            Err(e) if is_transient(e.kind()) => Ok(0),
            Err(e) => Err(format!("receive: {e}").into()),
        }
    }

    fn wait(&self, flags: PollFlags) -> Result<()> {
        wait_for(&[(self, flags)]).map(drop)
    }

    /// Builds the error for a failed send, including any error message that the server sent.
    /// Servers often give a reason before closing a connection.
    fn end_reason(&mut self, failure: &str) -> Box<dyn std::error::Error> {
        let mut buffer = vec![0; SMALL_READ_BYTES];
        match self.receive(&mut buffer) {
            Err(e) => format!("{failure}; {e}").into(),
            Ok(()) => failure.into(),
        }
    }
}

impl AsFd for Connection {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.stream.as_fd()
    }
}

/// Waits until at least one connection is ready. Returns the events of each connection.
///
/// # Errors
/// Returns an error if no connection is ready within [`STALL_TIMEOUT`].
pub(crate) fn wait_for(connections: &[(&Connection, PollFlags)]) -> Result<Vec<PollFlags>> {
    let ready = wait_until(connections, &STALL_TIMEOUT)?;
    ready.ok_or_else(|| format!("no progress for {} s", STALL_TIMEOUT.tv_sec).into())
}

/// Waits up to `limit` for any connection to become ready. Returns each connection's events, or
/// `None` on timeout. The events are empty if a signal interrupts the wait.
///
/// # Errors
/// Returns an error if the system call fails.
pub(crate) fn wait_until(
    connections: &[(&Connection, PollFlags)],
    limit: &Timespec,
) -> Result<Option<Vec<PollFlags>>> {
    let entries = connections
        .iter()
        .map(|(connection, flags)| PollFd::new(*connection, *flags));
    let mut entries: Vec<PollFd<'_>> = entries.collect();
    match poll(&mut entries, Some(limit)) {
        Ok(0) => Ok(None),
        Ok(_) => Ok(Some(entries.iter().map(PollFd::revents).collect())),
        Err(Errno::INTR) => Ok(Some(vec![PollFlags::empty(); entries.len()])),
        Err(e) => Err(format!("poll: {e}").into()),
    }
}

/// Buffer for outgoing data that could not be written to the socket immediately.
#[derive(Debug, Default)]
pub(crate) struct SendBuffer {
    bytes: Vec<u8>,
    sent: usize,
}

impl SendBuffer {
    /// Appends bytes to the buffer.
    pub(crate) fn push(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    /// Returns whether there is unsent data, in which case the connection must be polled for
    /// writability.
    pub(crate) fn wants_write(&self, connection: &Connection) -> bool {
        self.len() > 0 || connection.has_unsent()
    }

    /// Returns the number of bytes that have not been sent.
    pub(crate) fn len(&self) -> usize {
        self.bytes.len() - self.sent
    }

    /// Sends as many bytes as the socket accepts.
    ///
    /// # Errors
    /// Returns an error if the connection is closed.
    pub(crate) fn flush(&mut self, connection: &mut Connection) -> Result<()> {
        if self.wants_write(connection) {
            self.sent += connection.try_send(&self.bytes[self.sent..])?;
        }
        if self.len() == 0 {
            self.bytes.clear();
            self.sent = 0;
        }
        Ok(())
    }
}

fn dial(server: &str) -> Result<TcpStream> {
    let mut last = format!("{server}: no address");
    for address in server
        .to_socket_addrs()
        .map_err(|e| format!("{server}: {e}"))?
    {
        match TcpStream::connect(address) {
            Ok(stream) => return Ok(stream),
            Err(e) => last = format!("{address}: {e}"),
        }
    }
    Err(last.into())
}

/// Reads one line byte by byte, so that the data after it stays in the socket.
fn read_line(stream: &mut TcpStream) -> Result<String> {
    let mut line = Vec::new();
    let mut byte = [0];
    while line.last() != Some(&b'\n') {
        if line.len() > LINE_BYTES_MAX {
            return Err("line too long".into());
        }
        stream.read_exact(&mut byte)?;
        line.push(byte[0]);
    }
    Ok(String::from_utf8_lossy(&line).into_owned())
}

fn is_transient(kind: ErrorKind) -> bool {
    matches!(kind, ErrorKind::WouldBlock | ErrorKind::Interrupted)
}
