//! Divides the queue groups of a message into parts if there are thousands of them.
//!
//! A record in a lane names the groups for which the other shard must deliver a message. Choosing
//! these groups, writing the record and forwarding it to a third shard cannot be interrupted. Each
//! part of the groups is therefore handled like a message of its own, with its own records.
//!
//! Rule K1 only reserves room for the records of the subscriptions outside of queue groups. A part
//! waits for room itself. The publisher is paused until all parts are sent, so that its messages
//! stay in order and no PONG confirms the message too early.
//!
//! The shard that owns the routes gets a single record after the last part. A nats-server 2.x would
//! deliver each copy to its subscriptions outside of queue groups.
//!
//! No shard knows whether another one has delivered its part. A request therefore gets no status
//! 503 if one of its parts has left this shard.

use std::mem;

use super::delivery_progress::{DeliverySteps, Source};
use super::group_choice::{pick_member, remote_shard};
use super::records::{GroupList, Message};
use super::{Edge, Engine, Limits, Mutant};
use crate::interest::{HeldMatch, MatchRef};
use crate::meter::{CHOICE_WORK, Meter};
use crate::proto::Publish;
use crate::shard_set::ShardSet;

/// Units of the largest work budget for each queue group of a part. Forwarding a message causes
/// several cache misses for each group.
const WORK_PER_GROUP: usize = 512;

/// Returns the maximum number of queue groups in a part. It is 4096 with the default limits.
#[inline]
pub(super) fn groups_per_part(limits: &Limits) -> usize {
    (limits.turn_work / WORK_PER_GROUP).max(1)
}

/// Progress of a message whose queue groups are handled in parts.
#[derive(Debug)]
pub(super) struct GroupParts {
    /// Receivers at the start of the delivery.
    receivers: HeldMatch,
    /// Index of the first queue group of the next part.
    next_group: usize,
    /// Queue groups that have not been sent yet, indexed by the chosen shard.
    chosen: Vec<GroupList>,
    /// Shards whose list in `chosen` is not empty.
    chosen_shards: ShardSet,
    /// Shards that must get a record before the next part begins.
    unsent_shards: ShardSet,
    /// Whether the receivers of the current part on this shard have been served.
    is_served_here: bool,
    /// Whether another shard has received the message.
    has_crossed: bool,
}

impl GroupParts {
    /// Returns the shards that have not received the current part because their lanes were full.
    pub(super) fn unsent_shards(&self) -> ShardSet {
        self.unsent_shards
    }

    /// Returns whether the current part only waits for room in a lane.
    pub(super) fn is_blocked(&self) -> bool {
        self.is_served_here && !self.unsent_shards.is_empty()
    }
}

impl Engine {
    /// Starts a delivery in parts, and sends the message to the subscriptions on other shards that
    /// are not in a queue group. The lanes to these shards must have room.
    pub(super) fn begin_group_parts(
        &mut self,
        found: MatchRef,
        source: Source,
        publish: &Publish<'_>,
    ) -> Box<GroupParts> {
        let receivers = self.interest.hold(found);
        let shards = receivers.set().plain_shards().without(self.route_shards());
        let mut buffer = Vec::new();
        let message = Message {
            to_plain: true,
            ..source.message(publish, &mut buffer)
        };
        for shard in shards.iter() {
            let work = self
                .crossing
                .push_message(shard, source.origin.key, &message);
            self.budget.charge(work);
            self.stats.crossed_out += 1;
        }
        Box::new(GroupParts {
            receivers,
            next_group: 0,
            chosen: (0..=self.crossing.others.iter().count())
                .map(|_| GroupList::default())
                .collect(),
            chosen_shards: ShardSet::NONE,
            unsent_shards: ShardSet::NONE,
            is_served_here: false,
            has_crossed: !shards.is_empty(),
        })
    }

    /// Continues a delivery in parts until the turn's work reaches `work_max` or a lane is full.
    /// Returns `true` once the last part is complete.
    ///
    /// `steps` is the delivery of the current part on this shard. The caller must forward the
    /// message for the groups that the last part has not served.
    pub(super) fn continue_group_parts(
        &mut self,
        edge: &mut impl Edge,
        parts: &mut GroupParts,
        steps: &mut DeliverySteps,
        publish: &Publish<'_>,
        work_max: usize,
    ) -> bool {
        loop {
            self.send_group_part(edge, parts, steps.source(), publish);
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

    /// Returns the shard that owns the routes as a set, which is empty without a cluster.
    fn route_shards(&self) -> ShardSet {
        let shard = self.crossing.cluster_shard;
        shard.map_or(ShardSet::NONE, ShardSet::one)
    }

    /// Chooses a shard for each queue group of the next part. `steps` gets those of this shard.
    fn choose_next_part(&mut self, parts: &mut GroupParts, steps: &mut DeliverySteps) {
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
        if parts.next_group < all.len() {
            parts.unsent_shards = parts.chosen_shards.without(self.route_shards());
        } else {
            let with_plain = parts.receivers.set().plain_shards() & self.route_shards();
            parts.unsent_shards = parts.chosen_shards | with_plain;
        }
        parts.is_served_here = false;
        self.budget.charge(meter.work());
    }

    /// Sends the current part to those of its shards whose lanes have room.
    pub(super) fn send_group_part(
        &mut self,
        edge: &mut impl Edge,
        parts: &mut GroupParts,
        source: Source,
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
            let with_plain = parts.receivers.set().plain_shards() & self.route_shards();
            let message = Message {
                to_plain: with_plain.contains(shard),
                groups: list.groups(),
                ..source.message(publish, &mut buffer)
            };
            let work = self
                .crossing
                .push_message(shard, source.origin.key, &message);
            self.budget.charge(work);
            self.stats.crossed_out += 1;
            list.clear();
            parts.chosen_shards.remove(shard);
            parts.unsent_shards.remove(shard);
            parts.has_crossed = true;
        }
    }

    /// Ends a delivery in parts. Returns whether another shard has received the message.
    pub(super) fn end_group_parts(&mut self, parts: GroupParts) -> bool {
        self.interest.release(parts.receivers);
        parts.has_crossed
    }
}
