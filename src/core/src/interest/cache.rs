//! Cache of match results, and the result that was built last.
//!
//! The cache is limited in the number of results and in bytes. [`super::admission`] decides which
//! results it gets, and a clock algorithm evicts those that have not been used recently.
//!
//! When a literal subscription is added or removed, the cached result for its subject is updated at
//! once. Changes of wildcard subscriptions are applied when a result is next used (see
//! [`super::change_log`]).
//!
//! A slot has the correct result for a subject if it stores that subject and its account, and has
//! applied all wildcard changes. No other state is needed to check this, so the hint of a
//! connection is only a slot number.

use std::rc::Rc;

use hashbrown::HashTable;

use super::admission::Verdict;
use super::change_log::{ChangeLog, Fingerprints};
use super::hash::{Hashes, UNHASHED, fold, spread};
use super::match_set::{BuildBuffers, MatchSet, Receiver};
use super::slot::{STALE, Slot, writable};
use super::subs::AccountId;
use crate::meter::Meter;
use crate::shard_set::ShardSet;

/// Reserved cache slot holding the match result for the empty subject, which has no receivers. A
/// match hint that points to this slot is always stale.
pub(super) const SLOT_EMPTY: u32 = 0;
/// Reserved cache slot in which new match results are built. A result may later be moved to a
/// regular slot.
pub(super) const SLOT_LAST: u32 = 1;
/// Reserved cache slot for the [common](super::common) result that was used last. A hint to it is
/// always stale.
pub(super) const SLOT_COMMON: u32 = 2;
/// Number of reserved cache slots.
const RESERVED_SLOTS: usize = 3;

/// Limits for the cache of match results.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CacheLimits {
    /// Maximum number of cached match results.
    pub sets_max: usize,
    /// Number of cached results from which those of simple searches only replace others.
    pub simple_sets_max: usize,
    /// Maximum total size of the cached match results, in bytes. A result larger than half of this
    /// is not cached.
    pub bytes_max: usize,
    /// Number of recent wildcard subscription changes that are kept for updating cached match
    /// results. A result that has missed more changes is rebuilt.
    pub changes_max: usize,
}

impl Default for CacheLimits {
    fn default() -> Self {
        Self {
            sets_max: 4096,
            simple_sets_max: 512,
            bytes_max: 16 * 1024 * 1024,
            changes_max: 1024,
        }
    }
}

#[derive(Debug)]
struct Key {
    hash: u32,
    slot: u32,
}

/// Bounded cache of subject match results, with an extra slot for the most recently built one.
#[derive(Debug)]
pub(super) struct Cache {
    slots: Vec<Slot>,
    /// Maps subject hashes to cache slots.
    table: HashTable<Key>,
    free: Vec<u32>,
    /// Slot that the eviction algorithm examined last.
    clock_hand: usize,
    bytes: usize,
    limits: CacheLimits,
}

impl Cache {
    pub(super) fn new(limits: CacheLimits) -> Self {
        Self {
            slots: (0..RESERVED_SLOTS).map(|_| Slot::new()).collect(),
            table: HashTable::new(),
            free: Vec::new(),
            clock_hand: RESERVED_SLOTS - 1,
            bytes: 0,
            limits,
        }
    }

    /// Returns the match result in a cache slot.
    #[inline]
    pub(super) fn set(&self, slot: u32) -> &MatchSet {
        &self.slots[slot as usize].set
    }

    /// Returns a shared handle to the match result in `slot`, for a delivery that spans several
    /// event loop iterations.
    pub(super) fn share(&self, slot: u32) -> Rc<MatchSet> {
        Rc::clone(&self.slots[slot as usize].set)
    }

    /// Returns whether `slot` holds an up-to-date match result for `subject`.
    #[inline(always)]
    pub(super) fn is_current(
        &mut self,
        slot: u32,
        account: AccountId,
        subject: &[u8],
        change_log: &ChangeLog,
    ) -> bool {
        let Some(slot) = self.slots.get_mut(slot as usize) else {
            return false;
        };
        let is_current =
            slot.applied_changes == change_log.count() && slot.set.has_subject(account, subject);
        if is_current {
            // Otherwise results that are only found through hints would look unused and be evicted.
            slot.mark_used();
        }
        is_current
    }

