//! Fast batches.

use gnatsd_streams::simulated::Fault;

use super::*;

/// A stream that allows fast batches, and the publisher of the batch `id` with steps of two.
struct Batch {
    server: Server,
    inbox: Inbox,
    gaps: &'static str,
}

impl Batch {
    fn new(gaps: &'static str, mut config: Value) -> Self {
        config["allow_batched"] = true.into();
        let mut server = with_stream(config);
        let inbox = server.subscribe("inbox.>");
        Self {
            server,
            inbox,
            gaps,
        }
    }

    fn answers(&mut self) -> Vec<Value> {
        Vec::from_iter(self.server.received(self.inbox).iter().map(Message::json))
    }

    fn send_labelled(&mut self, mut message: Message, label: &str) -> Vec<Value> {
        message.reply = format!("inbox.{label}.$FI");
        self.server.send(&message);
        self.answers()
    }

    fn send(&mut self, message: Message, number: u64, operation: u8) -> Vec<Value> {
        self.send_labelled(message, &format!("id.2.{}.{number}.{operation}", self.gaps))
    }

    fn put(&mut self, number: u64, operation: u8) -> Vec<Value> {
        self.send(Message::new("s.a", number.to_string()), number, operation)
    }
}

fn ack(number: u64) -> Value {
    json!({"type": "ack", "seq": number, "msgs": 2})
}

fn gap(expected: u64, found: u64) -> Value {
    json!({"type": "gap", "last_seq": expected, "seq": found})
}

fn end(sequence: u64, count: u64) -> Value {
    json!({"stream": "S", "seq": sequence, "batch": "id", "count": count})
}

fn code(answers: &[Value]) -> Option<u64> {
    answers.first()?["error"]["err_code"].as_u64()
}

#[test]
fn batch_is_confirmed_in_steps_and_at_its_end() {
    let mut batch = Batch::new("fail", json!({}));
    assert_eq!(batch.put(1, 0), [ack(0)]);
    assert_eq!(batch.put(2, 1), [ack(2)]);
    assert_eq!(batch.server.put("s.a", "other"), 3);
    assert!(batch.put(3, 1).is_empty());
    assert_eq!(batch.put(3, 4), [ack(2)]);
    assert_eq!(batch.put(4, 3), [end(4, 3)]);
    assert_eq!(code(&batch.put(4, 1)), Some(10208));
    assert_eq!(batch.put(1, 2), [end(5, 1)]);
    assert_eq!(batch.server.payloads("S"), ["1", "2", "other", "3", "1"]);
}

#[test]
fn gap_ends_only_a_batch_that_asks_for_that() {
    let mut strict = Batch::new("fail", json!({}));
    strict.put(1, 0);
    assert_eq!(strict.put(4, 1), [gap(2, 4), end(1, 1)]);
    strict.put(1, 0);
    assert_eq!(strict.put(2, 4), [gap(2, 3), end(2, 1)]);

    let mut lenient = Batch::new("ok", json!({}));
    lenient.put(1, 0);
    assert_eq!(lenient.put(5, 1), [gap(2, 5), ack(4)]);
    assert_eq!(lenient.put(6, 4), [gap(6, 7), ack(6)]);
    assert_eq!(lenient.put(3, 1), [gap(7, 3), end(2, 6)]);
    assert_eq!(lenient.server.payloads("S"), ["1", "5"]);
}

#[test]
fn refused_message_counts_as_a_gap_but_a_duplicate_does_not() {
    let wrong = || Message::new("s.a", "").with("Nats-Expected-Stream", "T");
    let named = || Message::new("s.a", "").with("Nats-Msg-Id", "x");
    for (gaps, after_error) in [("fail", end(1, 2)), ("ok", Value::Null)] {
        let mut batch = Batch::new(gaps, json!({}));
        batch.send(named(), 1, 0);
        assert_eq!(batch.send(named(), 2, 1), [ack(2)]);
        let answers = batch.send(wrong(), 3, 1);
        assert_eq!(
            (code(&answers), &answers[0]["seq"]),
            (Some(10060), &json!(3))
        );
        assert_eq!(answers.get(1).unwrap_or(&Value::Null), &after_error);
    }
    let answers = Batch::new("fail", json!({})).send(wrong(), 1, 0);
    assert_eq!((code(&answers), answers.len()), (Some(10060), 1));
    assert_eq!(answers[0]["stream"], "S");
}

#[test]
fn confirmation_waits_for_the_sync() {
    let mut batch = Batch::new("fail", json!({}));
    batch.put(1, 0);
    batch.server.set_disk_hanging(true);
    assert!(batch.put(2, 1).is_empty());
    batch.server.set_disk_hanging(false);
    assert_eq!(batch.answers(), [ack(2)]);
    batch.server.crash();
    assert_eq!(batch.server.payloads("S"), ["1", "2"]);
}

#[test]
fn no_confirmation_covers_a_message_whose_write_has_failed() {
    let mut batch = Batch::new("fail", json!({}));
    batch.put(1, 0);
    batch.put(2, 1);
    batch.server.disk().plan(Fault::Sync, 0);
    assert!(batch.put(3, 1).is_empty());
    assert_eq!(code(&batch.put(3, 4)), Some(10208));
}

#[test]
fn wrong_labels_and_too_many_batches_are_refused() {
    let mut batch = Batch::new("ok", json!({}));
    let mut start = |label: &str| code(&batch.send_labelled(Message::new("s.a", ""), label));
    let wrong = "1.ok.1.0 a.1.maybe.1.0 a.1.ok.0.2 a.1.ok.2.0 a.1.ok.1.1 a.1.ok.1.3 a.1.ok.1.5 \
        a.1.ok.18446744073709551615.1";
    for label in wrong.split(' ') {
        assert_eq!(start(label), Some(10206), "{label}");
    }
    assert_eq!(start(&format!("{:065}.1.ok.1.0", 0)), Some(10207));
    assert_eq!(start("a.1.ok.1.4"), Some(10208));
    for id in 0..1000 {
        assert_eq!(start(&format!("{id}.1.ok.1.0")), None);
    }
    assert_eq!(start("id.1.ok.1.0"), Some(10211));
    batch.server.advance(11 * SECOND);
    assert_eq!(batch.put(1, 0), [ack(0)]);
    batch.server.update(json!({}));
    assert_eq!(code(&batch.put(2, 1)), Some(10205));
}

#[test]
fn only_a_stream_with_publishers_can_allow_them() {
    let mut server = with_stream(json!({"allow_batched": true}));
    let info = server.api("STREAM.INFO.S", Value::Null);
    assert_eq!(info["config"]["metadata"]["_nats.req.level"], "4");
    let mirror = json!({"subjects": [], "mirror": {"name": "S"}, "allow_batched": true});
    assert_eq!(server.stream_code("M", mirror), 10209);
}
