//! List of the most recently closed connections, for monitoring.
//!
//! The memory of the list is limited, because clients choose the subjects in it. When the list is
//! full, the oldest connections first lose the list of their subjects. Then they are removed.

use std::collections::VecDeque;
use std::mem;

use crate::client::CloseReason;
use crate::engine::connections::Connection;
use crate::engine::context::Context;
use crate::engine::snapshot::ConnSnapshot;
use crate::interest::Interest;
use crate::meter::RECEIVER_WORK;
use crate::port::PortKind;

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
/// Delimiter between the stored strings of a closed connection. It cannot occur in UTF-8.
const TEXT_SEPARATOR: u8 = 0xff;

/// Record of a closed connection, kept for the `/connz` endpoint.
#[derive(Debug)]
struct ClosedConnection {
    /// Final state of the connection, without its strings and its subjects.
    snapshot: ConnSnapshot,
    /// Strings from [`texts_of`], each terminated by [`TEXT_SEPARATOR`].
    texts: Span,
    /// Subjects, each terminated by [`SEPARATOR`]. The span is empty after they were dropped.
    subjects: Span,
}

fn texts_of(snapshot: &mut ConnSnapshot) -> [&mut Box<str>; 4] {
    let ConnSnapshot {
        name,
        lang,
        version,
        user,
        ..
    } = snapshot;
    [name, lang, version, user]
}

/// Position and length in bytes of an item in a [`ByteQueue`].
#[derive(Clone, Copy, Debug, Default)]
struct Span {
    /// Number of bytes that were added before the item. It wraps around.
    at: u32,
    len: u32,
}

/// Queue of byte strings in one block of memory.
///
/// Small blocks that outlive their connections would leave gaps in the heap. These would add up to
/// 40 % to the memory of the list.
#[derive(Debug, Default)]
struct ByteQueue {
    bytes: VecDeque<u8>,
    /// Number of bytes that were ever removed. It wraps around.
    removed: u32,
}

impl ByteQueue {
    fn push(&mut self, item: &[u8]) -> Span {
        let len = self.bytes.len();
        let capacity = (len + item.len()).next_power_of_two();
        self.bytes.reserve_exact(capacity - len);
        self.bytes.extend(item);
        Span {
            at: self.removed.wrapping_add(len as u32),
            len: item.len() as u32,
        }
    }

    /// Removes an item, which must be the oldest or empty.
    fn remove(&mut self, span: Span) {
        self.bytes.drain(..span.len as usize);
        self.removed = self.removed.wrapping_add(span.len);
    }

    /// Returns the bytes of an item.
    ///
    /// # Cost
    /// Linear in the length of the item.
    fn copy(&self, span: Span) -> Vec<u8> {
        if span.len == 0 {
            return Vec::new();
        }
        let start = span.at.wrapping_sub(self.removed) as usize;
        let range = self.bytes.range(start..start + span.len as usize);
        range.copied().collect()
    }
}

