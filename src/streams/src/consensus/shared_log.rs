//! The *shared log*, in which the busy replicas of a member share their syncs.
//!
//! The last write of a replica's own log can name a [`Lease`]. The next writes of that replica then
//! go here. Its next own write repeats them all, which makes them *stale*. Damage here therefore
//! retires only the replicas that have a lease.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use raft::eraftpb::Entry;

use super::log::{Lease, Log, LogFile};
use super::outlook::group_name;
use crate::api::SECOND;
use crate::format::{PAGE_BYTES, Reader, put_all, unknown};
use crate::interface::{Mutant, Nanos, Rule};
use crate::runtime::Runtime;

/// Number of writes at the same time from which replicas get leases. A disk does fewer in parallel.
const CROWD: usize = 5;
/// Bytes that one replica may have here. With more, a sync of its own costs little.
const LEASE_BYTES_MAX: usize = 128 << 10;
/// Bytes that all replicas may have here. The file is replaced when it has three times as many.
const BYTES_MAX: usize = 4 << 20;
/// Time for which a lease takes writes, and for which stale ones stay in the file.
const PERIOD: Nanos = 10 * SECOND;

/// The synced writes of one lease, joined into one.
#[derive(Default)]
struct Share {
    lease: u64,
    writes: Option<Log>,
    /// Bytes of these writes, and of one that is on its way.
    bytes: usize,
    /// The end of the lease, or 0 if it is from an earlier process.
    until: Nanos,
}

/// A write of the file.
#[derive(Default)]
struct Batch {
    /// The write of each group.
    parts: Vec<(u64, Log)>,
    /// The groups whose stale writes go, because the file is replaced.
    cleaned: BTreeSet<u64>,
}

/// The content and the writes of the shared log.
#[derive(Default)]
pub(crate) struct SharedLog {
    /// Random id of the file, which does not survive damage. It is 0 until the file is read.
    id: u64,
    /// The end of the file and its number of entries, once this process has written it without an
    /// error.
    end: Option<(LogFile, u64)>,
    has_read_error: bool,
    shares: BTreeMap<u64, Share>,
    bytes: usize,
    /// The groups with stale writes in the file.
    stale: BTreeSet<u64>,
    replace_at: Option<Nanos>,
    next: Batch,
    running: Option<(Batch, u64)>,
}

fn entry(group: u64, lease: u64, part: &Log) -> Entry {
    let mut data = Vec::with_capacity(part.bytes());
    put_all(&mut data, &[group, lease]);
    part.encode(&mut data);
    Entry {
        term: 1,
        data: data.into(),
        ..Entry::default()
    }
}

impl SharedLog {
    /// Notes that the file cannot be read. Logs without a lease can do without it.
    pub(crate) fn note_read_error(&mut self) {
        self.has_read_error = true;
    }

    /// Returns whether an attempt to read the file has ended.
    pub(super) fn is_tried(&self) -> bool {
        self.is_read() || self.has_read_error
    }

    pub(crate) fn is_read(&self) -> bool {
        self.id != 0
    }

    /// Starts from the `content` of the file. An error stands for a later format.
    pub(crate) fn read(
        &mut self,
        file: LogFile,
        content: &[u8],
        runtime: &Runtime,
    ) -> io::Result<()> {
        *self = Self::default();
        let log = file.recover(content, runtime)?;
        for entry in log.iter().flat_map(|it| &it.entries) {
            let reader = &mut Reader(&entry.data);
            let (group, lease, part) =
                (|| Some((reader.number()?, reader.number()?, Log::decode(reader)?)))()
                    .ok_or_else(|| unknown("write of the shared log"))?;
            let share = self.shares.entry(group).or_default();
            share.writes.take_if(|_| share.lease != lease);
            share.lease = lease;
            share.writes.get_or_insert_default().join(part);
        }
        if log.is_none() && !content.is_empty() {
            log::error!("JetStream replaces its damaged file shared/log");
        }
        self.id = log.map_or_else(|| runtime.random().max(1), |it| it.replica);
        // This mends what recovery has tolerated.
        self.replace_at = (!content.is_empty()).then_some(0);
        Ok(())
    }

    /// Completes the recovered log of a group. Returns `None` if the writes of its lease are lost.
    pub(super) fn complete(&self, group: u64, mut log: Log, runtime: &Runtime) -> Option<Log> {
        let Some(lease) = log.lease.take() else {
            return Some(log);
        };
        if lease.file != self.id && !runtime.has_mutant(Mutant::SharedLossIgnored) {
            runtime.reach(Rule::RetireForSharedLog);
            log::warn!(
                "The group {} has lost its last writes with the file shared/log",
                group_name(group)
            );
            return None;
        }
        if let Some(writes) = self
            .shares
            .get(&group)
            .filter(|it| it.lease == lease.id)
            .and_then(|it| it.writes.clone())
        {
            runtime.reach(Rule::SharedRecovery);
            log.apply(writes)?;
        }
        Some(log)
    }

