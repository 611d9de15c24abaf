//! Reply subjects to which a connection may publish, because it has received messages with them
//! (`allow_responses`).
//!
//! This module limits the number of replies, the time for them, and the number of reply subjects.
//! It does not depend on the permission lists.

use std::cell::Cell;
use std::num::NonZeroU32;
use std::rc::Rc;

use hashbrown::HashTable;

use super::rules::Responses;
use crate::allocation::allocated_bytes;
use crate::time::Time;

/// Maximum number of reply subjects that a connection can hold publish permits for.
///
/// Matches `replyPermLimit` in nats-server's `server/client.go`. There it only triggers pruning of
/// expired permits; here it is a hard limit.
pub(super) const PERMITS_MAX: usize = 4096;
/// Maximum total length in bytes of the reply subjects stored for one connection.
///
/// The limit is needed because other clients choose these subjects. Subjects shared between
/// connections count in full for each.
pub(super) const PERMIT_BYTES_MAX: usize = PERMITS_MAX * 128;
/// Maximum number of expired reply permits pruned each time one is granted.
///
/// Pruning more than one drains a backlog over time, while the low limit keeps any one message from
/// having to prune thousands.
const PRUNED_PER_GRANT: usize = 2;
/// Maximum number of slots that an empty permit table keeps for reuse.
const KEPT_SLOTS_MAX: usize = 64;

/// Sentinel slot index marking the end of a linked list.
const NONE: u32 = u32::MAX;

/// Shared counter of the memory used by all reply permits on a shard (thread).
#[derive(Clone, Debug, Default)]
pub struct PermitMemory {
    bytes: Rc<Cell<usize>>,
}

impl PermitMemory {
    /// Returns the memory used by reply permits, in bytes.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.bytes.get()
    }

    /// Updates the total after an allocation changes size from `from` to `to` bytes.
    fn resize(&self, from: usize, to: usize) {
        self.bytes.set(self.bytes.get() - from + to);
    }
}

/// A message's reply subject, shared by all receivers that are granted permission to reply.
///
/// The hash is shared as well, so all receivers must use the same hash keys.
#[derive(Debug)]
pub struct ReplySubject<'a> {
    text: &'a [u8],
    copy: &'a mut ReplyCopy,
}

/// Reference-counted copy of one message's reply subject, allocated for the first permit.
///
/// A delivery keeps it between its steps. The permits of all receivers expire together.
#[derive(Debug, Default)]
pub struct ReplyCopy(Option<Rc<SharedReply>>);

/// The part of a reply permit that all receivers of a message share.
#[derive(Debug)]
struct SharedReply {
    hash: u64,
    granted: Time,
    text: Box<[u8]>,
    memory: PermitMemory,
}

impl SharedReply {
    fn memory_bytes(&self) -> usize {
        allocated_bytes(size_of::<Self>()) + allocated_bytes(self.text.len())
    }
}

impl Drop for SharedReply {
    fn drop(&mut self) {
        self.memory.resize(self.memory_bytes(), 0);
    }
}

impl<'a> ReplySubject<'a> {
    /// Wraps a message's reply subject without allocating. `copy` must be new, or belong to the
    /// same message.
    pub fn new(text: &'a [u8], copy: &'a mut ReplyCopy) -> Self {
        debug_assert!(copy.0.as_ref().is_none_or(|copy| *copy.text == *text));
        ReplySubject { text, copy }
    }

    pub(super) fn text(&self) -> &'a [u8] {
        self.text
    }

    fn share(&mut self, hash: u64, now: Time, memory: &PermitMemory) -> Rc<SharedReply> {
        let shared = self.copy.0.get_or_insert_with(|| {
            let shared = SharedReply {
                hash,
                granted: now,
                text: self.text.into(),
                memory: memory.clone(),
            };
            memory.resize(0, shared.memory_bytes());
            Rc::new(shared)
        });
        Rc::clone(shared)
    }
}

/// A connection's temporary permits to publish to reply subjects, limited by reply count and expiry
/// time.
#[derive(Debug)]
pub(super) struct Permits {
    responses: Responses,
    /// Maps reply subject hashes to permit slots.
    table: HashTable<u32>,
    slots: Vec<Slot>,
    /// Slot of the oldest reply permit.
    oldest: u32,
    /// Slot of the newest reply permit.
    newest: u32,
    /// Head of the linked list of free slots.
    free: u32,
    /// Total length of the reply subjects in bytes.
    bytes: usize,
    memory: PermitMemory,
    /// This connection's contribution to the shared `memory` counter, in bytes.
    counted_bytes: usize,
}

