//! Command line program of the simulator.

use std::process::ExitCode;
use std::time::Instant;

use gnatsd_sim::{MUTANTS, Moment, Options, Search, Summary, mutant_named, run, run_many};

const USAGE: &str = "\
usage: gnatsd-sim [--seeds N] [--from N] [--threads N] [--failures N] [--mutant NAME | --mutants]
       gnatsd-sim --seed N [--mutant NAME] [--trace]
       gnatsd-sim --clusters | --leaves | --gateways | --accounts | --pressure | --slow-lines [--seeds N | --seed N [--trace]] [--mutant NAME]
       gnatsd-sim --search [--minutes N | --seeds N | --seed N] [--from N]

  --seeds N      worlds to run (1000)
  --from N       the first seed (1)
  --threads N    worlds at a time (as many as there are CPUs)
  --failures N   stop after so many that failed (1)
  --mutant NAME  leave out a rule: the run is expected to fail
  --mutants      each rule in turn: the first seed that finds it, within --seeds
  --seed N       this world alone
  --clusters     simulate several servers and a network with faults
  --leaves       like --clusters, with trees of leaf nodes
  --gateways     like --leaves, with several clusters; combines with --accounts and --slow-lines
  --accounts     simulate accounts with imports and mappings, on 1 to 3 servers
  --pressure     simulate replies through imports for a slow requester
  --slow-lines   simulate bursts over a slow or stuck line between servers
  --shards N     so many shards instead of what the seed says
  --split        give all shards the smallest work budget
  --moves        move connections between the shards at random steps
  --stops        stop the server at a random step
  --stop-at N    stop the server at this step
  --reloads      reload the options of the server at random steps
  --reload-at N  reload the options of the server at this step
  --search       find the inputs that hold the most memory per byte sent, on one thread
  --minutes N    search for this time instead of a number of seeds
  --trace        print its steps";

struct Args {
    seeds: u64,
    from: u64,
    threads: usize,
    failures: usize,
    seed: Option<u64>,
    all_mutants: bool,
    search: bool,
    minutes: Option<u64>,
    options: Options,
}

fn parse(mut words: impl Iterator<Item = String>) -> Result<Args, String> {
    let mut args = Args {
        seeds: 1_000,
        from: 1,
        threads: std::thread::available_parallelism().map_or(1, Into::into),
        failures: 1,
        seed: None,
        all_mutants: false,
        search: false,
        minutes: None,
        options: Options::default(),
    };
    while let Some(word) = words.next() {
        let mut value = || words.next().ok_or(format!("{word} wants a value"));
        let number = |text: String| {
            text.parse::<u64>()
                .map_err(|_| format!("{text} is no number"))
        };
        let small = |n: u64| usize::try_from(n).map_err(|e| e.to_string());
        match word.as_str() {
            "--seeds" => args.seeds = number(value()?)?,
            "--from" => args.from = number(value()?)?,
            "--threads" => args.threads = small(number(value()?)?)?,
            "--failures" => args.failures = small(number(value()?)?)?,
            "--seed" => args.seed = Some(number(value()?)?),
            "--shards" => args.options.shards = Some(small(number(value()?)?)?),
            "--stops" => args.options.stop = Some(Moment::Random),
            "--stop-at" => args.options.stop = Some(Moment::Step(number(value()?)?)),
            "--reloads" => args.options.reload = Some(Moment::Random),
            "--reload-at" => args.options.reload = Some(Moment::Step(number(value()?)?)),
            "--search" => args.search = true,
            "--minutes" => args.minutes = Some(number(value()?)?),
            "--clusters" => args.options.clusters = true,
            "--leaves" => {
                args.options.clusters = true;
                args.options.leaves = true;
            }
            "--gateways" => args.options.gateways = true,
            "--moves" => args.options.moves = true,
            "--accounts" => args.options.accounts = true,
            "--pressure" => args.options.pressure = true,
            "--slow-lines" => args.options.slow_lines = true,
            "--split" => args.options.split = true,
            "--trace" => args.options.trace = true,
            "--mutants" => args.all_mutants = true,
            "--mutant" => {
                let name = value()?;
                let mutant = mutant_named(&name).ok_or(format!("{name} is none of {MUTANTS:?}"))?;
                args.options = args.options.with_mutant(mutant);
            }
            _ => return Err(format!("{word} is unknown\n{USAGE}")),
        }
    }
    check_combination(&args)?;
    Ok(args)
}

