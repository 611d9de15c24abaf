//! Copies messages into the outboxes of their receivers and into the batches for other shards. This
//! is step 6 (enqueue) of the PUB path. [`group_choice`](super::group_choice) chooses the member of
//! each queue group.

use super::amounts::{RUN_BYTES_MAX, early_flush_bytes};
use super::connection::{Connection, Connections};
use super::crossing::ShardTraffic;
use super::input_buffers::InputBuffers;
use super::overload::lag_bytes;
use super::queues::WriteQueue;
use super::records::{Groups, Message};
use super::requests::{RequestId, Requests};
use super::shared_message::SharedMessage;
use super::tail::{shown_subject, write_tail};
use super::{Deferred, Engine, Limits, Mutant};
use crate::client::ChunkPool;
use crate::interest::{ConnKey, MatchRef, MatchSet, Subs, Target};
use crate::meter::{CHOICE_WORK, DELIVERY_WORK, Meter, SKIP_WORK, VISIT_WORK};
use crate::proto::Publish;
use crate::rng::Rng;
use crate::time::Time;

/// Form in which a message is delivered to its receivers.
// An explicit tag takes fewer instructions to check than one that is hidden in a field.
#[repr(u8)]
pub(super) enum Outgoing<'a> {
    /// All receivers get the message as the publisher encoded it.
    Verbatim { tail: &'a [u8], payload_len: usize },
    /// The message must be re-encoded for some or all subscribers.
    Reencoded(Reencoded<'a>),
    /// The message is large, and its receivers share the body.
    Shared(&'a SharedMessage),
}

/// Message that must be re-encoded for some or all subscribers.
///
/// This is necessary if the protocol line is not in canonical form, or if the message has headers
/// and a receiver does not support them.
pub(super) struct Reencoded<'a> {
    pub(super) publish: &'a Publish<'a>,
    /// Part of the HMSG operation after the subject and sid. Empty if the message has no headers.
    pub(super) hmsg_tail: &'a [u8],
    /// Part of the message after the subject, for clients that do not support headers. Written on
    /// first use.
    pub(super) plain: &'a mut Vec<u8>,
    pub(super) is_plain_written: bool,
}

/// Delivery of messages from one publisher on one subject.
///
/// This type borrows all parts of the engine that a delivery changes.
pub(super) struct Fanout<'a> {
    pub(super) connections: &'a mut Connections,
    pub(super) subs: &'a mut Subs,
    pub(super) set: &'a MatchSet,
    pub(super) rng: &'a mut Rng,
    pool: &'a mut ChunkPool,
    input: &'a InputBuffers,
    writes: &'a mut WriteQueue,
    pub(super) deferred: &'a mut Deferred,
    requests: &'a mut Requests,
    pub(super) crossing: &'a mut ShardTraffic,
    pub(super) scratch: &'a mut Vec<u8>,
    pub(super) limits: &'a Limits,
    early_flush_bytes: usize,
    /// Number of pending bytes above which a subscriber counts as lagging.
    ///
    /// The limit is lower for messages from other shards, because more of them arrive before the
    /// publisher slows down.
    pub(super) lag_bytes: usize,
    /// Connection key of the publisher on its own shard.
    pub(super) publisher: ConnKey,
    /// Publisher that must not receive its own messages.
    pub(super) no_echo_to: Option<ConnKey>,
    /// Whether to send the publisher a "no responders" status if the message reaches no subscriber.
    pub(super) wants_no_responders: bool,
    /// Whether the message grants reply permission to subscribers on other shards.
    pub(super) permits_reply: bool,
    /// Whether queue groups ignore the publisher's own subscriptions when its `echo` option is off.
    /// Always true except in simulations.
    pub(super) excludes_own_members: bool,
    /// Whether `max_pending` is ignored for single copies. Always false except in simulations.
    skips_limit: bool,
    pub(super) now: Time,
    /// Whether all receivers are on this shard.
    pub(super) is_local: bool,
    /// Whether the previous message had the same publisher and subject.
    pub(super) is_repeat: bool,
    /// Whether a batch for another shard is large enough to be sent immediately.
    pub(super) is_batch_full: bool,
    /// Whether messages can be delivered in bulk to the non-queue subscribers. `None` if not yet
    /// determined.
    pub(super) are_runs_accepted: Option<bool>,
    /// Maximum number of bytes to copy to one subscriber before moving on to the next.
    pub(super) run_bytes_max: usize,
    pub(super) tally: Tally,
}

