//! Runs measurement cases in such a way that the same code can be timed and counted.
//!
//! callgrind only counts while `counted_part` runs. Neither the start of the program nor the
//! preparations of a case are part of a result.

use std::time::{Duration, Instant};

/// Number of runs per benchmark. The fastest is reported, since it is the least affected by noise.
const ROUNDS: usize = 5;

/// A benchmark with a fixed input.
pub struct Case {
    /// Benchmark name, in the form `group/name`.
    pub name: &'static str,
    /// Name of the measured operation, for example "message".
    pub unit: &'static str,
    /// Number of iterations per measurement.
    pub repeats: u32,
    /// Sets up the input and runs the given number of iterations inside [`measure`].
    pub run: fn(u32) -> Measured,
}

/// Result of a single benchmark run.
pub struct Measured {
    /// Number of measured operations.
    pub ops: u64,
    /// Total time of all measured operations.
    pub took: Duration,
}

/// Calls `work` for each number in `0..repeats` and returns the elapsed time.
pub fn measure(repeats: u32, mut work: impl FnMut(u32)) -> Duration {
    let start = Instant::now();
    counted_part(repeats, &mut work);
    start.elapsed()
}

/// Runs the loop that callgrind profiles. `scripts/instructions` refers to this function by name.
#[inline(never)]
fn counted_part(repeats: u32, work: &mut impl FnMut(u32)) {
    for n in 0..repeats {
        work(n);
    }
}

/// Runs the benchmarks selected on the command line.
///
/// - `--list` prints each benchmark's name, iteration count and unit.
/// - `CASE [REPEATS]` runs a benchmark once and prints its operation count, for use with callgrind.
/// - `--time [CASE]` prints the time per operation in nanoseconds.
pub fn run(cases: &[Case]) {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = args.iter().map(String::as_str).collect();
    match words[..] {
        ["--list"] => {
            for case in cases {
                println!("{}\t{}\t{}", case.name, case.repeats, case.unit);
            }
        }
        ["--time"] => cases.iter().for_each(time),
        ["--time", name] => time(find(cases, name)),
        [name] => println!("{}", once(find(cases, name), None)),
        [name, repeats] => match repeats.parse() {
            Ok(repeats) => println!("{}", once(find(cases, name), Some(repeats))),
            Err(error) => fail(&format!("{repeats}: {error}")),
        },
        _ => fail("usage: --list | CASE [REPEATS] | --time [CASE]"),
    }
}

fn find<'a>(cases: &'a [Case], name: &str) -> &'a Case {
    cases
        .iter()
        .find(|case| case.name == name)
        .unwrap_or_else(|| fail(&format!("no case is called {name}")))
}

fn fail(message: &str) -> ! {
    eprintln!("{message}");
    std::process::exit(2);
}

/// Runs a benchmark once and returns the number of operations performed.
fn once(case: &Case, repeats: Option<u32>) -> u64 {
    (case.run)(repeats.unwrap_or(case.repeats)).ops
}

fn time(case: &Case) {
    let nanos = (0..ROUNDS)
        .map(|_| (case.run)(case.repeats))
        .map(|measured| measured.took.as_nanos() as f64 / measured.ops as f64)
        .fold(f64::MAX, f64::min);
    println!("{:<28} {nanos:>9.1} ns per {}", case.name, case.unit);
}
