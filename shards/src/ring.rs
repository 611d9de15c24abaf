//! Bounded lock-free queue between two threads. One thread fills slots and the other empties them.
//!
//! `lanes.rs` builds on this module and adds epochs and wake-ups. The code is `unsafe` because the
//! threads pass the slots to each other.
//!
//! ```text
//!   position   head              tail (published)      tail (sender's copy)
//!                |                  |                     |
//!      ... free  | full  full  ...  | full, not visible   | free ...
//!                '--- receiver's ---'--------------- sender's ---------
//! ```
//! Positions count up and wrap around. The slot of a position is `position & mask`. Slots always
//! contain a value, and both sides work on it in place. A value that the sender has filled
//! therefore returns to the sender after the receiver has emptied it.
//!
//! An entry of *weight* `n` advances the positions by `n`, and uses only the first of its slots.
//! One free slot is enough for any weight, so the last entry can end beyond the capacity.
//!
//! Each side keeps its own position and the last known position of the other side. It reads the
//! other side's cache line only if the known position shows no room or no entry.

use std::fmt;

use crate::sync::{Arc, AtomicBool, AtomicUsize, Ordering, Padded, UnsafeCell};

/// Creates a single-producer, single-consumer queue with capacity `entries`. Every slot starts out
/// as `T::default()`.
///
/// # Panics
/// Panics if `entries` is 0 or greater than `usize::MAX / 2`.
pub(crate) fn ring<T: Default>(entries: usize) -> (Sender<T>, Receiver<T>) {
    assert!(
        0 < entries && entries <= usize::MAX / 2,
        "{entries} entries"
    );
    let slots: Box<[_]> = (0..entries.next_power_of_two())
        .map(|_| UnsafeCell::new(Slot::default()))
        .collect();
    let ring = Arc::new(Ring {
        tail: Padded(AtomicUsize::new(0)),
        head: Padded(Head {
            position: AtomicUsize::new(0),
            needs_room: AtomicBool::new(false),
        }),
        entries,
        slots,
    });
    let sender = Sender {
        ring: Arc::clone(&ring),
        tail: 0,
        head: 0,
    };
    let receiver = Receiver {
        ring,
        head: 0,
        tail: 0,
    };
    (sender, receiver)
}

/// Queue state shared by the sender and the receiver.
struct Ring<T> {
    /// Position up to which the sender has published entries.
    tail: Padded<AtomicUsize>,
    head: Padded<Head>,
    entries: usize,
    /// Ring buffer storage. Its length is `entries` rounded up to a power of two.
    ///
    /// Invariant: the receiver owns the slots at which an entry between `head` and the published
    /// tail begins, and the sender owns the rest. Every entry begins less than `entries` behind
    /// `head`, so no two share a slot. Ownership is transferred only by a `Release` store of the
    /// owner's position.
    slots: Box<[UnsafeCell<Slot<T>>]>,
}

#[derive(Default)]
struct Slot<T> {
    /// Distance to the position of the next entry.
    weight: usize,
    value: T,
}

/// The receiver's read position, plus a flag that the sender sets while waiting for space.
struct Head {
    position: AtomicUsize,
    /// Whether the sender wants to be woken when the queue has space.
    ///
    /// The flag shares a cache line with the position, because the receiver reads it after each
    /// update of the position.
    needs_room: AtomicBool,
}

// SAFETY: the values in the slots move between two threads, so they must be `Send`. Both threads
// never use the same value at the same time, see the invariant of `slots`. All other fields are
// atomic or never change.
unsafe impl<T: Send> Sync for Ring<T> {}
// SAFETY: dropping the ring drops the values, which are `Send`.
unsafe impl<T: Send> Send for Ring<T> {}

impl<T> Ring<T> {
    fn slot(&self, position: usize) -> &UnsafeCell<Slot<T>> {
        &self.slots[position & (self.slots.len() - 1)]
    }
}

/// Sending end of a queue. There is exactly one per queue.
pub(crate) struct Sender<T> {
    ring: Arc<Ring<T>>,
    /// Next write position in the queue.
    tail: usize,
    /// Cached copy of the receiver's read position. It may lag behind the real value.
    head: usize,
}