/// Delivery counters collected by a [`Fanout`].
#[derive(Debug, Default)]
pub(super) struct Tally {
    /// Subscriber that is falling behind but still reading. The publisher should wait for it.
    pub(super) lagging_subscriber: Option<ConnKey>,
    pub(super) copies: u64,
    payload_bytes: u64,
    /// Work spent on deliveries so far.
    pub(super) meter: Meter,
    /// Number of messages that were added to batches for other shards.
    pub(super) crossed: u64,
    /// Id of the last message, if it has needed one.
    pub(super) request: Option<RequestId>,
}

impl Engine {
    /// Prepares the delivery of messages from `publisher` to the receivers in `found`. The
    /// connection `no_echo_to` does not receive them.
    #[inline]
    pub(super) fn fanout(
        &mut self,
        found: MatchRef,
        publisher: ConnKey,
        no_echo_to: Option<ConnKey>,
    ) -> Fanout<'_> {
        let excludes_own_members = !self.is_mutant(Mutant::EchoOffWeights);
        let skips_limit = self.is_mutant(Mutant::UncheckedCopies);
        let (set, subs) = self.interest.matched(found);
        Fanout {
            connections: &mut self.connections,
            subs,
            set,
            rng: &mut self.rng,
            pool: &mut self.pool,
            input: &self.input,
            writes: &mut self.writes,
            deferred: &mut self.deferred,
            requests: &mut self.requests,
            crossing: &mut self.crossing,
            scratch: &mut self.scratch,
            limits: &self.config.limits,
            early_flush_bytes: early_flush_bytes(&self.config.limits),
            lag_bytes: self.config.limits.pending_bytes_max / 4 * 3,
            publisher,
            no_echo_to,
            wants_no_responders: false,
            permits_reply: true,
            excludes_own_members,
            skips_limit,
            now: self.now,
            is_local: set.shards().is_empty(),
            is_repeat: false,
            is_batch_full: false,
            are_runs_accepted: None,
            run_bytes_max: RUN_BYTES_MAX.min(self.config.limits.pending_bytes_max / 8),
            tally: Tally::default(),
        }
    }

    #[inline]
    pub(super) fn count(&mut self, tally: &Tally) {
        self.stats.out_msgs += tally.copies;
        self.stats.out_bytes += tally.payload_bytes;
        self.stats.crossed_out += tally.crossed;
        self.budget.charge(if self.is_mutant(Mutant::FreeVisits) {
            tally.payload_bytes as usize
        } else {
            tally.meter.work()
        });
    }
}

impl Tally {
    /// Returns the number of delivered copies. A message for another shard counts as one copy.
    #[inline]
    pub(super) fn sent(&self) -> u64 {
        self.copies + self.crossed
    }
}

