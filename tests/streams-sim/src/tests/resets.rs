//! The reset of consumers.

use super::*;

fn reset(sequence: u64) -> Message {
    Message::api("CONSUMER.RESET.S.C", &json!({"seq": sequence}))
}

#[test]
fn reset_forgets_deliveries_and_survives_a_crash() {
    let mut server = with_consumer(4, json!({}));
    let taken = server.fetch("S.C", 4);
    server.acknowledge(&taken[0], "+ACK");
    server.acknowledge(&taken[2], "+ACK");
    for (sequence, start) in [(0, 2), (4, 4), (1, 1)] {
        assert_eq!(server.request(reset(sequence)).json()["reset_seq"], start);
        server.crash();
        assert_eq!(server.consumer()["num_ack_pending"], 0);
        let taken = server.fetch("S.C", 9);
        assert_eq!(taken.len() as u64, 5 - start);
        let first = taken[0].delivery().unwrap();
        assert_eq!(
            [first.count, first.consumer_sequence, first.sequence],
            [1, 1, start]
        );
    }
}

#[test]
fn reset_stays_behind_the_configured_start() {
    let by_sequence = json!({"deliver_policy": "by_start_sequence", "opt_start_seq": 3});
    let by_time =
        json!({"deliver_policy": "by_start_time", "opt_start_time": "2100-01-01T00:00:00Z"});
    for (config, codes) in [
        (by_sequence, [0, 10204, 0]),
        (by_time, [0, 10204, 0]),
        (json!({"deliver_policy": "new"}), [0, 10204, 10204]),
    ] {
        let mut server = with_consumer(2, config);
        assert_eq!([0, 2, 3].map(|it| server.code(reset(it))), codes);
    }
}

#[test]
fn interest_stream_drops_what_a_reset_skips() {
    let mut server = with_stream(json!({"retention": "interest"}));
    server.add_consumer("S", "C", json!({}));
    server.fill(1..=3);
    server.fetch("S.C", 1);
    for (sequence, rest) in [(3, 1), (u64::MAX, 0)] {
        assert_eq!(server.code(reset(sequence)), 0);
        server.crash();
        assert_eq!(server.state("S")["messages"], rest);
    }
}

#[test]
fn reset_chooses_the_last_message_of_each_subject_anew() {
    let config = json!({"deliver_policy": "last_per_subject", "filter_subject": "s.*"});
    let mut server = with_consumer(2, config);
    server.fill([3]);
    assert_eq!(
        server.api("CONSUMER.RESET.S.C", Value::Null)["num_pending"],
        1
    );
    assert_eq!(texts(&server.fetch("S.C", 9)), ["3"]);
}
