//! Lanes, or inter-shard queues: bounded queues of batches from each shard to each other shard.
//!
//! For each ordered pair of shards there is one ring buffer per entry of
//! [`Config::lanes`](crate::Config). [`Lanes::publish`] makes new entries visible in all of them at
//! once and wakes the receivers. This module does not depend on a driver or on the content of a
//! batch.
//!
//! # Rules for a service
//! - Return [`Lanes::has_inbound`] from [`Service::has_inbound`](crate::Service::has_inbound).
//! - If there is no room, call [`Lanes::ask_room`], do other work, and continue to take entries.
//!   Otherwise two shards could wait for each other forever.
//! - If [`LaneConfig::wakes_at`] is more than 1, also use a second lane that wakes the receiver at
//!   every entry. Otherwise the last entries may stay in the queue.
//!
//! Sender and receiver exchange buffers, so memory stays with the shard that allocated it.
//!
//! # Epochs
//! The **epoch** of a shard is the number of times it has published. It is stored in its own cache
//! line. Each entry carries the epoch in which it becomes visible. A receiver ignores entries that
//! are newer than the epoch it has loaded.
//!
//! ```text
//!   sender: publish                        receiver: take
//!   slots filled, each with epoch + 1      known = load epoch (Acquire)
//!   all tails   (Release)                  tail  = load tail  (Acquire)
//!   epoch += 1  (Release)                  next entry's epoch <= known ? exchange : nothing
//!   fence (SeqCst)
//!   wake sleeping receivers that have enough entries
//! ```
//! Without epochs, shard B could see an entry of shard A and tell shard C about it, while C does
//! not yet see an entry that A published before. With epochs, a shard that sees one entry of an
//! epoch sees all of that epoch, and so does every shard that it notifies.
//!
//! # Notifications through sockets
//! The memory model does not cover sockets. A shard may read bytes that another shard has caused by
//! writing to a client. It must then see everything that the other shard published before that
//! write. The kernel guarantees this: sending and receiving on a connection take the same kernel
//! locks one after the other, which orders earlier memory accesses like any lock. The fence in
//! `publish` always comes before the write.
//!
//! # Room
//! Waiting for room uses the same protocol with exchanged roles. A sender without room sets a flag,
//! executes a fence and checks again. A receiver that has emptied slots executes a fence and checks
//! the flag. `wake.rs` explains why at least one of them sees the other. The sender is woken when
//! the lane is half empty, because a wake-up per slot would cost one wake-up per batch. The
//! receiver does not sleep before that, because more than half of the lane is visible to it.

use std::cell::Cell;
use std::fmt;
use std::mem;

use crate::ring::{self, Receiver, Sender};
use crate::sync::{Arc, AtomicU64, Ordering, Padded, fence};
use crate::wake::Wake;
use crate::{LaneConfig, ShardId};

/// Free-slot threshold below which [`Lanes::room`] refreshes its cached copy of the receiver's
/// position.
///
/// It is low enough to keep refreshes rare, yet high enough for callers that need a few slots at
/// once.
const ROOM_LOW: usize = 4;

/// One shard's endpoints for the queues (lanes) that connect it to every other shard.
///
/// Methods identify a lane by the number of the other shard and the index of the lane in
/// [`Config::lanes`](crate::Config).
///
/// Slots always contain a value, initially from `Default`. Sending and receiving exchange values: a
/// sender gives a full buffer and gets back an empty one that it filled earlier. Memory therefore
/// stays with the shard that allocated it.
///
/// # Panics
/// All methods panic if the lane does not exist. There is no lane from a shard to itself.
pub struct Lanes<T> {
    shards: u16,
    /// Queues to and from each peer shard, indexed by shard ID. The local shard's entry is `None`.
    peers: Vec<Option<Peer<T>>>,
    /// Counter that this shard increments to make new queue entries visible to other shards.
    epoch: Arc<Padded<AtomicU64>>,
    /// Local copy of `epoch`, which is cheaper to read.
    published_epoch: u64,
    /// Outgoing queues with entries that have not been published yet. Contains no duplicates.
    pushed: Vec<LaneId>,
    /// Incoming queues that this shard has read from since the last `publish` call. Contains no
    /// duplicates.
    taken: Vec<LaneId>,
    /// Full outgoing queues that should wake this shard when space frees up. Contains no
    /// duplicates.
    awaiting_room: Vec<LaneId>,
}

