//! Queue of the jobs that wait for a thread of the pool.
//!
//! Client addresses take turns. A client that floods the server with logins therefore delays other
//! addresses by one hash only.
//!
//! Within an address, the newest job is first. In the order of arrival, an overloaded pool would
//! start every job just before its deadline, and all work would be for clients that have already
//! left.
//!
//! A *follower* is a job that waits for the hash of another job with the same user name and
//! password. If that password is accepted, so are its followers. Otherwise each of them returns to
//! the queue, so that every wrong password costs a whole hash.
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
use super::client::Client;
use super::worker::Work;

/// Maximum number of queued password checks. At the usual bcrypt cost of 11, a thread completes
/// about 10 checks within the one-second login timeout.
pub(super) const JOBS_WAITING_MAX: usize = 1024;

/// Maximum number of queued password checks per client address. This is three times what a thread
/// can complete within a typical client timeout of 2 s.
pub(super) const JOBS_PER_ADDRESS_MAX: usize = 64;

/// Maximum number of queued password checks for half-closed connections.
pub(super) const JOBS_HALF_CLOSED_MAX: usize = 64;

/// Maximum number of followers. Each holds a file descriptor. Further jobs are queued as usual.
pub(super) const FOLLOWERS_MAX: usize = 4096;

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
    /// Number that is equal for jobs with the same user name and password. `None` if the job must
    /// compute its own hash.
    pub(super) login_id: Option<u64>,
    pub(super) deadline: Instant,
    /// Network address of the client.
    pub(super) ip: IpAddr,
    pub(super) client: Box<Client>,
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
    /// Followers, keyed by sequence number. They do not count for the limits of the queue.
    followers: BTreeMap<u64, Job>,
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
        self.jobs.is_empty() && self.half_closed.is_empty() && self.followers.is_empty()
    }

    /// Adds a job to the queue. Jobs evicted to make room are moved to `rejected`, and the caller
    /// must refuse them.
    ///
    /// If the client address is at its limit, its disconnected clients are evicted, at the cost of
    /// one system call per job from that address. If the whole queue is full, the address with the
    /// most jobs loses its oldest one.
    ///
    /// A job without room becomes a follower if an equal one is queued.
    ///
    /// # Errors
    /// Returns the job if the total or per-address limit still leaves no room for it.
    pub(super) fn push(
        &mut self,
        mut job: Job,
        now: Instant,
        rejected: &mut Vec<Job>,
    ) -> Result<(), Job> {
        // This records whether the client has ended its input without waiting.
        job.client.poll(now);
        self.arrivals += 1;
        let Err(job) = self.insert(self.arrivals, job, now, rejected) else {
            return Ok(());
        };
        match self.jobs.values().any(|other| other.has_id(job.login_id)) {
            true => self.follow(job, now),
            false => Err(job),
        }
    }

    /// Adds a job as a follower.
    ///
    /// # Errors
    /// Returns the job if there are [`FOLLOWERS_MAX`] followers.
    pub(super) fn follow(&mut self, mut job: Job, now: Instant) -> Result<(), Job> {
        if self.followers.len() >= FOLLOWERS_MAX {
            return Err(job);
        }
        job.client.poll(now);
        self.arrivals += 1;
        self.followers.insert(self.arrivals, job);
        Ok(())
    }

    /// Removes and returns the followers of a finished hash whose password was accepted, with their
    /// results. Its other followers return to their places in the queue, or go to `rejected`.
    pub(super) fn release(
        &mut self,
        login_id: Option<u64>,
        now: Instant,
        rejected: &mut Vec<Job>,
    ) -> Vec<(Done, Login)> {
        let followers = self.followers.extract_if(.., |_, job| job.has_id(login_id));
        let mut accepted = Vec::new();
        for (number, mut job) in followers.collect::<Vec<_>>() {
            if let Some(login) = job.work.remembered() {
                accepted.push((job.done, login));
                continue;
            }
            job.login_id = None;
            let refused = self.insert(number, job, now, rejected).err();
            rejected.extend(refused);
        }
        accepted
    }

    /// Puts a job into the queue of its address, at the place of its sequence number.
    fn insert(
        &mut self,
        number: u64,
        job: Job,
        now: Instant,
        rejected: &mut Vec<Job>,
    ) -> Result<(), Job> {
        let address = client_network(job.ip);
        if self.jobs_of(address) >= JOBS_PER_ADDRESS_MAX {
            self.clear(address, now, rejected);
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
        let queue = &mut self.addresses.entry(address).or_default().jobs;
        queue.insert(queue.partition_point(|&other| other < number), number);
        self.jobs.insert(number, job);
        Ok(())
    }

    /// Removes and returns the oldest job whose deadline has passed. Deadlines are assumed to be in
    /// the order of arrival.
    pub(super) fn take_expired(&mut self, now: Instant) -> Option<Job> {
        for jobs in [&mut self.half_closed, &mut self.followers] {
            if let Some(first) = jobs.first_entry()
                && first.get().deadline <= now
            {
                return Some(first.remove());
            }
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
    /// run, because it has expired or its client has gone. Otherwise the queued jobs that are equal
    /// to it become its followers.
    ///
    /// Returns `None` for a short time while all remaining clients
    /// [may be about to give up](Client::may_give_up_within).
    pub(super) fn next(&mut self, now: Instant) -> Option<(Job, bool)> {
        while let Some((number, mut job)) = self.take_next(now) {
            if job.deadline <= now {
                return Some((job, true));
            }
            match job.client.poll(now) {
                PeerState::Connected => {
                    self.record_start(&job);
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
        let (_, mut job) = self.half_closed.pop_last()?;
        let is_late = job.deadline <= now || job.client.poll(now) == PeerState::Disconnected;
        if !is_late {
            self.record_start(&job);
        }
        Some((job, is_late))
    }

    /// Removes and returns all waiting jobs.
    pub(super) fn drain(&mut self) -> impl Iterator<Item = Job> + use<> {
        self.addresses.clear();
        let half_closed = std::mem::take(&mut self.half_closed);
        let jobs = std::mem::take(&mut self.jobs);
        let followers = std::mem::take(&mut self.followers);
        [half_closed, jobs, followers]
            .into_iter()
            .flat_map(BTreeMap::into_values)
    }

    fn jobs_of(&self, address: IpAddr) -> usize {
        self.addresses.get(&address).map_or(0, |s| s.jobs.len())
    }

    /// Removes and returns the newest job of the client address that was served least recently.
    ///
    /// Addresses that were never served come first, starting with the one that has the newest job.
    fn take_next(&mut self, now: Instant) -> Option<(u64, Job)> {
        let by_last_served =
            |queue: &&mut AddressQueue| (queue.last_served, Reverse(queue.jobs.back().copied()));
        let can_start = |job: &Job| !job.client.may_give_up_within(job.cpu_time, now);
        let newest = |queue: &AddressQueue| self.jobs.get(queue.jobs.back()?);
        let queue = self
            .addresses
            .values_mut()
            .filter(|queue| newest(queue).is_some_and(can_start))
            .min_by_key(by_last_served)?;
        self.jobs.remove_entry(&queue.jobs.pop_back()?)
    }

    /// Records that the address of `job` is served, and turns the equal jobs into followers.
    fn record_start(&mut self, job: &Job) {
        self.served += 1;
        self.addresses
            .entry(client_network(job.ip))
            .or_default()
            .last_served = self.served;
        for jobs in [&mut self.jobs, &mut self.half_closed] {
            let equal = jobs.extract_if(.., |_, other| other.has_id(job.login_id));
            for (number, other) in equal.take(FOLLOWERS_MAX - self.followers.len()) {
                if let Some(queue) = self.addresses.get_mut(&client_network(other.ip)) {
                    queue.jobs.retain(|&n| n != number);
                }
                self.followers.insert(number, other);
            }
        }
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
    fn clear(&mut self, address: IpAddr, now: Instant, rejected: &mut Vec<Job>) {
        let Some(queue) = self.addresses.get_mut(&address) else {
            return;
        };
        for number in std::mem::take(&mut queue.jobs) {
            let Some(job) = self.jobs.get_mut(&number) else {
                continue;
            };
            match job.client.poll(now) {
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

    /// Returns whether the job may follow a job with this ID.
    pub(super) fn has_id(&self, login_id: Option<u64>) -> bool {
        login_id.is_some() && login_id == self.login_id
    }
}

/// Returns the refusal for a login that timed out before its password was checked.
pub(super) fn late_login() -> Login {
    Login::Refused(Refusal {
        is_late: true,
        ..Refusal::default()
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
