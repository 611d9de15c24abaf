//! Handles the operations of clients, such as PUB, SUB and PING.
//!
//! This is step 3 (admit) of the PUB path, see ARCHITECTURE.md.

use super::amounts::{FLUSH_WORK, QUOTED_BYTE_WORK, SUBSCRIPTION_WORK, TRACE_WORK};
use super::connection::Pause;
use super::deliver::Input;
use super::flow::{Flow, Wait};
use super::log::Level;
use super::records::Origin;
use super::rights;
use super::shared_message::is_large;
use super::{Edge, Engine, Mutant};
use crate::client::CloseReason;
use crate::interest::{ConnKey, Inserted, MatchRef};
use crate::proto::{Op, ParseError, ParseLimits, ProtocolError, Publish, connect, encode};
use crate::quote::Printable;
use crate::subject;

/// Maximum number of message bytes to format for the trace log. This is more than fits in a log
/// line.
const TRACED_BYTES_MAX: usize = 64 * 1024;

impl Engine {
    /// Handles any operation except a publish. The caller must first deliver any messages from
    /// other shards that have to precede it (ordering rule K3).
    #[inline(never)]
    pub(super) fn handle_op(&mut self, edge: &mut impl Edge, key: ConnKey, op: &Op<'_>) -> Flow {
        // One of these messages may have closed the connection.
        if !self.is_open(key) {
            return Flow::Closed;
        }
        if let Op::Subscribe { sid, .. } | Op::Unsubscribe { sid, .. } = *op {
            self.budget.charge(SUBSCRIPTION_WORK);
            if !self.removals.expired().is_empty()
                && let Some(id) = self.interest.find(key, sid)
            {
                // The client has received the last message and may use the sid again.
                self.remove_if_expired(key, id);
            }
        }
        let flow = match *op {
            Op::Publish(_) | Op::Okay => Flow::Continue,
            Op::Subscribe {
                subject,
                queue,
                sid,
            } => {
                let needs_announcement = self.interest.needs_announcement(
                    crate::interest::AccountId::DEFAULT,
                    subject,
                    queue,
                );
                if let Some(wait) = self.check_subscription_room(edge, needs_announcement) {
                    return wait;
                }
                let flow = self.handle_subscribe(key, subject, queue, sid);
                self.add_new_subscription(edge);
                flow
            }
            Op::Unsubscribe { sid, max } => {
                if self.ends_interest(key, sid, max)
                    && let Some(wait) = self.check_interest_room(edge)
                {
                    return wait;
                }
                self.handle_unsubscribe(key, sid, max)
            }
            Op::Ping => self.handle_ping(key),
            Op::Pong => self.handle_pong(key),
            Op::Connect(json) => self.handle_connect(edge, key, json),
            Op::Info(json) => match connect::check_info(json) {
                Ok(()) => Flow::Continue,
                Err(error) => self.refuse_json(edge, key, &error),
            },
            Op::Error(text) => self.handle_error(edge, key, text),
        };
        self.charge_interest();
        self.close_slow_consumers(edge);
        if flow != Flow::Continue {
            return flow;
        }
        // A job begins if CONNECT changes the user, or if a message that was delivered before this
        // operation has applied new options to the connection.
        match self.connections.find(key).filter(|c| c.is_open()) {
            None => Flow::Closed,
            Some(connection) if connection.jobs.is_empty() => Flow::Continue,
            Some(_) => Flow::Pause,
        }
    }

    pub(super) fn is_open(&self, key: ConnKey) -> bool {
        self.connections
            .find(key)
            .is_some_and(super::connection::Connection::is_open)
    }

