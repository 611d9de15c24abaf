//! Serving the source of a nats-server, whose part the test plays.

use super::*;

fn request(to: &str, start: u64) -> Message {
    let config = json!({
        "name": "JS_SRC_x", "deliver_subject": to, "direct": true, "sourcing": true,
        "deliver_policy": "by_start_sequence", "opt_start_seq": start,
        "ack_policy": "none", "max_deliver": 1, "flow_control": true, "idle_heartbeat": SECOND,
        "inactive_threshold": 10 * SECOND,
    });
    Message::api(
        "CONSUMER.CREATE.S",
        &json!({"stream_name": "S", "config": config}),
    )
}

impl Server {
    fn start_source(&mut self, to: &str, start: u64) -> Inbox {
        assert_eq!(self.code(request(to, start)), 0);
        let inbox = self.subscribe(to);
        // A subscription right after another change is seen only by the second check of the
        // interest.
        self.advance(MILLISECOND);
        inbox
    }

    /// Returns the payloads that have arrived, and the subject of the flow control behind them.
    fn deliveries(&mut self, inbox: Inbox) -> (Vec<String>, String) {
        let mut messages = self.received(inbox);
        let flow = messages.pop().expect("flow control").reply;
        assert!(flow.starts_with("$JS.FC.S.JS_SRC_x."), "{flow}");
        messages.retain(|it| it.delivery().is_some());
        (texts(&messages), flow)
    }

    fn confirm(&mut self, flow: &str, sequence: u64) {
        self.send(&Message::new(flow, "").with("Nats-Last-Stream", sequence));
        self.advance(200 * MILLISECOND);
    }
}

#[test]
fn only_the_consumer_of_a_source_may_require_level_5() {
    let mut server = with_stream(json!({}));
    let ordinary = consumer_request("S", "C", json!({}));
    for (request, level, code) in [
        (request("to", 1), 6, 10185),
        (request("to", 1), 5, 0),
        (request("to", 1), 4, 0),
        (ordinary, 5, 10185),
    ] {
        assert_eq!(
            server.code(request.with("Nats-Required-Api-Level", level)),
            code
        );
    }
}

#[test]
fn unconfirmed_messages_outlast_an_outage_and_a_crash() {
    for retention in ["workqueue", "interest"] {
        let mut server = with_stream(json!({"retention": retention}));
        assert_eq!(server.code(request("first", 1)), 0);
        server.fill(1..=3);
        let inbox = server.subscribe("first");
        let (payloads, flow) = server.deliveries(inbox);
        assert_eq!(payloads, ["1", "2", "3"]);
        server.confirm(&flow, 1);
        server.unsubscribe(inbox);
        server.crash();
        server.advance(3600 * SECOND);
        server.fill([4]);
        let inbox = server.start_source("second", 3);
        let (payloads, flow) = server.deliveries(inbox);
        assert_eq!(payloads, ["2", "3", "4"]);
        server.confirm(&flow, 4);
        assert_eq!(server.payloads("S"), NOTHING);
    }
}

#[test]
fn origin_asks_again_after_an_answer_without_a_position() {
    let mut server = with_stream(json!({"retention": "workqueue"}));
    server.fill([1]);
    let inbox = server.start_source("to", 1);
    let (_, flow) = server.deliveries(inbox);
    server.send(&Message::new(&flow, ""));
    server.advance(SECOND);
    assert_eq!(server.payloads("S"), ["1"]);
    let (_, flow) = server.deliveries(inbox);
    server.confirm(&flow, 1);
    assert_eq!(server.payloads("S"), NOTHING);
}

#[test]
fn source_takes_no_place_of_a_worker() {
    let mut server = with_stream(json!({"retention": "workqueue", "max_consumers": 1}));
    server.start_source("first", 1);
    server.add_consumer("S", "C", json!({}));
    server.start_source("second", 1);
}

#[test]
fn copies_with_one_name_share_a_stream_with_limits() {
    let mut server = with_stream(json!({}));
    let inboxes = ["first", "second"].map(|to| server.start_source(to, 1));
    server.fill([1]);
    assert_eq!(inboxes.map(|inbox| server.texts(inbox)), [["1"], ["1"]]);
}

#[test]
fn source_learns_that_its_origin_was_created_anew() {
    let mut server = with_stream(json!({"retention": "workqueue"}));
    let answer = server.request(request("to", 1));
    let identity = answer.header("Nats-Stream-Identity").unwrap();
    let again = request("to", 7).with("Nats-Stream-Identity", identity);
    server.restart();
    assert_eq!(server.code(again.clone()), 0);
    server.api("STREAM.DELETE.S", Value::Null);
    server.advance(SECOND);
    server.add_stream("S", json!({"retention": "workqueue"}));
    assert_eq!(server.code(again), 10225);
}

