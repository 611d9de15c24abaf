//! Moves connections at random, so that tests of a real server meet many moves.
//!
//! Debug builds do this instead of following the policy if `GNATSD_FORCED_MOVES` is set. The tests
//! therefore need no second build of the server.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use crossbeam_channel::bounded;
use gnatsd_core::engine::Move;
use gnatsd_edge::shard::control::Control;
use gnatsd_shards::Handle;

use super::shards::random_number;

/// Time between two halts.
const INTERVAL: Duration = Duration::from_millis(10);
/// Most moves from one shard in one halt.
const MOVES_MAX: usize = 8;

/// Starts a thread that moves connections until the shards have stopped, if the environment asks a
/// debug build for it. Returns whether it has started.
pub(super) fn start_if_wanted(shards: &[Handle<Control>]) -> bool {
    if !cfg!(debug_assertions) || std::env::var_os("GNATSD_FORCED_MOVES").is_none() {
        return false;
    }
    let shards = shards.to_vec();
    thread::spawn(move || {
        while let Some(moves) = plan(&shards) {
            for shard in &shards {
                let _ = shard.send(Control::Move(Arc::clone(&moves)));
            }
            thread::sleep(INTERVAL);
        }
    });
    true
}

fn plan(shards: &[Handle<Control>]) -> Option<Arc<[Move]>> {
    let below = |bound: usize| random_number() as usize % bound;
    let mut moves = Vec::new();
    for shard in shards {
        let (to, answer) = bounded(1);
        shard.send(Control::Members(to)).ok()?;
        let mut members = answer.recv().ok()?;
        for _ in 0..members.len().min(MOVES_MAX) {
            moves.push(Move {
                member: members.swap_remove(below(members.len())),
                to: below(shards.len()) as u16,
            });
        }
    }
    Some(moves.into())
}
