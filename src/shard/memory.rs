//! Memory that the clients of each shard use. The shards report it to each other, and a separate
//! thread returns the freed memory to the system.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;

use crossbeam_channel::{Sender, TrySendError};

/// Per-shard counters of client memory usage, in bytes.
#[derive(Debug)]
pub struct ClientMemory {
    shards: Vec<AtomicUsize>,
    /// Channel to the thread that releases free memory to the OS. One pending request covers all
    /// shards.
    releases: Sender<()>,
    /// Whether that thread is releasing memory, or is about to.
    is_releasing: Arc<AtomicBool>,
}

impl ClientMemory {
    /// Creates one counter per shard and spawns the thread that releases free memory to the OS. The
    /// thread exits when this value is dropped.
    pub fn new(shards: usize) -> Self {
        let (releases, requests) = crossbeam_channel::bounded(1);
        let is_releasing = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&is_releasing);
        let release = move || {
            for () in requests {
                release_memory(&flag);
            }
        };
        // If the thread cannot be started, the shards do its work.
        let _ = thread::Builder::new()
            .name("memory".to_owned())
            .spawn(release);
        ClientMemory {
            shards: (0..shards).map(|_| AtomicUsize::new(0)).collect(),
            releases,
            is_releasing,
        }
    }

    /// Asks the background thread to release the allocator's free memory to the OS. This takes
    /// several milliseconds, but only blocks the shard if it needs the allocator in the meantime.
    #[cold]
    pub(super) fn request_release(&self) {
        self.is_releasing.store(true, Ordering::Relaxed);
        if let Err(TrySendError::Disconnected(())) = self.releases.try_send(()) {
            release_memory(&self.is_releasing);
        }
    }

    /// Returns whether free memory is being released, which locks the allocator.
    pub(super) fn is_releasing(&self) -> bool {
        self.is_releasing.load(Ordering::Relaxed)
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

/// Returns the allocator's free memory to the OS, and sets `is_releasing` meanwhile.
fn release_memory(is_releasing: &AtomicBool) {
    is_releasing.store(true, Ordering::Relaxed);
    gnatsd_shards::release_free_memory();
    is_releasing.store(false, Ordering::Relaxed);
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
