//! How a leader brings the membership of its group to the assigned members, one seat at a time.

use std::collections::BTreeSet;

use super::node::Node;
use super::peers::Peers;
use crate::format::Membership;
use crate::interface::{Member, Mutant, Rule, Seat};
use crate::runtime::Runtime;
use crate::services::MemberHealth;

/// Ticks for which a promotion waits for a wanted member whose replica has not been heard yet.
const UNHEARD_TICKS: u32 = 100;

/// What the decisions of a leader depend on, apart from its log.
pub(super) struct Facts<'a> {
    pub(super) peers: &'a Peers,
    /// The members that should have replicas.
    pub(super) wanted: &'a [Member],
    /// Whether the stream waits for its voters before it serves for the first time.
    pub(super) is_held: bool,
    pub(super) health: &'a MemberHealth,
    pub(super) runtime: &'a Runtime,
}

/// What a leader has learned about the seats of its group.
#[derive(Default)]
pub(super) struct Seating {
    /// Replicas with seats whose members have other ids now.
    retired: BTreeSet<u64>,
    /// A replica that has asked for its removal.
    leaving: u64,
    /// Ill members whose catch-up loses ground, so that no promotion waits for them.
    given_up: BTreeSet<Member>,
    /// Ticks for which the only voter has had a learner.
    growth_ticks: u32,
    /// The committed indexes at the ticks of the last second, the oldest first.
    recent: [u64; 10],
}

impl Seating {
    pub(super) fn note_retired(&mut self, replica: u64, node: &Node) {
        self.retired.insert(replica);
        self.retired
            .retain(|it| *it != node.id() && node.members().seat(*it).is_some());
    }

    pub(super) fn note_leaving(&mut self, replica: u64) {
        self.leaving = replica;
    }

    pub(super) fn give_up_on(&mut self, member: &Member) {
        self.given_up.insert(member.clone());
    }

    pub(super) fn tick(&mut self, node: &Node) {
        self.recent[0] = node.settled();
        self.recent.rotate_left(1);
        let members = node.members();
        if members.voters().count() == 1 && members.0.len() > 1 {
            self.growth_ticks = self.growth_ticks.saturating_add(1);
        } else {
            self.growth_ticks = 0;
            self.given_up.clear();
        }
    }

    /// Returns whether a follower keeps up with the leader.
    pub(super) fn is_current(&self, seat: &Seat, node: &Node) -> bool {
        // A new leader has fewer ticks. Under load, the follower that a commit has not waited for
        // is always behind the present index, and a stepdown would pass it over.
        let oldest = self.recent.into_iter().find(|it| *it > 0);
        node.matched(seat.replica) >= oldest.unwrap_or(node.settled())
    }

    /// Returns whether the only voter of a growing stream waits for a second current learner. With
    /// two voters, the stream would need both during the whole catch-up of the third.
    fn awaits_learner(&self, node: &Node, facts: &Facts) -> bool {
        let members = node.members();
        if facts.is_held || members.voters().count() > 1 {
            return false;
        }
        let coming = facts.wanted.iter().filter(|member| {
            members.seat_of(member).is_none_or(|it| !it.is_voter)
                && facts
                    .peers
                    .of_member(member)
                    .map_or(self.growth_ticks < UNHEARD_TICKS, |it| it.has_room)
                && facts.health.of(member).can_write()
                && !self.given_up.contains(*member)
        });
        let current = coming
            .clone()
            .filter_map(|it| members.seat_of(it))
            .filter(|it| self.is_current(it, node));
        current.count() < coming.count().min(2)
    }

    /// Returns the membership with a further learner or voter, if one is due.
    fn growth(&self, node: &Node, facts: &Facts) -> Option<(Rule, Membership)> {
        let Facts { peers, wanted, .. } = *facts;
        let members = node.members();
        let is_retired = |seat: &Seat| self.retired.contains(&seat.replica);
        // The second voter is needed until the third is promoted. A learner that has waited for the
        // other one may have died meanwhile, so the one that was heard last goes first.
        let heard_last = wanted.iter().max_by_key(|it| peers.heard_at(it));
        for member in heard_last.into_iter().chain(wanted) {
            let Some(sender) = peers.of_member(member).filter(|it| it.has_room) else {
                continue;
            };
            let seat = |is_voter| {
                members.with(Seat {
                    replica: sender.replica,
                    member: member.clone(),
                    is_voter,
                })
            };
            match members
                .0
                .iter()
                .find(|it| it.member == *member && !is_retired(it))
            {
                None if members.seat(sender.replica).is_none() => {
                    return Some((Rule::AddLearner, seat(false)));
                }
                Some(it)
                    if !it.is_voter
                        && peers.is_heard(it)
                        && self.is_current(it, node)
                        && !self.awaits_learner(node, facts) =>
                {
                    return Some((Rule::Promote, seat(true)));
                }
                _ => {}
            }
        }
        None
    }

    /// Returns the next membership, if the present one should change.
    pub(super) fn next(&mut self, node: &Node, facts: &Facts) -> Option<(Rule, Membership)> {
        let Facts {
            peers,
            wanted,
            runtime,
            ..
        } = *facts;
        let members = node.members();
        let others = || members.0.iter().filter(|it| it.replica != node.id());
        let is_retired = |seat: &Seat| self.retired.contains(&seat.replica);
        // The old id of a member goes first, or that member would count twice.
        let removal = others()
            .find(|it| is_retired(it))
            .map(|it| (Rule::RemoveRetired, members.without(it.replica)));
        if removal.is_some() && !runtime.has_mutant(Mutant::OldIdRemovedLast) {
            return removal;
        }
        if let Some(growth) = self.growth(node, facts) {
            return Some(growth);
        }
        let is_present = |it: &Seat| peers.is_heard(it) && self.is_current(it, node);
        let is_replaced = |seat: &Seat| {
            !seat.is_voter
                || (all_vote(wanted, members)
                    && members.without(seat.replica).has_majority(is_present))
        };
        if let Some(seat) = others().find(|it| !wanted.contains(&it.member) && is_replaced(it)) {
            return Some((Rule::RemoveUnwanted, members.without(seat.replica)));
        }
        // The others must be a majority of all assigned members, because this copy will be deleted.
        let remaining = || {
            members
                .voters()
                .filter(|it| is_present(it) && peers.has_room(it))
                .count()
        };
        let full = others().find(|it| {
            it.replica == self.leaving
                && peers.is_full(it)
                && 2 * remaining() > wanted.len().max(members.voters().count())
        });
        self.leaving = 0;
        removal.or(full.map(|it| (Rule::RemoveFull, members.without(it.replica))))
    }
}

/// Returns whether there are wanted members, and each has a voter.
pub(super) fn all_vote(wanted: &[Member], members: &Membership) -> bool {
    !wanted.is_empty()
        && wanted
            .iter()
            .all(|it| members.seat_of(it).is_some_and(|it| it.is_voter))
}