#[derive(Debug)]
struct Slot {
    /// Reply subject of the permit. `None` in a free slot.
    reply: Option<Rc<SharedReply>>,
    /// Number of replies that are still permitted. `None` means no limit.
    left: Option<NonZeroU32>,
    /// Slot of the permit granted just before this one.
    older: u32,
    /// Slot of the permit granted just after this one. In a vacant slot, this links to the next
    /// vacant slot.
    newer: u32,
}

const _: () = assert!(size_of::<Slot>() == 24);

impl Drop for Permits {
    fn drop(&mut self) {
        self.memory.resize(self.counted_bytes, 0);
    }
}

impl Permits {
    pub(super) fn new(responses: Responses, memory: PermitMemory) -> Self {
        Permits {
            responses,
            table: HashTable::new(),
            slots: Vec::new(),
            oldest: NONE,
            newest: NONE,
            free: NONE,
            bytes: 0,
            memory,
            counted_bytes: 0,
        }
    }

    /// Returns the memory used by this connection's permits in bytes, excluding the shared reply
    /// subjects.
    pub(super) fn own_bytes(&self) -> usize {
        self.counted_bytes
    }

    /// Returns the total length of the permitted reply subjects in bytes.
    pub(super) fn subject_bytes(&self) -> usize {
        self.bytes
    }

    /// Recomputes the permit table's memory usage and updates the shared counter.
    fn count_memory(&mut self) {
        // The table has at least 8 buckets for 7 entries, with one more byte each.
        let table = self.table.capacity() * 8 / 7 * (size_of::<u32>() + 1);
        let bytes = allocated_bytes(self.slots.capacity() * size_of::<Slot>()) + table;
        self.memory.resize(self.counted_bytes, bytes);
        self.counted_bytes = bytes;
    }

    /// Grants permission to publish to `reply`. Any unused allowance for the same subject carries
    /// over.
    ///
    /// # Cost
    /// Allocates a copy of the subject for the message's first receiver only.
    pub(super) fn grant(&mut self, hash: u64, reply: &mut ReplySubject<'_>, now: Time) {
        for _ in 0..PRUNED_PER_GRANT {
            match self.slots.get(self.oldest as usize) {
                Some(slot) if !self.is_current(slot, now) => self.remove(self.oldest),
                _ => break,
            }
        }
        let len = reply.text().len();
        let max = self.responses.max;
        let max = max.map(|max| NonZeroU32::new(u32::try_from(max).unwrap_or(u32::MAX)));
        let mut left = match max {
            None => None,
            Some(Some(max)) => Some(max),
            // No replies are permitted.
            Some(None) => return,
        };
        if let Some(at) = self.find(hash, reply.text()) {
            let slot = &self.slots[at as usize];
            if self.is_current(slot, now) {
                left = left
                    .zip(slot.left)
                    .map(|(more, left)| more.saturating_add(left.get()));
            }
            self.remove(at);
        }
        if len > PERMIT_BYTES_MAX {
            return;
        }
        while self.table.len() >= PERMITS_MAX || self.bytes + len > PERMIT_BYTES_MAX {
            self.remove(self.oldest);
        }
        self.insert(hash, reply, now, left);
    }

    /// Uses up one permitted reply to `subject`. Returns `false` if there is none.
    pub(super) fn take(&mut self, hash: u64, subject: &[u8], now: Time) -> bool {
        let Some(at) = self.find(hash, subject) else {
            return false;
        };
        let is_current = self.is_current(&self.slots[at as usize], now);
        let slot = &mut self.slots[at as usize];
        let mut is_last = false;
        if let Some(left) = slot.left {
            slot.left = NonZeroU32::new(left.get() - 1);
            is_last = slot.left.is_none();
        }
        if is_last || !is_current {
            self.remove(at);
        }
        is_current
    }

    fn is_current(&self, slot: &Slot, now: Time) -> bool {
        let (expires, reply) = (self.responses.expires, &slot.reply);
        expires.is_none_or(|expires| {
            let granted = reply.as_ref().map(|reply| reply.granted);
            granted.is_some_and(|granted| now.since(granted) <= expires)
        })
    }

    fn find(&self, hash: u64, text: &[u8]) -> Option<u32> {
        let is_match = |&at: &u32| {
            let reply = self.slots[at as usize].reply.as_ref();
            reply.is_some_and(|reply| reply.hash == hash && *reply.text == *text)
        };
        self.table.find(hash, is_match).copied()
    }

