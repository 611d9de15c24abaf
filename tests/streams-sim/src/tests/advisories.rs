//! Advisories and samples of acknowledgements.

use super::*;

#[test]
fn changes_of_streams_and_consumers_are_announced() {
    let mut server = Server::default();
    let events = server.subscribe("$JS.EVENT.ADVISORY.*.>");
    let audits = server.subscribe("$JS.EVENT.ADVISORY.API");
    server.add_stream("S", json!({}));
    server.update(json!({"max_msgs": 5}));
    server.add_consumer("S", "C", json!({}));
    server.api(
        "CONSUMER.PAUSE.S.C",
        json!({"pause_until": "2100-01-01T00:00:00Z"}),
    );
    server.api("CONSUMER.DELETE.S.C", Value::Null);
    server.api("STREAM.DELETE.S", Value::Null);
    let events = server.received(events);
    let subjects = events
        .iter()
        .map(|it| &it.subject["$JS.EVENT.ADVISORY.".len()..]);
    let expected = [
        "STREAM.CREATED.S",
        "STREAM.UPDATED.S",
        "CONSUMER.CREATED.S.C",
        "CONSUMER.PAUSE.S.C",
        "CONSUMER.DELETED.S.C",
        "STREAM.DELETED.S",
    ];
    assert_eq!(Vec::from_iter(subjects), expected);
    assert_eq!(
        server.take(audits)[0].json()["subject"],
        "$JS.API.STREAM.CREATE.S"
    );
}

#[test]
fn stream_stores_each_dead_letter_once() {
    let mut server = with_consumer(2, json!({"max_deliver": 1}));
    server.settle();
    server.add_stream(
        "DEAD",
        json!({"subjects": ["$JS.EVENT.ADVISORY.CONSUMER.*.S.C"]}),
    );
    let open = server.fetch("S.C", 2);
    server.acknowledge(&open[1], "+TERM no use");
    server.advance(31 * SECOND);
    assert_eq!(server.state("DEAD")["messages"], 2);
    server.crash();
    assert_eq!(server.pulled(json!(1)), NOTHING);
    server.advance(60 * SECOND);
    let letters = Vec::from_iter(server.read_all("DEAD").iter().map(Message::json));
    assert_eq!(
        Vec::from_iter(letters.iter().map(|it| &it["stream_seq"])),
        [2, 1]
    );
    assert_eq!(letters[0]["reason"], "no use");
    assert_eq!(
        letters[1]["type"],
        "io.nats.jetstream.advisory.v1.max_deliver"
    );
}

#[test]
fn naks_and_sampled_acknowledgements_are_announced() {
    let mut server = with_consumer(2, json!({"sample_freq": "100%"}));
    let naks = server.subscribe("$JS.EVENT.ADVISORY.CONSUMER.MSG_NAKED.S.C");
    let samples = server.subscribe("$JS.EVENT.METRIC.CONSUMER.ACK.S.C");
    let open = server.fetch("S.C", 2);
    server.advance(2 * SECOND);
    server.acknowledge(&open[0], "+ACK");
    server.acknowledge(&open[1], "-NAK");
    assert_eq!(server.received(naks)[0].json()["stream_seq"], 2);
    assert_eq!(
        server.received(samples)[0].json()["ack_time"]
            .as_i64()
            .unwrap()
            / SECOND,
        2
    );
}

#[test]
fn end_of_a_pause_has_one_advisory() {
    let mut server = with_consumer(0, json!({}));
    let inbox = server.subscribe("$JS.EVENT.ADVISORY.CONSUMER.PAUSE.S.C");
    for is_resumed_early in [false, true] {
        let until = time_text(server.now() + 2 * SECOND);
        server.api("CONSUMER.PAUSE.S.C", json!({"pause_until": until}));
        if is_resumed_early {
            server.api("CONSUMER.PAUSE.S.C", Value::Null);
        }
        server.advance(3 * SECOND);
        let advisories = server.take(inbox);
        let states = advisories.iter().map(|it| it.json()["paused"].take());
        assert_eq!(Vec::from_iter(states), [true, false]);
    }
}
