//! Mirrors and sources whose origin is restored from a backup.

use super::backups::{begin, download, receive, restore, save, with_state};
use super::*;

#[test]
fn copies_go_on_when_their_origin_is_restored() {
    for lead in [0, clock::DAY] {
        let mut server = with_stream(json!({}));
        server.add_stream("M", json!({"mirror": {"name": "S"}}));
        server.add_stream("T", json!({"sources": [{"name": "S"}]}));
        server.step_clock(lead);
        server.fill(1..=2);
        server.advance(10 * SECOND);
        server.step_clock(-lead);
        let request = begin(&mut server);
        let archive = download(&mut server);
        assert_eq!(restore(&mut server, &request, &archive), 0);
        server.fill([3]);
        server.advance(10 * SECOND);
        // Without its old messages, the origin no longer looks like a restored one.
        server.api("STREAM.PURGE.S", json!({"keep": 1}));
        server.crash();
        server.fill([4]);
        server.advance(10 * SECOND);
        for name in ["M", "T"] {
            assert_eq!(server.payloads(name), ["1", "2", "3", "4"]);
        }
    }
}

#[test]
fn copies_that_are_ahead_of_a_restored_origin_skip_nothing_in_silence() {
    for storage in ["file", "memory"] {
        let mut server = with_stream(json!({"storage": storage}));
        server.add_stream("M", json!({"mirror": {"name": "S"}}));
        server.add_stream("T", json!({"sources": [{"name": "S"}]}));
        server.fill([1]);
        let request = begin(&mut server);
        let archive = save(&mut server);
        server.fill([2]);
        server.advance(SECOND);
        server.api("STREAM.DELETE.S", Value::Null);
        assert_eq!(restore(&mut server, &request, &archive), 0);
        server.fill(3..=4);
        for _ in 0..2 {
            if storage == "file" {
                server.crash();
            }
            server.advance(10 * SECOND);
            assert_eq!(server.payloads("T"), ["1", "2", "3", "4"]);
            assert_eq!(server.payloads("M"), ["1", "2"]);
            let error = server.api("STREAM.INFO.M", Value::Null)["mirror"]["error"].to_string();
            assert!(error.contains("sequences again after 1"), "{error}");
        }
    }
}

/// Deletes a stream, and returns the function of [`back_up`].
fn put_away(server: &mut Server, name: &'static str) -> impl Fn(&mut Server) + use<> {
    let restore = back_up(server, name);
    server.api(&format!("STREAM.DELETE.{name}"), Value::Null);
    restore
}

/// Returns a function that puts a backup of a stream in place of any successor.
pub(super) fn back_up(server: &mut Server, name: &'static str) -> impl Fn(&mut Server) + use<> {
    let inbox = server.subscribe("to");
    let answer = server.api(
        &format!("STREAM.SNAPSHOT.{name}"),
        json!({"deliver_subject": "to"}),
    );
    let archive = receive(server, inbox);
    server.unsubscribe(inbox);
    move |server| {
        server.request(Message::new(&format!("$JS.API.STREAM.DELETE.{name}"), ""));
        let started = server.api(
            &format!("STREAM.RESTORE.{name}"),
            json!({"config": answer["config"]}),
        );
        let subject = started["deliver_subject"].as_str().unwrap();
        server.request(Message::new(subject, &archive[..]));
        assert_eq!(server.code(Message::new(subject, "")), 0);
    }
}

#[test]
fn backups_remember_which_messages_a_copy_has() {
    for has_gone_back in [false, true] {
        let mut server = with_stream(json!({}));
        server.fill([1]);
        let origin = put_away(&mut server, "S");
        origin(&mut server);
        server.fill([2]);
        server.add_stream("M", json!({"mirror": {"name": "S"}}));
        server.add_stream("T", json!({"sources": [{"name": "S"}]}));
        server.advance(SECOND);
        origin(&mut server);
        server.advance(if has_gone_back { 10 * SECOND } else { 1 });
        let copies = ["M", "T"].map(|it| put_away(&mut server, it));
        server.fill(3..=4);
        server.advance(SECOND);
        put_away(&mut server, "S")(&mut server);
        copies.iter().for_each(|it| it(&mut server));
        server.advance(10 * SECOND);
        assert_eq!(server.payloads("T"), ["1", "2", "3", "4"]);
        server.api("STREAM.PURGE.S", json!({"keep": 1}));
        server.advance(10 * SECOND);
        assert_eq!(server.payloads("M"), ["1", "2"]);
    }
}

