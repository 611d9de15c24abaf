//! Deliveries and searches that take several turns.
//!
//! A fan-out to 100 000 subscriptions takes 10 ms, and one of 1 MiB to 1000 connections takes
//! longer. When the share of a delivery ends, the message is *held*, and a job copies it to the
//! rest.
//!
//! - **Order.** The source waits until the end, so that its messages arrive in order and no PONG
//!   confirms a message too early. Other shards have got the message before it was held.
//! - **Receivers.** They are fixed at the start. One that is removed in the meantime gets nothing,
//!   and a new subscription gets nothing either. If all members of a queue group have gone, the
//!   message is [forwarded](super::forward).
//! - **Memory.** A delivery keeps its match result, a run cannot stop when a subscriber begins to
//!   lag, and each change of a subscription visits all searches. All three are therefore limited,
//!   and further publishers wait in front of their message.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use super::copy::{Ending, Lists, Progress, Scratch};
use super::settle::{check_permit, settle};
use super::{Blocked, Fanout};
use crate::engine::Edge;
use crate::engine::connections::{HeldInput, Wait};
use crate::engine::output::{flush_large, flush_log};
use crate::engine::parts::{Parts, send_batches};
use crate::engine::peers::{Envelope, Groups};
use crate::engine::refs::{ConnRef, Source};
use crate::engine::schedule::policy::early_flush_bytes;
use crate::engine::schedule::{Class, Job, Step};
use crate::interest::{HeldMatch, MatchRef, SearchId};
use crate::permissions::ReplyCopy;
use crate::proto::{Run, RunShape};

/// Most runs and searches of connections that are under way at once.
const PLACES_MAX: usize = 4;
/// Memory of the held match results above which no other large one is held, in bytes.
const RECEIVER_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Size in bytes from which a match result counts as large.
const LARGE_RESULT_BYTES: usize = 64 * 1024;

/// Message whose delivery continues in a later turn.
#[derive(Debug)]
struct Held {
    /// The message without the parts that it had borrowed.
    head: Envelope<'static>,
    /// The tail of the message, or all messages of its run.
    bytes: HeldInput,
    shared_body: Option<Bytes>,
    /// Length of the first tail in `bytes`.
    tail_len: usize,
    run: Option<RunShape>,
    receivers: HeldMatch,
    /// Memory of `receivers` at the start, in bytes.
    receiver_bytes: usize,
    progress: Progress,
    lists: Lists,
    /// Reply subject for the permits that the steps grant.
    reply_copy: ReplyCopy,
    /// Revision of the options at the start.
    revision: u32,
    /// Number of the turn until which the delivery waits for the writes of its shared body.
    ///
    /// Sharing a body takes no time, but writing it can take several turns. Without the wait, many
    /// copies for one connection would pile up although the client reads fast enough.
    next_turn: u64,
}

/// Delivery that has stopped, and still borrows its message.
pub(super) struct Stopped<'a> {
    pub(super) found: MatchRef,
    pub(super) message: Envelope<'a>,
    /// The run that the message begins, if any.
    pub(super) run: Option<Run<'a>>,
    pub(super) progress: Progress,
}

/// Held deliveries of a shard, and the limits for them.
#[derive(Debug, Default)]
pub(super) struct HeldDeliveries {
    /// Deliveries by the numbers in their jobs.
    deliveries: BTreeMap<u64, Box<Held>>,
    last_number: u64,
    /// Number of runs and of searches for connections.
    places: usize,
    /// Sum of [`Held::receiver_bytes`].
    receiver_bytes: usize,
    /// Publishers that wait for a place, oldest first. [`Job::Admit`] exists while there are any.
    waiting: VecDeque<ConnRef>,
}

/// Lets a source wait for its job, or ends this wait.
fn set_waiting(parts: &mut Parts, source: Source, waits: bool) {
    match source {
        Source::Lane(from) => parts.peers.set_blocked(from, waits),
        Source::Conn(conn) => match parts.connections.find_open(conn) {
            Some(connection) if waits => connection.wait(Wait::Delivery),
            Some(connection) => connection.wake(&mut parts.cx, Wait::Delivery, Class::Busy),
            None => {}
        },
    }
}