impl Fanout<'_> {
    /// Returns the work done so far.
    #[inline]
    pub(super) fn work(&self) -> usize {
        self.tally.meter.work()
    }

    /// Returns whether a receiver outside queue groups has enough pending data to count as lagging.
    pub(super) fn has_lagging_receiver(&mut self) -> bool {
        // The run itself can add up to half of `max_pending`.
        let limit = lag_bytes(self.limits.pending_bytes_max / 2, self.input, self.pool);
        let lags = |target: &Target| {
            let connection = self.connections.find(target.conn);
            connection.is_some_and(|c| c.outbox.pending_bytes() > limit)
        };
        self.set
            .plain
            .position(&mut self.tally.meter, lags)
            .is_some()
    }

    /// Returns whether the last delivery needs no follow-up work.
    #[inline]
    pub(super) fn is_plain(&self) -> bool {
        self.tally.lagging_subscriber.is_none()
            && self.deferred.expired.is_empty()
            && self.writes.overfull.is_empty()
            && self.deferred.watched.is_empty()
    }

    /// Returns whether an outbox or a batch for another shard is large enough to be sent
    /// immediately.
    #[inline]
    pub(super) fn has_full_batch(&self) -> bool {
        !self.writes.large.is_empty() | self.is_batch_full
    }

    /// Delivers a message to all non-queue subscribers and to one member of each queue group.
    #[inline(always)]
    pub(super) fn send(&mut self, outgoing: &mut Outgoing<'_>) {
        let set = self.set;
        let copies_before = self.tally.copies;
        for target in set.plain.walk(&mut self.tally.meter) {
            self.enqueue(target, outgoing);
        }
        self.send_beyond_plain(outgoing, copies_before);
    }

    /// Delivers a message to one member of each queue group and to the other shards.
    /// `copies_before` is the number of copies that were delivered before this message.
    #[inline(always)]
    pub(super) fn send_beyond_plain(&mut self, outgoing: &mut Outgoing<'_>, copies_before: u64) {
        let set = self.set;
        if self.is_local {
            for group in set.groups.walk(&mut self.tally.meter) {
                self.send_to_member(group, outgoing);
            }
        } else {
            self.send_to_other_shards(outgoing, copies_before);
        }
    }

    /// Delivers a message to the non-queue subscribers on this shard.
    #[inline(always)]
    pub(super) fn send_to_plain(&mut self, outgoing: &mut Outgoing<'_>) {
        let set = self.set;
        for target in set.plain.walk(&mut self.tally.meter) {
            self.enqueue(target, outgoing);
        }
    }

    /// Delivers a message to the given local subscriptions.
    pub(super) fn send_to_targets(&mut self, targets: &[Target], outgoing: &mut Outgoing<'_>) {
        self.tally.meter.charge(targets.len() * VISIT_WORK);
        for target in targets {
            self.enqueue_with_subject(target, outgoing);
        }
    }

    /// Delivers a message to queue groups on all shards and to subscriptions on other shards. Each
    /// other shard gets it at most once. `copies_before` is the number of copies that were
    /// delivered before this message.
    #[inline(never)]
    fn send_to_other_shards(&mut self, outgoing: &mut Outgoing<'_>, copies_before: u64) {
        let set = self.set;
        let mut shards = set.plain_shards();
        if let Outgoing::Verbatim { tail, payload_len } = outgoing
            && set.groups.is_empty()
            && !self.wants_no_responders
            && self.permits_reply
        {
            for shard in shards.iter() {
                let work = self.crossing.push_plain(
                    shard,
                    self.publisher,
                    set.subject(),
                    tail,
                    *payload_len,
                    self.is_repeat,
                );
                self.tally.meter.charge(work);
                self.tally.crossed += 1;
            }
            self.is_batch_full |= !self.crossing.full.is_empty();
            return;
        }
        self.tally.meter.charge(set.groups.len() * CHOICE_WORK);
        for group in set.groups.walk(&mut self.tally.meter) {
            if let Some(shard) = self.choose_member(group, outgoing) {
                self.crossing.choose(shard, group.name_hash);
                shards.insert(shard);
            }
        }
        let was_here = self.tally.copies > copies_before || !self.deferred.groups.is_empty();
        let wants_no_responders = self.wants_no_responders && !was_here;
        self.tally.request = None;
        if set.may_deliver_twice()
            || wants_no_responders && !shards.is_one()
            || self.crossing.cluster_shard.is_some() && self.has_rules_for_return()
        {
            self.tally.request = self.requests.next_id(shards.iter().count());
        }
        for shard in shards.iter() {
            self.push_to_shard(shard, outgoing, wants_no_responders);
        }
    }

    /// Returns whether the publisher matters if another server passes a message back for a queue
    /// group: it must not receive the message, or the message must not grant a reply permit.
    fn has_rules_for_return(&self) -> bool {
        let has_permits = || {
            self.connections
                .find(self.publisher)
                .is_some_and(|p| p.is_watched && p.rights.is_some())
        };
        !self.set.groups.is_empty()
            && (self.no_echo_to.is_some() || !self.permits_reply || has_permits())
    }

    /// Appends a message to the batch for another shard.
    fn push_to_shard(
        &mut self,
        shard: u16,
        outgoing: &mut Outgoing<'_>,
        wants_no_responders: bool,
    ) {
        let mut shared_body = None;
        let (tail, body_len, headers_len) = match outgoing {
            Outgoing::Verbatim { tail, payload_len } => (*tail, *payload_len, None),
            Outgoing::Reencoded(reencoded) => {
                let body_len = reencoded.publish.body.len();
                let headers_len = reencoded.publish.headers.map_or(0, |h| h.len);
                if reencoded.hmsg_tail.is_empty() {
                    (reencoded.msg_tail(), body_len, None)
                } else {
                    (reencoded.hmsg_tail, body_len, Some(headers_len))
                }
            }
            Outgoing::Shared(shared) => {
                let record = shared.record(&[]);
                shared_body = record.shared_body;
                (record.tail, record.body_len, record.headers_len)
            }
        };
        let message = Message {
            to_plain: self.set.plain_shards().contains(shard),
            is_same_subject: false,
            is_no_echo: self.no_echo_to.is_some(),
            wants_no_responders,
            request: self.tally.request,
            permits_reply: self.permits_reply,
            rechosen: None,
            headers_len,
            groups: Groups::default(),
            subject: self.set.subject(),
            tail,
            body_len,
            shared_body,
        };
        let work = self.crossing.push_chosen(shard, self.publisher, &message);
        self.tally.meter.charge(work);
        self.tally.crossed += 1;
        self.is_batch_full |= self.crossing.full.contains(shard);
    }

    /// Calls `send` with a message that must be re-encoded for some receivers. The message is
    /// re-encoded when the first such receiver needs it.
    #[inline(never)]
    pub(super) fn with_reencoded(
        &mut self,
        publish: &Publish<'_>,
        send: impl FnOnce(&mut Self, &mut Outgoing<'_>),
    ) {
        let mut written = Vec::new();
        let hmsg_tail = match (publish.has_headers(), publish.tail) {
            (false, _) => &[],
            (true, Some(tail)) => tail,
            (true, None) => {
                write_tail(&mut written, publish, true);
                &written[..]
            }
        };
        let mut plain = std::mem::take(self.scratch);
        let mut outgoing = Outgoing::Reencoded(Reencoded {
            publish,
            hmsg_tail,
            plain: &mut plain,
            is_plain_written: false,
        });
        send(self, &mut outgoing);
        *self.scratch = plain;
    }

    pub(super) fn send_reencoded(&mut self, publish: &Publish<'_>) {
        self.with_reencoded(publish, |fanout, outgoing| fanout.send(outgoing));
    }

    /// Copies a message to the outbox of one receiver. Returns `false` if the subscription cannot
    /// receive it.
    #[inline(always)]
    pub(super) fn enqueue(&mut self, target: &Target, outgoing: &mut Outgoing<'_>) -> bool {
        debug_assert!(self.set.start_before(target).is_empty(), "no subject");
        // The prefix starts with `HMSG`. Without the first letter it is the prefix of a MSG line.
        self.enqueue_up_to(
            target,
            1,
            #[inline(always)]
            |connection, pool, prefix, _| match outgoing {
                Outgoing::Verbatim { tail, payload_len } => {
                    connection.outbox.push(pool, &prefix[1..], tail);
                    *payload_len
                }
                other => other.push_to(connection, pool, &[], prefix),
            },
        )
    }

    /// Delivers up to `count` messages to one subscription. Returns `false` if it cannot receive
    /// any.
    ///
    /// `push` writes the messages to the outbox and returns the size of each payload in bytes. Its
    /// last argument is the number of messages to write.
    #[inline(always)]
    pub(super) fn enqueue_up_to(
        &mut self,
        target: &Target,
        count: u64,
        push: impl FnOnce(&mut Connection, &mut ChunkPool, &[u8], u64) -> usize,
    ) -> bool {
        let Some(connection) = self.connections.find_mut(target.conn) else {
            return false;
        };
        if !connection.is_open() || self.no_echo_to == Some(target.conn) {
            self.tally.meter.charge(SKIP_WORK);
            return false;
        }
        let before = connection.outbox.pending_bytes();
        let skips_limit = cfg!(feature = "mutants") && self.skips_limit;
        if before > self.limits.pending_bytes_max && !skips_limit {
            self.mark_overfull(target.conn);
            return false;
        }
        let sub = &mut self.subs[target.sub];
        let mut count = count;
        if sub.max != 0 {
            count = count.min(sub.max.saturating_sub(sub.delivered));
            if count == 0 {
                return false;
            }
        }
        sub.delivered += count;
        if sub.delivered == sub.max {
            self.deferred.expired.push(target.sub);
        }
        let payload_len = push(connection, self.pool, self.set.prefix(target), count);
        let payload_bytes = payload_len as u64 * count;
        connection.traffic.out_msgs += count;
        connection.traffic.out_bytes += payload_bytes;
        connection.last_activity = self.now;
        self.tally.copies += count;
        self.tally.payload_bytes += payload_bytes;
        let pending = connection.outbox.pending_bytes();
        let meter = &mut self.tally.meter;
        meter.charge(pending.saturating_sub(before) + DELIVERY_WORK);
        if pending > 0 && self.writes.push(target.conn, &mut connection.queued) {
            meter.charge(self.pool.take_work());
        }
        if connection.is_watched {
            self.deferred.watched.push(target.sub);
        }
        if pending >= self.early_flush_bytes {
            self.handle_large_outbox(target.conn, pending);
        }
        true
    }

    /// Marks a connection to be closed as a slow consumer. It receives no further messages.
    #[cold]
    fn mark_overfull(&mut self, key: ConnKey) {
        self.writes.overfull.push(key);
    }

    /// Handles a connection with a large write backlog by scheduling an early flush, or by marking
    /// it as lagging or as a slow consumer.
    #[inline(never)]
    fn handle_large_outbox(&mut self, key: ConnKey, pending: usize) {
        let Some(connection) = self.connections.find_mut(key) else {
            return;
        };
        let max = self.limits.pending_bytes_max;
        let lags = self.limits.slow_fast_publishers
            && pending > lag_bytes(self.lag_bytes, self.input, self.pool);
        if pending > max {
            return self.mark_overfull(key);
        }
        if lags && connection.is_blocked {
            if has_recent_progress(connection, self.now) {
                self.tally.lagging_subscriber = Some(key);
            } else if connection.last_write_attempt != self.now {
                // The kernel reports a socket as writable when a third of its buffer is free. For a
                // slow subscriber, this is long after it has started to read. So try to write once
                // per turn.
                connection.last_write_attempt = self.now;
                connection.is_blocked = false;
            }
        }
        // The socket has not been offered this data yet.
        if !connection.is_blocked {
            self.writes.large.push(key);
        }
    }
}

