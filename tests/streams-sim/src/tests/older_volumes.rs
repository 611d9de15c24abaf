//! Mirrors and sources whose origin starts with older files, and so keeps its epoch.

use std::collections::{BTreeMap, BTreeSet};

use gnatsd_streams::simulated::{Random, SimulatedDisk};

use super::rollbacks::{add_copies, back_up, expect_copies, mirror_error, put_in_turn};
use super::*;

type Files = BTreeMap<String, Vec<u8>>;

pub(super) fn files_of(server: &Server, stream: &str) -> Files {
    let mut files = server.disk().files();
    files.retain(|path, _| path.contains(&format!(".{stream}.")));
    files
}

/// Kills the server, and starts it a second later with other files for some streams.
pub(super) fn start_with(server: &mut Server, streams: &[(&str, &Files)]) {
    server.kill();
    let mut all = server.disk().files();
    for (stream, files) in streams {
        all.retain(|path, _| !path.contains(&format!(".{stream}.")));
        all.extend(Files::clone(files));
    }
    let disk = SimulatedDisk::new(0);
    all.iter().for_each(|(path, it)| disk.put(path, it));
    server.replace_disk(disk);
    server.skip(SECOND);
    server.start();
}

/// Runs `work` while the streams `T` and `M` are away, and with these files for `S`.
fn without_copies(server: &mut Server, origin: &Files, work: impl FnOnce(&mut Server)) {
    let [source, mirror] = ["T", "M"].map(|it| files_of(server, it));
    let none = Files::new();
    start_with(server, &[("S", origin), ("T", &none), ("M", &none)]);
    work(server);
    start_with(server, &[("T", &source), ("M", &mirror)]);
}

/// Returns a server whose stream `O` has the source `S`.
fn with_relay() -> Server {
    let mut server = with_stream(json!({}));
    server.add_stream("O", json!({"sources": [{"name": "S"}]}));
    server
}

/// Adds a stream to the account `B`, with the source `S` of `A`.
fn add_external_source(server: &mut Server, name: &str) {
    server.use_account("B");
    let source = json!({"name": "S", "external": {"api": "A.API", "deliver": "out"}});
    server.add_stream(name, json!({"sources": [source]}));
    server.use_account("A");
    server.advance(SECOND);
}

#[test]
fn source_goes_back_and_mirror_stops_until_the_newer_files_return() {
    for retention in ["limits", "workqueue"] {
        for count in [0, 1, 3] {
            let mut server = with_stream(json!({"retention": retention}));
            add_copies(&mut server, "S");
            server.fill([1]);
            let older = files_of(&server, "S");
            server.fill(2..=3);
            server.advance(SECOND);
            let newer = files_of(&server, "S");
            without_copies(&mut server, &older, |it| it.fill(4..4 + count));
            let mut source = ["1", "2", "3", "4", "5", "6"][..3 + count as usize].to_vec();
            expect_copies(&mut server, &source, &["1", "2", "3"]);
            assert!(mirror_error(&mut server).is_string());
            without_copies(&mut server, &newer, |it| it.fill([7]));
            source.push("7");
            expect_copies(&mut server, &source, &["1", "2", "3", "7"]);
        }
    }
}

/// Lets the origin of the source `T` go through random volumes and backups.
fn check_history(seed: u64) {
    let mut random = Random::new(seed);
    let mut server = with_stream(json!({}));
    let [is_named, has_restores, has_filter, has_deletions] = [1, 2, 4, 8].map(|it| seed & it > 0);
    let filter = if has_filter { "s.a" } else { "" };
    let mut source = json!({"name": "S", "filter_subject": filter});
    if is_named {
        let feed = json!({"ack_policy": "flow_control", "deliver_subject": "feed",
            "filter_subject": filter});
        server.add_consumer("S", "T", feed);
        source = json!({"name": "S", "consumer": {"name": "T", "deliver_subject": "feed"}});
    }
    server.add_stream("T", json!({"sources": [source]}));
    let mut numbers = 1..;
    let mut publish = |server: &mut Server, count: usize| {
        for number in numbers.by_ref().take(count) {
            server.fill([number]);
            if has_filter && number % 3 == 0 {
                server.put("s.b", "other");
            }
        }
    };
    let mut volumes = Vec::new();
    let mut backups = Vec::new();
    // A copy remembers four abandoned epochs.
    let mut restores = 0..if has_restores { 4 } else { 0 };
    for round in 0..9 {
        publish(&mut server, random.index(3) + usize::from(round == 0));
        server.advance(15 * SECOND);
        let copied = server.payloads("T");
        let different = BTreeSet::from_iter(&copied);
        let present = server.payloads("S");
        let has_all = present
            .iter()
            .all(|it| different.contains(it) || it == "other");
        assert!(
            has_all && different.len() == copied.len(),
            "history {seed}, round {round}: {copied:?} of {present:?}"
        );
        if has_deletions {
            let last = server.api("STREAM.INFO.S", Value::Null)["state"]["last_seq"].take();
            let body = json!({"seq": last}).to_string();
            server.request(Message::new("$JS.API.STREAM.MSG.DELETE.S", body));
        }
        if random.index(2) == 0 {
            server.restart();
        }
        let present = files_of(&server, "S");
        without_copies(&mut server, &present, |server| {
            publish(server, random.index(3));
            volumes.push(files_of(server, "S"));
            backups.push(back_up(server, "S"));
            if random.index(3) == 0 && restores.next().is_some() {
                backups[random.index(backups.len())](server);
            } else {
                start_with(server, &[("S", &volumes[random.index(volumes.len())])]);
            }
            publish(server, random.index(5));
        });
    }
}