impl HeldDeliveries {
    /// Returns how many more runs or searches may begin.
    #[inline]
    fn free_places(&self) -> usize {
        match self.has_memory() {
            true => PLACES_MAX.saturating_sub(self.places),
            false => 0,
        }
    }

    /// Returns whether another large match result may be held.
    #[inline]
    pub(super) fn has_memory(&self) -> bool {
        self.receiver_bytes <= RECEIVER_BYTES_MAX
    }

    #[inline]
    pub(super) fn has_place(&self) -> bool {
        self.free_places() > 0
    }

    /// Checks that the match result `found` could be held.
    pub(super) fn reserve(
        &mut self,
        parts: &mut Parts,
        source: Source,
        found: MatchRef,
    ) -> Result<(), Blocked> {
        if !self.has_memory() && parts.interest.matched(found).0.bytes() > LARGE_RESULT_BYTES {
            self.wait_for_place(parts, source);
            return Err(Blocked::Waiting);
        }
        Ok(())
    }

    /// Lets a connection wait in front of its message until there is a place.
    #[cold]
    pub(super) fn wait_for_place(&mut self, parts: &mut Parts, source: Source) {
        if let Source::Conn(conn) = source {
            let publisher = &mut parts.connections[conn.key()];
            publisher.wait(Wait::Delivery);
            publisher.stalls += 1;
            if self.waiting.is_empty() {
                parts.cx.jobs.push(Job::Admit);
            }
            self.waiting.push_back(conn);
        }
    }

    /// Makes a step of [`Job::Admit`]. The publishers count as quiet, so that busy ones do not take
    /// their places.
    ///
    /// # Cost
    /// Resumes at most [`PLACES_MAX`] publishers.
    pub(super) fn admit(&mut self, parts: &mut Parts) -> Step {
        for conn in self
            .waiting
            .drain(..self.free_places().min(self.waiting.len()))
        {
            parts
                .connections
                .wake(&mut parts.cx, conn, Wait::Delivery, Class::Quiet);
        }
        match self.waiting.is_empty() {
            true => Step::Done,
            false => Step::NextTurn(Job::Admit),
        }
    }

    /// Turns a search that has used up its work into a job, or gives it up if there is no place.
    #[cold]
    pub(super) fn suspend_search(
        &mut self,
        parts: &mut Parts,
        source: Source,
        search: SearchId,
    ) -> Blocked {
        parts.cx.charge_interest(&mut parts.interest);
        match source {
            Source::Conn(_) if !self.has_place() => {
                parts.interest.cancel_search(search);
                self.wait_for_place(parts, source);
                return Blocked::Waiting;
            }
            Source::Conn(conn) => {
                parts.connections[conn.key()].wait(Wait::Delivery);
                self.places += 1;
            }
            Source::Lane(from) => parts.peers.set_blocked(from, true),
        }
        parts.cx.jobs.push(Job::Search(source, search));
        Blocked::Waiting
    }

    /// Makes a step of [`Job::Search`]. When it is done, the caller must serve the source at once,
    /// because the result may be outdated after the next change of a subscription.
    pub(super) fn search(&mut self, parts: &mut Parts, source: Source, search: SearchId) -> Step {
        let Parts {
            cx,
            connections,
            interest,
            peers,
        } = parts;
        let hint = match source {
            Source::Conn(conn) => connections
                .find_open(conn)
                .map(|connection| &mut connection.hint),
            Source::Lane(from) => Some(peers.hint(from)),
        };
        let result = match hint {
            None => {
                interest.cancel_search(search);
                Ok(())
            }
            Some(hint) => {
                let work = cx.quota.search_work().min(cx.quota.left());
                interest
                    .continue_search(search, work)
                    .map(|found| *hint = found)
            }
        };
        cx.charge_interest(interest);
        if let Err(search) = result {
            return Step::Again(Job::Search(source, search));
        }
        match source {
            Source::Conn(conn) => {
                self.places -= 1;
                if let Some(connection) = connections.find_open(conn) {
                    connection.end_wait(cx, Wait::Delivery);
                }
            }
            Source::Lane(from) => peers.set_blocked(from, false),
        }
        Step::Done
    }