impl Outgoing<'_> {
    /// Appends the message to the outbox of a receiver. Returns the number of header and payload
    /// bytes that the receiver gets.
    ///
    /// `start` and `prefix` together are `HMSG <subject> <sid> `. `start` may be empty.
    #[cold]
    #[inline(never)]
    pub(super) fn push_to(
        &mut self,
        connection: &mut Connection,
        pool: &mut ChunkPool,
        start: &[u8],
        prefix: &[u8],
    ) -> usize {
        let accepts_headers = connection.client.headers;
        let mut shared_body = None;
        let subject = match *self {
            Outgoing::Verbatim { .. } => None,
            Outgoing::Reencoded(Reencoded { publish, .. }) => shown_subject(publish),
            Outgoing::Shared(shared) => shared.shown_subject(),
        };
        let (has_headers, tail, body_len) = match self {
            Outgoing::Verbatim { tail, payload_len } => (false, *tail, *payload_len),
            Outgoing::Reencoded(reencoded)
                if accepts_headers && !reencoded.hmsg_tail.is_empty() =>
            {
                (true, reencoded.hmsg_tail, reencoded.publish.body.len())
            }
            Outgoing::Reencoded(reencoded) => {
                let publish = reencoded.publish;
                let headers_len = publish.headers.map_or(0, |headers| headers.len);
                (
                    false,
                    reencoded.msg_tail(),
                    publish.body.len() - headers_len,
                )
            }
            Outgoing::Shared(shared) => {
                shared_body = Some(shared.body());
                shared.line_for(accepts_headers)
            }
        };
        // Without its first letter, the start of an HMSG line is that of a MSG line.
        let (outbox, from) = (&mut connection.outbox, usize::from(!has_headers));
        if let Some(subject) = subject {
            let before_sid = memchr::memrchr(b' ', &prefix[..prefix.len() - 1]);
            outbox.push(pool, &b"HMSG "[from..], subject);
            outbox.push(pool, b" ", &prefix[before_sid.map_or(0, |at| at + 1)..]);
            outbox.push(pool, tail, &[]);
        } else if start.is_empty() {
            outbox.push(pool, &prefix[from..], tail);
        } else {
            outbox.push(pool, &start[from..], prefix);
            outbox.push(pool, tail, &[]);
        }
        if let Some(body) = shared_body {
            outbox.push_shared(pool, body, body.len() - 2 - body_len);
        }
        body_len
    }
}

impl Reencoded<'_> {
    fn msg_tail(&mut self) -> &[u8] {
        if !self.is_plain_written {
            write_tail(self.plain, self.publish, false);
            self.is_plain_written = true;
        }
        self.plain
    }
}

/// Returns whether the connection has recently accepted data.
///
/// Publishers do not wait for a connection that is stuck.
fn has_recent_progress(connection: &Connection, now: Time) -> bool {
    now.since(connection.last_progress) <= super::timers::STUCK_AFTER
}
