//! Arena that stores records in pages and frees the pages that become empty.
//!
//! A single growing vector would copy all records whenever it grows. It would also keep its size
//! forever after a burst of a million subscriptions. In the arena, a record keeps its index, and it
//! never moves once its page has full size. New records use the lowest free slot, so the upper
//! pages empty as records are removed.

use std::ops::{Index, IndexMut};

/// Number of records per arena page, matching a free-slot bitmap of 64 `u64` words.
///
/// A page of 64-byte records takes 256 KiB, which is large enough for the server's allocator to
/// return it to the OS when it is freed.
const PAGE_SLOTS: usize = 64 * 64;
/// Maximum number of records in an arena. The highest bit of an index is reserved for
/// [`SubList`](super::lists::SubList).
const RECORDS_MAX: usize = 1 << 31;
/// Maximum capacity that an empty arena keeps, in records.
const CAPACITY_KEPT: usize = 64;

/// Free slots in one page of an arena.
#[derive(Debug)]
struct FreeSlots {
    /// Bitmap of the free slots in the page. Bit `n` of word `w` stands for slot `64 * w + n`.
    words: Box<[u64; 64]>,
    /// Summary bitmap in which bit `w` is set if `words[w]` contains a free slot.
    summary: u64,
    /// Number of slots in use in the page.
    used: u32,
}

impl FreeSlots {
    fn all() -> Self {
        Self {
            words: Box::new([u64::MAX; 64]),
            summary: u64::MAX,
            used: 0,
        }
    }

    fn is_free(&self, slot: usize) -> bool {
        self.words[slot / 64] >> (slot % 64) & 1 == 1
    }

    /// Claims the lowest free slot and returns its index. The page must not be full.
    fn take(&mut self) -> usize {
        let word = self.summary.trailing_zeros() as usize % 64;
        let bits = &mut self.words[word];
        let bit = bits.trailing_zeros() as usize;
        *bits &= *bits - 1;
        if *bits == 0 {
            self.summary &= !(1 << word);
        }
        self.used += 1;
        word * 64 + bit
    }

    /// Returns the index one past the page's last occupied slot. All slots at or above `end` must
    /// be free.
    fn used_end(&self, end: usize) -> usize {
        let last = self.words[..end.div_ceil(64)]
            .iter()
            .rposition(|&word| word != u64::MAX);
        last.map_or(0, |word| {
            word * 64 + 64 - (!self.words[word]).leading_zeros() as usize
        })
    }

    /// Marks a slot of the page as free. Returns `true` if the page was full before.
    fn release(&mut self, slot: usize) -> bool {
        let was_full = self.summary == 0;
        self.words[slot / 64] |= 1 << (slot % 64);
        self.summary |= 1 << (slot / 64);
        self.used -= 1;
        was_full
    }
}

/// Collection of records with stable indices. Its memory shrinks as records are removed.
#[derive(Debug)]
pub(super) struct Arena<T> {
    /// Pages of records, each filled up to its highest slot used so far. A freed page has zero
    /// capacity.
    pages: Vec<Vec<T>>,
    /// Free slots of each page in `pages`.
    free: Vec<FreeSlots>,
    /// Bitmap of the allocated pages that have a free slot.
    ///
    /// Bit `n` of word `w` represents page `64 * w + n`.
    pages_with_room: Vec<u64>,
    /// Index of the first word in `pages_with_room` that may be nonzero.
    first_word_with_room: usize,
    /// Number of pages in the arena whose memory was freed.
    freed_pages: usize,
    /// Empty page that is kept for reuse. Otherwise, adding and removing a single record could
    /// allocate and free a page each time.
    empty_page: Option<usize>,
    len: usize,
}

impl<T> Default for Arena<T> {
    fn default() -> Self {
        Self {
            pages: Vec::new(),
            free: Vec::new(),
            pages_with_room: Vec::new(),
            first_word_with_room: 0,
            freed_pages: 0,
            empty_page: None,
            len: 0,
        }
    }
}

impl<T> Index<u32> for Arena<T> {
    type Output = T;

    #[inline]
    fn index(&self, at: u32) -> &T {
        &self.pages[at as usize / PAGE_SLOTS][at as usize % PAGE_SLOTS]
    }
}

