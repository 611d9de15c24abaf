//! Subscription records of one shard, and the list of subscriptions of each connection.
//!
//! This module stores the texts and counters of the subscriptions. It does not match subjects.

use std::ops::{Index, IndexMut};

use super::arena::Arena;
pub use crate::accounts::AccountId;
use crate::bytes::bytes_equal;

/// Index of a connection on its shard (thread).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ConnKey(pub u32);

/// Owner of a subscription record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Owner {
    /// The subscription belongs to a connection on this shard.
    Conn(ConnKey),
    /// The record stands in for all subscriptions on another shard that share a subject and queue
    /// group. For a queue group, `weight` is the member count.
    Shard { shard: u16, weight: u32 },
}

/// Identifies a subscription within its shard (thread). IDs are reused after removal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct SubId(pub(super) u32);

impl SubId {
    /// Returns the index of the subscription on its shard.
    /// [`Interest::page`](super::Interest::page) uses these indices.
    pub fn index(self) -> u32 {
        self.0
    }
}

/// Sentinel index meaning "no subscription".
const NIL: u32 = u32::MAX;
/// Value of `Sub::trie_node` for a subscription without wildcards.
pub(super) const NOT_IN_TRIE: u32 = u32::MAX;

/// Flag in `Sub::sid_len` marking a subscription that has a permission filter. Real sid lengths
/// never reach this bit.
const FILTERED_BIT: u32 = 1 << 31;
/// Flag in `Sub::sid_len` marking a record mirrored from another shard.
const SHARD_BIT: u32 = 1 << 30;
/// Flag in `Sub::sid_len` marking a [shadow](super::shadows).
const SHADOW_BIT: u32 = 1 << 29;
/// Flag in `Sub::sid_len` marking a shadow, or the record of shadows on another shard or server.
const IMPORTER_BIT: u32 = 1 << 28;

/// Start of the sid of a subscription behind a leaf connection. No client can send it.
pub(super) const LEAF_MARK: &[u8] = b" ";

/// Returns whether the subscriber with this sid is behind a leaf connection.
#[inline]
pub(crate) fn is_behind_leaf(sid: &[u8]) -> bool {
    sid.first() == LEAF_MARK.first()
}

/// A client subscription.
///
/// The record fills exactly one cache line, so counting a delivery touches only that line. Its
/// strings share a single allocation.
#[derive(Debug)]
#[repr(align(64))]
pub struct Sub {
    /// The subject, sid and queue group name, concatenated.
    text: Box<[u8]>,
    /// Number of messages delivered since the subscription was created. Not reset by UNSUB.
    pub delivered: u64,
    /// Number of deliveries after which the subscription ends. 0 means no limit. A shadow stores
    /// its [parent](Self::parent) here.
    pub max: u64,
    /// The owner's connection key, or its shard index if [`SHARD_BIT`] is set.
    ///
    /// A full [`Owner`] would not fit in the cache line, so a shard's member count is stored in
    /// `max`.
    owner: u32,
    /// Previous entry in the connection's circular list of subscriptions.
    conn_prev: u32,
    /// Next entry in the connection's circular list of subscriptions.
    conn_next: u32,
    /// Trie node of the subscription, or [`NOT_IN_TRIE`].
    pub(super) trie_node: u32,
    /// Position in the subject's subscription list. Unused if the list has only one element.
    pub(super) list_index: u32,
    subject_len: u32,
    /// Length of the subscription's sid in bytes, combined with the flags from
    /// [`IMPORTER_BIT`] upward.
    sid_len: u32,
    account: AccountId,
}

const _: () = assert!(size_of::<Sub>() == 64);

impl Sub {
    /// Returns the connection that owns the subscription.
    pub fn conn(&self) -> ConnKey {
        debug_assert!(self.is_local(), "the record belongs to another shard");
        ConnKey(self.owner)
    }

    /// Returns whether the subscription belongs to a connection on this shard.
    pub(super) fn is_local(&self) -> bool {
        self.sid_len & SHARD_BIT == 0
    }

    /// Returns the subscription's owner: either a local connection or another shard.
    pub(super) fn owner(&self) -> Owner {
        if self.is_local() {
            return Owner::Conn(ConnKey(self.owner));
        }
        // Both values were stored from these types.
        let (shard, weight) = (self.owner as u16, self.max as u32);
        Owner::Shard { shard, weight }
    }

    /// Returns the subject of the subscription.
    pub fn subject(&self) -> &[u8] {
        &self.text[..self.subject_len as usize]
    }

    /// Returns whether the subscription has exactly this account and subject.
    #[inline]
    pub(super) fn has_subject(&self, account: AccountId, subject: &[u8]) -> bool {
        self.account == account
            && self.subject_len as usize == subject.len()
            && bytes_equal(subject, self.subject())
    }

    /// Returns the client-assigned subscription ID (sid).
    #[inline(always)]
    pub fn sid(&self) -> &[u8] {
        &self.text[self.subject_len as usize..][..self.sid_bytes() as usize]
    }

