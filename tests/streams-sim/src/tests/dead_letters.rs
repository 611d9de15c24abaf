//! Dead letters of the work queue `S`, most of which go to the stream `D`.

use gnatsd_streams::simulated::Fault;

use super::backups::{begin, download, restore, save};
use super::*;

fn worker(subject: &str) -> Value {
    json!({"max_deliver": 1, "ack_wait": SECOND, "metadata": {"gnatsd.dead_letter": subject}})
}

fn with_queue(storage: &str) -> Server {
    let mut server = with_stream(json!({"retention": "workqueue", "storage": storage}));
    server.add_consumer("S", "C", worker("d.x"));
    server
}

/// Gives the same answer to all jobs that a consumer has, and returns them.
fn answer(server: &mut Server, consumer: &str, kind: &str) -> Vec<Message> {
    let jobs = server.fetch(consumer, 100);
    jobs.iter().for_each(|job| server.acknowledge(job, kind));
    server.settle();
    jobs
}

#[test]
fn letter_tells_its_origin_and_its_old_headers_have_no_effect() {
    for storage in ["file", "memory"] {
        let mut server = with_queue(storage);
        let transform = json!({"src": "d.*", "dest": "d.{{wildcard(1)}}.y"});
        server.add_stream(
            "D",
            json!({"storage": storage, "subject_transform": transform}),
        );
        let listener = server.subscribe("d.>");
        server.store(Message::new("d.x", "other").with("Nats-Msg-Id", "a"));
        server.store(
            Message::new("s.a", "1")
                .with("Nats-Msg-Id", "a")
                .with("Trace", 7)
                .with("dead-letter-stream", "X"),
        );
        answer(&mut server, "S.C", "+TERM a\r\nNats-Rollup: all");
        server.fill([2]);
        server.fetch("S.C", 1);
        server.advance(2 * SECOND);
        let letters = server.read_all("D");
        assert_eq!(texts(&letters), ["other", "1", "2"]);
        for (name, value) in [
            ("Stream", "S"),
            ("Consumer", "C"),
            ("Subject", "s.a"),
            ("Sequence", "1"),
            ("Deliveries", "1"),
            ("Hops", "1"),
            ("Nats-Msg-Id", "a"),
            ("Reason", "terminated: a  Nats-Rollup: all"),
        ] {
            assert_eq!(
                letters[1].header(&format!("Dead-Letter-{name}")),
                Some(value)
            );
        }
        assert_eq!(letters[1].header("Nats-Subject"), Some("d.x.y"));
        assert_eq!(letters[1].header("Trace"), Some("7"));
        assert_eq!(letters[1].header("dead-letter-stream"), None);
        assert_eq!(letters[2].header("Dead-Letter-Reason"), Some("max_deliver"));
        assert_eq!(server.texts(listener), ["other"]);
        assert_eq!(server.state("S")["messages"], 0);
        assert_eq!(server.report().dead_letters, 2);
    }
}

#[test]
fn senseless_settings_are_refused() {
    let mut server = with_stream(json!({}));
    for subject in ["s.dead", "d.*", "d..x", "d x", "$KV.a.b"] {
        assert_eq!(server.consumer_code("C", worker(subject)), 10012);
    }
    for (subject, code) in [("d.x", 10012), ("", 0)] {
        let mut config = worker(subject);
        config["ack_policy"] = json!("all");
        assert_eq!(server.consumer_code("C", config), code);
    }
}

#[test]
fn letters_wait_in_order_whatever_clients_send() {
    let mut server = with_queue("file");
    server.fill(1..=3);
    for job in server.fetch("S.C", 3).iter().rev() {
        for kind in ["+TERM", "+ACK", "-NAK", "+WPI", "+TERM"] {
            server.acknowledge(job, kind);
        }
    }
    assert_eq!(
        server.code(Message::api("CONSUMER.RESET.S.C", &Value::Null)),
        10204
    );
    let mut narrower = worker("d.x");
    narrower["filter_subject"] = json!("s.b");
    assert_eq!(server.consumer_code("C", narrower), 10012);
    server.crash();
    server.add_stream("D", json!({"retention": "interest"}));
    server.advance(3 * SECOND);
    assert!(server.fetch("S.C", 3).is_empty());
    assert_eq!(server.consumer()["num_ack_pending"], 3);
    assert_eq!(server.report().waiting_dead_letters, 3);
    let syncs = server.disk().counts().syncs;
    server.advance(5 * SECOND);
    assert_eq!(server.disk().counts().syncs, syncs);
    server.add_consumer("D", "R", json!({}));
    server.advance(2 * SECOND);
    assert_eq!(server.payloads("D"), ["3", "2", "1"]);
    assert_eq!(server.report().dead_letter_errors.count, 0);
}

