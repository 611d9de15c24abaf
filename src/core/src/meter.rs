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
/// Fixed work charged per message delivery, on top of the per-byte cost.
pub const DELIVERY_WORK: usize = 32;
/// Work charged for finding a queue group and choosing one of its members.
pub const CHOICE_WORK: usize = 64;
/// Work charged for skipping a subscription that cannot receive a message.
pub const SKIP_WORK: usize = 8;
/// Work charged for a new buffer in an outbox. Its allocation often needs a system call and causes
/// a page fault.
pub const ALLOCATION_WORK: usize = 8 * 1024;
/// Fixed work charged per subscriber search, on top of the per-step cost.
pub const MATCH_WORK: usize = 512;
/// Work charged for visiting, adding or removing a wildcard trie node. Assumes a CPU cache miss,
/// which is typical in a large trie.
pub const NODE_WORK: usize = 128;
/// Work charged per byte for tokenizing a long pattern.
pub const PATTERN_BYTE_WORK: usize = 4;
/// Work charged for adding a subscription to a match result that is being built.
pub const RECEIVER_WORK: usize = 32;
/// Fixed work charged for adding a queue group to a match result, on top of copying its name.
pub const GROUP_WORK: usize = 256;
/// Fixed work charged for removing a subscription, on top of pruning its trie nodes.
pub const REMOVAL_WORK: usize = 256;
/// Work charged for applying a subscription change from another shard.
pub const REMOTE_CHANGE_WORK: usize = 128;
/// Work charged for evaluating a subscription's permission filter.
pub const FILTER_WORK: usize = 64;
/// Fixed work charged for matching a pattern against a subject, on top of the per-byte cost.
const COMPARISON_WORK: usize = 32;

/// Estimates the cost of matching `pattern` against `subject`, in work units.
#[inline]
pub fn comparison_work(pattern: &[u8], subject: &[u8]) -> usize {
    COMPARISON_WORK + (pattern.len() + subject.len()) * (PATTERN_BYTE_WORK / 2)
}

/// Accumulates estimated CPU work. One unit is the cost of copying one byte.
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

thread_local! {
    static STEPS: std::cell::Cell<u64> = const { std::cell::Cell::new(0) };
    static CALLS_LEFT: std::cell::Cell<u64> = const { std::cell::Cell::new(u64::MAX) };
}

/// Message of the panic that [`limit_calls`] causes.
pub const ENDLESS_TURN: &str = "the turn does not return";

/// Makes the current thread panic after `calls` more visits of data or look-ups of a connection.
///
/// The simulator cannot interrupt an engine, so it needs this limit to survive an endless loop.
pub fn limit_calls(calls: u64) {
    CALLS_LEFT.set(calls);
}

/// Counts a call for `limit_calls`. A no-op in release builds.
#[inline]
pub(crate) fn count_call() {
    if cfg!(debug_assertions) {
        CALLS_LEFT.set(CALLS_LEFT.get().checked_sub(1).expect(ENDLESS_TURN));
    }
}

/// Returns and resets the current thread's step count.
///
/// Steps are counted wherever data is visited, whether or not a meter is charged. The simulator
/// uses them to verify that each event loop iteration does a bounded amount of work.
pub fn take_steps() -> u64 {
    STEPS.take()
}

/// Adds to the simulator's step count. A no-op in release builds.
#[inline]
pub(crate) fn count_steps(steps: usize) {
    count_call();
    if cfg!(debug_assertions) {
        STEPS.set(STEPS.get() + steps as u64);
    }
}

/// A vector that charges a [`Meter`] for iteration, used for lists whose length clients control.
///
/// Indexing a single item is free.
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

    /// Returns the item at index `at`, or `None` if out of bounds.
    #[inline]
    pub fn get(&self, at: usize) -> Option<&T> {
        self.items.get(at)
    }

    /// Returns the list's only item, or `None` if its length is not exactly one.
    #[inline]
    pub fn only(&self) -> Option<&T> {
        match &self.items[..] {
            [item] => Some(item),
            _ => None,
        }
    }

    /// Returns all items as a slice, charging `meter` for each.
    #[inline]
    pub fn walk(&self, meter: &mut Meter) -> &[T] {
        count_steps(self.items.len());
        meter.charge(self.items.len() * VISIT_WORK);
        &self.items
    }

    /// Returns all items as a mutable slice, charging `meter` for each.
    #[inline]
    pub fn walk_mut(&mut self, meter: &mut Meter) -> &mut [T] {
        count_steps(self.items.len());
        meter.charge(self.items.len() * VISIT_WORK);
        &mut self.items
    }

    /// Returns the items from index `from` on. The caller must charge each one that it visits.
    #[inline]
    pub(crate) fn rest(&self, from: usize) -> &[T] {
        self.items.get(from..).unwrap_or_default()
    }

    /// Returns up to `count` items starting at index `from`, charging `meter` for each.
    #[inline]
    pub fn walk_some(&self, from: usize, count: usize, meter: &mut Meter) -> &[T] {
        let from = from.min(self.items.len());
        let some = &self.items[from..from + count.min(self.items.len() - from)];
        count_steps(some.len());
        meter.charge(some.len() * VISIT_WORK);
        some
    }

    /// Returns the index of the first item that satisfies `is_wanted`, charging `meter` for each
    /// item visited.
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

    /// Removes all items, keeping the allocated capacity.
    #[inline]
    pub fn clear(&mut self) {
        self.items.clear();
    }

    /// Returns the number of items the list can hold without reallocating.
    #[inline]
    pub fn capacity(&self) -> usize {
        self.items.capacity()
    }

    /// Shrinks the capacity as much as possible.
    pub fn shrink_to_fit(&mut self) {
        self.items.shrink_to_fit();
    }
}
