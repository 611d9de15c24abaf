//! Sends a message to the other shards in parts, if it has thousands of queue groups.
//!
//! A record in a lane names the groups for which the other shard must deliver a message. Choosing
//! these groups, writing the record and forwarding it to a third shard cannot be interrupted. Each
//! part of the groups is therefore handled like a message of its own, with its own records. The
//! records of the first part also address the subscriptions outside of queue groups.
//!
//! Each record waits for room in its lane (rule K1). The publisher is paused until all are sent, so
//! that its messages stay in order and no PONG confirms the message too early.
//!
//! The shard that owns the routes gets a single record after the last part. A nats-server 2.x would
//! deliver each copy to its subscriptions outside of queue groups.
//!
//! No shard knows whether another one has delivered its part. A request therefore gets no status
//! 503 if one of its parts has left this shard.

use std::mem;

use super::delivery_progress::DeliverySteps;
use super::group_choice::{pick_member, remote_shard};
use super::records::{GroupList, Message};
use super::{Edge, Engine, Limits, Mutant};
use crate::interest::{HeldMatch, MatchRef, MatchSet};
use crate::meter::{CHOICE_WORK, Meter};
use crate::proto::Publish;
use crate::shard_set::ShardSet;

/// Units of the largest work budget for each queue group of a part. Forwarding a message causes
/// several cache misses for each group.
const WORK_PER_GROUP: usize = 512;

/// Returns the maximum number of queue groups in a part. It is 4096 with the default limits.
#[inline]
fn groups_per_part(limits: &Limits) -> usize {
    (limits.turn_work / WORK_PER_GROUP).max(1)
}

/// Returns whether a message for the receivers in `set` must be sent in parts.
#[inline]
pub(super) fn needs_parts(set: &MatchSet, limits: &Limits) -> bool {
    let groups = set.groups.len();
    groups > 1 && groups > groups_per_part(limits)
}

/// Progress of a message that is sent in parts.
#[derive(Debug)]
pub(super) struct MessageParts {
    /// Receivers at the start of the delivery.
    receivers: HeldMatch,
    /// Index of the first queue group of the next part.
    next_group: usize,
    /// Queue groups that have not been sent yet, indexed by the chosen shard.
    chosen: Vec<GroupList>,
    /// Shards whose list in `chosen` is not empty.
    chosen_shards: ShardSet,
    /// Shards whose subscriptions outside of queue groups have not been addressed yet.
    plain_shards: ShardSet,
    /// Shards that must get a record before the next part begins.
    unsent_shards: ShardSet,
    /// Whether the receivers of the current part on this shard have been served.
    is_served_here: bool,
    /// Whether another shard has received the message.
    has_crossed: bool,
}

impl MessageParts {
    /// Returns the shards that have not received the current part yet.
    pub(super) fn unsent_shards(&self) -> ShardSet {
        self.unsent_shards
    }

    /// Returns whether the current part only waits until its records can be sent.
    pub(super) fn is_blocked(&self) -> bool {
        self.is_served_here && !self.unsent_shards.is_empty()
    }
}

impl Engine {
    /// Starts a delivery in parts. `steps` is the delivery on this shard, which gets the queue
    /// groups of the first part.
    ///
    /// # Cost
    /// Linear in the number of shards. The choice of the first part is charged.
    pub(super) fn begin_parts(
        &mut self,
        found: MatchRef,
        steps: &mut DeliverySteps,
    ) -> Box<MessageParts> {
        let receivers = self.interest.hold(found);
        let shards = self.crossing.others.iter().count() + 1;
        let mut parts = Box::new(MessageParts {
            plain_shards: receivers.set().plain_shards(),
            receivers,
            next_group: 0,
            chosen: std::iter::repeat_with(GroupList::default)
                .take(shards)
                .collect(),
            chosen_shards: ShardSet::NONE,
            unsent_shards: ShardSet::NONE,
            is_served_here: false,
            has_crossed: false,
        });
        self.choose_next_part(&mut parts, steps);
        parts
    }

