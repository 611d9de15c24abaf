//! Faults that are tried on a copy of the stopped server's disk.
//!
//! A second copy without the fault tells what the streams must have. So these faults have exact
//! promises, and the history goes on without them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use gnatsd_streams::interface::{Disk, Nanos};
use gnatsd_streams::simulated::SimulatedDisk;
use serde_json::{Value, json};

use super::faults::{is_packed, stream_of};
use super::world::World;
use crate::client::parse_time;
use crate::keys;
use crate::message::Message;
use crate::server::{MILLISECOND, SECOND, Server};

const DAY: Nanos = 86_400 * SECOND;

/// What clients can learn about a stream.
struct View {
    last: u64,
    payloads: BTreeMap<u64, Vec<u8>>,
    lost: BTreeSet<u64>,
    /// The number of messages that each consumer has not acknowledged.
    unfinished: BTreeMap<String, u64>,
}

impl View {
    fn new(server: &mut Server, name: &str) -> Self {
        // Reading finds the damage in a segment with an index.
        let messages = server.read_all(name).into_iter();
        let sequence = |it: &Message| it.number("Nats-Sequence").expect("a sequence");
        let state = server.state(name);
        let lost = state["lost"]["msgs"].as_array().into_iter().flatten();
        let list = server.api(&format!("CONSUMER.LIST.{name}"), Value::Null);
        let unfinished = list["consumers"]
            .as_array()
            .into_iter()
            .flatten()
            .map(|it| {
                let counts = [&it["num_pending"], &it["num_ack_pending"]];
                (
                    it["name"].to_string(),
                    counts.into_iter().filter_map(Value::as_u64).sum(),
                )
            });
        Self {
            last: state["last_seq"].as_u64().expect("a sequence"),
            payloads: messages.map(|it| (sequence(&it), it.payload)).collect(),
            lost: lost.filter_map(Value::as_u64).collect(),
            unfinished: unfinished.collect(),
        }
    }
}

/// Returns the sequences of the records of a segment that have bytes in `range`.
pub(crate) fn sequences_in(file: &[u8], range: &Range<usize>, now: Nanos) -> BTreeSet<u64> {
    let records = file.windows(24).enumerate().filter_map(|(start, head)| {
        let length = u32::from_le_bytes(*head[4..].first_chunk()?) as usize;
        let sequence = u64::from_le_bytes(*head[8..].first_chunk()?);
        let time = Nanos::from_le_bytes(*head[16..].first_chunk()?);
        let is_hit = start < range.end && range.start < start + length;
        (is_hit && (now - DAY..now + DAY).contains(&time)).then_some(sequence)
    });
    records.collect()
}

/// Removes a file durably, if it exists.
fn remove(disk: &SimulatedDisk, path: &str) {
    let directory = path.rsplit_once('/').expect("a directory").0;
    let _ = disk.remove(path);
    disk.sync_directory(directory).expect("a sound disk");
}

