//! List of the most recently closed connections, for monitoring.
//!
//! The memory of the list is limited, because clients choose the subjects in it. When the list is
//! full, the oldest connections first lose the list of their subjects. Then they are removed.

use std::collections::VecDeque;

use crate::allocation::allocated_bytes;
use crate::client::CloseReason;
use crate::engine::connections::Connection;
use crate::engine::context::Context;
use crate::engine::snapshot::ConnSnapshot;
use crate::interest::Interest;
use crate::meter::RECEIVER_WORK;

/// Memory limit for the closed connection history, in bytes. This is enough for 10 000 connections
/// with short names. It grows with a longer list.
const CLOSED_BYTES_MAX: usize = 3584 * 1024;
/// Number of connections for which [`CLOSED_BYTES_MAX`] is meant.
const USUAL_LEN: usize = 10_000;
/// Maximum total length of the subjects recorded per closed connection, in bytes. Any further
/// subjects are omitted.
const SUBJECT_BYTES_MAX: usize = 16 * 1024;
/// Maximum memory for the subjects of all closed connections, in bytes. It is a small part of
/// [`CLOSED_BYTES_MAX`], because the table of entries cannot reuse the memory of freed subjects.
const ALL_SUBJECT_BYTES_MAX: usize = 512 * 1024;
/// Maximum number of entries to allocate at once when the closed connection history grows.
const GROWTH_MAX: usize = 1024;
/// Delimiter between the stored subjects of a closed connection. It cannot occur in a subject.
const SEPARATOR: u8 = b' ';

/// Record of a closed connection, kept for the `/connz` endpoint.
#[derive(Debug)]
struct ClosedConnection {
    /// Final state of the connection, excluding its subject list.
    snapshot: ConnSnapshot,
    /// Subjects the connection was subscribed to, each terminated by [`SEPARATOR`].
    subjects: Box<[u8]>,
}

impl ClosedConnection {
    /// Returns the memory used by the strings of this closed connection, in bytes.
    fn text_bytes(&self) -> usize {
        let ConnSnapshot {
            name,
            lang,
            version,
            user,
            ..
        } = &self.snapshot;
        let mut bytes = allocated_bytes(self.subjects.len());
        for text in [name, lang, version, user] {
            bytes += allocated_bytes(text.len());
        }
        bytes
    }
}

/// Most recently closed connections, oldest first.
#[derive(Debug)]
pub(crate) struct ClosedConnections {
    entries: VecDeque<ClosedConnection>,
    /// Maximum number of entries.
    len_max: usize,
    /// Total memory used by the strings in all entries, in bytes.
    text_bytes: usize,
    /// Part of `text_bytes` that stores subjects.
    subject_bytes: usize,
    /// Number of entries at the start of the list whose subjects were dropped to free memory.
    trimmed: usize,
    /// Number of connections that were ever added, for each reason in [`CloseReason::ALL`].
    counts: [u64; CloseReason::ALL.len()],
}

impl ClosedConnections {
    pub(crate) fn new(len_max: usize) -> Self {
        ClosedConnections {
            entries: VecDeque::new(),
            len_max,
            text_bytes: 0,
            subject_bytes: 0,
            trimmed: 0,
            counts: [0; _],
        }
    }

    /// Changes the maximum number of entries.
    ///
    /// # Cost
    /// Linear in the number of removed entries.
    pub(super) fn set_len_max(&mut self, len_max: usize) {
        self.len_max = len_max;
        while self.entries.len() > len_max {
            self.remove_oldest();
        }
        self.entries.shrink_to(len_max);
    }

    pub(super) fn counts(&self) -> [u64; CloseReason::ALL.len()] {
        self.counts
    }

    /// Returns the newest `count` entries, and the newest `slow_count` slow consumers before them.
    ///
    /// # Cost
    /// Reads the reason of each entry, if there has been a slow consumer.
    pub(super) fn newest(&self, count: usize, slow_count: usize) -> Vec<ConnSnapshot> {
        let mut counts = CloseReason::ALL.iter().zip(self.counts);
        let has_slow = counts.any(|(reason, count)| reason.is_slow_consumer() && count > 0);
        let entries = self.entries.iter().rev().map(|entry| &entry.snapshot);
        let is_slow =
            |conn: &&ConnSnapshot| conn.stop.is_some_and(|(_, why)| why.is_slow_consumer());
        let slow = entries.clone().skip(count).filter(is_slow);
        let slow = slow.take(if has_slow { slow_count } else { 0 });
        entries.take(count).chain(slow).cloned().collect()
    }

    /// Records a closed connection with an empty subject list.
    pub(crate) fn push(&mut self, snapshot: ConnSnapshot) {
        self.push_with_subjects(snapshot, Box::default());
    }

    /// Records a closed connection, trimming or evicting the oldest entries to make room.
    ///
    /// # Cost
    /// Frees only as much memory as the new entry needs.
    fn push_with_subjects(&mut self, snapshot: ConnSnapshot, subjects: Box<[u8]>) {
        if let Some((_, reason)) = snapshot.stop {
            self.counts[reason as usize] += 1;
        }
        if self.len_max == 0 {
            return;
        }
        if self.entries.len() >= self.len_max {
            self.remove_oldest();
        }
        let len = self.entries.len();
        if len == self.entries.capacity() {
            // Doubling the capacity could exceed the maximum length, and the list would use all of
            // that memory over time.
            let more = len.clamp(16, GROWTH_MAX).min(self.len_max - len);
            self.entries.reserve_exact(more);
        }
        let entry = ClosedConnection { snapshot, subjects };
        self.text_bytes += entry.text_bytes();
        self.subject_bytes += allocated_bytes(entry.subjects.len());
        self.entries.push_back(entry);
        let bytes_max = CLOSED_BYTES_MAX.saturating_mul(self.len_max.div_ceil(USUAL_LEN));
        while self.bytes() > bytes_max || self.subject_bytes > ALL_SUBJECT_BYTES_MAX {
            self.free_some();
        }
    }

