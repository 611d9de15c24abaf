//! The clients of a replicated stream, and what they may conclude from its answers.
//!
//! Each payload is unique. Whatever any client has learned before a request must hold for its
//! answer, also if that comes from a leader that is deposed without knowing it.

use std::collections::{BTreeMap, BTreeSet};

use gnatsd_streams::simulated::Random;
use serde_json::{Value, json};

use crate::client::atomic_batch;
use crate::cluster::Cluster;
use crate::message::Message;
use crate::router::Inbox;
use crate::server::SECOND;

/// `max_msgs` of a stream of the kind [`Kind::Ring`].
const RING_MESSAGES: u64 = 12;

/// What removes messages, apart from requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Log,
    Ring,
    Keys,
    Queue,
}

impl Kind {
    pub(super) fn config(self, random: &mut Random) -> Value {
        json!({
            "max_msgs": if self == Self::Ring { RING_MESSAGES } else { 0 },
            "max_msgs_per_subject": u8::from(self == Self::Keys),
            "retention": if self == Self::Queue { "workqueue" } else { "limits" },
            "storage": random.pick(&["file", "file", "file", "memory"]),
            "compression": random.pick(&["none", "none", "s2"]),
            "allow_atomic": true,
        })
    }
}

/// A message that has been published. Its place in the list is its *number*.
struct Published {
    message: Message,
    /// The highest sequence that was known before.
    floor: u64,
    /// The numbers of the messages that are stored together with it, or not at all.
    batch: std::ops::Range<usize>,
    sequence: Option<u64>,
    is_refused: bool,
}

/// A request, with what was known when it was sent.
enum Request {
    Publish(usize),
    Info {
        last: u64,
    },
    Get {
        sequence: u64,
        was_stored: bool,
        was_removed: bool,
    },
    Remove {
        sequences: std::ops::Range<u64>,
        erases: bool,
    },
    Acknowledge(u64),
}

/// All clients of one history.
pub(super) struct Clients {
    kind: Kind,
    /// For each member, the subscription for all answers.
    inboxes: Vec<Inbox>,
    /// The requests by the numbers in their reply subjects, until they are answered.
    requests: Vec<Option<Request>>,
    /// The pulls, each with its member and the number of acknowledgements that were confirmed
    /// before.
    pulls: Vec<(usize, Inbox, usize)>,
    published: Vec<Published>,
    /// The number of the message that has each known sequence.
    stored: BTreeMap<u64, usize>,
    last: u64,
    /// Sequences whose removal was asked for, and whether it was confirmed.
    removals: BTreeMap<u64, bool>,
    erased: Vec<u64>,
    /// Deliveries that are not answered yet.
    open: Vec<Message>,
    consumer_sequences: BTreeSet<u64>,
    /// Sequences whose acknowledgements were sent.
    answered: BTreeSet<u64>,
    /// Sequences whose acknowledgements were confirmed, in that order.
    acknowledged: Vec<u64>,
}

/// Returns the start of the payload of the message with this number.
fn tag(number: usize) -> String {
    format!("#message {number:05}#")
}

impl Clients {
    pub(super) fn new(kind: Kind, cluster: &mut Cluster) -> Self {
        Self {
            kind,
            inboxes: cluster
                .members()
                .map(|it| cluster.server(it).subscribe("answer.*"))
                .collect(),
            requests: Vec::new(),
            pulls: Vec::new(),
            published: Vec::new(),
            stored: BTreeMap::new(),
            last: 0,
            removals: BTreeMap::new(),
            erased: Vec::new(),
            open: Vec::new(),
            consumer_sequences: BTreeSet::new(),
            answered: BTreeSet::new(),
            acknowledged: Vec::new(),
        }
    }

    /// Returns the highest sequence that any client knows.
    pub(super) fn last(&self) -> u64 {
        self.last
    }

    /// Returns the start of the payload of a message that some client has seen.
    pub(super) fn tag_of(&self, sequence: u64) -> Option<String> {
        self.stored.get(&sequence).map(|it| tag(*it))
    }

    /// Returns the starts of the payloads that no file may have.
    pub(super) fn erased_tags(&self) -> Vec<String> {
        self.erased
            .iter()
            .filter_map(|it| self.tag_of(*it))
            .collect()
    }

    /// Allows the stream to lack a message.
    pub(super) fn excuse(&mut self, sequence: u64) {
        self.removals.entry(sequence).or_default();
    }

    fn send(
        &mut self,
        cluster: &mut Cluster,
        member: usize,
        mut message: Message,
        request: Request,
    ) {
        message.reply = format!("answer.{}", self.requests.len());
        self.requests.push(Some(request));
        cluster.server(member).send(&message);
    }

