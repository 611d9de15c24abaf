//! Index of the subscriptions without wildcards.
//!
//! An entry takes eight bytes per subject. The text of the subject is read from a subscription to
//! it.

use super::hash::spread;
use super::lists::{SubList, SubLists};
use super::split_table::{Hashed, SplitTable};
use super::subs::{AccountId, NOT_IN_TRIE, Sub, SubId, Subs};

#[derive(Debug)]
struct Bucket {
    hash: u32,
    entry: SubList,
}

impl Hashed for Bucket {
    fn hash(&self) -> u64 {
        spread(self.hash)
    }
}

/// Index of non-wildcard subscriptions, keyed by account and subject.
#[derive(Debug, Default)]
pub(super) struct Literals {
    table: SplitTable<Bucket>,
}

impl Literals {
    /// Looks up the subscriptions that match `subject` exactly, using its precomputed `hash`.
    ///
    /// # Cost
    /// Constant on average, because the hash is keyed.
    #[inline(always)]
    pub(super) fn find(
        &self,
        hash: u32,
        account: AccountId,
        subject: &[u8],
        lists: &SubLists,
        subs: &Subs,
    ) -> SubList {
        if self.table.len() == 0 {
            return SubList::NONE;
        }
        for bucket in self.table.candidates(spread(hash)) {
            if bucket.hash == hash && subs[lists.first(bucket.entry)].has_subject(account, subject)
            {
                return bucket.entry;
            }
        }
        SubList::NONE
    }

    /// Returns the list that probably belongs to `hash`, without reading a subscription.
    #[inline(always)]
    pub(super) fn guess(&self, hash: u32) -> SubList {
        let first = self.table.candidates(spread(hash)).next();
        first.map_or(SubList::NONE, |bucket| bucket.entry)
    }

    /// Returns the number of subjects.
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.table.len()
    }

    pub(super) fn insert(
        &mut self,
        hash: u32,
        subject: &[u8],
        id: SubId,
        lists: &mut SubLists,
        subs: &mut Subs,
    ) {
        let account = subs[id].account();
        let found = self.table.find_mut(spread(hash), |bucket| {
            bucket.hash == hash && subs[lists.first(bucket.entry)].has_subject(account, subject)
        });
        if let Some(bucket) = found {
            lists.push(&mut bucket.entry, id, subs);
        } else {
            let mut entry = SubList::NONE;
            lists.push(&mut entry, id, subs);
            self.table.insert(Bucket { hash, entry });
        }
    }

    /// Removes an already freed subscription from the index. `sub` is its record.
    pub(super) fn remove(
        &mut self,
        hash: u32,
        id: SubId,
        sub: &Sub,
        lists: &mut SubLists,
        subs: &mut Subs,
    ) {
        let position = self.table.locate(spread(hash), |bucket| {
            let first = lists.first(bucket.entry);
            bucket.hash == hash
                && (first == id || subs[first].has_subject(sub.account(), sub.subject()))
        });
        let bucket = position.and_then(|position| Some((position, self.table.get_mut(position)?)));
        let Some((position, bucket)) = bucket else {
            debug_assert!(false, "{id:?} is not filed");
            return;
        };
        lists.remove(&mut bucket.entry, id, sub.list_index, subs);
        if bucket.entry.is_none() {
            self.table.take(position);
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.table.bytes()
    }

    /// Returns the number of subscriptions in the index. Panics if the index is inconsistent.
    pub(super) fn check_invariants(
        &self,
        lists: &SubLists,
        subs: &Subs,
        hash_of: impl Fn(AccountId, &[u8]) -> u32,
    ) -> usize {
        self.table.check_invariants();
        let mut count = 0;
        for bucket in self.table.iter() {
            count += lists.check_entry(bucket.entry, NOT_IN_TRIE, subs);
            let first = &subs[lists.first(bucket.entry)];
            let (account, subject) = (first.account(), first.subject());
            assert_eq!(bucket.hash, hash_of(account, subject), "hash of a literal");
            for &id in lists.members(&bucket.entry) {
                assert!(
                    subs[id].has_subject(account, subject),
                    "one list, one subject"
                );
            }
        }
        count
    }
}
