//! Shared code of the integration tests: test servers, raw clients and a checker for messages.
//!
//! It uses only the external interfaces of the server: flags, log lines, sockets, the monitoring
//! port and `/proc`.
//!
//! | module | content |
//! | --- | --- |
//! | `server`, `builder` | start and stop the real binary on free ports, read its log |
//! | `cluster` | members of a cluster, and waits for their routes and interest |
//! | `driver` | the drivers, and whether this machine allows them |
//! | `matrix` | runs a test with several drivers and shard counts |
//! | `client` | [`RawClient`], which sends and expects literal protocol text |
//! | `wire` | client socket with optional TLS |
//! | `certs`, `nkey` | certificate authorities, certificates and nkeys |
//! | `message` | parser for `MSG` and `HMSG` |
//! | `checker`, `ranges`, `crc32c` | numbered messages, and the counts of lost and wrong ones |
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
//! | `wait` | waits for a condition |
//!
//! # Environment variables
//! - `GNATSD_TEST_ALL=1` selects the second tier, which runs each test with all its combinations
//!   of driver and shard count.
//! - `GNATSD_TEST_ONLY=epoll` or `GNATSD_TEST_ONLY=two,uring` runs exactly the combinations with
//!   this driver and shard count. A test without such a combination passes without running.
//!   The word `forced-moves` selects the runs in which the servers move connections at random.
//! - `GNATSD_UNDER_TEST=/path/to/server` tests another server. If it is not gnatsd, it gets no
//!   `--driver` flag, and the tests have no combinations with io_uring.
//! - `GNATSD_TEST_CORES=N` sets the number of shards for tests that do not set it.
//! - `GNATSD_SOAK=1` selects the long version of tests that have one. `scripts/soak` sets it.

#![allow(
    dead_code,
    unused_imports,
    reason = "a library for tests: not every build of them uses all of it"
)]

pub(crate) mod background;
pub(crate) mod builder;
pub(crate) mod certs;
pub(crate) mod checker;
pub(crate) mod client;
pub(crate) mod cluster;
pub(crate) mod crc32c;
pub(crate) mod delays;
pub(crate) mod driver;
pub(crate) mod heavy;
pub(crate) mod http;
pub(crate) mod load;
pub(crate) mod matrix;
pub(crate) mod message;
pub(crate) mod nkey;
pub(crate) mod ports;
pub(crate) mod process;
pub(crate) mod ranges;
pub(crate) mod server;
pub(crate) mod shards;
pub(crate) mod sink;
pub(crate) mod soak;
pub(crate) mod times;
pub(crate) mod wait;
pub(crate) mod watched_connections;
pub(crate) mod wire;

pub(crate) use builder::{Builder, FailedStart};
pub(crate) use certs::{Authority, Identity};
pub(crate) use checker::{Body, Checker, Counts, Report, WatchId};
pub(crate) use client::RawClient;
pub(crate) use delays::{assert_has_lasted, repeat_if_delayed};
pub(crate) use driver::Driver;
pub(crate) use heavy::heavy;
pub(crate) use http::Response;
pub(crate) use matrix::{both_drivers, has_forced_moves, on_shards, on_shards_with_moves};
pub(crate) use message::Message;
pub(crate) use nkey::Nkey;
pub(crate) use ports::reserve_port;
pub(crate) use server::Server;
pub(crate) use soak::{Case, is_soak_run, long};
pub(crate) use times::Times;
pub(crate) use wait::{TIMEOUT, wait_until};
pub(crate) use wire::TlsClient;
