//! Delivers a message of a client over several turns if it has very many receivers, or much data
//! for them.
//!
//! A fan-out to 100 000 subscriptions takes 10 ms, and one of 1 MiB to 1000 connections takes
//! longer. If a message exceeds the work budget of the turn, its delivery therefore becomes a
//! [`LongFanout`], which continues in the following turns while other connections are served. The
//! module [`delivery_steps`](super::delivery_steps) has the single steps.
//!
//! - **Order.** The publisher is paused until the end, so that its messages arrive in order and no
//!   PONG confirms the message too early. No order is promised between different publishers.
//! - **Other shards.** They get the message before the first step, because the lanes have room at
//!   that time (rule K1). The shard of the member that gets the message is chosen for each queue
//!   group at the same time.
//! - **Memory.** A delivery keeps its match result, and a run cannot stop when a subscriber begins
//!   to lag. Only a limited number of both are therefore in progress. Further publishers wait in a
//!   queue in front of their message.

use std::mem;

use super::connection::{Connection, Job};
use super::deliver::Input;
use super::delivery_progress::{DeliverySteps, Source};
use super::fanout::Outgoing;
use super::flow::{Flow, Wait};
use super::input_buffers::HeldOps;
use super::long_fanout_queue::LongFanout;
use super::records::Origin;
use super::runs::{LONG_RUN_RECEIVERS_MIN, LastPublish};
use super::shared_message::{SharedMessage, body_of, is_shared_in_steps};
use super::{Edge, Engine, Mutant};
use crate::interest::{ConnKey, MatchRef, Target};
use crate::meter::Meter;
use crate::proto::{Op, ParseLimits, Parsed, Publish, Run, encode, parse};

/// Fraction (`1 / n`) of the work budget guaranteed to multi-turn deliveries. They also use any
/// budget left over by other connections.
const FANOUT_BUDGET_DIVISOR: usize = 4;

impl Engine {
    /// Returns whether delivering a message would far exceed the turn's remaining work budget.
    #[inline]
    pub(super) fn is_long_fanout(&mut self, found: MatchRef, op_len: usize) -> bool {
        let work_left = self.budget.total().saturating_sub(self.budget.spent());
        let (set, _) = self.interest.matched(found);
        let receivers = (set.plain.len(), set.groups.len());
        if matches!(receivers, (0 | 1, 0)) && set.shards().is_empty() {
            return set.has_short_prefixes();
        }
        self.needs_steps(found, receivers, op_len, work_left)
    }

    /// Returns whether a message needs one of the places for multi-turn deliveries, which must all
    /// be in use.
    #[cold]
    #[inline(never)]
    pub(super) fn needs_delivery_room(&mut self, found: MatchRef, op_len: usize) -> bool {
        self.long_fanouts.is_full() && self.is_long_fanout(found, op_len)
    }

    /// Starts a multi-turn delivery of a message. `op` holds the complete publish operation.
    ///
    /// Returns the number of extra input bytes consumed (always 0) and what to do next.
    #[cold]
    #[inline(never)]
    pub(super) fn start_long_fanout(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        found: MatchRef,
        publish: &Publish<'_>,
        op: &[u8],
        limits: &ParseLimits,
    ) -> (usize, Flow) {
        self.count_received(key, 1, publish.body.len() as u64);
        self.charge_interest();
        let Some(publisher) = self.connections.find_mut(key) else {
            return (0, Flow::Closed);
        };
        publisher.jobs.insert(Job::Delivery);
        let cid = publisher.peer.cid;
        let owes_ok = publisher.client.verbose && !self.confirm_early(key, found);
        let mut source = self.source(key, publish);
        let (ops, shared) = self.hold_publish(publish, op);
        let (set, _) = self.interest.matched(found);
        let (is_received, groups) = if set.shards().is_empty() {
            let mut meter = Meter::default();
            let names = set.groups.walk(&mut meter).iter();
            let groups = names.map(|group| group.name_hash).collect();
            self.budget.charge(meter.work());
            (false, groups)
        } else {
            self.send_to_shards(found, &mut source, publish, shared.as_ref())
        };
        let steps = self.begin_delivery(found, source, publish, shared, true, groups);
        self.long_fanouts.start(LongFanout {
            receiver_bytes: steps.receivers.set().bytes(),
            publisher: key,
            cid,
            ops,
            count: 1,
            limits: *limits,
            is_received,
            owes_ok,
            steps,
        });
        if !self.crossing.full.is_empty() {
            self.publish(edge);
        }
        (0, self.pause_for_delivery(key))
    }

