//! The [wrapped](super::Wrapped) reply subjects of the requests that have just arrived.
//!
//! Clients see the plain subject. A quick reply must get its wrapping back, because it can overtake
//! the interest of the requester.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use crate::accounts::AccountId;
use crate::time::Time;

/// Time within which interest reaches the other clusters. Source: nats-server 2.15.
pub(crate) const WRAPPING_TIME: Duration = Duration::from_secs(2);
/// Most bytes for the subjects of one connection. Beyond them, replies follow the interest.
const BYTES_MAX: usize = 64 * 1024 * 1024;

/// The recent wrappings of one connection.
#[derive(Debug, Default)]
pub(crate) struct WrappedReplies {
    accounts: BTreeMap<AccountId, OfAccount>,
    /// The plain subjects with the ends of their lifetimes, oldest first.
    ends: VecDeque<(Time, AccountId, Rc<[u8]>)>,
    bytes: usize,
}

#[derive(Debug, Default)]
struct OfAccount {
    by_plain: BTreeMap<Rc<[u8]>, Rc<[u8]>>,
    bytes: usize,
}

/// Returns the memory of an entry with its subscription.
fn bytes_of(wrapped: &[u8]) -> usize {
    256 + 4 * wrapped.len()
}

impl WrappedReplies {
    pub(crate) fn get(&self, account: AccountId, plain: &[u8]) -> Option<Rc<[u8]>> {
        self.accounts.get(&account)?.by_plain.get(plain).cloned()
    }

    /// Returns whether a subject is new, and there is room for it. An account leaves as much to
    /// the others as it takes.
    pub(crate) fn takes(&self, account: AccountId, plain: &[u8]) -> bool {
        match self.accounts.get(&account) {
            Some(own) => self.bytes + own.bytes < BYTES_MAX && !own.by_plain.contains_key(plain),
            None => self.bytes < BYTES_MAX,
        }
    }

    /// Adds a subject that this table [takes](Self::takes). Returns the end of its lifetime.
    pub(crate) fn add(
        &mut self,
        account: AccountId,
        [plain, wrapped]: [&[u8]; 2],
        now: Time,
    ) -> Time {
        let (plain, own) = (Rc::from(plain), self.accounts.entry(account).or_default());
        self.bytes += bytes_of(wrapped);
        own.bytes += bytes_of(wrapped);
        self.ends
            .push_back((now + WRAPPING_TIME, account, Rc::clone(&plain)));
        own.by_plain.insert(plain, wrapped.into());
        now + WRAPPING_TIME
    }

    pub(crate) fn next_end(&self) -> Option<Time> {
        self.ends.front().map(|it| it.0)
    }

    /// Removes and returns a plain subject whose lifetime has ended.
    pub(crate) fn pop_ended(&mut self, now: Time) -> Option<(AccountId, Rc<[u8]>)> {
        let (_, account, plain) = self.ends.pop_front_if(|it| it.0 <= now)?;
        let own = self.accounts.get_mut(&account)?;
        let bytes = bytes_of(&own.by_plain.remove(&plain)?);
        (self.bytes, own.bytes) = (self.bytes - bytes, own.bytes - bytes);
        if own.by_plain.is_empty() {
            self.accounts.remove(&account);
        }
        Some((account, plain))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_account_leaves_room_for_the_same_subjects_of_another() {
        let (mut table, [a, b]) = (WrappedReplies::default(), [1, 2].map(AccountId));
        let long = vec![b'x'; 1 << 20];
        for plain in (0..100).map(|it| [it]) {
            if table.takes(a, &plain) {
                table.add(a, [&plain, &long], Time::ZERO);
            }
        }
        assert!(!table.takes(a, b"new") && table.takes(b, &[0]));
        assert_eq!(table.get(b, &[0]), None);
        while table.pop_ended(Time::ZERO + WRAPPING_TIME).is_some() {}
        assert!(table.takes(a, &[0]) && table.bytes == 0);
    }
}
