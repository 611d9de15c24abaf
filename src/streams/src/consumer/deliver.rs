//! Delivering the messages of a consumer.

use super::{Consumer, Context, Mode, STATE_BYTES_MIN};
use crate::api::{AckPolicy, ConsumerEvent, MILLISECOND, PriorityPolicy, ReplayPolicy, SECOND};
use crate::format::{Entry, Record};
use crate::interface::Nanos;
use crate::links::protocol::{Headers, Message, put_number};
use crate::runtime::NEVER;
use crate::store::{Fault, Lookup, Reader, Store};

/// Buffers that all consumers of a stream share.
#[derive(Default)]
pub(super) struct Scratch {
    reply: Vec<u8>,
    /// Length of the part of `reply` before the numbers.
    reply_start: usize,
    headers: [Vec<u8>; 2],
}

impl Scratch {
    /// Writes the part of the reply subject that all deliveries of a consumer have.
    #[inline]
    fn start_reply(&mut self, context: &Context<'_>, consumer: &str) {
        self.reply.clear();
        for part in [
            context.account().ack_start(),
            &context.stream().name,
            ".",
            consumer,
        ] {
            self.reply.extend_from_slice(part.as_bytes());
        }
        self.reply_start = self.reply.len();
    }
}

/// Reason for which the deliveries have stopped.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stop {
    /// There is no message, or no receiver that may get it.
    Finished,
    /// An acknowledgement, an answer about interest or the end of a disk job must come first.
    Waiting,
    NoRoom,
    /// The message with this sequence, or the search from there on, needs the disk.
    Disk(u64),
    Until(Nanos),
}

/// What a consumer needs before it can deliver more, apart from its clients and its timer.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Wait {
    Nothing,
    /// More room in its link, or the end of a commit. Each turn checks that.
    Room,
    /// A [`Store::fetch`] from this sequence on.
    Disk(u64),
}

impl Consumer {
    /// Runs the timers and delivers what it can. Returns the time of the next call.
    pub(super) async fn serve(
        &mut self,
        store: &mut Store,
        reader: &mut Reader,
        context: &mut Context<'_>,
        scratch: &mut Scratch,
    ) -> Result<(Nanos, Wait), Fault> {
        if reader.is_busy() {
            store.collect(reader)?;
        }
        let now = context.now();
        if self.acks.missing().next_returned().is_some() {
            // Returned messages can also leave without a delivery.
            let next = self.cursor.initial().first().map_or(u64::MAX, |it| *it);
            self.acks.missing_mut().pass_returned(next);
        }
        self.poll_interest(context);
        self.time_out(context);
        match &mut self.mode {
            Mode::Pull(pulls) => pulls.run_timers(
                &self.definition.config,
                self.acks.position(),
                &mut self.outlet,
                context,
            ),
            Mode::Push(push) if push.interest().has_receivers().is_none() => {
                self.ask(1, store.last(), context)
            }
            Mode::Push(_) => {}
        }
        let lead = context.runtime().clock_lead();
        let pause_end =
            Some(self.config().pause_end().saturating_add(lead)).filter(|end| *end > now);
        if std::mem::replace(&mut self.is_paused, pause_end.is_some()) && pause_end.is_none() {
            let event = ConsumerEvent::Pause(self.config().pause_end());
            context.gate().advise_of(&self.config().name, event);
        }
        let stop = if pause_end.is_some() {
            Ok(Stop::Finished)
        } else if reader.is_busy() {
            Ok(Stop::Waiting)
        } else {
            self.deliver(store, reader, context, scratch).await
        };
        let config = &self.definition.config;
        let timer = match &mut self.mode {
            Mode::Push(push) => push.run_timer(config, &self.acks, &mut self.outlet, context),
            Mode::Pull(pulls) => {
                if matches!(stop, Ok(Stop::Finished)) {
                    pulls.end_impatient(&mut self.outlet);
                }
                pulls.next_timer(config)
            }
        };
        self.outlet.flush(context);
        let mut resume_at = pause_end.unwrap_or(NEVER);
        let mut wait = Wait::Nothing;
        match stop? {
            Stop::NoRoom => {
                context.links().wake_on_room();
                wait = Wait::Room;
            }
            Stop::Disk(sequence) => wait = Wait::Disk(sequence),
            Stop::Until(time) => (resume_at, wait) = self.wait_until(time, context),
            Stop::Finished | Stop::Waiting => {}
        }
        Ok((timer.min(resume_at).min(self.acks.next_deadline()), wait))
    }