    /// Sends `+OK` to a verbose publisher that may receive its own message, which must follow the
    /// `+OK`. Returns `false` for other publishers. Their `+OK` confirms the end of the delivery.
    fn confirm_early(&mut self, key: ConnKey, found: MatchRef) -> bool {
        let publisher = self.connections.find(key);
        let is_receiver = publisher.is_some_and(|p| p.client.echo && !p.subs.is_empty())
            && self.interest.is_receiver(found, key)
            && !self.is_mutant(Mutant::LateOk);
        self.charge_interest();
        if is_receiver {
            self.enqueue(key, encode::OK);
        }
        is_receiver
    }

    /// Stores the publish operation `op` for a multi-turn delivery. Also returns a
    /// [`SharedMessage`] if the message is large enough for its receivers to share it.
    fn hold_publish(
        &mut self,
        publish: &Publish<'_>,
        op: &[u8],
    ) -> (HeldOps, Option<SharedMessage>) {
        if !is_shared_in_steps(op.len(), &self.config.limits) {
            return (HeldOps::Copied(self.input.hold_parts([op, &[]])), None);
        }
        let op = self.share_input(op);
        let shared = SharedMessage::new(publish, body_of(&op, publish.body.len()));
        (self.input.hold_shared(op), Some(shared))
    }

    /// Collects the publisher details needed to deliver a message.
    pub(super) fn source(&self, key: ConnKey, publish: &Publish<'_>) -> Source {
        let shard = self.shard;
        let publisher = self.connections.find(key);
        let has_echo = publisher.is_some_and(|p| p.client.echo);
        Source {
            origin: Origin { shard, key },
            no_echo_to: (!has_echo).then_some(key),
            own_publisher: Some(key),
            permits_reply: publisher.is_some_and(|p| p.may_permit_reply(publish.reply)),
            request: None,
        }
    }

    /// Sends a message to the other shards. Returns whether any shard was sent a copy, along with
    /// the queue groups that must be served locally. Stores the id of the message in `source`.
    fn send_to_shards(
        &mut self,
        found: MatchRef,
        source: &mut Source,
        publish: &Publish<'_>,
        shared: Option<&SharedMessage>,
    ) -> (bool, Vec<u64>) {
        let no_echo_to = source.no_echo_to;
        let publisher = self.connections.find(source.origin.key);
        let wants_no_responders = publisher.is_some_and(|p| p.client.no_responders);
        self.deferred.defers_groups = true;
        let mut fanout = self.fanout(found, source.origin.key, no_echo_to);
        // If there are other receivers here, another shard cannot tell that nobody responds.
        let meter = &mut fanout.tally.meter;
        let is_other = |target: &Target| no_echo_to != Some(target.conn);
        let has_others = fanout.set.plain.position(meter, is_other).is_some();
        fanout.wants_no_responders = wants_no_responders && publish.reply.is_some() && !has_others;
        fanout.permits_reply = source.permits_reply;
        match (shared, publish.headers, publish.tail) {
            (Some(shared), ..) => fanout.send_beyond_plain(&mut Outgoing::Shared(shared), 0),
            (None, None, Some(tail)) => {
                let payload_len = publish.body.len();
                fanout.send_beyond_plain(&mut Outgoing::Verbatim { tail, payload_len }, 0);
            }
            _ => fanout.with_reencoded(publish, |fanout, outgoing| {
                fanout.send_beyond_plain(outgoing, 0);
            }),
        }
        let tally = fanout.tally;
        self.count(&tally);
        source.request = tally.request;
        self.deferred.defers_groups = false;
        (tally.sent() > 0, mem::take(&mut self.deferred.groups))
    }

    /// Returns whether a subject has enough local receivers for
    /// [`try_long_run`](Self::try_long_run).
    #[inline]
    pub(super) fn is_wide(&mut self, found: MatchRef) -> bool {
        self.interest.matched(found).0.plain.len() >= LONG_RUN_RECEIVERS_MIN
    }

