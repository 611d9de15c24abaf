//! Command-line options as clap parses them, and their conversion into a [`Command`].

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};

use super::{Command, Plan, Run, SHAPES, Scale, from_clap_error, help};
use crate::Result;
use crate::demands::{ENTRIES_MAX, ENTRIES_MIN};
use crate::figure::Figure;
use crate::loads::{Load, Stop};
use crate::scenario::{Scenario, Shape};
use crate::sets::{self, Set};
use crate::wire::target::{Login, Target};
use crate::wire::websocket::Mode;

/// Command line of `perf`. A first word that is not a subcommand is the name of a load shape.
#[derive(Debug, Parser)]
#[command(name = "perf", version, about, disable_help_subcommand = true)]
pub(super) struct Cli {
    #[command(subcommand)]
    command: CliCommand,
}

#[derive(Debug, Subcommand)]
enum CliCommand {
    /// Start several servers in turn and compare them.
    #[command(after_help = SHAPES)]
    Compare(CompareArgs),
    /// Measure the cost of messages that cross between two shards (threads) of a server.
    Crossing {
        /// Server program, which is started with --cores 1 and with --cores 2.
        #[arg(long, value_name = "PATH")]
        server: String,
        #[command(flatten)]
        plan: CompareArgs,
    },
    /// Compare one shard of a server with two, with and without moves of connections.
    Moves {
        /// Server program.
        #[arg(long, value_name = "PATH")]
        server: String,
        #[command(flatten)]
        plan: CompareArgs,
    },
    /// Measure the rate of a server with 1 to N shards.
    Scale {
        /// Server program.
        #[arg(long, value_name = "PATH")]
        server: String,
        /// Largest number of shards [default: half of the CPUs, the others generate the load]
        #[arg(long, value_name = "N")]
        shards: Option<usize>,
        /// Scenarios that each generator runs, as SHAPE:BYTES [default:
        /// pairs4:128,fanout8:128,reqrep8:16]
        #[arg(long, value_name = "S,S", value_delimiter = ',', value_parser = scenario)]
        scenario: Vec<Scenario>,
        /// Number of measurements, of which the median counts.
        #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..))]
        rounds: u16,
        #[command(flatten)]
        load: LoadArgs,
    },
    /// Run a relay that forwards bytes without parsing them, as a baseline for comparisons.
    Floor {
        /// TCP port of the relay on 127.0.0.1.
        #[arg(long)]
        port: u16,
        /// Configuration with `store_dir` and `sync_interval`, to store messages like a stream.
        #[arg(long)]
        config: Option<PathBuf>,
    },
    #[command(external_subcommand)]
    Shape(Vec<String>),
}

/// Options shared by all commands that generate a load.
#[derive(Args, Debug)]
struct LoadArgs {
    /// Duration of the measured phase, in seconds [default: 3; for crossing 1]
    #[arg(long, value_name = "S", value_parser = seconds, allow_negative_numbers = true)]
    secs: Option<Duration>,
    /// Duration of the warm-up phase, in seconds [default: 0.5; for crossing 0.3]
    #[arg(long, value_name = "S", value_parser = seconds, allow_negative_numbers = true)]
    warmup: Option<Duration>,
    /// Number of bytes that publishers may be ahead of the slowest subscriber [default: 8 MiB, less
    /// with more than 8 subscribers]
    #[arg(long, value_name = "BYTES")]
    window: Option<usize>,
    /// Operations per second, for shapes with a fixed rate [default: the number in the name of the
    /// shape]
    #[arg(long, value_name = "N", value_parser = rate)]
    rate: Option<f64>,
    /// Write a sequence number and a checksum into each payload and check them on arrival. Use this
    /// to find faults, not to measure speed.
    #[arg(long)]
    verify: bool,
}

