//! A *group*: the replicas that agree on one log. Only this module names the library `raft`. It
//! depends on no stream, and starts no job.
//!
//! Each side tells a [`Group`] one value: the member its [`Assignment`], and the stream its
//! [`OwnerState`]. The stream reads an [`OwnerView`]. The health is that of the whole member.
//!
//! | file | content |
//! | --- | --- |
//! | `mod.rs`, `owner.rs` | one replica as the server sees it, and as its stream does |
//! | `outlook.rs` | its state for clients and operators |
//! | `node.rs`, `entries.rs` | the library, and its storage |
//! | `writes.rs`, `log.rs` | the order of writes and messages, and the layout of the log |
//! | `shared_log.rs`, `delayed.rs` | syncs that several groups or several rounds share |
//! | `leader.rs`, `seating.rs` | rounds and stepdowns, and changes of the membership |
//! | `sleep.rs`, `beats.rs` | idle groups, and what replaces their heartbeats |
//! | `frames.rs`, `peers.rs` | the encoding of messages, and what they tell of their senders |

mod beats;
mod delayed;
mod entries;
mod frames;
pub(crate) mod fuzzing;
mod leader;
mod log;
mod node;
mod outlook;
mod owner;
mod peers;
mod seating;
pub(crate) mod shared_log;
mod sleep;
#[cfg(test)]
mod tests;
mod writes;

use std::cell::RefCell;
use std::collections::BTreeMap;

use std::rc::Rc;

use bytes::Bytes;
use raft::eraftpb::MessageType;

pub(crate) use self::beats::{News, Order};
use self::delayed::DelayedFrames;
pub(crate) use self::entries::Memory;
pub(crate) use self::frames::group_of;
pub use self::frames::pledge_in;
use self::frames::{Body, Envelope, Sender};
use self::leader::{Facts, Leader};
pub(crate) use self::log::{Lease, Log, LogFile};
use self::node::{Contradiction, Node};
pub(crate) use self::outlook::{Position, group_name};
pub(crate) use self::owner::{CatchUpState, Committed, OwnerState, OwnerView};
use self::peers::Peers;

use self::sleep::Rest;
use crate::api::MILLISECOND;
use crate::format::Membership;
use crate::interface::{Frame, Member, Mutant, Nanos, Pledge, ReplicaStatus, Rule};
use crate::runtime::{Panic, Runtime};
use crate::services::Services;

/// Time between two calls of [`Group::tick`].
pub(crate) const TICK: Nanos = 100 * MILLISECOND;

/// Time between two invitations of a member that has no seat.
const INVITATION_PERIOD: Nanos = 500 * MILLISECOND;

/// Number of kinds of mail. Of each kind, only the newest message of a member waits.
const MAIL_KINDS: u8 = 14;

/// The first kind of the short mail that keeps its order with votes, and waits behind no entries.
pub(crate) const URGENT_MAIL: u8 = 12;

/// The needed index of a replica that must take the state of its leader, even an earlier one.
const DIVERGED: u64 = u64::MAX;

/// A group that the server and a task use in turn. No borrow may last while the task waits.
pub(crate) type SharedGroup = Rc<RefCell<Group>>;

/// Why a stream ends on this member.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dismissal {
    Deleted,
    /// It may go on elsewhere or later, so its consumers are not deleted.
    Unassigned,
}

/// What the member wants of a group.
#[derive(Default)]
pub(crate) struct Assignment {
    /// The members that should have replicas.
    pub(crate) members: Vec<Member>,
    /// The revision of the stream from which `members` come, if the catalogue has one.
    pub(crate) revision: Option<u64>,
    /// The term with which the last rescue has begun, or 0. A replica with an older log retires.
    pub(crate) era: u64,
    /// Whether this replica becomes the first voter of that era instead.
    pub(crate) is_rescuer: bool,
    /// The id of a replica that retires, unless it has a vote.
    pub(crate) barred: Option<u64>,
    /// Whether the first reign must wait, because the group is still growing.
    pub(crate) is_held: bool,
    /// Whether followers learn of each commit at once, and not with the next entry or heartbeat.
    pub(crate) announces_commits: bool,
}

