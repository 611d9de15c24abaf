//! Whether anybody receives the subject that a consumer delivers to.
//!
//! A consumer asks before it delivers. An answer holds while no subscription of the server changes.
//! A new answer also holds once for the messages that were stored before its question, so that
//! constant changes cannot stop the deliveries.

use super::Context;
use crate::interface::Receivers;
use crate::links::PendingAnswer;

/// What a consumer knows about the receivers of one subject.
#[derive(Default)]
pub(super) struct Interest {
    /// The last answer, and the interest version for which it holds.
    answer: Option<(bool, u64)>,
    /// The open question, and the last sequence of the stream at its time.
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

    /// Returns the last answer, which may be outdated.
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

    /// Asks, unless the answer is current or on its way. `last` is the stream's last sequence.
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
            (self.answer, self.covered, self.question) = (Some(answer), *last, None);
        }
        true
    }
}