#[test]
fn source_gets_each_message_once_from_volumes_and_backups_in_any_order() {
    (0..gnatsd_tiers::seeds(32, 1100)).for_each(check_history);
}

#[test]
fn copies_pass_what_their_origin_fetches_again_unless_its_input_is_older_too() {
    for is_input_older in [false, true] {
        let mut server = with_stream(json!({}));
        add_external_source(&mut server, "O");
        server.use_account("B");
        add_copies(&mut server, "O");
        server.use_account("A");
        server.fill([1]);
        server.advance(SECOND);
        let [mut input, origin] = ["S", "O"].map(|it| files_of(&server, it));
        server.fill(2..=6);
        server.advance(SECOND);
        if !is_input_older {
            input = files_of(&server, "S");
        }
        start_with(&mut server, &[("S", &input), ("O", &origin)]);
        let all = ["1", "2", "3", "4", "5", "6", "7"];
        server.use_account("B");
        expect_copies(&mut server, &all[..6], &all[..6]);
        assert_eq!(mirror_error(&mut server).is_string(), is_input_older);
        server.use_account("A");
        server.fill([7]);
        server.use_account("B");
        expect_copies(&mut server, &all, &all[..7 - usize::from(is_input_older)]);
    }
}

#[test]
fn deliveries_that_the_source_has_not_accepted_stay_in_a_work_queue() {
    let mut server = with_stream(json!({"retention": "workqueue"}));
    add_external_source(&mut server, "T");
    let older = files_of(&server, "S");
    server.fill(1..=2);
    server.advance(SECOND);
    without_copies(&mut server, &older, |server| {
        let list = server.api("CONSUMER.LIST.S", Value::Null);
        let subject = list["consumers"][0]["config"]["deliver_subject"].as_str();
        let deliveries = server.subscribe(subject.unwrap());
        server.fill(3..=5);
        server.advance(3 * SECOND);
        assert!(server.texts(deliveries).contains(&"3".into()));
    });
    server.advance(15 * SECOND);
    assert_eq!(server.payloads("S"), NOTHING);
    server.use_account("B");
    assert_eq!(server.payloads("T"), ["1", "2", "3", "4", "5"]);
}

#[test]
fn steps_of_the_clock_are_no_loss() {
    let mut server = with_stream(json!({}));
    add_copies(&mut server, "S");
    server.fill([1]);
    server.step_clock(clock::DAY);
    server.fill([2]);
    server.step_clock(-clock::DAY);
    server.fill([3]);
    server.advance(SECOND);
    server.api("STREAM.MSG.DELETE.S", json!({"seq": 3}));
    server.step_clock(2 * clock::DAY);
    server.crash();
    server.fill([4]);
    expect_copies(&mut server, &["1", "2", "3", "4"], &["1", "2", "3", "4"]);
}

#[test]
fn mirror_that_is_purged_beyond_its_origin_sees_no_loss() {
    let mut server = with_stream(json!({}));
    add_copies(&mut server, "S");
    server.fill([1]);
    server.advance(SECOND);
    server.api("STREAM.PURGE.M", json!({"seq": 4}));
    let last = server.api("STREAM.INFO.M", Value::Null)["state"]["last_seq"].take();
    assert_eq!(last, 3);
    server.restart();
    server.fill(2..=4);
    expect_copies(&mut server, &["1", "2", "3", "4"], &["4"]);
}

