//! How a leader brings the membership of its group to the assigned members, one seat at a time.

use std::collections::BTreeSet;

use super::node::Node;
use super::peers::Peers;
use crate::format::Membership;
use crate::interface::{Member, Mutant, Rule, Seat};
use crate::runtime::Runtime;

/// What a leader has learned about the seats of its group.
#[derive(Default)]
pub(super) struct Seating {
    /// Replicas with seats whose members have other ids now.
    retired: BTreeSet<u64>,
    /// A replica that has asked for its removal.
    leaving: u64,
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

    pub(super) fn tick(&mut self, node: &Node) {
        self.recent[0] = node.settled();
        self.recent.rotate_left(1);
    }

    /// Returns whether a follower keeps up with the leader.
    pub(super) fn is_current(&self, seat: &Seat, node: &Node) -> bool {
        // A new leader has fewer ticks. Under load, the follower that a commit has not waited for
        // is always behind the present index, and a stepdown would pass it over.
        let oldest = self.recent.into_iter().find(|it| *it > 0);
        node.matched(seat.replica) >= oldest.unwrap_or(node.settled())
    }

    /// Returns the next membership, if the present one should change.
    pub(super) fn next(
        &mut self,
        node: &Node,
        peers: &Peers,
        wanted: &[Member],
        runtime: &Runtime,
    ) -> Option<(Rule, Membership)> {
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
        for member in wanted {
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
                Some(it) if !it.is_voter && peers.is_heard(it) && self.is_current(it, node) => {
                    return Some((Rule::Promote, seat(true)));
                }
                _ => {}
            }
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
