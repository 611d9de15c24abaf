//! Push consumers: interest, heartbeats, flow control and pace.

use super::*;
use crate::client::merged;

/// Adds a consumer without acknowledgements, and subscribes to its messages.
fn push(server: &mut Server, config: Value) -> Inbox {
    let inbox = server.subscribe("out");
    let base = json!({"deliver_subject": "out", "ack_policy": "none"});
    server.add_consumer("S", "C", merged(base, config));
    inbox
}

/// Starts a server with `count` messages of 64 KiB.
fn with_large_messages(count: usize) -> Server {
    let mut server = with_stream(json!({"storage": "memory"}));
    for _ in 0..count {
        server.store(Message::new("s.a", vec![b'x'; 64 << 10]));
    }
    server
}

#[test]
fn only_the_right_subscription_starts_the_delivery() {
    for (group, wrong, right) in [
        ("", "out q", "out"),
        ("q", "out", "out q"),
        ("", "*", "out"),
    ] {
        let mut server =
            with_consumer(1, json!({"deliver_subject": "out", "deliver_group": group}));
        let wrong = server.subscribe(wrong);
        server.advance(SECOND);
        assert_eq!(server.texts(wrong), NOTHING);
        let right = server.subscribe(right);
        server.advance(100 * MILLISECOND);
        assert_eq!([wrong, right].map(|it| server.texts(it)), [["1"], ["1"]]);
        assert_eq!(server.consumer()["push_bound"], true);
        server.unsubscribe(right);
        assert_ne!(server.consumer()["push_bound"], true);
        server.fill([2]);
        assert_eq!(server.texts(wrong), NOTHING);
        assert_eq!(server.pulled(json!(1)), ["409 Consumer is push based"]);
    }
}

#[test]
fn heartbeats_name_the_last_delivery() {
    let mut server = with_stream(json!({"first_seq": 7}));
    server.fill([7]);
    let inbox = push(&mut server, json!({"idle_heartbeat": SECOND}));
    server.advance(2500 * MILLISECOND);
    let messages = server.take(inbox);
    assert_eq!(
        texts(&messages),
        ["7", "100 Idle Heartbeat", "100 Idle Heartbeat"]
    );
    assert_eq!(messages[2].number("Nats-Last-Consumer"), Some(1));
    assert_eq!(messages[2].number("Nats-Last-Stream"), Some(7));
}

#[test]
fn flow_control_stalls_until_it_is_answered() {
    let mut server = with_large_messages(50);
    let inbox = push(
        &mut server,
        json!({"flow_control": true, "idle_heartbeat": SECOND}),
    );
    server.advance(1500 * MILLISECOND);
    let messages = server.take(inbox).into_iter();
    let (data, statuses): (Vec<_>, Vec<_>) = messages.partition(|it| it.status().is_empty());
    assert!((31..=33).contains(&data.len()), "{}", data.len());
    assert_eq!(
        texts(&statuses),
        ["100 FlowControl Request", "100 Idle Heartbeat"]
    );
    assert_eq!(
        statuses[1].header("Nats-Consumer-Stalled"),
        Some(&*statuses[0].reply)
    );
    server.send(&Message::new(&statuses[0].reply, ""));
    server.settle();
    assert_eq!(server.consumer()["num_pending"], 0);
}

#[test]
fn lagging_subscriber_pauses_only_its_consumer() {
    let mut server = with_large_messages(100);
    server.set_lagging(true);
    let inbox = push(&mut server, json!({}));
    server.advance(SECOND);
    server.fill([101]);
    assert!(server.consumer()["num_pending"].as_u64() > Some(50));
    server.set_lagging(false);
    assert_eq!(server.received(inbox).len(), 101);
}

#[test]
fn rate_limit_spreads_the_messages() {
    let mut server = with_large_messages(60);
    let inbox = push(&mut server, json!({"rate_limit_bps": 8 * (64 << 10)}));
    server.advance(5 * SECOND);
    assert!(
        server.take(inbox).len() <= 22,
        "the first burst has at most 1 MiB"
    );
    server.advance(20 * SECOND);
    assert!((19..=21).contains(&server.take(inbox).len()));
}

#[test]
fn original_replay_keeps_the_gaps() {
    let mut server = with_stream(json!({}));
    for gap in [2, 5, 30] {
        server.fill([0]);
        server.advance(gap * SECOND);
    }
    let start = server.now();
    let inbox = push(&mut server, json!({"replay_policy": "original"}));
    server.advance(10 * SECOND);
    let seconds = server
        .take(inbox)
        .into_iter()
        .map(|it| (it.received_at - start) / SECOND);
    assert_eq!(Vec::from_iter(seconds), [0, 2, 7]);
}

#[test]
fn headers_only_replaces_the_payload_with_its_size() {
    let mut server = with_stream(json!({}));
    let inbox = push(&mut server, json!({"headers_only": true}));
    server.store(Message::new("s.a", "four").with("Own", 1));
    let message = server.received(inbox).remove(0);
    assert_eq!(
        ["Own", "Nats-Msg-Size"].map(|it| message.number(it)),
        [Some(1), Some(4)]
    );
    assert!(message.payload.is_empty());
}

