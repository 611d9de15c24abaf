//! Memory and CPU usage of idle connections: `idle`.

use std::thread;
use std::time::{Duration, Instant};

use super::meter::Meter;
use super::{Load, OTHER_DESCRIPTORS, Stop};
use crate::Result;
use crate::cpu;
use crate::report::{Memory, Outcome};
use crate::scenario::Scenario;
use crate::wire::{Connection, SMALL_READ_BYTES};

/// Runs the `idle` workload, which measures the server's memory and CPU usage with `count` idle
/// connections.
pub(super) fn run(scenario: &Scenario, count: usize, load: &Load) -> Result<Outcome> {
    let (Some(pid), Stop::After(time)) = (load.server_pid, load.stop) else {
        return Err(
            "idle looks at the server process: it needs --pid, and --secs instead of --msgs".into(),
        );
    };
    cpu::raise_descriptor_limit(count as u64 + OTHER_DESCRIPTORS)?;
    // The first connection makes the server allocate memory that is only needed once.
    let _first = Connection::connect(&load.server)?;
    let rss_before = cpu::rss_bytes_of(pid)?;
    let mut connections = Vec::with_capacity(count);
    for index in 0..count {
        let mut connection = Connection::connect(&load.server)?;
        if connection.is_floor {
            return Err("the floor peer keeps nothing for a connection: no idle".into());
        }
        connection.subscribe(&format!("{}.{index}", load.subject), None)?;
        connections.push(connection);
    }
    thread::sleep(load.warmup);
    let rss_after = cpu::rss_bytes_of(pid)?;

    let meter = Meter::begin(load)?;
    answer_pings_for(time, &mut connections)?;
    let mut outcome = meter.end(scenario, 0, 0)?;
    outcome.memory = Some(Memory {
        connections: count as u64,
        rss_before,
        rss_after,
    });
    Ok(outcome)
}

/// Keeps the connections alive for `time` by answering server PINGs once per second.
fn answer_pings_for(time: Duration, connections: &mut [Connection]) -> Result<()> {
    let mut buffer = vec![0; SMALL_READ_BYTES];
    let end = Instant::now() + time;
    loop {
        let left = end.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Ok(());
        }
        thread::sleep(left.min(Duration::from_secs(1)));
        for connection in &mut *connections {
            connection.receive(&mut buffer)?;
            connection.answer_pings()?;
        }
    }
}
