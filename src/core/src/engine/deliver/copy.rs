//! Copies a message to the outboxes of its receivers on this shard.
//!
//! Only a large message allocates memory here. A match result holds the start of each receiver's
//! protocol line. A copy consists of this *prefix* and the tail of the message.

use super::Reach;
use super::groups::{Among, Member, choose_member};
use super::servers::{Chosen, Passing};
use super::traces::Traces;
use crate::client::{ChunkPool, Outbox};
use crate::engine::connections::{Connection, Connections};
use crate::engine::context::Context;
use crate::engine::output::mark_backlog;
use crate::engine::peers::{Envelope, GroupList, Requests};
use crate::engine::refs::ConnRef;
use crate::engine::schedule::policy::early_flush_bytes;
use crate::engine::schedule::prices::TRACE_WORK;
use crate::engine::snapshot::DropReason;
use crate::interest::{ConnKey, Group, MatchSet, StillReceives, Sub, SubId, Subs, Target};
use crate::link::members::LATE_MARK;
use crate::meter::{
    CHOICE_WORK, DELIVERY_WORK, Meter, NODE_WORK, REMOVAL_WORK, SKIP_WORK, count_steps,
};
use crate::proto::encode::push_decimal;
use crate::proto::route::split_stream_reply;
use crate::rng::Rng;

/// Key of no connection. Comparing it is faster than comparing an `Option`.
const NOBODY: ConnKey = ConnKey(u32::MAX);

/// State and buffers that all deliveries of a shard share. The lists are empty between two steps.
#[derive(Debug)]
pub(super) struct Scratch {
    pub(super) rng: Rng,
    pub(super) requests: Requests,
    /// Subscriptions that have just received their last message.
    pub(super) expired: Vec<SubId>,
    /// Subscriptions whose copy must be logged, permits a reply, or may have a slow subject.
    pub(super) watched: Vec<SubId>,
    /// Positions of the queue groups in the match result that get the message on this shard.
    pub(super) groups: Vec<usize>,
    /// Queue groups in which no member on this shard could receive the message.
    pub(super) unserved: GroupList,
    /// Queue groups whose chosen member is on another shard, indexed by that shard.
    pub(super) chosen: Vec<GroupList>,
    /// A run as the previous receiver has got it. The next one can often use the same bytes.
    pub(super) block: Vec<u8>,
    /// Number of the held delivery that `block` belongs to.
    pub(super) block_owner: Option<u64>,
    /// Number of the last search for connections with several matching subscriptions.
    pub(super) duplicate_check: u64,
    /// Whether a full link has refused the message in this step.
    pub(super) is_refused: bool,
    /// Protocol line that is being built for one receiver.
    pub(super) line: Vec<u8>,
    pub(super) servers: Chosen,
    pub(super) passing: Passing,
    pub(super) traces: Traces,
}

/// The lists of [`Scratch`] that a held delivery keeps between its steps.
#[derive(Debug, Default)]
pub(super) struct Lists {
    pub(super) groups: Vec<usize>,
    pub(super) unserved: GroupList,
    servers: Chosen,
}

impl Scratch {
    pub(super) fn new(shard: u16, shards: u16, seed: u64) -> Self {
        Scratch {
            rng: Rng::new(seed),
            requests: Requests::new(shard, seed),
            expired: Vec::new(),
            watched: Vec::new(),
            groups: Vec::new(),
            unserved: GroupList::default(),
            chosen: (0..shards).map(|_| GroupList::default()).collect(),
            block: Vec::new(),
            block_owner: None,
            duplicate_check: 0,
            is_refused: false,
            line: Vec::new(),
            servers: Chosen::default(),
            passing: Passing::new(),
            traces: Traces::new(),
        }
    }

    /// Exchanges the lists with those of a held delivery.
    pub(super) fn swap_lists(&mut self, lists: &mut Lists) {
        std::mem::swap(&mut self.groups, &mut lists.groups);
        std::mem::swap(&mut self.unserved, &mut lists.unserved);
        std::mem::swap(&mut self.servers, &mut lists.servers);
    }
}

