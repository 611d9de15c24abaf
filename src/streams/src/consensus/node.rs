//! One node of the library, and our duties towards it. REPLICATION.md lists them.

use std::collections::BTreeMap;
use std::rc::Rc;

use raft::eraftpb::{ConfChange, ConfChangeType, Entry, EntryType, Message, MessageType};
use raft::{Config, ProgressState, Raft, RawNode, StateRole, Storage};

use super::entries::{Entries, Memory};
use super::frames::Body;
use super::log::{Log, LogFile};
use super::writes::{Write, Writes};
use crate::format::{LogPosition, Membership, PAGE_BYTES, Reader, SEGMENT_BYTES};
use crate::interface::{Mutant, Rule};
use crate::runtime::{Runtime, Share};

/// Ticks between two heartbeats.
const HEARTBEAT_TICKS: usize = 5;

/// Fewest ticks without a leader before a campaign. The most are twice as many.
pub(super) const ELECTION_TICKS: usize = 20;

/// Factor by which the campaigns directly after a failed one come sooner. A split vote would
/// otherwise double the outage.
const HURRY: usize = 4;

/// Ticks between the campaigns of two voters whose leader has lost its connections.
const TURN_TICKS: usize = 2;
/// Ticks before a probing append is repeated. The second heartbeat after it does that.
const PROBE_TICKS: usize = 2 * HEARTBEAT_TICKS - 1;

/// Bytes from which an append takes no further entry.
const APPEND_BYTES: usize = 1 << 20;

/// Most appends to one follower that wait for their answers.
const APPENDS_MAX: usize = 64;

/// Bytes of such appends from which fewer are allowed. Each is a copy in the queue of a channel.
const UNANSWERED_BYTES: usize = 16 << 20;

/// Bytes of entries in the memory of all groups from which the large ones take no more.
const CACHED_BYTES_MAX: usize = 64 << 20;

/// Bytes of entries that a group may have after its checkpoint, however many the others have.
const SMALL_GROUP_BYTES: usize = 64 << 10;

/// A sign that somebody has put an older copy of a volume back.
pub(super) enum Contradiction {
    /// This replica lacks entries that it has confirmed.
    Forgotten,
    /// This replica has committed entries that its leader lacks.
    Diverged,
}

/// The state machine of Raft for one replica, with its log.
pub(super) struct Node {
    runtime: Rc<Runtime>,
    raw: RawNode<Entries>,
    writes: Writes,
    /// See [`Memory::unsaved`].
    unsaved: Share,
    /// The members after the last committed entry.
    members: Membership,
    /// Ticks without a leader before the next campaign. The library would draw them without our
    /// seed.
    timeout: usize,
    /// Ticks since the first campaign after the last leader.
    campaign_ticks: usize,
    /// The recent probing appends by receiver, term and index, each with the ticks since it left.
    probes: BTreeMap<[u64; 3], usize>,
    /// Number of the last read that a majority has confirmed.
    confirmed_read: u64,
    has_appended: bool,
    /// Messages that may leave, with their receivers.
    outbox: Vec<(u64, Body)>,
}

/// Returns the one change that leads from the `old` members to the `new` ones.
fn change_between(old: &Membership, new: &Membership) -> Option<ConfChange> {
    let removed = old
        .0
        .iter()
        .filter(|it| new.seat(it.replica).is_none())
        .map(|it| (it.replica, ConfChangeType::RemoveNode));
    let changed = new
        .0
        .iter()
        .filter(|it| !old.0.contains(it))
        .map(|it| match it.is_voter {
            true => (it.replica, ConfChangeType::AddNode),
            false => (it.replica, ConfChangeType::AddLearnerNode),
        });
    let [(node_id, change_type)] = Vec::from_iter(removed.chain(changed))[..] else {
        return None;
    };
    Some(ConfChange {
        node_id,
        change_type,
        ..ConfChange::default()
    })
}

/// Returns the members that an entry sets, if it is a change of the membership.
pub(super) fn members_in(entry: &Entry) -> Option<Membership> {
    Membership::decode(&mut Reader(&entry.context))
}