/// Identifies an inter-shard queue by the peer's shard ID and an index into
/// [`Config::lanes`](crate::Config).
type LaneId = (usize, usize);

/// Queues to and from one peer shard.
struct Peer<T> {
    wake: Arc<Wake>,
    /// Counter that the peer shard increments to make new queue entries visible.
    epoch: Arc<Padded<AtomicU64>>,
    /// Cached copy of the peer shard's publish counter (`epoch`). It may lag behind the real value.
    known_epoch: u64,
    /// Value of the peer shard's publish counter when its first queue (lane 0) was last found
    /// empty.
    drained_epoch: u64,
    /// Value of the peer shard's publish counter when its queues were last found to be below their
    /// wake-up thresholds.
    ///
    /// Receiving only shortens the queues, so they need no further check until the counter changes.
    idle_epoch: Cell<u64>,
    outbound: Box<[Outbound<T>]>,
    inbound: Box<[Inbound<T>]>,
}

struct Outbound<T> {
    ring: Sender<Entry<T>>,
    wakes_at: usize,
    is_pushed: bool,
    is_awaiting_room: bool,
}

struct Inbound<T> {
    ring: Receiver<Entry<T>>,
    wakes_at: usize,
    is_taken: bool,
}

/// Slot in an inter-shard queue, holding one item.
#[derive(Default)]
struct Entry<T> {
    /// Value that the sender's publish counter must reach before this entry becomes visible.
    epoch: u64,
    item: T,
}

/// Creates the queues between all pairs of shards and returns each shard's endpoints.
///
/// `wakes` has one entry per shard.
///
/// # Panics
/// Panics if a lane has no entries, if it could become more than half full without waking its
/// receiver, or if there are more than `u16::MAX` shards.
pub(crate) fn mesh<T: Default>(wakes: &[Arc<Wake>], kinds: &[LaneConfig]) -> Vec<Lanes<T>> {
    let shards = u16::try_from(wakes.len()).expect("shards have 16-bit numbers");
    for kind in kinds {
        assert!(
            0 < kind.wakes_at && kind.wakes_at <= kind.entries / 2 + 1,
            "{kind:?} can be more than half full without a wake"
        );
    }
    let epochs: Vec<_> = wakes
        .iter()
        .map(|_| Arc::new(Padded(AtomicU64::new(0))))
        .collect();
    let peer = |other: usize| Peer {
        wake: Arc::clone(&wakes[other]),
        epoch: Arc::clone(&epochs[other]),
        known_epoch: 0,
        drained_epoch: 0,
        idle_epoch: Cell::new(0),
        outbound: Box::default(),
        inbound: Box::default(),
    };
    let mut mesh: Vec<Lanes<T>> = (0..wakes.len())
        .map(|me| Lanes {
            shards,
            peers: (0..wakes.len())
                .map(|other| (other != me).then(|| peer(other)))
                .collect(),
            epoch: Arc::clone(&epochs[me]),
            published_epoch: 0,
            pushed: Vec::new(),
            taken: Vec::new(),
            awaiting_room: Vec::new(),
        })
        .collect();
    for from in 0..mesh.len() {
        for to in (0..mesh.len()).filter(|&to| to != from) {
            let (outbound, inbound) = kinds.iter().map(lane).unzip::<_, _, Vec<_>, Vec<_>>();
            mesh[from].peer_mut(to).outbound = outbound.into();
            mesh[to].peer_mut(from).inbound = inbound.into();
        }
    }
    mesh
}

fn lane<T: Default>(kind: &LaneConfig) -> (Outbound<T>, Inbound<T>) {
    let (sender, receiver) = ring::ring(kind.entries);
    let outbound = Outbound {
        ring: sender,
        wakes_at: kind.wakes_at,
        is_pushed: false,
        is_awaiting_room: false,
    };
    let inbound = Inbound {
        ring: receiver,
        wakes_at: kind.wakes_at,
        is_taken: false,
    };
    (outbound, inbound)
}

impl<T> Lanes<T> {
    /// Returns the number of shards, including this one.
    pub fn shards(&self) -> u16 {
        self.shards
    }

    /// Returns the number of entries waiting in a queue to shard `to`, including unpublished ones.
    ///
    /// This reads a cache line owned by the receiver.
    pub fn depth(&self, to: ShardId, lane: usize) -> usize {
        self.peer(to.index()).outbound[lane].ring.depth()
    }

