//! A disk that hangs, runs full or fails, and what streams cost on it.

use gnatsd_streams::interface::Durability;
use gnatsd_streams::simulated::Fault;

use super::*;

#[test]
fn hanging_disk_slows_publishers_and_then_refuses_with_429() {
    let mut server = Server::new(Settings {
        size_divisor: 64,
        ..Settings::default()
    });
    server.add_stream("S", json!({}));
    server.add_stream("M", json!({"storage": "memory"}));
    server.set_disk_hanging(true);
    let answers = server.subscribe("answers");
    let mut message = Message::new("s.a", vec![0; 32 << 10]);
    message.reply = "answers".to_owned();
    let send = |server: &mut Server| {
        server.send(&message);
        server.settle();
        server.backlog_bytes() > 0
    };
    let accepted = (1..400).find(|_| send(&mut server)).expect("back-pressure");
    assert_eq!(server.texts(answers), NOTHING);
    assert_eq!(server.put("m.a", ""), 1);
    assert!((0..60).all(|_| send(&mut server)));
    let refused = server.texts(answers);
    assert!(
        !refused.is_empty() && refused.iter().all(|it| it.contains("429")),
        "{refused:?}"
    );
    assert_eq!(server.report().refused_messages, refused.len() as u64);
    server.set_disk_hanging(false);
    let stored = server.received(answers).len();
    assert_eq!(stored + refused.len(), accepted + 60);
    assert_eq!(server.state("S")["messages"], stored);
}

#[test]
fn no_answer_reveals_a_message_before_its_commit() {
    let mut server = with_consumer(0, json!({}));
    server.set_disk_hanging(true);
    let message = Message::new("s.a", "1").with("Nats-Msg-Id", "id");
    let requests = [
        message.clone(),
        message,
        Message::new("s.a", "").with("Nats-Expected-Last-Sequence", 0),
        Message::api("DIRECT.GET.S.s.a", &Value::Null),
        Message::api("STREAM.MSG.GET.S", &json!({"seq": 1})),
        Message::api("CONSUMER.MSG.NEXT.S.C", &Value::Null),
    ];
    let inboxes = requests.map(|request| server.ask(request));
    assert_eq!(inboxes.map(|it| server.received(it).len()), [0; 6]);
    server.set_disk_hanging(false);
    assert_eq!(inboxes.map(|it| server.received(it).len()), [1; 6]);
}

#[test]
fn put_costs_one_sync_and_waiting_puts_share_one() {
    let mut server = with_stream(json!({"max_msgs_per_subject": 1}));
    server.fill([0]);
    let before = server.disk().counts().syncs;
    server.fill(1..=10);
    assert_eq!(server.disk().counts().syncs, before + 10);
    server.set_disk_hanging(true);
    for _ in 0..50 {
        server.send(&Message::new("s.a", ""));
        server.settle();
    }
    server.set_disk_hanging(false);
    server.settle();
    assert_eq!(server.disk().counts().syncs, before + 12);
}

#[test]
fn sync_interval_answers_first_and_syncs_in_time() {
    let mut server = with_stream(json!({}));
    server.reload(|options| options.durability = Durability::Interval(5 * SECOND));
    server.fill([1]);
    let before = server.disk().counts().syncs;
    server.fill([2]);
    assert_eq!(server.disk().counts().syncs, before);
    server.advance(5 * SECOND);
    server.crash();
    assert_eq!(server.payloads("S"), ["1", "2"]);
}

#[test]
fn purge_makes_room_on_a_full_disk() {
    for has_restart in [false, true] {
        let mut server = with_stream(json!({}));
        server
            .disk()
            .set_capacity(Some(server.disk().used_bytes() + (600 << 10)));
        let message = Message::new("s.a", vec![1; 20_000]);
        let stored = (0..200)
            .find(|_| server.code(message.clone()) == 10077)
            .unwrap();
        assert!(stored > 0 && server.report().is_disk_full);
        if has_restart {
            server.crash();
        }
        assert_eq!(server.read_all("S").len(), stored);
        server.api("STREAM.PURGE.S", Value::Null);
        server.advance(5 * SECOND);
        server.store(message);
        assert!(!server.report().is_disk_full);
    }
}

