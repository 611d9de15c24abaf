//! What a leader passes on in a planned handover: open batches, waiting pulls, and later input.
//!
//! A message without a subscriber is lost, so the subscriptions of both leaders overlap. The old
//! one handles nothing after its last commit, and sends its input to the successor. That puts it
//! before its own, from which it drops the second copies. Each publisher thus keeps its order.
//!
//! Bytes do not tell a second copy from an equal message. Both leaders therefore also share a queue
//! group, in which each message arrives once. This *tally* says how many of each kind to keep.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use gnatsd_core::gateway::unwrapped;

use super::mailbox::{Command, Item, Mailbox};
use super::publish::Intake;
use super::subscriptions::Subscriptions;
use crate::api::{Credit, Request, status};
use crate::commit::Gate;
use crate::consumer::{ConsumerId, Consumers};
use crate::contents::Contents;
use crate::format::{Reader, put_all, put_bytes};
use crate::interface::Nanos;
use crate::links::protocol::{self, Message};
use crate::links::{Address, Purpose};
use crate::services::{Account, Caller};

/// The parts of a stream that a relay comes from, or goes to.
pub(crate) struct RelayParts<'a> {
    pub(super) account: &'a Account,
    pub(super) mailbox: &'a Mailbox,
    pub(super) contents: &'a mut Contents,
    pub(super) gate: &'a mut Gate,
    pub(super) intake: &'a mut Intake,
    pub(super) subscriptions: &'a mut Subscriptions,
}

/// What outlasts a reign until its successor has it.
pub(crate) struct Relay {
    subscriptions: Subscriptions,
    /// They keep their subscriptions and pulls, but are not served.
    consumers: Consumers,
    batches: Vec<u8>,
    input: Vec<u8>,
    is_subscribed: bool,
    /// Whether the pulls must end, because a user has lost a right.
    ends_pulls: bool,
}

/// A message in the input of a relay.
struct Input<'a> {
    purpose: Purpose,
    /// The id that its consumer has in the relay, or the digest in a tally.
    id: ConsumerId,
    /// The time of the relay's member by which it had arrived.
    arrived_at: Nanos,
    message: Message<'a>,
}

fn read_input(bytes: &[u8]) -> impl Iterator<Item = Input<'_>> {
    let mut reader = Reader(bytes);
    std::iter::from_fn(move || {
        Some(Input {
            purpose: *Purpose::ALL.get(reader.small()? as usize)?,
            id: reader.number()?,
            arrived_at: reader.number()?.cast_signed(),
            message: Message {
                subject: reader.bytes()?,
                reply: reader.bytes()?,
                headers: reader.bytes()?,
                payload: reader.bytes()?,
            },
        })
    })
}

/// Returns a number that both copies of a message have. Servers change the wrapping of a reply
/// subject and the headers of a trace, and a reply subject already tells messages apart.
pub(crate) fn digest(purpose: Purpose, message: Message) -> u64 {
    let mut hasher = DefaultHasher::new();
    let mark = match message.reply {
        b"" => message.headers,
        reply => unwrapped(reply),
    };
    (purpose as u8, message.subject, mark, message.payload).hash(&mut hasher);
    hasher.finish()
}

/// Returns the digest of own input, if the previous leader may have a copy of it.
fn digest_of(item: &Item) -> Option<u64> {
    match item {
        Item::Message(to, message) => match to.purpose {
            Purpose::Tally => Some(to.id),
            // A get goes to only one member of its queue group.
            Purpose::DirectGet => None,
            purpose => Some(digest(purpose, *message)),
        },
        Item::Command(command) => match &**command {
            Command::Api(it, _) => Some(digest(Purpose::Api, it.message("", &mut Vec::new()))),
            _ => None,
        },
    }
}

/// How often messages with one digest have arrived while the subscriptions overlapped.
#[derive(Default)]
struct Arrivals {
    relayed: usize,
    own: usize,
    /// The copies in the tallies of both leaders.
    tallied: usize,
}

