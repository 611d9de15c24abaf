//! A replica as its *owner* sees it: the task of the stream, which applies the entries.

use std::io;

use bytes::Bytes;

use super::frames::Body;
use super::leader::Leader;
use super::log::{Log, LogFile};
use super::node::{self, Node};
use super::{DIVERGED, Dismissal, Group};
use crate::format::{Checkpoint, LogPosition, Membership};
use crate::interface::{Member, Mutant, Rule};

/// A committed entry.
pub(crate) struct Committed {
    pub(crate) term: u64,
    /// The new members, if the entry changes them.
    pub(crate) members: Option<Membership>,
    /// What the leader has proposed, which is empty in the entries of the group itself.
    pub(crate) effects: Bytes,
}

/// How far the owner has come.
#[derive(Clone, Copy, Default)]
pub(crate) struct OwnerState {
    /// Whether it has all that it needs to serve.
    pub(crate) is_ready: bool,
    /// The last index that it has applied. `None` while it lacks records or a snapshot.
    pub(crate) applied: Option<u64>,
    /// The revision of the stream that it has applied.
    pub(crate) revision: u64,
    /// Term and index of its state, which a retired id leaves behind. `None` while it loads.
    pub(crate) position: Option<LogPosition>,
    pub(crate) catch_up: Option<CatchUpState>,
    /// Whether it keeps the input of the stream for a successor.
    pub(crate) is_relaying: bool,
}

/// The progress of a running catch-up.
#[derive(Clone, Copy)]
pub(crate) struct CatchUpState {
    pub(crate) staged_bytes: u64,
    /// Whether the disk has no room for further records.
    pub(crate) lacks_room: bool,
}

/// The facts that the owner acts on or waits for. It gets a turn whenever one of them changes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct OwnerView {
    /// The last index that is committed, and that the owner may apply.
    pub(crate) committed: u64,
    /// Whether the own log has not synced all entries up to `committed`. That happens only while a
    /// leader with an ill disk steps down.
    pub(crate) is_log_behind: bool,
    /// Id of the present reign of this replica, or 0.
    pub(crate) reign: u64,
    pub(crate) is_leader: bool,
    /// Whether this replica leads, and is not stepping down.
    pub(crate) may_serve: bool,
    /// Whether the first reign of the stream must wait.
    pub(crate) is_held: bool,
    /// Whether a majority has confirmed the last round of the present reign.
    pub(crate) is_round_over: bool,
    /// Whether the disks of this leader and of a majority have room for further messages.
    pub(crate) has_room: bool,
    /// Whether the disk of this member lacks its headroom.
    pub(crate) is_full: bool,
    /// Whether the read of the shared log has ended, so that [`Group::open`] may be called.
    pub(crate) may_open: bool,
    pub(crate) is_closed: bool,
    /// Whether a write of the closed log still runs.
    pub(crate) is_closing: bool,
    /// Whether the log has got an entry since it was opened.
    pub(crate) has_appended: bool,
    /// Whether the log of this replica, or those of all groups, are long enough for a checkpoint.
    pub(crate) is_long: bool,
    /// Whether memory needs a checkpoint of this replica before it takes further entries.
    pub(crate) is_crowded: bool,
    /// Whether a log may still have erased messages.
    pub(crate) is_erasing: bool,
    /// Whether the leader no longer has the entries that this replica needs.
    pub(crate) is_behind: bool,
    /// Whether [`Group::leading_member`] has a result.
    pub(crate) knows_leader: bool,
    /// Whether [`Group::take_mail`] has a result.
    pub(crate) has_mail: bool,
    /// The era whose first voter this replica must become.
    pub(crate) rescue: Option<u64>,
    /// Why the owner must end.
    pub(crate) dismissal: Option<Dismissal>,
}

impl Group {
    pub(crate) fn report(&mut self, state: OwnerState) {
        self.owner = state;
    }

    pub(crate) fn is_relaying(&self) -> bool {
        self.owner.is_relaying
    }

