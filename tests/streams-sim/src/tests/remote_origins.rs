//! Copying a stream of a nats-server, whose part the test plays.

use super::*;
use crate::client::parse_time;

/// A server whose stream `M` has the source `S` behind the API `far`.
struct Site {
    server: Server,
    requests: Inbox,
    /// The last request for a consumer.
    request: Message,
}

impl Site {
    fn new() -> Self {
        let mut server = Server::default();
        let requests = server.subscribe("far.CONSUMER.CREATE.S");
        server.add_stream(
            "M",
            json!({"sources": [{"name": "S", "external": {"api": "far"}}]}),
        );
        let request = server.received(requests).remove(0);
        Self {
            server,
            requests,
            request,
        }
    }

    fn asks_within(&mut self, seconds: i64) -> bool {
        self.server.advance(seconds * SECOND);
        let request = self.server.received(self.requests).pop();
        request.map(|it| self.request = it).is_some()
    }

    fn config(&self) -> Value {
        self.request.json()["config"].take()
    }

    fn answer(&mut self, body: &Value) {
        self.server
            .send(&Message::new(&self.request.reply, body.to_string()));
        self.server.settle();
    }

    /// Crashes the server. Without an identity, it first asks whether the origin can be reached.
    fn crash(&mut self) {
        self.server.crash();
        assert!(self.asks_within(0));
        assert_eq!(self.config()["deliver_subject"], Value::Null);
        self.answer(&json!({"error": {"err_code": 10090}}));
    }

    fn accept(&mut self) {
        self.answer(&json!({"config": {"sourcing": true, "ack_policy": "flow_control"}}));
    }

    fn deliver(&mut self, reply: &str, payload: &str) {
        let mut message = Message::new(self.config()["deliver_subject"].as_str().unwrap(), payload);
        message.reply = reply.to_owned();
        self.server.send(&message);
        self.server.settle();
    }
}

#[test]
fn source_skips_repeated_messages_and_confirms_after_its_commit() {
    for names in ["S.C", "domain.hash.S.C"] {
        let mut site = Site::new();
        let name = site.config()["name"].take();
        site.accept();
        site.deliver(&format!("$JS.ACK.{names}.1.7.1.99.0@s.a"), "7");
        site.crash();
        assert!(site.asks_within(0));
        assert_eq!(site.config()["name"], name);
        site.accept();
        let flow = format!("$JS.FC.{names}.x");
        let answers = site.server.subscribe(&flow);
        site.server.set_disk_hanging(true);
        site.deliver(&format!("$JS.ACK.{names}.1.7.1.99.1@s.a"), "7");
        site.deliver(&format!("$JS.ACK.{names}.1.8.2.99.0@s.a"), "8");
        site.deliver(&flow, "");
        assert_eq!(site.server.texts(answers), NOTHING);
        site.server.set_disk_hanging(false);
        let answer = site.server.received(answers).remove(0);
        assert_eq!(answer.number("Nats-Last-Stream"), Some(8));
        assert_eq!(answer.number("Nats-Last-Consumer"), Some(2));
        assert_eq!(site.server.payloads("M"), ["7", "8"]);
    }
}

#[test]
fn origin_without_sourcing_gets_acknowledgements() {
    for answer in [json!({"config": {}}), json!({"error": {"err_code": 10025}})] {
        let mut site = Site::new();
        let acknowledgements = site.server.subscribe("$JS.ACK.>");
        let deletions = site.server.subscribe("far.CONSUMER.DELETE.S.*");
        site.deliver("$JS.ACK.S.C.1.1.1.99.0@s.a", "too early");
        assert_eq!(site.server.texts(acknowledgements), ["503"]);
        site.answer(&answer);
        assert!(site.asks_within(0));
        assert_eq!(site.config()["ack_policy"], "explicit");
        assert_eq!(site.server.received(deletions).len(), 1);
        site.server.set_disk_hanging(true);
        site.deliver("$JS.ACK.S.C.1.1.1.99.0@s.a", "1");
        assert_eq!(site.server.texts(acknowledgements), NOTHING);
        site.server.set_disk_hanging(false);
        assert_eq!(site.server.texts(acknowledgements), [""]);
        assert_eq!(site.server.payloads("M"), ["1"]);
    }
}

#[test]
fn consumer_without_sourcing_is_deleted_after_an_outage() {
    let mut site = Site::new();
    site.answer(&json!({"config": {}}));
    assert!(site.asks_within(0));
    site.answer(&json!({"name": "old", "config": {}}));
    assert!(site.asks_within(60));
    let deletions = site.server.subscribe("far.CONSUMER.DELETE.S.old");
    assert!(site.asks_within(30));
    // The origin may have been upgraded meanwhile.
    assert_eq!(site.config()["sourcing"], true);
    site.answer(&json!({"config": {}}));
    assert_eq!(site.server.received(deletions).len(), 1);
}

#[test]
fn source_waits_as_long_as_that_of_nats_server() {
    let mut site = Site::new();
    assert!(!site.asks_within(29));
    assert!(site.asks_within(1));
    site.accept();
    assert!(!site.asks_within(9));
    assert!(site.asks_within(1));
}

#[test]
fn new_connections_end_only_one_silent_attempt() {
    let mut site = Site::new();
    for is_first in [true, false] {
        assert!(!site.asks_within(5));
        site.server.note_connection();
        assert_eq!(site.asks_within(0), is_first);
    }
    site.answer(&json!({"error": {"err_code": 10059}}));
    site.server.note_connection();
    assert!(site.asks_within(0));
    site.accept();
    for _heartbeat in 0..5 {
        site.deliver("", "");
        site.server.note_connection();
        assert!(!site.asks_within(1));
    }
}

