//! Delivers published messages and handles the consequences, such as expired subscriptions and slow
//! consumers. These are steps 4 (match) and 5 (split) of the PUB path.
//!
//! Only a [large message](super::shared_message) allocates memory in this module. The match result
//! is cached together with the start of each receiver's protocol line. A delivery copies this
//! prefix and the part of the message after the subject.

use super::amounts::{PERMIT_WORK, QUOTED_BYTE_WORK, TRACE_WORK, early_flush_bytes};
#[cfg(doc)]
use super::connection::Connection;
use super::connection::Job;
use super::delivery_progress::Source;
use super::fanout::{Fanout, Outgoing};
use super::flow::Flow;
use super::log::Level;
use super::requests::RequestId;
use super::runs::LastPublish;
use super::shared_message::{SharedMessage, body_of};
use super::tail::shown_reply;
use super::{Edge, Engine, Mutant};
use crate::bytes::bytes_equal;
use crate::client::CloseReason;
use crate::interest::{ConnKey, MatchRef};
use crate::meter::DELIVERY_WORK;
use crate::permissions::ReplySubject;
use crate::proto::{ParseLimits, Publish, parse_repeat};
use crate::quote::Printable;

/// Result of delivering one or more messages with the same subject.
pub(super) struct Delivered<'a> {
    /// Number of input bytes consumed after the first publish operation.
    pub(super) run_len: usize,
    /// Number of messages processed.
    pub(super) messages: u64,
    /// Total size in bytes of the header blocks and payloads.
    pub(super) body_bytes: u64,
    /// Whether the delivery needs no follow-up work.
    pub(super) is_plain: bool,
    /// Subscriber that is falling behind but still reading. The publisher should wait for it.
    lagging_subscriber: Option<ConnKey>,
    /// Reply subject of the last message, if its publisher must be sent a "no responders" status.
    unanswered: Option<&'a [u8]>,
    /// Reply subject of the last message. Only set if the delivery needs follow-up work.
    last_reply: Option<&'a [u8]>,
    /// Id of the last message, if it has one.
    request: Option<RequestId>,
    /// Size of the last message's headers and payload, in bytes.
    last_len: usize,
    /// Number of subsequent messages left unprocessed because they need a multi-turn delivery.
    pub(super) long_run: usize,
}

impl<'a> Delivered<'a> {
    /// Returns the result of delivering a single message without follow-up work.
    #[inline]
    fn first_of(publish: &Publish<'a>) -> Self {
        Delivered {
            run_len: 0,
            messages: 1,
            body_bytes: publish.body.len() as u64,
            is_plain: true,
            lagging_subscriber: None,
            unanswered: None,
            last_reply: None,
            request: None,
            last_len: publish.body.len(),
            long_run: 0,
        }
    }

    /// Records `messages` more messages, totaling `len` bytes of input and `body_bytes` bytes of
    /// headers and payload.
    #[inline]
    fn add(&mut self, len: usize, messages: usize, body_bytes: usize) {
        self.run_len += len;
        self.messages += messages as u64;
        self.body_bytes += body_bytes as u64;
    }
}

/// Consecutive messages from one publisher, along with the options for delivering them.
struct Series<'a, 'b> {
    /// First message to deliver.
    publish: &'b Publish<'a>,
    input: Input<'a>,
    limits: &'b ParseLimits,
    /// Whether the publisher wants a "no responders" status for requests that reach no subscriber.
    wants_no_responders: bool,
    /// Whether reply subjects must be checked with [`Connection::may_permit_reply`].
    checks_replies: bool,
    /// Work limit at which to stop delivering messages.
    work_max: usize,
}

/// Input that starts with a publish operation.
#[derive(Clone, Copy)]
pub(super) struct Input<'a> {
    pub(super) op: &'a [u8],
    /// Input after the first operation. Empty if the next operations must be handled one by one.
    pub(super) rest: &'a [u8],
}

