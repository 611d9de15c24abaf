//! The stored positions of the sources of released versions, which every later version must read.
//!
//! A sample has the store of one server for each [`Case`]. Each origin is behind the API `far`, so
//! a position stays as it is until a test connects that.

use std::collections::{BTreeMap, BTreeSet};

use gnatsd_streams::simulated::SimulatedDisk;

use super::backups::{receive, with_state};
use super::format::{description, part, recorded};
use super::imported_sources::{connect, sources, with_doubt_and_start};
use super::older_volumes::{files_of, start_with};
use super::remote_origins::Site;
use super::rollbacks::back_up;
use super::*;
use crate::sample;

/// The keys of "Progress of a source" in FORMAT.md, without `K` or `*H`. A sample has a number
/// other than 0 for each. In the case `epochs`, 4 to 6 are an epoch, and 7 to 11 are an input.
const NAMES: &str = "K,time,bound,created,exact,root,salt,plain,accepted,newest,left,lost,highest,\
    lead,moved,unswept,start,doubt,uncopied,decided,consumer,0,4,5,6,7,8,9,10,11,12,\
    span 0,span 1,span 2,span 3,span 4,span 5";

/// The key of the source `O` behind the API `far`.
const KEY: &str = "O:Jkm8KtMT > >";

/// Time by which the clock of a nats-server is ahead.
const LEAD: i64 = 99 * SECOND;

/// The stored numbers by their keys.
type Numbers = BTreeMap<String, u64>;

/// A state of a source.
struct Case {
    /// The directory in a sample.
    name: &'static str,
    /// The stream with the source.
    stream: &'static str,
    /// Function that returns a server whose source is in the state to record.
    record: fn() -> Server,
    /// Function that adds messages to the origin of the recorded source, and lets it copy them.
    go_on: fn(Server) -> Server,
    /// Expected payloads of the stream after `go_on`, separated by blanks.
    copies: &'static str,
}

const CASES: [Case; 10] = [
    Case {
        name: "epochs",
        stream: "S",
        record: restored_origin,
        go_on: add_message,
        copies: "1 2 3 4 new",
    },
    Case {
        name: "lost-end",
        stream: "S",
        record: older_origin,
        go_on: add_message,
        copies: "1 2 3 new",
    },
    Case {
        name: "named-consumer",
        stream: "S",
        record: named_consumer,
        go_on: add_message,
        copies: "1 2 new",
    },
    Case {
        name: "removed",
        stream: "S",
        record: removed_source,
        go_on: add_source_again,
        copies: "2 3 new",
    },
    Case {
        name: "waived-doubt",
        stream: "S",
        record: waived_doubt,
        go_on: add_message,
        copies: "2 3 4 new",
    },
    Case {
        name: "decided-doubt",
        stream: "S",
        record: decided_doubt,
        go_on: add_message,
        copies: "4 2 3 new",
    },
    Case {
        name: "undecided-start",
        stream: "S",
        record: || imported(50, &[(" moved", 2)]),
        go_on: add_message,
        copies: "",
    },
    Case {
        name: "void-start",
        stream: "S",
        record: || connected(imported(50, &[("", 4), (" moved", 3)])),
        go_on: add_message,
        copies: "new",
    },
    Case {
        name: "identity",
        stream: "M",
        record: origin_with_identity,
        go_on: play_backup,
        copies: "10 20 30 60 70 40 50 80",
    },
    Case {
        name: "old-nats-server",
        stream: "M",
        record: || play_old_origin(Site::new(), 2),
        go_on: |it| play_old_origin(Site::restarted(it), 3),
        copies: "10 1800000099000000000 1800000199000000000",
    },
];

fn connected(mut server: Server) -> Server {
    connect(&mut server);
    server
}

/// Returns a server whose stream `S` has copied these messages of `O` through its `sources`.
fn with_copies(sources: Value, payloads: &[&str]) -> Server {
    let mut server = with_stream(json!({"sources": sources}));
    server.add_stream("O", json!({}));
    for payload in payloads {
        server.put("o.a", payload);
    }
    connected(server)
}

/// The origin is created anew with a source of its own. It is then restored twice, and the copy has
/// not heard of the second time.
fn restored_origin() -> Server {
    let mut server = with_copies(sources(true, 0), &["1"]);
    server.api("STREAM.DELETE.O", Value::Null);
    server.add_stream("I", json!({}));
    server.add_stream("O", json!({"sources": [{"name": "I"}]}));
    server.put("i.a", "2");
    connect(&mut server);
    let restore = back_up(&mut server, "O");
    for payload in ["3", "4"] {
        server.put("i.a", payload);
        connect(&mut server);
        restore(&mut server);
    }
    server
}

