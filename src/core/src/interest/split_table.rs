//! Hash table that grows and shrinks in small steps.
//!
//! An ordinary hash table moves all entries when it grows. With half a million entries, such an
//! insert takes 50 ms, and the shard serves no client in that time. This table consists of many
//! small tables of some hundred entries each, called *parts*. It grows by one part at a time
//! (linear hashing): when the parts have too many entries on average, the next part is split in
//! two. When they have fewer than three eighths of that, the last part is joined with the one it
//! was split from. A change therefore moves the entries of at most two parts. An empty table has
//! one empty part.
//!
//! ```text
//!  7 parts:   0  1  2 | 3 |  4  5  6      bits of a hash: x10 -> part 2 or 6, by one bit more
//!             split     ^     from 0 1 2                  011, 111 -> part 3, split next
//! ```

use hashbrown::HashTable;
use hashbrown::hash_table::IterHash;

/// Table entry that stores its own hash, so that the table can grow without reading other memory.
pub(super) trait Hashed {
    /// Returns the hash of the entry. It must be keyed and well distributed in all 64 bits (see
    /// [`super::hash`]).
    fn hash(&self) -> u64;
}

/// Average number of entries per sub-table at which a [`SplitTable`] grows.
///
/// An unsplit sub-table holds up to twice as many, which fits in 2048 buckets even allowing for
/// random variation.
const ENTRIES_PER_PART: usize = 768;
/// Average number of entries per sub-table below which a [`SplitTable`] shrinks.
///
/// This is less than half of [`ENTRIES_PER_PART`], so that the first split is not immediately
/// undone.
const ENTRIES_PER_PART_MIN: usize = ENTRIES_PER_PART * 3 / 8;
/// Capacity at or below which a sub-table is never shrunk.
const CAPACITY_KEPT: usize = 56;
/// Right shift applied to a hash to select a sub-table of a [`SplitTable`].
///
/// A sub-table uses the lower bits to pick a bucket and the top seven of 32 as a tag. Selecting it
/// by those same bits would cluster its entries in a few buckets.
const PART_SHIFT: u32 = 13;

/// Position of an entry in a [`SplitTable`]. Valid until the table changes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Position {
    part: usize,
    bucket: usize,
}

/// Hash table made of many small sub-tables, called *parts*. It grows and shrinks one part at a
/// time.
#[derive(Clone, Debug)]
pub(super) struct SplitTable<T> {
    parts: Vec<HashTable<T>>,
    /// Mask for the hash bits that select a sub-table. The masked value may refer to a sub-table
    /// that does not exist yet.
    mask: usize,
    len: usize,
    /// Entry count at which the next sub-table is split.
    split_at: usize,
    /// Entry count below which the most recent sub-table split is undone.
    join_below: usize,
}

impl<T> Default for SplitTable<T> {
    fn default() -> Self {
        let mut table = Self {
            parts: vec![HashTable::new()],
            mask: 0,
            len: 0,
            split_at: 0,
            join_below: 0,
        };
        table.update_limits();
        table
    }
}

impl<T> SplitTable<T> {
    /// Returns the number of entries in the table.
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Removes all entries. Only a small table keeps its memory.
    pub(super) fn clear(&mut self) {
        if self.parts.len() > 1 || self.parts[0].capacity() > CAPACITY_KEPT {
            *self = Self::default();
        }
        self.parts[0].clear();
        self.len = 0;
    }

    /// Iterates over all entries. The order is determined by their hashes and the history of
    /// insertions and removals.
    pub(super) fn iter(&self) -> impl Iterator<Item = &T> {
        self.parts.iter().flatten()
    }

    /// Returns the table entry that has this hash and satisfies `is_match`.
    #[inline]
    pub(super) fn find(&self, hash: u64, is_match: impl FnMut(&T) -> bool) -> Option<&T> {
        self.parts[self.part(hash)].find(hash, is_match)
    }

    /// Returns the entries that have this hash, and rarely another one. A loop over them is
    /// inlined, while [`find`](Self::find) calls its argument through a pointer.
    #[inline(always)]
    pub(super) fn candidates(&self, hash: u64) -> IterHash<'_, T> {
        self.parts[self.part(hash)].iter_hash(hash)
    }

    /// Returns a mutable reference to the table entry that has this hash and satisfies `is_match`.
    /// The hash of the entry must not change.
    #[inline]
    pub(super) fn find_mut(
        &mut self,
        hash: u64,
        is_match: impl FnMut(&T) -> bool,
    ) -> Option<&mut T> {
        let part = self.part(hash);
        self.parts[part].find_mut(hash, is_match)
    }

    /// Returns the position of the table entry that has this hash and satisfies `is_match`.
    #[inline]
    pub(super) fn locate(&self, hash: u64, is_match: impl FnMut(&T) -> bool) -> Option<Position> {
        let part = self.part(hash);
        let bucket = self.parts[part].find_bucket_index(hash, is_match)?;
        Some(Position { part, bucket })
    }

    /// Returns a mutable reference to the table entry at a position. The hash of the entry must not
    /// change.
    #[inline]
    pub(super) fn get_mut(&mut self, position: Position) -> Option<&mut T> {
        self.parts[position.part].get_bucket_mut(position.bucket)
    }

    /// Returns the table's heap usage in bytes.
    pub(super) fn bytes(&self) -> usize {
        let entries: usize = self.parts.iter().map(HashTable::allocation_size).sum();
        self.parts.capacity() * size_of::<HashTable<T>>() + entries
    }

    #[inline]
    fn part(&self, hash: u64) -> usize {
        // The cast may drop high bits, but no table has that many parts.
        let part = (hash >> PART_SHIFT) as usize & self.mask;
        if part < self.parts.len() {
            part
        } else {
            part & (self.mask >> 1)
        }
    }

    fn update_limits(&mut self) {
        let parts = self.parts.len();
        self.mask = parts.next_power_of_two() - 1;
        self.split_at = parts * ENTRIES_PER_PART;
        self.join_below = parts * ENTRIES_PER_PART_MIN;
    }

    /// Returns the index of the sub-table that the newest one was split from.
    fn split_origin(&self) -> usize {
        (self.parts.len() - 1) & (self.mask >> 1)
    }
}

