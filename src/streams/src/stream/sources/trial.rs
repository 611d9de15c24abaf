//! The *trial* of a mirror.
//!
//! A mirror cannot go back, because it keeps the sequences. Its origin may fetch the lost messages
//! again, so it reads them without storing anything, and goes on if all deliveries up to its own
//! end are repeats. Only the result of a trial is stored.

use super::calls::SourceCalls;
use super::delivery::Delivery;
use super::verdict::Evidence;
use crate::contents::SourcePosition;

impl SourceCalls<'_> {
    /// Handles a delivery at the position `trial`. With `evidence`, the mirror has its message.
    pub(super) fn go_on_with_trial(
        &mut self,
        mut trial: SourcePosition,
        delivery: &Delivery,
        evidence: Option<Evidence>,
    ) {
        let last = self.contents.store().last();
        let is_repeat = evidence.is_some_and(|it| it.advance(delivery, &mut trial));
        if is_repeat && delivery.sequence < last {
            self.reader
                .note_copied(delivery, &mut trial, self.committer);
            self.repeats.trial = Some(trial);
            return;
        } else if is_repeat || delivery.sequence > last {
            // A delivery beyond the end of the mirror comes again from the next consumer.
            trial.set_last(last, delivery.time);
            *self.position() = trial;
            log::info!(
                "{} goes on, because it has all messages that its origin has fetched again",
                self.contents.name()
            );
        } else {
            // A later trial could miss this message, and would then hide the difference.
            self.position().forget_inputs();
            self.reader.comparison().note_failed_trial();
        }
        self.reader.forget_consumer(self.account);
        self.committer.demand_sync();
    }
}
