//! The [samples](super::samples) by which an imported source finds the end of its
//! [unknown position](crate::stream::sources::dating).

use super::facts::Confirmation;
use super::phase::Sample;
use super::{Inquiry, SourceReader};
use crate::commit::Gate;
use crate::contents::SourcePosition;
use crate::format::TimedSequence;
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
        if self.origin.is_old() {
            // nats-server 2.9 takes the update of an inherited consumer for its creation.
            self.release_jobs(self.consumer.name(), account, gate);
        }
        let search = Search::after(position.sequence, self.opening(position));
        self.inquire(Inquiry::Sample(search), account, gate);
    }

    /// Returns the [opening](Search::opening) of the search.
    ///
    /// A start by time is usually right, so the samples hold few older jobs. It crashes nats-server
    /// 2.9 if a stream in memory has gaps. Even in 2.15, gaps can move it to a wrong place.
    fn opening(&self, position: &SourcePosition) -> Option<Start> {
        if self.needs_only_end(position) {
            None
        } else if self.origin.state().is_in_files {
            position.unknown_until().map(Start::Time)
        } else if self.origin.is_work_queue() == Some(true) {
            None
        } else {
            // An interest stream keeps its backlog only while a consumer needs it.
            Some(Start::Sequence(position.sequence + 1))
        }
    }

    /// Returns whether the source gets the jobs that its queue still has, as one with a start does
    /// in nats-server.
    pub(in crate::stream::sources) fn wants_old_jobs(&self) -> bool {
        self.spec.source().opt_start_seq > 0 && self.origin.is_work_queue() == Some(true)
    }

    /// Returns whether a sample at the end of the origin is enough. It also tells the version.
    fn needs_only_end(&self, position: &SourcePosition) -> bool {
        position.has_undecided_start() || self.wants_old_jobs()
    }

    /// Returns whether a sample shows a shorter origin than its state did. A replica of nats-server
    /// can answer while it fetches its messages again.
    pub(super) fn contradicts_state(&self, search: Search, sample: &Sample) -> bool {
        match search.start() {
            Start::Sequence(start) => sample.start < self.origin.state().last.min(start - 1),
            Start::End => sample.start < self.origin.state().last,
            Start::Time(_) => false,
        }
    }

    /// Compares the `first` message of a sample with the time before which the position of an
    /// imported source is unknown. Returns the position if the search is over.
    pub(super) fn date_sample(
        &self,
        search: &mut Search,
        sample: &Sample,
        first: Option<TimedSequence>,
        position: &SourcePosition,
    ) -> Option<u64> {
        if self.needs_only_end(position) {
            return Some(sample.start);
        }
        let is_new = |time| position.unknown_until() <= Some(time);
        search.note(sample.start, first.map(|it| (it.sequence, is_new(it.time))));
        search.is_over().then(|| search.place())
    }

    /// Goes on after the last sample. The source still knows whether its origin is an old one.
    pub(in crate::stream::sources) fn end_dating(&mut self, account: &Account) {
        let is_old = self.origin.is_old();
        self.outwait_inquiries(account);
        self.forget_consumer(account);
        if is_old {
            self.origin.set_confirmation(Confirmation::Acknowledgements);
        }
    }

    /// Deletes a `consumer` of a work queue. While it exists, a nats-server keeps the jobs that
    /// others finish, and its end does not remove them. A cluster of them refuses the deletion.
    pub(super) fn release_jobs(&self, consumer: &str, account: &Account, gate: &mut Gate) {
        if self.origin.is_work_queue() == Some(true) {
            self.spec.delete(consumer, account, gate);
        }
    }
}
