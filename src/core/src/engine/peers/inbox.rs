//! Takes interest changes and batches of messages from the lanes (rule K3).
//!
//! Receiving needs no room in any lane. A shard also receives from itself: its
//! [delayed records](super::delayed) form one more lane.

use std::mem;

use super::checkpoints::{Checkpoints, Waiter};
use super::outbound::BATCH_BYTES_INITIAL;
use super::records::Position;
use super::{Peers, Reader};
use crate::client::ChunkPool;
use crate::engine::context::Context;
use crate::engine::schedule::policy::{batch_bytes_max, batch_work};
use crate::engine::{Batch, Edge, Lane};
use crate::interest::{Interest, MatchHint};
use crate::shard_set::ShardSet;

/// Batch whose delivery has begun.
#[derive(Debug)]
pub(crate) struct InboundBatch {
    content: Batch,
    position: Position,
    /// Work that its delivery has taken so far.
    work: usize,
}

impl InboundBatch {
    /// Calls `read` for the records that are left. It returns the work that it has done.
    ///
    /// # Cost
    /// The caller charges what it reads.
    #[inline]
    pub(crate) fn read(&mut self, read: impl FnOnce(&mut Reader<'_>) -> usize) {
        let mut reader = Reader::new(&self.content, &self.position);
        self.work += read(&mut reader);
        self.position = reader.position();
    }

    /// Returns the size of the batch in bytes, if none of its records has been read yet.
    #[inline]
    pub(crate) fn unread_len(&self) -> Option<usize> {
        (self.work == 0).then(|| self.content.len())
    }
}

/// Receiving end of one lane.
#[derive(Debug)]
struct InboundLane {
    /// Batch that continues in a later turn.
    parked: Option<InboundBatch>,
    /// Place of the last subject in the cache of match results.
    hint: MatchHint,
    /// Size of the batches that was last requested, in bytes.
    requested_bytes: usize,
    /// Number of times that the congestion of the sending shard is known to have begun or ended.
    congestion_changes: u64,
}

/// Receiving ends of all lanes.
#[derive(Debug)]
pub(super) struct Inbox {
    lanes: Vec<InboundLane>,
    /// Shards whose messages may not all be delivered. This shard is one of them only while a batch
    /// of its own is parked.
    unread: ShardSet,
    /// Shards whose parked batch waits for a job.
    blocked: ShardSet,
    /// Empty buffer for the next batch.
    spare: Batch,
    checkpoints: Checkpoints,
}

impl Inbox {
    pub(super) fn new(shards: u16) -> Self {
        let lane = |_| InboundLane {
            parked: None,
            hint: MatchHint::default(),
            requested_bytes: BATCH_BYTES_INITIAL,
            congestion_changes: 0,
        };
        Inbox {
            lanes: (0..shards).map(lane).collect(),
            unread: ShardSet::NONE,
            blocked: ShardSet::NONE,
            spare: Batch::default(),
            checkpoints: Checkpoints::new(shards),
        }
    }

    /// Returns the memory of the batches in bytes.
    pub(super) fn bytes(&self) -> usize {
        let parked = self.lanes.iter().flat_map(|lane| &lane.parked);
        parked
            .map(|batch| batch.content.memory_bytes())
            .sum::<usize>()
            + self.spare.memory_bytes()
    }
}

impl Peers {
    /// Applies all interest changes that other shards have sent. If there are none, this costs one
    /// memory load for each shard.
    #[inline(always)]
    pub(crate) fn apply_interest(
        &mut self,
        cx: &mut Context,
        interest: &mut Interest,
        edge: &mut impl Edge,
    ) {
        if !self.others.is_empty() && edge.has_news() {
            self.apply_interest_batches(cx, interest, edge);
        }
    }