    /// Handles a publish, and any that follow with the same subject. Returns the number of bytes
    /// consumed after the first publish, and what to do next.
    #[inline]
    pub(super) fn handle_publish(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        publish: &Publish<'_>,
        mut input: Input<'_>,
        limits: &ParseLimits,
    ) -> (usize, Flow) {
        let Some(publisher) = self.connections.find_mut(key) else {
            return (0, Flow::Closed);
        };
        let is_watched = publisher.is_watched;
        if publish.reply.is_some_and(subject::is_reserved_reply) {
            return self.drop_reserved_reply(key, publish);
        }
        if !is_watched && !self.may_publish(key, publish.subject) {
            return self.drop_publish(key, publish);
        }
        let found = match self.find_receivers(key, publish.subject) {
            Ok(found) => found,
            Err(flow) => return (0, flow),
        };
        // K1: all lanes that the message needs must have room. Otherwise the publish has to wait.
        let shards = self.interest.shards(found);
        if !shards.is_empty()
            && let Some(wait) = self.check_message_room(edge, shards)
        {
            if self.is_mutant(Mutant::NotAllOrNothing) {
                input.rest = &[];
                self.deliver(edge, key, found, publish, input, limits);
            }
            return (0, wait);
        }
        if self.long_fanouts.room() == 0 && self.needs_delivery_room(found, input.op.len()) {
            self.charge_interest();
            self.wait_for_other_deliveries(key);
            return (0, Flow::Wait(Wait::Deliveries));
        }
        // This check may use up a reply permit, so it comes last.
        if is_watched && !self.may_publish(key, publish.subject) {
            return self.drop_publish(key, publish);
        }
        let Some(publisher) = self.connections.find_mut(key) else {
            return (0, Flow::Closed);
        };
        let is_special =
            publisher.client.verbose | publisher.client.pedantic | publisher.is_watched;
        if is_special {
            input.rest = &[];
        } else if !input.next_has_same_subject(publish) && self.deliver_to_one(key, found, publish)
        {
            self.count_received(key, 1, publish.body.len() as u64);
            self.charge_interest();
            return (0, Flow::Continue);
        }
        if !input.rest.is_empty()
            && self.is_wide(found)
            && let Some(result) = self.try_long_run(key, found, publish, input, limits)
        {
            return result;
        }
        let is_long = self.is_long_fanout(found, input.op.len());
        if is_special {
            self.handle_special_publish(key, publish, !is_long);
        }
        if is_long {
            return self.start_long_fanout(edge, key, found, publish, input.op, limits);
        }
        self.deliver_in_this_turn(edge, key, found, publish, input, limits)
    }

    /// Delivers an accepted publish, and any that follow with the same subject. Returns the same
    /// values as [`handle_publish`](Self::handle_publish).
    #[inline(always)]
    fn deliver_in_this_turn(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        found: MatchRef,
        publish: &Publish<'_>,
        input: Input<'_>,
        limits: &ParseLimits,
    ) -> (usize, Flow) {
        if is_large(input.op.len(), &self.config.limits) {
            let shards = self.interest.shards(found);
            if self.is_worth_sharing(input.op, shards) {
                return (0, self.deliver_shared(edge, key, found, publish, input.op));
            }
        }
        let delivered = self.deliver(edge, key, found, publish, input, limits);
        self.count_received(key, delivered.messages, delivered.body_bytes);
        self.charge_interest();
        if !self.crossing.full.is_empty() {
            self.publish(edge);
        }
        if delivered.is_plain {
            return (delivered.run_len, Flow::Continue);
        }
        if delivered.long_run > 0 {
            let (before, count) = (delivered.run_len, delivered.long_run);
            let (len, flow) =
                self.start_long_run(key, found, [&[], &input.rest[before..]], count, limits);
            return (before + len, flow);
        }
        let flow = self.follow_up(edge, key, publish, &delivered);
        (delivered.run_len, flow)
    }

    /// Rejects a publish that the client lacks permission for. The message still counts as
    /// received.
    #[cold]
    fn drop_publish(&mut self, key: ConnKey, publish: &Publish<'_>) -> (usize, Flow) {
        self.handle_special_publish(key, publish, false);
        self.refuse_publish(key, publish.subject);
        self.count_received(key, 1, publish.body.len() as u64);
        self.charge_interest();
        (0, Flow::Continue)
    }