impl Node {
    /// Starts as a follower. `members` are those at the start of the log.
    pub(super) fn new(
        runtime: Rc<Runtime>,
        file: LogFile,
        log: Log,
        members: Membership,
        memory: &Memory,
    ) -> Result<Self, String> {
        let config = Config {
            id: log.replica,
            applied: log.start.index,
            election_tick: ELECTION_TICKS,
            heartbeat_tick: HEARTBEAT_TICKS,
            max_size_per_msg: runtime.scaled(APPEND_BYTES) as u64,
            max_inflight_msgs: APPENDS_MAX,
            pre_vote: true,
            check_quorum: true,
            skip_bcast_commit: true,
            ..Config::default()
        };
        let writes = Writes::new(file, log.start);
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let raw = RawNode::new(
            &config,
            Entries::new(log, &members, Share::new(&memory.cached)),
            &logger,
        )
        .map_err(|it| it.to_string())?;
        Ok(Self {
            runtime,
            raw,
            writes,
            unsaved: Share::new(&memory.unsaved),
            members,
            timeout: ELECTION_TICKS,
            campaign_ticks: 0,
            probes: BTreeMap::new(),
            confirmed_read: 0,
            has_appended: false,
            outbox: Vec::new(),
        })
    }

    pub(super) fn raft(&self) -> &Raft<Entries> {
        &self.raw.raft
    }

    pub(super) fn id(&self) -> u64 {
        self.raft().id
    }

    pub(super) fn entries(&self) -> &Entries {
        self.raw.store()
    }

    pub(super) fn writes(&self) -> &Writes {
        &self.writes
    }

    pub(super) fn members(&self) -> &Membership {
        &self.members
    }

    pub(super) fn last(&self) -> u64 {
        self.raft().raft_log.last_index()
    }

    /// Returns the last index that is committed, and synced in the own log.
    pub(super) fn settled(&self) -> u64 {
        self.raft().raft_log.applied
    }

    pub(super) fn last_term(&self) -> u64 {
        self.raft().raft_log.last_term()
    }

    pub(super) fn commit_all(&mut self) {
        let last = self.last();
        self.raw.raft.raft_log.commit_to(last);
    }

    /// Returns the changes of the members in the log that are not known to be committed. One that
    /// cannot be read is `None`.
    pub(super) fn open_changes(&self) -> impl Iterator<Item = Option<Membership>> {
        (self.settled() + 1..=self.last())
            .filter_map(|it| self.entries().get(it))
            .filter(|it| it.entry_type != EntryType::EntryNormal)
            .map(members_in)
    }

    pub(super) fn is_leader(&self) -> bool {
        self.raft().state == StateRole::Leader
    }

    /// Returns whether this node leads, and knows all entries that earlier leaders have committed.
    pub(super) fn is_established(&self) -> bool {
        self.is_leader() && self.raft().apply_to_current_term()
    }

    /// Returns the last index that a leader knows to be in the log of a replica.
    pub(super) fn matched(&self, replica: u64) -> u64 {
        self.raft().prs().get(replica).map_or(0, |it| it.matched)
    }

    pub(super) fn confirmed_read(&self) -> u64 {
        self.confirmed_read
    }

    /// Returns whether the log has got an entry since its start.
    pub(super) fn has_appended(&self) -> bool {
        self.has_appended
    }

    /// Returns the bytes of the committed entries after the checkpoint.
    fn unsaved_bytes(&self) -> u64 {
        self.entries().bytes_after(self.writes.checkpoint())
            - self.entries().bytes_after(self.raft().raft_log.committed)
    }

    /// Returns whether the entries of all groups exceed their memory, and a checkpoint here would
    /// help.
    pub(super) fn is_crowded(&self) -> bool {
        self.entries().all_bytes() > self.runtime.scaled(CACHED_BYTES_MAX) as u64
            && self.unsaved_bytes() > self.runtime.scaled(SMALL_GROUP_BYTES) as u64
    }

    /// Returns whether the entries after the checkpoint may stay, however many the others have.
    pub(super) fn is_small(&self) -> bool {
        self.unsaved_bytes() <= self.runtime.scaled(SMALL_GROUP_BYTES).max(PAGE_BYTES) as u64
    }

