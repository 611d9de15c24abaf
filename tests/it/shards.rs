//! Tests of servers with several shards. Clients must not notice how many there are.
//!
//! Each test implements a test case from `tests/README.md` in a short version. `scripts/soak` runs
//! the long versions. At the end, most tests check that no message was lost or wrong and that no
//! shard slept while it had work.

mod churn;
mod ends;
mod fairness;
mod fanout;
mod flood;
mod large;
mod many_groups;
mod moves;
mod no_responders;
mod probe;
mod queues;
pub(crate) mod readers;
mod rich;
mod spread;
pub(crate) mod stalled;
mod subjects;
mod together;
mod unsubscribe;
mod visible;
mod wide;

use std::time::Duration;

use gnatsd_support::{Driver, Server, TIMEOUT, has_forced_moves};

/// Timeout for expected messages and other events.
const LIMIT: Duration = TIMEOUT;

/// Option that keeps clients on the shards where a test has put them, so that messages cross.
const NO_MOVES: &str = "move_connections: false";

fn server(driver: Driver, cores: usize) -> Server {
    server_with(driver, cores, "")
}

fn server_with(driver: Driver, cores: usize, conf: &str) -> Server {
    let moves = if has_forced_moves() { "" } else { NO_MOVES };
    let conf = format!("{moves}\n{conf}");
    let builder = Server::with(driver).cores(cores).conf(&conf);
    builder.monitor().start()
}

/// Additional memory that the server may use for buffers and caches under load, in bytes.
const SLACK_BYTES: u64 = 64 * 1024 * 1024;

/// Returns the ID that tags the messages in a test run. See `Body::run`.
fn run_id(server: &Server) -> u64 {
    u64::from(server.pid())
}
