//! Backups, restores, and the names that a failed import reserves.

use std::io::{Read, Write};

use gnatsd_streams::simulated::Fault;
use snap::read::FrameDecoder;
use snap::write::FrameEncoder;

use super::*;

/// Requests a backup of `S` in small chunks, and returns the request that restores it.
pub(super) fn begin(server: &mut Server) -> Value {
    let request = json!({"deliver_subject": "to", "chunk_size": 1024, "window_size": 1024});
    let answer = server.api("STREAM.SNAPSHOT.S", request);
    json!({"config": answer["config"]})
}

/// Receives the archive, and then deletes the stream.
pub(super) fn download(server: &mut Server) -> Vec<u8> {
    let archive = save(server);
    server.api("STREAM.DELETE.S", Value::Null);
    archive
}

/// Works like [`download`], but keeps the stream.
pub(super) fn save(server: &mut Server) -> Vec<u8> {
    let inbox = server.subscribe("to");
    receive(server, inbox)
}

pub(super) fn receive(server: &mut Server, inbox: Inbox) -> Vec<u8> {
    let mut archive = Vec::new();
    for _ in 0..1000 {
        for chunk in server.received(inbox) {
            if chunk.payload.is_empty() {
                assert_eq!(chunk.status(), "204");
                return archive;
            }
            server.send(&Message::new(&chunk.reply, ""));
            archive.extend(chunk.payload);
        }
    }
    panic!("the backup does not end");
}

/// Sends an archive, and returns the message that ends the restore.
pub(super) fn upload(server: &mut Server, request: &Value, archive: &[u8]) -> Message {
    let answer = server.api("STREAM.RESTORE.S", request.clone());
    let subject = answer["deliver_subject"].as_str().unwrap();
    for chunk in archive.chunks(500) {
        assert_eq!(server.request(Message::new(subject, chunk)).text(), "");
    }
    Message::new(subject, "")
}

pub(super) fn restore(server: &mut Server, request: &Value, archive: &[u8]) -> u64 {
    let end = upload(server, request, archive);
    server.code(end)
}

/// Returns the archive with another `state.json`, which is its first entry.
pub(super) fn with_state(archive: &[u8], change: impl FnOnce(&mut Value)) -> Vec<u8> {
    let mut plain = Vec::new();
    FrameDecoder::new(archive).read_to_end(&mut plain).unwrap();
    let name = plain
        .windows(10)
        .position(|it| it == b"state.json")
        .unwrap();
    let mut values = serde_json::Deserializer::from_slice(&plain[name + 10..]).into_iter();
    let mut state: Value = values.next().unwrap().unwrap();
    change(&mut state);
    let state = state.to_string();
    // The head has the lengths of name, headers and payload, and a time and a sequence of 0.
    let head = [
        10,
        0,
        0,
        0,
        state.len() as u8 | 0x80,
        (state.len() >> 7) as u8,
    ];
    let rest = &plain[name + 10 + values.byte_offset()..];
    let mut encoder = FrameEncoder::new(Vec::new());
    for part in [&plain[..8], &head, b"state.json", state.as_bytes(), rest] {
        encoder.write_all(part).unwrap();
    }
    encoder.into_inner().unwrap()
}

#[test]
fn restored_source_does_not_fetch_its_removed_copies_again() {
    for storage in ["file", "memory"] {
        let mut server = with_stream(json!({"storage": storage, "sources": [{"name": "T"}]}));
        server.add_stream("T", json!({}));
        server.put("t.a", "old");
        server.advance(10 * SECOND);
        assert_eq!(server.api("STREAM.PURGE.S", Value::Null)["purged"], 1);
        let request = begin(&mut server);
        let archive = download(&mut server);
        assert_eq!(restore(&mut server, &request, &archive), 0);
        server.put("t.a", "new");
        server.advance(10 * SECOND);
        assert_eq!(server.payloads("S"), ["new"], "{storage}");
    }
}

