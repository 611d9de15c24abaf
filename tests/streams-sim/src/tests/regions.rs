//! Random histories of clusters with gateways.

use crate::{Shape, run_many};

#[test]
fn clusters_share_one_list_of_streams() {
    let seeds = 1..=gnatsd_tiers::seeds(20, 200);
    let summary = run_many(Shape::Regions, seeds, None, false, 3);
    assert_eq!(summary.failures, []);
    for event in [
        "creations",
        "faults",
        "moved names",
        "offline streams",
        "streams beside a lost cluster",
    ] {
        let tally = &summary.tally;
        assert!(tally.get(event) >= Some(&2), "few {event}: {tally:?}");
    }
}