#[test]
fn interest_stream_keeps_its_messages_for_a_mirror_that_is_ahead() {
    let mut server = with_stream(json!({"retention": "interest"}));
    let origin = put_away(&mut server, "S");
    origin(&mut server);
    server.add_stream("M", json!({"mirror": {"name": "S"}}));
    server.advance(SECOND);
    server.fill([1]);
    server.advance(SECOND);
    origin(&mut server);
    server.fill(2..=3);
    server.advance(60 * SECOND);
    assert_eq!(server.payloads("M"), ["1"]);
    assert_eq!(server.payloads("S"), ["2", "3"]);
    assert_eq!(server.report().absent_copies.count, 1);
    server.api("STREAM.DELETE.M", Value::Null);
    server.advance(20 * SECOND);
    assert_eq!(server.payloads("S"), NOTHING);
    assert_eq!(server.report().absent_copies.count, 0);
}

#[test]
fn copies_go_on_when_a_restored_mirror_has_fetched_their_messages_again() {
    let mut server = with_stream(json!({}));
    server.add_stream("O", json!({"mirror": {"name": "S"}}));
    let origin = put_away(&mut server, "O");
    origin(&mut server);
    server.add_stream("M", json!({"mirror": {"name": "O"}}));
    server.add_stream("T", json!({"sources": [{"name": "O"}]}));
    server.fill(1..=2);
    server.advance(SECOND);
    let source = put_away(&mut server, "T");
    let first = put_away(&mut server, "S");
    origin(&mut server);
    source(&mut server);
    server.advance(10 * SECOND);
    first(&mut server);
    server.fill([3]);
    server.advance(10 * SECOND);
    for name in ["M", "T"] {
        assert_eq!(server.payloads(name), ["1", "2", "3"]);
    }
}

/// Adds the mirror `M` and the source `T` of a stream.
pub(super) fn add_copies(server: &mut Server, origin: &str) {
    server.add_stream("M", json!({"mirror": {"name": origin}}));
    server.add_stream("T", json!({"sources": [{"name": origin}]}));
    server.advance(SECOND);
}

/// Lets the copies notice a change, and checks their messages before and after a restart.
#[track_caller]
pub(super) fn expect_copies(server: &mut Server, source: &[&str], mirror: &[&str]) {
    for _ in 0..2 {
        server.advance(15 * SECOND);
        assert_eq!(server.payloads("T"), source);
        assert_eq!(server.payloads("M"), mirror);
        server.restart();
    }
    server.advance(SECOND);
}

pub(super) fn mirror_error(server: &mut Server) -> Value {
    server.api("STREAM.INFO.M", Value::Null)["mirror"]["error"]["description"].take()
}

#[test]
fn newer_backup_after_an_older_one_repeats_and_skips_nothing() {
    let mut server = with_stream(json!({}));
    server.fill([1]);
    let older = back_up(&mut server, "S");
    server.fill(2..=3);
    add_copies(&mut server, "S");
    let copies = ["M", "T"].map(|it| put_away(&mut server, it));
    server.fill([4]);
    let newer = back_up(&mut server, "S");
    older(&mut server);
    server.fill(5..=9);
    copies.iter().for_each(|it| it(&mut server));
    let source = ["1", "2", "3", "5", "6", "7", "8", "9", "4", "10", "11"];
    expect_copies(&mut server, &source[..8], &["1", "2", "3"]);
    let branch = back_up(&mut server, "S");

    newer(&mut server);
    server.fill([10]);
    expect_copies(&mut server, &source[..10], &["1", "2", "3", "4", "10"]);
    assert_eq!(mirror_error(&mut server), Value::Null);

    branch(&mut server);
    server.fill([11]);
    expect_copies(&mut server, &source, &["1", "2", "3", "4", "10"]);
    assert!(mirror_error(&mut server).is_string());
}

