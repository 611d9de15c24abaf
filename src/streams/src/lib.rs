//! JetStream without I/O, clocks or threads.
//!
//! [`Streams::step`] takes the time and [`Input`](interface::Input), and produces
//! [`Output`](interface::Output). The README of this crate explains the design.
//!
//! A module imports only modules of lower layers:
//!
//! ```text
//!   fuzzing, server > member > tasks > catalogue > replica, restore > stream > replicator >
//!   contents > consumer, go_format > commit, consensus, store > services > files > api >
//!   links, subjects > format, runtime, simulated > interface
//! ```
#![forbid(unsafe_code)]

pub mod api;
mod catalogue;
mod commit;
mod consensus;
mod consumer;
mod contents;
mod files;
mod format;
pub mod fuzzing;
mod go_format;
pub mod interface;
mod links;
mod member;
mod replica;
mod replicator;
mod restore;
mod runtime;
mod server;
mod services;
pub mod simulated;
mod store;
mod stream;
mod subjects;
mod tasks;

pub use consensus::pledge_in;
pub use files::rescue::request_rescue;
pub use files::{Check, check, rename_account};
pub use server::{DryRunMember, Streams, dry_run};
