//! Keyed hashes of the interest table.
//!
//! Subjects, sids and queue group names come from clients. Without the key, clients cannot choose
//! texts whose hashes collide. Each table entry stores 32 bits of its hash. Comparing them avoids
//! nearly all comparisons of different texts, and a table can grow without reading any text.

use std::hash::{BuildHasher, Hasher};

use ahash::RandomState;

use super::subs::AccountId;
use super::token::{HEAD_BYTES, TokenKey};

/// Stands for the hash of a subject if no table needed it.
pub(super) const UNHASHED: u64 = 0;

/// Keyed hash functions for a subscription table.
#[derive(Clone, Debug)]
pub(super) struct Hashes {
    state: RandomState,
    /// Odd multiplier used to hash accounts. See [`Hashes::account`].
    account_key: u64,
}

impl Hashes {
    /// Derives the secret hash key from `seed`. The seed must be random in production; simulations
    /// use a fixed one.
    pub(super) fn new(seed: u64) -> Self {
        let mut state = seed;
        let mut next = || {
            // splitmix64, a common way to derive several words from one seed.
            state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
            let mut word = state;
            word = (word ^ (word >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
            word = (word ^ (word >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
            word ^ (word >> 31)
        };
        Self {
            state: RandomState::with_seeds(next(), next(), next(), next()),
            account_key: next() | 1,
        }
    }

    /// Returns the 64-bit hash of `text`.
    #[inline(always)]
    pub(super) fn text(&self, text: &[u8]) -> u64 {
        let mut hasher = self.state.build_hasher();
        hasher.write(text);
        hasher.finish()
    }

    /// Returns the hash of an account. No two accounts have the same one.
    #[inline]
    pub(super) fn account(&self, account: AccountId) -> u64 {
        u64::from(account.0).wrapping_mul(self.account_key)
    }

    /// Returns the hash of a subject or queue group name in an account. The same name never has the
    /// same hash in two accounts.
    #[inline(always)]
    pub(super) fn name(&self, account: AccountId, name: &[u8]) -> u64 {
        self.text(name) ^ self.account(account)
    }

    /// Gives all accounts the same hash, so that only comparisons can keep them apart.
    #[cfg(test)]
    pub(super) fn make_accounts_collide(&mut self) {
        self.account_key = 0;
    }

    /// Hashes a subscription's lookup key: its connection, sid and optional queue group.
    ///
    /// For subscriptions on other shards, pass the subject in place of the sid.
    #[inline]
    pub(super) fn sid(&self, conn: u32, sid: &[u8], queue: &[u8]) -> u32 {
        let mut hasher = self.state.build_hasher();
        hasher.write_u32(conn);
        hasher.write(sid);
        if !queue.is_empty() {
            hasher.write(queue);
        }
        fold(hasher.finish())
    }

    /// Returns the combined hash of a subject and a queue group name.
    #[inline]
    pub(super) fn pair(&self, subject: &[u8], queue: &[u8]) -> u64 {
        let mut hasher = self.state.build_hasher();
        hasher.write(subject);
        hasher.write(queue);
        hasher.finish()
    }

    /// Returns the hash of a trie node, given its parent's ID and its first token.
    #[inline(always)]
    pub(super) fn child(&self, parent: u32, token: TokenKey<'_>) -> u32 {
        let mut hasher = self.state.build_hasher();
        let place = u64::from(parent) << 32 | token.text.len() as u64;
        hasher.write_u128(u128::from(place) << 64 | u128::from(token.head));
        if token.text.len() > HEAD_BYTES {
            hasher.write(token.text);
        }
        fold(hasher.finish())
    }
}

/// Reduces a hash to the 32 bits that table entries store.
#[inline]
pub(super) fn fold(hash: u64) -> u32 {
    (hash ^ (hash >> 32)) as u32
}

/// Expands a stored 32-bit hash to 64 bits. Both halves are filled because the hash table takes the
/// bucket from the low bits and a tag from the top seven.
#[inline]
pub(super) fn spread(hash: u32) -> u64 {
    u64::from(hash) << 32 | u64::from(hash)
}
