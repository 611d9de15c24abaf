//! Mirrors and sources that read through a consumer which a user has created.

use super::rollbacks::back_up;
use super::*;

fn feed(name: &str) -> Value {
    json!({"ack_policy": "flow_control", "deliver_subject": format!("to.{name}"),
        "max_ack_pending": 4})
}

fn origin(name: &str) -> Value {
    json!({"name": "S", "consumer": {"name": name, "deliver_subject": format!("to.{name}")}})
}

fn error_code(server: &mut Server, call: &str, body: &Value) -> Value {
    let request = Message::new(&format!("$JS.API.{call}"), body.to_string());
    server.request(request).json()["error"]["err_code"].take()
}

#[test]
fn queue_keeps_each_job_until_it_is_copied_once() {
    for retention in ["workqueue", "interest"] {
        let mut server = with_stream(json!({"retention": retention}));
        server.add_consumer("S", "T", feed("T"));
        let mut copy =
            json!({"name": "T", "sources": [origin("T")], "max_msgs": 2, "discard": "new"});
        server.fill(1..=5);
        server.add_stream("T", copy.clone());
        server.advance(60 * SECOND);
        assert_eq!(server.payloads("S"), ["3", "4", "5"]);
        copy["max_msgs"] = json!(-1);
        copy["allow_direct"] = json!(true);
        server.api("STREAM.UPDATE.T", copy);
        for number in 6..=7 {
            server.fill([number]);
            server.crash();
        }
        server.advance(5 * SECOND);
        assert_eq!(server.payloads("T"), ["1", "2", "3", "4", "5", "6", "7"]);
        assert_eq!(server.payloads("S"), NOTHING);
        server.api("STREAM.DELETE.T", Value::Null);
        server.advance(60 * SECOND);
        assert_eq!(
            server.api("CONSUMER.NAMES.S", Value::Null)["consumers"],
            json!(["T"])
        );
    }
}

#[test]
fn idle_copies_notice_a_restore_whose_consumer_counts_like_theirs() {
    let mut server = with_stream(json!({}));
    server.add_consumer("S", "T", feed("T"));
    server.add_consumer("S", "M", feed("M"));
    let restore = back_up(&mut server, "S");
    server.add_stream("T", json!({"sources": [origin("T")]}));
    server.add_stream("M", json!({"mirror": origin("M")}));
    server.fill(1..=2);
    server.advance(5 * SECOND);
    server.restart();
    server.advance(5 * SECOND);
    restore(&mut server);
    server.fill(3..=5);
    server.advance(10 * SECOND);
    assert_eq!(server.payloads("T"), ["1", "2", "3", "4", "5"]);
    assert_eq!(server.payloads("M"), ["1", "2"]);
    assert!(server.api("STREAM.INFO.M", Value::Null)["mirror"]["error"].is_object());
}

#[test]
fn source_reports_a_missing_consumer_and_leaves_an_unsuitable_one_alone() {
    let mut server = with_stream(json!({}));
    server.add_stream("T", json!({"sources": [origin("T")]}));
    server.fill([1]);
    let inbox = server.subscribe("to.T");
    for code in [10014, 10217] {
        server.advance(10 * SECOND);
        let info = server.api("STREAM.INFO.T", Value::Null);
        assert_eq!(info["sources"][0]["error"]["err_code"], code);
        server.add_consumer("S", "T", json!({"deliver_subject": "to.T"}));
    }
    assert_eq!(server.texts(inbox), ["1"]);
    assert_eq!(server.payloads("T"), NOTHING);
}

