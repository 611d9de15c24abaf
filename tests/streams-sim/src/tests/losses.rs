//! Files that are missing or damaged for a while, and what consumers know about their messages.

use gnatsd_streams::interface::Disk;

use super::*;

/// Runs `meanwhile` on a server that lacks the files of `S` with this ending, and puts them back.
fn without_files(server: &mut Server, ending: &str, meanwhile: impl FnOnce(&mut Server)) {
    server.stop();
    let mut files = server.disk().files();
    files.retain(|path, _| path.contains(".S") && path.ends_with(ending));
    files
        .keys()
        .for_each(|path| server.disk().remove(path).unwrap());
    server.start();
    meanwhile(server);
    server.restart();
    server.stop();
    files
        .iter()
        .for_each(|(path, content)| server.disk().put(path, content));
    server.start();
}

#[test]
fn consumer_goes_on_where_it_was_with_returned_messages() {
    for retention in ["limits", "interest", "workqueue"] {
        let mut server = with_stream(json!({"retention": retention}));
        server.add_consumer("S", "C", json!({"ack_wait": SECOND, "max_ack_pending": 3}));
        if retention == "interest" {
            server.add_consumer("S", "slow", json!({}));
        }
        server.fill(1..=5);
        let jobs = server.fetch("S.C", 3);
        server.acknowledge(&jobs[1], "+ACK");
        without_files(&mut server, ".seg", |server| {
            server.acknowledge(&jobs[2], "+ACK");
            server.fill(6..=8);
            let later = server.fetch("S.C", 9);
            assert_eq!(texts(&later), ["6", "7", "8"]);
            later.iter().for_each(|job| server.acknowledge(job, "+ACK"));
        });
        server.advance(2 * SECOND);
        assert_eq!(server.consumer()["ack_floor"]["stream_seq"], 0);
        for expected in [(1, 2), (4, 1), (5, 1)] {
            assert!(server.consumer()["ack_floor"]["stream_seq"].as_u64() < Some(expected.0));
            let job = server.fetch("S.C", 1).remove(0);
            assert_eq!(
                job.delivery().map(|it| (it.sequence, it.count)),
                Some(expected)
            );
            server.acknowledge(&job, "+ACK");
            server.crash();
        }
        assert!(server.fetch("S.C", 9).is_empty());
        assert_eq!(server.consumer()["ack_floor"]["stream_seq"], 8);
        assert_eq!(
            server.state("S")["messages"],
            if retention == "workqueue" { 0 } else { 8 }
        );
    }
}

#[test]
fn new_or_reset_consumer_gets_returned_messages() {
    let mut server = with_consumer(2, json!({}));
    server.fetch("S.C", 1);
    without_files(&mut server, ".seg", |server| {
        server.add_consumer("S", "all", json!({}));
        server.add_consumer("S", "new", json!({"deliver_policy": "new"}));
        server.api("CONSUMER.RESET.S.C", Value::Null);
        server.add_consumer(
            "S",
            "second",
            json!({"deliver_policy": "by_start_sequence", "opt_start_seq": 2}),
        );
        server.add_consumer(
            "S",
            "last",
            json!({"deliver_policy": "last_per_subject", "filter_subject": "s.*"}),
        );
    });
    assert_eq!(
        ["S.C", "S.all", "S.new", "S.second", "S.last"].map(|it| server.fetch(it, 9).len()),
        [2, 2, 0, 1, 1]
    );
}

#[test]
fn returned_dead_message_gets_its_letter() {
    let mut server = with_consumer(1, json!({"metadata": {"gnatsd.dead_letter": "d.x"}}));
    let job = server.fetch("S.C", 1).remove(0);
    server.acknowledge(&job, "+TERM");
    without_files(&mut server, ".seg", |server| {
        drop(server.add_stream("D", json!({})))
    });
    server.advance(2 * SECOND);
    assert_eq!(server.payloads("D"), ["1"]);
}