/// Options of `perf SHAPE`, which runs a load test against a running server.
#[derive(Debug, Parser)]
#[command(
    name = "perf",
    no_binary_name = true,
    disable_version_flag = true,
    override_usage = "perf SHAPE [options]",
    help_template = "{options}"
)]
pub(super) struct ShapeArgs {
    #[arg(hide = true)]
    shape: String,
    /// Address of the server. TLS is used if the server requires it.
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:4222")]
    server: String,
    /// Connect over WebSocket without TLS: plain, or deflate for compression.
    #[arg(long, value_name = "MODE", value_parser = Mode::named)]
    websocket: Option<Mode>,
    /// Payload size in bytes. For mixed it is the mean size.
    #[arg(long, value_name = "BYTES", default_value_t = 16)]
    size: usize,
    /// Number of subscribers for the shape fanout, or of subscriptions for hot, uniform and zipf.
    #[arg(long, value_name = "N")]
    subs: Option<usize>,
    /// Number of publishers for the shape fanin.
    #[arg(long, value_name = "N")]
    pubs: Option<usize>,
    /// Number of publishers with their own subscriber for the shape pairs.
    #[arg(long, value_name = "N")]
    pairs: Option<usize>,
    /// Number of connections for the shapes idle and connect.
    #[arg(long, value_name = "N")]
    conns: Option<usize>,
    /// Number of queue group members for the shape queue.
    #[arg(long, value_name = "N")]
    members: Option<usize>,
    /// Total number of messages to publish, instead of a duration.
    #[arg(long, value_name = "N", conflicts_with = "secs")]
    msgs: Option<u64>,
    #[command(flatten)]
    load: LoadArgs,
    /// User name for the login.
    #[arg(long, value_name = "NAME", requires = "pass")]
    user: Option<String>,
    /// Password for the login.
    #[arg(long, value_name = "TEXT", requires = "user")]
    pass: Option<String>,
    /// Subject of the messages. Shapes with several subjects use it as the first token.
    #[arg(long, value_name = "NAME", default_value = "foo")]
    subject: String,
    /// Process ID of the server on this machine, for reporting its CPU time and memory.
    #[arg(long)]
    pid: Option<u32>,
    /// CPU to pin the load generator to.
    #[arg(long, value_name = "N")]
    cpu: Option<usize>,
    /// Print the result as a JSON object.
    #[arg(long)]
    json: bool,
}

#[derive(Args, Debug)]
struct CompareArgs {
    /// Named set of scenarios: everyday, headline, waiting, streams, replicas or mqtt (at most 10
    /// minutes), or quick (at most 2).
    /// Other options override those of the set.
    #[arg(long, value_name = "NAME", value_parser = set, overrides_with = "set")]
    set: Option<&'static Set>,
    /// JSON file with server definitions, or NAME=COMMAND. Can be repeated [default:
    /// perf/peers.json]
    #[arg(long, value_name = "FILE")]
    servers: Vec<String>,
    /// Names of the servers to compare, in this order.
    #[arg(long, value_name = "NAME,NAME", value_delimiter = ',')]
    only: Vec<String>,
    /// Scenarios to measure, as SHAPE:BYTES [default: 1to1:16,1to1:128; for crossing also
    /// fanin4:16,fanin4:128]
    #[arg(long, value_name = "S,S", value_delimiter = ',', value_parser = scenario)]
    scenario: Vec<Scenario>,
    /// Number of measurements of each server with each scenario [default: 5; for crossing 7]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    rounds: Option<u16>,
    #[command(flatten)]
    load: LoadArgs,
    /// Start the servers with TLS and connect with TLS 1.3 (AES-128-GCM, P-256 key).
    #[arg(long)]
    tls: bool,
    /// Start the servers with a WebSocket port and use it: plain, or deflate for compression.
    #[arg(long, value_name = "MODE", value_parser = Mode::named, conflicts_with = "tls")]
    websocket: Option<Mode>,
    /// Measure each server twice: with an unrestricted user, and with a user that has N publish and
    /// N subscribe permissions.
    #[arg(long, value_name = "N", value_parser = entries)]
    policy: Option<usize>,
    /// CPUs of the server, such as 0-3 [default: 0; for crossing 0,1]
    #[arg(long, value_name = "N,N")]
    server_cpu: Option<String>,
    /// CPU of the load generator [default: 1; for crossing any]
    #[arg(long, value_name = "N")]
    client_cpu: Option<usize>,
    /// Name of the server to compare the others with [default: the first server; for crossing same
    /// shard]
    #[arg(long, value_name = "NAME")]
    reference: Option<String>,
    /// Result value to compare: cpu, rate, p50, p99, p99.9, max, memory, peak, idle, sleeps,
    /// flushes or faults [default: depends on the shape]
    #[arg(long, value_name = "NAME", value_parser = figure)]
    figure: Option<Figure>,
    /// Repeat a measurement if other processes used more than this percentage of a CPU.
    #[arg(long, value_name = "PERCENT", default_value_t = 5.0, value_parser = percent)]
    foreign_max: f64,
    /// Maximum number of times that a disturbed measurement is repeated.
    #[arg(long, value_name = "N", default_value_t = 3)]
    repeats: usize,
    /// Write all samples and a description of the machine to this JSON file.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Draw the results as a bar chart to this SVG file.
    #[arg(long, value_name = "FILE")]
    plot: Option<PathBuf>,
    /// Write all results to a new folder named DATE-TOPIC.
    #[arg(long, value_name = "TOPIC", value_parser = topic, overrides_with = "record")]
    record: Option<String>,
    /// Folder in which --record creates the new folder.
    #[arg(long, value_name = "DIR", default_value = "perf/runs")]
    runs: PathBuf,
}

