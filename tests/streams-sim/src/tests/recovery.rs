//! Recovery from damaged, missing and restored files.

use gnatsd_streams::interface::{Disk, Durability};

use super::*;

/// Starts a server whose stream has the messages 1 to 9, three in each segment.
fn with_three_segments(config: Value) -> Server {
    let mut server = Server::new(Settings {
        size_divisor: 4096,
        ..Settings::default()
    });
    server.add_stream("S", config);
    for number in 1..=9 {
        server.put(&format!("s.{number}"), &format!("<{number}>").repeat(230));
    }
    server
}

impl Server {
    /// Returns the path and the content of the segment that has a text.
    fn segment_with(&self, text: &str) -> (String, Vec<u8>) {
        let mut files = self.disk().files().into_iter();
        let found = files.find(|(path, content)| path.ends_with(".seg") && has(content, text));
        found.expect("a segment")
    }

    /// Restarts without the segment that has a text, and returns its path and content.
    fn lose_segment_with(&mut self, text: &str) -> (String, Vec<u8>) {
        self.stop();
        let (path, content) = self.segment_with(text);
        self.disk().remove(&path).unwrap();
        self.start();
        (path, content)
    }

    /// Restarts with a file put back.
    fn restore(&mut self, (path, content): &(String, Vec<u8>)) {
        self.advance(5 * SECOND);
        self.stop();
        self.disk().put(path, content);
        self.start();
    }

    fn sequences(&mut self) -> Vec<u64> {
        let messages = self.read_all("S").into_iter();
        messages
            .filter_map(|it| it.number("Nats-Sequence"))
            .collect()
    }

    fn has_aside(&self, text: &str) -> bool {
        let mut files = self.disk().files().into_iter();
        files.any(|(path, content)| path.contains(".aside") && has(&content, text))
    }

    /// Returns the findings and the notes of a check of the store.
    fn checked(&self) -> String {
        let check = gnatsd_streams::check(self.disk());
        [check.findings, check.notes].concat().join("\n")
    }
}

fn has(content: &[u8], text: &str) -> bool {
    content.windows(text.len()).any(|it| it == text.as_bytes())
}

#[test]
fn lost_messages_return_with_their_file() {
    for text in ["<1>", "<5>", "<9>"] {
        let mut server = with_three_segments(json!({}));
        let file = server.lose_segment_with(text);
        assert_eq!(server.report().lost_messages, 3);
        assert_eq!(server.put("s.a", ""), 10);
        server.restart();
        assert_eq!(server.report().lost_messages, 0);
        assert!(server.checked().contains("are still lost"));
        server.restore(&file);
        for _ in 0..2 {
            assert_eq!(server.sequences(), Vec::from_iter(1..=10));
            assert!(server.state("S")["lost"].is_null());
            server.restart();
        }
        assert_eq!(server.checked(), "");
    }
}

#[test]
fn check_says_what_the_start_does() {
    let mut server = with_three_segments(json!({}));
    server.stop();
    let file = server.segment_with("<5>");
    server.disk().remove(&file.0).unwrap();
    assert_eq!(
        server.checked(),
        "Stream 'A > S': messages 4 to 6 are damaged or missing. The server reports the loss at its start or at the first read"
    );
    server.start();
    assert_eq!(server.state("S")["lost"]["msgs"], json!([4, 5, 6]));
    server.stop();
    server.disk().put(&file.0, &file.1);
    assert!(server.checked().contains("messages 4 to 6 are found again"));
}

#[test]
fn removals_apply_to_lost_messages() {
    let mut server = with_three_segments(json!({"allow_rollup_hdrs": true}));
    let file = server.lose_segment_with("<5>");
    server.api("STREAM.PURGE.S", json!({"filter": "s.5"}));
    server.store(Message::new("s.6", "").with("Nats-Rollup", "sub"));
    server.restore(&file);
    assert_eq!(server.sequences(), [1, 2, 3, 4, 7, 8, 9, 10]);

    let mut server = with_three_segments(json!({}));
    let file = server.lose_segment_with("<5>");
    server.api("STREAM.PURGE.S", json!({"seq": 8}));
    server.restore(&file);
    server.advance(5 * SECOND);
    assert_eq!(server.sequences(), [8, 9]);
    assert!(server.has_aside("<5>"));
}

#[test]
fn work_queue_delivers_returned_messages() {
    let mut server = with_three_segments(json!({"retention": "workqueue"}));
    server.add_consumer("S", "C", json!({}));
    let file = server.lose_segment_with("<5>");
    for message in server.fetch("S.C", 9) {
        server.acknowledge(&message, "+ACK");
    }
    server.restore(&file);
    server.restart();
    let deliveries = server
        .fetch("S.C", 9)
        .into_iter()
        .filter_map(|it| it.delivery());
    assert_eq!(Vec::from_iter(deliveries.map(|it| it.sequence)), [4, 5, 6]);
}