    /// Returns the memory of the list in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.entries.len() * size_of::<ClosedConnection>() + self.text_bytes
    }

    /// Frees memory by dropping the subjects of one closed connection. If all subjects have already
    /// been dropped, removes the oldest connection.
    fn free_some(&mut self) {
        match self.entries.get_mut(self.trimmed) {
            Some(entry) => {
                self.text_bytes -= allocated_bytes(entry.subjects.len());
                self.subject_bytes -= allocated_bytes(entry.subjects.len());
                entry.subjects = Box::default();
                self.trimmed += 1;
            }
            None => self.remove_oldest(),
        }
    }

    fn remove_oldest(&mut self) {
        if let Some(entry) = self.entries.pop_front() {
            self.text_bytes -= entry.text_bytes();
            self.subject_bytes -= allocated_bytes(entry.subjects.len());
            self.trimmed = self.trimmed.saturating_sub(1);
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns a copy of the entry at index `at` if it satisfies `is_wanted`.
    ///
    /// # Cost
    /// Copies at most [`SUBJECT_BYTES_MAX`] bytes of subjects.
    pub(crate) fn snapshot(
        &self,
        at: usize,
        with_subjects: bool,
        is_wanted: impl Fn(&ConnSnapshot) -> bool,
    ) -> Option<ConnSnapshot> {
        let entry = self
            .entries
            .get(at)
            .filter(|entry| is_wanted(&entry.snapshot))?;
        let subjects: &[u8] = if with_subjects { &entry.subjects } else { &[] };
        Some(ConnSnapshot {
            subjects: subjects
                .split_inclusive(|&byte| byte == SEPARATOR)
                .map(|subject| subject[..subject.len() - 1].into())
                .collect(),
            ..entry.snapshot.clone()
        })
    }
}

impl ClosedConnections {
    /// Adds a connection that has just ended, with the reason and the pending data that it had.
    pub(crate) fn record(
        &mut self,
        cx: &mut Context,
        connection: &Connection,
        interest: &Interest,
        (reason, pending_bytes): (CloseReason, usize),
    ) {
        let mut subjects = Vec::new();
        for id in interest.of_conn(&connection.subs) {
            let subject = interest.sub(id).subject();
            if subjects.len() + subject.len() >= SUBJECT_BYTES_MAX {
                break;
            }
            subjects.extend_from_slice(subject);
            subjects.push(SEPARATOR);
            cx.quota.charge(RECEIVER_WORK + subject.len());
        }
        let snapshot = ConnSnapshot {
            stop: Some((cx.now, reason)),
            pending_bytes: pending_bytes as u64,
            ..super::snapshot(connection, interest, 0)
        };
        // A copy of the exact size can reuse the memory of an older entry. Shrinking the buffer
        // would leave gaps.
        self.push_with_subjects(snapshot, subjects[..].into());
    }
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};

    use super::*;
    use crate::time::Time;

    fn all(closed: &ClosedConnections) -> Vec<ConnSnapshot> {
        (0..)
            .map_while(|at| closed.snapshot(at, true, |_| true))
            .collect()
    }

    fn snapshot(cid: u64, name: &str) -> ConnSnapshot {
        ConnSnapshot {
            name: name.into(),
            ..ConnSnapshot::new(cid, IpAddr::V4(Ipv4Addr::LOCALHOST), 1, Time::ZERO)
        }
    }

    fn cids(closed: &ClosedConnections) -> Vec<u64> {
        let page = all(closed);
        page.iter().map(|entry| entry.cid).collect()
    }

    #[test]
    fn ten_thousand_short_connections_fit() {
        let mut closed = ClosedConnections::new(10_000);
        for cid in 0..10_003 {
            closed.push(ConnSnapshot {
                lang: "go".into(),
                version: "1.2.3".into(),
                ..snapshot(cid, "worker")
            });
        }
        assert!(cids(&closed).into_iter().eq(3..10_003));
        assert!(closed.entries.capacity() <= 10_000);
    }

    #[test]
    fn oldest_connections_lose_their_subjects_first() {
        let mut closed = ClosedConnections::new(1000);
        for cid in 0..1000 {
            let subjects = b"a ".repeat(SUBJECT_BYTES_MAX / 2);
            closed.push_with_subjects(snapshot(cid, "n"), subjects.into());
            assert!(closed.bytes() <= CLOSED_BYTES_MAX);
        }
        let page = all(&closed);
        assert_eq!(page.len(), 1000);
        let counts: Vec<usize> = page.iter().map(|entry| entry.subjects.len()).collect();
        let with_subjects = counts.iter().position(|&count| count > 0).unwrap();
        assert!(counts[with_subjects..].iter().all(|&n| n == 8192));
        assert_eq!(page.len() - with_subjects, 31, "31 lists fit into 512 KiB");
        // Long names cannot be dropped, so connections are removed.
        for cid in 1000..3000 {
            closed.push(snapshot(cid, &"n".repeat(4000)));
            assert!(closed.bytes() <= CLOSED_BYTES_MAX);
        }
        assert!((700..900).contains(&closed.len()), "{}", closed.len());
        assert_eq!(cids(&closed).last(), Some(&2999));
        while closed.len() > 0 {
            closed.remove_oldest();
        }
        assert_eq!((closed.bytes(), closed.trimmed), (0, 0));
    }
}
