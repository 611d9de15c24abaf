//! Moves connections at random, so that tests of a real server meet many moves.
//!
//! Debug builds do this instead of following the policy if `GNATSD_FORCED_MOVES` is set. The tests
//! therefore need no second build of the server.

use std::sync::Arc;
use std::time::Duration;

use crossbeam_channel::{Receiver, bounded, select};
use gnatsd_core::engine::Move;
use gnatsd_edge::shard::control::Control;
use gnatsd_edge::shard::move_lock::MoveLock;
use gnatsd_shards::Handle;

use super::shards::random_number;

/// Time between two halts.
const INTERVAL: Duration = Duration::from_millis(10);
/// Most moves from one shard in one halt.
const MOVES_MAX: usize = 8;

/// Returns whether the environment asks a debug build for random moves.
pub(super) fn is_wanted() -> bool {
    cfg!(debug_assertions) && std::env::var_os("GNATSD_FORCED_MOVES").is_some()
}

/// Moves connections until `stopped` disconnects.
pub(super) fn run(shards: &[Handle<Control>], lock: &MoveLock, stopped: &Receiver<()>) {
    while stopped
        .recv_timeout(INTERVAL)
        .is_err_and(|it| it.is_timeout())
        && let Some(moves) = plan(shards, stopped)
    {
        lock.run(shards, &moves, stopped);
    }
}

fn plan(shards: &[Handle<Control>], stopped: &Receiver<()>) -> Option<Arc<[Move]>> {
    let below = |bound: usize| random_number() as usize % bound;
    let mut moves = Vec::new();
    for shard in shards {
        let (to, answer) = bounded(1);
        shard.send(Control::Members(to)).ok()?;
        let mut members = select! {
            recv(answer) -> members => members.ok()?,
            recv(stopped) -> _ => return None,
        };
        for _ in 0..members.len().min(MOVES_MAX) {
            moves.push(Move {
                member: members.swap_remove(below(members.len())),
                to: below(shards.len()) as u16,
            });
        }
    }
    Some(moves.into())
}