    /// Returns the cache slot of the match result for `subject`. The result may be outdated.
    ///
    /// # Cost
    /// Constant on average, because the hash is keyed.
    #[inline(always)]
    pub(super) fn find(&self, hash: u32, account: AccountId, subject: &[u8]) -> Option<u32> {
        for key in self.table.iter_hash(spread(hash)) {
            if key.hash == hash && self.set(key.slot).has_subject(account, subject) {
                return Some(key.slot);
            }
        }
        None
    }

    /// Applies recent wildcard subscription changes to a cached match result. Returns `false` if
    /// the result must be rebuilt instead.
    #[inline]
    pub(super) fn catch_up(
        &mut self,
        slot: u32,
        subject: &[u8],
        change_log: &ChangeLog,
        meter: &mut Meter,
    ) -> bool {
        let entry = &mut self.slots[slot as usize];
        entry.mark_used();
        if entry.applied_changes == change_log.count() {
            return true;
        }
        let is_current = entry.catch_up(subject, change_log, meter);
        if is_current {
            self.update_bytes(slot);
            self.enforce_byte_limit(slot);
        }
        is_current
    }

    /// Starts a new match result in [`SLOT_LAST`] and returns it. Call [`Cache::built`] when it is
    /// complete.
    #[inline(always)]
    pub(super) fn begin_last(
        &mut self,
        account: AccountId,
        subject: &[u8],
        hashes: &Hashes,
        buffers: &mut BuildBuffers,
        meter: &mut Meter,
    ) -> &mut MatchSet {
        let last = &mut self.slots[SLOT_LAST as usize];
        last.applied_changes = STALE;
        let is_shared = Rc::strong_count(&last.set) > 1;
        // A new result for the same subject needs the memory again, and freeing it takes long.
        let is_too_large = last.set.bytes() > self.limits.bytes_max / 2;
        if is_shared || (is_too_large && !last.set.has_subject(account, subject)) {
            last.set = Rc::default();
        }
        let set = Rc::make_mut(&mut last.set);
        set.begin(account, subject, hashes, buffers, meter);
        set
    }

    /// Puts a result into [`SLOT_COMMON`], or empties that slot.
    #[inline]
    pub(super) fn set_common(&mut self, set: Option<&Rc<MatchSet>>) {
        let set = set.unwrap_or(&self.slots[SLOT_EMPTY as usize].set);
        self.slots[SLOT_COMMON as usize].set = Rc::clone(set);
    }

    /// Removes and returns the unfinished match result in [`SLOT_LAST`].
    pub(super) fn take_last(&mut self) -> Rc<MatchSet> {
        std::mem::take(&mut self.slots[SLOT_LAST as usize].set)
    }

    /// Stores a match result in [`SLOT_LAST`]. Call [`Cache::built`] afterwards.
    pub(super) fn set_last(&mut self, set: Rc<MatchSet>) {
        self.slots[SLOT_LAST as usize].set = set;
    }

    /// Marks the match result in [`SLOT_LAST`] as complete. `hash` is the hash of its subject.
    pub(super) fn built(&mut self, hash: u32, change_log: &ChangeLog) {
        let last = &mut self.slots[SLOT_LAST as usize];
        last.applied_changes = change_log.count();
        last.hash = hash;
    }

    /// Replaces the stale match result in `slot` with the newly built one, and returns the new
    /// result's slot.
    ///
    /// A result that is too large to cache stays in [`SLOT_LAST`].
    pub(super) fn replace(&mut self, slot: u32, meter: &mut Meter) -> u32 {
        if !self.may_keep_last() {
            self.evict(slot);
            return SLOT_LAST;
        }
        self.store_last(slot, meter);
        slot
    }

