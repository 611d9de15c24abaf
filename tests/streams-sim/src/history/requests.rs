//! The random requests of the clients. Most do not wait for earlier answers.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::world::{
    ACK_WAIT, PAYLOAD_BYTES_MAX, PAYLOAD_MARK, Path, Pending, Reader, Stream, World,
};
use crate::client::{consumer_request, time_text};
use crate::message::{Message, matches};
use crate::model::{Change, Event, Ledger, Origin, Publication, Retention, Rules, Truth};
use crate::server::SECOND;

impl World<'_> {
    /// Sends one request.
    pub(super) fn request(&mut self) {
        if self.streams.is_empty() || self.random.chance(2) {
            return self.create_or_delete_stream();
        }
        let name = &self.random.pick(&self.stream_names());
        let stream = &self.streams[name];
        let readers = Vec::from_iter(stream.readers.keys().cloned());
        let reader = readers.get(self.random.index(readers.len()));
        match (self.random.below(100), reader) {
            (0..2, _) => self.purge(name),
            (2..7, _) => self.delete(name),
            (7, _) => self.update(name),
            (8..12, _) => self.get(name),
            (12..14, _) | (14..24, None) => self.add_consumer(name),
            (14, Some(reader)) => self.delete_consumer(name, reader),
            (15..48, Some(reader)) => self.consume(name, reader),
            _ => {
                let origin = stream.rules().origin.as_ref();
                self.publish(&origin.map_or(name, |it| &it.name).clone());
            }
        }
    }

    /// Makes sure that the next message does not overtake those on another path.
    fn enter(&mut self, path: Path) {
        if std::mem::replace(&mut self.last_path, path) != path {
            let is_taken = self.server.run_until(5 * SECOND, |it| it.is_input_taken());
            assert!(is_taken, "a link stays paused");
        }
    }

    /// Sends a request that changes a stream, and returns the index of its event.
    fn change(&mut self, name: &str, path: Path, request: Message, change: Change) -> usize {
        self.enter(path);
        let (start, inbox) = (self.server.now(), self.server.ask(request));
        let event = Event {
            change,
            outcome: Truth::Maybe,
            is_unconfirmed: false,
            start,
            end: start,
        };
        let index = self.stream(name).ledger.record(event);
        self.pending.push(Pending {
            inbox,
            stream: name.to_owned(),
            event: Some(index),
        });
        index
    }

    /// Changes a definition, and waits for the answer.
    fn define(&mut self, name: &str, request: Message, change: Change) {
        let index = self.change(name, Path::Api, request, change);
        self.await_answers();
        self.needs_restart |= self.stream(name).ledger.event(index).outcome != Truth::Yes;
    }

    /// Returns a subject of the stream's messages. Some are rare, so that old messages remain.
    fn subject(&mut self, name: &str) -> String {
        let origin = self.streams[name].rules().origin.as_ref();
        let prefix = origin.map_or(name, |it| &it.name).to_lowercase();
        let keys = self.random.pick(&[1, 2, 6]);
        format!(
            "{prefix}.{}.{}",
            self.random.pick(&["a", "b"]),
            self.random.below(keys)
        )
    }

    fn filter(&mut self, name: &str) -> String {
        let subject = self.subject(name);
        let group = format!("{}*", &subject[..subject.len() - 1]);
        self.random.pick(&[">", &group, &subject]).to_owned()
    }

    pub(super) fn payload(&mut self) -> Vec<u8> {
        let mut payload =
            format!("{}{} ", char::from(PAYLOAD_MARK), self.next_number()).into_bytes();
        let len_max = self.random.pick(&[10, 100, 300, PAYLOAD_BYTES_MAX]);
        let (len, letters) = (self.random.index(len_max), self.random.pick(&[1, 26]));
        payload.extend((payload.len()..len).map(|_| b'a' + self.random.below(letters) as u8));
        payload
    }

    fn publish(&mut self, name: &str) {
        let (subject, payload) = (self.subject(name), self.payload());
        let (message, stream) = (Message::new(&subject, payload), &self.streams[name]);
        let (mut replaces, mut due) = (None, None);
        let message = match self.random.below(100) {
            0..12 => message.with("Nats-Msg-Id", self.random.below(6)),
            12..16 => message.with("Nats-Expected-Last-Sequence", stream.ledger.last()),
            16..26 => message.with("Nats-TTL", self.random.pick(&["2s", "3s", "never"])),
            26..30 => {
                let is_all = self.random.chance(20);
                replaces = Some(if is_all { ">".to_owned() } else { subject });
                message.with("Nats-Rollup", if is_all { "all" } else { "sub" })
            }
            30..45 if stream.rules().has_schedules => {
                let time = self.server.now() + self.random.pick(&[SECOND / 10, 2 * SECOND]);
                let timer = format!(
                    "{}timer{}",
                    &subject[..subject.len() - 1],
                    self.random.below(2)
                );
                (replaces, due) = (Some(timer.clone()), Some(time));
                Message::new(&timer, message.payload)
                    .with("Nats-Schedule", format!("@at {}", time_text(time)))
                    .with("Nats-Schedule-Target", subject)
                    .with("Nats-Rollup", "sub")
            }
            _ => message,
        };
        let publication = Publication {
            message: message.clone(),
            replaces,
            due,
        };
        self.change(name, Path::Publish, message, Change::Publish(publication));
    }

    /// Publishes a plain message, and returns whether the server has stored it or has a limit.
    pub(super) fn probe(&mut self, name: &str) -> bool {
        let message = Message::new(&self.subject(name), self.payload());
        let publication = Publication {
            message: message.clone(),
            replaces: None,
            due: None,
        };
        let index = self.change(name, Path::Publish, message, Change::Publish(publication));
        self.await_answers();
        self.stream(name).ledger.event(index).outcome != Truth::Maybe
    }

    /// Returns one of the last sequences, or one that is about to be used.
    fn sequence(&mut self, name: &str) -> u64 {
        (self.stream(name).ledger.last() + 2)
            .saturating_sub(self.random.below(20))
            .max(1)
    }

    fn purge(&mut self, name: &str) {
        let (filter, sequence) = (self.filter(name), self.sequence(name) - 1);
        let (below, keep) = self.random.pick(&[(0, 0), (sequence, 0), (0, 1), (0, 4)]);
        let body = json!({"filter": filter.trim_start_matches('>'), "seq": below, "keep": keep});
        let request = Message::api(&format!("STREAM.PURGE.{name}"), &body);
        self.stream(name).has_removals = true;
        self.change(
            name,
            Path::Api,
            request,
            Change::Purge {
                filter,
                below,
                keep,
            },
        );
    }

    fn delete(&mut self, name: &str) {
        let sequence = self.sequence(name);
        let body = json!({"seq": sequence, "no_erase": self.random.chance(50)});
        let request = Message::api(&format!("STREAM.MSG.DELETE.{name}"), &body);
        self.stream(name).has_removals = true;
        self.change(name, Path::Api, request, Change::Delete(sequence));
    }

    fn get(&mut self, name: &str) {
        let body = json!({"last_by_subj": self.filter(name)});
        let inbox = self
            .server
            .ask(Message::api(&format!("DIRECT.GET.{name}"), &body));
        self.pending.push(Pending {
            inbox,
            stream: name.to_owned(),
            event: None,
        });
    }

    fn update(&mut self, name: &str) {
        let rules = self.streams[name].rules().updated(&mut self.random);
        let request = Message::api(&format!("STREAM.UPDATE.{name}"), &rules.to_json(name));
        self.stream(name).versions.push(rules.clone());
        self.define(name, request, Change::Update(rules));
    }

    fn add_consumer(&mut self, stream: &str) {
        let filter = self.filter(stream);
        let is_queue = self.streams[stream].rules().retention == Retention::WorkQueue;
        let overlaps = |it: &Reader| matches(&it.filter, &filter) || matches(&filter, &it.filter);
        if is_queue && self.streams[stream].readers.values().any(overlaps) {
            return;
        }
        let name = format!("c{}", self.next_number());
        let (is_push, acks_all) = (self.random.chance(35), !is_queue && self.random.chance(25));
        let subject = format!("to.{name}");
        let config = json!({
            "filter_subject": filter.trim_start_matches('>'),
            "ack_policy": if acks_all { "all" } else { "explicit" },
            "ack_wait": ACK_WAIT,
            "deliver_subject": is_push.then_some(&subject),
        });
        let inbox = self.server.subscribe(&subject);
        let reader = Reader {
            filter: filter.clone(),
            is_push,
            inbox,
            open: Vec::new(),
        };
        self.stream(stream).readers.insert(name.clone(), reader);
        let request = consumer_request(stream, &name, config);
        self.define(
            stream,
            request,
            Change::AddConsumer {
                name,
                filter,
                acks_all,
            },
        );
    }

    fn delete_consumer(&mut self, stream: &str, name: &str) {
        self.await_answers();
        let request = Message::api(&format!("CONSUMER.DELETE.{stream}.{name}"), &Value::Null);
        self.define(stream, request, Change::DeleteConsumer(name.to_owned()));
        if !self.needs_restart {
            self.stream(stream).readers.remove(name);
        }
    }

    pub(super) fn pull(&mut self, stream: &str, consumer: &str, batch: u64) {
        if !self.streams[stream].readers[consumer].is_push {
            let subject = format!("CONSUMER.MSG.NEXT.{stream}.{consumer}");
            let mut request = Message::api(&subject, &json!({"batch": batch, "expires": SECOND}));
            request.reply = format!("to.{consumer}");
            self.server.send(&request);
        }
    }

    /// Pulls messages, or answers one that has been delivered.
    fn consume(&mut self, stream: &str, consumer: &str) {
        let index = self
            .random
            .index(self.streams[stream].readers[consumer].open.len() + 1);
        let open = &mut self
            .stream(stream)
            .readers
            .get_mut(consumer)
            .expect("a reader")
            .open;
        if index == open.len() {
            let batch = 1 + self.random.below(8);
            return self.pull(stream, consumer, batch);
        }
        let delivered = open.remove(index);
        let sequence = delivered.delivery().expect("a delivery").sequence;
        let kind = self
            .random
            .pick(&["+ACK", "+ACK", "+ACK", "+ACK", "+ACK", "-NAK", "+WPI"]);
        let answer = Message::new(&delivered.reply, kind);
        let change = Change::Acknowledge {
            consumer: consumer.to_owned(),
            sequence,
        };
        if kind != "+ACK" {
            self.server.send(&answer);
        } else if self.random.chance(60) {
            self.change(stream, Path::Control, answer, change);
        } else {
            self.enter(Path::Control);
            let start = self.server.now();
            self.server.send(&answer);
            let event = Event {
                change,
                outcome: Truth::Yes,
                is_unconfirmed: true,
                start,
                end: start,
            };
            self.stream(stream).ledger.record(event);
        }
    }

    /// Returns whether a request to create or delete a stream is confirmed.
    fn is_confirmed(&mut self, subject: &str, body: &Value) -> bool {
        let answer = self.server.try_request(Message::api(subject, body));
        let is_confirmed = answer
            .as_ref()
            .is_some_and(|it| it.status().is_empty() && it.json()["error"].is_null());
        let is_excused = !self.server.is_alive() || (answer.is_some() && self.has_disk_errors());
        assert!(is_confirmed || is_excused, "{subject}: {answer:?}");
        self.needs_restart |= !is_confirmed;
        is_confirmed
    }

    fn origin(&mut self) -> Option<Origin> {
        let (name, _) = self.streams.iter().find(|(_, stream)| {
            let rules = stream.rules();
            rules.retention == Retention::Limits && !rules.is_in_memory && rules.origin.is_none()
        })?;
        let name = name.clone();
        let origin = Origin {
            filter: self.filter(&name),
            is_mirror: self.random.chance(50),
            name,
        };
        self.random.chance(70).then_some(origin)
    }

    fn create_or_delete_stream(&mut self) {
        let name = self.random.pick(&["S", "T", "U"]);
        let mut origins = self
            .streams
            .values()
            .filter_map(|it| it.rules().origin.as_ref());
        if !self.streams.contains_key(name) {
            let rules = Rules::random(self.origin(), &mut self.random);
            let is_created =
                self.is_confirmed(&format!("STREAM.CREATE.{name}"), &rules.to_json(name));
            let stream = Stream {
                exists: Truth::between(is_created, true),
                ledger: Ledger::new(name, rules.clone()),
                versions: vec![rules],
                readers: BTreeMap::new(),
                has_removals: false,
                is_ahead_of_origin: false,
            };
            self.streams.insert(name.to_owned(), stream);
        } else if origins.all(|origin| origin.name != name) && self.random.chance(40) {
            self.await_answers();
            self.stream(name).exists = Truth::Maybe;
            if self.is_confirmed(&format!("STREAM.DELETE.{name}"), &Value::Null) {
                self.count("deleted streams");
                self.streams.remove(name);
            }
        }
    }
}