#[test]
fn failed_sync_makes_one_stream_read_only_until_a_restart() {
    let mut server = with_stream(json!({}));
    server.add_stream("T", json!({}));
    server.fill([1]);
    server.disk().plan(Fault::Sync, 0);
    for _ in 0..2 {
        assert_eq!(server.code(Message::new("s.a", "refused")), 10077);
        server.advance(60 * SECOND);
    }
    assert_ne!(server.code(Message::api("STREAM.PURGE.S", &Value::Null)), 0);
    assert_eq!(server.payloads("S")[0], "1");
    assert_eq!(server.report().failed_streams, 1);
    server.put("t.a", "");
    server.restart();
    assert!(server.put("s.a", "") > 1);
}

#[test]
fn mirror_copies_a_message_whose_removal_was_not_synced() {
    let mut server = with_stream(json!({}));
    server.fill(1..=3);
    server.advance(10 * SECOND);
    server.disk().plan(Fault::Sync, 0);
    let removal = Message::api("STREAM.MSG.DELETE.S", &json!({"seq": 2}));
    assert_eq!(server.code(removal), 10077);
    assert_eq!(server.payloads("S"), ["1", "2", "3"]);
    server.add_stream("M", json!({"subjects": [], "mirror": {"name": "S"}}));
    server.advance(SECOND);
    assert_eq!(server.payloads("M"), ["1", "2", "3"]);
}

#[test]
fn erased_message_is_in_no_file() {
    let mut server = with_stream(json!({}));
    for payload in ["before", "secret", "behind"] {
        server.put("s.a", payload);
    }
    server.api("STREAM.MSG.DELETE.S", json!({"seq": 2}));
    server.kill();
    server.disk().lose_unsynced();
    let files = server.disk().files();
    let has = |word: &[u8]| {
        files
            .values()
            .any(|it| it.windows(6).any(|part| part == word))
    };
    assert!(has(b"before") && has(b"behind") && !has(b"secret"));
}

#[test]
fn files_stay_proportional_to_the_live_messages() {
    let mut server = Server::new(Settings {
        size_divisor: 1024,
        ..Settings::default()
    });
    server.add_stream("S", json!({"max_msgs_per_subject": 1}));
    let fixed = server.disk().used_bytes() + (32 << 10);
    for number in 0..4000 {
        // Each segment keeps a few messages for ever.
        let key = if number % 20 == 0 { number } else { 1 };
        server.store(Message::new(&format!("s.{key}"), [7; 300]));
    }
    server.advance(10 * SECOND);
    let (live, used) = (
        server.state("S")["bytes"].as_u64().unwrap(),
        server.disk().used_bytes(),
    );
    assert!(used <= fixed + live * 5 / 2, "{used} bytes for {live}");
}

#[test]
fn compression_shrinks_the_files() {
    let [plain, compressed] = ["none", "s2"].map(|compression| {
        let mut server = Server::new(Settings {
            size_divisor: 256,
            ..Settings::default()
        });
        server.add_stream("S", json!({"compression": compression}));
        let payloads = vec!["text ".repeat(1000); 100];
        for payload in &payloads {
            server.put("s.a", payload);
        }
        server.advance(10 * SECOND);
        server.crash();
        assert!(server.payloads("S") == payloads);
        server.disk().used_bytes()
    });
    assert!(compressed < plain / 3, "{compressed} of {plain} bytes");
}

#[test]
fn consumer_in_memory_gets_the_messages_of_a_failed_purge() {
    let mut server = with_consumer(5, json!({"mem_storage": true, "ack_policy": "none"}));
    assert_eq!(server.pulled(json!({"batch": 1})), ["1"]);
    server.api("STREAM.PURGE.S", json!({"seq": 3}));
    server.advance(5 * SECOND);
    server.disk().plan(Fault::Write, 0);
    assert_ne!(server.code(Message::api("STREAM.PURGE.S", &Value::Null)), 0);
    server.disk().revive();
    server.advance(5 * SECOND);
    assert_eq!(server.payloads("S"), ["3", "4", "5"]);
    assert_eq!(server.consumer()["delivered"]["stream_seq"], 2);
    assert_eq!(server.pulled(json!({"batch": 3})), ["3", "4", "5"]);
}

#[test]
fn consumers_are_reported_while_a_request_waits_for_the_disk() {
    let mut server = with_consumer(2, json!({}));
    server.set_disk_hanging(true);
    server.send(&Message::new("s.a", "3"));
    server.advance(SECOND);
    assert!(
        server
            .try_request(Message::api("STREAM.MSG.DELETE.S", &json!({"seq": 1})))
            .is_none()
    );
    let consumers = server
        .report()
        .accounts
        .remove(0)
        .streams
        .remove(0)
        .consumers;
    assert_eq!(consumers.unwrap()[0].pending, 3);
}