impl Input<'_> {
    /// Returns whether the next operation publishes to the same subject.
    ///
    /// If so, the two messages can share one subscriber lookup.
    #[inline]
    pub(super) fn next_has_same_subject(&self, publish: &Publish<'_>) -> bool {
        // Length of `PUB `, the subject and a blank. For other forms of the line, the compared
        // bytes are only equal if both lines begin alike.
        let len = 4 + publish.subject.len() + 1;
        match (self.op.get(..len), self.rest.get(..len)) {
            (Some(this), Some(next)) => bytes_equal(this, next),
            _ => false,
        }
    }
}

impl Engine {
    /// Fast path for a message with exactly one local receiver and no special handling. Returns
    /// `false`, without side effects, if the message needs [`Engine::deliver`].
    #[inline]
    pub(super) fn deliver_to_one(
        &mut self,
        key: ConnKey,
        found: MatchRef,
        publish: &Publish<'_>,
    ) -> bool {
        let Some(tail) = publish.tail.filter(|_| publish.headers.is_none()) else {
            return false;
        };
        self.copy_to_only_receiver(Some(key), found, tail, publish.body.len())
    }

    /// Copies a message without headers to its only subscriber, as described in
    /// [`Engine::deliver_to_one`]. `publisher` is `None` if the message came from another shard.
    #[inline(always)]
    pub(super) fn copy_to_only_receiver(
        &mut self,
        publisher: Option<ConnKey>,
        found: MatchRef,
        tail: &[u8],
        payload_len: usize,
    ) -> bool {
        let (set, subs) = self.interest.matched(found);
        let Some(target) = set.only_local_target() else {
            return false;
        };
        let Some(connection) = self.connections.find_mut(target.conn) else {
            return false;
        };
        let sub = &mut subs[target.sub];
        let prefix = &set.prefix(target)[1..];
        let len = prefix.len() + tail.len();
        let is_special = !connection.is_open()
            | connection.is_watched
            | (sub.max != 0)
            | (Some(target.conn) == publisher)
            | (connection.outbox.pending_bytes() + len >= early_flush_bytes(&self.config.limits));
        if is_special {
            return false;
        }
        sub.delivered += 1;
        connection.outbox.push(&mut self.pool, prefix, tail);
        connection.traffic.out_msgs += 1;
        connection.traffic.out_bytes += payload_len as u64;
        connection.last_activity = self.now;
        if self.writes.push(target.conn, &mut connection.queued) {
            self.budget.charge(self.pool.take_work());
        }
        self.stats.out_msgs += 1;
        self.stats.out_bytes += payload_len as u64;
        self.budget.charge(len + DELIVERY_WORK);
        true
    }

