//! Forwards queue group messages to another shard if no member on this one can receive them.
//!
//! This happens if the chosen member has gone. The message then goes to another shard with a member
//! of one of its groups. That shard serves the groups that it can, and forwards the message for the
//! others. There is never more than one copy of the payload for all groups, and the last shard
//! knows whether anybody has received the message.
//!
//! # Which shards a message may visit
//!
//! Members can move between shards faster than a message, for example if two services replace each
//! other. The message must then return to a shard that it has visited. But the other shards can
//! believe that a shard has members although it has none, and two of them could send the message to
//! each other forever. Therefore:
//!
//! - A shard that forwards a message first tells the others that its members have gone. If it
//!   succeeds, the message may come back, and only does so for a new member.
//! - Otherwise the message does not come back. This happens if a lane for interest changes is full,
//!   or if the shard has a member that cannot receive the message. A shard with subscriptions from
//!   which permissions withhold some messages does not know this, so a message never returns to it.
//! - A message is forwarded at most [`FORWARDS_MAX`] times.

use super::records::{GroupList, Message, Origin, Rechosen};
use super::{Edge, Engine, Mutant};
use crate::interest::{ConnKey, MatchHint, SubId};
use crate::meter::Meter;
use crate::shard_set::ShardSet;

/// Maximum number of times that a queue group message is forwarded between shards. The limit is
/// reached only if a new member joins and leaves before the message arrives at each shard.
const FORWARDS_MAX: u16 = 100;
/// Maximum number of queue group members to examine when looking for ended subscriptions.
const SEARCHED_MEMBERS_MAX: usize = 256;

impl Engine {
    /// Forwards a message to another shard for the queue groups in `unserved`, which have no local
    /// member that can receive it. Returns `false` if no shard is left to try.
    #[cold]
    pub(super) fn forward_to_other_shard(
        &mut self,
        edge: &mut impl Edge,
        origin: Origin,
        message: &Message<'_>,
        unserved: &GroupList,
    ) -> bool {
        if self.is_mutant(Mutant::NoRechoice) {
            return true;
        }
        // The message may have been received before interest changes that were sent earlier or
        // together with it. The publisher's shard knew them when it chose the member, so apply them
        // before looking for another one.
        if !self.is_mutant(Mutant::StaleRechoice) {
            self.apply_interest(edge);
        }
        let mut rechosen = message.rechosen.unwrap_or(Rechosen {
            tried: ShardSet::NONE,
            forwards: 0,
            origin,
        });
        if rechosen.forwards >= FORWARDS_MAX {
            return false;
        }
        rechosen.forwards += 1;
        if self.is_mutant(Mutant::EndlessRechoice) {
            rechosen.tried = ShardSet::NONE;
        } else if !self.announce_absence(edge, message.subject, unserved) {
            rechosen.tried.insert(self.shard);
        }
        if self.crossing.cluster_shard == Some(rechosen.origin.shard) {
            // A message of another server must not be sent to a server again.
            rechosen.tried.insert(rechosen.origin.shard);
        }
        let message = Message {
            to_plain: false,
            is_same_subject: false,
            rechosen: Some(rechosen),
            groups: unserved.groups(),
            ..*message
        };
        self.forward_or_delay(edge, &message)
    }

    /// Tells the other shards that this shard has no members of the queue groups in `unserved` for
    /// `subject`. Returns `false` if it still has some, or if the other shards cannot be told now.
    fn announce_absence(
        &mut self,
        edge: &mut impl Edge,
        subject: &[u8],
        unserved: &GroupList,
    ) -> bool {
        if self.interest.has_filters() {
            return false;
        }
        self.remove_gone_members(subject, unserved);
        let found = self
            .interest
            .match_subject(subject, &mut MatchHint::default());
        let (set, _) = self.interest.matched(found);
        let mut groups = unserved.groups().iter();
        let has_members = groups.any(|name_hash| {
            let group = set.group_with_hash(name_hash);
            group.is_some_and(|group| !group.members.is_empty())
        });
        if has_members {
            return false;
        }
        if self.interest.pending_changes() > 0 {
            self.publish(edge);
        }
        self.interest.pending_changes() == 0
    }

    /// Removes members of the queue groups in `unserved` that are waiting to be removed: those of
    /// closed connections, and those that have received their last message.
    fn remove_gone_members(&mut self, subject: &[u8], unserved: &GroupList) {
        let found = self
            .interest
            .match_subject(subject, &mut MatchHint::default());
        let (set, _) = self.interest.matched(found);
        let mut meter = Meter::default();
        let mut members: Vec<(ConnKey, SubId)> = Vec::new();
        for name_hash in unserved.groups().iter() {
            let Some(group) = set.group_with_hash(name_hash) else {
                continue;
            };
            let left = SEARCHED_MEMBERS_MAX - members.len();
            let some = group.members.walk_some(0, left, &mut meter);
            members.extend(some.iter().map(|member| (member.conn, member.sub)));
            if members.len() == SEARCHED_MEMBERS_MAX {
                break;
            }
        }
        self.budget.charge(meter.work());
        for (key, id) in members {
            match self.connections.find_mut(key) {
                Some(connection) if !connection.is_open() => {
                    self.interest.remove(&mut connection.subs, id);
                }
                _ => self.remove_if_expired(key, id),
            }
        }
        self.charge_interest();
    }

    /// Continues with a message that has waited for room in a lane. The members of its queue groups
    /// may have moved in the meantime, also to this shard.
    pub(super) fn forward_delayed(&mut self, edge: &mut impl Edge, message: &Message<'_>) {
        if let Some(rechosen) = message.rechosen {
            // The message counts as sent from this shard to itself.
            self.stats.crossed_out += 1;
            if self.is_cluster_shard() {
                self.deliver_to_routes(edge, rechosen.origin, message, &mut None);
            } else {
                self.deliver_one_inbound(edge, rechosen.origin, message);
            }
        }
    }

    /// Sends a message to a random shard that may still be tried, or lets it wait for room in the
    /// lane. A shard with more members of the first group is chosen more often. Returns `false` if
    /// no shard is left.
    fn forward_or_delay(&mut self, edge: &mut impl Edge, message: &Message<'_>) -> bool {
        let tried = message
            .rechosen
            .map_or(ShardSet::NONE, |rechosen| rechosen.tried);
        let found = self
            .interest
            .match_subject(message.subject, &mut MatchHint::default());
        let (set, _) = self.interest.matched(found);
        // Groups that still have a member on a shard that may be tried.
        let mut groups = GroupList::default();
        let mut chosen = None;
        for name_hash in message.groups.iter() {
            let Some(group) = set.group_with_hash(name_hash) else {
                continue;
            };
            let weights = group.untried(tried).map(|remote| remote.weight as usize);
            let weight: usize = weights.sum();
            if weight == 0 {
                continue;
            }
            if chosen.is_none() {
                chosen = group.pick_remote(self.rng.below(weight), tried);
            }
            groups.push(name_hash);
        }
        let Some(shard) = chosen else {
            return false;
        };
        let message = Message {
            groups: groups.groups(),
            ..*message
        };
        if !self.crossing.has_room(edge, shard) {
            let mut record = Vec::new();
            message.write(&mut record);
            self.budget.charge(record.len());
            self.crossing.delayed.push(shard, record);
            return true;
        }
        self.crossing.push_record(shard, |out| message.write(out));
        self.stats.rechosen += 1;
        self.stats.crossed_out += 1;
        self.budget.charge(message.tail.len());
        if !self.crossing.full.is_empty() {
            self.publish(edge);
        }
        true
    }
}
