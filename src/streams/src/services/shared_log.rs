//! The *shared log*, in which busy streams share their syncs.
//!
//! The own files of a stream name a *lease*, under which its next writes go here. A replica names
//! it in its log, and any other stream in its journal. When its own files have these writes, the
//! stream *releases* them, which makes them *stale*. Damage here thus concerns only streams with a
//! lease.
//!
//! Memory has all writes that are not released. The ring therefore never waits for a stream: it
//! takes old writes once more, and a new file can replace it at any time. This file starts no job.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use crate::api::SECOND;
use crate::files::shared_log::RING_BYTES_MIN;
use crate::files::{Commit, Outcome};
use crate::format::{Logged, Ring, SharedContent};
use crate::interface::{DISK_THREADS_MAX, Mutant, Nanos, Rule};
use crate::runtime::{Job, NEVER, Runtime, Share};

/// Number of writes at the same time from which replicas get leases. A disk does fewer in parallel.
const CROWD: usize = 5;

/// Most bytes of the ring. The writes that are not released may take half of it.
const RING_BYTES_MAX: usize = 64 << 20;

/// Time for which a lease outlasts its reason, and the writes of a deleted stream stay in the file.
pub(crate) const LEASE_TIME: Nanos = 10 * SECOND;

/// Time between the ends of two leases in journals. Each takes three syncs, and streams that have
/// become idle together must not make publishers or a stop wait behind all of these.
const RETURN_PERIOD: Nanos = SECOND / 50;

/// Time without a write after which the ring gives its space back.
const IDLE_TIME: Nanos = 60 * SECOND;

/// Time between two attempts to read or to replace the file.
const RETRY_DELAY: Nanos = SECOND;

/// Factor by which the pause between two replacements for erasures exceeds the last one.
const CLEANING_PAUSE_FACTOR: Nanos = 9;

/// Longest such pause.
const CLEANING_PAUSE_MAX: Nanos = 2 * SECOND;

/// Divisor of the largest ring that gives the smallest useful one. Others are replaced too often.
const SMALL_RING_DIVISOR: usize = 64;

/// The synced writes of one lease.
#[derive(Default)]
struct Leased {
    lease: u64,
    writes: Vec<Logged>,
    /// Position in the ring from which on recovery finds all of them.
    position: Option<u64>,
    /// The end of the lease, or 0 if it is from an earlier process.
    until: Nanos,
}

/// A write that waits for the log.
pub(crate) struct Queued {
    pub(crate) write: Logged,
    /// For a stream without replicas: its commit, and the id of the job that gets the [`Outcome`].
    pub(crate) commit: Option<(u64, Commit)>,
}

/// What one job writes.
pub(crate) struct SharedWrite {
    /// The ring, and the position from which recovery reads it afterwards. `None` asks for a new
    /// file.
    pub(crate) place: Option<(Ring, u64)>,
    /// Synced writes that are written again.
    pub(crate) kept: Vec<Logged>,
    pub(crate) new: Vec<Queued>,
}

/// What is known about the file.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum File {
    /// No stream has asked for it.
    #[default]
    Unneeded,
    Unread,
    Unreadable,
    /// It is missing or damaged, so the disk does not have the id yet.
    Missing,
    Present,
    /// Its last write has failed.
    Failed,
}

/// The content and the order of the writes of the shared log.
#[derive(Default)]
pub(crate) struct SharedLog {
    file: File,
    /// Random id of the file, which does not survive damage. It is 0 until the file is read.
    id: u64,
    /// Whether the start has found no file, or a damaged one.
    was_lost: bool,
    /// The ring, if this process has written one, and the last write has succeeded.
    ring: Option<Ring>,
    leases: BTreeMap<u64, Leased>,
    /// Bytes of their writes, and of those on their way.
    bytes: usize,
    /// The streams with stale writes in the file.
    stale: BTreeSet<u64>,
    /// The streams that have erased a message, each with the time until which it stays away.
    barred: BTreeMap<u64, Nanos>,
    /// Earliest time of the next replacement for an erasure.
    cleaning_at: Nanos,
    next: Vec<Queued>,
    /// While a job writes: its number of new writes, and the streams whose stale ones it drops.
    running: Option<(usize, BTreeSet<u64>)>,
    /// Number of running writes to own files that could have come here.
    own_writes: Rc<Cell<u64>>,
    /// Time until which small commits come here.
    crowded_until: Nanos,
    /// The last result of [`queue_return`](Self::queue_return).
    returned_at: Nanos,

