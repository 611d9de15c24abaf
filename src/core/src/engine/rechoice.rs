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
//! - If the search for the members would take too long for one turn, the message goes to any shard
//!   that has not been tried, and does not come back.
//! - A message is forwarded at most [`FORWARDS_MAX`] times.

use super::records::{GroupList, Message, Origin, Rechosen};
use super::{Batch, Edge, Engine, Mutant};
use crate::interest::{ConnKey, MatchRef, SubId};
use crate::meter::{CHOICE_WORK, Meter, VISIT_WORK};
use crate::shard_set::ShardSet;

/// Maximum number of times a queue group message is forwarded between shards. It is reached only if
/// members keep joining and leaving just ahead of the message.
pub(super) const FORWARDS_MAX: u16 = 100;
/// Maximum number of queue group members to examine when looking for ended subscriptions.
const SEARCHED_MEMBERS_MAX: usize = 256;
/// Work limit for looking up the queue group members to forward a message to.
const SEARCH_WORK_MAX: usize = 128 * 1024;

impl Engine {
    /// Finds the receivers of a message to forward. Returns `None` if this takes too long.
    fn match_for_forwarding(&mut self, subject: &[u8]) -> Option<MatchRef> {
        let found = self.interest.try_match(
            crate::interest::AccountId::DEFAULT,
            subject,
            SEARCH_WORK_MAX,
        );
        self.charge_interest();
        found
    }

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
        let found = self.match_for_forwarding(message.subject);
        if self.is_mutant(Mutant::EndlessRechoice) {
            rechosen.tried = ShardSet::NONE;
        } else if !found
            .is_some_and(|found| self.announce_absence(edge, found, message.subject, unserved))
        {
            rechosen.tried.insert(self.shard);
        }
        let message = Message {
            to_plain: false,
            is_same_subject: false,
            rechosen: Some(rechosen),
            groups: unserved.groups(),
            ..*message
        };
        match found {
            Some(_) => self.forward_or_delay(edge, &message),
            None => self.forward_to_any_shard(edge, &message, rechosen.tried),
        }
    }

    /// Tells the other shards that this shard has no members of the queue groups in `unserved` for
    /// `subject`. Returns `false` if it still has some, or if the other shards cannot be told now.
    ///
    /// `found` is the current match result for `subject`.
    fn announce_absence(
        &mut self,
        edge: &mut impl Edge,
        found: MatchRef,
        subject: &[u8],
        unserved: &GroupList,
    ) -> bool {
        if self.interest.has_filters() {
            return false;
        }
        self.budget.charge(unserved.len() * CHOICE_WORK);
        self.remove_gone_members(found, unserved);
        let Some(found) = self.match_for_forwarding(subject) else {
            return false;
        };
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

    /// Eagerly removes dead members from the queue groups in `unserved`. A member is dead if its
    /// connection has closed or it has reached its auto-unsubscribe limit.
    fn remove_gone_members(&mut self, found: MatchRef, unserved: &GroupList) {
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

    /// Retries forwarding a message that was held back because the queue to shard `to` was full.
    /// Its queue group members may since have moved, possibly to this shard.
    pub(super) fn forward_delayed(&mut self, edge: &mut impl Edge, to: u16, message: &Message<'_>) {
        let Some(rechosen) = message.rechosen else {
            return;
        };
        let Some(found) = self.match_for_forwarding(message.subject) else {
            self.send_or_delay(edge, to, message);
            return;
        };
        // The message counts as sent from this shard to itself.
        self.stats.crossed_out += 1;
        if self.is_cluster_shard() {
            self.deliver_to_routes(edge, rechosen.origin, message, &mut None);
        } else {
            self.deliver_one_inbound(edge, rechosen.origin, found, message);
        }
    }

    /// Forwards a message to a random eligible shard, holding it back if that shard's queue is
    /// full. Returns `false` if no eligible shard remains.
    ///
    /// Shards are weighted by how many members they have in the first queue group.
    fn forward_or_delay(&mut self, edge: &mut impl Edge, message: &Message<'_>) -> bool {
        let tried = message
            .rechosen
            .map_or(ShardSet::NONE, |rechosen| rechosen.tried);
        let Some(found) = self.match_for_forwarding(message.subject) else {
            return self.forward_to_any_shard(edge, message, tried);
        };
        self.budget
            .charge(message.groups.iter().len() * CHOICE_WORK);
        let (set, _) = self.interest.matched(found);
        // A message of another server goes to a third one only if no member is left here.
        let origin = message.rechosen.map(|rechosen| rechosen.origin.shard);
        let route_shard = origin.filter(|_| origin == self.crossing.cluster_shard);
        let tried_first = route_shard.map_or(tried, |shard| tried | ShardSet::one(shard));
        // Groups that still have a member on a shard that may be tried.
        let mut groups = GroupList::default();
        let mut chosen = None;
        for name_hash in message.groups.iter() {
            let Some(group) = set.group_with_hash(name_hash) else {
                continue;
            };
            self.budget.charge(group.remote.len() * VISIT_WORK);
            let weight_without = |shards| -> usize {
                let untried = group.untried(shards);
                untried.map(|remote| remote.weight as usize).sum()
            };
            let weight = weight_without(tried);
            if weight == 0 {
                continue;
            }
            if chosen.is_none() {
                let (weight, skipped) = match weight_without(tried_first) {
                    0 => (weight, tried),
                    weight => (weight, tried_first),
                };
                chosen = group.pick_remote(self.rng.below(weight), skipped);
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
        self.send_or_delay(edge, shard, &message);
        true
    }

    /// Forwards a message to the first shard that is not in `tried`, without knowing whether it has
    /// members. Returns `false` if no shard is left.
    fn forward_to_any_shard(
        &mut self,
        edge: &mut impl Edge,
        message: &Message<'_>,
        mut tried: ShardSet,
    ) -> bool {
        let Some(shard) = self.crossing.others.without(tried).iter().next() else {
            return false;
        };
        tried.insert(self.shard);
        let rechosen = message.rechosen.map(|old| Rechosen { tried, ..old });
        self.send_or_delay(
            edge,
            shard,
            &Message {
                rechosen,
                ..*message
            },
        );
        true
    }

    /// Forwards a message to `shard`, holding it back if that shard's queue is full.
    fn send_or_delay(&mut self, edge: &mut impl Edge, shard: u16, message: &Message<'_>) {
        if !self.crossing.has_room(edge, shard) {
            let mut record = Batch::default();
            message.write(&mut record);
            self.budget.charge(record.bytes.len());
            self.crossing.delayed.push(shard, record);
            return;
        }
        self.crossing.push_forwarded(shard, message);
        self.stats.rechosen += 1;
        self.stats.crossed_out += 1;
        self.budget.charge(message.tail.len());
        if !self.crossing.full.is_empty() {
            self.publish(edge);
        }
    }
}
