//! Records that wait until a lane has room.
//!
//! A shard always receives what the others send, even if it has no room to pass a message on. Some
//! records can therefore be left over: forwarded messages for queue groups, replies for another
//! account, latency reports, and reports about requests that nobody received. They wait here and
//! are never dropped. When their lane has room, the shard receives them from itself and decides
//! again, because members may have moved. The records are thus the shard's *own lane*.
//!
//! A reply can need several lanes, and must not overtake the other parts of its response. All
//! replies therefore wait in one queue.
//!
//! # Admission
//!
//! Rule K1 applies to the own lane, too: an operation that can leave a record starts only if there
//! is room. For the connections of this shard, these are imported messages and those for queue
//! groups, and they wait above [`OWN_BYTES_MAX`].
//!
//! Other shards cannot know which messages leave a record here. Above [`DELAYED_BYTES_MAX`], the
//! shard tells them that it is *congested*, and all clients that publish to it wait as if its lane
//! were full. Forwarded messages are still sent to it, so two congested shards cannot wait for each
//! other. The first limit is lower, so that the clients of this shard stop before they hinder those
//! of others.
//!
//! The notice of a congestion could wait behind a long delivery, while further messages arrive. Its
//! start is therefore also sent in the interest lane, which a shard reads before any input.

use std::collections::VecDeque;

use crate::engine::Batch;
use crate::shard_set::ShardSet;

/// Memory in bytes above which a shard is congested.
const DELAYED_BYTES_MAX: usize = 1024 * 1024;
/// Memory in bytes up to which the connections of this shard may add records. A congestion ends
/// there, too.
const OWN_BYTES_MAX: usize = DELAYED_BYTES_MAX / 2;

/// Where a new record waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place {
    /// Behind the other records for its lane.
    ByLane,
    /// Before all replies, because it has been the first one and needs another lane.
    FirstReply,
    /// Behind all replies.
    LastReply,
}

/// Delayed records. Each is a batch of its own.
#[derive(Debug)]
pub(super) struct DelayedRecords {
    /// One queue for each destination, oldest first.
    queues: Vec<VecDeque<Batch>>,
    shards: ShardSet,
    /// Replies for other accounts, oldest first.
    replies: VecDeque<Batch>,
    /// The shard for which `replies` wait. It is empty if there are none.
    reply_lane: ShardSet,
    bytes: usize,
    is_congested: bool,
}

/// Returns the approximate memory of a delayed record in bytes.
fn memory_bytes(record: &Batch) -> usize {
    record.memory_bytes() + size_of::<Batch>() + 16
}

impl DelayedRecords {
    pub(super) fn new(shards: u16) -> Self {
        DelayedRecords {
            queues: (0..shards).map(|_| VecDeque::new()).collect(),
            shards: ShardSet::NONE,
            replies: VecDeque::new(),
            reply_lane: ShardSet::NONE,
            bytes: 0,
            is_congested: false,
        }
    }

    /// Returns the shards for which records wait.
    #[inline]
    pub(super) fn shards(&self) -> ShardSet {
        self.shards | self.reply_lane
    }

    /// Returns the memory of all records in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns whether the connections of this shard may cause further records.
    #[inline]
    pub(super) fn has_room(&self) -> bool {
        self.bytes <= OWN_BYTES_MAX
    }

    pub(super) fn has_replies(&self) -> bool {
        !self.replies.is_empty()
    }

    /// Adds a record for shard `to`. Returns whether this begins a congestion.
    pub(super) fn push(&mut self, to: u16, place: Place, record: Batch) -> bool {
        self.bytes += memory_bytes(&record);
        if place == Place::FirstReply || place == Place::LastReply && !self.has_replies() {
            self.reply_lane = ShardSet::one(to);
        }
        match place {
            Place::FirstReply => self.replies.push_front(record),
            Place::LastReply => self.replies.push_back(record),
            Place::ByLane => {
                self.queues[usize::from(to)].push_back(record);
                self.shards.insert(to);
            }
        }
        let begins = !self.is_congested && self.bytes > DELAYED_BYTES_MAX;
        self.is_congested |= begins;
        begins
    }

    /// Takes the oldest record for shard `to`. Also returns whether this ends a congestion.
    pub(super) fn pop(&mut self, to: u16) -> Option<(Batch, bool)> {
        let (queue, shards) = match self.reply_lane.contains(to) {
            true => (&mut self.replies, &mut self.reply_lane),
            false => (&mut self.queues[usize::from(to)], &mut self.shards),
        };
        let record = queue.pop_front()?;
        self.bytes -= memory_bytes(&record);
        if queue.is_empty() {
            *queue = VecDeque::new();
            shards.remove(to);
        }
        let ends = self.is_congested && self.has_room();
        self.is_congested &= !ends;
        Some((record, ends))
    }
}