#[test]
fn ephemeral_consumer_ends_five_seconds_after_its_subscriber() {
    let mut server = with_stream(json!({}));
    let inbox = push(&mut server, json!({"durable_name": ""}));
    server.advance(61 * SECOND);
    server.unsubscribe(inbox);
    server.advance(4 * SECOND);
    assert_eq!(server.state("S")["consumer_count"], 1);
    server.advance(3 * SECOND);
    assert_eq!(server.state("S")["consumer_count"], 0);
}

#[test]
fn watcher_costs_no_write_and_no_sync() {
    let mut server = with_stream(json!({"max_msgs_per_subject": 5}));
    server.fill(1..=3);
    server.advance(10 * SECOND);
    let before = server.disk().counts();
    let config = json!({
        "durable_name": "", "mem_storage": true, "deliver_policy": "last_per_subject",
        "filter_subject": "s.>", "flow_control": true, "idle_heartbeat": 5 * SECOND,
    });
    let inbox = push(&mut server, config);
    assert_eq!(server.texts(inbox), ["3"]);
    server.api("CONSUMER.DELETE.S.C", Value::Null);
    server.advance(10 * SECOND);
    let after = server.disk().counts();
    assert_eq!((after.writes, after.syncs), (before.writes, before.syncs));
}

#[test]
fn stream_on_a_deliver_subject_stores_the_original_subject() {
    let mut server = with_consumer(1, json!({"deliver_subject": "out", "ack_policy": "none"}));
    server.add_stream("T", json!({"subjects": ["out"]}));
    server.advance(SECOND);
    assert_eq!(server.read_all("T")[0].header("Nats-Subject"), Some("s.a"));
}

#[test]
fn reserved_and_own_subjects_are_no_destination() {
    let mut server = with_stream(json!({}));
    for subject in [
        "$JS.API.STREAM.PURGE.S",
        "$JS.ACK.S.C.1.1.1.1.0",
        "s.a",
        "a b",
        "a.*",
    ] {
        assert_ne!(
            server.consumer_code("C", json!({"deliver_subject": subject})),
            0,
            "{subject}"
        );
    }
}

#[test]
fn backlog_of_a_new_consumer_follows_the_answer_after_a_pause() {
    let mut server = with_stream(json!({}));
    server.fill([1]);
    let inbox = push(&mut server, json!({}));
    server.advance(MILLISECOND / 2);
    assert!(!server.has_received(inbox));
    assert_eq!(server.texts(inbox), ["1"]);
}

#[test]
fn subscriber_is_found_whenever_it_arrives_during_the_creation() {
    for turns in 0..60 {
        let mut server = Server::new(Settings {
            seed: turns,
            ..Settings::default()
        });
        server.add_stream("S", json!({}));
        server.add_stream("OTHER", json!({}));
        server.add_consumer("OTHER", "idle", json!({"deliver_subject": "nobody"}));
        server.fill([1]);
        server.advance(SECOND);
        server.set_disk_hanging(true);
        server.send(&consumer_request(
            "S",
            "C",
            json!({"deliver_subject": "to"}),
        ));
        for _ in 0..turns {
            server.turn();
        }
        let inbox = server.subscribe("to");
        server.advance(SECOND);
        server.set_disk_hanging(false);
        assert_eq!(server.texts(inbox), ["1"], "after {turns} turns");
    }
}

#[test]
fn redeliveries_do_not_delay_a_replay() {
    let mut server = with_stream(json!({}));
    server.fill([1]);
    server.advance(2 * SECOND);
    server.fill([2]);
    let inbox = server.subscribe("to");
    let config =
        json!({"deliver_subject": "to", "replay_policy": "original", "ack_wait": SECOND / 2});
    server.add_consumer("S", "C", config);
    server.advance(1900 * MILLISECOND);
    assert_eq!(server.texts(inbox), ["1"; 4]);
    server.advance(200 * MILLISECOND);
    assert!(server.texts(inbox).contains(&"2".to_owned()));
}

#[test]
fn burst_of_a_rate_limit_is_the_largest_message_of_the_stream() {
    let mut server = with_stream(json!({"max_msg_size": 100}));
    server.fill(1..=50);
    let inbox = server.subscribe("to");
    server.add_consumer(
        "S",
        "C",
        json!({"deliver_subject": "to", "rate_limit_bps": 800}),
    );
    assert_eq!(server.texts(inbox).len(), 3);
}

#[test]
fn tiny_ack_wait_causes_one_redelivery_in_a_millisecond() {
    let mut server = with_consumer(1, json!({"deliver_subject": "to", "ack_wait": 30}));
    let inbox = server.subscribe("to");
    server.advance(40 * MILLISECOND);
    assert!((30..=51).contains(&server.texts(inbox).len()));
}
