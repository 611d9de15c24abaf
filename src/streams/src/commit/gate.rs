//! The gate: it holds the output of a stream until the changes before it are on the disk.
//!
//! A stream applies each change at once, and later operations see it. All that it says passes the
//! gate, so no client learns of a change that a crash could still undo.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;

use crate::api::{Advisory, ApiError, ConsumerEvent, StreamEvent};
use crate::interface::{LinkCommand, LinkId, Mutant, Nanos};
use crate::links::{Links, Ping};
use crate::services::{Account, Answer, Caller, Parcel};

use crate::links::protocol;

/// Bytes of answers from which a stream handles no request until they have left.
const HELD_BYTES_MAX: usize = 16 << 20;

/// Output that waits for one commit.
#[derive(Default)]
struct Held {
    /// Answers to publishers. If the commit fails, they become errors.
    acknowledgements: Vec<u8>,
    /// Number of those that name a sequence.
    publishers: usize,
    /// Other messages for the control link. If the commit fails, they are dropped.
    events: Vec<u8>,
    answers: Vec<(Caller, Answer)>,
    answer_bytes: usize,
    /// Output for the links of consumers. `None` closes the link.
    deliveries: Vec<(LinkId, Option<Vec<u8>>)>,
    /// Dead letters and their outcomes. If the commit fails, they are dropped.
    parcels: Vec<Parcel>,
}

impl Held {
    fn bytes(&self) -> usize {
        self.acknowledgements.len() + self.events.len() + self.answer_bytes
    }

    fn is_empty(&self) -> bool {
        self.bytes() == 0 && self.deliveries.is_empty() && self.parcels.is_empty()
    }

    fn append(&mut self, later: Self) {
        self.acknowledgements.extend(later.acknowledgements);
        self.publishers += later.publishers;
        self.events.extend(later.events);
        self.answers.extend(later.answers);
        self.answer_bytes += later.answer_bytes;
        self.deliveries.extend(later.deliveries);
        self.parcels.extend(later.parcels);
    }
}

/// Buffer through which all output of one stream passes. Only its [`Committer`](super::Committer)
/// releases output that waits.
pub(crate) struct Gate {
    account: Rc<Account>,
    stream: String,
    /// The text of an acknowledgement before its sequence.
    acknowledgement_start: Vec<u8>,
    /// Sequence below which clients may see messages without a wait. In a stream without files,
    /// they may see all. In a group it is 0, so that all output waits for a round.
    visible_end: u64,
    /// Messages for the control link that wait for nothing.
    ready: Vec<u8>,
    /// The `visible_end` after the running commit, and the output that waits for it.
    in_flight: Option<(u64, Held)>,
    /// The output that waits for the next commit.
    next: Held,
    /// What tells clients of a lost leadership, until the next leader can serve them.
    farewells: Option<Box<Held>>,
    /// Whether the stream still takes input for its successor.
    is_relaying: bool,
    /// Number of the answers to requests so far.
    answer_count: u64,
    /// When the last of them has left.
    answered_at: Cell<Nanos>,
    /// Changes of subscriptions that the answers of the API wait for.
    pings: Vec<Ping>,
}

