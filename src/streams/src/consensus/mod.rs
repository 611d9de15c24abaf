//! A *group*: the replicas that agree on one log. Only this module names the library `raft`. It
//! depends on no stream, and starts no job.
//!
//! | file | content |
//! | --- | --- |
//! | `mod.rs` | one replica as the server and its owner see it |
//! | `outlook.rs` | its state for clients and operators |
//! | `node.rs`, `entries.rs` | the library, and its storage |
//! | `writes.rs`, `log.rs` | the order of writes and messages, and the layout of the log |
//! | `shared_log.rs`, `reserve.rs` | syncs that several groups or several rounds share |
//! | `leader.rs`, `seating.rs` | rounds and stepdowns, and changes of the membership |
//! | `frames.rs`, `peers.rs` | the encoding of messages, and what they tell of their senders |

mod entries;
mod frames;
pub(crate) mod fuzzing;
mod leader;
mod log;
mod node;
mod outlook;
mod peers;
mod reserve;
mod seating;
mod shared_log;
#[cfg(test)]
mod tests;
mod writes;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;

use bytes::Bytes;
use raft::eraftpb::MessageType;

pub(crate) use self::entries::Memory;
pub(crate) use self::frames::group_of;
pub use self::frames::pledge_in;
use self::frames::{Body, Envelope, Sender};
use self::leader::Leader;
use self::log::Place;
pub(crate) use self::log::{Lease, Log, LogFile};
use self::node::{Contradiction, Node};
pub(crate) use self::outlook::{Position, group_name};
use self::peers::Peers;
use self::reserve::Reserve;
pub(crate) use self::shared_log::SharedLog;
use crate::api::{MILLISECOND, SECOND};
use crate::format::{Checkpoint, Membership};
use crate::interface::{Frame, Member, Mutant, Nanos, Pledge, ReplicaStatus, Rule};
use crate::runtime::{Panic, Runtime};

/// Time between two calls of [`Group::tick`].
pub(crate) const TICK: Nanos = 100 * MILLISECOND;

/// Duration of a write from which its replica is unfit.
const SLOW_WRITE: Nanos = 5 * SECOND;

/// Time between two invitations of a member that has no seat.
const INVITATION_PERIOD: Nanos = 500 * MILLISECOND;

/// Number of kinds of mail. Of each kind, only the newest message of a member waits.
const MAIL_KINDS: u8 = 8;

/// The needed index of a replica that must take the state of its leader, even an earlier one.
const DIVERGED: u64 = u64::MAX;

/// A group that the server and a task use in turn. No borrow may last while the task waits.
pub(crate) type SharedGroup = Rc<RefCell<Group>>;

/// A committed entry.
pub(crate) struct Committed {
    pub(crate) term: u64,
    /// The new members, if the entry changes them.
    pub(crate) members: Option<Membership>,
    /// What the leader has proposed, which is empty in the entries of the group itself.
    pub(crate) effects: Bytes,
}

/// Why a stream ends on this member.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dismissal {
    Deleted,
    /// It may go on elsewhere or later, so its consumers are not deleted.
    Unassigned,
}