    /// Returns whether another shard may have sent new entries.
    ///
    /// Resets to `false` once [`take`](Self::take) has found every peer's first queue (lane 0)
    /// empty. Costs one atomic load per peer.
    #[inline]
    pub fn has_news(&self) -> bool {
        // `Acquire`, so that a caller that takes nothing can still rely on earlier publications.
        self.others()
            .any(|peer| peer.epoch.0.load(Ordering::Acquire) != peer.drained_epoch)
    }

    /// Returns whether any inter-shard queue needs this shard to stay awake.
    ///
    /// That is the case if an incoming queue has at least `wakes_at` visible entries, or if an
    /// outgoing queue that this shard was waiting on is now at least half empty. Use this to
    /// implement [`Service::has_inbound`](crate::Service::has_inbound).
    pub fn has_inbound(&self) -> bool {
        self.others().any(Peer::has_inbound)
            || self.awaiting_room.iter().any(|&(to, lane)| {
                let outbound = &self.peer(to).outbound[lane];
                outbound.ring.is_half_empty()
            })
    }

    /// Returns whether `test` is true for one of the visible entries in a queue from shard `from`.
    ///
    /// The entries are tested oldest first, and stay in the queue.
    pub fn any(&self, from: ShardId, lane: usize, mut test: impl FnMut(&T) -> bool) -> bool {
        let peer = self.peer(from.index());
        // Load the epoch before the tail, as in `take`.
        let epoch = peer.epoch.0.load(Ordering::Acquire);
        let ring = &peer.inbound[lane].ring;
        ring.any(|entry, _| entry.epoch <= epoch && test(&entry.item))
    }

    fn peer(&self, index: usize) -> &Peer<T> {
        self.peers[index].as_ref().expect("no lane to oneself")
    }

    #[inline]
    fn peer_mut(&mut self, index: usize) -> &mut Peer<T> {
        self.peers[index].as_mut().expect("no lane to oneself")
    }

    #[inline]
    fn others(&self) -> impl Iterator<Item = &Peer<T>> {
        self.peers.iter().flatten()
    }
}

impl<T: Default + Send> Lanes<T> {
    /// Returns the number of free slots in a queue to shard `to`.
    ///
    /// Results below 4 are exact. Larger results are a lower bound.
    #[inline]
    pub fn room(&mut self, to: ShardId, lane: usize) -> usize {
        let outbound = &mut self.peer_mut(to.index()).outbound[lane];
        let room = outbound.ring.room(ROOM_LOW);
        if outbound.is_awaiting_room && room > 0 {
            self.stop_awaiting_room((to.index(), lane));
        }
        room
    }

    /// Pushes `item` onto a queue to shard `to`, leaving an empty, recycled value in its place.
    ///
    /// The receiver sees the entry after the next [`publish`](Self::publish).
    ///
    /// # Panics
    /// Panics if the lane is full.
    #[inline]
    pub fn push(&mut self, to: ShardId, lane: usize, item: &mut T) {
        self.push_weighted(to, lane, 1, item);
    }

    /// Like [`push`](Self::push), for an entry that counts as `weight` entries until it is taken.
    ///
    /// One free slot is enough. The weight counts as at least 1, and at most as the capacity of
    /// the lane.
    #[inline]
    pub fn push_weighted(&mut self, to: ShardId, lane: usize, weight: usize, item: &mut T) {
        let epoch = self.published_epoch + 1;
        let outbound = &mut self.peer_mut(to.index()).outbound[lane];
        outbound.ring.fill(weight, |entry| {
            entry.epoch = epoch;
            mem::swap(&mut entry.item, item);
        });
        if !mem::replace(&mut outbound.is_pushed, true) {
            self.pushed.push((to.index(), lane));
        }
    }

    /// Makes all pushed entries visible to the other shards.
    ///
    /// Wakes receivers whose queues have reached their wake-up threshold, and waiting senders whose
    /// queues are now at least half empty. Does nothing, not even a fence, if no entries were
    /// pushed or taken.
    ///
    /// Call this at the end of every event loop iteration and before writing to a socket.
    pub fn publish(&mut self) {
        if self.pushed.is_empty() && self.taken.is_empty() {
            return;
        }
        if !self.pushed.is_empty() {
            for &(to, lane) in &self.pushed {
                let outbound = &self.peer(to).outbound[lane];
                outbound.ring.publish();
            }
            self.published_epoch += 1;
            self.epoch.0.store(self.published_epoch, Ordering::Release);
        }
        fence(Ordering::SeqCst);
        let mut pushed = mem::take(&mut self.pushed);
        for (to, lane) in pushed.drain(..) {
            let peer = self.peer_mut(to);
            let outbound = &mut peer.outbound[lane];
            outbound.is_pushed = false;
            if peer.wake.is_asleep() && outbound.ring.depth() >= outbound.wakes_at {
                peer.wake.wake_after_fence();
            }
        }
        self.pushed = pushed;
        let mut taken = mem::take(&mut self.taken);
        for (from, lane) in taken.drain(..) {
            let peer = self.peer_mut(from);
            let inbound = &mut peer.inbound[lane];
            inbound.is_taken = false;
            if inbound.ring.needs_room() && inbound.ring.is_half_empty() {
                peer.wake.wake_after_fence();
            }
        }
        self.taken = taken;
    }

