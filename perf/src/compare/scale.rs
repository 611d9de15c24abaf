//! Rate of a server with 1 to N shards: `perf scale`.
//!
//! The server gets the first CPUs of the machine, one for each shard. Each shard adds one load
//! generator, which has subjects of its own and runs on one of the CPUs behind the first N.

use std::fmt::Write as _;
use std::thread;

use super::crossing;
use super::peers::Running;
use crate::Result;
use crate::args::Scale;
use crate::cpu;
use crate::demands::ConfigFiles;
use crate::loads::{self, Load};
use crate::report::Outcome;
use crate::scenario::Scenario;

/// Share of its CPUs from which the server or the generators count as the limit of the rate.
const BUSY_SHARE: f64 = 0.9;

/// Result of one measurement.
#[derive(Clone, Copy, Debug)]
struct Point {
    /// Operations per second of all generators.
    rate: f64,
    /// Shares of their CPUs that the server and the generators have used.
    server_share: f64,
    generator_share: f64,
}

impl Point {
    fn limit(&self) -> &'static str {
        match (self.server_share, self.generator_share) {
            (BUSY_SHARE.., _) => "server",
            (_, BUSY_SHARE..) => "generators",
            _ => "waiting",
        }
    }
}

/// Measures the server, and prints a table for each scenario.
///
/// # Errors
/// Returns an error if the machine has too few CPUs, or if a measurement fails.
pub(crate) fn run(plan: &Scale) -> Result<()> {
    let cpus = thread::available_parallelism()?.get();
    let shards_max = plan.shards_max.unwrap_or(cpus / 2).max(1);
    if shards_max > cpus {
        return Err(format!("{shards_max} shards need more than {cpus} CPUs").into());
    }
    if shards_max == cpus {
        crate::print("The generators share the CPUs of the server, so the rates are too low.\n");
    }
    let generator_cpus: Vec<usize> = (shards_max..cpus).collect();
    let files = ConfigFiles::create()?;
    for scenario in &plan.scenarios {
        let mut text = format!(
            "\n{scenario}\nshards  per second  × 1 shard  server  generators  limit       without moves\n"
        );
        let mut first = None;
        for shards in shard_counts(shards_max) {
            let median = |has_moves| -> Result<Point> {
                let peer = crossing::server("gnatsd", &plan.program, shards, has_moves);
                let round = |_| {
                    let demands = peer.demands.and(scenario.shape.demands());
                    let server =
                        Running::start(&peer, demands, &format!("0-{}", shards - 1), &files)?;
                    measure(scenario, &plan.load, &server, shards, &generator_cpus)
                };
                let mut points: Vec<Point> = (0..plan.rounds).map(round).collect::<Result<_>>()?;
                points.sort_by(|a, b| a.rate.total_cmp(&b.rate));
                Ok(points[points.len() / 2])
            };
            let (point, fixed) = (median(true)?, median(false)?);
            let _ = writeln!(
                text,
                "{shards:>6}  {:>10.0}  {:>9.2}  {:>4.0} %  {:>8.0} %  {:<10}  {:>13.0}",
                point.rate,
                point.rate / *first.get_or_insert(point.rate),
                point.server_share * 100.0,
                point.generator_share * 100.0,
                point.limit(),
                fixed.rate,
            );
            crate::print(&std::mem::take(&mut text));
        }
    }
    Ok(())
}

/// Returns the powers of two below `max`, and `max`.
fn shard_counts(max: usize) -> Vec<usize> {
    let powers = (0..usize::BITS).map(|bit| 1 << bit);
    powers.take_while(|&it| it < max).chain([max]).collect()
}

/// Runs `count` generators at once.
fn measure(
    scenario: &Scenario,
    load: &Load,
    server: &Running,
    count: usize,
    cpus: &[usize],
) -> Result<Point> {
    let (target, pid) = (&server.target, server.pid());
    let generate = |at: usize| -> Result<Outcome> {
        if let Some(&cpu) = cpus.get(at % cpus.len().max(1)) {
            cpu::pin_to(cpu)?;
        }
        let own = Load {
            server: target.clone(),
            server_pid: Some(pid),
            subject: format!("{}.g{at}", load.subject),
            ..load.clone()
        };
        loads::run(scenario, &own)
    };
    let outcomes: std::result::Result<Vec<Outcome>, String> = thread::scope(|scope| {
        let start = |at| scope.spawn(move || generate(at).map_err(|e| e.to_string()));
        let threads: Vec<_> = (0..count).map(start).collect();
        let panicked = |_| Err("a generator has panicked".to_owned());
        threads
            .into_iter()
            .map(|it| it.join().unwrap_or_else(panicked))
            .collect()
    });
    let outcomes = outcomes?;
    // Each generator has measured the CPU times of both whole processes.
    let first = &outcomes[0];
    let generator_cpus = count.min(cpus.len()).max(1) as f64;
    Ok(Point {
        rate: outcomes.iter().map(Outcome::rate).sum(),
        server_share: first.server_share().unwrap_or(0.0) / count as f64,
        generator_share: first.generator_time.div_duration_f64(first.elapsed) / generator_cpus,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_double_up_to_the_maximum() {
        assert_eq!(shard_counts(1), [1]);
        assert_eq!(shard_counts(4), [1, 2, 4]);
        assert_eq!(shard_counts(12), [1, 2, 4, 8, 12]);
    }

    #[test]
    fn busy_side_is_named_as_the_limit() {
        let limit = |server_share, generator_share| {
            let rate = 1.0;
            Point {
                rate,
                server_share,
                generator_share,
            }
            .limit()
        };
        assert_eq!(limit(0.95, 0.95), "server");
        assert_eq!(limit(0.5, 0.95), "generators");
        assert_eq!(limit(0.5, 0.5), "waiting");
    }
}