/// What decides whether a replica is fit to lead, apart from its log and its clock.
#[derive(Default)]
pub(crate) struct Condition {
    /// Whether the owner has all that it needs to serve.
    pub(crate) is_ready: bool,
    /// Start of the owner's running write.
    pub(crate) writing_since: Option<Nanos>,
    /// Bytes that the disk lacks before it takes further messages.
    pub(crate) missing_bytes: u64,
    /// Bytes that the owner's running catch-up has fetched.
    pub(crate) staged_bytes: Option<u64>,
    /// Whether the server is about to stop.
    pub(crate) is_draining: bool,
    /// Whether the first reign must wait, because the group is still growing.
    pub(crate) is_held: bool,
    /// Why the owner must end.
    pub(crate) dismissal: Option<Dismissal>,
    /// Whether followers learn of each commit at once, and not with the next entry or heartbeat.
    pub(crate) announces_commits: bool,
    /// The last index that the owner has applied.
    pub(crate) applied: u64,
    /// Term and index of the owner's state, which a retired id leaves behind. `None` while it
    /// loads.
    pub(crate) place: Option<(u64, u64)>,
    /// The revision of the stream that the owner has applied.
    pub(crate) applied_revision: u64,
    /// The revision from which the wanted members come, if there is a catalogue.
    pub(crate) assigned_revision: Option<u64>,
    /// The term with which the last rescue has begun, or 0. A replica with an older log retires.
    pub(crate) era: u64,
    /// Whether this replica becomes the first voter of that era instead.
    pub(crate) is_rescuer: bool,
    /// The id of a replica that retires, unless it has a vote.
    pub(crate) barred: Option<u64>,
    /// Index of an entry that erases messages, until no log has them any more. Otherwise 0.
    pub(crate) erasure: u64,
}

/// One replica of a group. The server passes it frames, ticks and the ends of writes, so it votes
/// and appends even while its *owner*, which applies the entries, waits for the disk.
pub(crate) struct Group {
    runtime: Rc<Runtime>,
    id: u64,
    own_member: Member,
    wanted: Vec<Member>,
    memory: Memory,
    /// The node, unless the log is closed.
    node: Option<Node>,
    leader: Option<Leader>,
    peers: Peers,
    condition: Condition,
    /// Whether a write of the log runs, perhaps of one that is closed.
    is_writing: bool,
    /// Whether the next start must draw a new id.
    is_retired: bool,
    failure: Option<String>,
    /// The member that has last spoken as a leader.
    leading_member: Option<Member>,
    /// The index that this replica needs before that leader has entries for it.
    needed_index: u64,
    /// The committed indexes in the last two heartbeats, the older one first.
    announced: Option<[u64; 2]>,
    /// The members in the last checkpoint.
    saved_members: Membership,
    /// Ticks since this replica has heard a leader.
    leaderless_ticks: u32,
    invites_at: Nanos,
    mail: BTreeMap<(u8, Member), Bytes>,
    frames: Vec<Frame>,
    reserve: Reserve,
    /// What the owner could know at the last [`take_news`](Self::take_news).
    known: ([u64; 5], [bool; 14]),
}

/// The calls of the server.
impl Group {
    /// Creates a closed replica. All groups of a member share one `memory`.
    pub(crate) fn new(runtime: Rc<Runtime>, id: u64, memory: Memory) -> Self {
        Self {
            own_member: runtime.server_name().into(),
            runtime,
            id,
            wanted: Vec::new(),
            memory,
            node: None,
            leader: None,
            peers: Peers::default(),
            condition: Condition::default(),
            is_writing: false,
            is_retired: false,
            failure: None,
            leading_member: None,
            needed_index: 0,
            announced: None,
            saved_members: Membership::default(),
            leaderless_ticks: 0,
            invites_at: 0,
            mail: BTreeMap::new(),
            frames: Vec::new(),
            reserve: Reserve::default(),
            known: Default::default(),
        }
    }

    /// Sets the members that should have replicas.
    pub(crate) fn assign(&mut self, members: Vec<Member>) {
        self.wanted = members;
    }

    pub(crate) fn condition(&mut self) -> &mut Condition {
        &mut self.condition
    }

    /// Makes a change, and does all that follows from it. A panic takes only this replica offline.
    fn change(&mut self, change: impl FnOnce(&mut Self) -> Result<(), String>) {
        let result = Panic::catch(|| change(self).and_then(|()| self.advance()));
        if let Err(reason) = result.unwrap_or_else(|panic| Err(panic.to_string())) {
            self.fail(reason);
        }
    }

