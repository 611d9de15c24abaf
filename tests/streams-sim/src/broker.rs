//! The part of shard 0 that streams can observe: links, questions and hand-overs.

use std::collections::{BTreeMap, VecDeque};

use gnatsd_streams::interface::{
    Input, LinkCommand, LinkEvent, LinkId, Nanos, Pacing, Question, TAKEN_BYTES_UNREPORTED_MAX,
};
use gnatsd_streams::simulated::Random;

use crate::message::{Message, Operation, text_of};
use crate::router::{Inbox, Owner, Router};

/// Backlog from which a paused link is read again, in bytes.
const OVERFLOW_BYTES: usize = 1 << 20;

#[derive(Default)]
struct Link {
    account: String,
    pacing: Pacing,
    is_paused: bool,
    is_closing: bool,
    /// Operations that wait, with their lengths.
    input: VecDeque<(Operation, usize)>,
    unreported_bytes: usize,
    /// Bytes of the link in [`Broker::output`].
    backlog_bytes: usize,
}

impl Link {
    fn is_read(&self) -> bool {
        self.backlog_bytes > if self.is_paused { OVERFLOW_BYTES } else { 0 }
    }
}

/// Carries messages between clients and links.
#[derive(Default)]
pub(crate) struct Broker {
    router: Router,
    links: BTreeMap<LinkId, Link>,
    /// Operations for all links, oldest first.
    output: VecDeque<(LinkId, Vec<u8>)>,
    questions: Vec<Question>,
    awaited_version: Option<u64>,
    inboxes: BTreeMap<Inbox, Vec<Message>>,
    last_inbox: u64,
    is_lagging: bool,
    is_traced: bool,
}

impl Broker {
    pub(crate) fn new(is_traced: bool) -> Self {
        Self {
            is_traced,
            ..Self::default()
        }
    }

    /// Drops the links with all that is on its way. Clients keep their subscriptions.
    pub(crate) fn drop_links(&mut self) {
        self.router.unsubscribe(|it| matches!(it, Owner::Link(..)));
        self.links.clear();
        self.output.clear();
        self.questions.clear();
        self.awaited_version = None;
    }

    pub(crate) fn set_lagging(&mut self, is_lagging: bool) {
        self.is_lagging = is_lagging;
    }

    /// Returns the number of bytes that the streams have not received yet.
    pub(crate) fn backlog_bytes(&self) -> usize {
        self.links.values().map(|link| link.backlog_bytes).sum()
    }

    pub(crate) fn subscribe(&mut self, account: &str, subject: &str, queue: &str) -> Inbox {
        self.last_inbox += 1;
        let inbox = Inbox(self.last_inbox);
        self.router
            .subscribe(account, subject, queue, Owner::Client(inbox));
        inbox
    }

    pub(crate) fn unsubscribe(&mut self, inbox: Inbox) {
        self.router.unsubscribe(|it| *it == Owner::Client(inbox));
    }

    pub(crate) fn has_received(&self, inbox: Inbox) -> bool {
        self.inboxes.contains_key(&inbox)
    }

    pub(crate) fn take(&mut self, inbox: Inbox) -> Vec<Message> {
        self.inboxes.remove(&inbox).unwrap_or_default()
    }

    /// Delivers a message of a link or a client, or sends it the status 503.
    pub(crate) fn publish(
        &mut self,
        now: Nanos,
        account: &str,
        from: Option<LinkId>,
        message: &Message,
    ) {
        let mut copies = self.router.route(account, message);
        if self.is_traced && !(copies.is_empty() && message.subject.starts_with("$JS.EVENT.")) {
            let sender = from.map_or("client".to_owned(), |link| format!("  link {}", link.0));
            println!("{sender}: {message:?}");
        }
        if copies.is_empty() && !message.reply.is_empty() {
            let mut status = Message::new(&message.reply, "");
            status.headers = "NATS/1.0 503\r\n\r\n".to_owned();
            copies = self.router.route(account, &status);
            copies.retain(|(owner, _)| match owner {
                Owner::Client(_) => from.is_none(),
                Owner::Link(link, _) => from == Some(*link),
            });
        }
        for (owner, mut copy) in copies {
            copy.received_at = now;
            match owner {
                Owner::Client(inbox) => self.inboxes.entry(inbox).or_default().push(copy),
                Owner::Link(link, sid) => self.send(link, copy.encode(&sid)),
            }
        }
    }

    fn link(&mut self, id: LinkId) -> &mut Link {
        self.links.get_mut(&id).expect("an open link")
    }

    fn send(&mut self, link: LinkId, bytes: Vec<u8>) {
        self.link(link).backlog_bytes += bytes.len();
        self.output.push_back((link, bytes));
    }