impl Cli {
    /// Converts the parsed options into a command.
    ///
    /// # Errors
    /// Returns an error if the shape does not exist or an option does not apply to it.
    pub(super) fn resolve(self) -> Result<Command> {
        self.command.resolve()
    }
}

impl CliCommand {
    fn resolve(self) -> Result<Command> {
        Ok(match self {
            CliCommand::Compare(args) => Command::Compare(Box::new(args.comparison())),
            CliCommand::Crossing { plan, .. } | CliCommand::Moves { plan, .. }
                if plan.policy.is_some() =>
            {
                return Err("--policy does not go with crossing and moves".into());
            }
            CliCommand::Moves { server, plan } => Command::Moves {
                program: server,
                plan: Box::new(plan.plan(&sets::MOVES)),
            },
            CliCommand::Scale {
                server,
                shards,
                scenario,
                rounds,
                load,
            } => Command::Scale(Box::new(Scale {
                program: server,
                shards_max: shards,
                scenarios: sets::SCALE.scenarios_or(scenario),
                rounds: rounds.into(),
                load: load.resolve_for(&sets::SCALE),
            })),
            CliCommand::Crossing { server, plan } => Command::Crossing {
                program: server,
                plan: Box::new(plan.plan(&sets::CROSSING)),
            },
            CliCommand::Floor { port, config } => Command::Floor { port, config },
            CliCommand::Shape(words) => {
                if words.iter().any(|word| word == "--help" || word == "-h") {
                    return Ok(Command::Help(help()));
                }
                match ShapeArgs::try_parse_from(words) {
                    Ok(args) => Command::Run(Box::new(args.resolve()?)),
                    Err(e) => return from_clap_error(&e),
                }
            }
        })
    }
}

impl ShapeArgs {
    fn resolve(self) -> Result<Run> {
        let shape = self.shape()?;
        let mut load = self.load.resolve();
        let login = self.user.zip(self.pass);
        load.server = Target {
            login: login.map(|(user, password)| Login { user, password }),
            websocket: self.websocket,
            ..self.server.into()
        };
        load.subject = self.subject;
        load.server_pid = self.pid;
        if let Some(messages) = self.msgs {
            load.stop = Stop::Messages(messages);
        }
        Ok(Run {
            scenario: Scenario {
                shape,
                payload_bytes: self.size,
            },
            load,
            cpu: self.cpu,
            is_json: self.json,
        })
    }

    /// Returns the load shape, with the number from an option such as `--subs` if one is given.
    fn shape(&self) -> Result<Shape> {
        let options: [(&str, Option<usize>, &[&str]); 5] = [
            ("subs", self.subs, &["fanout", "hot", "uniform", "zipf"]),
            ("pubs", self.pubs, &["fanin"]),
            ("pairs", self.pairs, &["pairs"]),
            ("conns", self.conns, &["idle", "connect"]),
            ("members", self.members, &["queue"]),
        ];
        let mut name = self.shape.clone();
        for (option, count, shapes) in options {
            let Some(count) = count else { continue };
            if !shapes.contains(&self.shape.as_str()) {
                return Err(format!("--{option} does not go with {}", self.shape).into());
            }
            name = format!("{}{count}", self.shape);
        }
        name.parse()
    }
}

impl LoadArgs {
    /// Like [`resolve`](Self::resolve), with the times of `set` as defaults.
    fn resolve_for(&self, set: &Set) -> Load {
        Load {
            stop: Stop::After(self.secs.unwrap_or(set.measured_time)),
            warmup: self.warmup.unwrap_or(set.warmup),
            ..self.resolve()
        }
    }