    replace_at: Option<Nanos>,
    retry_at: Nanos,
    /// When the last write has begun.
    written_at: Nanos,
    /// Ids of the jobs from [`next_attempt`](Self::next_attempt).
    waiters: Vec<u64>,
}

/// What streams call.
impl SharedLog {
    /// Asks for the file to be read.
    pub(crate) fn need(&mut self) {
        if self.file == File::Unneeded {
            self.file = File::Unread;
        }
    }

    /// Returns whether an attempt to read the file has ended.
    pub(crate) fn is_tried(&self) -> bool {
        !matches!(self.file, File::Unneeded | File::Unread)
    }

    /// Returns the id of the file, once that is read.
    pub(crate) fn id(&self) -> Option<u64> {
        Some(self.id).filter(|it| *it != 0)
    }

    /// Returns whether the file was missing or damaged at the start.
    pub(crate) fn was_lost(&self) -> bool {
        self.was_lost
    }

    /// Returns a job that ends with the next read or write of the file, and tells its success.
    pub(crate) fn next_attempt(&mut self, runtime: &Runtime) -> Job<bool> {
        let job = runtime.delegate();
        self.waiters.push(job.id());
        job
    }

    /// Returns the writes of a stream that are not released, with their lease.
    pub(crate) fn writes_of(&self, owner: u64) -> Option<(u64, Vec<Vec<u8>>)> {
        let leased = self.leases.get(&owner)?;
        let parts = leased.writes.iter().map(|it| it.part.to_bytes());
        Some((leased.lease, parts.collect()))
    }

    /// Returns the lease that this process has given to a stream, and its end.
    pub(crate) fn lease_of(&self, owner: u64) -> Option<(u64, Nanos)> {
        // One of an earlier process can still be here if the file was unreadable for a while.
        let leased = self.leases.get(&owner).filter(|it| it.until > 0)?;
        Some((leased.lease, leased.until))
    }

    /// Returns a counter, which a stream sets to 1 while it writes to its own files.
    pub(crate) fn own_write_share(&self) -> Share {
        Share::new(&self.own_writes)
    }

    fn other_writes(&self) -> usize {
        let running = self.running.as_ref().map_or(0, |it| it.0);
        self.own_writes.get() as usize + self.next.len() + running
    }

    /// Returns whether a further write of a replica is one of many.
    pub(crate) fn is_crowded(&self, runtime: &Runtime) -> bool {
        1 + self.other_writes() >= runtime.scaled(CROWD)
    }

    /// Returns whether a small commit should come here, because others have just taken all disk
    /// threads. With fewer, waiting for the running write would take longer than a sync of its own.
    #[inline]
    pub(crate) fn wants_commits(&mut self, runtime: &Runtime) -> bool {
        let others = self.other_writes();
        if others > 0 && others >= runtime.scaled(DISK_THREADS_MAX) {
            self.need();
            self.crowded_until = runtime.now() + SECOND;
        }
        runtime.now() < self.crowded_until && self.id_for_lease().is_some()
    }

    /// Returns the id of the file for a new lease. If the disk lacks it, this asks for
    /// a file instead.
    pub(crate) fn id_for_lease(&mut self) -> Option<u64> {
        if self.file == File::Missing && self.running.is_none() {
            self.replace_at.get_or_insert(0);
        }
        (self.file == File::Present).then_some(self.id)
    }

    /// Returns whether the log can take a write of so many bytes from a stream.
    pub(crate) fn has_room_for(&self, owner: u64, bytes: usize, runtime: &Runtime) -> bool {
        let capacity_max = Self::capacity_max(runtime);
        let capacity = self.ring.map_or(capacity_max, |it| it.capacity());
        matches!(self.file, File::Missing | File::Present)
            && self.bytes + bytes <= capacity / 2
            && capacity >= capacity_max / SMALL_RING_DIVISOR
            && self
                .barred
                .get(&owner)
                .is_none_or(|it| *it <= runtime.now())
    }

    /// Starts or prolongs a lease, which the own files of the stream name.
    pub(crate) fn prolong(&mut self, owner: u64, lease: u64, now: Nanos) {
        let leased = self.leases.entry(owner).or_default();
        assert!(
            leased.writes.is_empty() || leased.lease == lease,
            "a stream has one lease"
        );
        leased.lease = lease;
        leased.until = now + LEASE_TIME;
    }

    /// Returns the time at which a further stream may take its unused lease out of its journal.
    pub(crate) fn queue_return(&mut self, now: Nanos) -> Nanos {
        self.returned_at = self.returned_at.max(now) + RETURN_PERIOD;
        self.returned_at
    }