#[test]
fn emptied_origin_that_fills_in_another_order_repeats_nothing() {
    let mut server = with_stream(json!({}));
    server.add_stream("B", json!({}));
    server.add_stream("O", json!({"sources": [{"name": "S"}, {"name": "B"}]}));
    let empty = files_of(&server, "O");
    add_copies(&mut server, "O");
    server.add_stream("Q", json!({"sources": [{"name": "O"}]}));
    put_in_turn(
        &mut server,
        &[("s.a", "1"), ("b.a", "2"), ("s.a", "3"), ("b.a", "4")],
    );
    server.api("STREAM.PURGE.Q", Value::Null);
    let all = ["1", "2", "3", "4", "5", "6"];
    for count in [4, 5] {
        start_with(&mut server, &[("O", &empty)]);
        expect_copies(&mut server, &all[..count], &all[..count]);
        put_in_turn(&mut server, &[("s.a", all[count])]);
    }
    assert_eq!(server.payloads("Q"), ["5", "6"]);
}

#[test]
fn equal_messages_of_an_input_on_the_same_volume_are_no_repeats() {
    let mut server = with_relay();
    add_copies(&mut server, "O");
    put_in_turn(&mut server, &[("s.a", "tick")]);
    let [input, origin] = ["S", "O"].map(|it| files_of(&server, it));
    put_in_turn(&mut server, &[("s.a", "tick")]);
    start_with(&mut server, &[("S", &input), ("O", &origin)]);
    put_in_turn(&mut server, &[("s.a", "tick")]);
    expect_copies(&mut server, &["tick"; 3], &["tick"; 2]);
}

#[test]
fn source_without_a_delivery_since_it_was_added_again_notices_a_loss() {
    let mut server = with_stream(json!({}));
    add_copies(&mut server, "S");
    let older = files_of(&server, "S");
    put_in_turn(&mut server, &[("s.a", "1")]);
    for sources in [json!([]), json!([{"name": "S"}])] {
        server.api(
            "STREAM.UPDATE.T",
            stream_config("T", json!({"sources": sources})),
        );
        server.advance(SECOND);
    }
    without_copies(&mut server, &older, |it| it.fill([2]));
    expect_copies(&mut server, &["1", "2"], &["1"]);
}

#[test]
fn refill_brings_a_late_source_no_messages_from_before_its_start() {
    let mut server = with_relay();
    let empty = files_of(&server, "O");
    put_in_turn(&mut server, &[("s.a", "1")]);
    server.api("STREAM.PURGE.O", Value::Null);
    add_copies(&mut server, "O");
    put_in_turn(&mut server, &[("s.a", "2")]);
    start_with(&mut server, &[("O", &empty)]);
    put_in_turn(&mut server, &[("s.a", "3")]);
    expect_copies(&mut server, &["2", "3"], &["2", "3"]);
}

#[test]
fn lost_content_under_another_sequence_is_no_repeat() {
    let mut server = with_relay();
    add_copies(&mut server, "O");
    put_in_turn(&mut server, &[("s.a", "1")]);
    let [input, origin] = ["S", "O"].map(|it| files_of(&server, it));
    put_in_turn(&mut server, &[("s.a", "2"), ("s.a", "3")]);
    start_with(&mut server, &[("S", &input), ("O", &origin)]);
    put_in_turn(&mut server, &[("s.a", "3")]);
    expect_copies(&mut server, &["1", "2", "3", "3"], &["1", "2", "3"]);
}

#[test]
fn refill_repeats_nothing_after_a_deleted_message_but_brings_a_source_an_unknown_input() {
    let mut server = with_stream(json!({}));
    server.add_stream("B", json!({}));
    server.add_stream("O", json!({"sources": [{"name": "S"}, {"name": "B"}]}));
    let empty = files_of(&server, "O");
    put_in_turn(&mut server, &[("b.a", "1")]);
    let origin = json!({"name": "O", "opt_start_time": time_text(server.time_of_day())});
    put_in_turn(&mut server, &[("s.a", "2"), ("s.a", "3"), ("s.a", "4")]);
    server.api("STREAM.MSG.DELETE.O", json!({"seq": 3}));
    server.add_stream("M", json!({"mirror": origin}));
    server.add_stream("T", json!({"sources": [origin]}));
    server.advance(SECOND);
    start_with(&mut server, &[("O", &empty)]);
    server.advance(SECOND);
    put_in_turn(&mut server, &[("s.a", "5")]);
    expect_copies(&mut server, &["2", "4", "1", "5"], &["2", "4", "5"]);
}