/// One replica of a group. The server passes it frames, ticks and the ends of writes, so it votes
/// and appends even while its *owner*, which applies the entries, waits for the disk.
pub(crate) struct Group {
    services: Rc<Services>,
    runtime: Rc<Runtime>,
    id: u64,
    own_member: Member,
    assignment: Assignment,
    owner: OwnerState,
    memory: Memory,
    /// The node, unless the log is closed.
    node: Option<Node>,
    leader: Option<Leader>,
    peers: Peers,
    rest: Rest,
    /// Whether the server is about to stop.
    is_draining: bool,
    dismissal: Option<Dismissal>,
    /// Whether the owner has begun a reign, and has not ended it yet.
    is_owner_serving: bool,
    /// Index of an entry that erases messages, until no log has them any more.
    erasure: Option<u64>,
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
    delayed: DelayedFrames,
    /// What the owner could know at the last [`take_news`](Self::take_news).
    known: Option<OwnerView>,
}

/// The calls of the server.
impl Group {
    /// Creates a closed replica. All groups of a member share one `memory`.
    pub(crate) fn new(services: Rc<Services>, id: u64, memory: Memory) -> Self {
        Self {
            own_member: services.runtime().server_name().into(),
            runtime: services.runtime().clone(),
            services,
            id,
            assignment: Assignment::default(),
            owner: OwnerState::default(),
            memory,
            node: None,
            leader: None,
            peers: Peers::default(),
            rest: Rest::Awake(0),
            is_draining: false,
            dismissal: None,
            is_owner_serving: false,
            erasure: None,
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
            delayed: DelayedFrames::default(),
            known: None,
        }
    }

    pub(crate) fn assign(&mut self, assignment: Assignment) {
        self.assignment = assignment;
    }

    /// Lets the replica hand over, and begin no reign, because the server is about to stop.
    pub(crate) fn drain(&mut self) {
        self.is_draining = true;
    }

