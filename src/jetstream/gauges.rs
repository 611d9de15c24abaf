//! Measurements of the disk that other threads can read while it hangs: the age of its running
//! jobs, and its free space.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};
use std::{io, thread};

use crossbeam_channel::{Sender, bounded};
use gnatsd_streams::interface::Disk;

/// Time from which a disk job counts as slow. Most clients wait 5 s for an answer.
pub const SLOW_JOB: Duration = Duration::from_secs(3);
/// Time for which the disk stays slow after a slow job. It bridges the start of the next one.
const SLOW_AFTERWARDS: Duration = Duration::from_secs(5);
/// Longest wait for the free space.
const SPACE_TIMEOUT: Duration = Duration::from_millis(250);
/// Start time of a thread that has no job.
const IDLE: u64 = u64::MAX;

/// Times of the jobs of the disk threads, in milliseconds since `origin`.
pub(super) struct JobTimes {
    origin: Instant,
    /// Start of the job of each thread, or [`IDLE`].
    starts: Vec<AtomicU64>,
    /// Time until which a job that has ended makes the disk slow.
    slow_until: AtomicU64,
}

impl JobTimes {
    pub(super) fn new(threads: usize) -> Self {
        JobTimes {
            origin: Instant::now(),
            starts: (0..threads).map(|_| AtomicU64::new(IDLE)).collect(),
            slow_until: AtomicU64::new(0),
        }
    }

    /// Records that the thread with this number gets a job.
    pub(super) fn start(&self, thread: usize) {
        self.starts[thread].store(self.now(), Relaxed);
    }

    /// Records that the thread has finished its job.
    pub(super) fn end(&self, thread: usize) {
        let now = self.now();
        let took = now.saturating_sub(self.starts[thread].load(Relaxed));
        if Duration::from_millis(took) >= SLOW_JOB {
            self.slow_until
                .store(now + SLOW_AFTERWARDS.as_millis() as u64, Relaxed);
        }
        self.starts[thread].store(IDLE, Relaxed);
    }

    /// Lets the jobs that have ended no longer make the disk slow.
    pub(super) fn forget_ended(&self) {
        self.slow_until.store(0, Relaxed);
    }

    pub(super) fn oldest_age(&self) -> Duration {
        let first = self.starts.iter().map(|start| start.load(Relaxed)).min();
        Duration::from_millis(self.now().saturating_sub(first.unwrap_or(IDLE)))
    }

    pub(super) fn is_slow(&self) -> bool {
        self.oldest_age() >= SLOW_JOB || self.now() < self.slow_until.load(Relaxed)
    }

    fn now(&self) -> u64 {
        self.origin.elapsed().as_millis() as u64
    }
}

/// Thread that asks a file system for its free space. One in the network may never answer.
pub(super) struct FreeSpace(Sender<Sender<u64>>);

impl FreeSpace {
    pub(super) fn start(disk: Arc<dyn Disk>) -> io::Result<Self> {
        let (to, requests) = bounded::<Sender<u64>>(2);
        let answer = move || {
            for to in requests {
                if let Ok(bytes) = disk.free_bytes() {
                    let _ = to.send(bytes);
                }
            }
        };
        thread::Builder::new()
            .name("free-space".to_owned())
            .spawn(answer)?;
        Ok(FreeSpace(to))
    }

    /// Returns the free bytes, or `None` after an error or [`SPACE_TIMEOUT`].
    pub(super) fn measure(&self) -> Option<u64> {
        let (to, answer) = bounded(1);
        self.0.try_send(to).ok()?;
        answer.recv_timeout(SPACE_TIMEOUT).ok()
    }
}