    /// Starts a multi-turn delivery if `publish` is the first message of a long run. Returns the
    /// length in bytes of the following messages of the run, and how to continue.
    ///
    /// Other runs are only recognized after two deliveries in one turn. With many receivers, these
    /// may not fit into the work budget.
    #[cold]
    pub(super) fn try_long_run(
        &mut self,
        key: ConnKey,
        found: MatchRef,
        publish: &Publish<'_>,
        input: Input<'_>,
        limits: &ParseLimits,
    ) -> Option<(usize, Flow)> {
        if !input.next_has_same_subject(publish) {
            return None;
        }
        let publisher = self.connections.find(key)?;
        let needs_status = publisher.client.no_responders && publish.reply.is_some();
        let is_verbatim =
            publish.tail.is_some() && publish.headers.is_some() == publish.has_headers();
        if needs_status || !is_verbatim || publisher.lagging_until > self.now {
            return None;
        }
        let (first, turn_work) = (LastPublish::of(input.op, publish), self.budget.planned());
        let mut fanout = self.fanout(found, key, None);
        let following = fanout.count_long_run(&first, input.rest, turn_work);
        let tally = fanout.tally;
        self.count(&tally);
        if following == 0 {
            return None;
        }
        self.charge_interest();
        if self.long_fanouts.room() == 0 {
            self.wait_for_other_deliveries(key);
            return Some((0, Flow::Wait(Wait::Deliveries)));
        }
        let len = input.op.len() * following;
        let (_, flow) =
            self.start_long_run(key, found, [input.op, input.rest], following + 1, limits);
        Some((len, flow))
    }

    /// Starts the multi-turn delivery of a run of `count` messages, whose receivers must be on this
    /// shard. `first` is the first message or empty, and `rest` is the input after it.
    ///
    /// Returns the number of bytes consumed, and how to continue.
    #[cold]
    pub(super) fn start_long_run(
        &mut self,
        key: ConnKey,
        found: MatchRef,
        [first, rest]: [&[u8]; 2],
        count: usize,
        limits: &ParseLimits,
    ) -> (usize, Flow) {
        if self.long_fanouts.room() == 0 {
            self.wait_for_other_deliveries(key);
            return (0, Flow::Pause);
        }
        let input = if first.is_empty() { rest } else { first };
        let Ok(Parsed::Op(Op::Publish(publish), len)) = parse(input, limits) else {
            debug_assert!(false, "the operation was compared with a parsed one");
            return (0, Flow::Continue);
        };
        let source = self.source(key, &publish);
        let Some(publisher) = self.connections.find_mut(key) else {
            return (0, Flow::Closed);
        };
        publisher.jobs.insert(Job::Delivery);
        let cid = publisher.peer.cid;
        let steps = self.begin_delivery(found, source, &publish, None, true, Vec::new());
        let ops = self
            .input
            .hold_parts([first, &rest[..len * count - first.len()]]);
        self.long_fanouts.start(LongFanout {
            receiver_bytes: steps.receivers.set().bytes(),
            publisher: key,
            cid,
            ops: HeldOps::Copied(ops),
            count,
            limits: *limits,
            is_received: false,
            owes_ok: false,
            steps,
        });
        self.count_received(key, count as u64, (publish.body.len() * count) as u64);
        (len * count, self.pause_for_delivery(key))
    }

    /// Pauses a publisher until another multi-turn delivery may start.
    #[cold]
    pub(super) fn wait_for_other_deliveries(&mut self, key: ConnKey) {
        if let Some(publisher) = self.connections.find_mut(key) {
            publisher.jobs.insert(Job::Delivery);
            publisher.stalls += 1;
            self.long_fanouts
                .waiting
                .push_back((key, publisher.peer.cid));
        }
    }

    /// Resumes the publishers that have waited longest to start a multi-turn delivery. They are
    /// scheduled as if they had new input, so that busy publishers cannot jump ahead of them.
    ///
    /// # Cost
    /// Resumes at most four publishers.
    fn resume_waiting_publishers(&mut self) {
        for _ in 0..self.long_fanouts.room() {
            let Some((key, cid)) = self.long_fanouts.waiting.pop_front() else {
                return;
            };
            let publisher = self.connections.find_mut(key);
            if let Some(publisher) = publisher.filter(|c| c.peer.cid == cid && c.is_open()) {
                publisher.jobs.remove(Job::Delivery);
                self.ready.push_new(key, &mut publisher.queued);
            }
        }
    }

    /// Returns `Flow::Pause` for a publisher that has started a multi-turn delivery, unless a
    /// simulation injects a fault.
    fn pause_for_delivery(&mut self, key: ConnKey) -> Flow {
        if self.is_mutant(Mutant::HastyPublisher)
            && let Some(publisher) = self.connections.find_mut(key)
        {
            publisher.jobs.remove(Job::Delivery);
            return Flow::Continue;
        }
        Flow::Pause
    }

