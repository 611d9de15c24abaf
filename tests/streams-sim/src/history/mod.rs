//! Random histories of requests and faults. A broken promise is a panic, which [`run`] reports.

mod answers;
mod audit;
mod batches;
mod dead_letters;
mod faults;
mod relay;
mod requests;
mod trials;
mod world;

use std::panic::{AssertUnwindSafe, catch_unwind};

use gnatsd_streams::interface::Mutant;

pub use self::world::Tally;
use self::world::World;
#[cfg(test)]
pub(crate) use self::{faults::is_packed, trials::sequences_in};

/// All faults that can be planted in the streams.
pub const MUTANTS: [Mutant; 19] = [
    Mutant::EarlyAcknowledgement,
    Mutant::NoDirectorySync,
    Mutant::RewriteBeforeJournal,
    Mutant::RepeatedSync,
    Mutant::ConsumerAhead,
    Mutant::LossIsRemoval,
    Mutant::SummaryHidesRemovals,
    Mutant::BadPageIsFatal,
    Mutant::CopiesTogether,
    Mutant::JournalOnlyGrows,
    Mutant::FirstDirectoryWins,
    Mutant::HalfBatch,
    Mutant::TotalBehindGap,
    Mutant::MirrorGoesBack,
    Mutant::JobLeavesEarly,
    Mutant::UnconfirmedCopies,
    Mutant::UnsyncedDeadLetter,
    Mutant::UnsyncedDeath,
    Mutant::ReceiptOnlyInJournal,
];

/// Runs the history of a seed, and adds its events to `tally`. The error names a broken promise.
pub fn run(
    seed: u64,
    mutant: Option<Mutant>,
    is_traced: bool,
    tally: &mut Tally,
) -> Result<(), String> {
    let history = AssertUnwindSafe(|| {
        batches::run(seed, mutant, is_traced, tally);
        dead_letters::run(seed, mutant, is_traced, tally);
        relay::run(seed, mutant, is_traced, tally);
        let mut world = World::new(seed, mutant, is_traced, tally);
        for _ in 0..6 + world.random.below(14) {
            world.round();
        }
        world.finish();
    });
    catch_unwind(history).map_err(|panic| match panic.downcast::<String>() {
        Ok(text) => *text,
        Err(panic) => panic
            .downcast_ref::<&str>()
            .copied()
            .unwrap_or("panic")
            .to_owned(),
    })
}