#[test]
fn backup_of_a_stream_that_was_created_anew_meanwhile_repeats_nothing() {
    let mut server = with_stream(json!({}));
    add_copies(&mut server, "S");
    server.fill(1..=3);
    server.advance(SECOND);
    let origin = put_away(&mut server, "S");
    server.add_stream("S", json!({}));
    expect_copies(&mut server, &["1", "2", "3"], &["1", "2", "3"]);
    server.fill([4]);
    expect_copies(&mut server, &["1", "2", "3", "4"], &["1", "2", "3"]);
    origin(&mut server);
    server.fill([5]);
    expect_copies(
        &mut server,
        &["1", "2", "3", "4", "5"],
        &["1", "2", "3", "5"],
    );
}

/// Returns a server whose stream `O` has the sources `S` and `B`, with copies of `O`.
fn with_aggregate(retention: &str) -> Server {
    let mut server = with_stream(json!({}));
    server.add_stream("B", json!({}));
    let sources = json!([{"name": "S"}, {"name": "B"}]);
    server.add_stream(
        "O",
        json!({"subjects": ["o"], "sources": sources, "retention": retention}),
    );
    add_copies(&mut server, "O");
    server
}

pub(super) fn put_in_turn(server: &mut Server, messages: &[(&str, &str)]) {
    for (subject, payload) in messages {
        server.put(subject, payload);
        server.advance(SECOND);
    }
}

#[test]
fn copies_pass_what_their_origin_fetches_again() {
    for retention in ["limits", "interest", "workqueue"] {
        let mut server = with_aggregate(retention);
        put_in_turn(&mut server, &[("s.a", "1")]);
        let origin = back_up(&mut server, "O");
        put_in_turn(&mut server, &[("b.a", "2"), ("s.a", "3"), ("b.a", "4")]);
        server.restart();
        for _ in 0..2 {
            origin(&mut server);
            expect_copies(&mut server, &["1", "2", "3", "4"], &["1", "2", "3", "4"]);
        }
        put_in_turn(&mut server, &[("s.a", "5"), ("o", "6")]);
        let all = ["1", "2", "3", "4", "5", "6"];
        expect_copies(&mut server, &all, &all);
        assert_eq!(mirror_error(&mut server), Value::Null);
    }
}

#[test]
fn mirror_stops_if_its_origin_cannot_fetch_all_lost_messages() {
    for retention in ["limits", "interest"] {
        let mut server = with_aggregate(retention);
        let origin = back_up(&mut server, "O");
        put_in_turn(&mut server, &[("o", "1"), ("s.a", "2")]);
        origin(&mut server);
        expect_copies(&mut server, &["1", "2"], &["1", "2"]);
        put_in_turn(&mut server, &[("s.a", "3"), ("s.a", "4")]);
        expect_copies(&mut server, &["1", "2", "3", "4"], &["1", "2"]);
        assert!(
            server
                .payloads("O")
                .ends_with(&["3", "4"].map(String::from))
        );
        server.api("STREAM.PURGE.O", json!({"keep": 1}));
        expect_copies(&mut server, &["1", "2", "3", "4"], &["1", "2"]);
        assert!(mirror_error(&mut server).is_string());
    }
}

#[test]
fn new_messages_of_an_input_that_is_restored_too_are_no_repeats() {
    let mut server = with_aggregate("limits");
    put_in_turn(&mut server, &[("s.a", "1")]);
    let [input, origin] = ["S", "O"].map(|it| back_up(&mut server, it));
    put_in_turn(&mut server, &[("s.a", "2"), ("s.a", "3")]);
    server.api("STREAM.DELETE.O", Value::Null);
    input(&mut server);
    put_in_turn(&mut server, &[("s.a", "4")]);
    origin(&mut server);
    expect_copies(&mut server, &["1", "2", "3", "4"], &["1", "2", "3"]);
}

#[test]
fn message_of_the_largest_size_is_fetched_again_without_its_mark() {
    let mut server = with_stream(json!({"max_msg_size": 10}));
    let size = "NATS/1.0\r\nNats-Stream-Source: S 1 > > s.a\r\n\r\n1".len();
    server.add_stream(
        "O",
        json!({"sources": [{"name": "S"}], "max_msg_size": size}),
    );
    let origin = back_up(&mut server, "O");
    put_in_turn(&mut server, &[("s.a", "1")]);
    origin(&mut server);
    server.advance(SECOND);
    assert_eq!(server.payloads("O"), ["1"]);
}

