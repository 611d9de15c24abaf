//! Short-lived client that connects, logs in and disconnects.
//!
//! The client reads INFO, completes a TLS handshake if the server requires it, sends CONNECT and
//! PING, and waits for the PONG. It never blocks. Its owner polls the socket.

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::fd::{AsFd, BorrowedFd};
use std::time::{Duration, Instant};

use rustix::io::Errno;
use rustix::net::{AddressFamily, SocketFlags, SocketType, connect, socket_with, sockopt};

use crate::Result;
use crate::wire::scanner::{LINE_BYTES_MAX, Scanner};
use crate::wire::target::Target;
use crate::wire::tls::{Handshake, Session};

/// What a connecting client expects next from the server.
enum Awaited {
    /// The client is waiting for INFO.
    Info,
    /// The client is waiting for the TLS handshake to complete.
    Handshake(Box<Handshake>),
    /// The client is waiting for the PONG that confirms its login.
    Pong,
}

/// State of a client after it has processed its input.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ClientState {
    /// The client is waiting for the server.
    Waiting,
    /// The server has confirmed the client's login with a PONG.
    Answered,
    /// The server rejected the client for the given reason.
    Refused(String),
}

/// Short-lived client that connects, logs in and disconnects.
pub(super) struct Client {
    stream: TcpStream,
    awaited: Awaited,
    begin: Instant,
    /// Bytes of the server's INFO line received so far.
    line: Vec<u8>,
    tls: Option<Box<Session>>,
    scanner: Scanner,
}

impl Client {
    /// Starts connecting to the server without blocking.
    ///
    /// # Errors
    /// Returns an error if this machine has no free socket or port.
    pub(super) fn connect(address: SocketAddr) -> Result<Self> {
        let begin = Instant::now();
        let family = match address {
            SocketAddr::V4(_) => AddressFamily::INET,
            SocketAddr::V6(_) => AddressFamily::INET6,
        };
        let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
        let socket = socket_with(family, SocketType::STREAM, flags, None)?;
        sockopt::set_tcp_nodelay(&socket, true)?;
        match connect(&socket, &address) {
            Ok(()) | Err(Errno::INPROGRESS) => {}
            Err(e) => return Err(format!("{address}: {e}").into()),
        }
        Ok(Self {
            stream: TcpStream::from(socket),
            awaited: Awaited::Info,
            begin,
            line: Vec::new(),
            tls: None,
            scanner: Scanner::default(),
        })
    }

    /// Returns the time elapsed since the connection attempt began.
    pub(super) fn elapsed(&self) -> Duration {
        self.begin.elapsed()
    }

    /// Processes data from the server and advances the login sequence. `buffer` must be larger than
    /// a TLS record.
    ///
    /// # Errors
    /// Returns an error if the measurement is not possible with this server. If the server refuses
    /// the client, this is not an error but [`ClientState::Refused`].
    pub(super) fn handle_input(
        &mut self,
        target: &Target,
        buffer: &mut [u8],
    ) -> Result<ClientState> {
        match self.read_and_respond(target, buffer) {
            Ok(()) if self.scanner.pongs > 0 => {
                if let Some(tls) = &mut self.tls {
                    tls.close(&self.stream);
                }
                Ok(ClientState::Answered)
            }
            Ok(()) => Ok(ClientState::Waiting),
            Err(Fault::Server(why)) => Ok(ClientState::Refused(why)),
            Err(Fault::Measurement(why)) => Err(why.into()),
        }
    }