/// Refuses options that do not work together.
fn check_combination(args: &Args) -> Result<(), String> {
    if args.minutes.is_some() && !args.search {
        return Err("--minutes needs --search".to_owned());
    }
    let options = &args.options;
    let is_for_one_server = options.shards.is_some() || options.stop.or(options.reload).is_some();
    let has_servers = options.clusters || options.gateways;
    if has_servers && (is_for_one_server || args.search || args.all_mutants) {
        return Err("a cluster has no --shards, --stops, --reloads, --search or --mutants".into());
    }
    if options.accounts
        && (is_for_one_server || options.clusters || args.search || args.all_mutants)
    {
        return Err(
            "--accounts has no --clusters, --shards, --stops, --reloads, --search or --mutants"
                .into(),
        );
    }
    let is_other = options.clusters || options.accounts || args.search || args.all_mutants;
    if options.slow_lines && (is_other || is_for_one_server || options.pressure) {
        return Err(
            "--slow-lines combines only with --gateways, --split, --moves and --mutant".into(),
        );
    }
    if options.pressure
        && (is_other || has_servers || options.split || options.stop.or(options.reload).is_some())
    {
        return Err("--pressure combines only with --shards and --mutant".into());
    }
    Ok(())
}

/// Simulates each deliberately broken server variant (mutant). Returns `true` if all of them were
/// detected.
fn run_mutants(args: &Args) -> bool {
    let mut are_all_found = true;
    for &mutant in MUTANTS {
        let options = args.options.with_mutant(mutant);
        let summary = run_many(args.from, args.seeds, args.threads, 1, &options);
        let secs = summary.took.as_secs_f64();
        match summary.failures.first() {
            Some(failure) => {
                let finding = &failure.findings[0];
                println!(
                    "{mutant:?}: found by seed {} in {secs:.2} s: {:?}",
                    failure.seed, finding.fault
                );
            }
            None => {
                println!(
                    "{mutant:?}: NOT FOUND by {} seeds in {secs:.2} s",
                    summary.seeds
                );
                are_all_found = false;
            }
        }
    }
    are_all_found
}

/// Runs the memory search and prints its results. Fails if an input exceeds a memory bound.
fn run_search(args: &Args) -> ExitCode {
    let start = Instant::now();
    let (mut search, mut code) = (Search::default(), ExitCode::SUCCESS);
    for (count, seed) in (1..).zip(args.seed.unwrap_or(args.from)..=u64::MAX) {
        if let Err(fault) = search.try_input(seed) {
            print!("{fault}");
            code = ExitCode::FAILURE;
        }
        let is_over = match args.minutes {
            Some(minutes) => start.elapsed().as_secs() / 60 >= minutes,
            None => count >= args.seeds,
        };
        if is_over || args.seed.is_some() {
            break;
        }
    }
    print!("{search}");
    code
}

fn main() -> ExitCode {
    if !cfg!(debug_assertions) {
        eprintln!(
            "Run the simulator without --release. Its checks and mutants need debug assertions."
        );
        return ExitCode::from(2);
    }
    let args = match parse(std::env::args().skip(1)) {
        Ok(args) => args,
        Err(text) => {
            eprintln!("{text}");
            return ExitCode::from(2);
        }
    };
    if args.search {
        return run_search(&args);
    }
    // A panic of an engine is reported like other faults, together with its seed.
    std::panic::set_hook(Box::new(|_| {}));
    if args.all_mutants {
        return if run_mutants(&args) {
            ExitCode::SUCCESS
        } else {
            ExitCode::FAILURE
        };
    }
    if let Some(seed) = args.seed {
        return match run(seed, &args.options) {
            Ok(tally) => {
                println!("seed {seed} holds: {tally:?}");
                ExitCode::SUCCESS
            }
            Err(failure) => {
                println!("{failure}");
                ExitCode::FAILURE
            }
        };
    }
    let summary = run_many(
        args.from,
        args.seeds,
        args.threads,
        args.failures,
        &args.options,
    );
    for failure in &summary.failures {
        println!("{failure}");
    }
    print_summary(&args, &summary);
    if summary.failures.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

fn print_summary(args: &Args, summary: &Summary) {
    let tally = summary.tally;
    println!(
        "{} seeds from {}, {} failed, {:.1} s: {} steps, {} messages, {} copies, {} crossed, {} lane stalls, {} chosen again, {} slowed",
        summary.seeds,
        args.from,
        summary.failures.len(),
        summary.took.as_secs_f64(),
        tally.steps,
        tally.messages,
        tally.copies,
        tally.crossed,
        tally.lane_stalls,
        tally.rechosen,
        tally.slowed
    );
    if args.options.moves || args.options.pressure {
        println!("{} moves", tally.moved);
    }
    let [copies, group_messages, statuses] = tally.promised;
    if args.options.accounts {
        let [streamed, requests, replies] = tally.imported;
        println!(
            "promised: {copies} copies, {group_messages} queue messages, {statuses} statuses; imported: {streamed} by streams, {requests} requests, {replies} replies"
        );
    } else if args.options.clusters || args.options.gateways && !args.options.slow_lines {
        println!(
            "{} dials, {} lost routes; promised: {copies} copies to other servers, {group_messages} queue messages, {statuses} statuses",
            tally.dials, tally.lost_routes
        );
        if let [copies @ (1..), group_messages, replies] = tally.between_regions {
            println!(
                "between regions: {copies} copies, {group_messages} queue messages, {replies} replies to new inboxes"
            );
        }
    }
}
