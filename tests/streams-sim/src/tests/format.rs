//! The stores of released versions, which every later version must open.

use std::fs;
use std::path::Path;

use gnatsd_streams::simulated::{Fault, SimulatedDisk};

use super::*;
use crate::history::is_packed;
use crate::sample;

/// Returns the samples in `stores/` of one kind. That is the start of their names up to the last
/// `-`, and is empty for those of a single server.
pub(super) fn recorded(kind: &str) -> Vec<SimulatedDisk> {
    let stores = Path::new(env!("CARGO_MANIFEST_DIR")).join("stores");
    let mut all = Vec::new();
    for entry in fs::read_dir(stores).unwrap().map(Result::unwrap) {
        let name = entry.file_name().into_string().unwrap();
        match name.rsplit_once('-').map_or("", |it| it.0) {
            other if other == kind => all.push(sample::load(&entry.path())),
            "" | "cluster" | "encrypted" | "shared" | "sources" => {}
            _ => panic!("no test opens {name}"),
        }
    }
    assert!(!all.is_empty());
    all
}

/// Returns the [`sample::DESCRIPTION`] of a sample.
pub(super) fn description(disk: &SimulatedDisk) -> Value {
    serde_json::from_slice(&disk.files()[sample::DESCRIPTION]).unwrap()
}

/// Returns the store that [`sample::add_files`] has put into a sample with this `prefix`.
pub(super) fn part(sample: &SimulatedDisk, prefix: &str) -> SimulatedDisk {
    let store = SimulatedDisk::default();
    for (path, content) in sample.files() {
        if let Some(path) = path.strip_prefix(prefix) {
            store.put(path, &content);
        }
    }
    store
}

/// Compares two values. A later version may have more fields.
pub(super) fn assert_contains(actual: &Value, expected: &Value, path: &str) {
    let Some(fields) = expected.as_object() else {
        return assert_eq!(actual, expected, "{path}");
    };
    for (name, value) in fields {
        assert_contains(&actual[name], value, &format!("{path}/{name}"));
    }
}

/// Compares a sample with its description, and checks the state that only later events show.
fn check(disk: SimulatedDisk) {
    let expected = description(&disk);
    let mut server = sample::open(disk);
    for _ in 0..2 {
        server.advance(SECOND);
        assert_contains(&sample::describe(&mut server), &expected, "");
        server.restart();
    }
    assert!(versions(server.disk()).iter().all(|it| *it >= 3));
    assert_eq!(server.state("LOG")["lost"]["msgs"], json!([14]));
    assert_eq!(
        server.store(Message::new("log.id", "").with("Nats-Msg-Id", "once")),
        17
    );
    assert_eq!(server.put("log.odd", "new"), 18);
    server.advance(600 * SECOND);
    for (consumer, expected) in [("LOG.worker", [3, 9, 11]), ("LOG.last", [15, 16, 17])] {
        let deliveries = server
            .fetch(consumer, 3)
            .into_iter()
            .filter_map(|it| it.delivery());
        assert_eq!(Vec::from_iter(deliveries.map(|it| it.sequence)), expected);
    }
    assert_eq!(server.payloads("SOURCE")[1..], ["new"]);
    assert_eq!(server.state("MIRROR")["last_seq"], 18);
    let keys = server.api("STREAM.INFO.KEYS", json!({"subjects_filter": ">"}));
    assert_eq!(
        keys["state"]["subjects"],
        json!({"keys.due": 1, "keys.sum": 1, "keys.text": 2})
    );

    if expected.get("SUMS").is_some() {
        check_version_two(&mut server);
    }
}

/// Returns the versions of all journals.
fn versions(disk: &SimulatedDisk) -> Vec<u8> {
    let journals = disk
        .files()
        .into_iter()
        .filter(|it| it.0.ends_with("journal"));
    journals.map(|(_, content)| content[8]).collect()
}

/// Returns a store whose journals have the versions 1 and 2.
fn sample_of_version_two() -> SimulatedDisk {
    sample::load(&Path::new(env!("CARGO_MANIFEST_DIR")).join("stores/2"))
}

fn check_version_two(server: &mut Server) {
    assert!(server.disk().files().values().any(|file| is_packed(file)));
    let answer = server.request(Message::new("sums.a", "").with("Nats-Incr", 4000));
    assert_eq!(answer.json()["val"], "4321");
    assert_eq!(server.payloads("TICKS"), ["tick"; 3]);
    server.api("STREAM.UPDATE.DEAD", stream_config("DEAD", json!({})));
    server.advance(2 * SECOND);
    let letters = server.read_all("DEAD");
    let reasons = letters
        .iter()
        .filter_map(|it| it.header("Dead-Letter-Reason"));
    assert_eq!(
        Vec::from_iter(reasons),
        ["terminated", "terminated: why", "max_deliver"]
    );
}

#[test]
fn replacement_of_old_journals_survives_a_crash_at_any_step() {
    let sample = sample_of_version_two();
    for operations in (0..).step_by(gnatsd_tiers::by_tier(7, 1)) {
        let disk = sample.clone();
        disk.plan(Fault::Kill, operations);
        let mut server = sample::open(disk);
        server.advance(SECOND);
        if server.is_alive() {
            break;
        }
        server.disk().lose_power();
        check(server.disk().clone());
    }
}

#[test]
fn old_journal_takes_a_purge_on_a_full_disk() {
    let disk = sample_of_version_two();
    for path in disk.files().keys().filter(|it| it.contains("/reserve")) {
        disk.put(path, &[0; 6 << 10]);
    }
    disk.set_capacity(Some(disk.used_bytes()));
    let mut server = sample::open(disk);
    server.api("STREAM.PURGE.KEYS", Value::Null);
    server.crash();
    assert_eq!(server.state("KEYS")["messages"], 0);
}

#[test]
fn stores_of_all_releases_open_with_their_content() {
    recorded("").into_iter().for_each(check);
}

#[test]
fn store_of_this_version_opens_with_its_content() {
    check(sample::create());
}

#[test]
fn stream_without_its_journal_is_reported_and_left_alone() {
    let disk = sample::create();
    let files_of_keys = |disk: &SimulatedDisk| {
        Vec::from_iter(disk.files().into_iter().filter(|it| it.0.contains("KEYS")))
    };
    let (journal, _) = files_of_keys(&disk).pop().unwrap();
    disk.put(&journal, b"");
    let before = files_of_keys(&disk);
    let mut server = sample::open(disk);
    assert_eq!(server.put("log.a", ""), 18);
    assert_ne!(server.stream_code("KEYS", json!({})), 0);
    server.advance(60 * SECOND);
    assert_eq!(server.report().failed_streams, 1);
    assert!(files_of_keys(server.disk()) == before);
    server.api("STREAM.DELETE.KEYS", Value::Null);
    server.add_stream("KEYS", json!({}));
}
