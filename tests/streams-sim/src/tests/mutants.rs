//! The random histories find each planted fault.

use gnatsd_streams::interface::Mutant;

use crate::{CLUSTER_MUTANTS, GROUP_MUTANTS, MUTANTS, REGION_MUTANTS, Shape, Tally, run};

/// Highest seed by which a mutant must be found.
const SEED_MAX: u64 = 2000;

/// The same for a cluster, where a few seeds in a hundred start with the plot of a mutant.
const CLUSTER_SEED_MAX: u64 = 10_000;

/// Asserts that a history fails with `mutant`, and passes without it.
///
/// The search starts at the seed that is `known` to do so. If a change of the histories makes a
/// test slow, enter the seed that it prints. A mutant with a plot needs none, because its search
/// skips all other histories.
#[track_caller]
fn assert_found(mutant: Mutant, known: u64) {
    let (shape, seed_max) = if MUTANTS.contains(&mutant) {
        (Shape::Single, SEED_MAX)
    } else if CLUSTER_MUTANTS.contains(&mutant) {
        (Shape::Cluster, CLUSTER_SEED_MAX)
    } else if REGION_MUTANTS.contains(&mutant) {
        (Shape::Regions, CLUSTER_SEED_MAX)
    } else {
        (Shape::Group, SEED_MAX)
    };
    let fails = |seed, mutant| run(shape, seed, mutant, false, &mut Tally::new()).is_err();
    let mut seeds = (known..=seed_max).chain(1..known);
    let seed = seeds.find(|seed| fails(*seed, Some(mutant)) && !fails(*seed, None));
    println!(
        "{mutant:?}: seed {}",
        seed.expect("a history that finds the mutant")
    );
}

