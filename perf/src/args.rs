//! Command line of `perf`: commands, defaults and help text.
//!
//! The clap definitions of the options are in `args/typed.rs`. This module does not depend on
//! sockets.

mod typed;

use std::path::PathBuf;
use std::time::Duration;

use clap::error::ErrorKind;
use clap::{CommandFactory, Parser};

use crate::Result;
use crate::demands::Demands;
use crate::figure::Figure;
use crate::loads::Load;
use crate::scenario::Scenario;
use crate::wire::websocket::Mode;
use typed::{Cli, ShapeArgs};

/// Overview of the commands, which `perf help` prints first.
const HELP: &str = "\
Load for NATS servers, and comparison of several.

  perf SHAPE [options]           put load on a running server, say what it cost
  perf compare [options]         start several servers in turn and compare them
  perf crossing --server PATH    what it costs to cross from shard to shard of one server
  perf moves --server PATH       one shard against two, with and without moves
  perf scale --server PATH       the rate with 1 to N shards, on a larger machine
  perf floor --port P            a relay without protocol work, for comparison
  perf help compare              the options of compare; the others likewise

For a start, in the root of the repository, with the release build:
  perf compare --set quick
  perf 1to1 --server 127.0.0.1:4222 --size 128 --pid $(pidof gnatsd)

";

/// List of the load shapes in the help text. A shape says which clients connect and what they send.
const SHAPES: &str = "\
Shapes (N stands right behind the name, or in an option as --subs; it may be left out)
  pub          one publisher, no interest
  1to1         one publisher, one subscriber
  mixedN       the same, with payloads from nothing to twice the size, on N subjects in turn
  fanoutN      one publisher, N subscribers of one subject
  faninN       N publishers of one subject, one subscriber
  pairsN       N publishers, each with a subject and a subscriber of its own
  queueN       one publisher, one queue group of N members
  telemetry, million, users, headers, workers, topics, blobs
               traffic as applications send it; with -tls, or in perf compare with -route, -leaf or -gateway
  reqrep       one request in flight at a time
  reqrepN      N requesters, each with a responder and one request in flight
  pacedRxN     R messages per second over N publishers, each with its own subscriber
  burstsRxN    the same, but 50 messages at once
  partnersRxN
               like paced, but each publisher has another subscriber every second
  pacedfanoutRxN
               R messages per second from one publisher to N subscribers
  openN        N requests per second, whether answers come or not
  flooded      one request in flight at a time, beside a 1to1 at full speed
  stream       a 1to1 through a stream import, in perf compare
  serviceN     N requests in flight through a service import, in perf compare
  idleN        N connections with one subscription each, and nothing else
  connectN     N connections at a time that come, are answered and go
  subchurnN    N times a second SUB and UNSUB, beside requests of others; 0 is without
  handshakesN
               N times a second a client that shakes hands (TLS), is answered and goes,
               beside 100 others that ping
  loginsN      N times a second a client with a password that the server has as a hash
               (bcrypt), beside another that pings
  hotN, uniformN, zipfN
               N subscriptions held, 1 in 10 a wildcard; messages on eight of the
               subjects, on all alike, on some more often than on others
  js-JOB-always, js-JOB-2m
               JetStream with this sync_interval, in perf compare. JOB is publish or memory
               (500 in flight), chunks (100 large ones in flight), flooded (single requests
               beside publish), sync1, sync16 or sync64 (publishers that wait), pull, replay,
               queue, put or get (key-value), start or recover (a million subjects, after a
               stop or a kill), atomic (batches of 100), fast (of 1000), compressed (log lines), encrypted
               (publish with a key), or many (100 streams).
               With js3 in place of js, three servers replicate the streams
  mqtt-qos0, mqtt-qos1
               20 devices that publish with MQTT to one subscriber, in perf compare
  mqtt-storm, mqtt-idle
               900 devices with persistent sessions that reconnect at once, or do nothing

";

/// Subcommand of `perf` with its parsed options.
#[derive(Debug)]
pub(crate) enum Command {
    /// Print this help text.
    Help(String),
    /// Run a load test against a server that is already running.
    Run(Box<Run>),
    /// Compare the performance of several servers.
    Compare(Box<Plan>),
    /// Measure the cost of messages that go from one shard (thread) of a server to another.
    Crossing {
        /// Path or name of the server program.
        program: String,
        /// Options of the measurement, the same as for `perf compare`.
        plan: Box<Plan>,
    },
    /// Compare one shard of a server with two, with and without moves of connections.
    Moves {
        /// Path or name of the server program.
        program: String,
        /// Options of the measurement, the same as for `perf compare`.
        plan: Box<Plan>,
    },
    /// Measure the rate of a server with more and more shards.
    Scale(Box<Scale>),
    /// Run a relay that forwards bytes without parsing them, as a baseline for the cost of a
    /// server.
    Floor {
        /// TCP port of the relay on 127.0.0.1.
        port: u16,
        /// Configuration with `store_dir` and `sync_interval`, to store messages like a stream.
        config: Option<PathBuf>,
    },
}