#[test]
fn removed_key_ends_the_wait_and_a_later_termination_counts() {
    let mut server = with_queue("file");
    server.fill([1]);
    answer(&mut server, "S.C", "+TERM");
    server.fill([2]);
    let exhausted = answer(&mut server, "S.C", "-NAK");
    server.add_consumer("S", "C", worker(""));
    server.restart();
    assert_eq!(server.payloads("S"), ["2"]);
    assert_eq!(server.consumer()["num_ack_pending"], 0);
    server.add_stream("D", json!({}));
    server.add_consumer("S", "C", worker("d.x"));
    server.acknowledge(&exhausted[0], "+TERM");
    server.settle();
    assert_eq!(server.payloads("D"), ["2"]);
}

#[test]
fn new_or_reset_consumer_and_new_target_miss_no_letter() {
    let mut server = with_queue("file");
    server.add_stream("D", json!({}));
    for request in [
        "CONSUMER.INFO.S.C",
        "CONSUMER.DELETE.S.C",
        "CONSUMER.RESET.S.C",
        "STREAM.DELETE.D",
    ] {
        server.api("STREAM.PURGE.D", Value::Null);
        server.api(request, Value::Null);
        server.step_clock(-100 * SECOND);
        server.add_consumer("S", "C", worker("d.x"));
        server.add_stream("D", json!({}));
        server.put("s.a", request);
        answer(&mut server, "S.C", "-NAK");
        assert_eq!(server.payloads("D"), [request]);
    }
}

#[test]
fn backup_keeps_dead_messages_and_a_second_restore_doubles_none() {
    for storage in ["file", "memory"] {
        let mut server = with_queue(storage);
        server.fill([0]);
        answer(&mut server, "S.C", "+TERM why");
        let request = begin(&mut server);
        let archive = download(&mut server);
        server.add_stream("D", json!({}));
        for number in [1, 2] {
            assert_eq!(restore(&mut server, &request, &archive), 0);
            server.fill([number]);
            assert_eq!(answer(&mut server, "S.C", "-NAK").len(), 1);
            server.api("STREAM.DELETE.S", Value::Null);
        }
        let letters = server.read_all("D");
        assert_eq!(texts(&letters), ["0", "1", "2"]);
        assert_eq!(
            letters[0].header("Dead-Letter-Reason"),
            Some("terminated: why")
        );
    }
}

#[test]
fn restored_target_knows_its_letters() {
    let mut server = Server::default();
    server.add_stream("Q", json!({"retention": "workqueue"}));
    server.add_consumer("Q", "C", worker("s.x"));
    server.put("q.a", "1");
    answer(&mut server, "Q.C", "+TERM");
    for storage in ["file", "memory"] {
        let mut later = server.fork(1, server.now(), |_| {});
        later.add_stream("S", json!({"storage": storage}));
        later.advance(2 * SECOND);
        let request = begin(&mut later);
        let archive = download(&mut later);
        let mut earlier = server.fork(2, later.now(), |_| {});
        assert_eq!(restore(&mut earlier, &request, &archive), 0);
        earlier.advance(2 * SECOND);
        assert_eq!(earlier.payloads("S"), ["1"]);
        assert_eq!(earlier.state("Q")["messages"], 0);
    }
}

