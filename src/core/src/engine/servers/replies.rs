//! The subjects on which other servers answer the requests that have passed an import here.

use std::collections::BTreeSet;

use crate::accounts::{AccountId, Accounts};
use crate::engine::imports::measurement_subject;
use crate::permissions::Permissions;

/// Interest of this server in the replies to the requests that its clients send through imports.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Replies {
    /// Subject with a wildcard that matches all these replies.
    pattern: Vec<u8>,
    /// Sorted accounts in which the pattern is announced.
    accounts: Vec<AccountId>,
    /// Accounts that import a service with latency reports.
    measuring: BTreeSet<AccountId>,
    /// System account and subject of the measurements for latency reports, if there can be any.
    measurements: Option<(AccountId, Vec<u8>)>,
}

/// Returns the numbers of all accounts.
///
/// # Cost
/// Linear in their number.
pub(crate) fn all_ids(accounts: &Accounts) -> Vec<AccountId> {
    accounts.iter().map(|account| account.id()).collect()
}

impl Replies {
    pub(crate) fn new(accounts: &Accounts, import: Option<&Permissions>) -> Self {
        let mut replies = Replies::default();
        replies.update(accounts, import, &all_ids(accounts));
        replies
    }

    /// Follows the `changed` ones among `accounts`. `import` selects what may be announced.
    ///
    /// # Cost
    /// Linear in their number.
    pub(crate) fn update(
        &mut self,
        accounts: &Accounts,
        import: Option<&Permissions>,
        changed: &[AccountId],
    ) {
        self.pattern = [accounts.reply_prefix(), b">"].concat();
        // As in nats-server, the wildcard counts as an ordinary token for the permissions.
        let is_allowed = import.is_none_or(|import| import.may_receive(&self.pattern));
        for &id in changed {
            let account = accounts.get(id);
            let answers = is_allowed && account.is_some_and(|it| it.answers_imports());
            match self.accounts.binary_search(&id) {
                Ok(at) if !answers => drop(self.accounts.remove(at)),
                Err(at) if answers => self.accounts.insert(at, id),
                _ => {}
            }
            match account.is_some_and(|it| it.measures_latency()) {
                true => self.measuring.insert(id),
                false => self.measuring.remove(&id),
            };
        }
        let subject = measurement_subject(accounts);
        let is_wanted =
            !self.measuring.is_empty() && import.is_none_or(|import| import.may_receive(&subject));
        let system = accounts.system().filter(|_| is_wanted);
        self.measurements = system.map(|account| (account.id(), subject));
    }

    /// Returns the announcements that a change of these sorted accounts can affect.
    ///
    /// # Cost
    /// Linear in their number.
    pub(crate) fn part(&self, accounts: &[AccountId]) -> Self {
        Replies {
            pattern: self.pattern.clone(),
            accounts: accounts
                .iter()
                .copied()
                .filter(|&id| self.has_account(id))
                .collect(),
            measuring: BTreeSet::new(),
            measurements: self.measurements.clone(),
        }
    }

    /// Returns the account and the subject of each announcement.
    pub(crate) fn all(&self) -> impl Iterator<Item = (AccountId, &[u8])> {
        let replies = self.accounts.iter().map(|&id| (id, &self.pattern[..]));
        replies.chain(
            self.measurements
                .iter()
                .map(|(id, subject)| (*id, &subject[..])),
        )
    }

    pub(crate) fn has(&self, account: AccountId, subject: &[u8]) -> bool {
        let measurements = self.measurements.as_ref();
        subject == self.pattern && self.has_account(account)
            || measurements.is_some_and(|it| (it.0, &it.1[..]) == (account, subject))
    }

    pub(crate) fn has_account(&self, account: AccountId) -> bool {
        self.accounts.binary_search(&account).is_ok()
    }

    pub(crate) fn pattern(&self) -> &[u8] {
        &self.pattern
    }

    /// Returns whether a message is such a reply.
    pub(crate) fn matches(&self, account: AccountId, subject: &[u8]) -> bool {
        let prefix = self.pattern.strip_suffix(b">").unwrap_or_default();
        subject.starts_with(prefix) && self.has_account(account)
    }
}