    /// Sends one random request to a member.
    pub(super) fn request(&mut self, cluster: &mut Cluster, member: usize) {
        let random = &mut cluster.random;
        let distance = random.pick(&[1, 8, self.last]);
        let sequence = self.last.saturating_sub(random.below(distance)).max(1);
        match random.below(100) {
            0..20 => self.read(cluster, member, sequence),
            20..26 => {
                let erases = random.chance(60);
                let message = Message::api(
                    "STREAM.MSG.DELETE.S",
                    &json!({"seq": sequence, "no_erase": !erases}),
                );
                self.excuse(sequence);
                self.send(
                    cluster,
                    member,
                    message,
                    Request::Remove {
                        sequences: sequence..sequence + 1,
                        erases,
                    },
                );
            }
            26 => self.purge(cluster, member, sequence),
            27..34 => {
                let pull = Message::api(
                    "CONSUMER.MSG.NEXT.S.C",
                    &json!({"batch": 1 + random.below(5), "expires": SECOND}),
                );
                self.pulls.push((
                    member,
                    cluster.server(member).ask(pull),
                    self.acknowledged.len(),
                ));
            }
            34..50 if !self.open.is_empty() => {
                let delivered = self.open.swap_remove(random.index(self.open.len()));
                let sequence = delivered.delivery().expect("a delivery").sequence;
                self.answered.insert(sequence);
                self.send(
                    cluster,
                    member,
                    Message::new(&delivered.reply, "+ACK"),
                    Request::Acknowledge(sequence),
                );
            }
            50..55 => self.publish(cluster, member, 3),
            _ => self.publish(cluster, member, 1),
        }
    }

    /// Asks a member for a message, or for the last sequence.
    pub(super) fn read(&mut self, cluster: &mut Cluster, member: usize, sequence: u64) {
        if sequence == 0 || cluster.random.chance(40) {
            return self.send(
                cluster,
                member,
                Message::api("STREAM.INFO.S", &Value::Null),
                Request::Info { last: self.last },
            );
        }
        let request = Request::Get {
            sequence,
            was_stored: self.stored.contains_key(&sequence),
            was_removed: self.removals.get(&sequence) == Some(&true),
        };
        self.send(
            cluster,
            member,
            Message::api("DIRECT.GET.S", &json!({"seq": sequence})),
            request,
        );
    }

    /// Removes the messages below a sequence.
    pub(super) fn purge(&mut self, cluster: &mut Cluster, member: usize, end: u64) {
        (1..end).for_each(|it| self.excuse(it));
        let message = Message::api("STREAM.PURGE.S", &json!({"seq": end.max(1)}));
        self.send(
            cluster,
            member,
            message,
            Request::Remove {
                sequences: 1..end,
                erases: false,
            },
        );
    }

    /// Publishes one message, or several as an atomic batch.
    pub(super) fn publish(&mut self, cluster: &mut Cluster, member: usize, count: usize) {
        let batch = self.published.len()..self.published.len() + count;
        let random = &mut cluster.random;
        let mut messages = Vec::from_iter(batch.clone().map(|number| {
            let length_max = random.pick(&[10, 200, 200, 1500]);
            let keys = random.pick(&[2, 12]);
            let message = Message::new(
                &format!("s.{}", random.below(keys)),
                tag(number) + &"x".repeat(random.index(length_max)),
            );
            if count == 1 && random.chance(20) {
                message.with("Nats-Msg-Id", number)
            } else {
                message
            }
        }));
        self.published.extend(messages.iter().map(|it| Published {
            message: it.clone(),
            floor: self.last,
            batch: batch.clone(),
            sequence: None,
            is_refused: false,
        }));
        if count > 1 {
            messages = atomic_batch(&format!("b{}", batch.start), messages);
        }
        let last = messages.pop().expect("a message");
        messages
            .iter()
            .for_each(|it| cluster.server(member).send(it));
        self.send(cluster, member, last, Request::Publish(batch.end - 1));
    }

