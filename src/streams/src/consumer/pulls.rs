//! The waiting requests of a pull consumer, which are served in turns.

use std::collections::{BTreeMap, VecDeque};

use gnatsd_core::link::denials::Denials;

use super::Context;
use super::inboxes::{Inbox, Inboxes};
use super::interest::Interest;
use super::outlet::Outlet;
use crate::api::{
    ConsumerConfig, ConsumerEvent, Credit, MILLISECOND, PriorityGroupInfo, PriorityPolicy,
    PullRequest, Time, status,
};
use crate::format::{Position, Reader, Record, put_all, put_bytes};
use crate::interface::{Nanos, Receivers};
use crate::links::protocol;
use crate::runtime::NEVER;

/// Longest pin id of a request that is kept, in characters. The ids that the server makes are
/// shorter.
const PIN_BYTES_MAX: usize = 32;

/// Shortest time between two checks of all requests for subscribers.
const CHECK_PERIOD_MIN: Nanos = 100 * MILLISECOND;

/// A waiting pull request.
pub(super) struct Pull {
    reply: Box<[u8]>,
    /// The subjects that the requester must not get.
    denials: Option<Box<Denials>>,
    /// Sequence of the last message that was denied to the requester, or 0.
    denied_sequence: u64,
    /// The parsed request. Its `batch` and `max_bytes` are reduced with each delivery.
    request: PullRequest,
    /// The whole request, before any delivery.
    asked: Credit,
    expires_at: Nanos,
    /// Time of the request, or of its last message or heartbeat.
    sent_at: Nanos,
    has_messages: bool,
    interest: Interest,
}

impl Pull {
    pub(super) fn reply(&self) -> &[u8] {
        &self.reply
    }

    pub(super) fn interest(&self) -> &Interest {
        &self.interest
    }

    fn due(&self) -> Nanos {
        match self.request.idle_heartbeat {
            0 => self.expires_at,
            interval => self
                .expires_at
                .min(self.sent_at.saturating_add(interval.max(MILLISECOND))),
        }
    }

    /// Sends a status with the unused rest of the request.
    fn end(&self, status: &str, outlet: &mut Outlet) {
        let rest = self.request.credit().fields();
        protocol::status(outlet.buffer(), &self.reply, status, &rest);
    }

    fn has_heartbeats(&self) -> bool {
        self.request.idle_heartbeat > 0
    }

    /// Moves the reply subject of a pull that ends into an [`Inbox`].
    fn take_inbox(&mut self, now: Nanos) -> Inbox {
        let subject = std::mem::take(&mut self.reply);
        let interest = std::mem::take(&mut self.interest);
        Inbox::new(subject, self.asked, interest, self.has_heartbeats(), now)
    }

    /// Appends the request for the next leader, whose clock has another start.
    fn encode(&self, now: Nanos, out: &mut Vec<u8>) {
        let denials = self.denials.as_ref().map(|it| it.mark(b""));
        put_bytes(out, &self.reply);
        put_bytes(out, &denials.unwrap_or_default());
        put_bytes(out, &serde_json::to_vec(&self.request).unwrap_or_default());
        let left = match self.expires_at {
            NEVER => NEVER,
            end => (end - now).max(0),
        };
        put_all(out, &[self.asked.messages, self.asked.bytes]);
        put_all(out, &[left, now - self.sent_at].map(Nanos::unsigned_abs));
        out.push(self.has_messages.into());
    }

    fn decode(reader: &mut Reader, now: Nanos) -> Option<Self> {
        Some(Self {
            reply: reader.bytes()?.into(),
            denials: Denials::parse(reader.bytes()?).map(Box::new),
            denied_sequence: 0,
            request: serde_json::from_slice(reader.bytes()?).ok()?,
            asked: Credit {
                messages: reader.number()?,
                bytes: reader.number()?,
            },
            expires_at: now.saturating_add_unsigned(reader.number()?),
            sent_at: now.saturating_sub_unsigned(reader.number()?),
            has_messages: reader.flag()?,
            interest: Interest::default(),
        })
    }
}

