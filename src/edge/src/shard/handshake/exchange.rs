//! Last part of the handshake of a WebSocket client: its HTTP request and the response.

use std::io::IoSlice;
use std::net::Shutdown;

use gnatsd_access::tls::{Scratch, Session};
use gnatsd_access::websocket::{Refusal, RequestHead, Upgrade, UpgradeRules};

use super::wire::{Wire, is_blocked};

/// Number of bytes of a request that a client may send without a place.
const SMALL_HEAD_BYTES: usize = 4096;
/// Number of bytes for one read.
const READ_BYTES: usize = 4096;
/// Maximum number of reads in one step that discard what a refused client still sends.
const DISCARDING_READS_MAX: usize = 16;

/// HTTP exchange with a new client.
#[derive(Debug)]
pub(super) struct Exchange {
    tls: Option<Box<Session>>,
    head: RequestHead,
    /// Whether the request may be larger than [`SMALL_HEAD_BYTES`].
    may_be_large: bool,
}

/// State of the request after a read.
#[derive(Debug)]
pub(super) enum Request {
    /// The wire has no more data now.
    Incomplete,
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
            tls,
            head: RequestHead::default(),
            may_be_large: false,
        }
    }

    /// Returns the number of bytes of the request that have arrived.
    pub(super) fn head_bytes(&self) -> usize {
        self.head.bytes().len()
    }

    pub(super) fn has_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// Returns whether the exchange holds the memory for a large request.
    pub(super) fn is_large(&self) -> bool {
        self.may_be_large
    }

    pub(super) fn allow_large(mut self) -> Self {
        self.may_be_large = true;
        self
    }

    pub(super) fn into_tls(self) -> Option<Box<Session>> {
        self.tls
    }

    /// Reads what has arrived of the request, and decides about it if it is complete.
    pub(super) fn read(
        &mut self,
        wire: &mut impl Wire,
        rules: &UpgradeRules,
        scratch: &mut Scratch,
    ) -> Request {
        let mut buffer = [0; READ_BYTES];
        loop {
            let room = match SMALL_HEAD_BYTES.saturating_sub(self.head_bytes()) {
                _ if self.may_be_large => READ_BYTES,
                0 => return Request::Large,
                room => room.min(READ_BYTES),
            };
            let result = match &mut self.tls {
                Some(session) => session.receive(wire, &mut buffer[..room], scratch),
                None => wire.read(&mut buffer[..room]),
            };
            let len = match result {
                Ok(len @ 1..) => len,
                Err(error) if is_blocked(&error) => return Request::Incomplete,
                Ok(0) | Err(_) => return Request::Failed("unexpected EOF"),
            };
            let has_more = len == room || self.tls.as_deref().is_some_and(Session::has_plaintext);
            match self.head.push(&buffer[..len]) {
                Ok(None) if has_more => {}
                Ok(None) => return Request::Incomplete,
                Ok(Some(end)) => return self.answer(end, rules),
                Err(error) => return Request::Refused(error.into()),
            }
        }
    }

    fn answer(&self, end: usize, rules: &UpgradeRules) -> Request {
        match rules.answer(&self.head.bytes()[..end], self.has_tls()) {
            Err(refusal) => Request::Refused(refusal),
            Ok(_) if end < self.head_bytes() => {
                Request::Failed("client sent data before handshake is complete")
            }
            Ok(upgrade) => Request::Accepted(upgrade),
        }
    }

    /// Sends the response to a refused request, and closes the write side. A new socket has room
    /// for it, unless the client has arranged otherwise.
    pub(super) fn refuse(self, wire: &mut impl Wire, response: &[u8], scratch: &mut Scratch) {
        match self.tls {
            Some(mut session) => {
                let _ = session.send(wire, &[IoSlice::new(response)], scratch);
                if !session.has_unsent() {
                    session.close_notify(wire);
                }
            }
            None => drop(wire.write(response)),
        }
        wire.shut_down(Shutdown::Write);
    }
}

/// Discards input after a refusal. Returns `false` when the client has closed its side.
///
/// Closing a socket with unread input would reset the connection and lose the response.
pub(super) fn discard(wire: &mut impl Wire) -> bool {
    let mut buffer = [0; READ_BYTES];
    for _ in 0..DISCARDING_READS_MAX {
        match wire.read(&mut buffer) {
            Ok(1..) => {}
            result => return result.is_err_and(|error| is_blocked(&error)),
        }
    }
    true
}
