//! gnatsd: a NATS server with a thread-per-core, shared-nothing architecture.
//!
//! This package joins the other crates to a program. `ARCHITECTURE.md` shows them.
//!
//! - [`run`] starts the server, handles signals and stops the server.
//! - [`system`] answers the requests of the system account, and sends its events.
//! - [`monitor`] serves the monitoring port.
//! - [`jetstream`] gives the streams of `gnatsd-streams` their threads and files.
//! - [`build_info`] tells what the program was built from.
//!
//! A module imports only modules of lower layers:
//!
//! ```text
//!   main > run > system > monitor > jetstream > build_info, process_table
//! ```
#![forbid(unsafe_code)]

pub mod build_info;
pub mod jetstream;
pub mod monitor;
mod process_table;
pub mod run;
pub mod system;
