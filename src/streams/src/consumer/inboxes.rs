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

/// Time after its first filled request at which an inbox is checked. That of a `fetch` has no
/// subscriber any more.
const NEW_FOR: Nanos = 100 * MILLISECOND;

/// Most new inboxes whose clients count as waiting.
const NEW_CREDITS_MAX: usize = 32;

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

/// Whether an inbox has a subscriber.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Presence {
    /// The inbox has had one pull, which is filled. It is kept only if it still has a subscriber.
    Unchecked,
    /// The inbox has had one pull, which has expired. It is kept only if no subscriber got the 408.
    Expired,
    Present,
    Absent,
}

impl Presence {
    const ALL: [Self; 4] = [Self::Unchecked, Self::Expired, Self::Present, Self::Absent];
}

/// The reply subject of a worker, with the credit that a status 408 must give back to it.
pub(super) struct Inbox {
    /// The reply subject of its last request that has ended.
    subject: Box<[u8]>,
    /// What its first request has asked for, which is all that it keeps requested.
    credit: Credit,
    interest: Interest,
    has_heartbeats: bool,
    /// Whether it has sent several requests.
    is_repeated: bool,
    presence: Presence,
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
            presence: match interest.has_receivers() {
                Some(false) => Presence::Absent,
                _ => Presence::Unchecked,
            },
            interest,
            has_heartbeats,
            is_repeated: false,
            since: now,
        }
    }

    fn is_absent(&self) -> bool {
        self.presence == Presence::Absent
    }

    fn ask(&mut self, context: &Context) {
        let mut receivers = Receivers::Any;
        // Some libraries take the answers to all their fetches with one wildcard, which stays.
        if self.presence == Presence::Unchecked && stem(&self.subject) == &*self.subject {
            receivers = Receivers::Literal;
            if !self.interest.is_asking() {
                self.interest = Interest::default();
            }
        }
        self.interest.ask(context, &self.subject, receivers, 0);
    }
}

type ByStem = BTreeMap<Box<[u8]>, Inbox>;

/// The inboxes that have had a request.
#[derive(Default)]
pub(super) struct Inboxes {
    /// The inboxes whose subscribers are checked after each change of interest.
    watched: ByStem,
    /// The inboxes whose first pull has just been filled. Most belong to a `fetch`.
    new: ByStem,
    /// The new inboxes that had no subscriber at their check. A delivery can be lost after that.
    gone: ByStem,
    /// The inbox of the last filled pull, unless that is watched. It spares a `fetch` the search.
    last: Option<Inbox>,
    max_waiting: usize,
    needs_poll: bool,
    /// Time of the last search for old inboxes, or of the first inbox since.
    swept_at: Nanos,
    /// When the new inboxes are checked, if there are any with heartbeats.
    check_at: Option<Nanos>,
}

impl Inboxes {
    pub(super) fn watched_count(&self) -> usize {
        self.watched.len()
    }

