//! Tests of the probes and of the problems, with made-up reports of a member.

use gnatsd_streams::interface::{AbsentMember, IllMember, IllPart, StreamFault, StreamFaults};

use super::*;
use crate::monitor::Query;
use crate::monitor::tests::pages;

/// The probes, with the strictest first.
const PROBES: [&str; 4] = [
    "",
    "js-meta-only=1",
    "js-server-only=1",
    "js-enabled-only=1",
];

/// Expects that a `change` gives only this cause, and that the first `failing` probes fail.
#[track_caller]
fn expect(cause: &str, failing: usize, change: fn(&mut ClusterReport)) {
    let mut cluster = ClusterReport {
        has_company: true,
        ..ClusterReport::default()
    };
    change(&mut cluster);
    let pages = pages();
    pages.health().answers().report = Some(Report {
        cluster: Some(cluster),
        ..Report::default()
    });
    let causes = pages.health().causes();
    assert_eq!(
        Vec::from_iter(causes.iter().map(|it| it.kind.name)),
        [cause]
    );
    for (at, probe) in PROBES.iter().enumerate() {
        let query = Query::parse(format!("details=1&{probe}").as_bytes());
        let failure = pages.check_health(&query).err();
        assert_eq!(failure.is_some(), at < failing, "{probe}");
        assert!(failure.is_none_or(|it| it.errors[0]["error"] == causes[0].line()));
    }
}

fn fault() -> StreamFaults {
    faults(&["S"], false)
}

fn faults(streams: &[&str], is_symptom: bool) -> StreamFaults {
    let fault = |stream: &&str| StreamFault {
        account: "A".into(),
        stream: (*stream).into(),
        reason: "why".into(),
        is_symptom,
        is_served_elsewhere: false,
    };
    StreamFaults {
        count: streams.len(),
        first: streams.iter().map(fault).collect(),
    }
}

/// Returns the report of a member that misses these others.
fn without(members: &[&str]) -> ClusterReport {
    let absent = members.iter().map(|name| AbsentMember {
        name: (*name).into(),
        is_removed: false,
    });
    ClusterReport {
        has_company: true,
        absent_members: absent.collect(),
        ..ClusterReport::default()
    }
}

/// Lets `health` receive a report. Returns the causes, and the line of each problem.
fn receive(health: &Health, cluster: ClusterReport) -> (Vec<Cause>, Vec<String>) {
    health.answers().report.get_or_insert_default().cluster = Some(cluster);
    let (causes, problems) = health.problems();
    (causes, problems.iter().map(Problem::line).collect())
}

#[test]
fn dead_member_is_one_problem_and_an_outage_only_with_an_offline_stream() {
    let pages = pages();
    let mut cluster = without(&["n3"]);
    cluster.degraded = faults(&["A", "B", "C", "D", "E", "F"], true);
    cluster.reduced.insert((2, 3), 6);
    let (causes, _) = receive(pages.health(), cluster.clone());
    assert!(!has_outage(&causes));
    assert_eq!(causes[5].text, "1 more stream lacks a replica.");
    cluster.offline = faults(&["LOGS"], true);
    let (causes, problems) = receive(pages.health(), cluster);
    assert!(has_outage(&causes));
    let wanted = "n3 is down. 6 streams run on two of three replicas. LOGS is offline. Start n3. \
                  If it is gone for good, run \"nats server cluster peer-remove n3\" in the \
                  system account, take it out of routes, and reload.";
    assert_eq!(problems, [wanted]);
    assert!(causes.iter().all(|it| wanted.ends_with(&it.remedy)));
}

#[test]
fn lost_majority_proposes_a_start_before_a_rescue_and_no_removal() {
    let mut cluster = without(&["n2", "n3"]);
    cluster.catalogue = Some("why".into());
    cluster.is_catalogue_leaderless = true;
    cluster.needs_rescue = true;
    cluster.leaderless = faults(&["A", "B", "C", "D"], true);
    let wanted = "n2 and n3 are down. A, B, C and 1 more stream have no leader. No stream can be \
                  created or changed. Start n2 and n3. If they run, check the routes. Only if \
                  they are gone for good, run \"gnatsd -c FILE --rescue n2,n3\" with this \
                  server's flags, and reload. That can lose messages.";
    assert_eq!(receive(pages().health(), cluster).1, [wanted]);
}

