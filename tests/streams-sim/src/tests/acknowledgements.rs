//! Acknowledgements, redeliveries and retention.

use super::*;

/// Pulls for a minute, and returns the second of each delivery.
fn delivery_seconds(server: &mut Server) -> Vec<i64> {
    let start = server.now();
    let inbox = server.pull("S.C", json!(100));
    server.advance(60 * SECOND);
    let seconds = |it: &Message| (it.received_at - start + 100 * MILLISECOND) / SECOND;
    server.take(inbox).iter().map(seconds).collect()
}

#[test]
fn ack_wait_repeats_a_message_up_to_max_deliver() {
    let mut server = with_consumer(1, json!({"ack_wait": 2 * SECOND, "max_deliver": 3}));
    assert_eq!(delivery_seconds(&mut server), [0, 2, 4]);
    server.crash();
    assert!(delivery_seconds(&mut server).is_empty());
}

#[test]
fn last_value_of_backoff_repeats() {
    let mut server = with_consumer(
        1,
        json!({"backoff": [SECOND, 5 * SECOND], "max_deliver": 4}),
    );
    assert_eq!(delivery_seconds(&mut server), [0, 1, 6, 11]);
}

#[test]
fn kind_of_acknowledgement_decides_the_next_delivery_also_after_a_crash() {
    for (kind, expected) in [
        ("", None),
        ("+ACK", None),
        ("+OK", None),
        ("+TERM no use", None),
        ("+WPI", Some(10)),
        ("-NAK", Some(0)),
        ("-NAK 3s", Some(3)),
        (r#"-NAK {"delay":20000000000}"#, Some(20)),
    ] {
        for has_crash in [false, true] {
            let mut server = with_consumer(1, json!({"backoff": [10 * SECOND, 40 * SECOND]}));
            let message = server.fetch("S.C", 1).remove(0);
            server.advance(4 * SECOND);
            server.acknowledge(&message, kind);
            if has_crash {
                server.crash();
            }
            assert_eq!(
                delivery_seconds(&mut server).first().copied(),
                expected,
                "{kind}"
            );
        }
    }
}

#[test]
fn next_acknowledges_and_pulls() {
    let mut server = with_consumer(4, json!({}));
    let first = server.fetch("S.C", 1).remove(0);
    let next = server.request_many(Message::new(&first.reply, "+NXT 2"));
    assert_eq!(texts(&next), ["2", "3"]);
    assert_eq!(server.consumer()["ack_floor"]["stream_seq"], 1);
}

#[test]
fn max_ack_pending_holds_back_only_new_messages() {
    let mut server = with_consumer(4, json!({"max_ack_pending": 2}));
    let open = server.fetch("S.C", 2);
    let inbox = server.pull("S.C", json!(9));
    assert_eq!(server.texts(inbox), NOTHING);
    server.acknowledge(&open[1], "-NAK");
    let again = server.received(inbox)[0].delivery().unwrap();
    assert_eq!(
        (again.sequence, again.count, again.consumer_sequence),
        (2, 2, 3)
    );
    server.acknowledge(&open[0], "+ACK");
    assert_eq!(server.texts(inbox), ["3"]);
}

#[test]
fn ack_floor_stops_before_the_oldest_open_message() {
    for (policy, floors) in [("explicit", [0, 2, 3]), ("all", [2, 2, 3])] {
        let mut server = with_consumer(3, json!({"ack_policy": policy}));
        let open = server.fetch("S.C", 3);
        for (index, floor) in [1, 0, 2].into_iter().zip(floors) {
            server.acknowledge(&open[index], "+ACK");
            server.crash();
            assert_eq!(server.consumer()["ack_floor"]["stream_seq"], floor);
        }
    }
}

#[test]
fn confirmed_acknowledgement_counts_although_a_crash_has_undone_its_delivery() {
    let mut server = with_consumer(3, json!({}));
    let open = server.fetch("S.C", 3);
    server.crash();
    let answer = server.try_request(Message::new(&open[1].reply, "+ACK"));
    let is_confirmed = answer.is_some_and(|it| it.status().is_empty());
    server.advance(31 * SECOND);
    assert_eq!(
        server.pulled(json!(9)).concat(),
        if is_confirmed { "13" } else { "123" }
    );
}

#[test]
fn removal_of_open_messages_moves_the_floor() {
    let mut server = with_consumer(4, json!({}));
    server.fetch("S.C", 3);
    server.api("STREAM.PURGE.S", json!({"seq": 3}));
    let info = server.consumer();
    assert_eq!(
        [&info["ack_floor"]["stream_seq"], &info["num_ack_pending"]],
        [2, 1]
    );
}

#[test]
fn message_stays_after_max_deliver_until_a_late_acknowledgement() {
    for retention in ["workqueue", "interest"] {
        let mut server = with_stream(json!({"retention": retention}));
        server.add_consumer("S", "C", json!({"max_deliver": 1}));
        server.fill([1]);
        let message = server.fetch("S.C", 1).remove(0);
        server.advance(60 * SECOND);
        server.crash();
        assert_eq!(server.payloads("S"), ["1"], "{retention}");
        server.acknowledge(&message, "+ACK");
        assert_eq!(server.payloads("S"), NOTHING, "{retention}");
    }
}

#[test]
fn work_queue_demands_disjoint_explicit_consumers() {
    let mut server = with_stream(json!({"retention": "workqueue"}));
    assert_eq!(
        server.consumer_code("C", json!({"ack_policy": "all"})),
        10098
    );
    assert_eq!(
        server.consumer_code("C", json!({"deliver_policy": "new"})),
        10101
    );
    assert_eq!(
        server.consumer_code("C", json!({"filter_subject": "s.a"})),
        0
    );
    assert_eq!(server.consumer_code("D", json!({})), 10099);
    assert_eq!(
        server.consumer_code("D", json!({"filter_subject": "s.*"})),
        10100
    );
}

#[test]
fn change_to_interest_removes_what_no_consumer_needs() {
    let mut server = with_consumer(2, json!({"filter_subject": "s.a"}));
    server.put("s.b", "3");
    let first = server.fetch("S.C", 1).remove(0);
    server.acknowledge(&first, "+ACK");
    server.update(json!({"retention": "interest"}));
    assert_eq!(server.payloads("S"), ["2"]);
}

#[test]
fn message_outlives_a_crashed_consumer_by_ten_seconds() {
    let mut server = with_stream(json!({"retention": "interest"}));
    server.add_consumer("S", "C", json!({"mem_storage": true}));
    server.fill([1]);
    server.crash();
    server.advance(9 * SECOND);
    assert_eq!(server.state("S")["consumer_count"], 0);
    assert_eq!(server.payloads("S"), ["1"]);
    server.advance(2 * SECOND);
    assert_eq!(server.payloads("S"), NOTHING);
}

#[test]
fn lowered_max_deliver_ends_a_queued_message() {
    let mut server = with_consumer(1, json!({}));
    for _ in 0..3 {
        let delivered = server.fetch("S.C", 1).remove(0);
        server.acknowledge(&delivered, "-NAK");
    }
    let advisories = server.subscribe("$JS.EVENT.ADVISORY.CONSUMER.MAX_DELIVERIES.S.C");
    server.add_consumer("S", "C", json!({"max_deliver": 2}));
    assert_eq!(server.received(advisories).len(), 1);
    assert_eq!(server.fetch("S.C", 1), []);
}

#[test]
fn consumer_without_acknowledgements_confirms_none() {
    let mut server = with_consumer(1, json!({"ack_policy": "none"}));
    let delivered = server.fetch("S.C", 1).remove(0);
    assert_eq!(
        server
            .request(Message::new(&delivered.reply, "-NAK"))
            .status(),
        "503"
    );
}

#[test]
fn floor_before_a_given_up_message_survives_a_restart() {
    let mut server = with_consumer(1, json!({"max_deliver": 1}));
    let job = server.fetch("S.C", 1).remove(0);
    server.acknowledge(&job, "-NAK");
    server.crash();
    assert_eq!(server.consumer()["ack_floor"]["consumer_seq"], 0);
}

#[test]
fn acknowledgements_at_a_limit_wait_for_no_sync_and_survive_a_kill() {
    let mut server = with_stream(json!({"max_msgs": 2}));
    server.add_consumer("S", "C", json!({}));
    server.reload(|options| {
        options.durability = gnatsd_streams::interface::Durability::Interval(120 * SECOND)
    });
    let work = |server: &mut Server| {
        for number in 0..40 {
            server.fill([number]);
            let job = server.fetch("S.C", 1).remove(0);
            server.acknowledge(&job, "+ACK");
            server.advance(SECOND / 4);
        }
        server.disk().counts().syncs
    };
    // The first round replaces the journal by one of version 3.
    assert_eq!(work(&mut server), work(&mut server));
    server.kill();
    server.start();
    assert_eq!(server.consumer()["ack_floor"]["stream_seq"], 80);
    assert_eq!(server.payloads("S"), ["38", "39"]);
}

#[test]
fn next_of_another_site_fetches_no_job() {
    let mut server = with_stream(json!({"retention": "workqueue"}));
    server.fill(1..=2);
    server.add_consumer("S", "C", json!({}));
    server.reload(|options| options.site.has_leaves = true);
    assert_eq!(server.pulled(json!(1)), ["1"]);
    server.api("STREAM.MSG.DELETE.S", json!({"seq": 1}));
    let mut next = Message::new("$JS.ACK.S.C.1.1.1.99.0", "+NXT");
    next.reply = "worker".into();
    let worker = server.subscribe("worker");
    server.send(&next);
    assert_eq!(server.texts(worker), NOTHING);
}

#[test]
fn messages_that_are_overdue_together_return_in_their_order() {
    let mut server = with_consumer(3, json!({"ack_policy": "all", "ack_wait": 5 * SECOND}));
    let first = server.fetch("S.C", 3).remove(0);
    server.advance(2 * SECOND);
    server.request(Message::new(&first.reply, "+WPI"));
    server.advance(SECOND);
    server.kill();
    server.skip(10 * SECOND);
    server.start();
    server.advance(SECOND);
    assert_eq!(server.pulled(json!(3)), ["1", "2", "3"]);
}

#[test]
fn all_repeats_the_open_messages_of_a_push_consumer_in_order_before_new_ones() {
    for has_crash in [false, true] {
        let mut server = with_consumer(4, json!({"deliver_subject": "to"}));
        let inbox = server.subscribe("to");
        let open = server.received(inbox);
        server.acknowledge(&open[0], "-NAK 20s");
        server.acknowledge(&open[1], "+ACK");
        server.unsubscribe(inbox);
        server.fill([5]);
        if has_crash {
            server.crash();
        }
        // A session of MQTT knows no delivery when it resumes.
        let answer = server.request(Message::new("$JS.ACK.S.C.1.0.0.0.0", "-ALL"));
        assert_eq!((answer.status(), &*answer.text()), ("", ""));
        let inbox = server.subscribe("to");
        let again = server.received(inbox);
        let deliveries = again.iter().map(|it| it.delivery().unwrap());
        assert_eq!(
            Vec::from_iter(deliveries.map(|it| (it.sequence, it.count))),
            [(1, 2), (3, 2), (4, 2), (5, 1)]
        );
    }
}

#[test]
fn all_has_no_effect_on_a_pull_consumer() {
    let mut server = with_consumer(2, json!({}));
    let open = server.fetch("S.C", 2);
    server.acknowledge(&open[0], "-ALL");
    let inbox = server.pull("S.C", json!(9));
    assert_eq!(server.texts(inbox), NOTHING);
    assert_eq!(server.consumer()["num_ack_pending"], 2);
}