    /// Advances multi-turn deliveries round-robin until the work budget is exhausted, or until the
    /// next delivery waits for writes.
    pub(super) fn continue_long_fanouts(&mut self, edge: &mut impl Edge) {
        if self.long_fanouts.is_empty() {
            return;
        }
        let turn_work = self.budget.total();
        let work_max = turn_work.max(self.budget.spent() + turn_work / FANOUT_BUDGET_DIVISOR);
        while let Some(mut job) = self.long_fanouts.jobs.pop_front() {
            if self.waits_for_writes(&job.steps) {
                self.long_fanouts.jobs.push_back(job);
                break;
            }
            let each_max = work_max.min(self.budget.spent() + turn_work / FANOUT_BUDGET_DIVISOR);
            job.steps.block = mem::take(&mut self.long_fanouts.block);
            let is_done = self.continue_long_fanout(edge, &mut job, each_max);
            self.long_fanouts.block = mem::take(&mut job.steps.block);
            if is_done || !self.long_fanouts.jobs.is_empty() {
                self.long_fanouts.block.clear();
            }
            if is_done {
                self.long_fanouts.end(&job);
                self.finish_long_fanout(edge, job);
            } else {
                self.long_fanouts.jobs.push_back(job);
            }
            if self.budget.must_stop(edge, work_max) {
                break;
            }
        }
        self.resume_waiting_publishers();
    }

    /// Advances one multi-turn delivery until the turn's work reaches `work_max`. Returns `true`
    /// once it is complete.
    fn continue_long_fanout(
        &mut self,
        edge: &mut impl Edge,
        job: &mut LongFanout,
        work_max: usize,
    ) -> bool {
        let Ok(Parsed::Op(Op::Publish(publish), len)) = parse(&job.ops, &job.limits) else {
            debug_assert!(false, "the operation was parsed before");
            return true;
        };
        let tail_len = publish.tail.map_or(0, <[u8]>::len);
        let tails = &job.ops[len - tail_len..];
        let run = Run::new(tails, len, tail_len, publish.body.len(), job.count);
        let run = run.filter(|run| run.count() > 1);
        self.continue_delivery(edge, &mut job.steps, &publish, run.as_ref(), work_max)
    }

    /// Completes a multi-turn delivery, sends any responses to the publisher and resumes it.
    fn finish_long_fanout(&mut self, edge: &mut impl Edge, job: LongFanout) {
        let key = job.publisher;
        let cid = job.cid;
        let is_publisher = |c: &Connection| c.peer.cid == cid && c.is_open();
        let publisher = self.connections.find_mut(key);
        let mut wants_no_responders = false;
        if let Some(publisher) = publisher.filter(|c| is_publisher(c)) {
            publisher.jobs.remove(Job::Delivery);
            wants_no_responders = publisher.client.no_responders && job.count == 1;
            if job.owes_ok {
                self.enqueue(key, encode::OK);
            }
        }
        let lagging_subscriber = job.steps.lagging_subscriber();
        if let Ok(Parsed::Op(Op::Publish(publish), _)) = parse(&job.ops, &job.limits) {
            let is_received = job.is_received || job.steps.copies() > 0;
            let is_unanswered = wants_no_responders && !is_received && publish.reply.is_some();
            self.forward_unserved(edge, &job.steps, &publish, is_unanswered);
            if self.connections.find(key).is_some_and(is_publisher) {
                let len = publish.body.len();
                let flow = self.throttle(key, publish.subject, len, lagging_subscriber);
                if self.is_mutant(Mutant::ForgottenReview)
                    && flow == Flow::Pause
                    && let Some(publisher) = self.connections.find_mut(key)
                {
                    publisher.jobs.remove(Job::Review);
                }
            }
        }
        // The operation is released last, because `steps` may refer to its buffer.
        self.end_delivery(job.steps);
        self.input
            .release_ops(job.ops, job.is_received, &mut self.pool);
        self.close_slow_consumers(edge);
        // If the publisher is paused for another reason, the end of that pause resumes it.
        let is_resumed = |c: &Connection| is_publisher(c) && c.pause.is_none();
        if self.connections.find(key).is_some_and(is_resumed) {
            self.mark_ready(key);
        }
    }

    /// Forwards a message to other shards for queue groups with no local members left. If there are
    /// none elsewhere and `is_unanswered` is set, sends the publisher a "no responders" status.
    ///
    /// Returns whether the message was forwarded.
    pub(super) fn forward_unserved(
        &mut self,
        edge: &mut impl Edge,
        steps: &DeliverySteps,
        publish: &Publish<'_>,
        is_unanswered: bool,
    ) -> bool {
        let origin = steps.source().origin;
        let unserved = steps.unserved();
        if unserved.len() == 0 || self.crossing.others.is_empty() {
            if let Some(reply) = publish.reply.filter(|_| is_unanswered) {
                self.send_no_responders(origin.key, publish.subject, reply);
            }
            return false;
        }
        let mut buffer = Vec::new();
        let message = steps.message(publish, &mut buffer);
        self.handle_unserved(edge, origin, &message, &unserved, is_unanswered)
    }
}
