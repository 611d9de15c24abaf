//! Numbers of open client connections, which the acceptor and the shards keep together, and their
//! limit.

use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use gnatsd_core::port::PortKind;

/// Per-shard counts of open connections. The acceptor increments them, and the shards decrement
/// them.
///
/// What connects to the WebSocket port is no client until its handshake has ended. Such a socket
/// counts for the load of its shard, but it cannot keep a client out.
#[derive(Debug)]
pub struct OpenCounts {
    pub(super) shards: Vec<AtomicUsize>,
    /// Number of those connections that are in their WebSocket handshake.
    upgrading: AtomicUsize,
    /// Maximum number of open connections across all shards.
    max: AtomicUsize,
    /// Held while a connection is admitted, so that two acceptors cannot both take the last place.
    admission: Mutex<()>,
}

impl OpenCounts {
    /// Creates one counter per shard, with no connection limit.
    pub fn new(shards: usize) -> Self {
        OpenCounts {
            shards: (0..shards).map(|_| AtomicUsize::new(0)).collect(),
            upgrading: AtomicUsize::new(0),
            max: AtomicUsize::new(usize::MAX),
            admission: Mutex::new(()),
        }
    }

    /// Sets the maximum number of open connections.
    pub fn set_max(&self, max: usize) {
        self.max.store(max, Ordering::Relaxed);
    }

    /// Chooses the shard for a new connection, and counts the connection unless the limit has been
    /// reached. Returns the shard, and whether the connection was counted.
    pub(super) fn admit(&self, kind: PortKind) -> (usize, bool) {
        let _admission = self.admission.lock();
        let shard = self.least_loaded();
        if kind != PortKind::WebSocket {
            return (shard, self.add_client(shard));
        }
        let is_counted = self.total() < self.max.load(Ordering::Relaxed);
        if is_counted && let Some(count) = self.shards.get(shard) {
            count.fetch_add(1, Ordering::Relaxed);
            self.upgrading.fetch_add(1, Ordering::Relaxed);
        }
        (shard, is_counted)
    }

    /// Records the end of a WebSocket handshake, which was counted at its start if `was_counted`.
    /// Returns whether the connection now counts as a client. That is the case if it `is_open` and
    /// the limit allows it.
    pub fn end_upgrade(&self, shard: usize, was_counted: bool, is_open: bool) -> bool {
        let _admission = self.admission.lock();
        if was_counted {
            self.upgrading.fetch_sub(1, Ordering::Relaxed);
            self.ended(shard);
        }
        is_open && self.add_client(shard)
    }

    /// Counts a client and returns `true`, unless the limit has been reached. The caller holds the
    /// lock for admissions.
    fn add_client(&self, shard: usize) -> bool {
        let clients = self.total() - self.upgrading.load(Ordering::Relaxed);
        let has_room = clients < self.max.load(Ordering::Relaxed);
        if has_room && let Some(count) = self.shards.get(shard) {
            count.fetch_add(1, Ordering::Relaxed);
        }
        has_room
    }

    /// Records that a connection on the given shard has closed.
    pub fn ended(&self, shard: usize) {
        if let Some(count) = self.shards.get(shard) {
            count.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// Records that a connection has moved between two shards.
    pub fn moved(&self, from: usize, to: usize) {
        // An admission must not count the connection twice, or not at all.
        let _admission = self.admission.lock();
        if let Some(count) = self.shards.get(to) {
            count.fetch_add(1, Ordering::Relaxed);
            self.ended(from);
        }
    }

    /// Returns the number of open connections across all shards.
    pub fn total(&self) -> usize {
        self.shards.iter().map(|n| n.load(Ordering::Relaxed)).sum()
    }

    /// Returns the index of the shard with the fewest connections.
    pub(super) fn least_loaded(&self) -> usize {
        let loads = self
            .shards
            .iter()
            .map(|n| n.load(Ordering::Relaxed))
            .enumerate();
        loads.min_by_key(|&(_, n)| n).map_or(0, |(shard, _)| shard)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn websocket_takes_its_place_at_the_end_of_its_handshake() {
        let counts = OpenCounts::new(1);
        counts.set_max(2);
        let admit = |kind| counts.admit(kind).1;
        assert_eq!([PortKind::WebSocket; 3].map(admit), [true, true, false]);
        assert!(admit(PortKind::Client));
        assert!(counts.end_upgrade(0, false, true));
        assert!(!admit(PortKind::Client) && !counts.end_upgrade(0, true, true));
        counts.ended(0);
        assert!(!counts.end_upgrade(0, true, false));
        assert_eq!(counts.total(), 1);
    }

    #[test]
    fn least_loaded_shard_gets_the_next_connection() {
        let counts = OpenCounts::new(3);
        let accept = || {
            let shard = counts.least_loaded();
            counts.shards[shard].fetch_add(1, Ordering::Relaxed);
            shard
        };
        let burst: Vec<usize> = (0..7).map(|_| accept()).collect();
        assert_eq!(burst, [0, 1, 2, 0, 1, 2, 0]);
        // The shards have 3, 2 and 2 connections before these calls, and 3, 2 and 0 after them.
        counts.ended(2);
        counts.ended(2);
        let refilled: Vec<usize> = (0..4).map(|_| accept()).collect();
        assert_eq!((refilled, counts.total()), (vec![2, 2, 1, 2], 9));
        counts.ended(3);
        assert_eq!(counts.total(), 9, "there is no such shard");
    }
}
