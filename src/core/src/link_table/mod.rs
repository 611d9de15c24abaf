//! The [links](crate::link) of one owner on shard 0, with queues in place of sockets.
//!
//! What the engine writes to links during a turn goes to their owner in one *hand-over*. A
//! link acts like a full socket while it is paused, or while the owner is behind. Its backlog
//! then stays in the engine, which slows its publishers down. A turn visits no idle link.
//!
//! A request to the API must see the messages that were published before it. The output of the
//! link for these requests is therefore held until the unpaused ones have written their backlog.

mod link;

use std::collections::{BTreeMap, BTreeSet};
use std::io::IoSlice;
use std::mem;
use std::time::Duration;

use crate::engine::{Address, Audience, Engine, EngineConfig, Ready, Received, Sent};
use crate::interest::ConnKey;
use crate::link::{
    LinkCommand, LinkEvent, LinkId, Question, Receivers, TAKEN_BYTES_UNREPORTED_MAX,
};
use crate::time::Time;

use link::Link;

/// Backlog of all links in bytes from which paused ones are read.
const BACKLOG_BYTES_MAX: usize = 128 * 1024 * 1024;
/// Backlog of a link in bytes from which it [lags](LinkEvent::Lags), until a quarter is left.
const LAG_BYTES: usize = 4 * 1024 * 1024;
/// Shortest time between two log lines about refused messages.
const DROP_LOG_INTERVAL: Duration = Duration::from_secs(5);

/// The way from a table to the owner of its links.
pub trait Port {
    /// What reserves the key of a link among the connections of its shard.
    type Token: std::fmt::Debug;

    /// Returns whether the streams own the links.
    fn is_for_streams(&self) -> bool;
    /// Returns whether the owner takes further output.
    fn has_room(&self) -> bool;
    /// Passes the events of a turn to the owner.
    fn hand_over(&mut self, events: Vec<LinkEvent>, interest_version: u64);
    /// Returns whether the owner waits for [`confirm_flush`](Self::confirm_flush).
    fn awaits_flush(&self) -> bool {
        false
    }
    /// Tells the owner that the engine has handled the input of all its links.
    fn confirm_flush(&mut self) {}
    /// Logs a number of messages that the engine has not passed to the streams.
    fn log_refusals(&self, _count: u64) {}
}

/// All links of one owner.
#[derive(Debug)]
pub struct LinkTable<P: Port> {
    port: P,
    links: BTreeMap<ConnKey, Link<P::Token>>,
    /// Keys of the links that accept commands.
    keys: BTreeMap<LinkId, ConnKey>,
    /// Notifications for the next turn of the engine.
    ready: Vec<Ready>,
    /// Links that have refused a write, and wait to be reported as writable or still lag.
    blocked: BTreeSet<ConnKey>,
    /// Whether the owner takes the output of this turn.
    has_room: bool,
    is_stopping: bool,
    /// Events of the next hand-over.
    events: Vec<LinkEvent>,
    /// Output of the system account's link.
    requests: Vec<LinkEvent>,
    /// Links that `requests` wait for, each with the number of bytes that it must have written.
    awaited_writes: Vec<(ConnKey, u64)>,
    /// Links whose input has been taken since the last hand-over, and the sum of these bytes.
    taken: (Vec<ConnKey>, usize),
    questions: Vec<Question>,
    /// Ids of the commands that wait for all shards, behind the numbers of their roll calls.
    roll_calls: Vec<(u64, u64)>,
    /// Ids and reply subjects of the questions for other shards.
    searches: BTreeMap<u16, Vec<(u64, Address)>>,
    /// Inboxes that other shards have found, with the ids of their questions.
    inboxes: Vec<(u64, Option<Address>)>,
    /// Version of the interest whose end causes a hand-over.
    awaited_version: Option<u64>,
    /// Number of refused messages that the log has reported, and the time of its next line.
    logged_drops: (u64, Time),
}

impl<P: Port> LinkTable<P> {
    /// Creates an empty table.
    pub fn new(port: P) -> Self {
        LinkTable {
            port,
            links: BTreeMap::new(),
            keys: BTreeMap::new(),
            ready: Vec::new(),
            blocked: BTreeSet::new(),
            has_room: true,
            is_stopping: false,
            events: Vec::new(),
            requests: Vec::new(),
            awaited_writes: Vec::new(),
            taken: (Vec::new(), 0),
            questions: Vec::new(),
            roll_calls: Vec::new(),
            searches: BTreeMap::new(),
            inboxes: Vec::new(),
            awaited_version: None,
            logged_drops: (0, Time::ZERO),
        }
    }