#[test]
fn value_that_has_left_its_history_does_not_return() {
    for (count, expected) in [(1, 1), (2, 0), (3, 0)] {
        let mut server = with_stream(json!({"max_msgs_per_subject": 2, "allow_msg_ttl": true}));
        server.put("s.a", "old");
        without_files(&mut server, ".seg", |server| {
            for _ in 0..count {
                server.store(Message::new("s.a", "new").with("Nats-TTL", 1));
            }
            server.advance(2 * SECOND);
        });
        assert_eq!(server.state("S")["messages"], expected, "{count}");
    }
}

#[test]
fn long_name_stays_taken_without_the_journal() {
    let name = "S".repeat(200);
    let mut server = Server::default();
    server.add_stream(&name, json!({}));
    without_files(&mut server, "journal", |server| {
        assert_eq!(server.stream_code(&name, json!({})), 10194);
    });
}

/// Starts a server with full segments, in which each fourth message has the subject `s.0`.
fn with_segments() -> Server {
    let mut server = Server::new(Settings {
        size_divisor: 1024,
        ..Settings::default()
    });
    server.add_stream("S", json!({}));
    for number in 0..200 {
        server.store(Message::new(
            &format!("s.{}", (number % 4).min(1)),
            [1; 100],
        ));
    }
    server.advance(2 * SECOND);
    server.stop();
    server
}

#[test]
fn one_read_reports_a_whole_damaged_range() {
    let mut server = with_segments();
    let mut files = server.disk().files().into_iter();
    let (path, mut content) = files.find(|it| it.0.ends_with(".seg")).unwrap();
    content[16 + 133 * 10..][..133 * 30].fill(0);
    server.disk().put(&path, &content);
    server.start();
    assert_eq!(
        server.code(Message::api("STREAM.MSG.GET.S", &json!({"seq": 20}))),
        10037
    );
    assert_eq!(
        server.state("S")["lost"]["msgs"],
        json!(Vec::from_iter(11..=40))
    );
}

#[test]
fn copy_over_the_store_undoes_a_purge() {
    let mut server = with_segments();
    let copy = server.disk().files();
    server.start();
    server.api("STREAM.PURGE.S", json!({"filter": "s.1"}));
    server.advance(5 * SECOND);
    server.stop();
    copy.iter()
        .for_each(|(path, content)| server.disk().put(path, content));
    server.start();
    assert_eq!(server.read_all("S").len(), 200);
}

#[test]
fn start_finishes_a_deletion_that_could_not_rename() {
    let mut server = with_segments();
    let journal = server
        .disk()
        .files()
        .into_keys()
        .find(|it| it.ends_with("/journal"))
        .unwrap();
    server
        .disk()
        .put_directory(&journal.replace("/journal", ".deleted"));
    server.start();
    assert_eq!(server.report().usage.streams, 0);
    assert!(
        server
            .disk()
            .list("streams-gnatsd")
            .unwrap()
            .iter()
            .all(|it| it.starts_with("reserve"))
    );
}

#[test]
fn work_on_other_messages_ends_no_lost_one() {
    let mut server = with_stream(json!({"retention": "interest", "max_msgs_per_subject": 2}));
    server.add_consumer("S", "C", json!({"ack_policy": "all", "ack_wait": SECOND}));
    server.fill(1..=2);
    server.fetch("S.C", 1);
    without_files(&mut server, ".seg", |server| {
        for number in 0..600 {
            server.put(&format!("s.{}", number / 2), "");
        }
        let last = server.fetch("S.C", 600).remove(599);
        server.acknowledge(&last, "+ACK");
    });
    server.advance(2 * SECOND);
    let first = server.fetch("S.C", 1).remove(0);
    server.acknowledge(&first, "+ACK");
    assert_eq!(server.consumer()["ack_floor"]["stream_seq"], 1);
    assert_eq!(texts(&server.fetch("S.C", 9)), ["2"]);
}
