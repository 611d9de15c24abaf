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

/// The stream `S` of a server has the source `O`, whose messages 1 to 3 are in doubt.
fn with_doubt(retention: &str, is_far: bool) -> Server {
    with_doubt_after(retention, is_far, |_, _| {})
}

/// Works like [`with_doubt`], and first lets `prepare` change the server and the stored positions.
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
fn connect_through(server: &mut Server, change: impl FnMut(Message) -> Message) {
    connect_calls(server, "far.CONSUMER.>", change);
}

/// Works like [`connect_through`] for the calls that match a `pattern`.
fn connect_calls(server: &mut Server, pattern: &str, mut change: impl FnMut(Message) -> Message) {
    let requests = server.subscribe(pattern);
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

fn refusal(request: &Message, err_code: u32) -> Message {
    let answer = json!({"error": {"code": 400, "err_code": err_code, "description": "refused"}});
    Message::new(&request.reply, answer.to_string())
}

fn consumers(server: &mut Server) -> Value {
    server.api("CONSUMER.NAMES.O", Value::Null)["consumers"].take()
}

#[test]
fn later_start_fetches_exactly_the_skipped_messages() {
    for case in 0..24 {
        let is_far = case & 4 != 0;
        let mut server = with_doubt(["limits", "interest", "workqueue"][case / 8], is_far);
        connect(&mut server);
        assert_eq!(server.payloads("S"), ["4"]);
        let count = consumers(&mut server).as_array().unwrap().len();
        if case & 1 != 0 {
            server.crash();
        }
        server.update(json!({"sources": sources(is_far, 2)}));
        if case & 2 != 0 {
            server.crash();
        }
        server.put("o.a", "5");
        connect(&mut server);
        server.update(json!({"sources": sources(is_far, 1)}));
        server.restart();
        connect(&mut server);
        assert_eq!(server.payloads("S"), ["4", "2", "3", "5"], "{case}");
        assert_eq!(
            consumers(&mut server).as_array().unwrap().len(),
            count,
            "{case}"
        );
    }
}

#[test]
fn skipped_jobs_stay_in_their_queue_until_a_start_fetches_them() {
    for is_far in [false, true] {
        let mut server = with_doubt_after("workqueue", is_far, |server, _| {
            server.api("CONSUMER.DELETE.O.slow", Value::Null);
        });
        connect(&mut server);
        server.restart();
        connect(&mut server);
        assert_eq!(server.payloads("S"), ["4"]);
        assert_eq!(server.payloads("O"), ["1", "2", "3"]);
        assert_ne!(consumers(&mut server)[0], GO_CONSUMER);
        server.update(json!({"sources": sources(is_far, 2)}));
        connect(&mut server);
        assert_eq!(server.payloads("S"), ["4", "2", "3"]);
        assert_eq!(server.payloads("O"), ["1"]);
    }
}

#[test]
fn source_returns_to_its_start_only_in_a_work_queue() {
    for (retention, expected) in [("workqueue", &["2", "3", "4"][..]), ("limits", &["4"])] {
        let mut server = with_doubt_and_start(retention, false, 2, |_, _| {});
        assert_eq!(server.payloads("S"), expected);
    }
}

/// Answers the request of a source with a waived doubt as an imported work queue does.
fn refuse_jobs_up_to(last: u64, request: Message) -> Message {
    if body(&request)["config"]["metadata"]["_nats.copy.doubt"].is_null() {
        return request;
    }
    let error = json!({"code": 500, "err_code": 10029,
        "description": format!("the origin may have finished its jobs up to {last}")});
    Message::new(&request.reply, json!({"error": error}).to_string())
}

#[test]
fn impossible_sequence_in_a_refusal_is_an_error_and_skips_nothing() {
    let mut server = with_doubt_and_start("workqueue", true, 1, |_, _| {});
    connect_through(&mut server, |it| refuse_jobs_up_to(u64::MAX, it));
    let info = server.api("STREAM.INFO.S", Value::Null);
    assert_eq!(info["sources"][0]["error"]["err_code"], 10029);
    connect(&mut server);
    assert_eq!(server.payloads("S"), ["1", "2", "3", "4"]);
}

#[test]
fn source_that_may_repeat_skips_the_old_jobs_that_its_queue_doubts() {
    for (start, is_waived) in [(1, false), (0, true)] {
        let mut server = with_doubt_and_start("workqueue", true, start, |_, positions| {
            positions["O:Jkm8KtMT > > decided"] = json!(u64::from(is_waived));
        });
        connect_through(&mut server, |it| refuse_jobs_up_to(2, it));
        assert_eq!(server.payloads("S"), ["3", "4"]);
        server.update(json!({"sources": sources(true, 2)}));
        connect(&mut server);
        assert_eq!(server.payloads("S"), ["3", "4", "2"]);
    }
}

#[test]
fn source_with_a_waived_doubt_takes_no_sample_and_skips_nothing() {
    for retention in ["limits", "workqueue"] {
        let mut server = with_doubt_after(retention, true, |_, positions| {
            positions["O:Jkm8KtMT > > decided"] = json!(1);
        });
        connect_through(&mut server, |request| {
            assert_ne!(body(&request)["config"]["headers_only"], true);
            request
        });
        assert_eq!(server.payloads("S"), ["1", "2", "3", "4"]);
    }
}

/// A work queue keeps each job that is confirmed while an unread consumer exists.
#[test]
fn undecided_start_leaves_no_consumer_that_holds_the_jobs_of_a_queue() {
    for start in [2, 50] {
        let mut server = with_doubt_and_start("workqueue", true, start, |server, positions| {
            let limits = json!({"inactive_threshold": 3600 * SECOND});
            let config = json!({"name": "O", "subjects": ["o.>"], "retention": "workqueue",
                "allow_direct": true, "consumer_limits": limits});
            server.api("CONSUMER.DELETE.O.slow", Value::Null);
            assert!(server.api("STREAM.UPDATE.O", config)["error"].is_null());
            positions["O:Jkm8KtMT > > moved"] = json!(2);
        });
        connect(&mut server);
        server.put("o.a", "5");
        connect(&mut server);
        assert_eq!(server.payloads("S").last().unwrap(), "5");
        assert_ne!(server.payloads("O").last().unwrap(), "5");
    }
}

#[test]
fn sample_shows_a_queue_that_would_ignore_sourcing() {
    for start in [0, 2] {
        let mut server = with_doubt_and_start("workqueue", true, start, |_, _| {});
        let mut has_sample = false;
        connect_through(&mut server, |request| {
            let config = &body(&request)["config"];
            assert!(!has_sample || config["sourcing"] != true);
            if config["headers_only"] != true {
                return request;
            }
            has_sample = true;
            let old = json!({"config": {}, "delivered": {"stream_seq": 4}, "num_pending": 0});
            Message::new(&request.reply, old.to_string())
        });
        assert!(has_sample);
        server.put("o.a", "5");
        connect(&mut server);
        assert_eq!(server.payloads("S").last().unwrap(), "5");
    }
}

/// A start by time crashes nats-server 2.9 if a stream in memory has gaps.
#[test]
fn source_finds_its_place_among_gaps_without_a_start_by_time() {
    for retention in ["limits", "interest", "workqueue"] {
        let mut server = with_doubt_after(retention, true, |server, positions| {
            positions["O:Jkm8KtMT > > consumer"] = json!(0);
            for payload in ["5", "6", "7"] {
                server.put("o.a", payload);
            }
            for sequence in [2, 5, 7] {
                server.api("STREAM.MSG.DELETE.O", json!({"seq": sequence}));
            }
        });
        connect_through(&mut server, |request| {
            assert_eq!(body(&request)["config"]["opt_start_time"], Value::Null);
            request
        });
        assert_eq!(server.payloads("S"), ["4", "6"]);
    }
}

/// A nats-server keeps the finished jobs that a sample holds, and drops a backlog that none holds.
#[test]
fn first_sample_suits_the_origin_and_those_of_a_queue_are_deleted() {
    for (storage, retention, policy) in [
        ("file", "workqueue", "by_start_time"),
        ("memory", "workqueue", "new"),
        ("memory", "interest", "by_start_sequence"),
    ] {
        let mut server = with_doubt(retention, true);
        let mut samples = Vec::new();
        let mut deletions = 0;
        connect_calls(&mut server, "far.>", |request| {
            if request.subject.contains("STREAM.INFO") {
                let info = json!({"config": {"storage": storage}});
                return Message::new(&request.reply, info.to_string());
            } else if request.subject.contains("DELETE") {
                deletions += 1;
            } else if body(&request)["config"]["headers_only"] == true {
                samples.push(body(&request)["config"].take());
            }
            request
        });
        assert_eq!(server.payloads("S"), ["4"]);
        assert_eq!(samples[0]["deliver_policy"], policy);
        assert_eq!(
            deletions,
            if retention == "workqueue" {
                samples.len()
            } else {
                0
            }
        );
    }
}

#[test]
fn consumer_that_2_9_creates_for_an_update_is_deleted_before_the_search() {
    let mut server = with_doubt("workqueue", true);
    let mut is_deleted = false;
    connect_through(&mut server, |request| {
        is_deleted |= request
            .subject
            .ends_with(&format!("DELETE.O.{GO_CONSUMER}"));
        assert!(is_deleted || body(&request)["config"]["headers_only"] != true);
        match body(&request)["action"] == "update" {
            true => Message::new(&request.reply, r#"{"config": {}}"#),
            false => request,
        }
    });
    assert_eq!(server.payloads("S"), ["4"]);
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

#[test]
fn sample_from_an_emptied_replica_causes_no_repeat() {
    for (retention, wrong) in ["interest", "workqueue"]
        .into_iter()
        .flat_map(|a| [1..2, 1..3, 2..3].map(|b| (a, b)))
    {
        let mut server = with_doubt(retention, true);
        let mut samples = 0;
        connect_calls(&mut server, "far.>", |request| {
            let is_sample = body(&request)["config"]["headers_only"] == true;
            samples += u32::from(is_sample);
            let empty = json!({"config": {}, "delivered": {"stream_seq": 0}, "num_pending": 0});
            match is_sample && wrong.contains(&samples) {
                true => Message::new(&request.reply, empty.to_string()),
                false => request,
            }
        });
        assert_eq!(server.payloads("S"), ["4"], "{retention} {wrong:?}");
    }
}

#[test]
fn refused_sample_is_an_error_and_decides_nothing() {
    let mut server = with_doubt("limits", true);
    connect_through(&mut server, |request| match &body(&request)["config"] {
        it if it["headers_only"] == true && it["opt_start_seq"] == 1 => refusal(&request, 10026),
        _ => request,
    });
    let info = server.api("STREAM.INFO.S", Value::Null);
    assert_eq!(info["sources"][0]["error"]["err_code"], 10026);
    assert_eq!(server.payloads("S"), NOTHING);
    connect(&mut server);
    assert_eq!(server.payloads("S"), ["4"]);
}

#[test]
fn source_finds_its_place_in_an_origin_that_limits_the_lifetime_of_consumers() {
    for retention in ["limits", "workqueue"] {
        let mut server = with_doubt(retention, true);
        connect_through(
            &mut server,
            |request| match body(&request)["config"]["inactive_threshold"].as_i64() {
                Some(SECOND..) => refusal(&request, 10153),
                _ => request,
            },
        );
        assert_eq!(server.payloads("S"), ["4"]);
    }
}

#[test]
fn start_that_is_removed_and_set_again_fetches_the_skipped_messages() {
    let mut server = with_doubt_and_start("limits", false, 2, |_, _| {});
    for sources in [json!([{"name": "O"}]), sources(false, 2)] {
        server.update(json!({"sources": sources}));
        server.advance(5 * SECOND);
    }
    assert_eq!(server.payloads("S"), ["4", "2", "3"]);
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

#[test]
fn undecided_start_moves_back_to_the_end_of_the_origin() {
    for (start, expected) in [(3, &["3", "4", "5"][..]), (5, &["5"]), (50, &["5"])] {
        let mut server = with_stream(json!({}));
        server.put("s.a", "older than the origin");
        server.advance(SECOND);
        server.add_stream("O", json!({}));
        let mut request = begin(&mut server);
        let archive = with_state(&download(&mut server), |it| {
            it["source_positions"] = json!({"O > > moved": 2})
        });
        for payload in ["1", "2", "3", "4"] {
            server.put("o.a", payload);
        }
        request["config"]["sources"] = sources(false, start);
        assert_eq!(restore(&mut server, &request, &archive), 0);
        server.advance(SECOND);
        server.crash();
        server.put("o.a", "5");
        server.advance(5 * SECOND);
        assert_eq!(server.payloads("S")[1..], *expected);
    }
}
