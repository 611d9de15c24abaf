//! An idle group *sleeps*: its replicas get no ticks, and send no heartbeats.
//!
//! The leader falls asleep in place of a heartbeat, and the [beats](super::beats) of its member
//! tell the followers. Any frame or change wakes a replica, which the beats tell its partners.
//! Safety does not depend on this, because all output of a stream still waits for a round.

use super::Group;
use super::beats::News;
use super::seating::all_vote;
use crate::api::SECOND;
use crate::format::LogPosition;
use crate::interface::{Member, Nanos, Rule};
use crate::runtime::NEVER;

/// Time without a round after which a group sleeps. All followers know the last commit by then.
const IDLE_TIME: Nanos = 2 * SECOND;

/// Whether a replica gets ticks.
pub(super) enum Rest {
    /// The replica gets ticks. The time is that of its last waking.
    Awake(Nanos),
    Asleep {
        /// The leader of a follower, or the followers of a leader.
        partners: Vec<Member>,
        /// The last entry, whose term is the present one.
        last: LogPosition,
        reign: u64,
    },
}

impl Group {
    pub(crate) fn is_asleep(&self) -> bool {
        matches!(self.rest, Rest::Asleep { .. })
    }

    /// Returns whether the replica sleeps, and relies on the beats of a member.
    pub(crate) fn sleeps_with(&self, member: &Member) -> bool {
        matches!(&self.rest, Rest::Asleep { partners, .. } if partners.contains(member))
    }

    /// Returns the present term with the last index, if the replica has nothing to do or to tell.
    fn resting_position(&self) -> Option<LogPosition> {
        let node = self.node.as_ref()?;
        let own = self.sender();
        let wanted = &self.assignment.members;
        let members = node.members();
        let is_done = own.is_fit
            && own.has_room
            && self.owner.applied == Some(node.last())
            && self.owner.catch_up.is_none()
            && self.erasure.is_none()
            && !self.assignment.announces_commits
            && !self.must_retire()
            // A larger group must notice when the others need its memory.
            && node.is_small();
        let is_leading_done = self.leader.as_ref().is_none_or(|leader| {
            leader.may_serve()
                && leader.reign() != 0
                && leader.is_round_over()
                && self.delayed.due() == NEVER
                && all_vote(wanted, members)
                && members.0.len() == wanted.len()
                && (members.0.iter()).all(|it| {
                    node.matched(it.replica) == node.last() && self.peers.is_fit(it, members)
                })
        });
        (is_done && is_leading_done).then(|| LogPosition {
            term: node.raft().term,
            index: node.last(),
        })
    }

    /// Lets an idle leader fall asleep if its next tick would send heartbeats.
    pub(super) fn try_to_sleep(&mut self) {
        let Rest::Awake(since) = self.rest else {
            return;
        };
        let Some((node, leader)) = self.node.as_ref().zip(self.leader.as_ref()) else {
            return;
        };
        // The answers to the last heartbeats have arrived by then, and would otherwise wake it.
        if !node.is_heartbeat_due()
            || self.runtime.now() < leader.active_at().max(since) + IDLE_TIME
        {
            return;
        }
        let Some(last) = self.resting_position() else {
            return;
        };
        let partners = self.other_members();
        let mut beats = self.memory.beats.borrow_mut();
        let unwilling = partners
            .iter()
            .filter(|it| !beats.allow_sleep(it, &self.runtime));
        if unwilling.count() == 0 {
            let news = News {
                group: self.id,
                asleep_at: Some(last),
            };
            partners.iter().for_each(|it| beats.tell(it, news));
            self.runtime.reach(Rule::Sleep);
            let reign = leader.reign();
            self.rest = Rest::Asleep {
                partners,
                last,
                reign,
            };
        }
    }

    /// Lets a follower fall asleep with its `leader`, unless it differs from it or has work.
    pub(crate) fn follow_into_sleep(&mut self, leader: &Member, last: LogPosition) {
        self.wake();
        if self.heard_leader() == Some(leader)
            && !self.is_leader()
            && self.resting_position() == Some(last)
        {
            self.rest = Rest::Asleep {
                partners: vec![leader.clone()],
                last,
                reign: 0,
            };
        }
    }

    /// Wakes the replica if anything has changed since it fell asleep.
    pub(super) fn check_sleep(&mut self) {
        let Rest::Asleep { last, reign, .. } = self.rest else {
            return;
        };
        if self.resting_position() != Some(last) || self.reign() != reign {
            self.wake();
        } else if let Some(node) = &mut self.node {
            // No follower needs them, and without ticks they would stay while others lack memory.
            node.drop_saved_entries();
        }
    }

    /// Lets the replica tick again. It has heard each partner at the last beat of that member.
    pub(crate) fn wake(&mut self) {
        let Rest::Asleep { partners, .. } = &self.rest else {
            return;
        };
        let mut beats = self.memory.beats.borrow_mut();
        for member in partners {
            if let Some((time, ticks)) = beats.last_of(member) {
                self.peers.note_beat(member, time);
                self.node.iter_mut().for_each(|it| it.note_silence(ticks));
            }
            let news = News {
                group: self.id,
                asleep_at: None,
            };
            beats.tell(member, news);
        }
        self.rest = Rest::Awake(self.runtime.now());
    }

    /// Returns when a member has last sent a frame of this group, or a beat that stands for one.
    pub(super) fn heard_at(&self, member: &Member) -> Option<Nanos> {
        let beat = self.memory.beats.borrow().last_of(member);
        let beat = beat.filter(|_| self.sleeps_with(member)).map(|it| it.0);
        self.peers.heard_at(member).max(beat)
    }
}