    /// Drops all entries that the checkpoint has.
    pub(super) fn drop_saved_entries(&mut self) {
        let checkpoint = self.writes.checkpoint();
        self.raw.mut_store().trim(checkpoint, 0);
    }

    /// Notes that the files of the stream have all entries up to a place.
    pub(super) fn note_checkpoint(&mut self, place: LogPosition) {
        if place.index > self.writes.checkpoint() {
            self.writes.start_at(place);
        }
        self.trim();
    }

    /// Drops old entries if memory is short. Those that a follower still needs go last.
    fn trim(&mut self) {
        let limit = self.runtime.scaled(CACHED_BYTES_MAX) as u64;
        let checkpoint = self.writes.checkpoint();
        let start = self.entries().start().index;
        // One that has not answered a new leader may need all. The old leader may be about to stop.
        let unneeded = (self.raft().prs().iter())
            .filter(|(_, it)| self.is_leader() && it.next_idx > start)
            .filter(|(_, it)| it.matched == 0 || it.matched >= start)
            .fold(checkpoint, |least, (_, it)| least.min(it.matched));
        self.raw.mut_store().trim(unneeded, limit / 2);
        self.raw.mut_store().trim(checkpoint, limit - limit / 8);
        self.unsaved.set(self.unsaved_bytes());
    }

    /// Returns whether this group, or all together, have so many entries that a checkpoint is due.
    pub(super) fn is_long(&self) -> bool {
        let are_all_long = self.unsaved.others() > self.runtime.scaled(CACHED_BYTES_MAX) as u64 / 3;
        self.unsaved_bytes()
            > self.runtime.scaled(if are_all_long {
                SMALL_GROUP_BYTES
            } else {
                SEGMENT_BYTES
            }) as u64
            || self.is_crowded()
    }

    pub(super) fn tick(&mut self) {
        self.probes.retain(|_, ticks| {
            *ticks += 1;
            *ticks < PROBE_TICKS
        });
        self.trim();
        self.tell_those_behind();
        if self.raft().leader_id != 0 {
            self.campaign_ticks = 0;
        } else if self.campaign_ticks > 0 || self.raft().state != StateRole::Follower {
            self.campaign_ticks += 1;
        }
        // The library demands that a new leader has synced its whole log.
        if !self.is_leader() && !self.writes.is_idle() {
            return;
        }
        if self.raft().election_elapsed == 0 {
            self.timeout = ELECTION_TICKS + self.runtime.random() as usize % ELECTION_TICKS;
        }
        let is_alone = self.is_only_voter() && !self.is_leader();
        let raft = &mut self.raw.raft;
        if is_alone {
            raft.election_elapsed = self.timeout;
        } else if (1..ELECTION_TICKS).contains(&self.campaign_ticks) {
            raft.election_elapsed += HURRY - 1;
        }
        // The library draws a new timeout after each election, which no seed would repeat.
        raft.set_randomized_election_timeout(self.timeout);
        raft.tick();
    }

    /// Returns the number of ticks of which only the last one can cause anything.
    pub(super) fn calm_ticks(&self) -> u64 {
        let raft = self.raft();
        let ticks = match raft.state {
            _ if !self.writes.is_idle() || raft.leader_id == 0 => 1,
            StateRole::Leader
                if self
                    .members
                    .0
                    .iter()
                    .all(|it| it.is_voter && self.matched(it.replica) == self.last()) =>
            {
                HEARTBEAT_TICKS.saturating_sub(raft.heartbeat_elapsed())
            }
            StateRole::Follower => PROBE_TICKS.saturating_sub(raft.election_elapsed),
            _ => 1,
        };
        ticks.max(1) as u64
    }

    /// Returns whether the next tick of a leader sends heartbeats.
    pub(super) fn is_heartbeat_due(&self) -> bool {
        self.raft().heartbeat_elapsed() + 1 >= HEARTBEAT_TICKS
    }

