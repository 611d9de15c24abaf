//! Simulator of streams and their replicas. The README of this crate says what it checks.
//!
//! A [`Server`] runs [`Streams`](gnatsd_streams::Streams) on a simulated disk and clock. [`run`]
//! sends it a random history with faults, and compares it with a model.
//!
//! A module imports only modules of lower layers:
//!
//! ```text
//!   tests > history, sample > cluster, members, model > client > server > broker >
//!   router > digest, keys, message
//! ```
#![forbid(unsafe_code)]

mod broker;
mod client;
mod cluster;
mod digest;
mod history;
mod keys;
mod members;
mod message;
mod model;
mod router;
pub mod sample;
mod server;
#[cfg(test)]
mod tests;

pub use client::{Client, time_text};
pub use history::{
    CLUSTER_MUTANTS, GROUP_MUTANTS, MUTANTS, REGION_MUTANTS, Shape, Summary, Tally, run, run_many,
    unreached_rules,
};
pub use keys::FIRST_SEED_WITH_KEY;
pub use message::{Delivery, Message, text_of};
pub use router::Inbox;
pub use server::{MILLISECOND, SECOND, Server, Settings};
