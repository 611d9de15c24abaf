//! JetStream for one server, without I/O, clocks or threads.
//!
//! [`Streams::step`] takes the time and [`Input`](interface::Input), and produces
//! [`Output`](interface::Output). The README of this crate explains the design.
#![forbid(unsafe_code)]

pub mod api;
pub mod interface;
mod server;
#[cfg(any(test, feature = "simulated"))]
pub mod simulated;

pub use server::Streams;
