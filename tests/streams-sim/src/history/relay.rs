//! A history of one origin and its copy, in which retention depends on that copy.
//!
//! The payload of each message is its sequence in the origin.

use std::collections::{BTreeMap, BTreeSet};

use gnatsd_streams::interface::Mutant;
use gnatsd_streams::simulated::Random;
use serde_json::{Value, json};

use super::Tally;
use crate::client::stream_config;
use crate::message::Message;
use crate::server::{MILLISECOND, SECOND, Server, Settings};

/// The origin `O` in the account `A` with its worker `W`, and the mirror or source `C`.
struct Relay<'a> {
    server: Server,
    random: Random,
    tally: &'a mut Tally,
    retention: &'static str,
    /// Account of the copy.
    account: &'static str,
    is_mirror: bool,
    /// The jobs that the worker has received, if there is one.
    jobs: Option<BTreeSet<u64>>,
    published: u64,
    /// The payloads that the copy has shown, by its own sequences.
    copies: BTreeMap<u64, u64>,
    /// The highest last sequence that the copy has shown.
    last: u64,
    /// A purge of the mirror has covered the sequences below this one.
    purged_below: u64,
    has_crashed: bool,
}

fn number(message: &Message) -> u64 {
    message.text().parse().expect("a number")
}

/// Runs the history of a seed. Panics at a broken promise.
pub(super) fn run(seed: u64, mutant: Option<Mutant>, is_traced: bool, tally: &mut Tally) {
    let mut random = Random::new(seed.rotate_left(16));
    let settings = Settings {
        seed,
        size_divisor: 4096,
        mutant,
        is_traced,
        ..Settings::default()
    };
    let mut relay = Relay {
        server: Server::new(settings),
        tally,
        retention: random.pick(&["limits", "interest", "interest", "workqueue", "workqueue"]),
        account: random.pick(&["A", "B"]),
        is_mirror: random.chance(60),
        jobs: random.chance(50).then(BTreeSet::new),
        published: 0,
        copies: BTreeMap::new(),
        last: 0,
        purged_below: 0,
        has_crashed: false,
        random,
    };
    relay.begin();
    for _ in 0..5 + relay.random.below(25) {
        relay.step();
    }
    relay.finish();
}

