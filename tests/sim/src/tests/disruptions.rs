//! Tests of servers that reload their options or stop while they are busy. No connection that stays
//! open may notice a reload, and no confirmed message may be lost.

use gnatsd_tiers::{by_tier, is_second_tier};

use crate::{Event, Moment, Options, Summary, run, run_each_step, run_many};

/// Maximum number of shards in a simulated server.
const SHARDS_MAX: u32 = 4;

#[track_caller]
fn assert_without_faults(summary: &Summary) {
    let failures: Vec<String> = summary.failures.iter().map(ToString::to_string).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// Asserts that the injected reloads or shutdowns hit every kind of unfinished operation. The
/// seeds of the second tier must also hit every event loop step on every shard.
#[track_caller]
fn assert_covered(summary: &Summary) {
    let coverage = summary.tally.coverage;
    let mut missing = coverage.missing_steps(SHARDS_MAX);
    // A shard only asks for room just before it sleeps.
    missing.retain(|step| *step != "Ask");
    assert!(missing.is_empty() || !is_second_tier(), "{missing:?}");
    let suspended = [coverage.waits, coverage.deliveries, coverage.batches];
    assert!(suspended.iter().all(|&count| count > 0), "{coverage:?}");
}

#[test]
fn connections_that_stay_do_not_notice_reloads() {
    let options = Options {
        reload: Some(Moment::Random),
        ..Options::default()
    };
    let summary = run_many(1, by_tier(150, 1500), 2, 3, &options);
    assert_without_faults(&summary);
    assert_covered(&summary);
}

#[test]
fn nothing_confirmed_is_lost_when_the_server_stops() {
    let options = Options {
        stop: Some(Moment::Random),
        ..Options::default()
    };
    assert_without_faults(&run_many(1, by_tier(60, 600), 2, 3, &options));
}

#[test]
fn nothing_confirmed_is_lost_when_the_server_stops_during_a_reload() {
    let options = Options {
        stop: Some(Moment::Random),
        reload: Some(Moment::Random),
        ..Options::default()
    };
    let summary = run_many(1, by_tier(150, 600), 2, 3, &options);
    assert_without_faults(&summary);
    assert_covered(&summary);
}

/// Replays short simulations, injecting a shutdown or reload at each step in turn.
#[test]
fn server_may_stop_or_reload_at_every_step() {
    const STEPS_MAX: u64 = 1_000;
    let seeds = by_tier(1, 3);
    let steps = |seed| run(seed, &Options::default()).map_or(0, |tally| tally.steps);
    let short = (1..).filter(|&seed| steps(seed) < STEPS_MAX).take(seeds);
    for seed in short {
        for event in [Event::Stop, Event::Reload] {
            let summary = run_each_step(seed, 2, event, &Options::default());
            assert_without_faults(&summary);
            assert!(summary.seeds > 100, "{event:?} in seed {seed}");
        }
    }
}
