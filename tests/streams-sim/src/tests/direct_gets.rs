//! Direct gets of single messages and of batches.

use super::*;

fn with_keys() -> Server {
    let mut server = with_stream(json!({}));
    for (number, subject) in (1..).zip(["s.a", "s.b", "s.a", "s.c", "s.b"]) {
        server.put(subject, &format!("{number}"));
        server.advance(SECOND);
    }
    server
}

fn get(server: &mut Server, body: &Value) -> Vec<Message> {
    server.request_many(Message::api("DIRECT.GET.S", body))
}

#[test]
fn each_form_of_request_selects_its_messages() {
    let mut server = with_keys();
    let time = time_text(server.now() - 2500 * MILLISECOND);
    for (body, expected) in [
        (json!({"seq": 2}), "2"),
        (json!({"last_by_subj": "s.a"}), "3"),
        (json!({"last_by_subj": "s.*"}), "5"),
        (json!({"seq": 3, "next_by_subj": "s.b"}), "5"),
        (json!({"start_time": time}), "4"),
        (json!({"seq": 6}), "404 Message Not Found"),
        (Value::Null, "408 Empty Request"),
        (json!("text"), "408 Malformed Request"),
        (json!({"seq": 1, "last_by_subj": "s.a"}), "408 Bad Request"),
        (json!({"seq": 2, "batch": 2}), "2,3,204 EOB"),
        (json!({"next_by_subj": "s.b", "batch": 9}), "2,5,204 EOB"),
        (json!({"seq": 1, "batch": 9, "max_bytes": 1}), "1,204 EOB"),
        (json!({"multi_last": ["s.>"]}), "3,4,5,204 EOB"),
        (
            json!({"multi_last": ["s.a", "s.b"], "up_to_seq": 2}),
            "1,2,204 EOB",
        ),
        (
            json!({"multi_last": ["s.*"], "up_to_time": time}),
            "2,3,204 EOB",
        ),
        (json!({"multi_last": ["s.x"]}), "404 No Results"),
    ] {
        assert_eq!(
            texts(&get(&mut server, &body)).join(","),
            expected,
            "{body}"
        );
    }
    assert_eq!(
        server
            .request(Message::api("DIRECT.GET.S.s.c", &Value::Null))
            .text(),
        "4"
    );
}

#[test]
fn end_of_a_batch_says_where_to_continue() {
    let end = get(&mut with_keys(), &json!({"seq": 1, "batch": 2})).remove(2);
    assert_eq!(end.number("Nats-Num-Pending"), Some(3));
    assert_eq!(end.number("Nats-Last-Sequence"), Some(2));
}

#[test]
fn more_than_1024_subjects_are_refused() {
    let mut server = with_stream(json!({}));
    for number in 0..1025 {
        server.send(&Message::new(&format!("s.{number}"), ""));
    }
    let answers = get(&mut server, &json!({"multi_last": ["s.*"]}));
    assert_eq!(texts(&answers), ["413 Too Many Results"]);
}

#[test]
fn nobody_responds_without_allow_direct() {
    let mut server = with_keys();
    server.update(json!({"allow_direct": false}));
    assert_eq!(texts(&get(&mut server, &json!({"seq": 1}))), ["503"]);
}

#[test]
fn frequent_gets_read_no_file_until_the_stream_has_been_idle() {
    let mut server = with_stream(json!({"max_msgs_per_subject": 1}));
    let mut values = Vec::from_iter((0..20).map(|key| format!("{key:9000}")));
    for (key, value) in values.iter().enumerate() {
        server.put(&format!("s.{key}"), value);
    }
    let read_bytes = |server: &mut Server, values: &[String], rounds: usize| {
        let before = server.disk().counts().read_bytes;
        for (key, value) in values.iter().enumerate().rev().cycle().take(20 * rounds) {
            let request = Message::api(&format!("DIRECT.GET.S.s.{key}"), &Value::Null);
            assert_eq!(server.request(request).text(), *value);
        }
        server.disk().counts().read_bytes - before
    };
    assert!(read_bytes(&mut server, &values, 50) > 0);
    assert_eq!(read_bytes(&mut server, &values, 1), 0);
    values[3] = "new".to_owned();
    server.put("s.3", "new");
    assert!(read_bytes(&mut server, &values, 1) < 9000);
    server.advance(60 * SECOND);
    assert!(read_bytes(&mut server, &values, 1) > 19 * 9000);
}

#[test]
fn streams_share_the_memory_for_frequent_gets() {
    // The divisor leaves 32 KiB, which holds the messages of one stream but not of both.
    let mut server = Server::new(Settings {
        size_divisor: 1024,
        ..Settings::default()
    });
    let reads_files = [("S", "s.a"), ("T", "t.a")].map(|(name, subject)| {
        server.add_stream(name, json!({}));
        for _ in 0..24 {
            server.put(subject, &"x".repeat(1000));
        }
        let mut before = 0;
        for _ in 0..40 {
            before = server.disk().counts().read_bytes;
            for sequence in (1..=24).rev() {
                let request =
                    Message::api(&format!("DIRECT.GET.{name}"), &json!({"seq": sequence}));
                assert_eq!(server.request(request).payload.len(), 1000);
            }
        }
        server.disk().counts().read_bytes > before
    });
    assert_eq!(reads_files, [false, true]);
}
