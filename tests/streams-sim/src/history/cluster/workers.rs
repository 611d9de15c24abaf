//! Clients of the stream `W` that act like the client libraries. What these report as an error, or
//! what lets them wait for a timer, is a panic.

use std::collections::{BTreeSet, VecDeque};

use gnatsd_sim::Hosts;
use serde_json::json;

use crate::members::Connection;
use crate::message::Message;
use crate::server::SECOND;

/// Messages that a `consume` keeps requested. It pulls again below half of them.
const BATCH: u64 = 8;

/// How a worker gets its messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Way {
    /// It keeps its inbox, and counts what it has pulled.
    Consume,
    /// The same without acknowledgements, and with a check of the numbers.
    Ordered,
    /// Each pull has its own inbox.
    Fetch,
}

/// A reader of a pull consumer that has the name of its way.
pub(super) struct Worker {
    pub(super) way: Way,
    connection: Connection,
    /// Start of its inboxes.
    prefix: String,
    sid: usize,
    /// The number of its pulls, if it numbers their reply subjects like jnats.
    pulls: Option<u64>,
    pending: u64,
    /// The sequences that it has got.
    pub(super) seen: BTreeSet<u64>,
    /// Whether a failure or an own reconnect has happened.
    pub(super) is_disturbed: bool,
}

impl Worker {
    pub(super) fn start(way: Way, prefix: &str, member: usize, hosts: &mut Hosts) -> Self {
        let mut worker = Self {
            way,
            connection: Connection::open(hosts, member, "A"),
            prefix: format!("{prefix}.{way:?}"),
            sid: 0,
            pulls: member.is_multiple_of(2).then_some(0),
            pending: 0,
            seen: BTreeSet::new(),
            is_disturbed: false,
        };
        worker.subscribe(hosts);
        worker.pull(hosts);
        worker
    }

    fn inbox(&self, last: impl Fn(u64) -> String) -> String {
        let number = self.pulls.map(|it| format!(".{}", last(it)));
        format!(
            "{}.s{}{}",
            self.prefix,
            self.sid,
            number.unwrap_or_default()
        )
    }

    fn subscribe(&self, hosts: &mut Hosts) {
        let line = format!("SUB {} {}\r\n", self.inbox(|_| "*".to_owned()), self.sid);
        self.connection.write(hosts, line);
    }

    pub(super) fn unsubscribe(&self, hosts: &mut Hosts) {
        (self.connection).write(hosts, format!("UNSUB {}\r\n", self.sid));
    }

    /// Subscribes to the same inbox on a new connection. Like jnats, it does not pull again, and
    /// handles what the old one has brought.
    pub(super) fn reconnect(&mut self, member: usize, hosts: &mut Hosts) {
        let arrived = Vec::from_iter(std::iter::from_fn(|| self.connection.receive(hosts)));
        self.connection = Connection::open(hosts, member, "A");
        self.is_disturbed = true;
        self.subscribe(hosts);
        arrived.iter().for_each(|it| self.handle(&it.1, hosts));
    }

    fn pull(&mut self, hosts: &mut Hosts) {
        let batch = match self.way {
            Way::Fetch if self.pending == 0 => 1,
            Way::Consume | Way::Ordered if self.pending < BATCH / 2 => BATCH - self.pending,
            _ => return,
        };
        self.pending += batch;
        self.pulls = self.pulls.map(|it| it + 1);
        let body = json!({"batch": batch, "expires": 30 * SECOND, "idle_heartbeat": 15 * SECOND});
        let pull = Message::api(&format!("CONSUMER.MSG.NEXT.W.{:?}", self.way), &body);
        self.connection
            .publish(hosts, &pull, &self.inbox(|it| it.to_string()));
    }

    pub(super) fn work(&mut self, hosts: &mut Hosts) {
        while let Some((_, message)) = self.connection.receive(hosts) {
            self.handle(&message, hosts);
        }
    }