    /// Returns when deliveries go on that have stopped until `time`, and what else they need.
    fn wait_until(&mut self, time: Nanos, context: &mut Context) -> (Nanos, Wait) {
        let time = match &mut self.mode {
            Mode::Push(push) if push.awaits_answer() => push.poll_start(context),
            _ => Some(time),
        };
        time.map_or((NEVER, Wait::Room), |it| (it, Wait::Nothing))
    }

    async fn deliver(
        &mut self,
        store: &mut Store,
        reader: &mut Reader,
        context: &mut Context<'_>,
        scratch: &mut Scratch,
    ) -> Result<Stop, Fault> {
        self.start_replies(context, scratch);
        self.await_displacing(store.last(), context);
        let mut room = self.outlet.room(context);
        // A priority policy looks at all waiting requests for each message.
        let has_policy = self.config().priority_policy != PriorityPolicy::None;
        let work = 20 + if has_policy { self.receiver_count() } else { 0 };
        let is_overdrawn = context.is_overdrawn();
        while self.is_in_use() {
            let limit = self.config().max_ack_pending;
            let (lookup, deliveries) = match self.acks.next_queued() {
                // An update has lowered the limit since the message was queued.
                Some((sequence, deliveries)) if deliveries >= self.config().max_deliver as u64 => {
                    self.retry(sequence, context);
                    context.runtime().pace(300).await;
                    continue;
                }
                Some((sequence, deliveries)) => (store.try_entry(sequence), deliveries + 1),
                None if limit > 0
                    && self.acks.open_count() >= limit as u64
                    && self.acks.open_count() - self.uncounted_deaths() >= limit as u64 =>
                {
                    return Ok(Stop::Waiting);
                }
                None if is_overdrawn && self.acks.state_bytes() >= STATE_BYTES_MIN => {
                    return Ok(Stop::Until(context.now() + SECOND));
                }
                None => (self.cursor.peek(store).await?, 1),
            };
            let entry = match lookup {
                Lookup::Found(entry) => entry,
                Lookup::Absent => break,
                Lookup::Evicted(sequence) => return Ok(Stop::Disk(sequence)),
            };
            if room == 0 {
                return Ok(Stop::NoRoom);
            } else if let Some(stop) = self.obstacle(&entry, store.last(), context) {
                return Ok(stop);
            }
            let Some(record) = store.try_read(&entry, reader)? else {
                return Ok(Stop::Disk(entry.sequence));
            };
            let is_withheld = self.withholds(&record, context);
            if is_withheld && !self.config().is_asked_again_at_gaps() {
                // Nothing is lost. An update, or the removal of the message, ends the wait.
                return Ok(Stop::Until(context.now() + SECOND));
            }
            let written = self.send((record, is_withheld), deliveries, context, scratch);
            if written > 0 && self.config().ack_policy == AckPolicy::None {
                context.note_done(entry.sequence);
            }
            if written > 0 {
                reader.pass(&entry);
            }
            room = room.saturating_sub(written);
            context
                .runtime()
                .pace(work + entry.length as usize / 32)
                .await;
        }
        Ok(Stop::Finished)
    }

    /// Lets the deliveries to a copy wait for the commit of the `last` sequence after a skip. A
    /// crash could undo the message that has displaced the skipped one. A mirror never goes back.
    #[inline]
    fn await_displacing(&mut self, last: u64, context: &mut Context<'_>) {
        if std::mem::take(&mut self.may_skip)
            && (self.config().feeds_copy() || self.config().is_named_feed())
        {
            self.outlet.reveal(last, context);
        }
    }

    #[inline]
    fn withholds(&mut self, record: &Record, context: &Context) -> bool {
        let name = &self.definition.config.name;
        (self.withheld.as_mut()).is_some_and(|it| it.refuses(record, name, context))
    }

    /// Chooses the receiver of a message, or returns why it cannot leave now. `last` is the last
    /// sequence of the stream.
    #[inline]
    fn obstacle(&mut self, entry: &Entry, last: u64, context: &Context) -> Option<Stop> {
        let config = &self.definition.config;
        let (interest, mut allowed_at) = match &mut self.mode {
            Mode::Push(push) if push.is_open() => {
                (push.interest(), push.allowed_at(config, context.stream()))
            }
            Mode::Push(_) => return Some(Stop::Waiting),
            Mode::Pull(pulls) => {
                if !pulls.choose(
                    entry.sequence,
                    self.cursor.remaining(),
                    self.acks.open_count(),
                    &mut self.outlet,
                ) {
                    return Some(Stop::Finished);
                }
                (pulls.first()?.interest(), 0)
            }
        };
        if config.replay_policy == ReplayPolicy::Original
            && let Some((replayed_at, stored_at)) = self.replayed
            && (self.acks.position().stream_sequence + 1..=self.replay_until)
                .contains(&entry.sequence)
        {
            let gap = entry.time.saturating_sub(stored_at);
            allowed_at = allowed_at.max(if gap > MILLISECOND {
                replayed_at.saturating_add(gap)
            } else {
                0
            });
        }
        if allowed_at > context.now() {
            return Some(Stop::Until(allowed_at));
        } else if interest.covers(entry.sequence, context) {
            return None;
        }
        let available = self.cursor.remaining() + self.acks.queued_count();
        self.ask(available as usize, last, context);
        Some(Stop::Waiting)
    }

