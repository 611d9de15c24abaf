//! The messages that a reader sends to its origin: requests, and answers to flow control.

use crate::api::{self, SECOND, subjects};
use crate::commit::Gate;
use crate::interface::Nanos;
use crate::links::protocol::{Headers, Message, nats_field};
use crate::links::{Address, Purpose};
use crate::services::Account;

/// Time for which an origin waits for an acknowledgement, as the sources of nats-server set it.
pub(super) const ACK_WAIT: Nanos = 22 * 3600 * SECOND;

/// One request to the origin, with the subscriptions for its answer and its deliveries.
pub(super) struct Request {
    /// Id of the subscriptions. Messages for an earlier request find no reader.
    id: u64,
    reply: String,
    deliver_subject: String,
    /// Time of the request, or of the last sign of its consumer.
    pub(super) active_at: Nanos,
    /// Time of the request, until its first answer.
    unanswered_since: Option<Nanos>,
}

impl Request {
    /// Subscribes to the answers of a new request.
    pub(super) fn begin(deliver_subject: String, account: &Account) -> Self {
        let runtime = account.runtime();
        let request = Self {
            id: runtime.next_id(),
            reply: subjects::server_reply(&runtime.random_name(12)),
            deliver_subject,
            active_at: runtime.now(),
            unanswered_since: Some(runtime.now()),
        };
        request.subscribe(Purpose::SourceAnswer, &request.reply, account);
        request
    }

    /// Returns the round trip of an answer that arrives `now`.
    pub(super) fn note_answer(&mut self, now: Nanos) -> Nanos {
        // A heartbeat can overtake the first answer. The clock of the origin would then seem late.
        now - self.unanswered_since.take().unwrap_or(self.active_at)
    }

    #[inline]
    pub(super) fn id(&self) -> u64 {
        self.id
    }

    pub(super) fn reply(&self) -> &[u8] {
        self.reply.as_bytes()
    }

    fn address(&self, purpose: Purpose, account: &Account) -> Address {
        let task = account.runtime().task();
        Address {
            purpose,
            task,
            id: self.id,
        }
    }

    pub(super) fn subscribe(&self, purpose: Purpose, subject: &str, account: &Account) {
        let links = account.services().links();
        links.subscribe(
            account.control(),
            subject,
            "",
            self.address(purpose, account),
        );
    }

    /// Subscribes to the deliveries of the requested consumer.
    pub(super) fn listen(&self, account: &Account) {
        self.subscribe(Purpose::Source, &self.deliver_subject, account);
    }

    pub(super) fn end(&self, account: &Account) {
        let links = account.services().links();
        for purpose in [Purpose::Source, Purpose::SourceAnswer] {
            links.unsubscribe(account.control(), self.address(purpose, account));
        }
    }

    /// Sends the request after the next commit. It can name the `identity` of the origin.
    pub(super) fn send(&self, subject: &str, identity: Option<&str>, body: &str, gate: &mut Gate) {
        Message {
            subject: subject.as_bytes(),
            reply: self.reply(),
            headers: Headers::copy(&mut Vec::new(), b"", &[])
                .text("Stream-Identity", identity.unwrap_or_default())
                .end(),
            payload: body.as_bytes(),
        }
        .publish(gate.events());
    }
}

/// Returns the subject on which a heartbeat or a request for flow control wants an answer, if any.
pub(super) fn flow_subject<'a>(message: Message<'a>) -> &'a [u8] {
    nats_field(message.headers, "Consumer-Stalled").unwrap_or(message.reply)
}

/// Confirms a number of `deliveries`, the `last` of which has this sequence in the origin.
pub(super) fn answer_flow_control(subject: &[u8], deliveries: u64, last: u64, gate: &mut Gate) {
    if subjects::is_flow_control(subject) && api::is_valid_literal(subject) {
        Message {
            subject,
            headers: Headers::copy(&mut Vec::new(), b"", &[])
                .number("Last-Consumer", deliveries)
                .number("Last-Stream", last)
                .end(),
            ..Message::default()
        }
        .publish(gate.events());
    }
}