#[test]
fn restored_file_changes_no_sequence_that_was_used_again() {
    let mut server = with_three_segments(json!({}));
    server.put("s.a", "before the mark");
    server.advance(2 * SECOND);
    server.put("s.a", "after the mark");
    server.kill();
    let file = server.segment_with("after the mark");
    server.disk().remove(&file.0).unwrap();
    server.start();
    assert_eq!(server.put("s.a", "new"), 11);
    server.restore(&file);
    assert_eq!(server.payloads("S")[9..], ["before the mark", "new"]);
    assert!(server.has_aside("after the mark"));
}

#[test]
fn copy_of_a_running_server_keeps_the_old_values() {
    let mut server = with_three_segments(json!({"max_msgs_per_subject": 1}));
    server.advance(2 * SECOND);
    let mut old = server.disk().files();
    old.retain(|path, _| path.ends_with(".seg"));
    for number in 1..=9 {
        server.put(&format!("s.{number}"), "new");
    }
    server.stop();
    server.disk().remove(&server.segment_with("new").0).unwrap();
    for (path, content) in &old {
        server.disk().put(path, content);
    }
    server.start();
    server.advance(5 * SECOND);
    assert!((1..=9).all(|number| server.has_aside(&format!("<{number}>"))));
}

#[test]
fn consumer_gets_past_an_unreadable_page() {
    let mut server = Server::new(Settings {
        size_divisor: 256,
        ..Settings::default()
    });
    server.add_stream("S", json!({}));
    for _ in 0..20 {
        server.put("s.a", &"x".repeat(4063));
    }
    server.add_consumer("S", "C", json!({}));
    server.advance(5 * SECOND);
    server
        .disk()
        .set_unreadable(&server.segment_with("xx").0, 8192..12_288);
    assert_eq!(server.fetch("S.C", 20).len(), 18);
    assert_eq!(server.state("S")["lost"]["msgs"], json!([2, 3]));
    server.restart();
    assert_eq!(server.state("S")["messages"], 18);
}

#[test]
fn passing_read_error_keeps_consumers_in_memory() {
    let mut server = with_consumer(2, json!({"mem_storage": true}));
    server.disk().set_away(true);
    assert_ne!(
        server.code(Message::api("STREAM.MSG.GET.S", &json!({"seq": 1}))),
        0
    );
    server.advance(100 * SECOND);
    assert_eq!(server.report().failed_streams, 1);
    server.disk().set_away(false);
    server.advance(31 * SECOND);
    assert_eq!(texts(&server.fetch("S.C", 9)), ["1", "2"]);
    assert_eq!(server.report().failed_streams, 0);
}

#[test]
fn broken_last_record_keeps_its_sequence() {
    for is_cut in [false, true] {
        let mut server = with_stream(json!({}));
        server.store(Message::new(
            "s.a",
            [&b"first"[..], &[0; 2000], b"end"].concat(),
        ));
        server.kill();
        let (path, mut content) = server.segment_with("first");
        content[50] ^= 1;
        content.truncate(if is_cut { 100 } else { usize::MAX });
        server.disk().put(&path, &content);
        server.start();
        assert_eq!(server.state("S")["lost"].is_null(), is_cut);
        assert_eq!(server.put("s.a", ""), 2);
    }
}

#[test]
fn no_page_of_a_journal_undoes_a_purge_or_an_acknowledgement() {
    let mut server = with_consumer(9, json!({}));
    for message in server.fetch("S.C", 5).iter().skip(1) {
        server.acknowledge(message, "+ACK");
    }
    server.api("STREAM.PURGE.S", json!({"seq": 2}));
    server.kill();
    let mut files = server.disk().files().into_iter();
    let (path, content) = files.find(|it| it.0.ends_with("journal")).unwrap();
    for start in (0..content.len()).step_by(4096) {
        let mut damaged = content.clone();
        damaged[start..content.len().min(start + 4096)].fill(0);
        let mut tried = server.fork(0, server.now(), |disk| disk.put(&path, &damaged));
        assert_eq!(tried.state("S")["first_seq"], 2);
        let info = tried.consumer();
        assert_eq!([&info["num_pending"], &info["num_ack_pending"]], [4, 0]);
    }
}

#[test]
fn queue_is_emptied_on_a_disk_that_stays_full() {
    let mut server = with_stream(json!({"retention": "workqueue"}));
    server.fill(1..=400);
    server.add_consumer("S", "C", json!({}));
    for message in server.fetch("S.C", 399) {
        server.disk().set_capacity(Some(server.disk().used_bytes()));
        server.acknowledge(&message, "+ACK");
    }
    server.crash();
    assert_eq!(server.payloads("S"), ["400"]);
    server.api("STREAM.PURGE.S", Value::Null);
}

