//! Decides which connection to a member carries an account.
//!
//! nats-server announces the interest of an account on one connection, and so gets our messages
//! there. Our interest must use the same connection, or a request could overtake the subscription
//! for its reply. This is the connection that is *pinned* to the account, or else the one whose
//! index in the pool follows from the name.
//!
//! No INFO lists the accounts that a member pins. This server expects those of its own
//! configuration, and learns others from the connections and the reports of the members.

use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of pinned accounts that are learned from other servers.
const LEARNED_MAX: usize = 128;
/// Maximum length in bytes of the name of such an account.
const NAME_BYTES_MAX: usize = 1024;

/// Returns the index of the connection for `account` in a pool of the given size.
pub(super) fn pool_index(account: &[u8], pool_size: u32) -> u32 {
    // The hash is FNV-1a.
    let step = |hash: u32, &byte: &u8| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
    account.iter().fold(0x811c_9dc5, step) % pool_size.max(1)
}

/// Accounts whose interest this server announces on a connection.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Carried {
    /// None, because the connection is not registered.
    #[default]
    Nothing,
    /// All accounts, because the member has only this connection.
    All,
    /// The account to which the connection is pinned.
    Pinned(String),
    /// The accounts that belong to one index of a pool.
    Pooled {
        /// Index of the connection.
        index: u32,
        /// Pool size of the member.
        size: u32,
        /// Accounts that have a pinned connection to the member, or are about to get one.
        except: BTreeSet<String>,
    },
}

impl Carried {
    /// Returns the word for `account` in the lines of the connection, which is empty on a pinned
    /// one. Returns `None` if the connection does not carry the account.
    #[inline]
    pub fn word<'a>(&self, account: &'a str) -> Option<&'a [u8]> {
        let word = account.as_bytes();
        match self {
            Carried::Nothing => None,
            Carried::All => Some(word),
            Carried::Pinned(name) => (name == account).then_some(&[]),
            Carried::Pooled {
                index,
                size,
                except,
            } => (pool_index(word, *size) == *index && !except.contains(account)).then_some(word),
        }
    }

    /// Returns the account to which the connection is pinned.
    #[inline]
    pub fn pinned(&self) -> Option<&str> {
        match self {
            Carried::Pinned(name) => Some(name),
            _ => None,
        }
    }

    /// Returns whether this is a connection of a pool that leaves `account` to a pinned one.
    pub fn excepts(&self, account: &str) -> bool {
        matches!(self, Carried::Pooled { except, .. } if except.contains(account))
    }
}

/// What a member has said about an account that has no pinned connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pin {
    /// A reload of the member has pinned the account.
    Requested,
    /// The member does not pin the account.
    Refused,
}

/// [`Pin`] of each account that one member has said something about.
pub(super) type MemberPins = BTreeMap<String, Pin>;

/// Accounts that the members with a pool are expected to pin.
#[derive(Debug, Default)]
pub(super) struct Pins {
    configured: Vec<String>,
    learned: BTreeSet<String>,
}

impl Pins {
    /// Returns the accounts that the configuration of this server pins.
    pub(super) fn configured(&self) -> &[String] {
        &self.configured
    }

    pub(super) fn configure(&mut self, accounts: &[String]) {
        accounts.clone_into(&mut self.configured);
    }

    /// Records that a member pins `account`. Returns `false` if there is no room for it.
    pub(super) fn learn(&mut self, account: &str) -> bool {
        if self.learned.len() < LEARNED_MAX && account.len() <= NAME_BYTES_MAX {
            self.learned.insert(account.to_owned());
        }
        self.contains(account)
    }

    /// Records that no member is known to pin `account`.
    pub(super) fn unlearn(&mut self, account: &str) {
        self.learned.remove(account);
    }

    pub(super) fn contains(&self, account: &str) -> bool {
        self.learned.contains(account) || self.configured.iter().any(|name| name == account)
    }

    /// Returns the accounts for which a member should have pinned connections. A name may repeat.
    pub(super) fn wanted<'a>(&'a self, member: &'a MemberPins) -> impl Iterator<Item = &'a String> {
        let all = self.configured.iter().chain(&self.learned);
        all.filter(|name| member.get(*name) != Some(&Pin::Refused))
    }

    /// Returns the accounts that wait for their pinned connection to a member. The others use the
    /// pool meanwhile, because nothing tells this server when the member stops pinning them.
    pub(super) fn awaited<'a>(
        &'a self,
        member: &'a MemberPins,
    ) -> impl Iterator<Item = &'a String> {
        let is_awaited =
            |name: &&String| self.configured.contains(name) || member.contains_key(*name);
        self.wanted(member).filter(is_awaited)
    }
}
