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
//!   main > placement, run, search > accounts, pressure > cluster > server, world >
//!   client, oracle, plots, schedule, shard > coverage, scenario, users > shared > moves >
//!   body, bursts, history, lanes, memory, reader, shares, sockets > rng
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
mod pressure;
mod reader;
mod rng;
mod run;
mod scenario;
mod schedule;
mod search;
mod server;
mod shard;
mod shared;
mod shares;
mod sockets;
#[cfg(test)]
mod tests;
mod users;
mod world;

pub use cluster::{Damage, DeviceSocket, Hosts};
pub use corosensei::stack::DefaultStack as Stack;
pub use coverage::Coverage;
pub use run::{Event, Failure, Summary, run, run_each_step, run_many};
pub use search::Search;
pub use shared::{MemberEvent, START_UNIX_MS};
pub use shares::Shares;
pub use world::{Moment, Options, Tally};

use gnatsd_core::engine::Mutant;

/// Deliberately broken server variants (mutants) that the simulator must detect. Each violates one
/// rule.
pub const MUTANTS: &[Mutant] = &[
    Mutant::NoCredits,
    Mutant::WriteFirst,
    Mutant::UnseenInterest,
    Mutant::UnseenData,
    Mutant::ForgottenRemovals,
    Mutant::NoRoomWake,
    Mutant::BusyHalt,
    Mutant::HastyMove,
    Mutant::EarlyArrival,
    Mutant::UnannouncedMove,
    Mutant::EndlessHalt,
    Mutant::UnlimitedOwnLane,
    Mutant::UnthrottledReply,
    Mutant::PublicRequests,
    Mutant::LateOptions,
    Mutant::EarlyOptions,
    Mutant::EarlySwitch,
    Mutant::OldGreeting,
    Mutant::HastyStop,
    Mutant::EchoOffWeights,
    Mutant::LostInterest,
    Mutant::ForgottenDial,
];

/// Looks up one of the [`MUTANTS`] by name, ignoring case.
pub fn mutant_named(name: &str) -> Option<Mutant> {
    let mut all = MUTANTS.iter().copied();
    all.find(|m| format!("{m:?}").eq_ignore_ascii_case(name))
}
