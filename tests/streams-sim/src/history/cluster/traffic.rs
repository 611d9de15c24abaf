//! What the clients do before, during and after the faults.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};

use gnatsd_streams::interface::Nanos;
use serde_json::json;

use super::judge;
use super::record::{Intent, KEPT, Name, PURGED, Record, Verdict};
use super::world::{Theme, World};
use crate::client::{consumer_request, stream_config};
use crate::message::Message;
use crate::server::{MILLISECOND, SECOND};

impl World<'_> {
    /// Returns the creation of the stream at which faults aim.
    pub(super) fn first_stream(&self) -> (Name, Name) {
        match self.theme {
            Theme::Names => ("X", "a"),
            Theme::Log | Theme::Letters => ("S", "s.*"),
            Theme::Devices(stream) => (stream, ""),
        }
    }

    pub(super) fn first_publish(&self) -> Intent {
        let (name, subject) = self.first_stream();
        Intent::Publish(if name == "S" { KEPT } else { subject })
    }

    /// Sends a message to the first stream, through any member.
    pub(super) fn publish(&mut self) {
        let member = self.any_remaining();
        self.ask(member, self.first_publish());
    }

    /// Creates the streams of the theme, and uses them without faults.
    pub(super) fn begin(&mut self) {
        self.is_calm = true;
        let (name, subject) = self.first_stream();
        let is_adopted = self
            .intents
            .iter()
            .any(|it| matches!(it.0, Intent::Create(..)));
        self.demand(if is_adopted {
            Intent::Info(name)
        } else {
            Intent::Create(name, subject)
        });
        self.demand(self.first_publish());
        let mut consumer = json!({"ack_wait": SECOND, "filter_subject": KEPT});
        if self.theme == Theme::Letters {
            self.demand(Intent::Create("X", "a"));
            self.demand(Intent::Create("Y", "y"));
            consumer["max_deliver"] = json!(2);
            consumer["metadata"] = json!({"gnatsd.dead_letter": "a"});
        }
        if self.theme != Theme::Names {
            self.demand(Intent::Other(consumer_request("S", "C", consumer)));
        }
        if self.has_mirror {
            let config = json!({"mirror": {"name": "S"}, "num_replicas": self.replicas[3]});
            self.demand(Intent::Other(Message::api(
                "STREAM.CREATE.M",
                &stream_config("M", config),
            )));
        }
        let first = self.intents.len();
        self.burst();
        for number in first..self.intents.len() {
            self.await_answer(number);
        }
        self.is_calm = false;
    }

    fn choose_intent(&mut self) -> Intent {
        let name = self.random.pick(&["X", "X", "Y"]);
        let subject = self.random.pick(&["a", "a", "b"]);
        match (self.theme, self.random.below(12)) {
            (Theme::Names, 0..3) => Intent::Create(name, subject),
            (Theme::Names, 3..5) => Intent::Delete(name),
            (Theme::Names, 5) | (Theme::Letters, 0..2) => Intent::Update(name, subject),
            (Theme::Names, 6..8) => Intent::Info(name),
            (Theme::Names, 8) => Intent::Names,
            (Theme::Names, _) => Intent::Publish(subject),
            (Theme::Log, 0) => Intent::Purge,
            (Theme::Log, 1..3) => Intent::Publish(PURGED),
            (Theme::Log, 3..5) => Intent::Get {
                is_direct: self.random.chance(50),
            },
            (Theme::Log, 5) => Intent::Update("S", "s.*"),
            (Theme::Log, 6) => Intent::Info("S"),
            (Theme::Log, 7..9) | (Theme::Letters, 2..7) => Intent::Pull,
            _ => Intent::Publish(KEPT),
        }
    }

    /// Answers the new deliveries, through any member.
    pub(super) fn acknowledge(&mut self) {
        let mut delivered = Vec::new();
        for (pull, handled) in &mut self.pulls {
            let answers = &self.members.calls[*pull].answers;
            delivered.extend_from_slice(&answers[std::mem::replace(handled, answers.len())..]);
        }
        let kind = if self.theme == Theme::Letters {
            "+TERM"
        } else {
            "+ACK"
        };
        for message in delivered {
            if let Some(delivery) = message.delivery() {
                let member = self.any();
                self.ask(
                    member,
                    Intent::Acknowledge(delivery.sequence, Message::new(&message.reply, kind)),
                );
            }
        }
    }

    /// Sends a few requests, and stops at a random step of their work.
    pub(super) fn burst(&mut self) {
        for _ in 0..=self.random.below(4) {
            self.acknowledge();
            let member = self.any();
            let intent = self.choose_intent();
            self.ask(member, intent);
            let turns_max = self.random.pick(&[1, 20, 60, 200]);
            self.members
                .run_turns(self.random.below(turns_max), 100 * MILLISECOND);
        }
    }

    pub(super) fn traffic(&mut self, time: Nanos) {
        let parts = 1 + time / (2 * SECOND);
        for _ in 0..parts {
            self.members.advance(time / parts);
            self.burst();
        }
    }

    /// Returns the numbers of the publishes whose messages a stream has.
    fn read(&mut self, name: Name) -> BTreeSet<usize> {
        let member = self.any();
        if name != "M" && !self.request(member, Intent::Info(name)) {
            return BTreeSet::new();
        }
        let read = self.ask(member, Intent::Read(name));
        self.members.run_until(5 * SECOND, |it| {
            it.calls[read]
                .answers
                .iter()
                .any(|it| !it.status().is_empty())
        });
        self.record(read).messages().iter().map(|it| it.1).collect()
    }

    /// Waits until each message that `S` keeps is among those that `collect` returns.
    fn await_all(&mut self, what: &str, collect: fn(&mut Self) -> BTreeSet<usize>) {
        let mut missing = self.read("S");
        missing.retain(|it| self.intents[*it].0 == Intent::Publish(KEPT));
        for round in 1..16 {
            missing = &missing - &collect(self);
            if missing.is_empty() {
                return;
            }
            self.members.advance(round * 700 * MILLISECOND);
        }
        judge::check(&self.records());
        panic!("{what} misses the messages {missing:?}");
    }

    /// Returns whether the mirror says that `S` has lost some of its messages.
    fn is_mirror_ahead(&mut self) -> bool {
        self.members.advance(10 * SECOND);
        let info = self.insist(
            &Intent::Other(Message::api("STREAM.INFO.M", &json!({}))),
            None,
        );
        let is_ahead = self.members.calls[info].answers[0]
            .text()
            .contains("has lost copied messages");
        if is_ahead {
            self.count("mirrors ahead of a rescued origin");
        }
        is_ahead
    }

    /// Takes and answers the messages of `C`, and returns all that it has ever delivered.
    fn consume(&mut self) -> BTreeSet<usize> {
        let member = self.any();
        self.request(member, Intent::Pull);
        let first = self.intents.len();
        self.acknowledge();
        for number in first..self.intents.len() {
            self.await_answer(number);
        }
        self.pulls
            .iter()
            .flat_map(|it| self.record(it.0).messages())
            .map(|it| it.1)
            .chain(self.consumed.iter().copied())
            .collect()
    }

    fn collect_letters(&mut self) -> BTreeSet<usize> {
        self.consume();
        let letters = &self.read("X") | &self.read("Y");
        let reports = self
            .members
            .all()
            .filter_map(|it| self.members.report(it, None));
        if reports.map(|it| it.waiting_dead_letters).sum::<u64>() == 0 {
            return letters;
        }
        // This fails if `X` has the subject.
        self.request(0, Intent::Update("Y", "a"));
        BTreeSet::new()
    }

    pub(super) fn records(&self) -> Vec<Record<'_>> {
        (0..self.intents.len()).map(|it| self.record(it)).collect()
    }

    /// Waits for the end of an unconfirmed creation, which no report shows. Returns `false` if the
    /// stream neither serves nor is gone.
    pub(super) fn await_creation(&mut self, name: Name) -> bool {
        let member = self.remaining()[0];
        for _ in 0..15 {
            self.request(member, Intent::Info(name));
            if self.record(self.intents.len() - 1).verdict != Verdict::Open {
                return true;
            }
            self.members.advance(SECOND);
        }
        false
    }

    /// Ends the faults, reads all streams, and judges the history.
    pub(super) fn finish(&mut self) {
        self.recover();
        if self.theme == Theme::Names {
            self.await_creation("X");
            self.await_creation("Y");
        }
        self.is_calm = true;
        if self.theme == Theme::Names {
            self.read("X");
            self.read("Y");
        } else {
            self.demand(Intent::Publish(KEPT));
            let collect = if self.theme == Theme::Log {
                Self::consume
            } else {
                Self::collect_letters
            };
            self.await_all("the consumer or its target", collect);
        }
        if self.has_mirror && !(self.has_lost_messages && self.is_mirror_ahead()) {
            self.await_all("the mirror", |it| it.read("M"));
        }
        self.demand(Intent::Names);
        let records = self.records();
        judge::check(&records);
        let mut hasher = DefaultHasher::new();
        for answer in records.iter().flat_map(|it| it.answers) {
            (answer.received_at, &answer.payload).hash(&mut hasher);
        }
        for (event, count) in [
            ("requests", records.len() as u64),
            (
                "successes",
                records
                    .iter()
                    .filter(|it| it.verdict == Verdict::Done)
                    .count() as u64,
            ),
            ("seconds", (self.members.now() / SECOND).cast_unsigned()),
            ("as checksum of the answers", hasher.finish() >> 40),
        ] {
            *self.tally.entry(event).or_default() += count;
        }
        for member in self.members.all() {
            self.members.machines[member]
                .streams()
                .expect("a running member")
                .check_invariants();
            self.members.kill(member, false);
        }
    }
}
