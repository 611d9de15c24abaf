//! The random histories find each planted fault.

use gnatsd_streams::interface::Mutant;

use crate::{MUTANTS, Shape, Tally, run};

/// Highest seed by which a mutant must be found.
const SEED_MAX: u64 = 2000;

/// Asserts that a history fails with `mutant`, and passes without it.
///
/// The search starts at the seed that is `known` to do so. If a change of the histories makes a
/// test slow, enter the seed that it prints.
#[track_caller]
fn assert_found(mutant: Mutant, known: u64) {
    let fails = |seed, mutant| run(Shape::Single, seed, mutant, false, &mut Tally::new()).is_err();
    let mut seeds = (known..=SEED_MAX).chain(1..known);
    let seed = seeds.find(|seed| fails(*seed, Some(mutant)) && !fails(*seed, None));
    println!(
        "{mutant:?}: seed {}",
        seed.expect("a history that finds the mutant")
    );
}

#[test]
fn each_mutant_has_a_test() {
    let tests = include_str!("mutants.rs");
    for mutant in MUTANTS {
        let call = format!("assert_found(Mutant::{mutant:?},");
        assert!(tests.contains(&call), "{mutant:?}");
    }
}

#[test]
fn early_acknowledgement_is_found() {
    assert_found(Mutant::EarlyAcknowledgement, 3);
}

#[test]
fn no_directory_sync_is_found() {
    assert_found(Mutant::NoDirectorySync, 1);
}

#[test]
fn rewrite_before_journal_is_found() {
    assert_found(Mutant::RewriteBeforeJournal, 1);
}

#[test]
fn repeated_sync_is_found() {
    assert_found(Mutant::RepeatedSync, 1);
}

#[test]
fn consumer_ahead_is_found() {
    assert_found(Mutant::ConsumerAhead, 10);
}

#[test]
fn loss_is_removal_is_found() {
    assert_found(Mutant::LossIsRemoval, 28);
}

#[test]
fn summary_hides_removals_is_found() {
    assert_found(Mutant::SummaryHidesRemovals, 7);
}

#[test]
fn bad_page_is_fatal_is_found() {
    assert_found(Mutant::BadPageIsFatal, 6);
}

#[test]
fn copies_together_is_found() {
    assert_found(Mutant::CopiesTogether, 1);
}

#[test]
fn journal_only_grows_is_found() {
    assert_found(Mutant::JournalOnlyGrows, 1);
}

#[test]
fn first_directory_wins_is_found() {
    assert_found(Mutant::FirstDirectoryWins, 13);
}

#[test]
fn half_batch_is_found() {
    assert_found(Mutant::HalfBatch, 4);
}

#[test]
fn total_behind_gap_is_found() {
    assert_found(Mutant::TotalBehindGap, 348);
}

#[test]
fn mirror_goes_back_is_found() {
    assert_found(Mutant::MirrorGoesBack, 13);
}

#[test]
fn job_leaves_early_is_found() {
    assert_found(Mutant::JobLeavesEarly, 1);
}

#[test]
fn unconfirmed_copies_is_found() {
    assert_found(Mutant::UnconfirmedCopies, 4);
}

#[test]
fn unsynced_dead_letter_is_found() {
    assert_found(Mutant::UnsyncedDeadLetter, 9);
}

#[test]
fn unsynced_death_is_found() {
    assert_found(Mutant::UnsyncedDeath, 1);
}

#[test]
fn receipt_only_in_journal_is_found() {
    assert_found(Mutant::ReceiptOnlyInJournal, 3);
}

#[test]
fn loss_ends_deliveries_is_found() {
    assert_found(Mutant::LossEndsDeliveries, 11);
}

#[test]
fn unlimited_state_is_found() {
    assert_found(Mutant::UnlimitedState, 8);
}
