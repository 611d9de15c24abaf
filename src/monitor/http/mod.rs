//! HTTP server of the monitoring port.
//!
//! It serves a [`Site`] and does not depend on its content. One thread polls all sockets and never
//! waits for anything else. Two workers do what may take long.
//!
//! ```text
//!   silent.rs ---------> connection.rs ----> login.rs ------> workers.rs ---> Site
//!   waits for the        reads requests,     checks the       pages and TLS
//!   first byte           writes responses    credentials      handshakes
//!   \______________ serve.rs: the polling thread _______/
//! ```
//!
//! # Limits
//!
//! - 512 connections with 16 MiB together, and 512 more that have not sent anything yet
//! - 64 KiB for a request head, which must arrive within 5 s
//! - 30 s in which a request waits for a worker
//! - one list at a time, and 32 MiB for lists that clients have not received yet
//!
//! A request that fails, even by a panic, ends only its own connection.

mod budget;
mod connection;
mod connection_limit;
mod events;
mod login;
mod serve;
mod silent;
mod site;
mod stream;
#[cfg(test)]
mod tests;
mod workers;

pub use serve::Port;
pub(super) use serve::serve;
pub(super) use site::{Effort, SHARD_UNAVAILABLE_BODY, Site};
