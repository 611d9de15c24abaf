//! A group with a member that is ill but alive. `history/cluster/illness.rs` has whole clusters.

use gnatsd_streams::interface::Rule;

use super::*;
use crate::cluster::Cluster;

/// With this divisor, a segment has 128 KiB, and the headroom of a disk is 4 MiB.
const SIZE_DIVISOR: usize = 64;
const HEADROOM_BYTES: u64 = 4 << 20;
const MESSAGE_BYTES: u64 = 8000;

fn settings() -> Settings {
    Settings {
        size_divisor: SIZE_DIVISOR,
        checks_invariants: false,
        ..Settings::default()
    }
}

/// Publishes messages through the first member, at 400 kB/s.
fn load(cluster: &mut Cluster, subject: &str, count: u64) {
    for _ in 0..count {
        let message = Message::new(subject, [7; MESSAGE_BYTES as usize]);
        cluster.server(0).send(&message);
        cluster.advance(20 * MILLISECOND);
    }
}

/// Returns a trio whose last member has room for 500 messages, has 400, and has missed 200.
fn with_small_straggler(config: Value, change: impl FnOnce(&mut Cluster)) -> Cluster {
    let mut cluster = Cluster::new(3, config, settings());
    let disk = cluster.server(2).disk();
    disk.set_capacity(Some(
        disk.used_bytes() + HEADROOM_BYTES + 500 * MESSAGE_BYTES,
    ));
    load(&mut cluster, "s.first", 1);
    load(&mut cluster, "s.old", 399);
    cluster.await_health();
    cluster.isolate(2);
    change(&mut cluster);
    load(&mut cluster, "s.new", 200);
    cluster.network.cuts.clear();
    cluster
}

#[test]
fn follower_on_a_small_disk_deletes_only_what_its_leader_has_removed() {
    for is_needed in [false, true] {
        let mut cluster = with_small_straggler(json!({"max_msgs": 400}), |_| {});
        if is_needed {
            cluster.kill(1);
            cluster.advance(20 * SECOND);
            let answer = cluster.request(Message::new("s.new", "x"));
            assert_eq!(answer.json()["seq"], 601);
            cluster.start(1);
        }
        cluster.await_health();
        let rules = [Rule::DeletedRemoved, Rule::Emptied, Rule::Hole];
        assert_eq!(
            rules.map(|it| cluster.reached(it) > 0),
            [true, false, false]
        );
        assert_eq!(cluster.server(2).disk().counts().errors, 0);
    }
}

#[test]
fn needed_follower_notices_new_space_while_a_round_waits_for_it() {
    let mut cluster = with_small_straggler(json!({}), |_| {});
    cluster.advance(5 * SECOND);
    cluster.kill(1);
    let purge = json!({"filter": "s.first"});
    cluster
        .server(0)
        .ask(Message::api("STREAM.PURGE.S", &purge));
    cluster.advance(10 * SECOND);
    cluster.server(2).disk().set_capacity(None);
    cluster.advance(20 * SECOND);
    let answer = cluster.request(Message::new("s.new", "x"));
    assert_eq!(answer.json()["seq"], 601);
}

#[test]
fn follower_on_a_small_disk_starts_anew_if_its_waste_is_scattered() {
    let mut cluster = with_small_straggler(json!({"max_msgs_per_subject": 399}), |cluster| {
        let purge = json!({"filter": "s.old", "keep": 220});
        cluster.request(Message::api("STREAM.PURGE.S", &purge));
    });
    cluster.await_health();
    assert_eq!(cluster.reached(Rule::Emptied), 1);
}

#[test]
fn compressed_stream_fits_a_disk_that_is_too_small_for_its_plain_records() {
    let mut cluster = Cluster::new(3, json!({"compression": "s2"}), settings());
    let disk = cluster.server(2).disk();
    disk.set_capacity(Some(
        disk.used_bytes() + HEADROOM_BYTES + 150 * MESSAGE_BYTES,
    ));
    cluster.isolate(2);
    load(&mut cluster, "s.a", 400);
    cluster.network.cuts.clear();
    cluster.await_health();
    cluster.elect(2);
    let first = cluster.request(Message::api("DIRECT.GET.S", &json!({"seq": 1})));
    assert_eq!(first.payload, [7; MESSAGE_BYTES as usize]);
}

