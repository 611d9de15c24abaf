//! Threads that compute password hashes with the lowest priority.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};

use gnatsd_core::auth::{Login, Refusal};
use gnatsd_host::scheduling;
use rustix::thread::CpuSet;

use super::dispatcher::Event;
use super::pace::Pace;
use super::start_thread;

/// Nice value for password hashing threads (the lowest priority).
pub(super) const NICE: i32 = 19;

/// Password check that can run on the hash pool.
pub(in crate::auth) trait Work: Send + Sync {
    /// Runs the password check and returns the login result. `pause` is called frequently, and can
    /// abort the check by returning an error.
    fn run(&self, pause: &mut dyn FnMut() -> Result<(), Cancelled>) -> Result<Login, Cancelled>;

    /// Returns the login result if another check has accepted the same password of the same user.
    fn remembered(&self) -> Option<Login> {
        None
    }
}

/// Error returned when a password check is aborted because its result is no longer needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::auth) struct Cancelled;

/// Cancellable password check in progress. Several threads may run it concurrently.
pub(super) struct Task {
    work: Arc<dyn Work>,
    is_cancelled: AtomicBool,
}

impl Task {
    pub(super) fn new(work: Arc<dyn Work>) -> Arc<Self> {
        Arc::new(Task {
            work,
            is_cancelled: AtomicBool::new(false),
        })
    }

    /// Signals all threads running this task to stop.
    pub(super) fn cancel(&self) {
        self.is_cancelled.store(true, Ordering::Relaxed);
    }

    /// Runs the password check, calling `pause` frequently. Returns `None` if the task is
    /// cancelled. A panic results in a refused login.
    pub(super) fn run(&self, mut pause: impl FnMut()) -> Option<Login> {
        let mut check = || {
            pause();
            let is_cancelled = self.is_cancelled.load(Ordering::Relaxed);
            if is_cancelled { Err(Cancelled) } else { Ok(()) }
        };
        match catch_unwind(AssertUnwindSafe(|| self.work.run(&mut check))) {
            Ok(result) => result.ok(),
            Err(_) => Some(Login::Refused(Refusal::default())),
        }
    }
}

/// Spawns a worker thread that runs tasks until the returned sender is dropped. Its results are
/// tagged with `number`. Returns `None` if the thread cannot be spawned.
pub(super) fn start(
    number: usize,
    cpus: Option<CpuSet>,
    events: Sender<Event>,
) -> Option<Sender<Arc<Task>>> {
    let (sender, tasks) = channel();
    start_thread(cpus, move || run(number, &tasks, &events)).ok()?;
    Some(sender)
}

fn run(number: usize, tasks: &Receiver<Arc<Task>>, events: &Sender<Event>) {
    // Without permission to change the priority, the thread limits its own share of the CPU.
    let mut pace = Pace::new(lower_priority());
    for task in tasks {
        let login = task.run(|| pace.keep());
        if events.send(Event::Finished(number, login)).is_err() {
            return;
        }
    }
}

/// Sets the current thread to the lowest priority. Returns `true` on success.
fn lower_priority() -> bool {
    // On Linux, each thread has its own priority, and `None` means the calling thread.
    scheduling::may_change() && rustix::process::setpriority_process(None, NICE).is_ok()
}
