//! Simulated lanes between shards.
//!
//! They behave like the lanes of `gnatsd-shards`, but every step that other shards can observe is a
//! separate call. The caller decides what happens between two calls.
//!
//! A batch becomes visible when its sender *publishes*. This affects all lanes of the sender at the
//! same time.

use std::collections::VecDeque;

use gnatsd_core::engine::Batch;

/// Number of queues (lanes) from one shard to another, one for each [`gnatsd_core::engine::Lane`].
pub(crate) const KINDS: usize = 2;
/// Index of the cross-shard queue that carries subscription changes.
const INTEREST: usize = 0;

/// Simulated queue of batches (lane) from one shard to another.
#[derive(Debug, Default)]
struct Ring {
    /// Queued batches, oldest first. Each is tagged with the sender epoch at which it becomes
    /// visible.
    entries: VecDeque<(u64, Batch)>,
    /// Whether the sender wants to be woken when the queue has room.
    need_room: bool,
    /// Whether the sender has asked for queue space and has not found any since. Only used by the
    /// sender.
    is_asked: bool,
    /// Whether the sender has pushed a batch since its last call to `publish`.
    is_pushed: bool,
    /// Whether the receiver has taken a batch since its last call to `publish`. Only used by the
    /// receiver.
    is_taken: bool,
}

impl Ring {
    /// Returns the weight of the batches that become visible up to `epoch`.
    fn weight(&self, epoch: u64) -> usize {
        let entries = self.entries.iter().filter(|(e, _)| *e <= epoch);
        entries.map(|(_, batch)| batch.weight()).sum()
    }
}

/// Shard that may have to be woken up after [`Lanes::publish`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wake {
    /// The receiving shard, which is woken if enough batches are visible.
    Receiver { to: usize, kind: usize },
    /// The sending shard, which is woken if it is waiting for queue space.
    Sender { from: usize, kind: usize },
}

/// All simulated lanes, the queues that carry batches between shards.
#[derive(Debug)]
pub(crate) struct Lanes {
    shards: usize,
    capacity: [usize; KINDS],
    wakes_at: [usize; KINDS],
    rings: Vec<Ring>,
    /// Per-shard counter, incremented whenever the shard makes its batches visible.
    epochs: Vec<u64>,
    /// For each receiver and sender, the sender's epoch when the receiver last drained its
    /// subscription changes.
    seen: Vec<u64>,
}

impl Lanes {
    /// Returns the capacity of the lanes of one kind, in batches.
    pub(crate) fn entries(&self, kind: usize) -> usize {
        self.capacity[kind]
    }

    pub(crate) fn new(shards: usize, capacity: [usize; KINDS]) -> Self {
        let mut rings = Vec::new();
        rings.resize_with(shards * shards * KINDS, Ring::default);
        Lanes {
            shards,
            capacity,
            // Interest changes wake the receiver only when the lane is half full.
            wakes_at: [capacity[INTEREST].div_ceil(2), 1],
            rings,
            epochs: vec![0; shards],
            seen: vec![0; shards * shards],
        }
    }

    fn at(&self, from: usize, to: usize, kind: usize) -> usize {
        assert!(
            from != to && from < self.shards && to < self.shards,
            "lane {from} to {to}"
        );
        (from * self.shards + to) * KINDS + kind
    }

    fn ring(&mut self, from: usize, to: usize, kind: usize) -> &mut Ring {
        let at = self.at(from, to, kind);
        &mut self.rings[at]
    }

    fn visible(&self, from: usize, to: usize, kind: usize) -> usize {
        self.rings[self.at(from, to, kind)].weight(self.epochs[from])
    }

    /// Returns the number of free entries in a lane.
    pub(crate) fn room(&mut self, from: usize, to: usize, kind: usize) -> usize {
        let capacity = self.capacity[kind];
        let ring = self.ring(from, to, kind);
        let room = capacity.saturating_sub(ring.weight(u64::MAX));
        if ring.is_asked && room > 0 {
            ring.is_asked = false;
            ring.need_room = false;
        }
        room
    }

    /// Requests a wake-up when a cross-shard queue has space. The sender must recheck
    /// [`room`](Self::room) afterwards.
    pub(crate) fn ask(&mut self, from: usize, to: usize, kind: usize) {
        let ring = self.ring(from, to, kind);
        ring.need_room = true;
        ring.is_asked = true;
    }