impl Arrivals {
    /// Returns whether the first of the own messages is a second copy, and forgets it if so.
    fn take_copy(&mut self) -> bool {
        let is_copy = self.relayed > 0 && self.relayed + self.own > self.tallied;
        if is_copy {
            self.relayed -= 1;
        }
        is_copy
    }
}

impl Relay {
    /// Takes the subscriptions and the clients of a stream whose changes are all committed. It must
    /// then resign.
    pub(crate) fn open(stream: RelayParts) -> Self {
        let mut batches = Vec::new();
        stream.intake.encode_batches(&mut batches);
        stream.gate.set_relaying(true);
        Self {
            subscriptions: std::mem::take(stream.subscriptions),
            consumers: stream.contents.take_consumers(),
            batches,
            input: Vec::new(),
            is_subscribed: true,
            ends_pulls: false,
        }
    }

    /// Keeps a message for the successor.
    pub(crate) fn hold(&mut self, address: Address, message: Message, now: Nanos) {
        use Purpose::*;
        // Backups and the consumers of sources start anew.
        if !matches!(address.purpose, Source | SourceAnswer | Backup | Restore) {
            let out = &mut self.input;
            put_all(
                out,
                &[address.purpose as u64, address.id, now.cast_unsigned()],
            );
            for part in [
                message.subject,
                message.reply,
                message.headers,
                message.payload,
            ] {
                put_bytes(out, part);
            }
        }
    }

    /// Keeps a request, unless the successor surely has its own copy.
    pub(crate) fn hold_command(&mut self, command: &Command, now: Nanos) {
        match command {
            Command::Api(caller, _) if self.is_subscribed => {
                self.hold(Address::API, caller.message("", &mut Vec::new()), now);
            }
            Command::EndPulls(_) => self.ends_pulls = true,
            _ => {}
        }
    }

    /// Returns the size of the input.
    pub(crate) fn input_bytes(&self) -> usize {
        self.input.len()
    }

    /// Ends all subscriptions. Some messages can still be on their way.
    pub(crate) fn unsubscribe(&mut self, stream: &mut RelayParts) {
        self.is_subscribed = false;
        self.subscriptions.update(None, stream.account, stream.gate);
        let context = &mut stream
            .contents
            .with_consumers(stream.account, stream.gate)
            .2;
        self.consumers.unsubscribe(context);
    }

    /// Appends all that [`RelayParts::take_over`] needs.
    pub(crate) fn encode(&self, now: Nanos, out: &mut Vec<u8>) {
        put_all(out, &[now.cast_unsigned()]);
        out.extend_from_slice(&self.batches);
        let ids = self.consumers.ids();
        put_all(out, &[ids.len() as u64]);
        for id in ids {
            let consumer = self.consumers.get(id);
            put_all(out, &[id]);
            put_bytes(out, consumer.config().name.as_bytes());
            let pulls = (!self.ends_pulls).then(|| consumer.encode_pulls(now));
            put_bytes(out, &pulls.unwrap_or_default());
        }
        out.extend_from_slice(&self.input);
    }

    /// Drops everything. Unless a successor `has_taken_over`, the farewells let all pulls ask
    /// again. Other clients get no error, because a successor may have handled their messages.
    pub(crate) fn end(mut self, has_taken_over: bool, mut stream: RelayParts) {
        self.unsubscribe(&mut stream);
        let context = &mut stream
            .contents
            .with_consumers(stream.account, stream.gate)
            .2;
        if has_taken_over && !self.ends_pulls {
            self.consumers.forget_pulls();
        } else if !has_taken_over {
            let pulls = read_input(&self.input).filter(|it| it.purpose == Purpose::Pull);
            for pull in pulls.map(|it| it.message) {
                let credit = Credit::of(pull.payload).fields();
                let out = context.gate().events();
                protocol::status(out, pull.reply, status::REQUEST_TIMEOUT, &credit);
            }
        }
        self.consumers.resign(&BTreeMap::new(), context);
        context.gate().keep_as_farewells();
        context.gate().set_relaying(false);
    }
}

