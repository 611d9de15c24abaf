//! The stores of released versions, which every later version must open.

use std::fs;
use std::path::Path;

use gnatsd_streams::simulated::SimulatedDisk;

use super::crashes::crash_everywhere;
use super::*;
use crate::history::is_packed;
use crate::sample;

fn load(root: &Path, directory: &Path, disk: &SimulatedDisk) {
    for path in fs::read_dir(directory)
        .unwrap()
        .map(|it| it.unwrap().path())
    {
        if path.is_dir() {
            load(root, &path, disk);
        } else {
            disk.put(
                path.strip_prefix(root).unwrap().to_str().unwrap(),
                &fs::read(&path).unwrap(),
            );
        }
    }
}

/// Compares two values. A later version may have more fields.
fn assert_contains(actual: &Value, expected: &Value, path: &str) {
    let Some(fields) = expected.as_object() else {
        return assert_eq!(actual, expected, "{path}");
    };
    for (name, value) in fields {
        assert_contains(&actual[name], value, &format!("{path}/{name}"));
    }
}

/// Compares a sample with its description, and checks the state that only later events show.
fn check(disk: SimulatedDisk) {
    let expected: Value = serde_json::from_slice(&disk.files()[sample::DESCRIPTION]).unwrap();
    let written = versions(&disk);
    let mut server = sample::open(disk);
    for _ in 0..2 {
        server.advance(SECOND);
        assert_contains(&sample::describe(&mut server), &expected, "");
        server.restart();
    }
    assert_eq!(
        versions(server.disk()),
        written,
        "a start raises no version"
    );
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

fn version(server: &Server, stream: &str) -> u8 {
    let mut files = server.disk().files().into_iter();
    let journal =
        files.find(|(path, _)| path.contains(&format!(".{stream}.")) && path.ends_with("journal"));
    journal.unwrap().1[8]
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
fn version_changes_together_with_the_configuration() {
    let prepare = |server: &mut Server| {
        server.add_stream("S", json!({}));
        server.fill(1..=2);
        let config = stream_config("S", json!({"allow_atomic": true}));
        server.ask(Message::api("STREAM.UPDATE.S", &config));
    };
    crash_everywhere(prepare, |server| {
        let is_updated = server.api("STREAM.INFO.S", Value::Null)["config"]["allow_atomic"] == true;
        assert_eq!(version(server, "S"), 1 + u8::from(is_updated));
        assert_eq!(server.payloads("S"), ["1", "2"]);
    });
}

#[test]
fn stores_of_all_releases_open_with_their_content() {
    let stores = Path::new(env!("CARGO_MANIFEST_DIR")).join("stores");
    let stores = Vec::from_iter(fs::read_dir(stores).unwrap().map(|it| it.unwrap().path()));
    assert!(!stores.is_empty());
    for store in stores {
        let disk = SimulatedDisk::default();
        load(&store, &store, &disk);
        check(disk);
    }
}

#[test]
fn store_of_this_version_opens_with_its_content() {
    let server = sample::open(sample::create());
    for (expected, names) in [(1, "MIRROR SOURCE"), (2, "JOBS SUMS TICKS"), (3, "BUSY")] {
        for name in names.split(' ') {
            assert_eq!(version(&server, name), expected, "{name}");
        }
    }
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