    /// Takes the write of a group, or returns the part for its own `file`. `own_writes` other logs
    /// are being written. It is `None` if the group must not depend on this file.
    pub(crate) fn offer(
        &mut self,
        group: u64,
        file: &LogFile,
        mut part: Log,
        own_writes: Option<usize>,
        runtime: &Runtime,
    ) -> Option<Log> {
        let bytes = part.bytes();
        let [lease_max, all_max] =
            [LEASE_BYTES_MAX, BYTES_MAX].map(|it| runtime.scaled(it).max(PAGE_BYTES));
        let writes = 1
            + own_writes.unwrap_or(0)
            + self.next.parts.len()
            + self.running.as_ref().map_or(0, |it| it.0.parts.len());
        let wants_lease = own_writes.is_some()
            && writes >= runtime.scaled(CROWD)
            && !part.entries.is_empty()
            && bytes <= lease_max / 2;
        // A share of an earlier process is stale, because each replica starts with a write of its
        // whole log. It can still be here if the file was unreadable until after that write.
        let share = self.shares.get_mut(&group).filter(|it| it.until > 0);
        if let Some(share) = share.filter(|_| !file.is_new()) {
            if own_writes.is_some()
                && self.end.is_some()
                && runtime.now() < share.until
                && share.bytes + bytes <= lease_max
                && self.bytes + bytes <= all_max
            {
                share.bytes += bytes;
                self.bytes += bytes;
                self.next.parts.push((group, part));
                return None;
            } else if let Some(mut all) = share.writes.clone() {
                all.join(part);
                part = all;
            }
        }
        if wants_lease && self.end.is_some() {
            part.lease = Some(Lease {
                file: self.id,
                id: runtime.random(),
            });
        } else if wants_lease && self.running.is_none() && self.is_read() {
            self.replace_at.get_or_insert(0);
        }
        Some(part)
    }

    /// Notes that the own log of a group has all of its writes and names this `lease`, or that it
    /// is deleted.
    pub(crate) fn release(&mut self, group: u64, lease: Option<Lease>, now: Nanos) {
        if let Some(share) = self.shares.remove(&group) {
            self.bytes -= share.bytes;
            if share.writes.is_some() {
                self.stale.insert(group);
                self.replace_at.get_or_insert(now + PERIOD);
            }
        }
        self.shares.extend(lease.map(|it| {
            (
                group,
                Share {
                    lease: it.id,
                    until: now + PERIOD,
                    ..Share::default()
                },
            )
        }));
    }

    /// Returns the groups whose leases have ended without a further own write.
    pub(crate) fn overdue(&self, now: Nanos) -> Vec<u64> {
        self.shares
            .iter()
            .filter(|it| it.1.until + SECOND < now)
            .map(|it| *it.0)
            .collect()
    }

    /// Returns whether the file has no stale write of a group. Otherwise it is replaced at once.
    pub(super) fn clean(&mut self, group: u64) -> bool {
        if self.stale.contains(&group) {
            self.replace_at = Some(0);
            return false;
        }
        self.running.iter().all(|it| !it.0.cleaned.contains(&group))
    }

    /// Starts a write if one is due. It uses the `new` file if it replaces the old one.
    pub(crate) fn begin_write(
        &mut self,
        new: LogFile,
        runtime: &Runtime,
    ) -> Option<(LogFile, Log)> {
        let is_due = self.replace_at.is_some_and(|it| it <= runtime.now());
        if self.running.is_some() || (self.next.parts.is_empty() && !is_due) {
            return None;
        }
        let mut batch = std::mem::take(&mut self.next);
        let length_max = 3 * runtime.scaled(BYTES_MAX).max(PAGE_BYTES);
        let (file, count) = self
            .end
            .filter(|it| !is_due && it.0.written_bytes() < length_max)
            .unwrap_or((new, 0));
        let mut entries = Vec::new();
        if file.is_new() {
            self.replace_at = None;
            batch.cleaned = std::mem::take(&mut self.stale);
            entries.extend(
                self.shares
                    .iter()
                    .filter_map(|(group, it)| Some(entry(*group, it.lease, it.writes.as_ref()?))),
            );
        }
        entries.extend(
            batch
                .parts
                .iter()
                .map(|(group, part)| entry(*group, self.shares[group].lease, part)),
        );
        entries
            .iter_mut()
            .zip(count + 1..)
            .for_each(|(it, index)| it.index = index);
        self.running = Some((batch, count + entries.len() as u64));
        Some((
            file,
            Log {
                replica: self.id,
                entries,
                ..Log::default()
            },
        ))
    }

    /// Returns the groups whose stale writes the running write drops.
    pub(crate) fn being_cleaned(&self) -> Vec<u64> {
        self.running
            .iter()
            .flat_map(|it| &it.0.cleaned)
            .copied()
            .collect()
    }

    /// Ends the running write, and returns the groups that have waited for it. `None` stands for a
    /// failure.
    pub(crate) fn end_write(&mut self, file: Option<LogFile>, now: Nanos) -> Vec<u64> {
        let (batch, count) = self.running.take().expect("a write runs");
        let groups = Vec::from_iter(batch.parts.iter().map(|it| it.0));
        self.end = file.map(|it| (it, count));
        if file.is_none() {
            self.stale.extend(batch.cleaned.iter().chain(&groups));
            self.replace_at = Some(now + SECOND);
            return groups;
        }
        for (group, part) in batch.parts {
            self.shares
                .entry(group)
                .and_modify(|it| it.writes.get_or_insert_default().join(part));
        }
        groups
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::Salt;
    use crate::services::test_support::account_on;

    #[test]
    fn writes_that_are_read_late_do_not_return_to_the_own_log() {
        let account = account_on("n0", 1);
        let runtime = account.runtime();
        let part = |index| Log {
            entries: vec![Entry {
                index,
                ..Entry::default()
            }],
            ..Log::default()
        };
        let mut own = LogFile::new(Salt::default(), runtime);
        own.write(&Log::default());
        let mut shared = SharedLog::default();
        let old = Share {
            writes: Some(part(7)),
            ..Share::default()
        };
        shared.shares.insert(1, old);
        assert_eq!(
            shared.offer(1, &own, part(9), Some(0), runtime),
            Some(part(9))
        );
    }
}
