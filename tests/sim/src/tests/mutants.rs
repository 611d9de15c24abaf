//! Tests that the simulator detects all mutants. A mutant is an engine that ignores one of its
//! rules.

use gnatsd_core::engine::Mutant;

use crate::history::Fault;
use crate::{MUTANTS, Options, run_many};

/// Maximum number of seeds within which an injected bug must be detected.
const SEEDS_MAX: u64 = 1_000;

/// A message in the wrong account arrives where it must not, or is missing in its own.
const FAULTS_OF_ACCOUNTS: [Fault; 2] = [Fault::Unexpected, Fault::Gap];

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
fn passing_a_queue_message_on_is_needed() {
    assert_found(Mutant::DroppedQueueMessage, 1, &[Fault::Gap]);
}

#[test]
fn announcing_an_inbox_before_its_request_is_needed() {
    assert_found(Mutant::OvertakenInbox, 235, &[Fault::Gap]);
}

#[test]
fn sending_batches_before_the_check_for_room_is_needed() {
    assert_found(Mutant::EarlyRoomCheck, 1310, &[Fault::Panic]);
}

#[test]
fn waiting_for_earlier_messages_is_needed() {
    let faults = [Fault::Gap, Fault::Unexpected, Fault::AfterUnsub];
    assert_found(Mutant::HastyCheckpoint, 1, &faults);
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
fn all_or_nothing_is_needed() {
    assert_found(Mutant::NotAllOrNothing, 1, &[Fault::Duplicate]);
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
fn messages_before_an_unsub_are_needed() {
    assert_found(Mutant::UnsubBeforeData, 1, &[Fault::Gap]);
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
fn choosing_again_is_needed() {
    assert_found(Mutant::NoRechoice, 1, &[Fault::Gap]);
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
fn updating_receivers_is_needed() {
    assert_found(Mutant::OutdatedReceivers, 1, &[Fault::OldOptions]);
}

#[test]
fn switching_all_shards_together_is_needed() {
    assert_found(Mutant::EarlySwitch, 1, &[Fault::OldOptions]);
}

#[test]
fn new_options_before_new_connections_are_needed() {
    assert_found(Mutant::OldGreeting, 1_220, &[Fault::OldOptions]);
}

#[test]
fn new_options_before_input_are_needed() {
    assert_found(Mutant::OutdatedInput, 1, &[Fault::OldOptions]);
}

#[test]
fn waiting_for_messages_at_the_stop_is_needed() {
    assert_found(Mutant::HastyStop, 1, &[Fault::Gap]);
}

#[test]
fn ignoring_input_after_the_stop_is_needed() {
    assert_found(Mutant::BusyStop, 1, &[Fault::Gap]);
}

#[test]
fn waiting_for_clients_at_the_stop_is_needed() {
    assert_found(Mutant::HastyClose, 1, &[Fault::Gap]);
}

#[test]
fn looking_for_removed_receivers_is_needed() {
    // The engine panics if the record of the removed subscription has been freed.
    assert_found(Mutant::ServesRemoved, 1, &[Fault::AfterUnsub, Fault::Panic]);
}

#[test]
fn keeping_the_place_of_a_delivery_is_needed() {
    assert_found(Mutant::SkipsReceiver, 1, &[Fault::Gap]);
    assert_found(Mutant::ServesTwice, 1, &[Fault::Duplicate]);
}

#[test]
fn pausing_the_publisher_of_a_delivery_is_needed() {
    assert_found(Mutant::HastyPublisher, 1, &[Fault::Reorder]);
}

#[test]
fn charging_each_visit_is_needed() {
    assert_found(Mutant::FreeVisits, 1, &[Fault::LongTurn]);
}

#[test]
fn checking_max_pending_for_each_copy_is_needed() {
    assert_found(Mutant::UncheckedCopies, 495, &[Fault::ExcessMemory]);
}

#[test]
fn asking_for_room_for_removals_is_needed() {
    assert_found(Mutant::NoRemovalWake, 1, &[Fault::MissedWakeUp]);
}

#[test]
fn announcing_an_unsub_at_once_is_needed() {
    assert_found(Mutant::LateUnsub, 55, &[Fault::LateNoResponders]);
}

#[test]
fn reporting_unanswered_requests_is_needed() {
    assert_found(Mutant::UnreportedRequest, 55, &[Fault::MissingNoResponders]);
}

#[test]
fn recognizing_the_steps_of_a_request_is_needed() {
    assert_found(Mutant::PermitForEachStep, 15, &[Fault::WrongPermit]);
}

#[test]
fn confirming_before_the_own_copy_is_needed() {
    assert_found(Mutant::LateOk, 810, &[Fault::Reorder]);
}

#[test]
fn account_in_the_match_cache_is_needed() {
    assert_found(Mutant::AccountlessCache, 1, &FAULTS_OF_ACCOUNTS);
}

#[test]
fn account_in_a_lane_is_needed() {
    assert_found(Mutant::AccountlessLane, 1, &FAULTS_OF_ACCOUNTS);
}
