//! Decides which match results are cached, and whether the cache is asked at all.
//!
//! A *simple* search visits a few nodes and finds a few receivers. Its tables are small, so it is
//! faster than the look-up of a result that has left the CPU cache. Three rules follow:
//!
//! - A result is cached when its subject is published to for the second time. Inboxes, which are
//!   published to once, therefore neither fill the cache nor evict other results.
//! - Simple results only fill a small part of the cache. Beyond it, or if the cache is full,
//!   results are replaced in proportion to the work that they could have saved.
//! - While more than a third of the look-ups end in a simple search, the cache *steps aside*: most
//!   messages try a simple search first.

use super::cache::CacheLimits;
use super::recent_subjects::RecentSubjects;

/// Most work of a simple search.
pub(super) const SIMPLE_WORK: usize = 2 * 1024;

/// Work of searches for repeated subjects after which a full cache replaces one result.
///
/// About one in 30 of the simplest searches is then cached, and every search that finds several
/// hundred receivers. A subject is chosen the sooner, the more its searches cost in total.
pub(super) const REPLACEMENT_WORK: usize = 32 * 1024;

/// Number of messages for which the cache steps aside before it is tried again.
const SKIPS: usize = 127;

/// Where a new result goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Add,
    /// It takes the place of an idle result.
    Replace,
}

#[derive(Debug)]
pub(super) struct Admission {
    recent_subjects: RecentSubjects,
    sets_max: usize,
    simple_sets_max: usize,
    /// Work of the searches for repeated subjects since a result was last replaced.
    missed_work: usize,
    /// Grows by two with each simple search after a look-up, and shrinks by one with each hit.
    doubt: usize,
    /// Number of messages for which the cache still steps aside.
    skips: usize,
}

impl Admission {
    pub(super) fn new(limits: &CacheLimits) -> Self {
        Self {
            recent_subjects: RecentSubjects::new(),
            sets_max: limits.sets_max,
            simple_sets_max: limits.simple_sets_max,
            missed_work: 0,
            doubt: 0,
            skips: 0,
        }
    }

    /// Returns whether the next message should try a simple search before the cache.
    #[inline]
    pub(super) fn steps_aside(&mut self) -> bool {
        let is_aside = self.skips > 0;
        self.skips -= usize::from(is_aside);
        is_aside
    }

    /// Returns whether recent messages have mostly needed a search.
    #[inline]
    pub(super) fn is_missing(&self) -> bool {
        self.doubt >= self.doubt_max()
    }

    /// Returns a doubt that filling the cache does not exceed. Each result takes two searches.
    fn doubt_max(&self) -> usize {
        4 * self.simple_sets_max
    }

    #[inline]
    pub(super) fn record_hit(&mut self) {
        self.doubt = self.doubt.saturating_sub(1);
    }

    /// Decides about the result of a search that has taken `work`. `hash` is that of its subject,
    /// and `len` the number of cached results. Returns `None` if the result is not cached.
    #[inline]
    pub(super) fn decide(&mut self, hash: u64, work: usize, len: usize) -> Option<Verdict> {
        let mut len_max = self.sets_max;
        if work <= SIMPLE_WORK {
            len_max = len_max.min(self.simple_sets_max);
            self.doubt += 2;
            if self.doubt > self.doubt_max() {
                (self.doubt, self.skips) = (self.doubt_max(), SKIPS);
            }
        }
        if !self.recent_subjects.check_and_insert(hash) {
            return None;
        }
        if len < len_max {
            return Some(Verdict::Add);
        }
        self.missed_work += work;
        if self.missed_work < REPLACEMENT_WORK || len == 0 {
            return None;
        }
        self.missed_work = 0;
        Some(Verdict::Replace)
    }

    pub(super) fn bytes(&self) -> usize {
        self.recent_subjects.bytes()
    }
}
