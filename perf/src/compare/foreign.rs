//! CPU usage of other processes during a measurement.
//!
//! Other processes make a measurement less reliable. Their CPU time is the busy time of the CPUs in
//! `/proc/stat`, minus the CPU time of the server and of the load generator. It includes the time
//! that a hypervisor took away.
//!
//! # Interrupts
//!
//! Most soft interrupts are caused by the loopback traffic of the measured load. The kernel
//! accounts for them in one of two ways:
//!
//! - With `CONFIG_TICK_CPU_ACCOUNTING`, their time is part of the interrupted process. It must then
//!   be part of the busy time of the CPU, too.
//! - With `CONFIG_IRQ_TIME_ACCOUNTING`, their time belongs to no process. It is then excluded from
//!   the busy time.
//!
//! Only the second way records the time of hard interrupts, which shows which one applies. The
//! record of a comparison always contains the share of soft interrupts.

use std::fs;
use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};
use serde_json::{Value, json};

use crate::Result;
use crate::cpu;

/// CPUs assigned to the server and the load generator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CpuAssignment {
    /// CPUs that the server runs on.
    pub(crate) server: Vec<usize>,
    /// CPU the load generator is pinned to. If `None`, it may share the server's CPUs.
    pub(crate) client: Option<usize>,
}

/// Background CPU load from other processes during a measurement, as fractions from 0 to 1.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct ForeignLoad {
    /// Fraction of time that other processes occupied the server's CPUs.
    pub(crate) on_server: f64,
    /// Fraction of time that other processes occupied the load generator's CPU.
    pub(crate) on_client: f64,
    /// Fraction of total CPU time stolen by the hypervisor. Also counted in `on_server` and
    /// `on_client`.
    pub(crate) stolen: f64,
    /// Fraction of total CPU time spent handling soft interrupts.
    pub(crate) soft_interrupts: f64,
}

impl ForeignLoad {
    /// Returns the fraction of CPU time used by other processes, from 0 to 1.
    ///
    /// This is the load on the server's CPUs or on the load generator's CPU, whichever is higher.
    /// It determines whether a measurement counts as disturbed.
    pub(crate) fn share(&self) -> f64 {
        self.on_server.max(self.on_client)
    }

    /// Converts the CPU usage of other processes to a JSON object.
    pub(crate) fn to_json(self) -> Value {
        let rounded = |share: f64| (share * 1e4).round() / 1e4;
        json!({
            "share": rounded(self.share()),
            "on_server_cpu": rounded(self.on_server),
            "on_client_cpu": rounded(self.on_client),
            "stolen": rounded(self.stolen),
            "soft_interrupts": rounded(self.soft_interrupts),
        })
    }
}

/// Time one CPU has spent on processes and interrupts since boot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct CpuTimes {
    /// CPU time spent running processes, excluding interrupts.
    tasks: Duration,
    hard: Duration,
    soft: Duration,
    stolen: Duration,
}

/// Snapshot of the CPU time used by the machine, the server and the load generator.
#[derive(Clone, Debug)]
struct Reading {
    at: Instant,
    /// Per-CPU time counters: the server's CPUs first, then the load generator's.
    cpus: Vec<CpuTimes>,
    server: Duration,
    generator: Duration,
}

/// Tracks how much CPU time other processes use during a benchmark.
#[derive(Debug)]
pub(crate) struct Watch {
    assignment: CpuAssignment,
    server_pids: Vec<u32>,
    begin: Reading,
}

impl Watch {
    /// Starts measuring the CPU usage of other processes.
    ///
    /// # Errors
    /// Returns an error if the server has exited or a CPU does not exist.
    pub(crate) fn begin(assignment: &CpuAssignment, server_pids: Vec<u32>) -> Result<Self> {
        Ok(Self {
            assignment: assignment.clone(),
            begin: Reading::take(assignment, &server_pids)?,
            server_pids,
        })
    }

