//! State of one HTTP connection of the monitoring port.
//!
//! Every wait for the client has a deadline, every buffer has a size limit, and each step does a
//! limited amount of work.

use std::io::{self, ErrorKind};
use std::mem;
use std::net::{IpAddr, TcpStream};
use std::sync::Arc;
use std::time::{Duration, Instant};

use gnatsd_access::http::{
    Body, HEAD_BYTES_MAX, HeadError, Request, ResponseFormat, find_head_end,
};
use gnatsd_access::tls::{Session, Step, TlsServer};
use rustix::event::{PollFd, PollFlags};

use super::budget::EncodedResponse;
use super::connection_limit::Place;
use super::silent::{HEAD_TIMEOUT, SilentConnection};
use super::stream::{Buffers, HttpStream};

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
const BODY_BYTES_MAX: usize = 64 * 1024;
/// Number of bytes that one step reads at most.
const READ_BYTES: usize = 8 * 1024;
/// Number of bytes that one step writes at most.
const WRITE_BYTES: usize = 256 * 1024;

/// Type of a TLS handshake record. It is the first byte that a TLS client sends.
const TLS_HANDSHAKE_RECORD: u8 = 0x16;
/// Response to an unencrypted HTTP request on the HTTPS port. Source: Go's net/http.
const NOT_HTTPS: &[u8] =
    b"HTTP/1.0 400 Bad Request\r\n\r\nClient sent an HTTP request to an HTTPS server.\n";

/// What a connection waits for.
enum Stage {
    /// The socket must be ready for the next step of the TLS handshake.
    Handshake { wants_write: bool },
    /// A request head must arrive. The first `searched` bytes of the input do not contain its end.
    Head { searched: usize },
    /// The last `left` bytes of a request's body must arrive.
    Body { request: Box<Request>, left: usize },
    /// Another thread must finish its work, which holds `bytes` of memory.
    Away { bytes: usize },
    /// The socket must accept the response from the position `at` on.
    Write {
        response: EncodedResponse,
        at: usize,
    },
    /// The client must close its side. At most `left` more bytes are discarded.
    Linger { left: usize },
}

/// What a connection needs from the server after a step.
pub(super) enum Need {
    Nothing,
    /// A step of this session's handshake, whose result goes to [`Connection::resume_handshake`].
    Handshake(Box<Session>),
    /// The response to this request, which goes to [`Connection::respond`].
    Response(Request),
    Close,
}

/// Connection on which the client has sent something.
pub(super) struct Connection {
    pub(super) id: u64,
    /// Client's IPv4 address or IPv6 /64 network.
    pub(super) network: IpAddr,
    accepted: Instant,
    /// See [`Place::idle_from`].
    idle_from: Option<Instant>,
    stream: HttpStream,
    stage: Stage,
    /// Time at which the connection is closed if it still waits for the client.
    deadline: Instant,
    /// Received bytes that have not been handled yet, at most [`HEAD_BYTES_MAX`].
    input: Vec<u8>,
    /// Format of the response to the current request.
    format: ResponseFormat,
    /// Whether the client may have sent more than the server has read of the current request.
    has_unread: bool,
}

impl Connection {
    /// Starts to serve a connection whose socket has data and does not block.
    ///
    /// # Errors
    ///
    /// Returns an error if the connection is broken.
    pub(super) fn new(id: u64, new: SilentConnection, tls: Option<&TlsServer>) -> io::Result<Self> {
        new.stream.set_nodelay(true)?;
        let mut first = [0];
        if tls.is_some() {
            new.stream.peek(&mut first)?;
        }
        let tls = tls.map(|tls| (first == [TLS_HANDSHAKE_RECORD]).then(|| Box::new(tls.session())));
        let stage = match tls {
            None => Stage::Head { searched: 0 },
            Some(Some(_)) => Stage::Handshake { wants_write: false },
            Some(None) => Stage::Write {
                response: NOT_HTTPS.to_vec().into(),
                at: 0,
            },
        };
        Ok(Connection {
            id,
            network: new.network,
            accepted: new.accepted,
            idle_from: Some(Instant::now()),
            stream: HttpStream {
                socket: Arc::new(new.stream),
                session: tls.flatten(),
            },
            stage,
            deadline: new.accepted + HEAD_TIMEOUT,
            input: Vec::new(),
            format: ResponseFormat::default(),
            has_unread: true,
        })
    }

