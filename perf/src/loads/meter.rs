//! Measurement of the CPU time that a load phase needs.
//!
//! The CPU times are read at the start and the end of the phase, when no message is in flight.

use std::time::{Duration, Instant};

use super::Load;
use crate::Result;
use crate::cpu::{self, CpuTime, Events};
use crate::report::Outcome;
use crate::scenario::Scenario;

/// Measures the CPU time used during one phase of a load test.
pub(super) struct Meter {
    servers: Vec<ServerClocks>,
    own: Duration,
    flushes: Option<u64>,
    begin: Instant,
}

/// CPU times of the server process.
struct ServerClocks {
    pid: u32,
    time: Duration,
    split: CpuTime,
    events: Events,
}

impl ServerClocks {
    fn read(pid: u32) -> Result<Self> {
        Ok(Self {
            pid,
            time: cpu::cpu_time(pid)?,
            split: cpu::split_cpu_time(pid)?,
            events: cpu::events(pid)?,
        })
    }
}

impl Meter {
    /// Starts a measurement by recording the current CPU times.
    ///
    /// # Errors
    /// Returns an error if the server process does not exist.
    pub(super) fn begin(load: &Load) -> Result<Self> {
        let servers = load.server_pids().into_iter().map(ServerClocks::read);
        Ok(Self {
            servers: servers.collect::<Result<_>>()?,
            own: cpu::cpu_time(std::process::id())?,
            flushes: cpu::disk_flushes(),
            begin: Instant::now(),
        })
    }

    /// Ends the measurement and returns its results, including the CPU time used.
    ///
    /// # Errors
    /// Returns an error if the server process has exited.
    pub(super) fn end(self, scenario: &Scenario, counted: u64, published: u64) -> Result<Outcome> {
        let mut outcome = Outcome::new(scenario, counted, self.begin.elapsed());
        outcome.published = published;
        let own = cpu::cpu_time(std::process::id())?;
        outcome.generator_time = own.saturating_sub(self.own);
        outcome.flushes = cpu::disk_flushes()
            .zip(self.flushes)
            .map(|(after, before)| after.saturating_sub(before));
        for before in self.servers {
            let after = ServerClocks::read(before.pid)?;
            let (split, split_before) = (after.split, before.split);
            *outcome.server_time.get_or_insert_default() += after.time.saturating_sub(before.time);
            *outcome.server_user.get_or_insert_default() +=
                split.user.saturating_sub(split_before.user);
            *outcome.server_system.get_or_insert_default() +=
                split.system.saturating_sub(split_before.system);
            *outcome.sleeps.get_or_insert_default() +=
                after.events.sleeps.saturating_sub(before.events.sleeps);
            *outcome.faults.get_or_insert_default() +=
                after.events.faults.saturating_sub(before.events.faults);
            *outcome.rss_peak.get_or_insert_default() += cpu::rss_peak_of(before.pid)?;
        }
        Ok(outcome)
    }
}
