//! A clock that was wrong, and is corrected.

use super::*;

const DAY: i64 = 86_400 * SECOND;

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
