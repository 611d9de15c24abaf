//! The inboxes of a pull consumer's clients, apart from their waiting requests.
//!
//! The `consume` of a client library keeps one inbox, asks for heartbeats, and counts what it has
//! pulled. If a request, a delivery or a status is lost with a connection or a leader, it waits for
//! a minute or so. The status 408 ends that wait, also if its [`Credit`] is too large.

use std::collections::BTreeMap;

use super::Context;
use super::interest::Interest;
use crate::api::{Credit, MILLISECOND, SECOND, status};
use crate::format::{Reader, put_all, put_bytes};
use crate::interface::{Nanos, Receivers};
use crate::links::protocol;
use crate::runtime::NEVER;

/// Time for which an inbox without a subscriber is kept. Libraries pull again by themselves before.
const KEPT_FOR: Nanos = 120 * SECOND;

/// Time between two searches for inboxes that are no longer kept.
const SWEEP_PERIOD: Nanos = 10 * SECOND;

/// Time for which the client of the last filled request may still wait for its deliveries, or for
/// those of its next request.
const BUSY_FOR: Nanos = SECOND;

/// Replaces [`BUSY_FOR`] for the filled requests before the last one. It spans a round.
const DELIVERY_TIME: Nanos = 100 * MILLISECOND;

/// Most of those requests that count as busy.
const DELIVERIES_MAX: usize = 32;

/// Most inboxes of each kind, unless `max_waiting` is higher.
const COUNT_MAX: usize = 1024;

/// Longest subject of an inbox that is kept, in bytes.
const SUBJECT_BYTES_MAX: usize = 256;

/// Most memory of an inbox, in bytes.
const INBOX_BYTES: usize = 128 + 2 * SUBJECT_BYTES_MAX;

/// Returns the part of a reply subject that all requests of a client have. jnats numbers them in
/// a token behind its inbox.
fn stem(subject: &[u8]) -> &[u8] {
    let digits = subject.iter().rev().take_while(|it| it.is_ascii_digit());
    let stem = subject[..subject.len() - digits.count()].strip_suffix(b".");
    stem.filter(|it| it.contains(&b'.')).unwrap_or(subject)
}

/// What is known of the client behind an inbox.
pub(super) struct Inbox {
    /// The reply subject of its last request that has ended.
    subject: Box<[u8]>,
    /// What its first request has asked for, which is all that it keeps requested.
    credit: Credit,
    interest: Interest,
    has_heartbeats: bool,
    /// Whether it has sent several requests.
    is_repeated: bool,
    /// Whether the last answer has found no subscriber.
    is_absent: bool,
    /// When its last request has ended, or its absence has begun.
    since: Nanos,
}

impl Inbox {
    /// Describes the client of a request that ends now.
    pub(super) fn new(
        subject: Box<[u8]>,
        credit: Credit,
        interest: Interest,
        has_heartbeats: bool,
        now: Nanos,
    ) -> Self {
        Self {
            subject,
            credit,
            is_absent: interest.has_receivers() == Some(false),
            interest,
            has_heartbeats,
            is_repeated: false,
            since: now,
        }
    }

    fn ask(&mut self, context: &Context) {
        (self.interest).ask(context, &self.subject, Receivers::Any, 0);
    }
}

type ByStem = BTreeMap<Box<[u8]>, Inbox>;

/// The inboxes that have had a request.
#[derive(Default)]
pub(super) struct Inboxes {
    /// Those whose subscribers are checked after each change of interest.
    watched: ByStem,
    /// Those with one filled request so far. Most belong to a `fetch`, and are never used again.
    new: ByStem,
    /// The latest of those, which costs a `fetch` no search.
    last: Option<Inbox>,
    max_waiting: usize,
    needs_poll: bool,
    /// Time of the last search for old inboxes, or of the first inbox since.
    swept_at: Nanos,
}

impl Inboxes {
    pub(super) fn watched_count(&self) -> usize {
        self.watched.len()
    }

    pub(super) fn state_bytes(&self) -> usize {
        (self.watched.len() + self.new.len()) * INBOX_BYTES
    }

    fn is_full(&self, inboxes: &ByStem) -> bool {
        inboxes.len() >= COUNT_MAX.max(self.max_waiting)
    }

    fn take_new(&mut self, key: &[u8]) -> Option<Inbox> {
        let last = self.last.take_if(|it| stem(&it.subject) == key);
        self.new.remove(key).or(last)
    }

    /// Notes a new request, and returns what is known of its subscribers.
    pub(super) fn note_request(
        &mut self,
        subject: &[u8],
        has_heartbeats: bool,
        max_waiting: usize,
        context: &Context,
    ) -> Interest {
        self.max_waiting = max_waiting;
        let key = stem(subject);
        if !has_heartbeats {
            // Such a client has given up its earlier request, and a status would end this one.
            if self.watched.get(key).is_some_and(|it| !it.has_heartbeats) {
                self.watched.remove(key);
            }
        } else if let Some(inbox) = self.take_new(key) {
            self.watch(inbox);
        }
        let watched = self.watched.get_mut(key);
        let Some(inbox) = watched.or(self.last.as_mut().filter(|it| *it.subject == *subject))
        else {
            return Interest::default();
        };
        inbox.is_repeated = true;
        match *inbox.subject == *subject {
            true => inbox.interest.inherit(context),
            false => Interest::default(),
        }
    }

    /// Notes a request that has got all its messages.
    pub(super) fn note_filled(&mut self, inbox: Inbox) {
        if let Some(known) = self.watched.get_mut(stem(&inbox.subject)) {
            if !known.is_absent && !known.interest.is_asking() {
                known.subject = inbox.subject;
                known.interest = inbox.interest;
            }
        } else if let Some(inbox) = self.last.replace(inbox)
            && inbox.has_heartbeats
            && inbox.subject.len() <= SUBJECT_BYTES_MAX
        {
            if self.is_full(&self.new) {
                self.new.clear();
            }
            self.start_sweeps(inbox.since);
            self.new.entry(stem(&inbox.subject).into()).or_insert(inbox);
        }
    }

