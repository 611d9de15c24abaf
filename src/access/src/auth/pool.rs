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

mod client;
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

use self::client::Client;
use self::dispatcher::{Dispatcher, Event};
use self::waiting::Job;
use super::HashJob;

pub use peer_state::PeerState;
pub use waiting::client_network;
pub(super) use worker::{Cancelled, Work};

/// Number of CPUs per password hashing thread. This leaves most of the machine to other processes
/// of the same priority, even when the pool is fully busy.
const CPUS_PER_THREAD: usize = 4;

/// Thread pool that computes password hashes for all shards. The threads start with the first job.
pub struct HashPool {
    /// Channel to the dispatcher thread. `None` until the first job is submitted.
    events: Mutex<Option<Sender<Event>>>,
    workers: usize,
    /// CPU affinity for the pool's threads. Without it, a thread spawned by a pinned shard would
    /// inherit that shard's CPU.
    cpus: Option<CpuSet>,
}

impl HashPool {
    /// Creates a pool without starting any threads.
    ///
    /// The pool inherits the calling thread's CPU affinity, so call this before pinning the thread.
    pub fn new() -> Self {
        let cpus = thread::available_parallelism().map_or(1, NonZero::get);
        HashPool {
            events: Mutex::default(),
            workers: cpus.div_ceil(CPUS_PER_THREAD),
            cpus: rustix::thread::sched_getaffinity(None).ok(),
        }
    }

    /// Queues a password check for the client at `ip`. `done` is called exactly once with the
    /// result, on another thread.
    ///
    /// The login is refused regardless of the password if:
    ///
    /// - the job has not started by `deadline`,
    /// - the client has disconnected or given up,
    /// - too many jobs are queued, in total or for this address,
    /// - the pool is dropped, or
    /// - the job panics.
    ///
    /// `peer_state` is polled when the job arrives, before it starts and when the queue needs room.
    /// It is dropped once the job starts. `done` should return quickly, because it delays other
    /// logins.
    ///
    /// # Errors
    /// Returns an error, without calling `done`, if no thread can be spawned.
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
            login_id: Some(job.login_id()),
            work: Arc::new(job),
            deadline,
            ip,
            client: Client::new(Instant::now(), peer_state),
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

    /// Spawns the dispatcher thread, which in turn spawns the workers.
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

/// Spawns a pool thread with its CPU affinity set to `cpus`.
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

/// Refuses all pending logins, including those whose password check is already running.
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
