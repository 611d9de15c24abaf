//! A history of jobs that fail. Each must become exactly one dead letter.
//!
//! The payload of each job is its number.

use std::collections::{BTreeMap, BTreeSet};

use gnatsd_streams::interface::{Durability, Mutant};
use gnatsd_streams::simulated::{Fault, Random};
use serde_json::{Value, json};

use super::Tally;
use crate::client::{consumer_request, stream_config};
use crate::message::Message;
use crate::server::{MILLISECOND, SECOND, Server, Settings};

/// The stream `O` with its worker `W`, the targets `D` and `E`, and perhaps the mirror `M` of `D`.
struct Jobs<'a> {
    server: Server,
    random: Random,
    tally: &'a mut Tally,
    has_interval: bool,
    published: u64,
    /// The target and the sequence of each letter that has been seen, by its job.
    letters: BTreeMap<u64, (&'static str, u64)>,
    /// Number of changed bytes in segments. Each may cost one job.
    damaged: usize,
    /// Paths of the changed files.
    changed: Vec<String>,
}

fn job(message: &Message) -> u64 {
    message.text().parse().expect("a number")
}

fn worker(subject: &str) -> Value {
    json!({"max_deliver": 2, "ack_wait": SECOND, "metadata": {"gnatsd.dead_letter": subject}})
}

/// Runs the history of a seed. Panics at a broken promise.
pub(super) fn run(seed: u64, mutant: Option<Mutant>, is_traced: bool, tally: &mut Tally) {
    let mut random = Random::new(seed.rotate_left(40));
    let mut settings = Settings {
        seed,
        size_divisor: 4096,
        mutant,
        is_traced,
        ..Settings::default()
    };
    let has_interval = random.chance(50);
    if has_interval {
        settings.options.durability = Durability::Interval(200 * MILLISECOND);
    }
    let retention = random.pick(&["limits", "interest", "workqueue"]);
    let has_mirror = random.chance(30);
    let mut jobs = Jobs {
        server: Server::new(settings),
        random,
        tally,
        has_interval,
        published: 0,
        letters: BTreeMap::new(),
        damaged: 0,
        changed: Vec::new(),
    };
    jobs.begin(retention, has_mirror);
    for _ in 0..3 + jobs.random.below(6) {
        jobs.step();
    }
    jobs.finish(retention, has_mirror);
}