    /// Stores an interrupted delivery on the heap, and settles its first step. The delivery
    /// continues at once if budget is left, and otherwise as a job.
    #[cold]
    #[inline(never)]
    pub(super) fn hold(
        &mut self,
        scratch: &mut Scratch,
        parts: &mut Parts,
        edge: &mut impl Edge,
        source: Source,
        stopped: Stopped<'_>,
    ) {
        let Stopped {
            found,
            mut message,
            run,
            progress,
        } = stopped;
        check_permit(&parts.connections, &mut message);
        if message.request.is_none() {
            message.request = scratch.requests.next_id(0);
        }
        let mut held = Held::new(parts, found, &message, run.as_ref(), progress);
        scratch.swap_lists(&mut held.lists);
        settle(
            scratch,
            parts,
            edge,
            &mut message,
            &mut held.reply_copy,
            &progress,
            Ending::Unfinished,
        );
        self.places += usize::from(run.is_some());
        self.receiver_bytes += held.receiver_bytes;
        self.last_number += 1;
        let number = self.last_number;
        self.deliveries.insert(number, held);
        if parts.cx.quota.is_spent(edge) || !self.copy(scratch, parts, edge, number) {
            set_waiting(parts, source, true);
            parts.cx.jobs.push(Job::Deliver(source, number));
        }
    }

    /// Makes a step of [`Job::Deliver`].
    pub(super) fn deliver(
        &mut self,
        scratch: &mut Scratch,
        parts: &mut Parts,
        edge: &mut impl Edge,
        source: Source,
        number: u64,
    ) -> Step {
        let waits = |held: &Held| {
            parts.cx.quota.turn() < held.next_turn && parts.connections.output().has_dirty()
        };
        if parts.cx.quota.left() < usize::MAX / 2
            && self.deliveries.get(&number).is_some_and(|held| waits(held))
        {
            return Step::NextTurn(Job::Deliver(source, number));
        }
        if !self.copy(scratch, parts, edge, number) {
            return Step::Again(Job::Deliver(source, number));
        }
        set_waiting(parts, source, false);
        Step::Done
    }

    /// Continues a delivery until the share ends. Returns whether it is finished.
    fn copy(
        &mut self,
        scratch: &mut Scratch,
        parts: &mut Parts,
        edge: &mut impl Edge,
        number: u64,
    ) -> bool {
        let Some(mut held) = self.deliveries.remove(&number) else {
            return true;
        };
        if scratch.block_owner.replace(number) != Some(number) {
            scratch.block.clear();
        }
        let start = parts.cx.quota.spent();
        while !held.step(scratch, parts, edge) {
            if parts.cx.quota.is_spent(edge) {
                if held.shared_body.is_some() {
                    held.next_turn = parts
                        .cx
                        .quota
                        .turn_after_writing(parts.cx.quota.spent() - start);
                }
                self.deliveries.insert(number, held);
                return false;
            }
        }
        self.places -= usize::from(held.run.is_some());
        self.receiver_bytes -= held.receiver_bytes;
        held.release(parts);
        true
    }

    pub(super) fn is_empty(&self) -> bool {
        self.deliveries.is_empty()
    }

    /// Returns the input that the deliveries hold, in bytes.
    ///
    /// # Cost
    /// Visits all deliveries, so use it only for consistency checks.
    pub(super) fn input_bytes(&self) -> usize {
        let bytes =
            |held: &Held| held.bytes.capacity() + held.shared_body.as_ref().map_or(0, Bytes::len);
        self.deliveries.values().map(|held| bytes(held)).sum()
    }

    /// Returns the memory of the match results and the lists of queue groups, in bytes. A result
    /// that several deliveries share counts once.
    pub(super) fn bytes(&self) -> usize {
        let (mut lists, mut results) = (0, BTreeMap::new());
        for held in self.deliveries.values() {
            lists += (held.lists.groups.capacity() + held.lists.unserved.groups().iter().len())
                * size_of::<u64>();
            let set = held.receivers.set();
            results.insert(std::ptr::from_ref(set), set.bytes());
        }
        lists + results.values().sum::<usize>()
    }
}