    /// Delivers a message to all receivers. Also delivers the messages after it if they have the
    /// same subject and need no special handling.
    #[inline]
    pub(super) fn deliver<'a>(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        found: MatchRef,
        publish: &Publish<'a>,
        input: Input<'a>,
        limits: &ParseLimits,
    ) -> Delivered<'a> {
        let mut run = Delivered::first_of(publish);
        let Some(publisher) = self.connections.find_mut(key) else {
            return run;
        };
        let wants_no_responders = publisher.client.no_responders;
        let no_echo_to = (!publisher.client.echo).then_some(key);
        let has_limits = publisher.rights.is_some();
        let mut work_max = self.budget.total().saturating_sub(self.budget.spent());
        if publisher.lagging_until > self.now {
            // A throttled publisher may deliver only one message at a time.
            (work_max, run.is_plain) = (0, false);
        }
        // Sockets may be written to if nothing must be sent to other shards first (K2). Log lines
        // must also be written before the messages that they explain.
        let may_write = !self.has_unsent_batches() && self.log.lines.is_empty();
        let mut fanout = self.fanout(found, key, no_echo_to);
        let series = Series {
            publish,
            input,
            limits,
            wants_no_responders,
            checks_replies: has_limits && !fanout.is_local,
            work_max,
        };
        fanout.prepare_request(&series, publish.reply);
        match (publish.headers, publish.tail) {
            (None, Some(tail)) => {
                fanout.send(&mut Outgoing::Verbatim {
                    tail,
                    payload_len: publish.body.len(),
                });
            }
            _ => fanout.send_reencoded(publish),
        }
        fanout.send_following(&series, may_write.then_some(edge), &mut run);
        let tally = fanout.tally;
        (run.lagging_subscriber, run.request) = (tally.lagging_subscriber, tally.request);
        self.count(&tally);
        run
    }

    /// Delivers a large message to all receivers without copying its body, and handles the
    /// consequences. `op` holds the complete publish operation.
    #[cold]
    #[inline(never)]
    pub(super) fn deliver_shared(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        found: MatchRef,
        publish: &Publish<'_>,
        op: &[u8],
    ) -> Flow {
        let op = self.share_input(op);
        let shared = SharedMessage::new(publish, body_of(&op, publish.body.len()));
        let source = self.source(key, publish);
        let publisher = self.connections.find(key);
        let wants_no_responders = publisher.is_some_and(|p| p.client.no_responders);
        let status_subject = publish.reply.filter(|_| wants_no_responders);
        let mut fanout = self.fanout(found, key, source.no_echo_to);
        fanout.wants_no_responders = status_subject.is_some();
        fanout.permits_reply = source.permits_reply;
        fanout.send(&mut Outgoing::Shared(&shared));
        let tally = fanout.tally;
        self.count(&tally);
        self.count_received(key, 1, publish.body.len() as u64);
        self.charge_interest();
        drop(shared);
        self.pool.release_published(op, tally.crossed > 0);
        if !self.crossing.full.is_empty() {
            self.publish(edge);
        }
        let delivered = Delivered {
            lagging_subscriber: tally.lagging_subscriber,
            request: tally.request,
            unanswered: status_subject.filter(|_| tally.sent() == 0),
            ..Delivered::first_of(publish)
        };
        self.follow_up(edge, key, publish, &delivered)
    }

    /// Handles the consequences of a delivery, such as expired subscriptions, slow consumers,
    /// missing responders and throttling of the publisher.
    #[inline(never)]
    pub(super) fn follow_up(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        publish: &Publish<'_>,
        run: &Delivered<'_>,
    ) -> Flow {
        if !self.deferred.watched.is_empty() {
            self.handle_watched_series(key, publish, run);
        }
        self.remove_expired(Some(key));
        self.close_slow_consumers(edge);
        if let Some(reply) = run.unanswered {
            self.send_no_responders(key, publish.subject, reply);
        }
        let Some(publisher) = self.connections.find(key).filter(|c| c.is_open()) else {
            return Flow::Closed;
        };
        if publisher.jobs.contains(Job::Status) {
            return Flow::Pause;
        }
        self.throttle(key, publish.subject, run.last_len, run.lagging_subscriber)
    }

    /// Traces the last message of the series that began with `first`, and grants its permits. A
    /// series ends with the first message that has a watched receiver.
    fn handle_watched_series(&mut self, key: ConnKey, first: &Publish<'_>, run: &Delivered<'_>) {
        let size_text;
        let mut last = first.clone();
        if run.messages > 1 && !self.is_mutant(Mutant::PermitForFirst) {
            size_text = run.last_len.to_string();
            (last.reply, last.size_text) = (run.last_reply, size_text.as_bytes());
        }
        let mut source = self.source(key, &last);
        source.request = run.request;
        self.handle_watched_deliveries(&last, source);
    }

    /// Pauses a publisher if one of its subscribers is lagging. `len` is the size of the message
    /// just published, counting headers and payload.
    pub(super) fn throttle(
        &mut self,
        key: ConnKey,
        subject: &[u8],
        len: usize,
        lagging_subscriber: Option<ConnKey>,
    ) -> Flow {
        // The protocol line counts, too. Otherwise empty messages would never use up the credit.
        let op_len = b"PUB  9\r\n\r\n".len() + subject.len() + len;
        match lagging_subscriber {
            // The subscriber may have been closed because of a second copy of this message.
            Some(reader) if self.is_open(reader) && self.spend_credit(key, op_len) => {
                self.wait_for_subscriber(key, reader)
            }
            None if self.is_throttled(key) && self.spend_credit(key, op_len) => {
                self.pause_briefly(key, 0);
                Flow::Pause
            }
            _ => Flow::Continue,
        }
    }

    /// Traces a message's deliveries and grants its receivers permission to reply.
    ///
    /// This only affects receivers with trace logging and receivers that need a permission for each
    /// response. A log line looks like `<<- [MSG foo 1 5]`.
    ///
    /// The publisher gains no reply permission from its own messages, as that would let it publish
    /// to any subject.
    pub(super) fn handle_watched_deliveries(&mut self, publish: &Publish<'_>, source: Source) {
        let mut watched = std::mem::take(&mut self.deferred.watched);
        // A message counts as one request, even if it matches several subscriptions of a
        // connection.
        self.deferred.duplicate_check += 1;
        let duplicate_check = self.deferred.duplicate_check;
        let reply = publish.reply.filter(|_| source.permits_reply);
        let reply_len = publish.reply.map_or(0, <[u8]>::len);
        let mut reply_subject = reply.map(shown_reply).map(ReplySubject::new);
        for id in watched.drain(..) {
            let sub = self.interest.sub(id);
            let receiver = self.connections.find_mut(sub.conn());
            if let Some(reply) = &mut reply_subject
                && source.own_publisher != Some(sub.conn())
                && let Some(receiver) = receiver.filter(|c| c.duplicate_check != duplicate_check)
                && let Some(rights) = receiver.rights.as_mut()
            {
                receiver.duplicate_check = duplicate_check;
                let cid = receiver.peer.cid;
                if source
                    .request
                    .is_none_or(|id| self.requests.is_first_copy(id, cid))
                {
                    rights.allow_reply(reply, self.now);
                }
                self.budget.charge(PERMIT_WORK + reply_len);
            }
            let Some(connection) = self.connections.find(sub.conn()).filter(|c| c.is_traced) else {
                continue;
            };
            let quoted = publish.subject.len() + sub.sid().len() + reply_len;
            self.budget.charge(TRACE_WORK + quoted * QUOTED_BYTE_WORK);
            let verb = if publish.has_headers() && connection.client.headers {
                "HMSG"
            } else {
                "MSG"
            };
            let reply = publish
                .reply
                .map(|r| format!("{} ", Printable(r)))
                .unwrap_or_default();
            let (subject, sid) = (Printable(publish.subject), Printable(sub.sid()));
            let text = format_args!(
                "<<- [{verb} {subject} {sid} {reply}{}]",
                Printable(publish.size_text)
            );
            self.log.add(Level::Trace, &connection.peer, text);
        }
        self.deferred.watched = watched;
    }

    /// Returns whether a publisher is throttled because a subscriber on another shard lags.
    fn is_throttled(&self, key: ConnKey) -> bool {
        self.connections
            .find(key)
            .is_some_and(|publisher| publisher.lagging_until > self.now)
    }

    /// Deducts `bytes` from what a throttled publisher may send before its next pause. Returns
    /// `true` if that allowance is exhausted.
    fn spend_credit(&mut self, key: ConnKey, bytes: usize) -> bool {
        let Some(publisher) = self.connections.find_mut(key) else {
            return false;
        };
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        let is_spent = publisher.throttle_credit_bytes <= bytes;
        publisher.throttle_credit_bytes = publisher.throttle_credit_bytes.saturating_sub(bytes);
        is_spent
    }

    /// Closes connections with more pending data than allowed. Each one is logged and counted as a
    /// slow consumer.
    #[inline]
    pub(super) fn close_slow_consumers(&mut self, edge: &mut impl Edge) {
        if !self.writes.overfull.is_empty() {
            self.close_overfull(edge);
        }
    }

    /// Closes the connections that exceed `max_pending`.
    ///
    /// # Cost
    /// Each closed connection is charged by [`end_at_once`](Self::end_at_once).
    #[cold]
    fn close_overfull(&mut self, edge: &mut impl Edge) {
        while let Some(key) = self.writes.overfull.pop() {
            #[cfg(feature = "mutants")]
            self.record_output_peak(key);
            let Some(connection) = self.connections.find(key).filter(|c| c.is_open()) else {
                continue;
            };
            self.stats.slow_consumers += 1;
            let max = self.config.limits.pending_bytes_max;
            let text = format_args!("Slow Consumer Detected: MaxPending of {max} Exceeded");
            self.log.add(Level::Info, &connection.peer, text);
            self.end_at_once(edge, key, CloseReason::SlowConsumerPending);
        }
    }
}