    fn insert(
        &mut self,
        hash: u64,
        reply: &mut ReplySubject<'_>,
        now: Time,
        left: Option<NonZeroU32>,
    ) {
        if self.free == NONE {
            self.free = self.slots.len() as u32;
            self.slots.push(Slot {
                reply: None,
                left: None,
                older: NONE,
                newer: NONE,
            });
        }
        let at = self.free;
        let slot = &mut self.slots[at as usize];
        self.free = slot.newer;
        slot.reply = Some(reply.share(hash, now, &self.memory));
        slot.left = left;
        slot.older = self.newest;
        slot.newer = NONE;
        match self.slots.get_mut(self.newest as usize) {
            Some(before) => before.newer = at,
            None => self.oldest = at,
        }
        self.newest = at;
        self.bytes += reply.text().len();
        let slots = &self.slots;
        self.table
            .insert_unique(hash, at, |&at| slots[at as usize].hash());
        self.count_memory();
    }

    fn remove(&mut self, at: u32) {
        let slot = &mut self.slots[at as usize];
        let (hash, older, newer) = (slot.hash(), slot.older, slot.newer);
        self.bytes -= slot.reply.take().map_or(0, |reply| reply.text.len());
        slot.newer = self.free;
        self.free = at;
        match self.slots.get_mut(older as usize) {
            Some(slot) => slot.newer = newer,
            None => self.oldest = newer,
        }
        match self.slots.get_mut(newer as usize) {
            Some(slot) => slot.older = older,
            None => self.newest = older,
        }
        if let Ok(entry) = self.table.find_entry(hash, |&other| other == at) {
            entry.remove();
        }
        if self.table.is_empty() && self.slots.len() > KEPT_SLOTS_MAX {
            *self = Permits::new(self.responses, self.memory.clone());
        }
    }
}

