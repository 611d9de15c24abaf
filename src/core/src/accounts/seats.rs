//! Count of the connections of an account.

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

/// The seats of an account, for each of its two limits.
#[derive(Debug, Default)]
pub(super) struct AccountSeats {
    pub(super) clients: Seats,
    pub(super) leaves: Seats,
}

/// Count of the connections of an account. A *seat* is one connection that counts for
/// `max_connections` or `max_leafnodes`.
///
/// All shards share the count, and a reload keeps it.
#[derive(Debug, Default)]
pub struct Seats {
    here: AtomicUsize,
    elsewhere: AtomicUsize,
}

impl Seats {
    /// Counts a new connection. Returns `false`, without counting, if the cluster already has
    /// `max` connections. `None` means no limit.
    #[must_use]
    pub fn take(&self, max: Option<usize>) -> bool {
        let room = max.map_or(usize::MAX, |max| max.saturating_sub(self.elsewhere()));
        let add = |here| (here < room).then(|| here + 1);
        self.here.fetch_update(Relaxed, Relaxed, add).is_ok()
    }

    /// Removes a connection that [`take`](Self::take) has counted.
    pub fn release(&self) {
        let before = self.here.fetch_sub(1, Relaxed);
        debug_assert!(before > 0, "a seat was released twice");
    }

    /// Removes a connection only if the cluster has more than `max`, and returns whether it did.
    /// Shards that apply a lower limit at the same time thus close no more connections than needed.
    #[must_use]
    pub fn release_above(&self, max: usize) -> bool {
        let room = max.saturating_sub(self.elsewhere());
        let remove = |here| (here > room).then(|| here - 1);
        self.here.fetch_update(Relaxed, Relaxed, remove).is_ok()
    }

    /// Returns the number of connections to this server.
    pub fn here(&self) -> usize {
        self.here.load(Relaxed)
    }

    /// Sets the number of connections that the other members of the cluster report.
    pub fn set_elsewhere(&self, connections: usize) {
        self.elsewhere.store(connections, Relaxed);
    }

    /// Returns the number of connections that the other members of the cluster report.
    pub fn elsewhere(&self) -> usize {
        self.elsewhere.load(Relaxed)
    }
}
