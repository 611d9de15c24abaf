//! Loads for MQTT 3.1.1. The address of their server is that of its port for devices.

mod device;
mod idle;
mod messages;
mod storm;

use std::time::Instant;

use self::device::Device;
use super::meter::Meter;
use super::{Load, OTHER_DESCRIPTORS, Stop};
use crate::Result;
use crate::cpu;
use crate::report::Outcome;
use crate::scenario::{Mqtt, Scenario};

/// Number of persistent sessions. By default, nats-server allows 1000 filters with QoS 1.
const SESSIONS: usize = 900;

/// Runs a load for MQTT on a server without sessions.
pub(super) fn run(scenario: &Scenario, mqtt: Mqtt, load: &Load) -> Result<Outcome> {
    let server = &load.server;
    if server.requires_tls || server.websocket.is_some() || server.login.is_some() {
        return Err(format!("{mqtt} cannot use TLS, WebSocket or a login").into());
    }
    cpu::raise_descriptor_limit(SESSIONS as u64 + OTHER_DESCRIPTORS)?;
    // The first session makes the server create its streams.
    let mut first = Device::open(load, "first", false)?;
    first.await_connack(false)?;
    first.subscribe("unused", 1)?;
    first.await_suback(1)?;
    match mqtt {
        Mqtt::Messages(qos) => messages::run(scenario, qos, load),
        Mqtt::Storm => storm::run(scenario, load),
        Mqtt::Idle => idle::run(scenario, load),
    }
}

/// Connects the devices with these numbers at the same time, with persistent sessions.
fn connect_all(load: &Load, numbers: &[usize], are_present: bool) -> Result<Vec<Device>> {
    let open = |number| Device::open(load, &format!("device{number}"), false);
    let mut devices = numbers.iter().map(open).collect::<Result<Vec<_>>>()?;
    for device in &mut devices {
        device.await_connack(are_present)?;
    }
    Ok(devices)
}

/// Creates [`SESSIONS`] sessions, each with a filter of its own with QoS 1.
fn create_sessions(load: &Load) -> Result<Vec<Device>> {
    /// Number of sessions that are created at the same time.
    const GROUP: usize = 50;
    let mut devices = Vec::new();
    for numbers in Vec::from_iter(0..SESSIONS).chunks(GROUP) {
        let mut group = connect_all(load, numbers, false)?;
        for (device, number) in group.iter_mut().zip(numbers) {
            device.subscribe(&format!("command/{number}/+"), 1)?;
        }
        group.iter_mut().try_for_each(|it| it.await_suback(1))?;
        devices.append(&mut group);
    }
    Ok(devices)
}

/// Repeats a step for the warm-up, and then measures it. A step returns its number of operations.
fn measure(
    scenario: &Scenario,
    load: &Load,
    mut step: impl FnMut() -> Result<u64>,
) -> Result<Outcome> {
    repeat(load.warm_up(), &mut step)?;
    let meter = Meter::begin(load)?;
    let count = repeat(load.stop, &mut step)?;
    meter.end(scenario, count, count)
}

fn repeat(stop: Stop, step: &mut impl FnMut() -> Result<u64>) -> Result<u64> {
    let begin = Instant::now();
    let mut count = 0;
    loop {
        count += step()?;
        let is_enough = match stop {
            Stop::After(time) => begin.elapsed() >= time,
            Stop::Messages(wanted) => count >= wanted,
        };
        if is_enough {
            return Ok(count);
        }
    }
}
