//! Number of subscriptions that have been added and removed in each account.

use super::{AccountId, Interest};

/// Counts of the subscriptions of one account on one shard, since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SubCounts {
    /// Number of added subscriptions.
    pub inserts: u64,
    /// Number of removed subscriptions.
    pub removes: u64,
}

impl SubCounts {
    /// Returns the number of current subscriptions.
    pub fn held(self) -> u64 {
        self.inserts.saturating_sub(self.removes)
    }
}

/// Counts by the number of the account. The list ends with the last account that has been used.
#[derive(Debug, Default)]
pub(super) struct AccountCounts(Vec<SubCounts>);

impl AccountCounts {
    #[inline]
    pub(super) fn of(&mut self, account: AccountId) -> &mut SubCounts {
        if self.0.len() <= account.index() {
            self.add(account);
        }
        &mut self.0[account.index()]
    }

    #[cold]
    fn add(&mut self, account: AccountId) {
        self.0.resize(account.index() + 1, SubCounts::default());
    }
}

impl Interest {
    /// Returns the counts of the internal clients of one account, or of all.
    ///
    /// # Cost
    /// Linear in the number of accounts if all are wanted.
    pub(crate) fn internal_counts(&self, account: Option<AccountId>) -> SubCounts {
        let all = &self.counts.internal.0;
        match account {
            Some(account) => all.get(account.index()).copied().unwrap_or_default(),
            None => SubCounts {
                inserts: all.iter().map(|it| it.inserts).sum(),
                removes: all.iter().map(|it| it.removes).sum(),
            },
        }
    }

    /// Returns a number that grows with each change of the interest of any shard.
    #[inline]
    pub(crate) fn version(&self) -> u64 {
        self.counts.changes
    }

    /// Returns the counts of an account. They include shadows, but not the other shards.
    pub fn counts_of(&self, account: AccountId) -> SubCounts {
        let counts = self.counts.by_account.0.get(account.index());
        counts.copied().unwrap_or_default()
    }
}