    /// Writes and counts a delivery. Returns its length, or 0 if the request cannot take it. One
    /// that `is_withheld` is only counted, so that its receiver sees a gap. Its length is 1.
    #[inline]
    fn send(
        &mut self,
        (record, is_withheld): (Record, bool),
        deliveries: u64,
        context: &mut Context,
        scratch: &mut Scratch,
    ) -> usize {
        let config = &self.definition.config;
        let reply = &mut scratch.reply;
        let now = context.now();
        self.write_reply(&record, deliveries, reply, scratch.reply_start);
        let mut headers = record.headers;
        let mut payload = record.payload;
        let [first_buffer, second_buffer] = &mut scratch.headers;
        if config.headers_only {
            headers = Headers::copy(first_buffer, headers, &[])
                .number("Msg-Size", payload.len() as u64)
                .end();
            payload = &[];
        }
        let size = record.subject.len() + reply.len() + headers.len() + payload.len();
        reply.push(b'@');
        reply.extend_from_slice(record.subject);
        let outlet = &mut self.outlet;
        outlet.reveal(record.sequence, context);
        let start = outlet.buffer().len();
        match &mut self.mode {
            Mode::Push(_) if is_withheld => {}
            Mode::Push(push) => {
                Message {
                    subject: config.deliver_subject.as_bytes(),
                    reply,
                    headers,
                    payload,
                }
                .publish(outlet.buffer());
                push.note_delivery(size, config, outlet, context);
            }
            Mode::Pull(pulls) => {
                if !pulls.admits((&record, size), outlet, context) {
                    return 0;
                }
                let pin = pulls.pin(config, context);
                if !pin.is_empty() {
                    headers = Headers::copy(second_buffer, headers, &["Nats-Pin-Id:"])
                        .text("Pin-Id", pin)
                        .end();
                }
                let subject = pulls.first().map_or(&[][..], |pull| pull.reply());
                Message {
                    subject,
                    reply,
                    headers,
                    payload,
                }
                .publish(outlet.buffer());
                pulls.note_delivery(size, outlet, now);
            }
        }
        let due = (config.ack_policy != AckPolicy::None)
            .then(|| now.saturating_add(self.config().wait(deliveries).max(MILLISECOND)));
        self.acks.deliver(record.sequence, due);
        if deliveries == 1 {
            self.cursor.advance();
            self.replayed = Some((now, record.time));
        }
        self.delivered_at = now;
        (self.outlet.buffer().len() - start).max(1)
    }

    #[inline]
    fn start_replies(&mut self, context: &Context<'_>, scratch: &mut Scratch) {
        self.time_shift = self.time_shift(context);
        scratch.start_reply(context, &self.config().name);
    }

    /// Returns by how much the time in a reply subject precedes that of its message.
    ///
    /// That time tells the acknowledgements of sites with equal names apart, but the mirrors of one
    /// origin have equal times.
    #[inline]
    pub(crate) fn time_shift(&self, context: &Context<'_>) -> Nanos {
        let config = self.config();
        if context.stream().mirror.is_none()
            || config.ack_policy == AckPolicy::None
            || config.feeds_copy()
            || config.is_named_feed()
        {
            return 0;
        }
        let site = &context.account().services().options().site;
        match site.has_leaves && !site.has_long_acks {
            true => self.definition.created.rem_euclid(MILLISECOND),
            false => 0,
        }
    }

    /// Writes the numbers of an acknowledgement subject after the first `start` bytes of `reply`.
    #[inline]
    fn write_reply(&self, record: &Record, deliveries: u64, reply: &mut Vec<u8>, start: usize) {
        let pending = self.cursor.remaining() - u64::from(deliveries == 1);
        reply.truncate(start);
        for number in [
            deliveries,
            record.sequence,
            self.acks.position().consumer_sequence + 1,
            record.time.wrapping_sub(self.time_shift) as u64,
            pending,
        ] {
            reply.push(b'.');
            put_number(reply, number);
        }
    }
}