#[test]
fn headers_of_publishers_neither_forge_nor_hold_up_letters() {
    let mut server = with_queue("file");
    server.add_stream("D", json!({}));
    let id = "Nats-Dead-Letter-Id";
    server.store(
        Message::new("s.a", "hops")
            .with("Dead-Letter-Hops", 8)
            .with(id, "a 1"),
    );
    answer(&mut server, "S.C", "+TERM");
    let first = server.read_all("D").remove(0);
    let (key, _) = first.header(id).unwrap().split_once(' ').unwrap();
    server.add_consumer("S", "C", worker("nowhere"));
    server.store(Message::new("s.a", "large").with("Filler", "x".repeat(65_500)));
    answer(&mut server, "S.C", "+TERM");
    server.store(Message::new("d.x", "forged").with(id, format!("{key} {}", 1_u64 << 60)));
    server.crash();
    server.add_consumer("S", "C", worker("d.x"));
    server.advance(2 * SECOND);
    let letters = server.read_all("D");
    assert_eq!(texts(&letters), ["hops", "forged", "large"]);
    assert_eq!(letters[1].header(id), None);
    assert_eq!(letters[2].number("Dead-Letter-Omitted-Headers"), Some(1));
}

#[test]
fn loop_ends_after_eight_hops() {
    for is_republished in [false, true] {
        let mut server = with_queue("file");
        let republish = is_republished.then(|| json!({"src": "d.x", "dest": "s.again"}));
        server.add_stream("D", json!({"republish": republish}));
        server.add_consumer(
            "D",
            "C",
            worker(if is_republished { "" } else { "s.again" }),
        );
        server.fill([1]);
        for _ in 0..12 {
            answer(&mut server, "S.C", "-NAK");
            answer(&mut server, "D.C", "-NAK");
        }
        assert_eq!(server.report().dead_letters, 8);
        assert_eq!(server.read_all("S")[0].number("Dead-Letter-Hops"), Some(8));
    }
}

#[test]
fn new_subject_after_a_failed_sync_doubles_no_letter() {
    for syncs in 0..12 {
        let mut server = with_queue("file");
        server.add_stream("D", json!({}));
        server.add_stream("E", json!({}));
        server.fill([1]);
        let job = server.fetch("S.C", 1).remove(0);
        server.disk().plan(Fault::Sync, syncs);
        server.send(&Message::new(&job.reply, "+TERM"));
        server.settle();
        server.consumer_code("C", worker("e.x"));
        server.advance(3 * SECOND);
        server.kill();
        server.start();
        answer(&mut server, "S.C", "+TERM");
        server.advance(3 * SECOND);
        assert_eq!(
            ["D", "E"].map(|it| server.payloads(it)).concat(),
            ["1"],
            "{syncs}"
        );
    }
}

#[test]
fn counter_stream_takes_no_letter() {
    let mut server = with_queue("file");
    server.add_stream("D", json!({"allow_msg_counter": true}));
    server.fill([1]);
    answer(&mut server, "S.C", "+TERM");
    let errors = server.report().dead_letter_errors;
    assert!(errors.first[0].reason.contains("counters"), "{errors:?}");
    assert_eq!(server.payloads("S"), ["1"]);
}

#[test]
fn deletion_of_the_consumer_waits_for_travelling_letters_only() {
    let mut server = with_queue("file");
    server.add_stream("D", json!({}));
    for _ in 0..8 {
        server.store(Message::new("s.a", [0; 200_000]));
    }
    for job in server.fetch("S.C", 8) {
        server.send(&Message::new(&job.reply, "+TERM"));
    }
    server.api("CONSUMER.DELETE.S.C", Value::Null);
    assert_eq!(server.state("D")["messages"], 8);

    server.add_consumer("S", "C", worker("nowhere"));
    server.fill([1]);
    answer(&mut server, "S.C", "+TERM");
    let start = server.now();
    server.api("CONSUMER.DELETE.S.C", Value::Null);
    assert!(server.now() - start < SECOND);
}

#[test]
fn letter_that_would_displace_itself_waits() {
    let mut server = with_queue("file");
    server.add_stream("D", json!({"max_bytes": 1000}));
    server.fill([1]);
    server.store(Message::new("s.a", [0; 1000]));
    answer(&mut server, "S.C", "+TERM");
    assert_eq!(server.payloads("D"), ["1"]);
    assert_eq!(server.state("S")["messages"], 1);
}