/// The origin has started on a volume that lacks its last two messages.
fn older_origin() -> Server {
    let mut server = with_copies(sources(true, 0), &["1"]);
    let older = files_of(&server, "O");
    server.put("o.a", "2");
    server.put("o.a", "3");
    server.advance(SECOND);
    start_with(&mut server, &[("O", &older)]);
    connected(server)
}

fn named_consumer() -> Server {
    let consumer = json!({"name": "C", "deliver_subject": "feed"});
    let source = json!([{"name": "O", "external": {"api": "far"}, "consumer": consumer}]);
    let mut server = with_copies(source, &["1", "2"]);
    let feed = json!({"ack_policy": "flow_control", "deliver_subject": "feed"});
    server.add_consumer("O", "C", feed);
    connect(&mut server);
    // The source accepts the new floor of its consumer at its next request.
    server.restart();
    connected(server)
}

fn removed_source() -> Server {
    let mut server = with_copies(sources(true, 2), &["1", "2", "3"]);
    server.update(json!({}));
    server
}

/// An import has found the position 1, and the source may fetch the messages in doubt.
fn waived_doubt() -> Server {
    with_doubt_and_start("limits", true, 0, |server, positions| {
        positions[KEY] = json!(1);
        positions[format!("{KEY} created")] = json!(server.time_of_day());
        positions[format!("{KEY} doubt")] = json!(1);
        positions[format!("{KEY} decided")] = json!(1);
    })
}

/// The source has skipped the messages in doubt, and an operator has then set a start among them.
fn decided_doubt() -> Server {
    let mut server = connected(imported(0, &[("", 3), (" doubt", 3)]));
    server.restart();
    server.update(json!({"sources": sources(true, 2)}));
    server
}

/// Returns a server with an imported source that has a `start`, and these stored `numbers`.
fn imported(start: u64, numbers: &[(&str, u64)]) -> Server {
    with_doubt_and_start("limits", true, start, |_, positions| {
        let entries = numbers.iter().map(|it| (format!("{KEY}{}", it.0), it.1));
        *positions = entries.collect();
    })
}

/// The source has read two histories of a stream on a nats-server that tells its identity.
fn origin_with_identity() -> Server {
    let mut site = Site::new();
    site.play_successor(0, &[10, 20, 30, 40, 50], 2);
    let mut site = Site::restarted(site.server);
    site.play_successor(1, &[10, 20, 30, 60, 70], 5);
    site.server
}

fn play_backup(server: Server) -> Server {
    let mut site = Site::restarted(server);
    site.play_successor(2, &[10, 20, 30, 40, 50, 80], 6);
    site.server
}

/// Plays a nats-server before 2.14 with `count` messages, and then crashes the server.
fn play_old_origin(mut site: Site, count: usize) -> Server {
    let time = Settings::default().start + LEAD;
    site.play_old_origin(&[10, time, time + 100 * SECOND][..count], LEAD);
    site.server.crash();
    site.server
}

fn add_message(server: Server) -> Server {
    let mut server = connected(server);
    server.put("o.a", "new");
    server.advance(SECOND);
    server
}

fn add_source_again(mut server: Server) -> Server {
    server.update(json!({"sources": sources(true, 2)}));
    add_message(server)
}

fn journal(server: &Server, stream: &str) -> Vec<u8> {
    let mut files = files_of(server, stream).into_iter();
    files.find(|it| it.0.ends_with("/journal")).unwrap().1
}

/// Finds the entries with tag 6 in a part of a journal. This does not depend on the decoder of the
/// server, which could change together with the encoder.
fn numbers_in(bytes: &[u8]) -> Numbers {
    let entry = |start: usize| {
        let [6, length, rest @ ..] = &bytes[start..] else {
            return None;
        };
        let (key, rest) = rest.split_at_checked(usize::from(*length))?;
        let key = str::from_utf8(key).ok()?;
        let is_key =
            key.contains(":Jkm8KtMT") || (key.starts_with('*') && key.find(' ') == Some(9));
        let varint = &rest[..=rest.iter().position(|it| *it < 0x80).filter(|_| is_key)?];
        let add = |number: u64, byte: &u8| number << 7 | u64::from(byte & 0x7f);
        Some((key.to_owned(), varint.iter().rev().fold(0, add)))
    };
    (0..bytes.len()).filter_map(entry).collect()
}

/// Updates a stream, and returns the numbers in the batch with the new definition.
fn rewrite(server: &mut Server, stream: &str, description: &str) -> Numbers {
    let mut config = server.api(&format!("STREAM.INFO.{stream}"), Value::Null)["config"].take();
    config["description"] = json!(description);
    server.api(&format!("STREAM.UPDATE.{stream}"), config);
    let journal = journal(server, stream);
    let mut windows = journal.windows(description.len());
    numbers_in(
        &journal[windows
            .rposition(|it| it == description.as_bytes())
            .unwrap()..],
    )
}