#[test]
fn delivery_that_never_arrives_is_an_error() {
    let mut site = Site::new();
    for attempt in 1..=6 {
        site.accept();
        site.deliver("$JS.ACK.S.C.1.2.2.99.0@s.a", "2");
        let info = site.server.api("STREAM.INFO.M", Value::Null);
        assert_eq!(info["sources"][0]["error"].is_object(), attempt == 6);
        assert!(site.asks_within(3));
    }
}

#[test]
fn mirror_that_becomes_a_source_keeps_its_consumer() {
    let mut site = Site::new();
    site.server.api("STREAM.DELETE.M", Value::Null);
    let origin = json!({"name": "S", "external": {"api": "far"}});
    site.server.add_stream("M", json!({"mirror": origin}));
    assert!(site.asks_within(0));
    let name = site.config()["name"].take();
    site.server
        .api("STREAM.UPDATE.M", json!({"name": "M", "sources": [origin]}));
    site.server.crash();
    assert!(site.asks_within(0));
    assert_eq!(site.config()["name"], name);
}

#[test]
fn older_origin_that_is_created_anew_is_copied_from_its_start() {
    let [old, new] = [1, Server::default().now() + 1000 * SECOND].map(time_text);
    // The second origin is restored, and the last one does not answer.
    for (times, start) in [
        (Some([&old, &old]), Some(8)),
        (Some([&new, &old]), Some(8)),
        (Some([&new, &new]), None),
        (None, Some(8)),
    ] {
        let mut site = Site::new();
        let inquiries = site.server.subscribe("far.STREAM.INFO.S");
        site.answer(&json!({"config": {}}));
        assert!(site.asks_within(0));
        site.deliver("$JS.ACK.S.C.1.7.1.99.0@s.a", "7");
        site.crash();
        site.request = site.server.received(inquiries).remove(0);
        if let Some([created, first]) = times {
            let state = json!({"messages": 9, "first_seq": 1, "first_ts": first});
            site.answer(&json!({"config": {}, "created": created, "state": state}));
        }
        assert!(site.asks_within(2));
        assert_eq!(site.config()["opt_start_seq"].as_u64(), start);
    }
}

#[test]
fn source_asks_by_time_where_an_origin_with_another_identity_goes_on() {
    // The origin is restored with all messages or with fewer ones, or it is created anew.
    for (place, start) in [(7, Some(8)), (3, Some(4)), (0, None)] {
        let mut site = Site::new();
        let answer = |site: &mut Site, identity, body: Value| {
            let message = Message::new(&site.request.reply, body.to_string());
            site.server
                .send(&message.with("Nats-Stream-Identity", identity));
            site.server.settle();
        };
        answer(&mut site, "AAAAAAAA", json!({"config": {"sourcing": true}}));
        site.deliver("$JS.ACK.S.C.1.7.1.99.0@s.a", "7");
        site.server.put("m.a", "later");
        assert!(site.asks_within(11));
        site.answer(&json!({"error": {"err_code": 10225}}));
        assert!(site.asks_within(0));
        assert_eq!(
            site.config()["opt_start_time"],
            "1970-01-01T00:00:00.0000001Z"
        );
        answer(
            &mut site,
            "BBBBBBBB",
            json!({"config": {}, "delivered": {"stream_seq": place}}),
        );
        assert!(site.asks_within(0));
        assert_eq!(site.config()["opt_start_seq"].as_u64(), start);
        assert_eq!(
            site.request.header("Nats-Stream-Identity"),
            start.map(|_| "BBBBBBBB")
        );
    }
}

#[test]
fn later_messages_of_a_killed_source_hide_none_of_a_new_origin() {
    let mut site = Site::new();
    let answer = Message::new(&site.request.reply, r#"{"config": {"sourcing": true}}"#);
    site.server
        .send(&answer.with("Nats-Stream-Identity", "AAAAAAAA"));
    site.server.settle();
    site.deliver("$JS.ACK.S.C.1.7.1.99.0@s.a", "7");
    site.deliver("$JS.ACK.S.C.1.8.2.100.0@s.a", "8");
    site.server.crash();
    let killed_at = site.server.time_of_day();
    assert!(site.asks_within(5));
    site.server.put("m.a", "later");
    site.answer(&json!({"error": {"err_code": 10225}}));
    assert!(site.asks_within(0));
    let time = parse_time(site.config()["opt_start_time"].as_str().unwrap());
    assert!((101..=killed_at).contains(&time.unwrap()));
}

#[test]
fn lost_acknowledgements_are_an_error_for_a_work_queue_and_else_renew_the_consumer() {
    for (code, is_late) in [(10084, false), (10090, false), (10084, true)] {
        let mut site = Site::new();
        site.answer(&json!({"config": {}}));
        assert!(site.asks_within(0));
        site.answer(&json!({"name": "old", "config": {}}));
        site.deliver("$JS.ACK.S.C.1.1.1.99.0@s.a", "1");
        for _heartbeat in 0..2 {
            assert!(!site.asks_within(6));
            site.deliver("", "");
        }
        let question = site.server.received(site.requests).remove(0);
        let receipt = Message::new(&question.reply, "");
        if is_late {
            site.server.send(&receipt);
        }
        site.answer(&json!({"error": {"err_code": code}}));
        let has_error = |site: &mut Site| {
            site.server.api("STREAM.INFO.M", Value::Null)["sources"][0]["error"].is_object()
        };
        assert_eq!(has_error(&mut site), code == 10084 && !is_late);
        assert_eq!(site.asks_within(0), code == 10090);
        if code == 10090 {
            assert_eq!(site.config()["opt_start_seq"], 2);
        }
        site.server.send(&receipt);
        assert!(!has_error(&mut site));
    }
}
