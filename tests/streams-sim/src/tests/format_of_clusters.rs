//! The stores of the clusters of released versions, which every later version must open.

use std::collections::BTreeSet;

use gnatsd_streams::interface::Rule;
use gnatsd_streams::simulated::{Fault, SimulatedDisk};

use super::format::{assert_contains, description, part, recorded};
use super::*;
use crate::Client;
use crate::members::Members;
use crate::sample::cluster::{self, ACK_WAIT, END, fetch, insist, message, with_members};
use crate::sample::{DESCRIPTION, add_files};

/// Returns the member and the kind of each file that contains a text, such as `n0 replica/log`.
fn places(sample: &SimulatedDisk, text: &str) -> Vec<String> {
    let mut files = sample.files();
    files.remove(DESCRIPTION);
    files.retain(|_, content| String::from_utf8_lossy(content).contains(text));
    let places = files.keys().map(|path| {
        let (member, path) = path.split_once("/streams-gnatsd/").unwrap();
        match path.rsplit('.').next().unwrap() {
            _ if path.starts_with("$CLUSTER.") => format!("{member} catalogue"),
            kind => format!("{member} {kind}"),
        }
    });
    Vec::from_iter(BTreeSet::from_iter(places))
}

/// Returns whether a store has files of the stream `MOVE`.
fn has_moving_stream(store: &SimulatedDisk) -> bool {
    store.files().keys().any(|it| it.contains("/A.MOVE."))
}

/// Asserts that a sample has what the other checks rely on.
fn check_parts(sample: &SimulatedDisk) {
    for (text, expected) in [
        ("LOG in a segment", ["n0 seg", "n1 seg"]),
        ("LOG in a log", ["n0 replica/log", "n1 replica/log"]),
        (
            "SHARED in the shared log",
            ["n0 shared/log", "n1 shared/log"],
        ),
        ("deposited2", ["n0 catalogue", "n1 catalogue"]),
    ] {
        assert_eq!(places(sample, text), expected, "{text}");
    }
    let holders = ["n0/", "n1/", "n2/"].map(|it| has_moving_stream(&part(sample, it)));
    assert_eq!(holders, [true, false, true]);
    let doubt = description(sample)["S"]["doubt"].take();
    assert_eq!(
        places(sample, doubt.as_str().unwrap()),
        [
            "n0 catalogue",
            "n0 takeover",
            "n1 catalogue",
            "n2 catalogue"
        ]
    );
}

/// Checks that ids and open deliveries have survived in the logs.
fn check_logs(members: &mut Members) {
    for (stream, text, sequence) in [
        ("LOG", "in a segment", 1),
        ("LOG", "in a log 2", 3),
        ("SHARED", "in the shared log", 4),
        ("MOVE", "in a segment", 1),
    ] {
        let expected = json!({"seq": sequence, "duplicate": true});
        assert_contains(&insist(members, &message(stream, text)), &expected, text);
    }
    members.advance(ACK_WAIT - members.now());
    for stream in ["SHARED", "LOG"] {
        let deliveries = fetch(members, stream, 2).into_iter();
        let numbers = deliveries.filter_map(|it| it.delivery().map(|it| (it.sequence, it.count)));
        assert_eq!(Vec::from_iter(numbers), [(2, 2), (3, 1)], "{stream}");
    }
}

/// Checks that the stream in doubt is offline until it is accepted.
fn check_doubt(members: &mut Members, reason: &str) {
    let answer = members.request_many(Message::api("STREAM.INFO.S", &Value::Null));
    let error = answer[0].json()["error"].to_string();
    assert!(error.contains(reason), "{error}");
    members.api("STREAM.ACCEPT.S", Value::Null);
    let info = members.api("STREAM.INFO.S", Value::Null);
    assert_eq!(info["state"]["messages"], 37);
    let info = members.api("CONSUMER.INFO.S.c", Value::Null);
    assert_eq!(info["num_ack_pending"], 1);
}

/// Checks that a member has found no damage, and that all of its replicas are current.
fn check_health(members: &Members, member: usize) {
    let streams = members.machines[member].streams().unwrap();
    for (rule, name) in Rule::ALL {
        let is_damage = name.contains("Retire")
            || matches!(
                rule,
                Rule::Diverged | Rule::Unrelated | Rule::Mismatch | Rule::Hole | Rule::Loss
            );
        assert!(
            !is_damage || streams.reached(*rule) == 0,
            "n{member}: {name}"
        );
    }
    let report = members.report(member, None).unwrap();
    assert_eq!([report.lost_messages, report.failed_streams], [0, 0]);
    let it = report.cluster.unwrap();
    let faults = it.leaderless.count + it.behind.count + it.degraded.count + it.doubts.count;
    assert_eq!(faults + it.strays.len() + it.conflicts.len(), 0, "{it:?}");
    assert_eq!(it.founding.or(it.catalogue).or(it.takeover), None);
}

/// Starts the members of a sample, compares them with its description, and lets them go on.
fn check(sample: &SimulatedDisk) {
    check_parts(sample);
    check_content(sample);
}

fn check_content(sample: &SimulatedDisk) {
    let expected = description(sample);
    with_members(END, |members| {
        for member in members.all() {
            members.machines[member].replace_disk(part(sample, &format!("n{member}/")));
            members.start(member);
        }
        members.advance(10 * SECOND);
        assert_contains(&cluster::describe(members), &expected, "");
        check_doubt(members, expected["S"]["doubt"].as_str().unwrap());
        check_logs(members);
        let holders = members
            .machines
            .iter()
            .map(|it| has_moving_stream(it.disk()));
        assert_eq!(Vec::from_iter(holders), [false, false, true]);
        assert_eq!(texts(&members.read_all("MOVE")), ["MOVE in a segment"]);
        members.all().for_each(|it| check_health(members, it));
    });
}

#[test]
fn clusters_of_all_releases_open_with_their_content() {
    recorded("cluster").iter().for_each(check);
}

#[test]
fn clusters_of_all_releases_open_after_a_crash_in_their_first_start() {
    for sample in recorded("cluster") {
        for operations in (0..150).step_by(gnatsd_tiers::by_tier(37, 3)) {
            let crashed = SimulatedDisk::default();
            crashed.put(DESCRIPTION, &sample.files()[DESCRIPTION]);
            with_members(END, |members| {
                for member in members.all() {
                    members.machines[member].replace_disk(part(&sample, &format!("n{member}/")));
                    members.machines[member]
                        .disk()
                        .plan(Fault::Kill, operations);
                    members.start(member);
                    members.advance(100 * MILLISECOND);
                    members.kill(member, true);
                    add_files(
                        &crashed,
                        &format!("n{member}/"),
                        members.machines[member].disk(),
                    );
                }
            });
            check_content(&crashed);
        }
    }
}

#[test]
fn cluster_of_this_version_opens_with_its_content() {
    check(&cluster::create());
}
