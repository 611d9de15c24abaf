//! Recognizes the copies of one request.
//!
//! A request is usually delivered at once. But its delivery can take several steps, it can go to
//! several shards, and it can be forwarded for a queue group, also to other servers. Its copies
//! then carry a [`RequestId`], for four rules:
//!
//! - A connection gets one reply permit for the request, however many copies it receives.
//! - The publisher gets the status 503 when each shard has reported that nobody received its copy.
//! - A message that another server passes back still follows the options of its publisher.
//! - The delivery of a consumer is not reported as lost if another copy may have arrived.
//!
//! No shard knows when the last copy has arrived, so only recent requests are remembered. A
//! forgotten request can grant a second permit for its reply subject, or miss its status.

use std::collections::BTreeMap;
use std::num::NonZeroU64;

/// Number of entries that a shard remembers at least. It keeps at most twice as many, in about
/// 1 MiB. A full lane holds about 6000 of the shortest requests.
const REMEMBERED_MIN: usize = 16 * 1024;

/// Bit in the id of a message that is traced.
const TRACED: u64 = 1 << 7;
/// Bit in the id of a traced message that reaches no client and no stream.
const ONLY_TRACED: u64 = 1 << 15;
/// Bits of the serial number that tell the deliveries of one trace apart.
const DELIVERY: u64 = 0x7f << 16;
/// Bit of the serial number of a traced message whose publisher may not list other clients.
const RESTRICTED: u64 = 1 << 23;

/// Identifies a trace among all shards of a server. The id of each of its deliveries contains it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TraceId(u64);

impl TraceId {
    /// Returns the shard that gathers the report.
    pub(crate) fn shard(self) -> u16 {
        (self.0 >> 8) as u16 & 0x7f
    }

    /// Returns whether the message reaches no client and no stream.
    pub(crate) fn is_only(self) -> bool {
        self.0 & ONLY_TRACED != 0
    }

    /// Returns whether the permissions of the publisher keep it from listing other clients.
    pub(crate) fn is_restricted(self) -> bool {
        self.0 & RESTRICTED != 0
    }

    /// Returns the id for one delivery of the trace.
    pub(crate) fn delivery(self, number: u8) -> Option<RequestId> {
        RequestId::decode(self.0 | DELIVERY.min(u64::from(number) << 16))
    }
}

/// Identifies a message among all shards of a cluster.
///
/// From the lowest bit, it holds the number of shards that got a copy (7 bits), [`TRACED`], the
/// shard of the publisher (7 bits), [`ONLY_TRACED`], and a serial number of that shard, which
/// starts at a random value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RequestId(NonZeroU64);

impl RequestId {
    /// Returns an optional id as a number for other shards and servers. `None` becomes 0.
    #[inline]
    pub(crate) fn encode(id: Option<Self>) -> u64 {
        id.map_or(0, |id| id.0.get())
    }

    /// Decodes the result of [`encode`](Self::encode).
    #[inline]
    pub(crate) fn decode(number: u64) -> Option<Self> {
        NonZeroU64::new(number).map(RequestId)
    }

    /// Decodes the id that another server has sent. A trace has a meaning only in its own server.
    #[inline]
    pub(crate) fn of_server(number: u64) -> Option<Self> {
        Self::decode(number & !(TRACED | ONLY_TRACED))
    }

    /// Returns the trace that the message belongs to.
    #[inline(always)]
    pub(crate) fn trace(self) -> Option<TraceId> {
        let bits = self.0.get();
        (bits & TRACED != 0).then_some(TraceId(bits & !(DELIVERY | (TRACED - 1))))
    }

    /// Returns the id of a traced message that is sent to `shards` shards.
    pub(crate) fn with_shards(self, shards: usize) -> Self {
        RequestId(self.0 | shards as u64)
    }

    fn shards(self) -> u8 {
        (self.0.get() & (TRACED - 1)) as u8
    }
}

/// Event that can happen several times for one request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    /// The connection with this id has received a copy.
    Received(u64),
    /// A shard has reported that nobody received its copy.
    Unanswered,
}