#[test]
fn settings_that_would_have_no_effect_are_refused() {
    let mut server = with_stream(json!({}));
    for (key, value, code) in [
        ("deliver_subject", json!(""), 10218),
        ("max_ack_pending", json!(-1), 10220),
        ("ack_wait", json!(1), 10221),
        ("max_deliver", json!(1), 10222),
    ] {
        let mut body = json!({"stream_name": "S", "config": feed("T")});
        body["config"][key] = value;
        assert_eq!(error_code(&mut server, "CONSUMER.CREATE.S", &body), code);
    }
    for (key, value, code) in [
        ("opt_start_seq", json!(2), 10215),
        ("name", json!("other"), 10216),
        ("filter_subject", json!("s.a"), 10215),
        (
            "consumer",
            json!({"name": "T", "deliver_subject": "to.*"}),
            10215,
        ),
        (
            "subject_transforms",
            json!([{"src": "s.a", "dest": "b"}]),
            10216,
        ),
    ] {
        let mut body = json!({"name": "T", "sources": [origin("T")]});
        let mut second = origin("T");
        if code == 10215 {
            body["sources"][0] = origin("other");
        }
        second[key] = value;
        body["sources"].as_array_mut().unwrap().push(second);
        assert_eq!(error_code(&mut server, "STREAM.CREATE.T", &body), code);
    }
}

#[test]
fn mirror_learns_of_a_quick_restore_before_its_next_copy() {
    let mut server = with_stream(json!({"retention": "workqueue"}));
    server.add_consumer("S", "M", feed("M"));
    server.add_stream("M", json!({"mirror": origin("M")}));
    server.fill([1]);
    server.advance(5 * SECOND);
    back_up(&mut server, "S")(&mut server);
    for number in 2..=3 {
        server.fill([number]);
        server.advance(5 * SECOND);
        server.restart();
    }
    assert_eq!(server.payloads("M"), ["1", "2", "3"]);
}

#[test]
fn restored_copy_moves_its_consumer_back_if_the_policy_allows_that() {
    for (policy, expected) in [("all", &["1", "2", "3"][..]), ("new", &["1", "3"])] {
        let mut server = with_stream(json!({}));
        let mut config = feed("T");
        config["deliver_policy"] = json!(policy);
        server.add_consumer("S", "T", config);
        server.add_stream("T", json!({"sources": [origin("T")]}));
        server.fill([1]);
        server.advance(5 * SECOND);
        let restore = back_up(&mut server, "T");
        server.fill([2]);
        server.advance(5 * SECOND);
        restore(&mut server);
        server.fill([3]);
        server.advance(5 * SECOND);
        assert_eq!(server.payloads("T"), expected);
    }
}

#[test]
fn restored_copy_goes_back_to_a_start_time_and_later_lets_the_owner_skip() {
    let mut server = with_stream(json!({}));
    server.fill([0]);
    server.advance(SECOND);
    let mut config = feed("T");
    config["deliver_policy"] = json!("by_start_time");
    config["opt_start_time"] = json!(time_text(server.time_of_day()));
    server.add_consumer("S", "T", config);
    server.add_stream("T", json!({"sources": [origin("T")], "max_msg_size": 200}));
    server.advance(SECOND);
    let restore = back_up(&mut server, "T");
    for payload in ["1", &"large".repeat(50), "2"] {
        server.put("s.a", payload);
    }
    server.advance(5 * SECOND);
    restore(&mut server);
    server.advance(5 * SECOND);
    server.crash();
    server.api("CONSUMER.RESET.S.T", json!({"seq": 4}));
    server.advance(10 * SECOND);
    assert_eq!(server.payloads("T"), ["1", "2"]);
}

/// Returns a server whose stream `T` reads an origin that the test plays, and its resets.
fn with_far_origin() -> (Server, Inbox) {
    let mut server = Server::default();
    let requests = server.subscribe("far.CONSUMER.RESET.S.T");
    let mut source = origin("T");
    source["external"] = json!({"api": "far"});
    server.add_stream("T", json!({"sources": [source]}));
    (server, requests)
}

#[test]
fn copy_doubts_only_its_first_floor_after_a_start() {
    let (mut server, requests) = with_far_origin();
    // The owner skips to 3 and to 5. The last floor shows that the copy is on an older volume.
    for (restarts, next, rewound) in [
        (false, 3, None),
        (false, 5, None),
        (true, 5, None),
        (true, 9, Some(5)),
    ] {
        if restarts {
            server.crash();
        }
        let request = server.received(requests).pop().unwrap();
        let info = json!({"config": feed("T"), "reset_seq": next});
        server.send(&Message::new(&request.reply, info.to_string()));
        let second = server.received(requests).pop();
        assert_eq!(second.and_then(|it| it.json()["seq"].as_u64()), rewound);
        server.advance(11 * SECOND);
    }
}