    #[inline]
    pub(crate) fn view(&self) -> OwnerView {
        let node = self.node.as_ref();
        let leader = self.leader.as_ref();
        let is_full = self.services.health().missing_bytes() > 0;
        let era = self.assignment.era;
        let is_of_old_era = |it: LogPosition| (1..era).contains(&it.term);
        let committed = self.committed();
        OwnerView {
            committed,
            is_log_behind: node.is_some_and(|it| it.settled() < committed),
            reign: self.reign(),
            is_leader: leader.is_some(),
            may_serve: leader.is_some_and(Leader::may_serve),
            is_held: self.assignment.is_held,
            is_round_over: leader.is_some_and(Leader::is_round_over),
            has_room: !is_full
                && node.is_some_and(|it| self.peers.has_majority_with_room(it.members())),
            is_full,
            may_open: node.is_some() || self.services.shared_log().is_tried(),
            is_closed: node.is_none(),
            is_closing: node.is_none() && self.is_writing,
            has_appended: node.is_some_and(Node::has_appended),
            is_long: node.is_some_and(Node::is_long),
            is_crowded: node.is_some_and(Node::is_crowded),
            is_erasing: self.erasure.is_some(),
            is_behind: leader.is_none()
                && node.is_some_and(|it| it.raft().raft_log.committed < self.needed_index),
            knows_leader: leader.is_none() && self.leading_member.is_some(),
            has_mail: !self.mail.is_empty(),
            rescue: (self.assignment.is_rescuer && self.owner.position.is_some_and(is_of_old_era))
                .then_some(era),
            dismissal: self.dismissal,
        }
    }

    /// Starts the replica from the `content` of its log file, and from the checkpoint of its owner.
    /// If these do not fit, it starts empty with a new id. No write of the log may run.
    pub(crate) fn open(
        &mut self,
        file: LogFile,
        content: &[u8],
        checkpoint: &Checkpoint,
    ) -> io::Result<()> {
        assert!(!self.is_writing, "the old log is at rest");
        let runtime = self.runtime.clone();
        let own = file.recover(content, &runtime)?;
        if own.as_ref().is_some_and(|it| it.lease().is_some())
            && self.services.shared_log().id().is_none()
        {
            return Err(io::Error::other("it needs the unreadable file shared/log"));
        }
        let mut found = own.and_then(|it| {
            super::shared_log::complete(&self.services.shared_log(), self.id, it, &runtime)
        });
        if std::mem::take(&mut self.needed_index) == DIVERGED
            && let Some(log) = &mut found
        {
            runtime.reach(Rule::Diverged);
            log.go_back_to(checkpoint);
        }
        // A replica that may have forgotten a vote or an entry must not use its id again.
        let log = match found {
            _ if std::mem::take(&mut self.is_retired) => None,
            Some(log) => log.behind(checkpoint, &runtime).or_else(|| {
                runtime.reach(Rule::RetireForCheckpoint);
                None
            }),
            None => {
                if !content.is_empty() || checkpoint.index > 0 {
                    runtime.reach(Rule::RetireForLog);
                }
                None
            }
        };
        // The checkpoint may have erased messages that the shared log still has.
        self.note_erasure(1);
        let log = log.unwrap_or_else(|| Log::new(&runtime));
        // The seats in the checkpoint of a retired id would let the new one campaign.
        let members = if log.start.index > 0 {
            checkpoint.members.clone()
        } else {
            Membership::default()
        };
        self.change(|group| {
            group.node = Some(Node::new(runtime, file, log, members, &group.memory)?);
            Ok(())
        });
        Ok(())
    }

    /// Notes that the entry with this index erases messages. The logs must drop all up to it.
    pub(crate) fn note_erasure(&mut self, index: u64) {
        self.erasure = Some(index);
    }

    /// Stops the replica as a crash would.
    pub(crate) fn close(&mut self) {
        self.node = None;
        self.leader = None;
    }

    pub(super) fn retire(&mut self, rule: Rule) {
        self.runtime.reach(rule);
        self.is_retired = true;
        self.close();
    }

    /// Stops the replica until the server restarts.
    pub(crate) fn fail(&mut self, reason: String) {
        self.failure.get_or_insert(reason);
        self.close();
    }

    pub(crate) fn failure(&self) -> Option<&str> {
        self.failure.as_deref()
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.node.is_none()
    }