impl<T: Hashed> SplitTable<T> {
    /// Inserts an entry, which must not already be present.
    pub(super) fn insert(&mut self, entry: T) {
        self.split_if_full();
        let hash = entry.hash();
        let part = self.part(hash);
        self.parts[part].insert_unique(hash, entry, T::hash);
        self.len += 1;
    }

    /// Returns the entry that has this hash and satisfies `is_match`, inserting `fresh()` if there
    /// is none.
    pub(super) fn find_or_insert(
        &mut self,
        hash: u64,
        is_match: impl FnMut(&T) -> bool,
        fresh: impl FnOnce() -> T,
    ) -> &mut T {
        self.split_if_full();
        let part = self.part(hash);
        let len = &mut self.len;
        self.parts[part]
            .entry(hash, is_match, T::hash)
            .or_insert_with(|| {
                *len += 1;
                fresh()
            })
            .into_mut()
    }

    /// Removes and returns the table entry that has this hash and satisfies `is_match`.
    pub(super) fn remove(&mut self, hash: u64, is_match: impl FnMut(&T) -> bool) -> Option<T> {
        let part = self.part(hash);
        let (entry, _) = self.parts[part].find_entry(hash, is_match).ok()?.remove();
        self.count_removal();
        Some(entry)
    }

    /// Removes and returns the table entry at a position.
    pub(super) fn take(&mut self, position: Position) -> Option<T> {
        let found = self.parts[position.part]
            .get_bucket_entry(position.bucket)
            .ok()?;
        let (entry, _) = found.remove();
        self.count_removal();
        Some(entry)
    }

    #[inline]
    fn split_if_full(&mut self) {
        if self.len >= self.split_at {
            self.split();
        }
    }

    #[inline]
    fn count_removal(&mut self) {
        self.len -= 1;
        if self.len < self.join_below {
            self.shrink();
        }
    }

    fn shrink(&mut self) {
        let [only] = &mut self.parts[..] else {
            self.join();
            return;
        };
        let capacity = only.capacity();
        if capacity > CAPACITY_KEPT && only.len() < capacity / 8 {
            only.shrink_to(only.len() * 2, T::hash);
        }
    }

    /// Grows the table by splitting the next sub-table in two.
    #[cold]
    fn split(&mut self) {
        self.parts.push(HashTable::new());
        self.update_limits();
        let (low, high) = (self.split_origin(), self.parts.len() - 1);
        let old = std::mem::take(&mut self.parts[low]);
        // Each part gets about half of the entries, and some room for random variation.
        let capacity = old.len() / 2 + old.len() / 16;
        for part in [low, high] {
            self.parts[part] = HashTable::with_capacity(capacity);
        }
        self.reinsert(old);
    }

    /// Merges the newest sub-table back into the one it was split from.
    #[cold]
    fn join(&mut self) {
        let low = self.split_origin();
        let Some(high) = self.parts.pop() else { return };
        self.update_limits();
        self.parts[low].reserve(high.len(), T::hash);
        self.reinsert(high);
        if self.parts.capacity() > 8 * self.parts.len() {
            self.parts.shrink_to(2 * self.parts.len());
        }
    }

    /// Redistributes `entries` among the sub-tables by hash.
    ///
    /// # Cost
    /// Linear in the size of one sub-table. See [`ENTRIES_PER_PART`].
    fn reinsert(&mut self, entries: HashTable<T>) {
        for entry in entries {
            let hash = entry.hash();
            let part = self.part(hash);
            // `insert_unique` is not used here. It then has a single caller and is inlined into
            // `insert`.
            self.parts[part]
                .entry(hash, |_| false, T::hash)
                .insert(entry);
        }
    }

