//! Remembers the interest of another server in accounts that this one lacks.
//!
//! The members of a cluster are reloaded one after the other, and a server announces each subject
//! only once. The interest takes effect when a reload adds its account.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use super::{Names, Wanted, log, remove_account, shown};
use crate::accounts::{AccountId, Accounts};
use crate::engine::parts::Parts;
use crate::engine::peers::FullLane;
use crate::engine::{Edge, Level};
use crate::interest::ConnKey;
use crate::time::Time;

/// Maximum number of subjects and queue groups that are remembered for one connection.
const ENTRIES_MAX: usize = 64_000;
/// Maximum size in bytes of their texts.
const TEXT_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Factor for both limits on a server with a resolver. All interest of a new route can then arrive
/// before its accounts are loaded.
const RESOLVER_FACTOR: usize = 64;
/// Number of remembered subjects that take effect in one turn after a reload.
const RECALLS_PER_TURN: usize = 1024;
/// Time after which the remembered subjects continue to take effect if a lane was full.
const RECALL_PAUSE: Duration = Duration::from_millis(1);

/// Account, origin, subject and queue group of an interest, with a blank between them.
type Key = Box<[u8]>;

/// Interest in unknown accounts that one connection has announced.
#[derive(Debug, Default)]
struct UnknownInterest {
    weights: BTreeMap<Key, u32>,
    text_bytes: usize,
    /// Whether the log has said that there is such interest.
    is_logged: bool,
    /// Whether the log has said that some of it did not fit.
    has_lost_some: bool,
}

/// Interest in unknown accounts, for all connections of one owner.
#[derive(Debug, Default)]
pub(crate) struct UnknownAccounts {
    by_connection: BTreeMap<ConnKey, UnknownInterest>,
    /// Connections with remembered interest in an account that a reload has added.
    recalls: Vec<(ConnKey, Arc<str>)>,
    /// Time at which these continue, if a lane was full.
    resume_at: Option<Time>,
}

/// Owner of connections whose interest names its accounts.
pub(crate) trait Learner {
    fn unknown(&mut self) -> &mut UnknownAccounts;

    /// Stores interest. That in a known account must be [removed](UnknownAccounts::remove) from the
    /// unknown ones.
    ///
    /// # Errors
    /// Returns a lane that the operation must wait for.
    fn set_interest(
        &mut self,
        parts: &mut Parts,
        edge: &mut impl Edge,
        key: ConnKey,
        wanted: Wanted<'_>,
    ) -> Result<(), FullLane>;
}

/// Lets remembered interest take effect after a reload has added its account.
///
/// # Cost
/// Handles at most [`RECALLS_PER_TURN`] subjects.
pub(crate) fn recall_interest(owner: &mut impl Learner, parts: &mut Parts, edge: &mut impl Edge) {
    owner.unknown().resume_at = None;
    for _ in 0..RECALLS_PER_TURN {
        let unknown = owner.unknown();
        let Some((key, name)) = unknown.recalls.last().cloned() else {
            return;
        };
        let is_known = parts.cx.config.accounts.named(name.as_bytes()).is_some();
        let interest = unknown.by_connection.get(&key);
        let interest = interest.filter(|_| is_known && parts.connections[key].is_open());
        let Some(entry) = interest.and_then(|it| it.first(name.as_bytes())) else {
            unknown.recalls.pop();
            continue;
        };
        let result = owner.set_interest(parts, edge, key, Wanted::of_entry(&entry));
        parts.cx.charge_interest(&mut parts.interest);
        owner.unknown().resume_at = result.is_err().then(|| parts.cx.now + RECALL_PAUSE);
        if result.is_err() || parts.cx.quota.is_spent(edge) {
            return;
        }
    }
}

