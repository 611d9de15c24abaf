//! Sources whose last copies nats-server has removed, so that their position is in doubt.

use super::backups::{begin, download, restore, with_state};
use super::*;

/// The name that nats-server gives the consumer for a source of `S`.
const GO_CONSUMER: &str = "JS_SRC_iSAYfije";

/// Returns the configuration of `S`, whose source `O` may be behind the API `far`.
pub(super) fn sources(is_far: bool, start: u64) -> Value {
    let external = is_far.then(|| json!({"api": "far"}));
    json!([{"name": "O", "external": external, "opt_start_seq": start,
        "opt_start_time": time_text(SECOND)}])
}

/// The stream `S` of a server has the source `O`, whose messages 1 to 3 are in doubt. `prepare`
/// changes the server and the stored positions first.
fn with_doubt_after(
    retention: &str,
    is_far: bool,
    prepare: impl FnOnce(&mut Server, &mut Value),
) -> Server {
    with_doubt_and_start(retention, is_far, 0, prepare)
}

/// Works like [`with_doubt_after`] for a source with an `opt_start_seq`.
pub(super) fn with_doubt_and_start(
    retention: &str,
    is_far: bool,
    start: u64,
    prepare: impl FnOnce(&mut Server, &mut Value),
) -> Server {
    let mut server = with_stream(json!({}));
    server.add_stream("O", json!({"retention": retention}));
    server.add_consumer("O", "slow", json!({}));
    let mut request = begin(&mut server);
    let archive = download(&mut server);
    for payload in ["1", "2", "3"] {
        server.put("o.a", payload);
    }
    server.advance(SECOND);
    let end = server.time_of_day();
    let mut positions = match is_far {
        true => json!({"O:Jkm8KtMT > > uncopied": end, "O:Jkm8KtMT > > consumer": 2}),
        false => json!({"O > > uncopied": end, "O > > consumer": 2}),
    };
    server.put("o.a", "4");
    prepare(&mut server, &mut positions);
    let archive = with_state(&archive, |it| it["source_positions"] = positions.clone());
    request["config"]["sources"] = sources(is_far, start);
    assert_eq!(restore(&mut server, &request, &archive), 0);
    server.advance(5 * SECOND);
    server
}

/// Connects the API `far` for some time. It has only the calls for consumers.
pub(super) fn connect(server: &mut Server) {
    connect_through(server, |it| it);
}

/// Works like [`connect`], and lets `change` replace each request, also by its answer.
fn connect_through(server: &mut Server, mut change: impl FnMut(Message) -> Message) {
    let requests = server.subscribe("far.CONSUMER.>");
    for _ in 0..450 {
        for mut request in server.received(requests) {
            request.subject = request.subject.replacen("far", "$JS.API", 1);
            server.send(&change(request));
        }
        server.advance(SECOND / 10);
    }
    server.unsubscribe(requests);
}

/// Returns the JSON of a request, or `null` if it has none.
fn body(request: &Message) -> Value {
    serde_json::from_slice(&request.payload).unwrap_or_default()
}

fn consumers(server: &mut Server) -> Value {
    server.api("CONSUMER.NAMES.O", Value::Null)["consumers"].take()
}

#[test]
fn source_without_a_position_stores_all_messages_from_its_start_on() {
    for case in 0..24 {
        let retention = ["limits", "interest", "workqueue"][case / 8];
        let is_far = case & 1 != 0;
        let start = case & 2;
        let mut server = with_doubt_and_start(retention, is_far, start as u64, |_, positions| {
            let key = if is_far { "O:Jkm8KtMT" } else { "O" };
            positions[format!("{key} > > decided")] = json!(u64::from(case & 4 != 0));
        });
        connect(&mut server);
        server.crash();
        server.put("o.a", "5");
        connect(&mut server);
        let expected = &["1", "2", "3", "4", "5"][start / 2..];
        assert_eq!(server.payloads("S"), expected, "{case}");
        assert_ne!(consumers(&mut server)[0], GO_CONSUMER);
    }
}