    /// Changes the node, if the log is open.
    fn change_node(&mut self, change: impl FnOnce(&mut Node, Option<&mut Leader>)) {
        self.change(|group| {
            if let Some(node) = &mut group.node {
                change(node, group.leader.as_mut());
            }
            Ok(())
        });
    }

    fn advance(&mut self) -> Result<(), String> {
        let sender = self.sender();
        let Some(node) = &mut self.node else {
            return Ok(());
        };
        node.advance()?;
        let term = node.raft().term;
        self.leader
            .take_if(|it| !node.is_leader() || it.term() != term);
        if node.is_leader() {
            if self.condition.announces_commits {
                node.announce_commits();
            }
            self.needed_index = 0;
            self.peers.note(&self.own_member, sender, &self.runtime);
            let leader = self
                .leader
                .get_or_insert_with(|| Leader::new(term, self.runtime.now()));
            // An old copy of the catalogue must not undo a move that the stream has confirmed.
            let Condition {
                applied,
                applied_revision,
                assigned_revision,
                ..
            } = self.condition;
            let is_valid = assigned_revision.is_none_or(|it| {
                it >= applied_revision && (leader.reign() != 0 || applied == node.settled())
            });
            let seated = (!is_valid)
                .then(|| Vec::from_iter(node.members().0.iter().map(|it| it.member.clone())));
            leader.advance(
                node,
                &self.peers,
                seated.as_ref().unwrap_or(&self.wanted),
                &self.runtime,
            );
            node.advance()?;
        }
        for (to, body) in node.take_messages() {
            self.send_to_replica(to, body);
        }
        Ok(())
    }

    fn is_disk_slow(&self) -> bool {
        let log = self
            .node
            .as_ref()
            .and_then(|it| it.writes().running_since());
        log.into_iter()
            .chain(self.condition.writing_since)
            .any(|start| self.runtime.now() - start > SLOW_WRITE)
    }

    fn sender(&self) -> Sender {
        let can_write = self
            .node
            .as_ref()
            .is_some_and(|it| !it.writes().has_failed())
            && !self.is_disk_slow();
        Sender {
            replica: self.replica(),
            is_fit: can_write && self.condition.is_ready && !self.condition.is_draining,
            has_room: self.condition.missing_bytes == 0,
            time_of_day: self.runtime.time_of_day(),
        }
    }

    fn send(&mut self, member: Member, to: u64, body: Body) {
        // A replica's id must be in its log before another member sees it.
        if self
            .node
            .as_ref()
            .is_some_and(|it| it.writes().synced_term().is_some())
        {
            let flow = match &body {
                Body::Raft(it) if it.msg_type == MessageType::MsgAppend => Some(self.id),
                Body::Mail(_) => Some(!self.id),
                _ => None,
            };
            let bytes = Envelope {
                group: self.id,
                to,
                sender: self.sender(),
                body,
            }
            .encode();
            let frame = Frame {
                member,
                flow,
                bytes,
            };
            if flow != Some(self.id) {
                return self.frames.push(frame);
            }
            let is_spare = self.may_hold_back()
                && self
                    .node
                    .as_ref()
                    .is_some_and(|it| reserve::is_spare(to, it, &self.peers));
            self.reserve
                .send(frame, is_spare, self.runtime.now(), &mut self.frames);
        }
    }

    /// Returns whether appends may wait in the [`Reserve`].
    fn may_hold_back(&self) -> bool {
        self.may_serve() && self.reign() != 0 && !self.condition.announces_commits
    }

    /// Returns when [`take_output`](Self::take_output) has further frames without any input.
    pub(crate) fn next_output(&self) -> Nanos {
        self.reserve.due()
    }

