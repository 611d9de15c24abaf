//! Reading everything that the server has, and comparing it with the model.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::faults::{is_packed, stream_of};
use super::world::{ACK_WAIT, PAYLOAD_BYTES_MAX, World};
use crate::client::parse_time;
use crate::message::{Message, matches};
use crate::model::{Consumer, Content, Observation, Retention, Rules, State, Truth};
use crate::server::{MILLISECOND, SECOND};

/// The messages of each stream, and its state in the model.
type Audit = BTreeMap<String, (Observation, State)>;

fn number(value: &Value) -> u64 {
    value.as_u64().unwrap_or(0)
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn subject(message: &Message) -> &str {
    message.header("Nats-Subject").expect("a subject")
}

fn matching(observation: &Observation, filter: &str) -> Vec<u64> {
    let messages = observation.messages.iter();
    messages
        .filter(|(_, it)| matches(filter, subject(it)))
        .map(|(sequence, _)| *sequence)
        .collect()
}

/// Compares the figures of a stream with its messages, and looks for repeated ids.
fn check_figures(state: &Value, observation: &Observation, rules: &Rules) {
    let (mut subjects, mut ids) = (BTreeMap::<&str, u64>::new(), BTreeMap::new());
    for message in observation.messages.values() {
        *subjects.entry(subject(message)).or_default() += 1;
        if let Some(id) = message
            .header("Nats-Msg-Id")
            .filter(|_| rules.origin.is_none())
        {
            let time = message
                .header("Nats-Time-Stamp")
                .and_then(parse_time)
                .expect("a time");
            let age = time - ids.insert(id, time).unwrap_or(0);
            assert!(age >= Rules::DUPLICATE_WINDOW, "duplicate: {message:?}");
        }
    }
    let after_last = observation.last + u64::from(observation.last > 0);
    let first = observation.messages.keys().next().unwrap_or(&after_last);
    assert_eq!(state["first_seq"], *first, "first sequence");
    assert_eq!(
        state["messages"],
        observation.messages.len(),
        "number of messages"
    );
    assert_eq!(
        state.get("subjects").unwrap_or(&json!({})),
        &json!(subjects),
        "subjects"
    );
}

/// Checks that each message of a consumer is acknowledged, open or still to come.
fn check_consumer(info: &Value, consumer: &Consumer, observation: &Observation) {
    let (name, position) = (&info["name"], number(&info["delivered"]["stream_seq"]));
    assert!(
        position <= observation.last,
        "{name} is ahead of its stream"
    );
    let sequences = matching(observation, &consumer.filter);
    let (passed, coming) = sequences.split_at(sequences.partition_point(|it| *it <= position));
    let count = |part: &[u64], truth| {
        part.iter()
            .filter(|it| consumer.has_acknowledged(**it) == truth)
            .count()
    };
    let open = number(&info["num_ack_pending"]) as usize;
    assert_eq!(
        info["num_pending"],
        coming.len(),
        "pending messages of {name}"
    );
    assert!(
        open >= count(passed, Truth::No),
        "{name} has skipped a message"
    );
    let is_kept =
        open + count(passed, Truth::Yes) <= passed.len() && count(coming, Truth::Yes) == 0;
    assert!(
        is_kept,
        "{name} has forgotten an acknowledgement or a removal"
    );
}

impl World<'_> {
    fn info(&mut self, name: &str) -> Value {
        self.server.api(
            &format!("STREAM.INFO.{name}"),
            json!({"subjects_filter": ">"}),
        )
    }

    /// Returns the sequences and pending counts that a new watcher of the last values gets.
    fn watch(&mut self, stream: &str) -> Vec<(u64, u64)> {
        let inbox = self.server.subscribe("watcher");
        let config = json!({
            "deliver_subject": "watcher", "deliver_policy": "last_per_subject", "filter_subject": "*.a.*",
            "durable_name": "", "mem_storage": true, "ack_policy": "none",
        });
        self.server.add_consumer(stream, "watcher", config);
        self.server.advance(2 * MILLISECOND);
        self.server
            .api(&format!("CONSUMER.DELETE.{stream}.watcher"), Value::Null);
        self.server.unsubscribe(inbox);
        let deliveries = self
            .server
            .take(inbox)
            .into_iter()
            .filter_map(|it| it.delivery());
        deliveries.map(|it| (it.sequence, it.pending)).collect()
    }

    /// Reads and checks a stream. Returns `None` if it has changed meanwhile.
    fn try_audit(&mut self, name: &str, is_after_start: bool) -> Option<(Observation, State)> {
        self.server.settle();
        let (start, info) = (self.server.now(), self.info(name));
        let rules = self.streams[name].rules().clone();
        let is_watched = rules.retention == Retention::Limits && self.random.chance(20);
        let watched = is_watched.then(|| self.watch(name));
        let messages = self.server.read_all(name).into_iter();
        let consumers = self
            .server
            .api(&format!("CONSUMER.LIST.{name}"), Value::Null);
        if let Some(interval) = self
            .sync_interval
            .filter(|_| is_after_start && rules.adds_messages())
        {
            self.server.advance(interval + MILLISECOND);
        }
        let (figures, consumers) = (&info["state"], list(&consumers["consumers"]));
        let mut again = self.info(name)["state"].take();
        again["consumer_count"] = figures["consumer_count"].clone();
        if again != *figures {
            return None;
        }
        let observation = Observation {
            last: number(&figures["last_seq"]),
            messages: messages
                .map(|it| (it.number("Nats-Sequence").expect("a sequence"), it))
                .collect(),
            lost: list(&figures["lost"]["msgs"]).iter().map(number).collect(),
        };
        let times = [start, self.server.now()];
        let names = Vec::from_iter(consumers.iter().filter_map(|it| it["name"].as_str()));
        let version = info["config"]["description"]
            .as_str()
            .and_then(|it| it.parse().ok());
        let (stream, version) = (self.stream(name), version.expect("a version"));
        stream.ledger.learn_version(version);
        stream.versions.retain(|rules| rules.version <= version);
        stream
            .readers
            .retain(|name, _| names.contains(&name.as_str()));
        let state = stream.ledger.check(&observation, &names, &rules, times);
        assert!(
            state.bytes().is_none_or(|it| figures["bytes"] == it),
            "size of {name}"
        );
        check_figures(figures, &observation, &rules);
        for (name, info) in names.iter().zip(consumers) {
            check_consumer(info, &state.consumers()[*name], &observation);
        }
        if let Some(watched) = watched {
            let all = matching(&observation, "*.a.*").into_iter();
            let last = BTreeMap::from_iter(all.map(|it| (subject(&observation.messages[&it]), it)));
            let pending = (0..last.len() as u64).rev();
            let expected = BTreeSet::from_iter(last.into_values())
                .into_iter()
                .zip(pending);
            assert_eq!(watched, Vec::from_iter(expected), "watcher of {name}");
        }
        if is_after_start {
            stream.ledger.rebase(state.clone());
        }
        Some((observation, state))
    }

    /// Checks all streams. What they have after a start must last.
    pub(super) fn audit(&mut self, is_after_start: bool) -> Audit {
        self.rest(0);
        self.count("audits");
        let existing = self.server.api("STREAM.NAMES", Value::Null)["streams"].take();
        let has_disk_errors = self.has_disk_errors();
        self.streams.retain(|name, stream| {
            let exists = list(&existing).iter().any(|it| it == name);
            assert!(stream.exists.allows(exists), "the stream {name} is lost");
            stream.exists = Truth::Yes;
            if has_disk_errors {
                stream.ledger.doubt_unconfirmed(self.durable_until);
            }
            exists
        });
        assert_eq!(
            list(&existing).len(),
            self.streams.len(),
            "a deleted stream is back"
        );
        let mut audit = Audit::new();
        for name in self.stream_names() {
            let result = (0..50).find_map(|_| self.try_audit(&name, is_after_start));
            audit.insert(name, result.expect("a stream that comes to rest"));
        }
        self.collect();
        audit
    }

    /// Checks that a mirror or a source has copied the messages of `earlier` once and in order.
    fn check_copy(&mut self, name: &str, earlier: &Audit, audit: &Audit) {
        let copy = &self.streams[name];
        let Some(origin) = copy
            .rules()
            .origin
            .as_ref()
            .filter(|_| !copy.is_ahead_of_origin)
        else {
            return;
        };
        let ledger = &self.streams[&origin.name].ledger;
        let mut previous = 0;
        for (sequence, content) in copy.ledger.contents() {
            assert!(
                matches(&origin.filter, &content.0),
                "{name} ignores its filter"
            );
            if let Some(original) = ledger.sequence_of(content) {
                let is_in_place =
                    original > previous && (!origin.is_mirror || original == *sequence);
                assert!(is_in_place, "{name} has copied {original} to {sequence}");
                previous = original;
            }
        }
        let is_lossy = copy.has_removals || copy.versions.iter().any(Rules::removes_messages);
        let (last, has) = (audit[name].0.last, |it: &Content| {
            it.1.is_empty() || copy.ledger.sequence_of(it).is_some()
        });
        let mut missing = matching(&audit[&origin.name].0, &origin.filter);
        missing.retain(|it| *it <= earlier[&origin.name].0.last && !has(&ledger.contents()[it]));
        let is_explained = match (is_lossy, origin.is_mirror) {
            (false, _) => missing.is_empty(),
            (true, true) => missing.iter().all(|it| *it <= last),
            (true, false) => missing.len() + copy.ledger.contents().len() <= last as usize,
        };
        assert!(is_explained, "{name} has not copied {missing:?}");
        self.count("compared copies");
    }

    /// Checks that the consumers have delivered exactly their unacknowledged messages again.
    fn check_redeliveries(&mut self, name: &str, earlier: &Audit, audit: &Audit) {
        let (observation, state) = &audit[name];
        for (reader, consumer) in state.consumers() {
            let open = self.streams[name].readers[reader].open.iter();
            let delivered =
                BTreeSet::from_iter(open.filter_map(|it| Some(it.delivery()?.sequence)));
            for sequence in matching(observation, &consumer.filter) {
                let is_done = !delivered.contains(&sequence);
                let is_right = sequence > earlier[name].0.last
                    || consumer.has_acknowledged(sequence).allows(is_done);
                assert!(
                    is_right,
                    "{name}.{reader} is done with {sequence}: {is_done}"
                );
            }
            let before = &earlier[name].0;
            let is_stored = |it: &u64| *it > before.last || before.messages.contains_key(it);
            assert!(
                delivered.iter().all(is_stored),
                "{name}.{reader} delivers a removed message"
            );
            self.count("drained consumers");
        }
    }

    fn check_space(&mut self, name: &str) {
        // If a removal has failed, the files of a deleted stream stay until the next start.
        let files = crate::keys::plain_files(self.server.disk())
            .into_iter()
            .filter(|(path, _)| !path.contains(".tmp/"));
        let segments =
            files.filter(|(path, _)| stream_of(path) == Some(name) && path.contains(".seg"));
        // Zeros move the second dictionary to another page, and pages do not shrink with segments.
        let padding = |file: &[u8]| match file.get(..4096).filter(|_| is_packed(file)) {
            Some(page) => page.iter().rev().take_while(|it| **it == 0).count(),
            None => 0,
        };
        let used: usize = segments.map(|(_, file)| file.len() - padding(&file)).sum();
        let state = self.info(name)["state"].take();
        let live = number(&state["bytes"]) as usize;
        // The segment of a lost message stays as it is, so that the message can return.
        let unused = 2 + list(&state["lost"]["msgs"]).len();
        let fixed = unused * (self.segment_bytes + PAYLOAD_BYTES_MAX);
        assert!(
            used <= fixed + live * 5 / 2,
            "{name} uses {used} bytes for {live}"
        );
    }

    /// Lets all consumers and copies catch up, and checks them.
    pub(super) fn finish(&mut self) {
        if self.random.chance(50) {
            self.restart();
        }
        let earlier = self.audit(false);
        let mut readers = Vec::new();
        for (stream, it) in &mut self.streams {
            it.readers
                .values_mut()
                .for_each(|reader| reader.open.clear());
            readers.extend(it.readers.keys().map(|name| (stream.clone(), name.clone())));
        }
        self.rest(ACK_WAIT + 4 * SECOND);
        for (stream, consumer) in readers {
            self.pull(&stream, &consumer, 1000);
        }
        let audit = self.audit(false);
        for name in self.stream_names() {
            self.check_copy(&name, &earlier, &audit);
            self.check_redeliveries(&name, &earlier, &audit);
            self.check_space(&name);
        }
    }
}