    /// Ends the owner, and stops the replica at once.
    pub(crate) fn dismiss(&mut self, dismissal: Dismissal) {
        self.dismissal = Some(dismissal);
        self.close();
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
            if self.assignment.announces_commits {
                node.announce_commits();
            }
            self.needed_index = 0;
            self.peers.note(&self.own_member, sender, &self.runtime);
            let leader = self
                .leader
                .get_or_insert_with(|| Leader::new(term, self.runtime.now()));
            // An old copy of the catalogue must not undo a move that the stream has confirmed.
            let is_valid = self.assignment.revision.is_none_or(|it| {
                it >= self.owner.revision
                    && (leader.reign() != 0 || self.owner.applied == Some(node.settled()))
            });
            let seated = (!is_valid)
                .then(|| Vec::from_iter(node.members().0.iter().map(|it| it.member.clone())));
            let facts = Facts {
                peers: &self.peers,
                wanted: seated.as_ref().unwrap_or(&self.assignment.members),
                is_held: self.assignment.is_held,
                health: &self.services.health(),
                runtime: &self.runtime,
            };
            leader.advance(node, &facts);
            node.advance()?;
        }
        for (to, body) in node.take_messages() {
            self.send_to_replica(to, body);
        }
        Ok(())
    }

    /// Returns whether the member, or the catch-up of this replica, lacks room for messages.
    fn lacks_room(&self) -> bool {
        self.services.health().missing_bytes() > 0
            || self.owner.catch_up.is_some_and(|it| it.lacks_room)
    }

    fn sender(&self) -> Sender {
        let can_write = self
            .node
            .as_ref()
            .is_some_and(|it| !it.writes().has_failed());
        let is_ill = self.services.health().own().is_ill();
        Sender {
            replica: self.replica(),
            is_fit: can_write && !is_ill && self.owner.is_ready && !self.is_draining,
            has_room: !self.lacks_room(),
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
                Body::Mail(it) if it.first() < Some(&URGENT_MAIL) => Some(!self.id),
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
                    .is_some_and(|it| delayed::is_spare(to, it, &self.peers));
            self.delayed
                .send(frame, is_spare, self.runtime.now(), &mut self.frames);
        }
    }

    /// Returns whether appends may wait in the [`DelayedFrames`].
    fn may_hold_back(&self) -> bool {
        self.leader
            .as_ref()
            .is_some_and(|it| it.may_serve() && it.reign() != 0)
            && !self.assignment.announces_commits
    }

    /// Returns when [`take_output`](Self::take_output) has further frames without any input.
    pub(crate) fn next_output(&self) -> Nanos {
        self.delayed.due()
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
        if self.is_asleep() {
            return;
        }
        let now = self.runtime.now();
        self.peers.forget_silent(now);
        self.leaderless_ticks = self
            .heard_leader()
            .map_or(self.leaderless_ticks.saturating_add(1), |_| 0);
        if self.must_retire() {
            self.is_retired = true;
            self.close();
        }
        self.try_to_sleep();
        if self.is_asleep() {
            return;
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
            && self.erasure.is_none();
        self.node
            .as_ref()
            .filter(|_| is_calm)
            .map_or(1, Node::calm_ticks)
    }

    /// Notes that all connections to a member have ended, as they do when its process dies.
    pub(crate) fn note_lost_member(&mut self, member: &Member) {
        if self.sleeps_with(member) {
            self.wake();
        }
        self.change_node(|node, leader| match leader {
            Some(leader) => leader.note_lost_member(),
            None => node.note_lost_member(member),
        });
    }

    /// Returns whether the replica may write to the shared log. Its group must survive the loss of
    /// that file.
    pub(crate) fn may_share_log(&self) -> bool {
        !self.is_draining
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
                .assignment
                .members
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
            self.wake();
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
        self.wake();
        self.peers = Peers::default();
        self.leader = None;
        self.change_node(|node, _| node.abort_transfer());
    }

    /// Begins to pass the leadership to a fit voter, if this replica has it. Returns whether it
    /// does.
    pub(crate) fn step_down(&mut self, successor: Option<&str>) -> bool {
        let Some((node, leader)) = self.node.as_ref().zip(self.leader.as_mut()) else {
            return false;
        };
        let facts = Facts {
            peers: &self.peers,
            wanted: &self.assignment.members,
            is_held: self.assignment.is_held,
            health: &self.services.health(),
            runtime: &self.runtime,
        };
        leader.step_down(successor, node, &facts)
    }

    /// Passes the frames so far to `send`. Returns the next write of the log, if one is due. The
    /// caller must run it, and call [`end_write`](Self::end_write).
    pub(crate) fn take_output(&mut self, send: impl FnMut(Frame)) -> Option<(LogFile, Log)> {
        self.change(|_| Ok(()));
        self.check_sleep();
        if self.delayed.due() <= self.runtime.now() || !self.may_hold_back() {
            self.delayed.release(self.runtime.now(), &mut self.frames);
        }
        self.frames.drain(..).for_each(send);
        let synced_start = self
            .node
            .as_ref()
            .map_or(0, |it| it.writes().synced_start());
        if self.erasure.is_some_and(|it| it <= synced_start)
            && self.services.shared_log().clean(self.id, &self.runtime)
        {
            self.erasure = None;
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
        let view = Some(self.view());
        std::mem::replace(&mut self.known, view) != view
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
                // A change of the members is in flight until the library has applied it.
                let end = match node.open_changes().next() {
                    Some(_) => node.settled(),
                    None => node.raft().raft_log.committed,
                };
                status.entries_in_flight = node.last() - end;
            }
        }
        status
    }
}
