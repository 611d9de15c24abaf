//! Queue of the jobs that wait for a thread of the pool.
//!
//! Client addresses take turns. A client that floods the server with logins therefore delays other
//! addresses by one hash only.
//!
//! Within an address, the newest job is first. In the order of arrival, an overloaded pool would
//! start every job just before its deadline, and all work would be for clients that have already
//! left.
//!
//! This module does not depend on threads.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::net::{IpAddr, Ipv6Addr};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::{Duration, Instant};

use gnatsd_core::auth::{Login, Refusal};

use super::PeerState;
use super::worker::Work;

/// Maximum number of queued password checks. At the usual bcrypt cost of 11, a thread completes
/// about 10 checks within the one-second login timeout.
pub(super) const JOBS_WAITING_MAX: usize = 1024;

/// Maximum number of queued password checks per client address. This is three times what a thread
/// can complete within a typical client timeout of 2 s.
pub(super) const JOBS_PER_ADDRESS_MAX: usize = 64;

/// Maximum number of queued password checks for half-closed connections.
pub(super) const JOBS_HALF_CLOSED_MAX: usize = 64;

/// How long an idle client address is remembered, measured in jobs started since it was last
/// served. Must be at least the number of addresses that can be queued.
const SERVED_REMEMBERED: u64 = JOBS_WAITING_MAX as u64;

/// Number of tracked client addresses above which inactive ones are pruned.
const ADDRESSES_MAX: usize = 3 * JOBS_WAITING_MAX;

/// Queued password check, with details of the client that requested it.
pub(super) struct Job {
    pub(super) work: Arc<dyn Work>,
    /// Approximate CPU time of the password hash.
    pub(super) cpu_time: Duration,
    pub(super) deadline: Instant,
    /// Network address of the client.
    pub(super) ip: IpAddr,
    pub(super) peer_state: Box<dyn Fn() -> PeerState + Send>,
    pub(super) done: Done,
}

/// Function that receives the result of a login.
pub(super) type Done = Box<dyn FnOnce(Login) + Send>;

/// Queue of pending password checks, served round-robin by client address.
#[derive(Default)]
pub(super) struct WaitingJobs {
    /// Queued jobs, keyed by sequence number.
    jobs: BTreeMap<u64, Job>,
    /// Jobs from half-closed connections, keyed by sequence number. They run only when no other job
    /// is queued.
    half_closed: BTreeMap<u64, Job>,
    /// Sequence number of the most recently queued job.
    arrivals: u64,
    addresses: HashMap<IpAddr, AddressQueue>,
    /// Number of jobs started so far.
    served: u64,
}

/// Waiting jobs of one client address, and when the address was last served.
#[derive(Default)]
struct AddressQueue {
    /// Sequence numbers of this address's queued jobs, oldest first.
    jobs: VecDeque<u64>,
    /// Value of [`WaitingJobs::served`] when this address last had a job started, or 0 if it has
    /// not been served recently.
    last_served: u64,
}

impl WaitingJobs {
    /// Returns whether no job is waiting.
    pub(super) fn is_empty(&self) -> bool {
        self.jobs.is_empty() && self.half_closed.is_empty()
    }

    /// Adds a job to the queue. Jobs evicted to make room are moved to `rejected`, and the caller
    /// must refuse them.
    ///
    /// If the client address is at its limit, its disconnected clients are evicted, at the cost of
    /// one system call per job from that address. If the whole queue is full, the address with the
    /// most jobs loses its oldest one.
    ///
    /// # Errors
    /// Returns the job if the total or per-address limit still leaves no room for it.
    pub(super) fn push(&mut self, job: Job, rejected: &mut Vec<Job>) -> Result<(), Job> {
        let address = client_network(job.ip);
        if self.jobs_of(address) >= JOBS_PER_ADDRESS_MAX {
            self.clear(address, rejected);
        }
        let own = self.jobs_of(address);
        if own >= JOBS_PER_ADDRESS_MAX {
            return Err(job);
        }
        if self.jobs.len() >= JOBS_WAITING_MAX {
            match self.take_from_largest(own + 1) {
                Some(oldest) => rejected.push(oldest),
                None => return Err(job),
            }
        }
        if self.addresses.len() >= ADDRESSES_MAX {
            let long_past = self.served.saturating_sub(SERVED_REMEMBERED);
            self.addresses
                .retain(|_, queue| !queue.jobs.is_empty() || queue.last_served > long_past);
        }
        self.arrivals += 1;
        let queue = self.addresses.entry(address).or_default();
        queue.jobs.push_back(self.arrivals);
        self.jobs.insert(self.arrivals, job);
        Ok(())
    }

    /// Removes and returns the oldest job whose deadline has passed. Deadlines are assumed to be in
    /// the order of arrival.
    pub(super) fn take_expired(&mut self, now: Instant) -> Option<Job> {
        if let Some(first) = self.half_closed.first_entry()
            && first.get().deadline <= now
        {
            return Some(first.remove());
        }
        let first = self.jobs.first_entry()?;
        if first.get().deadline > now {
            return None;
        }
        let (number, job) = first.remove_entry();
        if let Some(queue) = self.addresses.get_mut(&client_network(job.ip)) {
            queue.jobs.retain(|&n| n != number);
        }
        Some(job)
    }

