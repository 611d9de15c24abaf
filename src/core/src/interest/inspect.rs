//! Statistics of the interest table for monitoring, and a check of its invariants.
//!
//! These functions do not change the table, and no message delivery depends on them.

use super::Interest;
use super::announced::Announced;
use super::hash::fold;
use super::match_set::{BuildBuffers, MatchSet, Receiver};
use super::subs::{NOT_IN_TRIE, SubId};
use crate::meter::Meter;
use crate::subject;

/// Maximum number of subscription IDs that [`Interest::page`] scans per call. Keeps calls short
/// when the table is sparse.
const PAGE_SCAN_MAX: u32 = 64 * 1024;

/// Breakdown of a subscription table's heap usage, in bytes. Returned by [`Interest::memory`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct InterestMemory {
    /// Bytes used by subscription records and their strings.
    pub subscriptions: usize,
    /// Bytes used by the index of subscriptions by connection and sid.
    pub sids: usize,
    /// Bytes used by the literal subject index and the per-subject subscription lists.
    pub literals: usize,
    /// Bytes used by the wildcard subject index.
    pub trie: usize,
    /// Bytes used to share subscriptions with other shards (threads). Wildcard and queue group
    /// records count toward `subscriptions` instead.
    pub shared: usize,
    /// Bytes used by the match cache and its bookkeeping.
    pub cache: usize,
}

/// Subscription statistics for one shard, as reported by `/subsz`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct InterestStats {
    /// Number of current subscriptions.
    pub subscriptions: u64,
    /// Number of match results in the cache.
    pub cache_entries: u64,
    /// Number of subscriptions ever added.
    pub inserts: u64,
    /// Number of subscriptions ever removed.
    pub removes: u64,
    /// Number of subject lookups, excluding those that reused the connection's previous result.
    pub matches: u64,
    /// Number of subject lookups served from the cache.
    pub cache_hits: u64,
    /// Largest number of receivers in a cached match result. A queue group counts as one.
    pub fanout_max: u64,
    /// Total number of receivers in all cached match results.
    pub fanout_sum: u64,
}

impl Interest {
    /// Returns subscription statistics for the `/subsz` endpoint.
    ///
    /// # Cost
    /// Visits all cached match results.
    pub fn stats(&self) -> InterestStats {
        let receivers = || self.cache.iter().map(|set| set.receivers() as u64);
        InterestStats {
            subscriptions: (self.subs.len() - self.remotes.len()) as u64,
            cache_entries: self.cache.len() as u64,
            inserts: self.counts.inserts,
            removes: self.counts.removes,
            matches: self.counts.matches,
            cache_hits: self.counts.cache_hits,
            fanout_max: receivers().max().unwrap_or_default(),
            fanout_sum: receivers().sum(),
        }
    }

    /// Returns the number of [shadows](super::shadows), which are in the list of no connection.
    pub(crate) fn shadow_count(&self) -> usize {
        self.shadows.len()
    }

    /// Returns up to `limit` subscriptions starting at index `from`, along with the start index of
    /// the next page, if any.
    ///
    /// A page may be short or empty even when more pages follow.
    ///
    /// # Cost
    /// Visits at most `PAGE_SCAN_MAX` records.
    pub fn page(&self, from: u32, limit: u32) -> (Vec<SubId>, Option<u32>) {
        let end = self.subs.id_end().min(from.saturating_add(PAGE_SCAN_MAX));
        let mut page = Vec::new();
        let mut index = from;
        while index < end && page.len() < limit as usize {
            page.extend(Some(SubId(index)).filter(|&id| self.is_own(id)));
            index += 1;
        }
        (page, (index < self.subs.id_end()).then_some(index))
    }

    /// Returns whether `id` refers to a live subscription on this shard, as opposed to one mirrored
    /// from another shard.
    pub(super) fn is_own(&self, id: SubId) -> bool {
        self.subs.is_live(id) && self.subs[id].is_local()
    }