    fn resolve(&self) -> Load {
        let default = Load::default();
        Load {
            stop: self.secs.map_or(default.stop, Stop::After),
            warmup: self.warmup.unwrap_or(default.warmup),
            window_bytes: self.window,
            rate: self.rate,
            is_verified: self.verify,
            ..default
        }
    }
}

impl CompareArgs {
    /// Converts the options of `perf compare` and adds its defaults: the servers in
    /// `perf/peers.json`, CPU 0 for the server and CPU 1 for the load generator.
    fn comparison(self) -> Plan {
        let mut plan = self.plan(&sets::DEFAULT);
        if plan.servers.is_empty() {
            plan.servers.push("perf/peers.json".to_owned());
        }
        if plan.server_cpus.is_empty() {
            "0".clone_into(&mut plan.server_cpus);
        }
        plan.client_cpu = plan.client_cpu.or(Some(1));
        plan
    }

    /// Combines the command-line options with the selected set, or with `unnamed` if no set is
    /// selected. Servers and CPUs that were not given stay empty.
    fn plan(self, unnamed: &'static Set) -> Plan {
        let set = self.set.unwrap_or(unnamed);
        let load = self.load.resolve_for(set);
        let names = |names: &[&str]| names.iter().map(|&name| name.to_owned()).collect();
        let allows_missing = self.only.is_empty();
        Plan {
            servers: self.servers,
            only: if allows_missing {
                names(set.peers)
            } else {
                self.only
            },
            allows_missing,
            scenarios: set.scenarios_or(self.scenario),
            rounds: self.rounds.map_or(set.rounds, usize::from),
            load,
            requires_tls: self.tls,
            websocket: self.websocket,
            policy: self.policy,
            server_cpus: self.server_cpu.unwrap_or_default(),
            client_cpu: self.client_cpu,
            reference: self.reference,
            references: set.references,
            figure: self.figure,
            foreign_max: self.foreign_max / 100.0,
            repeats_max: self.repeats,
            time_max: set.time_max,
            json: self.json,
            plot: self.plot,
            record: self.record,
            runs: self.runs,
        }
    }
}

fn seconds(text: &str) -> std::result::Result<Duration, String> {
    let seconds: f64 = text.parse().map_err(|_| "a number of seconds is wanted")?;
    Duration::try_from_secs_f64(seconds).map_err(|e| e.to_string())
}

fn rate(text: &str) -> std::result::Result<f64, String> {
    let rate: f64 = text.parse().map_err(|_| "a number is wanted")?;
    if rate.is_finite() && rate > 0.0 {
        Ok(rate)
    } else {
        Err("it must be above 0".to_owned())
    }
}

fn entries(text: &str) -> std::result::Result<usize, String> {
    let count = text.parse().map_err(|_| "a number is wanted")?;
    match (ENTRIES_MIN..=ENTRIES_MAX).contains(&count) {
        true => Ok(count),
        false => Err(format!("it must be {ENTRIES_MIN} to {ENTRIES_MAX}")),
    }
}

fn percent(text: &str) -> std::result::Result<f64, String> {
    let percent: f64 = text.parse().map_err(|_| "a number is wanted")?;
    if percent >= 0.0 {
        Ok(percent)
    } else {
        Err("it must not be below 0".to_owned())
    }
}

fn scenario(text: &str) -> std::result::Result<Scenario, String> {
    text.parse()
        .map_err(|e: Box<dyn std::error::Error>| e.to_string())
}

fn figure(text: &str) -> std::result::Result<Figure, String> {
    Figure::named(text).ok_or_else(|| "no such figure".to_owned())
}

fn set(text: &str) -> std::result::Result<&'static Set, String> {
    sets::named(text)
        .ok_or_else(|| "there are everyday, headline, waiting, streams and quick".to_owned())
}

/// Checks that the topic of a recorded comparison can be part of a folder name.
fn topic(text: &str) -> std::result::Result<String, String> {
    let is_fit = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    if !text.is_empty() && !text.starts_with('.') && text.chars().all(is_fit) {
        Ok(text.to_owned())
    } else {
        Err("letters, digits, '-', '_' and '.' only".to_owned())
    }
}