    /// Rejects a publish with a reserved reply subject. As in nats-server, a forbidden subject is
    /// reported first.
    #[cold]
    fn drop_reserved_reply(&mut self, key: ConnKey, publish: &Publish<'_>) -> (usize, Flow) {
        if !self.may_publish(key, publish.subject) {
            return self.drop_publish(key, publish);
        }
        self.handle_special_publish(key, publish, false);
        self.refuse_reply(key, publish.reply.unwrap_or_default());
        self.count_received(key, 1, publish.body.len() as u64);
        (0, Flow::Continue)
    }

    /// Rejects a publish whose subject or reply subject contains a CR.
    #[cold]
    pub(super) fn drop_invalid_publish(&mut self, key: ConnKey, publish: &Publish<'_>) {
        self.handle_special_publish(key, publish, false);
        self.enqueue_error(key, ProtocolError::InvalidPublishSubject.wire_text());
        self.count_received(key, 1, publish.body.len() as u64);
    }

    /// Charges the work done by the subscription table since the last call to the turn's budget.
    #[inline]
    pub(super) fn charge_interest(&mut self) {
        let work = self.interest.take_work();
        if !self.is_mutant(Mutant::FreeVisits) {
            self.budget.charge(work);
        }
    }

    #[inline]
    pub(super) fn count_received(&mut self, key: ConnKey, messages: u64, bytes: u64) {
        if let Some(publisher) = self.connections.find_mut(key) {
            publisher.traffic.in_msgs += messages;
            publisher.traffic.in_bytes += bytes;
            publisher.last_activity = self.now;
        }
        self.stats.in_msgs += messages;
        self.stats.in_bytes += bytes;
    }

    /// Sends `+OK` or errors for a publish, if required, and writes its trace log lines. `+OK` is
    /// left out if `may_confirm` is `false`.
    #[inline(never)]
    fn handle_special_publish(&mut self, key: ConnKey, publish: &Publish<'_>, may_confirm: bool) {
        let Some(publisher) = self.connections.find_mut(key) else {
            return;
        };
        let was_checked = std::mem::take(&mut publisher.is_subject_checked);
        let (pedantic, verbose) = (publisher.client.pedantic, publisher.client.verbose);
        if publisher.is_traced {
            self.trace_publish(key, publish);
        }
        if pedantic && !was_checked {
            self.check_publish_subject(key, publish.subject);
        }
        if verbose && may_confirm {
            self.enqueue(key, encode::OK);
        }
    }

    /// Validates the subject of a publish whose payload is still arriving. Any error is sent
    /// immediately, and only once.
    pub(super) fn check_partial_publish(&mut self, key: ConnKey, subject: &[u8]) {
        let Some(connection) = self.connections.find_mut(key) else {
            return;
        };
        if connection.client.pedantic && !connection.is_subject_checked {
            connection.is_subject_checked = true;
            self.check_publish_subject(key, subject);
        }
    }

    fn check_publish_subject(&mut self, key: ConnKey, subject: &[u8]) {
        if !subject::is_valid_literal(subject) {
            self.enqueue_error(key, ProtocolError::InvalidPublishSubject.wire_text());
        }
    }

    /// Pauses a publisher until a lagging subscriber has caught up, for at most `THROTTLE_TIME`.
    pub(super) fn wait_for_subscriber(&mut self, key: ConnKey, reader: ConnKey) -> Flow {
        let reader_state = self.connections.find(reader);
        let waiting = reader_state.map_or(0, |c| c.waiting_publishers.len());
        if !self.pause_briefly(key, waiting) {
            return Flow::Closed;
        }
        let shard = self.shard;
        self.add_waiting_publisher(reader, Origin { shard, key });
        Flow::Pause
    }

    /// Pauses a publisher for `THROTTLE_TIME`. Returns `false` if the connection does not exist.
    ///
    /// `waiting` is the number of publishers that are known to wait for the same subscriber.
    pub(super) fn pause_briefly(&mut self, key: ConnKey, waiting: usize) -> bool {
        let until = self.now + super::timers::THROTTLE_TIME;
        let Some(connection) = self.connections.find_mut(key) else {
            return false;
        };
        let credit_bytes = super::timers::throttle_credit_bytes(waiting);
        connection.pause = Some(Pause::Throttled {
            until,
            credit_bytes,
        });
        connection.stalls += 1;
        self.stats.stalled_clients += 1;
        self.schedule_timer(key, until);
        true
    }

