//! Command line program of the simulator of streams.

use std::process::ExitCode;
use std::time::Instant;

use gnatsd_streams::interface::Mutant;
use gnatsd_streams::simulated::SimulatedDisk;
use gnatsd_streams_sim::{
    CLUSTER_MUTANTS, GROUP_MUTANTS, MUTANTS, REGION_MUTANTS, Shape, Summary, run_many, sample,
    unreached_rules,
};

const USAGE: &str = "\
usage: gnatsd-streams-sim [MODE] [--seeds N] [--from N] [--failures N] [--mutant NAME]
       gnatsd-streams-sim [MODE] --seed N [--mutant NAME] [--trace]
       gnatsd-streams-sim [--cluster] --write-store DIRECTORY

  --group        MODE: simulate the replicas of a stream, and not a single server
  --cluster      MODE: simulate whole members with their engines and routes
  --mqtt         MODE: simulate the sessions of devices on one or three whole servers
  --regions      MODE: simulate two or three clusters with gateways
  --seeds N      number of histories (1000)
  --from N       the first seed (1)
  --failures N   stop after this many failed histories (1)
  --seed N       run only this history
  --mutant NAME  plant a fault: the run is expected to fail
  --trace        print all messages, file operations and log lines
  --write-store  write a sample of the stored format to a new directory";

/// Number of histories of a group that must reach each rule.
const COVERING_SEEDS: u64 = 1000;

struct Args {
    shape: Shape,
    seeds: u64,
    from: u64,
    failures_max: u64,
    mutant: Option<Mutant>,
    is_traced: bool,
    store: Option<String>,
}

/// Adds the log of the streams to the trace.
struct TraceLog;

impl log::Log for TraceLog {
    fn enabled(&self, _: &log::Metadata) -> bool {
        true
    }

    fn log(&self, record: &log::Record) {
        println!("  {}: {}", record.level(), record.args());
    }

    fn flush(&self) {}
}

fn parse(mut words: impl Iterator<Item = String>) -> Result<Args, String> {
    let mut args = Args {
        shape: Shape::Single,
        seeds: 1000,
        from: 1,
        failures_max: 1,
        mutant: None,
        is_traced: false,
        store: None,
    };
    while let Some(word) = words.next() {
        let mut value = || words.next().ok_or(format!("{word} needs a value"));
        let number = |text: String| text.parse().map_err(|_| format!("{text} is no number"));
        match word.as_str() {
            "--seeds" => args.seeds = number(value()?)?,
            "--from" => args.from = number(value()?)?,
            "--failures" => args.failures_max = number(value()?)?,
            "--seed" => (args.from, args.seeds) = (number(value()?)?, 1),
            "--group" => args.shape = Shape::Group,
            "--cluster" => args.shape = Shape::Cluster,
            "--mqtt" => args.shape = Shape::Mqtt,
            "--regions" => args.shape = Shape::Regions,
            "--trace" => args.is_traced = true,
            "--write-store" => args.store = Some(value()?),
            "--mutant" => {
                let name = value()?;
                let all = [
                    &MUTANTS[..],
                    &GROUP_MUTANTS,
                    &CLUSTER_MUTANTS,
                    &REGION_MUTANTS,
                ]
                .concat();
                let mutant = all.iter().copied().find(|it| format!("{it:?}") == name);
                args.mutant = Some(mutant.ok_or(format!("{name} is none of {all:?}"))?);
            }
            _ => return Err(format!("{word} is unknown\n{USAGE}")),
        }
    }
    Ok(args)
}

fn simulate(args: &Args) -> ExitCode {
    if args.is_traced {
        log::set_logger(&TraceLog).expect("the first logger");
        log::set_max_level(log::LevelFilter::Debug);
    } else {
        std::panic::set_hook(Box::new(|_| {}));
    }
    let start = Instant::now();
    let seeds = (0..args.seeds).map(|step| args.from.wrapping_add(step));
    let Summary {
        seeds,
        tally,
        failures,
    } = run_many(
        args.shape,
        seeds,
        args.mutant,
        args.is_traced,
        args.failures_max.max(1),
    );
    for (seed, text) in &failures {
        println!("seed {seed}: {text}");
    }
    let failures = failures.len();
    let counts = Vec::from_iter(
        tally
            .iter()
            .map(|(event, count)| format!("{count} {event}")),
    );
    println!(
        "{seeds} seeds, {failures} failed, {:.1?}: {}",
        start.elapsed(),
        counts.join(", ")
    );
    let unreached = unreached_rules(&tally);
    if args.shape == Shape::Group && seeds >= COVERING_SEEDS && !unreached.is_empty() {
        println!("no history has reached {unreached:?}");
        return ExitCode::FAILURE;
    }
    ExitCode::from(u8::from(failures > 0))
}

fn create_sample(shape: Shape) -> SimulatedDisk {
    match shape {
        Shape::Single => sample::create(),
        _ => sample::cluster::create(),
    }
}

fn main() -> ExitCode {
    if !cfg!(debug_assertions) {
        eprintln!(
            "Run the simulator without --release. Its checks and mutants need debug assertions."
        );
        return ExitCode::from(2);
    }
    let result = parse(std::env::args().skip(1)).and_then(|args| match &args.store {
        Some(path) => sample::save(&create_sample(args.shape), path.as_ref())
            .map(|()| ExitCode::SUCCESS)
            .map_err(|error| format!("{path}: {error}")),
        None => Ok(simulate(&args)),
    });
    result.unwrap_or_else(|text| {
        eprintln!("{text}");
        ExitCode::from(2)
    })
}
