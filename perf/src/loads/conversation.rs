//! Requester and responder that exchange messages through the server.

use rustix::event::PollFlags;

use crate::Result;
use crate::loads::batch::{self, Batch};
use crate::wire::lengths::MessageLengths;
use crate::wire::target::Target;
use crate::wire::verify::Checker;
use crate::wire::verify::Stamp;
use crate::wire::{self, Connection, SMALL_READ_BYTES, SendBuffer};

/// One side of a request-reply exchange, with its own connection.
struct Endpoint {
    connection: Connection,
    message: Batch,
    outgoing: SendBuffer,
    /// Number of messages that were sent or are waiting in `outgoing`.
    sent: u64,
    is_stamping: bool,
}

impl Endpoint {
    /// Adds `count` messages to the send buffer, and sends as much as the socket accepts.
    fn send(&mut self, count: u64) -> Result<()> {
        for _ in 0..count {
            if self.is_stamping {
                let stamp = Stamp {
                    stream: 0,
                    sequence: self.sent,
                };
                self.message.stamp_all(|_| stamp);
            }
            self.outgoing.push(&self.message.bytes);
            self.sent += 1;
        }
        self.outgoing.flush(&mut self.connection)
    }

    /// Reads the available input and answers PINGs. Returns the total number of received messages.
    fn receive(&mut self, buffer: &mut [u8]) -> Result<u64> {
        self.connection.receive(buffer)?;
        // The send buffer always ends with a complete message, so a PONG can follow.
        for _ in 0..std::mem::take(&mut self.connection.scanner.pings) {
            self.outgoing.push(wire::PONG);
        }
        self.outgoing.flush(&mut self.connection)?;
        Ok(self.connection.scanner.messages)
    }
}

/// Requester and responder that exchange messages through the server.
pub(super) struct Conversation {
    requester: Endpoint,
    responder: Endpoint,
    buffer: Vec<u8>,
}

impl Conversation {
    /// Connects the requester and the responder, and subscribes both. The requester receives
    /// replies on `_INBOX.<subject>`.
    ///
    /// # Errors
    /// Returns an error if a connection fails or is refused.
    pub(super) fn connect(
        server: &Target,
        subject: &str,
        payload_bytes: usize,
        is_verified: bool,
    ) -> Result<Self> {
        let mut requester = Connection::connect(server)?;
        let mut responder = Connection::connect(server)?;
        let is_floor = requester.is_floor;
        let inbox = format!("_INBOX.{subject}");
        let arriving = |subject: &str, reply| {
            let message_bytes = batch::delivered_bytes(subject, reply, payload_bytes);
            Some(MessageLengths::uniform(message_bytes))
        };
        requester.subscribe(&inbox, arriving(&inbox, None))?;
        responder.subscribe(subject, arriving(subject, Some(&*inbox)))?;
        let side = |mut connection: Connection, message| {
            if is_verified {
                connection.scanner.check_with(Checker::complete());
            }
            Endpoint {
                connection,
                message,
                outgoing: SendBuffer::default(),
                sent: 0,
                is_stamping: is_verified,
            }
        };
        let request = Batch::request(subject, &inbox, payload_bytes, is_floor);
        let reply = Batch::single(&inbox, payload_bytes, is_floor);
        Ok(Self {
            requester: side(requester, request),
            responder: side(responder, reply),
            buffer: vec![0; SMALL_READ_BYTES],
        })
    }

    /// Sends `count` requests to the responder.
    ///
    /// # Errors
    /// Returns an error if the connection is closed.
    pub(super) fn request(&mut self, count: u64) -> Result<()> {
        self.requester.send(count)
    }

    /// Replies to all received requests with a single write. Returns the total number of replies
    /// sent.
    ///
    /// # Errors
    /// Returns an error if the connection is closed or the verification of a message fails.
    pub(super) fn respond(&mut self) -> Result<u64> {
        let requests = self.responder.receive(&mut self.buffer)?;
        if requests > self.responder.sent {
            self.responder.send(requests - self.responder.sent)?;
        }
        Ok(self.responder.sent)
    }

    /// Reads the available replies. Returns the total number of replies received.
    ///
    /// # Errors
    /// Returns an error if the connection is closed or the verification of a message fails.
    pub(super) fn receive_replies(&mut self) -> Result<u64> {
        self.requester.receive(&mut self.buffer)
    }

    /// Returns the total number of requests issued so far.
    pub(super) fn requests(&self) -> u64 {
        self.requester.sent
    }

    /// Returns the total number of replies received.
    pub(super) fn replies(&self) -> u64 {
        self.requester.connection.scanner.messages
    }

    /// Returns the number of request bytes not yet written to the socket.
    pub(super) fn backlog_bytes(&self) -> usize {
        self.requester.outgoing.len()
    }

    /// Returns the requester's and responder's connections, each with the events to poll for.
    pub(super) fn poll_entries(&self) -> [(&Connection, PollFlags); 2] {
        [&self.requester, &self.responder].map(|side| (&side.connection, side.poll_flags()))
    }

    /// Waits until the responder's socket is ready.
    ///
    /// # Errors
    /// Returns an error if it is not ready within 20 s.
    pub(super) fn wait_for_request(&self) -> Result<()> {
        wire::wait_for(&[(&self.responder.connection, self.responder.poll_flags())]).map(drop)
    }

    /// Waits until the requester's socket is ready.
    ///
    /// # Errors
    /// Returns an error if it is not ready within 20 s.
    pub(super) fn wait_for_reply(&self) -> Result<()> {
        wire::wait_for(&[(&self.requester.connection, self.requester.poll_flags())]).map(drop)
    }

    /// Waits until the server has processed everything sent by the requester and the responder.
    /// Call this only after all requests have been answered.
    ///
    /// # Errors
    /// Returns an error if there were more requests or replies than were sent, or if there is no
    /// PONG.
    pub(super) fn finish(&mut self) -> Result<()> {
        self.requester.connection.ping()?;
        self.responder.connection.ping()?;
        let counts = (self.responder.sent, self.replies());
        if counts != (self.requests(), self.requests()) {
            return Err("more requests or replies came than were sent".into());
        }
        Ok(())
    }
}

impl Endpoint {
    fn poll_flags(&self) -> PollFlags {
        let out = if self.outgoing.wants_write(&self.connection) {
            PollFlags::OUT
        } else {
            PollFlags::empty()
        };
        PollFlags::IN | out
    }
}
