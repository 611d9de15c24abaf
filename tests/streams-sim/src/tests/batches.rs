//! Atomic batches. The random histories test them with faults.

use super::*;

fn atomic(mut config: Value) -> Server {
    config["allow_atomic"] = true.into();
    with_stream(config)
}

fn on(subjects: &str) -> Vec<Message> {
    Vec::from_iter(
        subjects
            .chars()
            .map(|it| Message::new(&format!("s.{it}"), it.to_string())),
    )
}

fn part(id: &str, number: u64) -> Message {
    Message::new("s.a", id)
        .with("Nats-Batch-Id", id)
        .with("Nats-Batch-Sequence", number)
}

fn error(answer: Value) -> u64 {
    answer["error"]["err_code"].as_u64().unwrap_or(0)
}

#[test]
fn open_batch_holds_back_nothing_and_ends_without_a_message() {
    let mut server = atomic(json!({}));
    assert_eq!(server.request(part("\"x", 1)).text(), "");
    assert_eq!(server.put("s.a", "plain"), 1);
    let answer = server.request(part("\"x", 2).with("Nats-Batch-Commit", "eob"));
    assert_eq!(
        answer.json(),
        json!({"stream": "S", "seq": 2, "batch": "\"x", "count": 1})
    );
    assert_eq!(
        server.read_all("S")[1].header("Nats-Batch-Commit"),
        Some("1")
    );
}

#[test]
fn refused_batch_changes_nothing() {
    let mut server = atomic(json!({"allow_rollup_hdrs": true}));
    server.put("s.a", "old");
    let first = Message::new("s.a", "")
        .with("Nats-Msg-Id", 1)
        .with("Nats-Rollup", "sub");
    let second = |name: &str, value| Message::new("s.b", "").with(&format!("Nats-{name}"), value);
    let expecting = || second("Expected-Last-Subject-Sequence", "1");
    for (message, code) in [
        (second("Msg-Id", "1"), 10201),
        (second("Expected-Last-Msg-Id", "1"), 10177),
        (second("Expected-Last-Sequence", "2"), 10164),
        (expecting(), 10071),
        (
            expecting().with("Nats-Expected-Last-Subject-Sequence-Subject", "s.*"),
            10164,
        ),
        (second("Rollup", "all"), 10111),
        (Message::new("s.*", "").with("Nats-Rollup", "sub"), 10111),
        (second("Required-Api-Level", "9"), 10185),
    ] {
        assert_eq!(error(server.commit([first.clone(), message])), code);
        assert_eq!(server.payloads("S"), ["old"]);
    }
    assert_eq!(server.commit([first])["seq"], 2);
}

#[test]
fn full_stream_takes_a_batch_only_if_it_replaces_values() {
    for limit in [json!({"max_msgs": 2}), json!({"max_bytes": 280})] {
        let config = json!({"discard": "new", "max_msgs_per_subject": 1});
        let mut server = atomic(crate::client::merged(config, limit));
        assert_eq!(server.commit(on("ab"))["seq"], 2);
        assert_eq!(error(server.commit(on("ac"))), 10077);
        assert_eq!(server.commit(on("baba"))["seq"], 6);
        assert_eq!(server.payloads("S"), ["b", "a"]);
    }
}

#[test]
fn batch_beyond_a_limit_of_storage_is_refused_whole() {
    let mut server = atomic(json!({}));
    server.reload(|it| it.accounts.get_mut("A").unwrap().max_storage = Some(300));
    assert_eq!(error(server.commit(on("abcd"))), 10002);
    server.reload(|it| it.max_storage = 300);
    assert_eq!(error(server.commit(on("abcd"))), 10023);
    assert_eq!(server.commit(on("ab"))["seq"], 2);
}

#[test]
fn interest_stream_keeps_the_wanted_messages_of_a_batch() {
    let mut server = atomic(json!({"retention": "interest"}));
    server.add_consumer("S", "C", json!({"filter_subject": "s.a"}));
    assert_eq!(server.commit(on("babab"))["seq"], 5);
    server.crash();
    assert_eq!(server.payloads("S"), ["a", "a"]);
    assert_eq!(server.put("s.a", ""), 6);
}

#[test]
fn another_stream_stores_the_republished_messages() {
    let mut server = atomic(json!({"republish": {"src": "s.>", "dest": "t.>"}}));
    server.add_stream("T", json!({}));
    server.commit(on("ab"));
    server.settle();
    assert_eq!(server.payloads("T"), ["a", "b"]);
}

#[test]
fn gap_surplus_and_silence_abandon_a_batch() {
    let mut server = atomic(json!({}));
    server.reload(|it| it.limits.batch.max_msgs = 2);
    server.reload(|it| it.limits.batch.max_inflight_per_stream = 2);
    let events = server.subscribe("$JS.EVENT.ADVISORY.STREAM.BATCH_ABANDONED.S");
    server.send(&part("silent", 1));
    server.send(&part("gap", 1));
    assert_eq!(server.code(part("third", 1)), 10210);
    assert_eq!(server.code(part("gap", 3)), 10176);
    assert_eq!(error(server.commit(on("abcd"))), 10199);
    server.advance(10 * SECOND);
    let reasons = server
        .received(events)
        .into_iter()
        .map(|it| it.json()["reason"].take());
    assert_eq!(Vec::from_iter(reasons), ["incomplete", "large", "timeout"]);
    assert_eq!(server.code(part("silent", 2)), 10176);
}

#[test]
fn bytes_of_open_batches_are_limited_for_each_account() {
    let mut server = atomic(json!({}));
    let large = |number: u64| Message {
        payload: vec![0; 8 << 20],
        ..part(&number.to_string(), 1)
    };
    for number in 1..8 {
        assert_eq!(server.request(large(number)).text(), "");
    }
    assert_eq!(server.code(large(8)), 10210);
    server.use_account("B");
    server.add_stream("S", json!({"allow_atomic": true}));
    assert_eq!(server.request(large(8)).text(), "");
}