/// How far the delivery of the current message has come.
#[derive(Clone, Copy, Debug)]
pub(super) struct Progress {
    pub(super) reach: Reach,
    /// Position of the next receiver outside of queue groups.
    pub(super) next_plain: usize,
    /// Position of the next queue group in the match result, or in [`Scratch::groups`].
    next_group: usize,
    /// Position of the next member to try in that group, and the number of untried ones.
    untried: Option<(usize, usize)>,
    /// Whether all queue groups get the message here, so that [`Scratch::groups`] is not used.
    has_all_groups: bool,
    /// Whether a receiver on this shard has got the message.
    pub(super) is_received: bool,
    /// Subscriber that lags, so that the publisher should wait for it.
    pub(super) lagging: Option<ConnRef>,
    /// Connection that needs the current options before the delivery can continue.
    pub(super) outdated: Option<ConnKey>,
}

/// How a step of a delivery has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    /// More receivers follow.
    Unfinished,
    Finished,
    /// The delivery is finished, and this shard may have members that it has not tried.
    FinishedLate,
}

/// What a copy changes.
type Owners<'a> = (
    &'a mut Context,
    &'a mut Connections,
    &'a mut Subs,
    &'a mut Scratch,
);

/// One step of the delivery of messages with the same publisher and subject. It borrows what a copy
/// changes.
pub(super) struct Fanout<'a> {
    pub(super) cx: &'a mut Context,
    pub(super) connections: &'a mut Connections,
    pub(super) subs: &'a mut Subs,
    pub(super) set: &'a MatchSet,
    pub(super) scratch: &'a mut Scratch,
    /// Work of this step.
    pub(super) meter: Meter,
    /// Work at which the step stops in front of the next receiver.
    pub(super) stop_at: usize,
    pub(super) progress: Progress,
    /// Publisher that must not receive its own messages, or [`NOBODY`].
    excluded: ConnKey,
    /// Whether the publisher is on this shard.
    is_from_here: bool,
    /// Whether the prefix and the tail are all that each receiver gets.
    is_verbatim: bool,
    /// Whether the receivers accept runs. `None` until that is checked.
    pub(super) accepts_runs: Option<bool>,
    pub(super) pending_bytes_max: usize,
    early_flush_bytes: usize,
    /// Whether a copy has had a consequence.
    has_effects: bool,
    copies: u64,
    payload_bytes: u64,
}

impl<'a> Fanout<'a> {
    #[inline(always)]
    pub(super) fn new(
        (cx, connections, subs, scratch): Owners<'a>,
        set: &'a MatchSet,
        message: &Envelope<'_>,
        reach: Reach,
    ) -> Self {
        // A forwarded message can return to the shard of its publisher.
        let publisher = message.origin.conn;
        let is_from_here = message.origin.shard == cx.shard;
        let is_no_echo =
            message.is_no_echo && is_from_here && connections.find(publisher).is_some();
        // While options change, only a held delivery checks its receivers.
        let is_careful = connections.is_reloading();
        Fanout {
            meter: Meter::default(),
            stop_at: if is_careful {
                0
            } else {
                cx.quota.delivery_work()
            },
            progress: Progress {
                reach,
                next_plain: 0,
                next_group: 0,
                untried: None,
                has_all_groups: false,
                is_received: false,
                lagging: None,
                outdated: None,
            },
            excluded: if is_no_echo { publisher.key() } else { NOBODY },
            is_verbatim: message.is_verbatim() && !set.has_short_prefixes(),
            is_from_here,
            accepts_runs: None,
            pending_bytes_max: cx.config.limits.pending_bytes_max,
            early_flush_bytes: early_flush_bytes(&cx.config.limits),
            has_effects: message.is_special,
            copies: 0,
            payload_bytes: 0,
            cx,
            connections,
            subs,
            set,
            scratch,
        }
    }

    /// Returns the publisher if it must not receive its own messages.
    #[inline(always)]
    pub(super) fn no_echo_to(&self) -> Option<ConnKey> {
        (self.excluded != NOBODY).then_some(self.excluded)
    }

