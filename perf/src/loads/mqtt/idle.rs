//! Memory and CPU time of connected devices with persistent sessions: `mqtt-idle`.

use std::thread;

use super::create_sessions;
use crate::Result;
use crate::cpu;
use crate::loads::meter::Meter;
use crate::loads::{Load, Stop};
use crate::report::{Memory, Outcome};
use crate::scenario::Scenario;

/// Runs the load.
pub(super) fn run(scenario: &Scenario, load: &Load) -> Result<Outcome> {
    let (Some(pid), Stop::After(time)) = (load.server_pid, load.stop) else {
        return Err("mqtt-idle needs --pid, and --secs instead of --msgs".into());
    };
    let rss_before = cpu::rss_bytes_of(pid)?;
    let devices = create_sessions(load)?;
    thread::sleep(load.warmup);
    let meter = Meter::begin(load)?;
    thread::sleep(time);
    let mut outcome = meter.end(scenario, 0, 0)?;
    outcome.memory = Some(Memory {
        connections: devices.len() as u64,
        rss_before,
        rss_after: cpu::rss_bytes_of(pid)?,
    });
    Ok(outcome)
}