    /// Moves `batch` into a cross-shard queue, leaving an empty buffer in its place. The receiver
    /// sees it after the next [`publish`](Self::publish).
    pub(crate) fn push(&mut self, from: usize, to: usize, kind: usize, batch: &mut Batch) {
        let epoch = self.epochs[from] + 1;
        let capacity = self.capacity[kind];
        let ring = self.ring(from, to, kind);
        assert!(
            ring.weight(u64::MAX) < capacity,
            "push from {from} to {to} without room in lane {kind}"
        );
        ring.entries.push_back((epoch, std::mem::take(batch)));
        ring.is_pushed = true;
    }

    /// Returns whether a shard has changes that [`publish`](Self::publish) would make visible.
    pub(crate) fn has_unpublished(&self, shard: usize) -> bool {
        (0..self.shards).filter(|&peer| peer != shard).any(|peer| {
            (0..KINDS).any(|kind| {
                self.rings[self.at(shard, peer, kind)].is_pushed
                    || self.rings[self.at(peer, shard, kind)].is_taken
            })
        })
    }

    /// Makes all new batches of a shard visible. The caller must then pass each result to
    /// [`shard_to_wake`](Self::shard_to_wake).
    pub(crate) fn publish(&mut self, shard: usize) -> Vec<Wake> {
        let mut wakes = Vec::new();
        let mut is_news = false;
        for peer in (0..self.shards).filter(|&peer| peer != shard) {
            for kind in 0..KINDS {
                if std::mem::take(&mut self.ring(shard, peer, kind).is_pushed) {
                    is_news = true;
                    wakes.push(Wake::Receiver { to: peer, kind });
                }
                if std::mem::take(&mut self.ring(peer, shard, kind).is_taken) {
                    wakes.push(Wake::Sender { from: peer, kind });
                }
            }
        }
        self.epochs[shard] += u64::from(is_news);
        wakes
    }

    /// Returns the shard to wake, or `None` if no wake-up is needed.
    pub(crate) fn shard_to_wake(&mut self, shard: usize, wake: Wake) -> Option<usize> {
        match wake {
            Wake::Receiver { to, kind } => {
                (self.visible(shard, to, kind) >= self.wakes_at[kind]).then_some(to)
            }
            // Only the sender clears `need_room`. In the meantime it may have found room, filled it
            // and asked again, and clearing the flag here would lose the new request. The sender is
            // woken when half of the lane is empty.
            Wake::Sender { from, kind } => {
                let half = self.capacity[kind] / 2;
                let epoch = self.epochs[from];
                let ring = self.ring(from, shard, kind);
                (ring.need_room && ring.weight(epoch) <= half).then_some(from)
            }
        }
    }

    /// Returns whether other shards may have sent subscription changes since `shard` last checked.
    pub(crate) fn has_news(&self, shard: usize) -> bool {
        (0..self.shards)
            .filter(|&from| from != shard)
            .any(|from| self.epochs[from] != self.seen[shard * self.shards + from])
    }

    /// Moves the oldest visible batch from a cross-shard queue into `batch`. Returns `false` if
    /// there is none.
    pub(crate) fn take(&mut self, from: usize, to: usize, kind: usize, batch: &mut Batch) -> bool {
        assert!(batch.is_empty(), "a buffer handed in must be empty");
        let epoch = self.epochs[from];
        let ring = self.ring(from, to, kind);
        if ring.entries.front().is_some_and(|(e, _)| *e <= epoch)
            && let Some((_, taken)) = ring.entries.pop_front()
        {
            *batch = taken;
            ring.is_taken = true;
            return true;
        }
        if kind == INTEREST {
            self.seen[to * self.shards + from] = epoch;
        }
        false
    }

    /// Returns whether the cross-shard queues hold work for `shard`, in which case it must not
    /// sleep.
    pub(crate) fn has_inbound(&self, shard: usize) -> bool {
        (0..self.shards).filter(|&peer| peer != shard).any(|peer| {
            (0..KINDS).any(|kind| {
                let out = &self.rings[self.at(shard, peer, kind)];
                self.visible(peer, shard, kind) >= self.wakes_at[kind]
                    || out.is_asked && out.weight(u64::MAX) <= self.capacity[kind] / 2
            })
        })
    }

    /// Returns the length of all batches in a lane in bytes.
    pub(crate) fn queued_bytes(&self, from: usize, to: usize, kind: usize) -> usize {
        let entries = &self.rings[self.at(from, to, kind)].entries;
        entries.iter().map(|(_, batch)| batch.len()).sum()
    }

