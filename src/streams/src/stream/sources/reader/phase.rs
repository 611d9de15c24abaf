//! The phases of a reader. Each owns the data that only it needs.

use super::Inquiry;
use super::named::Reset;
use super::old_origin::Acks;
use super::samples::Sample;
use crate::api::{self, subjects};
use crate::commit::Gate;
use crate::interface::Nanos;
use crate::links::protocol::{Headers, Message};
use crate::links::{Address, Purpose};
use crate::services::Account;
use crate::stream::sources::search::Search;

/// Where a reader is. The comment of [its module](super) draws the changes.
pub(super) enum Phase {
    /// No request is open. `after` is the last question, which selects the next one.
    Waiting { after: Option<Inquiry> },
    /// A question other than a sample is open.
    Asking(Request, Inquiry),
    /// A sample is requested. The last field is there once the origin has created it.
    Sampling(Request, Search, Option<Sample>),
    /// Deliveries can overtake the answer, so this phase begins with the request for the consumer.
    Reading(Request, Flow),
    /// The stream has refused a copy. The reader waits for the next request of flow control, whose
    /// answer confirms the earlier copies. `deliveries` also counts those that it ignores meanwhile.
    Stalled {
        request: Request,
        flow: Flow,
        deliveries: u64,
    },
}

impl Default for Phase {
    fn default() -> Self {
        Self::Waiting { after: None }
    }
}

impl Phase {
    #[inline]
    pub(super) fn request(&self) -> Option<&Request> {
        match self {
            Self::Waiting { .. } => None,
            Self::Asking(request, _)
            | Self::Sampling(request, ..)
            | Self::Reading(request, _)
            | Self::Stalled { request, .. } => Some(request),
        }
    }

    #[inline]
    pub(super) fn request_mut(&mut self) -> Option<&mut Request> {
        match self {
            Self::Waiting { .. } => None,
            Self::Asking(request, _)
            | Self::Sampling(request, ..)
            | Self::Reading(request, _)
            | Self::Stalled { request, .. } => Some(request),
        }
    }

    #[inline]
    pub(super) fn flow(&self) -> Option<&Flow> {
        match self {
            Self::Reading(_, flow) | Self::Stalled { flow, .. } => Some(flow),
            _ => None,
        }
    }

    /// Returns the request for the consumer, and what that has delivered.
    #[inline]
    pub(super) fn reading(&mut self) -> Option<(&mut Request, &mut Flow)> {
        match self {
            Self::Reading(request, flow) | Self::Stalled { request, flow, .. } => {
                Some((request, flow))
            }
            _ => None,
        }
    }

    /// Returns the open question, or the last one while no request is open.
    #[inline]
    pub(super) fn inquiry(&self) -> Option<Inquiry> {
        match self {
            Self::Waiting { after } => *after,
            Self::Asking(_, inquiry) => Some(*inquiry),
            Self::Sampling(_, search, _) => Some(Inquiry::Sample(*search)),
            Self::Reading(..) | Self::Stalled { .. } => None,
        }
    }

    /// Ends all subscriptions of the phase.
    pub(super) fn end(self, account: &Account) {
        // The consumer of the reader protects the later jobs, so it must outlast that of a sweep.
        if let Some(Mode::Acks(acks)) = self.flow().map(|it| &it.mode) {
            acks.end(account);
        }
        self.request().iter().for_each(|it| it.end(account));
    }
}

/// One request to the origin, with the subscriptions for its answer and its deliveries.
pub(super) struct Request {
    /// Id of the subscriptions. Messages for an earlier request find no reader.
    id: u64,
    reply: String,
    deliver_subject: String,
    /// Time of the request, or of the last sign of its consumer.
    pub(super) active_at: Nanos,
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
        };
        request.subscribe(Purpose::SourceAnswer, &request.reply, account);
        request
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

/// Whether a reader gets the deliveries of its own consumer.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Subscription {
    #[default]
    Missing,
    /// The consumer exists, and the reader subscribes when the consumers of its search have ended.
    Postponed,
    Active,
}

/// The kind of consumer that a reader reads.
#[derive(Default)]
pub(super) enum Mode {
    /// An own one with `sourcing`.
    #[default]
    Sourcing,
    /// An own one on a nats-server before 2.14.
    Acks(Box<Acks>),
    /// One that a user has created.
    Named(Box<Reset>),
}

/// What the consumer of a reader has delivered.
#[derive(Default)]
pub(super) struct Flow {
    pub(super) mode: Mode,
    pub(super) subscription: Subscription,
    /// Number of deliveries.
    pub(super) consumer_sequence: u64,
    /// Sequence in the origin of the last delivery.
    pub(super) stream_sequence: u64,
}

impl Flow {
    /// Answers a request for flow control. The answer waits for the commit, so it confirms all
    /// deliveries so far, and further ones follow the pace of the disk.
    pub(super) fn answer(&self, subject: &[u8], gate: &mut Gate) {
        if subjects::is_flow_control(subject) && api::is_valid_literal(subject) {
            // Only a delivery shows that the sequences are still those of the same history.
            let last = if self.consumer_sequence > 0 {
                self.stream_sequence
            } else {
                0
            };
            Message {
                subject,
                headers: Headers::copy(&mut Vec::new(), b"", &[])
                    .number("Last-Consumer", self.consumer_sequence)
                    .number("Last-Stream", last)
                    .end(),
                ..Message::default()
            }
            .publish(gate.events());
        }
    }
}