#[test]
fn copies_of_a_restored_mirror_go_on_if_their_last_message_is_replaced() {
    let mut server = with_stream(json!({"max_msgs_per_subject": 1}));
    server.add_stream("O", json!({"mirror": {"name": "S"}}));
    add_copies(&mut server, "O");
    let origin = back_up(&mut server, "O");
    put_in_turn(&mut server, &[("s.a", "1"), ("s.b", "2")]);
    server.api("STREAM.DELETE.O", Value::Null);
    put_in_turn(&mut server, &[("s.b", "3")]);
    origin(&mut server);
    expect_copies(&mut server, &["1", "2", "3"], &["1", "2", "3"]);
}

#[test]
fn backups_without_epochs_make_no_copy_skip() {
    let mut server = with_stream(json!({}));
    let [older, newer] = [1..=2, 3..=6].map(|numbers| {
        server.fill(numbers);
        let request = begin(&mut server);
        let inbox = server.subscribe("to");
        let archive = with_state(&receive(&mut server, inbox), |it| {
            it["rollbacks"] = json!([])
        });
        server.unsubscribe(inbox);
        move |server: &mut Server| {
            server.api("STREAM.DELETE.S", Value::Null);
            assert_eq!(restore(server, &request, &archive), 0);
        }
    });
    older(&mut server);
    server.fill(7..=8);
    add_copies(&mut server, "S");
    newer(&mut server);
    let source = ["1", "2", "7", "8", "3", "4", "5", "6"];
    expect_copies(&mut server, &source, &source[..4]);
    assert!(mirror_error(&mut server).is_string());
}

#[test]
fn newer_backup_brings_no_original_of_a_repeat_again() {
    let mut server = with_aggregate("limits");
    let copies = ["M", "T"].map(|it| put_away(&mut server, it));
    let older = back_up(&mut server, "O");
    put_in_turn(&mut server, &[("s.a", "1"), ("s.a", "2")]);
    let newer = back_up(&mut server, "O");
    older(&mut server);
    copies.iter().for_each(|it| it(&mut server));
    expect_copies(&mut server, &["1", "2"], &["1", "2"]);
    newer(&mut server);
    put_in_turn(&mut server, &[("s.a", "3")]);
    expect_copies(&mut server, &["1", "2", "3"], &["1", "2", "3"]);
}

#[test]
fn filtered_mirror_passes_repeats_beyond_its_last_sequence() {
    let mut server = with_aggregate("limits");
    server.add_stream(
        "F",
        json!({"mirror": {"name": "O", "filter_subject": "b.a"}}),
    );
    let origin = back_up(&mut server, "O");
    put_in_turn(&mut server, &[("b.a", "1"), ("s.a", "2"), ("s.a", "3")]);
    let input = put_away(&mut server, "B");
    origin(&mut server);
    server.advance(15 * SECOND);
    assert_eq!(server.report().origin_errors.count, 3);
    input(&mut server);
    put_in_turn(&mut server, &[("b.a", "4")]);
    server.advance(15 * SECOND);
    assert_eq!(server.payloads("O"), ["2", "3", "1", "4"]);
    assert_eq!(server.payloads("F"), ["1", "4"]);
}

#[test]
fn interest_stream_keeps_its_messages_for_a_stopped_mirror_in_another_account() {
    let mut server = with_stream(json!({"retention": "interest"}));
    let origin = back_up(&mut server, "S");
    server.use_account("B");
    let external = json!({"api": "A.API", "deliver": "out"});
    server.add_stream("M", json!({"mirror": {"name": "S", "external": external}}));
    server.use_account("A");
    server.advance(SECOND);
    put_in_turn(&mut server, &[("s.a", "1")]);
    origin(&mut server);
    server.advance(15 * SECOND);
    server.fill([2]);
    server.advance(60 * SECOND);
    assert_eq!(server.payloads("S"), ["2"]);
    assert_eq!(server.report().absent_copies.count, 1);
}

