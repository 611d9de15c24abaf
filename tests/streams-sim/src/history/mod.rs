//! Random histories of requests and faults. A broken promise is a panic, which [`run`] reports.

mod answers;
mod audit;
mod batches;
mod cluster;
mod dead_letters;
mod faults;
mod group;
mod quota;
mod regions;
mod relay;
mod requests;
mod trials;
mod world;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;
use std::thread;

use gnatsd_streams::interface::Mutant;

pub use self::cluster::CLUSTER_MUTANTS;
#[cfg(test)]
pub(crate) use self::cluster::mqtt::{Flaw, run as run_with_devices};
pub use self::group::{GROUP_MUTANTS, unreached_rules};
pub use self::regions::REGION_MUTANTS;
pub use self::world::Tally;
use self::world::World;
#[cfg(test)]
pub(crate) use self::{faults::is_packed, trials::sequences_in};

/// All faults that can be planted in a single server.
pub const MUTANTS: [Mutant; 22] = [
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
    Mutant::LossEndsDeliveries,
    Mutant::UnlimitedState,
    Mutant::LeaseEndsUnsynced,
];

/// What a history runs on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    /// One server with several streams.
    Single,
    /// Several servers with the replicas of one stream.
    Group,
    /// Whole members with engines, routes and a catalogue.
    Cluster,
    /// One or three whole servers with MQTT devices.
    Mqtt,
    /// Two or three clusters with gateways.
    Regions,
}

/// Runs the history of a seed, and adds its events to `tally`. The error names a broken promise.
pub fn run(
    shape: Shape,
    seed: u64,
    mutant: Option<Mutant>,
    is_traced: bool,
    tally: &mut Tally,
) -> Result<(), String> {
    crate::keys::begin(seed);
    let history = AssertUnwindSafe(|| {
        if shape == Shape::Cluster {
            return cluster::run(seed, mutant, is_traced, tally);
        } else if shape == Shape::Mqtt {
            return cluster::mqtt::run(seed, mutant, None, is_traced, tally);
        } else if shape == Shape::Regions {
            return regions::run(seed, mutant, is_traced, tally);
        } else if shape == Shape::Group {
            return group::run(seed, mutant, is_traced, tally);
        }
        batches::run(seed, mutant, is_traced, tally);
        dead_letters::run(seed, mutant, is_traced, tally);
        quota::run(seed, mutant, is_traced, tally);
        relay::run(seed, mutant, is_traced, tally);
        let mut world = World::new(seed, mutant, is_traced, tally);
        for _ in 0..6 + world.random.below(14) {
            world.round();
        }
        world.finish();
    });
    let result = catch_unwind(history);
    crate::keys::begin(0);
    crate::digest::end(format_args!("{shape:?} {seed}"));
    result.map_err(|panic| match panic.downcast::<String>() {
        Ok(text) => *text,
        Err(panic) => panic
            .downcast_ref::<&str>()
            .copied()
            .unwrap_or("panic")
            .to_owned(),
    })
}

/// Results of the histories of many seeds.
#[derive(Debug, Default)]
pub struct Summary {
    /// Number of seeds that were run.
    pub seeds: u64,
    /// Events of all histories.
    pub tally: Tally,
    /// The failed seeds in ascending order, each with its broken promise.
    pub failures: Vec<(u64, String)>,
}

/// Works like [`run`] for all `seeds`, on all CPUs unless it traces them. It starts no further
/// seed after `failures_max` failures.
pub fn run_many(
    shape: Shape,
    seeds: impl Iterator<Item = u64> + Send,
    mutant: Option<Mutant>,
    is_traced: bool,
    failures_max: u64,
) -> Summary {
    let seeds = Mutex::new(seeds);
    let summary = Mutex::new(Summary::default());
    let next = || {
        let is_open = (summary.lock().unwrap().failures.len() as u64) < failures_max;
        seeds.lock().unwrap().next().filter(|_| is_open)
    };
    let work = || {
        while let Some(seed) = next() {
            let mut tally = Tally::new();
            let result = run(shape, seed, mutant, is_traced, &mut tally);
            let mut summary = summary.lock().unwrap();
            summary.seeds += 1;
            summary
                .failures
                .extend(result.err().map(|text| (seed, text)));
            for (event, count) in tally {
                *summary.tally.entry(event).or_default() += count;
            }
        }
    };
    let cpus = thread::available_parallelism().map_or(1, usize::from);
    thread::scope(|scope| {
        for _ in 0..if is_traced { 1 } else { cpus } {
            scope.spawn(work);
        }
    });
    let mut summary = summary.into_inner().unwrap();
    summary.failures.sort();
    summary
}