#[test]
fn message_that_a_named_consumer_has_left_out_is_no_loss() {
    let mut server = with_stream(json!({}));
    put_in_turn(&mut server, &[("s.a", "1"), ("s.b", "2"), ("s.a", "3")]);
    let set_filter = |server: &mut Server, filter: &str| {
        for name in ["T", "M"] {
            let feed = json!({"ack_policy": "flow_control", "deliver_subject": name,
                "filter_subject": filter});
            server.add_consumer("S", name, feed);
        }
    };
    let origin = |name| json!({"name": "S", "consumer": {"name": name, "deliver_subject": name}});
    set_filter(&mut server, "s.a");
    server.add_stream("T", json!({"sources": [origin("T")]}));
    server.add_stream("M", json!({"mirror": origin("M")}));
    expect_copies(&mut server, &["1", "3"], &["1", "3"]);
    set_filter(&mut server, "s.*");
    server.api("STREAM.MSG.DELETE.S", json!({"seq": 3}));
    server.restart();
    server.fill([4]);
    expect_copies(&mut server, &["1", "3", "4"], &["1", "3", "4"]);
}

#[test]
fn source_without_its_copies_tells_an_emptied_input_from_an_intact_one() {
    for case in 0..32 {
        let [is_input_older, is_queue, is_named, is_longer, is_killed] =
            [1, 2, 4, 8, 16].map(|it| case & it > 0);
        let mut server = with_stream(json!({}));
        server.use_account("B");
        let input = json!({"name": "S", "external": {"api": "A.API", "deliver": "out"}});
        let retention = if is_queue { "workqueue" } else { "limits" };
        server.add_stream("O", json!({"sources": [input], "retention": retention}));
        let mut source = json!({"name": "O"});
        if is_named {
            let feed = json!({"ack_policy": "flow_control", "deliver_subject": "feed"});
            server.add_consumer("O", "T", feed);
            source["consumer"] = json!({"name": "T", "deliver_subject": "feed"});
        }
        // With this limit, the source keeps too few copies for a comparison.
        server.add_stream("T", json!({"sources": [source], "max_msgs": 1}));
        server.use_account("A");
        server.advance(SECOND);
        let [mut input, origin] = ["S", "O"].map(|it| files_of(&server, it));
        server.fill(1..=4);
        server.advance(SECOND);
        if !is_killed {
            server.restart();
        }
        if !is_input_older {
            input = files_of(&server, "S");
        }
        start_with(&mut server, &[("S", &input), ("O", &origin)]);
        server.use_account("A");
        let last = if is_longer { 10 } else { 6 };
        server.fill(5..=last);
        server.advance(30 * SECOND);
        server.use_account("B");
        let count = server.api("STREAM.INFO.T", Value::Null)["state"]["last_seq"].take();
        assert_eq!(count, last, "case {case}");
        assert_eq!(server.payloads("T"), [last.to_string()], "case {case}");
    }
}

#[test]
fn refill_is_passed_if_the_last_copied_message_is_removed_or_out_of_reach() {
    for max_ack_pending in [2, 100] {
        let mut server = with_relay();
        let feed = json!({"ack_policy": "flow_control", "deliver_subject": "feed",
            "max_ack_pending": max_ack_pending});
        server.add_consumer("O", "T", feed);
        let empty = files_of(&server, "O");
        let source = json!({"name": "O", "consumer": {"name": "T", "deliver_subject": "feed"}});
        server.add_stream("T", json!({"sources": [source]}));
        server.fill(1..=6);
        server.advance(10 * SECOND);
        server.api("STREAM.PURGE.T", Value::Null);
        server.api("STREAM.MSG.DELETE.S", json!({"seq": 6}));
        start_with(&mut server, &[("O", &empty)]);
        server.fill([7]);
        server.advance(30 * SECOND);
        assert_eq!(server.payloads("T"), ["7"]);
    }
}

#[test]
fn first_messages_of_an_input_are_no_repeats() {
    let mut server = with_relay();
    server.add_stream("T", json!({"sources": [{"name": "O"}]}));
    let empty = files_of(&server, "O");
    put_in_turn(&mut server, &[("o.a", "1"), ("o.a", "2")]);
    server.api("STREAM.PURGE.T", Value::Null);
    start_with(&mut server, &[("O", &empty)]);
    put_in_turn(&mut server, &[("s.a", "3")]);
    assert_eq!(server.payloads("T"), ["3"]);
}

#[test]
fn refill_from_a_restored_input_repeats_nothing() {
    let mut server = with_relay();
    server.add_stream("T", json!({"sources": [{"name": "O"}], "max_msgs": 1}));
    let empty = files_of(&server, "O");
    server.advance(SECOND);
    put_in_turn(&mut server, &[("s.a", "1"), ("s.a", "2")]);
    back_up(&mut server, "S")(&mut server);
    for count in [3, 4] {
        start_with(&mut server, &[("O", &empty)]);
        server.fill([count]);
        server.advance(5 * SECOND);
        assert_eq!(
            server.api("STREAM.INFO.T", Value::Null)["state"]["last_seq"],
            count
        );
    }
}