    #[inline(never)]
    fn apply_interest_batches(
        &mut self,
        cx: &mut Context,
        interest: &mut Interest,
        edge: &mut impl Edge,
    ) {
        // Changes that arrive during this loop are left for the next call. Otherwise a sender that
        // is faster than this shard could keep the loop running.
        let entries = edge.entries(Lane::Interest);
        for from in self.others.iter() {
            let mut taken = 0;
            while taken <= entries && edge.take(from, Lane::Interest, &mut self.interest_buffer) {
                if self.interest_buffer.congestion_changes > 0 {
                    self.set_congestion(from, self.interest_buffer.congestion_changes);
                }
                let batch = &mut self.interest_buffer;
                taken += batch.weight();
                self.outbound.record_lane_change();
                interest.apply(from, &batch.bytes);
                batch.clear();
            }
        }
        cx.quota.charge_remote_changes(interest.take_work());
        // The news may also have been messages.
        self.inbox.unread |= self.others;
    }

    /// Returns the other shards whose messages may not all be delivered.
    #[inline]
    pub(crate) fn unread(&self) -> ShardSet {
        self.inbox.unread & self.others
    }

    /// Returns the shards from which this one may have something to deliver, including itself.
    #[inline]
    pub(crate) fn senders(&self) -> ShardSet {
        match self.delayed.shards().is_empty() {
            true => self.inbox.unread,
            false => self.inbox.unread | ShardSet::one(self.own),
        }
    }

    /// Returns whether no batch is being delivered, and none can be taken without room in a lane.
    #[inline]
    pub(crate) fn is_idle(&self) -> bool {
        self.inbox.unread.is_empty() && !self.delayed.shards().contains(self.own)
    }

    /// Returns whether this shard has records that it must still forward or deliver itself.
    pub(crate) fn has_delayed(&self) -> bool {
        self.senders().contains(self.own)
    }

    /// Returns whether a batch from shard `from` continues in a later turn.
    #[inline]
    pub(crate) fn is_parked(&self, from: u16) -> bool {
        self.inbox.lanes[usize::from(from)].parked.is_some()
    }

    /// Returns the place of the last subject from shard `from` in the cache of match results.
    #[inline]
    pub(crate) fn hint(&mut self, from: u16) -> &mut MatchHint {
        &mut self.inbox.lanes[usize::from(from)].hint
    }

    /// Lets the lane from a shard wait for a job, or ends this wait.
    pub(crate) fn set_blocked(&mut self, from: u16, is_blocked: bool) {
        match is_blocked {
            true => self.inbox.blocked.insert(from),
            false => self.inbox.blocked.remove(from),
        }
    }

    #[inline]
    pub(crate) fn is_blocked(&self, from: u16) -> bool {
        self.inbox.blocked.contains(from)
    }

    /// Adds the work of a job to the parked batch from shard `from`.
    pub(crate) fn add_work(&mut self, from: u16, work: usize) {
        if let Some(batch) = &mut self.inbox.lanes[usize::from(from)].parked {
            batch.work += work;
        }
    }

    /// Returns the parked or the next batch from shard `from`. Returns `None` if there is none, or
    /// if the lane waits for a job. The caller must pass the batch to [`put_back`](Self::put_back).
    #[inline]
    pub(crate) fn take_batch(&mut self, edge: &mut impl Edge, from: u16) -> Option<InboundBatch> {
        let inbox = &mut self.inbox;
        let parked = &mut inbox.lanes[usize::from(from)].parked;
        if parked.is_some() {
            return parked.take_if(|_| !inbox.blocked.contains(from));
        }
        let content = if from == self.own {
            self.take_delayed(edge)?
        } else {
            if !edge.take(from, Lane::Data, &mut inbox.spare) {
                inbox.unread.remove(from);
                inbox.checkpoints.record_empty(from);
                return None;
            }
            self.outbound.record_lane_change();
            inbox.checkpoints.begin_batch(from, inbox.spare.weight());
            mem::take(&mut inbox.spare)
        };
        let position = Position::start(from);
        Some(InboundBatch {
            content,
            position,
            work: 0,
        })
    }

