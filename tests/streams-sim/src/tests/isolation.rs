//! A slow read or a panic stays with the consumer or the stream that it belongs to.

use super::*;

/// Returns a server whose consumer `C` needs the disk for each of its `count` messages.
fn with_cold_consumer(count: u64) -> Server {
    let server = with_consumer(count, json!({}));
    server.disk().set_cache_miss_percent(100);
    server
}

/// Sends a pull request to a consumer of `S`, and holds back the disk jobs that it starts.
fn pull_with_slow_disk(server: &mut Server, consumer: &str, batch: u64) -> Inbox {
    server.set_disk_hanging(true);
    let inbox = server.pull(&format!("S.{consumer}"), json!({ "batch": batch }));
    server.hold_back_jobs();
    server.set_disk_hanging(false);
    inbox
}

#[test]
fn publisher_does_not_wait_for_the_read_of_a_consumer() {
    let mut server = with_cold_consumer(3);
    let inbox = pull_with_slow_disk(&mut server, "C", 4);
    assert_eq!(server.put("s.a", "4"), 4);
    assert_eq!(server.state("S")["messages"], 4);
    assert_eq!(server.texts(inbox), NOTHING);
    server.release_jobs();
    assert_eq!(server.texts(inbox), ["1", "2", "3", "4"]);
}

#[test]
fn publisher_does_not_wait_for_the_index_of_a_consumer() {
    let mut server = Server::new(Settings {
        size_divisor: 16_384,
        ..Settings::default()
    });
    server.add_stream("S", json!({}));
    server.fill(1..=400);
    let start = json!({"deliver_policy": "by_start_sequence", "opt_start_seq": 60});
    server.add_consumer("S", "C", start);
    // An idle stream evicts the entries of its old segments.
    server.advance(3 * SECOND);
    let inbox = pull_with_slow_disk(&mut server, "C", 1);
    assert_eq!(server.put("s.a", "new"), 401);
    assert_eq!(server.texts(inbox), NOTHING);
    server.release_jobs();
    assert_eq!(server.texts(inbox), ["60"]);
}

#[test]
fn consumers_take_turns_at_the_disk() {
    let mut server = with_cold_consumer(3);
    let names = ["C", "D", "E", "F", "G"];
    for name in names {
        server.add_consumer("S", name, json!({}));
    }
    let inboxes = names.map(|name| pull_with_slow_disk(&mut server, name, 3));
    // One of the deleted consumers has a job, and the other one waits for its turn.
    server.api("CONSUMER.DELETE.S.C", Value::Null);
    server.api("CONSUMER.DELETE.S.E", Value::Null);
    assert_eq!(server.release_jobs(), 2);
    for place in [1, 3, 4] {
        assert_eq!(server.texts(inboxes[place]), ["1", "2", "3"]);
    }
}

#[test]
fn purge_during_the_read_of_a_consumer_is_no_error() {
    let mut server = with_cold_consumer(3);
    let inbox = pull_with_slow_disk(&mut server, "C", 1);
    server.api("STREAM.PURGE.S", Value::Null);
    server.release_jobs();
    server.put("s.a", "new");
    assert_eq!(server.texts(inbox), ["new"]);
    assert!(server.state("S")["lost"].is_null());
}

/// Returns a server with the streams `S` and `T`, which have one message each.
fn with_two_streams() -> Server {
    let mut server = with_consumer(1, json!({}));
    server.add_stream("T", json!({}));
    server.put("t.a", "1");
    server.advance(3 * SECOND);
    server
}

fn files_of_s(server: &Server) -> Vec<(String, Vec<u8>)> {
    let files = server.disk().files().into_iter();
    files.filter(|(path, _)| path.contains("/A.S.")).collect()
}

/// Checks that `S` is offline and leaves its files alone, while `T` works. A restart ends that.
fn assert_only_s_is_offline(mut server: Server) {
    server.disk().set_panicking(None);
    let files = files_of_s(&server);
    let answer = server.request(Message::new("s.a", "refused")).json();
    let reason = answer["error"]["description"].as_str().unwrap_or_default();
    assert!(
        reason.contains("offline") && reason.contains("planted"),
        "{answer}"
    );
    assert_eq!(server.put("t.a", "2"), 2);
    assert_eq!(server.report().failed_streams, 1);
    server.advance(600 * SECOND);
    assert!(server.stop());
    assert_eq!(files_of_s(&server), files);
    server.start();
    assert_eq!(server.payloads("S"), ["1"]);
    assert_eq!(server.payloads("T"), ["1", "2"]);
}

#[test]
fn panic_in_a_disk_job_takes_only_its_stream_offline() {
    let mut server = with_two_streams();
    server.disk().set_panicking(Some("/A.S."));
    assert_ne!(server.code(Message::new("s.a", "never stored")), 0);
    assert_only_s_is_offline(server);
}

#[test]
fn panic_in_a_task_takes_only_its_stream_offline() {
    let mut server = with_two_streams();
    // The task itself reads from the page cache.
    server.disk().set_panicking(Some("/A.S."));
    let inbox = server.pull("S.C", json!({"batch": 1}));
    let answers = server.received(inbox);
    assert_eq!(
        answers.last().map(Message::status),
        Some("409 Consumer Deleted")
    );
    assert_only_s_is_offline(server);
}

#[test]
fn request_that_panics_gets_an_error() {
    let mut server = with_two_streams();
    server.disk().set_panicking(Some("/A.S."));
    assert_ne!(
        server.code(Message::api("STREAM.MSG.GET.S", &json!({"seq": 1}))),
        0
    );
    assert_only_s_is_offline(server);
}

#[test]
fn server_starts_with_a_stream_that_panics() {
    for file in ["journal", "0000"] {
        let mut server = with_two_streams();
        assert!(server.stop());
        let (path, _) = &files_of_s(&server)[0];
        let directory = path.rsplit_once('/').expect("a directory").0;
        server
            .disk()
            .set_panicking(Some(&format!("{directory}/{file}")));
        server.start();
        assert_eq!(server.report().failed_streams, 1, "{file}");
        assert_ne!(server.code(Message::api("STREAM.INFO.S", &Value::Null)), 0);
        assert_eq!(server.put("t.a", "2"), 2);
        server.disk().set_panicking(None);
        server.api("STREAM.DELETE.S", Value::Null);
        assert_eq!(files_of_s(&server), []);
    }
}
