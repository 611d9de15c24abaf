//! Comparison of several servers under the same load: `perf compare`.
//!
//! The speed of a machine drifts with its clock rate, its temperature and its neighbours. Each
//! round therefore measures every server once with every scenario, one server directly after the
//! other. Every second round uses the reverse order (A B C, C B A, …). Each measurement starts a
//! new server process. If other processes used too much CPU time, the measurement is repeated.

mod cells;
mod claims;
pub(crate) mod crossing;
mod foreign;
mod machine;
mod peers;
mod placement;
mod plot;
mod policy;
mod program;
mod record;
mod result_files;
mod rivals;
pub(crate) mod scale;
mod summary;
mod tested_server;

use std::error::Error;
use std::time::{Duration, Instant};

use self::cells::{Cell, Sample};
use self::foreign::CpuAssignment;
use self::peers::Peer;
use self::placement::Placement;
use self::record::Record;
use self::result_files::RunFolder;
use self::tested_server::TestedServer;
use crate::Result;
use crate::args::Plan;
use crate::cpu;
use crate::demands::{ConfigFiles, Demands, User};
use crate::progress::WindowProgress;
use crate::scenario::Scenario;

/// Number of failed measurements after which a server skips a scenario, unless it has succeeded at
/// least once.
const FAILURES_MAX: usize = 2;

/// Runs `perf compare`: measures the servers, prints the result tables and writes the requested
/// files.
///
/// # Errors
/// Returns an error if the options are invalid or if no measurement succeeds. If only some
/// measurements fail, the table has rows without values.
pub(crate) fn run(plan: &Plan) -> Result<()> {
    let peers = peers::select(&plan.servers, &plan.only, plan.allows_missing)?;
    if let Some(cpu) = plan.client_cpu
        && cpu::parse_cpu_list(&plan.server_cpus)?.contains(&cpu)
    {
        return Err("server and generator need a CPU each".into());
    }
    let peers = peers
        .into_iter()
        .flat_map(|peer| with_users(peer, plan.policy));
    let servers: Vec<_> = peers.map(|peer| (peer, None)).collect();
    measure(plan, &servers)
}

/// Expands a server definition into the variants to benchmark.
///
/// If `policy` is set, returns one variant with an unrestricted user and one whose user has that
/// many permissions. Otherwise returns `peer` unchanged.
fn with_users(peer: Peer, policy: Option<usize>) -> Vec<Peer> {
    let Some(count) = policy else {
        return vec![peer];
    };
    let with = |name: String, user| Peer {
        name,
        demands: Demands {
            user,
            ..peer.demands
        },
        ..peer.clone()
    };
    vec![
        with(peer.name.clone(), User::Plain),
        with(policy::name(&peer.name, count), User::Policy(count)),
    ]
}

/// Benchmarks and compares the given servers. Each entry may specify which shards its connections
/// are placed on.
///
/// # Errors
/// Returns an error if the options are invalid or if no measurement succeeds.
pub(crate) fn measure(plan: &Plan, servers: &[(Peer, Option<Placement>)]) -> Result<()> {
    let folder = RunFolder::create(plan)?;
    if let Some(cpu) = plan.client_cpu {
        cpu::pin_to(cpu)?;
    }
    let files = ConfigFiles::create()?;
    let servers = probe(servers, plan, &files);
    if servers.is_empty() {
        return Err("no server to measure".into());
    }
    if let Some(name) = &plan.reference
        && !servers.iter().any(|server| server.peer.name == *name)
    {
        return Err(format!("no server to compare with is called {name:?}").into());
    }
    let mut comparison = Comparison::new(plan, servers, files)?;
    comparison.rounds();
    let record = comparison.record();
    let text = summary::text(&record);
    crate::print(&text);
    result_files::write(&record, &folder, &text)?;
    if let Some(folder) = &folder {
        crate::print(&format!("\nwritten to {folder}\n"));
    }
    if record.cells.iter().all(|cell| cell.samples.is_empty()) {
        return Err("nothing was measured".into());
    }
    Ok(())
}

/// Test-starts each server and returns the working ones with their versions.
fn probe(
    servers: &[(Peer, Option<Placement>)],
    plan: &Plan,
    files: &ConfigFiles,
) -> Vec<TestedServer> {
    let peers = servers.iter().map(|(peer, _)| Peer {
        demands: peer.demands.and(plan.demands()),
        ..peer.clone()
    });
    let found = peers::probe(peers.collect(), &plan.server_cpus, files).into_iter();
    let server = |(peer, version): (Peer, String)| {
        let (_, placement) = servers.iter().find(|(other, _)| other.name == peer.name)?;
        let placement = *placement;
        Some(TestedServer {
            peer,
            version,
            placement,
        })
    };
    found.filter_map(server).collect()
}

/// State of a server comparison in progress.
struct Comparison<'a> {
    plan: &'a Plan,
    servers: Vec<TestedServer>,
    assignment: CpuAssignment,
    /// Results, ordered by scenario and then by server.
    cells: Vec<Cell>,
    begin: Instant,
    rounds_done: usize,
    progress: WindowProgress,
    files: ConfigFiles,
}

impl<'a> Comparison<'a> {
    fn new(plan: &'a Plan, servers: Vec<TestedServer>, files: ConfigFiles) -> Result<Self> {
        let assignment = CpuAssignment {
            server: cpu::parse_cpu_list(&plan.server_cpus)?,
            client: plan.client_cpu,
        };
        let cell = |scenario: &Scenario, server: &TestedServer| {
            Cell::new(
                *scenario,
                &server.peer.name,
                !server.peer.supports(scenario),
            )
        };
        let cells: Vec<Cell> = plan
            .scenarios
            .iter()
            .flat_map(|scenario| servers.iter().map(move |server| cell(scenario, server)))
            .collect();
        let windows = cells.iter().filter(|cell| !cell.is_left_out).count() * plan.rounds;
        Ok(Self {
            plan,
            servers,
            assignment,
            cells,
            begin: Instant::now(),
            rounds_done: 0,
            progress: WindowProgress::new(windows as u64),
            files,
        })
    }