    pub(super) fn socket(&self) -> &Arc<TcpStream> {
        &self.stream.socket
    }

    /// Returns what decides whether the connection must make room for others.
    pub(super) fn place(&self) -> Place {
        let stage_bytes = match &self.stage {
            Stage::Body { request, .. } => request.heap_bytes(),
            Stage::Away { bytes } => *bytes,
            Stage::Write { response, .. } => response.unreserved_bytes(),
            Stage::Handshake { .. } | Stage::Head { .. } | Stage::Linger { .. } => 0,
        };
        Place {
            network: self.network,
            accepted: self.accepted,
            idle_from: self.idle_from,
            held_bytes: stage_bytes + self.input.capacity() + self.stream.held_bytes(),
        }
    }

    /// Records that a worker creates the response, so that the connection is not idle.
    pub(super) fn mark_busy(&mut self) {
        self.idle_from = None;
    }

    /// Returns the format of the response to the current request.
    pub(super) fn format(&self) -> ResponseFormat {
        self.format
    }

    /// Returns the readiness that the next step needs, and the time at which it is due anyway.
    /// Returns `None` while another thread works for the connection.
    pub(super) fn interest(&self, now: Instant) -> Option<(PollFd<'_>, Instant)> {
        let (flags, has_input) = match &self.stage {
            Stage::Away { .. } => return None,
            Stage::Handshake { wants_write: true } | Stage::Write { .. } => (PollFlags::OUT, false),
            Stage::Handshake { wants_write: false } => (PollFlags::IN, false),
            Stage::Head { searched } if *searched < self.input.len() => (PollFlags::IN, true),
            _ => (PollFlags::IN, self.stream.has_plaintext()),
        };
        let due = if has_input { now } else { self.deadline };
        Some((PollFd::new(&self.stream.socket, flags), due))
    }

    /// Does the work that is possible now.
    pub(super) fn step(&mut self, buffers: &mut Buffers) -> Need {
        let result = match &self.stage {
            Stage::Away { .. } => return Need::Nothing,
            _ if Instant::now() >= self.deadline => return Need::Close,
            Stage::Handshake { .. } => {
                self.stage = Stage::Away {
                    bytes: self.stream.held_bytes(),
                };
                return self
                    .stream
                    .session
                    .take()
                    .map_or(Need::Close, Need::Handshake);
            }
            &Stage::Head { searched } => self.read_head(searched, buffers),
            Stage::Body { .. } | Stage::Linger { .. } => self.discard(buffers),
            Stage::Write { .. } => self.write(buffers),
        };
        result.unwrap_or_else(|error| match error.kind() {
            ErrorKind::WouldBlock | ErrorKind::Interrupted => Need::Nothing,
            // A broken connection is not an error of the server.
            _ => Need::Close,
        })
    }

    /// Continues after a step of the TLS handshake.
    pub(super) fn resume_handshake(&mut self, session: Box<Session>, step: &Step) -> Need {
        self.stream.session = Some(session);
        self.stage = match *step {
            Step::Done => Stage::Head { searched: 0 },
            Step::Blocked { wants_write } => Stage::Handshake { wants_write },
            Step::Failed(_) => return Need::Close,
        };
        Need::Nothing
    }

    /// Starts to send the response to the current request.
    pub(super) fn respond(&mut self, response: EncodedResponse) {
        let now = Instant::now();
        (self.stage, self.deadline) = (Stage::Write { response, at: 0 }, now + WRITE_TIMEOUT);
        // A client that reads slowly keeps its connection for this time. After that, a new
        // connection may replace it.
        self.idle_from = Some(now + HEAD_TIMEOUT);
    }

