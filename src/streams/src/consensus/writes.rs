//! The writes of a log, and the messages that wait for their syncs. One write runs at a time.

use raft::eraftpb::{HardState, Message};

use super::entries::Entries;
use super::log::{Log, LogFile};
use crate::api::MILLISECOND;
use crate::format::LogPosition;
use crate::interface::Nanos;

/// Time between a failed write and the next one.
const RETRY_DELAY: Nanos = 500 * MILLISECOND;

/// Most messages that wait for one write. Raft repeats those that are dropped.
const HELD_MAX: usize = 256;

/// One write, and what follows its sync.
#[derive(Default)]
pub(super) struct Write {
    /// Lowest index of the new entries.
    first: Option<u64>,
    /// Whether it replaces the file.
    is_whole: bool,
    term: u64,
    /// The checkpoint at which the file starts afterwards.
    start: u64,
    /// Number of the last `Ready` that it completes.
    pub(super) ready: u64,
    pub(super) messages: Vec<Message>,
}

/// The running and the next write of a log.
pub(super) struct Writes {
    file: LogFile,
    /// The last checkpoint of the stream.
    checkpoint: LogPosition,
    next: Option<Write>,
    running: Option<Write>,
    /// Time of the next attempt, if the last write has failed.
    retry_at: Option<Nanos>,
    /// The term and the start of the file on the disk, once a write has succeeded.
    synced: Option<LogPosition>,
}

impl Writes {
    /// Starts with a write of the whole log, which mends what recovery has tolerated.
    pub(super) fn new(file: LogFile, checkpoint: LogPosition) -> Self {
        let mut writes = Self {
            file,
            checkpoint,
            next: None,
            running: None,
            retry_at: None,
            synced: None,
        };
        writes.start_at(checkpoint);
        writes
    }

    pub(super) fn checkpoint(&self) -> u64 {
        self.checkpoint.index
    }

    pub(super) fn synced_term(&self) -> Option<u64> {
        self.synced.map(|it| it.term)
    }

    /// Returns the index up to which the file on the disk has no entries.
    pub(super) fn synced_start(&self) -> u64 {
        self.synced.map_or(0, |it| it.index)
    }

    pub(super) fn is_idle(&self) -> bool {
        self.next.is_none() && self.running.is_none()
    }

    pub(super) fn has_failed(&self) -> bool {
        self.retry_at.is_some()
    }

    /// Lets the next write replace the file by the entries after a checkpoint.
    pub(super) fn start_at(&mut self, checkpoint: LogPosition) {
        self.checkpoint = checkpoint;
        self.next.get_or_insert_default().is_whole = true;
    }

    /// Demands a write of the term, the vote, and the entries from the index `first` on.
    pub(super) fn demand(&mut self, first: Option<u64>) {
        let next = self.next.get_or_insert_default();
        next.first = next.first.into_iter().chain(first).min();
    }

    /// Lets a `Ready` and its messages wait for all writes so far. Returns them if there is none.
    pub(super) fn hold(&mut self, ready: u64, messages: Vec<Message>) -> Option<Write> {
        let Some(last) = self.next.as_mut().or(self.running.as_mut()) else {
            return Some(Write {
                ready,
                messages,
                ..Write::default()
            });
        };
        // A message may confirm any earlier write, so it waits for the last one.
        last.ready = last.ready.max(ready);
        last.messages.extend(messages);
        last.messages
            .drain(..last.messages.len().saturating_sub(HELD_MAX));
        None
    }

    /// Starts the next write if it is due, and returns the file with the part for it.
    pub(super) fn begin(
        &mut self,
        replica: u64,
        state: HardState,
        entries: &Entries,
        now: Nanos,
    ) -> Option<(LogFile, Log)> {
        let mut write = self
            .next
            .take_if(|_| self.running.is_none() && self.retry_at <= Some(now))?;
        if write.is_whole {
            self.file.restart();
            write.first = Some(self.checkpoint.index + 1);
        }
        // Others rely on the vote of a term, and a restart on the entries up to the commit index.
        assert!(
            self.synced_term() <= Some(state.term),
            "the term never goes back"
        );
        assert!(
            state.commit <= entries.last(),
            "a log has its committed entries"
        );
        assert!(
            entries.start().index <= self.checkpoint.index,
            "memory has all entries after the checkpoint"
        );
        write.term = state.term;
        write.start = self.checkpoint.index;
        let entries = entries
            .range(write.first.unwrap_or(u64::MAX)..entries.last() + 1)
            .collect();
        self.running = Some(write);
        Some((
            self.file,
            Log {
                replica,
                start: self.checkpoint,
                state,
                entries,
                lease: None,
            },
        ))
    }

    /// Ends the running write, and returns it if it is synced. `None` stands for a failure.
    pub(super) fn end(&mut self, file: Option<LogFile>, now: Nanos) -> Option<Write> {
        let write = self.running.take()?;
        let Some(file) = file else {
            // The content of the file is unknown now, but memory has all of it.
            self.retry_at = Some(now + RETRY_DELAY);
            self.start_at(self.checkpoint);
            return self.hold(write.ready, write.messages);
        };
        self.file = file;
        self.retry_at = None;
        self.synced = Some(LogPosition {
            index: write.start,
            term: write.term,
        });
        Some(write)
    }
}