#[test]
fn consumer_that_2_9_creates_for_an_update_is_deleted() {
    let mut server = with_doubt_after("workqueue", true, |_, _| {});
    let mut is_deleted = false;
    connect_through(&mut server, |request| {
        is_deleted |= request
            .subject
            .ends_with(&format!("DELETE.O.{GO_CONSUMER}"));
        match body(&request)["action"] == "update" {
            true => Message::new(&request.reply, r#"{"config": {}}"#),
            false => request,
        }
    });
    assert!(is_deleted);
    assert_eq!(server.payloads("S"), ["1", "2", "3", "4"]);
}

#[test]
fn source_follows_an_origin_that_is_created_anew_before_the_first_contact() {
    for start in [0, 2] {
        let mut server = with_doubt_and_start("workqueue", true, start, |server, positions| {
            let time = server.time_of_day();
            *positions = json!({"O:Jkm8KtMT > >": 4, "O:Jkm8KtMT > > created": time});
        });
        server.api("STREAM.DELETE.O", Value::Null);
        server.add_stream("O", json!({"retention": "workqueue"}));
        connect(&mut server);
        server.put("o.a", "first");
        server.put("o.a", "second");
        connect(&mut server);
        assert_eq!(
            server.payloads("S"),
            ["first", "second"][start as usize / 2..]
        );
    }
}

/// Adds the consumer of a source in nats-server that has copied the messages 1 and 2.
fn add_go_consumer(server: &mut Server) {
    let config = json!({"name": GO_CONSUMER, "deliver_subject": "old", "direct": true,
        "sourcing": true, "ack_policy": "none", "flow_control": true, "idle_heartbeat": SECOND,
        "deliver_policy": "by_start_sequence", "opt_start_seq": 3});
    server.api(
        "CONSUMER.CREATE.O",
        json!({"stream_name": "O", "config": config}),
    );
}

#[test]
fn source_goes_on_with_the_durable_consumer_of_nats_server() {
    for (is_far, names) in [
        (true, json!([GO_CONSUMER, "slow"])),
        (false, json!(["slow"])),
    ] {
        let mut server = with_doubt_after("interest", is_far, |it, _| add_go_consumer(it));
        connect(&mut server);
        server.crash();
        server.put("o.a", "5");
        connect(&mut server);
        assert_eq!(server.payloads("S"), ["3", "4", "5"]);
        assert_eq!(consumers(&mut server), names);
    }
}

#[test]
fn consumer_of_nats_server_goes_back_only_for_the_position_of_a_stored_copy() {
    for (has_copy, expected) in [(false, &["3", "4"][..]), (true, &["2", "3", "4"])] {
        let mut server = with_doubt_after("interest", false, |server, positions| {
            add_go_consumer(server);
            let time = if has_copy { server.time_of_day() } else { 0 };
            *positions = json!({"O > >": 1, "O > > created": time, "O > > consumer": 2});
        });
        assert_eq!(server.payloads("S"), expected);
    }
}

#[test]
fn deleted_copy_takes_along_a_consumer_that_it_could_not_inherit() {
    let mut server = with_doubt_after("interest", false, |server, _| {
        server.add_consumer("O", GO_CONSUMER, json!({}));
    });
    assert_eq!(consumers(&mut server), json!([GO_CONSUMER, "slow"]));
    server.api("STREAM.DELETE.S", Value::Null);
    server.advance(SECOND);
    assert_eq!(consumers(&mut server), json!(["slow"]));
}

#[test]
fn source_that_has_begun_before_its_start_goes_on() {
    let mut server = with_stream(json!({}));
    server.add_stream("O", json!({}));
    let mut request = begin(&mut server);
    let archive = with_state(&download(&mut server), |it| {
        it["source_positions"] = json!({"O > >": 1})
    });
    server.put("o.a", "1");
    request["config"]["sources"] = sources(false, 1000);
    assert_eq!(restore(&mut server, &request, &archive), 0);
    server.restart();
    server.put("o.a", "2");
    server.advance(5 * SECOND);
    assert_eq!(server.payloads("S"), ["2"]);
}
