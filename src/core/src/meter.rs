//! Work accounting: a [`Meter`], the cost of each step, and lists that cannot be walked without a
//! meter.
//!
//! A shard serves thousands of clients, and none of them may block it. Its turns therefore have a
//! work budget. The budget only helps if work is charged where it is done, for each step and not
//! for each result: a publish can visit 100 000 subscriptions and deliver nothing. A list whose
//! length depends on clients is therefore a [`MeteredVec`], which charges a meter for each item
//! that is visited.
//!
//! One unit of work is the copying of one byte, about 1 ns. The engine's documentation lists the
//! metered collections.

use std::ops::{Index, IndexMut};

/// Work charged for visiting an item of a [`MeteredVec`].
pub const VISIT_WORK: usize = 2;
/// Work charged for delivering a message to a subscription, in addition to its bytes.
pub const DELIVERY_WORK: usize = 32;
/// Work charged for finding a queue group and choosing one of its members.
pub const CHOICE_WORK: usize = 64;
/// Work charged for skipping a queue group member that cannot receive a message.
pub const SKIP_WORK: usize = 8;
/// Work charged for a search for the receivers of a subject, in addition to its steps.
pub const MATCH_WORK: usize = 512;
/// Work charged for visiting, adding or removing a node in the index of wildcard subscriptions. A
/// node is rarely in the CPU cache if there are many.
pub const NODE_WORK: usize = 128;
/// Work charged for each byte of a long pattern that is divided into its tokens.
pub const PATTERN_BYTE_WORK: usize = 4;
/// Work charged for adding a subscription to a match result that is being built.
pub const RECEIVER_WORK: usize = 32;
/// Work charged for adding a queue group to a match result, in addition to its name.
pub const GROUP_WORK: usize = 256;
/// Work charged for removing a subscription, in addition to the nodes removed with it.
pub const REMOVAL_WORK: usize = 256;
/// Work charged for applying an interest change of another shard.
pub const REMOTE_CHANGE_WORK: usize = 128;
/// Work charged for applying the permission filter of a subscription.
pub const FILTER_WORK: usize = 64;
/// Work charged for comparing a pattern with a published subject, in addition to their bytes.
const COMPARISON_WORK: usize = 32;

/// Returns the work of comparing a pattern with a published subject.
#[inline]
pub fn comparison_work(pattern: &[u8], subject: &[u8]) -> usize {
    COMPARISON_WORK + (pattern.len() + subject.len()) * (PATTERN_BYTE_WORK / 2)
}

/// Counter of work. One unit is the copying of one byte.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Meter {
    work: usize,
}

impl Meter {
    /// Adds work to the counter.
    #[inline]
    pub fn charge(&mut self, work: usize) {
        self.work += work;
    }

    /// Returns the work charged so far.
    #[inline]
    pub fn work(&self) -> usize {
        self.work
    }

    /// Returns the work charged so far and resets the counter.
    #[inline]
    pub fn take(&mut self) -> usize {
        std::mem::take(&mut self.work)
    }
}

#[cfg(feature = "mutants")]
thread_local! {
    static STEPS: std::cell::Cell<u64> = const { std::cell::Cell::new(0) };
}

/// Returns the number of steps that this thread has done since the last call, and resets it.
///
/// The steps are counted where data is visited, even if nobody charges for them. The simulator uses
/// this to check that the work of a turn is limited.
#[cfg(feature = "mutants")]
pub fn take_steps() -> u64 {
    STEPS.take()
}

/// Counts steps for the simulator. Does nothing in a server.
#[inline]
pub(crate) fn count_steps(steps: usize) {
    #[cfg(feature = "mutants")]
    STEPS.set(STEPS.get() + steps as u64);
    #[cfg(not(feature = "mutants"))]
    let _ = steps;
}

/// List whose length depends on clients. Its items can only be visited with a [`Meter`].
///
/// Access to a single item by its index is free.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MeteredVec<T> {
    items: Vec<T>,
}

impl<T> Default for MeteredVec<T> {
    fn default() -> Self {
        MeteredVec { items: Vec::new() }
    }
}

impl<T> From<Vec<T>> for MeteredVec<T> {
    fn from(items: Vec<T>) -> Self {
        MeteredVec { items }
    }
}

impl<T> Index<usize> for MeteredVec<T> {
    type Output = T;

    #[inline]
    fn index(&self, at: usize) -> &T {
        &self.items[at]
    }
}

impl<T> IndexMut<usize> for MeteredVec<T> {
    #[inline]
    fn index_mut(&mut self, at: usize) -> &mut T {
        &mut self.items[at]
    }
}

impl<T> MeteredVec<T> {
    /// Returns the number of items.
    #[inline]
    pub fn len(&self) -> usize {
        self.items.len()
    }

    /// Returns whether the list has no items.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    /// Returns the item with this index.
    #[inline]
    pub fn get(&self, at: usize) -> Option<&T> {
        self.items.get(at)
    }

    /// Returns the only item of the list. Returns `None` if there are none or several.
    #[inline]
    pub fn only(&self) -> Option<&T> {
        match &self.items[..] {
            [item] => Some(item),
            _ => None,
        }
    }

    /// Charges for visiting all items, and returns them.
    #[inline]
    pub fn walk(&self, meter: &mut Meter) -> &[T] {
        count_steps(self.items.len());
        meter.charge(self.items.len() * VISIT_WORK);
        &self.items
    }

    /// Charges for visiting all items, and returns them as a mutable slice.
    #[inline]
    pub fn walk_mut(&mut self, meter: &mut Meter) -> &mut [T] {
        count_steps(self.items.len());
        meter.charge(self.items.len() * VISIT_WORK);
        &mut self.items
    }

    /// Charges for visiting up to `count` items from index `from` on, and returns them.
    #[inline]
    pub fn walk_some(&self, from: usize, count: usize, meter: &mut Meter) -> &[T] {
        let from = from.min(self.items.len());
        let some = &self.items[from..from + count.min(self.items.len() - from)];
        count_steps(some.len());
        meter.charge(some.len() * VISIT_WORK);
        some
    }

    /// Returns the index of the first item that satisfies a condition. Charges for the items
    /// visited.
    #[inline]
    pub fn position(&self, meter: &mut Meter, is_wanted: impl FnMut(&T) -> bool) -> Option<usize> {
        let found = self.items.iter().position(is_wanted);
        let steps = found.map_or(self.items.len(), |at| at + 1);
        count_steps(steps);
        meter.charge(steps * VISIT_WORK);
        found
    }

    /// Appends an item.
    #[inline]
    pub fn push(&mut self, item: T) {
        self.items.push(item);
    }

    /// Removes and returns an item. The last item takes its place.
    #[inline]
    pub fn swap_remove(&mut self, at: usize) -> T {
        self.items.swap_remove(at)
    }

    /// Removes the items for which `is_kept` is false. Charges for visiting all items.
    pub fn retain(&mut self, meter: &mut Meter, is_kept: impl FnMut(&T) -> bool) {
        count_steps(self.items.len());
        meter.charge(self.items.len() * VISIT_WORK);
        self.items.retain(is_kept);
    }

    /// Removes all items and keeps their memory.
    #[inline]
    pub fn clear(&mut self) {
        self.items.clear();
    }

    /// Returns the number of items that fit without an allocation.
    #[inline]
    pub fn capacity(&self) -> usize {
        self.items.capacity()
    }

    /// Frees the unused memory.
    pub fn shrink_to_fit(&mut self) {
        self.items.shrink_to_fit();
    }
}