/// Terminates three jobs, of which the first is too large for `D`.
fn terminate_behind_large_job(server: &mut Server) {
    server.add_stream("S", json!({"retention": "workqueue"}));
    server.add_consumer("S", "C", worker("d.x"));
    server.add_stream("D", json!({"max_msg_size": 1000}));
    server.store(Message::new("s.a", [b'1'; 1000]));
    server.fill(2..=3);
    for job in server.fetch("S.C", 3) {
        server.send(&Message::new(&job.reply, "+TERM"));
    }
}

#[test]
fn letter_that_is_too_large_lets_others_pass_and_is_stored_once_when_it_fits() {
    super::crashes::crash_everywhere(terminate_behind_large_job, |server| {
        answer(server, "S.C", "+TERM");
        server.advance(3 * SECOND);
        assert_eq!(server.payloads("D"), ["2", "3"]);
        let errors = server.report().dead_letter_errors;
        assert!(errors.first[0].reason.contains("message 1 "), "{errors:?}");
        server.api("STREAM.UPDATE.D", stream_config("D", json!({})));
        server.advance(3 * SECOND);
        assert_eq!(server.state("D")["messages"], 3);
        assert_eq!(server.state("S")["messages"], 0);
        assert_eq!(server.report().dead_letter_errors.count, 0);
    });
}

#[test]
fn workers_drain_a_queue_whose_letters_are_too_large_or_find_the_account_full() {
    for (size_max, letters) in [(-1, 2), (2000, 0)] {
        let mut server = with_queue("file");
        server.set_quota(20_400);
        server.add_stream("D", json!({"max_msg_size": size_max}));
        let mut config = worker("d.x");
        config["max_ack_pending"] = json!(1);
        server.add_consumer("S", "C", config);
        while server.code(Message::new("s.a", [0; 2000])) == 0 {}
        for number in 0..10 {
            let job = server.fetch("S.C", 1).remove(0);
            server.acknowledge(&job, if number < 2 { "+TERM" } else { "+ACK" });
            server.settle();
        }
        server.advance(2 * SECOND);
        assert_eq!(server.state("D")["messages"], letters);
        assert_eq!(server.state("S")["messages"], 2 - letters);
    }
}

#[test]
fn letter_above_half_of_the_quota_moves_or_lets_others_pass() {
    for (retention, letters) in [("workqueue", 2), ("limits", 1)] {
        let mut server = with_stream(json!({"retention": retention}));
        server.set_quota(10_000);
        server.add_consumer("S", "C", worker("d.x"));
        server.add_stream("D", json!({}));
        server.store(Message::new("s.a", [0; 6000]));
        server.fill([2]);
        answer(&mut server, "S.C", "+TERM");
        assert_eq!(server.state("D")["messages"], letters);
        assert!(server.report().usage.storage <= 10_000);
    }
}

#[test]
fn full_account_with_only_dead_messages_drains() {
    let mut server = with_queue("file");
    server.set_quota(2000);
    server.add_stream("D", json!({"max_msgs": 2}));
    while server.code(Message::new("s.a", "")) == 0 {}
    let jobs = answer(&mut server, "S.C", "+TERM");
    assert_eq!(server.state("D")["last_seq"], jobs.len());
    assert_eq!(server.state("S")["messages"], 0);
}

#[test]
fn purged_dead_message_gets_its_letter_after_a_restore() {
    let mut server = with_queue("file");
    server.fill([0]);
    answer(&mut server, "S.C", "+TERM");
    let request = begin(&mut server);
    let archive = save(&mut server);
    server.api("STREAM.PURGE.S", Value::Null);
    server.add_stream("D", json!({}));
    server.fill([1]);
    answer(&mut server, "S.C", "+TERM");
    server.advance(2 * SECOND);
    server.api("STREAM.DELETE.S", Value::Null);
    assert_eq!(restore(&mut server, &request, &archive), 0);
    server.advance(2 * SECOND);
    assert_eq!(texts(&server.read_all("D")), ["1", "0"]);
}
