//! Remembers the interest of another server in accounts that this one lacks.
//!
//! The members of a cluster are reloaded one after the other, and a server announces each subject
//! only once. The interest takes effect when a reload adds its account.

use std::collections::BTreeMap;

/// Maximum number of subjects and queue groups that are remembered for one connection.
const ENTRIES_MAX: usize = 64_000;
/// Maximum size in bytes of their texts.
const TEXT_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Factor for both limits on a server with a resolver. All interest of a new route can then arrive
/// before its accounts are loaded.
const RESOLVER_FACTOR: usize = 64;

/// Account, origin, subject and queue group of an interest, with a blank between them.
type Key = Box<[u8]>;

/// Interest in unknown accounts that one connection has announced.
#[derive(Debug, Default)]
pub(super) struct UnknownInterest {
    weights: BTreeMap<Key, u32>,
    text_bytes: usize,
}

/// Interest of another server in a subject.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Wanted<'a> {
    /// Cluster of leaf nodes. Empty for the clients of the server itself.
    pub(crate) origin: &'a [u8],
    /// Name of the account. Empty on a leaf connection.
    pub(crate) account: &'a [u8],
    pub(crate) subject: &'a [u8],
    /// Name of the queue group. Empty if there is none.
    pub(crate) queue: &'a [u8],
    /// Number of subscriptions. 0 ends the interest.
    pub(crate) weight: u32,
}

impl<'a> Wanted<'a> {
    fn key(&self) -> Key {
        let words = [self.account, self.origin, self.subject, self.queue];
        words.join(&b' ').into()
    }

    /// Decodes an entry that [`UnknownInterest::first`] has returned.
    pub(super) fn of_entry((key, weight): &'a (Key, u32)) -> Self {
        let mut words = key.splitn(4, |&byte| byte == b' ');
        let [account, origin, subject, queue] = [(); 4].map(|()| words.next().unwrap_or_default());
        Wanted {
            origin,
            account,
            subject,
            queue,
            weight: *weight,
        }
    }
}

impl UnknownInterest {
    /// Stores, changes or ends an interest. Returns `false` if there is no room for it.
    pub(super) fn set(&mut self, wanted: Wanted<'_>, has_resolver: bool) -> bool {
        self.remove(wanted);
        if wanted.weight == 0 {
            return true;
        }
        let key = wanted.key();
        let factor = if has_resolver { RESOLVER_FACTOR } else { 1 };
        let fits = self.weights.len() < factor * ENTRIES_MAX
            && self.text_bytes + key.len() <= factor * TEXT_BYTES_MAX;
        if fits {
            self.text_bytes += key.len();
            self.weights.insert(key, wanted.weight);
        }
        fits
    }

    /// Returns the number of subscriptions that is stored for an interest.
    pub(super) fn weight(&self, wanted: Wanted<'_>) -> u32 {
        self.weights.get(&wanted.key()).copied().unwrap_or(0)
    }

    pub(super) fn remove(&mut self, wanted: Wanted<'_>) {
        if !self.weights.is_empty()
            && let Some((key, _)) = self.weights.remove_entry(&wanted.key())
        {
            self.text_bytes -= key.len();
        }
    }

    /// Removes all interest in `account`.
    ///
    /// # Cost
    /// Linear in the number of its entries.
    pub(super) fn remove_account(&mut self, account: &[u8]) {
        while let Some(entry) = self.first(account) {
            self.remove(Wanted::of_entry(&entry));
        }
    }

    /// Returns a copy of the first entry of `account`.
    pub(super) fn first(&self, account: &[u8]) -> Option<(Key, u32)> {
        let start: Key = [account, b" "].concat().into();
        let (key, &weight) = self.weights.range(start.clone()..).next()?;
        key.starts_with(&start).then(|| (key.clone(), weight))
    }
}
