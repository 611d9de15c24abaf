//! Cost of a reconnect to a persistent session: `mqtt-storm`.
//!
//! In each step, all devices connect at the same time, find their sessions, and leave again.

use super::device::Device;
use super::{SESSIONS, connect_all, create_sessions, measure};
use crate::Result;
use crate::loads::Load;
use crate::report::Outcome;
use crate::scenario::Scenario;

/// Ends all connections, so that the next ones need no takeover.
fn disconnect_all(mut devices: Vec<Device>) -> Result<()> {
    devices.iter_mut().try_for_each(Device::disconnect)?;
    devices.into_iter().try_for_each(Device::await_close)
}

/// Runs the load.
pub(super) fn run(scenario: &Scenario, load: &Load) -> Result<Outcome> {
    disconnect_all(create_sessions(load)?)?;
    let numbers = Vec::from_iter(0..SESSIONS);
    measure(scenario, load, || {
        disconnect_all(connect_all(load, &numbers, true)?)?;
        Ok(SESSIONS as u64)
    })
}