impl Jobs<'_> {
    fn count(&mut self, event: &'static str) {
        self.server.note(format_args!("{event}"));
        *self.tally.entry(event).or_default() += 1;
    }

    fn begin(&mut self, retention: &str, has_mirror: bool) {
        self.server.add_stream("O", json!({"retention": retention}));
        self.server.add_stream("D", json!({}));
        self.server.add_stream("E", json!({}));
        if has_mirror {
            self.server
                .add_stream("M", json!({"mirror": {"name": "D"}}));
        }
        self.server.add_consumer("O", "W", worker(""));
        self.publish();
        // The subject raises the version of the stream.
        self.server.ask(consumer_request("O", "W", worker("d.x")));
        self.fail(Fault::Kill, 10);
        self.server.add_consumer("O", "W", worker("d.x"));
    }

    /// Adds jobs, and waits for their sync.
    fn publish(&mut self) {
        for _ in 0..=self.random.below(4) {
            self.published += 1;
            self.server
                .store(Message::new("o.x", self.published.to_string()));
        }
        self.server.advance(200 * MILLISECOND);
    }

    /// Takes jobs, and sends their answers without waiting.
    fn work(&mut self, answers: &[&str]) {
        for taken in self.server.fetch("O.W", 100) {
            assert!(
                !self.letters.contains_key(&job(&taken)),
                "a dead job is back: {taken:?}"
            );
            self.server
                .send(&Message::new(&taken.reply, self.random.pick(answers)));
        }
    }

    fn step(&mut self) {
        self.server.shuffle_speeds();
        self.publish();
        self.work(&["-NAK", "+TERM", "+TERM why", "+WPI"]);
        if self.random.chance(20) {
            for _ in 0..self.random.below(30) {
                self.server.turn();
            }
            let config = worker(self.random.pick(&["d.x", "e.x", "nowhere"]));
            self.server.ask(consumer_request("O", "W", config));
        }
        match self.random.below(10) {
            0..4 => {
                self.count("dead letters with kills");
                self.fail(Fault::Kill, 28);
            }
            4 => self.fail(Fault::Write, 6),
            5 => self.fail(Fault::Sync, 12),
            6 => self.fill_disk(),
            7 => self.damage(),
            8 => {
                let end = self.read("D").last().map_or(1, |last| last + 1);
                self.server.api("STREAM.PURGE.D", json!({"seq": end}));
            }
            _ => {
                let max_msgs = self.random.pick(&[-1, 2, 6]);
                self.limit_target(max_msgs);
            }
        }
    }

    fn limit_target(&mut self, max_msgs: i64) {
        let config = json!({"discard": "new", "max_msgs": max_msgs});
        self.server
            .api("STREAM.UPDATE.D", stream_config("D", config));
    }

    /// Lets a fault hit one of the next operations, and brings the server back to work.
    fn fail(&mut self, fault: Fault, operations: u64) {
        self.server
            .disk()
            .plan(fault, self.random.below(operations));
        self.server.settle();
        self.server.disk().revive();
        if fault != Fault::Kill {
            self.server.advance(2 * SECOND);
        }
        if fault != Fault::Write {
            self.server.kill();
            if fault == Fault::Sync || self.random.chance(70) {
                self.server.disk().lose_power();
            }
            self.server.start();
        }
    }

    fn fill_disk(&mut self) {
        self.count("dead letters with a full disk");
        let capacity = self.server.disk().used_bytes() + self.random.below(12_000);
        self.server.disk().set_capacity(Some(capacity));
        self.server.advance(1200 * MILLISECOND);
        self.server.disk().set_capacity(None);
        self.server.advance(2 * SECOND);
    }

    /// Changes a byte of the origin or of a target.
    fn damage(&mut self) {
        self.count("dead letters with damage");
        self.read("D");
        self.server.stop();
        let mut files = Vec::from_iter(self.server.disk().files());
        files.retain(|(path, bytes)| {
            !bytes.is_empty() && (path.contains("A.O.") || path.contains("A.D."))
        });
        let (path, mut bytes) = self.random.pick(&files);
        // With damage in both a segment and its index, the stream rightly goes offline.
        let other = match path.strip_suffix(".seg") {
            Some(stem) => format!("{stem}.idx"),
            None => path.replace(".idx", ".seg"),
        };
        if other != path && self.changed.contains(&other) {
            return self.server.start();
        }
        self.changed.push(path.clone());
        let mut place = self.random.index(bytes.len());
        place = bytes[..=place]
            .iter()
            .rposition(|it| *it != 0)
            .unwrap_or(place);
        bytes[place] ^= 0x10;
        self.server.disk().put(&path, &bytes);
        self.damaged += usize::from(path.ends_with(".seg")) * crate::keys::messages_per_byte();
        self.server.start();
    }

    /// Notes the letters of a target, and returns their sequences.
    fn read(&mut self, target: &'static str) -> BTreeSet<u64> {
        let mut sequences = BTreeSet::new();
        for letter in self.server.read_all(target) {
            let sequence = letter.number("Nats-Sequence").expect("a sequence");
            let first = *self
                .letters
                .entry(job(&letter))
                .or_insert((target, sequence));
            assert_eq!(
                first,
                (target, sequence),
                "a dead letter is doubled: {letter:?}"
            );
            sequences.insert(sequence);
        }
        sequences
    }

    fn finish(&mut self, retention: &str, has_mirror: bool) {
        self.limit_target(-1);
        self.server.add_consumer("O", "W", worker("d.x"));
        self.server.advance(SECOND);
        self.work(&["+TERM"]);
        self.server.advance(4 * SECOND);
        self.read("E");
        let mut stored = self.read("D");
        let lost = Vec::from_iter((1..=self.published).filter(|it| !self.letters.contains_key(it)));
        assert!(
            lost.len() <= self.damaged,
            "dead letters are lost: {lost:?}"
        );
        assert_eq!(
            self.server.api("CONSUMER.INFO.O.W", Value::Null)["num_ack_pending"],
            0
        );
        assert_eq!(self.server.report().waiting_dead_letters, 0);
        if retention != "limits" {
            assert_eq!(self.server.state("O")["messages"], 0, "dead jobs stay");
        }
        if has_mirror {
            let mut jobs = BTreeSet::new();
            for copy in self.server.read_all("M") {
                assert!(jobs.insert(job(&copy)), "the mirror has {copy:?} twice");
                stored.remove(&copy.number("Nats-Sequence").expect("a sequence"));
            }
            // With a sync interval, a power failure can take copies for good.
            assert!(
                stored.is_empty() || self.has_interval,
                "the mirror lacks {stored:?}"
            );
        }
    }
}