/// The client that gets all messages under the policy `pinned_client`.
struct Pin {
    id: String,
    since: Nanos,
    /// Time of the client's last request.
    seen_at: Nanos,
}

/// The waiting requests of a consumer.
#[derive(Default)]
pub(super) struct Pulls {
    /// The requests by their priorities, and then in the order of their turns.
    waiting: VecDeque<Pull>,
    inboxes: Inboxes,
    /// No request expires or needs a heartbeat before this time.
    due: Nanos,
    /// When all requests were last checked for subscribers, or the first one arrived.
    checked_at: Nanos,
    needs_poll: bool,
    has_no_wait: bool,
    pin: Option<Pin>,
}

fn group(config: &ConsumerConfig) -> &str {
    config.priority_groups.first().map_or("", String::as_str)
}

/// Returns the approximate memory of a waiting request.
pub(super) fn pull_bytes(reply: &[u8], denials: Option<&Denials>) -> usize {
    256 + reply.len() + denials.map_or(0, Denials::memory_bytes)
}

impl Pulls {
    pub(super) fn count(&self) -> usize {
        self.waiting.len()
    }

    /// Returns the request whose turn it is.
    pub(super) fn first(&self) -> Option<&Pull> {
        self.waiting.front()
    }

    pub(super) fn inboxes(&self) -> &Inboxes {
        &self.inboxes
    }

    pub(super) fn inboxes_mut(&mut self) -> &mut Inboxes {
        &mut self.inboxes
    }

    /// Notes that a delivery has found no subscriber. Its request ends, because the client would
    /// wait for one more message than the request still brings.
    pub(super) fn note_lost(&mut self, inbox: &[u8], context: &Context) {
        self.waiting.retain_mut(|pull| {
            let ends = *pull.reply == *inbox;
            if ends {
                self.inboxes.check(pull.take_inbox(context.now()), context);
            }
            !ends
        });
        self.inboxes.note_lost(inbox, context);
    }

    /// Returns the subjects whose clients may wait for this consumer, each with a credit that lets
    /// it pull again.
    pub(super) fn credits(&self, now: Nanos) -> BTreeMap<&[u8], Credit> {
        let mut credits = BTreeMap::<_, Credit>::new();
        for pull in &self.waiting {
            let sum = credits.entry(pull.reply()).or_default();
            *sum = sum.plus(pull.request.credit());
        }
        // Deliveries and further requests can be on their way.
        let whole = self.waiting.iter().map(|it| (it.reply(), it.asked));
        for (subject, credit) in whole.chain(self.inboxes.credits(now)) {
            let most = credits.entry(subject).or_default();
            *most = most.max(credit);
        }
        credits
    }

    /// Appends the pin, the requests and the inboxes for the next leader.
    pub(super) fn encode(&self, now: Nanos, out: &mut Vec<u8>) {
        out.push(self.pin.is_some().into());
        if let Some(pin) = &self.pin {
            put_bytes(out, pin.id.as_bytes());
            put_all(out, &[pin.since, pin.seen_at].map(|it| now.abs_diff(it)));
        }
        put_all(out, &[self.count() as u64]);
        self.waiting.iter().for_each(|it| it.encode(now, out));
        self.inboxes.encode(out);
    }

    /// Goes on with what the previous leader has [encoded](Self::encode). Returns the approximate
    /// memory of its largest request.
    pub(super) fn take_over(&mut self, reader: &mut Reader, context: &Context) -> Option<usize> {
        let now = context.now();
        if reader.flag()? {
            self.pin = Some(Pin {
                id: reader.text()?.to_owned(),
                since: now.saturating_sub_unsigned(reader.number()?),
                seen_at: now.saturating_sub_unsigned(reader.number()?),
            });
        }
        let mut bytes_max = 0;
        for _ in 0..reader.number()? {
            let pull = Pull::decode(reader, now)?;
            bytes_max = bytes_max.max(pull_bytes(&pull.reply, pull.denials.as_deref()));
            self.push(pull, now);
        }
        while !reader.0.is_empty() {
            self.inboxes.take_over(reader, context)?;
        }
        Some(bytes_max)
    }