    /// Notes a request without a subscriber, or one whose last status may find none.
    pub(super) fn note_doubtful(&mut self, inbox: Inbox, context: &Context) {
        if let Some(inbox) = self.watch(inbox) {
            inbox.ask(context);
            self.needs_poll = true;
        }
    }

    /// Notes that a delivery has found no subscriber, although the client may be back already.
    pub(super) fn note_lost(&mut self, subject: &[u8], context: &Context) {
        let key = stem(subject);
        if let Some(mut inbox) = self.take_new(key).or_else(|| self.watched.remove(key)) {
            inbox.is_absent = true;
            inbox.since = context.now();
            inbox.interest = Interest::default();
            self.note_doubtful(inbox, context);
        }
    }

    fn watch(&mut self, inbox: Inbox) -> Option<&mut Inbox> {
        let key = Box::<[u8]>::from(stem(&inbox.subject));
        if self.watched.contains_key(&key) {
            let known = self.watched.get_mut(&key)?;
            if inbox.is_absent {
                *known = Inbox {
                    // One status must stand for all numbered requests.
                    credit: match known.subject == inbox.subject {
                        true => known.credit,
                        false => known.credit.plus(inbox.credit),
                    },
                    is_repeated: known.is_repeated,
                    ..inbox
                };
            }
            return Some(known);
        }
        if self.is_full(&self.watched) {
            // Cancelled fetches must not take the places of workers.
            self.watched.retain(|_, it| it.is_repeated);
        }
        self.start_sweeps(inbox.since);
        let has_room = inbox.subject.len() <= SUBJECT_BYTES_MAX && !self.is_full(&self.watched);
        has_room.then(|| self.watched.entry(key).or_insert(inbox))
    }

    fn start_sweeps(&mut self, now: Nanos) {
        if self.watched.is_empty() && self.new.is_empty() {
            self.swept_at = now;
        }
    }

    /// Asks for the subscribers of the watched inboxes, because subscriptions have changed.
    pub(super) fn ask(&mut self, context: &Context) {
        for inbox in self.watched.values_mut() {
            inbox.ask(context);
            self.needs_poll |= inbox.interest.is_asking();
        }
    }

    pub(super) fn is_asking(&self) -> bool {
        self.needs_poll && self.watched.values().any(|it| it.interest.is_asking())
    }

    /// Takes the answers that have arrived, and lets each client that is back pull again. Returns
    /// whether one has gone.
    pub(super) fn poll(&mut self, out: &mut Vec<u8>, now: Nanos) -> bool {
        let mut has_new_absence = false;
        if std::mem::take(&mut self.needs_poll) {
            self.watched.retain(|_, inbox| {
                inbox.interest.poll();
                if inbox.interest.is_asking() {
                    self.needs_poll = true;
                    return true;
                }
                let is_absent = inbox.interest.has_receivers() == Some(false);
                if std::mem::replace(&mut inbox.is_absent, is_absent) != is_absent {
                    inbox.since = now;
                    has_new_absence |= is_absent;
                    if !is_absent {
                        let fields = inbox.credit.fields();
                        protocol::status(out, &inbox.subject, status::REQUEST_TIMEOUT, &fields);
                    }
                }
                is_absent || (inbox.is_repeated && inbox.has_heartbeats)
            });
        }
        has_new_absence
    }

    /// Returns when [`forget_old`](Self::forget_old) must be called.
    pub(super) fn next_timer(&self) -> Nanos {
        match self.watched.is_empty() && self.new.is_empty() {
            true => NEVER,
            false => self.swept_at + SWEEP_PERIOD,
        }
    }

    pub(super) fn forget_old(&mut self, now: Nanos) {
        if self.next_timer() <= now {
            self.swept_at = now;
            let is_recent = |it: &Inbox| now < it.since + KEPT_FOR;
            self.watched.retain(|_, it| !it.is_absent || is_recent(it));
            self.new.retain(|_, it| is_recent(it));
        }
    }

    /// Returns the subjects whose clients may wait for this consumer, with their credits.
    pub(super) fn credits(&self, now: Nanos) -> impl Iterator<Item = (&[u8], Credit)> {
        let last =
            (self.last.iter()).filter(move |it| it.has_heartbeats || now < it.since + BUSY_FOR);
        let new = (self.new.values()).filter(move |it| now < it.since + DELIVERY_TIME);
        let all = new
            .take(DELIVERIES_MAX)
            .chain(last)
            .chain(self.watched.values());
        all.map(|it| (&*it.subject, it.credit))
    }

    /// Appends the watched inboxes for the next leader.
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        for inbox in self.watched.values() {
            put_bytes(out, &inbox.subject);
            put_all(out, &[inbox.credit.messages, inbox.credit.bytes]);
            out.extend([inbox.has_heartbeats, inbox.is_repeated, inbox.is_absent].map(u8::from));
        }
    }

    /// Adds the next inbox of the previous leader.
    pub(super) fn take_over(&mut self, reader: &mut Reader, context: &Context) -> Option<()> {
        let inbox = Inbox {
            subject: reader.bytes()?.into(),
            credit: Credit {
                messages: reader.number()?,
                bytes: reader.number()?,
            },
            interest: Interest::default(),
            has_heartbeats: reader.flag()?,
            is_repeated: reader.flag()?,
            is_absent: reader.flag()?,
            since: context.now(),
        };
        self.note_doubtful(inbox, context);
        Some(())
    }
}
