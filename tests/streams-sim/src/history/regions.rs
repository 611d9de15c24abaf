//! Random histories of clusters that gateways join, and that compete for names and subjects.

use std::collections::BTreeMap;
use std::ops::Range;

use gnatsd_streams::interface::{Mutant, Nanos};
use gnatsd_streams::simulated::Random;
use serde_json::{Value, json};

use super::world::Tally;
use crate::members::{Members, duration, regions};
use crate::message::Message;
use crate::server::{MILLISECOND, SECOND, Settings};

/// All faults that can be planted between clusters.
pub const REGION_MUTANTS: [Mutant; 1] = [Mutant::RivalsIgnored];

/// The numbers of members in each cluster.
const LAYOUTS: [&[usize]; 6] = [&[3, 2], &[2, 3], &[3, 1], &[1, 1], &[1, 3, 1], &[1, 1, 1]];
const NAMES: [&str; 3] = ["X", "Y", "Z"];
const SUBJECTS: [&str; 3] = ["a", "b", "c"];
const UNAVAILABLE: u64 = 10008;
const NOT_FOUND: u64 = 10059;
const OFFLINE: u64 = 10118;

/// Time in which each waiting request has ended, also one that another cluster has passed on.
const SETTLING_TIME: Nanos = 35 * SECOND;

/// A stream as its info shows it.
#[derive(Clone, Debug, PartialEq)]
struct Found {
    cluster: String,
    subject: String,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Create,
    Update,
    Delete,
    Info,
}

struct World<'a> {
    members: Members<'a>,
    regions: Vec<Range<usize>>,
    random: Random,
    tally: &'a mut Tally,
    /// The streams that existed after the last round.
    streams: BTreeMap<&'static str, Found>,
    /// The requests of this round, with their numbers.
    asked: Vec<(usize, Kind, &'static str)>,
}

fn error_of(answer: &Message) -> u64 {
    match answer.status() {
        "" => answer.json()["error"]["err_code"].as_u64().unwrap_or(0),
        _ => UNAVAILABLE,
    }
}

pub(super) fn run(seed: u64, mutant: Option<Mutant>, is_traced: bool, tally: &mut Tally) {
    let mut random = Random::new(seed.rotate_left(40));
    let mut settings = Settings {
        seed,
        mutant,
        is_traced,
        size_divisor: 1024,
        ..Settings::default()
    };
    settings.options.accounts.remove("B");
    let layout = random.pick(&LAYOUTS);
    let mut stacks = Vec::new();
    let hosts = regions(seed, layout, &mut stacks);
    let mut world = World {
        regions: hosts.regions(),
        members: Members::new(hosts, layout.iter().sum(), settings),
        random,
        tally,
        streams: BTreeMap::new(),
        asked: Vec::new(),
    };
    world.mend();
    for _ in 0..2 + world.random.below(2) {
        match world.random.below(5) {
            0 => world.lose_region(),
            1 => world.move_name(),
            _ => world.compete(),
        }
        world.audit();
    }
}