#[test]
fn each_mutant_has_a_test() {
    let tests = include_str!("mutants.rs");
    for mutant in MUTANTS
        .into_iter()
        .chain(GROUP_MUTANTS)
        .chain(CLUSTER_MUTANTS)
        .chain(REGION_MUTANTS)
    {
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
    assert_found(Mutant::RewriteBeforeJournal, 4);
}

#[test]
fn repeated_sync_is_found() {
    assert_found(Mutant::RepeatedSync, 1);
}

#[test]
fn consumer_ahead_is_found() {
    assert_found(Mutant::ConsumerAhead, 12);
}

#[test]
fn loss_is_removal_is_found() {
    assert_found(Mutant::LossIsRemoval, 48);
}

#[test]
fn summary_hides_removals_is_found() {
    assert_found(Mutant::SummaryHidesRemovals, 11);
}

#[test]
fn bad_page_is_fatal_is_found() {
    assert_found(Mutant::BadPageIsFatal, 7);
}

#[test]
fn copies_together_is_found() {
    assert_found(Mutant::CopiesTogether, 10);
}

#[test]
fn journal_only_grows_is_found() {
    assert_found(Mutant::JournalOnlyGrows, 1);
}

#[test]
fn first_directory_wins_is_found() {
    assert_found(Mutant::FirstDirectoryWins, 39);
}

#[test]
fn half_batch_is_found() {
    assert_found(Mutant::HalfBatch, 4);
}

#[test]
fn total_behind_gap_is_found() {
    assert_found(Mutant::TotalBehindGap, 1260);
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
    assert_found(Mutant::ReceiptOnlyInJournal, 4);
}

#[test]
fn loss_ends_deliveries_is_found() {
    assert_found(Mutant::LossEndsDeliveries, 31);
}

#[test]
fn unlimited_state_is_found() {
    assert_found(Mutant::UnlimitedState, 8);
}

#[test]
fn release_after_local_sync_is_found() {
    assert_found(Mutant::ReleaseAfterLocalSync, 3);
}

#[test]
fn read_without_round_is_found() {
    assert_found(Mutant::ReadWithoutRound, 33);
}

#[test]
fn read_joins_round_is_found() {
    assert_found(Mutant::ReadJoinsRound, 15);
}

#[test]
fn error_when_deposed_is_found() {
    assert_found(Mutant::ErrorWhenDeposed, 23);
}

#[test]
fn disk_sends_output_is_found() {
    assert_found(Mutant::DiskSendsOutput, 1);
}

#[test]
fn unsynced_vote_is_found() {
    assert_found(Mutant::UnsyncedVote, 315);
}

#[test]
fn answer_overtakes_write_is_found() {
    assert_found(Mutant::AnswerOvertakesWrite, 24);
}

#[test]
fn forwarded_proposal_is_found() {
    assert_found(Mutant::ForwardedProposal, 4);
}

#[test]
fn leader_serves_early_is_found() {
    assert_found(Mutant::LeaderServesEarly, 3);
}

#[test]
fn reused_id_is_found() {
    assert_found(Mutant::ReusedId, 13);
}

#[test]
fn old_id_removed_last_is_found() {
    assert_found(Mutant::OldIdRemovedLast, 13);
}

#[test]
fn entry_beside_change_is_found() {
    assert_found(Mutant::EntryBesideChange, 35);
}

#[test]
fn unreported_snapshot_is_found() {
    assert_found(Mutant::UnreportedSnapshot, 1);
}

#[test]
fn entry_without_removals_is_found() {
    assert_found(Mutant::EntryWithoutRemovals, 1);
}

#[test]
fn uncommitted_checkpoint_is_found() {
    assert_found(Mutant::UncommittedCheckpoint, 3);
}

#[test]
fn log_before_journal_is_found() {
    assert_found(Mutant::LogBeforeJournal, 117);
}

#[test]
fn older_checkpoint_believed_is_found() {
    assert_found(Mutant::OlderCheckpointBelieved, 808);
}

#[test]
fn damage_taken_as_torn_is_found() {
    assert_found(Mutant::DamageTakenAsTorn, 978);
}

#[test]
fn shared_loss_ignored_is_found() {
    assert_found(Mutant::SharedLossIgnored, 376);
}

#[test]
fn local_loss_replicated_is_found() {
    assert_found(Mutant::LocalLossReplicated, 142);
}

#[test]
fn snapshot_before_records_is_found() {
    assert_found(Mutant::SnapshotBeforeRecords, 1);
}

#[test]
fn catch_up_misses_erasure_is_found() {
    assert_found(Mutant::CatchUpMissesErasure, 343);
}

#[test]
fn catch_up_keeps_differing_records_is_found() {
    assert_found(Mutant::CatchUpKeepsDifferingRecords, 342);
}

#[test]
fn late_request_repeated_is_found() {
    assert_found(Mutant::LateRequestRepeated, 1);
}

#[test]
fn ignored_rivals_are_found() {
    assert_found(Mutant::RivalsIgnored, 1);
}

#[test]
fn founding_by_majority_is_found() {
    assert_found(Mutant::FoundingByMajority, 30);
}

#[test]
fn second_first_voter_is_found() {
    assert_found(Mutant::SecondFirstVoter, 1);
}

#[test]
fn older_revision_applied_is_found() {
    assert_found(Mutant::OlderRevisionApplied, 1);
}

#[test]
fn name_freed_early_is_found() {
    assert_found(Mutant::NameFreedEarly, 1);
}

#[test]
fn second_target_is_found() {
    assert_found(Mutant::SecondTarget, 1);
}

#[test]
fn rescue_keeps_id_is_found() {
    assert_found(Mutant::RescueKeepsId, 1);
}

#[test]
fn silence_ignored_is_found() {
    assert_found(Mutant::SilenceIgnored, 44);
}

#[test]
fn old_generation_believed_is_found() {
    assert_found(Mutant::OldGenerationBelieved, 9);
}

#[test]
fn reused_before_checkpoint_is_found() {
    assert_found(Mutant::ReusedBeforeCheckpoint, 36);
}

#[test]
fn erased_message_repeated_is_found() {
    assert_found(Mutant::ErasedMessageRepeated, 19);
}

#[test]
fn lease_ends_unsynced_is_found() {
    assert_found(Mutant::LeaseEndsUnsynced, 22);
}
