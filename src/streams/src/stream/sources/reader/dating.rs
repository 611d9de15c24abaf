//! The [samples](super::samples) by which an imported source finds the end of its
//! [doubt](crate::stream::sources::doubt).

use super::samples::Sample;
use super::{Inquiry, SourceReader};
use crate::commit::Gate;
use crate::contents::SourcePosition;
use crate::interface::Nanos;
use crate::services::Account;
use crate::stream::sources::search::{Search, Start};

impl SourceReader {
    /// Takes the first sample. The retention of the origin must be known.
    pub(in crate::stream::sources) fn begin_dating(
        &mut self,
        position: &SourcePosition,
        account: &Account,
        gate: &mut Gate,
    ) {
        if self.has_old_origin() {
            // nats-server 2.9 takes the update of an inherited consumer for its creation.
            self.release_jobs(&self.consumer, account, gate);
        }
        let search = Search::after(position.sequence, self.opening(position));
        self.inquire(Inquiry::Sample(search), account, gate);
    }

    /// Returns the [opening](Search::opening) of the search.
    ///
    /// A start by time is usually right, so the samples hold few older jobs. It crashes nats-server
    /// 2.9 if a stream in memory has gaps. Even in 2.15, gaps can move it to a wrong place.
    fn opening(&self, position: &SourcePosition) -> Option<Start> {
        if self.reads_files && !self.wants_old_jobs() {
            position.doubt_end().map(Start::Time)
        } else if self.reads_work_queue == Some(true) {
            None
        } else {
            // An interest stream keeps its backlog only while a consumer needs it.
            Some(Start::Sequence(position.sequence + 1))
        }
    }

    /// Returns whether the source gets the jobs that its queue still has, as one with a start does
    /// in nats-server. It then skips only those that the import of the queue may have brought back.
    fn wants_old_jobs(&self) -> bool {
        self.source.opt_start_seq > 0 && self.reads_work_queue == Some(true)
    }

    /// Returns whether a sample shows a shorter origin than its state did. A replica of nats-server
    /// can answer while it fetches its messages again.
    pub(super) fn contradicts_state(&self, search: Search, sample: &Sample) -> bool {
        match search.start() {
            Start::Sequence(start) => sample.start < self.origin_end.min(start - 1),
            Start::End => sample.start < self.origin_end,
            Start::Time(_) => false,
        }
    }

    /// Compares the `first` message of a sample with the time at which the doubt of an imported
    /// source ends. Returns the place if the search is over.
    pub(super) fn date_sample(
        &self,
        search: &mut Search,
        sample: &Sample,
        first: Option<(u64, Nanos)>,
        doubt_end: Nanos,
    ) -> Option<u64> {
        let passed = match search.start() {
            Start::End if self.wants_old_jobs() => sample.start.min(sample.last_doubted_job),
            _ => sample.start,
        };
        search.note(
            passed,
            first.map(|(sequence, time)| (sequence, time >= doubt_end)),
        );
        search.is_over().then(|| search.place())
    }

    /// Deletes a `consumer` of a work queue. While it exists, a nats-server keeps the jobs that
    /// others finish, and its end does not remove them. A cluster of them refuses the deletion.
    pub(super) fn release_jobs(&self, consumer: &str, account: &Account, gate: &mut Gate) {
        if self.reads_work_queue == Some(true) {
            self.delete(consumer, account, gate);
        }
    }
}