    /// Returns the memory of the batches in all lanes in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        let entries = self.rings.iter().flat_map(|ring| &ring.entries);
        entries.map(|(_, batch)| batch.memory_bytes()).sum()
    }

    /// Returns whether any lane contains a batch of messages.
    pub(crate) fn has_data(&self) -> bool {
        self.rings
            .iter()
            .skip(1)
            .step_by(KINDS)
            .any(|ring| !ring.entries.is_empty())
    }

    /// Describes a cross-shard queue that still holds batches, or returns `None` if all are empty.
    pub(crate) fn leftover(&self) -> Option<String> {
        let at = self.rings.iter().position(|r| !r.entries.is_empty())?;
        let (pair, kind) = (at / KINDS, at % KINDS);
        let (from, to) = (pair / self.shards, pair % self.shards);
        Some(format!(
            "{} entries from {from} to {to} in lane {kind}",
            self.rings[at].entries.len()
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_become_visible_on_publish_in_all_lanes() {
        let mut lanes = Lanes::new(3, [1, 2]);
        let mut out = Batch::default();
        lanes.push(0, 1, 0, &mut b"i".to_vec().into());
        lanes.push(0, 2, 1, &mut b"d".to_vec().into());
        assert!(!lanes.take(0, 1, 0, &mut out) && !lanes.take(0, 2, 1, &mut out));
        assert!(!lanes.has_news(1) && !lanes.has_inbound(2));
        let wakes = lanes.publish(0);
        assert_eq!(
            wakes,
            [
                Wake::Receiver { to: 1, kind: 0 },
                Wake::Receiver { to: 2, kind: 1 }
            ]
        );
        assert_eq!(lanes.shard_to_wake(0, wakes[0]), Some(1));
        assert!(
            lanes.has_news(1) && lanes.has_news(2) && lanes.has_inbound(1) && lanes.has_inbound(2)
        );
        assert!(lanes.take(0, 1, 0, &mut out) && out.bytes == b"i");
        out.clear();
        assert!(lanes.has_news(1), "not before the lane was found empty");
        assert!(!lanes.take(0, 1, 0, &mut out) && !lanes.has_news(1));
        assert!(lanes.take(0, 2, 1, &mut out) && out.bytes == b"d");
        assert!(!lanes.has_data() && lanes.leftover().is_none());
    }

    #[test]
    fn interest_wakes_the_receiver_when_half_full() {
        let mut lanes = Lanes::new(2, [4, 4]);
        for n in 1..=2 {
            lanes.push(0, 1, 0, &mut b"i".to_vec().into());
            let wakes = lanes.publish(0);
            assert_eq!(lanes.shard_to_wake(0, wakes[0]), (n == 2).then_some(1));
            assert_eq!(lanes.has_inbound(1), n == 2);
        }
    }

    #[test]
    fn sender_is_woken_when_room_is_free() {
        let mut lanes = Lanes::new(2, [1, 1]);
        let mut out = Batch::default();
        lanes.push(0, 1, 1, &mut b"d".to_vec().into());
        lanes.publish(0);
        assert_eq!(lanes.room(0, 1, 1), 0);
        lanes.ask(0, 1, 1);
        assert!(!lanes.has_inbound(0) && !lanes.has_unpublished(1));
        assert!(lanes.take(0, 1, 1, &mut out));
        assert!(lanes.has_inbound(0), "room that was asked for is work");
        assert!(lanes.has_unpublished(1));
        let wakes = lanes.publish(1);
        assert_eq!(wakes, [Wake::Sender { from: 0, kind: 1 }]);
        assert_eq!(lanes.shard_to_wake(1, wakes[0]), Some(0));
        assert_eq!(
            lanes.shard_to_wake(1, wakes[0]),
            Some(0),
            "until its owner has seen the room"
        );
        assert_eq!(lanes.room(0, 1, 1), 1);
        assert_eq!(lanes.shard_to_wake(1, wakes[0]), None);
        assert!(!lanes.has_inbound(0));
    }

    #[test]
    #[should_panic(expected = "without room")]
    fn push_without_room_panics() {
        let mut lanes = Lanes::new(2, [1, 1]);
        lanes.push(0, 1, 1, &mut b"1".to_vec().into());
        lanes.push(0, 1, 1, &mut b"2".to_vec().into());
    }
}