impl<T> IndexMut<u32> for Arena<T> {
    #[inline]
    fn index_mut(&mut self, at: u32) -> &mut T {
        &mut self.pages[at as usize / PAGE_SLOTS][at as usize % PAGE_SLOTS]
    }
}

impl<T> Arena<T> {
    /// Returns the number of records in the arena.
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Returns an exclusive upper bound on the record indices in use.
    pub(super) fn end(&self) -> u32 {
        // The result is at most `RECORDS_MAX`.
        (self.pages.len().saturating_sub(1) * PAGE_SLOTS + self.pages.last().map_or(0, Vec::len))
            as u32
    }

    /// Returns whether the arena has a record with this index.
    pub(super) fn contains(&self, at: u32) -> bool {
        let at = at as usize;
        self.free
            .get(at / PAGE_SLOTS)
            .is_some_and(|free| !free.is_free(at % PAGE_SLOTS))
    }

    /// Iterates over the records in the arena and their indices.
    pub(super) fn iter(&self) -> impl Iterator<Item = (u32, &T)> {
        let starts = (0_u32..).step_by(PAGE_SLOTS);
        starts
            .zip(self.pages.iter().zip(&self.free))
            .flat_map(|(start, (page, free))| {
                let slots = (0..).zip(page);
                slots
                    .filter(|&(slot, _)| !free.is_free(slot as usize))
                    .map(move |(slot, record)| (start + slot, record))
            })
    }

    /// Adds a record to the arena and returns its index.
    pub(super) fn insert(&mut self, record: T) -> u32 {
        let page = self
            .find_page_with_room()
            .unwrap_or_else(|| self.add_page());
        let free = &mut self.free[page];
        let slot = free.take();
        if free.summary == 0 {
            self.pages_with_room[page / 64] &= !(1 << (page % 64));
        }
        if self.empty_page == Some(page) {
            self.empty_page = None;
        }
        let records = &mut self.pages[page];
        match records.get_mut(slot) {
            Some(left) => *left = record,
            // The lowest free slot is taken first, so this is the next unused one.
            None => records.push(record),
        }
        self.len += 1;
        (page * PAGE_SLOTS + slot) as u32
    }

    /// Removes and returns the record at index `at`, leaving the placeholder `left` in its slot.
    /// The record must exist.
    pub(super) fn remove(&mut self, at: u32, left: T) -> T {
        debug_assert!(self.contains(at), "record {at} is not there");
        let (page, slot) = (at as usize / PAGE_SLOTS, at as usize % PAGE_SLOTS);
        let record = std::mem::replace(&mut self.pages[page][slot], left);
        let free = &mut self.free[page];
        let was_full = free.release(slot);
        let is_empty = free.used == 0;
        if was_full {
            self.pages_with_room[page / 64] |= 1 << (page % 64);
            self.first_word_with_room = self.first_word_with_room.min(page / 64);
        }
        self.len -= 1;
        if is_empty {
            self.release_empty_page(page);
        }
        if self.len <= PAGE_SLOTS / 2 && self.len.is_power_of_two() {
            self.shrink_single_page();
        }
        record
    }

    /// Returns the number of bytes allocated by the arena, excluding heap memory owned by the
    /// records.
    pub(super) fn bytes(&self) -> usize {
        let records: usize = self.pages.iter().map(Vec::capacity).sum();
        records * size_of::<T>()
            + self.pages.capacity() * size_of::<Vec<T>>()
            + self.free.capacity() * size_of::<FreeSlots>()
            + self.free.len() * size_of::<[u64; 64]>()
            + self.pages_with_room.capacity() * size_of::<u64>()
    }

    /// Returns the index of the first allocated page with a free slot.
    ///
    /// # Cost
    /// At most one step per page of [`PAGE_SLOTS`] records.
    fn find_page_with_room(&mut self) -> Option<usize> {
        while let Some(&word) = self.pages_with_room.get(self.first_word_with_room) {
            if word != 0 {
                return Some(self.first_word_with_room * 64 + word.trailing_zeros() as usize);
            }
            self.first_word_with_room += 1;
        }
        None
    }