impl Relay<'_> {
    fn count(&mut self, event: &'static str) {
        self.server.note(format_args!("{event}"));
        *self.tally.entry(event).or_default() += 1;
    }

    /// Sends a request in the account of the copy.
    fn call_copy(&mut self, subject: &str, body: Value) -> Value {
        self.server.use_account(self.account);
        let answer = self.server.api(subject, body);
        self.server.use_account("A");
        answer
    }

    /// Creates or updates the copy, which refuses more than `max_msgs` messages.
    fn define_copy(&mut self, verb: &str, max_msgs: i64) {
        let external = (self.account == "B").then(|| json!({"api": "A.API", "deliver": "out"}));
        let origin = json!({"name": "O", "external": external});
        let mut config = json!({"discard": "new", "max_msgs": max_msgs});
        if self.is_mirror {
            config["mirror"] = origin;
        } else {
            config["sources"] = json!([origin]);
        }
        self.call_copy(&format!("STREAM.{verb}.C"), stream_config("C", config));
    }

    fn begin(&mut self) {
        self.server
            .add_stream("O", json!({"retention": self.retention}));
        if self.jobs.is_some() {
            self.server
                .add_consumer("O", "W", json!({"ack_wait": SECOND}));
        }
        let max_msgs = self.random.pick(&[-1, 2]);
        self.define_copy("CREATE", max_msgs);
        self.server.advance(10 * MILLISECOND);
    }

    fn step(&mut self) {
        self.server.shuffle_speeds();
        match self.random.below(100) {
            0..40 => self.publish(),
            40..55 => self.work(3),
            55..65 => self.purge(),
            65..75 => {
                // A mirror may become a source, but not the other way round.
                self.is_mirror &= self.random.chance(85);
                let max_msgs = self.random.pick(&[-1, 1, 5]);
                self.define_copy("UPDATE", max_msgs);
            }
            75..82 => self.crash(),
            82..90 => self.read_copy(),
            _ => self
                .server
                .advance(self.random.pick(&[1, 200, 4000, 20_000]) * MILLISECOND),
        }
        for _ in 0..self.random.below(20) {
            self.server.turn();
        }
    }

    fn publish(&mut self) {
        for _ in 0..=self.random.below(4) {
            self.published += 1;
            let message = Message::new("o.x", self.published.to_string());
            assert_eq!(self.server.store(message), self.published);
        }
    }

    /// Lets the worker finish up to `batch` jobs.
    fn work(&mut self, batch: u64) {
        if let Some(jobs) = &mut self.jobs {
            for job in self.server.fetch("O.W", batch) {
                assert!(jobs.insert(number(&job)), "a finished job is back: {job:?}");
                self.server.acknowledge(&job, "+ACK");
            }
        }
    }

    fn purge(&mut self) {
        let mut end = self.last + 1;
        if self.is_mirror {
            end += self.random.below(6);
            self.purged_below = self.purged_below.max(end);
            if end > self.published + 1 {
                self.count("purges beyond the end of a mirror");
            }
        }
        self.call_copy("STREAM.PURGE.C", json!({"seq": end}));
        self.last = end - 1;
    }

    fn crash(&mut self) {
        self.has_crashed = true;
        self.server.kill();
        self.server.disk().lose_power();
        self.server.start();
        // Until the copy has its consumer again, the origin does not keep messages for it.
        self.server.advance(10 * MILLISECOND);
    }

    fn read_copy(&mut self) {
        let state = self.call_copy("STREAM.INFO.C", Value::Null)["state"].take();
        let last = state["last_seq"].as_u64().expect("a sequence");
        assert!(
            last >= self.last,
            "the copy has gone back from {} to {last}",
            self.last
        );
        self.last = last;
        self.server.use_account(self.account);
        for message in self.server.read_all("C") {
            let sequence = message.number("Nats-Sequence").expect("a sequence");
            let first = *self.copies.entry(sequence).or_insert(number(&message));
            assert_eq!(first, number(&message), "the copy uses {sequence} again");
            assert!(
                !self.is_mirror || first == sequence,
                "the mirror has moved {first}"
            );
        }
        self.server.use_account("A");
    }

    fn finish(&mut self) {
        self.define_copy("UPDATE", -1);
        self.server.advance(4 * SECOND);
        self.work(1000);
        self.read_copy();
        let copies = Vec::from_iter(self.copies.values().copied());
        assert!(copies.is_sorted_by(|a, b| a < b), "the copy has {copies:?}");
        let mut due = self.purged_below.max(1)..=self.published;
        let missing = due.find(|it| !copies.contains(it));
        assert_eq!(missing, None, "the copy lacks a message");
        if let Some(jobs) = &self.jobs {
            assert_eq!(jobs.len() as u64, self.published, "the worker lacks jobs");
        }
        // An interrupted question of the copy leaves a consumer for 5 s, and messages stay for 10 s
        // after such a consumer.
        self.server.advance(12 * SECOND);
        // A crash can drop the confirmation of a copy, and a purged mirror does not fetch all jobs.
        let may_keep_jobs = self.has_crashed || self.purged_below > 0;
        match self.retention {
            "interest" => self.count("copies of interest streams"),
            "workqueue" => self.count("copies of work queues"),
            _ => {}
        }
        if self.retention == "interest" || (self.retention == "workqueue" && !may_keep_jobs) {
            assert_eq!(
                self.server.state("O")["messages"],
                0,
                "the origin keeps messages"
            );
        }
        if self.account == "B" {
            self.count("copies of other accounts");
        }
    }
}
