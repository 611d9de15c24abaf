//! Tests with many seeds of servers with several accounts.

use gnatsd_tiers::by_tier;

use crate::{Options, run, run_many};

fn accounts() -> Options {
    Options {
        accounts: true,
        ..Options::default()
    }
}

#[test]
fn deliveries_follow_the_model_of_the_accounts() {
    for (split, gateways, seeds) in [
        (false, false, gnatsd_tiers::seeds(40, 1_000)),
        (true, false, gnatsd_tiers::seeds(10, 200)),
        (false, true, gnatsd_tiers::seeds(20, 400)),
    ] {
        let options = Options {
            split,
            gateways,
            ..accounts()
        };
        let summary = run_many(1, seeds, 2, 3, &options);
        let failures: Vec<String> = summary.failures.iter().map(ToString::to_string).collect();
        assert!(failures.is_empty(), "{}", failures.join("\n"));
        // The simulations must contain the situations that they are meant to test.
        let tally = summary.tally;
        let mut due = tally.promised.iter().chain(&tally.imported);
        assert!(due.all(|&count| count > seeds), "{tally:?}");
        assert!(tally.lane_stalls > seeds, "{tally:?}");
    }
}

#[test]
fn a_seed_with_accounts_replays_exactly_with_and_without_a_trace() {
    for seed in 1..by_tier(3, 10) {
        let [first, second] = [false, true].map(|trace| {
            let options = Options {
                trace,
                ..accounts()
            };
            run(seed, &options).map(|tally| tally.digest)
        });
        assert_eq!(first.unwrap(), second.unwrap(), "seed {seed}");
    }
}

#[test]
fn slow_requester_gets_all_replies_within_the_bounds() {
    let options = Options {
        pressure: true,
        ..Options::default()
    };
    let summary = run_many(1, gnatsd_tiers::seeds(6, 150), 2, 3, &options);
    let failures: Vec<String> = summary.failures.iter().map(ToString::to_string).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    let tally = summary.tally;
    assert!(
        tally.slowed > summary.seeds && tally.moved > summary.seeds,
        "{tally:?}"
    );
}