    /// Ends the measurement and returns the CPU usage of other processes.
    ///
    /// # Errors
    /// Returns an error if the server has exited.
    pub(crate) fn end(self) -> Result<ForeignLoad> {
        let end = Reading::take(&self.assignment, &self.server_pids)?;
        Ok(foreign(&self.assignment, &self.begin, &end))
    }
}

impl Reading {
    fn take(assignment: &CpuAssignment, server_pids: &[u32]) -> Result<Self> {
        let text = fs::read_to_string("/proc/stat").map_err(|e| format!("/proc/stat: {e}"))?;
        let cpus = assignment.server.iter().chain(&assignment.client);
        let own = clock_gettime(ClockId::ProcessCPUTime);
        Ok(Self {
            at: Instant::now(),
            cpus: cpus
                .map(|cpu| times_of(*cpu, &text))
                .collect::<Result<_>>()?,
            server: server_pids
                .iter()
                .map(|pid| cpu::cpu_time(*pid))
                .sum::<Result<_>>()?,
            generator: Duration::try_from(own).unwrap_or_default(),
        })
    }
}

/// Parses one CPU's time counters from `/proc/stat`. The line format is `cpuN user nice system idle
/// iowait irq softirq steal …`.
fn times_of(cpu: usize, stat: &str) -> Result<CpuTimes> {
    let name = format!("cpu{cpu}");
    let line = stat.lines().find_map(|line| {
        let (word, rest) = line.split_once(' ')?;
        (word == name).then_some(rest)
    });
    let line = line.ok_or_else(|| format!("/proc/stat knows no {name}"))?;
    let ticks: Vec<u64> = line
        .split_whitespace()
        .map_while(|word| word.parse().ok())
        .collect();
    let [user, nice, system, _, _, hard, soft, stolen, ..] = ticks[..] else {
        return Err(format!("/proc/stat: {name} has {} figures", ticks.len()).into());
    };
    Ok(CpuTimes {
        tasks: cpu::ticks_to_time(user + nice + system),
        hard: cpu::ticks_to_time(hard),
        soft: cpu::ticks_to_time(soft),
        stolen: cpu::ticks_to_time(stolen),
    })
}

