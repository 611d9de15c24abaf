//! Match results that are kept while a message is delivered over several turns.
//!
//! The receivers of such a message are fixed when its delivery starts. Subscriptions that are added
//! later do not receive it, and those that are removed in the meantime must not receive it either.
//! The id of a removed subscription can be reused at once. The removals are therefore recorded as
//! long as a match result is held.

use std::rc::Rc;

use super::filters::Filters;
use super::match_set::MatchSet;
use super::sub_table::SubTable;
use super::subs::{SubId, Subs};
use crate::accounts::StreamImport;

/// Snapshot of a message's receivers that stays valid until released. See
/// [`Interest::hold`](super::Interest::hold).
#[derive(Debug)]
pub struct HeldMatch {
    pub(super) set: Rc<MatchSet>,
    /// Value of [`Removals::count`] when this snapshot was taken.
    since: u64,
    /// Total number of subscriptions added before this snapshot was taken.
    pub(super) inserts: u64,
}

impl HeldMatch {
    /// Returns the message receivers captured in this snapshot.
    #[inline]
    pub fn set(&self) -> &MatchSet {
        &self.set
    }
}

/// Tells which receivers of a [`HeldMatch`] still get its message.
#[derive(Debug)]
pub struct StillReceives<'a> {
    pub(super) held: &'a HeldMatch,
    pub(super) removals: &'a Removals,
    pub(super) filters: &'a Filters,
}

impl StillReceives<'_> {
    /// Returns the import of the subscription `id`, if it is a shadow.
    pub fn import(&self, subs: &Subs, id: SubId) -> Option<&StreamImport> {
        self.filters.get(id, &subs[id])?.import.as_deref()
    }

    /// Returns `false` if the subscription `id` has been removed, or is now denied the subject.
    #[inline]
    pub fn contains(&self, subs: &Subs, id: SubId) -> bool {
        let filter = || self.filters.get(id, &subs[id]);
        !self.removals.has_left(self.held, id)
            && filter().is_none_or(|f| f.apply(self.held.set.subject()).is_some())
    }
}

/// Tracks subscriptions removed while deliveries are in progress, so that those deliveries can skip
/// them.
#[derive(Debug, Default)]
pub(super) struct Removals {
    /// Number of match results currently held by unfinished deliveries.
    held: usize,
    /// Number of removals recorded so far.
    count: u64,
    /// Value of `count` after the latest removal of each id. Empty if no match result is held.
    removals: SubTable<u64>,
}

impl Removals {
    pub(super) fn hold(&mut self, set: Rc<MatchSet>, inserts: u64) -> HeldMatch {
        self.held += 1;
        let since = self.count;
        HeldMatch {
            set,
            since,
            inserts,
        }
    }

    /// Ends a snapshot.
    pub(super) fn release(&mut self, held: HeldMatch) {
        drop(held);
        self.held -= 1;
        if self.held == 0 {
            self.removals = SubTable::default();
        }
    }

    /// Records the removal of a subscription. Does nothing unless an unfinished delivery holds a
    /// match result.
    #[inline]
    pub(super) fn record(&mut self, sub: SubId) {
        if self.held > 0 {
            self.insert(sub);
        }
    }

    #[cold]
    fn insert(&mut self, sub: SubId) {
        self.count += 1;
        self.removals.set(sub, self.count);
    }

    /// Returns whether `sub` has been removed since the snapshot `held` was taken.
    #[inline]
    pub(super) fn has_left(&self, held: &HeldMatch, sub: SubId) -> bool {
        self.count != held.since && self.removals.get(sub) > held.since
    }
}