impl RelayParts<'_> {
    /// Joins or leaves the queue group of the tally. The end of a reign leaves it, too.
    pub(crate) fn set_tally(self, has_tally: bool) {
        self.subscriptions.has_tally = has_tally;
        (self.subscriptions).refresh(self.contents.config(), self.account, self.gate);
    }

    /// Goes on with what the [`Relay`] of the previous reign has encoded. This reign must not have
    /// handled any input, and must have its own copies of all that the relay has. Its fence had
    /// begun the time `overlap` before the relay arrived.
    pub(crate) fn take_over(self, bytes: &[u8], overlap: Nanos) -> Option<()> {
        let reader = &mut Reader(bytes);
        let overlap_start = reader.number()?.cast_signed().saturating_sub(overlap);
        self.intake.take_over_batches(reader)?;
        let mut ids = BTreeMap::new();
        for _ in 0..reader.number()? {
            let old = reader.number()?;
            let name = reader.text()?;
            let pulls = reader.bytes()?;
            let (consumers, _, context) = self.contents.with_consumers(self.account, self.gate);
            if let Some(id) = consumers.find(name) {
                consumers.wake(id)?.take_over_pulls(pulls, &context)?;
                ids.insert(old, id);
            }
        }
        let mut own = self.mailbox.take();
        let own = Vec::from_iter(own.drain().map(|it| (digest_of(&it), it)));
        self.mailbox.set_taken(0);
        let mut arrivals = BTreeMap::<u64, Arrivals>::new();
        for mut input in read_input(reader.0) {
            // Earlier input has no copy, and must not pass for a later message with equal bytes.
            // Only a request can have waited here since then.
            let may_have_copy = !own.is_empty()
                && (overlap_start <= input.arrived_at || input.purpose == Purpose::Api);
            if input.purpose == Purpose::Tally {
                if may_have_copy {
                    arrivals.entry(input.id).or_default().tallied += 1;
                }
                continue;
            } else if may_have_copy {
                let digest = digest(input.purpose, input.message);
                arrivals.entry(digest).or_default().relayed += 1;
            }
            input.id = ids.get(&input.id).map_or(0, |it| *it);
            self.add_relayed(input);
        }
        self.add_own(own, arrivals);
        Some(())
    }

    /// Puts the own input behind the relayed one, without its second copies.
    fn add_own(&self, own: Vec<(Option<u64>, Item)>, mut arrivals: BTreeMap<u64, Arrivals>) {
        let is_tally =
            |item: &Item| matches!(item, Item::Message(to, _) if to.purpose == Purpose::Tally);
        for (digest, item) in &own {
            match digest.and_then(|it| arrivals.get_mut(&it)) {
                Some(counts) if is_tally(item) => counts.tallied += 1,
                Some(counts) => counts.own += 1,
                None => {}
            }
        }
        for (digest, item) in own.into_iter().filter(|it| !is_tally(&it.1)) {
            let counts = digest.and_then(|it| arrivals.get_mut(&it));
            match item {
                _ if counts.is_some_and(Arrivals::take_copy) => {}
                Item::Message(address, message) => self.mailbox.push_message(address, message),
                Item::Command(command) => self.mailbox.push(*command),
            }
        }
    }

    fn add_relayed(&self, input: Input) {
        let Input {
            purpose,
            id,
            message,
            ..
        } = input;
        let task = self.mailbox.task();
        if purpose != Purpose::Api {
            return (self.mailbox).push_message(Address { purpose, task, id }, message);
        }
        // The member of the relay has already admitted the request.
        if let Some((mut caller, _)) = Caller::parse(message)
            && let (kind, Ok(request @ Request::Stream(..))) =
                Request::parse_in_cluster(caller.call(), &caller.body, false)
        {
            caller.kind = kind;
            self.mailbox.push(Command::Api(caller, request));
        }
    }
}