impl Slot {
    fn hash(&self) -> u64 {
        self.reply.as_ref().map_or(0, |reply| reply.hash)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::time::Duration;

    use proptest::prelude::*;

    use super::*;

    fn permits(max: Option<u64>, expires_s: Option<u64>) -> Permits {
        let expires = expires_s.map(Duration::from_secs);
        Permits::new(Responses { max, expires }, PermitMemory::default())
    }

    /// Deliberately weak hash function that forces collisions in tests.
    fn hash(text: &[u8]) -> u64 {
        text.iter().map(|&byte| u64::from(byte)).sum::<u64>() % 7
    }

    fn at(seconds: u64) -> Time {
        Time::ZERO + Duration::from_secs(seconds)
    }

    impl Permits {
        fn grant_text(&mut self, hash: u64, reply: &[u8], now: Time) {
            let mut copy = ReplyCopy::default();
            self.grant(hash, &mut ReplySubject::new(reply, &mut copy), now);
        }

        fn check_invariants(&self) {
            let (mut count, mut bytes, mut at, mut older) = (0, 0, self.oldest, NONE);
            while let Some(slot) = self.slots.get(at as usize) {
                assert_eq!(slot.older, older);
                let reply = slot.reply.as_ref().expect("a reply subject");
                assert_eq!(self.find(reply.hash, &reply.text), Some(at));
                (count, bytes) = (count + 1, bytes + reply.text.len());
                (older, at) = (at, slot.newer);
            }
            assert_eq!(self.newest, older);
            assert_eq!((count, bytes), (self.table.len(), self.bytes));
            let (mut free, mut at) = (0, self.free);
            while let Some(slot) = self.slots.get(at as usize) {
                assert!(slot.reply.is_none());
                (free, at) = (free + 1, slot.newer);
            }
            assert_eq!(count + free, self.slots.len());
        }
    }

    #[test]
    fn replies_are_limited_in_number_and_time() {
        let mut permits = permits(Some(2), Some(10));
        permits.grant_text(1, b"r", at(0));
        assert!(permits.take(1, b"r", at(10)));
        assert!(!permits.take(1, b"r", at(11)), "expired");
        permits.grant_text(1, b"r", at(20));
        permits.grant_text(1, b"r", at(21));
        for _ in 0..4 {
            assert!(permits.take(1, b"r", at(30)));
        }
        assert!(!permits.take(1, b"r", at(30)), "used up");
        permits.check_invariants();
    }

    #[test]
    fn no_limits() {
        let mut permits = permits(None, None);
        permits.grant_text(1, b"r", at(0));
        for _ in 0..100 {
            assert!(permits.take(1, b"r", at(1 << 30)));
        }
        assert!(!permits.take(1, b"s", at(0)));
    }

    #[test]
    fn oldest_permits_are_evicted() {
        let mut permits = permits(Some(1), None);
        let subject = |n: usize| format!("reply.{n}").into_bytes();
        for n in 0..PERMITS_MAX + 3 {
            permits.grant_text(hash(&subject(n)), &subject(n), at(0));
        }
        assert_eq!(permits.table.len(), PERMITS_MAX);
        assert!(!permits.take(hash(&subject(2)), &subject(2), at(0)));
        assert!(permits.take(hash(&subject(3)), &subject(3), at(0)));
        permits.check_invariants();
    }

    #[test]
    fn long_subjects_are_bounded_in_bytes() {
        let mut permits = permits(Some(1), None);
        let subject = |n: u32| [&n.to_be_bytes()[..], &[b'x'; 4000]].concat();
        for n in 0..500 {
            permits.grant_text(1, &subject(n), at(0));
            assert!(permits.bytes <= PERMIT_BYTES_MAX);
        }
        assert_eq!(permits.table.len(), PERMIT_BYTES_MAX / 4004);
        permits.grant_text(1, &vec![b'y'; PERMIT_BYTES_MAX + 1], at(0));
        assert!(permits.take(1, &subject(499), at(0)));
        permits.check_invariants();
    }

    #[test]
    fn receivers_of_a_message_share_its_reply_subject() {
        let memory = PermitMemory::default();
        let responses = permits(Some(1), None).responses;
        let mut all: Vec<Permits> = (0..100)
            .map(|_| Permits::new(responses, memory.clone()))
            .collect();
        let mut copy = ReplyCopy::default();
        let mut reply = ReplySubject::new(b"reply", &mut copy);
        for permits in &mut all {
            permits.grant(1, &mut reply, at(0));
        }
        let shared = reply.share(1, at(0), &memory);
        assert_eq!(Rc::strong_count(&shared), 102);
        for permits in &mut all {
            assert!(permits.take(1, b"reply", at(0)));
        }
        assert_eq!(Rc::strong_count(&shared), 2);
        let own: usize = all.iter().map(Permits::own_bytes).sum();
        assert_eq!(memory.bytes(), own + shared.memory_bytes());
        drop((all, copy, shared));
        assert_eq!(memory.bytes(), 0);
    }

    #[test]
    fn memory_is_freed_after_a_burst() {
        let mut permits = permits(Some(1), Some(1));
        for n in 0..1000_u32 {
            permits.grant_text(u64::from(n), &n.to_be_bytes(), at(0));
        }
        assert!((100_000..200_000).contains(&permits.memory.bytes()));
        for n in 0..1000_u32 {
            permits.take(u64::from(n), &n.to_be_bytes(), at(0));
        }
        assert!(permits.slots.len() <= KEPT_SLOTS_MAX);
        assert!(permits.memory.bytes() < 4000);
    }

    proptest! {
        /// Checks the permit table against a naive list-based model.
        #[test]
        fn agrees_with_a_plain_list(
            max in prop_oneof![Just(None), (0_u64..4).prop_map(Some)],
            expires in prop_oneof![Just(None), (0_u64..20).prop_map(Some)],
            steps in proptest::collection::vec((any::<bool>(), 0_u8..12, 0_u64..4), 0..200),
        ) {
            let mut permits = permits(max, expires);
            let mut model: VecDeque<(u8, u64, Option<u64>)> = VecDeque::new();
            let mut now = 0;
            for (is_grant, name, pause) in steps {
                now += pause;
                let text = vec![b'a' + name; usize::from(name) * 9];
                model.retain(|&(_, granted, left)| {
                    left != Some(0) && expires.is_none_or(|expires| now - granted <= expires)
                });
                let found = model.iter_mut().find(|permit| permit.0 == name);
                if is_grant {
                    permits.grant_text(hash(&text), &text, at(now));
                    match found {
                        Some((_, granted, left)) => {
                            *granted = now;
                            *left = left.map(|left| left + max.unwrap_or_default());
                        }
                        None => model.push_back((name, now, max)),
                    }
                } else {
                    let expected = found.is_some();
                    if let Some((_, _, Some(left))) = found {
                        *left -= 1;
                    }
                    prop_assert_eq!(permits.take(hash(&text), &text, at(now)), expected);
                }
                permits.check_invariants();
            }
        }
    }
}
