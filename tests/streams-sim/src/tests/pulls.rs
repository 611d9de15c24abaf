//! Pull requests and their statuses.

use super::*;

#[test]
fn body_is_json_a_number_or_empty() {
    let mut server = with_consumer(6, json!({}));
    assert_eq!(server.pulled(Value::Null), ["1"]);
    assert_eq!(server.pulled(json!(2)), ["2", "3"]);
    assert_eq!(server.pulled(json!({"batch": 2})), ["4", "5"]);
}

#[test]
fn delivery_shows_the_stored_subject_but_reaches_only_the_inbox() {
    let mut server = with_consumer(3, json!({}));
    let subscriber = server.subscribe("s.a");
    let message = server.fetch("S.C", 1).remove(0);
    assert_eq!(message.subject, "s.a");
    assert!(message.reply.starts_with("$JS.ACK.S.C.1.1.1.") && message.reply.ends_with(".2"));
    assert_eq!(server.texts(subscriber), NOTHING);
}

#[test]
fn no_wait_ends_with_404_unless_it_expires_later() {
    let mut server = with_consumer(1, json!({}));
    let body = json!({"batch": 2, "no_wait": true});
    assert_eq!(server.pulled(body.clone()), ["1", "404 No Messages"]);
    assert_eq!(server.pulled(body), ["404 No Messages"]);
    let inbox = server.pull(
        "S.C",
        json!({"batch": 2, "no_wait": true, "expires": SECOND}),
    );
    assert_eq!(server.texts(inbox), NOTHING);
    server.advance(SECOND);
    assert_eq!(server.texts(inbox), ["408 Request Timeout"]);
}

#[test]
fn expired_request_reports_its_unused_rest() {
    let mut server = with_consumer(1, json!({}));
    let inbox = server.pull(
        "S.C",
        json!({"batch": 5, "max_bytes": 1000, "expires": SECOND}),
    );
    server.advance(SECOND);
    let messages = server.received(inbox);
    assert_eq!(texts(&messages), ["1", "408 Request Timeout"]);
    let size = ("s.a1".len() + messages[0].reply.len()) as u64;
    assert_eq!(messages[1].number("Nats-Pending-Messages"), Some(4));
    assert_eq!(messages[1].number("Nats-Pending-Bytes"), Some(1000 - size));
}

#[test]
fn max_bytes_ends_a_request_without_spending_a_message() {
    let mut server = with_consumer(3, json!({}));
    let answers = server.pulled(json!({"batch": 3, "max_bytes": 60}));
    assert_eq!(answers, ["1", "409 Message Size Exceeds MaxBytes"]);
    let answers = server.pulled(json!({"batch": 1, "max_bytes": 1000}));
    assert_eq!(answers, ["2", "409 Batch Completed"]);
}

#[test]
fn limits_of_the_consumer_refuse_requests() {
    let limits = json!({"max_batch": 2, "max_expires": SECOND, "max_bytes": 100, "max_waiting": 1});
    let mut server = with_consumer(0, limits);
    for (body, status) in [
        (json!({"batch": 3}), "409 Exceeded MaxRequestBatch of 2"),
        (
            json!({"batch": 1, "expires": 2 * SECOND}),
            "409 Exceeded MaxRequestExpires of 1s",
        ),
        (
            json!({"batch": 1, "max_bytes": 101}),
            "409 Exceeded MaxRequestMaxBytes of 100",
        ),
    ] {
        assert_eq!(server.pulled(body), [status]);
    }
    let body = |heartbeat| json!({"batch": 1, "expires": SECOND, "idle_heartbeat": heartbeat});
    assert!(server.pulled(body(SECOND))[0].starts_with("400 Bad Request"));
    assert_eq!(server.pulled(body(0)), NOTHING);
    assert_eq!(server.pulled(body(0)), ["409 Exceeded MaxWaiting"]);
    assert_eq!(server.pulled(body(SECOND / 2)), NOTHING);
}

#[test]
fn waiting_requests_take_turns() {
    let mut server = with_consumer(0, json!({}));
    let inboxes = [(); 2].map(|()| server.pull("S.C", json!(2)));
    server.advance(3600 * SECOND);
    server.fill(1..=4);
    assert_eq!(inboxes.map(|it| server.texts(it)), [["1", "3"], ["2", "4"]]);
}