    fn send_to_replica(&mut self, to: u64, body: Body) {
        let Some(node) = &mut self.node else {
            return;
        };
        let seat = node.members().seat(to);
        if matches!(&body, Body::Raft(it) if !it.entries.is_empty())
            && seat.is_some_and(|it| self.peers.is_full(it))
            && node.members().has_majority(|it| self.peers.has_room(it))
        {
            self.runtime.reach(Rule::Withheld);
            node.note_unreachable(to);
        } else if let Some(member) = seat
            .map(|it| &it.member)
            .or(self.peers.member_with(to))
            .cloned()
        {
            self.send(member, to, body);
        }
    }

    pub(crate) fn tick(&mut self) {
        let now = self.runtime.now();
        self.peers.forget_silent(now);
        self.leaderless_ticks = self
            .heard_leader()
            .map_or(self.leaderless_ticks.saturating_add(1), |_| 0);
        if self.must_retire() {
            self.is_retired = true;
            self.close();
        }
        if self.is_disk_slow() {
            self.runtime.reach(Rule::SlowDisk);
        }
        self.change_node(|node, leader| {
            if let Some(leader) = leader {
                leader.seating().tick(node);
            }
            node.tick();
        });
        self.invite();
    }

    /// Returns the number of ticks that may be passed at once, unless anything else happens before.
    /// Visiting many idle groups at each tick would cost more than their heartbeats.
    pub(crate) fn calm_ticks(&self) -> u64 {
        let is_calm = self
            .leader
            .as_ref()
            .is_none_or(|it| it.may_serve() && it.is_round_over())
            && self.condition.erasure == 0;
        self.node
            .as_ref()
            .filter(|_| is_calm)
            .map_or(1, Node::calm_ticks)
    }

    /// Notes that all connections to a member have ended, as they do when its process dies.
    pub(crate) fn note_lost_member(&mut self, member: &Member) {
        self.change_node(|node, leader| match leader {
            Some(leader) => leader.note_lost_member(),
            None => node.note_lost_member(member),
        });
    }

    /// Returns whether the replica may write to the shared log. Its group must survive the loss of
    /// that file.
    pub(crate) fn may_share_log(&self) -> bool {
        !self.condition.is_draining
            && self
                .node
                .as_ref()
                .is_some_and(|it| it.members().voters().count() > 2)
    }

    /// Lets the replica write to its own log, which ends its lease.
    pub(crate) fn end_lease(&mut self) {
        self.change_node(|node, _| node.demand_write());
    }

    /// Lets a new group grow without waiting for its ticks.
    pub(crate) fn hurry(&mut self) {
        self.change_node(|node, _| node.hurry());
        self.invites_at = 0;
        self.invite();
    }

    /// Asks the wanted members without a seat for their ids, if that is due.
    fn invite(&mut self) {
        let now = self.runtime.now();
        if let Some(node) = self
            .node
            .as_ref()
            .filter(|it| it.is_established() && self.invites_at <= now)
        {
            self.invites_at = now + INVITATION_PERIOD;
            let absent = self
                .wanted
                .iter()
                .filter(|it| node.members().seat_of(it).is_none());
            for member in Vec::from_iter(absent.cloned()) {
                self.send(member, 0, Body::Invite);
            }
        }
    }

    /// Handles a frame. One that is malformed is ignored.
    pub(crate) fn receive(&mut self, frame: &Frame) {
        if let Some(envelope) = Envelope::decode(&frame.bytes) {
            self.change(|group| {
                group.handle(&frame.member, envelope);
                Ok(())
            });
        }
    }

