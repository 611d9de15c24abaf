//! Starts that read the summaries of segments in place of their lists of messages.

use super::*;

const MESSAGES: u64 = 3000;

/// Starts a server with about 20 segments, whose ids have left the duplicate window.
fn filled(compression: &str) -> Server {
    let mut server = Server::new(Settings {
        size_divisor: 512,
        ..Settings::default()
    });
    server.add_stream(
        "S",
        json!({"compression": compression, "duplicate_window": 5 * SECOND}),
    );
    for number in 1..=MESSAGES {
        server.store(message(number));
    }
    server.advance(10 * SECOND);
    server
}

fn message(number: u64) -> Message {
    Message::new(
        &format!("s.{}.{}", number / 500, number % 3),
        format!("{number:040}"),
    )
    .with("Nats-Msg-Id", number.to_string())
}

fn indexes(server: &Server) -> Vec<(String, Vec<u8>)> {
    let files = server.disk().files().into_iter();
    files.filter(|(path, _)| path.ends_with(".idx")).collect()
}

/// Returns the offset of the summary in an index file.
fn list_end(index: &[u8]) -> usize {
    16 + u32::from_le_bytes(*index[20..].first_chunk().unwrap()) as usize
}

fn details(server: &mut Server) -> Value {
    let request = json!({"subjects_filter": ">", "deleted_details": true});
    server.api("STREAM.INFO.S", request)["state"].take()
}

/// Starts a stopped server, and returns the number of bytes that it reads.
fn start(server: &mut Server) -> usize {
    let before = server.disk().counts().read_bytes;
    server.start();
    server.settle();
    (server.disk().counts().read_bytes - before) as usize
}

#[test]
fn older_indexes_get_summaries_which_spare_the_next_start_their_lists() {
    for compression in ["none", "s2"] {
        let mut server = filled(compression);
        server.api(
            "STREAM.MSG.DELETE.S",
            json!({"seq": 1000, "no_erase": true}),
        );
        let state = details(&mut server);
        let payloads = server.payloads("S");
        server.stop();
        let mut list_bytes = 0;
        for (path, file) in indexes(&server) {
            list_bytes += list_end(&file);
            server.disk().put(&path, &file[..list_end(&file)]);
        }
        let first_bytes = start(&mut server);
        assert_eq!(details(&mut server), state);
        server.stop();
        let second_bytes = start(&mut server);
        assert!(compression == "s2" || second_bytes + list_bytes / 2 < first_bytes);
        assert_eq!(details(&mut server), state);
        assert_eq!(server.payloads("S"), payloads);
        let purge = server.api("STREAM.PURGE.S", json!({"filter": "s.3.*"}));
        assert_eq!(purge["purged"], 500);
    }
}

#[test]
fn ids_in_the_duplicate_window_are_read_despite_a_summary() {
    let mut server = filled("none");
    server.update(json!({"duplicate_window": 3600 * SECOND}));
    server.restart();
    assert_eq!(server.request(message(1000)).json()["duplicate"], true);
}

/// Stops the server, and changes a byte in the list of one index. Returns the intact file.
fn damage_list(server: &mut Server) -> (String, Vec<u8>) {
    server.stop();
    let (path, intact) = indexes(server).swap_remove(5);
    let mut file = intact.clone();
    file[100] ^= 1;
    server.disk().put(&path, &file);
    (path, intact)
}

#[test]
fn damaged_list_costs_nothing_and_is_replaced_after_its_first_use() {
    let mut server = filled("none");
    let (path, intact) = damage_list(&mut server);
    start(&mut server);
    assert_eq!(server.payloads("S").len() as u64, MESSAGES);
    server.advance(10 * SECOND);
    assert_eq!(server.disk().files()[&path], intact);
}

#[test]
fn summary_does_not_hide_a_damaged_record_behind_a_damaged_list() {
    let mut server = filled("none");
    let path = damage_list(&mut server).0.replace(".idx", ".seg");
    let mut file = server.disk().files()[&path].clone();
    let sequence = u64::from_le_bytes(*file[24..].first_chunk().unwrap());
    file[100] ^= 1;
    server.disk().put(&path, &file);
    start(&mut server);
    let get = Message::api("STREAM.MSG.GET.S", &json!({"seq": sequence}));
    assert_ne!(server.code(get), 0);
    server.advance(10 * SECOND);
    for _ in 0..2 {
        assert_eq!(server.state("S")["lost"]["msgs"], json!([sequence]));
        assert_eq!(server.payloads("S").len() as u64, MESSAGES - 1);
        server.restart();
    }
}

#[test]
fn short_consumer_reads_no_list_of_messages_that_other_filters_need() {
    let mut server = filled("none");
    for number in 0..6 {
        let config = json!({"filter_subject": format!("s.{number}.*")});
        server.add_consumer("S", &format!("slow{number}"), config);
    }
    server.update(json!({"retention": "interest", "duplicate_window": 5 * SECOND}));
    server.restart();
    server.add_consumer("S", "C", json!({}));
    let before = server.disk().counts().read_bytes;
    server.api("CONSUMER.DELETE.S.C", Value::Null);
    assert_eq!(server.disk().counts().read_bytes, before);
    assert_eq!(server.state("S")["messages"], MESSAGES - 1);
}
