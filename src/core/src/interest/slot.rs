//! Cached match result that is updated when subscriptions change.
//!
//! This module handles a single result. The `cache` module decides which results are stored.

use std::rc::Rc;

use super::change_log::{ChangeLog, Fingerprints};
use super::match_set::{MatchSet, Receiver};
use crate::meter::Meter;

/// Value of `Slot::applied_changes` for a match result that must be rebuilt.
pub(super) const STALE: u64 = u64::MAX;
/// Maximum number of removals and queue group changes applied to a cached match result since its
/// last use.
///
/// Each one scans the whole result, which is wasted effort if the result is never used again.
const PATCHES_SINCE_USE_MAX: u8 = 16;
/// Base limit on the wildcard changes examined when refreshing a cached match result.
///
/// The limit grows by one per receiver. If it is exceeded, the result is rebuilt instead.
const CANDIDATES_BASE: usize = 32;
/// Per-receiver work budget for removing wildcard subscriptions from a cached match result.
///
/// Once it is spent, the result is rebuilt instead: each removal scans the whole result, whereas a
/// rebuild can be paused (see [`search`](super::search)).
const REMOVAL_WORK_PER_RECEIVER: usize = 8;
/// Size limit in bytes for cloning a match result that must be updated while a delivery is using
/// it.
const COPIED_BYTES_MAX: usize = 256 * 1024;

/// Cache entry holding a match result and the state needed to detect staleness.
#[derive(Debug)]
pub(super) struct Slot {
    /// Cached match result, shared with ongoing deliveries. These deliveries keep the old result
    /// when the slot changes.
    pub(super) set: Rc<MatchSet>,
    /// Number of wildcard subscription changes already applied to this result, or [`STALE`].
    pub(super) applied_changes: u64,
    pub(super) hash: u32,
    pub(super) fingerprints: Fingerprints,
    /// Size of the match result in bytes, as included in `Cache::bytes`.
    pub(super) bytes: usize,
    pub(super) patches_since_use: u8,
    pub(super) used: bool,
}

impl Slot {
    pub(super) fn new() -> Self {
        Self {
            set: Rc::default(),
            applied_changes: STALE,
            hash: 0,
            fingerprints: Fingerprints::default(),
            bytes: 0,
            patches_since_use: 0,
            used: false,
        }
    }

    /// Applies the wildcard subscription changes that the match result does not include yet.
    /// Returns `false` if the result is stale and must be rebuilt.
    pub(super) fn catch_up(
        &mut self,
        subject: &[u8],
        change_log: &ChangeLog,
        meter: &mut Meter,
    ) -> bool {
        if self.applied_changes == change_log.count() {
            return true;
        }
        if self.applied_changes == STALE {
            return false;
        }
        let candidates_max = CANDIDATES_BASE + self.set.targets();
        let mut removal_work = candidates_max * REMOVAL_WORK_PER_RECEIVER;
        let complete = change_log.replay(
            self.applied_changes,
            (self.set.account(), subject),
            self.fingerprints,
            candidates_max,
            meter,
            |change, meter| {
                let (Some(set), receiver) = (writable(&mut self.set, meter), change.receiver())
                else {
                    return false;
                };
                if change.added {
                    set.add(&receiver, meter);
                    return true;
                }
                let before = meter.work();
                set.remove(&receiver, meter);
                removal_work = removal_work.saturating_sub(meter.work() - before);
                removal_work > 0
            },
        );
        let is_current = complete && !self.set.is_mostly_garbage();
        self.applied_changes = if is_current {
            change_log.count()
        } else {
            STALE
        };
        is_current
    }

    /// Updates the match result after a non-wildcard subscription is added or removed.
    pub(super) fn patch(
        &mut self,
        subject: &[u8],
        added: bool,
        receiver: &Receiver<'_>,
        change_log: &ChangeLog,
        meter: &mut Meter,
    ) {
        // Apply older changes first. Otherwise a reused subscription id could be confused with its
        // previous use.
        if !self.catch_up(subject, change_log, meter) {
            return;
        }
        let Some(set) = writable(&mut self.set, meter) else {
            self.applied_changes = STALE;
            return;
        };
        if added {
            set.add(receiver, meter);
        } else {
            set.remove(receiver, meter);
        }
        if !added || !receiver.queue.is_empty() {
            self.patches_since_use += 1;
        }
        if self.patches_since_use > PATCHES_SINCE_USE_MAX || self.set.is_mostly_garbage() {
            self.applied_changes = STALE;
        }
    }

    #[inline]
    pub(super) fn mark_used(&mut self) {
        self.used = true;
        self.patches_since_use = 0;
    }
}

/// Returns a mutable reference to a match result, cloning it first if a delivery is still using it.
///
/// Returns `None` if it is too large to clone and must be rebuilt incrementally.
pub(super) fn writable<'a>(
    set: &'a mut Rc<MatchSet>,
    meter: &mut Meter,
) -> Option<&'a mut MatchSet> {
    if Rc::strong_count(set) > 1 {
        if set.bytes() > COPIED_BYTES_MAX {
            return None;
        }
        meter.charge(set.bytes());
    }
    Some(Rc::make_mut(set))
}
