//! Closes the newest client connections after `max_connections` was lowered.

use std::convert::Infallible;
use std::thread;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, bounded};
use gnatsd_edge::shard::control::Control;
use gnatsd_edge::shard::move_lock::MoveLock;
use gnatsd_shards::Handle;
use log::info;

/// How long to wait for the shards to list their connections.
const LIST_TIMEOUT: Duration = Duration::from_secs(10);

/// Enforces a lowered connection limit by closing the newest connections until at most `max`
/// remain.
///
/// Runs on a new thread once `rollout` signals that the shards have the new configuration. The
/// returned channel disconnects when the thread is done.
pub(super) fn close_after(
    rollout: Receiver<Infallible>,
    shards: &[Handle<Control>],
    move_lock: &MoveLock,
    max: usize,
) -> Receiver<Infallible> {
    let (running, is_done) = bounded(0);
    let (shards, move_lock) = (shards.to_vec(), move_lock.clone());
    let run = move || {
        let _running = running;
        // This returns an error when the shards have applied the options.
        let _ = rollout.recv();
        let _no_moves = move_lock.prevent_moves();
        close(&shards, max);
    };
    // Without the thread, the connections stay open, but no new one is accepted.
    let _ = thread::Builder::new().name("surplus".to_owned()).spawn(run);
    is_done
}

fn close(shards: &[Handle<Control>], max: usize) {
    let deadline = Instant::now() + LIST_TIMEOUT;
    let lists: Vec<Receiver<Vec<u64>>> = shards
        .iter()
        .map(|shard| {
            let (to, list) = bounded(1);
            // Sending fails only if the shard has ended, and then the process ends, too.
            let _ = shard.send(Control::ClientIds(to));
            list
        })
        .collect();
    let lists = lists
        .iter()
        .filter_map(|list| list.recv_deadline(deadline).ok());
    let mut ids: Vec<u64> = lists.flatten().collect();
    // The ids ascend with the time of the connection.
    ids.sort_unstable();
    let surplus = ids.get(max..).unwrap_or_default();
    if let (Some(&first), Some(&last)) = (surplus.first(), surplus.last()) {
        let count = surplus.len();
        info!("Closed {count} connections to fall within max_connections");
        for shard in shards {
            let _ = shard.send(Control::CloseSurplus(first..=last));
        }
    }
}