impl UnknownAccounts {
    /// Stores interest in an account that this server lacks. Returns whether it is the first of
    /// this connection in that account.
    #[cold]
    pub(crate) fn remember(&mut self, parts: &mut Parts, key: ConnKey, wanted: Wanted<'_>) -> bool {
        let interest = self.by_connection.entry(key).or_default();
        let has_resolver = parts.cx.config.accounts.has_resolver();
        let is_first = wanted.weight > 0 && interest.first(wanted.account).is_none();
        let fits = interest.set(wanted, has_resolver);
        let name = shown(wanted.account);
        if !has_resolver && !mem::replace(&mut interest.is_logged, true) {
            let text = format_args!("Remote server has an account that this one lacks: \"{name}\"");
            log(parts, Level::Info, key, text);
        }
        if !fits && !mem::replace(&mut interest.has_lost_some, true) {
            let text = format_args!(
                "Too much interest in unknown accounts: some is lost for account \"{name}\" until \
                 the connection is opened again"
            );
            log(parts, Level::Warn, key, text);
        }
        is_first
    }

    pub(crate) fn remove(&mut self, key: ConnKey, wanted: Wanted<'_>) {
        if let Some(interest) = self.by_connection.get_mut(&key) {
            interest.remove(wanted);
        }
    }

    /// Removes all interest of a connection in `account`.
    pub(crate) fn remove_account(&mut self, key: ConnKey, account: &[u8]) {
        if let Some(interest) = self.by_connection.get_mut(&key) {
            interest.remove_account(account);
        }
    }

    /// Removes a connection that has ended.
    pub(crate) fn forget(&mut self, key: ConnKey) {
        self.by_connection.remove(&key);
    }

    /// Follows the `changed` accounts of `new` on the connections `keys`, before the shard switches
    /// to them.
    ///
    /// # Cost
    /// Linear in the changed accounts for each connection, and in its subscriptions if an account
    /// is removed. Only an operator can cause this.
    pub(crate) fn update_accounts(
        &mut self,
        parts: &mut Parts,
        keys: impl Iterator<Item = ConnKey>,
        names: &Names,
        new: &Accounts,
        changed: &[AccountId],
    ) {
        let is_removed = |id| new.get(id).is_none();
        let has_removed = changed.iter().copied().any(is_removed);
        let old = &parts.cx.config.accounts;
        let added = changed.iter().filter(|&&id| old.get(id).is_none());
        let added = Vec::from_iter(added.filter_map(|&id| Some(new.get(id)?.name())));
        for key in keys {
            let unknown = self.by_connection.entry(key).or_default();
            if has_removed && parts.connections[key].is_open() {
                remove_account(parts, key, names, is_removed, |wanted| {
                    let weight = unknown.weight(wanted) + 1;
                    unknown.set(Wanted { weight, ..wanted }, new.has_resolver());
                });
            }
            let waiting = added
                .iter()
                .filter(|name| unknown.first(name.as_bytes()).is_some());
            self.recalls
                .extend(waiting.map(|&name| (key, Arc::clone(name))));
        }
    }

    /// Returns whether remembered interest in a new account is not in effect yet.
    pub(crate) fn is_recalling(&self) -> bool {
        !self.recalls.is_empty()
    }

    /// Returns whether [`recall_interest`] can go on at once.
    pub(crate) fn has_work(&self) -> bool {
        self.is_recalling() && self.resume_at.is_none()
    }

    /// Returns when [`recall_interest`] can go on after a full lane.
    pub(crate) fn next_deadline(&self) -> Option<Time> {
        self.resume_at
    }
}

impl<'a> Wanted<'a> {
    fn key(&self) -> Key {
        let words = [self.account, self.origin, self.subject, self.queue];
        words.join(&b' ').into()
    }

    /// Decodes an entry that [`UnknownInterest::first`] has returned.
    fn of_entry((key, weight): &'a (Key, u32)) -> Self {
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
    fn set(&mut self, wanted: Wanted<'_>, has_resolver: bool) -> bool {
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
    fn weight(&self, wanted: Wanted<'_>) -> u32 {
        self.weights.get(&wanted.key()).copied().unwrap_or(0)
    }

    fn remove(&mut self, wanted: Wanted<'_>) {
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
    fn remove_account(&mut self, account: &[u8]) {
        while let Some(entry) = self.first(account) {
            self.remove(Wanted::of_entry(&entry));
        }
    }

    /// Returns a copy of the first entry of `account`.
    fn first(&self, account: &[u8]) -> Option<(Key, u32)> {
        let start: Key = [account, b" "].concat().into();
        let (key, &weight) = self.weights.range(start.clone()..).next()?;
        key.starts_with(&start).then(|| (key.clone(), weight))
    }
}