/// Updates a stream until its journal is one small batch, and returns the numbers in that.
fn shorten_journal(server: &mut Server, stream: &str) -> Numbers {
    let numbers = (0..20).find_map(|round| {
        let numbers = rewrite(server, stream, &format!("recorded {round}"));
        (journal(server, stream).len() < 8192).then_some(numbers)
    });
    numbers.expect("a snapshot")
}

/// Returns the numbers that the server has understood. A batch with a definition does not show
/// that, because it also repeats unknown keys. A backup and an ordinary batch do not.
fn understood(server: &mut Server, stream: &str) -> Numbers {
    let inbox = server.subscribe("to");
    server.api(
        &format!("STREAM.SNAPSHOT.{stream}"),
        json!({"deliver_subject": "to"}),
    );
    let mut numbers = Numbers::new();
    with_state(&receive(server, inbox), |it| {
        numbers = serde_json::from_value(it["source_positions"].clone()).unwrap();
    });
    let end = journal(server, stream).iter().rposition(|it| *it != 0);
    let sequence = server.put(&format!("{}.a", stream.to_lowercase()), "");
    server.api(
        &format!("STREAM.MSG.DELETE.{stream}"),
        json!({"seq": sequence}),
    );
    numbers.extend(numbers_in(&journal(server, stream)[end.unwrap()..]));
    numbers
}

/// Returns the stores of killed servers. The description has their last times and their numbers.
fn create() -> SimulatedDisk {
    let sample = SimulatedDisk::default();
    let mut all = json!({});
    for case in CASES {
        let mut server = (case.record)();
        server.stop();
        // With small sizes, a snapshot soon replaces a journal.
        let settings = Settings {
            seed: 1,
            start: server.now(),
            size_divisor: 16_384,
            ..Settings::default()
        };
        let mut server = Server::on_disk(server.disk().clone(), settings);
        server.advance(SECOND);
        let streams = server.api("STREAM.NAMES", Value::Null)["streams"].take();
        for stream in streams.as_array().unwrap().iter().filter_map(Value::as_str) {
            let numbers = shorten_journal(&mut server, stream);
            if stream == case.stream {
                all[case.name]["numbers"] = json!(numbers);
            }
        }
        all[case.name]["time"] = json!(server.now());
        server.kill();
        sample::add_files(&sample, &format!("{}/", case.name), server.disk());
    }
    sample.put(sample::DESCRIPTION, format!("{all:#}\n").as_bytes());
    sample
}

/// Checks one case of a sample, and returns its numbers other than 0.
fn check_case(sample: &SimulatedDisk, case: &Case, expected: &Value) -> Numbers {
    let Case { name, stream, .. } = case;
    let open = || {
        let settings = Settings {
            seed: 2,
            start: expected["time"].as_i64().unwrap() + SECOND,
            ..Settings::default()
        };
        Server::on_disk(part(sample, &format!("{name}/")), settings)
    };
    let mut numbers: Numbers = serde_json::from_value(expected["numbers"].clone()).unwrap();
    let mut server = open();
    let written = rewrite(&mut server, stream, "rewritten");
    for (key, number) in &numbers {
        assert_eq!(written.get(key), Some(number), "{name}: {key} is rewritten");
    }
    numbers.retain(|_, number| *number != 0);
    // The server reads the keys of a removed source only when that returns.
    if !numbers.contains_key(&format!("{KEY} start")) {
        let understood = understood(&mut server, stream);
        for (key, number) in &numbers {
            assert_eq!(
                understood.get(key),
                Some(number),
                "{name}: {key} is understood"
            );
        }
    }
    let copies = (case.go_on)(open()).payloads(stream);
    assert_eq!(copies.join(" "), case.copies, "{name}");
    numbers
}

/// Checks all cases of a sample, and that they have each kind of key.
fn check(sample: &SimulatedDisk) {
    let mut names = BTreeSet::new();
    for (name, expected) in description(sample).as_object().unwrap() {
        let case = CASES.iter().find(|it| it.name == name).unwrap();
        for key in check_case(sample, case, expected).into_keys() {
            let name = key.split_once(' ').unwrap().1;
            names.insert(name.replace("> > ", "").replace("> >", "K"));
        }
    }
    for name in NAMES.split(',') {
        assert!(names.contains(name), "no source has a number for {name}");
    }
}

#[test]
fn sources_of_all_releases_keep_their_positions() {
    recorded("sources").iter().for_each(check);
}

/// With a new directory in `GNATSD_WRITE_SOURCES`, this also records the sample there.
#[test]
fn sources_of_this_version_keep_their_positions() {
    let sample = create();
    if let Some(directory) = std::env::var_os("GNATSD_WRITE_SOURCES") {
        sample::save(&sample, directory.as_ref()).unwrap();
    }
    check(&sample);
}