    /// Allocates a page for new records and returns its index.
    ///
    /// # Cost
    /// At most one step for each page of [`PAGE_SLOTS`] records.
    #[cold]
    fn add_page(&mut self) -> usize {
        let find_freed_page = || self.pages.iter().position(|page| page.capacity() == 0);
        let freed_page = if self.freed_pages > 0 {
            find_freed_page()
        } else {
            None
        };
        let page = match freed_page {
            Some(page) => {
                self.freed_pages -= 1;
                page
            }
            None => {
                assert!(
                    self.pages.len() < RECORDS_MAX / PAGE_SLOTS,
                    "numbers have 31 bits"
                );
                self.pages.push(Vec::new());
                self.free.push(FreeSlots::all());
                self.pages.len() - 1
            }
        };
        // The first page grows as needed, because most arenas never have a second one.
        let capacity = if self.pages.len() == 1 { 1 } else { PAGE_SLOTS };
        self.pages[page] = Vec::with_capacity(capacity);
        if self.pages_with_room.len() <= page / 64 {
            self.pages_with_room.push(0);
        }
        self.pages_with_room[page / 64] |= 1 << (page % 64);
        self.first_word_with_room = page / 64;
        page
    }

    /// Frees a page of the arena that has become empty, or keeps it for reuse. At most one empty
    /// page is kept.
    #[cold]
    fn release_empty_page(&mut self, page: usize) {
        if self.len == 0 {
            if self.pages.len() > 1 || self.pages[page].capacity() > CAPACITY_KEPT {
                *self = Self::default();
            }
            return;
        }
        if self.len <= PAGE_SLOTS / 2 {
            // With so few records, the page will not be needed soon.
            self.free_page(page);
            return;
        }
        let kept = self
            .empty_page
            .map_or(page, |empty_page| empty_page.min(page));
        if let Some(empty_page) = self.empty_page {
            self.free_page(empty_page.max(page));
        }
        self.empty_page = Some(kept);
    }

    /// Frees the spare empty page. If only one page remains, also trims that page's excess
    /// capacity.
    #[cold]
    fn shrink_single_page(&mut self) {
        if let Some(empty_page) = self.empty_page.take() {
            self.free_page(empty_page);
        }
        let ([page], [free]) = (&mut self.pages[..], &self.free[..]) else {
            return;
        };
        let used = free.used_end(page.len());
        page.truncate(used);
        if page.capacity() > CAPACITY_KEPT && page.capacity() > 4 * used {
            page.shrink_to((2 * used).max(CAPACITY_KEPT));
        }
    }

    /// Frees a page that has no records.
    ///
    /// # Cost
    /// At most one step for each page of [`PAGE_SLOTS`] records.
    fn free_page(&mut self, page: usize) {
        self.pages[page] = Vec::new();
        self.pages_with_room[page / 64] &= !(1 << (page % 64));
        self.freed_pages += 1;
        while self.pages.last().is_some_and(|page| page.capacity() == 0) {
            self.pages.pop();
            self.free.pop();
            self.freed_pages -= 1;
        }
        self.pages_with_room.truncate(self.pages.len().div_ceil(64));
        if self.pages.capacity() > 8 * self.pages.len() {
            self.pages.shrink_to(2 * self.pages.len());
            self.free.shrink_to(2 * self.pages.len());
            self.pages_with_room.shrink_to_fit();
        }
    }