    /// Checks the answers that have arrived.
    pub(super) fn collect(&mut self, cluster: &mut Cluster) {
        for member in cluster.members() {
            for answer in cluster.machines[member].server.take(self.inboxes[member]) {
                let number: usize = answer.subject["answer.".len()..].parse().expect("a number");
                let request = self.requests[number]
                    .take()
                    .expect("one answer to each request");
                if !cluster.watch.may_diverge {
                    self.check_answer(request, &answer);
                }
            }
        }
        for (member, inbox, known) in self.pulls.clone() {
            for message in cluster.machines[member].server.take(inbox) {
                if let Some(delivery) = message.delivery().filter(|_| !cluster.watch.may_diverge) {
                    self.note_content(delivery.sequence, &message);
                    assert!(
                        self.consumer_sequences.insert(delivery.consumer_sequence),
                        "{delivery:?} was forgotten"
                    );
                    assert!(
                        !self.acknowledged[..known].contains(&delivery.sequence),
                        "{delivery:?} was acknowledged"
                    );
                    self.open.push(message);
                }
            }
        }
    }

    fn check_answer(&mut self, request: Request, answer: &Message) {
        let body: Value = serde_json::from_slice(&answer.payload).unwrap_or_default();
        let has_failed = !answer.status().is_empty() || body["error"].is_object();
        match request {
            Request::Publish(number) if has_failed => {
                self.published[number].is_refused = true;
                assert_eq!(
                    self.published[number].sequence, None,
                    "a stored message gets {answer:?}"
                );
            }
            Request::Get {
                sequence,
                was_stored: true,
                ..
            } if answer.status().starts_with("404") => {
                assert!(self.may_lack(sequence), "a get misses message {sequence}")
            }
            _ if has_failed => {}
            Request::Publish(number) => {
                self.note_stored(body["seq"].as_u64().expect("a sequence"), number)
            }
            Request::Info { last } => {
                let told = body["state"]["last_seq"].as_u64().expect("a state");
                assert!(
                    told >= last,
                    "the last sequence goes back from {last} to {told}"
                );
                self.last = self.last.max(told);
            }
            Request::Get {
                sequence,
                was_removed,
                ..
            } => {
                assert!(!was_removed, "the removed message {sequence} returns");
                self.note_content(sequence, answer);
            }
            Request::Remove { sequences, erases } => {
                self.erased.extend(erases.then_some(sequences.start));
                self.removals.extend(sequences.map(|it| (it, true)));
            }
            Request::Acknowledge(sequence) => self.acknowledged.push(sequence),
        }
    }

    fn note_content(&mut self, sequence: u64, message: &Message) {
        let number = self
            .published
            .iter()
            .position(|it| it.message.payload == message.payload);
        self.note_stored(sequence, number.expect("a published payload"));
    }

    /// Notes the sequence of a message, and with it those of its batch.
    fn note_stored(&mut self, sequence: u64, number: usize) {
        for other in self.published[number].batch.clone() {
            let sequence = sequence + other as u64 - number as u64;
            let message = &mut self.published[other];
            assert!(!message.is_refused, "the refused message {other} is stored");
            assert!(
                sequence > message.floor,
                "message {other} precedes an earlier one"
            );
            assert_eq!(
                *message.sequence.get_or_insert(sequence),
                sequence,
                "message {other} is stored twice"
            );
            assert_eq!(
                *self.stored.entry(sequence).or_insert(other),
                other,
                "sequence {sequence} has two messages"
            );
            self.last = self.last.max(sequence);
        }
    }

    /// Returns whether a request or a limit may have removed a known message.
    fn may_lack(&self, sequence: u64) -> bool {
        let subject = &self.published[self.stored[&sequence]].message.subject;
        let mut later = self
            .published
            .iter()
            .filter(|it| !it.is_refused && it.sequence.is_none_or(|it| it > sequence));
        self.removals.contains_key(&sequence)
            || match self.kind {
                Kind::Log => false,
                Kind::Ring => later.count() as u64 >= RING_MESSAGES,
                Kind::Keys => later.any(|it| it.message.subject == *subject),
                Kind::Queue => self.answered.contains(&sequence),
            }
    }

    /// Checks all `messages` of the stream, and the sequences that its consumer still `delivers`.
    pub(super) fn audit(&mut self, messages: &BTreeMap<u64, Message>, delivers: &BTreeSet<u64>) {
        for (sequence, message) in messages {
            self.note_content(*sequence, message);
            let is_done = self.acknowledged.contains(sequence);
            assert!(
                self.removals.get(sequence) != Some(&true)
                    && !(is_done && self.kind == Kind::Queue),
                "the removed message {sequence} returns"
            );
            assert!(
                delivers.contains(sequence) || self.answered.contains(sequence),
                "the consumer skips message {sequence}"
            );
            assert!(
                !(delivers.contains(sequence) && is_done),
                "the acknowledged message {sequence} returns"
            );
        }
        for sequence in self.stored.keys() {
            assert!(
                messages.contains_key(sequence) || self.may_lack(*sequence),
                "message {sequence} is lost"
            );
        }
    }
}
