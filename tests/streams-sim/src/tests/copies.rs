//! Mirrors and sources.

use gnatsd_streams::simulated::Fault;

use super::*;

#[test]
fn mirror_keeps_sequences_and_times() {
    let mut server = with_stream(json!({}));
    server.fill(1..=3);
    server.api("STREAM.MSG.DELETE.S", json!({"seq": 2}));
    server.add_stream("M", json!({"mirror": {"name": "S"}}));
    server.fill([4]);
    server.advance(SECOND);
    let [origin, mirror] = ["S", "M"].map(|name| server.read_all(name));
    assert_eq!(texts(&mirror), ["1", "3", "4"]);
    for name in ["Nats-Sequence", "Nats-Time-Stamp", "Nats-Subject"] {
        assert_eq!(origin[1].header(name), mirror[1].header(name));
    }
    assert_eq!(server.api("STREAM.INFO.M", Value::Null)["mirror"]["lag"], 0);
}

#[test]
fn mirror_waits_for_its_origin() {
    let mut server = Server::default();
    server.add_stream("M", json!({"mirror": {"name": "S"}}));
    server.advance(10 * SECOND);
    server.add_stream("S", json!({}));
    server.fill([1]);
    server.advance(60 * SECOND);
    assert_eq!(server.payloads("M"), ["1"]);
}

#[test]
fn sources_filter_and_transform() {
    let mut server = with_stream(json!({}));
    server.add_stream("T", json!({}));
    for subject in ["s.a", "s.a", "s.b", "t.a", "t.b"] {
        server.put(subject, "");
    }
    let sources = json!([
        {"name": "S", "filter_subject": "s.a", "opt_start_seq": 2},
        {"name": "T", "subject_transforms": [{"src": "t.b", "dest": "moved"}]},
    ]);
    server.add_stream("ALL", json!({"sources": sources}));
    server.advance(SECOND);
    let info = server.api("STREAM.INFO.ALL", json!({"subjects_filter": ">"}));
    assert_eq!(info["state"]["subjects"], json!({"s.a": 1, "moved": 1}));
    assert!(
        server.read_all("ALL")[0]
            .header("Nats-Stream-Source")
            .is_some()
    );
}

#[test]
fn purged_copy_does_not_fetch_its_messages_again() {
    for config in [
        json!({"mirror": {"name": "S"}}),
        json!({"sources": [{"name": "S"}]}),
    ] {
        let mut server = with_stream(json!({}));
        server.add_stream("M", config);
        server.fill(1..=2);
        server.advance(SECOND);
        server.api("STREAM.PURGE.M", Value::Null);
        server.crash();
        server.fill([3]);
        server.advance(SECOND);
        assert_eq!(server.payloads("M"), ["3"]);
    }
}

#[test]
fn mirror_keeps_the_copies_behind_an_erased_one() {
    let mut server = with_stream(json!({}));
    server.fill(1..=2);
    server.add_stream("M", json!({"mirror": {"name": "S"}}));
    server.advance(2 * SECOND);
    server.api("STREAM.MSG.DELETE.M", json!({"seq": 2}));
    server.api("STREAM.PURGE.S", json!({"seq": 5}));
    server.fill([5]);
    server.advance(10 * MILLISECOND);
    server.api("STREAM.PURGE.S", Value::Null);
    server.crash();
    assert_eq!(server.payloads("M"), ["1", "5"]);
}

#[test]
fn mirror_gets_a_value_whose_replacement_is_not_written() {
    let mut server = with_stream(json!({"max_msgs_per_subject": 1}));
    server.put("s.a", "old");
    server.put("s.b", "other");
    server.set_disk_hanging(true);
    server.send(&Message::new("s.a", "new"));
    server.settle();
    server.add_stream("M", json!({"storage": "memory", "mirror": {"name": "S"}}));
    server.advance(SECOND);
    assert_eq!(server.state("M")["last_seq"], 0);
    server.disk().plan(Fault::Write, 0);
    server.set_disk_hanging(false);
    server.advance(10 * SECOND);
    assert_eq!(server.payloads("M"), ["old", "other"]);
}

#[test]
fn mirror_goes_on_behind_a_purge_beyond_its_end() {
    let mut server = with_stream(json!({}));
    server.add_stream(
        "M",
        json!({"mirror": {"name": "S"}, "max_msgs_per_subject": 3}),
    );
    server.fill([1]);
    server.advance(SECOND);
    server.api("STREAM.PURGE.M", json!({"seq": 5}));
    server.fill(2..=3);
    server.advance(SECOND);
    assert_eq!(server.state("M")["last_seq"], 4);
    server.fill(4..=6);
    server.advance(SECOND);
    assert_eq!(server.payloads("M"), ["5", "6"]);
}

#[test]
fn new_mirror_has_the_last_sequence_of_its_purged_origin() {
    let mut server = with_stream(json!({}));
    server.fill(1..=3);
    server.api("STREAM.PURGE.S", Value::Null);
    server.add_stream("M", json!({"mirror": {"name": "S"}}));
    server.advance(SECOND);
    assert_eq!(server.state("M")["last_seq"], 3);
}

#[test]
fn source_with_a_blank_in_its_transform_copies_once() {
    let mut server = with_stream(json!({}));
    let rule = json!({"src": "s.*", "dest": "to.{{partition(3, 1)}}"});
    server.add_stream(
        "M",
        json!({"sources": [{"name": "S", "subject_transforms": [rule]}]}),
    );
    for number in 1..=3 {
        server.fill([number]);
        server.advance(10 * MILLISECOND);
    }
    server.crash();
    server.advance(SECOND);
    assert_eq!(server.payloads("M"), ["1", "2", "3"]);
}

#[test]
fn returning_source_goes_on_unless_its_start_is_new() {
    for (start, expected) in [(0, &[][..]), (1, &[]), (2, &["2", "3"])] {
        let mut server = with_stream(json!({}));
        let sourcing = |start| json!({"sources": [{"name": "S", "opt_start_seq": start}]});
        server.fill(1..=3);
        server.add_stream("M", sourcing(1));
        server.advance(SECOND);
        server.api("STREAM.UPDATE.M", stream_config("M", json!({})));
        server.api("STREAM.PURGE.M", Value::Null);
        server.restart();
        server.api("STREAM.UPDATE.M", stream_config("M", sourcing(start)));
        server.advance(SECOND);
        assert_eq!(server.payloads("M"), expected);
    }
}