    pub(super) fn state_bytes(&self) -> usize {
        (self.watched.len() + self.new.len() + self.gone.len()) * INBOX_BYTES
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
        } else if let Some(mut inbox) = self.take_new(key) {
            inbox.presence = Presence::Present;
            self.watch(inbox);
        }
        let watched = self.watched.get_mut(key);
        let Some(inbox) = watched.or(self.last.as_mut().filter(|it| *it.subject == *subject))
        else {
            return Interest::default();
        };
        inbox.is_repeated = true;
        if has_heartbeats && matches!(inbox.presence, Presence::Unchecked | Presence::Expired) {
            inbox.presence = Presence::Present;
            inbox.interest = Interest::default();
        }
        match *inbox.subject == *subject {
            true => inbox.interest.inherit(context),
            false => Interest::default(),
        }
    }

    /// Notes a request that has got all its messages.
    pub(super) fn note_filled(&mut self, inbox: Inbox) {
        if let Some(known) = self.watched.get_mut(stem(&inbox.subject)) {
            if !known.is_absent() && !known.interest.is_asking() {
                known.subject = inbox.subject;
                known.interest = inbox.interest;
            }
            return;
        }
        if inbox.has_heartbeats {
            self.check_at.get_or_insert(inbox.since + NEW_FOR);
        }
        if let Some(inbox) = self.last.replace(inbox)
            && inbox.has_heartbeats
            && inbox.subject.len() <= SUBJECT_BYTES_MAX
        {
            if self.is_full(&self.new) {
                self.new.clear();
            }
            self.new.entry(stem(&inbox.subject).into()).or_insert(inbox);
        }
    }

    /// Notes a request whose last status may find no subscriber.
    pub(super) fn note_expired(&mut self, mut inbox: Inbox, context: &Context) {
        inbox.presence = Presence::Expired;
        self.check(inbox, context);
    }

    /// Watches an inbox, and asks for its subscribers.
    pub(super) fn check(&mut self, inbox: Inbox, context: &Context) {
        if let Some(inbox) = self.watch(inbox) {
            inbox.ask(context);
            self.needs_poll = true;
        }
    }

    /// Notes that a delivery has found no subscriber, although the client may be back already.
    pub(super) fn note_lost(&mut self, subject: &[u8], context: &Context) {
        let key = stem(subject);
        let known = self.take_new(key).or_else(|| self.watched.remove(key));
        if let Some(mut inbox) = known.or(self.gone.remove(key)) {
            inbox.presence = Presence::Absent;
            inbox.since = context.now();
            inbox.interest = Interest::default();
            self.check(inbox, context);
        }
    }

    fn watch(&mut self, inbox: Inbox) -> Option<&mut Inbox> {
        let key = Box::<[u8]>::from(stem(&inbox.subject));
        if self.watched.contains_key(&key) {
            let known = self.watched.get_mut(&key)?;
            if inbox.is_absent() {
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
        if self.is_full(&self.watched) && inbox.presence != Presence::Unchecked {
            // Fetches must not take the places of workers.
            self.watched.retain(|_, it| it.is_repeated);
        }
        if self.watched.is_empty() {
            self.swept_at = inbox.since;
        }
        let has_room = inbox.subject.len() <= SUBJECT_BYTES_MAX && !self.is_full(&self.watched);
        has_room.then(|| self.watched.entry(key).or_insert(inbox))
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

    /// Applies the answers about subscribers, and appends a status 408 for each inbox that has one
    /// again. Returns whether an inbox has lost its subscriber.
    pub(super) fn poll(&mut self, out: &mut Vec<u8>, now: Nanos) -> bool {
        let mut has_new_absence = false;
        if std::mem::take(&mut self.needs_poll) {
            let mut stays = |inbox: &mut Inbox| {
                inbox.interest.poll();
                if inbox.interest.is_asking() {
                    self.needs_poll = true;
                    return true;
                }
                match (
                    inbox.presence,
                    inbox.interest.has_receivers() == Some(false),
                ) {
                    (Presence::Unchecked, true) | (Presence::Expired, false) => return false,
                    (Presence::Absent, true) => {}
                    (_, true) => {
                        inbox.presence = Presence::Absent;
                        inbox.since = now;
                        has_new_absence = true;
                    }
                    (Presence::Absent, false) => {
                        let fields = inbox.credit.fields();
                        protocol::status(out, &inbox.subject, status::REQUEST_TIMEOUT, &fields);
                        inbox.presence = Presence::Present;
                        return inbox.has_heartbeats;
                    }
                    (_, false) => inbox.presence = Presence::Present,
                }
                true
            };
            let ended = self.watched.extract_if(.., |_, it| !stays(it));
            self.gone
                .extend(ended.filter(|it| it.1.presence == Presence::Unchecked));
            if self.is_full(&self.gone) {
                self.gone.clear();
            }
        }
        has_new_absence
    }

    /// Returns when [`run_timers`](Self::run_timers) must be called.
    pub(super) fn next_timer(&self) -> Nanos {
        self.sweep_at().min(self.check_at.unwrap_or(NEVER))
    }

    fn sweep_at(&self) -> Nanos {
        match self.watched.is_empty() && self.gone.is_empty() {
            true => NEVER,
            false => self.swept_at + SWEEP_PERIOD,
        }
    }

    /// Forgets the inboxes that have been absent for long, and checks the new ones.
    pub(super) fn run_timers(&mut self, context: &Context) {
        let now = context.now();
        if self.sweep_at() <= now {
            self.swept_at = now;
            self.gone.retain(|_, it| now < it.since + SWEEP_PERIOD);
            (self.watched).retain(|_, it| !it.is_absent() || now < it.since + KEPT_FOR);
        }
        if self.check_at.take_if(|it| *it <= now).is_some() {
            let is_due = |it: &mut Inbox| it.has_heartbeats && it.since + NEW_FOR <= now;
            let mut due =
                Vec::from_iter(self.new.extract_if(.., |_, it| is_due(it)).map(|it| it.1));
            due.extend(self.last.take_if(is_due));
            due.into_iter().for_each(|it| self.check(it, context));
            if self.unchecked().next().is_some() {
                self.check_at = Some(now + NEW_FOR);
            }
        }
    }

    fn unchecked(&self) -> impl Iterator<Item = &Inbox> {
        let last = self.last.iter().filter(|it| it.has_heartbeats);
        last.chain(self.new.values())
    }

    /// Returns the subjects whose clients may wait for this consumer, with their credits.
    pub(super) fn credits(&self, now: Nanos) -> impl Iterator<Item = (&[u8], Credit)> {
        let is_busy = move |it: &&Inbox| !it.has_heartbeats && now < it.since + BUSY_FOR;
        let new = self.unchecked().take(NEW_CREDITS_MAX);
        let all = new
            .chain(self.last.iter().filter(is_busy))
            .chain(self.watched.values());
        all.map(|it| (&*it.subject, it.credit))
    }

    /// Appends the inboxes for the next leader.
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        for inbox in self.watched.values().chain(self.unchecked()) {
            put_bytes(out, &inbox.subject);
            put_all(out, &[inbox.credit.messages, inbox.credit.bytes]);
            out.extend([inbox.has_heartbeats, inbox.is_repeated].map(u8::from));
            out.push(inbox.presence as u8);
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
            presence: *Presence::ALL.get(reader.small()? as usize)?,
            since: context.now(),
        };
        self.check(inbox, context);
        Some(())
    }
}
