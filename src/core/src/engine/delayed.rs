//! Records for other shards that wait until a lane has room.
//!
//! A shard always receives what the others send, even if it has no room to pass a message on. Two
//! kinds of records can therefore be left over: queue group messages that are forwarded (see
//! [`rechoice`](super::rechoice)) and reports about requests that nobody received. They wait here
//! and are never dropped.
//!
//! Their memory is limited on the side of the publishers. If more than [`DELAYED_BYTES_MAX`] are
//! waiting, the shard tells the others that it is *congested*. Clients that publish to a congested
//! shard then wait as if the lane to it were full. Forwarded messages are still sent to it, so two
//! congested shards cannot wait for each other.

use std::collections::VecDeque;

use super::records::{self, Message, Record};
use super::{Batch, Edge, Engine};
use crate::shard_set::ShardSet;

/// Size in bytes of the outgoing record backlog above which a shard reports congestion. Congestion
/// clears once the backlog falls to half this size.
pub(super) const DELAYED_BYTES_MAX: usize = 1024 * 1024;
/// Approximate memory overhead per delayed record, in bytes.
const RECORD_OVERHEAD_BYTES: usize = size_of::<Batch>() + 16;

/// Outgoing records held back because the queue to their destination shard is full.
#[derive(Debug)]
pub(super) struct DelayedRecords {
    /// One FIFO queue of delayed records per destination shard.
    queues: Vec<VecDeque<Batch>>,
    /// Destination shards that have delayed records.
    shards: ShardSet,
    /// Memory used by all delayed records, in bytes.
    bytes: usize,
    /// Shards that have been notified of this shard's congestion.
    notified: ShardSet,
}

impl DelayedRecords {
    pub(super) fn new(shards: u16) -> Self {
        DelayedRecords {
            queues: (0..shards).map(|_| VecDeque::new()).collect(),
            shards: ShardSet::NONE,
            bytes: 0,
            notified: ShardSet::NONE,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.shards.is_empty()
    }

    /// Returns the memory used by all delayed records, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Holds back a batch with a single record until the queue to shard `to` has room.
    pub(super) fn push(&mut self, to: u16, record: Batch) {
        self.bytes += record.memory_bytes() + RECORD_OVERHEAD_BYTES;
        self.queues[usize::from(to)].push_back(record);
        self.shards.insert(to);
    }

    fn pop(&mut self, to: u16) -> Option<Batch> {
        let queue = &mut self.queues[usize::from(to)];
        let record = queue.pop_front()?;
        self.bytes -= record.memory_bytes() + RECORD_OVERHEAD_BYTES;
        if queue.is_empty() {
            *queue = VecDeque::new();
            self.shards.remove(to);
        }
        Some(record)
    }

    /// Returns the shards that have not yet been told this shard's current congestion state.
    fn outdated(&self, others: ShardSet) -> ShardSet {
        if self.bytes > DELAYED_BYTES_MAX {
            others.without(self.notified)
        } else if self.bytes <= DELAYED_BYTES_MAX / 2 {
            self.notified
        } else {
            ShardSet::NONE
        }
    }

    /// Returns the shards to which delayed records or congestion notices still need to be sent.
    pub(super) fn awaited(&self, others: ShardSet) -> ShardSet {
        self.shards | self.outdated(others)
    }
}

impl Engine {
    /// Sends delayed records to shards that have room again, and announces any change in this
    /// shard's congestion state.
    pub(super) fn send_delayed(&mut self, edge: &mut impl Edge) {
        let awaited = self.crossing.delayed.awaited(self.crossing.others);
        if awaited.is_empty() {
            return;
        }
        self.apply_interest(edge);
        // A share of its own, because the budget of a busy shard is always used up.
        let work_max = self.budget.spent() + self.budget.total() / 4 + 1;
        for to in self.crossing.delayed.shards.iter() {
            while self.budget.spent() < work_max
                && self.crossing.has_room(edge, to)
                && let Some(mut record) = self.crossing.delayed.pop(to)
            {
                self.send_delayed_record(edge, to, &record);
                self.release_bodies(&mut record.bodies);
            }
        }
        let is_congested = self.crossing.delayed.bytes() > DELAYED_BYTES_MAX;
        let was_congested = !self.crossing.delayed.notified.is_empty();
        for to in self.crossing.delayed.outdated(self.crossing.others).iter() {
            if !self.crossing.has_room(edge, to) {
                continue;
            }
            self.crossing
                .push_record(to, |out| records::push_congestion(out, is_congested));
            if is_congested {
                self.crossing.delayed.notified.insert(to);
            } else {
                self.crossing.delayed.notified.remove(to);
            }
        }
        let has_begun = !was_congested && !self.crossing.delayed.notified.is_empty();
        self.stats.congestions += u64::from(has_begun);
    }

    fn send_delayed_record(&mut self, edge: &mut impl Edge, to: u16, record: &Batch) {
        self.budget.charge(record.bytes.len());
        match Record::read(&mut &record.bytes[..], &[]) {
            Some(Record::Message(message) | Record::Shared(message, _)) => {
                let shared_body = record.bodies.first();
                self.forward_delayed(
                    edge,
                    to,
                    &Message {
                        shared_body,
                        ..message
                    },
                );
            }
            _ => self
                .crossing
                .push_record(to, |out| out.extend_from_slice(&record.bytes)),
        }
        if !self.crossing.full.is_empty() {
            self.publish(edge);
        }
    }
}