    fn handle(
        &mut self,
        member: &Member,
        Envelope {
            to, sender, body, ..
        }: Envelope,
    ) {
        let Some(node) = &mut self.node else {
            return;
        };
        let is_elsewhere = |replica| {
            node.members()
                .seat(replica)
                .is_some_and(|it| it.member != *member)
        };
        if is_elsewhere(sender.replica) || *member == self.own_member {
            return;
        }
        self.peers.note(member, sender, &self.runtime);
        match (body, &mut self.leader) {
            (Body::Mail(bytes), _) => {
                if let Some(kind) = bytes.first().filter(|it| **it < MAIL_KINDS) {
                    self.mail.insert((*kind, member.clone()), bytes);
                }
            }
            (Body::NotHere(0), Some(_)) => node.hurry(),
            (Body::NotHere(replica), Some(leader)) if !is_elsewhere(replica) => {
                leader.seating().note_retired(replica, node)
            }
            (Body::Leave, Some(leader)) => leader.seating().note_leaving(sender.replica),
            (Body::NotHere(_) | Body::Leave, _) => {}
            (Body::Invite, _) => {
                self.leading_member = Some(member.clone());
                self.send(member.clone(), 0, Body::NotHere(0));
            }
            _ if to != node.id() => self.send(member.clone(), 0, Body::NotHere(to)),
            (Body::Behind { term, .. } | Body::Diverged(term), _) if term < node.raft().term => {}
            (Body::Behind { term, index }, _) => {
                self.leading_member = Some(member.clone());
                if self.needed_index != DIVERGED {
                    self.needed_index = index;
                }
                if !self.runtime.has_mutant(Mutant::UnreportedSnapshot) {
                    node.report_commit(sender.replica, term);
                }
            }
            (Body::Raft(message), _) => {
                if message.msg_type == MessageType::MsgHeartbeat && message.term >= node.raft().term
                {
                    self.announced = Some([
                        self.announced.map_or(message.index, |it| it[1]),
                        message.index,
                    ]);
                    self.leading_member = Some(member.clone());
                }
                match node.step(*message) {
                    Ok(()) => {}
                    Err(Contradiction::Forgotten) => self.retire(Rule::RetireForLeader),
                    Err(Contradiction::Diverged) => self.needed_index = DIVERGED,
                }
            }
            (Body::Diverged(_), _) => self.needed_index = DIVERGED,
        }
    }

    /// Ends a reign before it can use a clock that has been set. The next one compares the clocks
    /// anew.
    pub(crate) fn note_clock_step(&mut self) {
        self.peers = Peers::default();
        self.leader = None;
        self.change_node(|node, _| node.abort_transfer());
    }

    /// Passes the leadership to another voter, if this replica has it.
    pub(crate) fn step_down(&mut self, preferred: Option<&str>) {
        if let (Some(node), Some(leader)) = (&self.node, &mut self.leader) {
            leader.step_down(
                preferred,
                node,
                &self.peers,
                &self.wanted,
                self.runtime.now(),
            );
        }
    }

    /// Passes the frames so far to `send`. Returns the next write of the log, if one is due. The
    /// caller must run it, and call [`end_write`](Self::end_write).
    pub(crate) fn take_output(&mut self, send: impl FnMut(Frame)) -> Option<(LogFile, Log)> {
        self.change(|_| Ok(()));
        if self.reserve.due() <= self.runtime.now() || !self.may_hold_back() {
            self.reserve.release(self.runtime.now(), &mut self.frames);
        }
        self.frames.drain(..).for_each(send);
        if (1..=self.synced_start()).contains(&self.condition.erasure)
            && self.memory.shared_log.borrow_mut().clean(self.id)
        {
            self.condition.erasure = 0;
        }
        self.node
            .as_mut()?
            .begin_write()
            .inspect(|_| self.is_writing = true)
    }

    /// Ends the write of the log. `None` stands for a failure.
    pub(crate) fn end_write(&mut self, file: Option<LogFile>) {
        self.is_writing = false;
        let is_first = self
            .node
            .as_ref()
            .is_some_and(|it| it.writes().synced_term().is_none());
        self.change_node(|node, _| node.end_write(file));
        if is_first {
            // The leader need not wait for its next heartbeat to find this replica.
            for member in self.other_members() {
                self.send(member, 0, Body::NotHere(0));
            }
        }
    }