#[test]
fn copy_that_goes_back_passes_what_the_owner_has_skipped_in_its_absence() {
    let mut server = with_stream(json!({}));
    server.add_consumer("S", "T", feed("T"));
    server.add_stream("T", json!({"sources": [origin("T")]}));
    server.fill([1]);
    server.advance(5 * SECOND);
    let restore = back_up(&mut server, "T");
    server.api("STREAM.UPDATE.T", json!({"name": "T"}));
    server.fill(2..=4);
    for sequence in [3, 4] {
        server.api("CONSUMER.RESET.S.T", json!({"seq": sequence}));
        server.crash();
    }
    back_up(&mut server, "S")(&mut server);
    restore(&mut server);
    server.advance(5 * SECOND);
    assert_eq!(server.payloads("T"), ["1", "4"]);
}

#[test]
fn backlog_arrives_despite_a_second_subscriber_and_the_policy_last_per_subject() {
    let mut server = with_stream(json!({}));
    let mut config = feed("T");
    config["deliver_policy"] = json!("last_per_subject");
    config["filter_subject"] = json!("s.a");
    server.put("s.a", "0");
    server.put("s.a", "1");
    server.add_consumer("S", "T", config);
    server.subscribe("to.T");
    server.put("s.a", "2");
    server.put("s.a", "3");
    server.add_stream("T", json!({"sources": [origin("T")]}));
    server.advance(5 * SECOND);
    assert_eq!(server.payloads("T"), ["1", "2", "3"]);
}

#[test]
fn times_tell_which_messages_the_successor_of_a_nats_server_stream_has_kept() {
    let (mut server, requests) = with_far_origin();
    for (identity, times) in [
        ("original", [10, 20]),
        ("restored", [10, 30]),
        ("restored", [10, 30]),
        ("between1", [10, 25]),
        ("between1", [10, 25]),
        ("new-copy", [10, 25]),
        ("created2", [40, 50]),
        ("created2", [40, 50]),
        ("returned", [35, 50]),
        ("returned", [35, 50]),
    ] {
        if identity == "new-copy" {
            back_up(&mut server, "T")(&mut server);
            server.advance(SECOND);
            continue;
        }
        let request = server.received(requests).pop().unwrap();
        let info = json!({"config": feed("T"), "reset_seq": 1}).to_string();
        server.send(&Message::new(&request.reply, info).with("Nats-Stream-Identity", identity));
        server.settle();
        for (sequence, time) in (1..).zip(times) {
            let mut delivery = Message::new("to.T", time.to_string());
            delivery.reply = format!("$JS.ACK.S.T.1.{sequence}.{sequence}.{time}.0@s.a");
            server.send(&delivery);
        }
        server.advance(11 * SECOND);
    }
    assert_eq!(
        server.payloads("T"),
        ["10", "20", "30", "25", "40", "50", "35"]
    );
}

#[test]
fn older_volume_goes_back_in_a_successor_until_it_meets_a_copied_message() {
    let (mut server, requests) = with_far_origin();
    // The second stream has other messages from the sequence 99 on, and has confirmed them.
    for (identity, mut next, later) in [("original", 98, 0), ("restored", 101, 1000)] {
        let mut request = server.received(requests).pop();
        while let Some(reset) = request {
            next = reset.json()["seq"]
                .as_u64()
                .filter(|it| *it > 0)
                .unwrap_or(next);
            assert!(next > 50, "the consumer goes back too far");
            let info = json!({"config": feed("T"), "reset_seq": next}).to_string();
            server.send(&Message::new(&reset.reply, info).with("Nats-Stream-Identity", identity));
            server.settle();
            for (number, sequence) in (1..).zip(next.max(98)..=100) {
                let time = sequence + if sequence < 99 { 0 } else { later };
                let mut delivery = Message::new("to.T", time.to_string());
                delivery.reply = format!("$JS.ACK.S.T.1.{sequence}.{number}.{time}.0@s.a");
                server.send(&delivery);
            }
            request = server.received(requests).pop();
        }
        server.restart();
    }
    assert_eq!(server.payloads("T"), ["98", "99", "100", "1099", "1100"]);
}