    /// Starts at the first receiver of the next message.
    #[inline(always)]
    pub(super) fn begin(&mut self, message: &Envelope<'_>, reach: Reach) {
        let to_plain = reach == Reach::AllShards || reach == Reach::ThisShard && message.to_plain;
        let progress = &mut self.progress;
        progress.next_plain = if to_plain { 0 } else { usize::MAX };
        (progress.next_group, progress.is_received) = (0, false);
        progress.has_all_groups = reach == Reach::AllShards;
        if reach == Reach::ThisShard && !message.groups.is_empty() {
            self.find_groups(message);
        }
    }

    /// Looks up the queue groups that another shard has chosen this one for.
    #[inline(never)]
    fn find_groups(&mut self, message: &Envelope<'_>) {
        for name_hash in message.groups.iter() {
            self.meter.charge(CHOICE_WORK);
            match self.set.group_position(name_hash) {
                Some(at) => self.scratch.groups.push(at),
                None => self.leave_unserved(name_hash),
            }
        }
    }

    /// Limits the queue groups of the message to those that are added to [`Scratch::groups`].
    pub(super) fn list_groups(&mut self) {
        self.progress.has_all_groups = false;
    }

    /// Returns whether the message is for any subscription on this shard.
    pub(super) fn has_receivers(&self) -> bool {
        self.progress.next_plain < self.set.plain.len() || !self.scratch.groups.is_empty()
    }

