//! Tests of servers whose connections move between the shards. No client may notice that.

use crate::{Moment, Options, run_many};

#[track_caller]
fn assert_unnoticed(options: Options) {
    let moving = Options {
        moves: true,
        ..options
    };
    let summary = run_many(1, gnatsd_tiers::seeds(60, 1_000), 2, 3, &moving);
    let failures: Vec<String> = summary.failures.iter().map(ToString::to_string).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert!(summary.tally.moved > summary.seeds, "{:?}", summary.tally);
}

#[test]
fn clients_do_not_notice_moves() {
    assert_unnoticed(Options::default());
}

#[test]
fn clients_do_not_notice_moves_between_suspended_operations() {
    assert_unnoticed(Options {
        split: true,
        ..Options::default()
    });
}

#[test]
fn connections_move_during_reloads_and_stops() {
    assert_unnoticed(Options {
        stop: Some(Moment::Random),
        reload: Some(Moment::Random),
        ..Options::default()
    });
}

#[test]
fn other_servers_do_not_notice_moves() {
    assert_unnoticed(Options {
        clusters: true,
        ..Options::default()
    });
}
