//! The stores of released versions, which every later version must open.

use std::fs;
use std::path::Path;

use gnatsd_streams::simulated::SimulatedDisk;

use super::*;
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
    let expected = serde_json::from_slice(&disk.files()[sample::DESCRIPTION]).unwrap();
    let mut server = sample::open(disk);
    for _ in 0..2 {
        server.advance(SECOND);
        assert_contains(&sample::describe(&mut server), &expected, "");
        server.restart();
    }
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