impl World<'_> {
    /// Tries one fault on a random file of a stream. The server must be stopped.
    pub(super) fn trial(&mut self) {
        let mut files = Vec::from_iter(self.server.disk().files());
        files.retain(|(path, content)| {
            let is_known = stream_of(path).is_some_and(|name| self.streams.contains_key(name));
            is_known && !content.is_empty() && !path.contains(".tmp") && !path.contains(".aside")
        });
        if files.is_empty() {
            return;
        }
        let (path, content) = self.pick_file(files);
        let name = stream_of(&path).expect("a stream");
        self.server.note(format_args!("trial with {path}"));
        if is_packed(&content) {
            self.count("trials with packed segments");
        }
        match self.random.below(10) {
            0..3 => self.zero_block(name, &path, content),
            3..5 => self.spoil_page(name, &path, &content),
            5..7 if path.ends_with(".seg") => self.restore_segment(name, &path, &content),
            5..7 => self.fail_reads_for_a_while(name),
            7 => self.unpack_older_copy(name),
            8 => self.keep_disk_full(name),
            _ => self.correct_clock(name),
        }
        self.server.note(format_args!("end of the trial"));
    }

    /// Starts a server on a changed copy of the disk, a little after the undamaged one in
    /// [`compare`](Self::compare).
    fn fork(&mut self, change: impl FnOnce(&SimulatedDisk)) -> Server {
        let start = self.server.now() + 100 * MILLISECOND;
        self.server.fork(self.random.number(), start, change)
    }

    /// Checks that a fault has cost a stream at most the messages in `excused`, and nothing else.
    fn compare(&mut self, tried: &mut Server, name: &str, excused: &BTreeSet<u64>) {
        let view = View::new(tried, name);
        let stream = &self.streams[name];
        assert!(
            view.last >= stream.ledger.last(),
            "{name} goes back to {}",
            view.last
        );
        // Messages expire meanwhile, so the sound stream is read before and after the other one.
        let mut sound = self.server.fork(0, self.server.now(), |_| {});
        let early = View::new(&mut sound, name);
        sound.advance(tried.now() - sound.now() + 100 * MILLISECOND);
        let late = View::new(&mut sound, name);
        assert!(
            view.unfinished.keys().eq(early.unfinished.keys()),
            "{name} has other consumers"
        );
        // What a stream adds by itself depends on the order of events, and displaces other
        // messages.
        if stream.rules().adds_messages() {
            return;
        }
        for sequence in late
            .payloads
            .keys()
            .filter(|it| !view.payloads.contains_key(it))
        {
            assert!(
                excused.contains(sequence),
                "the fault has cost {name} the message {sequence}"
            );
            assert!(
                view.lost.contains(sequence),
                "{name} hides the loss of {sequence}"
            );
        }
        for (sequence, payload) in &view.payloads {
            assert!(
                early.payloads.get(sequence) == Some(payload),
                "{name} has {sequence} again"
            );
            assert!(
                !view.lost.contains(sequence),
                "{name} has the lost message {sequence}"
            );
        }
        for (consumer, count) in &view.unfinished {
            assert!(
                *count <= early.unfinished[consumer],
                "{name}.{consumer} has forgotten an acknowledgement"
            );
            assert!(
                *count + excused.len() as u64 >= late.unfinished[consumer],
                "{name}.{consumer} has skipped a message"
            );
        }
    }

    /// Works like [`sequences_in`] for a range of the `content` that the disk has of a file.
    pub(super) fn sequences_hit(
        &self,
        path: &str,
        content: &[u8],
        range: &Range<usize>,
    ) -> BTreeSet<u64> {
        let plain = &keys::plain_files(self.server.disk())[path];
        sequences_in(plain, &keys::plain_range(content, range), self.server.now())
    }

    /// Returns a random block of a file, and the messages in it.
    fn block(&mut self, path: &str, content: &[u8], size: usize) -> (Range<usize>, BTreeSet<u64>) {
        let used = Vec::from_iter((0..content.len()).filter(|it| content[*it] != 0));
        let offset = used.get(self.random.index(used.len())).unwrap_or(&0);
        let start = offset / size * size;
        let range = start..content.len().min(start + size);
        self.server.note(format_args!("block {range:?}"));
        let mut sequences = self.sequences_hit(path, content, &range);
        sequences.retain(|_| path.ends_with(".seg"));
        (range, sequences)
    }

    fn zero_block(&mut self, name: &str, path: &str, mut content: Vec<u8>) {
        self.count("zeroed sectors and pages");
        let size = self.random.pick(&[512, 4096]);
        let (range, sequences) = self.block(path, &content, size);
        content[range].fill(0);
        let mut tried = self.fork(|disk| disk.put(path, &content));
        self.compare(&mut tried, name, &sequences);
    }

    fn spoil_page(&mut self, name: &str, path: &str, content: &[u8]) {
        self.count("unreadable pages");
        let (range, sequences) = self.block(path, content, 4096);
        let offsets = range.start as u64..range.end as u64;
        let mut tried = self.fork(|disk| assert!(disk.set_unreadable(path, offsets)));
        self.compare(&mut tried, name, &sequences);
        tried.advance(self.random.pick(&[0, 3 * SECOND]));
        tried.stop();
        tried.disk().set_unreadable(path, 0..0);
        tried.start();
        self.compare(&mut tried, name, &BTreeSet::new());
    }

    /// Starts without a segment or with an older state of it, and later puts the file back.
    fn restore_segment(&mut self, name: &str, path: &str, content: &[u8]) {
        self.count("restored segments");
        let length = self.random.index(content.len()) * self.random.index(2);
        let sequences = self.sequences_hit(path, content, &(length..usize::MAX));
        let mut tried = self.fork(|disk| match length {
            0 => remove(disk, path),
            _ => disk.put(path, &content[..length]),
        });
        self.compare(&mut tried, name, &sequences);
        tried.advance(self.random.pick(&[0, 3 * SECOND]));
        if self.random.chance(50) {
            tried.restart();
        }
        tried.stop();
        // A cut that has cost nothing leaves a segment in use, which may have changed since.
        if tried.fork(0, tried.now(), |_| {}).state(name)["lost"].is_null() {
            return;
        }
        tried.disk().put(path, content);
        tried.start();
        self.compare(&mut tried, name, &BTreeSet::new());
    }

    fn fail_reads_for_a_while(&mut self, name: &str) {
        self.count("passing read errors");
        let is_at_start = self.random.chance(50);
        let mut tried = self.fork(|disk| disk.set_away(is_at_start));
        tried.disk().set_away(true);
        tried.try_request(Message::api(
            &format!("STREAM.MSG.GET.{name}"),
            &json!({"last_by_subj": ">"}),
        ));
        tried.advance(SECOND);
        tried.disk().set_away(false);
        tried.advance(4 * SECOND);
        assert_eq!(tried.report().failed_streams, 0, "a stream stays offline");
        self.compare(&mut tried, name, &BTreeSet::new());
    }

    /// Creates a stream anew, and then adds the directory that it had before.
    fn unpack_older_copy(&mut self, name: &str) {
        self.count("older copies");
        let delete = format!("STREAM.DELETE.{name}");
        let mut tried = self.fork(|_| {});
        tried.api(&delete, Value::Null);
        tried.add_stream(name, json!({"description": "new"}));
        tried.stop();
        for (path, content) in self.server.disk().files() {
            if stream_of(&path) == Some(name) {
                tried.disk().put(&path, &content);
            }
        }
        tried.start();
        let info = Message::api(&format!("STREAM.INFO.{name}"), &Value::Null);
        let config = tried.request(info.clone()).json()["config"].take();
        assert_eq!(config["description"], "new", "the older {name} has won");
        tried.api(&delete, Value::Null);
        tried.restart();
        assert_eq!(
            tried.request(info).json()["error"]["code"],
            404,
            "the older {name} is back"
        );
    }

    /// Lets another program take all free space after each request.
    fn keep_disk_full(&mut self, name: &str) {
        self.count("disks that stay full");
        let mut tried = self.fork(|_| {});
        let purge = format!("STREAM.PURGE.{name}");
        for round in 0..20 {
            tried.disk().set_capacity(Some(tried.disk().used_bytes()));
            // A failed write of other messages takes the requests of its commit with it.
            tried.advance(SECOND);
            let filter = if round < 19 { "no.such.subject" } else { "" };
            let request = Message::api(&purge, &json!({"filter": filter}));
            let mut answers = (0..2).map(|_| tried.request(request.clone()).json());
            let attempts = 1 + usize::from(self.streams[name].rules().adds_messages());
            let is_purged = answers
                .by_ref()
                .take(attempts)
                .any(|it| it["success"] == true);
            assert!(is_purged, "purge {round} of {name} fails on a full disk");
        }
        tried.disk().set_capacity(Some(tried.disk().used_bytes()));
        tried.api(&format!("STREAM.DELETE.{name}"), Value::Null);
    }

    /// Sets the clock back by a day, during a restart or while the server runs.
    fn correct_clock(&mut self, name: &str) {
        self.count("corrected clocks");
        let mut tried = if self.random.chance(50) {
            self.server
                .fork(self.random.number(), self.server.now() - DAY, |_| {})
        } else {
            let mut tried = self.fork(|_| {});
            tried.step_clock(-DAY);
            tried
        };
        let corrected = tried.time_of_day();
        let rules = self.streams[name].rules();
        if rules.origin.is_some() {
            return;
        }
        let subject = format!("{}.new", name.to_lowercase());
        tried.request(Message::new(&subject, "").with("Nats-TTL", "2s"));
        for message in tried.read_all(name) {
            let time = message.header("Nats-Time-Stamp").and_then(parse_time);
            let is_new = message.header("Nats-Subject") == Some(&subject);
            assert!(
                !is_new || time < Some(corrected + SECOND),
                "{name} keeps the wrong time"
            );
        }
        // The longest lifetime is that of 10 s, followed by a marker.
        tried.advance(14 * SECOND);
        for message in tried.read_all(name) {
            let is_mortal = message
                .header("Nats-TTL")
                .map_or(rules.max_age.is_some(), |it| it != "never");
            assert!(
                !is_mortal,
                "{name} keeps a message after its lifetime: {message:?}"
            );
        }
    }
}