    /// Lets a follower that has slept count the `ticks` since the last sign of its leader.
    pub(super) fn note_silence(&mut self, ticks: usize) {
        if !self.is_leader() {
            self.raw.raft.election_elapsed = ticks.min(ELECTION_TICKS - 1);
        }
    }

    /// Lets the voters campaign early and in turn if their leader is on a lost member. Its next
    /// message undoes that, and a voter that still hears it refuses the pre-vote.
    pub(super) fn note_lost_member(&mut self, member: &str) {
        if self
            .members
            .seat(self.raft().leader_id)
            .is_some_and(|it| *it.member == *member)
        {
            let earlier = self
                .members
                .voters()
                .filter(|it| *it.member != *member && it.replica < self.id())
                .count();
            self.timeout = ELECTION_TICKS + (TURN_TICKS * (1 + earlier)).min(ELECTION_TICKS - 1);
            self.raw.raft.election_elapsed = ELECTION_TICKS - 1;
        }
    }

    /// Demands a write without new entries.
    pub(super) fn demand_write(&mut self) {
        self.writes.demand(None);
    }

    /// Returns whether a leader knows that a replica takes its appends.
    pub(super) fn is_streaming_to(&self, replica: u64) -> bool {
        self.raft()
            .prs()
            .get(replica)
            .is_some_and(|it| it.state == ProgressState::Replicate)
    }

    fn tell_those_behind(&mut self) {
        for replica in self.entries().take_behind() {
            let body = Body::Behind {
                term: self.raft().term,
                index: self.entries().start().index,
            };
            if self.is_leader() && self.is_term_synced() {
                self.outbox.push((replica, body));
            }
        }
    }

    /// Does at once what a new group would otherwise do at its next heartbeat.
    pub(super) fn hurry(&mut self) {
        if self.is_leader() {
            self.probes.clear();
            self.tell_those_behind();
            self.raw.ping();
        } else if self.is_only_voter() {
            self.tick();
        }
    }

    fn is_only_voter(&self) -> bool {
        self.members.voters().map(|it| it.replica).eq([self.id()])
    }

    /// Lets a leader tell its followers of each commit at once.
    pub(super) fn announce_commits(&mut self) {
        self.raw.skip_bcast_commit(false);
    }

    fn is_term_synced(&self) -> bool {
        self.writes.synced_term() == Some(self.raft().term)
    }

    /// Handles the message of another replica, unless the library could not bear it.
    pub(super) fn step(&mut self, mut message: Message) -> Result<(), Contradiction> {
        let is_synced = self.raft().raft_log.persisted == self.last();
        match message.msg_type {
            _ if message.term < self.raft().term => {}
            // A leader announces only commits that this replica has confirmed.
            MessageType::MsgHeartbeat if message.commit > self.last() => {
                return Err(Contradiction::Forgotten);
            }
            MessageType::MsgHeartbeat
                if message.reject_hint != 0
                    && ![0, message.reject_hint].contains(&self.fingerprint(message.commit)) =>
            {
                return Err(Contradiction::Diverged);
            }
            MessageType::MsgAppend if self.contradicts(&message) => {
                return Err(Contradiction::Diverged);
            }
            MessageType::MsgAppend if self.is_crowded() && !message.entries.is_empty() => {
                self.runtime.reach(Rule::Crowded);
                message.entries.clear();
            }
            // The library would commit entries that it does not have.
            MessageType::MsgAppendResponse
                if message.term == self.raft().term && message.index > self.last() =>
            {
                if self.is_leader() && !message.reject {
                    self.outbox
                        .push((message.from, Body::Diverged(message.term)));
                }
                return Ok(());
            }
            // A pre-vote raises no term. With the commits of a later term, an honest leader of an
            // earlier one would seem to contradict this log.
            MessageType::MsgRequestPreVote if message.term > self.raft().term + 1 => {
                message.commit = 0
            }
            // The library demands that a new leader has synced its whole log.
            MessageType::MsgTimeoutNow | MessageType::MsgRequestVoteResponse if !is_synced => {
                return Ok(());
            }
            _ => {}
        }
        // The only error is an answer from a replica that has left the group.
        let _ = self.raw.step(message);
        Ok(())
    }

