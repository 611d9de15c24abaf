//! gnatsd: a NATS server with a thread-per-core, shared-nothing architecture.
//!
//! This package connects the server to the operating system:
//!
//! - [`config`] reads the command line and the configuration file.
//! - [`run`] starts the server, handles signals and stops the server.
//! - [`listen`] accepts client connections, and [`shard`] serves them.
//! - [`auth`] checks the credentials of clients, and [`tls`] encrypts their connections.
//!   [`websocket`] has the handshake and the frames of WebSocket clients, and [`proxy`] parses the
//!   header of a load balancer.
//! - [`system`] answers the requests of the system account, and sends its events.
//! - [`jetstream`] gives the streams of `gnatsd-streams` their threads and files.
//! - [`monitor`] serves the monitoring port, and [`logging`] writes the log. [`http`] parses
//!   requests and encodes responses.
//! - [`files`] reads and writes the files that an operator names. [`scheduling`] finds out whether
//!   the process may change priorities, and [`system_memory`] how much memory it may use.
//! - [`text`] formats system errors and addresses as Go does. [`published`] holds values that are
//!   replaced while the server runs. [`build_info`] tells what the program was built from.
//!
//! A module imports only modules that stand to its right in the following list of layers:
//!
//! ```text
//!   main > run > system > monitor > jetstream > shard > config, listen, logging >
//!   auth, websocket > tls > files, http, proxy, scheduling, system_memory >
//!   build_info, text, published, random
//! ```
//!
//! The protocol, the interest table and message delivery are in the package `gnatsd-core`, which
//! does not depend on sockets, threads or files. The event loop of each shard is in
//! `gnatsd-shards`, which does not depend on NATS.

#![forbid(unsafe_code)]

pub mod auth;
pub mod build_info;
pub mod config;
pub mod files;
pub mod http;
pub mod jetstream;
pub mod listen;
pub mod logging;
pub mod monitor;
pub mod proxy;
pub mod published;
mod random;
pub mod run;
pub mod scheduling;
pub mod shard;
pub mod system;
pub mod system_memory;
pub mod text;
pub mod tls;
pub mod websocket;