#[test]
fn idle_request_gets_heartbeats() {
    let mut server = with_consumer(0, json!({}));
    let body = json!({"batch": 1, "expires": 2500 * MILLISECOND, "idle_heartbeat": SECOND});
    let inbox = server.pull("S.C", body);
    server.advance(5 * SECOND);
    let heartbeat = "100 Idle Heartbeat";
    assert_eq!(
        server.texts(inbox),
        [heartbeat, heartbeat, "408 Request Timeout"]
    );
}

#[test]
fn dead_inbox_costs_no_delivery() {
    let mut server = with_consumer(0, json!({}));
    for number in 1..=30 {
        let dead = server.pull("S.C", json!(5));
        server.unsubscribe(dead);
        server.fill([number]);
        let delivery = server.fetch("S.C", 1)[0].delivery().unwrap();
        assert_eq!((delivery.count, delivery.consumer_sequence), (1, number));
    }
}

#[test]
fn client_that_is_back_pulls_again_and_has_cost_nothing() {
    // In the longer absence, the request expires.
    for (absence, has_job) in [(SECOND, true), (40 * SECOND, true), (10 * SECOND, false)] {
        let mut server = with_consumer(0, json!({"max_waiting": 1}));
        let inbox = server.subscribe("worker");
        let body = json!({"batch": 5, "expires": 30 * SECOND, "idle_heartbeat": 15 * SECOND});
        let mut pull = Message::api("CONSUMER.MSG.NEXT.S.C", &body);
        pull.reply = "worker".to_owned();
        server.send(&pull);
        server.advance(25 * SECOND);
        server.unsubscribe(inbox);
        if has_job {
            server.fill([1]);
            assert_eq!(server.fetch("S.C", 1)[0].delivery().unwrap().count, 1);
        }
        server.advance(absence);
        let inbox = server.subscribe("worker");
        server.advance(100 * MILLISECOND);
        let [status] = &server.received(inbox)[..] else {
            panic!("not one status after {absence} ns");
        };
        assert_eq!(status.status(), "408 Request Timeout");
        assert_eq!(status.number("Nats-Pending-Messages"), Some(5));
    }
}

#[test]
fn inboxes_of_cancelled_pulls_are_limited_and_forgotten() {
    let mut server = with_consumer(0, json!({}));
    let mut pull = Message::api("CONSUMER.MSG.NEXT.S.C", &json!(1));
    let mut cancel = |server: &mut Server, count| {
        for number in 0..count {
            pull.reply = format!("gone.{number}");
            server.send(&pull);
            server.api("CONSUMER.INFO.S.C", Value::Null);
        }
    };
    for (count, absence, kept) in [(3000, SECOND, 1..=1024), (10, 140 * SECOND, 0..=0)] {
        cancel(&mut server, count);
        server.advance(absence);
        let inbox = server.subscribe("gone.*");
        server.advance(SECOND);
        assert!(kept.contains(&server.received(inbox).len()));
        server.unsubscribe(inbox);
    }
}

#[test]
fn deletion_and_stop_end_waiting_requests() {
    for subject in ["CONSUMER.DELETE.S.C", "STREAM.DELETE.S"] {
        let mut server = with_consumer(0, json!({}));
        let inbox = server.pull("S.C", json!(1));
        server.restart();
        assert_eq!(server.texts(inbox), ["409 Server Shutdown"]);
        let inbox = server.pull("S.C", json!(1));
        server.api(subject, Value::Null);
        assert_eq!(server.texts(inbox), ["409 Consumer Deleted"]);
        assert_eq!(server.pulled(json!(1)), ["503"]);
        assert_eq!(
            server
                .request(Message::new("$JS.ACK.S.C.1.1.1.1.0", ""))
                .text(),
            "503"
        );
    }
}

