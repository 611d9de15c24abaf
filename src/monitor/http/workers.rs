//! Two threads for the work that must not delay the polling thread.
//!
//! Only the second one creates lists. A list can contain everything that the server knows, and so
//! only one heap of the allocator grows. The first one also runs the periodic work of the site.
//! Whichever is free creates the other pages and runs the steps of TLS handshakes.

use std::net::TcpStream;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use std::{io, thread};

use crossbeam_channel::{Receiver, Sender, bounded, select, tick};

use super::budget::{EncodedResponse, MemoryBudget};
use super::connection_limit::CONNECTIONS_MAX;
use super::events::{Event, EventSender, Outcome};
use super::site::{Effort, SHARD_UNAVAILABLE_BODY, Site, TICK};
use crate::http::{Request, Response, ResponseFormat};
use crate::tls::{Scratch, Session};

/// Maximum number of queued requests for lists. It is half of the connection limit, so that other
/// pages stay available.
const LISTS_WAITING_MAX: usize = CONNECTIONS_MAX / 2;
/// Maximum number of other queued jobs. Some may belong to connections that were replaced.
const JOBS_WAITING_MAX: usize = 2 * CONNECTIONS_MAX;
/// Time in the queue after which a page is refused. Pages wait so long if a shard does not respond,
/// and each of them would wait for it again.
const QUEUED_TIME_MAX: Duration = Duration::from_secs(5);
/// Size above which any page counts towards the memory for lists, in bytes. `/metrics` can exceed
/// it with many users.
const SMALL_BYTES_MAX: usize = 256 * 1024;

/// Body of the response if too many requests for lists are in progress.
pub(super) const TOO_MANY_LISTS: &str = "too many lists are being read, try again or set a limit\n";

/// Work for one connection.
pub(super) struct Job {
    /// Id of the connection.
    pub(super) id: u64,
    /// Socket of the connection. The job is skipped if it has been closed.
    pub(super) socket: Weak<TcpStream>,
    pub(super) queued: Instant,
    pub(super) work: Work,
}

/// What a worker does for a connection.
pub(super) enum Work {
    Handshake(Box<Session>),
    Page(Box<Request>, ResponseFormat, Effort),
}

/// Queues of the workers.
pub(super) struct Workers {
    jobs: Sender<Job>,
    lists: Sender<Job>,
}

impl Workers {
    /// Spawns the workers.
    ///
    /// # Errors
    ///
    /// Returns an error if a thread cannot be spawned.
    pub(super) fn start(site: &Arc<dyn Site>, events: &EventSender) -> io::Result<Self> {
        let (jobs, any_jobs) = bounded(JOBS_WAITING_MAX);
        let (lists, list_jobs) = bounded(LISTS_WAITING_MAX);
        let budget = Arc::default();
        let worker = || Worker {
            site: Arc::clone(site),
            events: events.clone(),
            jobs: any_jobs.clone(),
            budget: Arc::clone(&budget),
            scratch: None,
        };
        let (first, second) = (worker(), worker());
        let builder = |name: &str| thread::Builder::new().name(name.to_owned());
        builder("monitor-pages").spawn(move || first.run_with_ticks())?;
        builder("monitor-lists").spawn(move || second.run_with_lists(&list_jobs))?;
        Ok(Workers { jobs, lists })
    }

    /// Queues a job. Returns `false` if its queue is full.
    pub(super) fn submit(&self, job: Job) -> bool {
        match job.work {
            Work::Page(_, _, Effort::List) => self.lists.try_send(job).is_ok(),
            Work::Page(..) | Work::Handshake(_) => self.jobs.try_send(job).is_ok(),
        }
    }
}

struct Worker {
    site: Arc<dyn Site>,
    events: EventSender,
    jobs: Receiver<Job>,
    budget: Arc<MemoryBudget>,
    /// Buffers for TLS. `None` before the first handshake.
    scratch: Option<Scratch>,
}

impl Worker {
    fn run_with_ticks(mut self) {
        let (ticks, jobs) = (tick(TICK), self.jobs.clone());
        survive(|| self.site.tick());
        loop {
            select! {
                recv(ticks) -> _ => survive(|| self.site.tick()).unwrap_or(()),
                recv(jobs) -> job => match job {
                    Ok(job) => self.run(job),
                    Err(_) => return,
                },
            }
        }
    }

    fn run_with_lists(mut self, lists: &Receiver<Job>) {
        let jobs = self.jobs.clone();
        while let Ok(job) = select! { recv(lists) -> job => job, recv(jobs) -> job => job } {
            self.run(job);
        }
    }

    fn run(&mut self, job: Job) {
        if job.socket.strong_count() == 0 {
            return;
        }
        let outcome = survive(|| match job.work {
            Work::Handshake(mut session) => {
                let socket = job.socket.upgrade()?;
                let step = session.handshake(&mut &*socket, self.scratch.get_or_insert_default());
                Some(Outcome::Handshake(session, step))
            }
            Work::Page(request, format, effort) => Some(Outcome::Response(
                self.page(&request, format, effort, job.queued),
            )),
        });
        let outcome = outcome.flatten().unwrap_or(Outcome::Failed);
        self.events.send(Event::Done(job.id, outcome));
    }

    fn page(
        &self,
        request: &Request,
        format: ResponseFormat,
        effort: Effort,
        queued: Instant,
    ) -> EncodedResponse {
        let unavailable = |text| Response::error(503, text).encode(format).into();
        if effort != Effort::List && queued.elapsed() > QUEUED_TIME_MAX {
            return unavailable(SHARD_UNAVAILABLE_BODY);
        }
        let bytes = self.site.response(request).encode(format);
        if effort != Effort::List && bytes.len() <= SMALL_BYTES_MAX {
            return bytes.into();
        }
        let admitted = self.budget.admit(bytes);
        admitted.unwrap_or_else(|| unavailable(TOO_MANY_LISTS))
    }
}

/// Runs `work`. If it panics, this logs an error and returns `None`.
pub(super) fn survive<T>(work: impl FnOnce() -> T) -> Option<T> {
    let result = catch_unwind(AssertUnwindSafe(work));
    if result.is_err() {
        log::error!("A monitoring request failed: internal error");
    }
    result.ok()
}
