//! Totals for each user and each account, or for each other server, that outlast their connections.
//!
//! A message is only counted for its connection. The ledger takes over what is new when monitoring
//! asks, and when the connection ends. Its totals therefore never fall, and cost no work for each
//! message.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::engine::connections::Connection;
use crate::engine::snapshot::{OTHER_OWNERS, OwnerTotals, Traffic};
use crate::interest::AccountId;
use crate::time::Time;

/// Maximum number of users with totals of their own. Further ones share [`OTHER_OWNERS`].
const USERS_MAX: usize = 10_000;
/// Maximum number of other servers. A further one replaces the one that was not seen for longest.
const SERVERS_MAX: usize = 1000;

/// Totals of the *owners* of connections. The owner of a client is its user, and the owner of a
/// route is the other server. A leaf connection only counts for its account.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    /// Totals by the name of the owner, with the time at which they were last updated.
    owners: BTreeMap<Arc<str>, (OwnerTotals, Time)>,
    /// Traffic and number of slow consumers of each account that has had a client.
    accounts: BTreeMap<AccountId, (Traffic, u64)>,
    /// Part of each open connection's traffic that is in `owners`, indexed by its key.
    booked: Vec<Traffic>,
}

impl Ledger {
    /// Adds the new traffic of an open connection to its account and its owner. Returns the name
    /// of the owner in the ledger.
    pub(super) fn book(
        &mut self,
        connection: &Connection,
        owner: Option<&str>,
        now: Time,
    ) -> Option<Arc<str>> {
        let before = std::mem::replace(self.booked_of(connection), connection.traffic);
        self.add(connection, owner, (before, false), now)
    }

    /// Records that another shard has booked the traffic of a connection so far.
    pub(crate) fn take_over(&mut self, connection: &Connection) {
        *self.booked_of(connection) = connection.traffic;
    }

    fn booked_of(&mut self, connection: &Connection) -> &mut Traffic {
        let at = connection.id().key().0 as usize;
        if self.booked.len() <= at {
            self.booked.resize(at + 1, Traffic::default());
        }
        &mut self.booked[at]
    }

    /// Adds the rest of the traffic of a connection that ends or leaves. `owner` is `None` for a
    /// leaf connection, and for a route to a server that has not joined.
    pub(crate) fn close(
        &mut self,
        connection: &Connection,
        owner: Option<&str>,
        is_slow_consumer: bool,
        now: Time,
    ) {
        let booked = self.booked.get_mut(connection.id().key().0 as usize);
        let before = booked.map(std::mem::take).unwrap_or_default();
        self.add(connection, owner, (before, is_slow_consumer), now);
    }

    fn add(
        &mut self,
        connection: &Connection,
        owner: Option<&str>,
        (before, is_slow_consumer): (Traffic, bool),
        now: Time,
    ) -> Option<Arc<str>> {
        if let Some(account) = connection.login_account_id() {
            let (traffic, slow_consumers) = self.accounts.entry(account).or_default();
            *traffic += connection.traffic - before;
            *slow_consumers += u64::from(is_slow_consumer);
        }
        let owner = owner?;
        let (totals, seen) = match self.owners.get_mut(owner) {
            Some(entry) => entry,
            None => self.insert(owner, connection.peer.is_route()),
        };
        totals.traffic += connection.traffic - before;
        totals.slow_consumers += u64::from(is_slow_consumer);
        *seen = now;
        Some(Arc::clone(&totals.name))
    }

    /// # Cost
    /// Linear in [`SERVERS_MAX`] if another server must make room.
    fn insert(&mut self, owner: &str, is_route: bool) -> &mut (OwnerTotals, Time) {
        if is_route && self.owners.len() >= SERVERS_MAX {
            let oldest = self.owners.iter().min_by_key(|(_, (_, seen))| *seen);
            if let Some(name) = oldest.map(|(name, _)| Arc::clone(name)) {
                self.owners.remove(&name);
            }
        }
        let has_room = self.owners.len() < USERS_MAX;
        let name: Arc<str> = if has_room { owner } else { OTHER_OWNERS }.into();
        let totals = OwnerTotals {
            name: Arc::clone(&name),
            is_route,
            traffic: Traffic::default(),
            slow_consumers: 0,
        };
        self.owners.entry(name).or_insert((totals, Time::ZERO))
    }

    /// Returns the traffic of the clients of an account, and the number of its slow consumers.
    pub(super) fn of_account(&self, account: AccountId) -> Option<(Traffic, u64)> {
        self.accounts.get(&account).copied()
    }

    /// Returns the totals of all owners.
    ///
    /// # Cost
    /// Linear in [`USERS_MAX`].
    pub(super) fn totals(&self) -> Vec<OwnerTotals> {
        let owners = self.owners.values();
        owners.map(|(totals, _)| totals.clone()).collect()
    }
}
