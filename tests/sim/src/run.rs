//! Functions that simulate one or many seeds.

use std::fmt;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use crate::cluster::Cluster;
use crate::history::{Fault, Finding};
use crate::shares::Shares;
use crate::world::{Moment, Options, Tally, World};
use crate::{accounts, pressure};

/// Simulation that has found a fault.
#[derive(Clone, Debug)]
pub struct Failure {
    /// Seed that reproduces the failure.
    pub seed: u64,
    /// Options that the simulation ran with.
    pub options: Options,
    /// Faults that were found. There is at least one.
    pub findings: Vec<Finding>,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const SHOWN_MAX: usize = 6;
        writeln!(f, "seed {} failed:", self.seed)?;
        for finding in self.findings.iter().take(SHOWN_MAX) {
            writeln!(f, "  {:?}: {}", finding.fault, finding.text)?;
        }
        if self.findings.len() > SHOWN_MAX {
            writeln!(f, "  and {} more", self.findings.len() - SHOWN_MAX)?;
        }
        write!(
            f,
            "replay: cargo run -p gnatsd-sim -- --seed {}{} --trace",
            self.seed,
            flags(&self.options)
        )
    }
}

/// Returns the command-line flags that reproduce `options`.
fn flags(options: &Options) -> String {
    let moment = |name: &str, moment| match moment {
        Some(Moment::Random) => format!(" --{name}s"),
        Some(Moment::Step(step)) => format!(" --{name}-at {step}"),
        None => String::new(),
    };
    let mutant = options.mutant.map(|m| format!(" --mutant {m:?}"));
    let shards = options.shards.map(|n| format!(" --shards {n}"));
    let events = [
        moment("stop", options.stop),
        moment("reload", options.reload),
    ];
    let split = options.split.then(|| " --split".to_owned());
    let clusters = options.clusters.then(|| " --clusters".to_owned());
    let accounts = options.accounts.then(|| " --accounts".to_owned());
    clusters
        .into_iter()
        .chain(options.leaves.then(|| " --leaves".to_owned()))
        .chain(options.gateways.then(|| " --gateways".to_owned()))
        .chain(accounts)
        .chain(options.pressure.then(|| " --pressure".to_owned()))
        .chain(options.slow_lines.then(|| " --slow-lines".to_owned()))
        .chain(mutant)
        .chain(shards)
        .chain(split)
        .chain(options.moves.then(|| " --moves".to_owned()))
        .chain(events)
        .collect()
}

/// Runs one deterministic simulation from `seed`.
///
/// # Errors
///
/// Returns the faults if there are any.
pub fn run(seed: u64, options: &Options) -> Result<Tally, Failure> {
    Runner::default().run(seed, options)
}

/// Runs simulations sequentially, reusing the shards' call stacks between runs.
#[derive(Default)]
struct Runner {
    stacks: Vec<corosensei::stack::DefaultStack>,
}

impl Runner {
    fn run(&mut self, seed: u64, options: &Options) -> Result<Tally, Failure> {
        let stacks = &mut self.stacks;
        let result = if options.accounts {
            accounts::run(seed, options, stacks)
        } else if options.slow_lines {
            crate::cluster::run_slow_line(seed, options, stacks).map_err(|finding| vec![finding])
        } else if options.pressure {
            pressure::run(seed, options).map_err(|finding| vec![finding])
        } else if options.clusters || options.gateways {
            Cluster::new(seed, options, stacks).run()
        } else {
            World::new(seed, options, stacks).run(stacks)
        };
        result.map_err(|findings| Failure {
            seed,
            options: *options,
            findings,
        })
    }
}

/// Aggregated results of multiple simulations.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    /// Number of simulations that were run.
    pub seeds: u64,
    /// Combined statistics of all successful simulations. The `digest` field is meaningless here.
    pub tally: Tally,
    /// Failed simulations, sorted by seed.
    pub failures: Vec<Failure>,
    /// Total elapsed time for all simulations.
    pub took: Duration,
}

/// Runs `count` simulations in parallel, with consecutive seeds starting at `from`. Stops early
/// after `failures_max` failures.
pub fn run_many(
    from: u64,
    count: u64,
    threads: usize,
    failures_max: usize,
    options: &Options,
) -> Summary {
    run_all(from..from + count, threads, failures_max, |seed| {
        (seed, *options)
    })
}

/// Event that can happen at any step of a simulation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// The server is told to stop.
    Stop,
    /// The server reloads its configuration.
    Reload,
}

/// Reruns the simulation for `seed` once per step, injecting `event` at that step. The runs execute
/// in parallel.
pub fn run_each_step(seed: u64, threads: usize, event: Event, options: &Options) -> Summary {
    let at = |step| {
        let moment = Some(Moment::Step(step));
        match event {
            Event::Stop => Options {
                stop: moment,
                ..*options
            },
            Event::Reload => Options {
                reload: moment,
                ..*options
            },
        }
    };
    // The event never happens, but the simulation is the same.
    let steps = match run(seed, &at(u64::MAX)) {
        Ok(tally) => tally.steps,
        Err(failure) => {
            return Summary {
                failures: vec![failure],
                ..Summary::default()
            };
        }
    };
    run_all(1..steps + 1, threads, 1, |step| (seed, at(step)))
}

/// Runs a simulation for each number in `numbers`, on several threads. `simulation` maps each
/// number to a seed and options.
pub(crate) fn run_all(
    numbers: Range<u64>,
    threads: usize,
    failures_max: usize,
    simulation: impl Fn(u64) -> (u64, Options) + Sync,
) -> Summary {
    let start = Instant::now();
    let next = AtomicU64::new(numbers.start);
    let all = Mutex::new(Summary::default());
    std::thread::scope(|scope| {
        for _ in 0..threads.max(1) {
            scope.spawn(|| {
                let mut runner = Runner::default();
                loop {
                    let number = next.fetch_add(1, Ordering::Relaxed);
                    if number >= numbers.end {
                        return;
                    }
                    let (seed, options) = simulation(number);
                    let result = runner.run(seed, &options);
                    let mut all = all.lock().unwrap_or_else(PoisonError::into_inner);
                    all.seeds += 1;
                    match result {
                        Ok(tally) => all.tally.add(&tally),
                        Err(failure) => all.failures.push(failure),
                    }
                    if let Some(text) = all.tally.shares.bias() {
                        let fault = Fault::UnevenDistribution;
                        let findings = vec![Finding { fault, text }];
                        all.failures.push(Failure {
                            seed,
                            options,
                            findings,
                        });
                        all.tally.shares = Shares::default();
                    }
                    if all.failures.len() >= failures_max {
                        return;
                    }
                }
            });
        }
    });
    let mut all = all.into_inner().unwrap_or_else(PoisonError::into_inner);
    all.failures.sort_by_key(|f| f.seed);
    all.took = start.elapsed();
    all
}