    fn read_head(&mut self, searched: usize, buffers: &mut Buffers) -> io::Result<Need> {
        if searched == self.input.len() {
            let mut chunk = [0; READ_BYTES];
            let room = READ_BYTES.min(HEAD_BYTES_MAX - searched);
            match self.stream.read(&mut chunk[..room], buffers)? {
                0 => return Ok(Need::Close),
                count => self.input.extend_from_slice(&chunk[..count]),
            }
        }
        if searched == 0 {
            self.deadline = self.deadline.min(Instant::now() + HEAD_TIMEOUT);
        }
        let parsed = match find_head_end(&self.input, searched) {
            Some(length) => {
                let rest = self.input.split_off(length);
                Request::parse(&mem::replace(&mut self.input, rest))
            }
            None if self.input.len() >= HEAD_BYTES_MAX => Err(HeadError::TooLarge),
            None => {
                let searched = self.input.len();
                self.stage = Stage::Head { searched };
                return Ok(Need::Nothing);
            }
        };
        Ok(match parsed {
            Ok(request) => self.begin_body(request),
            Err(error) => {
                (self.format, self.has_unread) = (ResponseFormat::default(), true);
                self.respond(error.response().into());
                self.idle_from = Some(Instant::now());
                Need::Nothing
            }
        })
    }

    fn begin_body(&mut self, request: Request) -> Need {
        let length = match request.body {
            Body::Sized(length) if length <= BODY_BYTES_MAX as u64 => Some(length as usize),
            Body::Sized(_) | Body::Unsized => None,
        };
        self.has_unread = length.is_none();
        self.format = ResponseFormat {
            is_http_1_0: request.is_http_1_0,
            wants_head_only: request.method == "HEAD",
            keeps_connection: request.wants_keep_alive() && !self.has_unread,
        };
        let length = length.unwrap_or(0);
        let left = length - self.input.drain(..length.min(self.input.len())).len();
        if left == 0 {
            return self.await_response(request);
        }
        let request = Box::new(request);
        (self.stage, self.deadline) =
            (Stage::Body { request, left }, Instant::now() + HEAD_TIMEOUT);
        Need::Nothing
    }

    fn await_response(&mut self, request: Request) -> Need {
        let bytes = request.heap_bytes();
        self.stage = Stage::Away { bytes };
        Need::Response(request)
    }

    /// Reads and discards a part of a request's body, or of the input behind the last response.
    fn discard(&mut self, buffers: &mut Buffers) -> io::Result<Need> {
        if let Stage::Body { left, .. } | Stage::Linger { left } = &mut self.stage {
            let mut chunk = [0; READ_BYTES];
            match self
                .stream
                .read(&mut chunk[..READ_BYTES.min(*left)], buffers)?
            {
                0 => return Ok(Need::Close),
                count => *left -= count,
            }
            if *left > 0 {
                return Ok(Need::Nothing);
            }
        }
        Ok(
            match mem::replace(&mut self.stage, Stage::Away { bytes: 0 }) {
                Stage::Body { request, .. } => self.await_response(*request),
                _ => Need::Close,
            },
        )
    }

    fn write(&mut self, buffers: &mut Buffers) -> io::Result<Need> {
        if let Stage::Write { response, at } = &mut self.stage {
            let rest = &response.bytes()[*at..];
            if !rest.is_empty() {
                *at += self
                    .stream
                    .write(&rest[..rest.len().min(WRITE_BYTES)], buffers)?;
            }
            if *at < response.bytes().len() {
                return Ok(Need::Nothing);
            }
        }
        self.stream.flush()?;
        let now = Instant::now();
        self.idle_from = Some(now);
        if self.format.keeps_connection {
            (self.stage, self.deadline) = (Stage::Head { searched: 0 }, now + IDLE_TIMEOUT);
            return Ok(Need::Nothing);
        }
        self.stream.finish()?;
        let left = BODY_BYTES_MAX;
        (self.stage, self.deadline) = (Stage::Linger { left }, now + LINGER_TIMEOUT);
        Ok(if self.has_unread {
            Need::Nothing
        } else {
            Need::Close
        })
    }
}