impl Fanout<'_> {
    /// Sets up "no responders" handling and reply permissions for the next message.
    #[inline]
    fn prepare_request(&mut self, series: &Series<'_, '_>, reply: Option<&[u8]>) {
        self.wants_no_responders = series.wants_no_responders && reply.is_some();
        if series.checks_replies {
            self.check_reply(reply);
        }
    }

    /// Determines whether the next message grants reply permission to subscribers on other shards.
    #[inline(never)]
    fn check_reply(&mut self, reply: Option<&[u8]>) {
        let publisher = self.connections.find(self.publisher);
        self.permits_reply = publisher.is_some_and(|p| p.may_permit_reply(reply));
    }

    /// Returns whether messages with the same protocol line can be delivered together.
    #[inline]
    fn accepts_repeats(&self) -> bool {
        !self.wants_no_responders && self.permits_reply
    }

    /// Returns whether the upcoming messages need a multi-turn delivery. If so, stores their count
    /// in `run`.
    #[inline]
    fn needs_long_run(
        &mut self,
        last: &LastPublish<'_>,
        behind: &[u8],
        run: &mut Delivered<'_>,
    ) -> bool {
        if !self.wants_no_responders {
            run.long_run = self.count_long_run(last, behind, self.limits.turn_work);
        }
        run.is_plain &= run.long_run == 0;
        run.long_run > 0
    }

    /// Delivers the messages after the first one, as long as they have the same subject and need no
    /// special handling.
    ///
    /// Pass `None` for `edge` to prevent socket writes.
    #[inline(always)]
    fn send_following<'a>(
        &mut self,
        series: &Series<'a, '_>,
        mut edge: Option<&mut impl Edge>,
        run: &mut Delivered<'a>,
    ) {
        let Series { publish, input, .. } = *series;
        let with_headers = publish.has_headers();
        let may_repeat = publish.tail.is_some() && self.set.groups.is_empty();
        let mut reply = publish.reply;
        // Runs are only searched for after two operations of equal lengths. This costs almost
        // nothing for publishers with varying message sizes.
        let mut last_lens = (input.op.len(), publish.body.len());
        let mut repeated = (may_repeat && with_headers).then(|| LastPublish::of(input.op, publish));
        let (mut sent_before, receivers) = (0, self.set.receivers());
        loop {
            if series.wants_no_responders && self.tally.sent() == sent_before {
                run.unanswered = reply;
            }
            if run.unanswered.is_some() || !self.is_plain() {
                run.is_plain = false;
                run.last_reply = reply;
                return;
            }
            if self.work() >= series.work_max || self.has_full_batch() {
                return;
            }
            let behind = &input.rest[run.run_len..];
            if let Some(last) = &repeated {
                if edge.is_some() && self.needs_long_run(last, behind, run) {
                    return;
                }
                if self.accepts_repeats()
                    && let Some(count) =
                        self.send_repeats(last, behind, series.work_max, edge.as_deref_mut())
                {
                    run.add(last.op.len() * count, count, last.body_len * count);
                    continue;
                }
                repeated = None;
            }
            if with_headers {
                return;
            }
            let Some(next) = parse_repeat(behind, publish.subject, series.limits) else {
                return;
            };
            // A large message may need several turns. The caller decides this.
            if next.len * receivers > series.work_max {
                return;
            }
            if series.wants_no_responders | series.checks_replies {
                sent_before = self.tally.sent();
                self.prepare_request(series, next.reply);
            }
            self.is_repeat = true;
            let (tail, payload_len) = (next.tail, next.body_len);
            self.send(&mut Outgoing::Verbatim { tail, payload_len });
            reply = next.reply;
            let lens = (next.len, next.body_len);
            if lens == last_lens && may_repeat {
                repeated = Some(LastPublish::plain(&behind[..next.len], &next));
            }
            last_lens = lens;
            run.add(next.len, 1, next.body_len);
            run.last_len = next.body_len;
        }
    }
}