#[test]
fn follower_that_loses_ground_pauses_no_majority() {
    let mut cluster = Cluster::new(3, json!({}), settings());
    cluster.isolate(2);
    load(&mut cluster, "s.a", 200);
    cluster.network.cuts.clear();
    cluster.network.slow_line = Some((2, SECOND / (128 << 10)));
    let staged = cluster.reached(Rule::Staged);
    load(&mut cluster, "s.a", 400);
    assert!(cluster.reached(Rule::Staged) > staged + 3);
    assert_eq!(cluster.reached(Rule::DelayedRounds), 0);
}

#[test]
fn new_leader_keeps_the_entries_for_a_follower_that_has_not_answered_it() {
    let mut cluster = Cluster::new(3, json!({}), settings());
    let installed = cluster.reached(Rule::Installed);
    cluster.isolate(2);
    // Only both loads together exceed the memory for entries that nobody needs.
    load(&mut cluster, "s.a", 50);
    cluster.step_down(1);
    cluster.advance(SECOND);
    assert_eq!(cluster.leader(), Some(1));
    for _ in 0..40 {
        cluster.request(Message::new("s.a", [7; MESSAGE_BYTES as usize]));
    }
    cluster.network.cuts.clear();
    cluster.await_health();
    assert_eq!(cluster.reached(Rule::Installed), installed);
}

#[test]
fn growing_stream_survives_the_death_of_its_first_new_replica() {
    let mut cluster = Cluster::found(3, json!({}), settings());
    load(&mut cluster, "s.a", 300);
    cluster.network.slow_line = Some((2, SECOND / (128 << 10)));
    cluster.assign(0..3);
    cluster.advance(12 * SECOND);
    assert_eq!(cluster.reached(Rule::Installed), 1);
    cluster.kill(1);
    assert_eq!(cluster.request(Message::new("s.a", "x")).json()["seq"], 301);
    cluster.start(1);
    cluster.await_health();
}

#[test]
fn growing_stream_does_not_first_promote_a_learner_that_has_just_died() {
    const STEP: i64 = SECOND / 10;
    let grow = || {
        let mut cluster = Cluster::found(3, json!({}), settings());
        load(&mut cluster, "s.a", 300);
        cluster.network.slow_line = Some((2, SECOND / (128 << 10)));
        cluster.assign(0..3);
        cluster
    };
    let mut rehearsal = grow();
    let ends_in_step = |_: &i64| {
        rehearsal.advance(STEP);
        rehearsal.reached(Rule::Installed) == 2
    };
    let steps = (0..1000).find(ends_in_step).expect("both catch up");
    let mut cluster = grow();
    (3..steps).for_each(|_| cluster.advance(STEP));
    cluster.kill(1);
    cluster.advance(5 * SECOND);
    assert_eq!(cluster.request(Message::new("s.a", "x")).json()["seq"], 301);
    cluster.start(1);
    cluster.await_health();
}

#[test]
fn growing_stream_does_not_wait_for_ever_for_a_dead_member() {
    let mut cluster = Cluster::found(3, json!({}), settings());
    cluster.kill(2);
    cluster.assign(0..3);
    cluster.advance(15 * SECOND);
    assert_eq!(cluster.reached(Rule::Promote), 1);
}

#[test]
fn leader_whose_read_hangs_hands_over_and_unsubscribes() {
    let mut cluster = Cluster::new(3, json!({}), settings());
    load(&mut cluster, "s.a", 100);
    cluster.advance(70 * SECOND);
    cluster.server(0).disk().set_cache_miss_percent(100);
    cluster.machines[0].disk_busy_until = cluster.now() + 3600 * SECOND;
    let get = Message::api("DIRECT.GET.S", &json!({"seq": 1}));
    let first = cluster.server(0).ask(get.clone());
    cluster.advance(8 * SECOND);
    assert!(cluster.server(0).take(first).is_empty());
    assert_ne!(cluster.leader(), Some(0));
    assert_eq!(cluster.request(Message::new("s.a", "x")).json()["seq"], 101);
    let answers = cluster.ask(0, get, |_| true);
    assert_eq!(answers[0].status(), "503");
}