    /// Returns the way to the owner.
    pub fn port(&self) -> &P {
        &self.port
    }

    /// Returns the way to the owner.
    pub fn port_mut(&mut self) -> &mut P {
        &mut self.port
    }

    /// Returns whether a connection is one of these links.
    pub fn contains(&self, key: ConnKey) -> bool {
        self.links.contains_key(&key)
    }

    /// Returns whether the next turn has nothing to do for these links, unless it uses one. The
    /// streams also wait for changes in the engine, so their links are never idle.
    pub fn is_idle(&self) -> bool {
        !self.port.is_for_streams()
            && self.has_room
            && self.ready.is_empty()
            && self.blocked.is_empty()
    }

    /// Carries out a command of the owner. A turn must follow.
    ///
    /// `reserve` provides the key of a new link. Its token is returned if the link cannot be
    /// opened.
    pub fn execute(
        &mut self,
        reserve: impl FnOnce() -> (ConnKey, P::Token),
        (engine, config): (&mut Engine, &EngineConfig),
        command: LinkCommand,
        now: Time,
    ) -> Option<P::Token> {
        match command {
            LinkCommand::Open { .. } if engine.is_stopping() => {}
            LinkCommand::Open {
                link,
                account,
                pacing,
            } => {
                let (key, token) = reserve();
                let is_for_streams = self.port.is_for_streams();
                let is_open = match is_for_streams {
                    true => engine.open_link(key, &account, pacing, now),
                    false => engine.open_service_link(key, &account, now),
                };
                if !is_open {
                    self.events.push(LinkEvent::Closed(link));
                    return Some(token);
                }
                let is_system = config
                    .accounts
                    .system()
                    .is_some_and(|it| is_for_streams && **it.name() == account);
                self.links.insert(key, Link::new(link, token, is_system));
                self.keys.insert(link, key);
            }
            LinkCommand::Send(id, bytes) => self.add_input(id, |link| link.push_input(bytes)),
            LinkCommand::Close(id) => {
                self.add_input(id, |link| link.is_closing = true);
                self.keys.remove(&id);
            }
            LinkCommand::Pause(id, is_paused) => {
                if let Some(link) = self.keys.get(&id).and_then(|key| self.links.get_mut(key)) {
                    (link.is_paused, link.overflow_bytes) = (is_paused && !self.is_stopping, 0);
                }
            }
            LinkCommand::Hold(id, hold) => {
                if let Some(key) = self.keys.get(&id) {
                    engine.hold_publishers(*key, &hold, now);
                }
            }
            LinkCommand::Pace(id, pacing) => {
                if let Some(key) = self.keys.get(&id) {
                    engine.pace_link(*key, pacing);
                }
            }
            LinkCommand::NameStream(sid, name) => engine.name_stream(sid.as_bytes(), name),
            LinkCommand::Ask(question) => self.questions.push(question),
            LinkCommand::AwaitInterestChange(version) => self.awaited_version = Some(version),
            LinkCommand::AwaitShards(id) => self.roll_calls.push((engine.plan_roll_call(), id)),
        }
        None
    }

    /// Lets `add` change the input of an open link, and reports that as readable.
    fn add_input(&mut self, id: LinkId, add: impl FnOnce(&mut Link<P::Token>)) {
        if let Some(&key) = self.keys.get(&id)
            && let Some(link) = self.links.get_mut(&key)
        {
            add(link);
            self.ready.push(Ready {
                key,
                readable: true,
                writable: false,
            });
        }
    }

    /// Reads the input of a link. Also returns whether its end follows.
    pub fn receive(&mut self, key: ConnKey, into: &mut [u8]) -> (Received, bool) {
        let Some(link) = self.links.get_mut(&key) else {
            return (Received::Failed, false);
        };
        let received = match link.read(into) {
            0 if link.is_closing => Received::Eof,
            0 => Received::Blocked,
            len => {
                self.taken
                    .0
                    .extend((link.taken_bytes == len).then_some(key));
                self.taken.1 += len;
                Received::Bytes(len)
            }
        };
        (received, link.is_closing)
    }

