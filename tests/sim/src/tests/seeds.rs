//! Tests with many seeds. They must not find faults, and each seed must always give the same
//! result.

use gnatsd_tiers::by_tier;

use crate::rng::Rng;
use crate::run::run_all;
use crate::world::draw_scenario;
use crate::{Options, run, run_many};

/// Returns whether a seed has so low a `max_pending` that a publisher can be slowed down.
fn may_slow_publishers(seed: u64, options: &Options) -> bool {
    let (.., scenario) = draw_scenario(seed, options, &mut Rng::new(seed));
    scenario.pending_bytes_max.is_some()
}

#[test]
fn promises_hold() {
    let seeds = by_tier(100, 600);
    let options = Options::default();
    // Few seeds slow a publisher down, so both tiers run all of these.
    let is_chosen = |&seed: &u64| seed <= seeds || may_slow_publishers(seed, &options);
    let chosen = Vec::from_iter((1..=600).filter(is_chosen));
    let count = chosen.len() as u64;
    let summary = run_all(0..count, 2, 3, |at| (chosen[at as usize], options));
    let failures: Vec<String> = summary.failures.iter().map(ToString::to_string).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert_eq!(summary.seeds, count);
    // The simulations must contain the situations that they are meant to test.
    let tally = summary.tally;
    assert!(tally.crossed > 10_000 * seeds / 600, "{tally:?}");
    assert!(tally.lane_stalls > 1_000 * seeds / 600, "{tally:?}");
    assert!(tally.rechosen > 50 * seeds / 600, "{tally:?}");
    assert!(tally.slowed > 30, "{tally:?}");
}

#[test]
fn promises_hold_with_one_shard() {
    let options = Options {
        shards: Some(1),
        ..Options::default()
    };
    let summary = run_many(1, by_tier(20, 100), 2, 3, &options);
    let failures: Vec<String> = summary.failures.iter().map(ToString::to_string).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    // `crossed` is not checked: it also counts a queue message that a shard forwards to itself.
    assert_eq!((summary.tally.lane_stalls, summary.tally.rechosen), (0, 0));
}

#[test]
fn a_seed_replays_exactly() {
    for seed in 1..by_tier(10, 40) {
        let [first, second] = [0; 2].map(|_| run(seed, &Options::default()).map(|t| t.digest));
        assert_eq!(first.unwrap(), second.unwrap(), "seed {seed}");
    }
}

#[test]
fn promises_hold_if_every_long_operation_is_split() {
    let options = Options {
        split: true,
        ..Options::default()
    };
    let summary = run_many(1, 64, 2, 3, &options);
    let failures: Vec<String> = summary.failures.iter().map(ToString::to_string).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    let splits = summary.tally.splits;
    assert!(splits.iter().all(|&turns| turns > 10), "{splits:?}");
}
