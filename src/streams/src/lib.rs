//! JetStream without I/O, clocks or threads.
//!
//! [`Streams::step`] takes the time and [`Input`](interface::Input), and produces
//! [`Output`](interface::Output). The README of this crate explains the design.
//!
//! A module imports only modules of lower layers:
//!
//! ```text
//!   fuzzing, server > agent > tasks > cluster > replica, restore > stream > replicator >
//!   contents > consumer, go_format > commit, group, store > services > files > api >
//!   links, subjects > format, runtime, simulated > interface
//! ```
#![forbid(unsafe_code)]

mod agent;
pub mod api;
mod cluster;
mod commit;
mod consumer;
mod contents;
mod files;
mod format;
pub mod fuzzing;
mod go_format;
mod group;
pub mod interface;
mod links;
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

pub use files::rescue::request_rescue;
pub use files::{Check, check, rename_account};
pub use group::pledge_in;
pub use server::Streams;
