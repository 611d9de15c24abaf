//! Which jobs of a work queue a worker has finished.
//!
//! A finished job stays while a mirror or source needs it. The position of its worker shows that it
//! is finished, but a new filter or a reset also moves that position over jobs that nobody has run.
//! The end of `skipped` in the definition is therefore the *bound* from which on the position
//! counts. A consumer without a bound has finished no job that has stayed.

use std::ops::RangeInclusive;
use std::rc::Rc;

use super::Consumer;
use crate::api::{Retention, StreamConfig};
use crate::format::Batch;

impl Consumer {
    /// Returns whether the journal has the consumer, and its client runs jobs instead of copying.
    fn is_stored_worker(&self) -> bool {
        self.is_stored() && !self.config().feeds_copy() && !self.config().is_named_feed()
    }

    fn raise_bound(&mut self, bound: u64) {
        let skipped = &mut Rc::make_mut(&mut self.definition).skipped;
        *skipped = 0..skipped.end.max(bound);
    }

    /// Notes that the position may have passed jobs without a delivery. The caller must write the
    /// definition.
    pub(super) fn note_skip(&mut self, stream: &StreamConfig) {
        if stream.retention == Retention::WorkQueue && self.is_stored_worker() {
            self.raise_bound(self.acks.position().stream_sequence + 1);
        }
    }

    /// Notes that a finished job stays. The first one adds the bound to a `batch`.
    pub(super) fn note_held_job(&mut self, sequence: u64, batch: &mut Batch) {
        if self.is_stored_worker() && self.definition.skipped.is_empty() {
            self.raise_bound(sequence.min(self.lowest_needed()));
            batch.define_consumer(&self.config().name, &self.definition.encode());
        }
    }

    /// Returns the sequences in which each matching job is finished, unless the consumer
    /// [needs](Self::needs) it.
    pub(super) fn finished_span(&self) -> Option<RangeInclusive<u64>> {
        let skipped = &self.definition.skipped;
        (self.is_stored_worker() && !skipped.is_empty())
            .then(|| skipped.end..=self.acks.position().stream_sequence)
    }
}