    fn sid_bytes(&self) -> u32 {
        self.sid_len & !(FILTERED_BIT | SHARD_BIT | SHADOW_BIT | IMPORTER_BIT)
    }

    /// Returns whether the subscription has a permission filter.
    pub(super) fn is_filtered(&self) -> bool {
        self.sid_len & FILTERED_BIT != 0
    }

    /// Returns whether the subscription has neither a queue group nor a permission filter.
    #[inline]
    pub(super) fn is_plain(&self) -> bool {
        // With a filter, the sum exceeds every length.
        self.subject_len as usize + (self.sid_len & !SHARD_BIT) as usize == self.text.len()
    }

    pub(super) fn set_filtered(&mut self, is_filtered: bool) {
        self.sid_len = (self.sid_len & !FILTERED_BIT) | if is_filtered { FILTERED_BIT } else { 0 };
    }

    /// Returns the client's subscription if this is its shadow in another account. That one has the
    /// counter and the maximum of both. `max` of a shadow is never 0, so one test finds both cases.
    #[inline]
    pub fn parent(&self) -> Option<SubId> {
        (self.sid_len & SHADOW_BIT != 0).then(|| SubId((self.max - 1) as u32))
    }

    pub(super) fn set_parent(&mut self, parent: SubId) {
        self.sid_len |= SHADOW_BIT;
        self.max = u64::from(parent.0) + 1;
    }

    /// Returns the name of the subscription's queue group, or `None` if it has none.
    pub fn queue(&self) -> Option<&[u8]> {
        Some(self.queue_name()).filter(|name| !name.is_empty())
    }

    pub(super) fn queue_name(&self) -> &[u8] {
        &self.text[(self.subject_len + self.sid_bytes()) as usize..]
    }

    /// Returns the account whose messages the subscription receives.
    pub fn account(&self) -> AccountId {
        self.account
    }

    /// Returns whether the subscriber is in another account, which imports a stream.
    #[inline]
    pub(super) fn is_importer(&self) -> bool {
        self.sid_len & IMPORTER_BIT != 0
    }

    /// Returns the number under which other shards know the subscription, see
    /// [`AccountId::for_importers`] and [`AccountId::for_leaf_members`].
    pub(super) fn announced_account(&self) -> AccountId {
        if self.is_plain() {
            return self.account;
        }
        let account = match self.is_importer() {
            true => self.account.for_importers(),
            false => self.account,
        };
        match is_behind_leaf(self.sid()) && self.queue().is_some() {
            true => account.for_leaf_members(),
            false => account,
        }
    }

    /// Returns the combined length of the subject, sid and queue group name, in bytes.
    pub(super) fn text_bytes(&self) -> usize {
        self.text.len()
    }

    /// Returns the placeholder that replaces a removed subscription record.
    fn vacant() -> Self {
        Self {
            text: Box::default(),
            delivered: 0,
            max: 0,
            owner: NIL,
            conn_prev: NIL,
            conn_next: NIL,
            trie_node: NOT_IN_TRIE,
            list_index: 0,
            subject_len: 0,
            sid_len: 0,
            account: AccountId::DEFAULT,
        }
    }
}

/// A connection's subscriptions, oldest first.
///
/// This is the head of a circular linked list; the records themselves are stored elsewhere.
#[derive(Debug)]
pub struct ConnSubs {
    head: u32,
    len: u32,
    /// ID of the client that owns the subscriptions.
    cid: u64,
    /// Sum of [`Sub::memory_bytes`] over the connection's subscriptions.
    memory_bytes: usize,
}

impl Default for ConnSubs {
    fn default() -> Self {
        Self::new(0)
    }
}

impl ConnSubs {
    /// Creates an empty list for the subscriptions of the client `cid`.
    pub fn new(cid: u64) -> Self {
        Self {
            head: NIL,
            len: 0,
            cid,
            memory_bytes: 0,
        }
    }

    /// Returns the ID of the client that owns the subscriptions.
    pub(super) fn cid(&self) -> u64 {
        self.cid
    }

    /// Returns the number of subscriptions on the connection.
    pub fn len(&self) -> usize {
        self.len as usize
    }

    /// Returns the estimated memory usage of the connection's subscriptions, in bytes. See
    /// [`Sub::memory_bytes`].
    #[inline]
    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    /// Sets the subscription memory charged to the connection, in bytes.
    pub(super) fn set_memory_bytes(&mut self, bytes: usize) {
        self.memory_bytes = bytes;
    }

    /// Returns whether the connection has no subscriptions.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns the connection's oldest subscription.
    pub fn first(&self) -> Option<SubId> {
        (self.head != NIL).then_some(SubId(self.head))
    }
}

/// Storage for all subscription records on a shard (thread).
#[derive(Debug, Default)]
pub struct Subs {
    records: Arena<Sub>,
}

impl Index<SubId> for Subs {
    type Output = Sub;

    #[inline]
    fn index(&self, id: SubId) -> &Sub {
        &self.records[id.0]
    }
}

impl IndexMut<SubId> for Subs {
    #[inline]
    fn index_mut(&mut self, id: SubId) -> &mut Sub {
        &mut self.records[id.0]
    }
}