    /// Buffers as much of a link's output as fits, until it is passed to the link's thread.
    pub fn send(&mut self, key: ConnKey, slices: &[IoSlice<'_>]) -> Sent {
        let offered = slices.iter().map(|slice| slice.len()).sum();
        let len = self.room(key).min(offered);
        let Some(link) = self.links.get_mut(&key) else {
            return Sent::Failed;
        };
        if len < offered {
            self.blocked.insert(key);
        }
        link.overflow_bytes = link.overflow_bytes.saturating_sub(len);
        match link.is_system {
            _ if len == 0 => return Sent::Blocked,
            _ if link.is_closing => {}
            true => link.write(slices, len, &mut self.requests),
            false => link.write(slices, len, &mut self.events),
        }
        Sent::Bytes(len)
    }

    /// Returns the number of bytes that a link accepts now.
    fn room(&self, key: ConnKey) -> usize {
        match self.links.get(&key) {
            Some(link) if link.is_closing || self.is_stopping => usize::MAX,
            Some(link) if link.is_system && !self.awaited_writes.is_empty() => 0,
            Some(link) if self.has_room && link.is_paused => link.overflow_bytes,
            Some(_) if self.has_room => usize::MAX,
            _ => 0,
        }
    }

    /// Reports the end of a link, unless its owner expects it.
    pub fn end(&mut self, key: ConnKey) {
        if let Some(link) = self.links.get_mut(&key).filter(|_| !self.is_stopping) {
            link.is_closing = true;
            let id = link.id;
            if self.keys.remove(&id).is_some() {
                self.report_taken();
                self.events.push(LinkEvent::Closed(id));
            }
        }
    }

    /// Forgets a link that the engine has released, and returns its token.
    pub fn release(&mut self, key: ConnKey) -> Option<P::Token> {
        self.report_taken();
        let link = self.links.remove(&key)?;
        self.keys.remove(&link.id);
        self.blocked.remove(&key);
        self.ready.retain(|ready| ready.key != key);
        self.awaited_writes.retain(|(other, _)| *other != key);
        Some(link.token)
    }

    /// Appends the notifications for the next turn of the engine to `ready`.
    pub fn begin_turn(&mut self, engine: &Engine, ready: &mut Vec<Ready>) {
        if engine.is_stopping() && !mem::replace(&mut self.is_stopping, true) {
            self.links
                .values_mut()
                .for_each(|link| link.is_paused = false);
        }
        self.unblock(engine);
        ready.append(&mut self.ready);
    }

    /// Reports the blocked links that accept output again as writable. A paused one does if the
    /// backlog is large, so that only the streams that are behind refuse their messages.
    fn unblock(&mut self, engine: &Engine) {
        self.has_room = self.port.has_room();
        if self.blocked.is_empty() {
            return;
        }
        let mut blocked = mem::take(&mut self.blocked);
        let total: usize = blocked.iter().map(|&key| engine.pending_bytes(key)).sum();
        let limit = match total >= BACKLOG_BYTES_MAX {
            true => BACKLOG_BYTES_MAX / blocked.len(),
            false => usize::MAX,
        };
        blocked.retain(|&key| {
            let pending = engine.pending_bytes(key);
            if let Some(link) = self
                .links
                .get_mut(&key)
                .filter(|it| it.is_paused && pending >= limit)
            {
                link.overflow_bytes = pending - limit + limit / 64;
            }
            let writable = self.room(key) > 0;
            self.ready.extend(writable.then_some(Ready {
                key,
                readable: false,
                writable,
            }));
            self.check_lag(key, pending) || !writable
        });
        self.blocked = blocked;
    }

    /// Returns whether a link with a backlog of `pending` bytes lags, and reports a change.
    fn check_lag(&mut self, key: ConnKey, pending: usize) -> bool {
        let Some(link) = self.links.get_mut(&key) else {
            return false;
        };
        let limit = if link.lags { LAG_BYTES / 4 } else { LAG_BYTES };
        let lags = pending > limit && !link.is_paused && self.port.is_for_streams();
        if mem::replace(&mut link.lags, lags) != lags {
            self.events.push(LinkEvent::Lags(link.id, lags));
        }
        lags
    }

    /// Hands the events of a turn over. Returns whether the links need another turn.
    pub fn end_turn(&mut self, engine: &mut Engine, now: Time) -> bool {
        if self.port.is_for_streams() {
            self.log_drops(engine, now);
        }
        if !self.requests.is_empty() {
            self.release_requests(engine);
        }
        // The subscriptions of a moving connection are on no shard for a moment.
        if !engine.is_halted() {
            self.answer_questions(engine);
        }
        if !self.roll_calls.is_empty() {
            let ended = engine.ended_roll_call();
            let answered = self.roll_calls.extract_if(.., |it| it.0 <= ended);
            self.events
                .extend(answered.map(|it| LinkEvent::Answer(it.1, true)));
        }
        let version = engine.interest_version();
        let has_changed = self
            .awaited_version
            .take_if(|old| *old != version)
            .is_some();
        if has_changed || !self.events.is_empty() || self.taken.1 >= TAKEN_BYTES_UNREPORTED_MAX {
            self.report_taken();
            self.port.hand_over(mem::take(&mut self.events), version);
        }
        let is_busy =
            |(&key, link): (_, &Link<_>)| link.has_input() || engine.has_unhandled_input(key);
        if self.port.awaits_flush() && !self.links.iter().any(is_busy) {
            self.port.confirm_flush();
        }
        self.unblock(engine);
        !self.ready.is_empty()
    }

    /// Returns whether a hand-over is likely, which needs the current interest of all shards.
    pub fn has_news(&self) -> bool {
        let has_questions = !(self.questions.is_empty() && self.inboxes.is_empty());
        has_questions || !(self.events.is_empty() && self.requests.is_empty())
    }

    /// Adds the requests to the hand-over, unless earlier messages are still in the engine.
    fn release_requests(&mut self, engine: &Engine) {
        if self.awaited_writes.is_empty() {
            for key in engine.queued_links().chain(self.blocked.iter().copied()) {
                let end = |link: &Link<_>| link.written_bytes() + engine.pending_bytes(key) as u64;
                self.awaited_writes
                    .extend(self.links.get(&key).map(|link| (key, end(link))));
            }
        }
        self.awaited_writes.retain(|(key, end)| {
            self.links.get(key).is_some_and(|link| {
                link.written_bytes() < *end
                    && !(link.is_paused || link.is_closing || link.is_system)
            })
        });
        if self.awaited_writes.is_empty() {
            self.events.append(&mut self.requests);
        }
    }

    /// Answers the questions, or keeps them for the shards that know their inboxes.
    fn answer_questions(&mut self, engine: &mut Engine) {
        let mut audiences = Vec::new();
        for question in self.questions.drain(..) {
            let literal_in = match &question.receivers {
                Receivers::Any => None,
                Receivers::Literal => Some(&[][..]),
                Receivers::Group(name) => Some(&**name),
            };
            let key = self.keys.get(&question.link);
            let audience = key.map(|&key| engine.audience(key, &question.subject, literal_in));
            audiences.push((question.id, audience));
        }
        // This shard decides itself, so that the answer holds for the version of its hand-over.
        for (id, inbox) in self.inboxes.drain(..) {
            audiences.push((id, inbox.map(|inbox| engine.audience_of_inbox(&inbox))));
        }
        for (id, audience) in audiences {
            match audience.unwrap_or(Audience::Known(false)) {
                Audience::Known(answer) => self.events.push(LinkEvent::Answer(id, answer)),
                Audience::BehindRequest(shard, reply) => {
                    self.searches.entry(shard).or_default().push((id, reply));
                }
            }
        }
    }

    /// Removes and returns the reply subjects that other shards must look up, grouped by shard.
    pub fn take_searches(&mut self) -> BTreeMap<u16, Vec<(u64, Address)>> {
        mem::take(&mut self.searches)
    }

    /// Stores the inboxes that another shard has looked up. The caller must run a turn to use them.
    pub fn add_inboxes(&mut self, inboxes: Vec<(u64, Option<Address>)>) {
        self.inboxes.extend(inboxes);
    }

    fn report_taken(&mut self) {
        self.taken.1 = 0;
        for key in self.taken.0.drain(..) {
            if let Some(link) = self.links.get_mut(&key) {
                self.events
                    .push(LinkEvent::Taken(link.id, mem::take(&mut link.taken_bytes)));
            }
        }
    }

    fn log_drops(&mut self, engine: &Engine, now: Time) {
        let ((logged, due), all) = (self.logged_drops, engine.dropped_by_links());
        if all > logged && (now >= due || self.is_stopping) {
            self.port.log_refusals(all - logged);
            self.logged_drops = (all, now + DROP_LOG_INTERVAL);
        }
    }
}