    /// Queues the write of a replica that has a lease.
    pub(crate) fn push(&mut self, write: Logged) {
        self.bytes += write.bytes();
        self.next.push(Queued {
            write,
            commit: None,
        });
    }

    /// Queues a commit whose records are `write`.
    pub(crate) fn push_commit(
        &mut self,
        write: Logged,
        commit: Commit,
        runtime: &Runtime,
    ) -> Job<Outcome> {
        let job = runtime.delegate();
        self.prolong(write.owner, write.lease, runtime.now());
        self.bytes += write.bytes();
        self.next.push(Queued {
            write,
            commit: Some((job.id(), commit)),
        });
        job
    }

    /// Notes that the own files of a stream have all of its writes, or that it is deleted.
    pub(crate) fn release(&mut self, owner: u64) {
        if let Some(leased) = self
            .leases
            .remove(&owner)
            .filter(|it| !it.writes.is_empty())
        {
            self.bytes -= leased.writes.iter().map(Logged::bytes).sum::<usize>();
            self.stale.insert(owner);
        }
    }

    /// Lets the stale writes of a stream that has ended leave the disk soon.
    pub(crate) fn forget(&mut self, owner: u64, now: Nanos) {
        if self.stale.contains(&owner) {
            self.replace_at.get_or_insert(now + LEASE_TIME);
        }
    }

    /// Returns whether the file has no stale write of a stream that is open. Otherwise it is
    /// replaced soon.
    ///
    /// That writes all leases again. The stream therefore stays away for a while, so that its next
    /// erasures cost the others nothing.
    pub(crate) fn clean(&mut self, owner: u64, runtime: &Runtime) -> bool {
        if self.lease_of(owner).is_none() {
            self.release(owner);
        }
        if runtime.has_mutant(Mutant::ErasedMessageRepeated) {
            return true;
        } else if self.stale.contains(&owner) {
            self.barred.insert(owner, runtime.now() + LEASE_TIME);
            self.replace_at = Some(self.replace_at.unwrap_or(NEVER).min(self.cleaning_at));
            return false;
        }
        self.running.iter().all(|it| !it.1.contains(&owner))
    }

    /// Returns the streams whose leases have ended without a release.
    pub(crate) fn overdue(&self, now: Nanos) -> Vec<u64> {
        let overdue = self.leases.iter().filter(|it| it.1.until + SECOND < now);
        overdue.map(|it| *it.0).collect()
    }
}

/// What the owner of the jobs calls.
impl SharedLog {
    pub(crate) fn capacity_max(runtime: &Runtime) -> usize {
        runtime.scaled(RING_BYTES_MAX).max(RING_BYTES_MIN)
    }

    /// Returns whether no job is running or will be needed without a further call of a stream.
    #[inline]
    pub(crate) fn is_at_rest(&self) -> bool {
        matches!(self.file, File::Unneeded | File::Missing | File::Present)
            && self.ring.is_none()
            && self.replace_at.is_none()
            && self.leases.is_empty()
    }

    pub(crate) fn has_leases(&self) -> bool {
        !self.leases.is_empty()
    }

    /// Returns when the file is read next.
    pub(crate) fn read_due(&self) -> Nanos {
        match self.file {
            File::Unread | File::Unreadable => self.retry_at,
            _ => NEVER,
        }
    }

    /// Starts from the content of the file, which is `None` if there is no file.
    pub(crate) fn end_read(&mut self, content: Option<SharedContent>, runtime: &Runtime) {
        // This mends what recovery has tolerated.
        self.replace_at = content.is_some().then_some(0);
        self.was_lost = content.as_ref().is_none_or(|it| it.id.is_none());
        let SharedContent { id, parts } = content.unwrap_or_default();
        self.file = id.map_or(File::Missing, |_| File::Present);
        self.id = id.unwrap_or_else(|| runtime.random().max(1));
        for write in parts {
            if self
                .leases
                .get(&write.owner)
                .is_some_and(|it| it.lease != write.lease)
            {
                self.release(write.owner);
            }
            self.bytes += write.bytes();
            let leased = self.leases.entry(write.owner).or_default();
            leased.lease = write.lease;
            leased.writes.push(write);
        }
    }

    /// Notes that the file cannot be read. Streams without a lease can do without it.
    pub(crate) fn fail_read(&mut self, now: Nanos) {
        self.file = File::Unreadable;
        self.retry_at = now + RETRY_DELAY;
    }

    /// Returns the ids of the jobs that have waited for the attempt that has just ended.
    pub(crate) fn take_waiters(&mut self) -> Vec<u64> {
        std::mem::take(&mut self.waiters)
    }