    /// Returns whether the owner needs a turn, because something has changed for it since the last
    /// call.
    pub(crate) fn take_news(&mut self) -> bool {
        let numbers = [
            self.committed(),
            self.reign(),
            self.synced_start(),
            self.needed_index,
            self.condition.erasure,
        ];
        let flags = [
            self.is_leader(),
            self.may_serve(),
            self.is_round_over(),
            self.is_closed(),
            self.is_crowded(),
            self.is_long(),
            self.has_room(),
            self.condition.missing_bytes > 0,
            self.is_writing && self.is_closed(),
            self.leading_member.is_some(),
            !self.mail.is_empty(),
            self.condition.is_held,
            self.condition.dismissal.is_some(),
            self.must_rescue(),
        ];
        std::mem::replace(&mut self.known, (numbers, flags)) != (numbers, flags)
    }

    /// Returns whether the running round takes so long that others must not wait for this stream.
    pub(crate) fn is_stalled(&self) -> bool {
        self.leader
            .as_ref()
            .is_some_and(|it| it.is_stalled(self.runtime.now()))
    }

    /// Returns whether another replica may handle the input that this one gets.
    pub(crate) fn may_have_other_leader(&self) -> bool {
        self.leader
            .as_ref()
            .is_none_or(|it| it.may_have_successor(self.runtime.now()))
    }

    /// Returns the state, without that of the owner.
    pub(crate) fn status(&self) -> ReplicaStatus {
        let mut status = ReplicaStatus {
            failure: self.failure.clone(),
            is_serving: self.reign() != 0,
            ..ReplicaStatus::default()
        };
        if let Some(node) = &self.node {
            status.log = Some(Pledge {
                replica: node.id(),
                term: node.raft().term,
                vote: node.raft().vote,
                index: node.last(),
            });
            status.seats.clone_from(&node.members().0);
            status.cached_bytes = node.entries().bytes_after(0);
            if node.is_established() {
                status.entries_in_flight = node.last() - node.settled();
            }
        }
        status
    }
}

/// The calls of the owner.
impl Group {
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
            && !self.memory.shared_log.borrow().is_read()
        {
            return Err(io::Error::other("it needs the unreadable file shared/log"));
        }
        let mut found = own.and_then(|it| {
            self.memory
                .shared_log
                .borrow()
                .complete(self.id, it, &runtime)
        });
        if std::mem::take(&mut self.needed_index) == DIVERGED
            && let Some(log) = &mut found
        {
            runtime.reach(Rule::Diverged);
            log.go_back_to(checkpoint);
        }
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
        self.condition.erasure = 1;
        let log = log.unwrap_or_else(|| Log::new(&runtime));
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

    /// Returns whether [`open`](Self::open) may be called, because the read of the shared log has
    /// ended.
    pub(crate) fn may_open(&self) -> bool {
        self.memory.shared_log.borrow().is_tried()
    }

    /// Stops the replica as a crash would.
    pub(crate) fn close(&mut self) {
        self.node = None;
        self.leader = None;
    }

