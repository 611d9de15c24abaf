//! JetStream for one server, without I/O, clocks or threads.
//!
//! [`Streams::step`] takes the time and [`Input`](interface::Input), and produces
//! [`Output`](interface::Output). The README of this crate explains the design.
//!
//! A module imports only modules of lower layers:
//!
//! ```text
//!   server > restore > stream > contents > consumer, go_format > commit, store > services >
//!   files > api > links, subjects > format, runtime, simulated > interface
//! ```
#![forbid(unsafe_code)]

pub mod api;
mod commit;
mod consumer;
mod contents;
mod files;
mod format;
mod go_format;
pub mod interface;
mod links;
mod restore;
mod runtime;
mod server;
mod services;
pub mod simulated;
mod store;
mod stream;
mod subjects;

pub use files::{Check, check, rename_account};
pub use go_format::fuzzing;
pub use server::Streams;
