//! Random restores of an origin, in any order, while its copies read, pause and crash.

use std::collections::BTreeSet;

use gnatsd_streams::simulated::Random;

use super::rollbacks::back_up;
use super::*;

/// Most rollbacks in one history. A copy remembers that many abandoned epochs.
const ROLLBACKS_MAX: usize = 4;

type Backup = Box<dyn Fn(&mut Server)>;

/// The origin `O`, its source `T` and its mirror `M`. Each message has a payload of its own.
struct History {
    server: Server,
    random: Random,
    /// Account of the copies.
    account: &'static str,
    /// Whether `O` has the sources `S` and `B`.
    has_inputs: bool,
    backups: Vec<(&'static str, Backup)>,
    /// The backups of the copies while they are away.
    paused: Vec<Backup>,
    published: u64,
    rollbacks: usize,
}

impl History {
    fn new(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let mut server = Server::new(Settings {
            seed,
            ..Settings::default()
        });
        let mut origin = json!({"subjects": ["o.a"]});
        let has_inputs = random.chance(50);
        if has_inputs {
            origin["sources"] = json!([{"name": "S"}, {"name": "B"}]);
        }
        server.add_stream("S", json!({}));
        server.add_stream("B", json!({}));
        server.add_stream("O", origin);
        let account = random.pick(&["A", "B"]);
        let external = (account == "B").then(|| json!({"api": "A.API", "deliver": "out"}));
        let entry = json!({"name": "O", "external": external});
        server.use_account(account);
        server.add_stream("M", json!({"mirror": entry}));
        server.add_stream("T", json!({"sources": [entry]}));
        server.use_account("A");
        server.advance(SECOND);
        Self {
            server,
            random,
            account,
            has_inputs,
            backups: Vec::new(),
            paused: Vec::new(),
            published: 0,
            rollbacks: 0,
        }
    }

    fn step(&mut self) {
        self.server.shuffle_speeds();
        match self.random.below(100) {
            0..35 => {
                let subjects = &["o.a", "s.a", "s.a", "b.a"][..if self.has_inputs { 4 } else { 1 }];
                self.published += 1;
                self.server
                    .put(self.random.pick(subjects), &self.published.to_string());
            }
            35..50 => {
                let name = if self.has_inputs && self.random.chance(40) {
                    "S"
                } else {
                    "O"
                };
                self.backups
                    .push((name, Box::new(back_up(&mut self.server, name))));
            }
            50..65 if self.rollbacks < ROLLBACKS_MAX => self.roll_back(),
            65..72 => self.pause_or_resume(),
            72..77 => self.server.crash(),
            77..85 if self.paused.is_empty() => self.check(),
            _ => self
                .server
                .advance(self.random.pick(&[1, 200, 4000, 12_000]) * MILLISECOND),
        }
    }

    fn roll_back(&mut self) {
        self.rollbacks += 1;
        if !self.has_inputs && self.random.chance(15) {
            self.server.api("STREAM.DELETE.O", Value::Null);
            self.server.add_stream("O", json!({"subjects": ["o.a"]}));
        } else if self.random.chance(10) {
            self.server.api("STREAM.DELETE.S", Value::Null);
            self.server.add_stream("S", json!({}));
        } else if !self.backups.is_empty() {
            let index = self.random.below(self.backups.len() as u64) as usize;
            let (name, restore) = &self.backups[index];
            self.server
                .note(format_args!("backup {index} replaces {name}"));
            restore(&mut self.server);
        }
    }

    fn pause_or_resume(&mut self) {
        self.server.use_account(self.account);
        if self.paused.is_empty() {
            for name in ["M", "T"] {
                self.paused.push(Box::new(back_up(&mut self.server, name)));
                self.server
                    .api(&format!("STREAM.DELETE.{name}"), Value::Null);
            }
        } else {
            self.paused
                .drain(..)
                .for_each(|restore| restore(&mut self.server));
        }
        self.server.use_account("A");
    }

    /// Checks that each copy has all present messages, unless it is a mirror with an error.
    fn check(&mut self) {
        self.server.advance(30 * SECOND);
        let present = self.server.payloads("O");
        self.server.use_account(self.account);
        let info = self.server.api("STREAM.INFO.M", Value::Null);
        let has_stopped = info["mirror"]["error"].is_object();
        assert!(!has_stopped || self.rollbacks > 0, "{info}");
        for name in &["T", "M"][..if has_stopped { 1 } else { 2 }] {
            let copies = self.server.payloads(name);
            let different = BTreeSet::from_iter(&copies);
            assert!(
                present.iter().all(|it| different.contains(it)),
                "{name} skips some of {present:?}: {copies:?}"
            );
            let may_double = *name == "M" && self.has_inputs;
            assert!(
                may_double || different.len() == copies.len(),
                "{name} doubles: {copies:?}"
            );
        }
        self.server.use_account("A");
    }
}

#[test]
fn copies_skip_and_double_nothing_whichever_backup_is_restored() {
    // In the last history, a crash comes before the first copy, and a delivery before its answer.
    for seed in (0..gnatsd_tiers::seeds(40, 1000)).chain([4648]) {
        println!("seed {seed}");
        let mut history = History::new(seed);
        (0..30).for_each(|_| history.step());
        if !history.paused.is_empty() {
            history.pause_or_resume();
        }
        history.check();
    }
}