/// Map that keeps at least its latest [`REMEMBERED_MIN`] entries.
#[derive(Debug)]
pub(crate) struct Recent<K, V> {
    newer: BTreeMap<K, V>,
    /// Previous content of `newer`, which is dropped when `newer` is full again.
    older: BTreeMap<K, V>,
}

impl<K: Ord, V: Copy> Recent<K, V> {
    pub(crate) fn new() -> Self {
        Recent {
            newer: BTreeMap::new(),
            older: BTreeMap::new(),
        }
    }

    pub(crate) fn find(&self, key: &K) -> Option<V> {
        self.newer.get(key).or_else(|| self.older.get(key)).copied()
    }

    pub(crate) fn insert(&mut self, key: K, value: V) {
        if self.newer.len() >= REMEMBERED_MIN {
            self.older = std::mem::take(&mut self.newer);
        }
        self.newer.insert(key, value);
    }
}

/// Creates the ids of a shard's requests, and counts what happened to recent requests.
#[derive(Debug)]
pub(crate) struct Requests {
    /// Last id, without the number of shards.
    last: u64,
    counts: Recent<(RequestId, Event), u8>,
}

impl Requests {
    pub(crate) fn new(shard: u16, seed: u64) -> Self {
        Requests {
            // The multiplication separates similar seeds.
            last: (seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 16) << 16 | u64::from(shard) << 8,
            counts: Recent::new(),
        }
    }

    /// Returns the id for a new message that is sent to `shards` other shards.
    #[inline]
    pub(crate) fn next_id(&mut self, shards: usize) -> Option<RequestId> {
        self.last = self.last.wrapping_add(1 << 16);
        NonZeroU64::new(self.last | shards as u64).map(RequestId)
    }

    /// Returns the id for a new trace, and reserves those of its deliveries.
    pub(crate) fn next_trace(&mut self, is_only: bool, is_restricted: bool) -> TraceId {
        let first = (self.last | DELIVERY | RESTRICTED).wrapping_add(1 << 16);
        self.last = first | DELIVERY | RESTRICTED;
        let bit = |is_set, bit| if is_set { bit } else { 0 };
        TraceId(first | TRACED | bit(is_only, ONLY_TRACED) | bit(is_restricted, RESTRICTED))
    }

    /// Records that the connection `cid` has received a request. Returns whether it is its first
    /// copy.
    pub(crate) fn is_first_copy(&mut self, id: RequestId, cid: u64) -> bool {
        self.count(id, Event::Received(cid)) == 1
    }

    /// Records that nobody has received a request on one shard. Returns whether this is now true of
    /// all shards that got it.
    pub(crate) fn is_unanswered_everywhere(&mut self, id: RequestId) -> bool {
        id.shards() <= 1 || self.count(id, Event::Unanswered) == id.shards()
    }

    /// Counts an event, and returns how often it has happened.
    fn count(&mut self, id: RequestId, event: Event) -> u8 {
        let count = self
            .counts
            .find(&(id, event))
            .unwrap_or(0)
            .saturating_add(1);
        self.counts.insert((id, event), count);
        count
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_needs_a_report_of_each_shard() {
        let mut requests = Requests::new(3, 7);
        let (wide, single) = (requests.next_id(3).unwrap(), requests.next_id(1).unwrap());
        let reports = [wide, single, wide, wide].map(|id| requests.is_unanswered_everywhere(id));
        assert_eq!(reports, [false, true, false, true]);
    }

    #[test]
    fn recent_copies_are_remembered_in_bounded_memory() {
        let mut requests = Requests::new(0, 7);
        let mut ids = Vec::new();
        for at in 0..3 * REMEMBERED_MIN {
            ids.push(requests.next_id(0).unwrap());
            assert!(requests.is_first_copy(ids[at], 7));
            assert!(!requests.is_first_copy(ids[at.saturating_sub(1000)], 7));
            let Recent { newer, older } = &requests.counts;
            assert!(newer.len() + older.len() <= 2 * REMEMBERED_MIN);
        }
        assert!(requests.is_first_copy(ids[ids.len() - 1], 8));
    }
}