    /// Registers a publisher to be resumed when a lagging subscriber has caught up.
    pub(super) fn add_waiting_publisher(&mut self, reader: ConnKey, publisher: Origin) {
        if let Some(reader) = self.connections.find_mut(reader) {
            reader.waiting_publishers.insert(publisher);
        }
    }

    fn handle_subscribe(
        &mut self,
        key: ConnKey,
        subject: &[u8],
        queue: Option<&[u8]>,
        sid: &[u8],
    ) -> Flow {
        let Some(connection) = self.connections.find_mut(key) else {
            return Flow::Closed;
        };
        connection.last_activity = self.now;
        if connection.is_traced {
            let queue = Printable(queue.unwrap_or_default());
            let gap = if queue.0.is_empty() { "" } else { " " };
            let text = format_args!(
                "->> [SUB {}{gap}{queue} {}]",
                Printable(subject),
                Printable(sid)
            );
            self.log.add(Level::Trace, &connection.peer, text);
        }
        let rights = connection.rights.as_deref();
        self.budget.charge(rights::check_work(rights, subject));
        let Some(filter) = rights::subscription_filter(rights, subject, queue) else {
            self.refuse_subscription(key, subject, queue, sid);
            return Flow::Continue;
        };
        if self.refuse_surplus_subscription(key) {
            return Flow::Continue;
        }
        let Some(connection) = self.connections.find_mut(key) else {
            return Flow::Closed;
        };
        let verbose = connection.client.verbose;
        match self.interest.subscribe_filtered(
            crate::interest::AccountId::DEFAULT,
            key,
            &mut connection.subs,
            subject,
            queue,
            sid,
            filter,
        ) {
            Ok(Inserted::New(_) | Inserted::Duplicate(_)) if verbose => {
                self.enqueue(key, encode::OK)
            }
            Ok(_) => {}
            Err(_) => self.enqueue_error(key, ProtocolError::InvalidSubject.wire_text()),
        }
        Flow::Continue
    }

    /// Returns whether an UNSUB must be announced to the other shards before it is confirmed.
    fn ends_interest(&self, key: ConnKey, sid: &[u8], max: u64) -> bool {
        !self.crossing.others.is_empty()
            && !self.is_mutant(Mutant::LateUnsub)
            && self.interest.find(key, sid).is_some_and(|id| {
                max <= self.interest.sub(id).delivered && self.interest.needs_end_announcement(id)
            })
    }

    fn handle_unsubscribe(&mut self, key: ConnKey, sid: &[u8], max: u64) -> Flow {
        let is_late = self.is_mutant(Mutant::LateUnsub);
        let Some(connection) = self.connections.find_mut(key) else {
            return Flow::Closed;
        };
        connection.last_activity = self.now;
        if connection.is_traced {
            let sid = Printable(sid);
            if max == 0 {
                self.log.add(
                    Level::Trace,
                    &connection.peer,
                    format_args!("->> [UNSUB {sid}]"),
                );
            } else {
                self.log.add(
                    Level::Trace,
                    &connection.peer,
                    format_args!("->> [UNSUB {sid} {max}]"),
                );
            }
        }
        if let Some(id) = self.interest.find(key, sid) {
            let sub = self.interest.sub_mut(id);
            if max > sub.delivered {
                sub.max = max;
                let subject = Printable(sub.subject());
                let text = format_args!(
                    "Deferring actual UNSUB({subject}): {max} max, {} received",
                    sub.delivered
                );
                self.log.add(Level::Debug, &connection.peer, text);
            } else {
                if connection.is_traced {
                    self.log.add(
                        Level::Trace,
                        &connection.peer,
                        format_args!("<-> [DELSUB {}]", Printable(sid)),
                    );
                }
                if is_late {
                    self.interest.remove(&mut connection.subs, id);
                } else {
                    self.interest.unsubscribe(&mut connection.subs, id);
                }
            }
        }
        if connection.client.verbose {
            self.enqueue(key, encode::OK);
        }
        Flow::Continue
    }

