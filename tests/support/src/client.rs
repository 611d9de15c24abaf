//! Test client that sends and receives literal protocol text.
//!
//! It uses one blocking socket, with or without TLS. It never sends CONNECT or PONG by itself and
//! does not reconnect. The only exceptions are the methods that wait for messages, such as
//! [`RawClient::message`]: they reply to a PING of the server.

use std::cell::RefCell;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustls::pki_types::CertificateDer;
use rustls::{ClientConfig, HandshakeKind, ProtocolVersion};
use serde_json::Value;
use socket2::{Domain, SockRef, Socket, Type};

use super::message::{self, Message, Piece};
use super::wait::TIMEOUT;
use super::wire::MaybeTlsStream;

/// Maximum number of bytes per read from the socket.
const READ_BYTES: usize = 64 * 1024;

/// How long to keep reading after a failed assertion, so that the panic message can show what came
/// next.
const FAILURE_READ_TIME: Duration = Duration::from_millis(100);

thread_local! {
    /// Buffer for the reads of all clients of a thread. Zeroing one for each new client would take
    /// longer than connecting it.
    static READ_BUFFER: RefCell<Vec<u8>> = RefCell::new(vec![0; READ_BYTES]);
}

/// Result of waiting for data from the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReadOutcome {
    /// Data has arrived from the server.
    Bytes,
    /// The server has closed or reset the connection.
    Closed,
    /// No data arrived in time.
    TimedOut,
}

/// Reason why no message was received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoMessage {
    /// No message arrived in time.
    TimedOut,
    /// The server has closed the connection.
    Closed,
}

/// Test client that sends and receives raw protocol text.
#[derive(Debug)]
pub struct RawClient {
    wire: MaybeTlsStream,
    /// Data received from the server. The test has already read the first `consumed` bytes.
    ///
    /// Invariant: `consumed <= buffer.len()`.
    buffer: Vec<u8>,
    consumed: usize,
    /// Content of the first INFO message from the server.
    info: Value,
    /// Time to wait for expected data from the server.
    limit: Duration,
    /// Error that ended the connection. See [`RawClient::close_error`].
    close_error: Option<String>,
}

impl RawClient {
    /// Connects to a server and reads INFO. Sends nothing.
    ///
    /// # Panics
    /// Panics if the connection fails or no INFO arrives.
    #[track_caller]
    pub fn connect(address: SocketAddr) -> Self {
        Self::connect_socket(address, None)
    }

    /// Connects with a socket receive buffer of `bytes` bytes and reads INFO.
    ///
    /// The size must be set before connecting in order to limit the TCP window. Linux doubles the
    /// value.
    #[track_caller]
    pub fn connect_rcvbuf(address: SocketAddr, bytes: usize) -> Self {
        Self::connect_socket(address, Some(bytes))
    }

    /// Connects, reads INFO and performs a TLS handshake. Sends no NATS operation.
    ///
    /// # Panics
    /// Panics if the connection or the handshake fails, or if no INFO arrives.
    #[track_caller]
    pub fn connect_tls(address: SocketAddr, config: &Arc<ClientConfig>) -> Self {
        let client = Self::connect(address).start_tls(config);
        client.unwrap_or_else(|e| panic!("TLS handshake with {address}: {e}"))
    }

    /// Connects, performs a TLS handshake and then reads INFO.
    ///
    /// # Errors
    /// Returns an error if the handshake fails.
    ///
    /// # Panics
    /// Panics if the connection fails or no INFO arrives.
    #[track_caller]
    pub fn connect_tls_first(address: SocketAddr, config: &Arc<ClientConfig>) -> io::Result<Self> {
        let mut client = Self::connect_without_info(address).start_tls(config)?;
        client.read_info();
        Ok(client)
    }

    /// Connects to a server without waiting for INFO.
    ///
    /// # Panics
    /// Panics if the connection fails.
    #[track_caller]
    pub fn connect_without_info(address: SocketAddr) -> Self {
        Self::open(address, None)
    }