fn foreign(assignment: &CpuAssignment, begin: &Reading, end: &Reading) -> ForeignLoad {
    let elapsed = (end.at - begin.at).as_secs_f64();
    let are_interrupts_apart = end.cpus.iter().any(|times| !times.hard.is_zero());
    let spent = |part: fn(&CpuTimes) -> Duration, range: &[usize]| -> f64 {
        let spent = |at: &usize| part(&end.cpus[*at]).saturating_sub(part(&begin.cpus[*at]));
        range.iter().map(spent).sum::<Duration>().as_secs_f64()
    };
    let busy = |range: &[usize]| {
        let interrupts = if are_interrupts_apart {
            0.0
        } else {
            spent(|times| times.soft, range)
        };
        spent(|times| times.tasks, range) + interrupts + spent(|times| times.stolen, range)
    };
    // The difference can be slightly negative, because CPUs are measured in ticks and processes in
    // ns.
    let share = |range: &[usize], ours: Duration| {
        let available = elapsed * range.len() as f64;
        ((busy(range) - ours.as_secs_f64()) / available).max(0.0)
    };
    let server = end.server.saturating_sub(begin.server);
    let generator = end.generator.saturating_sub(begin.generator);
    let all: Vec<usize> = (0..end.cpus.len()).collect();
    let (on_server, on_client) = match assignment.client {
        Some(_) => {
            let (of_server, of_client) = all.split_at(assignment.server.len());
            (share(of_server, server), share(of_client, generator))
        }
        None => (share(&all, server + generator), 0.0),
    };
    let of_all = |part| spent(part, &all) / (elapsed * all.len() as f64);
    ForeignLoad {
        on_server,
        on_client,
        stolen: of_all(|times| times.stolen),
        soft_interrupts: of_all(|times| times.soft),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: fn(u64) -> Duration = Duration::from_millis;

    fn reading(at: Instant, cpus: &[CpuTimes], server: u64, generator: u64) -> Reading {
        Reading {
            at,
            cpus: cpus.to_vec(),
            server: MS(server),
            generator: MS(generator),
        }
    }

    fn window(
        assignment: &CpuAssignment,
        cpus: &[CpuTimes],
        server: u64,
        generator: u64,
    ) -> ForeignLoad {
        let begin = Instant::now();
        let nothing = vec![CpuTimes::default(); cpus.len()];
        foreign(
            assignment,
            &reading(begin, &nothing, 0, 0),
            &reading(begin + MS(1000), cpus, server, generator),
        )
    }

    fn tasks(ms: u64) -> CpuTimes {
        CpuTimes {
            tasks: MS(ms),
            ..CpuTimes::default()
        }
    }

    #[test]
    fn remaining_cpu_time_is_foreign() {
        let apart = CpuAssignment {
            server: vec![0],
            client: Some(1),
        };
        let quiet = window(&apart, &[tasks(800), tasks(500)], 800, 500);
        assert!(quiet.share() < 1e-9, "{quiet:?}");
        let seen = window(&apart, &[tasks(800), tasks(500)], 700, 500);
        assert!(
            (seen.on_server - 0.1).abs() < 1e-9 && seen.on_client < 1e-9,
            "{seen:?}"
        );
        let seen = window(&apart, &[tasks(800), tasks(500)], 800, 300);
        assert!((seen.share() - 0.2).abs() < 1e-9, "{seen:?}");
        let stolen = CpuTimes {
            stolen: MS(100),
            ..tasks(700)
        };
        let seen = window(&apart, &[stolen, tasks(500)], 700, 500);
        assert!((seen.on_server - 0.1).abs() < 1e-9, "{seen:?}");
        assert!((seen.stolen - 0.05).abs() < 1e-9, "{seen:?}");
    }

    #[test]
    fn unpinned_generator_counts_on_all_cpus() {
        let shared = CpuAssignment {
            server: vec![0, 1],
            client: None,
        };
        let seen = window(&shared, &[tasks(900), tasks(900)], 900, 700);
        assert!((seen.share() - 0.1).abs() < 1e-9, "{seen:?}");
    }

    #[test]
    fn soft_interrupts_are_never_foreign() {
        let assignment = CpuAssignment {
            server: vec![0],
            client: None,
        };
        let sampled = CpuTimes {
            soft: MS(100),
            ..tasks(700)
        };
        let timed = CpuTimes {
            hard: MS(1),
            ..sampled
        };
        let seen = window(&assignment, &[sampled], 800, 0);
        assert!(
            seen.share() < 1e-9 && seen.soft_interrupts > 0.09,
            "{seen:?}"
        );
        let seen = window(&assignment, &[timed], 700, 0);
        assert!(
            seen.share() < 1e-9 && seen.soft_interrupts > 0.09,
            "{seen:?}"
        );
    }

    #[test]
    fn proc_stat_is_parsed() {
        let stat = "cpu  1 1 1 1 1 1 1 1 0 0\ncpu1 1 2 3 4 5 6 7 8 9 10\ncpu11 1 1\n";
        let times = times_of(1, stat).unwrap();
        let tick = cpu::ticks_to_time(1);
        assert_eq!((times.tasks, times.hard), (tick * 6, tick * 6));
        assert_eq!((times.soft, times.stolen), (tick * 7, tick * 8));
        assert!(times_of(0, stat).is_err() && times_of(11, stat).is_err());
    }

    #[test]
    fn a_window_on_this_machine() {
        let assignment = CpuAssignment {
            server: vec![0],
            client: None,
        };
        let watch = Watch::begin(&assignment, vec![std::process::id()]).unwrap();
        let foreign = watch.end().unwrap();
        assert!(foreign.share().is_finite() && foreign.stolen >= 0.0);
        assert!(Watch::begin(&assignment, vec![u32::MAX]).is_err());
    }
}
