//! The writes of replicas in the shared log, and the version 1 of that file.
//!
//! The last write of a replica's own log can name a [`Lease`]. Its next own write repeats all that
//! it has written under that lease.

use std::io;
use std::sync::Arc;

use super::log::{Lease, Log, LogFile};
use super::outlook::group_name;
use crate::files::log::Step;
use crate::format::{Logged, Part, Reader, Salt, SharedContent, unknown};
use crate::interface::{Mutant, Rule};
use crate::runtime::Runtime;
use crate::services::SharedLog;

/// Reads a shared log that is no ring: an empty one, or one of an older server. It has the layout
/// of a replica's log, with one entry for each write.
pub(crate) fn read_plain(file: &[u8], runtime: &Runtime) -> io::Result<SharedContent> {
    let Some(log) = LogFile::new(Salt(0), runtime).recover(file, runtime)? else {
        return Ok(SharedContent::default());
    };
    let parts = log.entries.iter().map(|entry| {
        let reader = &mut Reader(&entry.data);
        Some(Logged {
            owner: reader.number()?,
            lease: reader.number()?,
            part: Arc::new(reader.0.to_vec()),
        })
    });
    Ok(SharedContent {
        id: Some(log.replica),
        parts: parts
            .collect::<Option<_>>()
            .ok_or_else(|| unknown("write of the shared log"))?,
    })
}

/// Returns a shared log without writes. Its id keeps the leases valid.
pub(crate) fn empty_file(id: u64, runtime: &Runtime) -> Vec<u8> {
    let log = Log {
        replica: id,
        ..Log::default()
    };
    match LogFile::new(Salt(0), runtime).write(&log).pop() {
        Some(Step::Replace(file)) => file,
        _ => unreachable!("the first write is the whole file"),
    }
}

/// Joins encoded writes into one. The inner `None` stands for no writes.
fn join(parts: &[Vec<u8>]) -> Option<Option<Log>> {
    let mut all = None::<Log>;
    for part in parts {
        all.get_or_insert_default()
            .join(Log::decode(&mut Reader(part))?);
    }
    Some(all)
}

/// Completes the recovered log of a group. Returns `None` if the writes of its lease are lost.
pub(super) fn complete(
    shared: &SharedLog,
    group: u64,
    mut log: Log,
    runtime: &Runtime,
) -> Option<Log> {
    let Some(lease) = log.lease.take() else {
        return Some(log);
    };
    if Some(lease.file) != shared.id() && !runtime.has_mutant(Mutant::SharedLossIgnored) {
        runtime.reach(Rule::RetireForSharedLog);
        log::warn!(
            "The group {} has lost its last writes with the file shared/log",
            group_name(group)
        );
        return None;
    }
    if let Some((_, parts)) = shared.writes_of(group).filter(|it| it.0 == lease.id)
        && let Some(writes) = join(&parts)?
    {
        runtime.reach(Rule::SharedRecovery);
        log.apply(writes)?;
    }
    Some(log)
}

/// Queues the write of a group in the shared log, or returns the part for its own `file`. Without
/// `may_share`, the group must not depend on the shared log.
pub(crate) fn offer(
    shared: &mut SharedLog,
    group: u64,
    file: &LogFile,
    mut part: Log,
    may_share: bool,
    runtime: &Runtime,
) -> Option<Log> {
    let now = runtime.now();
    let bytes = part.bytes();
    let may_share = may_share && shared.has_room_for(group, bytes, runtime);
    // Large writes would wait for each other there, and take their time for the bytes anyway.
    let gains = !part.entries.is_empty() && !file.is_large(bytes) && shared.is_crowded(runtime);
    if let Some((lease, until)) = shared.lease_of(group).filter(|_| !file.is_new()) {
        if may_share && now < until {
            if gains {
                shared.prolong(group, lease, now);
            }
            shared.push(Logged {
                owner: group,
                lease,
                part: Arc::new(part),
            });
            return None;
        }
        let parts = shared.writes_of(group).unwrap_or_default().1;
        if let Some(mut all) = join(&parts).expect("this process has encoded the writes") {
            all.join(part);
            part = all;
        }
    }
    if may_share && gains {
        part.lease = shared.id_for_lease().map(|file| Lease {
            file,
            id: runtime.random(),
        });
    }
    Some(part)
}

/// Notes that the own log of a group has all of its writes, and names this `lease`.
pub(crate) fn end_own_write(
    shared: &mut SharedLog,
    group: u64,
    lease: Option<Lease>,
    runtime: &Runtime,
) {
    shared.release(group);
    if let Some(lease) = lease {
        shared.prolong(group, lease.id, runtime.now());
    }
}

#[cfg(test)]
mod tests {
    use raft::eraftpb::Entry;

    use super::*;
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
        let old = Logged {
            owner: 1,
            lease: 1,
            part: Arc::new(part(7)),
        };
        shared.end_read(
            Some(SharedContent {
                id: Some(1),
                parts: vec![old],
            }),
            runtime,
        );
        assert_eq!(
            offer(&mut shared, 1, &own, part(9), true, runtime),
            Some(part(9))
        );
    }
}