#[test]
fn erasure_without_space_is_repeated() {
    let mut server = with_stream(json!({}));
    server.put("s.a", &"secret".repeat(150_000));
    server.put("s.a", &"others".repeat(170_000));
    server.disk().set_copies_on_write(true);
    server.disk().set_capacity(Some(server.disk().used_bytes()));
    assert_ne!(
        server.code(Message::api("STREAM.MSG.DELETE.S", &json!({"seq": 1}))),
        0
    );
    server.advance(5 * SECOND);
    assert_eq!(server.report().failed_streams, 0);
    server.disk().set_capacity(None);
    server.advance(5 * SECOND);
    assert_eq!(server.put("s.a", ""), 3);
    assert!(!server.disk().files().values().any(|it| has(it, "secret")));
}

#[test]
fn id_of_a_removed_message_outlives_a_restart() {
    for config in [
        json!({}),
        json!({"max_msgs": 1}),
        json!({"retention": "interest"}),
    ] {
        let mut server = with_stream(config);
        let message = |id: &str| Message::new("s.a", "").with("Nats-Msg-Id", id);
        server.store(message("a"));
        server.store(message("b"));
        server.api("STREAM.PURGE.S", json!({"keep": 1}));
        // The many batches end in a snapshot.
        for rounds in [0, 300] {
            for _ in 0..rounds {
                server.api("STREAM.PURGE.S", json!({"filter": "s.none"}));
            }
            server.crash();
            assert_eq!(["a", "b"].map(|id| server.store(message(id))), [1, 2]);
        }
        server.advance(121 * SECOND);
        server.crash();
        assert_eq!(server.store(message("a")), 3);
    }
}

#[test]
fn power_failure_costs_no_synced_message() {
    for seed in 0..40 {
        let mut settings = Settings {
            seed,
            ..Settings::default()
        };
        settings.options.durability = Durability::Interval(60 * SECOND);
        let mut server = Server::new(settings);
        server.add_stream("S", json!({"max_msgs": 2, "allow_msg_ttl": true}));
        server.add_stream("K", json!({"max_msgs_per_subject": 1}));
        server.put("k.a", "old");
        server.put("s.a", "synced");
        server.store(Message::new("s.a", "short").with("Nats-TTL", 70));
        server.advance(71 * SECOND);
        server.put("s.a", "new");
        server.put("k.a", "new");
        server.advance(2 * SECOND);
        server.kill();
        server.disk().lose_power();
        server.start();
        assert_eq!(server.payloads("S")[0], "synced", "seed {seed}");
        assert_eq!(server.payloads("K").len(), 1, "seed {seed}");
    }
}

#[test]
fn unreadable_end_lets_no_sequence_be_used_again() {
    for ending in [".seg", "journal"] {
        let mut server = with_stream(json!({}));
        server.put("s.a", &"x".repeat(4200));
        server.advance(2 * SECOND);
        server.fill(2..=41);
        if ending == "journal" {
            server.api("STREAM.PURGE.S", Value::Null);
        }
        server.kill();
        let path = server
            .disk()
            .files()
            .into_keys()
            .find(|it| it.ends_with(ending))
            .unwrap();
        server.disk().set_unreadable(&path, 4096..u64::MAX);
        server.start();
        server.advance(SECOND);
        server.disk().set_unreadable(&path, 0..0);
        server.advance(5 * SECOND);
        assert!(server.put("s.a", "") > 41, "{ending}");
    }
}

#[test]
fn read_error_decides_nothing_between_two_directories() {
    let mut server = with_stream(json!({}));
    let old = server.disk().files();
    server.api("STREAM.DELETE.S", Value::Null);
    server.add_stream("S", json!({}));
    server.fill([1]);
    server.stop();
    let path = server
        .disk()
        .files()
        .into_keys()
        .find(|it| it.ends_with("journal"))
        .unwrap();
    for (path, content) in &old {
        server.disk().put(path, content);
    }
    server.disk().set_unreadable(&path, 0..u64::MAX);
    server.start();
    server.disk().set_unreadable(&path, 0..0);
    server.advance(5 * SECOND);
    assert_eq!(server.report().failed_streams, 1);
    server.restart();
    assert_eq!(server.payloads("S"), ["1"]);
}

#[test]
fn too_many_purges_set_a_restored_file_aside() {
    let mut server = with_three_segments(json!({}));
    let file = server.lose_segment_with("<5>");
    for number in 0..257 {
        server.api(
            "STREAM.PURGE.S",
            json!({"filter": format!("s.none.{number}")}),
        );
    }
    server.restore(&file);
    assert_eq!(server.sequences(), [1, 2, 3, 7, 8, 9]);
    assert!(server.has_aside("<5>"));
}
