//! Translates between the ids of accounts and their names in the lines of routes.

use std::sync::Arc;

use crate::accounts::{AccountId, Accounts};
use crate::bytes::bytes_equal;
use crate::proto::route::write::{self, LineStart};

/// Name of an account, and the start of the lines of its messages.
#[derive(Debug)]
struct Entry {
    name: Arc<str>,
    /// `None` if the name is too long for a [`LineStart`].
    start: Option<LineStart>,
}

/// Names of the accounts.
#[derive(Debug, Default)]
pub(super) struct Names {
    /// Entries by account id. That of a removed account stays, because its subscriptions end later.
    by_id: Vec<Option<Entry>>,
    /// Name and id of the account that was found last.
    last: Option<(Arc<str>, AccountId)>,
    system: Option<AccountId>,
}

impl Names {
    /// Adds the names of new accounts, and stops finding the removed ones.
    ///
    /// # Cost
    /// Linear in the number of `changed` accounts.
    pub(super) fn update(&mut self, accounts: &Accounts, changed: &[AccountId]) {
        self.last = None;
        self.system = accounts.system().map(|account| account.id());
        for account in changed.iter().filter_map(|&id| accounts.get(id)) {
            let at = account.id().0 as usize;
            if self.by_id.len() <= at {
                self.by_id.resize_with(at + 1, || None);
            }
            self.by_id[at] = Some(Entry {
                name: Arc::clone(account.name()),
                start: LineStart::new(account.name().as_bytes()),
            });
        }
    }

    /// Returns the id of the account `name`, if it is among `accounts`.
    #[inline(always)]
    pub(super) fn find(&mut self, accounts: &Accounts, name: &[u8]) -> Option<AccountId> {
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

    #[inline]
    fn entry(&self, id: AccountId) -> Option<&Entry> {
        self.by_id.get(id.0 as usize)?.as_ref()
    }

    /// Returns the name of an account that the server has or has had.
    #[inline]
    pub(super) fn name(&self, id: AccountId) -> Option<&str> {
        self.entry(id).map(|entry| &*entry.name)
    }

    /// Returns whether `id` is the system account. The counters of routes leave it out, so that
    /// they show only the traffic of clients.
    #[inline(always)]
    pub(super) fn is_system(&self, id: AccountId) -> bool {
        id != AccountId::DEFAULT && self.system == Some(id)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &str> {
        self.by_id.iter().flatten().map(|entry| &*entry.name)
    }

    /// Returns what precedes the subject in a message of the account `id`. It may be in `buffer`.
    /// Returns `None` if it does not fit there.
    #[inline(always)]
    pub(super) fn message_start<'a>(
        &self,
        id: AccountId,
        is_pinned: bool,
        has_headers: bool,
        buffer: &'a mut Option<LineStart>,
    ) -> Option<&'a [u8]> {
        if is_pinned {
            Some(write::message_verb(has_headers))
        } else if id == AccountId::DEFAULT {
            Some(write::message_start(has_headers))
        } else {
            Some(buffer.insert(self.entry(id)?.start?).text(has_headers))
        }
    }

    /// Appends what precedes the subject in a message of the account `id`.
    #[inline(always)]
    pub(super) fn write_message_start(
        &self,
        line: &mut Vec<u8>,
        id: AccountId,
        is_pinned: bool,
        has_headers: bool,
    ) {
        if id == AccountId::DEFAULT && !is_pinned {
            return line.extend_from_slice(write::message_start(has_headers));
        }
        match self.message_start(id, is_pinned, has_headers, &mut None) {
            Some(start) => line.extend_from_slice(start),
            None => {
                line.extend_from_slice(write::message_verb(has_headers));
                line.extend_from_slice(self.name(id).unwrap_or_default().as_bytes());
                line.push(b' ');
            }
        }
    }
}