    /// Returns the id of the replica, or 0 while it is closed.
    pub(crate) fn replica(&self) -> u64 {
        self.node.as_ref().map_or(0, Node::id)
    }

    /// Notes the checkpoint that the files of the owner have, and shortens the log. The replica
    /// retires if that is older than the last one.
    pub(crate) fn note_checkpoint(&mut self, checkpoint: &Checkpoint) {
        self.saved_members.clone_from(&checkpoint.members);
        let Some(node) = &mut self.node else {
            return;
        };
        let index = if checkpoint.replica == node.id() {
            checkpoint.index
        } else {
            0
        };
        // The log has dropped the entries between both checkpoints.
        if index < node.writes().checkpoint() {
            return self.retire(Rule::RetireForCheckpoint);
        }
        node.note_checkpoint(LogPosition {
            index,
            term: checkpoint.term,
        });
    }

    /// Returns whether the replica may install the state at an `index` from the leader of a `term`.
    /// The owner has `applied` its own entries up to an index, unless it cannot use its files.
    pub(crate) fn may_install(&self, term: u64, index: u64, applied: Option<u64>) -> bool {
        // A log never knows of commits after its term.
        self.node.as_ref().is_some_and(|it| {
            it.writes().synced_term() == Some(term)
                && (self.needed_index == DIVERGED
                    || index > applied.unwrap_or(it.writes().checkpoint()))
        })
    }

    pub(crate) fn term(&self) -> u64 {
        self.node.as_ref().map_or(0, |it| it.raft().term)
    }

    pub(crate) fn last(&self) -> u64 {
        self.node.as_ref().map_or(0, Node::last)
    }

    pub(crate) fn committed(&self) -> u64 {
        match (&self.node, &self.leader) {
            (Some(node), Some(leader)) => leader.committed(node),
            (Some(node), None) => node.settled(),
            (None, _) => 0,
        }
    }

    /// Returns an entry after the last checkpoint, if it is committed.
    pub(crate) fn entry(&self, index: u64) -> Option<Committed> {
        let is_early = self.reign() != 0
            && matches!(
                self.runtime.mutant(),
                Some(Mutant::UncommittedCheckpoint | Mutant::ReleaseAfterLocalSync)
            );
        let entry = self
            .node
            .as_ref()?
            .entries()
            .get(index)
            .filter(|_| index <= self.committed() || is_early)?;
        let members = node::members_in(entry);
        Some(Committed {
            term: entry.term,
            effects: if members.is_some() {
                Bytes::new()
            } else {
                entry.data.clone()
            },
            members,
        })
    }

    /// Returns whether a reign has begun after a term. Its entry need not be committed.
    pub(crate) fn has_reign_after(&self, term: u64) -> bool {
        self.node.as_ref().is_some_and(|node| {
            // On a slow disk, this replica gets only the entry of the election for a long time.
            let is_announced =
                node.last_term() > term && self.announced.is_some_and(|it| it[1] > node.last());
            is_announced
                || (1..=node.last())
                    .rev()
                    .map_while(|index| node.entries().get(index).filter(|it| it.term > term))
                    .any(|it| !it.data.is_empty() && node::members_in(it).is_none())
        })
    }

    /// Returns the other member that has last spoken as a leader.
    pub(crate) fn leading_member(&self) -> Option<Member> {
        self.leading_member
            .clone()
            .filter(|_| self.leader.is_none())
    }

    /// Returns whether another voter could begin a reign.
    pub(crate) fn has_fit_peer(&self) -> bool {
        self.node.as_ref().is_some_and(|node| {
            let mut others = node.members().voters().filter(|it| it.replica != node.id());
            others.any(|it| self.peers.is_fit(it, node.members()))
        })
    }

    /// Returns whether a frame of a member has arrived recently.
    pub(crate) fn hears(&self, member: &str) -> bool {
        self.peers.of_member(member).is_some()
    }

    /// Returns the other members that have a replica or should have one, in a fixed order.
    pub(crate) fn other_members(&self) -> Vec<Member> {
        let seated = self
            .node
            .iter()
            .flat_map(|it| &it.members().0)
            .map(|it| &it.member);
        let mut all = Vec::from_iter(
            seated
                .chain(&self.assignment.members)
                .filter(|it| **it != self.own_member)
                .cloned(),
        );
        all.sort();
        all.dedup();
        all
    }