    /// Caches the newly built match result unless it is too large. Returns the result's slot.
    #[inline(never)]
    pub(super) fn keep_last(
        &mut self,
        verdict: Verdict,
        hashes: &Hashes,
        meter: &mut Meter,
    ) -> u32 {
        if !self.may_keep_last() {
            return SLOT_LAST;
        }
        let recycled = match verdict {
            Verdict::Add => None,
            Verdict::Replace => self.evict_idle(SLOT_LAST),
        };
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(Slot::new());
            (self.slots.len() - 1) as u32
        });
        let last = &self.slots[SLOT_LAST as usize];
        let (hash, fingerprints) = (
            last.hash,
            Fingerprints::of_subject(hashes, last.set.account(), last.set.subject()),
        );
        let entry = &mut self.slots[slot as usize];
        entry.set = recycled.unwrap_or_default();
        entry.hash = hash;
        entry.fingerprints = fingerprints;
        entry.used = false;
        self.table
            .insert_unique(spread(hash), Key { hash, slot }, |key| spread(key.hash));
        self.store_last(slot, meter);
        slot
    }

    /// Updates the cached match result for `subject` after a non-wildcard subscription is added or
    /// removed.
    pub(super) fn patch(
        &mut self,
        hash: u32,
        subject: &[u8],
        added: bool,
        receiver: &Receiver<'_>,
        change_log: &ChangeLog,
        meter: &mut Meter,
    ) {
        let last = &mut self.slots[SLOT_LAST as usize];
        if last.hash == hash || last.set.hash == UNHASHED {
            last.applied_changes = STALE;
        }
        let Some(slot) = self.find(hash, receiver.account, subject) else {
            return;
        };
        self.slots[slot as usize].patch(subject, added, receiver, change_log, meter);
        self.update_bytes(slot);
        self.enforce_byte_limit(SLOT_LAST);
    }

    /// Updates a cached match result with the set of other shards (threads) subscribed to its exact
    /// subject.
    pub(super) fn patch_literal_shards(&mut self, hash: u64, shards: ShardSet, meter: &mut Meter) {
        let last = &mut self.slots[SLOT_LAST as usize];
        if last.set.hash == hash || last.set.hash == UNHASHED {
            last.applied_changes = STALE;
        }
        let slots = &self.slots;
        let found = self.table.find(spread(fold(hash)), |key| {
            key.hash == fold(hash) && slots[key.slot as usize].set.hash == hash
        });
        if let Some(key) = found {
            let slot = &mut self.slots[key.slot as usize];
            match writable(&mut slot.set, meter) {
                Some(set) => set.set_literal_shards(shards, meter),
                None => slot.applied_changes = STALE,
            }
        }
    }

    /// Returns the number of cached match results.
    pub(super) fn len(&self) -> usize {
        self.table.len()
    }

    /// Iterates over the cached match results. Some may be outdated.
    pub(super) fn iter(&self) -> impl Iterator<Item = &MatchSet> {
        self.table
            .iter()
            .map(|key| &*self.slots[key.slot as usize].set)
    }

    pub(super) fn bytes(&self) -> usize {
        let last = self.slots[SLOT_LAST as usize].set.bytes();
        self.slots.capacity() * size_of::<Slot>() + self.table.allocation_size() + self.bytes + last
    }

    fn may_keep_last(&self) -> bool {
        self.slots[SLOT_LAST as usize].set.bytes() <= self.limits.bytes_max / 2
    }

    /// Moves the newly built match result into `slot`, swapping buffers to avoid an allocation.
    fn store_last(&mut self, slot: u32, meter: &mut Meter) {
        let (fixed, kept) = self.slots.split_at_mut(RESERVED_SLOTS);
        let last = &mut fixed[SLOT_LAST as usize];
        let entry = &mut kept[slot as usize - RESERVED_SLOTS];
        std::mem::swap(&mut entry.set, &mut last.set);
        entry.applied_changes = std::mem::replace(&mut last.applied_changes, STALE);
        entry.patches_since_use = 0;
        if let Some(set) = writable(&mut entry.set, meter) {
            set.shrink(meter);
        }
        self.update_bytes(slot);
        self.enforce_byte_limit(slot);
    }

    fn update_bytes(&mut self, slot: u32) {
        let entry = &mut self.slots[slot as usize];
        let bytes = entry.set.bytes();
        self.bytes = self.bytes - entry.bytes + bytes;
        entry.bytes = bytes;
    }

    /// Evicts match results until the cache fits its byte limit. The slot `keep` is never evicted.
    ///
    /// # Cost
    /// Bounded by [`CacheLimits::sets_max`].
    fn enforce_byte_limit(&mut self, keep: u32) {
        while self.bytes > self.limits.bytes_max && self.evict_idle(keep).is_some() {}
    }

    /// Evicts a match result that was not used recently, and returns it for reuse. Returns `None`
    /// if only slot `keep` has a result.
    ///
    /// # Cost
    /// Limited by [`CacheLimits::sets_max`].
    fn evict_idle(&mut self, keep: u32) -> Option<Rc<MatchSet>> {
        // Two rounds are needed if all results were used recently.
        for _ in 0..2 * self.slots.len() {
            self.clock_hand += 1;
            if self.clock_hand >= self.slots.len() {
                self.clock_hand = RESERVED_SLOTS;
            }
            let entry = self.slots.get_mut(self.clock_hand)?;
            let is_kept = !entry.set.subject().is_empty();
            if !is_kept || self.clock_hand == keep as usize {
                continue;
            }
            if !std::mem::take(&mut entry.used) {
                return Some(self.evict(self.clock_hand as u32));
            }
        }
        None
    }

    fn evict(&mut self, slot: u32) -> Rc<MatchSet> {
        let entry = std::mem::replace(&mut self.slots[slot as usize], Slot::new());
        self.bytes -= entry.bytes;
        match self
            .table
            .find_entry(spread(entry.hash), |key| key.slot == slot)
        {
            Ok(key) => drop(key.remove()),
            Err(_) => debug_assert!(false, "slot {slot} is not in the table"),
        }
        self.free.push(slot);
        entry.set
    }

    /// Panics if a cached match result differs from the one that `build` creates for the same
    /// subject.
    pub(super) fn check_invariants(
        &self,
        change_log: &ChangeLog,
        mut build: impl FnMut(AccountId, &[u8]) -> (u32, MatchSet),
    ) {
        assert!(
            self.table.len() <= self.limits.sets_max,
            "more results than allowed"
        );
        assert_eq!(
            self.table.len() + self.free.len() + RESERVED_SLOTS,
            self.slots.len(),
            "every slot is kept or free"
        );
        let bytes: usize = self.slots.iter().map(|slot| slot.bytes).sum();
        assert_eq!(bytes, self.bytes, "bytes of the kept results");
        assert!(
            bytes <= self.limits.bytes_max || self.table.len() == 1,
            "more bytes than allowed"
        );
        assert!(
            self.slots[SLOT_EMPTY as usize].set.is_empty(),
            "a malformed subject has receivers"
        );
        for key in &self.table {
            let slot = &self.slots[key.slot as usize];
            let (hash, built) = build(slot.set.account(), slot.set.subject());
            assert_eq!((key.hash, slot.hash), (hash, hash), "hash of a kept result");
            assert!(
                self.find(hash, slot.set.account(), slot.set.subject()) == Some(key.slot),
                "a subject is kept twice"
            );
            let mut caught_up = Slot {
                set: Rc::clone(&slot.set),
                ..*slot
            };
            if caught_up.catch_up(slot.set.subject(), change_log, &mut Meter::default()) {
                assert_eq!(
                    caught_up.set.receivers_sorted(),
                    built.receivers_sorted(),
                    "a kept result is wrong"
                );
            }
        }
        let last = &self.slots[SLOT_LAST as usize];
        if last.applied_changes == change_log.count() {
            let (_, built) = build(last.set.account(), last.set.subject());
            assert_eq!(
                last.set.receivers_sorted(),
                built.receivers_sorted(),
                "the last result is wrong"
            );
        }
    }
}
