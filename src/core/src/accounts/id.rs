//! Numbers and reserved names of accounts.

use std::collections::HashMap;
use std::sync::Arc;

use super::seats::AccountSeats;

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
    /// Bit that [`for_leaf_members`](Self::for_leaf_members) sets.
    const LEAF_MEMBERS_BIT: u32 = 1 << 30;

    /// Returns the number under which other shards learn the members of a queue group that are
    /// behind leaf connections.
    pub(crate) fn for_leaf_members(self) -> Self {
        Self(self.0 | Self::LEAF_MEMBERS_BIT)
    }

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
            Self(self.0 & !(Self::IMPORTERS_BIT | Self::LEAF_MEMBERS_BIT)),
            self.0 >= Self::IMPORTERS_BIT,
        )
    }

    /// Returns the number as an index.
    pub fn index(self) -> usize {
        self.0 as usize
    }
}

/// Number of parts of [`Names`]. A new name copies only its own part.
const NAME_PARTS: usize = 64;

/// What an account keeps when it is replaced or removed.
type Identity = (AccountId, Arc<AccountSeats>);

/// Names of all accounts that the process has had. Copies share most of their memory.
#[derive(Clone, Debug)]
pub(super) struct Names {
    parts: Vec<Arc<HashMap<Arc<[u8]>, Identity>>>,
    len: u32,
}

impl Names {
    /// Returns a table with only [`DEFAULT_ACCOUNT`].
    pub(super) fn new() -> Self {
        let empty = Arc::default();
        let mut names = Names {
            parts: vec![empty; NAME_PARTS],
            len: 0,
        };
        names.add(DEFAULT_ACCOUNT);
        names
    }

    /// Returns the number and the seats of a name. A new name gets the next number.
    pub(super) fn add(&mut self, name: &str) -> Identity {
        let name = name.as_bytes();
        let part = &mut self.parts[part_of(name)];
        if !part.contains_key(name) {
            Arc::make_mut(part).insert(name.into(), (AccountId(self.len), Arc::default()));
            self.len += 1;
        }
        part[name].clone()
    }

    pub(super) fn id(&self, name: &[u8]) -> Option<AccountId> {
        Some(self.parts[part_of(name)].get(name)?.0)
    }
}

/// Returns the part of [`Names`] for a name. A public key ends with its checksum.
fn part_of(name: &[u8]) -> usize {
    let [a, b] = name.last_chunk().map_or([0; 2], |end| end.map(usize::from));
    (a * 5 + b) % NAME_PARTS
}