    #[cold]
    fn take_delayed(&mut self, edge: &mut impl Edge) -> Option<Batch> {
        let mut shards = self.delayed.shards().iter();
        let to = shards.find(|&shard| shard == self.own || self.outbound.has_room(edge, shard))?;
        let (record, is_relieved) = self.delayed.pop(to)?;
        if is_relieved {
            self.notices.set_congestion(self.others, false);
        }
        Some(record)
    }

    /// Parks a batch, or counts it as delivered if nothing is left of it.
    ///
    /// # Cost
    /// Visits the shared bodies. A batch is sent as soon as it has one, so there are very few.
    #[inline]
    pub(crate) fn put_back(
        &mut self,
        cx: &Context,
        pool: &mut ChunkPool,
        from: u16,
        mut batch: InboundBatch,
    ) {
        if self.inbox.blocked.contains(from) || !batch.position.is_end_of(&batch.content) {
            self.inbox.unread.insert(from);
            self.inbox.lanes[usize::from(from)].parked = Some(batch);
            return;
        }
        let len = batch.content.len();
        while let Some(body) = batch.content.bodies.pop() {
            pool.release_shared(body);
        }
        if from == self.own {
            return self.inbox.unread.remove(from);
        }
        self.inbox.checkpoints.count_batch(from);
        self.request_batch_size(cx, from, len, batch.work);
        batch.content.bytes.clear();
        batch.content.extra_entries = 0;
        self.inbox.spare = batch.content;
    }

    /// Asks shard `from` for larger or smaller batches, after one of `len` bytes has taken `work`.
    /// The sender cannot judge this itself, because it does not know the number of receivers.
    #[inline]
    fn request_batch_size(&mut self, cx: &Context, from: u16, len: usize, work: usize) {
        let bytes_max = batch_bytes_max(self.inbox.lanes.len(), &cx.config.limits);
        let requested = &mut self.inbox.lanes[usize::from(from)].requested_bytes;
        let wanted = len * batch_work(cx.quota.planned(), &cx.config.limits) / work.max(1);
        let wanted = wanted.clamp(1, bytes_max);
        // Request larger batches only if the sender makes use of the present size.
        if wanted * 2 <= *requested || (wanted > *requested && len * 2 >= *requested) {
            *requested = wanted;
            self.notices.set_batch_bytes(from, wanted);
        }
    }

    /// Wakes `shard` at the next send. Any batch in a lane for messages does that, so this repeats
    /// the request for the current batch size.
    pub(super) fn wake(&mut self, shard: u16) {
        let bytes = self.inbox.lanes[usize::from(shard)].requested_bytes;
        self.notices.set_batch_bytes(shard, bytes);
    }

    /// Handles the notice that shard `from` wants batches of `bytes`.
    pub(crate) fn set_batch_bytes(&mut self, from: u16, bytes: usize) {
        self.outbound.set_full_bytes(from, bytes);
    }

    /// Handles a notice about the congestion of shard `from`. The other lane may have brought a
    /// newer one.
    pub(crate) fn set_congestion(&mut self, from: u16, changes: u64) {
        let known = &mut self.inbox.lanes[usize::from(from)].congestion_changes;
        *known = changes.max(*known);
        match *known % 2 == 1 {
            true => self.congested.insert(from),
            false => self.congested.remove(from),
        }
    }

    /// Returns whether connections wait for earlier messages.
    #[inline]
    pub(crate) fn has_checkpoints(&self) -> bool {
        !self.inbox.checkpoints.is_empty()
    }

    /// Lets a connection wait until the messages that are visible now have been delivered.
    pub(crate) fn add_checkpoint(&mut self, edge: &impl Edge, waiter: Waiter) {
        let unread = self.unread();
        self.inbox
            .checkpoints
            .add(waiter, unread, edge.entries(Lane::Data));
    }

    /// Returns the connections of the oldest checkpoint, if it has been passed.
    pub(crate) fn pass_checkpoint(&mut self) -> Option<Vec<Waiter>> {
        self.inbox.checkpoints.take_passed()
    }

    /// Returns the memory of the delayed records in bytes.
    pub(crate) fn delayed_bytes(&self) -> usize {
        self.delayed.bytes()
    }
}
