//! Progress of a message that is delivered to its receivers in steps, see
//! [`delivery_steps`](super::delivery_steps).

use std::ops::Range;

use bytes::Bytes;

use super::records::{GroupList, Origin};
use crate::interest::{ConnKey, HeldMatch, SearchId};

/// Progress of delivering a message, or a run of messages, to its receivers on this shard.
#[derive(Debug)]
pub(super) struct DeliverySteps {
    pub(super) source: Source,
    pub(super) receivers: HeldMatch,
    /// Number of receivers outside queue groups.
    pub(super) plain_count: usize,
    /// Index of the next receiver outside queue groups.
    pub(super) next_plain: usize,
    /// Hashes of the names of the queue groups in which one member gets the message.
    pub(super) groups: Vec<u64>,
    /// Index in `groups` of the next queue group.
    pub(super) next_group: usize,
    /// Members of the next queue group that have not been tried. Indexes beyond the last member
    /// continue with the first. Empty if no member has been chosen yet.
    pub(super) untried: Range<usize>,
    /// Queue groups in which no member could receive the message.
    pub(super) unserved: Vec<u64>,
    /// Search for the current members of the unserved queue groups, if it takes several turns.
    pub(super) search: Option<SearchId>,
    /// Whether the current members of the unserved queue groups have been looked up.
    pub(super) is_last_try: bool,
    /// Revision of the options that applied when the delivery started.
    pub(super) revision: u32,
    /// Number of messages delivered so far.
    pub(super) copies: u64,
    /// Subscriber that lags but still accepts data.
    pub(super) lagging_subscriber: Option<ConnKey>,
    /// Run of messages as encoded for the previous receiver. The following receivers can often
    /// reuse these bytes.
    pub(super) block: Vec<u8>,
    /// End of the HMSG operation, if the client did not send it in this form.
    pub(super) hmsg_tail: Vec<u8>,
    /// End of the MSG operation for clients without support for headers. Written on first use.
    pub(super) plain_tail: Vec<u8>,
    pub(super) is_plain_written: bool,
    /// Part of a large message after its subject, which the receivers share. Copied on first use.
    pub(super) shared_tail: Option<Bytes>,
}

/// Publisher of a message that is delivered in steps.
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

    /// Returns a subscriber that lags but still accepts data, if there is one.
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
