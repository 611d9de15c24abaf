//! Throttles publishers earlier if a shard is overloaded by very many of them.
//!
//! Normally a subscriber may have most of `max_pending` waiting before it slows anybody down, so
//! that a burst does not delay its publisher. If hundreds of publishers already wait for the shard,
//! such backlogs only use memory.

use super::input_buffers::InputBuffers;
use crate::client::ChunkPool;

/// Minimum number of connections with buffered input for a shard to count as overloaded.
const WAITING_INPUTS_MIN: usize = 512;
/// Minimum total outbox memory, in bytes, for a shard to count as overloaded.
const PENDING_BYTES_MIN: usize = 8 * 1024 * 1024;
/// Number of pending bytes above which a subscriber counts as lagging while its shard is
/// overloaded.
const OVERLOAD_LAG_BYTES: usize = 128 * 1024;

/// Returns the number of pending bytes above which a subscriber counts as lagging. This is `usual`
/// unless the shard is overloaded.
#[inline]
pub(super) fn lag_bytes(usual: usize, input: &InputBuffers, pool: &ChunkPool) -> usize {
    if input.held_count() >= WAITING_INPUTS_MIN && pool.lent_bytes() >= PENDING_BYTES_MIN {
        usual.min(OVERLOAD_LAG_BYTES)
    } else {
        usual
    }
}
