//! The running shards: connects the engines of `gnatsd-core` to real sockets and threads.
//!
//! [`listen`] accepts and dials connections, and [`shard`] serves them. The engine is generic over
//! its [`Edge`](gnatsd_core::engine::Edge), so most of the hot path is compiled in this crate.
//!
//! A module imports only modules of lower layers:
//!
//! ```text
//!   shard > listen
//! ```
#![forbid(unsafe_code)]

pub mod listen;
pub mod shard;