    /// Advances to the next queue group that gets the message on this shard, and returns it.
    #[inline(always)]
    pub(super) fn next_group(&mut self) -> Option<&'a Group> {
        let mut at = self.progress.next_group;
        if !self.progress.has_all_groups {
            let Some(&listed) = self.scratch.groups.get(at) else {
                self.scratch.groups.clear();
                return None;
            };
            at = listed;
        }
        let group = self.set.groups.get(at)?;
        self.progress.next_group += 1;
        Some(group)
    }

    /// Records that no member of a queue group on this shard can receive the message.
    #[cold]
    pub(super) fn leave_unserved(&mut self, name_hash: u64) {
        self.scratch.unserved.push(name_hash);
        self.has_effects = true;
    }

    /// Chooses a member of a queue group on this shard, and returns its position.
    #[inline(always)]
    pub(super) fn choose_here(&mut self, group: &Group) -> Option<usize> {
        self.meter.charge(CHOICE_WORK);
        let among = Among::this_shard(self.no_echo_to());
        match choose_member(group, among, &mut self.scratch.rng, &mut self.meter)? {
            Member::Here(at) => Some(at),
            Member::OnShard(_) => None,
        }
    }

    /// Copies a message to the receivers that have not got it yet. Returns `false` if the step has
    /// stopped before the last one. A held delivery passes the `guard` of its match result.
    #[inline(always)]
    pub(super) fn copy(
        &mut self,
        message: &Envelope<'_>,
        guard: Option<&StillReceives<'_>>,
    ) -> bool {
        match guard {
            None if self.is_verbatim => self.copy_as(message, true, None),
            _ => self.copy_carefully(message, guard),
        }
    }

    #[inline(never)]
    fn copy_carefully(
        &mut self,
        message: &Envelope<'_>,
        guard: Option<&StillReceives<'_>>,
    ) -> bool {
        self.copy_as(message, self.is_verbatim, guard)
    }

    #[inline(always)]
    fn copy_as(
        &mut self,
        message: &Envelope<'_>,
        is_verbatim: bool,
        guard: Option<&StillReceives<'_>>,
    ) -> bool {
        let is_done = self.visit_plain(
            guard,
            #[inline(always)]
            |fanout, target, _| {
                fanout.copy_to(target, message, is_verbatim);
            },
        );
        is_done && (self.set.groups.is_empty() || self.copy_to_groups(message, is_verbatim, guard))
    }

    /// Calls `copy` for each remaining receiver outside of queue groups, and also passes the next
    /// receiver. Returns `false` if the step has stopped before the last one.
    #[inline(always)]
    pub(super) fn visit_plain(
        &mut self,
        guard: Option<&StillReceives<'_>>,
        mut copy: impl FnMut(&mut Self, &Target, Option<&Target>),
    ) -> bool {
        let mut targets = self.set.plain.rest(self.progress.next_plain).iter();
        while let Some(target) = targets.next() {
            count_steps(1);
            let is_over = self.meter.work() >= self.stop_at;
            if !is_over && guard.is_none_or(|guard| self.admits(guard, target)) {
                copy(self, target, targets.as_slice().first());
            } else if is_over || self.progress.outdated.is_some() {
                self.progress.next_plain = self.set.plain.len() - targets.len() - 1;
                return false;
            }
        }
        self.progress.next_plain = usize::MAX;
        true
    }

    /// Copies a message to one member of each remaining queue group. If the chosen member cannot
    /// receive it, the next ones are tried.
    #[inline(always)]
    fn copy_to_groups(
        &mut self,
        message: &Envelope<'_>,
        is_verbatim: bool,
        guard: Option<&StillReceives<'_>>,
    ) -> bool {
        while let Some(group) = self.next_group() {
            let count = group.members.len();
            let (mut at, mut left) = match self.progress.untried.take() {
                Some(untried) => untried,
                None => self.choose_here(group).map_or((0, 0), |at| (at, count)),
            };
            while left > 0 {
                count_steps(1);
                let (member, is_over) = (&group.members[at], self.meter.work() >= self.stop_at);
                if !is_over
                    && guard.is_none_or(|guard| self.admits(guard, member))
                    && self.copy_to(member, message, is_verbatim)
                {
                    break;
                }
                if is_over || self.progress.outdated.is_some() {
                    self.progress.next_group -= 1;
                    self.progress.untried = Some((at, left));
                    return false;
                }
                self.meter.charge(SKIP_WORK);
                (at, left) = ((at + 1) % count, left - 1);
            }
            if left == 0 {
                self.leave_unserved(group.name_hash);
            }
        }
        true
    }

    /// Returns whether a receiver of a held delivery still gets the message. If it needs the
    /// current options first, the step stops.
    fn admits(&mut self, guard: &StillReceives<'_>, target: &Target) -> bool {
        if !guard.contains(self.subs, target.sub) {
            self.meter.charge(SKIP_WORK);
            return false;
        }
        let connection = &self.connections[target.conn];
        if self.connections.is_outdated(connection) {
            self.progress.outdated = Some(target.conn);
            return false;
        }
        let id = self.subs[target.sub].parent().unwrap_or(target.sub);
        let import = guard.import(self.subs, target.sub);
        connection.may_still_receive(self.cx, &self.subs[id], import, self.set.subject())
    }

    /// Copies a message to one receiver. Returns `false` if that cannot receive it.
    #[inline(always)]
    fn copy_to(&mut self, target: &Target, message: &Envelope<'_>, is_verbatim: bool) -> bool {
        if !is_verbatim && message.is_from_stream | message.is_special {
            if message.is_from_stream && self.is_withheld(target, message) {
                return false;
            } else if let Some(id) = message.trace() {
                return self.copy_traced(target, message, id);
            }
        }
        if !is_verbatim && self.set.has_importers() && self.subs[target.sub].parent().is_some() {
            return self.copy_to_importer(target, message);
        }
        self.copy_unchecked(target, message, is_verbatim)
    }

    /// Works like [`copy_to`](Self::copy_to) after the checks of the message.
    #[inline(always)]
    pub(super) fn copy_unchecked(
        &mut self,
        target: &Target,
        message: &Envelope<'_>,
        is_verbatim: bool,
    ) -> bool {
        if !is_verbatim && self.connections[target.conn].is_device() {
            return self.copy_to_device(target, message);
        }
        let set = self.set;
        self.append(
            target,
            1,
            #[inline(always)]
            |connection, pool, scratch, _| {
                if !is_verbatim {
                    let start = [set.start_before(target), set.prefix(target)];
                    return push_encoded(connection, pool, &mut scratch.line, start, message);
                }
                // The prefix starts with `HMSG`. Without the first letter it is that of a MSG line.
                connection
                    .outbox
                    .push(pool, &set.prefix(target)[1..], message.tail);
                message.body_len
            },
        )
    }

    /// Returns whether a receiver is denied the subject that a stored message shows. The match has
    /// only seen the subject of its inbox.
    #[inline]
    fn is_withheld(&mut self, target: &Target, message: &Envelope<'_>) -> bool {
        let connection = &self.connections[target.conn];
        connection.client.has_denials
            && (message.line().reply.and_then(split_stream_reply)).is_some_and(|(_, subject)| {
                self.meter.charge(SKIP_WORK + subject.len());
                connection.is_denied(&self.subs[target.sub], subject, message.split_body().0)
            })
    }

    /// Lets `push` write to the outbox of another server or a device, and counts `count` messages.
    /// It gets [`Scratch::line`], and returns the size of the bodies. Returns `false` if the
    /// connection cannot receive anything.
    #[inline(always)]
    pub(super) fn append_to_connection(
        &mut self,
        key: ConnKey,
        count: u64,
        push: impl FnOnce(&mut Outbox, &mut ChunkPool, &[u8]) -> usize,
    ) -> bool {
        self.append_for(
            key,
            None,
            count,
            #[inline(always)]
            |connection, pool, scratch, _| push(&mut connection.outbox, pool, &scratch.line),
        )
    }

    /// Delivers up to `count` messages to one subscription. Returns `false` if it cannot receive
    /// any.
    ///
    /// `push` writes as many messages as its last argument says, and returns the size of their
    /// bodies.
    #[inline(always)]
    pub(super) fn append(
        &mut self,
        target: &Target,
        count: u64,
        push: impl FnOnce(&mut Connection, &mut ChunkPool, &mut Scratch, usize) -> usize,
    ) -> bool {
        self.append_for(target.conn, Some(&target.sub), count, push)
    }

    /// Implements [`append`](Self::append). The copy for another server has no single subscription.
    #[inline(always)]
    fn append_for(
        &mut self,
        key: ConnKey,
        id: Option<&SubId>,
        mut count: u64,
        push: impl FnOnce(&mut Connection, &mut ChunkPool, &mut Scratch, usize) -> usize,
    ) -> bool {
        let (connection, output) = self.connections.with_output(key);
        let before = connection.outbox.pending_bytes();
        let is_overfull = before > self.pending_bytes_max && connection.is_full(self.cx);
        if !connection.is_open() || self.excluded == key || is_overfull {
            self.meter.charge(SKIP_WORK);
            return is_overfull && self.skip_overfull(key, count);
        }
        if let Some(&id) = id {
            let sub = &mut self.subs[id];
            if sub.max == 0 {
                sub.delivered += count;
            } else {
                let id = sub.parent().unwrap_or(id);
                let work;
                (count, work) = count_towards_max(&mut self.subs[id], count);
                if count == 0 {
                    return false;
                }
                if work > 0 {
                    self.scratch.expired.push(id);
                    (self.has_effects, self.stop_at) = (true, self.stop_at.saturating_sub(work));
                }
            }
        }
        let payload_bytes = push(connection, output.pool(), self.scratch, count as usize) as u64;
        connection.traffic.out_msgs += count;
        connection.traffic.out_bytes += payload_bytes;
        connection.last_activity = self.cx.now;
        self.copies += count;
        self.payload_bytes += payload_bytes;
        self.progress.is_received = true;
        let pending = connection.outbox.pending_bytes();
        self.meter
            .charge(pending.saturating_sub(before) + DELIVERY_WORK);
        if pending > 0 && output.mark_dirty(connection) {
            self.meter.charge(output.pool().take_work());
        }
        if let Some(&id) = id.filter(|_| connection.is_watched()) {
            self.watch(id);
        }
        if pending >= self.early_flush_bytes {
            self.handle_large_outbox(key, pending);
        }
        true
    }

    /// Notes a copy that is logged, permits a reply, or goes to a link with slow subjects.
    #[inline(always)]
    pub(super) fn watch(&mut self, id: SubId) {
        self.scratch.watched.push(id);
        (self.has_effects, self.stop_at) = (true, self.stop_at.saturating_sub(TRACE_WORK));
    }

    /// Handles `count` messages for a connection that is full. Returns whether they count as
    /// received: a link refuses them, and is still a responder.
    #[cold]
    fn skip_overfull(&mut self, key: ConnKey, count: u64) -> bool {
        if self.connections[key].peer.is_remote() {
            self.connections
                .count_drop(self.cx, key, DropReason::Full, count, b"");
            self.handle_large_outbox(key, self.connections[key].outbox.pending_bytes());
            return false;
        }
        let (connection, output) = self.connections.with_output(key);
        output.skip_overfull(connection, count);
        self.has_effects = true;
        self.scratch.is_refused |= connection.is_link();
        self.progress.is_received |= connection.is_link();
        connection.is_link()
    }

    /// Queues a connection with much pending data for an early write, or finds that it lags or is a
    /// slow consumer.
    #[inline(never)]
    fn handle_large_outbox(&mut self, key: ConnKey, pending: usize) {
        if self.cx.is_cluster_shard {
            mark_backlog(self.cx, self.connections, key);
            if pending > self.pending_bytes_max / 2 {
                return self.handle_lagging_server(key);
            }
        }
        // The limit is lower for a publisher on another shard, because more of its messages arrive
        // before it slows down.
        let quarters = if self.is_from_here { 3 } else { 2 };
        let reader = &self.connections[key];
        let usual = reader.lag_base_bytes(self.cx) / 4 * quarters;
        let lags = !reader.is_server()
            && (self.cx.config.limits.slow_fast_publishers || reader.is_link())
            && pending > self.connections.lag_bytes(usual);
        let ((connection, output), now) = (self.connections.with_output(key), self.cx.now);
        if pending > self.pending_bytes_max && !connection.is_link() {
            self.has_effects = true;
            return output.mark_overfull(connection.id());
        }
        if lags && connection.is_blocked {
            if connection.is_reading(now) {
                (self.has_effects, self.progress.lagging) = (true, Some(connection.id()));
            } else if connection.last_write_attempt != now {
                // The kernel reports a socket as writable when a third of its buffer is free. For a
                // slow subscriber, this is long after it has started to read. So try to write once
                // in each turn.
                (connection.last_write_attempt, connection.is_blocked) = (now, false);
            }
        }
        if !connection.is_blocked {
            output.mark_large(connection.id());
        }
    }

    /// Makes the publisher wait for a server.
    pub(super) fn note_lag(&mut self, server: ConnRef) {
        self.has_effects = true;
        self.progress.lagging = Some(server);
    }

    /// Makes the publisher wait for the fullest of its servers that still read.
    #[cold]
    fn handle_lagging_server(&mut self, key: ConnKey) {
        let urgency = |it: &Connection| (it.is_reading(self.cx.now), it.outbox.pending_bytes());
        let known = self
            .progress
            .lagging
            .and_then(|it| self.connections.find(it))
            .map(urgency);
        let (connection, output) = self.connections.with_output(key);
        self.has_effects = true;
        if connection.peer.is_route() && connection.is_full(self.cx) {
            return output.mark_overfull(connection.id());
        }
        if known < Some(urgency(connection)) {
            self.progress.lagging = Some(connection.id());
        }
        // Only a write shows that a slow line moves.
        if !connection.is_reading(self.cx.now) && connection.last_write_attempt != self.cx.now {
            (connection.last_write_attempt, connection.is_blocked) = (self.cx.now, false);
        }
        if !connection.is_blocked {
            output.mark_large(connection.id());
        }
    }

    /// Counts `messages` that were added to a batch for another shard with `bytes` bytes.
    #[inline(always)]
    pub(super) fn count_crossing(&mut self, bytes: usize, messages: usize) {
        self.meter.charge(bytes);
        self.cx.stats.crossed_out += messages as u64;
    }

    /// Returns whether the delivery of `message` has had consequences.
    #[inline(always)]
    pub(super) fn needs_settling(&self, message: &Envelope<'_>) -> bool {
        self.has_effects | (message.wants_no_responders & !self.progress.is_received)
    }

    /// Returns whether an outbox should be written before it gets more.
    #[inline(always)]
    pub(super) fn has_large_outbox(&self) -> bool {
        self.connections.output().has_large()
    }

    #[inline(always)]
    pub(super) fn work(&self) -> usize {
        self.meter.work()
    }

    /// Ends the step, and counts its copies and its work.
    #[inline(always)]
    pub(super) fn finish(self) -> Progress {
        self.cx.stats.out_msgs += self.copies;
        self.cx.stats.out_bytes += self.payload_bytes;
        self.cx.quota.charge(self.meter.work());
        self.progress
    }
}