/// Returns the position and the identity that a source has after its request.
fn ask(server: &mut Server, position: u64, identity: &str) -> (Value, String) {
    let request = request("to", position + 1).with("Nats-Stream-Identity", identity);
    let answer = server.request(request);
    let identity = answer.header("Nats-Stream-Identity").unwrap().to_owned();
    (answer.json()["delivered"]["stream_seq"].take(), identity)
}

#[test]
fn source_is_moved_to_the_last_message_that_a_restored_origin_has_kept() {
    for retention in ["limits", "interest"] {
        let mut server = with_stream(json!({"retention": retention}));
        let (_, first) = ask(&mut server, 0, "");
        server.fill(1..=2);
        let older = rollbacks::back_up(&mut server, "S");
        server.fill(3..=5);
        let newer = rollbacks::back_up(&mut server, "S");
        older(&mut server);
        server.fill(6..=9);
        assert_eq!(ask(&mut server, 1, &first).0, 1);
        let (position, second) = ask(&mut server, 5, &first);
        assert_eq!(position, 2);
        assert_ne!(first, second);
        assert_eq!(ask(&mut server, 4, &second).1, second);
        newer(&mut server);
        assert_eq!(ask(&mut server, 4, &second).0, 2);
    }
}

#[test]
fn source_keeps_its_position_only_if_the_origin_has_fetched_the_same_messages() {
    for (retention, position) in [("limits", 2), ("workqueue", 0)] {
        let mut server = Server::default();
        server.add_stream("I", json!({"retention": retention}));
        server.add_stream("S", json!({"subjects": [], "sources": [{"name": "I"}]}));
        let (_, identity) = ask(&mut server, 0, "");
        let origin = rollbacks::back_up(&mut server, "S");
        server.put("i.a", "1");
        server.put("i.a", "2");
        server.advance(SECOND);
        origin(&mut server);
        server.advance(SECOND);
        let ahead = request("to", 9).with("Nats-Stream-Identity", &identity);
        assert_eq!(server.code(ahead), 10045);
        server.put("i.a", "3");
        server.advance(SECOND);
        assert_eq!(ask(&mut server, 2, &identity).0, position);
    }
}

#[test]
fn source_goes_back_for_jobs_that_have_waited_for_the_restore_of_its_origin() {
    let mut server = Server::default();
    server.add_stream("I", json!({"retention": "workqueue"}));
    let mut config = json!({"subjects": [], "sources": [{"name": "I"}]});
    server.add_stream("S", config.clone());
    let (_, identity) = ask(&mut server, 0, "");
    let restore = rollbacks::back_up(&mut server, "S");
    server.put("i.a", "copied");
    server.advance(SECOND);
    config["sources"] = json!([]);
    server.api("STREAM.UPDATE.S", stream_config("S", config));
    server.put("i.a", "waiting");
    server.advance(SECOND);
    restore(&mut server);
    server.advance(SECOND);
    assert_eq!(server.payloads("S"), ["waiting"]);
    assert_eq!(ask(&mut server, 1, &identity).0, 0);
}

#[test]
fn restored_interest_stream_waits_for_its_copy() {
    let mut server = with_stream(json!({"retention": "interest"}));
    let inbox = server.start_source("first", 1);
    server.fill([1]);
    server.deliveries(inbox);
    server.unsubscribe(inbox);
    let backup = backups::begin(&mut server);
    let archive = backups::download(&mut server);
    assert_eq!(backups::restore(&mut server, &backup, &archive), 0);
    server.advance(60 * SECOND);
    server.fill([2]);
    let inbox = server.start_source("second", 1);
    server.advance(20 * MILLISECOND);
    assert_eq!(server.deliveries(inbox).0, ["1", "2"]);
}

#[test]
fn stream_that_turns_to_interest_waits_for_its_copy() {
    let mut server = with_stream(json!({}));
    let inbox = server.start_source("first", 1);
    server.update(json!({"retention": "interest"}));
    server.unsubscribe(inbox);
    server.crash();
    server.advance(60 * SECOND);
    server.fill([1]);
    let inbox = server.start_source("second", 1);
    let (payloads, flow) = server.deliveries(inbox);
    assert_eq!(payloads, ["1"]);
    server.confirm(&flow, 1);
    assert_eq!(server.payloads("S"), NOTHING);
}

#[test]
fn answer_for_another_domain_confirms_nothing() {
    let mut server = with_stream(json!({"retention": "workqueue"}));
    server.fill([1]);
    let inbox = server.start_source("to", 1);
    server.deliveries(inbox);
    server.confirm("$JS.FC.S.JS_SRC_x.other", 1);
    assert_eq!(server.payloads("S"), ["1"]);
}

#[test]
fn limits_for_consumers_do_not_concern_a_source() {
    let mut server = with_stream(json!({"retention": "workqueue"}));
    server.start_source("first", 1);
    let limits = json!({"max_ack_pending": 10, "inactive_threshold": SECOND});
    server.update(json!({"retention": "workqueue", "consumer_limits": limits}));
    server.start_source("second", 1);
}
