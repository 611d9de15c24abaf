//! Cost of short-lived connections: `connect`.
//!
//! Each client waits for INFO, sends CONNECT and PING, waits for the PONG and disconnects. A new
//! client then replaces it. The latency is the time from the first system call to the PONG.

use std::net::{SocketAddr, ToSocketAddrs};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::Errno;

use super::client::{Client, ClientState};
use super::latency::LatencyHistogram;
use super::meter::Meter;
use super::{Load, OTHER_DESCRIPTORS, Stop};
use crate::Result;
use crate::cpu;
use crate::progress::Progress;
use crate::report::Outcome;
use crate::scenario::Scenario;
use crate::wire::target::Target;
use crate::wire::{Connection, SMALL_READ_BYTES, STALL_TIMEOUT};

/// How long to wait for the server to clean up closed connections.
const CLEANUP_TIME: Duration = Duration::from_millis(20);

/// Runs the `connect` workload, which opens and closes connections, `count` at a time.
pub(super) fn run(scenario: &Scenario, count: usize, load: &Load) -> Result<Outcome> {
    cpu::raise_descriptor_limit(count as u64 + OTHER_DESCRIPTORS)?;
    let address = address_of(&load.server)?;
    let mut observer = Connection::connect(&load.server)?;
    let destination = (&load.server, address);
    run_phase(destination, count, load.warm_up(), &mut None)?;
    observer.ping()?;
    std::thread::sleep(CLEANUP_TIME);
    let mut progress = load.progress.clone();
    let meter = Meter::begin(load)?;
    let times = run_phase(destination, count, load.stop, &mut progress)?;
    observer.ping()?;
    // No response shows when the server has cleaned up a closed connection.
    std::thread::sleep(CLEANUP_TIME);
    let mut outcome = meter.end(scenario, times.count(), times.count())?;
    outcome.elapsed = outcome.elapsed.saturating_sub(CLEANUP_TIME);
    if let Some(progress) = &mut progress {
        progress.finish();
    }
    outcome.latency = times.latency();
    Ok(outcome)
}

/// Resolves the address of the server.
///
/// # Errors
/// Returns an error if the server name has no address.
pub(super) fn address_of(target: &Target) -> Result<SocketAddr> {
    let address = target.address.to_socket_addrs()?.next();
    address.ok_or_else(|| format!("{target}: no address").into())
}

/// Opens and closes connections until `stop`. Returns how long each one took to connect and receive
/// a PONG.
fn run_phase(
    (target, address): (&Target, SocketAddr),
    count: usize,
    stop: Stop,
    progress: &mut Option<Progress>,
) -> Result<LatencyHistogram> {
    let begin = Instant::now();
    let mut times = LatencyHistogram::new()?;
    let mut begun = 0;
    let mut clients: Vec<Client> = Vec::with_capacity(count);
    let mut buffer = vec![0; SMALL_READ_BYTES];
    loop {
        let is_enough = match stop {
            Stop::After(time) => begin.elapsed() >= time,
            Stop::Messages(messages) => begun >= messages,
        };
        if !is_enough && clients.len() < count {
            clients.push(Client::connect(address)?);
            begun += 1;
            continue;
        }
        if clients.is_empty() {
            return Ok(times);
        }
        let entries = clients
            .iter()
            .map(|client| PollFd::new(client, PollFlags::IN));
        let mut entries: Vec<PollFd<'_>> = entries.collect();
        match poll(&mut entries, Some(&STALL_TIMEOUT)) {
            Ok(0) => return Err("no answer for 20 s".into()),
            Ok(_) | Err(Errno::INTR) => {}
            Err(e) => return Err(format!("poll: {e}").into()),
        }
        let ready: Vec<bool> = entries
            .iter()
            .map(|entry| !entry.revents().is_empty())
            .collect();
        // Iterate backwards, because removing a client moves the last one to its place.
        for index in (0..ready.len()).rev().filter(|index| ready[*index]) {
            match clients[index].handle_input(target, &mut buffer)? {
                ClientState::Waiting => continue,
                ClientState::Answered => times.add(clients[index].elapsed())?,
                ClientState::Refused(why) => return Err(why.into()),
            }
            clients.swap_remove(index);
        }
        if let Some(progress) = progress {
            progress.tick(times.count());
        }
    }
}