impl Subs {
    /// Returns the number of subscriptions on this shard.
    pub(super) fn len(&self) -> usize {
        self.records.len()
    }

    /// Returns an exclusive upper bound on the subscription IDs in use.
    pub(super) fn id_end(&self) -> u32 {
        self.records.end()
    }

    /// Returns the heap usage of the subscription records in bytes, excluding their strings.
    pub(super) fn record_bytes(&self) -> usize {
        self.records.bytes()
    }

    pub(super) fn is_live(&self, id: SubId) -> bool {
        self.records.contains(id.0)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (SubId, &Sub)> {
        self.records.iter().map(|(at, sub)| (SubId(at), sub))
    }

    /// Creates a subscription record and appends it to its connection's list. The caller must add
    /// it to the indexes. `account` may be the number [for importers](AccountId::for_importers).
    pub(super) fn insert(
        &mut self,
        account: AccountId,
        owner: Owner,
        conn_subs: &mut ConnSubs,
        subject: &[u8],
        sid: &[u8],
        queue: &[u8],
    ) -> SubId {
        let mut text = Vec::with_capacity(subject.len() + sid.len() + queue.len());
        text.extend_from_slice(subject);
        text.extend_from_slice(sid);
        text.extend_from_slice(queue);
        assert!(
            text.len() < IMPORTER_BIT as usize,
            "a control line is far below 256 MiB"
        );
        let (account, is_importer) = account.split();
        let (owner, max, kind_bit) = match owner {
            Owner::Conn(key) => (key.0, 0, 0),
            Owner::Shard { shard, weight } => (shard.into(), weight.into(), SHARD_BIT),
        };
        let (prev, next) = match conn_subs.first() {
            Some(first) => (self[first].conn_prev, first.0),
            None => (NIL, NIL),
        };
        let id = SubId(self.records.insert(Sub {
            text: text.into_boxed_slice(),
            owner,
            max,
            conn_prev: prev,
            conn_next: next,
            subject_len: subject.len() as u32,
            sid_len: sid.len() as u32 | kind_bit | (IMPORTER_BIT * u32::from(is_importer)),
            account,
            ..Sub::vacant()
        }));
        self.link(conn_subs, id, prev);
        id
    }

    /// Removes and returns a subscription record. The caller must remove it from the indexes.
    pub(super) fn remove(&mut self, conn_subs: &mut ConnSubs, id: SubId) -> Sub {
        debug_assert!(self.is_live(id), "{id:?} removed twice");
        let sub = self.records.remove(id.0, Sub::vacant());
        self.unlink(conn_subs, id, &sub);
        sub
    }

    /// Returns the subscriptions of one connection, oldest first.
    pub(super) fn of_conn(&self, conn_subs: &ConnSubs) -> impl Iterator<Item = SubId> {
        let mut next = conn_subs.head;
        (0..conn_subs.len).map(move |_| {
            let id = SubId(next);
            next = self[id].conn_next;
            id
        })
    }

    /// Moves the first subscription of a connection to the end of its list.
    pub(super) fn rotate(&self, conn_subs: &mut ConnSubs) {
        if let Some(first) = conn_subs.first() {
            conn_subs.head = self[first].conn_next;
        }
    }

    /// Appends a new subscription to its connection's list. `prev` is the current tail of the list.
    fn link(&mut self, conn_subs: &mut ConnSubs, id: SubId, prev: u32) {
        match conn_subs.first() {
            Some(first) => {
                self[SubId(prev)].conn_next = id.0;
                self[first].conn_prev = id.0;
            }
            None => {
                conn_subs.head = id.0;
                let sub = &mut self[id];
                (sub.conn_prev, sub.conn_next) = (id.0, id.0);
            }
        }
        conn_subs.len += 1;
    }

    /// Unlinks a freed subscription from its connection's list.
    fn unlink(&mut self, conn_subs: &mut ConnSubs, id: SubId, sub: &Sub) {
        debug_assert!(conn_subs.len > 0, "the list of another connection");
        let (prev, next) = (sub.conn_prev, sub.conn_next);
        if next == id.0 {
            conn_subs.head = NIL;
        } else {
            self[SubId(prev)].conn_next = next;
            self[SubId(next)].conn_prev = prev;
            if conn_subs.head == id.0 {
                conn_subs.head = next;
            }
        }
        conn_subs.len -= 1;
    }

    /// Panics if the subscription records or their links are inconsistent.
    pub(super) fn check_invariants(&self) {
        self.records.check_invariants();
        for (id, sub) in self.iter() {
            let (prev, next) = (&self[SubId(sub.conn_prev)], &self[SubId(sub.conn_next)]);
            assert_eq!(
                (prev.conn_next, next.conn_prev),
                (id.0, id.0),
                "neighbours of {id:?}"
            );
            let is_own = |other: &Sub| other.owner == sub.owner || sub.parent().is_some();
            assert!(
                is_own(prev) && is_own(next),
                "a ring is one connection's, or has the shadows"
            );
        }
    }
}
