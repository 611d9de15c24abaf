//! The entries in memory, which are the storage of the library.
//!
//! All entries after the checkpoint are here, so only a start reads the log. Earlier ones stay for
//! followers that lag, as long as the groups of this member together have room for them.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;
use std::rc::Rc;

use raft::eraftpb::{ConfState, Entry, Snapshot};
use raft::{GetEntriesContext, RaftState, Storage, StorageError};

use super::beats::Beats;
use super::log::Log;

use crate::format::{LogPosition, Membership};
use crate::runtime::Share;

/// What all groups of a member have in memory together.
#[derive(Clone, Default)]
pub(crate) struct Memory {
    pub(crate) beats: Rc<RefCell<Beats>>,
    /// Bytes of their entries.
    pub(super) cached: Rc<Cell<u64>>,
    /// The part that is committed, and waits for a checkpoint.
    pub(super) unsaved: Rc<Cell<u64>>,
}

impl Memory {
    pub(crate) fn unsaved_bytes(&self) -> u64 {
        self.unsaved.get()
    }
}

/// Consecutive entries of one replica.
pub(super) struct Entries {
    initial: RaftState,
    /// The entry before the first one in `list`.
    start: LogPosition,
    /// The entries, each with the bytes of all earlier ones.
    list: VecDeque<(u64, Entry)>,
    /// Bytes of all entries so far.
    total_bytes: u64,
    cached: Share,
    /// The followers that have needed an entry that is gone.
    behind: RefCell<BTreeSet<u64>>,
}

fn bytes_of(entry: &Entry) -> u64 {
    (size_of::<Entry>() + entry.data.len() + entry.context.len()) as u64
}

impl Entries {
    pub(super) fn new(log: Log, members: &Membership, cached: Share) -> Self {
        let ids = |is_voter| {
            members
                .0
                .iter()
                .filter(move |it| it.is_voter == is_voter)
                .map(|it| it.replica)
        };
        let mut entries = Self {
            initial: RaftState::new(log.state, ConfState::from((ids(true), ids(false)))),
            start: log.start,
            list: VecDeque::new(),
            total_bytes: 0,
            cached,
            behind: RefCell::default(),
        };
        entries.append(log.entries);
        entries
    }

    pub(super) fn start(&self) -> LogPosition {
        self.start
    }

    pub(super) fn last(&self) -> u64 {
        self.start.index + self.list.len() as u64
    }

    pub(super) fn get(&self, index: u64) -> Option<&Entry> {
        self.list
            .get(index.checked_sub(self.start.index + 1)? as usize)
            .map(|it| &it.1)
    }

    pub(super) fn range(&self, indexes: Range<u64>) -> impl Iterator<Item = Entry> {
        indexes.map_while(|index| self.get(index).cloned())
    }

    /// Returns the bytes of the entries after an index.
    pub(super) fn bytes_after(&self, index: u64) -> u64 {
        let next = self
            .list
            .get(index.saturating_sub(self.start.index) as usize);
        next.map_or(0, |(before, _)| self.total_bytes - before)
    }

    /// Returns the bytes of the entries of all groups.
    pub(super) fn all_bytes(&self) -> u64 {
        self.cached.own() + self.cached.others()
    }

    /// Adds entries, which replace those from their first index on.
    pub(super) fn append(&mut self, entries: Vec<Entry>) {
        for entry in entries {
            assert!(
                (self.start.index..=self.last()).contains(&(entry.index - 1)),
                "a log has no gap"
            );
            self.total_bytes -= self.bytes_after(entry.index - 1);
            self.list
                .truncate((entry.index - 1 - self.start.index) as usize);
            let before = self.total_bytes;
            self.total_bytes += bytes_of(&entry);
            self.list.push_back((before, entry));
        }
        self.cached.set(self.bytes_after(0));
    }

    /// Drops entries up to an index while all groups together have over `bytes_max` bytes.
    pub(super) fn trim(&mut self, index: u64, bytes_max: u64) {
        while self.all_bytes() > bytes_max
            && let Some((_, first)) = self.list.pop_front_if(|it| it.1.index <= index)
        {
            self.start = LogPosition {
                index: first.index,
                term: first.term,
            };
            self.cached.set(self.bytes_after(0));
        }
        if self.list.len() < self.list.capacity() / 4 {
            self.list.shrink_to_fit();
        }
    }

    /// Returns the followers that have needed a snapshot since the last call.
    pub(super) fn take_behind(&self) -> BTreeSet<u64> {
        self.behind.take()
    }
}

impl Storage for Entries {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(self.initial.clone())
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        if low <= self.start.index {
            return Err(StorageError::Compacted.into());
        }
        let bytes_max = max_size.into().unwrap_or(u64::MAX);
        let fits = |it: &Entry| {
            it.index == low || self.bytes_after(low - 1) - self.bytes_after(it.index) <= bytes_max
        };
        Ok(self.range(low..high).take_while(fits).collect())
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        match self.get(index) {
            Some(entry) => Ok(entry.term),
            None if index == self.start.index => Ok(self.start.term),
            None if index < self.start.index => Err(StorageError::Compacted.into()),
            None => Err(StorageError::Unavailable.into()),
        }
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.start.index + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last())
    }

    /// Never has a snapshot. The follower fetches one by itself, so the library goes on probing it.
    fn snapshot(&self, _: u64, to: u64) -> raft::Result<Snapshot> {
        self.behind.borrow_mut().insert(to);
        Err(StorageError::SnapshotTemporarilyUnavailable.into())
    }
}