#[test]
fn copies_know_the_repeats_of_their_last_messages_before_a_crash() {
    let mut server = with_aggregate("limits");
    put_in_turn(&mut server, &[("s.a", "1")]);
    let origin = back_up(&mut server, "O");
    server.advance(5 * SECOND);
    server.put("s.a", "2");
    server.put("b.a", "3");
    server.advance(10 * MILLISECOND);
    assert_eq!(server.payloads("T"), ["1", "2", "3"]);
    server.crash();
    origin(&mut server);
    expect_copies(&mut server, &["1", "2", "3"], &["1", "2", "3"]);
    assert_eq!(mirror_error(&mut server), Value::Null);
}

#[test]
fn old_messages_of_an_input_that_has_forked_are_no_repeats() {
    let mut server = with_aggregate("limits");
    let origin = put_away(&mut server, "O");
    let older = back_up(&mut server, "S");
    put_in_turn(&mut server, &[("s.a", "1")]);
    let newer = back_up(&mut server, "S");
    older(&mut server);
    origin(&mut server);
    put_in_turn(&mut server, &[("s.a", "2")]);
    expect_copies(&mut server, &["2"], &["2"]);
    server.api("STREAM.DELETE.O", Value::Null);
    newer(&mut server);
    origin(&mut server);
    expect_copies(&mut server, &["2", "1"], &["2"]);
    assert!(mirror_error(&mut server).is_string());
}

#[test]
fn source_passes_repeats_if_its_origin_and_the_input_are_both_restored() {
    for is_created_anew in [false, true] {
        let mut server = with_aggregate("limits");
        let origin = back_up(&mut server, "O");
        let config = server.api("STREAM.INFO.O", Value::Null)["config"].take();
        put_in_turn(&mut server, &[("s.a", "1")]);
        server.api("STREAM.DELETE.O", Value::Null);
        server.fill([2]);
        let input = put_away(&mut server, "S");
        let mut expected = vec!["1"];
        if is_created_anew {
            server.add_stream("S", json!({}));
            server.api("STREAM.CREATE.O", config);
            put_in_turn(&mut server, &[("s.a", "a"), ("s.a", "b")]);
            server.advance(15 * SECOND);
            server.api("STREAM.DELETE.O", Value::Null);
            expected.extend(["a", "b"]);
        }
        input(&mut server);
        server.fill([3]);
        expected.extend(["2", "3"]);
        for _ in 0..2 {
            origin(&mut server);
            server.advance(15 * SECOND);
            assert_eq!(server.payloads("T"), expected);
        }
    }
}

#[test]
fn marks_push_no_copy_beyond_max_payload() {
    let mut server = with_aggregate("limits");
    server.reload(|it| it.max_payload = 100);
    put_in_turn(&mut server, &[("s.a", "1"), ("s.a", &"2".repeat(50))]);
    let copies = server.read_all("T");
    assert_eq!(
        [0, 1].map(|it| copies[it].header("Nats-Input").is_some()),
        [true, false]
    );
}

#[test]
fn start_binds_a_source_that_goes_back_or_is_updated() {
    let mut server = with_stream(json!({}));
    let sourcing = |start| json!({"sources": [{"name": "S", "opt_start_seq": start}]});
    server.add_stream("T", sourcing(3));
    server.fill([1]);
    let restore = back_up(&mut server, "S");
    server.fill(2..=3);
    server.advance(SECOND);
    restore(&mut server);
    server.fill(4..=5);
    server.advance(10 * SECOND);
    server.api("STREAM.UPDATE.T", stream_config("T", sourcing(5)));
    server.restart();
    server.fill(6..=7);
    server.advance(SECOND);
    assert_eq!(server.payloads("T"), ["3", "5", "7"]);
}

#[test]
fn restored_consumer_of_the_last_values_gets_all_that_are_younger_than_itself() {
    let mut server = with_stream(json!({}));
    put_in_turn(&mut server, &[("s.a", "1"), ("s.a", "2")]);
    server.add_consumer(
        "S",
        "C",
        json!({"deliver_policy": "last_per_subject", "filter_subject": "s.*"}),
    );
    server.advance(SECOND);
    put_in_turn(&mut server, &[("s.a", "3"), ("s.a", "4")]);
    back_up(&mut server, "S")(&mut server);
    assert_eq!(server.pulled(json!(9)), ["2", "3", "4"]);
}
