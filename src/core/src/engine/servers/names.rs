//! Translates between the ids of accounts and their names in the lines of routes.

use std::sync::Arc;

use crate::accounts::{AccountId, Accounts};
use crate::bytes::bytes_equal;

/// Names of the accounts.
#[derive(Debug, Default)]
pub(crate) struct Names {
    /// Names by account id. That of a removed account stays, because its subscriptions end later.
    by_id: Vec<Option<Arc<str>>>,
    /// Name and id of the account that was found last.
    last: Option<(Arc<str>, AccountId)>,
    system: Option<AccountId>,
}

impl Names {
    /// Adds the names of new accounts, and stops finding the removed ones.
    ///
    /// # Cost
    /// Linear in the number of `changed` accounts.
    pub(crate) fn update(&mut self, accounts: &Accounts, changed: &[AccountId]) {
        self.last = None;
        self.system = accounts.system().map(|account| account.id());
        for account in changed.iter().filter_map(|&id| accounts.get(id)) {
            let at = account.id().0 as usize;
            if self.by_id.len() <= at {
                self.by_id.resize_with(at + 1, || None);
            }
            self.by_id[at] = Some(Arc::clone(account.name()));
        }
    }

    /// Returns the id of the account `name`, if it is among `accounts`.
    #[inline(always)]
    pub(crate) fn find(&mut self, accounts: &Accounts, name: &[u8]) -> Option<AccountId> {
        match &self.last {
            Some((last, id)) if last.len() == name.len() && bytes_equal(last.as_bytes(), name) => {
                Some(*id)
            }
            _ => self.search(accounts, name),
        }
    }

    #[inline(never)]
    fn search(&mut self, accounts: &Accounts, name: &[u8]) -> Option<AccountId> {
        let account = accounts.named(name)?;
        self.last = Some((Arc::clone(account.name()), account.id()));
        Some(account.id())
    }

    /// Returns the name of an account that the server has or has had.
    #[inline]
    pub(crate) fn name(&self, id: AccountId) -> Option<&str> {
        self.by_id.get(id.index())?.as_deref()
    }

    /// Returns whether `id` is the system account. The counters of routes leave it out, so that
    /// they show only the traffic of clients.
    #[inline(always)]
    pub(crate) fn is_system(&self, id: AccountId) -> bool {
        id != AccountId::DEFAULT && self.system == Some(id)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &str> {
        self.by_id.iter().flatten().map(|name| &**name)
    }
}