/// Appends the answer to a publisher whose message is not stored.
fn write_refusal(out: &mut Vec<u8>, reply: &[u8], stream: &str, error: &ApiError) {
    if !reply.is_empty() {
        let error = serde_json::json!(error);
        let stream = serde_json::json!(stream);
        protocol::publish(
            out,
            reply,
            format!(r#"{{"error":{error},"stream":{stream},"seq":0}}"#).as_bytes(),
        );
    }
}

impl Gate {
    pub(super) fn new(account: Rc<Account>, stream: &str) -> Self {
        let domain = match account.services().options().domain.as_str() {
            "" => String::new(),
            domain => format!(r#""domain":{},"#, serde_json::json!(domain)),
        };
        Self {
            acknowledgement_start: format!(
                r#"{{"stream":{},{domain}"seq":"#,
                serde_json::json!(stream)
            )
            .into(),
            account,
            stream: stream.to_owned(),
            visible_end: u64::MAX,
            ready: Vec::new(),
            in_flight: None,
            next: Held::default(),
            farewells: None,
            is_relaying: false,
            answer_count: 0,
            answered_at: Cell::new(0),
            pings: Vec::new(),
        }
    }

    fn links(&self) -> &Links {
        self.account.services().links()
    }

    /// Sets the last sequence that clients may see, because recovery has found it in the files.
    pub(super) fn set_visible(&mut self, sequence: u64) {
        self.visible_end = sequence + 1;
    }

    /// Lets all further deliveries wait for the next commit, which has a removal. A consumer would
    /// otherwise pass a message that a failure of that commit brings back.
    pub(super) fn hide_removal(&mut self) {
        // A stream without files has no commit that could end the wait.
        if self.visible_end < u64::MAX {
            self.visible_end = self.visible_end.min(1);
            if let Some((end, _)) = &mut self.in_flight {
                *end = self.visible_end;
            }
        }
    }

    /// Lets all further output wait for a round that begins after it.
    pub(super) fn demand_rounds(&mut self) {
        self.visible_end = 0;
    }

    /// Causes a round in a stream without links, by output that goes nowhere.
    pub(crate) fn demand_round(&mut self) {
        self.next.events.extend_from_slice(b"PONG\r\n");
    }

    /// Keeps the output so far for [`send_farewells`](Self::send_farewells), although no round will
    /// follow.
    pub(crate) fn keep_as_farewells(&mut self) {
        if !self.next.is_empty() {
            self.farewells
                .get_or_insert_default()
                .append(std::mem::take(&mut self.next));
        }
    }

    pub(crate) fn has_farewells(&self) -> bool {
        self.farewells.is_some()
    }

    /// Notes whether a successor may still need input that this stream has taken.
    pub(crate) fn set_relaying(&mut self, is_relaying: bool) {
        self.is_relaying = is_relaying;
    }

    pub(super) fn is_relaying(&self) -> bool {
        self.is_relaying
    }

    /// Sends all output of a stream that has resigned.
    pub(crate) fn send_farewells(&mut self) {
        self.keep_as_farewells();
        if let Some(held) = self.farewells.take() {
            self.release(*held);
        }
    }

    /// Returns whether the stream is in a group.
    #[inline]
    pub(crate) fn has_rounds(&self) -> bool {
        self.visible_end == 0
    }

    /// Returns the waiting output of consumers by their links.
    pub(crate) fn copy_deliveries(&self) -> BTreeMap<LinkId, Vec<u8>> {
        let mut all = BTreeMap::<_, Vec<u8>>::new();
        let held = self.in_flight.iter().map(|it| &it.1).chain([&self.next]);
        for (link, bytes) in held.flat_map(|it| &it.deliveries) {
            all.entry(*link)
                .or_default()
                .extend_from_slice(bytes.as_deref().unwrap_or_default());
        }
        all
    }

    /// Returns whether output waits for the next round.
    #[inline]
    pub(super) fn needs_round(&self) -> bool {
        self.has_rounds() && !self.next.is_empty()
    }

    /// Returns whether clients may see the message with this sequence.
    #[inline]
    pub(crate) fn is_visible(&self, sequence: u64) -> bool {
        sequence < self.visible_end
            || self.account.runtime().mutant() == Some(Mutant::ConsumerAhead)
    }

    /// Returns whether no output waits for a commit.
    pub(super) fn is_empty(&self) -> bool {
        self.ready.is_empty() && self.next.is_empty() && self.in_flight.is_none()
    }

    /// Returns the number of stored messages whose answers wait for the next commit.
    #[inline]
    pub(super) fn waiting_publishers(&self) -> usize {
        self.next.publishers
    }

    /// Returns whether output waits for a running commit.
    pub(super) fn is_in_flight(&self) -> bool {
        self.in_flight.is_some()
    }

    /// Returns the bytes that wait, apart from deliveries, which count for their links.
    pub(crate) fn held_bytes(&self) -> usize {
        self.ready.len()
            + self.next.bytes()
            + self.in_flight.as_ref().map_or(0, |(_, held)| held.bytes())
    }

    /// Returns whether the answers so far leave no room for another one.
    pub(crate) fn is_crowded(&self) -> bool {
        self.held_bytes() > HELD_BYTES_MAX
    }

    /// Tells a publisher the sequence of its message. `end` has further fields of JSON in one line,
    /// each behind a comma.
    #[inline]
    pub(crate) fn acknowledge(&mut self, reply: &[u8], sequence: u64, end: &[u8]) {
        if reply.is_empty() {
            return;
        }
        self.next.publishers += 1;
        let out = &mut self.next.acknowledgements;
        let mut digits = itoa::Buffer::new();
        let digits = digits.format(sequence).as_bytes();
        out.reserve(reply.len() + self.acknowledgement_start.len() + 64);
        out.extend_from_slice(b"PUB ");
        out.extend_from_slice(reply);
        out.push(b' ');
        match self.acknowledgement_start.len() + digits.len() + end.len() + 1 {
            // Nearly all lengths have two digits.
            length @ 10..100 => out.extend([length / 10, length % 10].map(|it| b'0' + it as u8)),
            length => protocol::put_number(out, length),
        }
        out.extend_from_slice(b"\r\n");
        out.extend_from_slice(&self.acknowledgement_start);
        out.extend_from_slice(digits);
        if !end.is_empty() {
            out.extend_from_slice(end);
        }
        out.extend_from_slice(b"}\r\n");
    }

    /// Tells a publisher how its open batch stands. `answer` has no line break.
    pub(crate) fn tell_publisher(&mut self, reply: &[u8], answer: &[u8]) {
        if !reply.is_empty() {
            protocol::publish(&mut self.next.acknowledgements, reply, answer);
        }
    }

    /// Tells a publisher why its message is not stored.
    pub(crate) fn refuse(&mut self, reply: &[u8], error: &ApiError) {
        write_refusal(&mut self.next.acknowledgements, reply, &self.stream, error);
    }

    /// Returns the buffer for messages that must wait for all changes so far.
    pub(crate) fn events(&mut self) -> &mut Vec<u8> {
        &mut self.next.events
    }

    /// Returns the buffer for a message that reveals only the stored message with this sequence.
    pub(crate) fn revealing(&mut self, sequence: u64) -> &mut Vec<u8> {
        if sequence < self.visible_end {
            &mut self.ready
        } else {
            self.events()
        }
    }

    pub(crate) fn advise(&mut self, event: StreamEvent) {
        self.account
            .services()
            .write_advisory(Advisory::Stream(&self.stream, event), &mut self.next.events);
    }

    pub(crate) fn advise_of(&mut self, consumer: &str, event: ConsumerEvent) {
        self.account.services().write_advisory(
            Advisory::Consumer(&self.stream, consumer, event),
            &mut self.next.events,
        );
    }

    pub(crate) fn answer(&mut self, caller: Caller, answer: Answer) {
        self.next.answer_bytes += caller.weight() + answer.as_ref().map_or(0, Vec::len);
        self.next.answers.push((caller, answer));
        self.answer_count += 1;
    }

    /// Returns the number of the last [`answer`](Self::answer).
    pub(crate) fn last_answer(&self) -> u64 {
        self.answer_count
    }

    /// Returns a time by which the answer with this number has left, or `None` while it waits.
    pub(crate) fn answered_by(&self, number: u64) -> Option<Nanos> {
        let in_flight = self.in_flight.as_ref().map_or(0, |it| it.1.answers.len());
        let waiting = (in_flight + self.next.answers.len()) as u64;
        (number + waiting <= self.answer_count).then(|| self.answered_at.get())
    }

    /// Tells the callers that wait for a round that their outcome is unknown.
    pub(crate) fn give_up_answers(&mut self) {
        for held in self
            .in_flight
            .iter_mut()
            .map(|it| &mut it.1)
            .chain([&mut self.next])
        {
            held.answer_bytes = 0;
            for (caller, _) in held.answers.drain(..) {
                caller.answer(
                    &self.account,
                    Err(ApiError::TEMPORARILY_UNAVAILABLE),
                    Vec::new(),
                );
            }
        }
    }

    /// Passes a parcel on when all changes so far are committed.
    pub(crate) fn post(&mut self, parcel: Parcel) {
        self.next.parcels.push(parcel);
    }

    /// Lets the next answers wait until the changed subscriptions of a link are in effect.
    pub(crate) fn confirm_subscriptions(&mut self, link: LinkId) {
        let links = self.account.services().links();
        self.pings
            .retain(|ping| ping.link() != link && !links.is_confirmed(*ping));
        self.pings.push(links.ping(link));
    }

    /// Passes on the output of a consumer when the sequence `revealed` is committed. `None` closes
    /// the link. For each link, `revealed` must not fall.
    pub(crate) fn deliver(&mut self, link: LinkId, bytes: Option<Vec<u8>>, revealed: u64) {
        self.links()
            .charge(link, bytes.as_ref().map_or(0, Vec::len));
        if self.is_visible(revealed) {
            return self.pass_delivery(link, bytes);
        }
        match &mut self.in_flight {
            Some((end, held)) if revealed < *end => held.deliveries.push((link, bytes)),
            _ => self.next.deliveries.push((link, bytes)),
        }
    }

    fn pass_delivery(&self, link: LinkId, bytes: Option<Vec<u8>>) {
        let Some(bytes) = bytes else {
            return self.links().close(link);
        };
        self.links().refund(link, bytes.len());
        self.links().send(link, bytes);
    }

    /// Sends output that has waited. Only a [copy](Self::copy_in_flight) leaves in another way.
    fn release(&self, held: Held) {
        self.links().send(self.account.control(), held.events);
        self.links()
            .send(self.account.control(), held.acknowledgements);
        if !held.parcels.is_empty() {
            held.parcels.into_iter().for_each(Parcel::dispatch);
        }
        for (caller, answer) in held.answers {
            self.answered_at.set(self.account.runtime().now());
            caller.answer(&self.account, answer, self.pings.clone());
        }
        held.deliveries
            .into_iter()
            .for_each(|(link, bytes)| self.pass_delivery(link, bytes));
    }

    /// Sends the output that waits for no commit. `has_changes` tells whether any change waits for
    /// the next commit.
    pub(super) fn flush(&mut self, has_changes: bool) {
        let ready = std::mem::take(&mut self.ready);
        self.links().send(self.account.control(), ready);
        if !has_changes {
            let next = std::mem::take(&mut self.next);
            // Without new changes, the output may still depend on those of the running commit.
            match &mut self.in_flight {
                Some((_, held)) => held.append(next),
                None => self.release(next),
            }
        }
    }

    /// Lets all output so far wait for a commit that ends with the sequence `last`.
    pub(super) fn begin_commit(&mut self, last: u64) {
        let end = if self.has_rounds() { 0 } else { last + 1 };
        self.in_flight = Some((end, std::mem::take(&mut self.next)));
    }

    /// Returns what the end of the running commit would send, if that has no other effect, and at
    /// most `bytes_max` bytes.
    pub(super) fn copy_in_flight(&self, bytes_max: usize) -> Option<Vec<LinkCommand>> {
        let (_, held) = self.in_flight.as_ref()?;
        if !held.answers.is_empty() || !held.parcels.is_empty() {
            return None;
        }
        let own =
            [&held.events, &held.acknowledgements].map(|it| (self.account.control(), Some(it)));
        let deliveries = held
            .deliveries
            .iter()
            .map(|(link, bytes)| (*link, bytes.as_ref()));
        let mut room = bytes_max;
        let mut commands = Vec::new();
        for (link, bytes) in own.into_iter().chain(deliveries) {
            let bytes = bytes?;
            room = room.checked_sub(bytes.len())?;
            if !bytes.is_empty() && self.links().is_open(link) {
                commands.push(LinkCommand::Send(link, bytes.clone()));
            }
        }
        Some(commands).filter(|it| !it.is_empty())
    }

    /// Drops the output of the running commit, because its copy has been sent.
    pub(crate) fn note_copy_sent(&mut self) {
        if let Some((_, held)) = &mut self.in_flight {
            // Deliveries count for their links already.
            let bytes = std::mem::take(held).bytes();
            self.links().charge(self.account.control(), bytes);
        }
    }

    /// Releases the output that has waited for the running commit, because that has succeeded.
    pub(super) fn end_commit(&mut self) {
        if let Some((end, held)) = self.in_flight.take() {
            self.visible_end = end;
            self.release(held);
        }
    }

    /// Turns all waiting answers into errors, and drops the other waiting output. The changes
    /// behind it are given up. In a group, the next leader may still commit them, so no error
    /// leaves.
    pub(super) fn fail(&mut self, error: &ApiError) {
        let mut held = self.in_flight.take().unwrap_or_default().1;
        held.append(std::mem::take(&mut self.next));
        if self.has_rounds() && !self.account.runtime().has_mutant(Mutant::ErrorWhenDeposed) {
            held.acknowledgements.clear();
            held.answers.clear();
        }
        // Each acknowledgement has two lines, and its subject is the second word.
        for line in std::mem::take(&mut held.acknowledgements)
            .split(|byte| *byte == b'\n')
            .step_by(2)
        {
            let reply = line.split(|byte| *byte == b' ').nth(1).unwrap_or_default();
            write_refusal(&mut held.acknowledgements, reply, &self.stream, error);
        }
        held.events.clear();
        held.parcels.clear();
        held.answers
            .iter_mut()
            .for_each(|(_, answer)| *answer = Err(error.clone()));
        held.deliveries.retain(|(link, bytes)| {
            bytes
                .as_ref()
                .inspect(|bytes| self.links().refund(*link, bytes.len()))
                .is_none()
        });
        self.release(held);
    }
}
