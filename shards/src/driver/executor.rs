//! glommio executor of a shard on the io_uring driver.
//!
//! This is the only file that imports glommio. The executor runs a single task, which is the whole
//! life of the shard. The task waits in the ring of its own [`UringDriver`] and never returns to
//! the executor before the shard ends, for these reasons:
//! - A wait in glommio's reactor takes about ten system calls, because it has three rings. With few
//!   messages per wait, this was more than all other costs of a shard together.
//! - The rings of glommio cannot have the flags that make a wait cheap.
//!
//! Other glommio tasks on this thread would never run, so there must not be any.

use std::sync::Arc;
use std::time::Duration;

use glommio::{LocalExecutor, LocalExecutorBuilder, Placement};

use super::kernel_ring::KernelRing;
use super::uring::UringDriver;
use crate::wake::Wake;

/// Memory that a glommio executor registers with the kernel, in bytes.
///
/// This is the minimum that glommio accepts. The memory is for file I/O, which is not used here.
const IO_MEMORY_BYTES: usize = 64 * 1024;

/// Queue capacity of the glommio executor, in requests. Shards barely use these queues.
const RING_DEPTH: usize = 16;

/// Time after which glommio asks a running task to yield. The value is so large that the timer
/// never fires.
const PREEMPT_TIMER: Duration = Duration::from_secs(24 * 3600);

/// Prepares the process for a fast start of shards. Call this before other threads exist.
///
/// glommio registers the process for cheap memory barriers. This takes some microseconds in a
/// process with one thread, and 10 to 80 ms otherwise. [`start`](crate::start) also works without
/// this call.
pub fn prepare_process() {
    glommio::early_init();
}

/// glommio executor that has not started yet, and the ring for its driver.
pub(crate) struct Executor {
    executor: LocalExecutor,
    ring: KernelRing,
}

impl Executor {
    /// Creates the glommio executor of this thread, and all kernel resources of the driver.
    ///
    /// The placement is `Unbound` because the shard has already pinned its thread. The stall
    /// detector is disabled because it would use SIGUSR1.
    ///
    /// # Errors
    /// Returns a text if a resource is missing. Another driver can still be used in this case.
    pub(crate) fn new() -> Result<Self, String> {
        let executor = LocalExecutorBuilder::new(Placement::Unbound)
            .io_memory(IO_MEMORY_BYTES)
            .ring_depth(RING_DEPTH)
            .preempt_timer(PREEMPT_TIMER)
            .make()
            .map_err(|error| error.to_string())?;
        let ring = KernelRing::new().map_err(|error| format!("io_uring_setup: {error}"))?;
        Ok(Self { executor, ring })
    }

    /// Creates the io_uring driver and runs `body` with it, as the only task of the executor.
    ///
    /// # Panics
    /// If there was another task.
    pub(crate) fn run<R>(self, wake: Arc<Wake>, body: impl FnOnce(UringDriver) -> R) -> R {
        let driver = UringDriver::new(wake, self.ring);
        self.executor.run(async move {
            let result = body(driver);
            // The executor counts a task when it waits or ends, so this one is not included.
            let stats = glommio::executor().executor_stats();
            assert_eq!(
                (stats.scheduler_runs(), stats.tasks_executed()),
                (1, 0),
                "a shard must be the only task of its executor"
            );
            result
        })
    }
}
