//! Idle groups sleep, and still notice each failure.

use gnatsd_streams::interface::Rule;
use gnatsd_tiers::by_tier;
use serde_json::{Value, json};

use crate::client::stream_config;
use crate::cluster::Cluster;
use crate::members::{Members, hosts};
use crate::{MILLISECOND, Message, SECOND, Settings};

fn sleeping_trio() -> Cluster {
    let mut cluster = Cluster::new(3, json!({}), Settings::default());
    cluster.request(Message::new("s.a", "x"));
    cluster.advance(5 * SECOND);
    assert_eq!(cluster.reached(Rule::Sleep), 1);
    cluster
}

#[test]
fn group_sleeps_after_its_checkpoint_and_serves_at_once() {
    let mut cluster = sleeping_trio();
    let checkpoints = cluster.reached(Rule::Checkpoint);
    cluster.advance(70 * SECOND);
    assert!(cluster.reached(Rule::Checkpoint) >= checkpoints + 3);
    let sleeps = cluster.reached(Rule::Sleep);
    cluster.advance(100 * SECOND);
    let start = cluster.now();
    assert_eq!(cluster.request(Message::new("s.a", "y")).json()["seq"], 2);
    assert_eq!(cluster.now(), start);
    cluster.advance(10 * SECOND);
    assert_eq!(
        [Rule::Sleep, Rule::BecomeLeader].map(|it| cluster.reached(it)),
        [sleeps + 1, 1]
    );
}

#[test]
fn group_stays_awake_while_a_follower_is_silent() {
    let mut cluster = sleeping_trio();
    cluster.isolate(2);
    cluster.advance(20 * SECOND);
    assert_eq!(cluster.reached(Rule::Sleep), 1);
    cluster.network.cuts.clear();
    cluster.advance(5 * SECOND);
    assert_eq!(
        [Rule::Sleep, Rule::BecomeLeader].map(|it| cluster.reached(it)),
        [2, 1]
    );
}

#[test]
fn lost_beat_wakes_the_group_without_an_election() {
    let mut cluster = sleeping_trio();
    cluster.network.cuts.insert((0, 1));
    cluster.advance(500 * MILLISECOND);
    cluster.network.cuts.clear();
    cluster.advance(10 * SECOND);
    let rules = [Rule::MissedBeat, Rule::Sleep, Rule::BecomeLeader];
    assert_eq!(rules.map(|it| cluster.reached(it)), [1, 2, 1]);
}

#[test]
fn leader_that_becomes_ill_in_its_sleep_hands_over() {
    let mut cluster = sleeping_trio();
    let disk = cluster.server(0).disk();
    disk.set_capacity(Some(disk.used_bytes()));
    assert!(cluster.run_until(3 * SECOND, |it| it.leader().is_some_and(|it| it != 0)));
}

/// Sends a request for each stream through the last member, and returns whether all succeed.
fn all_succeed(members: &mut Members, requests: impl Iterator<Item = Message>) -> bool {
    let calls = Vec::from_iter(requests.map(|it| members.ask(2, it)));
    let is_answered = |it: &Members| calls.iter().all(|call| !it.calls[*call].answers.is_empty());
    members.run_until(2 * SECOND, is_answered)
        && calls.iter().all(|call| {
            let answer = &members.calls[*call].answers[0];
            answer.status().is_empty() && answer.json()["error"].is_null()
        })
}

/// Returns what the leader of a stream says about its followers.
fn followers(members: &mut Members, stream: &str) -> Vec<Value> {
    let call = members.ask(
        2,
        Message::api(&format!("STREAM.INFO.{stream}"), &Value::Null),
    );
    members.advance(SECOND);
    let info = members.calls[call].answers[0].json();
    info["cluster"]["replicas"].as_array().unwrap().clone()
}

#[test]
fn many_sleeping_groups_get_new_leaders_when_a_member_dies_or_falls_silent() {
    let count: usize = by_tier(20, 1000);
    let mut settings = Settings::default();
    settings.options.accounts.remove("B");
    let mut stacks = Vec::new();
    let mut members = Members::new(hosts(1, 3, &mut stacks), 3, settings);
    (0..3).for_each(|it| members.start(it));
    members.advance(6 * SECOND);
    for first in (0..count).step_by(20) {
        let creations = (first..first + 20).map(|number| {
            let config = json!({"num_replicas": 3, "subjects": [format!("s{number}")]});
            let config = stream_config(&format!("S{number}"), config);
            Message::api(&format!("STREAM.CREATE.S{number}"), &config)
        });
        assert!(all_succeed(&mut members, creations));
    }
    let sleeps = |members: &Members| -> u64 {
        let running = members.machines.iter().filter_map(|it| it.streams());
        running.map(|it| it.reached(Rule::Sleep)).sum()
    };
    let messages = || (0..count).map(|number| Message::new(&format!("s{number}"), "x"));
    members.advance(5 * SECOND);
    let before = sleeps(&members);
    assert!(before >= count as u64);
    members.advance(10 * SECOND);
    assert_eq!(sleeps(&members), before, "no group wakes without a cause");

    for it in followers(&mut members, "S0") {
        let is_active = it["active"].as_i64() <= Some(600 * MILLISECOND);
        assert!(
            it["current"] == true && it["offline"] != true && is_active,
            "{it}"
        );
    }

    members.kill(0, false);
    members.advance(2 * SECOND);
    assert!(all_succeed(&mut members, messages()));
    let before = sleeps(&members);
    members.start(0);
    members.advance(15 * SECOND);
    assert!(sleeps(&members) >= before + count as u64);

    members.pause(1, 60 * SECOND);
    members.advance(6 * SECOND);
    for it in followers(&mut members, "S1") {
        assert_eq!(it["offline"] == true, it["name"] == "n1", "{it}");
    }
    assert!(all_succeed(&mut members, messages()));
}