    /// Starts TLS on this connection. All received data must have been read.
    ///
    /// # Errors
    /// Returns an error if the handshake fails or takes too long.
    pub fn start_tls(self, config: &Arc<ClientConfig>) -> io::Result<Self> {
        self.start_tls_and_send(config, b"")
    }

    /// Starts TLS and sends `first` together with the last message of the handshake.
    ///
    /// # Errors
    /// Returns an error if the handshake fails or takes too long.
    pub fn start_tls_and_send(
        mut self,
        config: &Arc<ClientConfig>,
        first: &[u8],
    ) -> io::Result<Self> {
        assert!(self.unread().is_empty(), "unread: {}", show(self.unread()));
        self.wire.stream.set_read_timeout(Some(self.limit))?;
        self.wire.start_tls(Arc::clone(config), first)?;
        Ok(self)
    }

    #[track_caller]
    fn connect_socket(address: SocketAddr, rcvbuf_bytes: Option<usize>) -> Self {
        let mut client = Self::open(address, rcvbuf_bytes);
        client.read_info();
        client
    }

    #[track_caller]
    fn open(address: SocketAddr, rcvbuf_bytes: Option<usize>) -> Self {
        let stream =
            open(address, rcvbuf_bytes).unwrap_or_else(|e| panic!("connect {address}: {e}"));
        Self {
            wire: MaybeTlsStream::new(stream),
            buffer: Vec::new(),
            consumed: 0,
            info: Value::Null,
            limit: TIMEOUT,
            close_error: None,
        }
    }

    #[track_caller]
    fn read_info(&mut self) {
        let line = self.line();
        let json = line
            .strip_prefix("INFO ")
            .unwrap_or_else(|| panic!("no INFO but {line:?}"));
        self.info = serde_json::from_str(json).unwrap_or_else(|e| panic!("{line:?}: {e}"));
    }

    /// Returns the content of the first INFO message from the server.
    pub fn info(&self) -> &Value {
        &self.info
    }

    /// Returns the client ID that the server sent in the first INFO. `/connz` shows it as `cid`.
    #[track_caller]
    pub fn cid(&self) -> u64 {
        self.info["client_id"].as_u64().expect("client_id in INFO")
    }

    /// Returns the underlying TCP socket.
    pub fn stream(&self) -> &TcpStream {
        &self.wire.stream
    }

    /// Returns the TLS version and the cipher suite, for example `TLSv1_3` and
    /// `TLS13_AES_128_GCM_SHA256`.
    ///
    /// # Panics
    /// Panics if the connection does not use TLS.
    #[track_caller]
    pub fn tls_parameters(&self) -> (ProtocolVersion, String) {
        let tls = self.wire.tls().expect("a connection with TLS");
        let version = tls.protocol_version().expect("a version");
        let suite = tls.negotiated_cipher_suite().expect("a cipher suite");
        (version, format!("{:?}", suite.suite()))
    }

    /// Returns whether the TLS session was resumed.
    ///
    /// # Panics
    /// Panics if the connection does not use TLS.
    #[track_caller]
    pub fn handshake_kind(&self) -> HandshakeKind {
        let tls = self.wire.tls().expect("a connection with TLS");
        tls.handshake_kind().expect("a complete handshake")
    }

