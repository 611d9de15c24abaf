//! The stores of three killed members, in the directories `n0` to `n2` of one sample.
//!
//! | stream | state at the kill |
//! | --- | --- |
//! | `SHARED` | Three replicas. Its last message and an open delivery are only in shared logs. |
//! | `LOG` | Two replicas. Its last messages and an open delivery are only in their own logs. |
//! | `MEMORY` | It has no group, so the catalogue has its consumers. |
//! | `MOVE` | It moves from `n0` to `n2`, which was killed when it had its first file. |
//! | `S` | It is in doubt, because two volumes of nats-server had different streams `S`. |
//!
//! All sizes are those of a real server, because the layout of a log depends on them.

use std::path::Path;

use gnatsd_streams::interface::Nanos;
use gnatsd_streams::simulated::SimulatedDisk;
use serde_json::{Value, json};

use super::{DESCRIPTION, add_files, describe_streams, load, names};
use crate::client::{Client, consumer_request, stream_config};
use crate::members::{Members, hosts};
use crate::message::Message;
use crate::server::{MILLISECOND, SECOND, Settings};

/// The streams with two replicas. With the catalogue and `SHARED`, they write five logs at once.
const PAIRS: [&str; 3] = ["LOG", "DELETED1", "DELETED2"];

/// Time after the start of the recording by which all members are killed.
pub(crate) const END: Nanos = 100 * SECOND;

/// Time after which the open deliveries return.
pub(crate) const ACK_WAIT: Nanos = 40 * SECOND;

/// Runs `work` on three stopped members, whose clocks are `delay` after the default time.
pub(crate) fn with_members<T>(delay: Nanos, work: impl FnOnce(&mut Members) -> T) -> T {
    // With the same seed, a member would draw the ids of the recording again.
    let seed = 1 + delay.cast_unsigned();
    let mut settings = Settings {
        seed,
        ..Settings::default()
    };
    settings.start += delay;
    settings.options.accounts.remove("B");
    let mut stacks = Vec::new();
    work(&mut Members::new(hosts(seed, 3, &mut stacks), 3, settings))
}

impl Client for Members<'_> {
    fn api(&mut self, subject: &str, body: Value) -> Value {
        insist(self, &Message::api(subject, &body))
    }

    fn request_many(&mut self, message: Message) -> Vec<Message> {
        let number = self.ask(0, message);
        self.run_until(SECOND, |it| !it.calls[number].answers.is_empty());
        self.advance(20 * MILLISECOND);
        self.calls[number].answers.clone()
    }
}

/// Repeats a request until it succeeds, and returns the answer. Panics after 50 attempts.
pub(crate) fn insist(members: &mut Members, request: &Message) -> Value {
    for _ in 0..50 {
        let answer = members.request_many(request.clone()).pop();
        let answer = answer
            .filter(|it| it.status().is_empty())
            .map(|it| it.json());
        match answer {
            Some(answer) if answer["error"].is_null() => return answer,
            _ => members.advance(SECOND / 2),
        }
    }
    panic!("{request:?} fails: {:?}", members.calls.last());
}

/// Returns a message for a stream. Its payload and its id are the name, a blank and the `text`.
pub(crate) fn message(stream: &str, text: &str) -> Message {
    let text = format!("{stream} {text}");
    Message::new(&format!("{}.a", stream.to_lowercase()), &text).with("Nats-Msg-Id", text)
}

/// Returns the next deliveries of the consumer `worker` of a stream.
pub(crate) fn fetch(members: &mut Members, stream: &str, batch: u64) -> Vec<Message> {
    let subject = format!("CONSUMER.MSG.NEXT.{stream}.worker");
    members.request_many(Message::api(&subject, &json!({"batch": batch})))
}

/// Returns the [description](super::describe) of all streams that serve, and the `doubt` of `S`.
pub(crate) fn describe(members: &mut Members) -> Value {
    let mut streams = names(members, "STREAM.NAMES", "streams");
    streams.retain(|it| it != "S");
    // A direct get is not repeated, so it must wait until its stream has a leader.
    for name in &streams {
        members.api(&format!("STREAM.INFO.{name}"), Value::Null);
    }
    let mut all = describe_streams(members, &streams);
    let report = members.report(0, None).and_then(|it| it.cluster);
    let doubts = report.into_iter().flat_map(|it| it.doubts.first);
    doubts.for_each(|it| all[&it.stream]["doubt"] = json!(it.reason));
    all
}