/// Counts up to `count` messages for a subscription that may have a maximum. Returns their number,
/// and the work of its removal if it has just got its last one.
#[inline]
fn count_towards_max(sub: &mut Sub, mut count: u64) -> (u64, usize) {
    if sub.max != 0 {
        count = count.min(sub.max.saturating_sub(sub.delivered));
    }
    sub.delivered += count;
    // The step must leave time for the removal, which visits each token of a pattern.
    let work = REMOVAL_WORK + sub.subject().len() * NODE_WORK / 2;
    (count, if sub.delivered == sub.max { work } else { 0 })
}

/// Adds the [`LATE_MARK`] to a line that ends with a sid and a blank.
#[cold]
fn mark_sid(line: &mut Vec<u8>, fence: u32) {
    line.pop();
    line.push(LATE_MARK);
    push_decimal(line, fence as usize);
    line.push(b' ');
}

/// Appends a message that is not [verbatim](Envelope::is_verbatim), or whose prefix has two parts,
/// to the outbox of a client. Returns the number of header and payload bytes that the client gets.
///
/// `start` and `prefix` together are `HMSG <subject> <sid> `.
///
/// # Cost
/// Linear in the bytes that it appends, which the caller charges.
#[inline(never)]
fn push_encoded(
    connection: &mut Connection,
    pool: &mut ChunkPool,
    line: &mut Vec<u8>,
    [start, prefix]: [&[u8]; 2],
    message: &Envelope<'_>,
) -> usize {
    let has_headers = message.headers_len > 0 && connection.client.headers;
    // Without its first letter, the start of an HMSG line is that of a MSG line.
    let (from, mut skipped) = (usize::from(!has_headers), 0);
    if !message.is_from_stream && (has_headers || message.headers_len == 0) {
        let outbox = &mut connection.outbox;
        if start.is_empty() {
            outbox.push(pool, &prefix[from..], message.tail);
        } else {
            outbox.push(pool, &start[from..], prefix);
            outbox.push(pool, message.tail, &[]);
        }
    } else {
        let words = message.line();
        let stream = words
            .reply
            .filter(|_| message.is_from_stream)
            .and_then(split_stream_reply);
        let start = match stream {
            None => [start, &[], &[], prefix],
            Some((_, subject)) => {
                let before_sid = prefix[..prefix.len() - 1]
                    .iter()
                    .rposition(|&byte| byte == b' ');
                [
                    b"HMSG ",
                    subject,
                    b" ",
                    &prefix[before_sid.map_or(0, |at| at + 1)..],
                ]
            }
        };
        line.clear();
        for part in start {
            line.extend_from_slice(part);
        }
        if message.is_late() && connection.is_link() {
            mark_sid(line, message.late_fence());
        }
        if let Some(reply) = stream.map(|(reply, _)| reply).or(words.reply) {
            line.extend_from_slice(reply);
            line.push(b' ');
        }
        skipped = message.write_sizes(line, &words, has_headers);
        let body = message.tail.get(message.line_len() + skipped..);
        connection
            .outbox
            .push(pool, &line[from..], body.unwrap_or_default());
    }
    if let Some(body) = message.shared_body {
        connection.outbox.push_shared(pool, body, skipped);
    }
    message.body_len - skipped
}
