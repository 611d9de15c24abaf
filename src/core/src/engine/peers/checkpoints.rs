//! Lets the operations of a client wait for earlier messages of the other shards.
//!
//! Before a PING, SUB or UNSUB and before the end of a connection, a shard delivers the messages
//! that were visible when it read the client's input (rule K3).
//! Their number of receivers is not limited. If they exceed the work budget of the turn, the
//! connection waits for a *checkpoint* while the messages are delivered over several turns.
//!
//! A lane does not tell how many batches are visible. A checkpoint is therefore passed when each
//! lane has been empty once, or has delivered as many entries as it can hold.

use std::collections::VecDeque;

use crate::engine::connections::CatchUp;
use crate::engine::refs::ConnRef;
use crate::shard_set::ShardSet;

/// Maximum number of pending checkpoints. Once it is reached, the newest checkpoint is pushed back
/// and reused, so connections waiting on it wait slightly longer.
const CHECKPOINTS_MAX: usize = 8;

/// Connection that waits for a checkpoint, and its state afterwards.
pub(crate) type Waiter = (ConnRef, CatchUp);

/// Marker in the incoming message queues from other shards. A checkpoint is passed once every
/// message queued ahead of it has been delivered.
#[derive(Debug)]
struct Checkpoint {
    /// Shards that still have undelivered messages ahead of this checkpoint.
    missing: ShardSet,
    /// Values that [`Checkpoints::delivered`] must reach to pass this checkpoint, indexed by
    /// sending shard.
    targets: Vec<u64>,
    waiting: Vec<Waiter>,
}

/// Tracks the connections that are waiting for in-flight messages from other shards.
#[derive(Debug)]
pub(super) struct Checkpoints {
    /// Weight of the batches that were taken, indexed by sending shard. A batch that is not fully
    /// delivered counts one less.
    delivered: Vec<u64>,
    /// Checkpoints that have not been passed, oldest first.
    open: VecDeque<Checkpoint>,
}

impl Checkpoints {
    pub(super) fn new(shards: u16) -> Self {
        Checkpoints {
            delivered: vec![0; usize::from(shards)],
            open: VecDeque::new(),
        }
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    /// Records that a batch of this weight has been taken from the lane of shard `from`.
    #[inline]
    pub(super) fn begin_batch(&mut self, from: u16, weight: usize) {
        self.delivered[usize::from(from)] += weight as u64 - 1;
    }

    /// Records that a batch from shard `from` has been delivered completely.
    ///
    /// # Cost
    /// Visits at most [`CHECKPOINTS_MAX`] checkpoints.
    #[inline]
    pub(super) fn count_batch(&mut self, from: u16) {
        let at = usize::from(from);
        self.delivered[at] += 1;
        for checkpoint in &mut self.open {
            if self.delivered[at] >= checkpoint.targets[at] {
                checkpoint.missing.remove(from);
            }
        }
    }

    /// Records that no more batches from shard `from` are queued.
    ///
    /// # Cost
    /// Visits at most [`CHECKPOINTS_MAX`] checkpoints.
    #[inline]
    pub(super) fn record_empty(&mut self, from: u16) {
        for checkpoint in &mut self.open {
            checkpoint.missing.remove(from);
        }
    }

    /// Makes a connection wait for delivery of all messages sent so far by the shards in `unread`.
    /// `entries` is the capacity of a lane.
    ///
    /// # Cost
    /// Linear in the number of shards.
    pub(super) fn add(&mut self, waiting: Waiter, unread: ShardSet, entries: usize) {
        // One more batch may be partly delivered.
        let ahead = entries as u64 + 1;
        let delivered = &self.delivered;
        let is_covered = self.open.back().is_some_and(|last| {
            let is_reached = |from: u16| {
                let at = usize::from(from);
                last.targets[at] >= delivered[at] + ahead
            };
            unread.without(last.missing).is_empty() && unread.iter().all(is_reached)
        });
        if !is_covered && self.open.len() < CHECKPOINTS_MAX {
            self.open.push_back(Checkpoint {
                missing: ShardSet::NONE,
                targets: vec![0; delivered.len()],
                waiting: Vec::new(),
            });
        }
        let Some(last) = self.open.back_mut() else {
            return;
        };
        last.missing |= unread;
        for from in unread.iter() {
            let at = usize::from(from);
            last.targets[at] = last.targets[at].max(delivered[at] + ahead);
        }
        last.waiting.push(waiting);
    }

    /// Removes the oldest checkpoint if it has been passed, and returns the connections that waited
    /// for it.
    pub(super) fn take_passed(&mut self) -> Option<Vec<Waiter>> {
        let passed = self.open.pop_front_if(|oldest| oldest.missing.is_empty());
        passed.map(|passed| passed.waiting)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ENTRIES: usize = 2;

    fn waiting(cid: u64) -> Waiter {
        (ConnRef::from_bits(cid), CatchUp::Done)
    }

    fn passed(checkpoints: &mut Checkpoints) -> Vec<u64> {
        let passed = checkpoints.take_passed().unwrap_or_default();
        passed.iter().map(|(conn, _)| conn.bits()).collect()
    }

    #[test]
    fn checkpoint_needs_a_full_lane_or_an_empty_one() {
        let mut checkpoints = Checkpoints::new(3);
        let unread = ShardSet::one(1) | ShardSet::one(2);
        checkpoints.add(waiting(7), unread, ENTRIES);
        checkpoints.add(waiting(8), ShardSet::one(1), ENTRIES);
        assert_eq!(
            checkpoints.open.len(),
            1,
            "nothing was delivered in between"
        );
        checkpoints.count_batch(1);
        // Shard 1 may have sent another batch since then.
        checkpoints.add(waiting(9), ShardSet::one(1), ENTRIES);
        checkpoints.record_empty(2);
        checkpoints.count_batch(1);
        assert!(passed(&mut checkpoints).is_empty());
        checkpoints.count_batch(1);
        assert_eq!(passed(&mut checkpoints), [7, 8]);
        assert!(passed(&mut checkpoints).is_empty());
        checkpoints.record_empty(1);
        assert_eq!(passed(&mut checkpoints), [9]);
    }

    #[test]
    fn heavy_batches_pass_a_checkpoint_only_when_they_are_delivered() {
        let mut checkpoints = Checkpoints::new(2);
        checkpoints.begin_batch(1, ENTRIES);
        checkpoints.add(waiting(7), ShardSet::one(1), ENTRIES);
        checkpoints.count_batch(1);
        checkpoints.begin_batch(1, ENTRIES);
        assert!(passed(&mut checkpoints).is_empty());
        checkpoints.count_batch(1);
        assert_eq!(passed(&mut checkpoints), [7]);
    }

    /// A steady stream of new waiters must not starve older ones.
    #[test]
    fn number_of_checkpoints_is_limited() {
        let entries = 4 * CHECKPOINTS_MAX;
        let mut checkpoints = Checkpoints::new(2);
        let mut next = 0;
        for cid in 0..1000 {
            checkpoints.add(waiting(cid), ShardSet::one(1), entries);
            assert!(checkpoints.open.len() <= CHECKPOINTS_MAX);
            checkpoints.count_batch(1);
            for passed in passed(&mut checkpoints) {
                assert_eq!(passed, next, "the order of the connections");
                next += 1;
            }
            assert!(
                cid - next <= 2 * entries as u64 + 2,
                "{next} waits at {cid}"
            );
        }
    }
}