    fn read_and_respond(
        &mut self,
        target: &Target,
        buffer: &mut [u8],
    ) -> std::result::Result<(), Fault> {
        if let Some(tls) = &mut self.tls {
            return tls
                .receive(&self.stream, buffer, false, &mut self.scanner)
                .map_err(Fault::server);
        }
        let count = match self.stream.read(buffer) {
            Ok(0) => return Err(Fault::Server("the server closed the connection".to_owned())),
            Ok(count) => count,
            Err(e) if matches!(e.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {
                return Ok(());
            }
            Err(e) => return Err(Fault::Server(format!("a new connection: {e}"))),
        };
        let bytes = &buffer[..count];
        match &mut self.awaited {
            Awaited::Info => self.process_info(bytes, target),
            Awaited::Handshake(handshake) => {
                let is_over = handshake.take(bytes).map_err(Fault::server)?;
                self.send_handshake()?;
                if is_over {
                    self.send_connect(target)
                } else {
                    Ok(())
                }
            }
            Awaited::Pong => self.scanner.scan(bytes).map_err(Fault::server),
        }
    }

    fn process_info(&mut self, bytes: &[u8], target: &Target) -> std::result::Result<(), Fault> {
        self.line.extend_from_slice(bytes);
        let Some(end) = self.line.iter().position(|byte| *byte == b'\n') else {
            return match self.line.len() > LINE_BYTES_MAX {
                true => Err(Fault::Measurement("a first line without end".to_owned())),
                false => Ok(()),
            };
        };
        let behind = self.line.split_off(end + 1);
        let info = String::from_utf8_lossy(&self.line);
        if info.starts_with("-ERR") {
            return Err(Fault::Server(format!("the server sent {info:?}")));
        }
        let starts_tls = target.starts_tls(&info);
        if !starts_tls.map_err(|e| Fault::Measurement(e.to_string()))? {
            self.scanner.scan(&behind).map_err(Fault::server)?;
            return self.send_connect(target);
        }
        let handshake = Handshake::begin().map_err(|e| Fault::Measurement(e.to_string()))?;
        self.awaited = Awaited::Handshake(Box::new(handshake));
        self.send_handshake()
    }

    fn send_handshake(&mut self) -> std::result::Result<(), Fault> {
        let Awaited::Handshake(handshake) = &mut self.awaited else {
            return Ok(());
        };
        let bytes = std::mem::take(&mut handshake.outgoing);
        if bytes.is_empty() {
            return Ok(());
        }
        let sent = self.stream.write(&bytes);
        self.check_sent(sent, bytes.len())
    }

    /// Sends the CONNECT line and a PING. The PONG confirms the login.
    fn send_connect(&mut self, target: &Target) -> std::result::Result<(), Fault> {
        if let Awaited::Handshake(handshake) = std::mem::replace(&mut self.awaited, Awaited::Pong) {
            let session = handshake.finish().map_err(Fault::server)?;
            self.tls = Some(Box::new(session));
        }
        let greeting = target.connect_line() + "PING\r\n";
        let sent = match &mut self.tls {
            Some(tls) => tls.send(&self.stream, greeting.as_bytes()),
            None => self.stream.write(greeting.as_bytes()),
        };
        self.check_sent(sent, greeting.len())
    }

    /// Checks that a write was not cut short. Login data should always fit, because a new
    /// connection's send buffer is empty.
    fn check_sent(
        &self,
        sent: std::io::Result<usize>,
        count: usize,
    ) -> std::result::Result<(), Fault> {
        let sent = sent.map_err(|e| Fault::Server(format!("a new connection: {e}")))?;
        if sent < count || self.tls.as_ref().is_some_and(|tls| tls.has_unsent()) {
            let why = "a new connection does not take its greeting";
            return Err(Fault::Measurement(why.to_owned()));
        }
        Ok(())
    }
}

impl AsFd for Client {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.stream.as_fd()
    }
}

/// Reason why a client failed.
enum Fault {
    /// The server refused or closed the connection.
    Server(String),
    /// The benchmark cannot be run against this server.
    Measurement(String),
}

impl Fault {
    /// Wraps an error as a failure caused by the server.
    fn server(why: Box<dyn std::error::Error>) -> Self {
        Self::Server(why.to_string())
    }
}
