//! Lifetimes of messages, their markers, and schedules.

use super::*;

/// Returns a message on `s.timer` that is due on `s.target` after `seconds`.
pub(super) fn scheduled(server: &Server, seconds: i64, payload: &str) -> Message {
    let time = time_text(server.now() + seconds * SECOND);
    Message::new("s.timer", payload)
        .with("Nats-Schedule", format!("@at {time}"))
        .with("Nats-Schedule-Target", "s.target")
}

#[test]
fn messages_expire_by_their_ttl_or_by_max_age() {
    let mut server = with_stream(json!({"allow_msg_ttl": true, "max_age": 10 * SECOND}));
    for ttl in ["never", "5s", "2"] {
        server.store(Message::new("s.a", ttl).with("Nats-TTL", ttl));
    }
    server.put("s.a", "plain");
    for (seconds, expected) in [
        (1, "never 5s 2 plain"),
        (2, "never 5s plain"),
        (3, "never plain"),
        (5, "never"),
    ] {
        server.crash();
        server.advance(seconds * SECOND);
        assert_eq!(server.payloads("S").join(" "), expected);
    }
    assert_eq!(
        server.code(Message::new("s.a", "").with("Nats-TTL", "soon")),
        10165
    );
}

#[test]
fn last_message_of_a_subject_leaves_one_marker() {
    let config = json!({"allow_msg_ttl": true, "subject_delete_marker_ttl": 3 * SECOND, "max_age": 10 * SECOND});
    let mut server = with_stream(config);
    server.fill([1]);
    server.advance(5 * SECOND);
    server.fill([2]);
    server.advance(6 * SECOND);
    assert_eq!(server.payloads("S"), ["2"]);
    server.advance(5 * SECOND);
    let marker = server.read_all("S").remove(0);
    assert_eq!(marker.header("Nats-Marker-Reason"), Some("MaxAge"));
    assert_eq!(marker.header("Nats-Subject"), Some("s.a"));
    server.advance(60 * SECOND);
    let state = server.state("S");
    assert_eq!([&state["messages"], &state["last_seq"]], [0, 3]);
}

#[test]
fn messages_expire_while_the_server_is_down() {
    let mut server = with_stream(json!({"max_age": SECOND}));
    server.fill([1]);
    server.kill();
    server.skip(2 * SECOND);
    server.start();
    assert_eq!(server.payloads("S"), NOTHING);
}

#[test]
fn newest_schedule_of_a_subject_fires_on_time() {
    let mut server = with_stream(json!({"allow_msg_schedules": true, "allow_msg_ttl": true}));
    server.store(scheduled(&server, 2, "replaced"));
    server.store(scheduled(&server, 5, "due").with("Nats-Schedule-TTL", "10s"));
    server.advance(4 * SECOND);
    assert_eq!(server.state("S")["last_seq"], 2);
    server.advance(2 * SECOND);
    let messages = server.read_all("S");
    assert_eq!(texts(&messages), ["due"]);
    let names = [
        "Nats-Subject",
        "Nats-Scheduler",
        "Nats-Schedule-Next",
        "Nats-Schedule",
    ];
    let expected = [Some("s.target"), Some("s.timer"), Some("purge"), None];
    assert_eq!(names.map(|name| messages[0].header(name)), expected);
    server.advance(10 * SECOND);
    assert_eq!(server.payloads("S"), NOTHING);
}

#[test]
fn deleted_schedule_does_not_fire() {
    let mut server = with_stream(json!({"allow_msg_schedules": true}));
    server.store(scheduled(&server, 2, "cancelled"));
    server.api("STREAM.MSG.DELETE.S", json!({"seq": 1}));
    server.advance(5 * SECOND);
    assert_eq!(server.state("S")["last_seq"], 1);
}

#[test]
fn scheduled_message_displaces_only_its_schedule() {
    let mut server = with_stream(json!({"allow_msg_schedules": true, "max_msgs": 2}));
    server.fill([1]);
    server.store(scheduled(&server, 2, "due"));
    server.advance(5 * SECOND);
    assert_eq!(server.payloads("S"), ["1", "due"]);
}

#[test]
fn later_message_on_its_subject_cancels_a_schedule() {
    for restarts in 0..3 {
        let mut server = with_stream(json!({"allow_msg_schedules": true}));
        let time = time_text(server.now() + 10 * SECOND);
        let schedule = Message::new("s.timer", "remind")
            .with("Nats-Schedule", format!("@at {time}"))
            .with("Nats-Schedule-Target", "s.due");
        server.store(schedule);
        server.put("s.timer", "cancelled");
        match restarts {
            0 => {}
            1 => server.crash(),
            _ => server.restart(),
        }
        server.advance(20 * SECOND);
        assert_eq!(server.payloads("S"), ["remind", "cancelled"]);
    }
}

#[test]
fn copies_expire_after_lifetimes_are_turned_on() {
    let mut server = with_stream(json!({"allow_msg_ttl": true}));
    server.add_stream("M", json!({"mirror": {"name": "S"}}));
    for ttl in ["2s", "20s"] {
        server.store(Message::new("s.a", ttl).with("Nats-TTL", ttl));
    }
    server.advance(5 * SECOND);
    assert_eq!(server.payloads("M"), ["2s", "20s"]);
    let config = json!({"mirror": {"name": "S"}, "allow_msg_ttl": true});
    server.api("STREAM.UPDATE.M", stream_config("M", config));
    assert_eq!(server.payloads("M"), ["20s"]);
    server.restart();
    server.advance(20 * SECOND);
    assert_eq!(server.payloads("M"), NOTHING);
}
