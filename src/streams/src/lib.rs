//! JetStream for one server, without I/O, clocks or threads.
//!
//! [`Streams::step`] takes the time and [`Input`](interface::Input), and produces
//! [`Output`](interface::Output). The README of this crate explains the design.
//!
//! A module imports only modules of lower layers:
//!
//! ```text
//!   server > stream > consumer, go_format > gate, store > account, files > directives, shared >
//!   links, prefixes > api, filter, format, runtime, simulated, wire > interface
//! ```
#![forbid(unsafe_code)]

mod account;
pub mod api;
mod consumer;
mod directives;
mod files;
mod filter;
mod format;
mod gate;
mod go_format;
pub mod interface;
mod links;
mod prefixes;
mod runtime;
mod server;
mod shared;
#[cfg(any(test, feature = "simulated"))]
pub mod simulated;
mod store;
mod stream;
mod wire;

pub use files::{Check, check};
#[cfg(any(test, feature = "simulated"))]
pub use go_format::fuzzing;
pub use server::Streams;