/// Options for a load test of a running server.
#[derive(Debug)]
pub(crate) struct Run {
    /// Kind of load and payload size.
    pub(crate) scenario: Scenario,
    /// Server address, duration and other settings of the load.
    pub(crate) load: Load,
    /// CPU that the load generator is pinned to.
    pub(crate) cpu: Option<usize>,
    /// Print the result as JSON instead of text.
    pub(crate) is_json: bool,
}

/// Options of `perf scale`.
#[derive(Debug)]
pub(crate) struct Scale {
    /// Path or name of the server program.
    pub(crate) program: String,
    /// Largest number of shards. `None` means half of the CPUs.
    pub(crate) shards_max: Option<usize>,
    /// What each load generator sends.
    pub(crate) scenarios: Vec<Scenario>,
    /// Number of measurements, of which the median counts.
    pub(crate) rounds: usize,
    /// Load settings of each measurement.
    pub(crate) load: Load,
}

/// Options of a comparison between servers.
#[derive(Debug)]
pub(crate) struct Plan {
    /// Server definitions, as JSON files or in the form `NAME=COMMAND`.
    pub(crate) servers: Vec<String>,
    /// Names of the servers to compare, in this order. Empty means all.
    pub(crate) only: Vec<String>,
    /// Skip servers in `only` that are unknown or not installed, instead of failing.
    pub(crate) allows_missing: bool,
    /// Load scenarios to measure, such as `1to1:16`.
    pub(crate) scenarios: Vec<Scenario>,
    /// Number of measurements of each server with each scenario.
    pub(crate) rounds: usize,
    /// Load settings of each measurement. The server address and process ID are filled in later.
    pub(crate) load: Load,
    /// Whether the servers are started with TLS.
    pub(crate) requires_tls: bool,
    /// Kind of WebSocket connections, if clients use them instead of TCP.
    pub(crate) websocket: Option<Mode>,
    /// Number of permissions of the test user, whose cost is measured. `None` disables this
    /// measurement.
    pub(crate) policy: Option<usize>,
    /// CPUs of the server in the format of `taskset`, such as `0` or `0,1`.
    pub(crate) server_cpus: String,
    /// CPU of the load generator. `None` leaves the choice to the scheduler.
    pub(crate) client_cpu: Option<usize>,
    /// Name of the server that the others are compared with.
    pub(crate) reference: Option<String>,
    /// Servers to compare the others with if `reference` is not set, in order of preference. If
    /// none of them takes part, the first server of the comparison is used.
    pub(crate) references: &'static [&'static str],
    /// Result value to compare, such as CPU time or latency. `None` selects it by scenario.
    pub(crate) figure: Option<Figure>,
    /// Share of a CPU that other processes may use during a measurement. 0.05 means 5 %.
    pub(crate) foreign_max: f64,
    /// Maximum number of times that a measurement is repeated because other processes disturbed it.
    pub(crate) repeats_max: usize,
    /// Time limit of the comparison. When time runs short, disturbed measurements are not repeated
    /// and the last rounds are skipped.
    pub(crate) time_max: Option<Duration>,
    /// JSON file to which all measurements are written.
    pub(crate) json: Option<PathBuf>,
    /// SVG file for the bar chart of the results.
    pub(crate) plot: Option<PathBuf>,
    /// Topic of this comparison. It becomes part of the name of a new folder with all results.
    pub(crate) record: Option<String>,
    /// Folder in which a new folder is created for each recorded comparison.
    pub(crate) runs: PathBuf,
}

impl Plan {
    /// Returns what every compared server must require of its clients, such as TLS.
    pub(crate) fn demands(&self) -> Demands {
        Demands {
            requires_tls: self.requires_tls,
            websocket: self.websocket,
            ..Demands::default()
        }
    }
}

/// Parses the command line of `perf`, without the program name.
///
/// # Errors
/// Returns an error for an unknown command or option, and for a missing or invalid value.
pub(crate) fn parse(words: impl Iterator<Item = String>) -> Result<Command> {
    let mut words: Vec<String> = words.collect();
    if words.is_empty() || matches!(words[0].as_str(), "help" | "--help" | "-h") {
        if words.len() < 2 {
            return Ok(Command::Help(help()));
        }
        words = vec![words.swap_remove(1), "--help".to_owned()];
    }
    let typed = std::iter::once("perf".to_owned()).chain(words);
    match Cli::try_parse_from(typed) {
        Ok(cli) => cli.resolve(),
        Err(e) => from_clap_error(&e),
    }
}

/// Returns the general help text: all commands, and the options of a load test.
fn help() -> String {
    let options = ShapeArgs::command().render_help();
    format!("{HELP}{SHAPES}Options of a shape\n{options}")
}

/// Converts help output of clap into [`Command::Help`], and other clap errors into an error
/// message.
fn from_clap_error(e: &clap::Error) -> Result<Command> {
    match e.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => Ok(Command::Help(e.to_string())),
        _ => Err(e
            .to_string()
            .trim_start_matches("error: ")
            .trim_end()
            .into()),
    }
}

#[cfg(test)]
mod tests;