    /// Dequeues the next job. The returned flag is `true` if the job should be refused instead of
    /// run, because it has expired or its client has disconnected.
    pub(super) fn next(&mut self, now: Instant) -> Option<(Job, bool)> {
        while let Some((number, job)) = self.take_next() {
            if job.deadline <= now {
                return Some((job, true));
            }
            match job.peer_state() {
                PeerState::Connected => {
                    self.record_served(&job);
                    return Some((job, false));
                }
                PeerState::Disconnected => return Some((job, true)),
                PeerState::HalfClosed => {
                    if let Some(oldest) = self.defer(number, job) {
                        return Some((oldest, true));
                    }
                }
            }
        }
        let (_, job) = self.half_closed.pop_last()?;
        let is_late = job.deadline <= now || job.peer_state() == PeerState::Disconnected;
        if !is_late {
            self.record_served(&job);
        }
        Some((job, is_late))
    }

    /// Removes and returns all waiting jobs.
    pub(super) fn drain(&mut self) -> impl Iterator<Item = Job> + use<> {
        self.addresses.clear();
        let half_closed = std::mem::take(&mut self.half_closed);
        let jobs = std::mem::take(&mut self.jobs);
        half_closed.into_values().chain(jobs.into_values())
    }

    fn jobs_of(&self, address: IpAddr) -> usize {
        self.addresses.get(&address).map_or(0, |s| s.jobs.len())
    }

    /// Removes and returns the newest job of the client address that was served least recently.
    ///
    /// Addresses that were never served come first, starting with the one that has the newest job.
    fn take_next(&mut self) -> Option<(u64, Job)> {
        let by_last_served =
            |queue: &&mut AddressQueue| (queue.last_served, Reverse(queue.jobs.back().copied()));
        let queue = self
            .addresses
            .values_mut()
            .filter(|queue| !queue.jobs.is_empty())
            .min_by_key(by_last_served)?;
        self.jobs.remove_entry(&queue.jobs.pop_back()?)
    }

    fn record_served(&mut self, job: &Job) {
        self.served += 1;
        self.addresses
            .entry(client_network(job.ip))
            .or_default()
            .last_served = self.served;
    }

    /// Moves a job to the low-priority queue for half-closed connections. If that queue overflows,
    /// evicts and returns its oldest job.
    fn defer(&mut self, number: u64, job: Job) -> Option<Job> {
        self.half_closed.insert(number, job);
        if self.half_closed.len() <= JOBS_HALF_CLOSED_MAX {
            return None;
        }
        self.half_closed.pop_first().map(|(_, job)| job)
    }

    /// Prunes the jobs queued for `address`, rejecting disconnected clients and deferring
    /// half-closed ones.
    fn clear(&mut self, address: IpAddr, rejected: &mut Vec<Job>) {
        let Some(queue) = self.addresses.get_mut(&address) else {
            return;
        };
        for number in std::mem::take(&mut queue.jobs) {
            let Some(job) = self.jobs.get(&number) else {
                continue;
            };
            match job.peer_state() {
                PeerState::Connected => {
                    if let Some(queue) = self.addresses.get_mut(&address) {
                        queue.jobs.push_back(number);
                    }
                }
                PeerState::Disconnected => rejected.extend(self.jobs.remove(&number)),
                PeerState::HalfClosed => {
                    if let Some(job) = self.jobs.remove(&number) {
                        rejected.extend(self.defer(number, job));
                    }
                }
            }
        }
    }

    /// Removes the oldest job of the client address with the most jobs. Returns `None` if that
    /// address has no more than `least` jobs.
    fn take_from_largest(&mut self, least: usize) -> Option<Job> {
        let queue = self.addresses.values_mut().max_by_key(|s| s.jobs.len())?;
        if queue.jobs.len() <= least {
            return None;
        }
        self.jobs.remove(&queue.jobs.pop_front()?)
    }
}

impl Job {
    /// Refuses the login as timed out, without checking the password.
    pub(super) fn refuse_late(self) {
        call_done(self.done, late_login());
    }

    fn peer_state(&self) -> PeerState {
        catch_unwind(AssertUnwindSafe(&self.peer_state)).unwrap_or(PeerState::Connected)
    }
}

/// Returns the refusal for a login that timed out before its password was checked.
pub(super) fn late_login() -> Login {
    Login::Refused(Refusal {
        detail: None,
        is_late: true,
    })
}

/// Reports the result of a login. A panic in `done` is ignored, so that the thread can continue
/// with other jobs.
pub(super) fn call_done(done: Done, login: Login) {
    let _ = catch_unwind(AssertUnwindSafe(|| done(login)));
}

/// Returns the key used to apply per-address limits to a client. IPv6 addresses are reduced to
/// their /64 network, since a client usually controls all of it.
pub fn client_network(ip: IpAddr) -> IpAddr {
    match ip.to_canonical() {
        IpAddr::V6(ip) => {
            let [a, b, c, d, ..] = ip.segments();
            Ipv6Addr::new(a, b, c, d, 0, 0, 0, 0).into()
        }
        ip @ IpAddr::V4(_) => ip,
    }
}

#[cfg(test)]
mod tests;
