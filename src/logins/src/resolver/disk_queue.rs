//! The order in which files are written and read. An account waits at most once for each.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;
use std::time::Duration;

use gnatsd_core::time::Time;

use super::interface::{DiskJob, File, Key};

/// Longest wait of a login or reload for the directory. A job that takes longer counts as hanging.
pub const DISK_TIMEOUT: Duration = Duration::from_secs(5);
/// Most writes in one job. Each has a sync, for which the reads of logins wait.
const WRITES_MAX: usize = 16;
/// Most failed reads that are remembered. Strangers can ask for any account.
const UNREADABLE_MAX: usize = 512;
/// Pause before failed writes and reads are tried again.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The work that the directory has not done yet. Changes and jobs are numbered from 1.
#[derive(Debug, Default)]
pub(super) struct DiskQueue {
    /// The accounts to write, each with the number of its oldest unwritten change.
    writes: VecDeque<(u64, Key)>,
    /// The accounts in `writes`.
    unwritten: BTreeSet<Key>,
    changes: u64,
    reads: BTreeSet<Key>,
    reads_all: bool,
    /// Start and writes of the running job.
    running: Option<(Time, Vec<(u64, Key)>)>,
    ended_jobs: u64,
    /// The accounts whose last writes have failed, with the reasons.
    failures: BTreeMap<Key, String>,
    /// The accounts whose last reads have failed, with the reasons.
    unreadable: BTreeMap<Key, String>,
    retry_at: Option<Time>,
}

impl DiskQueue {
    pub(super) fn write(&mut self, account: &Key) {
        self.changes += 1;
        if self.unwritten.insert(account.clone()) {
            self.writes.push_back((self.changes, account.clone()));
        }
    }

    /// Queues the read of a file. Returns the number of the job that will make it.
    pub(super) fn read(&mut self, account: &Key) -> u64 {
        self.reads.insert(account.clone());
        self.next_job()
    }

    /// Works like [`read`](Self::read) for all files, and for those of the `known` accounts.
    pub(super) fn read_all(&mut self, known: impl Iterator<Item = Key>) -> u64 {
        self.reads.extend(known);
        self.reads_all = true;
        self.next_job()
    }

    fn next_job(&self) -> u64 {
        self.ended_jobs + 1 + u64::from(self.running.is_some())
    }

    pub(super) fn read_count(&self) -> usize {
        self.reads.len()
    }

    pub(super) fn ended_jobs(&self) -> u64 {
        self.ended_jobs
    }

    pub(super) fn last_change(&self) -> u64 {
        self.changes
    }

    /// Returns whether each change up to this number is durable, or has a failure.
    pub(super) fn has_tried(&self, change: u64) -> bool {
        let mut open = self.running.iter().flat_map(|it| &it.1).chain(&self.writes);
        open.next().is_none_or(|oldest| oldest.0 > change)
    }

    pub(super) fn is_unwritten(&self, account: &str) -> bool {
        self.unwritten.contains(account)
    }

    pub(super) fn failures(&self) -> &BTreeMap<Key, String> {
        &self.failures
    }

    /// Returns the reason for a failed write or read.
    pub(super) fn error(&self) -> Option<&String> {
        self.failures
            .values()
            .chain(self.unreadable.values())
            .next()
    }

    pub(super) fn has_failed_read(&self, account: &str) -> bool {
        self.unreadable.contains_key(account)
    }

    /// Returns whether an account may have a file that cannot be read.
    pub(super) fn is_unreadable(&self, account: &str) -> bool {
        self.has_failed_read(account) || self.unreadable.len() == UNREADABLE_MAX
    }

    /// Notes the result of a read. Returns whether the one before it has failed.
    pub(super) fn end_read(&mut self, account: &Key, error: Option<&String>, now: Time) -> bool {
        let has_failed = self.unreadable.remove(account).is_some();
        if let Some(reason) = error.filter(|_| self.unreadable.len() < UNREADABLE_MAX) {
            self.unreadable.insert(account.clone(), reason.clone());
            self.retry_at.get_or_insert(now + RETRY_PAUSE);
        }
        has_failed
    }

    /// Stops repeating the failed write of an account, because its file has been replaced.
    pub(super) fn forget_failure(&mut self, account: &str) {
        self.failures.remove(account);
    }

    pub(super) fn busy_since(&self) -> Option<Time> {
        self.running.as_ref().map(|it| it.0)
    }

    /// Returns when [`start_job`](Self::start_job) has failed work to repeat.
    pub(super) fn retry_at(&self) -> Option<Time> {
        self.retry_at.filter(|_| self.running.is_none())
    }

    /// Returns the next job, unless one is running. `file` returns what an account must have.
    pub(super) fn start_job(
        &mut self,
        now: Time,
        file: impl Fn(&str) -> Option<File>,
    ) -> Option<DiskJob> {
        if self.running.is_some() {
            return None;
        }
        if self.retry_at.take_if(|at| *at <= now).is_some() {
            self.reads.extend(self.unreadable.keys().cloned());
            for account in Vec::from_iter(self.failures.keys().cloned()) {
                self.write(&account);
            }
        }
        if self.writes.is_empty() && self.reads.is_empty() && !self.reads_all {
            return None;
        }
        let writes = Vec::from_iter(self.writes.drain(..self.writes.len().min(WRITES_MAX)));
        for (_, account) in &writes {
            self.unwritten.remove(account);
        }
        let job = DiskJob {
            writes: writes
                .iter()
                .map(|it| (it.1.clone(), file(&it.1)))
                .collect(),
            reads: Vec::from_iter(mem::take(&mut self.reads)),
            reads_all: mem::take(&mut self.reads_all),
        };
        self.running = Some((now, writes));
        Some(job)
    }

    pub(super) fn end_job(&mut self, failures: Vec<(Key, String)>, now: Time) {
        for (_, account) in self.running.take().into_iter().flat_map(|it| it.1) {
            self.failures.remove(&account);
        }
        self.ended_jobs += 1;
        if !failures.is_empty() {
            self.retry_at = Some(now + RETRY_PAUSE);
        }
        self.failures.extend(failures);
    }
}