/// Most recently closed connections, oldest first. Routes are only counted.
#[derive(Debug)]
pub(crate) struct ClosedConnections {
    entries: VecDeque<ClosedConnection>,
    /// Maximum number of entries.
    len_max: usize,
    texts: ByteQueue,
    subjects: ByteQueue,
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
            texts: ByteQueue::default(),
            subjects: ByteQueue::default(),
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
        let entries = self.entries.iter().rev();
        let is_slow = |entry: &&ClosedConnection| {
            let stop = entry.snapshot.stop;
            stop.is_some_and(|(_, why)| why.is_slow_consumer())
        };
        let slow = entries.clone().skip(count).filter(is_slow);
        let slow = slow.take(if has_slow { slow_count } else { 0 });
        let entries = entries.take(count).chain(slow);
        entries.map(|entry| self.with_texts(entry)).collect()
    }

    /// Returns the snapshot of an entry with its strings.
    ///
    /// # Cost
    /// Copies the four strings.
    fn with_texts(&self, entry: &ClosedConnection) -> ConnSnapshot {
        let (mut snapshot, bytes) = (entry.snapshot.clone(), self.texts.copy(entry.texts));
        let texts = bytes.split(|&byte| byte == TEXT_SEPARATOR);
        for (field, text) in texts_of(&mut snapshot).into_iter().zip(texts) {
            *field = String::from_utf8_lossy(text).into();
        }
        snapshot
    }

    /// Records a closed connection with an empty subject list.
    pub(crate) fn push(&mut self, snapshot: ConnSnapshot) {
        self.push_with_subjects(snapshot, &[]);
    }

    /// Records a closed connection, trimming or evicting the oldest entries to make room.
    ///
    /// # Cost
    /// Frees only as much memory as the new entry needs.
    fn push_with_subjects(&mut self, mut snapshot: ConnSnapshot, subjects: &[u8]) {
        if let Some((_, reason)) = snapshot.stop {
            self.counts[reason as usize] += 1;
        }
        if self.len_max == 0 || matches!(snapshot.kind, PortKind::Route | PortKind::Gateway) {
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
        while self.subjects.bytes.len() + subjects.len() > ALL_SUBJECT_BYTES_MAX {
            self.free_some();
        }
        let mut texts = Vec::new();
        for text in texts_of(&mut snapshot) {
            texts.extend_from_slice(mem::take(text).as_bytes());
            texts.push(TEXT_SEPARATOR);
        }
        self.entries.push_back(ClosedConnection {
            snapshot,
            texts: self.texts.push(&texts),
            subjects: self.subjects.push(subjects),
        });
        let bytes_max = CLOSED_BYTES_MAX.saturating_mul(self.len_max.div_ceil(USUAL_LEN));
        // A span has only 32 bits for its position.
        while self.bytes() > bytes_max.min(i32::MAX as usize) {
            self.free_some();
        }
    }

    /// Returns the memory of the list in bytes.
    pub(crate) fn bytes(&self) -> usize {
        let queued = self.texts.bytes.len() + self.subjects.bytes.len();
        self.entries.len() * size_of::<ClosedConnection>() + queued
    }

    /// Frees memory by dropping the subjects of one closed connection. If all subjects have already
    /// been dropped, removes the oldest connection.
    fn free_some(&mut self) {
        match self.entries.get_mut(self.trimmed) {
            Some(entry) => {
                self.subjects.remove(mem::take(&mut entry.subjects));
                self.trimmed += 1;
            }
            None => self.remove_oldest(),
        }
    }

    fn remove_oldest(&mut self) {
        if let Some(entry) = self.entries.pop_front() {
            self.texts.remove(entry.texts);
            self.subjects.remove(entry.subjects);
            self.trimmed = self.trimmed.saturating_sub(1);
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns a copy of the entry at index `at` if it satisfies `is_wanted`. That function gets
    /// the snapshot without its strings.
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
        let subjects = match with_subjects {
            true => self.subjects.copy(entry.subjects),
            false => Vec::new(),
        };
        Some(ConnSnapshot {
            subjects: subjects
                .split_inclusive(|&byte| byte == SEPARATOR)
                .map(|subject| subject[..subject.len() - 1].into())
                .collect(),
            ..self.with_texts(entry)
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
        if connection.is_attempt_to_hub() {
            return;
        }
        let mut subjects = Vec::new();
        for subject in super::subjects(connection, interest) {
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
        self.push_with_subjects(snapshot, &subjects);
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
    fn connections_keep_their_names_and_subjects_when_positions_wrap_around() {
        let mut closed = ClosedConnections::new(5);
        (closed.subjects.removed, closed.texts.removed) = (u32::MAX - 100, u32::MAX - 100);
        for cid in 0..200 {
            let subjects = format!("s{cid} ").repeat(cid % 4);
            let snapshot = snapshot(cid as u64, &format!("ÿ{cid}"));
            closed.push_with_subjects(snapshot, subjects.as_bytes());
            for ConnSnapshot {
                cid,
                name,
                subjects,
                ..
            } in all(&closed)
            {
                assert_eq!(*name, format!("ÿ{cid}"));
                let subject: Box<[u8]> = format!("s{cid}").as_bytes().into();
                assert_eq!(subjects, vec![subject; cid as usize % 4]);
            }
        }
    }

    #[test]
    fn oldest_connections_lose_their_subjects_first() {
        let mut closed = ClosedConnections::new(1000);
        for cid in 0..1000 {
            let subjects = b"a ".repeat(SUBJECT_BYTES_MAX / 2);
            closed.push_with_subjects(snapshot(cid, "n"), &subjects);
            assert!(closed.bytes() <= CLOSED_BYTES_MAX);
        }
        let page = all(&closed);
        assert_eq!(page.len(), 1000);
        let counts: Vec<usize> = page.iter().map(|entry| entry.subjects.len()).collect();
        let with_subjects = counts.iter().position(|&count| count > 0).unwrap();
        assert!(counts[with_subjects..].iter().all(|&n| n == 8192));
        assert_eq!(page.len() - with_subjects, 32, "32 lists fit into 512 KiB");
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
