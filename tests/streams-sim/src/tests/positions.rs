//! The positions that consumers report.

use super::*;

fn with_subjects(subjects: &[&str]) -> Server {
    let mut server = with_stream(json!({}));
    for subject in subjects {
        server.put(subject, subject);
    }
    server
}

#[test]
fn start_by_time_lies_before_the_first_match() {
    let mut server = with_subjects(&["s.a", "s.a", "s.b", "s.a"]);
    let config = json!({
        "filter_subject": "s.b", "deliver_policy": "by_start_time", "opt_start_time": time_text(SECOND),
    });
    assert_eq!(
        server.add_consumer("S", "C", config)["delivered"]["stream_seq"],
        2
    );
    assert_eq!(texts(&server.fetch("S.C", 9)), ["s.b"]);
}

#[test]
fn purge_of_a_filter_moves_only_over_messages_that_a_consumer_never_gets() {
    for (filter, floor, rest) in [("s.a", 4, 0), ("s.*", 1, 2), ("s.b", 0, 2)] {
        let mut server = with_subjects(&["s.a", "s.b", "s.a", "s.b"]);
        server.add_consumer("S", "C", json!({"filter_subject": filter}));
        server.api("STREAM.PURGE.S", json!({"filter": "s.a"}));
        assert_eq!(server.consumer()["ack_floor"]["stream_seq"], floor);
        assert_eq!(server.fetch("S.C", 9).len(), rest);
    }
}

#[test]
fn floor_stays_before_a_message_that_is_given_up() {
    let mut server = with_stream(json!({"retention": "workqueue"}));
    server.add_consumer("S", "C", json!({"max_deliver": 1, "ack_wait": SECOND}));
    server.fill([1]);
    let job = server.fetch("S.C", 1).remove(0);
    server.advance(2 * SECOND);
    assert_eq!(server.consumer()["ack_floor"]["consumer_seq"], 0);
    server.restart();
    assert_eq!(server.consumer()["ack_floor"]["stream_seq"], 0);
    server.acknowledge(&job, "+ACK");
    assert_eq!(server.consumer()["ack_floor"]["stream_seq"], 1);
}