    fn retire(&mut self, rule: Rule) {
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

    pub(crate) fn is_writing(&self) -> bool {
        self.is_writing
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
        if index < node.writes().checkpoint() {
            return self.retire(Rule::RetireForCheckpoint);
        }
        node.note_checkpoint(Place {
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

    /// Returns the index up to which the log on the disk has no entries.
    pub(crate) fn synced_start(&self) -> u64 {
        self.node
            .as_ref()
            .map_or(0, |it| it.writes().synced_start())
    }

    pub(crate) fn last(&self) -> u64 {
        self.node.as_ref().map_or(0, Node::last)
    }

    pub(crate) fn committed(&self) -> u64 {
        self.node.as_ref().map_or(0, Node::settled)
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

    /// Returns whether memory needs a checkpoint of this replica before it takes further entries.
    pub(crate) fn is_crowded(&self) -> bool {
        self.node.as_ref().is_some_and(Node::is_crowded)
    }

    /// Returns whether the log of this replica, or those of all groups, are long enough for a
    /// checkpoint.
    pub(crate) fn is_long(&self) -> bool {
        self.node.as_ref().is_some_and(Node::is_long)
    }

    /// Returns whether the leader no longer has the entries that this replica needs.
    pub(crate) fn is_behind(&self) -> bool {
        self.leader.is_none()
            && self
                .node
                .as_ref()
                .is_some_and(|it| it.raft().raft_log.committed < self.needed_index)
    }

    /// Returns whether the log has got an entry since it was opened.
    pub(crate) fn has_appended(&self) -> bool {
        self.node.as_ref().is_some_and(Node::has_appended)
    }

    /// Returns the other member that has last spoken as a leader.
    pub(crate) fn leading_member(&self) -> Option<Member> {
        self.leading_member
            .clone()
            .filter(|_| self.leader.is_none())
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
                .chain(&self.wanted)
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

    /// Returns whether the owner must make this replica the first voter of a new era.
    pub(crate) fn must_rescue(&self) -> bool {
        self.condition.is_rescuer
            && self
                .condition
                .place
                .is_some_and(|(term, _)| (1..self.condition.era).contains(&term))
    }

    /// Treats the whole log as committed. Only a rescue may do that.
    pub(crate) fn commit_all(&mut self) {
        self.change_node(|node, _| node.commit_all());
    }

    /// Ends the owner, and stops the replica at once.
    pub(crate) fn dismiss(&mut self, dismissal: Dismissal) {
        self.condition.dismissal = Some(dismissal);
        self.close();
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

    /// Returns whether this replica leads, and is not stepping down.
    pub(crate) fn may_serve(&self) -> bool {
        self.leader.as_ref().is_some_and(Leader::may_serve)
    }

    /// Returns whether a reign may start. A new stream has had none so far.
    pub(crate) fn may_begin_reign(&self, is_new: bool) -> bool {
        self.may_serve() && !self.condition.is_draining && !(is_new && self.condition.is_held)
    }

    /// Returns whether the disks of this leader and of a majority have room for further messages.
    pub(crate) fn has_room(&self) -> bool {
        self.condition.missing_bytes == 0
            && self
                .node
                .as_ref()
                .is_some_and(|it| it.members().has_majority(|it| !self.peers.is_full(it)))
    }

    /// Starts a reign if this replica may serve, and the owner has `applied` the whole log.
    pub(crate) fn begin_reign(&mut self, applied: u64) -> Option<u64> {
        let is_complete =
            applied == self.last() || self.runtime.has_mutant(Mutant::LeaderServesEarly);
        let leader = self
            .leader
            .as_mut()
            .filter(|it| it.may_serve() && is_complete)?;
        leader.set_reign(self.runtime.random().max(1));
        Some(leader.reign())
    }

    /// Returns the id of the present reign of this replica, or 0.
    pub(crate) fn reign(&self) -> u64 {
        self.leader.as_ref().map_or(0, Leader::reign)
    }

    /// Ends the reign, because the owner has stopped serving. Its last entry may still be
    /// committed.
    pub(crate) fn end_reign(&mut self) {
        if let Some(leader) = &mut self.leader {
            leader.set_reign(0);
        }
    }

    /// Starts a round, which is a read if it has no effects. It does nothing if `reign` has ended.
    pub(crate) fn begin_round(&mut self, reign: u64, effects: Option<Vec<u8>>) {
        let runtime = self.runtime.clone();
        self.change_node(|node, leader| {
            if let Some(leader) = leader.filter(|it| it.reign() == reign) {
                leader.begin_round(effects, node, &runtime);
            }
        });
        // The end of this round is news, even if no call has seen it running.
        self.known = Default::default();
    }

    /// Returns whether a majority has confirmed the last round of the present reign.
    pub(crate) fn is_round_over(&self) -> bool {
        self.leader.as_ref().is_some_and(Leader::is_round_over)
    }
}
