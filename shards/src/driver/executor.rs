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

/// Depth of the glommio executor's io_uring queues. It is small because shards barely use them.
const RING_DEPTH: usize = 16;

/// Time after which glommio asks a running task to yield. The value is so large that the timer
/// never fires.
const PREEMPT_TIMER: Duration = Duration::from_secs(24 * 3600);

/// Performs process-wide setup that speeds up shard startup. Call this before spawning any threads.
///
/// glommio registers the process for cheap memory barriers. This takes a few microseconds in a
/// process with one thread, and 10 to 80 ms otherwise. [`start`](crate::start) also works without
/// this call.
pub fn prepare_process() {
    glommio::early_init();
}

/// A glommio executor that has not started yet, plus the io_uring instance for the shard's driver.
pub(crate) struct Executor {
    executor: LocalExecutor,
    ring: KernelRing,
}

impl Executor {
    /// Creates this thread's glommio executor and the kernel resources that the driver needs.
    ///
    /// The placement is `Unbound` because the shard has already pinned its thread. The stall
    /// detector is disabled because it would use SIGUSR1.
    ///
    /// # Errors
    /// Returns an error message if a resource is unavailable. Another driver can still be used in
    /// this case.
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

    /// Creates the io_uring driver and passes it to `body`, which runs as the executor's only task.
    ///
    /// # Panics
    /// Panics if another task was spawned on the executor.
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
