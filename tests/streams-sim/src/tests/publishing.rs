//! Checks of published messages, rollups, republishing and subject transforms.

use super::*;

fn with_header(name: &str, value: &str) -> Message {
    Message::new("s.a", "x").with(&format!("Nats-{name}"), value)
}

#[test]
fn refused_message_uses_no_sequence_and_no_id() {
    let mut server = with_stream(json!({}));
    server.fill([1]);
    for (name, value, code) in [
        ("Expected-Stream", "T", 10060),
        ("Expected-Last-Sequence", "2", 10071),
        ("Expected-Last-Subject-Sequence", "0", 10071),
        ("Expected-Last-Msg-Id", "other", 10070),
        ("Rollup", "sub", 10111),
        ("TTL", "5s", 10166),
        ("Incr", "+1", 10168),
        ("Batch-Id", "b", 10174),
        ("Schedule", "@at 2100-01-01T00:00:00Z", 10188),
    ] {
        assert_eq!(
            server.code(with_header(name, value).with("Nats-Msg-Id", "id")),
            code,
            "{name}"
        );
    }
    assert_eq!(server.store(with_header("Msg-Id", "id")), 2);
    server.crash();
    assert_eq!(server.store(with_header("Expected-Last-Msg-Id", "id")), 3);
}

#[test]
fn id_outlives_a_crash_and_a_purge_but_not_its_window() {
    let mut server = with_stream(json!({}));
    let message = with_header("Msg-Id", "id");
    server.store(message.clone());
    server.crash();
    server.api("STREAM.PURGE.S", Value::Null);
    server.advance(119 * SECOND);
    let duplicate = json!({"stream": "S", "seq": 1, "duplicate": true});
    assert_eq!(server.request(message.clone()).json(), duplicate);
    assert_eq!(
        server.code(message.clone().with("Nats-Expected-Last-Sequence", 0)),
        10071
    );
    server.advance(2 * SECOND);
    assert_eq!(server.store(message), 2);
}

#[test]
fn request_sees_the_messages_before_it() {
    let mut server = with_stream(json!({"no_ack": true}));
    for count in 1..=30 {
        let inbox = server.ask(Message::new("s.a", ""));
        assert_eq!(server.state("S")["messages"], count);
        assert_eq!(server.texts(inbox), NOTHING);
    }
}

#[test]
fn rollup_replaces_a_subject_or_the_stream() {
    let mut server = with_stream(json!({"allow_rollup_hdrs": true}));
    server.fill([1]);
    server.put("s.b", "2");
    server.store(with_header("Rollup", "sub"));
    assert_eq!(server.payloads("S"), ["2", "x"]);
    server.store(with_header("Rollup", "all"));
    assert_eq!(server.payloads("S"), ["x"]);
}

#[test]
fn sealed_stream_refuses_all_changes() {
    let mut server = with_stream(json!({}));
    server.fill([1]);
    server.update(json!({"sealed": true}));
    server.crash();
    assert_eq!(server.code(Message::new("s.a", "")), 10109);
    assert_eq!(
        server.code(Message::api("STREAM.PURGE.S", &Value::Null)),
        10109
    );
    assert_eq!(
        server.code(Message::api("STREAM.MSG.DELETE.S", &json!({"seq": 1}))),
        10109
    );
}

#[test]
fn republished_message_waits_for_its_commit_and_names_its_predecessor() {
    let mut server = with_stream(json!({"republish": {"src": "s.a", "dest": "copy.a"}}));
    let inbox = server.subscribe("copy.>");
    server.set_disk_hanging(true);
    for (subject, payload) in [("s.a", "1"), ("s.b", "2"), ("s.a", "3")] {
        server.send(&Message::new(subject, payload));
    }
    assert_eq!(server.texts(inbox), NOTHING);
    server.set_disk_hanging(false);
    let copies = server.received(inbox);
    assert_eq!(texts(&copies), ["1", "3"]);
    let names = [
        "Nats-Stream",
        "Nats-Subject",
        "Nats-Sequence",
        "Nats-Last-Sequence",
    ];
    assert_eq!(
        names.map(|name| copies[1].header(name).unwrap()),
        ["S", "s.a", "3", "1"]
    );
}

#[test]
fn transform_changes_the_stored_subject() {
    let transform = json!({"src": "s.*.*", "dest": "t.{{wildcard(2)}}.{{wildcard(1)}}"});
    let mut server = with_stream(json!({"subject_transform": transform}));
    server.put("s.a.b", "");
    server.put("s.c", "");
    let info = server.api("STREAM.INFO.S", json!({"subjects_filter": ">"}));
    assert_eq!(info["state"]["subjects"], json!({"t.b.a": 1, "s.c": 1}));
}

#[test]
fn accounts_have_their_own_streams() {
    let mut server = with_stream(json!({}));
    server.fill([1]);
    assert_eq!(server.stream_code("S", json!({})), 0);
    assert_eq!(server.stream_code("S", json!({"max_msgs": 1})), 10058);
    assert_eq!(server.stream_code("T", json!({"subjects": ["s.*"]})), 10065);
    server.use_account("B");
    assert_eq!(server.request(Message::new("s.a", "")).text(), "503");
    server.add_stream("S", json!({}));
    server.fill([2]);
    server.crash();
    assert_eq!(server.payloads("S"), ["2"]);
    server.use_account("other");
    assert_eq!(server.stream_code("S", json!({})), 10039);
}

#[test]
fn stream_refuses_batches_that_it_does_not_allow() {
    let mut server = Server::default();
    let config = stream_config("S", json!({}));
    let create =
        |level| Message::api("STREAM.CREATE.S", &config).with("Nats-Required-Api-Level", level);
    assert_eq!(server.code(create(5)), 10185);
    assert_eq!(server.code(create(4)), 0);
    let info = server.api("STREAM.INFO.S", Value::Null);
    assert_eq!(info["cluster"], json!({"leader": "simulated"}));
    assert_eq!(
        server.code(Message::new("s.a", "").with("Nats-Batch-Id", "x")),
        10174
    );
    let mut fast = Message::new("s.a", "");
    fast.reply = "inbox.id.10.ok.1.0.$FI".to_owned();
    let inbox = server.subscribe("inbox.>");
    server.send(&fast);
    assert_eq!(server.received(inbox)[0].json()["error"]["err_code"], 10205);
    assert_eq!(server.put("s.a", ""), 1);
}

#[test]
fn error_for_deleting_a_missing_message_depends_on_the_storage() {
    for (storage, code) in [("file", 10057), ("memory", 10043)] {
        let mut server = with_stream(json!({"storage": storage}));
        server.fill([1]);
        server.api("STREAM.MSG.DELETE.S", json!({"seq": 1}));
        for sequence in [1, 2] {
            let request = Message::api("STREAM.MSG.DELETE.S", &json!({"seq": sequence}));
            assert_eq!(server.code(request), code);
        }
    }
}