#[test]
fn restored_consumer_goes_on_where_it_was() {
    for storage in ["file", "memory"] {
        let mut server = with_stream(json!({"storage": storage}));
        server.fill(1..=300);
        server.add_consumer("S", "C", json!({}));
        let delivered = server.fetch("S.C", 2);
        server.acknowledge(&delivered[1], "+ACK");
        let (state, request) = (server.state("S"), begin(&mut server));
        let archive = download(&mut server);
        assert_eq!(restore(&mut server, &request, &archive), 0);
        assert_eq!(server.state("S"), state);
        assert_eq!(
            server.code(Message::api("STREAM.RESTORE.S", &request)),
            10130
        );
        server.advance(31 * SECOND);
        assert_eq!(texts(&server.fetch("S.C", 2)), ["1", "3"]);
    }
}

#[test]
fn value_that_is_replaced_during_a_backup_is_not_missing() {
    let mut server = with_stream(json!({"max_msgs_per_subject": 1}));
    server.put("s.a", "old");
    server.put("s.b", "other");
    let request = begin(&mut server);
    server.put("s.a", "new");
    let archive = download(&mut server);
    assert_eq!(restore(&mut server, &request, &archive), 0);
    assert_eq!(server.payloads("S"), ["other", "new"]);
}

#[test]
fn backup_waits_for_its_subscriber_and_for_acknowledgements() {
    let mut server = with_consumer(500, json!({}));
    let wildcard = server.subscribe("*");
    begin(&mut server);
    assert_eq!(server.texts(wildcard), NOTHING);
    let inbox = server.subscribe("to");
    server.advance(SECOND);
    assert_eq!(server.received(inbox).len(), 1);
    server.advance(11 * SECOND);
    assert_eq!(server.texts(inbox), ["408 No Flow Response"]);
}

#[test]
fn failed_restore_leaves_nothing() {
    let mut server = with_stream(json!({}));
    server.put("s.a", &"x".repeat(9000));
    let (request, archive) = (begin(&mut server), download(&mut server));
    let before = server.disk().files();
    assert_eq!(restore(&mut server, &request, &archive[..99]), 10062);
    upload(&mut server, &request, &archive);
    server.crash();
    upload(&mut server, &request, &archive);
    server.restart();
    server.reload(|options| options.max_storage = 5000);
    assert_eq!(restore(&mut server, &request, &archive), 10047);
    upload(&mut server, &request, &archive);
    assert_eq!(server.stream_code("S", json!({})), 10058);
    server.advance(11 * SECOND);
    assert!(server.disk().files().keys().eq(before.keys()));
    assert_eq!(server.report().usage.storage, 0);
    assert_eq!(server.stream_code("S", json!({})), 0);
}

#[test]
fn interrupted_restore_gives_the_whole_stream_within_its_limits_or_none() {
    let mut server = with_consumer(3, json!({}));
    let (mut request, archive) = (begin(&mut server), download(&mut server));
    request["config"]["max_msgs_per_subject"] = json!(2);
    for step in 0.. {
        let mut server = Server::default();
        let end = upload(&mut server, &request, &archive);
        server.disk().plan(Fault::Kill, step);
        let is_confirmed = server.try_request(end).is_some();
        server.crash();
        if is_confirmed || server.report().usage.streams > 0 {
            assert_eq!(server.payloads("S"), ["2", "3"]);
        }
        if is_confirmed {
            return assert!(step > 5);
        }
    }
}

#[test]
fn name_of_a_stream_that_cannot_be_imported_is_reserved_until_its_deletion() {
    let mut server = Server::default();
    server.disk().put("jetstream/A/streams/S/meta.key", b"key");
    for _ in 0..2 {
        server.restart();
        assert_eq!(server.stream_code("S", json!({})), 10194);
    }
    server.api("STREAM.DELETE.S", Value::Null);
    server.crash();
    assert_eq!(server.stream_code("S", json!({})), 0);
}