    /// Panics if an entry is in the wrong sub-table or the entry count is incorrect.
    pub(super) fn check_invariants(&self) {
        let mut len = 0;
        for (at, part) in self.parts.iter().enumerate() {
            len += part.len();
            assert!(
                part.iter().all(|entry| self.part(entry.hash()) == at),
                "an entry is in another part"
            );
        }
        assert_eq!(len, self.len, "entries counted");
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::rc::Rc;

    use super::*;
    use crate::interest::hash::{Hashes, fold, spread};

    /// Test entry that counts reads of its hash, to reveal how many entries the table moves.
    struct CountingEntry {
        hash: u32,
        number: u32,
        hash_calls: Rc<Cell<usize>>,
    }

    impl Hashed for CountingEntry {
        fn hash(&self) -> u64 {
            self.hash_calls.set(self.hash_calls.get() + 1);
            spread(self.hash)
        }
    }

    /// Maximum number of entries that one insertion or removal may move, equal to two full
    /// sub-tables.
    const MOVED_MAX: usize = 4 * ENTRIES_PER_PART;
    const MANY: u32 = 300_000;

    struct TestTable {
        table: SplitTable<CountingEntry>,
        hashes: Hashes,
        hash_calls: Rc<Cell<usize>>,
        moved_max: usize,
    }

    impl TestTable {
        fn new() -> Self {
            Self {
                table: SplitTable::default(),
                hashes: Hashes::new(11),
                hash_calls: Rc::default(),
                moved_max: 0,
            }
        }

        fn hash(&self, number: u32) -> u32 {
            fold(self.hashes.text(&number.to_le_bytes()))
        }

        fn insert(&mut self, number: u32) {
            let (hash, hash_calls) = (self.hash(number), Rc::clone(&self.hash_calls));
            self.count_moves(|table| {
                table.insert(CountingEntry {
                    hash,
                    number,
                    hash_calls,
                });
            });
        }

        fn remove(&mut self, number: u32) {
            let hash = spread(self.hash(number));
            self.count_moves(|table| {
                let removed = table.remove(hash, |entry| entry.number == number);
                assert!(removed.is_some(), "{number} is there");
            });
        }

        fn has(&self, number: u32) -> bool {
            self.table
                .find(spread(self.hash(number)), |entry| entry.number == number)
                .is_some()
        }

        fn count_moves(&mut self, change: impl FnOnce(&mut SplitTable<CountingEntry>)) {
            let before = self.hash_calls.get();
            change(&mut self.table);
            self.moved_max = self.moved_max.max(self.hash_calls.get() - before);
        }
    }

    #[test]
    fn changes_move_at_most_two_parts_and_memory_is_freed() {
        let mut test = TestTable::new();
        let empty = test.table.bytes();
        for number in 0..MANY {
            test.insert(number);
        }
        test.table.check_invariants();
        assert!((0..MANY).all(|number| test.has(number)));
        assert!(!test.has(MANY));
        let (per_entry, full) = (size_of::<CountingEntry>() + 1, test.table.bytes());
        assert!(full < MANY as usize * per_entry * 3, "{full} bytes");
        for number in 0..MANY {
            test.remove(number);
            if number % 50_000 == 0 {
                test.table.check_invariants();
                assert!((number + 1..MANY).all(|left| test.has(left)));
            }
        }
        assert!(
            test.moved_max <= MOVED_MAX,
            "{} entries were moved by one change",
            test.moved_max
        );
        assert!(test.moved_max >= ENTRIES_PER_PART / 2, "moves are counted");
        let left = test.table.bytes();
        assert!(left < empty + 64 * per_entry * 2, "{left} bytes are left");
    }

    #[test]
    fn repeated_changes_at_a_limit_move_nothing() {
        for border in [
            ENTRIES_PER_PART,
            8 * ENTRIES_PER_PART - 1,
            ENTRIES_PER_PART_MIN * 8,
        ] {
            let mut test = TestTable::new();
            let many = 8 * ENTRIES_PER_PART as u32;
            for number in 0..many {
                test.insert(number);
            }
            for number in border as u32..many {
                test.remove(number);
            }
            // The first step across the limit may move entries.
            test.insert(many);
            test.remove(many);
            test.moved_max = 0;
            for _ in 0..1000 {
                test.insert(many);
                test.remove(many);
            }
            assert!(test.moved_max <= 2, "{} at {border}", test.moved_max);
        }
    }

    #[test]
    fn entries_are_found_and_changed_in_place() {
        let mut test = TestTable::new();
        for round in 0..3_000 {
            let number = round % 1_500;
            let (hash, hash_calls) = (test.hash(number), Rc::clone(&test.hash_calls));
            let fresh = || CountingEntry {
                hash,
                number,
                hash_calls,
            };
            let table = &mut test.table;
            let found = table.find_or_insert(spread(hash), |entry| entry.number == number, fresh);
            assert_eq!(found.number, number);
        }
        assert_eq!(test.table.len(), 1_500);
        for number in 0..1_500 {
            let hash = spread(test.hash(number));
            let is_match = |entry: &CountingEntry| entry.number == number;
            let position = test.table.locate(hash, is_match).unwrap();
            test.table.get_mut(position).unwrap().number += 10_000;
            assert!(test.table.find(hash, is_match).is_none(), "{number}");
            assert_eq!(test.table.take(position).unwrap().number, number + 10_000);
        }
        assert_eq!(test.table.iter().count(), 0);
        test.table.check_invariants();
    }
}