/// Creates a stream with one message and the consumer `worker`. One in memory stays empty.
fn add_stream(members: &mut Members, name: &str, mut config: Value) {
    let is_in_memory = config["storage"] == "memory";
    config["duplicate_window"] = json!(3600 * SECOND);
    members.api(
        &format!("STREAM.CREATE.{name}"),
        stream_config(name, config),
    );
    insist(
        members,
        &consumer_request(name, "worker", json!({"ack_wait": ACK_WAIT})),
    );
    if !is_in_memory {
        insist(members, &message(name, "in a segment"));
    }
}

/// Starts the move, and kills `n2` before it can finish that.
fn interrupt_move(members: &mut Members) {
    let mut config = members.api("STREAM.INFO.MOVE", Value::Null)["config"].take();
    config["placement"] = json!({"tags": ["n2"]});
    members.ask(0, Message::api("STREAM.UPDATE.MOVE", &config));
    let has_begun = (0..10_000).any(|_| {
        members.run_turns(1, SECOND);
        let mut paths = members.machines[2].disk().files().into_keys();
        paths.any(|it| it.contains("/A.MOVE.") && it.ends_with(".replica/log"))
    });
    assert!(has_begun, "the move does not begin");
    members.kill(2, false);
}

/// Lets `SHARED` write its log while the disks are busy with four other logs.
fn crowd_disks(members: &mut Members, round: u64) {
    let end = members.now() + 200 * MILLISECOND;
    members
        .machines
        .iter_mut()
        .for_each(|it| it.disk_busy_until = end);
    let name = format!("deposited{round}");
    members.ask(
        0,
        consumer_request("MEMORY", &name, json!({"max_deliver": round})),
    );
    for stream in PAIRS.into_iter().chain(["SHARED"]) {
        members.ask(0, message(stream, &format!("in a log {round}")));
        members.advance(20 * MILLISECOND);
    }
    members.advance(SECOND / 2);
}

fn record(members: &mut Members) -> SimulatedDisk {
    let go_stores = Path::new(env!("CARGO_MANIFEST_DIR")).join("../it/jetstream/go-stores");
    for (machine, version) in members.machines.iter().zip(["2.11.9", "2.9.10"]) {
        let stream = load(&go_stores.join(version));
        add_files(machine.disk(), "jetstream/A/streams/S/", &stream);
    }
    members.all().for_each(|it| members.start(it));
    members.advance(5 * SECOND);
    let first = json!({"tags": ["n0"]});
    add_stream(members, "SHARED", json!({"num_replicas": 3}));
    add_stream(
        members,
        "MEMORY",
        json!({"storage": "memory", "placement": first}),
    );
    add_stream(members, "MOVE", json!({"placement": first}));
    members.advance(2 * SECOND);
    interrupt_move(members);
    for name in PAIRS {
        add_stream(members, name, json!({"num_replicas": 2}));
    }
    // Each replica writes a checkpoint after a minute.
    members.advance(65 * SECOND);
    // The first round creates the shared logs, and the second one gives `SHARED` its leases.
    (1..=2).for_each(|round| crowd_disks(members, round));
    // This keeps the sample small, because each log has over 72 KiB.
    for name in &PAIRS[1..] {
        members.api(&format!("STREAM.DELETE.{name}"), Value::Null);
    }
    members.advance(SECOND);
    insist(members, &message("SHARED", "in the shared log"));
    for name in ["SHARED", "LOG"] {
        let deliveries = fetch(members, name, 2);
        members.request_many(Message::new(&deliveries[0].reply, "+ACK"));
    }
    let sample = SimulatedDisk::default();
    sample.put(DESCRIPTION, format!("{:#}\n", describe(members)).as_bytes());
    assert!(members.now() < END, "the recording takes too long");
    for member in members.all() {
        members.kill(member, false);
        add_files(
            &sample,
            &format!("n{member}/"),
            members.machines[member].disk(),
        );
    }
    sample
}

/// Returns the files of the killed members, and the [`DESCRIPTION`] from before the kill.
pub fn create() -> SimulatedDisk {
    with_members(0, record)
}
