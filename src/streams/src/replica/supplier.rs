//! Answering the request of another replica for records.

use std::collections::VecDeque;

use super::home::Home;
use super::mail::{Fetch, Purpose, Supply};
use crate::contents::Contents;
use crate::format::{FileKind, Record, Revision, Runs, SEGMENT_BYTES, Salt, Version, put};
use crate::interface::Member;
use crate::replicator::Replicator;
use crate::runtime::Runtime;
use crate::store::Fault;

/// Most bytes of records and snapshot in the answer to a small request.
const SMALL_BYTES: usize = 64 << 10;

/// Bytes of records that a leader reads for a large answer between two turns of its stream.
const STEP_BYTES: usize = 1 << 20;

/// A request, with the records that have been read for it.
pub(super) struct Draft {
    pub(super) member: Member,
    pub(super) fetch: Fetch,
    /// The wanted sequences behind the `records`.
    rest: Runs,
    records: Vec<u8>,
    /// The committed state before the first record was read.
    since: Revision,
}

impl Draft {
    pub(super) fn new(member: Member, fetch: Fetch, replicator: &Replicator) -> Self {
        Self {
            member,
            rest: fetch.wanted.clone(),
            fetch,
            records: Vec::new(),
            since: replicator.ledger().lineage().revision(),
        }
    }
}

/// The large answers for catch-ups that a leader reads in steps, so that its publishers do not wait
/// for a whole segment. They may have uncommitted records, so they end with the reign.
#[derive(Default)]
pub(super) struct Drafts(VecDeque<Draft>);

impl Drafts {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Queues a draft in place of that for an earlier request of its member.
    pub(super) fn add(&mut self, draft: Draft) {
        match self.0.iter_mut().find(|it| it.member == draft.member) {
            Some(old) if old.fetch.label.nonce == draft.fetch.label.nonce => {}
            Some(old) => *old = draft,
            None => self.0.push_back(draft),
        }
    }

    /// Reads further records for the first draft, and returns that once it has enough or all.
    pub(super) async fn advance(
        &mut self,
        contents: &mut Contents,
        home: &Home,
    ) -> Result<Option<Draft>, Fault> {
        let Some(draft) = self.0.front_mut() else {
            return Ok(None);
        };
        let runtime = home.runtime();
        let bytes_max = runtime.scaled(SEGMENT_BYTES);
        let step_end = bytes_max.min(draft.records.len() + runtime.scaled(STEP_BYTES));

        let has_all = read(
            &mut draft.rest,
            step_end,
            contents,
            runtime,
            home.directory.salt(),
            &mut draft.records,
        )
        .await?;
        Ok(self
            .0
            .pop_front_if(|it| has_all || it.records.len() >= bytes_max))
    }
}

/// Completes a draft, and returns the encoded answer, unless this replica cannot give one. The
/// contents must have no uncommitted changes.
pub(super) async fn answer(
    draft: Draft,
    contents: &mut Contents,
    replicator: &mut Replicator,
    home: &Home,
) -> Result<Option<Vec<u8>>, Fault> {
    let Draft {
        fetch,
        mut rest,
        mut records,
        since,
        ..
    } = draft;
    // The receiver takes the records for those of the present state, and would keep an erased one.
    if replicator.ledger().lineage().has_erased_since(since) {
        rest.clone_from(&fetch.wanted);
        records.clear();
    }
    let label = fetch.label;
    let salt = home.directory.salt();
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
    let runtime = home.runtime();
    let mut is_complete = read(&mut rest, bytes_max, contents, runtime, salt, &mut records).await?;
    let mut snapshot = Vec::new();
    if fetch.wanted.is_empty() {
        // The contents may have removals that are not committed.
        let journal = replicator.settled();
        let first = journal.expected.iter().next();
        put(&mut snapshot, first.map_or(journal.mark + 1, |it| it.start));
    } else if is_complete && is_catch_up {
        snapshot = settled_journal(replicator, salt);
    }
    if !label.is_large && records.len() + snapshot.len() >= bytes_max {
        is_complete = false;
        records.clear();
        snapshot.clear();
    }
    let ledger = replicator.ledger();
    let last = home.group.borrow().last();
    let supply = Supply {
        label,
        place: ledger.place().clone(),
        lineage: ledger.lineage().clone(),
        term: home.group.borrow().term(),
        mark: ledger.journal().mark,
        bytes: contents.store().bytes(),
        is_serving: replicator.leads(),
        has_unapplied: replicator.applied().is_some_and(|it| it < last),
        is_complete,
        snapshot: &snapshot,
        records: &records,
    };
    Ok(Some(supply.encode()))
}

/// Returns the file of a journal with the committed state.
fn settled_journal(replicator: &mut Replicator, salt: Salt) -> Vec<u8> {
    let mut file = FileKind::Journal.head(Version::Four);
    file.extend(replicator.settled().snapshot(usize::MAX).record(1, salt));
    file
}

/// Moves records from `wanted` to `out` until that has `bytes_max` bytes. Returns whether none is
/// left.
pub(super) async fn read(
    wanted: &mut Runs,
    bytes_max: usize,
    contents: &mut Contents,
    runtime: &Runtime,
    salt: Salt,
    out: &mut Vec<u8>,
) -> Result<bool, Fault> {
    let store = contents.search();
    let mut next = 0;
    let mut has_all = true;
    'runs: for run in wanted.iter() {
        while let Some(entry) = store
            .scan(run.start.max(next)..=run.end - 1, 1, |_, _| true)
            .await?
        {
            if out.len() >= bytes_max {
                has_all = false;
                break 'runs;
            }
            let record = store.read(&entry).await?;
            Record {
                flags: record.flags.plain(),
                ..record
            }
            .encode(salt, out);
            next = entry.sequence + 1;
            runtime.pace(20 + entry.length as usize / 32).await;
        }
    }
    *wanted = wanted.without(&Runs::from(0..next));
    Ok(has_all)
}