    fn handle_ping(&mut self, key: ConnKey) -> Flow {
        let Some(connection) = self.connections.find_mut(key) else {
            return Flow::Closed;
        };
        if connection.is_traced {
            self.log
                .add(Level::Trace, &connection.peer, format_args!("->> [PING]"));
        }
        let is_first = connection.client.is_connected && !connection.client.had_first_pong;
        connection.client.had_first_pong |= is_first;
        let missed_info = is_first
            && connection.client.protocol >= 1
            && std::mem::take(&mut connection.misses_info);
        self.enqueue(key, encode::PONG);
        if self.writes.urgent.push(key) {
            self.budget.charge(FLUSH_WORK);
        }
        if missed_info {
            self.send_info(key);
        }
        Flow::Continue
    }

    fn handle_pong(&mut self, key: ConnKey) -> Flow {
        let Some(connection) = self.connections.find_mut(key) else {
            return Flow::Closed;
        };
        if connection.is_traced {
            self.log
                .add(Level::Trace, &connection.peer, format_args!("->> [PONG]"));
        }
        connection.ping.handle_pong(self.now);
        Flow::Continue
    }

    #[cold]
    pub(super) fn refuse_json(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        error: &serde_json::Error,
    ) -> Flow {
        if let Some(connection) = self.connections.find(key) {
            self.log.add(
                Level::Error,
                &connection.peer,
                format_args!("{}", connect::RedactedError(error)),
            );
        }
        self.end_lingering(edge, key, CloseReason::ProtocolViolation);
        Flow::Closed
    }

    #[cold]
    fn handle_error(&mut self, edge: &mut impl Edge, key: ConnKey, text: &[u8]) -> Flow {
        if let Some(connection) = self.connections.find(key) {
            self.log.add(
                Level::Error,
                &connection.peer,
                format_args!("Client Error {}", Printable(text)),
            );
        }
        self.end_lingering(edge, key, CloseReason::ParseError);
        Flow::Closed
    }

    #[cold]
    pub(super) fn end_with_parse_error(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        error: &ParseError,
    ) {
        if let Some(connection) = self.connections.find(key) {
            self.log
                .add(Level::Error, &connection.peer, format_args!("{error}"));
        }
        match error.wire_text() {
            Some(text) => self.end_with_error(edge, key, text, error.close_reason()),
            None => self.end_lingering(edge, key, error.close_reason()),
        }
    }

    #[cold]
    fn trace_publish(&mut self, key: ConnKey, publish: &Publish<'_>) {
        let Some(connection) = self.connections.find(key) else {
            return;
        };
        let reply = publish
            .reply
            .map(|r| format!(" {}", Printable(r)))
            .unwrap_or_default();
        let (subject, size) = (Printable(publish.subject), Printable(publish.size_text));
        let text = match publish.headers {
            None => format!("->> [PUB {subject}{reply} {size}]"),
            Some(h) => format!(
                "->> [HPUB {subject}{reply} {} {size}]",
                Printable(h.size_text)
            ),
        };
        self.log
            .add(Level::Trace, &connection.peer, format_args!("{text}"));
        let text = match self.config.traced_bytes_max {
            max @ 1.. if publish.body.len() > max => {
                format!("{}...", Printable(&publish.body[..max]))
            }
            // The log cuts its lines, so the rest of a large message would be formatted in vain.
            _ => {
                let len = publish.body.len().min(TRACED_BYTES_MAX);
                Printable(&publish.body[..len]).to_string()
            }
        };
        let quoted = publish.subject.len() + reply.len() + text.len();
        self.budget
            .charge(2 * TRACE_WORK + quoted * QUOTED_BYTE_WORK);
        self.log.add(
            Level::Trace,
            &connection.peer,
            format_args!("->> MSG_PAYLOAD: [{text}]"),
        );
    }
}
