//! Answering the request of another replica for records.

use super::home::Home;
use super::mail::{Fetch, Purpose, Supply};
use crate::contents::Contents;
use crate::format::{FileKind, Record, Runs, SEGMENT_BYTES, Salt, Version, put};
use crate::replicator::Replicator;
use crate::runtime::Runtime;
use crate::store::Fault;

/// Most bytes of records and snapshot in the answer to a small request.
const SMALL_BYTES: usize = 64 << 10;

/// Returns the encoded answer, unless this replica cannot give one. The contents must have no
/// uncommitted changes.
pub(super) async fn answer(
    fetch: &Fetch,
    contents: &mut Contents,
    replicator: &mut Replicator,
    home: &Home,
) -> Result<Option<Vec<u8>>, Fault> {
    let label = fetch.label;
    let is_catch_up = label.purpose == Purpose::CatchUp;
    if is_catch_up
        && !(home.group.borrow().is_leader()
            && replicator.applied().is_some()
            && replicator.holes().is_empty())
    {
        return Ok(None);
    }
    let bytes_max = home.runtime().scaled(if label.is_large {
        SEGMENT_BYTES
    } else {
        SMALL_BYTES
    });
    let mut records = Vec::new();
    let mut is_complete = read(
        &fetch.wanted,
        bytes_max,
        contents,
        (home.runtime(), home.directory.salt()),
        &mut records,
    )
    .await?;
    let mut snapshot = Vec::new();
    if fetch.wanted.is_empty() {
        // The contents may have removals that are not committed.
        let journal = replicator.settled();
        let first = journal.expected.iter().next();
        put(&mut snapshot, first.map_or(journal.mark + 1, |it| it.start));
    } else if is_complete && is_catch_up {
        snapshot = FileKind::Journal.head(Version::Three);
        snapshot.extend(
            replicator
                .settled()
                .snapshot(usize::MAX)
                .record(1, home.directory.salt()),
        );
    }
    if !label.is_large && records.len() + snapshot.len() >= bytes_max {
        is_complete = false;
        records.clear();
        snapshot.clear();
    }
    let ledger = replicator.ledger();
    let supply = Supply {
        label,
        place: ledger.place().clone(),
        lineage: ledger.lineage().clone(),
        term: home.group.borrow().term(),
        mark: ledger.journal().mark,
        bytes: contents.store().bytes(),
        is_serving: replicator.leads(),
        has_unapplied: replicator
            .applied()
            .is_some_and(|it| it < home.group.borrow().last()),
        is_complete,
        snapshot: &snapshot,
        records: &records,
    };
    Ok(Some(supply.encode()))
}

/// Appends wanted records until `out` has `bytes_max` bytes. Returns whether none is left.
pub(super) async fn read(
    wanted: &Runs,
    bytes_max: usize,
    contents: &mut Contents,
    (runtime, salt): (&Runtime, Salt),
    out: &mut Vec<u8>,
) -> Result<bool, Fault> {
    let store = contents.search();
    for mut run in wanted.iter() {
        while let Some(entry) = store.scan(run.start..=run.end - 1, 1, |_, _| true).await? {
            if out.len() >= bytes_max {
                return Ok(false);
            }
            let record = store.read(&entry).await?;
            Record {
                flags: record.flags.plain(),
                ..record
            }
            .encode(salt, out);
            run.start = entry.sequence + 1;
            runtime.pace(20 + entry.length as usize / 32).await;
        }
    }
    Ok(true)
}
