//! The *deposit* of a stream in memory without a group: the definitions of its consumers, which the
//! catalogue keeps for its next start.
//!
//! The stream changes its consumers at once. Only the answers wait until the catalogue has that.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::caller::{Answer, Caller};
use crate::api::{ApiError, SECOND};
use crate::interface::Nanos;

/// Longest wait of an answer. It spans an election.
const PATIENCE: Nanos = 5 * SECOND;

/// Bytes of waiting answers from which further ones wait only for the next tick.
const WAITING_BYTES_MAX: usize = 16 << 20;

/// Bytes of definitions after which a batch is full.
const BATCH_BYTES: usize = 256 << 10;

/// The JSON of consumers by their names.
pub(crate) type Deposited = BTreeMap<Rc<str>, Rc<str>>;

/// Changed definitions. `None` stands for a deleted consumer.
pub(crate) type DepositBatch = BTreeMap<Rc<str>, Option<Rc<str>>>;

/// A deposit that its stream shares with the agent.
pub(crate) type SharedDeposit = Rc<RefCell<Deposit>>;

/// The answer to a change of a consumer.
pub(crate) struct DepositAnswer {
    pub(crate) consumer: String,
    pub(crate) caller: Caller,
    pub(crate) answer: Answer,
}

impl DepositAnswer {
    fn bytes(&self) -> usize {
        self.caller.weight() + self.answer.as_ref().map_or(0, Vec::len)
    }
}

/// What the catalogue should have of one stream, and who waits for that.
pub(crate) struct Deposit {
    stream: u64,
    /// The ids of all streams whose deposits have work for the agent.
    busy: Rc<RefCell<BTreeSet<u64>>>,
    wanted: Deposited,
    /// The names for the next batch, each with whether the catalogue can have such a consumer.
    changed: BTreeMap<Rc<str>, bool>,
    /// The batch that waits for its confirmation.
    sent: DepositBatch,
    /// The answers with their deadlines.
    waiting: Vec<(Nanos, DepositAnswer)>,
    waiting_bytes: usize,
}

impl Deposit {
    /// Starts with the consumers that the catalogue has.
    pub(crate) fn new(stream: u64, wanted: Deposited, busy: Rc<RefCell<BTreeSet<u64>>>) -> Self {
        Self {
            stream,
            busy,
            wanted,
            changed: BTreeMap::new(),
            sent: DepositBatch::new(),
            waiting: Vec::new(),
            waiting_bytes: 0,
        }
    }

    pub(crate) fn wanted(&self) -> &Deposited {
        &self.wanted
    }

    /// Notes the definition of a consumer, or its deletion.
    pub(crate) fn set(&mut self, name: &str, definition: Option<Rc<str>>) {
        let old = match definition.clone() {
            Some(new) => self.wanted.insert(name.into(), new),
            None => self.wanted.remove(name),
        };
        if old == definition {
            return;
        }
        let may_be_listed = *self.changed.entry(name.into()).or_insert(old.is_some());
        // Short-lived consumers must not pile up while the catalogue has no leader.
        if definition.is_none() && !may_be_listed {
            self.changed.remove(name);
        }
        self.busy.borrow_mut().insert(self.stream);
    }

    /// Sends a consumer again if the catalogue has `listed` another state, as after a rescue or a
    /// late message.
    pub(crate) fn compare(&mut self, name: Rc<str>, listed: Option<&Rc<str>>) {
        if self.wanted.get(&name) != listed {
            self.changed.insert(name, true);
            self.busy.borrow_mut().insert(self.stream);
        }
    }

    /// Returns the batch to send. It stays the same until it is [confirmed](Self::confirm).
    pub(crate) fn batch(&mut self) -> &DepositBatch {
        let mut room = if self.sent.is_empty() { BATCH_BYTES } else { 0 };
        while room > 0
            && let Some((name, _)) = self.changed.pop_first()
        {
            let definition = self.wanted.get(&name).cloned();
            room = room.saturating_sub(name.len() + definition.as_deref().map_or(0, str::len));
            self.sent.insert(name, definition);
        }
        &self.sent
    }

    pub(crate) fn confirm(&mut self) {
        self.sent.clear();
    }

    pub(crate) fn is_confirmed(&self) -> bool {
        self.changed.is_empty() && self.sent.is_empty()
    }

    /// Returns whether the last change of a consumer is on its way to the catalogue.
    pub(crate) fn is_pending(&self, name: &str) -> bool {
        self.changed.contains_key(name) || self.sent.contains_key(name)
    }

    /// Holds an answer back while its consumer is pending. Returns the longest wait.
    pub(crate) fn hold(&mut self, answer: DepositAnswer, now: Nanos) -> Nanos {
        let has_room = self.waiting_bytes < WAITING_BYTES_MAX;
        let wait = if has_room { PATIENCE } else { 0 };
        self.waiting_bytes += answer.bytes();
        self.waiting.push((now + wait, answer));
        wait
    }

    pub(crate) fn has_answers(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Returns the answers whose changes are confirmed, and errors in place of overdue ones.
    pub(crate) fn take_answers(&mut self, now: Nanos) -> Vec<DepositAnswer> {
        let mut due = Vec::new();
        for (deadline, mut held) in std::mem::take(&mut self.waiting) {
            let is_pending = self.is_pending(&held.consumer);
            if is_pending && now < deadline {
                self.waiting.push((deadline, held));
                continue;
            }
            self.waiting_bytes -= held.bytes();
            if is_pending {
                held.answer = Err(ApiError::TEMPORARILY_UNAVAILABLE);
            }
            due.push(held);
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deletion_is_sent_only_if_the_catalogue_can_have_the_consumer() {
        let listed = Deposited::from([("old".into(), "{}".into())]);
        let mut deposit = Deposit::new(1, listed, Rc::default());
        deposit.set("sent", Some("{}".into()));
        let first = deposit.batch().clone();
        deposit.set("brief", Some("{}".into()));
        for name in ["old", "sent", "brief"] {
            deposit.set(name, None);
        }
        deposit.compare("late".into(), Some(&"{}".into()));
        assert_eq!(*deposit.batch(), first);
        deposit.confirm();
        let deleted = ["late", "old", "sent"].map(|it| (it.into(), None));
        assert_eq!(*deposit.batch(), DepositBatch::from(deleted));
    }
}
