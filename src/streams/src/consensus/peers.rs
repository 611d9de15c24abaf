//! What the members of a group have last said about their replicas. This includes the own member.

use std::collections::BTreeMap;

use super::frames::Sender;
use crate::api::MILLISECOND;
use crate::format::Membership;
use crate::interface::{CLOCK_STEP_MIN, Member, Nanos, Seat};
use crate::runtime::Runtime;
use crate::services::is_clock_wrong;

/// Time for which the word of a member holds. It spans two heartbeats.
const HEARD_FOR: Nanos = 1200 * MILLISECOND;

struct Peer {
    sender: Sender,
    heard_at: Nanos,
    /// Duration by which its clock is ahead of ours.
    clock_lead: Nanos,
}

/// The members that have been heard recently.
#[derive(Default)]
pub(super) struct Peers {
    heard: BTreeMap<Member, Peer>,
    /// When the others were last heard.
    silent: BTreeMap<Member, Nanos>,
}

impl Peers {
    pub(super) fn note(&mut self, member: &Member, sender: Sender, runtime: &Runtime) {
        self.heard.insert(
            member.clone(),
            Peer {
                sender,
                heard_at: runtime.now(),
                clock_lead: sender.time_of_day.saturating_sub(runtime.time_of_day()),
            },
        );
    }

    /// Notes that the word of a member has still held at the `time` of a beat.
    pub(super) fn note_beat(&mut self, member: &str, time: Nanos) {
        if let Some(peer) = self.heard.get_mut(member) {
            peer.heard_at = peer.heard_at.max(time);
        }
    }

    pub(super) fn forget_silent(&mut self, now: Nanos) {
        let silent = self
            .heard
            .extract_if(.., |_, it| now - it.heard_at > HEARD_FOR);
        self.silent
            .extend(silent.map(|(member, it)| (member, it.heard_at)));
    }

    pub(super) fn heard_at(&self, member: &str) -> Option<Nanos> {
        self.heard
            .get(member)
            .map(|it| it.heard_at)
            .or(self.silent.get(member).copied())
    }

    pub(super) fn of_member(&self, member: &str) -> Option<Sender> {
        self.heard.get(member).map(|it| it.sender)
    }

    pub(super) fn member_with(&self, replica: u64) -> Option<&Member> {
        self.heard
            .iter()
            .find(|it| it.1.sender.replica == replica)
            .map(|it| it.0)
    }

    fn at(&self, seat: &Seat) -> Option<&Peer> {
        self.heard
            .get(&seat.member)
            .filter(|it| it.sender.replica == seat.replica)
    }

    pub(super) fn is_heard(&self, seat: &Seat) -> bool {
        self.at(seat).is_some()
    }

    pub(super) fn has_room(&self, seat: &Seat) -> bool {
        self.at(seat).is_some_and(|it| it.sender.has_room)
    }

    /// Returns whether a replica has said that its disk is full. A silent one has not.
    pub(super) fn is_full(&self, seat: &Seat) -> bool {
        self.is_heard(seat) && !self.has_room(seat)
    }

    /// Returns whether a majority has not said that its disks are full.
    pub(super) fn has_majority_with_room(&self, members: &Membership) -> bool {
        self.heard.values().all(|it| it.sender.has_room)
            || members.has_majority(|it| !self.is_full(it))
    }

    /// Returns by how much the clock of a replica is ahead of those of the other voters that are
    /// heard.
    fn clock_leads(
        &self,
        seat: &Seat,
        members: &Membership,
    ) -> impl Iterator<Item = Nanos> + Clone {
        let own = self.at(seat).map_or(0, |it| it.clock_lead);
        let others = members
            .0
            .iter()
            .filter(|it| it.is_voter && it.replica != seat.replica)
            .filter_map(|it| self.at(it));
        others.map(move |it| own.saturating_sub(it.clock_lead))
    }

    /// Returns whether the clock of a replica differs from most others. The health of its member
    /// would say that too late: a leader must know it before its reign lets messages expire.
    pub(super) fn has_wrong_clock(&self, seat: &Seat, members: &Membership) -> bool {
        is_clock_wrong(self.clock_leads(seat, members))
    }

    /// Returns whether no further voter must be heard before the clock of a replica can be judged.
    pub(super) fn can_judge_clock(&self, seat: &Seat, members: &Membership) -> bool {
        let all_agree = self
            .clock_leads(seat, members)
            .all(|lead| lead.saturating_abs() <= CLOCK_STEP_MIN);
        members.voters().all(|it| self.is_heard(it))
            || (all_agree && members.has_majority(|it| self.is_heard(it)))
    }

    /// Returns whether a replica is heard, and has named no trouble.
    pub(super) fn is_working(&self, seat: &Seat) -> bool {
        self.at(seat)
            .is_some_and(|it| it.sender.is_fit && it.sender.has_room)
    }

    /// Returns whether a replica would be a good leader.
    pub(super) fn is_fit(&self, seat: &Seat, members: &Membership) -> bool {
        self.is_working(seat) && !self.has_wrong_clock(seat, members)
    }
}
