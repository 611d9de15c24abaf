//! Engine of the NATS server, without I/O, clocks or threads.
//!
//! An [`Engine`](engine::Engine) serves the connections of one thread. Its caller passes in the
//! time and provides sockets through the [`Edge`](engine::Edge) trait.
//!
//! A module imports only modules of lower layers:
//!
//! ```text
//!   link_table, placement > engine > gateway, leaf > dial > route > client > mqtt >
//!   interest, link > proto > accounts > auth > permissions, position > allocation, close_reason,
//!   duration, meter, port, quote, rng, s2, shard_set, stream_limits, subject, time > bytes
//! ```
#![forbid(unsafe_code)]

pub mod accounts;
mod allocation;
pub mod auth;
mod bytes;
pub mod client;
pub mod close_reason;
pub mod dial;
pub mod duration;
pub mod engine;
pub mod gateway;
pub mod interest;
pub mod leaf;
pub mod link;
pub mod link_table;
pub mod meter;
pub mod mqtt;
pub mod permissions;
pub mod placement;
pub mod port;
pub mod position;
pub mod proto;
pub mod quote;
mod rng;
pub mod route;
pub mod s2;
mod shard_set;
pub mod stream_limits;
pub mod subject;
pub mod time;

pub use shard_set::ShardSet;
