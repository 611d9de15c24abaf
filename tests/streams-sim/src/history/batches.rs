//! A history of atomic batches and counters, whose publisher repeats what was not confirmed.
//!
//! A *unit* is a batch or a single message. The id of a message is `<unit>.<index>`.

use gnatsd_streams::interface::{Durability, Mutant};
use gnatsd_streams::simulated::{Fault, Random};
use serde_json::{Value, json};

use super::Tally;
use crate::client::{atomic_batch, stream_config};
use crate::message::Message;
use crate::router::Inbox;
use crate::server::{SECOND, Server, Settings};

struct Unit {
    messages: Vec<Message>,
    /// The subscription for the answer to the last attempt.
    inbox: Option<Inbox>,
    /// Whether an answer or a reader has shown that the unit is on the disk.
    is_confirmed: bool,
}

/// The stream `S`, and its copy `C`. That is a mirror, or a counter with `S` as its source.
struct History<'a> {
    server: Server,
    random: Random,
    tally: &'a mut Tally,
    config: Value,
    is_counter: bool,
    is_always_synced: bool,
    units: Vec<Unit>,
}

fn id(message: &Message) -> &str {
    message.header("Nats-Msg-Id").expect("an id")
}

fn increment(message: &Message) -> u64 {
    message.number("Nats-Incr").expect("an increment")
}

/// Runs the history of a seed. Panics at a broken promise.
pub(super) fn run(seed: u64, mutant: Option<Mutant>, is_traced: bool, tally: &mut Tally) {
    let mut random = Random::new(seed.rotate_left(24));
    let is_counter = random.chance(50);
    let is_always_synced = random.chance(80);
    let mut settings = Settings {
        seed,
        size_divisor: random.pick(&[512, 4096]),
        mutant,
        is_traced,
        ..Settings::default()
    };
    if !is_always_synced {
        settings.options.durability = Durability::Interval(60 * SECOND);
    }
    let compression = random.pick(&["none", "none", "s2"]);
    let mut history = History {
        server: Server::new(settings),
        config: json!({"allow_msg_counter": is_counter, "compression": compression}),
        random,
        tally,
        is_counter,
        is_always_synced,
        units: Vec::new(),
    };
    history.begin();
    for _ in 0..2 + history.random.below(3) {
        history.round();
    }
    history.finish();
}