impl World<'_> {
    fn count(&mut self, event: &'static str) {
        self.members.note(format_args!("EVENT: {event}"));
        *self.tally.entry(event).or_default() += 1;
    }

    fn any(&mut self) -> usize {
        self.random.index(self.members.all().len())
    }

    fn cluster_of(&self, member: usize) -> String {
        self.members.hosts.cluster_name(member)
    }

    /// Returns the only answer to a request, or `None` if it has none.
    fn request(&mut self, member: usize, request: Message) -> Option<Message> {
        let number = self.members.ask(member, request);
        let is_answered = |it: &Members| !it.calls[number].answers.is_empty();
        self.members.run_until(12 * SECOND, is_answered);
        self.members.calls[number].answers.first().cloned()
    }

    /// Returns the answer to a call of the API. Panics unless it has this `error`, or 0 for none.
    #[track_caller]
    fn expect(&mut self, member: usize, call: &str, body: Value, error: u64) -> Value {
        let answer = self.request(member, Message::api(call, &body));
        let found = answer.as_ref().map(error_of);
        assert!(
            found == Some(error),
            "{call} through n{member} gets {answer:?}"
        );
        answer.map(|it| it.json()).unwrap_or_default()
    }

    #[track_caller]
    fn expect_stored(&mut self, member: usize, subject: &str, stream: &str) {
        let mut answer = self.request(member, Message::new(subject, "x"));
        // The interest of a new stream takes another connection than the answer to its creation.
        let is_far = self.streams[stream].cluster != self.cluster_of(member);
        if is_far && answer.iter().any(|it| it.status() == "503") {
            self.members.advance(SECOND / 4);
            answer = self.request(member, Message::new(subject, "x"));
        }
        let is_stored = |it: &Message| error_of(it) == 0 && it.json()["stream"] == stream;
        assert!(
            answer.iter().any(is_stored),
            "{subject} through n{member} gets {answer:?}"
        );
    }

    /// Ends all faults, and waits until each cluster serves and reaches the others.
    fn mend(&mut self) {
        self.members.hosts.unblock();
        self.members.all().for_each(|it| self.members.start(it));
        let end = self.members.now() + 120 * SECOND;
        for member in self.members.all() {
            // A creation needs the answers of all clusters.
            let name = format!("P{member}");
            let config = json!({ "name": name, "subjects": [name], "storage": "memory" });
            for (call, body) in [("CREATE", config), ("DELETE", Value::Null)] {
                let request = Message::api(&format!("STREAM.{call}.{name}"), &body);
                loop {
                    let answer = self.request(member, request.clone());
                    if answer
                        .iter()
                        .any(|it| [0, NOT_FOUND].contains(&error_of(it)))
                    {
                        break;
                    }
                    assert!(
                        self.members.now() < end,
                        "{call} through n{member} gets {answer:?}"
                    );
                    self.members.advance(SECOND / 2);
                }
            }
        }
    }

    fn ask(&mut self, kind: Kind) {
        let (member, name) = (self.any(), self.random.pick(&NAMES));
        let mut config = json!({ "name": name, "subjects": [self.random.pick(&SUBJECTS)] });
        let place = self.any();
        match self.random.below(6) {
            0 if kind == Kind::Create => {
                config["placement"]["cluster"] = self.cluster_of(place).into()
            }
            1 if kind == Kind::Create => config["placement"]["tags"] = json!([format!("n{place}")]),
            2 if kind == Kind::Create => config["num_replicas"] = 2.into(),
            _ => {}
        }
        let (call, body) = match kind {
            Kind::Create => ("CREATE", config),
            Kind::Update => ("UPDATE", config),
            Kind::Delete => ("DELETE", Value::Null),
            Kind::Info => ("INFO", Value::Null),
        };
        let request = Message::api(&format!("STREAM.{call}.{name}"), &body);
        self.asked
            .push((self.members.ask(member, request), kind, name));
    }

    fn strike(&mut self) {
        let (member, other) = (self.any(), self.any());
        let time = self.random.pick(&[5, 300, 3000, 9000]) * MILLISECOND;
        match self.random.below(5) {
            0 if self.members.machines[member].is_alive() => {
                self.members.kill(member, self.random.chance(50))
            }
            1 => self.members.start(member),
            2 => self.members.pause(member, time),
            3 => self.members.isolate(member, time),
            _ => self.members.hosts.block(member, other, duration(time)),
        }
        self.count("faults");
    }

    /// Lets clients of all clusters create, update and delete the same streams at the same time.
    fn compete(&mut self) {
        let (has_faults, has_deletions) = (self.random.chance(60), self.random.chance(50));
        for _ in 0..4 + self.random.below(16) {
            match self.random.below(10) {
                0..5 => self.ask(Kind::Create),
                5 => self.ask(Kind::Update),
                6 | 7 if has_deletions => self.ask(Kind::Delete),
                8 if has_faults => self.strike(),
                _ => self.ask(Kind::Info),
            }
            let turns = self.random.pick(&[0, 0, 5, 50, 500]);
            self.members.run_turns(turns, SECOND);
        }
        let is_answered = |it: &Members| {
            self.asked
                .iter()
                .all(|at| !it.calls[at.0].answers.is_empty())
        };
        let are_answered = self.members.run_until(12 * SECOND, is_answered);
        // Between a deletion and its report, no cluster may answer for the stream.
        assert!(
            are_answered || has_faults || has_deletions,
            "a request gets no answer"
        );
        if has_faults {
            self.mend();
            self.members.advance(SETTLING_TIME);
        }
    }

    /// Deletes a stream, and creates it at once through another member.
    fn move_name(&mut self) {
        let name = self.random.pick(&NAMES);
        let is_free = |it: &&str| self.streams.values().all(|found| found.subject != *it);
        let subject = match self.streams.get(name) {
            Some(found) => found.subject.clone(),
            None => SUBJECTS
                .into_iter()
                .find(is_free)
                .expect("a free subject")
                .to_owned(),
        };
        for _ in 0..3 {
            let [deleter, asker, creator, publisher] = [(); 4].map(|()| self.any());
            let error = self.streams.remove(name).map_or(NOT_FOUND, |_| 0);
            self.expect(
                deleter,
                &format!("STREAM.DELETE.{name}"),
                Value::Null,
                error,
            );
            self.expect(
                asker,
                &format!("STREAM.INFO.{name}"),
                Value::Null,
                NOT_FOUND,
            );
            let config = json!({ "name": name, "subjects": [subject] });
            let info = self.expect(creator, &format!("STREAM.CREATE.{name}"), config, 0);
            let cluster = self.cluster_of(creator);
            assert_eq!(
                info["cluster"]["name"], cluster,
                "the cluster of the creator"
            );
            let found = Found {
                cluster,
                subject: subject.clone(),
            };
            self.streams.insert(name, found);
            self.expect_stored(publisher, &subject, name);
        }
        self.count("moved names");
    }

    /// Kills a whole cluster. The others serve their streams, and keep the names of its own.
    fn lose_region(&mut self) {
        let lost = self.regions[self.random.index(self.regions.len())].clone();
        let loses_power = self.random.chance(50);
        lost.clone()
            .for_each(|it| self.members.kill(it, loses_power));
        self.members.advance(25 * SECOND);
        let cluster = self.cluster_of(lost.start);
        for member in self.members.all().filter(|it| !lost.contains(it)) {
            for (name, found) in self.streams.clone() {
                if found.cluster == cluster {
                    self.expect(member, &format!("STREAM.INFO.{name}"), Value::Null, OFFLINE);
                    self.expect(
                        member,
                        &format!("STREAM.CREATE.{name}"),
                        json!({ "name": name }),
                        OFFLINE,
                    );
                    self.count("offline streams");
                } else {
                    self.expect_stored(member, &found.subject, name);
                    let body = json!({ "stream_name": name, "config": {} });
                    self.expect(member, &format!("CONSUMER.CREATE.{name}"), body, 0);
                    self.count("streams beside a lost cluster");
                }
            }
            self.expect(
                member,
                "STREAM.CREATE.N",
                json!({ "name": "N" }),
                UNAVAILABLE,
            );
        }
        self.mend();
    }

    /// Returns the streams of all clusters. Each request must get exactly one answer.
    fn find_streams(&mut self) -> BTreeMap<&'static str, Found> {
        let mut streams = BTreeMap::new();
        for name in NAMES {
            let member = self.any();
            let number = (self.members).ask(
                member,
                Message::api(&format!("STREAM.INFO.{name}"), &Value::Null),
            );
            self.members.advance(SECOND / 2);
            let answers = &self.members.calls[number].answers;
            assert!(answers.len() == 1, "{name} has the answers {answers:?}");
            if error_of(&answers[0]) != NOT_FOUND {
                let info = answers[0].json();
                let text = |it: &Value| it.as_str().unwrap_or_else(|| panic!("{info}")).to_owned();
                let cluster = text(&info["cluster"]["name"]);
                let subject = text(&info["config"]["subjects"][0]);
                streams.insert(name, Found { cluster, subject });
            }
        }
        streams
    }

    /// Checks the answers of a round against the streams that exist after it.
    fn audit(&mut self) {
        self.members.advance(3 * SECOND);
        let streams = self.find_streams();
        let asked = std::mem::take(&mut self.asked);
        for name in NAMES {
            if asked.iter().any(|it| it.1 == Kind::Delete && it.2 == name) {
                continue;
            }
            let mut cluster = self.streams.get(name).map(|it| it.cluster.clone());
            let mut exists_from = cluster.as_ref().map(|_| 0);
            for (number, kind, _) in asked.iter().filter(|it| it.2 == name) {
                let call = &self.members.calls[*number];
                for answer in &call.answers {
                    let is_known = exists_from.is_some_and(|it| it < call.sent_at);
                    assert!(
                        !is_known || error_of(answer) != NOT_FOUND,
                        "#{number} does not find {name}"
                    );
                    if *kind == Kind::Create && error_of(answer) == 0 {
                        let own = answer.json()["cluster"]["name"].as_str().map(str::to_owned);
                        assert!(
                            cluster.is_none() || cluster == own,
                            "two clusters create {name}"
                        );
                        cluster = own;
                        exists_from = exists_from.or(Some(answer.received_at));
                        *self.tally.entry("creations").or_default() += 1;
                    }
                }
            }
            let found = streams.get(name).map(|it| &it.cluster);
            assert!(
                cluster.is_none() || cluster.as_ref() == found,
                "{name} has left {cluster:?}"
            );
        }
        for subject in SUBJECTS {
            let count = streams.values().filter(|it| it.subject == subject).count();
            assert!(count <= 1, "two streams have {subject}: {streams:?}");
        }
        let names = Vec::from_iter(streams.keys().map(|it| json!(it)));
        for member in self.members.all() {
            let answer = self.expect(member, "STREAM.LIST", Value::Null, 0);
            let infos = answer["streams"].as_array().into_iter().flatten();
            let listed = infos.map(|it| &it["config"]["name"]);
            assert!(
                listed.eq(&names) && answer["missing"].is_null(),
                "n{member} lists {answer}"
            );
        }
        self.streams = streams;
    }
}