impl<T> Sender<T> {
    /// Returns a lower bound on the number of free slots. The result is exact if it is less than
    /// `wanted`.
    ///
    /// The receiver's position is reloaded only if fewer than `wanted` slots are known to be free.
    #[inline]
    pub(crate) fn room(&mut self, wanted: usize) -> usize {
        let room = self.known_room();
        if room >= wanted {
            return room;
        }
        self.head = self.load_head();
        self.known_room()
    }

    #[inline]
    fn known_room(&self) -> usize {
        let used = self.tail.wrapping_sub(self.head);
        self.ring.entries.saturating_sub(used)
    }

    /// Returns whether at least half of the queue's slots are free now.
    pub(crate) fn is_half_empty(&self) -> bool {
        self.depth() <= self.ring.entries / 2
    }

    /// Returns the weight of all entries in the queue, including unpublished ones.
    pub(crate) fn depth(&self) -> usize {
        self.tail.wrapping_sub(self.load_head())
    }

    /// Calls `f` to fill the next free slot of the queue. The receiver sees the entry after
    /// [`publish`](Self::publish).
    ///
    /// The slot contains the value that the receiver left in it. The `weight` counts as at least 1,
    /// and at most as the capacity.
    ///
    /// # Panics
    /// Panics if the queue is full.
    #[inline]
    pub(crate) fn fill<R>(&mut self, weight: usize, f: impl FnOnce(&mut T) -> R) -> R {
        assert!(self.room(1) > 0, "no room in the ring");
        let weight = weight.clamp(1, self.ring.entries);
        let slot = self.ring.slot(self.tail);
        let result = slot.with_mut(|slot| {
            // SAFETY: `tail - head <= entries - 1 < slots`, so the slot is outside of `head..tail`
            // and belongs to the sender. If the receiver had it before, it returned it by its
            // `Release` store of a head that we loaded with `Acquire`. `&mut self` of the only
            // sender excludes another reference on this side.
            let slot = unsafe { &mut *slot };
            slot.weight = weight;
            f(&mut slot.value)
        });
        self.tail = self.tail.wrapping_add(weight);
        result
    }

    /// Makes all filled slots of the queue visible to the receiver.
    #[inline]
    pub(crate) fn publish(&self) {
        self.ring.tail.0.store(self.tail, Ordering::Release);
    }

    /// Sets whether the sender wants to be woken when the queue has space.
    ///
    /// After setting it, the caller must execute a fence and check for room again.
    pub(crate) fn set_needs_room(&self, needs_room: bool) {
        let flag = &self.ring.head.0.needs_room;
        flag.store(needs_room, Ordering::Relaxed);
    }

    /// Calls `f` on the value in each free slot, for example to free memory.
    pub(crate) fn visit_free(&mut self, mut f: impl FnMut(&mut T)) {
        self.head = self.load_head();
        let used = self.tail.wrapping_sub(self.head);
        for ahead in 0..self.ring.slots.len().saturating_sub(used) {
            let slot = self.ring.slot(self.tail.wrapping_add(ahead));
            // SAFETY: `ahead < slots - used`, so the slot is outside of `head..tail`. The other
            // reasons are the same as in `fill`.
            slot.with_mut(|slot| f(unsafe { &mut (*slot).value }));
        }
    }

    fn load_head(&self) -> usize {
        self.ring.head.0.position.load(Ordering::Acquire)
    }
}

/// Receiving end of a queue. There is exactly one per queue.
pub(crate) struct Receiver<T> {
    ring: Arc<Ring<T>>,
    /// Next read position in the queue. Invariant: `head <= tail`, and every position below `head`
    /// has been published.
    head: usize,
    /// Cached copy of the sender's published write position. It may lag behind the real value.
    tail: usize,
}

impl<T> Receiver<T> {
    /// Reloads the sender's position so that [`take_if`](Self::take_if) sees newly published
    /// entries.
    #[inline]
    pub(crate) fn refresh(&mut self) {
        self.tail = self.load_tail();
    }