    /// Sends a message to the owner of another replica. Its first byte is its kind.
    pub(crate) fn send_mail(&mut self, member: Member, bytes: Vec<u8>) {
        self.send(member, 0, Body::Mail(bytes.into()));
    }

    /// Returns the messages of other owners since the last call.
    pub(crate) fn take_mail(&mut self) -> Vec<(Member, Bytes)> {
        std::mem::take(&mut self.mail)
            .into_iter()
            .map(|((_, member), bytes)| (member, bytes))
            .collect()
    }

    /// Returns the waiting messages of one kind.
    pub(crate) fn take_mail_of(&mut self, kind: u8) -> Vec<(Member, Bytes)> {
        let taken = self.mail.extract_if(.., |key, _| key.0 == kind);
        taken.map(|((_, member), bytes)| (member, bytes)).collect()
    }

    /// Treats the whole log as committed. Only a rescue may do that.
    pub(crate) fn commit_all(&mut self) {
        self.change_node(|node, _| node.commit_all());
    }

    /// Asks the leader to remove this replica from the group.
    pub(crate) fn ask_to_leave(&mut self) {
        if let Some(member) = self.leading_member() {
            self.send(member, 0, Body::Leave);
        }
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.leader.is_some()
    }

    /// Notes that the stream grows faster than the catch-up of a member. Returns whether the leader
    /// should pause for it, which it does only until a majority of the wanted members votes.
    pub(crate) fn note_losing_follower(&mut self, member: &Member) -> bool {
        let Some((node, leader)) = self.node.as_ref().zip(self.leader.as_mut()) else {
            return false;
        };
        if self.services.health().of(member).is_ill() {
            leader.seating().give_up_on(member);
            return false;
        }
        let wanted = &self.assignment.members;
        let current = node.members().voters().filter(|it| {
            wanted.contains(&it.member) && self.peers.is_heard(it) && leader.is_current(it, node)
        });
        2 * current.count() <= wanted.len()
    }

    /// Returns whether a reign may start. A new stream has had none so far.
    pub(crate) fn may_begin_reign(&self, is_new: bool) -> bool {
        let view = self.view();
        view.may_serve && !self.is_draining && !(is_new && view.is_held)
    }

    /// Starts a reign if this replica may serve, and the owner has `applied` the whole log.
    pub(crate) fn begin_reign(&mut self, applied: u64) -> Option<u64> {
        // An entry of an earlier leader could otherwise be committed behind the back of the reign.
        let is_complete =
            applied == self.last() || self.runtime.has_mutant(Mutant::LeaderServesEarly);
        let leader = self
            .leader
            .as_mut()
            .filter(|it| it.may_serve() && is_complete)?;
        leader.set_reign(self.runtime.random().max(1));
        self.is_owner_serving = true;
        Some(leader.reign())
    }

    /// Returns the id of the present reign of this replica, or 0.
    pub(crate) fn reign(&self) -> u64 {
        self.leader.as_ref().map_or(0, Leader::reign)
    }

    /// Ends the reign, because the owner has stopped serving. Its last entry may still be
    /// committed.
    pub(crate) fn end_reign(&mut self) {
        self.is_owner_serving = false;
        if let Some(leader) = &mut self.leader {
            leader.set_reign(0);
        }
    }

    /// Starts a round, which is a read if it has no effects. It does nothing if `reign` has ended.
    pub(crate) fn begin_round(&mut self, reign: u64, effects: Option<Vec<u8>>) {
        let runtime = self.runtime.clone();
        self.change_node(|node, leader| {
            // Effects fit only the state of the reign that has computed them.
            if let Some(leader) = leader.filter(|it| it.reign() == reign) {
                leader.begin_round(effects, node, &runtime);
            }
        });
        // The end of this round is news, even if no call has seen it running.
        self.known = None;
    }

    /// Returns whether the reign has ended, and the owner has not stopped serving yet.
    pub(crate) fn is_owner_deposed(&self) -> bool {
        self.is_owner_serving && self.reign() == 0
    }
}