    /// Adds a pull request to the waiting ones, or returns the status that refuses it. `available`
    /// is the number of messages that could be delivered now.
    pub(super) fn add(
        &mut self,
        (reply, denials): (&[u8], Option<Box<Denials>>),
        mut request: PullRequest,
        available: u64,
        config: &ConsumerConfig,
        context: &Context,
    ) -> Result<(), &'static str> {
        let now = context.now();
        match &mut self.pin {
            Some(pin) if pin.id == request.id => pin.seen_at = now,
            Some(_) if !request.id.is_empty() => return Err(status::PIN_MISMATCH),
            _ => {}
        }
        if request.no_wait && available == 0 && request.expires == 0 {
            return Err(status::NO_MESSAGES);
        }
        let wanted = || {
            self.waiting.iter().fold(0, |sum: u64, pull| {
                sum.saturating_add(pull.request.batch as u64)
            })
        };
        if request.no_wait && (1..wanted()).contains(&available) {
            return Err(status::REQUESTS_PENDING);
        }
        if self.count() >= config.max_waiting as usize {
            // A client that expects heartbeats notices the silence, and would repeat at once.
            return if request.idle_heartbeat == 0 {
                Err(status::EXCEEDED_MAX_WAITING)
            } else {
                Ok(())
            };
        }
        request.group = String::new();
        request.id = request.id.chars().take(PIN_BYTES_MAX).collect();
        let has_heartbeats = request.idle_heartbeat > 0;
        let max_waiting = config.max_waiting as usize;
        let known = (self.inboxes).note_request(reply, has_heartbeats, max_waiting, context);
        let previous = self.waiting.back().filter(|pull| *pull.reply == *reply);
        let pull = Pull {
            reply: reply.into(),
            denials,
            denied_sequence: 0,
            expires_at: if request.expires == 0 {
                NEVER
            } else {
                now.saturating_add(request.expires)
            },
            asked: request.credit(),
            request,
            sent_at: now,
            has_messages: false,
            interest: previous.map_or(known, |pull| pull.interest.inherit(context)),
        };
        self.push(pull, now);
        Ok(())
    }

    fn push(&mut self, pull: Pull, now: Nanos) {
        if self.waiting.is_empty() {
            self.checked_at = now;
        }
        self.due = self.due.min(pull.due());
        self.has_no_wait |= pull.request.no_wait;
        self.needs_poll |= pull.interest.has_receivers() == Some(false);
        self.enqueue(pull);
    }

    /// Puts a request behind all that have the same priority or a lower number.
    fn enqueue(&mut self, pull: Pull) {
        let precedes = |other: &Pull| other.request.priority <= pull.request.priority;
        let previous = self.waiting.iter().rposition(precedes);
        self.waiting
            .insert(previous.map_or(0, |place| place + 1), pull);
    }

    /// Asks for the receivers of the first `count` requests.
    pub(super) fn ask(&mut self, count: usize, context: &Context, last: u64) {
        for pull in self.waiting.iter_mut().take(count) {
            pull.interest
                .ask(context, &pull.reply, Receivers::Any, last);
            self.needs_poll |= pull.interest.is_asking();
        }
    }

    pub(super) fn is_asking(&self) -> bool {
        self.needs_poll && self.waiting.iter().any(|pull| pull.interest.is_asking())
            || self.inboxes.is_asking()
    }

    /// Applies the answers about subscribers, and removes each pull without one. Its [`Inbox`]
    /// stays, because its client may reconnect.
    pub(super) fn poll_interest(&mut self, outlet: &mut Outlet, context: &Context) {
        let now = context.now();
        if self.inboxes.poll(outlet.buffer(), now) {
            // The credit that the client gets back at its return stands for its requests, too.
            self.ask(usize::MAX, context, 0);
        }
        if std::mem::take(&mut self.needs_poll) {
            self.waiting.retain_mut(|pull| {
                self.needs_poll |= pull.interest.poll();
                let is_absent = pull.interest.has_receivers() == Some(false);
                if is_absent {
                    self.inboxes.check(pull.take_inbox(now), context);
                }
                !is_absent
            });
        }
    }

    /// Moves the next request that the priority policy allows to the front. Returns whether there
    /// is one for the message with this `sequence`. The consumer has `remaining` new and `open`
    /// unacknowledged messages.
    #[inline]
    pub(super) fn choose(
        &mut self,
        sequence: u64,
        remaining: u64,
        open: u64,
        outlet: &mut Outlet,
    ) -> bool {
        for _ in 0..self.count() {
            if self.waiting[0].denied_sequence == sequence {
                self.waiting.rotate_left(1);
                continue;
            }
            let PullRequest {
                id,
                min_pending,
                min_ack_pending,
                ..
            } = &self.waiting[0].request;
            let reaches = |count: u64, least: i64| least > 0 && count >= least as u64;
            let is_needed = (*min_pending <= 0 && *min_ack_pending <= 0)
                || reaches(remaining, *min_pending)
                || reaches(open, *min_ack_pending);
            if is_needed && self.pin.as_ref().map_or(id.is_empty(), |pin| pin.id == *id) {
                return true;
            } else if id.is_empty() {
                self.waiting.rotate_left(1);
            } else {
                self.end_first(status::WRONG_PIN, outlet);
            }
        }
        false
    }

    fn end_first(&mut self, status: &str, outlet: &mut Outlet) {
        self.waiting
            .pop_front()
            .inspect(|pull| pull.end(status, outlet));
    }

    /// Returns whether the first request may get a message, and has room for its `bytes`. Without
    /// room, it ends. A denied message stays for another request.
    #[inline]
    pub(super) fn admits(
        &mut self,
        (record, bytes): (&Record, usize),
        outlet: &mut Outlet,
        context: &Context,
    ) -> bool {
        let pull = &mut self.waiting[0];
        if let Some(denials) = &pull.denials {
            context.runtime().charge(denials.work());
            if denials.withholds(record.subject, record.headers) {
                // The request goes on, because a library that consumes would only report this
                // status, and would not ask again.
                if std::mem::replace(&mut pull.denied_sequence, record.sequence) == 0 {
                    protocol::status(outlet.buffer(), &pull.reply, status::DENIED, &[]);
                }
                return false;
            }
        }
        let is_too_large = (1..bytes).contains(&(pull.request.max_bytes as usize));
        if is_too_large {
            self.end_first(status::MESSAGE_EXCEEDS_MAX_BYTES, outlet);
        }
        !is_too_large
    }

    /// Counts a delivery for the first request, and ends its turn or removes it.
    #[inline]
    pub(super) fn note_delivery(&mut self, bytes: usize, outlet: &mut Outlet, now: Nanos) {
        let pull = &mut self.waiting[0];
        pull.sent_at = now;
        pull.has_messages = true;
        pull.request.batch -= 1;
        if pull.request.max_bytes > 0 {
            pull.request.max_bytes -= (bytes as u64).cast_signed();
            if pull.request.max_bytes == 0 {
                pull.request.batch = 0;
            } else if pull.request.batch == 0 {
                pull.end(status::BATCH_COMPLETED, outlet);
            }
        }
        if pull.request.batch == 0 {
            self.inboxes.note_filled(pull.take_inbox(now));
            self.waiting.pop_front();
        } else if self.count() > 1
            && let Some(pull) = self.waiting.pop_front()
        {
            self.enqueue(pull);
        }
    }

    /// Ends the requests with `no_wait`, because no message is left for them.
    pub(super) fn end_impatient(&mut self, outlet: &mut Outlet) {
        if std::mem::take(&mut self.has_no_wait) {
            self.waiting.retain(|pull| {
                let ends = pull.request.no_wait && (pull.has_messages || pull.expires_at == NEVER);
                if ends {
                    protocol::status(outlet.buffer(), &pull.reply, status::NO_MESSAGES, &[]);
                }
                self.has_no_wait |= pull.request.no_wait && !ends;
                !ends
            });
        }
    }

    pub(super) fn end_all(&mut self, status: &str, outlet: &mut Outlet) {
        self.waiting
            .drain(..)
            .for_each(|pull| pull.end(status, outlet));
    }

    /// Ends the expired requests and an expired pin, and sends the heartbeats that are due.
    pub(super) fn run_timers(
        &mut self,
        config: &ConsumerConfig,
        position: Position,
        outlet: &mut Outlet,
        context: &mut Context,
    ) {
        let now = context.now();
        if self.pin_end(config) <= now {
            self.unpin("timeout", config, context);
        }
        if self.next_check(config) <= now {
            self.checked_at = now;
            self.ask(usize::MAX, context, 0);
        }
        self.inboxes.run_timers(context);
        if self.due <= now {
            self.waiting.retain_mut(|pull| {
                if pull.expires_at <= now {
                    pull.end(status::REQUEST_TIMEOUT, outlet);
                    if pull.has_heartbeats() {
                        self.inboxes.note_expired(pull.take_inbox(now), context);
                    }
                } else if pull.due() <= now {
                    pull.sent_at = now;
                    pull.interest.ask(context, &pull.reply, Receivers::Any, 0);
                    self.needs_poll |= pull.interest.is_asking();
                    if outlet.room(context) > 0 {
                        outlet.heartbeat(&pull.reply, position, "");
                    }
                }
                pull.expires_at > now
            });
            self.due = self.waiting.iter().map(Pull::due).min().unwrap_or(NEVER);
        }
    }

    /// Returns when [`run_timers`](Self::run_timers) must be called.
    pub(super) fn next_timer(&self, config: &ConsumerConfig) -> Nanos {
        self.due
            .min(self.pin_end(config))
            .min(self.next_check(config))
            .min(self.inboxes.next_timer())
    }

    /// Returns when the requests are checked, so that those of lost clients keep no consumer alive.
    fn next_check(&self, config: &ConsumerConfig) -> Nanos {
        if config.inactive_threshold == 0 || self.waiting.is_empty() {
            return NEVER;
        }
        self.checked_at
            .saturating_add(CHECK_PERIOD_MIN.max(config.inactive_threshold / 2))
    }

    fn pin_end(&self, config: &ConsumerConfig) -> Nanos {
        self.pin.as_ref().map_or(NEVER, |pin| {
            pin.seen_at.saturating_add(config.priority_timeout)
        })
    }

    /// Returns the id for the header `Nats-Pin-Id`, if the policy has one. Without a pinned client,
    /// that of the first request is pinned.
    #[inline]
    pub(super) fn pin(&mut self, config: &ConsumerConfig, context: &mut Context) -> &str {
        if config.priority_policy != PriorityPolicy::PinnedClient {
            return "";
        }
        let pin = self.pin.get_or_insert_with(|| {
            let id = context.runtime().random_name(22);
            let account = context.account();
            context.gate().advise_of(
                &config.name,
                ConsumerEvent::Pinned {
                    account: account.name(),
                    group: group(config),
                    pinned_id: &id,
                },
            );
            self.waiting[0].request.id.clone_from(&id);
            Pin {
                id,
                since: context.now(),
                seen_at: context.now(),
            }
        });
        &pin.id
    }

    pub(super) fn unpin(&mut self, reason: &str, config: &ConsumerConfig, context: &mut Context) {
        if self.pin.take().is_some() {
            let account = context.account();
            context.gate().advise_of(
                &config.name,
                ConsumerEvent::Unpinned {
                    account: account.name(),
                    group: group(config),
                    reason,
                },
            );
        }
    }

    pub(super) fn groups(&self, config: &ConsumerConfig) -> Vec<PriorityGroupInfo> {
        let (pinned_client_id, pinned_ts) = self
            .pin
            .as_ref()
            .map(|pin| (pin.id.clone(), Time(pin.since)))
            .unwrap_or_default();
        Vec::from_iter(
            config
                .priority_groups
                .first()
                .map(|group| PriorityGroupInfo {
                    group: group.clone(),
                    pinned_ts,
                    pinned_client_id,
                }),
        )
    }
}