    /// Receives the oldest visible entry in a queue from shard `from` by swapping it with `item`.
    ///
    /// `item` should be empty, because it is handed back to the sender for reuse. Returns `false`
    /// and leaves `item` unchanged if there is no entry.
    #[inline]
    pub fn take(&mut self, from: ShardId, lane: usize, item: &mut T) -> bool {
        let peer = self.peer_mut(from.index());
        let inbound = &mut peer.inbound[lane];
        if !inbound.exchange(peer.known_epoch, item) {
            // Load the epoch first. The tail that is loaded after it then includes all entries of
            // that epoch.
            peer.known_epoch = peer.epoch.0.load(Ordering::Acquire);
            inbound.ring.refresh();
            if !inbound.exchange(peer.known_epoch, item) {
                if lane == 0 {
                    peer.drained_epoch = peer.known_epoch;
                }
                return false;
            }
        }
        if !mem::replace(&mut inbound.is_taken, true) {
            self.taken.push((from.index(), lane));
        }
        true
    }

    /// Requests a wake-up when a queue to shard `to` has space. Returns the current number of free
    /// slots.
    ///
    /// If there is no room, the request stays active until this method or [`room`](Self::room)
    /// finds some.
    pub fn ask_room(&mut self, to: ShardId, lane: usize) -> usize {
        let outbound = &mut self.peer_mut(to.index()).outbound[lane];
        outbound.ring.set_needs_room(true);
        fence(Ordering::SeqCst);
        let room = outbound.ring.room(usize::MAX);
        if !mem::replace(&mut outbound.is_awaiting_room, true) {
            self.awaiting_room.push((to.index(), lane));
        }
        if room > 0 {
            self.stop_awaiting_room((to.index(), lane));
        }
        room
    }

    /// Calls `f` on the recycled value in each free slot of the outgoing queues, for example to
    /// release memory.
    pub fn trim(&mut self, mut f: impl FnMut(&mut T)) {
        for outbound in self
            .peers
            .iter_mut()
            .flatten()
            .flat_map(|p| &mut p.outbound)
        {
            outbound.ring.visit_free(|entry| f(&mut entry.item));
        }
    }

    #[cold]
    fn stop_awaiting_room(&mut self, (to, lane): LaneId) {
        self.awaiting_room.retain(|&name| name != (to, lane));
        let outbound = &mut self.peer_mut(to).outbound[lane];
        outbound.is_awaiting_room = false;
        // If the receiver still sees the request, the only effect is an unnecessary wake-up.
        outbound.ring.set_needs_room(false);
    }
}

impl<T> Peer<T> {
    fn has_inbound(&self) -> bool {
        let epoch = self.epoch.0.load(Ordering::Acquire);
        if epoch == self.idle_epoch.get() {
            return false;
        }
        let has_enough = self.inbound.iter().any(|Inbound { ring, wakes_at, .. }| {
            ring.len() >= *wakes_at
                && ring.any(|entry, weight| weight >= *wakes_at && entry.epoch <= epoch)
        });
        if !has_enough {
            self.idle_epoch.set(epoch);
        }
        has_enough
    }
}

impl<T> Inbound<T> {
    #[inline]
    fn exchange(&mut self, known_epoch: u64, item: &mut T) -> bool {
        self.ring.take_if(|entry| {
            let is_visible = entry.epoch <= known_epoch;
            if is_visible {
                mem::swap(&mut entry.item, item);
            }
            is_visible
        })
    }
}

impl<T> fmt::Debug for Lanes<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lanes")
            .field("shards", &self.shards)
            .field("published", &self.published_epoch)
            .finish_non_exhaustive()
    }
}

#[cfg(all(test, not(loom)))]
mod tests;
