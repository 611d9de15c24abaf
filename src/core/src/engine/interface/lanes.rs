//! Interface through which the engine exchanges batches with other shards.
//!
//! Each shard has two lanes to every other shard. A lane is a FIFO queue for a fixed number of
//! entries. The server implements the lanes with lock-free rings, and the simulator with queues.
//! The rules K1 to K5 are defined in `engine/peers/mod.rs`.

use bytes::Bytes;

/// Data that one shard sends to another at once.
#[derive(Debug, Default)]
pub struct Batch {
    /// Encoded records or interest changes.
    pub bytes: Vec<u8>,
    /// Bodies of large messages, to which records refer by their index.
    pub bodies: Vec<Bytes>,
    /// Entries of its lane that the batch takes in addition to its own.
    pub extra_entries: u8,
    /// In an interest lane, the number of times that the sender's congestion has begun or ended. 0
    /// if the batch says nothing about it.
    pub congestion_changes: u64,
}

impl Batch {
    /// Returns how many entries of its lane the batch takes. A lane is thereby limited in bytes and
    /// in work.
    #[inline]
    pub fn weight(&self) -> usize {
        1 + usize::from(self.extra_entries)
    }

    /// Sets the [weight](Self::weight), within the capacity of a lane of `entries`.
    #[inline]
    pub(crate) fn set_weight(&mut self, weight: usize, entries: usize) {
        self.extra_entries = u8::try_from(weight.min(entries).saturating_sub(1)).unwrap_or(u8::MAX);
    }

    /// Returns whether the batch has no records. It then has no bodies either.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Returns the size of the records and the bodies in bytes.
    ///
    /// # Cost
    /// Visits the bodies. A batch is sent as soon as it has one, so there are very few.
    #[inline]
    pub fn len(&self) -> usize {
        self.bytes.len() + self.bodies.iter().map(Bytes::len).sum::<usize>()
    }

    /// Returns the memory of the records and the bodies in bytes.
    pub fn memory_bytes(&self) -> usize {
        self.bytes.capacity() - self.bytes.len() + self.len()
    }

    /// Removes all content, and keeps the memory of the records.
    #[inline]
    pub fn clear(&mut self) {
        self.bytes.clear();
        self.bodies.clear();
        (self.extra_entries, self.congestion_changes) = (0, 0);
    }
}

impl From<Vec<u8>> for Batch {
    fn from(bytes: Vec<u8>) -> Self {
        Batch {
            bytes,
            ..Batch::default()
        }
    }
}

/// Kind of lane. A lane is a bounded queue of batches from one shard to another. Other comments
/// also call it an "inter-shard queue".
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Lane {
    /// Carries a shard's subscription changes.
    Interest,
    /// Carries published messages.
    Data,
}

impl Lane {
    /// All kinds of lanes, in the order in which a turn fills them.
    pub const ALL: [Lane; 2] = [Lane::Interest, Lane::Data];

    /// Returns this variant's index in [`Lane::ALL`].
    pub fn index(self) -> usize {
        match self {
            Lane::Interest => 0,
            Lane::Data => 1,
        }
    }
}

/// Bounded queues ("lanes") between one shard and all the others. Shards are identified by index.
///
/// Full buffers are exchanged for empty ones, both when a batch is pushed and when it is taken.
/// Each shard therefore allocates and frees only the memory that it fills itself, except for the
/// bodies of large messages.
///
/// The default implementations suit a single-shard server, which has no lanes.
pub trait Lanes {
    /// Returns the capacity of the lanes of one kind, in entries.
    ///
    /// There is deliberately no default implementation. If a wrapper failed to forward this method,
    /// the shard would act on input before receiving earlier messages (breaking ordering rule K3).
    fn entries(&self, lane: Lane) -> usize;

    /// Returns the number of free entries in a lane to shard `to`. Only [`Self::push`] lowers it.
    fn room(&mut self, to: u16, lane: Lane) -> usize {
        let _ = (to, lane);
        0
    }

    /// Queues `batch` for shard `to`, leaving an empty buffer in its place. The receiver sees it
    /// after the next [`Self::publish`]. One free entry is enough for any [`Batch::weight`].
    ///
    /// # Panics
    /// May panic if the lane is full. Operations must check for room before they have any effect
    /// (rule K1).
    fn push(&mut self, to: u16, lane: Lane, batch: &mut Batch) {
        let _ = batch;
        unreachable!("no {lane:?} lane to shard {to}");
    }

    /// Makes all pushed batches visible to the other shards at the same moment.
    ///
    /// After a memory fence, this wakes sleeping shards that were sent messages or whose interest
    /// lane is half full. It also wakes the shards that wait for room in lanes from which this
    /// shard has taken batches.
    fn publish(&mut self) {}

    /// Returns whether another shard has sent anything since its queue of subscription changes was
    /// last found empty. Costs one memory load per shard.
    fn has_news(&self) -> bool {
        false
    }

    /// Swaps the oldest available batch from shard `from` into `batch`, which must be empty.
    /// Returns `false` if there is none.
    fn take(&mut self, from: u16, lane: Lane, batch: &mut Batch) -> bool {
        let _ = (from, lane, batch);
        false
    }

    /// Requests a wake-up when the queue to shard `to` has room. Returns the free space after
    /// registering the request, so that no wake-up is lost (rule K5).
    ///
    /// The request stays active until this method or [`Self::room`] finds room. While it is active,
    /// the shard does not sleep if the queue has room.
    fn ask_room(&mut self, to: u16, lane: Lane) -> usize {
        self.room(to, lane)
    }
}
