//! Tests of the record of a comparison.

use super::*;
use crate::args::{self, Command as Typed};
use crate::compare::cells::tests::cell;
use crate::compare::peers::Peer;

/// Parses a `perf compare` command line.
pub(crate) fn plan(line: &str) -> Plan {
    match args::parse(line.split_whitespace().map(str::to_owned)) {
        Ok(Typed::Compare(plan)) => *plan,
        other => panic!("{other:?}"),
    }
}

/// Builds fake results for a single-scenario comparison. `costs` pairs each server name with its
/// CPU costs; see [`cell`].
pub(crate) fn record<'a>(plan: &'a Plan, costs: &[(&str, &[i64])]) -> Record<'a> {
    let server = |name: &str| {
        TestedServer::new(
            Peer {
                name: name.to_owned(),
                command: vec!["sh".to_owned()],
                ..Peer::default()
            },
            "1.0",
        )
    };
    Record {
        plan,
        servers: costs.iter().map(|(name, _)| server(name)).collect(),
        cells: costs
            .iter()
            .map(|(name, costs)| cell(name, costs))
            .collect(),
        rounds_done: 3,
        elapsed: Duration::from_secs(7),
    }
}

#[test]
fn the_record_keeps_every_sample() {
    let plan = plan("compare --reference theirs");
    let mut record = record(
        &plan,
        &[("ours", &[20, -30, 25]), ("theirs", &[200, 240, 250])],
    );
    let worse = record.cells[0].samples[1].clone();
    record.cells[0].discarded.push(worse);
    let value = record.to_json();
    let ours = &value["results"][0];
    assert_eq!(ours["samples"].as_array().map(Vec::len), Some(3));
    assert_eq!(ours["samples"][1]["is_disturbed"], true);
    assert_eq!(ours["discarded"][0]["round"], 1);
    assert_eq!(ours["figures"][0]["value"]["median"], 22.5);
    assert_eq!(ours["figures"][0]["times_better"]["median"], 10.0);
    assert_eq!(value["servers"][1]["version"], "1.0");
    assert_eq!(value["reference"], "theirs");
    let line = record.run_line();
    assert!(
        line.ends_with(", 1 of 6 windows disturbed by others"),
        "{line}"
    );
}

#[test]
fn first_available_reference_is_used() {
    let costs: [(&str, &[i64]); 2] = [("ours", &[1]), ("debian", &[2])];
    for (line, name) in [
        ("compare --set quick", "debian"),
        ("compare --reference ours", "ours"),
        ("compare", "ours"),
    ] {
        let plan = plan(line);
        assert_eq!(record(&plan, &costs).reference(), name, "{line}");
    }
}