    /// Panics if the arena is inconsistent.
    pub(super) fn check_invariants(&self) {
        assert_eq!(self.pages.len(), self.free.len(), "a note for each page");
        let mut len = 0;
        for (at, (page, free)) in self.pages.iter().zip(&self.free).enumerate() {
            let used = (0..PAGE_SLOTS).filter(|&slot| !free.is_free(slot)).count();
            assert_eq!(free.used as usize, used, "places of page {at}");
            assert!(
                (page.len()..PAGE_SLOTS).all(|slot| free.is_free(slot)),
                "a place of page {at} has no record"
            );
            for (word, &bits) in free.words.iter().enumerate() {
                assert_eq!(free.summary >> word & 1 == 1, bits != 0, "summary");
            }
            let has_room = page.capacity() > 0 && free.summary != 0;
            assert_eq!(
                self.pages_with_room[at / 64] >> (at % 64) & 1 == 1,
                has_room,
                "page {at} is open"
            );
            assert!(
                !has_room || at / 64 >= self.first_word_with_room,
                "page {at} is found"
            );
            let is_empty = page.capacity() > 0 && used == 0;
            assert!(
                !is_empty || self.empty_page == Some(at) || self.len == 0,
                "page {at} is empty and was kept"
            );
            len += used;
        }
        assert_eq!(len, self.len, "records counted");
        let freed_pages = self.pages.iter().filter(|page| page.capacity() == 0);
        assert_eq!(freed_pages.count(), self.freed_pages, "holes counted");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MANY: u32 = 10 * PAGE_SLOTS as u32;

    fn filled(count: u32) -> Arena<u64> {
        let mut arena = Arena::default();
        for number in 0..count {
            assert_eq!(arena.insert(number.into()), number);
        }
        arena
    }

    #[test]
    fn lowest_free_slot_is_reused_first() {
        let mut arena = filled(MANY);
        for at in [77, 5, 3 * PAGE_SLOTS as u32 + 1] {
            assert_eq!(arena.remove(at, 0), u64::from(at));
            assert!(!arena.contains(at));
        }
        arena.check_invariants();
        let again: Vec<u32> = (0..4).map(|_| arena.insert(1)).collect();
        assert_eq!(again, [5, 77, 3 * PAGE_SLOTS as u32 + 1, MANY]);
        assert_eq!(arena.len(), MANY as usize + 1);
        assert_eq!(arena.end(), MANY + 1);
        arena.check_invariants();
    }

    #[test]
    fn memory_is_freed_and_records_do_not_move() {
        let mut arena = filled(MANY);
        let first = &raw const arena[PAGE_SLOTS as u32];
        let full = arena.bytes();
        // One in a hundred records of the first two pages stays.
        let stays = |at: u32| at < 2 * PAGE_SLOTS as u32 && at.is_multiple_of(100);
        for at in (0..MANY).filter(|&at| !stays(at)) {
            arena.remove(at, 0);
            if at % 5000 == 0 {
                arena.check_invariants();
            }
        }
        arena.check_invariants();
        assert!(arena.bytes() < full / 3, "{} of {full}", arena.bytes());
        assert_eq!(&raw const arena[PAGE_SLOTS as u32], first);
        let left: Vec<(u32, u64)> = arena.iter().map(|(at, &value)| (at, value)).collect();
        let expected = (0..MANY).filter(|&at| stays(at));
        assert_eq!(left, expected.map(|at| (at, at.into())).collect::<Vec<_>>());
        for (at, _) in left {
            arena.remove(at, 0);
        }
        assert_eq!((arena.len(), arena.end()), (0, 0));
        assert!(arena.bytes() < 1024, "{} bytes are left", arena.bytes());
    }

    #[test]
    fn freed_middle_pages_are_reused() {
        let mut arena = filled(MANY);
        let (start, end) = (2 * PAGE_SLOTS as u32, 6 * PAGE_SLOTS as u32);
        for at in start..end {
            arena.remove(at, 0);
        }
        arena.check_invariants();
        assert_eq!(arena.freed_pages, 3, "and one is kept");
        let mut numbers: Vec<u32> = (start..end).map(|_| arena.insert(0)).collect();
        numbers.sort_unstable();
        assert_eq!(numbers, (start..end).collect::<Vec<_>>());
        arena.check_invariants();
        assert_eq!(arena.insert(0), MANY);
    }

    #[test]
    fn record_at_page_end_does_not_allocate_each_time() {
        let mut arena = filled(PAGE_SLOTS as u32);
        let at = arena.insert(0);
        let bytes = arena.bytes();
        for _ in 0..3 {
            arena.remove(at, 0);
            assert_eq!(arena.bytes(), bytes, "the page is kept");
            assert_eq!(arena.insert(0), at);
        }
    }

    #[test]
    fn few_records_keep_no_full_page() {
        let mut arena = filled(MANY);
        for at in (3..MANY).rev() {
            arena.remove(at, 0);
        }
        arena.check_invariants();
        assert!(arena.bytes() < 2048, "{} bytes are left", arena.bytes());
        assert_eq!(arena.iter().count(), 3);
        for number in 3..MANY {
            assert_eq!(arena.insert(0), number);
        }
        arena.check_invariants();
    }

    #[test]
    fn small_arena_uses_little_memory() {
        let mut arena = Arena::default();
        for _ in 0..3 {
            let at = arena.insert(1_u64);
            assert!(arena.bytes() < 1024, "{} bytes", arena.bytes());
            arena.remove(at, 0);
            arena.check_invariants();
        }
    }
}