impl History<'_> {
    fn count(&mut self, event: &'static str) {
        self.server.note(format_args!("{event}"));
        *self.tally.entry(event).or_default() += 1;
    }

    fn begin(&mut self) {
        self.server.add_stream("S", self.config.clone());
        let copy = match self.is_counter && self.random.chance(60) {
            true => json!({"allow_msg_counter": true, "sources": [{"name": "S"}]}),
            false => json!({"mirror": {"name": "S"}}),
        };
        self.server.add_stream("C", copy);
        // The update in the first round raises the version of the format.
        self.config["allow_atomic"] = true.into();
    }

    fn add_unit(&mut self) {
        let unit = self.units.len();
        // With a sync interval, only batches are safe from a power failure.
        let is_batch = self.random.chance(50) || !self.is_always_synced;
        let count = if is_batch {
            1 + self.random.below(5)
        } else {
            1
        };
        let mut messages = Vec::from_iter((0..count).map(|index| {
            let message = Message::new(self.random.pick(&["s.a", "s.b"]), "")
                .with("Nats-Msg-Id", format!("{unit}.{index}"))
                .with("Padding", "x".repeat(1 + self.random.index(500)));
            match self.is_counter {
                true => message.with("Nats-Incr", 1 + self.random.below(99)),
                false => message,
            }
        }));
        if is_batch {
            messages = atomic_batch(&unit.to_string(), messages);
        }
        self.units.push(Unit {
            messages,
            inbox: None,
            is_confirmed: false,
        });
    }

    /// Sends all units that are not confirmed, without waiting for answers.
    fn send(&mut self) {
        let config = stream_config("S", self.config.clone());
        let update = self.server.ask(Message::api("STREAM.UPDATE.S", &config));
        self.server.run_until(0, |it| it.has_received(update));
        let turns_max = self.random.pick(&[1, 1, 8]);
        for unit in self.units.iter_mut().filter(|it| !it.is_confirmed) {
            let (last, earlier) = unit.messages.split_last().expect("a message");
            earlier.iter().for_each(|it| self.server.send(it));
            unit.inbox = Some(self.server.ask(last.clone()));
            for _ in 0..self.random.below(turns_max) {
                self.server.turn();
            }
        }
    }

    fn round(&mut self) {
        self.server.shuffle_speeds();
        (0..=self.random.below(4)).for_each(|_| self.add_unit());
        let disk = self.server.disk();
        let kind = self.random.below(10);
        match kind {
            0 => disk.set_capacity(Some(disk.used_bytes() + self.random.below(9000))),
            1 => disk.plan(Fault::Write, self.random.below(8)),
            2 => disk.plan(Fault::Sync, self.random.below(6)),
            _ => disk.plan(Fault::Kill, self.random.below(16)),
        }
        self.send();
        self.server.settle();
        self.server.disk().set_capacity(None);
        if kind < 3 {
            self.server.disk().revive();
            self.audit();
        }
        self.server.kill();
        if self.random.chance(80) {
            self.server.disk().lose_power();
        }
        self.server.start();
        self.audit();
    }

    /// Checks that each unit is whole or absent, and returns all messages.
    fn audit(&mut self) -> Vec<Message> {
        let stored = self.server.read_all("S");
        let ids = Vec::from_iter(stored.iter().map(id));
        let mut count = 0;
        for unit in &mut self.units {
            let answers = unit.inbox.take().map(|it| self.server.take(it));
            let is_success = |it: &Message| it.status().is_empty() && it.json()["error"].is_null();
            unit.is_confirmed |= answers.iter().flatten().any(is_success);
            let own = Vec::from_iter(unit.messages.iter().map(id));
            let is_whole = ids.windows(own.len()).any(|it| it == own);
            assert!(is_whole || !unit.is_confirmed, "{own:?} is lost: {ids:?}");
            unit.is_confirmed = is_whole;
            count += usize::from(is_whole) * own.len();
        }
        assert_eq!(count, ids.len(), "a batch is half or double: {ids:?}");
        if self.is_counter {
            check_totals(&stored);
        }
        stored
    }

    fn finish(&mut self) {
        self.send();
        self.server.settle();
        let stored = self.audit();
        assert!(
            self.units.iter().all(|it| it.is_confirmed),
            "a unit is refused"
        );
        self.count(if self.is_counter {
            "exact counters"
        } else {
            "streams of whole batches"
        });
        if self.is_always_synced {
            self.server.advance(SECOND / 2);
            let copies = self.server.read_all("C");
            let content = |it: &Message| (id(it).to_owned(), it.text());
            let contents = |all: &[Message]| Vec::from_iter(all.iter().map(content));
            assert_eq!(contents(&copies), contents(&stored), "the copy differs");
        }
        self.damage(stored.len());
    }

    /// Checks that a changed byte costs no more than its message, even directly after a kill.
    fn damage(&mut self, count: usize) {
        self.server.kill();
        let mut files = Vec::from_iter(self.server.disk().files());
        files.retain(|(path, it)| path.contains(".S.") && path.ends_with(".seg") && !it.is_empty());
        let (path, mut content) = files.swap_remove(self.random.index(files.len()));
        let offset = self.random.index(content.len());
        content[offset] ^= 1;
        self.server.disk().put(&path, &content);
        self.server.start();
        let left = self.server.read_all("S").len();
        assert!(
            left + crate::keys::messages_per_byte() >= count,
            "a byte leaves {left} of {count} messages"
        );
    }
}

/// Checks that each total is the sum of the stored increments. A further one would be repeated by
/// its publisher, and so be added twice.
fn check_totals(stored: &[Message]) {
    let mut sums = [0, 0];
    for message in stored {
        let sum = &mut sums[usize::from(message.header("Nats-Subject") == Some("s.b"))];
        *sum += increment(message);
        assert_eq!(
            message.json()["val"],
            sum.to_string(),
            "total at {}",
            id(message)
        );
    }
}