#[test]
fn ill_member_explains_its_symptoms_but_hides_no_other_fault() {
    let mut cluster = without(&[]);
    cluster.ill_members.push(IllMember {
        name: "n1".into(),
        is_own: true,
        reason: "its disk hangs",
        part: IllPart::Disk,
    });
    cluster.catalogue = Some("its disk hangs".into());
    cluster.behind = faults(&["A"], true);
    cluster.degraded = faults(&["B"], false);
    let (causes, problems) = receive(pages().health(), cluster);
    assert!(!has_outage(&causes));
    assert_eq!(problems.len(), 2);
    assert!(problems[0].starts_with("n1 is ill: its disk hangs. Repair the disk of n1."));
    assert!(problems[1].contains("nats stream edit B "), "{problems:?}");
}

#[test]
fn stream_of_a_removed_member_is_named_for_deletion_only_if_no_other_is_meant() {
    for (members, command) in [(&["n3"][..], "rm LOGS\""), (&["n3", "n4"], "rm NAME\"")] {
        let mut cluster = without(members);
        cluster.absent_members[0].is_removed = true;
        cluster.offline = faults(&["LOGS"], true);
        let line = receive(pages().health(), cluster).1.concat();
        assert!(line.contains("n3 was removed. LOGS is offline."), "{line}");
        assert!(line.contains(command) && !line.contains("peer-remove n3"));
        assert!(line.find("Start n3.") < line.find(command) && line.contains("Start n3."));
    }
}

#[test]
fn command_has_no_name_that_a_shell_would_interpret() {
    for (stream, argument) in [
        ("Büro_1", "Büro_1"),
        ("a;reboot", "NAME"),
        ("$(id)", "NAME"),
        ("a'\"", "NAME"),
        ("--force", "NAME"),
    ] {
        let mut cluster = without(&[]);
        cluster.doubts = faults(&[stream], false);
        let (causes, _) = receive(pages().health(), cluster);
        let command = format!("\"nats stream rm {argument}\"");
        assert!(causes[0].remedy.contains(&command), "{causes:?}");
    }
}

#[test]
fn failed_replica_of_a_stream_that_serves_is_no_outage_and_is_not_named_for_deletion() {
    for is_served in [false, true] {
        let pages = pages();
        let mut failures = fault();
        failures.first[0].is_served_elsewhere = is_served;
        pages
            .health()
            .answers()
            .report
            .get_or_insert_default()
            .failures = failures;
        let (causes, problems) = receive(pages.health(), without(&[]));
        assert_eq!(has_outage(&causes), !is_served);
        assert_eq!(problems[0].contains("nats stream rm S"), !is_served);
    }
}

#[test]
fn item_stays_named_until_its_cause_ends() {
    let pages = pages();
    let named = |streams: &str| {
        let mut cluster = without(&[]);
        cluster.degraded = faults(&Vec::from_iter(streams.split(' ')), false);
        let (causes, _) = receive(pages.health(), cluster);
        Vec::from_iter(causes.into_iter().map(|it| it.item)).join(" ")
    };
    assert_eq!(named("V W X Y Z"), "V W X Y Z");
    assert_eq!(named("A B C D E F V W X Y Z"), "V W X Y Z (other)");
    assert_eq!(named("A B C D E F V W X Z"), "V W X Z A (other)");
}

#[test]
fn each_state_of_a_member_fails_only_its_probes() {
    expect("stray_directory", 0, |it| it.strays.push("d".into()));
    expect("replica_missing", 0, |it| it.degraded = fault());
    expect("stream_offline", 0, |it| it.offline = fault());
    expect("replica_behind", 1, |it| it.behind = fault());
    expect("stream_leaderless", 1, |it| it.leaderless = fault());
    expect("catalogue_unavailable", 2, |it| {
        it.catalogue = Some("why".into())
    });
    expect("rescue_pending", 2, |it| it.rescue = Some("why".into()));
    expect("member_removed", 2, |it| it.is_removed = true);
    expect("member_superseded", 3, |it| it.is_superseded = true);
    expect("cluster_founding", 2, |it| it.founding = Some("why".into()));
    expect("cluster_conflict", 2, |it| it.conflicts.push("why".into()));
    expect("jetstream_in_cluster", 4, |it| it.has_company = false);
    expect("jetstream_in_cluster", 4, |it| {
        it.is_guest = true;
        it.founding = Some("why".into());
    });
}