    /// Returns a breakdown of the table's heap usage, in bytes.
    ///
    /// # Cost
    /// Visits all subscriptions.
    pub fn memory(&self) -> InterestMemory {
        let texts: usize = self.subs.iter().map(|(_, sub)| sub.text_bytes()).sum();
        InterestMemory {
            subscriptions: self.subs.record_bytes() + texts,
            sids: self.sids.bytes(),
            literals: self.literals.bytes() + self.lists.bytes(),
            trie: self.trie.bytes(),
            shared: self.remotes.bytes()
                + self.announced.as_ref().map_or(0, Announced::bytes)
                + self.clients.as_ref().map_or(0, |clients| clients.bytes()),
            cache: self.cache.bytes()
                + self.admission.bytes()
                + self.common.bytes()
                + self.change_log.bytes(),
        }
    }

    /// Panics if the subscription table is internally inconsistent.
    ///
    /// # Cost
    /// Rebuilds every cached match result and takes quadratic time. Use only in debug builds and in
    /// tests with small tables.
    pub fn check_invariants(&self) {
        self.subs.check_invariants();
        self.lists.check_invariants();
        self.sids.check_invariants();
        self.remotes.check_invariants();
        assert_eq!(
            self.sids.len() + self.remotes.len() + self.shadows.len(),
            self.subs.len(),
            "a sid for each subscription"
        );
        for (id, sub) in self.subs.iter().filter(|&(id, _)| self.is_own(id)) {
            assert_eq!(
                self.find(sub.conn(), sub.sid()),
                sub.parent().or(Some(id)),
                "found by its sid"
            );
            assert!(
                sub.parent()
                    .is_none_or(|parent| self.shadows.of(parent).contains(&id)),
                "{id:?} is unknown to its parent"
            );
            assert!(
                sub.max == 0 || sub.delivered <= sub.max,
                "{id:?} got more than it asked for"
            );
            assert_eq!(
                sub.trie_node == NOT_IN_TRIE,
                !subject::has_wildcard(sub.subject()),
                "home of {id:?}"
            );
        }
        let filtered = self.subs.iter().filter(|(_, sub)| sub.is_filtered());
        assert_eq!(filtered.count(), self.filters.len(), "filters are of some");
        let hash_of = |account, subject: &[u8]| fold(self.hashes.name(account, subject));
        let literals = self
            .literals
            .check_invariants(&self.lists, &self.subs, hash_of);
        let patterns = self
            .trie
            .check_invariants(&self.hashes, &self.lists, &self.subs);
        assert_eq!(
            literals + patterns,
            self.subs.len(),
            "every subscription is filed once"
        );
        assert_eq!(
            self.counts.inserts - self.counts.removes,
            (self.subs.len() - self.remotes.len()) as u64,
            "counts"
        );
        self.check_derived_state();
    }

    /// Checks the cache and the announcements against the subscriptions.
    ///
    /// # Cost
    /// Visits all subscriptions for each cached result.
    fn check_derived_state(&self) {
        let hash_of = |account, subject: &[u8]| fold(self.hashes.name(account, subject));
        self.cache
            .check_invariants(&self.change_log, |account, subject| {
                let (mut set, mut buffers) = (MatchSet::default(), BuildBuffers::default());
                let meter = &mut Meter::default();
                set.begin(account, subject, &self.hashes, &mut buffers, meter);
                for (id, sub) in self.subs.iter().filter(|(_, sub)| {
                    sub.account() == account && subject::matches(sub.subject(), subject)
                }) {
                    let receiver = Receiver::new(id, sub, &self.filters);
                    set.add(&receiver, meter);
                }
                set.hash = self.hashes.name(account, subject);
                set.set_literal_shards(self.remotes.literal(set.hash), meter);
                (hash_of(account, subject), set)
            });
        if let Some(announced) = &self.announced {
            let own = self.subs.iter().filter(|&(id, _)| self.is_own(id));
            let subscriptions =
                own.map(|(_, sub)| (sub.announced_account(), sub.subject(), sub.queue_name()));
            announced.check_invariants(&self.hashes, subscriptions);
        }
    }
}
