//! Numbers and reserved names of accounts.

use std::collections::HashMap;
use std::sync::Arc;

use super::seats::Seats;

/// Name of the account of the clients that belong to no other account.
pub const DEFAULT_ACCOUNT: &str = "$G";

/// Name of the system account if the configuration names none.
pub const DEFAULT_SYSTEM_ACCOUNT: &str = "$SYS";

/// Number of an account. Accounts have separate subjects: a message only reaches the subscriptions
/// of the account in which it is published.
///
/// A name keeps its number for the life of the process, and no other name gets that number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct AccountId(pub u32);

impl AccountId {
    /// Number of [`DEFAULT_ACCOUNT`].
    pub const DEFAULT: Self = Self(0);

    /// Bit that [`for_importers`](Self::for_importers) sets. No account has such a high number.
    const IMPORTERS_BIT: u32 = 1 << 31;

    /// Returns the number under which a subscription in this account is added and announced if it
    /// belongs to an *importer*: a client of another account that imports a stream. Requests and
    /// replies that have passed a service import must not reach such a subscription.
    pub(crate) fn for_importers(self) -> Self {
        Self(self.0 | Self::IMPORTERS_BIT)
    }

    /// Reverses [`for_importers`](Self::for_importers). Returns the account, and whether the number
    /// was that for its importers.
    #[inline]
    pub(crate) fn split(self) -> (Self, bool) {
        (
            Self(self.0 & !Self::IMPORTERS_BIT),
            self.0 >= Self::IMPORTERS_BIT,
        )
    }

    /// Returns the number as an index.
    pub fn index(self) -> usize {
        self.0 as usize
    }
}

/// Names of all accounts that the process has had, with what a reload keeps of each.
#[derive(Clone, Debug)]
pub(super) struct Names {
    ids: HashMap<Box<[u8]>, AccountId>,
    seats: Vec<Arc<Seats>>,
}

impl Names {
    /// Returns a table with only [`DEFAULT_ACCOUNT`].
    pub(super) fn new() -> Self {
        let mut names = Names {
            ids: HashMap::new(),
            seats: Vec::new(),
        };
        names.add(DEFAULT_ACCOUNT);
        names
    }

    /// Returns the number of a name. A new name gets the next number.
    pub(super) fn add(&mut self, name: &str) -> AccountId {
        *self.ids.entry(name.as_bytes().into()).or_insert_with(|| {
            self.seats.push(Arc::default());
            AccountId(self.seats.len() as u32 - 1)
        })
    }

    pub(super) fn id(&self, name: &[u8]) -> Option<AccountId> {
        self.ids.get(name).copied()
    }

    pub(super) fn seats(&self, id: AccountId) -> &Arc<Seats> {
        &self.seats[id.index()]
    }

    pub(super) fn len(&self) -> usize {
        self.seats.len()
    }
}
