//! Whether anybody receives the subject that a consumer delivers to.
//!
//! A consumer asks before it delivers. An answer holds while no subscription of the server changes.
//! A new answer also holds once for the messages that were stored before its question, so that
//! constant changes cannot stop the deliveries.

use super::Context;
use crate::interface::Receivers;
use crate::links::PendingAnswer;

/// Knowledge of a consumer about the subscribers of one subject.
#[derive(Default)]
pub(super) struct Interest {
    /// Whether the subject had a subscriber at the last question, and the interest version of that
    /// answer.
    answer: Option<(bool, u64)>,
    /// The unanswered question to shard 0, and the last sequence of the stream when it was asked.
    question: Option<(PendingAnswer, u64)>,
    /// Sequence up to which a new answer holds, until the next [`poll`](Self::poll).
    covered: u64,
}

impl Interest {
    /// Returns the knowledge for another request with the same subject, if it is current.
    pub(super) fn inherit(&self, context: &Context) -> Self {
        Self {
            answer: self.answer.filter(|_| self.is_current(context)),
            ..Self::default()
        }
    }

    fn is_current(&self, context: &Context) -> bool {
        self.answer
            .is_some_and(|(_, version)| version == context.links().interest_version())
    }

    /// Returns whether the subject had a subscriber at the last question. That may be outdated.
    pub(super) fn has_receivers(&self) -> Option<bool> {
        self.answer.map(|(has_receivers, _)| has_receivers)
    }

    /// Returns whether the last answer holds for the delivery of a message.
    #[inline]
    pub(super) fn covers(&self, sequence: u64, context: &Context) -> bool {
        sequence <= self.covered || self.is_current(context)
    }

    pub(super) fn is_asking(&self) -> bool {
        self.question.is_some()
    }

    /// Asks whether the subject has a subscriber, unless a current answer exists or is on its way.
    /// `last` is the last sequence of the stream.
    pub(super) fn ask(
        &mut self,
        context: &Context,
        subject: &[u8],
        receivers: Receivers,
        last: u64,
    ) {
        // An answer can become outdated while it waits for the next poll.
        let is_awaited = self.question.as_ref().is_some_and(|(pending, _)| {
            pending
                .get()
                .is_none_or(|(_, version)| version == context.links().interest_version())
        });
        if !is_awaited && !self.is_current(context) {
            self.question = Some((
                context.links().ask(context.control(), subject, receivers),
                last,
            ));
        }
    }

    /// Takes the answer if it has arrived. Returns whether another call is needed.
    pub(super) fn poll(&mut self) -> bool {
        self.covered = 0;
        let Some((pending, last)) = &self.question else {
            return false;
        };
        if let Some(answer) = pending.get() {
            self.answer = Some(answer);
            self.covered = *last;
            self.question = None;
        }
        true
    }
}
