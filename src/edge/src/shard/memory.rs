//! Memory that the clients of each shard use. The shards report it to each other, and a separate
//! thread returns the freed memory to the system.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use crossbeam_channel::{Sender, TrySendError};

/// Per-shard counters of client memory usage, in bytes.
#[derive(Debug)]
pub struct ClientMemory {
    shards: Vec<AtomicUsize>,
    /// Channel to the thread that releases free memory to the OS. One pending request covers all
    /// shards.
    releases: Sender<()>,
}

impl ClientMemory {
    /// Creates one counter per shard and spawns the thread that releases free memory to the OS. The
    /// thread exits when this value is dropped.
    pub fn new(shards: usize) -> Self {
        let (releases, requests) = crossbeam_channel::bounded(1);
        let release = move || {
            for () in requests {
                gnatsd_shards::release_free_memory();
            }
        };
        // If the thread cannot be started, the shards do its work.
        let _ = thread::Builder::new()
            .name("memory".to_owned())
            .spawn(release);
        ClientMemory {
            shards: (0..shards).map(|_| AtomicUsize::new(0)).collect(),
            releases,
        }
    }

    /// Asks the background thread to release the allocator's free memory to the OS. This takes
    /// several milliseconds, but only blocks the shard if it needs the allocator in the meantime.
    #[cold]
    pub(super) fn request_release(&self) {
        if let Err(TrySendError::Disconnected(())) = self.releases.try_send(()) {
            gnatsd_shards::release_free_memory();
        }
    }

    /// Records a shard's client memory usage and returns the total across all shards, in bytes.
    pub(super) fn report(&self, shard: usize, bytes: usize) -> usize {
        if let Some(own) = self.shards.get(shard) {
            own.store(bytes, Ordering::Relaxed);
        }
        let shards = self.shards.iter();
        let bytes = shards.map(|bytes| bytes.load(Ordering::Relaxed));
        bytes.fold(0, usize::saturating_add)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_learn_the_sum() {
        let memory = ClientMemory::new(3);
        assert_eq!(memory.report(0, 5), 5);
        assert_eq!(memory.report(2, 7), 12);
        assert_eq!(memory.report(0, 1), 8);
        assert_eq!(memory.report(3, 9), 8, "there is no such shard");
    }
}
