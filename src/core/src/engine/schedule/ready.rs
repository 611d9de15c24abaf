//! Queues of the connections that have input to handle.

use std::collections::VecDeque;
use std::mem;

use super::policy::{
    QUIET_BYTES_MAX, QUIET_CLIENTS_TIME, READ_BYTES, READ_BYTES_ALONE, READ_BYTES_BESIDE_QUIET,
    SMALL_READS_TIME,
};
use crate::engine::refs::ConnRef;
use crate::time::Time;

/// Queue in which a connection waits for its turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Class {
    /// The connection is established and was idle.
    Quiet,
    /// Nothing has been read from the connection yet. Thousands of clients that reconnect therefore
    /// do not delay the established ones.
    New,
    /// The connection has input left from an earlier turn.
    Busy,
}

/// Whether a connection is in the [`ReadyQueue`], which it can be only once.
#[derive(Debug, Default)]
pub(crate) struct ReadyMark(bool);

impl ReadyMark {
    #[inline]
    pub(crate) fn is_set(&self) -> bool {
        self.0
    }

    /// Records that the connection was taken from its queue.
    #[inline]
    pub(crate) fn clear(&mut self) {
        self.0 = false;
    }
}

/// Connections with input to handle, and what is known about quiet clients.
#[derive(Debug, Default)]
pub(crate) struct ReadyQueue {
    /// One queue for each [`Class`], oldest first.
    queues: [VecDeque<ConnRef>; 3],
    /// Number of entries in all queues.
    len: usize,
    small_reads_until: Time,
    quiet_clients_until: Time,
}

impl ReadyQueue {
    /// Queues a connection, unless it is already in a queue.
    #[inline]
    pub(crate) fn push(&mut self, class: Class, conn: ConnRef, mark: &mut ReadyMark) {
        if !mem::replace(&mut mark.0, true) {
            self.queues[class as usize].push_back(conn);
            self.len += 1;
        }
    }

    /// Takes the next connection of a class. The caller must then clear its mark.
    #[inline]
    pub(crate) fn pop(&mut self, class: Class) -> Option<ConnRef> {
        let conn = self.queues[class as usize].pop_front()?;
        self.len -= 1;
        Some(conn)
    }

    #[inline]
    pub(crate) fn len(&self, class: Class) -> usize {
        self.queues[class as usize].len()
    }

    /// Returns the number of connections that were idle before their present input.
    #[inline]
    pub(crate) fn idle_len(&self) -> usize {
        self.len - self.len(Class::Busy)
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Removes the connections that `is_wanted` refuses.
    ///
    /// # Cost
    /// Linear in the length of the queues.
    pub(crate) fn retain(&mut self, is_wanted: impl Fn(ConnRef) -> bool) {
        for queue in &mut self.queues {
            queue.retain(|&conn| is_wanted(conn));
        }
        self.len = self.queues.iter().map(VecDeque::len).sum();
    }

    /// Returns the connections in all queues, for consistency checks.
    pub(crate) fn iter(&self) -> impl Iterator<Item = ConnRef> {
        self.queues.iter().flatten().copied()
    }

    /// Returns how many bytes to read from the next connection.
    #[inline]
    pub(crate) fn read_bytes(&self, now: Time) -> usize {
        if now < self.small_reads_until {
            READ_BYTES_BESIDE_QUIET
        } else if self.is_empty() {
            READ_BYTES_ALONE
        } else {
            READ_BYTES
        }
    }

    /// Records the input of the idle connections of a turn. Returns whether it was quiet, so that
    /// its senders probably wait for a response.
    #[inline]
    pub(crate) fn record_input(&mut self, bytes: usize, now: Time) -> bool {
        let is_quiet = (1..=QUIET_BYTES_MAX).contains(&bytes);
        if is_quiet {
            self.quiet_clients_until = now + QUIET_CLIENTS_TIME;
        }
        is_quiet
    }

    /// Limits busy connections to small reads for a short time, because others wait for responses.
    #[inline]
    pub(crate) fn shorten_reads(&mut self, now: Time) {
        self.small_reads_until = now + SMALL_READS_TIME;
    }

    #[inline]
    pub(crate) fn has_quiet_clients(&self, now: Time) -> bool {
        now < self.quiet_clients_until
    }
}