impl Held {
    /// Copies what `message` and its `run` have borrowed.
    fn new(
        parts: &mut Parts,
        found: MatchRef,
        message: &Envelope<'_>,
        run: Option<&Run<'_>>,
        progress: Progress,
    ) -> Box<Self> {
        let Parts {
            cx,
            connections,
            interest,
            ..
        } = parts;
        let (mut tail, mut shared_body) = (message.tail, message.shared_body.cloned());
        // Below half the size of a large message, counting references is no faster than copying.
        if run.is_none()
            && shared_body.is_none()
            && 2 * tail.len() >= cx.config.limits.large_message_bytes
        {
            shared_body = Some(connections.input().share_body(cx, tail, message.body_len));
            tail = &tail[..message.line_len()];
        }
        let (bytes, run) = run.map(Run::span).unzip();
        let input = connections.input_mut();
        input.count_shared(shared_body.as_ref().map_or(0, Bytes::len), true);
        let receivers = interest.hold(found);
        Box::new(Held {
            head: Envelope {
                subject: &[],
                tail: &[],
                shared_body: None,
                groups: Groups::default(),
                ..*message
            },
            bytes: input.hold_large(bytes.unwrap_or(tail)),
            shared_body,
            tail_len: tail.len(),
            run,
            receiver_bytes: receivers.set().bytes(),
            receivers,
            progress,
            lists: Default::default(),
            reply_copy: ReplyCopy::default(),
            revision: connections.revision(),
            next_turn: 0,
        })
    }

    /// Copies the message to some more receivers, settles that, and writes their outboxes if they
    /// are large. Returns whether the delivery is finished.
    fn step(&mut self, scratch: &mut Scratch, parts: &mut Parts, edge: &mut impl Edge) -> bool {
        let set = self.receivers.set();
        let mut message = Envelope {
            subject: set.subject(),
            tail: &self.bytes[..self.tail_len],
            shared_body: self.shared_body.as_ref(),
            ..self.head
        };
        let run = self.run.and_then(|shape| Run::new(&self.bytes, shape));
        if run.is_some() {
            // A client may react to a direct write (rule K2), and log lines explain it.
            send_batches(parts, edge);
            flush_log(&mut parts.cx, edge);
        }
        scratch.swap_lists(&mut self.lists);
        let Parts {
            cx,
            connections,
            interest,
            ..
        } = parts;
        // A run is written directly. Other copies must not pile up in one outbox.
        let bytes_max = run.map_or(early_flush_bytes(&cx.config.limits), |_| usize::MAX);
        let work = cx.quota.left().min(bytes_max).max(1);
        let (guard, subs) = interest.still_receives(&self.receivers);
        let mut fanout = Fanout::new(
            (cx, connections, subs, scratch),
            set,
            &message,
            self.progress.reach,
        );
        (fanout.progress, fanout.stop_at) = (self.progress, work);
        let is_done = match &run {
            Some(run) => fanout.copy_run(edge, &message, run, true, Some(&guard)),
            None if fanout.cx.is_cluster_shard => {
                fanout.continue_to_servers(&message, Some(&guard))
            }
            None => fanout.copy(&message, Some(&guard)),
        };
        self.progress = fanout.finish();
        // The members on other servers were chosen at the start, so others may be left.
        let is_late = cx.is_cluster_shard
            || interest.has_new_subscriptions(&self.receivers)
            || self.revision != connections.revision();
        let ending = match is_done {
            true if is_late => Ending::FinishedLate,
            true => Ending::Finished,
            false => Ending::Unfinished,
        };
        let (reply, progress) = (&mut self.reply_copy, &self.progress);
        settle(scratch, parts, edge, &mut message, reply, progress, ending);
        scratch.swap_lists(&mut self.lists);
        if let Some(key) = self.progress.outdated.take() {
            parts
                .connections
                .update_client(&mut parts.cx, &mut parts.interest, edge, key);
        }
        flush_large(parts, edge);
        is_done
    }

    /// Releases the match result and the buffers of a finished delivery.
    fn release(mut self, parts: &mut Parts) {
        parts.interest.release(self.receivers);
        let input = parts.connections.input_mut();
        let buffer = input.take(&mut self.bytes);
        input.recycle_large(buffer);
        if let Some(body) = self.shared_body {
            input.count_shared(body.len(), false);
            parts.connections.output_mut().pool().release_shared(body);
        }
    }
}