    /// Accepts a command of the streams. Panics if a link breaks the protocol.
    pub(crate) fn command(&mut self, command: LinkCommand) {
        match command {
            LinkCommand::Open {
                link,
                account,
                pacing,
            } => {
                let new = Link {
                    account,
                    pacing,
                    ..Link::default()
                };
                assert!(self.links.insert(link, new).is_none(), "{link:?} is open");
            }
            LinkCommand::Send(id, _)
            | LinkCommand::Pause(id, _)
            | LinkCommand::Pace(id, _)
            | LinkCommand::Close(id)
                if self.links.get(&id).is_none_or(|link| link.is_closing) => {}
            LinkCommand::Send(id, bytes) => {
                let mut rest = &bytes[..];
                while !rest.is_empty() {
                    let Some((operation, len)) = Operation::parse(rest) else {
                        panic!("a link has sent {:?}", text_of(rest));
                    };
                    self.link(id).input.push_back((operation, len));
                    rest = &rest[len..];
                }
            }
            LinkCommand::Pause(id, is_paused) => self.link(id).is_paused = is_paused,
            LinkCommand::Close(id) => self.link(id).is_closing = true,
            LinkCommand::Pace(id, pacing) => self.link(id).pacing = pacing,
            // The clients of this broker never wait.
            LinkCommand::Hold(..) | LinkCommand::NameStream(..) => {}
            LinkCommand::Ask(question) => self.questions.push(question),
            LinkCommand::AwaitInterestChange(version) => self.awaited_version = Some(version),
            LinkCommand::AwaitShards(_) => panic!("a server without routes waits for its shards"),
        }
    }

    /// Returns the links that [`serve`](Self::serve) has work for.
    pub(crate) fn ready_links(&self) -> impl Iterator<Item = LinkId> {
        let ready = self.links.iter().filter(|(_, link)| {
            (link.is_closing || !link.input.is_empty())
                && !(link.pacing != Pacing::Never && self.is_lagging)
        });
        ready.map(|(id, _)| *id)
    }

    /// Handles up to `count` operations of a link.
    pub(crate) fn serve(&mut self, now: Nanos, id: LinkId, count: usize) {
        let account = self.link(id).account.clone();
        for _ in 0..count.min(self.link(id).input.len()) {
            let (operation, len) = self.link(id).input.pop_front().expect("an operation");
            self.link(id).unreported_bytes += len;
            match operation {
                Operation::Publish(message) => self.publish(now, &account, Some(id), &message),
                Operation::Subscribe {
                    subject,
                    queue,
                    sid,
                } => {
                    self.router
                        .subscribe(&account, &subject, &queue, Owner::Link(id, sid));
                }
                Operation::Unsubscribe(sid) => {
                    let owner = Owner::Link(id, sid);
                    self.router.unsubscribe(|it| *it == owner);
                }
                Operation::Ping => self.send(id, b"PONG\r\n".to_vec()),
            }
        }
        if self.link(id).is_closing && self.link(id).input.is_empty() {
            self.links.remove(&id);
            self.output.retain(|(link, _)| *link != id);
            self.router
                .unsubscribe(|it| matches!(it, Owner::Link(link, _) if *link == id));
        }
    }

    /// Returns whether the contract of links demands a hand-over.
    pub(crate) fn is_hand_over_due(&self) -> bool {
        let unreported: usize = self.links.values().map(|it| it.unreported_bytes).sum();
        unreported >= TAKEN_BYTES_UNREPORTED_MAX
            || !self.questions.is_empty()
            || self.links.values().any(Link::is_read)
            || self
                .awaited_version
                .is_some_and(|it| it != self.router.version())
    }

    /// Takes the oldest `bytes_max` bytes for the links that are read.
    fn take_output(&mut self, mut bytes_max: usize) -> BTreeMap<LinkId, Vec<u8>> {
        let mut taken = BTreeMap::<LinkId, Vec<u8>>::new();
        self.output.retain_mut(|(id, bytes)| {
            let link = self.links.get_mut(id).expect("an open link");
            let len = bytes.len().min(bytes_max);
            if len > 0 && link.is_read() {
                taken
                    .entry(*id)
                    .or_default()
                    .extend_from_slice(bytes.drain(..len).as_slice());
                link.backlog_bytes -= len;
                bytes_max -= len;
            }
            !bytes.is_empty()
        });
        taken
    }

    /// Returns a hand-over with up to `bytes_max` bytes, which are split at random places.
    pub(crate) fn hand_over(&mut self, bytes_max: usize, random: &mut Random) -> Input {
        let mut events = Vec::new();
        let mut taken = Vec::from_iter(self.take_output(bytes_max));
        while !taken.is_empty() {
            let (link, mut bytes) = taken.swap_remove(random.index(taken.len()));
            if bytes.len() > 1 && random.chance(25) {
                taken.push((link, bytes.split_off(1 + random.index(bytes.len() - 1))));
            }
            let is_overflow = self.link(link).is_paused;
            events.push(LinkEvent::Received {
                link,
                bytes,
                is_overflow,
            });
        }
        for (id, link) in &mut self.links {
            if link.unreported_bytes > 0 {
                events.push(LinkEvent::Taken(
                    *id,
                    std::mem::take(&mut link.unreported_bytes),
                ));
            }
        }
        for question in self.questions.drain(..) {
            let subject = text_of(&question.subject);
            let answer = self.links.get(&question.link).is_some_and(|link| {
                self.router
                    .has_receivers(&link.account, &subject, &question.receivers)
            });
            events.push(LinkEvent::Answer(question.id, answer));
        }
        let interest_version = self.router.version();
        self.awaited_version.take_if(|it| *it != interest_version);
        Input::Links {
            events,
            interest_version,
        }
    }
}
