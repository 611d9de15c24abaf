//! What a replica can tell clients and operators about its group.

use serde::{Deserialize, Serialize};

use super::Group;
use crate::api::{ClusterInfo, PeerInfo, Time, short_hash};
use crate::format::LogPosition;
use crate::interface::Member;
use crate::services::Ailment;

/// Ticks without a leader after which a replica is *stranded*. No report of a member is that old.
const STRANDED_TICKS: u32 = 30;

/// How far a replica has come. A rescue starts from the greatest.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Position {
    pub(crate) term: u64,
    pub(crate) index: u64,
    pub(crate) is_voter: bool,
    pub(crate) replica: u64,
    /// The voters that it knows, with their ids.
    pub(crate) voters: Vec<(Member, u64)>,
    /// The ids of the voters after each later change of the members in its log. Others may know
    /// that such a change is committed. One that cannot be read has no voters.
    pub(crate) later_voters: Vec<Vec<u64>>,
}

impl Group {
    /// Returns the last entry, also of a write that runs, unless the replica is loading.
    pub(crate) fn log_end(&self) -> Option<LogPosition> {
        let node = self.node.as_ref()?;
        let end = LogPosition {
            term: node.last_term(),
            index: node.last(),
        };
        Some(self.owner.position?.max(end))
    }

    /// Returns the position, unless the replica is loading or writing.
    pub(crate) fn position(&self) -> Option<Position> {
        let node = self.node.as_ref().filter(|it| it.writes().is_idle())?;
        let LogPosition { term, index } = self.log_end()?;
        Some(Position {
            term,
            index,
            is_voter: node.members().voters().any(|it| it.replica == node.id()),
            replica: node.id(),
            voters: node
                .members()
                .voters()
                .map(|it| (it.member.clone(), it.replica))
                .collect(),
            later_voters: node
                .open_changes()
                .map(Option::unwrap_or_default)
                .map(|members| members.voters().map(|it| it.replica).collect())
                .collect(),
        })
    }

    /// Returns whether the replica is from an earlier era, or stands in the way of the next one.
    pub(super) fn must_retire(&self) -> bool {
        let assignment = &self.assignment;
        self.node.as_ref().is_some_and(|node| {
            (!assignment.is_rescuer && (1..assignment.era).contains(&node.last_term()))
                || (assignment.barred == Some(node.id())
                    && self.position().is_some_and(|it| !it.is_voter))
        })
    }

    /// Returns the voters that a leader hears, and that have its whole log.
    pub(crate) fn proven_voters(&self) -> Vec<Member> {
        let Some(node) = &self.node else {
            return Vec::new();
        };
        let voters = node.members().voters();
        voters
            .filter(|it| self.peers.is_heard(it) && node.matched(it.replica) == node.last())
            .map(|it| it.member.clone())
            .collect()
    }

    pub(crate) fn staged_bytes(&self) -> Option<u64> {
        Some(self.owner.catch_up?.staged_bytes)
    }

    /// Returns whether the state of the owner belongs to an era, or to a later one.
    pub(crate) fn has_reached(&self, era: u64) -> bool {
        self.owner.position.is_some_and(|it| it.term >= era)
    }

    /// Returns whether the group has gone on from another replica since a term.
    pub(crate) fn has_era_after(&self, term: u64) -> bool {
        term < self.assignment.era
    }

    pub(crate) fn is_stranded(&self) -> bool {
        self.leaderless_ticks >= STRANDED_TICKS
    }

    /// Returns whether this replica votes, and would need none of the `leaving` members after a
    /// restart.
    pub(crate) fn has_let_go(&self, leaving: &[Member]) -> bool {
        let saved = &self.saved_members;
        self.node.as_ref().is_some_and(|it| {
            it.members() == saved
                && it.open_changes().next().is_none()
                && saved.voters().any(|seat| seat.replica == it.id())
        }) && leaving.iter().all(|it| saved.seat_of(it).is_none())
    }

    /// Returns the member that leads, if this one hears it.
    pub(crate) fn heard_leader(&self) -> Option<&Member> {
        let node = self.node.as_ref()?;
        let seat = node.members().seat(node.raft().leader_id)?;
        self.peers.is_heard(seat).then_some(&seat.member)
    }

    /// Returns the members whose votes are committed.
    pub(crate) fn voters(&self) -> Vec<Member> {
        self.node
            .iter()
            .flat_map(|it| it.members().voters())
            .map(|it| it.member.clone())
            .collect()
    }

    pub(crate) fn is_stepping_down(&self) -> bool {
        self.leader.as_ref().is_some_and(|it| it.is_stepping_down())
    }

    /// Returns why this replica could not take the place of another one in a majority.
    pub(crate) fn lag(&self) -> Option<&'static str> {
        let Some(node) = &self.node else {
            return Some("its log is not open");
        };
        let is_current = self
            .announced
            .is_some_and(|it| it[0] <= self.owner.applied.unwrap_or(0));
        // A follower does not use its clock.
        let ailment = self.services.health().own().ailment();
        if let Some(ailment) = ailment.filter(|it| *it != Ailment::Clock) {
            return Some(ailment.describe());
        }
        Some(match node.members().seat(node.id()) {
            _ if self.lacks_room() => "its disk has no room for a catch-up",
            _ if node.writes().has_failed() => "it cannot write its files",
            None => "it has not joined its group yet",
            Some(seat) if !seat.is_voter => "it has no vote yet",
            _ if self.heard_leader().is_none() => "it hears no leader",
            _ if self.is_leader() && self.reign() == 0 => "it does not serve yet",
            _ if !self.is_leader() && !is_current => "it is catching up",
            _ => return None,
        })
    }

    /// Returns the field `cluster` without its name. Only a leader knows the state of the others.
    pub(crate) fn describe(&self) -> ClusterInfo {
        let leader = self.heard_leader();
        let mut members = self.other_members();
        members.push(self.own_member.clone());
        members.retain(|it| Some(it) != leader);
        members.sort();
        ClusterInfo {
            name: String::new(),
            raft_group: group_name(self.id),
            leader: leader.map(|it| it.to_string()).unwrap_or_default(),
            leader_since: Time(
                self.leader
                    .as_ref()
                    .map_or(0, |it| it.since() - self.runtime.clock_lead()),
            ),
            replicas: members.iter().map(|it| self.describe_peer(it)).collect(),
        }
    }

    fn describe_peer(&self, member: &Member) -> PeerInfo {
        let mut info = PeerInfo {
            name: member.to_string(),
            peer: short_hash(member),
            current: *member == self.own_member && self.lag().is_none(),
            ..PeerInfo::default()
        };
        if let (Some(node), Some(leader)) = (&self.node, &self.leader) {
            let seat = node.members().seat_of(member);
            info.active =
                (self.runtime.now() - self.heard_at(member).unwrap_or(leader.since())).max(1);
            info.offline = self.peers.of_member(member).is_none();
            info.current = seat.is_some_and(|it| {
                it.is_voter && self.peers.is_heard(it) && leader.is_current(it, node)
            });
            info.lag = node
                .settled()
                .saturating_sub(seat.map_or(0, |it| node.matched(it.replica)));
        }
        info
    }
}

/// Returns the id of a group as clients see it.
pub(crate) fn group_name(id: u64) -> String {
    format!("S-{id:016x}")
}
