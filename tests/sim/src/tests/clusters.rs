//! Tests with many seeds of whole clusters.

use gnatsd_tiers::by_tier;

use crate::{Options, Tally, run, run_many};

fn clusters() -> Options {
    Options {
        clusters: true,
        ..Options::default()
    }
}

fn leaves() -> Options {
    Options {
        leaves: true,
        ..clusters()
    }
}

fn gateways() -> Options {
    Options {
        gateways: true,
        ..Options::default()
    }
}

#[test]
fn promises_of_clusters_hold() {
    check_seeds(gnatsd_tiers::seeds(40, 500), &clusters());
}

#[test]
fn promises_of_trees_of_leaves_hold() {
    let seeds = gnatsd_tiers::seeds(30, 400);
    let tally = check_seeds(seeds, &leaves());
    assert!(tally.checked_interest > 50 * seeds, "{tally:?}");
}

#[test]
fn promises_of_regions_hold() {
    let seeds = gnatsd_tiers::seeds(30, 400);
    let tally = check_seeds(seeds, &gateways());
    assert!(tally.checked_interest > 50 * seeds, "{tally:?}");
    assert!(
        tally.between_regions.iter().all(|&n| n > 4 * seeds),
        "{tally:?}"
    );
}

fn check_seeds(seeds: u64, options: &Options) -> Tally {
    let summary = run_many(1, seeds, 2, 3, options);
    let failures: Vec<String> = summary.failures.iter().map(ToString::to_string).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert_eq!(summary.seeds, seeds);
    // The simulations must contain the situations that they are meant to test.
    let tally = summary.tally;
    assert!(tally.lost_routes > seeds / 2, "{tally:?}");
    assert!(tally.lane_stalls > seeds, "{tally:?}");
    assert!(tally.promised.iter().all(|&n| n > 4 * seeds), "{tally:?}");
    tally
}

/// Replays a seed in which a server forgot a member that had restarted between its report and the
/// first route, and one in which a request passes a third server because a member has reached its
/// maximum. The seeds only cover this as long as the random choices stay the same.
#[test]
fn seeds_of_fixed_cluster_faults_pass() {
    for seed in [5316, 9328] {
        if let Err(failure) = run(seed, &clusters()) {
            panic!("{failure}");
        }
    }
}

/// Replays seeds in which a server lowers the weight of a queue group during a held delivery.
#[test]
fn seeds_of_fixed_leaf_faults_pass() {
    for seed in [3976, 5620] {
        if let Err(failure) = run(seed, &leaves()) {
            panic!("{failure}");
        }
    }
}

#[test]
fn a_seed_of_a_cluster_replays_exactly_with_and_without_a_trace() {
    for seed in 1..by_tier(3, 10) {
        let [first, second] = [false, true].map(|trace| {
            let options = Options {
                trace,
                ..clusters()
            };
            run(seed, &options).map(|tally| tally.digest)
        });
        assert_eq!(first.unwrap(), second.unwrap(), "seed {seed}");
    }
}

#[test]
fn slow_line_loses_nothing_and_stuck_line_shows_its_drops() {
    check_slow_lines(gnatsd_tiers::seeds(20, 300), Options::default());
}

#[test]
fn slow_gateway_loses_nothing_and_stuck_gateway_shows_its_drops() {
    check_slow_lines(gnatsd_tiers::seeds(10, 150), gateways());
}

fn check_slow_lines(seeds: u64, mut options: Options) {
    options.slow_lines = true;
    let summary = run_many(1, seeds, 2, 3, &options);
    let failures = Vec::from_iter(summary.failures.iter().map(ToString::to_string));
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert!(
        summary.tally.copies < summary.tally.messages,
        "no line was stuck"
    );
}
