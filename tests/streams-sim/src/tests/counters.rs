//! Counters. The random histories test them with faults.

use super::*;

fn increment(subject: &str, amount: &str) -> Message {
    Message::new(subject, "").with("Nats-Incr", amount)
}

impl Server {
    fn total(&mut self, message: Message) -> Value {
        self.request(message).json()["val"].take()
    }
}

#[test]
fn totals_have_any_size_and_sign() {
    let mut server = with_stream(json!({"allow_msg_counter": true, "max_msgs_per_subject": 1}));
    assert_eq!(server.total(increment("s.a", "-1")), "-1");
    server.crash();
    let large = format!("+1{}", "0".repeat(50));
    assert_eq!(server.total(increment("s.a", &large)), "9".repeat(50));
    assert_eq!(server.total(increment("s.*", "2")), "2");
}

#[test]
fn wrong_increment_does_not_harm_the_counter() {
    let mut server = with_stream(json!({"allow_msg_counter": true}));
    for amount in ["1.5", "1_0", "+-1", "-"] {
        assert_eq!(server.code(increment("s.a", amount)), 10171);
    }
    assert_eq!(server.code(Message::new("s.a", "")), 10169);
    assert_eq!(
        server.code(Message::new("s.a", "x").with("Nats-Incr", 1)),
        10170
    );
    assert_eq!(
        server.total(increment("s.a", "1").with("Nats-Counter-Sources", "{")),
        "1"
    );
    assert_eq!(server.total(increment("s.a", "1")), "2");
}

#[test]
fn sum_follows_the_totals_of_its_sources() {
    let mut server = with_stream(json!({"allow_msg_counter": true, "max_msgs_per_subject": 1}));
    server.store(increment("s.a", "10"));
    server.store(increment("s.a", "20"));
    let source = json!({"name": "S", "subject_transforms": [{"src": "s.*", "dest": "t.sum"}]});
    server.add_stream("T", json!({"allow_msg_counter": true, "sources": [source]}));
    for message in [
        increment("t.sum", "100"),
        increment("s.b", "5"),
        increment("s.a", "-1"),
    ] {
        server.store(message);
        server.advance(SECOND);
    }
    let last = server.read_all("T").pop().unwrap();
    assert_eq!(last.json()["val"], "134");
    assert_eq!(last.header("Nats-Incr"), Some("-1"));
    assert_eq!(
        last.header("Nats-Counter-Sources"),
        Some(r#"{"S":{"s.a":"29","s.b":"5"}}"#)
    );
}

#[test]
fn first_line_of_the_headers_is_no_field() {
    let mut server = with_stream(json!({"allow_msg_counter": true}));
    server.add_stream(
        "T",
        json!({"allow_msg_counter": true, "sources": [{"name": "S"}]}),
    );
    let mut message = increment("s.a", "1");
    message.headers = message
        .headers
        .replace("NATS/1.0", "Nats-Counter-Sources: x");
    server.store(message);
    server.advance(SECOND);
    assert_eq!(server.state("T")["messages"], 1);
}
