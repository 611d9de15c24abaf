//! Shared code of the integration tests: test servers, raw clients and a checker for messages.
//!
//! It uses only the external interfaces of the server: flags, log lines, sockets, the monitoring
//! port and `/proc`.
//!
//! | module | content |
//! | --- | --- |
//! | `server`, `builder` | start and stop the real binary on free ports, read its log |
//! | `cluster` | members of a cluster, and waits for their routes and interest |
//! | `gateways` | clusters with gateways, and waits for their connections |
//! | `members` | clusters that store streams, and the leaders of those |
//! | `frozen` | stops single threads of a server |
//! | `driver` | the drivers, and whether this machine allows them |
//! | `matrix` | runs a test with several drivers and shard counts |
//! | `client` | [`RawClient`], which sends and expects literal protocol text |
//! | `wire` | client socket with optional TLS |
//! | `certs`, `nkey` | certificate authorities, certificates and nkeys |
//! | `message` | parser for `MSG` and `HMSG` |
//! | `checker`, `ranges` | numbered messages, and the counts of lost and wrong ones |
//! | `shards` | statistics of the shards, and clients on selected shards |
//! | `load` | publishers, and subscribers that read fast, slowly or not at all |
//! | `background` | unchecked load with thousands of connections on two threads |
//! | `watched_connections` | many connections on one thread, with the times of their replies |
//! | `sink` | subscribers that only count bytes, many on one thread |
//! | `times` | measured durations, their percentiles, and a latency probe |
//! | `soak` | short and long versions of a test, and the result line of a test case |
//! | `heavy` | a lock for tests with a high load |
//! | `delays` | repeats tests with short timeouts if the machine was too busy |
//! | `http` | GET requests to the monitoring port |
//! | `ports` | ports for servers that start again, or that others must know before |
//! | `process` | CPU time, memory and file descriptors of a process |
//! | `wait` | waits for a condition or a connection |
//!
//! # Environment variables
//! - `GNATSD_TEST_ALL=1` selects the second tier, which runs each test with all its combinations
//!   of driver and shard count. The value `rest` leaves out what the first tier has run.
//! - `GNATSD_TEST_ONLY=epoll` or `GNATSD_TEST_ONLY=two,uring` runs exactly the combinations with
//!   this driver and shard count. A test without such a combination passes without running.
//!   The word `forced-moves` selects the runs in which the servers move connections at random.
//! - `GNATSD_UNDER_TEST=/path/to/server` tests another server. If it is not gnatsd, it gets no
//!   `--driver` flag, and the tests have no combinations with io_uring.
//! - `GNATSD_TEST_CORES=N` sets the number of shards for tests that do not set it.
//! - `GNATSD_SOAK=1` selects the long version of tests that have one. `scripts/soak` sets it.
#![forbid(unsafe_code)]

pub mod background;
pub mod builder;
pub mod certs;
pub mod checker;
pub mod client;
pub mod cluster;
pub mod delays;
pub mod driver;
pub mod frozen;
pub mod gateways;
pub mod heavy;
pub mod http;
pub mod load;
pub mod matrix;
pub mod members;
pub mod message;
pub mod nkey;
pub mod ports;
pub mod process;
mod ranges;
pub mod server;
pub mod shards;
pub mod sink;
pub mod soak;
pub mod times;
pub mod wait;
pub mod watched_connections;
pub mod wire;

pub use builder::{Builder, FailedStart};
pub use certs::{Authority, Identity};
pub use checker::{Body, Checker, Counts, Report, WatchId};
pub use client::RawClient;
pub use delays::{assert_has_lasted, repeat_if_delayed};
pub use driver::Driver;
pub use frozen::Frozen;
pub use heavy::heavy;
pub use http::Response;
pub use matrix::{both_drivers, has_forced_moves, on_shards, on_shards_with_moves};
pub use members::Members;
pub use message::Message;
pub use nkey::Nkey;
pub use ports::reserve_port;
pub use server::Server;
pub use soak::{Case, is_soak_run, long};
pub use times::Times;
pub use wait::{TIMEOUT, accept, wait_until};
pub use wire::TlsClient;
