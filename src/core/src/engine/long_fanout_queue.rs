//! Deliveries that take several turns, and the limits for their number and memory. The module
//! [`long_fanout`](super::long_fanout) starts and continues them.

use std::collections::VecDeque;

use super::delivery_progress::DeliverySteps;
use super::input_buffers::HeldOps;
use crate::interest::ConnKey;
use crate::proto::ParseLimits;

/// Maximum number of concurrent deliveries of a run.
const LIMITED_JOBS_MAX: usize = 4;
/// Memory limit in bytes for the subscriber lists held by multi-turn deliveries. No new delivery
/// starts while it is exceeded.
const RECEIVER_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Message delivery that is spread over multiple event loop turns.
#[derive(Debug)]
pub(super) struct LongFanout {
    pub(super) publisher: ConnKey,
    /// Connection id of the publisher. The key is not enough, because it can be reused after the
    /// connection closes.
    pub(super) cid: u64,
    /// The complete publish operation, or several that differ only in their payloads.
    pub(super) ops: HeldOps,
    /// Number of operations in `ops`.
    pub(super) count: usize,
    pub(super) limits: ParseLimits,
    /// Whether another shard has received the message.
    pub(super) is_received: bool,
    /// Whether the publisher gets `+OK` at the end of the delivery.
    pub(super) owes_ok: bool,
    pub(super) steps: DeliverySteps,
    /// Memory used by the subscriber list when the delivery started, in bytes.
    pub(super) receiver_bytes: usize,
}

impl LongFanout {
    /// Returns whether the delivery counts towards [`LIMITED_JOBS_MAX`].
    fn is_limited(&self) -> bool {
        self.count > 1
    }
}

/// Multi-turn deliveries in progress, served round-robin.
#[derive(Debug, Default)]
pub(super) struct LongFanouts {
    pub(super) jobs: VecDeque<LongFanout>,
    /// Buffer that is lent to the active delivery as its [`DeliverySteps::block`], so that all
    /// deliveries share one allocation.
    pub(super) block: Vec<u8>,
    /// Number of deliveries that count towards [`LIMITED_JOBS_MAX`].
    limited_jobs: usize,
    /// Sum of [`LongFanout::receiver_bytes`] over all jobs.
    receiver_bytes: usize,
    /// Key and connection id of each publisher waiting to start a delivery.
    pub(super) waiting: VecDeque<(ConnKey, u64)>,
}

impl LongFanouts {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.jobs.is_empty() && self.waiting.is_empty()
    }

    /// Returns whether a delivery can continue or start without waiting for another shard.
    #[inline]
    pub(super) fn has_work(&self) -> bool {
        !self.jobs.is_empty() || (!self.waiting.is_empty() && self.room() > 0)
    }

    /// Returns whether the subscriber lists of the ongoing deliveries exceed their memory limit.
    #[inline]
    pub(super) fn is_full(&self) -> bool {
        self.receiver_bytes > RECEIVER_BYTES_MAX
    }

    /// Returns how many more deliveries of a run may start.
    #[inline]
    pub(super) fn room(&self) -> usize {
        if self.is_full() {
            0
        } else {
            LIMITED_JOBS_MAX - self.limited_jobs
        }
    }

    pub(super) fn start(&mut self, job: LongFanout) {
        self.limited_jobs += usize::from(job.is_limited());
        self.receiver_bytes += job.receiver_bytes;
        self.jobs.push_back(job);
    }

    /// Updates the counters for a finished job that has been removed from the queue.
    pub(super) fn end(&mut self, job: &LongFanout) {
        self.limited_jobs -= usize::from(job.is_limited());
        self.receiver_bytes -= job.receiver_bytes;
    }

    /// Returns the progress of each delivery.
    #[cfg(feature = "mutants")]
    pub(super) fn deliveries(&self) -> impl Iterator<Item = &DeliverySteps> {
        self.jobs.iter().map(|job| &job.steps)
    }

    /// Returns the size of the operations that are kept for the deliveries, in bytes.
    ///
    /// # Cost
    /// Visits all deliveries, so use it only for consistency checks.
    pub(super) fn held_bytes(&self) -> usize {
        let jobs = self.jobs.iter();
        jobs.map(|job| job.ops.memory_bytes()).sum()
    }
}