    /// Returns a hash of the first bytes of an entry, which name its reign, or 0 if the entry is
    /// gone. A restored volume can vote twice in a term, and two entries can then have one index
    /// and one term.
    fn fingerprint(&self, index: u64) -> u64 {
        let entry = self
            .entries()
            .get(index)
            .filter(|it| it.entry_type == EntryType::EntryNormal);
        entry.map_or(0, |it| {
            crc32fast::hash(&it.data[..it.data.len().min(32)]).into()
        })
    }

    /// Returns whether an append has another term for a committed index.
    fn contradicts(&self, append: &Message) -> bool {
        let entries = append.entries.iter().map(|it| (it.index, it.term));
        let mut committed = [(append.index, append.log_term)]
            .into_iter()
            .chain(entries)
            .take_while(|it| it.0 <= self.raft().raft_log.committed);
        committed.any(|(index, term)| self.entries().term(index).is_ok_and(|own| own != term))
    }

    /// Tells a leader the committed index, which it does not learn from a snapshot.
    pub(super) fn report_commit(&mut self, leader: u64, term: u64) {
        // The library answers with that index to each append before it.
        let _ = self.raw.step(Message {
            msg_type: MessageType::MsgAppend,
            from: leader,
            to: self.id(),
            term,
            ..Message::default()
        });
    }

    /// Appends effects to the log of a leader, and returns their index.
    pub(super) fn propose(&mut self, effects: Vec<u8>) -> Option<u64> {
        self.limit_appends(effects.len() as u64);
        // A follower would forward them to a leader with another state.
        (self.is_leader() && self.raw.propose(Vec::new(), effects).is_ok()).then(|| self.last())
    }

    /// Lets the number of unanswered appends follow the size of the entries that each follower
    /// lacks, with a further one of `new_bytes`. The library counts only messages.
    fn limit_appends(&mut self, new_bytes: u64) {
        let bytes_max = self.runtime.scaled(UNANSWERED_BYTES) as u64;
        for seat in &self.members.0 {
            let matched = self.matched(seat.replica).max(self.entries().start().index);
            let bytes = self.entries().bytes_after(matched) + new_bytes;
            let count = bytes_max * (self.last() + 1 - matched) / bytes.max(1);
            let count = count.clamp(2, APPENDS_MAX as u64) as usize;
            self.raw.raft.adjust_max_inflight_msgs(seat.replica, count);
        }
    }

    /// Proposes members that differ from the present ones in one seat.
    pub(super) fn propose_members(&mut self, members: &Membership) {
        assert!(
            members.voters().any(|it| it.replica == self.id()),
            "a leader hands over before its removal"
        );
        let mut context = Vec::new();
        members.encode(&mut context);
        if let Some(change) = change_between(&self.members, members) {
            // The leader tries again as long as the members differ from the wanted ones.
            let _ = self.raw.propose_conf_change(context, change);
        }
    }

    /// Asks a majority whether this node still leads. Returns the number of that read.
    pub(super) fn read(&mut self) -> u64 {
        let number = self.runtime.next_id();
        self.raw.read_index(number.to_le_bytes().into());
        number
    }

    pub(super) fn transfer_leadership(&mut self, replica: u64) {
        self.raw.transfer_leader(replica);
    }

    pub(super) fn abort_transfer(&mut self) {
        self.raw.raft.abort_leader_transfer();
    }

    /// Notes that the appends to a follower are not sent.
    pub(super) fn note_unreachable(&mut self, replica: u64) {
        self.raw.report_unreachable(replica);
        self.probes.retain(|[to, ..], _| *to != replica);
    }

