//! Threads for bcrypt hashes, which would block a shard for too long.
//!
//! Every accepted [`HashJob`] is answered exactly once. One thread has normal priority. It selects
//! the next job (see [`waiting`]) and reports the results. The others compute the hashes. They have
//! the lowest priority, so that they run only when the shards leave CPU time.
//!
//! If the low-priority threads make no progress, the normal-priority thread computes the hashes
//! itself, with a limited share of a busy CPU (see [`pace`]). Clients can therefore log in even if
//! other programs keep all CPUs busy.
//!
//! The threads share no locks with the shards. A thread with low priority could be interrupted
//! while it holds one, and would then block a shard.

mod dispatcher;
mod pace;
mod peer_state;
mod waiting;
mod worker;

use std::fmt;
use std::io;
use std::net::IpAddr;
use std::num::NonZero;
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Instant;

use gnatsd_core::auth::Login;
use rustix::thread::CpuSet;

use self::dispatcher::{Dispatcher, Event};
use self::waiting::Job;
use super::HashJob;

pub use peer_state::PeerState;
pub use waiting::client_network;
pub(super) use worker::{Cancelled, Work};

/// Number of CPUs for each thread that computes password hashes. Even if all these threads are
/// busy, most of the machine remains for other processes with the same priority.
const CPUS_PER_THREAD: usize = 4;

/// Thread pool that computes password hashes for all shards. The threads start with the first job.
pub struct HashPool {
    /// Sends jobs to the thread that distributes them. `None` before the first job.
    events: Mutex<Option<Sender<Event>>>,
    workers: usize,
    /// CPUs on which the pool's threads may run. Without this, a thread that is started by a pinned
    /// shard would share the CPU of that shard.
    cpus: Option<CpuSet>,
}

impl HashPool {
    /// Creates a thread pool without any threads. Call this before the current thread is pinned,
    /// because the threads of the pool may run on the same CPUs.
    pub fn new() -> Self {
        let cpus = thread::available_parallelism().map_or(1, NonZero::get);
        HashPool {
            events: Mutex::default(),
            workers: cpus.div_ceil(CPUS_PER_THREAD),
            cpus: rustix::thread::sched_getaffinity(None).ok(),
        }
    }

    /// Submits the password check of a client with the address `ip`. The pool runs it and calls
    /// `done` once with the result, on another thread.
    ///
    /// The login is refused without a result in these cases:
    ///
    /// - The job has not started before `deadline`.
    /// - The client has disconnected.
    /// - Too many jobs are waiting, in total or of this client address.
    /// - The pool is dropped.
    ///
    /// A job that panics is refused, too. `peer_state` is called before the job starts and when
    /// room is needed. It is dropped when the job starts. `done` should return quickly, because it
    /// delays other logins.
    ///
    /// # Errors
    /// Returns an error if no thread can be started. `done` is not called in that case.
    pub fn submit(
        &self,
        job: HashJob,
        deadline: Instant,
        ip: IpAddr,
        peer_state: impl Fn() -> PeerState + Send + 'static,
        done: impl FnOnce(Login) + Send + 'static,
    ) -> io::Result<()> {
        self.submit_job(Job {
            cpu_time: job.cpu_time(),
            work: Arc::new(job),
            deadline,
            ip,
            peer_state: Box::new(peer_state),
            done: Box::new(done),
        })
    }

    fn submit_job(&self, job: Job) -> io::Result<()> {
        // Only shards and threads with normal priority lock this.
        let mut events = self.events.lock().unwrap_or_else(PoisonError::into_inner);
        let events = match &mut *events {
            Some(events) => events,
            none => none.insert(self.start()?),
        };
        // The thread does not end before the pool is dropped.
        let _ = events.send(Event::Submitted(job));
        Ok(())
    }

    /// Starts the thread that distributes the jobs. That thread starts the workers.
    fn start(&self) -> io::Result<Sender<Event>> {
        let (sender, events) = channel();
        let to_self = sender.clone();
        let (workers, cpus) = (self.workers, self.cpus);
        start_thread(cpus, move || {
            Dispatcher::new(events, &to_self, workers, cpus).run();
        })?;
        Ok(sender)
    }
}

/// Starts a thread of the pool that may run on all `cpus`.
fn start_thread(cpus: Option<CpuSet>, run: impl FnOnce() + Send + 'static) -> io::Result<()> {
    let builder = thread::Builder::new().name("hash".to_owned());
    let start = move || {
        // The thread has inherited the CPUs of the shard that started it. They differ only if the
        // shard is pinned, and then the system allows this call.
        if let Some(cpus) = &cpus
            && rustix::thread::sched_getaffinity(None).as_ref() != Ok(cpus)
        {
            // An error only means that logins disturb that shard more.
            let _ = rustix::thread::sched_setaffinity(None, cpus);
        }
        run();
    };
    builder.spawn(start).map(drop)
}

impl Default for HashPool {
    fn default() -> Self {
        HashPool::new()
    }
}

/// Refuses the logins of all jobs, including the running jobs.
impl Drop for HashPool {
    fn drop(&mut self) {
        let events = self
            .events
            .get_mut()
            .unwrap_or_else(PoisonError::into_inner);
        if let Some(events) = events.take() {
            let _ = events.send(Event::Closed);
        }
    }
}

impl fmt::Debug for HashPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HashPool")
            .field("workers", &self.workers)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
