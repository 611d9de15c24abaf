//! A clock that was wrong, and is corrected.

use super::*;

pub(super) const DAY: i64 = 86_400 * SECOND;

#[test]
fn lifetimes_and_schedules_follow_a_clock_that_is_set_back() {
    for has_restart in [false, true] {
        let config =
            json!({"max_age": 60 * SECOND, "allow_msg_ttl": true, "allow_msg_schedules": true});
        let mut server = with_stream(config);
        server.put("s.a", "aged");
        server.store(
            Message::new("s.a", "short")
                .with("Nats-TTL", 2)
                .with("Nats-Msg-Id", "a"),
        );
        server.add_consumer("S", "C", json!({"ack_wait": 10 * SECOND}));
        assert_eq!(texts(&server.fetch("S.C", 1)), ["aged"]);
        server.step_clock(-DAY);
        if has_restart {
            server.restart();
        }
        let due = time_text(server.time_of_day() + 5 * SECOND);
        let timer = Message::new("s.timer", "due")
            .with("Nats-Schedule", format!("@at {due}"))
            .with("Nats-Schedule-Target", "s.target");
        server.store(timer);
        server.advance(4 * SECOND);
        assert_eq!(server.payloads("S"), ["aged", "due"]);
        assert_eq!(server.state("S")["last_seq"], 3);
        server.advance(7 * SECOND);
        assert_eq!(server.state("S")["last_seq"], 4);
        assert_eq!(texts(&server.fetch("S.C", 1)), ["aged"]);
        server.advance(60 * SECOND);
        assert_eq!(server.payloads("S"), NOTHING);
        assert_eq!(
            server.store(Message::new("s.a", "").with("Nats-Msg-Id", "a")),
            5
        );
    }
}

#[test]
fn clock_that_was_behind_shortens_no_lifetime() {
    let mut server = with_stream(json!({"max_age": 60 * SECOND, "allow_msg_ttl": true}));
    server.put("s.a", "aged");
    server.store(Message::new("s.a", "short").with("Nats-TTL", 30));
    server.step_clock(-DAY);
    server.restart();
    server.step_clock(DAY);
    server.advance(29 * SECOND);
    assert_eq!(server.payloads("S"), ["aged", "short"]);
    server.advance(32 * SECOND);
    assert_eq!(server.payloads("S"), NOTHING);
}

#[test]
fn clock_that_was_behind_shortens_no_duplicate_window() {
    let mut server = with_stream(json!({}));
    let message = || Message::new("s.a", "").with("Nats-Msg-Id", "a");
    server.store(message());
    server.step_clock(-DAY);
    server.restart();
    server.step_clock(DAY);
    assert_eq!(server.store(message()), 1);
}

#[test]
fn deadlines_keep_their_rest_when_the_clock_is_set_back_between_two_runs() {
    for restarts in 0..3 {
        let mut server = with_stream(json!({}));
        server.fill(1..=2);
        server.add_consumer("S", "C", json!({"ack_wait": 20 * SECOND}));
        // No message shows the wrong clock.
        server.step_clock(DAY);
        let delayed = server.fetch("S.C", 2).remove(1);
        server.acknowledge(&delayed, "-NAK 60s");
        server.stop();
        server.step_clock(-DAY);
        server.start();
        for round in 0..2 {
            server.advance(8 * SECOND);
            if round < restarts {
                server.crash();
            }
        }
        assert_eq!(texts(&server.fetch("S.C", 2)), NOTHING);
        server.advance(5 * SECOND);
        let again = server.fetch("S.C", 2);
        assert_eq!(texts(&again), ["1"]);
        server.acknowledge(&again[0], "+ACK");
        server.restart();
        server.advance(35 * SECOND);
        assert_eq!(texts(&server.fetch("S.C", 2)), NOTHING);
        server.advance(5 * SECOND);
        assert_eq!(texts(&server.fetch("S.C", 2)), ["2"]);
    }
}

#[test]
fn start_with_a_clock_that_is_behind_shortens_no_deadline() {
    let mut server = with_consumer(1, json!({"ack_wait": 3600 * SECOND}));
    assert_eq!(server.fetch("S.C", 1).len(), 1);
    for step in [-86_400 * SECOND, 86_400 * SECOND] {
        server.stop();
        server.skip(step);
        server.start();
        server.advance(2 * SECOND);
        assert_eq!(server.fetch("S.C", 1).len(), 0);
    }
    server.advance(3600 * SECOND);
    assert_eq!(server.fetch("S.C", 1).len(), 1);
}

#[test]
fn new_origin_with_a_message_from_the_past_is_not_taken_for_a_restored_one() {
    let mut server = with_stream(json!({}));
    server.add_stream("T", json!({"sources": [{"name": "S"}]}));
    server.fill([1]);
    server.advance(2 * SECOND);
    server.api("STREAM.UPDATE.T", stream_config("T", json!({})));
    server.api("STREAM.DELETE.S", Value::Null);
    server.add_stream("S", json!({}));
    server.step_clock(-3600 * SECOND);
    server.fill([2]);
    server.step_clock(3600 * SECOND);
    server.api(
        "STREAM.UPDATE.T",
        stream_config("T", json!({"sources": [{"name": "S"}]})),
    );
    server.advance(10 * SECOND);
    assert_eq!(server.payloads("T"), ["1", "2"]);
}
