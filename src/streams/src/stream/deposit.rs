//! The answers that wait for the [deposit](crate::services::Deposit) of a stream.

use super::consumer_calls::ConsumerCalls;
use crate::api::{ConsumerCall, Request, StreamCall};
use crate::consumer::ConsumerId;
use crate::interface::Nanos;
use crate::runtime::NEVER;
use crate::services::{Answer, Caller, DepositAnswer};

/// Returns the name of the consumer that a request deletes or pauses.
pub(super) fn changed_consumer(request: &Request) -> Option<String> {
    match request {
        Request::Stream(
            _,
            StreamCall::Consumer(name, ConsumerCall::Delete | ConsumerCall::Pause(_)),
        ) => Some(name.clone()),
        _ => None,
    }
}

impl ConsumerCalls<'_> {
    /// Answers a request, but not before the catalogue has the consumer that it has `changed`.
    pub(super) fn answer(&mut self, caller: Caller, answer: Answer, changed: Option<String>) {
        let Some((deposit, consumer)) = self
            .contents
            .deposit()
            .zip(changed)
            .filter(|(it, name)| it.borrow().is_pending(name))
        else {
            return self.committer.gate().answer(caller, answer);
        };
        let id = self.contents.consumers().find(&consumer);
        let held = DepositAnswer {
            consumer,
            caller,
            answer,
        };
        let wait = deposit
            .borrow_mut()
            .hold(held, self.account.runtime().now());
        if let Some(id) = id {
            self.await_answer(id, wait);
        }
    }

    /// Sends the answers that are confirmed or overdue.
    pub(super) fn answer_deposited(&mut self) {
        self.answer_due(self.account.runtime().now());
    }

    /// Sends all answers, because the stream ends.
    pub(super) fn give_up_deposit(&mut self) {
        self.answer_due(NEVER);
    }

    /// Lets a consumer neither expire nor start its backlog before an answer within `wait`.
    fn await_answer(&mut self, id: ConsumerId, wait: Nanos) {
        self.hold_backlog(id, wait);
        let (consumers, _, context) = self.parts();
        if let Some(consumer) = consumers.wake(id) {
            consumer.mark_active(context.now() + wait);
        }
    }

    fn answer_due(&mut self, time: Nanos) {
        let due = self
            .contents
            .deposit()
            .map(|it| it.borrow_mut().take_answers(time));
        for held in due.unwrap_or_default() {
            self.committer.gate().answer(held.caller, held.answer);
            if let Some(id) = self.contents.consumers().find(&held.consumer) {
                self.await_answer(id, 0);
            }
        }
    }
}
