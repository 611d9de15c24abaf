//! The phases of a reader. Each owns the data that only it needs.

use super::Inquiry;
use super::acks::Acks;
use super::request::{Request, answer_flow_control};
use super::reset::Reset;
use crate::commit::Gate;
use crate::services::Account;
use crate::stream::sources::search::Search;

/// Where a reader is. The comment of [its module](super) draws the changes.
pub(super) enum Phase {
    /// No request is open. `after` is the last question, which selects the next one.
    Waiting { after: Option<Inquiry> },
    /// A question other than a sample is open.
    Asking(Request, Inquiry),
    /// A sample is requested. The number is the sequence after which it starts, once it exists.
    Sampling(Request, Search, Option<u64>),
    /// Deliveries can overtake the answer, so this phase begins with the request for the consumer.
    Reading(Request, Flow),
    /// The stream has refused a copy. The reader waits for the next request of flow control, whose
    /// answer confirms the earlier copies. `deliveries` also counts those that it ignores
    /// meanwhile.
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
        // Only a delivery shows that the sequences are still those of the same history.
        let last = match self.consumer_sequence {
            0 => 0,
            _ => self.stream_sequence,
        };
        answer_flow_control(subject, self.consumer_sequence, last, gate);
    }
}