    /// Calls `f` on the oldest entry in the queue, and removes the entry if `f` returns `true`.
    ///
    /// Returns `false` if the entry stays or if there is none. The value that `f` leaves in the
    /// slot returns to the sender. Entries that were published after the last
    /// [`refresh`](Self::refresh) are ignored.
    #[inline]
    pub(crate) fn take_if(&mut self, f: impl FnOnce(&mut T) -> bool) -> bool {
        if self.head == self.tail {
            return false;
        }
        let slot = self.ring.slot(self.head);
        let emptied = slot.with_mut(|slot| {
            // SAFETY: `head < tail`, so the slot belongs to the receiver. The sender passed it on
            // by its `Release` store of a tail that we loaded with `Acquire`, and takes it back
            // only when `head` has passed it. `&mut self` of the only receiver excludes another
            // reference on this side.
            let slot = unsafe { &mut *slot };
            f(&mut slot.value).then_some(slot.weight)
        });
        if let Some(weight) = emptied {
            self.head = self.head.wrapping_add(weight);
            let position = &self.ring.head.0.position;
            position.store(self.head, Ordering::Release);
        }
        emptied.is_some()
    }

    /// Returns whether `test` is true for a published entry. It also gets the weight of that entry
    /// and all before it.
    pub(crate) fn any(&self, mut test: impl FnMut(&T, usize) -> bool) -> bool {
        let (len, mut weight) = (self.len(), 0);
        while weight < len {
            let slot = self.ring.slot(self.head.wrapping_add(weight));
            let is_found = slot.with(|slot| {
                // SAFETY: an entry between `head` and a published tail begins at this slot, so it
                // belongs to the receiver, as in `take_if`. That method needs `&mut self`, so
                // nothing writes to the slot while we read.
                let slot = unsafe { &*slot };
                weight += slot.weight;
                test(&slot.value, weight)
            });
            if is_found {
                return true;
            }
        }
        false
    }

    /// Returns whether the sender is waiting for space in the queue.
    ///
    /// Call this after freeing slots and issuing a fence. Only the sender clears the flag, once it
    /// has seen free space. Otherwise the receiver could erase a newer request from a sender that
    /// has already refilled the queue.
    #[inline]
    pub(crate) fn needs_room(&self) -> bool {
        self.ring.head.0.needs_room.load(Ordering::Relaxed)
    }

    /// Returns whether at most half of the queue's slots contain published entries.
    #[inline]
    pub(crate) fn is_half_empty(&self) -> bool {
        self.len() <= self.ring.entries / 2
    }

    /// Returns the weight of the published entries in the queue.
    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.load_tail().wrapping_sub(self.head)
    }

    fn load_tail(&self) -> usize {
        self.ring.tail.0.load(Ordering::Acquire)
    }
}

impl<T> fmt::Debug for Sender<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sender")
            .field("tail", &self.tail)
            .field("head", &self.head)
            .finish_non_exhaustive()
    }
}

impl<T> fmt::Debug for Receiver<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Receiver")
            .field("head", &self.head)
            .field("tail", &self.tail)
            .finish_non_exhaustive()
    }
}

#[cfg(all(test, not(loom)))]
mod tests {
    use super::*;

    fn take(receiver: &mut Receiver<u32>) -> Option<u32> {
        let mut taken = None;
        receiver.refresh();
        receiver.take_if(|value| {
            taken = Some(std::mem::take(value));
            true
        });
        taken
    }

    #[test]
    fn nothing_is_visible_before_it_is_published() {
        let (mut sender, mut receiver) = ring(4);
        sender.fill(1, |slot| *slot = 7);
        assert_eq!(take(&mut receiver), None);
        sender.publish();
        assert_eq!(take(&mut receiver), Some(7));
        assert_eq!(take(&mut receiver), None);
    }

    #[test]
    fn order_and_room_hold_through_many_rounds_at_any_size() {
        for entries in 1..=9 {
            let (mut sender, mut receiver) = ring(entries);
            let mut next_in = 0;
            let mut next_out = 0;
            for round in 0..100 {
                let batch = round % (entries + 1);
                for _ in 0..batch {
                    sender.fill(1, |slot| *slot = next_in);
                    next_in += 1;
                }
                assert_eq!(sender.depth(), batch);
                assert_eq!(sender.depth(), batch);
                sender.publish();
                while let Some(value) = take(&mut receiver) {
                    assert_eq!(value, next_out);
                    next_out += 1;
                }
                assert_eq!(next_out, next_in);
                assert_eq!(sender.room(entries), entries);
            }
        }
    }

