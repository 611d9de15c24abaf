//! Two threads for the work that must not delay the polling thread.
//!
//! Only the second one creates lists. A list can contain everything that the server knows, and so
//! only one heap of the allocator grows. The first one also runs the periodic work of the site.
//! Whichever is free creates the other pages and runs the steps of TLS handshakes.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};
use std::net::{IpAddr, TcpStream};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use std::{io, mem, thread};

use crossbeam_channel::{Receiver, Sender, bounded, select, tick};
use gnatsd_access::http::{Request, Response, ResponseFormat};
use gnatsd_access::tls::{Scratch, Session};

use super::budget::{EncodedResponse, MemoryBudget};
use super::connection_limit::CONNECTIONS_MAX;
use super::events::{Event, EventSender, Outcome};
use super::site::{Effort, Site, TICK};

/// Number of jobs of one kind and from one network that the workers have at a time. Further ones
/// wait, so that a burst from one address delays another address only by this number.
const STARTED_MAX: usize = 2;
/// Time in the queue after which a request is refused.
const QUEUED_TIME_MAX: Duration = Duration::from_secs(30);
/// Size above which any page counts towards the memory for lists, in bytes. `/metrics` can exceed
/// it with many users.
const SMALL_BYTES_MAX: usize = 256 * 1024;

/// Body of the response if a request cannot wait, or has waited too long.
pub(super) const TOO_MANY_REQUESTS: &str = "too many requests are waiting, try again\n";
/// Body of the response if too many requests for lists are in progress.
const TOO_MANY_LISTS: &str = "too many lists are being read, try again or set a limit\n";

/// Work for one connection.
pub(super) struct Job {
    /// Id of the connection.
    pub(super) id: u64,
    /// Socket of the connection. The job is skipped if it has been closed.
    pub(super) socket: Weak<TcpStream>,
    /// Client's IPv4 address or IPv6 /64 network.
    pub(super) network: IpAddr,
    pub(super) queued: Instant,
    pub(super) work: Work,
}

/// What a worker does for a connection.
pub(super) enum Work {
    Handshake(Box<Session>),
    Page(Box<Request>, ResponseFormat, Effort),
}

/// Network of a client, and the kind of its jobs. A step of a handshake has [`Effort::None`].
type Share = (IpAddr, Effort);

/// Queues of the workers.
pub(super) struct Workers {
    jobs: Sender<Job>,
    lists: Sender<Job>,
    /// Jobs that are not in `jobs` or `lists` yet, oldest first.
    waiting: VecDeque<Job>,
    /// Share of each job that the workers have, by the id of its connection.
    started: HashMap<u64, Share>,
    /// Number of the `started` jobs in each share.
    shares: HashMap<Share, usize>,
}

impl Workers {
    /// Spawns the workers.
    ///
    /// # Errors
    ///
    /// Returns an error if a thread cannot be spawned.
    pub(super) fn start(site: &Arc<dyn Site>, events: &EventSender) -> io::Result<Self> {
        let (jobs, any_jobs) = bounded(CONNECTIONS_MAX);
        let (lists, list_jobs) = bounded(CONNECTIONS_MAX);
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
        Ok(Workers {
            jobs,
            lists,
            waiting: VecDeque::new(),
            started: HashMap::new(),
            shares: HashMap::new(),
        })
    }

    /// Queues a job. A connection has at most one.
    pub(super) fn submit(&mut self, job: Job) {
        self.waiting.push_back(job);
        self.start_waiting();
    }

    /// Records that the workers have finished the job of a connection.
    pub(super) fn finish(&mut self, id: u64) {
        if let Some(share) = self.started.remove(&id)
            && let Entry::Occupied(mut count) = self.shares.entry(share)
        {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
            self.start_waiting();
        }
    }

    /// Passes on the waiting jobs whose turn it is, and drops those of closed connections.
    fn start_waiting(&mut self) {
        for job in mem::take(&mut self.waiting) {
            let effort = match job.work {
                Work::Handshake(_) => Effort::None,
                Work::Page(_, _, effort) => effort,
            };
            let queue = match effort {
                Effort::List => &self.lists,
                Effort::None | Effort::Query => &self.jobs,
            };
            let (id, share) = (job.id, (job.network, effort));
            if job.socket.strong_count() == 0 {
                continue;
            } else if self.shares.get(&share) >= Some(&STARTED_MAX) {
                self.waiting.push_back(job);
            } else if let Err(full) = queue.try_send(job) {
                self.waiting.push_back(full.into_inner());
            } else {
                self.started.insert(id, share);
                *self.shares.entry(share).or_default() += 1;
            }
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
        let outcome = survive(|| match job.work {
            _ if job.socket.strong_count() == 0 => None,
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
        if queued.elapsed() > QUEUED_TIME_MAX {
            return unavailable(TOO_MANY_REQUESTS);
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
