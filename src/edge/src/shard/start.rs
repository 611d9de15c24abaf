//! Starts the threads of the shards.

use std::sync::{Arc, Mutex};

use crossbeam_channel::Receiver;
use gnatsd_core::engine::{Engine, Setup};
use gnatsd_host::scheduling;
use gnatsd_shards::{Config, Runtime};

use super::clock::Clock;
use super::control::Control;
use super::handshakes::HandshakeHelpers;
use super::lanes::ShardLanes;
use super::logins::LoginService;
use super::memory::ClientMemory;
use super::{ShardConfig, ShardService, moves};
use crate::listen::OpenCounts;

/// Starts a shard for each of the `setups`, and waits until all of them are running. The channel
/// gets a message when one of them has a new sample of its traffic. A setup beyond the number in
/// `threads` is that of a spare shard.
///
/// This function must have no type parameters. The generic code of the engine is then compiled in
/// this crate, and not again after each change of the caller.
///
/// # Errors
/// Returns the text for the log if a shard cannot start.
pub fn start(
    threads: Config,
    setups: Vec<Setup>,
    config: Arc<ShardConfig>,
    clock: Clock,
    counts: Arc<OpenCounts>,
    logins: Arc<LoginService>,
) -> Result<(Runtime<Control>, Receiver<()>), String> {
    let (shards, has_spare) = (threads.shards, setups.len() > threads.shards);
    let memory = Arc::new(ClientMemory::new(setups.len()));
    let helpers = Arc::new(HandshakeHelpers::default());
    let shared_helpers = Arc::clone(&helpers);
    let shortens_time_slice = threads.pin && scheduling::may_change();
    let (ports, samples) = moves::connect(setups.len());
    let parts = Mutex::new(Vec::from_iter(setups.into_iter().zip(ports).map(Some)));
    let start = gnatsd_shards::start_with_spare(threads, has_spare, move |shard, lanes| {
        if shortens_time_slice {
            // A refusal only costs latency beside other programs, which is not worth a warning.
            let _ = gnatsd_shards::shorten_time_slice();
        }
        let own = parts
            .lock()
            .ok()
            .and_then(|mut all| all[shard.index()].take());
        let (setup, port) = own.expect("each shard starts once");
        ShardService::new(
            Engine::new(setup, clock.now()),
            &config,
            (ShardLanes::new(shard.0, shards, lanes), port),
            clock.clone(),
            Arc::clone(&counts),
            Arc::clone(&memory),
            (Arc::clone(&logins), Arc::clone(&shared_helpers)),
        )
    });
    let runtime = start.map_err(|e| format!("Can't start shards: {e}"))?;
    helpers.set_shards(runtime.handles());
    Ok((runtime, samples))
}