    #[test]
    fn weights_fill_the_ring_and_keep_the_order() {
        for entries in 1..=9 {
            let (mut sender, mut receiver) = ring(entries);
            let mut queued = std::collections::VecDeque::new();
            for value in 0..200 {
                let weight = value as usize * 7 % 11;
                while sender.room(1) == 0 {
                    assert_eq!(take(&mut receiver), queued.pop_front().map(|(it, _)| it));
                }
                sender.fill(weight, |slot| *slot = value);
                sender.publish();
                sender.visit_free(|slot| *slot = u32::MAX);
                queued.push_back((value, weight.clamp(1, entries)));
                let used: usize = queued.iter().map(|(_, weight)| weight).sum();
                assert_eq!(sender.room(usize::MAX), entries.saturating_sub(used));
                assert!(receiver.any(|&last, weight| last == value && weight == used));
            }
        }
    }

    #[test]
    fn positions_may_wrap() {
        let (mut sender, mut receiver) = ring(3);
        let start = usize::MAX - 1;
        (sender.tail, sender.head) = (start, start);
        (receiver.tail, receiver.head) = (start, start);
        sender.publish();
        let head = &sender.ring.head.0.position;
        head.store(start, Ordering::Relaxed);
        for value in 0..20 {
            sender.fill(1, |slot| *slot = value);
            sender.publish();
            assert_eq!(sender.room(3), 2);
            assert_eq!(take(&mut receiver), Some(value));
        }
    }

    #[test]
    fn room_is_looked_up_only_when_the_last_answer_is_too_little() {
        let (mut sender, mut receiver) = ring(4);
        for value in 0..3 {
            sender.fill(1, |slot| *slot = value);
        }
        sender.publish();
        take(&mut receiver);
        take(&mut receiver);
        assert_eq!(sender.room(1), 1);
        assert_eq!(sender.room(2), 3);
        assert_eq!(sender.room(1), 3);
    }

    #[test]
    #[should_panic(expected = "no room in the ring")]
    fn filling_without_room_is_a_bug() {
        let (mut sender, _receiver) = ring(1);
        sender.fill(1, |slot| *slot = 1);
        sender.fill(1, |slot| *slot = 2);
    }

    #[test]
    fn a_slot_keeps_its_value_until_it_is_given_back() {
        let (mut sender, mut receiver) = ring::<Vec<u8>>(1);
        sender.fill(1, |slot| slot.extend_from_slice(b"full"));
        sender.publish();
        receiver.refresh();
        assert!(receiver.any(|slot, _| slot == b"full"));
        assert!(!receiver.any(|_, weight| weight > 1));
        assert!(!receiver.take_if(|slot| slot.is_empty()));
        assert_eq!(sender.room(1), 0);
        assert!(receiver.take_if(|slot| {
            slot.clear();
            true
        }));
        assert!(!receiver.take_if(|_| true));
        // The buffer has returned and kept its capacity.
        assert!(sender.fill(1, |slot| slot.is_empty() && slot.capacity() >= 4));
    }

    #[test]
    fn free_slots_are_visited_and_no_others() {
        let (mut sender, mut receiver) = ring(5);
        for value in 1..=5 {
            sender.fill(1, |slot| *slot = value);
        }
        sender.publish();
        let mut seen = 0;
        sender.visit_free(|value| {
            assert_eq!(*value, 0);
            seen += 1;
        });
        assert_eq!(seen, 3);
        take(&mut receiver);
        sender.visit_free(|value| *value = 100);
        for value in 2..=5 {
            assert_eq!(take(&mut receiver), Some(value));
        }
        assert_eq!(sender.fill(1, |slot| *slot), 100);
    }

    #[test]
    fn a_request_for_room_stays_until_the_sender_ends_it() {
        let (sender, receiver) = ring::<u8>(1);
        assert!(!receiver.needs_room());
        sender.set_needs_room(true);
        assert!(receiver.needs_room() && receiver.needs_room());
        sender.set_needs_room(false);
        assert!(!receiver.needs_room());
    }

    #[test]
    fn values_are_dropped_once() {
        let value = std::sync::Arc::new(());
        let (mut sender, receiver) = ring(4);
        for _ in 0..3 {
            sender.fill(1, |slot| *slot = Some(std::sync::Arc::clone(&value)));
        }
        sender.publish();
        drop(sender);
        assert_eq!(std::sync::Arc::strong_count(&value), 4);
        drop(receiver);
        assert_eq!(std::sync::Arc::strong_count(&value), 1);
    }
}