#[test]
fn deliver_policies_select_the_start() {
    let mut server = with_stream(json!({}));
    server.put("s.a", "1");
    server.put("s.b", "2");
    server.advance(SECOND);
    let time = time_text(server.now());
    server.fill(3..=4);
    for (config, expected) in [
        (json!({"deliver_policy": "last"}), "4"),
        (
            json!({"deliver_policy": "last", "filter_subject": "s.b"}),
            "2",
        ),
        (json!({"deliver_policy": "new"}), ""),
        (
            json!({"deliver_policy": "by_start_sequence", "opt_start_seq": 2}),
            "234",
        ),
        (
            json!({"deliver_policy": "by_start_time", "opt_start_time": time}),
            "34",
        ),
        (
            json!({"deliver_policy": "last_per_subject", "filter_subject": "s.*"}),
            "24",
        ),
        (json!({"filter_subjects": ["s.a", "other"]}), "134"),
    ] {
        assert_eq!(
            server.add_consumer("S", "C", config)["num_pending"],
            expected.len()
        );
        server.crash();
        assert_eq!(server.consumer()["num_pending"], expected.len());
        assert_eq!(texts(&server.fetch("S.C", 9)).concat(), expected);
        server.api("CONSUMER.DELETE.S.C", Value::Null);
    }
}

#[test]
fn start_beyond_the_end_survives_a_restart() {
    let start = json!({"deliver_policy": "by_start_sequence", "opt_start_seq": 5});
    let mut server = with_consumer(1, start);
    server.crash();
    assert_eq!(server.consumer()["delivered"]["stream_seq"], 4);
    server.fill(2..=5);
    assert_eq!(server.pulled(json!(9)), ["5"]);
}

#[test]
fn inactivity_starts_after_requests_and_open_messages() {
    let mut server = with_consumer(0, json!({"durable_name": "", "ack_wait": 20 * SECOND}));
    server.pull("S.C", json!(1));
    server.advance(60 * SECOND);
    server.fill([1]);
    server.advance(19 * SECOND);
    assert_eq!(server.state("S")["consumer_count"], 1);
    server.advance(8 * SECOND);
    assert_eq!(server.state("S")["consumer_count"], 0);
}

#[test]
fn request_of_a_dead_inbox_keeps_no_consumer_alive() {
    let mut server = with_consumer(0, json!({"durable_name": ""}));
    let inbox = server.pull("S.C", json!(1));
    server.unsubscribe(inbox);
    server.advance(15 * SECOND);
    assert_eq!(server.state("S")["consumer_count"], 0);
}

#[test]
fn restart_keeps_ephemeral_consumers_and_drops_what_is_in_memory() {
    let mut server = with_consumer(1, json!({"durable_name": ""}));
    server.add_consumer("S", "D", json!({"mem_storage": true}));
    server.add_stream("M", json!({"storage": "memory"}));
    server.stop();
    server.skip(60 * SECOND);
    server.start();
    server.advance(4 * SECOND);
    assert_eq!(
        server.api("STREAM.NAMES", Value::Null)["streams"],
        json!(["S"])
    );
    assert_eq!(
        server.api("CONSUMER.NAMES.S", Value::Null)["consumers"],
        json!(["C"])
    );
}

#[test]
fn pull_survives_a_reconnect_of_its_client() {
    let mut server = with_consumer(0, json!({}));
    let inbox = server.subscribe("work");
    let mut pull = Message::api("CONSUMER.MSG.NEXT.S.C", &json!({"batch": 1}));
    pull.reply = "work".to_owned();
    server.send(&pull);
    server.advance(SECOND);
    server.unsubscribe(inbox);
    server.advance(SECOND);
    let inbox = server.subscribe("work");
    server.fill([1]);
    assert_eq!(server.texts(inbox), ["1"]);
}

#[test]
fn pull_of_a_lost_client_keeps_no_consumer_alive() {
    let mut server = with_consumer(0, json!({"inactive_threshold": 2 * SECOND}));
    let inbox = server.pull("S.C", json!({"batch": 1}));
    server.advance(10 * SECOND);
    server.unsubscribe(inbox);
    server.advance(1900 * MILLISECOND);
    assert_eq!(server.state("S")["consumer_count"], 1);
    server.advance(1200 * MILLISECOND);
    assert_eq!(server.state("S")["consumer_count"], 0);
}

#[test]
fn update_by_name_keeps_a_consumer_durable() {
    let mut server = with_consumer(1, json!({}));
    server.add_consumer("S", "C", json!({"durable_name": "", "max_ack_pending": 7}));
    server.advance(60 * SECOND);
    let config = server.consumer()["config"].take();
    assert_eq!(config["durable_name"], "C");
    assert_eq!(config["max_ack_pending"], 7);
}