    fn rounds(&mut self) {
        for round in 0..self.plan.rounds {
            let elapsed = self.begin.elapsed();
            if round > 0 && self.is_late(elapsed + elapsed / u32::try_from(round).unwrap_or(1)) {
                let (done, all) = (round, self.plan.rounds);
                self.progress.print(&format!(
                    "{done} of {all} rounds: there is no time for more"
                ));
                break;
            }
            self.round(round);
            self.rounds_done = round + 1;
        }
        self.progress.finish();
    }

    fn round(&mut self, round: usize) {
        let servers = self.servers.len();
        for first in (0..self.cells.len()).step_by(servers) {
            for turn in 0..servers {
                let at = if round % 2 == 1 {
                    servers - 1 - turn
                } else {
                    turn
                };
                let cell = &self.cells[first + at];
                let has_failed = cell.samples.is_empty() && cell.failures.len() >= FAILURES_MAX;
                if !cell.is_left_out {
                    let (scenario, server) = (cell.scenario, &cell.server);
                    self.progress
                        .begin_window(&format!("round {}: {scenario}, {server}", round + 1));
                    if !has_failed {
                        self.window(round, first + at, at);
                    }
                }
            }
        }
    }

    /// Measures one server under one scenario, retrying if the background CPU load was too high.
    fn window(&mut self, round: usize, cell: usize, server: usize) {
        let measure = || -> Result<Sample> {
            let server = &self.servers[server];
            let cell = &self.cells[cell];
            let (outcome, foreign) =
                server.measure(self.plan, &self.assignment, cell, &self.files)?;
            Ok(Sample {
                round,
                outcome,
                foreign,
                is_disturbed: foreign.share() > self.plan.foreign_max,
            })
        };
        let may_repeat = |window| self.has_time_for(window);
        let (samples, failure) =
            measure_until_undisturbed(self.plan.repeats_max, measure, may_repeat);
        let cell = &mut self.cells[cell];
        cell.keep_least_disturbed(samples);
        if let Some(e) = failure {
            // Only the first failure is printed, because most servers fail repeatedly for the same
            // reason.
            if cell.failures.is_empty() {
                let (scenario, server) = (cell.scenario, &cell.server);
                self.progress.print(&format!("{scenario}, {server}: {e}"));
            }
            cell.failures.push(e.to_string());
        }
    }

    /// Returns whether another measurement lasting `window` fits within the time limit.
    fn has_time_for(&self, window: Duration) -> bool {
        let (elapsed, share) = (self.begin.elapsed(), self.progress.share().max(0.01));
        !self.is_late(elapsed.div_f64(share) + window)
    }

    fn is_late(&self, end: Duration) -> bool {
        self.plan.time_max.is_some_and(|time_max| end > time_max)
    }

    fn record(self) -> Record<'a> {
        Record {
            plan: self.plan,
            servers: self.servers,
            cells: self.cells,
            rounds_done: self.rounds_done,
            elapsed: self.begin.elapsed(),
        }
    }
}

/// Retries a measurement until it is unaffected by background CPU load.
///
/// Gives up after `repeats_max` retries, or when `may_repeat`, given the duration of the last
/// attempt, returns `false`. Returns all samples, plus the error if an attempt failed.
fn measure_until_undisturbed(
    repeats_max: usize,
    mut measure: impl FnMut() -> Result<Sample>,
    may_repeat: impl Fn(Duration) -> bool,
) -> (Vec<Sample>, Option<Box<dyn Error>>) {
    let mut samples: Vec<Sample> = Vec::new();
    loop {
        let begin = Instant::now();
        match measure() {
            Ok(sample) => samples.push(sample),
            Err(e) => return (samples, Some(e)),
        }
        let is_quiet = samples.last().is_some_and(|sample| !sample.is_disturbed);
        if is_quiet || samples.len() > repeats_max || !may_repeat(begin.elapsed()) {
            return (samples, None);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compare::cells::tests::cell;

    /// Simulates a retried measurement, with one attempt per entry in `costs`.
    ///
    /// A negative cost simulates background CPU load, and 0 simulates a failure. Returns which
    /// attempts were disturbed and whether any failed.
    fn windows(repeats_max: usize, costs: &[i64], has_time: bool) -> (Vec<bool>, bool) {
        let mut costs = costs.iter();
        let measure = || {
            let cost = costs.next().expect("no more windows than these");
            let mut samples = cell("x", &[*cost]).samples.into_iter();
            samples.next().ok_or_else(|| "gone".into())
        };
        let (samples, failure) = measure_until_undisturbed(repeats_max, measure, |_| has_time);
        let samples = samples.iter().map(|sample| sample.is_disturbed);
        (samples.collect(), failure.is_some())
    }

    #[test]
    fn a_disturbed_window_is_measured_again() {
        assert_eq!(windows(3, &[1, 2], true), (vec![false], false));
        assert_eq!(
            windows(3, &[-1, -2, 3, 4], true),
            (vec![true, true, false], false)
        );
    }

    #[test]
    fn repeated_measurements_are_limited() {
        assert_eq!(windows(1, &[-1, -2, 3], true), (vec![true, true], false));
        assert_eq!(windows(0, &[-1, 2], true), (vec![true], false));
        assert_eq!(windows(3, &[-1, 2], false), (vec![true], false));
        assert_eq!(windows(3, &[-1, 0, 2], true), (vec![true], true));
    }
}
