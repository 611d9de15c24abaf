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

/// Maximum number of subscription IDs that [`Interest::page`] checks in one call. This limits the
/// duration of a call if few IDs are in use.
const PAGE_SCAN_MAX: u32 = 64 * 1024;

/// Heap memory of an interest table in bytes, by purpose. Returned by [`Interest::memory`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct InterestMemory {
    /// Memory for subscription records and their texts, in bytes.
    pub subscriptions: usize,
    /// Memory for the table that finds subscriptions by connection and sid, in bytes.
    pub sids: usize,
    /// Memory for the index of subjects without wildcards, and for lists of subscriptions with the
    /// same subject, in bytes.
    pub literals: usize,
    /// Memory for the index of subjects with wildcards, in bytes.
    pub trie: usize,
    /// Memory for exchanging subscriptions with the other shards (threads), in bytes. Records of
    /// wildcard subjects and queue groups are included in `subscriptions` instead.
    pub shared: usize,
    /// Memory for cached match results and the data that keeps them current, in bytes.
    pub cache: usize,
}

/// Statistics of the subscriptions of one shard, as shown in `/subsz`.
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
    /// Number of subject matches, except those answered by the last result of the same connection.
    pub matches: u64,
    /// Number of subject matches answered by the cache.
    pub cache_hits: u64,
    /// Largest number of receivers in a cached match result. A queue group counts as one.
    pub fanout_max: u64,
    /// Total number of receivers in all cached match results.
    pub fanout_sum: u64,
}

impl Interest {
    /// Returns the statistics of the interest table for the monitoring page `/subsz`.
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

    /// Returns up to `limit` subscriptions, starting at index `from`. The second value is the start
    /// of the next page, or `None` after the last page.
    ///
    /// A page can have fewer subscriptions, or none, even if there is a next page.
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

    /// Returns whether a record is a subscription of this shard. Other records represent
    /// subscriptions on another shard.
    pub(super) fn is_own(&self, id: SubId) -> bool {
        self.subs.is_live(id) && self.subs[id].is_local()
    }

    /// Returns the heap memory of the interest table in bytes, by purpose.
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
            cache: self.cache.bytes() + self.change_log.bytes(),
        }
    }

    /// Panics if the parts of the interest table contradict each other.
    ///
    /// # Cost
    /// Rebuilds every cached match result and takes quadratic time. Use this only in debug builds
    /// and in tests with small tables.
    pub fn check_invariants(&self) {
        self.subs.check_invariants();
        self.lists.check_invariants();
        self.sids.check_invariants();
        self.remotes.check_invariants();
        assert_eq!(
            self.sids.len() + self.remotes.len(),
            self.subs.len(),
            "a sid for each subscription"
        );
        for (id, sub) in self.subs.iter().filter(|&(id, _)| self.is_own(id)) {
            assert_eq!(
                self.find(sub.conn(), sub.sid()),
                Some(id),
                "found by its sid"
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
        let hash_of = |subject: &[u8]| fold(self.hashes.text(subject));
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
        self.cache.check_invariants(&self.change_log, |subject| {
            let (mut set, mut buffers) = (MatchSet::default(), BuildBuffers::default());
            let meter = &mut Meter::default();
            set.begin(subject, &self.hashes, &mut buffers, meter);
            for (id, sub) in self
                .subs
                .iter()
                .filter(|(_, sub)| subject::matches(sub.subject(), subject))
            {
                let receiver = Receiver::new(id, sub, &self.filters);
                set.add_with(&receiver, &mut buffers, meter);
            }
            set.hash = self.hashes.text(subject);
            set.set_literal_shards(self.remotes.literal(set.hash), meter);
            (hash_of(subject), set)
        });
        if let Some(announced) = &self.announced {
            let own = self.subs.iter().filter(|&(id, _)| self.is_own(id));
            let subscriptions = own.map(|(_, sub)| (sub.subject(), sub.queue_name()));
            announced.check_invariants(&self.hashes, subscriptions);
        }
    }
}
