//! Tests of the probes with made-up reports of a member.

use gnatsd_streams::interface::{StreamFault, StreamFaults};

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
    let [account, stream, reason] = ["A", "S", "why"].map(str::to_owned);
    StreamFaults {
        count: 1,
        first: vec![StreamFault {
            account,
            stream,
            reason,
        }],
    }
}

#[test]
fn each_state_of_a_member_fails_only_its_probes() {
    expect("stray_directory", 0, |it| it.strays.push("d".into()));
    expect("replica_missing", 0, |it| it.degraded = fault());
    expect("replica_behind", 1, |it| it.behind = fault());
    expect("stream_leaderless", 1, |it| it.leaderless = fault());
    expect("catalogue_unavailable", 2, |it| {
        it.catalogue = Some("why".into())
    });
    expect("rescue_pending", 2, |it| it.rescue = Some("why".into()));
    expect("member_removed", 2, |it| it.is_removed = true);
    expect("member_superseded", 2, |it| it.is_superseded = true);
    expect("cluster_founding", 2, |it| it.founding = Some("why".into()));
    expect("cluster_conflict", 2, |it| it.conflicts.push("why".into()));
    expect("jetstream_in_cluster", 4, |it| it.has_company = false);
    expect("jetstream_in_cluster", 4, |it| {
        it.is_guest = true;
        it.founding = Some("why".into());
    });
}
