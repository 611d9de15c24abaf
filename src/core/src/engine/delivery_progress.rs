//! Progress of a message that is delivered to its receivers in steps, see
//! [`delivery_steps`](super::delivery_steps).

use std::ops::Range;

use super::records::{GroupList, Origin};
use super::requests::RequestId;
use super::shared_message::SharedMessage;
use crate::interest::{ConnKey, HeldMatch, SearchId};

/// Progress of an incremental delivery of one or more messages to this shard's subscribers.
#[derive(Debug)]
pub(super) struct DeliverySteps {
    pub(super) source: Source,
    pub(super) receivers: HeldMatch,
    /// Number of non-queue subscribers.
    pub(super) plain_count: usize,
    /// Index of the next non-queue subscriber to deliver to.
    pub(super) next_plain: usize,
    /// Name hashes of the queue groups to deliver to.
    pub(super) groups: Vec<u64>,
    /// Index in `groups` of the next queue group.
    pub(super) next_group: usize,
    /// Indexes of the members still to try in the current queue group, wrapping around at the end.
    /// Empty until the first member is chosen.
    pub(super) untried: Range<usize>,
    /// Queue groups in which no member could receive the message.
    pub(super) unserved: Vec<u64>,
    /// Suspended lookup of new members for the queue groups in `unserved`, if any.
    pub(super) search: Option<SearchId>,
    /// Whether this is the final attempt, made with freshly looked-up members of the queue groups
    /// that missed the message.
    pub(super) is_last_try: bool,
    /// Configuration revision in effect when the delivery started.
    pub(super) revision: u32,
    /// Number of messages delivered so far.
    pub(super) copies: u64,
    /// Subscriber that is falling behind but still reading, if any.
    pub(super) lagging_subscriber: Option<ConnKey>,
    /// Messages as encoded for the previous subscriber, cached because the next one can often reuse
    /// them.
    pub(super) block: Vec<u8>,
    /// Re-encoded part of the HMSG operation after the sid. Only used if the publisher's bytes
    /// cannot be copied verbatim.
    pub(super) hmsg_tail: Vec<u8>,
    /// Part of the MSG operation after the sid, for clients without header support. Encoded on
    /// first use.
    pub(super) plain_tail: Vec<u8>,
    pub(super) is_plain_written: bool,
    /// The message, if it is large enough that its receivers share the body. `hmsg_tail` and
    /// `plain_tail` are then not used.
    pub(super) shared: Option<SharedMessage>,
    /// Number of the turn until which the delivery waits for writes to sockets. See
    /// [`Engine::waits_for_writes`](super::Engine::waits_for_writes).
    pub(super) next_turn: u64,
}

/// Information about the publisher that a delivery needs.
#[derive(Clone, Copy, Debug)]
pub(super) struct Source {
    pub(super) origin: Origin,
    /// Publisher that must not receive its own message.
    pub(super) no_echo_to: Option<ConnKey>,
    /// Connection of the publisher, if it is on this shard. A publisher gains no reply permission
    /// from its own messages.
    pub(super) own_publisher: Option<ConnKey>,
    /// Whether receivers with `allow_responses` may publish to the reply subject.
    pub(super) permits_reply: bool,
    /// Id of the message, if a connection can receive it again later.
    pub(super) request: Option<RequestId>,
}

impl DeliverySteps {
    /// Returns the publisher of the message.
    pub(super) fn source(&self) -> Source {
        self.source
    }

    /// Returns the number of messages delivered so far.
    pub(super) fn copies(&self) -> u64 {
        self.copies
    }

    /// Returns a subscriber that is falling behind but still reading, if any.
    pub(super) fn lagging_subscriber(&self) -> Option<ConnKey> {
        self.lagging_subscriber
    }

    /// Returns the queue groups in which no member could receive the message.
    ///
    /// # Cost
    /// Linear in the number of these groups. Each was charged when its members were tried.
    pub(super) fn unserved(&self) -> GroupList {
        let mut unserved = GroupList::default();
        for name_hash in &self.unserved {
            unserved.push(*name_hash);
        }
        unserved
    }

    /// Returns whether all receivers have been tried.
    pub(super) fn is_at_end(&self) -> bool {
        self.next_plain >= self.plain_count && self.next_group >= self.groups.len()
    }
}
