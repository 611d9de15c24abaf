//! Simulator for servers with several shards, and for clusters of them.
//!
//! ```text
//!   seed ──> plots (scripts, reactions) ──> clients ══ sockets ══ shards ══ lanes ══ shards
//!
//!            schedule: chooses the shard or client that runs the next step
//!            history:  records what the clients send and receive
//!            oracle:   checks the history for faults
//! ```
//!
//! A simulation runs real engines with small lanes between them. Each engine has its own stack. It
//! is suspended before every step that affects other shards or depends on them, and a random
//! schedule chooses which step comes next.
//!
//! A module imports only modules of lower layers:
//!
//! ```text
//!   main > placement, run, search > accounts > cluster > server, world >
//!   client, oracle, plots, schedule, shard > coverage, scenario, users > shared > moves >
//!   body, bursts, history, lanes, memory, reader, sockets > rng
//! ```
//!
//! A seed determines the whole simulation, so every fault can be reproduced. The simulator does not
//! use threads, real time or collections without a fixed order.
//!
//! [`run()`] simulates one seed, and [`run_many`] simulates many. [`run_each_step`] repeats a
//! simulation and tells the server to stop or to reload its options at each of its steps.
//! [`Search`] looks for inputs that need much memory. With [`Options::clusters`], a seed simulates
//! several servers and the network between them, and with [`Options::accounts`] several accounts.
#![forbid(unsafe_code)]

mod accounts;
mod body;
mod bursts;
mod client;
mod cluster;
mod coverage;
pub mod history;
mod lanes;
mod memory;
mod moves;
pub mod oracle;
#[cfg(test)]
mod placement;
mod plots;
mod reader;
mod rng;
mod run;
mod scenario;
mod schedule;
mod search;
mod server;
mod shard;
mod shared;
mod sockets;
#[cfg(test)]
mod tests;
mod users;
mod world;

pub use coverage::Coverage;
pub use run::{Event, Failure, Summary, run, run_each_step, run_many};
pub use search::Search;
pub use world::{Moment, Options, Tally};

use gnatsd_core::engine::Mutant;

/// Deliberately broken server variants (mutants) that the simulator must detect. Each violates one
/// rule.
pub const MUTANTS: &[Mutant] = &[
    Mutant::LostInterest,
    Mutant::ForgottenDial,
    Mutant::DroppedQueueMessage,
    Mutant::OvertakenInbox,
    Mutant::EarlyRoomCheck,
    Mutant::BusyHalt,
    Mutant::HastyMove,
    Mutant::EarlyArrival,
    Mutant::UnannouncedMove,
    Mutant::HastyCheckpoint,
    Mutant::NoCredits,
    Mutant::NotAllOrNothing,
    Mutant::WriteFirst,
    Mutant::UnseenInterest,
    Mutant::UnseenData,
    Mutant::ForgottenRemovals,
    Mutant::NoRoomWake,
    Mutant::NoRechoice,
    Mutant::UnsubBeforeData,
    Mutant::EchoOffWeights,
    Mutant::LateOptions,
    Mutant::EarlyOptions,
    Mutant::OutdatedReceivers,
    Mutant::HastyStop,
    Mutant::ServesRemoved,
    Mutant::SkipsReceiver,
    Mutant::ServesTwice,
    Mutant::HastyPublisher,
    Mutant::FreeVisits,
    Mutant::EarlySwitch,
    Mutant::OldGreeting,
    Mutant::OutdatedInput,
    Mutant::BusyStop,
    Mutant::HastyClose,
    Mutant::UncheckedCopies,
    Mutant::NoRemovalWake,
    Mutant::LateUnsub,
    Mutant::UnreportedRequest,
    Mutant::PermitForEachStep,
    Mutant::LateOk,
    Mutant::AccountlessCache,
    Mutant::AccountlessLane,
];

/// Looks up one of the [`MUTANTS`] by name, ignoring case.
pub fn mutant_named(name: &str) -> Option<Mutant> {
    let mut all = MUTANTS.iter().copied();
    all.find(|m| format!("{m:?}").eq_ignore_ascii_case(name))
}
