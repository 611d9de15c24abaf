//! Queues of the connections that have input to handle or data to write.
//!
//! A connection is in each queue at most once. It carries a mark for each queue, which only this
//! module can change. A queue may also contain the key of a connection that has been released, so
//! the mark decides whether a key that leaves the queue counts.

use std::collections::{BTreeSet, VecDeque};
use std::mem;

use crate::interest::ConnKey;

/// Per-connection flags that record which queues contain the connection.
#[derive(Debug, Default)]
pub(crate) struct QueueMarks {
    is_ready: bool,
    is_dirty: bool,
}

impl QueueMarks {
    /// Returns whether the connection is queued for input processing.
    #[inline]
    pub(super) fn is_ready(&self) -> bool {
        self.is_ready
    }

    /// Marks the connection as removed from the [`ReadyQueue`].
    #[inline]
    pub(super) fn leave_ready(&mut self) {
        self.is_ready = false;
    }

    /// Marks the connection as removed from the [`WriteQueue`]. Returns `false` if the queue entry
    /// belonged to an earlier connection with the same key.
    #[inline]
    pub(super) fn leave_dirty(&mut self) -> bool {
        mem::take(&mut self.is_dirty)
    }
}

/// Connections with input to handle.
#[derive(Debug, Default)]
pub(super) struct ReadyQueue {
    /// Previously idle connections that have received input since the last turn.
    new: VecDeque<ConnKey>,
    /// Connections that still have input after being served. They are served round-robin.
    backlogged: VecDeque<ConnKey>,
}

impl ReadyQueue {
    /// Queues a previously idle connection. Does nothing if it is already queued.
    #[inline]
    pub(super) fn push_new(&mut self, key: ConnKey, marks: &mut QueueMarks) {
        if !mem::replace(&mut marks.is_ready, true) {
            self.new.push_back(key);
        }
    }

    /// Queues a connection that has input left. Does nothing if it is already queued.
    #[inline]
    pub(super) fn push_backlogged(&mut self, key: ConnKey, marks: &mut QueueMarks) {
        if !mem::replace(&mut marks.is_ready, true) {
            self.backlogged.push_back(key);
        }
    }

    /// Pops the next connection with new input. The caller must then call
    /// [`QueueMarks::leave_ready`].
    #[inline]
    pub(super) fn pop_new(&mut self) -> Option<ConnKey> {
        self.new.pop_front()
    }

    /// Pops the next connection with an input backlog. The caller must then call
    /// [`QueueMarks::leave_ready`].
    #[inline]
    pub(super) fn pop_backlogged(&mut self) -> Option<ConnKey> {
        self.backlogged.pop_front()
    }

    /// Drains the queue. The caller must call [`QueueMarks::leave_ready`] for each returned
    /// connection.
    pub(super) fn take_all(&mut self) -> VecDeque<ConnKey> {
        self.backlogged.append(&mut self.new);
        mem::take(&mut self.backlogged)
    }

    /// Returns the number of connections with new input.
    #[inline]
    pub(super) fn with_new_input(&self) -> usize {
        self.new.len()
    }

    /// Returns the number of connections with a backlog.
    #[inline]
    pub(super) fn backlogged(&self) -> usize {
        self.backlogged.len()
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.new.is_empty() && self.backlogged.is_empty()
    }
}

/// FIFO list of connection keys that keeps its allocation when emptied.
#[derive(Debug, Default)]
pub(super) struct KeyList {
    keys: VecDeque<ConnKey>,
}

impl KeyList {
    /// Appends a connection. Returns `false` and does nothing if it is already the last one.
    #[inline]
    pub(super) fn push(&mut self, key: ConnKey) -> bool {
        let is_new = self.keys.back() != Some(&key);
        if is_new {
            self.keys.push_back(key);
        }
        is_new
    }

    /// Removes the first connection.
    #[inline]
    pub(super) fn pop(&mut self) -> Option<ConnKey> {
        self.keys.pop_front()
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }
}

/// Connections with data to write.
#[derive(Debug, Default)]
pub(super) struct WriteQueue {
    /// Connections to flush at the end of the turn, oldest first.
    dirty: VecDeque<ConnKey>,
    /// Connections that return to `dirty` before the next end-of-turn flush.
    postponed: VecDeque<ConnKey>,
    /// Connections with a pending PONG. They are flushed first, so that a large fan-out does not
    /// delay the PONG.
    pub(super) urgent: KeyList,
    /// Connections with enough pending data to be flushed early.
    pub(super) large: KeyList,
    /// Connections that exceed `max_pending` and must be closed as slow consumers.
    pub(super) overfull: KeyList,
}

impl WriteQueue {
    /// Queues a connection for a write at the end of the turn. Returns `false` and does nothing if
    /// it is already queued.
    #[inline]
    pub(super) fn push(&mut self, key: ConnKey, marks: &mut QueueMarks) -> bool {
        if marks.is_dirty {
            return false;
        }
        marks.is_dirty = true;
        self.dirty.push_back(key);
        true
    }

    /// Returns the number of connections that are queued for a write.
    pub(super) fn len(&self) -> usize {
        self.dirty.len() + self.postponed.len()
    }

    /// Queues a connection that was just popped for the next end-of-turn flush.
    pub(super) fn postpone(&mut self, key: ConnKey, marks: &mut QueueMarks) {
        marks.is_dirty = true;
        self.postponed.push_back(key);
    }

    /// Makes the postponed connections part of the next flush.
    #[inline]
    pub(super) fn resume_postponed(&mut self) {
        if !self.postponed.is_empty() {
            self.dirty.append(&mut self.postponed);
        }
    }

    /// Returns whether connections other than the postponed ones wait for a write.
    #[inline]
    pub(super) fn has_dirty(&self) -> bool {
        !self.dirty.is_empty()
    }

    /// Begins the end-of-turn flush, which supersedes any pending early flushes. Returns the number
    /// of queued connections.
    #[inline]
    pub(super) fn begin_flush(&mut self) -> usize {
        self.large.keys.clear();
        self.dirty.len()
    }

    /// Pops the connection that has waited longest. The caller must then call
    /// [`QueueMarks::leave_dirty`].
    #[inline]
    pub(super) fn pop(&mut self) -> Option<ConnKey> {
        self.dirty.pop_front()
    }

    /// Returns whether any connection needs to be flushed or closed as a slow consumer.
    #[inline]
    pub(super) fn has_work(&self) -> bool {
        !(self.dirty.is_empty() && self.urgent.is_empty() && self.overfull.is_empty())
    }

    /// Returns `true` if no connections are queued for the end-of-turn flush.
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.dirty.is_empty() && self.postponed.is_empty()
    }
}

/// Asserts that every connection marked as queued is actually in the corresponding queue.
///
/// # Panics
/// If a connection is missing. The engine would never serve it again.
pub(super) fn check_marks<'a>(
    ready: &ReadyQueue,
    writes: &WriteQueue,
    connections: impl Iterator<Item = (ConnKey, &'a QueueMarks)>,
) {
    let ready: BTreeSet<_> = ready.new.iter().chain(&ready.backlogged).collect();
    let dirty: BTreeSet<_> = writes.dirty.iter().chain(&writes.postponed).collect();
    for (key, marks) in connections {
        assert!(
            !marks.is_ready || ready.contains(&key),
            "{key:?} is not queued for input"
        );
        assert!(
            !marks.is_dirty || dirty.contains(&key),
            "{key:?} is not queued for a write"
        );
    }
}