    fn handle(&mut self, message: &Message, hosts: &mut Hosts) {
        let way = self.way;
        let used = match (message.delivery(), message.status().get(..3)) {
            (Some(delivery), _) => {
                let is_next = delivery.consumer_sequence == self.seen.len() as u64 + 1;
                let is_new = self.seen.insert(delivery.sequence);
                assert!(
                    self.is_disturbed || is_next && is_new,
                    "{way:?} gets {delivery:?}"
                );
                if way != Way::Ordered {
                    let ack = Message::new(&message.reply, "+ACK");
                    self.connection.publish(hosts, &ack, "");
                }
                1
            }
            (_, Some("100")) => 0,
            (_, Some("503")) if self.is_disturbed => 0,
            (_, Some("408")) if self.is_disturbed => {
                message.number("Nats-Pending-Messages").unwrap_or(0)
            }
            _ => panic!("{way:?} gets {message:?}"),
        };
        self.pending = self.pending.saturating_sub(used);
        if way == Way::Fetch && self.pending == 0 {
            self.unsubscribe(hosts);
            self.sid += 1;
            self.subscribe(hosts);
        }
        self.pull(hosts);
    }
}

/// A client that publishes and gets without waiting, and has an open batch of each kind.
pub(super) struct Publisher {
    connection: Connection,
    /// Start of its inboxes, and the id of its batches.
    name: String,
    rounds: u64,
    /// The reply subjects of its messages, and of its gets, that have no answer yet.
    messages: VecDeque<String>,
    gets: BTreeSet<String>,
    sequence: u64,
    /// The number of messages that the stream must have of it.
    pub(super) count: u64,
}

impl Publisher {
    pub(super) fn start(prefix: &str, member: usize, hosts: &mut Hosts) -> Self {
        let connection = Connection::open(hosts, member, "A");
        let name = format!("{prefix}n{member}");
        connection.write(hosts, format!("SUB {name}.> 0\r\n"));
        Self {
            connection,
            name,
            rounds: 0,
            messages: VecDeque::new(),
            gets: BTreeSet::new(),
            sequence: 0,
            count: 0,
        }
    }

    /// Sends one request of each kind. The last round ends the batches.
    pub(super) fn send_round(&mut self, is_last: bool, hosts: &mut Hosts) {
        self.rounds += 1;
        let (name, round) = (&self.name, self.rounds);
        let message = Message::new("w.a", format!("{name} {round}"));
        let mut atomic =
            (message.clone().with("Nats-Batch-Id", name)).with("Nats-Batch-Sequence", round);
        let mut atomic_reply = String::new();
        let operation = if is_last { 2 } else { u8::from(round > 1) };
        let fast_reply = format!("{name}.{name}.100.fail.{round}.{operation}.$FI");
        let reply = format!("{name}.{round}");
        self.messages.push_back(reply.clone());
        if is_last {
            atomic = atomic.with("Nats-Batch-Commit", 1);
            atomic_reply = format!("{name}.atomic");
            self.messages
                .extend([fast_reply.clone(), atomic_reply.clone()]);
        }
        let equal = Message::new("w.a", "+1");
        for (message, reply) in [
            (&message, ""),
            (&equal, ""),
            (&message, &reply),
            (&message, &fast_reply),
            (&atomic, &atomic_reply),
        ] {
            self.connection.publish(hosts, message, reply);
            self.count += 1;
        }
        let call = ["DIRECT.GET.W", "STREAM.MSG.GET.W"][round as usize % 2];
        let reply = format!("{name}.get.{round}");
        let get = Message::api(call, &json!({"seq": 1}));
        self.connection.publish(hosts, &get, &reply);
        self.gets.insert(reply);
    }

    pub(super) fn work(&mut self, hosts: &mut Hosts) {
        while let Some((_, answer)) = self.connection.receive(hosts) {
            let is_error = !answer.status().is_empty() || answer.text().contains("\"error\"");
            assert!(!is_error, "a planned step gives {answer:?}");
            if self.gets.remove(&answer.subject) || answer.json()["type"] == "ack" {
                continue;
            }
            let sequence = answer.json()["seq"].as_u64().unwrap_or(0);
            let expected = self.messages.pop_front();
            assert!(
                expected.as_ref() == Some(&answer.subject) && sequence > self.sequence,
                "{answer:?} comes in place of {expected:?}"
            );
            self.sequence = sequence;
        }
    }

    /// Returns a request that has no answer yet.
    pub(super) fn open_request(&self) -> Option<&String> {
        self.messages.front().or(self.gets.first())
    }
}
