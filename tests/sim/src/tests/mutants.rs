//! Tests that the simulator detects all mutants. A mutant is an engine that ignores one of its
//! rules.

use gnatsd_core::engine::Mutant;

use crate::history::Fault;
use crate::{MUTANTS, Options, run_many};

/// Maximum number of seeds within which an injected bug must be detected.
const SEEDS_MAX: u64 = 1_000;

/// Asserts that the simulator reports the injected bug `mutant` as one of `faults`. The search
/// starts at seed `from`, which is close to a seed known to expose the bug.
#[track_caller]
fn assert_found(mutant: Mutant, from: u64, faults: &[Fault]) {
    let options = Options::default().with_mutant(mutant);
    let summary = run_many(from, SEEDS_MAX, 2, 1, &options);
    let failure = summary.failures.first();
    let failure = failure.unwrap_or_else(|| panic!("{mutant:?} is not found"));
    let is_expected = failure.findings.iter().any(|f| faults.contains(&f.fault));
    assert!(is_expected, "{failure}");
    println!("{mutant:?}: seed {} after {}", failure.seed, summary.seeds);
}

#[test]
fn every_mutant_has_a_test() {
    let tests = include_str!("mutants.rs");
    for mutant in MUTANTS {
        let call = format!("assert_found(Mutant::{mutant:?},");
        assert!(tests.contains(&call), "{mutant:?}");
    }
}

#[test]
fn announcing_interest_on_a_full_route_is_needed() {
    assert_found(Mutant::LostInterest, 1, &[Fault::Gap]);
}

#[test]
fn repeating_a_failed_dial_is_needed() {
    assert_found(Mutant::ForgottenDial, 1, &[Fault::WrongRoutes]);
}

#[test]
fn holding_input_back_during_moves_is_needed() {
    assert_found(Mutant::BusyHalt, 1, &[Fault::Gap]);
}

#[test]
fn emptying_the_lanes_before_moves_is_needed() {
    assert_found(Mutant::HastyMove, 1, &[Fault::Gap]);
}

#[test]
fn waiting_for_all_moved_connections_is_needed() {
    assert_found(Mutant::EarlyArrival, 1, &[Fault::MissedWakeUp, Fault::Gap]);
}

#[test]
fn announcing_moved_subscriptions_is_needed() {
    assert_found(Mutant::UnannouncedMove, 1, &[Fault::Gap]);
}

#[test]
fn credits_are_needed() {
    assert_found(Mutant::NoCredits, 1, &[Fault::Gap]);
}

#[test]
fn publishing_before_writing_is_needed() {
    assert_found(Mutant::WriteFirst, 1, &[Fault::Gap, Fault::Unexpected]);
}

#[test]
fn seeing_interest_is_needed() {
    assert_found(Mutant::UnseenInterest, 1, &[Fault::Gap]);
}

#[test]
fn seeing_messages_is_needed() {
    assert_found(Mutant::UnseenData, 1, &[Fault::Gap, Fault::Unexpected]);
}

#[test]
fn announcing_removals_is_needed() {
    assert_found(Mutant::ForgottenRemovals, 1, &[Fault::StaleInterest]);
}

#[test]
fn asking_for_room_is_needed() {
    assert_found(Mutant::NoRoomWake, 1, &[Fault::MissedWakeUp]);
}

#[test]
fn weights_without_the_publishers_own_are_needed() {
    assert_found(Mutant::EchoOffWeights, 1, &[Fault::UnevenDistribution]);
}

#[test]
fn checking_for_new_options_is_needed() {
    assert_found(Mutant::LateOptions, 1, &[Fault::OldOptions]);
}

#[test]
fn messages_before_new_options_are_needed() {
    assert_found(Mutant::EarlyOptions, 1, &[Fault::Gap]);
}

#[test]
fn switching_all_shards_together_is_needed() {
    assert_found(Mutant::EarlySwitch, 1, &[Fault::OldOptions]);
}

#[test]
fn new_options_before_new_connections_are_needed() {
    assert_found(Mutant::OldGreeting, 960, &[Fault::OldOptions]);
}

#[test]
fn waiting_for_messages_at_the_stop_is_needed() {
    assert_found(Mutant::HastyStop, 1, &[Fault::Gap]);
}

#[test]
fn giving_up_a_long_halt_is_needed() {
    assert_found(Mutant::EndlessHalt, 1, &[Fault::LongHalt]);
}

#[test]
fn room_in_the_own_lane_is_needed() {
    assert_found(Mutant::UnlimitedOwnLane, 45, &[Fault::ExcessMemory]);
}

#[test]
fn pausing_a_responder_is_needed() {
    assert_found(Mutant::UnthrottledReply, 1, &[Fault::UnexpectedClose]);
}

#[test]
fn hiding_imported_requests_from_streams_is_needed() {
    // The importer gets the request without its `Nats-Request-Info`.
    assert_found(Mutant::PublicRequests, 1, &[Fault::Corrupt]);
}
