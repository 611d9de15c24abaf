//! Last part of the handshake of a WebSocket client: its HTTP request and the response.

use std::io::IoSlice;
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use gnatsd_core::engine::Received;

use crate::shard::stream::{Stream, Workspace};
use crate::tls::Session;
use crate::websocket::{Refusal, RequestHead, Upgrade, UpgradeRules};

/// Number of bytes of a request that a client may send without a concurrency slot.
const SMALL_HEAD_BYTES: usize = 4096;
/// Number of bytes for one read.
const READ_BYTES: usize = 4096;
/// Maximum number of reads in one step that discard what a refused client still sends.
const DISCARDING_READS_MAX: usize = 16;
/// Maximum number of failed handshakes that a shard logs as errors in [`LOG_PERIOD`].
const LOGGED_FAILURES_MAX: u32 = 30;
/// Period for which [`LOGGED_FAILURES_MAX`] counts.
const LOG_PERIOD: Duration = Duration::from_secs(60);

/// HTTP exchange with a new client.
#[derive(Debug)]
pub(super) struct Exchange {
    stream: Stream,
    head: RequestHead,
    /// Whether the request may be larger than [`SMALL_HEAD_BYTES`].
    may_be_large: bool,
    is_refused: bool,
}

/// Result of a step of an [`Exchange`].
#[derive(Debug)]
pub(super) enum Progress {
    /// The socket has no more data now.
    Blocked,
    /// The request is large. It is read further after [`Exchange::allow_large`].
    Large,
    /// The request is accepted. The response has not been sent.
    Accepted(Upgrade),
    /// The request is refused. The caller passes the response to [`Exchange::refuse`].
    Refused(Refusal),
    /// The connection ends without a response, for this reason.
    Failed(&'static str),
}

impl Exchange {
    pub(super) fn new(tls: Option<Box<Session>>) -> Self {
        Exchange {
            stream: Stream::new(tls),
            head: RequestHead::default(),
            may_be_large: false,
            is_refused: false,
        }
    }

    /// Returns the number of bytes of the request that have arrived.
    pub(super) fn head_bytes(&self) -> usize {
        self.head.bytes().len()
    }

    pub(super) fn has_tls(&self) -> bool {
        self.stream.tls().is_some()
    }

    /// Returns whether the exchange holds the memory for a large request.
    pub(super) fn is_large(&self) -> bool {
        self.may_be_large
    }

    pub(super) fn is_refused(&self) -> bool {
        self.is_refused
    }

    pub(super) fn allow_large(&mut self) {
        self.may_be_large = true;
    }

    /// Reads what has arrived of the request, and decides about it if it is complete.
    pub(super) fn read(
        &mut self,
        socket: &TcpStream,
        rules: &UpgradeRules,
        workspace: &mut Workspace,
    ) -> Progress {
        let mut buffer = [0; READ_BYTES];
        loop {
            let room = match SMALL_HEAD_BYTES.saturating_sub(self.head_bytes()) {
                _ if self.may_be_large => READ_BYTES,
                0 => return Progress::Large,
                room => room.min(READ_BYTES),
            };
            let len = match self
                .stream
                .receive(socket, &mut buffer[..room], workspace)
                .received
            {
                Received::Bytes(len) => len,
                Received::Blocked => return Progress::Blocked,
                _ => return Progress::Failed("unexpected EOF"),
            };
            match self.head.push(&buffer[..len]) {
                Ok(None) if len < room => return Progress::Blocked,
                Ok(None) => {}
                Ok(Some(end)) => return self.answer(end, rules),
                Err(error) => return Progress::Refused(error.into()),
            }
        }
    }

    fn answer(&self, end: usize, rules: &UpgradeRules) -> Progress {
        match rules.answer(&self.head.bytes()[..end], self.has_tls()) {
            Err(refusal) => Progress::Refused(refusal),
            Ok(_) if end < self.head_bytes() => {
                Progress::Failed("client sent data before handshake is complete")
            }
            Ok(upgrade) => Progress::Accepted(upgrade),
        }
    }

    /// Sends the response to a refused request, and closes the write side. A new socket has room
    /// for it, unless the client has arranged otherwise.
    pub(super) fn refuse(
        &mut self,
        socket: &TcpStream,
        response: &[u8],
        workspace: &mut Workspace,
    ) {
        self.stream
            .send(socket, &[IoSlice::new(response)], workspace);
        self.stream.close_tls(socket);
        // This fails only if the client has already closed the connection.
        let _ = socket.shutdown(Shutdown::Write);
        *self = Exchange {
            is_refused: true,
            ..Exchange::new(None)
        };
    }

    /// Discards input after a refusal. Returns `false` when the client has closed its side.
    ///
    /// Closing a socket with unread input would reset the connection and lose the response.
    pub(super) fn discard(&mut self, socket: &TcpStream, workspace: &mut Workspace) -> bool {
        let mut buffer = [0; READ_BYTES];
        for _ in 0..DISCARDING_READS_MAX {
            match self.stream.receive(socket, &mut buffer, workspace).received {
                Received::Bytes(_) => {}
                received => return received == Received::Blocked,
            }
        }
        true
    }

    pub(super) fn stream_mut(&mut self) -> &mut Stream {
        &mut self.stream
    }
}

/// Logs failed handshakes on the WebSocket port. It limits their number, because the health checks
/// of load balancers and the scanners of the internet send a wrong request every few seconds.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct FailureLog {
    /// End of the current period.
    until: Option<Instant>,
    /// Number of failures in the current period.
    count: u32,
}

impl FailureLog {
    /// Logs a failure. It is a debug line if the client `is_silent`, or beyond the limit.
    pub(super) fn add(&mut self, peer: SocketAddr, text: &str, is_silent: bool, now: Instant) {
        let level = match (!is_silent).then(|| self.count(now)) {
            Some(..=LOGGED_FAILURES_MAX) => log::Level::Error,
            _ => log::Level::Debug,
        };
        log::log!(level, "{}:{} - {text}", peer.ip(), peer.port());
        if !is_silent && self.count == LOGGED_FAILURES_MAX {
            log::warn!(
                "Many websocket handshakes fail, so further errors of this minute are only in the debug log"
            );
        }
    }

    /// Counts a failure, and returns its number in the current period.
    fn count(&mut self, now: Instant) -> u32 {
        if self.until.is_none_or(|until| now >= until) {
            *self = FailureLog {
                until: Some(now + LOG_PERIOD),
                count: 0,
            };
        }
        self.count = self.count.saturating_add(1);
        self.count
    }
}