    /// Returns when the next write starts. With `wants_space`, a ring goes as soon as it is unused.
    pub(crate) fn write_due(&self, wants_space: bool) -> Nanos {
        let unused_until = match self.ring {
            _ if !self.next.is_empty() => return 0,
            Some(_) if self.bytes == 0 && wants_space => 0,
            Some(_) if self.bytes == 0 => self.written_at + IDLE_TIME,
            _ => NEVER,
        };
        unused_until
            .min(self.replace_at.unwrap_or(NEVER))
            .max(self.retry_at)
    }

    /// Returns the number of writes that wait.
    pub(crate) fn waiting(&self) -> usize {
        self.next.len()
    }

    /// Starts the write that is due. The caller must pass its result to
    /// [`end_write`](Self::end_write).
    pub(crate) fn begin_write(&mut self, runtime: &Runtime) -> SharedWrite {
        let new = std::mem::take(&mut self.next);
        let is_replaced = new.is_empty() || self.replace_at.is_some_and(|it| it <= runtime.now());
        let new_bytes = Ring::bytes_for(new.iter().map(|it| &it.write));
        let ring = self.ring.filter(|_| !is_replaced);
        let ring = ring.filter(|ring| {
            let old = self
                .leases
                .values()
                .filter(|it| it.is_in_the_way(ring, new_bytes));
            let writes = old.flat_map(|it| &it.writes);
            ring.has_room_for(Ring::bytes_for(
                writes.chain(new.iter().map(|it| &it.write)),
            ))
        });
        let position = ring.map_or(0, |it| it.end());
        for queued in &new {
            let leased = self.leases.get_mut(&queued.write.owner);
            leased
                .expect("a write has a lease")
                .position
                .get_or_insert(position);
        }
        let mut kept = Vec::new();
        let mut start = position;
        for leased in self.leases.values_mut() {
            if ring.is_none_or(|ring| leased.is_in_the_way(&ring, new_bytes)) {
                if ring.is_none() || !runtime.has_mutant(Mutant::ReusedBeforeCheckpoint) {
                    kept.extend_from_slice(&leased.writes);
                }
                if leased.position.is_some() || !leased.writes.is_empty() {
                    leased.position = Some(position);
                }
            }
            start = start.min(leased.position.unwrap_or(position));
        }
        let mut cleaned = BTreeSet::new();
        if ring.is_none() {
            self.replace_at = None;
            cleaned = std::mem::take(&mut self.stale);
        } else if !kept.is_empty() {
            runtime.reach(Rule::CarriedOver);
        }
        self.running = Some((new.len(), cleaned));
        self.written_at = runtime.now();
        SharedWrite {
            place: ring.map(|it| (it, start)),
            kept,
            new,
        }
    }

    /// Ends the running write, and returns the streams whose stale writes it has dropped.
    ///
    /// `ring` is `Err` after a failure, and `Ok(None)` for an empty file. Each of the `new` writes
    /// tells whether the job has passed it to the file.
    pub(crate) fn end_write(
        &mut self,
        ring: Result<Option<Ring>, ()>,
        new: Vec<(Logged, bool)>,
        now: Nanos,
    ) -> BTreeSet<u64> {
        let (_, mut cleaned) = self.running.take().expect("a write runs");
        for (write, is_written) in new {
            match self.leases.get_mut(&write.owner) {
                Some(leased) if is_written && ring.is_ok() => leased.writes.push(write),
                _ => {
                    self.bytes -= write.bytes();
                    self.stale.extend(is_written.then_some(write.owner));
                }
            }
        }
        if !cleaned.is_empty() {
            let pause = CLEANING_PAUSE_FACTOR * (now - self.written_at);
            self.cleaning_at = now + pause.min(CLEANING_PAUSE_MAX);
            self.barred.retain(|_, until| now < *until);
        }
        self.ring = ring.unwrap_or_default();
        self.file = ring.map_or(File::Failed, |_| File::Present);
        if ring.is_err() {
            self.stale.append(&mut cleaned);
            self.replace_at = Some(0);
            self.retry_at = now + RETRY_DELAY;
        }
        cleaned
    }
}

impl Leased {
    /// Returns whether the ring will soon need the place of the first write, after so many further
    /// `bytes`. The write after that must still fit before it.
    fn is_in_the_way(&self, ring: &Ring, bytes: usize) -> bool {
        let distance = self
            .position
            .map_or(0, |it| (ring.end() - it) as usize + bytes);
        distance > ring.capacity() / 8 * 5
    }
}