    /// Carries out what the library has decided. An error means that the log has an unknown entry.
    pub(super) fn advance(&mut self) -> Result<(), String> {
        while self.raw.has_ready() {
            let mut ready = self.raw.ready();
            let number = ready.number();
            let must_sync = ready.must_sync();
            let entries = ready.take_entries();
            let first = entries.first().map(|it| it.index);
            if first.is_some_and(|it| it <= self.entries().last()) {
                self.runtime.reach(Rule::ReplacedEntries);
            }
            assert!(
                first.is_none_or(|it| it > self.settled()),
                "a committed entry is never replaced"
            );
            self.has_appended |= first.is_some();
            // The library expects its storage to have the entries when it advances.
            self.raw.mut_store().append(entries);
            if must_sync {
                self.writes.demand(first);
            }
            for read in ready.take_read_states() {
                self.confirmed_read = read.request_ctx.try_into().map_or(0, u64::from_le_bytes);
            }
            let mut early = ready.take_messages();
            let mut held = ready.take_persisted_messages();
            let committed = ready.take_committed_entries();
            self.raw.advance_append_async(ready);
            if !self.is_term_synced() {
                // A single voter leads before its vote is synced, and could use its term twice.
                held.append(&mut early);
            }
            early.extend(held.extract_if(.., |it| self.may_overtake(it, must_sync)));
            self.send(early);
            // A vote or confirmation that left before its sync could be forgotten in a crash.
            let done = self.writes.hold(number, held);
            self.complete(done);
            committed
                .iter()
                .try_for_each(|entry| self.apply(entry))
                .ok_or("its log has an invalid membership")?;
            if !committed.is_empty() {
                self.trim();
            }
        }
        Ok(())
    }

    /// Returns whether the message of a follower or candidate may leave before the writes so far
    /// end.
    fn may_overtake(&self, message: &Message, must_sync: bool) -> bool {
        match message.msg_type {
            MessageType::MsgHeartbeatResponse => self.is_term_synced(),
            MessageType::MsgRequestVoteResponse => self.runtime.has_mutant(Mutant::UnsyncedVote),
            _ => !must_sync && self.runtime.has_mutant(Mutant::AnswerOvertakesWrite),
        }
    }

    fn send(&mut self, messages: Vec<Message>) {
        for mut message in messages {
            if message.msg_type == MessageType::MsgHeartbeat {
                // The library does not use these fields of a heartbeat.
                message.index = self.settled();
                message.reject_hint = self.fingerprint(message.commit);
            }
            // Each answer to a read lets the library repeat its probe, with all of its entries.
            let is_probe = !message.entries.is_empty()
                && self
                    .raft()
                    .prs()
                    .get(message.to)
                    .is_some_and(|it| it.state == ProgressState::Probe);
            let probe = [message.to, message.term, message.index];
            if !is_probe || !self.probes.contains_key(&probe) {
                self.probes.extend(is_probe.then_some((probe, 0)));
                self.outbox.push((message.to, Body::Raft(message.into())));
            }
        }
    }

    fn complete(&mut self, write: Option<Write>) {
        if let Some(write) = write {
            self.raw.on_persist_ready(write.ready);
            self.send(write.messages);
        }
    }

    /// Applies a committed entry as far as Raft is concerned. The stream follows at its own pace.
    fn apply(&mut self, entry: &Entry) -> Option<()> {
        if entry.entry_type != EntryType::EntryNormal {
            let members = members_in(entry)?;
            self.raw
                .apply_conf_change(&change_between(&self.members, &members)?)
                .ok()?;
            self.members = members;
            // A leader tells a new voter at once, which is not healthy before.
            self.raw.ping();
            // A new leader can find its own removal in its log. The library would let it go on.
            if !self.raft().promotable() && self.raft().state != StateRole::Follower {
                let term = self.raft().term;
                self.raw.raft.become_follower(term, 0);
            }
        }
        self.raw.advance_apply_to(entry.index);
        Some(())
    }

    /// Starts a write of the log if one is due. [`advance`](Self::advance) must come directly
    /// before.
    pub(super) fn begin_write(&mut self) -> Option<(LogFile, Log)> {
        self.writes.begin(
            self.id(),
            self.raft().hard_state(),
            self.raw.store(),
            self.runtime.now(),
        )
    }

    /// Ends the write of the log. `None` stands for a failure.
    pub(super) fn end_write(&mut self, file: Option<LogFile>) {
        let done = self.writes.end(file, self.runtime.now());
        self.complete(done);
    }

    pub(super) fn take_messages(&mut self) -> Vec<(u64, Body)> {
        std::mem::take(&mut self.outbox)
    }
}
