//! Answers a PING ahead of messages from other shards that are not for its client.
//!
//! A PONG must follow the client's earlier messages (rule K3, see [`catch_up`](super::catch_up)).
//! The lanes can hold tens of milliseconds of deliveries to other clients, but reading their
//! subjects takes only microseconds. If none of them matches a subscription of the client, the PONG
//! is sent at once.
//!
//! The next other operation of the client waits instead. A message that the client publishes after
//! the PONG therefore still arrives after the earlier messages.

use super::catch_up::CatchUp;
use super::inbound_batch::InboundBatch;
use super::records::{Message, Origin, Record};
use super::{Edge, Engine, Mutant};
use crate::interest::{ConnKey, ConnSubs, Interest};
use crate::meter::{Meter, RECEIVER_WORK, comparison_work, count_steps};
use crate::proto::encode;
use crate::subject;

/// Fraction (`1 / n`) of the work budget for delivering messages from other shards before a PING.
/// Reading the subjects of undelivered messages may use another such fraction in each turn.
const WORK_DIVISOR: usize = 8;
/// Work charged for reading a record without delivering it.
const RECORD_WORK: usize = 16;

/// Check whether undelivered records from other shards concern one client.
///
/// All methods return `true` if they cannot decide this within `work_max`.
struct Preview<'a> {
    client: Origin,
    subs: &'a ConnSubs,
    interest: &'a Interest,
    /// Subject that was last found to match none of `subs`.
    unmatched: Vec<u8>,
    meter: Meter,
    work_max: usize,
}

impl Preview<'_> {
    /// Returns whether the rest of a partly delivered batch may concern the client.
    fn may_receive_rest(&mut self, batch: &InboundBatch) -> bool {
        let (records, last_subject) = batch.rest();
        let fanout = batch.fanout.as_ref();
        fanout.is_some_and(|fanout| self.is_own(&fanout.message(&batch.content, &batch.subject)))
            || self.may_match(last_subject)
            || self.may_receive(records)
    }

    /// Returns whether one of `records` may be a message or a status for the client. The caller
    /// checks the subject of the message before them.
    fn may_receive(&mut self, mut records: &[u8]) -> bool {
        while let Some(record) = Record::read(&mut records, &[]) {
            count_steps(1);
            self.meter.charge(RECORD_WORK);
            let is_concerned = match record {
                Record::Message(message) | Record::Shared(message, _) => {
                    self.is_own(&message) || self.may_match(message.subject)
                }
                Record::Unanswered { key, .. } => key == self.client.key,
                _ => false,
            };
            if is_concerned || self.meter.work() > self.work_max {
                return true;
            }
        }
        false
    }

    /// Returns whether a message of the client was forwarded back to its shard. Such a message can
    /// end in a status.
    fn is_own(&self, message: &Message<'_>) -> bool {
        message.rechosen.is_some_and(|r| r.origin == self.client)
    }

    /// Returns whether a subscription of the client may match `subject`. A message that repeats the
    /// previous subject has an empty one.
    fn may_match(&mut self, subject: &[u8]) -> bool {
        self.meter.charge(subject.len());
        if subject.is_empty() || subject == self.unmatched {
            return false;
        }
        // A client with too many subscriptions must not use up the share of the others.
        if self.meter.work() + self.subs.len() * RECEIVER_WORK > self.work_max {
            return true;
        }
        for id in self.interest.of_conn(self.subs) {
            let pattern = self.interest.sub(id).subject();
            count_steps(1);
            self.meter.charge(comparison_work(pattern, subject));
            if self.meter.work() > self.work_max || subject::matches(pattern, subject) {
                return true;
            }
        }
        subject.clone_into(&mut self.unmatched);
        false
    }
}

impl Engine {
    /// Returns whether a PING at the end of a client's input can be answered now.
    ///
    /// A small share of the budget is first spent on messages from other shards. This is usually
    /// enough for all of them.
    pub(super) fn allow_early_pong(&mut self, edge: &mut impl Edge, key: ConnKey) -> bool {
        let connection = self.connections.find(key);
        let has_waited = connection.is_none_or(|c| c.catch_up == CatchUp::Done);
        let is_done = has_waited || self.try_catch_up(edge, self.budget.total() / WORK_DIVISOR);
        let is_early = !is_done && !self.may_receive_visible(edge, key);
        if let Some(connection) = self.connections.find_mut(key) {
            // If the PING has to wait, it also waits for everything before an earlier PONG.
            connection.had_early_pong = is_early;
        }
        is_done || is_early
    }

    /// Returns whether anything that other shards have sent so far may be for a client.
    #[cold]
    fn may_receive_visible(&mut self, edge: &impl Edge, key: ConnKey) -> bool {
        let sees_lanes = !self.is_mutant(Mutant::ShortPreview);
        let Some(connection) = self.connections.find(key).filter(|c| !c.subs.is_empty()) else {
            return false;
        };
        let shard = self.shard;
        let mut preview = Preview {
            client: Origin { shard, key },
            subs: &connection.subs,
            interest: &self.interest,
            unmatched: Vec::new(),
            meter: Meter::default(),
            work_max: (self.budget.total() / WORK_DIVISOR).saturating_sub(self.budget.previewed()),
        };
        let may_receive = self.crossing.unread.iter().any(|from| {
            let parked = self.crossing.parked[usize::from(from)].as_ref();
            parked.is_some_and(|batch| preview.may_receive_rest(batch))
                || sees_lanes && edge.any_batch(from, |batch| preview.may_receive(batch))
        });
        self.budget.charge_preview(preview.meter.work());
        may_receive
    }

    /// Delivers the messages from other shards that were still in flight when the client's last
    /// PING was answered.
    ///
    /// Returns `true` if `input` can be processed now; otherwise buffers it in the connection.
    #[cold]
    pub(super) fn catch_up_after_early_pong(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        input: &[u8],
    ) -> bool {
        if input == encode::PING {
            return true;
        }
        let is_done = self.catch_up(edge, key, CatchUp::Done);
        let Some(connection) = self.connections.find_mut(key).filter(|c| c.is_open()) else {
            return false;
        };
        connection.had_early_pong = false;
        if !is_done {
            connection.has_backlog = true;
            self.input.hold(&mut connection.input, input);
        }
        is_done
    }
}