    /// Returns the certificate that the server has presented.
    ///
    /// # Panics
    /// Panics if the connection does not use TLS.
    #[track_caller]
    pub fn server_certificate(&self) -> &CertificateDer<'static> {
        let tls = self.wire.tls().expect("a connection with TLS");
        let chain = tls.peer_certificates().expect("a certificate");
        &chain[0]
    }

    /// Returns the error that ended the connection, or `None` if it was closed normally.
    ///
    /// Possible errors are a reset, a TLS alert and a missing `close_notify`.
    pub fn close_error(&self) -> Option<&str> {
        self.close_error.as_deref()
    }

    /// Returns the local port of the connection.
    pub fn local_port(&self) -> u16 {
        self.wire
            .stream
            .local_addr()
            .expect("a connected socket")
            .port()
    }

    /// Sets how long to wait for expected data. The default is [`TIMEOUT`].
    pub fn set_timeout(&mut self, limit: Duration) {
        self.limit = limit;
    }

    /// Sets the size of the socket receive buffer, in bytes. Linux doubles the value.
    pub fn set_rcvbuf(&self, bytes: usize) {
        SockRef::from(&self.wire.stream)
            .set_recv_buffer_size(bytes)
            .expect("set SO_RCVBUF");
    }

    /// Sends CONNECT with verbose and pedantic mode off, then PING, and waits for the PONG.
    #[track_caller]
    pub fn connect_quiet(&mut self) {
        self.connect_with(r#"{"verbose":false,"pedantic":false}"#);
    }

    /// Sends CONNECT with this JSON, then PING, and waits for the PONG. The JSON should contain
    /// `"verbose":false`.
    #[track_caller]
    pub fn connect_with(&mut self, json: &str) {
        self.send(format!("CONNECT {json}\r\n"));
        self.ping();
    }

    /// Sends all bytes to the server.
    ///
    /// # Panics
    /// Panics if the connection does not accept them.
    #[track_caller]
    pub fn send(&mut self, bytes: impl AsRef<[u8]>) {
        let bytes = bytes.as_ref();
        if let Err(e) = self.try_send(bytes) {
            panic!(
                "send of {} bytes: {e}; unread: {}",
                bytes.len(),
                show(self.unread())
            );
        }
    }

    /// Sends all bytes to a server that may be closing the connection.
    ///
    /// # Errors
    /// Returns the socket error: a broken pipe, a reset or a timeout.
    pub fn try_send(&mut self, bytes: impl AsRef<[u8]>) -> io::Result<()> {
        self.wire.write_all(bytes.as_ref())
    }

    /// Sends data in a single write, split into TLS records of `size` plaintext bytes each.
    ///
    /// # Panics
    /// Panics if the connection does not accept the data or does not use TLS.
    #[track_caller]
    pub fn send_records(&mut self, bytes: impl AsRef<[u8]>, size: usize) {
        let sent = self.wire.write_records(bytes.as_ref(), size);
        sent.unwrap_or_else(|e| panic!("records of {size} bytes: {e}"));
    }

    /// Asserts that the next bytes from the server are exactly `expected`.
    ///
    /// # Panics
    /// Panics if other data arrives, if the timeout expires, or if the connection is closed. The
    /// panic message shows the expected and the received data.
    #[track_caller]
    pub fn expect(&mut self, expected: impl AsRef<[u8]>) {
        let expected = expected.as_ref();
        let deadline = Instant::now() + self.limit;
        loop {
            let unread = self.unread();
            let count = unread.len().min(expected.len());
            if unread[..count] != expected[..count] {
                self.fail(expected, "other bytes came");
            }
            if count == expected.len() {
                self.take(count);
                return;
            }
            match self.fill(deadline) {
                ReadOutcome::Bytes => {}
                ReadOutcome::Closed => {
                    let how = self.close_error.as_deref().unwrap_or("in order");
                    self.fail(expected, &format!("the connection ended ({how})"))
                }
                ReadOutcome::TimedOut => self.fail(expected, "too little came in time"),
            }
        }
    }

    /// Waits until the server closes the connection.
    ///
    /// # Panics
    /// Panics if any data arrives before that.
    #[track_caller]
    pub fn expect_closed(&mut self) {
        let rest = self.read_to_end();
        assert!(
            rest.is_empty(),
            "bytes before the end of the connection: {}",
            show(&rest)
        );
    }

    /// Asserts that the server sends exactly `expected` and then closes the connection.
    #[track_caller]
    pub fn expect_last(&mut self, expected: impl AsRef<[u8]>) {
        self.expect(expected);
        self.expect_closed();
    }

    /// Reads until the server closes or resets the connection, and returns the data.
    ///
    /// # Panics
    /// Panics if the connection is still open after the timeout.
    #[track_caller]
    pub fn read_to_end(&mut self) -> Vec<u8> {
        let deadline = Instant::now() + self.limit;
        loop {
            match self.fill(deadline) {
                ReadOutcome::Bytes => {}
                ReadOutcome::Closed => return self.take(self.buffer.len() - self.consumed),
                ReadOutcome::TimedOut => panic!(
                    "still open after {:?}; unread: {}",
                    self.limit,
                    show(self.unread())
                ),
            }
        }
    }

    /// Reads exactly `count` bytes, for protocols without lines.
    ///
    /// # Panics
    /// Panics if the timeout expires or the connection is closed before that.
    #[track_caller]
    pub fn bytes(&mut self, count: usize) -> Vec<u8> {
        let deadline = Instant::now() + self.limit;
        while self.unread().len() < count {
            let outcome = self.fill(deadline);
            assert_eq!(outcome, ReadOutcome::Bytes, "{}", show(self.unread()));
        }
        self.take(count)
    }

    /// Reads a line and returns it without the trailing newline.
    #[track_caller]
    pub fn line(&mut self) -> String {
        match self.piece() {
            Piece::Line(line, _) => line,
            other => panic!("a line was expected, not {other:?}"),
        }
    }

    /// Reads the next message, answering any PING that precedes it.
    ///
    /// # Panics
    /// Panics if another line arrives first or if the timeout expires.
    #[track_caller]
    pub fn message(&mut self) -> Message {
        loop {
            match self.piece() {
                Piece::Message(message, _) => return message,
                Piece::Line(line, _) if line == "PING" => self.send("PONG\r\n"),
                other => panic!("a message was expected, not {other:?}"),
            }
        }
    }

    /// Reads the next published message. Returns `None` if none arrives within `limit`.
    ///
    /// Answers any PING that precedes the message. Nothing else is sent, since that could mask a
    /// missed wake-up in the server.
    ///
    /// # Panics
    /// Panics if another line arrives or the connection is closed.
    #[track_caller]
    pub fn message_within(&mut self, limit: Duration) -> Option<Message> {
        match self.try_message(limit) {
            Ok(message) => Some(message),
            Err(NoMessage::TimedOut) => None,
            Err(NoMessage::Closed) => panic!("closed; unread: {}", show(self.unread())),
        }
    }

    /// Reads the next message without panicking if the server closes the connection. Answers any
    /// PING that precedes the message.
    ///
    /// # Errors
    /// Returns the reason if no message arrives within `limit`.
    #[track_caller]
    pub fn try_message(&mut self, limit: Duration) -> Result<Message, NoMessage> {
        let deadline = Instant::now() + limit;
        loop {
            match message::parse_piece(self.unread()) {
                Piece::Message(message, count) => {
                    self.consumed += count;
                    return Ok(message);
                }
                Piece::Line(line, count) if line == "PING" => {
                    self.consumed += count;
                    // If the connection has ended, the next read reports it.
                    let _ = self.try_send("PONG\r\n");
                }
                Piece::Line(line, _) => panic!("a message was expected, not {line:?}"),
                Piece::Partial => match self.fill(deadline) {
                    ReadOutcome::Bytes => {}
                    ReadOutcome::TimedOut => return Err(NoMessage::TimedOut),
                    ReadOutcome::Closed => return Err(NoMessage::Closed),
                },
            }
        }
    }

    /// Sends SUB and waits until the subscription is active.
    #[track_caller]
    pub fn subscribe(&mut self, subject: &str, sid: u64) {
        self.send(format!("SUB {subject} {sid}\r\n"));
        self.ping();
    }

    /// Sends `operation(number)` for each number and waits until all of them are in effect.
    #[track_caller]
    pub fn send_numbered(&mut self, numbers: Range<usize>, operation: impl Fn(usize) -> String) {
        self.send(numbers.map(operation).collect::<String>());
        self.ping();
    }

    /// Sends PING and waits for the PONG.
    ///
    /// If the server's ping interval is under a few seconds, use [`RawClient::messages_until_pong`]
    /// instead, which answers the server's PINGs.
    ///
    /// # Panics
    /// Panics if anything else arrives first.
    #[track_caller]
    pub fn ping(&mut self) {
        self.send("PING\r\n");
        self.expect("PONG\r\n");
    }

    /// Sends PING and returns all messages that arrive before the PONG.
    #[track_caller]
    pub fn messages_until_pong(&mut self) -> Vec<Message> {
        self.send("PING\r\n");
        let mut messages = Vec::new();
        loop {
            match self.piece() {
                Piece::Message(message, _) => messages.push(message),
                Piece::Line(line, _) if line == "PONG" => return messages,
                Piece::Line(line, _) if line == "PING" => self.send("PONG\r\n"),
                other => panic!("a message or PONG was expected, not {other:?}"),
            }
        }
    }

    /// Sends PING and returns all data that arrives before the PONG, as text.
    #[track_caller]
    pub fn ping_and_read(&mut self) -> String {
        self.send("PING\r\n");
        self.read_until_pong()
    }

    /// Reads until the received data ends with a PONG, and returns the text before it.
    #[track_caller]
    pub fn read_until_pong(&mut self) -> String {
        const PONG: &[u8] = b"PONG\r\n";
        let deadline = Instant::now() + self.limit;
        while !self.unread().ends_with(PONG) {
            let arrival = self.fill(deadline);
            let unread = self.unread();
            assert_eq!(arrival, ReadOutcome::Bytes, "no PONG in {}", show(unread));
        }
        let bytes = self.take(self.buffer.len() - self.consumed);
        String::from_utf8_lossy(&bytes[..bytes.len() - PONG.len()]).into_owned()
    }

    /// Returns whether there is received data that the test has not read.
    pub fn has_unread(&self) -> bool {
        !self.unread().is_empty()
    }

    /// Reads a line without its newline. Returns `None` if the connection ends first.
    #[track_caller]
    pub fn try_line(&mut self) -> Option<String> {
        let deadline = Instant::now() + self.limit;
        loop {
            if let Some(end) = self.unread().iter().position(|byte| *byte == b'\n') {
                let line = self.take(end + 1);
                return Some(String::from_utf8_lossy(&line).trim_end().to_owned());
            }
            match self.fill(deadline) {
                ReadOutcome::Bytes => {}
                ReadOutcome::Closed => return None,
                ReadOutcome::TimedOut => panic!("no line in time"),
            }
        }
    }

    /// Returns `true` if data arrives or the connection closes within `limit`.
    #[track_caller]
    pub fn has_more(&mut self, limit: Duration) -> bool {
        !self.unread().is_empty() || self.fill(Instant::now() + limit) != ReadOutcome::TimedOut
    }

    /// Checks that the server sends nothing for `duration`.
    ///
    /// If sending a PING is acceptable, [`RawClient::ping`] performs the same check without
    /// waiting.
    #[track_caller]
    pub fn expect_silence(&mut self, duration: Duration) {
        let arrival = match self.unread() {
            [] => self.fill(Instant::now() + duration),
            _ => ReadOutcome::Bytes,
        };
        assert_eq!(
            arrival,
            ReadOutcome::TimedOut,
            "not quiet: {}",
            show(self.unread())
        );
    }

    /// Shuts down the write half of the connection. The client can still receive.
    ///
    /// Does nothing if the server has already closed the connection.
    pub fn half_close(&self) {
        match self.wire.stream.shutdown(Shutdown::Write) {
            Err(e) if e.kind() != ErrorKind::NotConnected => {
                panic!("shut down the sending side: {e}")
            }
            _ => {}
        }
    }

    /// Closes the connection with a TCP reset.
    pub fn reset(self) {
        SockRef::from(&self.wire.stream)
            .set_linger(Some(Duration::ZERO))
            .expect("set SO_LINGER");
    }

    #[track_caller]
    fn piece(&mut self) -> Piece {
        let deadline = Instant::now() + self.limit;
        loop {
            let piece = message::parse_piece(self.unread());
            match piece {
                Piece::Message(_, count) | Piece::Line(_, count) => {
                    self.consumed += count;
                    return piece;
                }
                Piece::Partial => {}
            }
            let arrival = self.fill(deadline);
            let unread = self.unread();
            assert_eq!(
                arrival,
                ReadOutcome::Bytes,
                "no whole line or message; unread: {}",
                show(unread)
            );
        }
    }

    fn unread(&self) -> &[u8] {
        &self.buffer[self.consumed..]
    }

    fn take(&mut self, count: usize) -> Vec<u8> {
        let bytes = self.unread()[..count].to_vec();
        self.consumed += count;
        bytes
    }

    /// Reads more data into the buffer, giving up at `deadline`.
    #[track_caller]
    fn fill(&mut self, deadline: Instant) -> ReadOutcome {
        self.buffer.drain(..self.consumed);
        self.consumed = 0;
        // The system treats a timeout of 0 as no timeout.
        let left = deadline
            .saturating_duration_since(Instant::now())
            .max(Duration::from_millis(1));
        self.wire
            .stream
            .set_read_timeout(Some(left))
            .expect("set a read timeout");
        let outcome = READ_BUFFER.with_borrow_mut(|buffer| {
            let outcome = self.wire.read(buffer);
            outcome.inspect(|len| self.buffer.extend_from_slice(&buffer[..*len]))
        });
        match outcome {
            Ok(0) => ReadOutcome::Closed,
            Ok(_) => ReadOutcome::Bytes,
            Err(e) => match e.kind() {
                ErrorKind::ConnectionReset
                | ErrorKind::BrokenPipe
                | ErrorKind::UnexpectedEof
                | ErrorKind::Other => {
                    self.close_error = Some(e.to_string());
                    ReadOutcome::Closed
                }
                ErrorKind::WouldBlock | ErrorKind::TimedOut => ReadOutcome::TimedOut,
                ErrorKind::Interrupted => ReadOutcome::Bytes,
                _ => panic!("read: {e}"),
            },
        }
    }

    #[track_caller]
    fn fail(&mut self, expected: &[u8], why: &str) -> ! {
        let deadline = Instant::now() + FAILURE_READ_TIME;
        while self.unread().len() < 4096 && self.fill(deadline) == ReadOutcome::Bytes {}
        panic!(
            "{why}\n--- expected\n{}\n--- received\n{}",
            show(expected),
            show(self.unread())
        );
    }
}

fn open(address: SocketAddr, rcvbuf_bytes: Option<usize>) -> io::Result<TcpStream> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    if let Some(bytes) = rcvbuf_bytes {
        socket.set_recv_buffer_size(bytes)?;
    }
    socket.connect_timeout(&address.into(), TIMEOUT)?;
    socket.set_tcp_nodelay(true)?;
    socket.set_write_timeout(Some(TIMEOUT))?;
    Ok(socket.into())
}

/// Formats received data for an error message.
fn show(bytes: &[u8]) -> String {
    let lines: Vec<String> = bytes
        .split_inclusive(|byte| *byte == b'\n')
        .map(|line| line.escape_ascii().to_string())
        .collect();
    if lines.is_empty() {
        "(nothing)".to_owned()
    } else {
        lines.join("\n")
    }
}