    /// Continues a delivery in parts until the turn's work reaches `work_max` or a lane is full.
    /// Returns `true` once the last part is complete.
    ///
    /// `steps` is the delivery of the current part on this shard. The caller must forward the
    /// message for the groups that the last part has not served.
    pub(super) fn continue_parts(
        &mut self,
        edge: &mut impl Edge,
        parts: &mut MessageParts,
        steps: &mut DeliverySteps,
        publish: &Publish<'_>,
        work_max: usize,
    ) -> bool {
        loop {
            self.send_part(edge, parts, steps, publish);
            if !parts.is_served_here {
                parts.is_served_here = self.continue_delivery(edge, steps, publish, None, work_max);
            }
            if !parts.is_served_here || parts.is_blocked() {
                return false;
            }
            if parts.next_group >= parts.receivers.set().groups.len() {
                return true;
            }
            parts.has_crossed |= self.forward_unserved(edge, steps, publish, false);
            self.choose_next_part(parts, steps);
            if self.budget.must_stop(edge, work_max) {
                return false;
            }
        }
    }

    /// Chooses a shard for each queue group of the next part. `steps` gets those of this shard.
    fn choose_next_part(&mut self, parts: &mut MessageParts, steps: &mut DeliverySteps) {
        // The previous part may have looked up newer members.
        let receivers = self.interest.hold_again(&parts.receivers);
        self.interest
            .release(mem::replace(&mut steps.receivers, receivers));
        steps.groups.clear();
        steps.unserved.clear();
        (steps.next_group, steps.is_last_try) = (0, false);
        let mut meter = Meter::default();
        let count = groups_per_part(&self.config.limits);
        let all = &parts.receivers.set().groups;
        let groups = all.walk_some(parts.next_group, count, &mut meter);
        meter.charge(groups.len() * CHOICE_WORK);
        let excluded = steps.source().no_echo_to;
        for group in groups {
            let remote = group.remote_weight as usize;
            let Some(pick) = pick_member(group, remote, excluded, &mut self.rng, &mut meter) else {
                continue;
            };
            let Some(pick) = pick.checked_sub(group.members.len()) else {
                steps.groups.push(group.name_hash);
                continue;
            };
            if let Some(shard) = remote_shard(group, pick, &mut meter) {
                parts.chosen[usize::from(shard)].push(group.name_hash);
                parts.chosen_shards.insert(shard);
            }
        }
        parts.next_group += groups.len();
        parts.unsent_shards = parts.chosen_shards | parts.plain_shards;
        if parts.next_group < all.len()
            && let Some(shard) = self.crossing.cluster_shard
        {
            parts.unsent_shards.remove(shard);
        }
        parts.is_served_here = false;
        self.budget.charge(meter.work());
    }

    /// Sends the current part to those of its shards whose lanes have room.
    pub(super) fn send_part(
        &mut self,
        edge: &mut impl Edge,
        parts: &mut MessageParts,
        steps: &DeliverySteps,
        publish: &Publish<'_>,
    ) {
        let mut buffer = Vec::new();
        for shard in parts.unsent_shards.without(self.crossing.congested).iter() {
            if self.crossing.full.contains(shard) {
                self.publish(edge);
            }
            if !self.crossing.has_room_for_client(edge, shard) {
                if self.is_mutant(Mutant::ForgottenPart) {
                    parts.unsent_shards.remove(shard);
                }
                continue;
            }
            let list = &mut parts.chosen[usize::from(shard)];
            let message = Message {
                to_plain: parts.plain_shards.contains(shard),
                groups: list.groups(),
                ..steps.message(publish, &mut buffer)
            };
            let work = self
                .crossing
                .push_message(shard, steps.source.origin.key, &message);
            self.budget.charge(work);
            self.stats.crossed_out += 1;
            list.clear();
            parts.plain_shards.remove(shard);
            parts.chosen_shards.remove(shard);
            parts.unsent_shards.remove(shard);
            parts.has_crossed = true;
        }
    }

    /// Ends a delivery in parts. Returns whether another shard has received the message.
    pub(super) fn end_parts(&mut self, parts: MessageParts) -> bool {
        self.interest.release(parts.receivers);
        parts.has_crossed
    }
}
